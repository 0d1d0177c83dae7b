//! Parameter records on a chain with offline keys.

use std::time::Duration;

use axolotl_common::{
    Approval, Decision, Epoch, EpochRecord, ParamsChange,
    membership::RecordKind,
    params::{ParamsRequest, ParamsUpdate, Wei},
};

use super::{World, thief::OFFLINE};
use crate::sim::{
    faults::Fault,
    invariants::Violation,
    ledger::{Stored, authority, chain_ref, key},
};

/// Over well within a run.
const CHANGE_DELAY: Duration = Duration::from_secs(2);

impl World {
    /// Returns the change delay of a run in which parameters are changed.
    pub(super) fn params_delay(&self) -> Option<Duration> {
        let mut faults = self.setup.plan.events.iter();
        faults
            .any(|(_, fault)| matches!(fault, Fault::Params { .. }))
            .then_some(CHANGE_DELAY)
    }

    /// Signs a parameter record, and sends it to every node.
    pub(super) fn change_params(&mut self, reward: bool, holders: usize) -> Result<(), Violation> {
        let chains = self.nodes.iter().map(|node| &node.disk.chain);
        let Some(chain) = chains.max_by_key(|chain| chain.height()) else {
            return Ok(());
        };
        let values = ParamsUpdate {
            block_reward: reward.then_some(Wei(1)),
            gas_limit: (!reward).then_some(30_000_000),
            ..ParamsUpdate::default()
        };
        let request = Box::new(ParamsRequest {
            values,
            height: None,
        });
        let record = EpochRecord {
            number: Epoch(chain.set.epoch().0 + 1),
            kind: RecordKind::Params(ParamsChange::Set(request)),
            succeeds: chain.set.record_hash(),
            members: chain.set.members().to_vec(),
            base_height: chain.height(),
            expiry_height: None,
            handover: None,
            ownership: None,
        };
        let decision = Decision::Record {
            hash: record.hash(&chain_ref()),
        };
        let approve = |number: &usize| Approval::new(&chain_ref(), &decision, &key(*number));
        let mut signed = record.sign(&chain_ref(), &authority());
        signed.approvals = OFFLINE[..holders].iter().map(approve).collect();
        self.record = Some(signed);
        for node in 0..self.nodes.len() {
            self.directive_record(node)?;
        }
        Ok(())
    }

    /// Checks that no block sets a reward that fewer than two holders of offline keys have approved.
    pub(super) fn check_params(&mut self, stored: &Stored) -> Result<(), Violation> {
        let Some(signed) = &stored.block.record else {
            return Ok(());
        };
        let Some(request) = signed.record.kind.params().and_then(ParamsChange::request) else {
            return Ok(());
        };
        self.count("parameters changed");
        let holders = signed.approvals.len();
        match request.values.block_reward.is_some() && holders < 2 {
            true => self.broken(
                "approval",
                format!("a reward with {holders} approvals is final"),
            ),
            false => Ok(()),
        }
    }
}
