//! Decides whether a record may succeed an epoch with owners, and whose approval it needs.
//!
//! | Record | May change the shares | Needs a supermajority |
//! |---|---|---|
//! | planned | yes | if it changes the shares, the fault model or the barred keys, or vacates a seat |
//! | planned, the first with owners | | of the new owners, besides the rules of a chain without owners |
//! | fork, parameters | no | unless it only withdraws a proposal |
//! | recovery | no | never |
//! | forced | no | for the data loss ([`GenesisAuthorities::has_data_loss_consent`](crate::GenesisAuthorities::has_data_loss_consent)) |
//! | restart | yes | always |
//!
//! In every kind of record, a node gains a seat only with the endorsement of the seat's owner, and
//! revocations can only be added. On a chain with [motions](super::Motion), the supermajority
//! approves the motion of a planned record, and not the record itself.

use serde::Serialize;

use super::{
    Endorsement, MAX_OWNERS, MAX_REVOKED, OwnedSeat, Owner, OwnerName, Ownership, Revocation,
    SeatEntitlement,
    charter::{check_charter, owner_controlled_terms},
    governance::check_governance,
    placeholder,
};
use crate::{
    ids::{ChainRef, NodeId},
    membership::{EpochRecord, Member, RecordKind, SignedRecord, ValidatorSet},
    mutant,
    params::ParamsChange,
};

/// Why the owners in a record or a genesis are refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "fault", rename_all = "snake_case")]
pub enum OwnerFault {
    /// There are more than [`MAX_OWNERS`] owners.
    #[error("more than {MAX_OWNERS} owners")]
    TooManyOwners,
    /// The name of an owner is not a valid [`OwnerName`].
    #[error("the name of an owner is malformed")]
    Name,
    /// A name or a key is used twice.
    #[error("owner {owner} shares its name or key with another owner, or its key with a validator")]
    Shared { owner: OwnerName },
    /// A member has no owner.
    #[error("every validator needs exactly one owner")]
    Unowned,
    /// A founder lists a key that is not a validator's, or is listed twice.
    #[error("owner {owner} lists a key that is not a validator's, or is listed twice")]
    NoValidator { owner: OwnerName },
    /// A record of this kind may not change the shares.
    #[error("only a planned record or a restart may change the owners or their seats")]
    Shares,
    /// A node would gain a seat without a valid endorsement.
    #[error("{node} has no valid endorsement from {owner}, who owns the seat")]
    NotEndorsed {
        node: NodeId,
        /// Owner of the seat.
        owner: OwnerName,
    },
    /// The member in a vacant seat is not its placeholder, so somebody may hold the private key.
    #[error("{node} is not the placeholder of a vacant seat")]
    Placeholder {
        /// The member.
        node: NodeId,
    },
    /// So many seats are vacant that the others could never finalise a block.
    #[error("only {occupied_seats} seats would be occupied, and the quorum is {quorum}")]
    Vacancies {
        /// Seats that are not vacant.
        #[serde(rename = "occupied")]
        occupied_seats: usize,
        quorum: usize,
    },
    /// An owner key has revoked more than [`MAX_REVOKED`] nodes.
    #[error("{owner} may revoke at most {MAX_REVOKED} nodes with one key; replace its owner key")]
    TooManyRevoked { owner: OwnerName },
    /// A revocation is dropped, repeated, or not the owner's.
    #[error("a revocation of {owner} is missing, repeated or not signed by it")]
    Revocations { owner: OwnerName },
    /// The charter does not follow from that of the preceding epoch.
    #[error(
        "the charter is missing, seats a barred node, or changes what this kind of record may not"
    )]
    Charter,
    /// The fault model is Byzantine, but the quorum is a simple majority. Such a quorum tolerates
    /// no Byzantine validator, however strict the rules of recovery are.
    #[error(
        "the byzantine fault model needs the byzantine quorum rule, and this chain's is majority; use the crash model"
    )]
    MajorityQuorum,
    /// The record's link to the governance does not follow from the preceding epoch.
    #[error(
        "the record lacks its motion, or names a governance that is not in force: the motion was carried, withdrawn or voided"
    )]
    Governance,
    /// The record of a motion changes a seat that the motion does not name.
    #[error("the record moves or vacates a seat that its motion does not name")]
    MotionSeats,
    /// The barred keys in the record of a motion do not follow from that motion.
    #[error("the record bars other keys than its motion does")]
    MotionBars,
    /// The block is too late for the motion.
    #[error("the motion has expired")]
    MotionExpired,
    /// Too few owners approve.
    #[error(
        "the owners of {required_seats} seats must approve, and those of {approving_seats} have"
    )]
    NotApproved {
        /// Seats whose owners approve.
        #[serde(rename = "have")]
        approving_seats: usize,
        /// Seats whose owners must approve.
        #[serde(rename = "needed")]
        required_seats: usize,
    },
}

