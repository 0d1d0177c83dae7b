//! Protection against DNS rebinding, in which a foreign web page has its own host name resolved to
//! the registry's address.
//!
//! See [`host_names`].

use std::sync::Arc;

use axolotl_service::host_names;
use axum::http::{HeaderMap, header};

use super::error::RequestFault;

/// The host names by which browsers may call the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnHosts {
    /// In lower case.
    names: Arc<[String]>,
}

impl OwnHosts {
    /// Creates the set from names in any letter case.
    pub fn new<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        Self {
            names: names.map(str::to_ascii_lowercase).collect(),
        }
    }

    /// Returns this machine's own host name and the names in the settings.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns whether a `Host` header names this registry.
    ///
    /// IP addresses and local names always pass: a foreign page can rebind only its own DNS name.
    pub fn matches_host_header(&self, host: &str) -> bool {
        host_names::name_in(host)
            .is_some_and(|name| host_names::is_local(&name) || self.names.contains(&name))
    }
}

/// Checks that a request from a browser has one of this registry's names in its `Host` header.
///
/// # Errors
/// When a browser sent the request to another name.
pub(super) fn check_host(headers: &HeaderMap, hosts: &OwnHosts) -> Result<(), RequestFault> {
    let Some(host) = headers.get(header::HOST) else {
        // Every browser sends the header, so this client is not a browser.
        return Ok(());
    };

    let host = String::from_utf8_lossy(host.as_bytes());
    if !host_names::is_from_browser(headers) || hosts.matches_host_header(&host) {
        return Ok(());
    }
    Err(RequestFault::ForeignHost {
        host: host.into_owned(),
    })
}
