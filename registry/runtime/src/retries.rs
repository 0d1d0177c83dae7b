//! Tells a call that keeps failing from one that a retry will settle, so that only the first is a warning, and only once.

use std::collections::BTreeMap;

use axolotl_common::NodeId;
use parking_lot::Mutex;

/// The failure in a row that is logged as a warning.
const WARN_AT: u32 = 3;
/// Nodes whose failures are counted: as many as a registry knows. Beyond that the counts start again.
const MAX_NODES: usize = 1_024;

/// Consecutive failures of one kind of call, by node.
#[derive(Debug, Default)]
pub struct Retries(Mutex<BTreeMap<NodeId, u32>>);

impl Retries {
    /// Whether the last attempt for a node failed.
    pub fn has_failed(&self, node: &NodeId) -> bool {
        self.0.lock().contains_key(node)
    }

    /// Records the result of an attempt. Returns its error, if that deserves a warning now.
    pub fn lasting<'a, T, E>(&self, node: &NodeId, result: &'a Result<T, E>) -> Option<&'a E> {
        let mut counts = self.0.lock();
        let failures = counts.remove(node).unwrap_or(0).saturating_add(1);
        let error = result.as_ref().err()?;
        if counts.len() >= MAX_NODES {
            counts.clear();
        }
        counts.insert(node.clone(), failures);
        (failures == WARN_AT).then_some(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_third_failure_in_a_row_is_a_warning() {
        let (retries, node) = (Retries::default(), NodeId::numbered(1));
        let results = [Err(1), Err(2), Ok(()), Err(3), Err(4), Err(5), Err(6)];
        let warned = results
            .iter()
            .filter_map(|result| retries.lasting(&node, result));
        assert_eq!(warned.collect::<Vec<_>>(), [&5]);
    }
}
