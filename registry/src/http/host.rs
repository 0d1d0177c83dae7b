//! Refuses pages that have their own name resolved to the registry's address (DNS rebinding).
//!
//! See [`host_names`].

use std::sync::Arc;

use axolotl_service::host_names;
use axum::http::{HeaderMap, header};

use super::error::RequestFault;

/// The names of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnHosts {
    /// In lower case.
    names: Arc<[String]>,
}

impl OwnHosts {
    /// Returns these names, in any letter case.
    pub fn new<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        Self {
            names: names.map(str::to_ascii_lowercase).collect(),
        }
    }

    /// Returns this machine's own name and those in the settings.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns whether a `Host` header names this registry. A foreign page can have its own name resolved to the
    /// registry's address, and neither an address nor a local name.
    pub fn include(&self, host: &str) -> bool {
        let name = host_names::name_in(host);
        name.is_some_and(|name| host_names::is_local(&name) || self.names.contains(&name))
    }
}

/// Checks that a browser names this registry.
///
/// # Errors
/// When a browser sent the request to another name.
pub(super) fn own_host(headers: &HeaderMap, hosts: &OwnHosts) -> Result<(), RequestFault> {
    let Some(host) = headers.get(header::HOST) else {
        // Every browser names the host.
        return Ok(());
    };
    let host = String::from_utf8_lossy(host.as_bytes());
    if !host_names::is_of_browser(headers) || hosts.include(&host) {
        return Ok(());
    }
    Err(RequestFault::ForeignHost {
        host: host.into_owned(),
    })
}
