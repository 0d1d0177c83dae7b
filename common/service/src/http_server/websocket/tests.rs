//! Frames as clients send them, well formed and not.

use std::time::Duration;

use tokio::io::{AsyncWriteExt, duplex};

use super::*;

/// A masked frame of a client.
fn frame(opcode: u8, is_final: bool, payload: &[u8]) -> Vec<u8> {
    let mask = [0x37, 0xfa, 0x21, 0x3d];
    let head = FrameHeader {
        is_final,
        opcode: opcode.into(),
        mask: Some(mask),
        ..FrameHeader::default()
    };
    let mut bytes = Vec::new();
    head.format(payload.len() as u64, &mut bytes).unwrap();
    bytes.extend(
        payload
            .iter()
            .zip(0..)
            .map(|(b, i): (&u8, usize)| b ^ mask[i % 4]),
    );
    bytes
}

/// Everything that a reader makes of these bytes, which arrive in pieces of `piece` bytes; the last entry says how it ended.
async fn read(bytes: Vec<u8>, piece: usize) -> Vec<String> {
    let (mut client, server) = duplex(64);
    let sent = tokio::spawn(async move {
        for piece in bytes.chunks(piece) {
            if client.write_all(piece).await.is_err() {
                return;
            }
        }
    });
    let bodies = BodyBudget::new(1 << 20, 0);
    let mut reader = MessageReader::new(server);
    let mut seen = Vec::new();
    loop {
        let next = reader.next(&bodies, 70_000, Duration::from_secs(20)).await;
        seen.push(match next {
            Ok(WebSocketInput::Message(body)) => format!("{} bytes: {}", body.len(), body[0]),
            Ok(other) => format!("{other:?}"),
            Err(error) => {
                seen.push(format!("{} {error}", error.close_code()));
                sent.abort();
                return seen;
            }
        });
    }
}

#[tokio::test]
async fn messages_arrive_whole_however_they_are_fragmented() {
    let long = vec![b'x'; 70_000];
    let bytes = [
        frame(1, true, b"a"),
        frame(1, false, b"b1"),
        frame(9, true, b"in between"),
        frame(0, false, b"b2"),
        frame(0, true, b"b3"),
        frame(2, true, &long),
        frame(10, true, b""),
        frame(8, true, &[3, 0xe8]),
    ]
    .concat();
    for piece in [1, 7, 5_000, usize::MAX] {
        let expected = [
            "1 bytes: 97",
            "Ping(b\"in between\")",
            "6 bytes: 98",
            "70000 bytes: 120",
            "Pong",
            "Close",
            "1006 the connection broke off",
        ];
        assert_eq!(read(bytes.clone(), piece).await, expected, "{piece}");
    }
}

#[tokio::test]
async fn what_breaks_the_protocol_or_a_limit_ends_the_connection() {
    let mut unmasked = frame(1, true, b"a");
    unmasked[1] &= 0x7f;
    let mut compressed = frame(1, true, b"a");
    compressed[0] |= 0x40;
    for (bytes, code) in [
        (unmasked, "1002"),
        (compressed, "1002"),
        (frame(0, true, b"a"), "1002"),
        (
            [frame(1, false, b"a"), frame(1, true, b"b")].concat(),
            "1002",
        ),
        (frame(3, true, b"a"), "1002"),
        (frame(9, false, b"a"), "1002"),
        (frame(9, true, &[0; 126]), "1002"),
        (frame(1, true, &vec![0; 70_001]), "1009"),
        (
            [
                frame(1, false, &vec![0; 69_000]),
                frame(0, true, &[0; 2_000]),
            ]
            .concat(),
            "1009",
        ),
    ] {
        let seen = read(bytes, usize::MAX).await;
        assert!(seen.last().unwrap().starts_with(code), "{seen:?}");
    }
}

#[tokio::test]
async fn an_incomplete_message_times_out() {
    let fragment = frame(1, false, b"a");
    let ping = frame(9, true, b"abc");
    let fragment_and_half_a_ping = [&fragment, &ping[..ping.len() - 1]].concat();

    for bytes in [fragment, fragment_and_half_a_ping] {
        let (mut client, server) = duplex(64);
        client.write_all(&bytes).await.unwrap();
        let bodies = BodyBudget::new(1 << 20, 0);
        let mut reader = MessageReader::new(server);

        let next = reader.next(&bodies, 100, Duration::from_millis(1));
        let next = tokio::time::timeout(Duration::from_secs(20), next).await;
        assert_eq!(next.unwrap().unwrap_err().close_code(), CloseCode::Policy);
    }
}

#[test]
fn frames_of_the_server_are_not_masked() {
    assert_eq!(text_head(5), [0x81, 5]);
    assert_eq!(text_head(300), [0x81, 126, 1, 44]);
    let parts = [
        TextFragmentPosition::First,
        TextFragmentPosition::Next,
        TextFragmentPosition::Last,
    ];
    assert_eq!(
        parts.map(|part| part_head(5, part)),
        [[0x01, 5], [0x00, 5], [0x80, 5]]
    );
    let close = control_frame(&ControlFrame::Close(CloseCode::Policy, &"é".repeat(100)));
    assert_eq!(
        (close.len(), &close[..4]),
        (2 + 124, &[0x88, 124, 3, 0xf0][..])
    );
    assert_eq!(control_frame(&ControlFrame::Pong(b"x")), [0x8a, 1, b'x']);
}
