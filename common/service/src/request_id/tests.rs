use axum::http::HeaderValue;

use super::*;

fn read(header: &str) -> String {
    let mut headers = HeaderMap::new();
    headers.insert(REQUEST_ID_HEADER, HeaderValue::from_str(header).unwrap());
    RequestId::of(&headers).to_string()
}

#[test]
fn a_callers_id_is_kept_only_if_it_is_safe_to_log() {
    let longest = "a".repeat(MAX_ID_BYTES);
    for id in ["7", "0d1f5a3c-12", "a.b_c", &longest] {
        assert_eq!(read(id), id);
    }
    let too_long = "a".repeat(MAX_ID_BYTES + 1);
    for id in ["", "a b", "a\"}", &too_long] {
        assert_ne!(read(id), id);
    }
}

#[test]
fn new_ids_differ() {
    let (first, second) = (RequestId::generate(), RequestId::of(&HeaderMap::new()));
    assert_ne!(first, second);
    assert!(is_safe_to_log(first.as_str()), "{first}");
}
