use alloy_primitives::Bytes;

use super::*;

static PROTOCOL: StreamProtocol = StreamProtocol::new("/test");

#[tokio::test]
async fn an_answer_that_breaks_off_is_a_timeout_and_not_garbage() {
    let answer = SyncResponse::items([Bytes::from(vec![7; 10_000])].into_iter());
    let mut bytes = Vec::new();
    SyncCodec::new()
        .write_response(&PROTOCOL, &mut bytes, (answer, Transfer::default()))
        .await
        .unwrap();

    for (received, expected) in [
        (&bytes[..5_000], io::ErrorKind::TimedOut),
        (&[0xff; 100][..], io::ErrorKind::InvalidData),
    ] {
        let mut stream = received;
        let read = SyncCodec::new().read_response(&PROTOCOL, &mut stream).await;
        assert_eq!(read.unwrap_err().kind(), expected);
    }
}
