use super::*;

#[test]
fn the_credentials_of_a_url_become_a_header() {
    // The example of RFC 7617, section 2.
    let (url, value) = split("https://Aladdin:open%20sesame@rpc.example:8545/a@b");
    assert_eq!(url, "https://rpc.example:8545/a@b");
    let value = value.unwrap();
    assert_eq!(value, "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
    assert!(value.is_sensitive());
    let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value)]);
    assert_eq!(password(&headers).as_deref(), Some("open sesame"));
    assert_eq!(split(&url), (url.clone(), None));
}

#[test]
fn even_a_malformed_url_is_printed_without_its_password() {
    for (url, printed) in [
        ("http://host:8545", "http://host:8545"),
        ("http://shop:secret@host/rpc", "http://host/rpc"),
        ("wss://shop:a/b#c@d@host", "wss://host"),
        ("shop:secret@host", "host"),
    ] {
        assert_eq!(redacted(url), printed);
    }
}

#[test]
fn only_whole_escapes_are_decoded() {
    assert_eq!(
        percent_decoded("%41+%2f%%zz%aé%4"),
        "A+/%%zz%aé%4".as_bytes()
    );
}
