//! The warning for a server that fetches a private chain with a token, but serves it without one.
//!
//! The warning never prevents a start: a public endpoint may be intended, and a container listens
//! on all of its own addresses.

use std::{fmt, net::IpAddr};

use reqwest::Url;

use super::RpcAccess;

/// The warning that a server republishes a private chain. It is shown by `config check`, by
/// `doctor` and in the server's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepublishingWarning {
    listen_address: IpAddr,
    token_setting_name: &'static str,
}

/// How a follower or a gateway gets its chain, and to whom it serves it.
pub struct ChainExposure<'a> {
    /// Whether the server has a token file for its sources.
    pub sends_token_upstream: bool,
    /// The URLs of the server's sources, as far as the settings name them.
    pub upstream_urls: Vec<&'a Url>,
    /// The address that JSON-RPC listens on.
    pub listen_address: IpAddr,
    /// The credentials that the server requires of its own clients.
    pub client_access: &'a RpcAccess,
    /// The setting that would make the server ask for a token.
    pub token_setting_name: &'static str,
}

impl ChainExposure<'_> {
    /// Returns the warning, if it applies.
    pub fn republishing(&self) -> Option<RepublishingWarning> {
        let has_secret = |url: &&Url| {
            !url.username().is_empty() || url.password().is_some() || url.query().is_some()
        };
        let is_private = self.sends_token_upstream || self.upstream_urls.iter().any(has_secret);
        let is_reachable = !self.listen_address.to_canonical().is_loopback();

        (is_private && is_reachable && self.client_access.is_open()).then_some(
            RepublishingWarning {
                listen_address: self.listen_address,
                token_setting_name: self.token_setting_name,
            },
        )
    }
}

impl fmt::Display for RepublishingWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a private chain is republished: it is fetched with a token, but JSON-RPC on {} asks for none, so anybody who \
             reaches that port can read the chain and send transactions; set {}, or BIND_ADDR=127.0.0.1",
            self.listen_address, self.token_setting_name
        )
    }
}
