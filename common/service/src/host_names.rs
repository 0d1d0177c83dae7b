//! The host names by which browsers may call our servers.
//!
//! In a DNS rebinding attack, a page on the internet has its own name resolved to the address of a
//! server that only the page's visitor can reach. The browser then treats page and server as one
//! site, so the page could read every response. The attack shows in the `Host` header, which holds
//! the page's name. Only browsers run pages, so other programs may use any name.

use std::net::IpAddr;

use axum::http::{HeaderMap, uri::Authority};

/// Suffixes of names that nobody can register on the internet: the names of machines, local
/// networks and Kubernetes services.
const LOCAL_SUFFIXES: [&str; 5] = [".localhost", ".local", ".internal", ".home.arpa", ".svc"];
/// Headers that identify a browser. Every browser sends `Accept-Language`, and no page can prevent
/// that. The others may be missing: `Sec-Fetch-Site` is not sent over plain HTTP to a name on the
/// internet.
const BROWSER_HEADERS: [&str; 4] = ["accept-language", "origin", "referer", "sec-fetch-site"];

/// Returns whether a browser sent a request with these headers.
pub fn is_from_browser(headers: &HeaderMap) -> bool {
    BROWSER_HEADERS
        .iter()
        .any(|name| headers.contains_key(*name))
}

/// Returns whether a browser sent the request for a web page whose public host name resolves to
/// this server, as in DNS rebinding.
pub fn is_for_foreign_page(headers: &HeaderMap) -> bool {
    let host = headers.get("host").and_then(|host| host.to_str().ok());
    is_from_browser(headers) && host.and_then(name_in).is_none_or(|name| !is_local(&name))
}

/// Returns the name in a `Host` header, in lower case and without the port. Returns `None` if the
/// header is malformed.
pub fn name_in(host: &str) -> Option<String> {
    let authority = host.parse::<Authority>().ok()?;
    let name = authority.host().to_ascii_lowercase();
    Some(name.trim_end_matches('.').to_owned())
}

/// Returns whether `name` is an IP address or a local name, so that no page on the internet can
/// have it.
pub fn is_local(name: &str) -> bool {
    let address = name.trim_start_matches('[').trim_end_matches(']');
    !name.contains('.')
        || address.parse::<IpAddr>().is_ok()
        || LOCAL_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}
