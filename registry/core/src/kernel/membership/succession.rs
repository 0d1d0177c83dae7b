//! Learns from the validators the epochs that this store lacks.
//!
//! The store may be a copy from before a change of the validators, a thief of the authority key may
//! have signed the change, or a new authority may have started from the genesis. While more
//! validators than can be Byzantine report an unknown epoch, this registry changes nothing
//! (see [`RegistryFenceReason`](crate::reason::RegistryFenceReason)).
//!
//! The registry asks the validators of its own last epoch which record succeeded that epoch. Once
//! more of them agree than can be Byzantine, the answer is true. In this way the store catches up
//! with the chain, one epoch at a time.
//!
//! A store that was built from a restart record alone lacks the *past*: the records between the
//! genesis and that restart. It learns them in the same way, from the genesis upwards, and from the
//! validators in force. Healing goes on meanwhile.

use std::collections::BTreeMap;

use axolotl_common::{
    Epoch, Hash, PublicKey, SignedRecord, ValidatorSet,
    membership::{MAX_RECORD_BYTES, check_members},
};

use super::chain::TrackedChain;
use crate::{Now, mutant};

/// Interval at which the validators are asked.
const ASK_INTERVAL: Now = Now::from_secs(1);

/// A record on which enough validators agree.
pub(super) enum AgreedRecord {
    /// It succeeded the store's epoch in force.
    Next(SignedRecord),
    /// It is the next record of the past.
    Past(SignedRecord),
}

/// Collects the validators' answers about the record that succeeded an epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct SuccessorRecordPoll {
    /// When the validators were last asked.
    last_asked_at: Option<Now>,
    /// The record that each validator last reported, with its hash.
    reported_record_by_validator: BTreeMap<PublicKey, (Hash, SignedRecord)>,
    /// The last epoch of the past that this process has confirmed. It is not stored, because the
    /// stored records above a gap may be void, and so cannot tell where to resume.
    pub(super) past_learned_up_to: Epoch,
}

impl SuccessorRecordPoll {
    /// Returns whether the validators may be asked again, and if so records the request.
    pub(super) fn try_ask(&mut self, now: Now) -> bool {
        let is_due = self
            .last_asked_at
            .is_none_or(|at| now.saturating_sub(at) >= ASK_INTERVAL);
        if is_due {
            self.last_asked_at = Some(now);
        }
        is_due
    }

    /// Counts a validator's answer. Returns the record once more validators report it than can be
    /// Byzantine, and then forgets all answers.
    pub(super) fn count_answer(
        &mut self,
        chain: &TrackedChain,
        key: PublicKey,
        signed: SignedRecord,
    ) -> Option<AgreedRecord> {
        let record = &signed.record;
        let chain_ref = chain.genesis_document.chain();
        let in_force = &chain.validators_in_force;

        let succeeds = |set: &ValidatorSet| {
            record.predecessor_hash == set.record_hash() && record.number > set.epoch()
        };
        let is_below_lineage = chain
            .oldest_linked_record()
            .is_some_and(|oldest| record.number < oldest.record.number);
        let is_past = is_below_lineage
            && chain
                .validators_of(self.past_learned_up_to)
                .is_some_and(succeeds);

        let is_plausible = in_force.contains(&key)
            && (succeeds(in_force) || is_past)
            && signed.size() < MAX_RECORD_BYTES
            && check_members(record).is_ok()
            && chain
                .authorities()
                .signer_among(&chain_ref, chain.epochs().validator_sets, &signed)
                .is_some();
        if !is_plausible {
            tracing::debug!(%key, epoch = %record.number, "an answer about the next epoch does not fit");
            return None;
        }

        let hash = record.hash(&chain_ref);
        self.reported_record_by_validator
            .insert(key, (hash, signed));

        // Answers from before a change of the epoch count only if their authors still have a seat.
        let agreeing_validators = self
            .reported_record_by_validator
            .iter()
            .filter(|(author, (reported, _))| *reported == hash && in_force.contains(author))
            .count();
        let max_faulty = in_force.rule().byzantine_faults(in_force.len());
        if agreeing_validators <= max_faulty && !mutant!(LiarsNameSuccessor) {
            return None;
        }

        // Forget the last request too, so that the next record can be asked for at once.
        self.last_asked_at = None;
        let (_, signed) = std::mem::take(&mut self.reported_record_by_validator).remove(&key)?;

        if is_past {
            self.past_learned_up_to = signed.record.number;
            return Some(AgreedRecord::Past(signed));
        }
        Some(AgreedRecord::Next(signed))
    }
}
