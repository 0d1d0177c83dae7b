use super::*;

#[test]
fn a_quoted_response_body_is_truncated_and_has_no_url_secrets_or_control_characters() {
    let url = "https://ann:made%2Fup@node/v1/path-key?id=query-key&bare-key";
    let secrets = UrlSecrets::of(&url.parse().unwrap());
    for (body, expected) in [
        ("invalid host specified\n", "invalid host specified"),
        (
            "POST /v1/path-key?id=query-key&bare-key",
            "POST /v1/…?id=…&…",
        ),
        ("made/up made%2Fup Basic YW5uOm1hZGUvdXA=", "… … Basic …"),
        ("a\nb\u{1b}[2J", "a b\u{fffd}[2J"),
    ] {
        assert_eq!(secrets.quote(body.as_bytes()), expected);
    }
    let start = "x".repeat(MAX_QUOTE_CHARS - 1);
    let page = format!("{start}path-key{}", "y".repeat(1 << 20));
    assert_eq!(secrets.quote(page.as_bytes()), format!("{start}…"));
}

#[test]
fn a_secret_that_contains_another_secret_is_redacted_in_full() {
    let secrets =
        UrlSecrets::of(&"https://node/path-key".parse().unwrap()).with("token-path-key-1");
    let quote = secrets.quote(b"POST /path-key, Bearer token-path-key-1");
    assert_eq!(quote, "POST /…, Bearer …");
}

#[test]
fn a_url_is_shown_without_password_path_or_query() {
    for (url, expected) in [
        ("http://node:8545", "http://node:8545"),
        ("http://node:8545/", "http://node:8545"),
        ("https://ann:made-up@node/v1/key", "https://node/…"),
        ("https://node?key=made-up", "https://node/…"),
        ("node/v1/key", "node/…"),
    ] {
        assert_eq!(shown(url), expected);
    }
}
