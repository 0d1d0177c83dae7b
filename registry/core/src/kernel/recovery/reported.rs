//! Records that nodes report and the store lacks.
//!
//! The authority's signature proves nothing about them: a thief of the key can sign any record, also after the key was replaced.
//! A record enters the store only with the signatures of validators that the store knows (decision 28).

use axolotl_common::{
    Hash, Height, Round, SignedRecord, ValidatorSet,
    membership::{
        MAX_EPOCH_STEP, MAX_RECORD_BYTES, check_members, check_planned, leaves_room_for_recovery,
    },
    recovery::{
        Statement, ValidatorSets, check_acknowledgements, check_draft,
        check_governing_acknowledgements,
    },
};

use super::Epochs;

/// The head and the lock in a validator's last statement.
#[derive(Clone, Debug)]
pub(super) struct Position {
    /// Head, then round of the lock: a recovery continues from the highest.
    pub(super) rank: (Height, Option<Round>),
    /// The planned record in the locked block, if it may succeed the epoch in force.
    pub(super) locked: Option<Box<SignedRecord>>,
}

/// Returns whether a record is too large for nodes to accept, or too costly to verify.
pub(super) fn is_oversized(signed: &SignedRecord) -> bool {
    signed.size() >= MAX_RECORD_BYTES || signed.is_padded()
}

impl Epochs<'_> {
    /// Returns the validators of the record with this hash.
    pub(super) fn set_of(&self, record: Hash) -> Option<&ValidatorSet> {
        self.sets.values().rfind(|set| set.record_hash() == record)
    }

    /// Returns whether known validators have sealed and acknowledged for a recovery or forced record, as nodes require.
    pub(super) fn proves(&self, signed: &SignedRecord) -> bool {
        let (chain, record) = (&self.chain, &signed.record);
        let old = self.set_of(record.succeeds);
        let Some(old) = old.filter(|old| old.epoch() >= self.in_force) else {
            return false;
        };
        // The statements come last: anybody can sign thousands of them, but not the old set's acknowledgements.
        record.number.0.saturating_sub(old.epoch().0) <= MAX_EPOCH_STEP
            && !is_oversized(signed)
            && check_members(record).is_ok()
            && record.members.len() == old.len()
            && check_acknowledgements(chain, signed, old).is_ok()
            && check_draft(chain, record, self.sets)
                .ok()
                .and_then(|found| self.sets.get(&found.governing_epoch))
                .is_some_and(|lost| {
                    self.authorities.has_data_loss_consent(chain, signed, lost)
                        && check_governing_acknowledgements(&self.chain, signed, lost).is_ok()
                })
    }

    /// Returns the position of a statement's author. Whether `locked` is really in the block is checked by the nodes that stage it.
    pub(super) fn position(
        &self,
        statement: &Statement,
        locked: Option<Box<SignedRecord>>,
    ) -> Position {
        let lock = statement.lock.as_ref();
        let locked = lock.zip(self.governing()).and_then(|(lock, set)| {
            locked.filter(|signed| {
                let (number, height) = (signed.record.number, lock.proof.height);
                lock.carries == Some(number)
                    && signed.size() < MAX_RECORD_BYTES
                    && leaves_room_for_recovery(number, self.in_force)
                    && check_planned(&self.chain, self.authorities, set, height, signed).is_ok()
            })
        });
        Position {
            rank: (statement.head, lock.map(|lock| lock.proof.round)),
            locked,
        }
    }

    /// Returns the sets with that of a planned record, in the place of any other of its number. `None` when the record does not
    /// succeed the epoch in force.
    pub(super) fn sets_with(&self, planned: &SignedRecord) -> Option<ValidatorSets> {
        let (record, in_force) = (&planned.record, self.governing()?);
        (record.succeeds == in_force.record_hash()).then(|| {
            let mut sets = self.sets.clone();
            sets.insert(
                record.number,
                ValidatorSet::new(&self.chain, record, in_force.rule()),
            );
            sets
        })
    }
}
