//! An entry of the audit trail: who made an administrative call, from where, what it requested,
//! and how it was answered.

use std::{fmt, net::IpAddr};

use axolotl_common::registry_api::Event;
use serde::Serialize;

/// An administrative call, as its event shows it. It holds no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AdminCall {
    /// The name of the admin token, or `local` on a control socket.
    #[serde(rename = "actor")]
    pub caller_name: String,
    /// The Unix user ID of the caller, if the call came over a control socket.
    #[serde(rename = "uid", skip_serializing_if = "Option::is_none")]
    pub caller_uid: Option<u32>,
    /// The peer of the connection, if the call came over the network.
    #[serde(rename = "address", skip_serializing_if = "Option::is_none")]
    pub peer_address: Option<IpAddr>,
    /// The client for which the peer, such as a standby replica or a proxy, claims to forward the
    /// call. The claim is not verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded_for: Option<IpAddr>,
    /// The HTTP method.
    pub method: String,
    /// The path, without the query.
    pub path: String,
    /// The parameters of the query that change what the call does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// The values that the registry read from the body, as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// The answer. `None` until the call is answered, and for ever if the registry exits first.
    #[serde(flatten)]
    pub outcome: Option<CallOutcome>,
}

/// How an administrative call was answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CallOutcome {
    #[serde(rename = "status")]
    pub http_status: u16,
    #[serde(rename = "error", skip_serializing_if = "Option::is_none")]
    pub error_code: Option<String>,
}

impl fmt::Display for AdminCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.caller_name)?;
        if let Some(uid) = self.caller_uid {
            write!(f, " (uid {uid})")?;
        }
        write!(f, " requested {} {}", self.method, self.path)?;
        if let Some(query) = &self.query {
            write!(f, "?{query}")?;
        }

        match (self.peer_address, self.forwarded_for) {
            (Some(peer), Some(client)) => write!(f, " from {client} through {peer}")?,
            (Some(peer), None) => write!(f, " from {peer}")?,
            (None, _) => {}
        }

        if let Some(CallOutcome {
            http_status: status,
            error_code: error,
        }) = &self.outcome
        {
            write!(f, ": {status} {}", error.as_deref().unwrap_or("accepted"))?;
        }
        Ok(())
    }
}

/// The key of an entry in the audit trail. It includes the time, because a stored trail may repeat
/// event IDs after a restore.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditKey {
    pub event_id: u64,
    pub event_time: String,
}

impl AuditKey {
    /// Returns the key of an entry.
    pub fn of(event: &Event) -> Self {
        Self {
            event_id: event.id,
            event_time: event.time.clone(),
        }
    }
}

/// An atomic change of the audit trail.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditTrailChange {
    /// Entries that are new, or replace those with their keys.
    pub written_entries: Vec<Event>,
    /// Entries that have expired, or are beyond their actor's quota.
    pub removed_keys: Vec<AuditKey>,
    /// Whether the archive should get a new backup of the registry for this change alone.
    pub needs_registry_backup: bool,
}
