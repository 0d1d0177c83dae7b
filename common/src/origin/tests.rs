use serde_json::json;

use super::*;

#[test]
fn the_genesis_block_number_parses_in_each_notation_that_geth_accepts() {
    for (number, expected) in [
        (json!(null), Some(0)),
        (json!(""), Some(0)),
        (json!("0X00"), Some(0)),
        (json!(26), Some(26)),
        (json!("26"), Some(26)),
        (json!("0x1a"), Some(26)),
        (json!(MAX_ORIGIN), Some(MAX_ORIGIN)),
        (json!(MAX_ORIGIN + 1), None),
        (json!(-1), None),
        (json!("0x"), None),
        (json!("latest"), None),
    ] {
        let origin = Origin::of_document(&json!({ "number": number }));
        assert_eq!(origin.map(|origin| origin.height().0), expected, "{number}");
    }
}

#[test]
fn history_is_complete_only_if_it_includes_the_first_block_after_the_genesis() {
    let origin = Origin::at(Height(100));
    assert!(origin.is_history_complete(Height(101)));
    assert!(!origin.is_history_complete(Height(102)));
}
