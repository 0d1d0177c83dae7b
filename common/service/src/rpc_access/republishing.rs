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
pub struct Republishing {
    address: IpAddr,
    token_setting: &'static str,
}

/// How a follower or a gateway gets its chain, and to whom it serves it.
pub struct Exposure<'a> {
    /// Whether the server has a token file for its sources.
    pub sends_token: bool,
    /// The URLs of the server's sources, as far as the settings name them.
    pub sources: Vec<&'a Url>,
    /// The address that JSON-RPC listens on.
    pub address: IpAddr,
    /// The credentials that the server requires of its own clients.
    pub access: &'a RpcAccess,
    /// The setting that would make the server ask for a token.
    pub token_setting: &'static str,
}

impl Exposure<'_> {
    /// Returns the warning, if it applies.
    pub fn republishing(&self) -> Option<Republishing> {
        let has_secret = |url: &&Url| {
            !url.username().is_empty() || url.password().is_some() || url.query().is_some()
        };
        let is_private = self.sends_token || self.sources.iter().any(has_secret);
        let is_reachable = !self.address.to_canonical().is_loopback();

        (is_private && is_reachable && self.access.is_open()).then_some(Republishing {
            address: self.address,
            token_setting: self.token_setting,
        })
    }
}

impl fmt::Display for Republishing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a private chain is republished: it is fetched with a token, but JSON-RPC on {} asks for none, so anybody who \
             reaches that port can read the chain and send transactions; set {}, or BIND_ADDR=127.0.0.1",
            self.address, self.token_setting
        )
    }
}
