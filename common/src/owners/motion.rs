//! Motions: what owners approve on a chain whose oldest release is 0.7 or later.
//!
//! An approval of a whole record is void as soon as any other record takes force, for example
//! because a member reboots its validator. A *motion* is only the change: the kind of the record,
//! the resulting shares and fault model, and the terms in [`Motion`]. The registry can put it into
//! a new record after each swap, and the approvals stay valid.
//!
//! The registry writes everything else in that record, so [`check_motion`] leaves it only these
//! choices: which seats an owner gives up, and which endorsed node, if any, takes a new seat.

use std::{collections::BTreeSet, time::Duration};

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    GovernanceId, MAX_BARRED, OwnerFault, OwnerName, Ownership, SeatEntitlement,
    charter::owner_controlled_terms,
};
use crate::{
    crypto::{PublicKey, domain, sign_bytes},
    ids::{ChainRef, Hash},
    membership::{EpochRecord, Member, ValidatorSet},
    mutant,
};

/// How long owners have to approve a motion. It lets a company's decision take some weeks, and
/// keeps a forgotten approval from taking effect years later.
pub const MOTION_LIFETIME: Duration = Duration::from_hours(30 * 24);

/// The terms of a motion. The change itself is in the record that carries the motion.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
pub struct Motion {
    /// The governance that the motion amends.
    #[serde(rename = "amends")]
    pub amended_governance: GovernanceId,
    /// Hash of the shares and the charter's terms before the change. It keeps a node from showing
    /// an approver false old values, beside which the change would look harmless.
    #[serde(rename = "before")]
    pub old_terms_hash: Hash,
    /// The timestamp from which no block may carry the motion, in seconds since 1970.
    #[serde(rename = "expires_at")]
    pub expires_at_unix_s: u64,
    /// Node keys that the motion bars, besides the validators of the owners that it removes.
    #[serde(rename = "bars", default, skip_serializing_if = "Vec::is_empty")]
    pub node_keys_to_bar: Vec<PublicKey>,
}

impl Motion {
    /// Returns a motion that amends the governance of `old`, and whose lifetime starts at
    /// `head_timestamp`. Returns `None` if the chain has no motions.
    pub fn new(
        old: &ValidatorSet,
        head_timestamp: u64,
        keys_to_bar: Vec<PublicKey>,
    ) -> Option<Self> {
        Some(Self {
            amended_governance: old.governance()?,
            old_terms_hash: terms_hash(old.ownership()?),
            expires_at_unix_s: head_timestamp.saturating_add(MOTION_LIFETIME.as_secs()),
            node_keys_to_bar: keys_to_bar,
        })
    }

    /// Returns whether a block with this timestamp is too late to carry the motion.
    pub fn has_expired_at(&self, timestamp: u64) -> bool {
        timestamp >= self.expires_at_unix_s && !mutant!(MotionNeverExpires)
    }

    /// Returns whether the motion was made for these owners, with their present shares and charter.
    pub fn is_for(&self, ownership: &Ownership) -> bool {
        self.old_terms_hash == terms_hash(ownership)
    }

    /// Returns the hash that owners sign to approve the motion in `record`.
    ///
    /// The hash covers the owners' shares even if the motion changes only parameters or forks.
    /// Otherwise the approvals of such a motion could be attached to a record with other owners,
    /// and mislead a verifier that skips epochs.
    pub(crate) fn hash(&self, chain: &ChainRef, record: &EpochRecord) -> Hash {
        let ownership = record.ownership.as_deref();
        let owners = ownership.map(|ownership| (ownership.shares(), ownership.fault_model()));
        let content = (chain, self, &record.kind, owners);
        Hash::sha256(&sign_bytes(domain::MOTION, &content))
    }

    /// Returns the barred keys of the record that carries the motion and succeeds `old`. `new` and
    /// `members` are that record's owners and validators.
    pub fn barred_keys_after(
        &self,
        old: &ValidatorSet,
        new: &Ownership,
        members: &[Member],
    ) -> Vec<PublicKey> {
        // Bar only the validators of a removed owner, and not the keys that it has revoked, because
        // an owner can revoke anybody's key.
        let is_of_removed_owner = |key: &PublicKey| {
            old.seat(key)
                .is_some_and(|seat| new.owner(&seat.owner).is_none())
        };
        let leaving_validators = old
            .occupants()
            .map(|member| member.public_key)
            .filter(is_of_removed_owner);
        let additions = self
            .node_keys_to_bar
            .iter()
            .copied()
            .chain(leaving_validators);

        let old_keys = old.ownership().into_iter().flat_map(Ownership::barred);
        extend_barred_keys(old_keys.copied().collect(), additions, members)
    }
}

