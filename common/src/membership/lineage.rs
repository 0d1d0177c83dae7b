//! Verifies a sequence of epoch records without their blocks. This proves who signed and approved
//! each record, but not that the record became final.

use super::{EpochRecord, SignedRecord, ValidatorSet, check_members};
use crate::{
    authority::GenesisAuthorities,
    genesis::GenesisDocument,
    ids::{ChainRef, Epoch},
    owners::{Ownership, check_consent, check_succession, expected_owners_since},
    recovery::{ValidatorSets, with_set_added},
};

/// A record in a list does not follow from those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record of epoch {0} is not the next one of this chain")]
pub struct BrokenRecordChain(pub Epoch);

/// The validator sets that follow from a genesis, and from the records after it so far.
#[derive(Clone, Debug)]
pub struct RecordChain {
    chain: ChainRef,
    authorities: GenesisAuthorities,
    /// The newest [`MAX_KNOWN_EPOCHS`](crate::recovery::MAX_KNOWN_EPOCHS) sets before `newest_set`.
    earlier_sets: ValidatorSets,
    newest_set: ValidatorSet,
}

impl RecordChain {
    /// Starts with the validators of the genesis.
    pub fn new(genesis: &GenesisDocument) -> Self {
        let chain = genesis.chain();
        let rule = genesis.axolotl().quorum_rule;
        Self {
            chain,
            authorities: genesis.axolotl().authorities(),
            earlier_sets: ValidatorSets::new(),
            newest_set: ValidatorSet::new(&chain, &genesis.first_epoch_record(), rule),
        }
    }

    /// Verifies the next record, and adds its validators.
    ///
    /// # Errors
    /// When the record does not succeed the newest one, or lacks the authority's signature or the
    /// owners' approval.
    pub fn follow(&mut self, signed: &SignedRecord) -> Result<(), BrokenRecordChain> {
        let record = &signed.record;
        let chain = &self.chain;
        let current_set = &self.newest_set;
        let sets = with_set_added(&self.earlier_sets, current_set.clone());

        let is_valid_successor = record.predecessor_hash == current_set.record_hash()
            && self
                .authorities
                .signer_among(chain, &sets, signed)
                .is_some()
            && check_members(record).is_ok()
            && check_succession(chain, current_set, record).is_ok()
            && check_consent(chain, current_set, signed).is_ok();
        if !is_valid_successor {
            return Err(BrokenRecordChain(record.number));
        }

        self.newest_set = ValidatorSet::new(chain, record, current_set.rule());
        self.earlier_sets = sets;
        Ok(())
    }

    /// Returns the chain that the records belong to.
    pub fn chain(&self) -> &ChainRef {
        &self.chain
    }

    /// Returns the validators of the newest record.
    pub fn newest_set(&self) -> &ValidatorSet {
        &self.newest_set
    }

    /// Returns the validators of an epoch; `None` if it is unknown or too old.
    pub fn set_of(&self, epoch: Epoch) -> Option<&ValidatorSet> {
        let newest = Some(&self.newest_set).filter(|set| set.epoch() == epoch);
        newest.or_else(|| self.earlier_sets.get(&epoch))
    }
}

/// Verifies `records`, which must be all records since the genesis in order, and returns the
/// validator set of the last one.
///
/// # Errors
/// At the first record that [`RecordChain::follow`] refuses.
pub fn follow_records(
    genesis: &GenesisDocument,
    records: &[SignedRecord],
) -> Result<ValidatorSet, BrokenRecordChain> {
    let mut record_chain = RecordChain::new(genesis);
    for signed in records {
        record_chain.follow(signed)?;
    }
    Ok(record_chain.newest_set)
}

/// Returns whether a record changes who may appoint the registry: it changes the owners' shares, or
/// whether they have a charter.
pub fn changes_owners(old: &ValidatorSet, record: &EpochRecord) -> bool {
    let appointers = |ownership: &Ownership| (ownership.shares(), ownership.charter.is_some());
    old.ownership().map(appointers) != record.ownership.as_deref().map(appointers)
}

/// Returns the successive owners after the epoch of `from`, as far as `changes` proves them.
///
/// Each record must be approved by the owners before it, and the first one that is not ends the
/// result. `changes` may omit records that do not [change the owners](changes_owners).
pub fn follow_owners<'a>(
    chain: &ChainRef,
    authorities: &GenesisAuthorities,
    from: &'a ValidatorSet,
    changes: &'a [SignedRecord],
) -> Vec<&'a Ownership> {
    let later_changes = changes
        .iter()
        .skip_while(|signed| signed.record.number <= from.epoch());
    let mut last_epoch = from.epoch();
    let mut last_owners = from.ownership();
    let mut last_governance_epoch = from
        .governance()
        .map_or(from.epoch(), |governance| governance.epoch);
    let mut proven_owners = Vec::new();

    for signed in later_changes {
        let record = &signed.record;
        let decision = record.decision_of_people(chain);
        let is_approved = || match last_owners {
            Some(owners) => owners
                .check_approvals(chain, &decision, &signed.approvals)
                .is_ok(),
            // The first owners of a chain need the approval of its offline keys, if it has any.
            None => {
                authorities.offline_keys_approve(chain, &decision, &signed.approvals) != Some(false)
            }
        };

        let is_valid_successor = record.number > last_epoch
            && !signed.is_padded()
            && is_motion_current(record, last_owners, last_governance_epoch)
            && authorities.signer(chain, last_owners, signed).is_some()
            && is_approved();
        if !is_valid_successor {
            break;
        }
        let Some(new_owners) = record.ownership.as_deref() else {
            break;
        };

        last_epoch = record.number;
        last_governance_epoch = record.number;
        last_owners = Some(new_owners);
        proven_owners.push(new_owners);
    }
    proven_owners
}

/// Returns whether a record's motion, if it has one, may follow the `owners` of a governance that
/// started in `governance_epoch`. Records that are left out may have started later governances.
fn is_motion_current(
    record: &EpochRecord,
    owners: Option<&Ownership>,
    governance_epoch: Epoch,
) -> bool {
    let Some(motion) = record.motion() else {
        return true;
    };

    // The owners signed only the motion, not the record that carries it. So check two things that
    // the authority alone has chosen: the record's number, or it could repeat an old motion; and
    // the epoch since which these owners govern, or it could revive what former owners decided.
    let is_in_order = (governance_epoch..record.number).contains(&motion.amended_governance.epoch);
    let has_expected_charter_epoch = record.ownership.as_deref().is_some_and(|new| {
        new.charter.as_ref().is_none_or(|charter| {
            charter.last_share_change_epoch == expected_owners_since(owners, new, record.number)
        })
    });
    is_in_order && has_expected_charter_epoch && owners.is_some_and(|owners| motion.is_for(owners))
}
