//! What a record may cost that its proposers would vote for and a quorum would not: each offer of it wastes a round.

use axolotl_common::{Height, Round, SignedRecord};

use super::World;
use crate::sim::{invariants::Violation, ledger::chain_ref};

/// Offers of one record that a node may make besides one for each doubling of the heights since the first.
const SPARE_OFFERS: usize = 4;

impl World {
    /// Checks that a node offers only records that it would vote for, in the first round, and ever more rarely.
    pub(super) fn check_offer(
        &mut self,
        node: usize,
        (height, round): (Height, Round),
        signed: &SignedRecord,
    ) -> Result<(), Violation> {
        let now = self.clock(node);
        let Some(running) = self.nodes[node].running.as_mut() else {
            return Ok(());
        };
        let mut changes = running.validator.pending_changes(now).into_iter();
        let objects = changes.any(|(other, fault)| *other == *signed && fault.is_some());
        let hash = signed.record.hash(&chain_ref());
        let heights = running.offers.entry(hash).or_default();
        heights.insert(height);
        let (times, span) = (heights.len(), height.0 - heights.first().unwrap().0 + 1);
        let how = if objects {
            "against its own judgement".to_owned()
        } else if round > Round(0) {
            format!("in round {round}")
        } else if times > SPARE_OFFERS + span.ilog2() as usize {
            format!("{times} times in {span} heights")
        } else {
            return Ok(());
        };
        let epoch = signed.record.number;
        self.broken("offers", format!("node {node} offers epoch {epoch} {how}"))
    }
}
