//! Formatting that messages share.

use axolotl_common::NodeId;

/// Joins the labels of nodes with a separator.
pub(crate) fn join_labels(nodes: &[NodeId], separator: &str) -> String {
    let labels: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
    labels.join(separator)
}

/// Formats milliseconds since 1970 as RFC 3339 in UTC. A time that is out of range appears as 1970.
pub fn rfc3339(ms: u64) -> String {
    i64::try_from(ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .unwrap_or(jiff::Timestamp::UNIX_EPOCH)
        .to_string()
}
