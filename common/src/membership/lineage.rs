//! Follows records without their blocks. That shows who signed and approved them, but not that they became final.

use super::{EpochRecord, SignedRecord, ValidatorSet, check_members};
use crate::{
    authority::{Authorities, Decision},
    genesis::GenesisDocument,
    ids::{ChainRef, Epoch},
    owners::{Ownership, check_consent, check_succession},
    recovery::{Sets, with_set},
};

/// A record in a list does not follow from those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record of epoch {0} is not the next one of this chain")]
pub struct BrokenLineage(pub Epoch);

/// Returns the validators after `records`, which are all since the genesis, in order.
///
/// # Errors
/// At the first record that does not succeed the one before it, or lacks a signature or an approval of the owners.
pub fn follow_records(
    genesis: &GenesisDocument,
    records: &[SignedRecord],
) -> Result<ValidatorSet, BrokenLineage> {
    let (chain, authorities) = (genesis.chain(), genesis.axolotl().authorities());
    let mut last = ValidatorSet::new(&chain, &genesis.epoch(), genesis.axolotl().quorum);
    let mut sets = Sets::new();
    for signed in records {
        let record = &signed.record;
        sets = with_set(&sets, last.clone());
        let follows = record.succeeds == last.record_hash()
            && authorities.signer_among(&chain, &sets, signed).is_some()
            && check_members(record).is_ok()
            && check_succession(&chain, &last, record).is_ok()
            && check_consent(&chain, &last, signed).is_ok();
        if !follows {
            return Err(BrokenLineage(record.number));
        }
        last = ValidatorSet::new(&chain, record, last.rule());
    }
    Ok(last)
}

/// Returns whether a record changes who may appoint the registry.
pub fn changes_owners(old: &ValidatorSet, record: &EpochRecord) -> bool {
    let body = |owned: &Ownership| (owned.shares(), owned.charter.is_some());
    old.ownership().map(body) != record.ownership.as_deref().map(body)
}

/// Returns the owners of each record among `changes` that is later than `from`, for as long as their predecessors approved it.
/// Records that do not [change the owners](changes_owners) may be left out.
pub fn follow_owners<'a>(
    chain: &ChainRef,
    authorities: &Authorities,
    from: &'a ValidatorSet,
    changes: &'a [SignedRecord],
) -> Vec<&'a Ownership> {
    let (mut epoch, mut owners) = (from.epoch(), Vec::new());
    for signed in changes
        .iter()
        .skip_while(|signed| signed.record.number <= from.epoch())
    {
        let (record, old) = (&signed.record, owners.last().copied().or(from.ownership()));
        let decision = Decision::Record {
            hash: record.hash(chain),
        };
        let is_approved = || match old {
            Some(old) => old
                .check_approvals(chain, &decision, &signed.approvals)
                .is_ok(),
            None => authorities.approve(chain, &decision, &signed.approvals) != Some(false),
        };
        let follows = record.number > epoch
            && !signed.is_padded()
            && authorities.signer(chain, old, signed).is_some()
            && is_approved();
        let Some(new) = record.ownership.as_deref().filter(|_| follows) else {
            break;
        };
        epoch = record.number;
        owners.push(new);
    }
    owners
}
