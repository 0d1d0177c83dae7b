//! Which record may succeed an epoch with owners, and whose approval it needs.
//!
//! | Record | May change the shares | Needs a supermajority |
//! |---|---|---|
//! | planned | yes | if it changes the shares, the fault model or the bars, or vacates a seat |
//! | planned, the first with owners | | of the new owners, besides the rules of a chain without owners |
//! | fork, parameters | no | unless it only withdraws a proposal |
//! | recovery | no | never |
//! | forced | no | for the data loss ([`Authorities::consent_to`](crate::Authorities::consent_to)) |
//! | restart | yes | always |
//!
//! In all of them a node gains a seat only with its owner's endorsement, and revocations are only added.

use serde::Serialize;

use super::{
    Endorsement, MAX_OWNERS, MAX_REVOKED, OwnedSeat, OwnerName, Ownership, Revocation, Tenure,
    charter::{check_charter, terms},
    placeholder,
};
use crate::{
    authority::Decision,
    ids::{ChainRef, NodeId},
    membership::{EpochRecord, Member, RecordKind, SignedRecord, ValidatorSet},
    mutant,
    params::ParamsChange,
};

/// Why the owners in a record or a genesis are refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "fault", rename_all = "snake_case")]
pub enum OwnerFault {
    /// See [`MAX_OWNERS`].
    #[error("more than {MAX_OWNERS} owners")]
    TooManyOwners,
    /// A name is not an [`OwnerName`].
    #[error("the name of an owner is malformed")]
    Name,
    /// A name or a key is used twice.
    #[error("owner {owner} shares its name or key with another owner, or its key with a validator")]
    Shared {
        /// The owner.
        owner: OwnerName,
    },
    /// A member has no owner.
    #[error("every validator needs exactly one owner")]
    Unowned,
    /// A founder lists a key that is not a validator's, or is listed twice.
    #[error("owner {owner} lists a key that is not a validator's, or is listed twice")]
    NoValidator {
        /// The owner.
        owner: OwnerName,
    },
    /// A record of this kind may not change the shares.
    #[error("only a planned record or a restart may change the owners or their seats")]
    Shares,
    /// A node would gain a seat without a valid endorsement.
    #[error("{node} has no valid endorsement from {owner}, who owns the seat")]
    NotEndorsed {
        /// The node.
        node: NodeId,
        /// Owner of the seat.
        owner: OwnerName,
    },
    /// A vacant seat names a key that somebody may hold.
    #[error("{node} is not the placeholder of a vacant seat")]
    Placeholder {
        /// The member.
        node: NodeId,
    },
    /// The occupied seats could never finalise a block.
    #[error("only {occupied} seats would be occupied, and the quorum is {quorum}")]
    Vacancies {
        /// Seats that are not vacant.
        occupied: usize,
        /// The quorum.
        quorum: usize,
    },
    /// See [`MAX_REVOKED`].
    #[error("{owner} may revoke at most {MAX_REVOKED} nodes with one key; replace its owner key")]
    TooManyRevoked {
        /// The owner.
        owner: OwnerName,
    },
    /// A revocation is dropped, repeated, or not the owner's.
    #[error("a revocation of {owner} is missing, repeated or not signed by it")]
    Revocations {
        /// The owner.
        owner: OwnerName,
    },
    /// The charter does not follow from that of the preceding epoch.
    #[error(
        "the charter is missing, seats a barred node, or changes what this kind of record may not"
    )]
    Charter,
    /// A majority quorum tolerates no liar, whatever the recovery demands.
    #[error(
        "the byzantine fault model needs the byzantine quorum rule, and this chain's is majority; use the crash model"
    )]
    MajorityQuorum,
    /// Too few owners approve.
    #[error("the owners of {needed} seats must approve, and those of {have} have")]
    NotApproved {
        /// Seats whose owners approve.
        have: usize,
        /// Seats whose owners must.
        needed: usize,
    },
}

/// Checks the owners in a record against the epoch that it succeeds. Approvals are for [`check_consent`].
///
/// # Errors
/// The first fault found.
pub fn check_succession(
    chain: &ChainRef,
    old: &ValidatorSet,
    record: &EpochRecord,
) -> Result<(), OwnerFault> {
    let Some(new) = record.ownership.as_deref() else {
        return match old.ownership() {
            Some(_) if !mutant!(OwnersDropped) => Err(OwnerFault::Unowned),
            _ => Ok(()),
        };
    };
    new.check(&record.members)?;
    let may_change = match record.kind {
        RecordKind::Planned => true,
        RecordKind::Restart => old.ownership().is_some(),
        _ => mutant!(RecoveryMovesSeats),
    };
    if !may_change && old.ownership().map(Ownership::shares) != Some(new.shares()) {
        return Err(OwnerFault::Shares);
    }
    check_revocations(chain, old.ownership(), new)?;
    check_charter(old.ownership(), new, record)?;
    new.check_quorum(old.rule())?;
    let mut occupied = 0;
    for (position, (member, seat)) in record.members.iter().zip(&new.seats).enumerate() {
        let node = member.node_id.clone();
        if seat.tenure == Tenure::Vacant {
            if !was_vacant(old, member, seat) && *member != placeholder(&record.succeeds, position)
            {
                return Err(OwnerFault::Placeholder { node });
            }
            continue;
        }
        occupied += 1;
        if !is_entitled(chain, old, new, member, seat) {
            let owner = seat.owner.clone();
            return Err(OwnerFault::NotEndorsed { node, owner });
        }
    }
    let quorum = old.rule().quorum(record.members.len());
    match occupied >= quorum {
        true => Ok(()),
        false => Err(OwnerFault::Vacancies { occupied, quorum }),
    }
}