/// Returns `barred` followed by those `additions` that are neither in it nor among `members`. If
/// the list overflows, its oldest keys are dropped. The registry itself still refuses them.
pub fn extend_barred_keys(
    mut barred: Vec<PublicKey>,
    additions: impl Iterator<Item = PublicKey>,
    members: &[Member],
) -> Vec<PublicKey> {
    let member_keys = members.iter().map(|member| member.public_key);
    let mut skipped_keys: BTreeSet<_> = barred.iter().copied().chain(member_keys).collect();
    barred.extend(additions.filter(|key| skipped_keys.insert(*key)));

    barred.drain(..barred.len().saturating_sub(MAX_BARRED));
    barred
}

/// Returns the hash of everything in an ownership that only the owners may change.
fn terms_hash(ownership: &Ownership) -> Hash {
    let terms = (ownership.shares(), owner_controlled_terms(ownership));
    Hash::sha256(&borsh::to_vec(&terms).expect("writing to a Vec does not fail"))
}

/// Checks that a block with this timestamp may carry a record. A verifier that has the record
/// without its block cannot make this check.
///
/// # Errors
/// [`OwnerFault::MotionExpired`].
pub fn check_motion_expiry(record: &EpochRecord, timestamp: u64) -> Result<(), OwnerFault> {
    match record.motion() {
        Some(motion) if motion.has_expired_at(timestamp) => Err(OwnerFault::MotionExpired),
        _ => Ok(()),
    }
}

/// Checks that `record`, whose ownership is `new`, is the epoch of `old` with exactly the change of
/// its motion.
pub(super) fn check_motion(
    old: &ValidatorSet,
    new: &Ownership,
    record: &EpochRecord,
    motion: &Motion,
) -> Result<(), OwnerFault> {
    let amends_governance =
        old.governance() == Some(motion.amended_governance) || mutant!(MotionReplayed);
    if !amends_governance || !old.ownership().is_some_and(|owners| motion.is_for(owners)) {
        return Err(OwnerFault::Governance);
    }

    if motion.node_keys_to_bar.len() > MAX_BARRED {
        return Err(OwnerFault::MotionBars);
    }
    if let Some(charter) = &new.charter
        && charter.barred_node_keys != motion.barred_keys_after(old, new, &record.members)
        && !mutant!(MotionBarsAnybody)
    {
        return Err(OwnerFault::MotionBars);
    }

    if !keeps_other_seats(old, new, &record.members) && !mutant!(MotionMovesSeats) {
        return Err(OwnerFault::MotionSeats);
    }
    Ok(())
}

/// Returns whether the new seats are the old ones, with the same holders and in the same order,
/// except that seats which an owner gives up are missing and seats which it gains are appended.
fn keeps_other_seats(old: &ValidatorSet, new: &Ownership, members: &[Member]) -> bool {
    let Some(old_ownership) = old.ownership() else {
        return false;
    };

    // `any` consumes the old seats up to its match, so a seat that is out of order ends the list.
    let mut old_seats = seat_holders(old_ownership, old.members());
    let kept_seats: Vec<_> = seat_holders(new, members)
        .take_while(|seat| old_seats.any(|old_seat| old_seat == *seat))
        .collect();

    new.owners.iter().all(|owner| {
        let name = &owner.name;
        let kept_count = kept_seats.iter().filter(|seat| seat.owner == name).count();
        kept_count == old_ownership.seats_of(name).min(new.seats_of(name))
    })
}

/// A seat in a form that can be compared across epochs. It omits the [`SeatEntitlement`], which
/// differs from epoch to epoch, except for whether the seat is vacant.
#[derive(PartialEq, Eq)]
struct SeatHolder<'a> {
    owner: &'a OwnerName,
    member: &'a Member,
    is_vacant: bool,
}

fn seat_holders<'a>(
    ownership: &'a Ownership,
    members: &'a [Member],
) -> impl Iterator<Item = SeatHolder<'a>> {
    ownership
        .seats
        .iter()
        .zip(members)
        .map(|(seat, member)| SeatHolder {
            owner: &seat.owner,
            member,
            is_vacant: seat.entitlement == SeatEntitlement::Vacant,
        })
}
