//! Web pages that may call a server, by the `Origin` that browsers put on their requests (RFC 6454; Fetch standard, "Origin
//! header"). A page cannot leave it out of a POST, also when its own name leads to this machine (DNS rebinding).

use std::{collections::BTreeSet, str::FromStr};

use axum::http::{HeaderMap, Uri, header};

use crate::user_file::value;

/// Origins that are allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origins {
    any: bool,
    local: bool,
    listed: BTreeSet<String>,
}

/// Why a text does not name origins.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected `local`, `none`, `null`, `*` or origins such as https://app.example, without a path"
)]
pub struct ParseOriginsError;

impl Default for Origins {
    /// Pages of this machine.
    fn default() -> Self {
        Self {
            any: false,
            local: true,
            listed: BTreeSet::new(),
        }
    }
}

/// Returns scheme and authority of an origin.
fn parts(origin: &str) -> Option<(&str, Uri)> {
    let (scheme, authority) = origin.split_once("://")?;
    let uri: Uri = authority.parse().ok()?;
    uri.host()?;
    (uri.authority()?.as_str() == authority).then_some((scheme, uri))
}

fn is_local(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost"
        || host.ends_with(".localhost")
        || address
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

/// Whether this is the name of a program, such as titanoboa's `Origin: Titanoboa`. Browsers send a scheme and a host, or `null`.
fn is_program(origin: &str) -> bool {
    let is_name = !origin.is_empty() && origin.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_name && !origin.eq_ignore_ascii_case("null")
}

impl Origins {
    /// Whether requests with this `Origin` are answered. Browser extensions, such as wallets, have a scheme of their own,
    /// and act for the person who installed them; programs that are no browser may leave the header out.
    pub fn allow(&self, origin: &str) -> bool {
        if self.any || self.listed.contains(origin) {
            return true;
        }
        match parts(origin) {
            Some(("http" | "https", uri)) => self.local && uri.host().is_some_and(is_local),
            // Pages in files and in sandboxes have the origin `null`.
            None => is_program(origin),
            Some(_) => true,
        }
    }

    /// Whether a request may use Basic authentication. A browser caches such credentials and adds them to the WebSockets and
    /// form posts of any page, so for those `*`, `local` and `null` do not suffice.
    pub(crate) fn allow_basic(&self, headers: &HeaderMap) -> bool {
        let text = |name: header::HeaderName| Some(headers.get(name)?.to_str().unwrap_or_default());
        let Some(origin) = text(header::ORIGIN) else {
            return true;
        };
        // JSON needs a preflight, and ours never allow cached credentials: the page has set the header itself.
        let media_type = text(header::CONTENT_TYPE).and_then(|value| value.split(';').next());
        if media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json")) {
            return true;
        }
        let Some((scheme, authority)) = origin.split_once("://") else {
            return is_program(origin);
        };
        // Some WebSocket libraries send the server's own address. Without a port, `http` could be another server.
        let is_own = text(header::HOST) == Some(authority)
            && (scheme == "https" || parts(origin).is_some_and(|(_, uri)| uri.port().is_some()));
        is_own || scheme.ends_with("-extension") || self.listed.contains(origin)
    }
}

impl FromStr for Origins {
    type Err = ParseOriginsError;

    fn from_str(text: &str) -> Result<Self, ParseOriginsError> {
        let mut origins = Self {
            any: false,
            local: false,
            listed: BTreeSet::new(),
        };
        for word in value::list(text) {
            match word.to_ascii_lowercase().as_str() {
                "*" => origins.any = true,
                "local" => origins.local = true,
                "none" => {}
                "null" => {
                    origins.listed.insert("null".to_owned());
                }
                word if parts(word).is_some() => {
                    origins.listed.insert(word.to_ascii_lowercase());
                }
                _ => return Err(ParseOriginsError),
            }
        }
        Ok(origins)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_this_machine_and_extensions_are_allowed() {
        let origins = Origins::default();
        for origin in [
            "http://localhost:3000",
            "https://localhost",
            "http://dapp.localhost:8080",
            "http://127.0.0.1:5173",
            "http://[::1]:80",
            "chrome-extension://nkbihfbeogaeaoehlefnkodbefgpgknn",
            "moz-extension://0b2ae4ea-7ad3-4dd5-9e6f-3a8a7ec9c0b1",
            "Titanoboa",
        ] {
            assert!(origins.allow(origin), "{origin}");
        }
        for origin in [
            "https://app.example",
            "http://localhost.evil.example",
            "http://127.0.0.1.evil.example",
            "http://10.0.0.1",
            "null",
            "Null",
            "",
            "app.example",
            "https://app.example https://localhost",
        ] {
            assert!(!origins.allow(origin), "{origin}");
        }
    }

    #[test]
    fn a_setting_names_others() {
        let origins: Origins = "https://app.example, null".parse().unwrap();
        assert!(origins.allow("https://app.example") && origins.allow("null"));
        assert!(!origins.allow("http://app.example") && !origins.allow("http://localhost"));
        assert!("*".parse::<Origins>().unwrap().allow("https://app.example"));
        assert_eq!("local".parse::<Origins>().unwrap(), Origins::default());
        assert!(!"none".parse::<Origins>().unwrap().allow("http://localhost"));
        for wrong in [
            "app.example",
            "https://app.example/",
            "https://",
            "https://a b",
        ] {
            assert!(wrong.parse::<Origins>().is_err(), "{wrong}");
        }
    }
}
