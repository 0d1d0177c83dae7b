//! Distinguishes a call that keeps failing from a transient failure that a retry resolves. Only the
//! former is logged as a warning, and only once.

use std::collections::BTreeMap;

use axolotl_common::NodeId;
use parking_lot::Mutex;

/// The number of consecutive failures at which a warning is logged.
const FAILURES_UNTIL_WARNING: u32 = 3;
/// The most nodes whose failures are counted: as many as a registry knows. Beyond that, all counts
/// are reset.
const MAX_NODES: usize = 1_024;

/// Consecutive failures of one kind of call, by node.
#[derive(Debug, Default)]
pub struct NodeFailureCounts(Mutex<BTreeMap<NodeId, u32>>);

impl NodeFailureCounts {
    /// Returns whether the last attempt for a node failed.
    pub fn has_failed(&self, node: &NodeId) -> bool {
        self.0.lock().contains_key(node)
    }

    /// Records the result of an attempt. Returns its error, if that deserves a warning now.
    pub fn record_attempt<'a, T, E>(
        &self,
        node: &NodeId,
        result: &'a Result<T, E>,
    ) -> Option<&'a E> {
        let mut counts = self.0.lock();

        // A success resets the count, because only a failure inserts it again.
        let failures = counts.remove(node).unwrap_or(0).saturating_add(1);
        let error = result.as_ref().err()?;

        if counts.len() >= MAX_NODES {
            counts.clear();
        }
        counts.insert(node.clone(), failures);
        (failures == FAILURES_UNTIL_WARNING).then_some(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_third_failure_in_a_row_is_a_warning() {
        let (retries, node) = (NodeFailureCounts::default(), NodeId::numbered(1));
        let results = [Err(1), Err(2), Ok(()), Err(3), Err(4), Err(5), Err(6)];
        let warned = results
            .iter()
            .filter_map(|result| retries.record_attempt(&node, result));
        assert_eq!(warned.collect::<Vec<_>>(), [&5]);
    }
}
