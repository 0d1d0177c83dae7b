use axum::http::HeaderValue;

use super::*;

/// Returns the headers of a read by a gateway of release 0.7, with some replaced or added.
fn read_of_0_7_with(changes: &[(&'static str, &'static str)]) -> HeaderMap {
    let sent = [
        ("content-type", "application/json"),
        ("axolotl-head", "01010101.0.5"),
        ("x-forwarded-for", "unknown"),
        ("accept", "*/*"),
    ];

    let mut headers = HeaderMap::new();
    for &(name, value) in sent.iter().chain(changes) {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers
}

#[test]
fn a_gateway_that_names_itself_is_recognised_behind_any_proxy() {
    let headers = read_of_0_7_with(&[
        (GATEWAY_HEADER, "1"),
        (FORWARDED_FOR, "10.0.0.7"),
        ("accept-encoding", "gzip"),
    ]);
    assert!(is_gateway(&headers));
}

#[test]
fn a_gateway_of_0_7_is_recognised_by_its_reads() {
    for hops in ["unknown", "unknown, 10.0.0.7"] {
        let headers = read_of_0_7_with(&[(FORWARDED_FOR, hops)]);
        assert!(is_gateway(&headers), "{hops}");
    }
}

#[test]
fn a_client_behind_a_proxy_is_no_gateway() {
    for change in [
        (FORWARDED_FOR, "10.0.0.7"),
        (FORWARDED_FOR, "10.0.0.7, unknown"),
        ("user-agent", "curl/8.11.0"),
        ("accept-encoding", "gzip"),
        ("accept", "application/json"),
        ("content-type", "application/json; charset=utf-8"),
    ] {
        assert!(!is_gateway(&read_of_0_7_with(&[change])), "{change:?}");
    }

    let mut without_head = read_of_0_7_with(&[]);
    without_head.remove(HEAD_HEADER);
    assert!(!is_gateway(&without_head));
}
