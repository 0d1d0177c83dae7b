//! Formatting that messages share.

use axolotl_common::NodeId;

/// Joins the labels of nodes.
pub(crate) fn names(nodes: &[NodeId], between: &str) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
    names.join(between)
}

/// Formats a wall-clock time as RFC 3339 in UTC.
pub fn rfc3339(ms: u64) -> String {
    i64::try_from(ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .unwrap_or(jiff::Timestamp::UNIX_EPOCH)
        .to_string()
}