/// Checks the owners in a record against the epoch that it succeeds. The owners' approvals are
/// checked separately, by [`check_consent`].
///
/// # Errors
/// The first fault found.
pub fn check_succession(
    chain: &ChainRef,
    old: &ValidatorSet,
    record: &EpochRecord,
) -> Result<(), OwnerFault> {
    let Some(new) = record.ownership.as_deref() else {
        // A chain that has owners may never drop them.
        return match old.ownership() {
            Some(_) if !mutant!(OwnersDropped) => Err(OwnerFault::Unowned),
            _ => Ok(()),
        };
    };
    new.check(&record.members)?;

    let may_change_shares = match record.kind {
        RecordKind::Planned => true,
        // A restart may change the owners, but only a planned record may introduce them.
        RecordKind::Restart => old.ownership().is_some(),
        _ => mutant!(RecoveryMovesSeats),
    };
    if !may_change_shares && old.ownership().map(Ownership::shares) != Some(new.shares()) {
        return Err(OwnerFault::Shares);
    }

    check_revocations(chain, old.ownership(), new)?;
    check_charter(old.ownership(), new, record)?;
    check_governance(old, new, record)?;
    new.check_quorum(old.rule())?;
    check_seats(chain, old, new, record)
}

/// Checks that each seat holds either a placeholder or a node that is entitled to it, and that the
/// occupied seats can form a quorum.
fn check_seats(
    chain: &ChainRef,
    old: &ValidatorSet,
    new: &Ownership,
    record: &EpochRecord,
) -> Result<(), OwnerFault> {
    let mut occupied = 0;
    for (position, (member, seat)) in record.members.iter().zip(&new.seats).enumerate() {
        let node = member.node_id.clone();

        // No owner has to endorse the member in a vacant seat. So that member must be a
        // placeholder, with a key that nobody holds, or a real node could get in unendorsed.
        if seat.entitlement == SeatEntitlement::Vacant {
            let is_placeholder = was_vacant(old, member, seat)
                || *member == placeholder(&record.predecessor_hash, position);
            if !is_placeholder {
                return Err(OwnerFault::Placeholder { node });
            }
            continue;
        }

        if !is_entitled(chain, old, new, member, seat) {
            let owner = seat.owner.clone();
            return Err(OwnerFault::NotEndorsed { node, owner });
        }
        occupied += 1;
    }

    let quorum = old.rule().quorum(record.members.len());
    if occupied < quorum {
        return Err(OwnerFault::Vacancies {
            occupied_seats: occupied,
            quorum,
        });
    }
    Ok(())
}

/// Returns whether the placeholder `member` already stood in a vacant seat of the same owner in the
/// old epoch. The owner must be the same: otherwise a record could unseat a validator without
/// approval, by moving another owner's placeholder into its seat.
fn was_vacant(old: &ValidatorSet, member: &Member, seat: &OwnedSeat) -> bool {
    old.seat(&member.public_key) == Some(seat) && old.members().contains(member)
}

/// Returns whether a node may hold a seat of the new epoch: it either keeps a seat that it held, or
/// has a valid endorsement that the seat's owner has not revoked.
fn is_entitled(
    chain: &ChainRef,
    old: &ValidatorSet,
    new: &Ownership,
    member: &Member,
    seat: &OwnedSeat,
) -> bool {
    let SeatEntitlement::Endorsed(signature) = seat.entitlement else {
        return held_same_seat(old, member, seat);
    };
    let Some(owner) = new.owner(&seat.owner) else {
        return false;
    };

    let endorsement = Endorsement {
        owner_key: owner.key,
        node_key: member.public_key,
        volume_id: member.volume_id,
        signature,
    };
    let is_signed = endorsement.verify(chain) || mutant!(EndorsementUnchecked);
    is_signed && (!owner.has_revoked(&member.public_key) || mutant!(RevocationIgnored))
}

