use alloy_primitives::hex;

use super::*;

#[test]
fn the_wire_encoding_of_a_page_of_pool_transactions_does_not_change() {
    let cursor = PoolPageCursor {
        sender: [0x11; 20],
        nonce: 2,
    };
    for (next, expected) in [
        (None, "c505c382aabb".to_owned()),
        (
            Some(cursor),
            format!("dc05c382aabbd694{}02", "11".repeat(20)),
        ),
    ] {
        let page = PoolPage {
            head_height: 5,
            transactions: vec![hex!("aabb").into()],
            next_cursor: next,
        };
        let encoded = alloy_rlp::encode(&page);
        assert_eq!(hex::encode(&encoded), expected);
        assert_eq!(alloy_rlp::decode_exact(encoded), Ok(page));
    }
}

#[test]
fn an_empty_answer_is_no_page() {
    assert_eq!(decode_page(&[]), None);
}
