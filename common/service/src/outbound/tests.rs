//! Proxies as people name them, and their exceptions. The system tests call through one.

use super::*;

#[test]
fn a_proxy_is_read_as_curl_reads_it_and_shown_without_credentials() {
    for (text, shown) in [
        ("proxy:3128", "http://proxy:3128"),
        ("ann:hunter22@proxy:3128", "http://proxy:3128"),
        (" HTTPS://ann:a%2Fb@[::1]:3128/ ", "https://[::1]:3128"),
        ("http://ann:p@ss@proxy", "http://proxy"),
    ] {
        let proxy: ProxyUrl = text.parse().unwrap();
        assert_eq!(format!("{proxy} {proxy:?}"), format!("{shown} {shown}"));
    }
}

#[test]
fn anything_but_one_http_proxy_is_refused() {
    for text in [
        "",
        "socks5://proxy:1080",
        "http://ann:12/34@proxy:3128",
        "http://ann:12#34@proxy:3128",
        "http://wpad/proxy.pac",
        "http://a:3128,http://b:3128",
    ] {
        assert_eq!(text.parse::<ProxyUrl>().err(), Some(InvalidProxy), "{text}");
    }
}

#[test]
fn only_hosts_outside_no_proxy_are_called_through_the_proxy() {
    let exceptions = "corp.example *.lan 10.0.0.0/8,\n::1,";
    let outbound = ProxySettings::new("proxy:3128".parse().ok(), Some(exceptions));

    for (url, uses_proxy) in [
        ("https://rpc.acme.example:8545/key", true),
        ("http://name:secret@11.0.0.1", true),
        ("https://rpc.corp.example", false),
        ("https://rpc.lan", false),
        ("http://10.1.2.3:8545", false),
        ("http://[::1]:8545", false),
    ] {
        let route = outbound.route(&url.parse().unwrap());
        assert_eq!(route.proxy.is_some(), uses_proxy, "{url}");
    }
}

#[test]
fn an_error_page_is_quoted_without_the_credentials_of_the_proxy() {
    let outbound = ProxySettings::new("ann:hunter22@proxy".parse().ok(), None);
    let route = outbound.route(&"http://rpc.example/api-key".parse().unwrap());

    let page = b"/api-key Basic YW5uOmh1bnRlcjIy hunter22";
    assert_eq!(route.secrets().quote(page), "/… Basic … …");
}
