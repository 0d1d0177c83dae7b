//! The audit record of an administrative call: who made it, and what it requested.

use std::fmt;

use serde::Serialize;

/// An administrative call, as its event shows it. It holds no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AdminCall {
    /// The name of the admin token, or `local` on a control socket.
    pub actor: String,
    /// The Unix user ID of the caller, if the call came over a control socket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// The HTTP method.
    pub method: String,
    /// The path, without the query.
    pub path: String,
    /// The first part of the request's body.
    #[serde(rename = "body", skip_serializing_if = "Option::is_none")]
    pub body_prefix: Option<String>,
}

impl fmt::Display for AdminCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.actor)?;
        if let Some(uid) = self.uid {
            write!(f, " (uid {uid})")?;
        }
        write!(f, " requested {} {}", self.method, self.path)
    }
}
