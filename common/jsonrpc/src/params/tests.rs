use super::*;

fn params(text: &str) -> Box<RawValue> {
    RawValue::from_string(text.to_owned()).unwrap()
}

fn first<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T, String> {
    let raw = params(&format!("[{text}]"));
    Params::parse(Some(&raw))
        .and_then(|p| p.required::<T>(0))
        .map_err(|e| e.to_string())
}

#[test]
fn quantities_must_be_0x_prefixed_hex_of_at_most_64_bits_without_leading_zeros() {
    assert_eq!(first::<Quantity>("\"0x0\""), Ok(Quantity(0)));
    assert_eq!(first::<Quantity>("\"\""), Ok(Quantity(0)));
    assert_eq!(
        first::<Quantity>("\"0xffffffffffffffff\""),
        Ok(Quantity(u64::MAX))
    );
    let wrong = [
        ("\"0x\"", "hex string \"0x\""),
        ("\"10\"", "hex string without 0x prefix"),
        ("\"0x01\"", "hex number with leading zero digits"),
        ("\"0x10000000000000000\"", "hex number > 64 bits"),
        ("\"0xg\"", "invalid hex string"),
        ("\"0x+1\"", "invalid hex string"),
        ("5", "invalid type"),
        ("{}", "invalid type"),
        ("[]", "invalid type"),
    ];
    for (text, why) in wrong {
        let error = first::<Quantity>(text).unwrap_err();
        assert!(
            error.starts_with("invalid argument 0: ") && error.contains(why),
            "{text}: {error}"
        );
    }
}

#[test]
fn hex_data_of_odd_length_and_addresses_of_the_wrong_length_are_refused() {
    assert_eq!(first::<Data>("\"0x\""), Ok(Data(Bytes::new())));
    assert!(first::<Data>("\"0x1\"").unwrap_err().contains("odd length"));
    assert!(
        first::<AddressParam>("\"0x1234\"")
            .unwrap_err()
            .contains("hex string has length 4, want 40")
    );
    let address = format!("\"0x{}\"", "Ab".repeat(20));
    assert_eq!(
        first::<AddressParam>(&address).unwrap().0,
        Address::repeat_byte(0xab)
    );
    assert_eq!(first::<Data>("\"\""), Ok(Data(Bytes::new())));
}

#[test]
fn storage_keys_may_be_short_or_lack_the_0x_prefix() {
    let read = |text: &str| Slot(text.into()).read().map_err(|e| e.to_string());
    for (text, length) in [("0x1", 1), ("1", 1), ("0x0001", 2)] {
        assert_eq!(read(text), Ok((B256::with_last_byte(1), length)));
    }
    assert_eq!(read(""), Ok((B256::ZERO, 0)));
    for (text, why) in [
        ("0xasdf", "invalid hex in storage key: \"0xasdf\""),
        (
            &"0".repeat(65),
            "storage key too long (want at most 32 bytes): \"0",
        ),
    ] {
        assert!(read(text).unwrap_err().starts_with(why), "{text}");
    }
}

#[test]
fn counts_parse_from_integers_and_from_decimal_or_hex_strings() {
    let read =
        |text: &str| first::<FeeHistoryBlockCount>(text).map(|FeeHistoryBlockCount(count)| count);
    for text in ["10", "\"10\"", "\"0xa\"", "\"0X0a\"", "\"010\""] {
        assert_eq!(read(text), Ok(10), "{text}");
    }
    assert_eq!(read("\"\""), Ok(0));
    for text in ["-1", "1.5", "\"0x\"", "\"+1\"", "\"0x+1\"", "\"ten\"", "[]"] {
        assert!(read(text).is_err(), "{text}");
    }
}

#[test]
fn a_block_parameter_parses_from_a_tag_a_number_a_hash_or_an_object() {
    let hash = B256::repeat_byte(7);
    let table = [
        ("\"latest\"".to_owned(), BlockParam::Latest),
        ("\"safe\"".to_owned(), BlockParam::Latest),
        ("\"finalized\"".to_owned(), BlockParam::Latest),
        ("\"pending\"".to_owned(), BlockParam::Pending),
        ("\"earliest\"".to_owned(), BlockParam::Number(0)),
        ("\"0x10\"".to_owned(), BlockParam::Number(16)),
        (format!("\"{hash}\""), BlockParam::Hash(hash)),
        (
            "{\"blockNumber\":\"0x2\"}".to_owned(),
            BlockParam::Number(2),
        ),
        (
            format!("{{\"blockHash\":\"{hash}\",\"requireCanonical\":true}}"),
            BlockParam::Hash(hash),
        ),
        (
            format!("{{\"blockHash\":\"{hash}\",\"blockNumber\":null}}"),
            BlockParam::Hash(hash),
        ),
        (
            "\"0x7fffffffffffffff\"".to_owned(),
            BlockParam::Number(MAX_HEIGHT),
        ),
    ];
    for (text, expected) in table {
        assert_eq!(first::<BlockParam>(&text), Ok(expected), "{text}");
    }
    for text in ["\"newest\"", "5", "{}", "[]", "true", "\"0x\"", "\"\""] {
        assert!(first::<BlockParam>(text).is_err(), "{text}");
    }
    assert!(first::<BlockParam>("\"0x8000000000000000\"").is_err());
    assert!(
        first::<BlockParam>(&format!(
            "{{\"blockHash\":\"{hash}\",\"blockNumber\":\"0x1\"}}"
        ))
        .unwrap_err()
        .contains("choose one or the other")
    );
}

#[test]
fn argument_lists_are_bounded() {
    let raw = params("[1,2,3]");
    let parsed = Params::parse(Some(&raw)).unwrap();
    assert_eq!(
        parsed.at_most(2).unwrap_err().to_string(),
        "too many arguments, want at most 2"
    );
    assert_eq!(
        parsed.required::<u64>(3).unwrap_err().to_string(),
        "missing value for required argument 3"
    );
    let many = params(&format!("[{}1]", "1,".repeat(MAX_PARAMS)));
    assert!(Params::parse(Some(&many)).is_err());
    let named = params("{\"a\":1}");
    assert_eq!(
        Params::parse(Some(&named)).err().map(|e| e.to_string()),
        Some("non-array args".into())
    );
    assert!(Params::parse(None).unwrap().at_most(0).is_ok());
}

#[test]
fn parameters_by_name_are_refused() {
    let named = RawValue::from_string(r#"{"b":1}"#.to_owned()).unwrap();
    assert_eq!(Params::parse(Some(&named)).err().unwrap().code(), -32602);
}