/// Returns whether a placeholder stood in a seat of the same owner. Moved to another owner's, it would unseat that one's validator.
fn was_vacant(old: &ValidatorSet, member: &Member, seat: &OwnedSeat) -> bool {
    old.seat(&member.public_key) == Some(seat) && old.members().contains(member)
}

/// Returns whether a node may hold a seat of the new epoch.
fn is_entitled(
    chain: &ChainRef,
    old: &ValidatorSet,
    new: &Ownership,
    member: &Member,
    seat: &OwnedSeat,
) -> bool {
    let (node, volume) = (member.public_key, member.volume_id);
    let Tenure::Endorsed(signature) = seat.tenure else {
        let is_same = |held: &OwnedSeat| held.owner == seat.owner && held.tenure != Tenure::Vacant;
        let is_member = old.member(&node).is_some_and(|old| old.volume_id == volume);
        return is_member && old.seat(&node).is_none_or(is_same);
    };
    new.owner(&seat.owner).is_some_and(|owner| {
        let endorsement = Endorsement {
            owner: owner.key,
            node,
            volume,
            signature,
        };
        let is_signed = endorsement.verify(chain) || mutant!(EndorsementUnchecked);
        is_signed && (!owner.has_revoked(&node) || mutant!(RevocationIgnored))
    })
}

fn check_revocations(
    chain: &ChainRef,
    old: Option<&Ownership>,
    new: &Ownership,
) -> Result<(), OwnerFault> {
    for owner in &new.owners {
        let before = old.and_then(|old| old.owner_with(&owner.key));
        // A new key has endorsed nothing yet, and invented owners must not bring thousands of signatures to verify.
        let is_premature = before.is_none() && !owner.revoked.is_empty();
        let before = before.map_or(&[][..], |before| &before.revoked);
        // A repeated revocation would let anybody fill the owner's list.
        let is_new = |(place, added): (usize, &Revocation)| {
            let mut earlier = owner.revoked[..place].iter();
            added.owner == owner.key
                && earlier.all(|earlier| earlier.node != added.node)
                && added.verify(chain)
        };
        let is_kept = owner.revoked.starts_with(before) || mutant!(RevocationDropped);
        let mut added = owner.revoked.iter().enumerate().skip(before.len());
        if is_premature || !is_kept || !added.all(is_new) {
            let owner = owner.name.clone();
            return Err(OwnerFault::Revocations { owner });
        }
    }
    Ok(())
}

/// Returns the owners who must approve a record; `None` if it needs no approval of owners.
pub fn deciders<'a>(old: &'a ValidatorSet, record: &'a EpochRecord) -> Option<&'a Ownership> {
    let new = record.ownership.as_deref()?;
    // The first owners prove that they hold their keys: a mistyped one could never be replaced.
    let Some(owners) = old.ownership() else {
        return Some(new);
    };
    let vacates = |(member, seat): (&Member, &OwnedSeat)| {
        seat.tenure == Tenure::Vacant && !was_vacant(old, member, seat)
    };
    let is_needed = match record.kind {
        RecordKind::Recovery | RecordKind::Forced => false,
        // A withdrawal changes nothing, and owners who reject a proposal will not meet to approve its end.
        RecordKind::Planned | RecordKind::Params(ParamsChange::Withdraw) => {
            owners.shares() != new.shares()
                || terms(owners) != terms(new)
                || record.members.iter().zip(&new.seats).any(vacates)
        }
        _ => true,
    };
    is_needed.then_some(owners)
}

/// Checks that a record has the approvals of its [`deciders`].
///
/// # Errors
/// [`OwnerFault::NotApproved`].
pub fn check_consent(
    chain: &ChainRef,
    old: &ValidatorSet,
    signed: &SignedRecord,
) -> Result<(), OwnerFault> {
    match deciders(old, &signed.record) {
        Some(owners) if !mutant!(OwnersNotAsked) => {
            let hash = signed.record.hash(chain);
            owners.check_approvals(chain, &Decision::Record { hash }, &signed.approvals)
        }
        _ => Ok(()),
    }
}
