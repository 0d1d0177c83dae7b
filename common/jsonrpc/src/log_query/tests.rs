use serde_json::value::RawValue;

use super::*;

fn read(text: &str) -> Result<LogQuery, RpcError> {
    let raw = RawValue::from_string(format!("[{text}]")).unwrap();
    LogQuery::read(&Params::parse(Some(&raw)).unwrap())
}

#[test]
fn log_queries_parse_with_block_ranges_block_hashes_address_lists_and_topic_wildcards() {
    let address = Address::repeat_byte(1);
    let [a, b] = [B256::repeat_byte(0xaa), B256::repeat_byte(0xbb)];
    let query = read(&format!(
            "{{\"fromBlock\":\"0x1\",\"address\":\"{address}\",\"topics\":[\"{a}\",null,[\"{a}\",\"{b}\"],[]],\"limit\":5}}"
        ))
        .unwrap();
    assert_eq!(
        query.blocks,
        LogQueryBlocks::Range(BlockParam::Number(1), BlockParam::Latest)
    );
    assert!(query.addresses.contains(&address));
    let sizes: Vec<usize> = query.topics.iter().map(Vec::len).collect();
    assert_eq!(sizes, [1, 0, 2, 0]);

    let wild = read(&format!("{{\"topics\":[[\"{a}\",null]]}}")).unwrap();
    assert!(wild.topics[0].is_empty(), "null matches everything");
    let hash = read(&format!(
        "{{\"blockHash\":\"{a}\",\"address\":[\"{address}\"]}}"
    ))
    .unwrap();
    assert_eq!(hash.blocks, LogQueryBlocks::One(a));
    assert!(read("{}").is_ok());
}

#[test]
fn wrong_queries_are_refused() {
    let topic = B256::ZERO;
    let hash = B256::ZERO;
    let five = vec![format!("\"{topic}\""); 5].join(",");
    let many = vec![format!("\"{topic}\""); MAX_ALTERNATIVES + 1].join(",");
    let addresses = vec![format!("\"{}\"", Address::ZERO); MAX_ADDRESSES + 1].join(",");
    for text in [
        "[]".to_owned(),
        "\"latest\"".into(),
        format!("{{\"blockHash\":\"{hash}\",\"fromBlock\":\"0x1\"}}"),
        format!("{{\"topics\":[{five}]}}"),
        format!("{{\"topics\":[[{many}]]}}"),
        format!("{{\"address\":[{addresses}]}}"),
        "{\"address\":\"0x12\"}".into(),
        "{\"topics\":\"0x12\"}".into(),
        "{\"fromBlock\":5}".into(),
    ] {
        let error = read(&text).unwrap_err();
        assert_eq!(error.code(), -32602, "{error}");
    }
}

#[test]
fn a_bloom_filter_never_hides_a_log() {
    let (address, topic) = (Address::repeat_byte(1), B256::repeat_byte(2));
    let other = B256::repeat_byte(3);
    let log = Log::new_unchecked(address, vec![topic], Default::default());
    let bloom = alloy_primitives::logs_bloom([&log]);
    for (query, may_match, matches) in [
        (json!({}), true, true),
        (json!({ "address": address, "topics": [topic] }), true, true),
        (json!({ "address": [], "topics": [null, []] }), true, false),
        (json!({ "topics": [[other, topic]] }), true, true),
        (json!({ "topics": [[other, null]] }), true, true),
        (json!({ "topics": [topic, other] }), false, false),
        (
            json!({ "address": [Address::repeat_byte(9)] }),
            false,
            false,
        ),
    ] {
        let parsed = read(&query.to_string()).unwrap();
        assert_eq!(parsed.may_match(&bloom), may_match, "{query}");
        assert_eq!(parsed.matches(&log), matches, "{query}");
        assert_eq!(read(&parsed.to_json(parsed.blocks).to_string()), Ok(parsed));
    }
}