/// Returns whether a node was a member of the old epoch, on the same volume and for the same owner.
fn held_same_seat(old: &ValidatorSet, member: &Member, seat: &OwnedSeat) -> bool {
    let was_member = old
        .member(&member.public_key)
        .is_some_and(|old_member| old_member.volume_id == member.volume_id);
    if !was_member {
        return false;
    }

    match old.seat(&member.public_key) {
        Some(old_seat) => {
            old_seat.owner == seat.owner && old_seat.entitlement != SeatEntitlement::Vacant
        }
        // The old epoch had no owners, so its members may be assigned to any of the first owners.
        None => true,
    }
}

/// Checks that each owner's list of revocations validly extends its list in the old epoch.
fn check_revocations(
    chain: &ChainRef,
    old: Option<&Ownership>,
    new: &Ownership,
) -> Result<(), OwnerFault> {
    for owner in &new.owners {
        let old_owner = old.and_then(|old| old.owner_with_key(&owner.key));
        if !has_valid_revocations(chain, old_owner, owner) {
            let owner = owner.name.clone();
            return Err(OwnerFault::Revocations { owner });
        }
    }
    Ok(())
}

/// Returns whether `owner` keeps its earlier revocations and adds only valid ones. `old_owner` is
/// the owner with the same key in the old epoch, if there is one.
fn has_valid_revocations(chain: &ChainRef, old_owner: Option<&Owner>, owner: &Owner) -> bool {
    // A new owner key has admitted no node that it could revoke, so its list must be empty.
    // Otherwise a record with invented owners could make every validator verify thousands of
    // signatures.
    let Some(old_owner) = old_owner else {
        return owner.node_revocations.is_empty();
    };

    let keeps_old_revocations = owner
        .node_revocations
        .starts_with(&old_owner.node_revocations)
        || mutant!(RevocationDropped);
    if !keeps_old_revocations {
        return false;
    }

    let is_valid_addition = |(index, added): (usize, &Revocation)| {
        // Duplicates are refused, or anybody could fill the list by replaying one revocation.
        let is_duplicate = owner.node_revocations[..index]
            .iter()
            .any(|earlier| earlier.node_key == added.node_key);
        added.owner_key == owner.key && !is_duplicate && added.verify(chain)
    };
    owner
        .node_revocations
        .iter()
        .enumerate()
        .skip(old_owner.node_revocations.len())
        .all(is_valid_addition)
}

/// Returns the owners of whom a supermajority must approve a record; `None` if the record needs no
/// approval of owners.
pub fn deciding_owners<'a>(
    old: &'a ValidatorSet,
    record: &'a EpochRecord,
) -> Option<&'a Ownership> {
    let new_owners = record.ownership.as_deref()?;
    let Some(old_owners) = old.ownership() else {
        // The first owners of a chain approve their own introduction, which proves that they hold
        // their keys. With mistyped keys, no later change of the owners could be approved.
        return Some(new_owners);
    };

    let is_newly_vacant = |(member, seat): (&Member, &OwnedSeat)| {
        seat.entitlement == SeatEntitlement::Vacant && !was_vacant(old, member, seat)
    };
    let needs_approval = match record.kind {
        RecordKind::Recovery | RecordKind::Forced => false,
        // Withdrawing a proposal changes nothing, and owners who reject the proposal would not
        // gather to approve the withdrawal. So like a planned record, it needs approval only if it
        // also changes the owners' shares or rules, or leaves another seat vacant.
        RecordKind::Planned | RecordKind::Params(ParamsChange::Withdraw) => {
            let mut seats = record.members.iter().zip(&new_owners.seats);
            old_owners.shares() != new_owners.shares()
                || owner_controlled_terms(old_owners) != owner_controlled_terms(new_owners)
                || seats.any(is_newly_vacant)
        }
        _ => true,
    };
    needs_approval.then_some(old_owners)
}

/// Checks that a record has the approvals of its [`deciding_owners`].
///
/// # Errors
/// [`OwnerFault::NotApproved`].
pub fn check_consent(
    chain: &ChainRef,
    old: &ValidatorSet,
    signed: &SignedRecord,
) -> Result<(), OwnerFault> {
    match deciding_owners(old, &signed.record) {
        Some(owners) if !mutant!(OwnersNotAsked) => {
            let decision = signed.record.decision_of_people(chain);
            owners.check_approvals(chain, &decision, &signed.approvals)
        }
        _ => Ok(()),
    }
}
