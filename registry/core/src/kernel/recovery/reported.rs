//! Verifies epoch records that nodes report and the store lacks.
//!
//! The authority's signature is not enough for such a record: a thief of the key can sign any
//! record, even after the key was replaced. A record enters the store only with the signatures of
//! validators that the store knows (decision 28).

use axolotl_common::{
    Hash, Height, Round, SignedRecord, ValidatorSet,
    membership::{
        MAX_EPOCH_STEP, MAX_RECORD_BYTES, check_members, check_planned, leaves_room_for_recovery,
    },
    recovery::{
        SealStatement, SealStatementLock, ValidatorSets, check_acknowledgements, check_draft,
        check_governing_acknowledgements,
    },
};

use super::KnownEpochs;

/// The head and the lock that a validator reported in its last statement or preview.
#[derive(Clone, Debug)]
pub(super) struct ReportedHeadAndLock {
    /// Height of the head, and round of the lock above it. A recovery continues from the validator
    /// for which this pair is highest.
    pub(super) head_and_lock_round: (Height, Option<Round>),
    /// The planned record in the locked block, if it is a valid successor of the epoch in force.
    pub(super) record_in_locked_block: Option<Box<SignedRecord>>,
}

/// Returns whether a record is too large for nodes to accept, or too costly to verify.
pub(super) fn is_oversized(signed: &SignedRecord) -> bool {
    signed.size() >= MAX_RECORD_BYTES || signed.is_padded()
}

impl KnownEpochs<'_> {
    /// Returns the validators of the record with this hash.
    pub(super) fn set_of_record(&self, record_hash: Hash) -> Option<&ValidatorSet> {
        self.validator_sets
            .values()
            .rfind(|set| set.record_hash() == record_hash)
    }

    /// Returns whether a recovery or forced record has the statements and acknowledgements that
    /// nodes require, signed by validators that this store knows.
    pub(super) fn is_proven_by_validators(&self, signed: &SignedRecord) -> bool {
        let chain = &self.chain;
        let record = &signed.record;

        let Some(old_set) = self.set_of_record(record.predecessor_hash) else {
            return false;
        };
        if old_set.epoch() < self.epoch_in_force {
            return false;
        }

        let is_well_formed = record.number.0.saturating_sub(old_set.epoch().0) <= MAX_EPOCH_STEP
            && !is_oversized(signed)
            && check_members(record).is_ok()
            && record.members.len() == old_set.len();
        if !is_well_formed {
            return false;
        }

        // Check the nodes' acknowledgements of the record before `check_draft` verifies the
        // statements in it. Anybody can sign thousands of statements to waste the registry's time,
        // but valid acknowledgements need the keys of the old validators.
        if check_acknowledgements(chain, signed, old_set).is_err() {
            return false;
        }
        let Ok(assessment) = check_draft(chain, record, self.validator_sets) else {
            return false;
        };

        let Some(lost_set) = self.validator_sets.get(&assessment.epoch_of_next_block) else {
            return false;
        };
        self.authorities
            .has_data_loss_consent(chain, signed, lost_set)
            && check_governing_acknowledgements(chain, signed, lost_set).is_ok()
    }

    /// Returns the position of a statement's author, who says that the locked block carries
    /// `locked_record`. Only the nodes that stage that block can check whether it really does.
    pub(super) fn stated_position(
        &self,
        statement: &SealStatement,
        locked_record: Option<Box<SignedRecord>>,
    ) -> ReportedHeadAndLock {
        let lock = statement.lock.as_ref();
        let valid_record = locked_record
            .filter(|signed| lock.is_some_and(|lock| self.could_be_carried_by(lock, signed)));

        ReportedHeadAndLock {
            head_and_lock_round: (
                statement.head_height,
                lock.map(|lock| lock.proof_of_lock.round),
            ),
            record_in_locked_block: valid_record,
        }
    }

    /// Returns whether `lock` names this planned record, and the record is valid at its height.
    fn could_be_carried_by(&self, lock: &SealStatementLock, signed: &SignedRecord) -> bool {
        let Some(set) = self.set_in_force() else {
            return false;
        };

        let number = signed.record.number;
        let height = lock.proof_of_lock.height;
        lock.locked_block_record_epoch == Some(number)
            && signed.size() < MAX_RECORD_BYTES
            && leaves_room_for_recovery(number, self.epoch_in_force)
            && check_planned(&self.chain, self.authorities, set, height, signed).is_ok()
    }

    /// Returns the known sets plus that of a planned record, which replaces any other set with its
    /// number. Returns `None` if the record does not succeed the epoch in force.
    pub(super) fn sets_with(&self, planned: &SignedRecord) -> Option<ValidatorSets> {
        let record = &planned.record;
        let set_in_force = self.set_in_force()?;
        if record.predecessor_hash != set_in_force.record_hash() {
            return None;
        }

        let mut sets = self.validator_sets.clone();
        let planned_set = ValidatorSet::new(&self.chain, record, set_in_force.rule());
        sets.insert(record.number, planned_set);
        Some(sets)
    }
}
