use super::*;

#[test]
fn a_quote_is_short_and_has_no_secret_or_control_character() {
    let url = "https://ann:made%2Fup@node/v1/path-key?id=query-key&bare-key";
    let secrets = Secrets::of(&url.parse().unwrap());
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
