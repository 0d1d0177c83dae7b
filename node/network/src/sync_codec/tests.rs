use alloy_primitives::Bytes;

use super::*;
use crate::limits::MAX_SYNC_BLOCKS;

static PROTOCOL: StreamProtocol = StreamProtocol::new("/test");

#[tokio::test]
async fn an_answer_that_breaks_off_is_a_timeout_and_not_garbage() {
    let answer = SyncResponse::items([Bytes::from(vec![7; 10_000])].into_iter());
    let mut bytes = Vec::new();
    SyncCodec::new()
        .write_response(&PROTOCOL, &mut bytes, (answer, SyncTransfer::default()))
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

#[tokio::test]
async fn an_answer_of_empty_items_is_accepted_unless_it_is_padded() {
    let answer = SyncResponse::items(std::iter::repeat_n(Bytes::new(), MAX_SYNC_BLOCKS));
    let mut bytes = Vec::new();
    SyncCodec::new()
        .write_response(
            &PROTOCOL,
            &mut bytes,
            (answer.clone(), SyncTransfer::default()),
        )
        .await
        .unwrap();

    let accepts = |size| answer.clone().into_items(MAX_SYNC_BLOCKS, size).is_ok();
    assert!(accepts(bytes.len()));
    assert!(!accepts(bytes.len() + (64 << 10)));
}
