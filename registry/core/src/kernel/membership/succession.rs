//! Epochs that this store lacks, learned from the validators.
//!
//! The store may be a copy from before a change of the validators, a thief of the authority's key may have signed the
//! change, or a new authority may have started from the genesis. While more validators than may lie report an epoch that
//! is unknown here, this registry changes nothing ([`Fence::OldStore`](crate::reason::Fence)). It asks the validators in
//! force, as it knows them, which record succeeded theirs. What more of them than may lie report is true: step by step
//! the store catches up with the chain.

use std::collections::BTreeMap;

use axolotl_common::{
    Hash, PublicKey, SignedRecord,
    membership::{MAX_RECORD_BYTES, check_members},
};

use super::chain::TrackedChain;
use crate::{Now, mutant};

/// Interval at which the validators are asked.
const ASK_INTERVAL: Now = Now::from_secs(1);

/// Answers about the epoch after the one in force here.
#[derive(Clone, Debug, Default)]
pub(super) struct Succession {
    asked: Option<Now>,
    /// The last answer of each validator.
    answers: BTreeMap<PublicKey, (Hash, SignedRecord)>,
}

impl Succession {
    /// Returns whether the validators may be asked again, and counts that request.
    pub(super) fn ask(&mut self, now: Now) -> bool {
        let is_due = self
            .asked
            .is_none_or(|at| now.saturating_sub(at) >= ASK_INTERVAL);
        if is_due {
            self.asked = Some(now);
        }
        is_due
    }

    /// Counts a validator's answer. Returns the record once more validators than may lie report it.
    pub(super) fn count(
        &mut self,
        chain: &TrackedChain,
        key: PublicKey,
        signed: SignedRecord,
    ) -> Option<SignedRecord> {
        let (record, reference) = (&signed.record, chain.document.chain());
        let in_force = &chain.validators;
        let fits = in_force.contains(&key)
            && record.succeeds == in_force.record_hash()
            && record.number > in_force.epoch()
            && signed.size() < MAX_RECORD_BYTES
            && check_members(record).is_ok()
            && chain
                .authorities()
                .signer_among(&reference, chain.epochs().sets, &signed)
                .is_some();
        if !fits {
            tracing::debug!(%key, epoch = %record.number, "an answer about the next epoch does not fit");
            return None;
        }
        let hash = record.hash(&reference);
        let answers = &mut self.answers;
        answers.insert(key, (hash, signed));
        let agreeing = answers
            .iter()
            .filter(|(key, (other, _))| *other == hash && in_force.contains(key));
        let liars = in_force.rule().byzantine_faults(in_force.len());
        if agreeing.count() <= liars && !mutant!(LiarsNameSuccessor) {
            return None;
        }
        let (_, signed) = std::mem::take(self).answers.remove(&key)?;
        Some(signed)
    }
}
