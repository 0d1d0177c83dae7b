//! Where browsers find the gateway, which the dashboard asks for blocks and transactions.

use serde::Serialize;

/// Longest host and port of a gateway: a host name has at most 253 characters.
const MAX_AUTHORITY_BYTES: usize = 260;
/// Where the dashboard looks for a gateway that no setting names.
const DEFAULT_PORT: u16 = 8545;

/// Where browsers find the gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum GatewayAddress {
    /// At the default port, if there is a gateway at all.
    Unset,
    /// At this port of the host at which the browser reached the registry.
    Port(u16),
    /// At this URL.
    Origin {
        /// Scheme, host and port, and the path behind a proxy.
        origin: String,
    },
}

impl GatewayAddress {
    /// Parses a gateway's URL. Returns `None` unless it is an HTTP or HTTPS URL without credentials
    /// or a query.
    pub fn of_url(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let has_plain_path = path
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%".contains(&byte));

        // Keep a non-empty path exactly as given: to a proxy, `/rpc` and `/rpc/` are different
        // paths.
        let rest = if path.trim_matches('/').is_empty() {
            authority
        } else {
            rest
        };

        let scheme = scheme.to_ascii_lowercase();
        let is_http = ["http", "https"].contains(&scheme.as_str());
        let is_valid = is_http && is_authority(authority) && has_plain_path;
        is_valid.then(|| Self::Origin {
            origin: format!("{scheme}://{rest}"),
        })
    }

    /// Returns the gateway's URL for a browser that reached the registry with `host` as its `Host`
    /// header.
    pub fn seen_from(&self, host: Option<&str>) -> Option<String> {
        let gateway_port = match self {
            Self::Origin { origin } => return Some(origin.clone()),
            Self::Port(port) => *port,
            Self::Unset => DEFAULT_PORT,
        };

        let host = host.filter(|host| is_authority(host))?;
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
            _ => host,
        };
        Some(format!("http://{name}:{gateway_port}"))
    }
}

/// Returns the Content-Security-Policy source that allows a URL. The policy's grammar has no IPv6
/// addresses, so for such an address the source allows any host at the same port.
pub(super) fn policy_source(url: &str) -> String {
    let origin = url.split('/').take(3).collect::<Vec<_>>().join("/");
    match origin.split_once('[').zip(origin.split_once(']')) {
        Some(((scheme, _), (_, port))) => format!("{scheme}*{port}"),
        None => origin,
    }
}

/// Returns whether `text` is a host with an optional port. The text becomes part of a
/// Content-Security-Policy, whose meaning spaces, commas and semicolons would change.
fn is_authority(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:[]".contains(&byte);
    !text.is_empty() && text.len() <= MAX_AUTHORITY_BYTES && text.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_content_security_policy_source_drops_the_path_and_replaces_an_ipv6_host_with_a_wildcard() {
        assert_eq!(
            policy_source("https://chain.example/rpc"),
            "https://chain.example"
        );
        assert_eq!(policy_source("http://[::1]:8545"), "http://*:8545");
    }
}
