//! `STORE_URL`: `etcd://host:2379,host:2379/prefix`, or `etcds://` for TLS.

use std::{fmt, str::FromStr};

use axolotl_service::user_file::value;
use reqwest::Url;

const DEFAULT_PORT: u16 = 2379;

/// The endpoints of an etcd cluster, and the prefix of a store's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdAddress {
    uses_tls: bool,
    /// `host:port`.
    endpoints: Vec<String>,
    /// Begins and ends with `/`.
    key_prefix: String,
}

/// Why an address is invalid. The error does not quote the address, which may hold a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EtcdAddressFault {
    /// The scheme is missing, repeated or unknown.
    #[error(
        "expected etcd://host:2379,host:2379/prefix, or etcds:// for TLS, with the scheme only once"
    )]
    Scheme,
    /// The address contains credentials.
    #[error("users and passwords are not supported; use STORE_CERT_FILE and STORE_KEY_FILE")]
    Credentials,
    /// An endpoint is invalid.
    #[error("expected endpoints as host or host:port, separated by commas")]
    Endpoint,
    /// The prefix is missing or invalid.
    #[error(
        "expected a prefix after the endpoints, such as /axolotl, of letters, digits, and - _ . /"
    )]
    Prefix,
}

impl EtcdAddress {
    /// Returns whether etcd is called over TLS.
    pub fn uses_tls(&self) -> bool {
        self.uses_tls
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.uses_tls { "https" } else { "http" }
    }

    pub(super) fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    pub(super) fn prefix(&self) -> &str {
        &self.key_prefix
    }
}

/// Normalises `host` or `host:port` to `host:port`.
fn parse_endpoint(text: &str) -> Option<String> {
    // Unlike `http`, this scheme has no default port that the parser would drop.
    let url = Url::parse(&format!("etcd://{text}")).ok()?;
    let is_bare = url.query().is_none() && url.fragment().is_none();
    let host = url.host_str().filter(|host| is_bare && !host.is_empty())?;
    Some(format!("{host}:{}", url.port().unwrap_or(DEFAULT_PORT)))
}

impl FromStr for EtcdAddress {
    type Err = EtcdAddressFault;

    fn from_str(text: &str) -> Result<Self, EtcdAddressFault> {
        let (uses_tls, rest) = match text.trim().split_once("://") {
            Some((_, rest)) if rest.contains("://") => return Err(EtcdAddressFault::Scheme),
            Some(("etcd", rest)) => (false, rest),
            Some(("etcds", rest)) => (true, rest),
            _ => return Err(EtcdAddressFault::Scheme),
        };
        if rest.contains('@') {
            return Err(EtcdAddressFault::Credentials);
        }

        let (endpoints, prefix) = rest.split_once('/').ok_or(EtcdAddressFault::Prefix)?;
        let endpoints: Option<Vec<String>> = value::list(endpoints).map(parse_endpoint).collect();
        let endpoints = endpoints.filter(|endpoints| !endpoints.is_empty());

        let prefix = prefix.trim_matches('/');
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
        if prefix.is_empty() || !prefix.chars().all(is_allowed) {
            return Err(EtcdAddressFault::Prefix);
        }

        Ok(Self {
            uses_tls,
            endpoints: endpoints.ok_or(EtcdAddressFault::Endpoint)?,
            key_prefix: format!("/{prefix}/"),
        })
    }
}

impl fmt::Display for EtcdAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.uses_tls { "etcds" } else { "etcd" };
        let prefix = self.key_prefix.trim_end_matches('/');
        write!(f, "{scheme}://{}{prefix}", self.endpoints.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalised_or_refused_with_their_fault() {
        let read = |text: &str| text.parse::<EtcdAddress>().map(|found| found.to_string());
        assert_eq!(
            read(" etcds://a, [::1]:80,10.0.0.1:2/x/y/ ").as_deref(),
            Ok("etcds://a:2379,[::1]:80,10.0.0.1:2/x/y")
        );
        assert_eq!(
            read("etcd://a b\nc,/x").as_deref(),
            Ok("etcd://a:2379,b:2379,c:2379/x")
        );
        for (text, fault) in [
            ("http://a:2379/x", EtcdAddressFault::Scheme),
            ("etcd://a/x,etcd://b/x", EtcdAddressFault::Scheme),
            ("etcd://root:secret@a/x", EtcdAddressFault::Credentials),
            ("etcd://,/x", EtcdAddressFault::Endpoint),
            ("etcd://a:port/x", EtcdAddressFault::Endpoint),
            ("etcd://a:2379", EtcdAddressFault::Prefix),
            ("etcd://a:2379/", EtcdAddressFault::Prefix),
            ("etcd://a/x,b/x", EtcdAddressFault::Prefix),
        ] {
            assert_eq!(read(text), Err(fault), "{text}");
        }
    }
}
