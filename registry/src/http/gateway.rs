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
    /// At this port of the host at which they found the registry.
    Port(u16),
    /// At this origin.
    Origin {
        /// Scheme, host and port.
        origin: String,
    },
}

impl GatewayAddress {
    /// Returns the gateway at a URL without a path; `None` for any other text.
    pub fn of_url(url: &str) -> Option<Self> {
        let url = url.trim_end_matches('/');
        let (scheme, authority) = url.split_once("://")?;
        let is_origin = ["http", "https"].contains(&scheme) && is_authority(authority);
        is_origin.then(|| Self::Origin {
            origin: url.to_owned(),
        })
    }

    /// Returns the gateway's origin for a browser that found the registry at `host`, which is its `Host` header.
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

/// Whether a text is a host with or without a port. It becomes part of a Content-Security-Policy, which blanks, commas
/// and semicolons would change.
fn is_authority(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:[]".contains(&byte);
    !text.is_empty() && text.len() <= MAX_AUTHORITY_BYTES && text.bytes().all(allowed)
}
