//! Works out the validators and seats that follow from a change of the owners.
//!
//! A *share* is an owner's name, key and number of seats. A *roster* is the list of members of the
//! next epoch, together with the ownership of their seats.

use axolotl_common::{
    FaultModel, Member, PublicKey,
    owners::{
        FoundingOwner, OwnedSeat, Owner, OwnerFault, OwnerName, OwnerSeatShare, OwnersCharter,
        Ownership, SeatEntitlement, extend_barred_keys, placeholder,
    },
    proposal::ProposedChange,
    registry_api::OwnerChange,
};

use super::access;
use crate::{
    kernel::{
        membership::{chain::TrackedChain, proposals::TrackedGovernanceProposal},
        planner::observed::{CandidateStage, ObservedCluster},
        state::KernelState,
    },
    types::{owner_refusal::OwnershipCallRefusal, refusal::CallRefusal},
};

/// Returns the shares and the fault model that result from applying `change` to `ownership`.
pub(crate) fn requested_shares(
    ownership: &Ownership,
    change: &OwnerChange,
) -> Result<(Vec<OwnerSeatShare>, Option<FaultModel>), OwnershipCallRefusal> {
    let mut shares = ownership.shares();
    let mut fault_model = ownership.fault_model();

    match change {
        OwnerChange::Init { .. } => return Err(OwnershipCallRefusal::Owned),
        OwnerChange::Withdraw => {}
        OwnerChange::Add { name, key, seats } => {
            if ownership.owner(name).is_some() {
                let owner = name.clone();
                return Err(OwnerFault::Shared { owner }.into());
            }
            shares.push(OwnerSeatShare {
                name: name.clone(),
                key: *key,
                seat_count: usize::from(*seats),
            });
        }
        OwnerChange::Remove { name } => {
            // Look the owner up only to return an error if it is unknown.
            share_of(&mut shares, name)?;
            shares.retain(|share| share.name != *name);
        }
        OwnerChange::SetKey { name, key } => share_of(&mut shares, name)?.key = *key,
        OwnerChange::SetSeats { name, seats } => {
            share_of(&mut shares, name)?.seat_count = usize::from(*seats);
        }
        OwnerChange::Move { from, to } => {
            let giver = share_of(&mut shares, from)?;
            if giver.seat_count == 0 {
                let owner = from.clone();
                return Err(OwnershipCallRefusal::NoSeat { owner });
            }
            giver.seat_count -= 1;
            share_of(&mut shares, to)?.seat_count += 1;
        }
        OwnerChange::SetFaultModel { model } => fault_model = Some(*model),
    }

    shares.sort();
    Ok((shares, fault_model))
}

fn share_of<'a>(
    shares: &'a mut [OwnerSeatShare],
    name: &OwnerName,
) -> Result<&'a mut OwnerSeatShare, OwnershipCallRefusal> {
    shares
        .iter_mut()
        .find(|share| share.name == *name)
        .ok_or_else(|| OwnershipCallRefusal::NoSuchOwner {
            owner: name.clone(),
        })
}

/// A seat of the next epoch.
struct NextEpochSeat {
    seat: OwnedSeat,
    /// The member that keeps the seat; `None` for a new seat.
    member: Option<Member>,
    is_voting: bool,
}

/// Adds or removes seats of one owner until they match its share.
fn resize_to_share(seats: &mut Vec<NextEpochSeat>, share: &OwnerSeatShare) {
    let current_count = seats
        .iter()
        .filter(|next| next.seat.owner == share.name)
        .count();

    for _ in current_count..share.seat_count {
        seats.push(NextEpochSeat {
            seat: OwnedSeat {
                owner: share.name.clone(),
                entitlement: SeatEntitlement::Vacant,
            },
            member: None,
            is_voting: false,
        });
    }

    // Seats whose validator does not vote are removed first. Among equals, the last in the list
    // goes first.
    for _ in share.seat_count..current_count {
        let seat_to_remove = seats
            .iter()
            .enumerate()
            .filter(|(_, next)| next.seat.owner == share.name)
            .max_by_key(|(_, next)| !next.is_voting);
        if let Some((index, _)) = seat_to_remove {
            seats.remove(index);
        }
    }
}

/// Builds the members and the ownership of a proposal from the cluster as it is now.
pub(crate) struct ProposedValidatorsBuilder<'a> {
    pub(crate) state: &'a KernelState,
    pub(crate) chain: &'a TrackedChain,
    pub(crate) observed: &'a ObservedCluster,
}

impl ProposedValidatorsBuilder<'_> {
    /// Returns the roster that gives a running chain its first owners, and their charter.
    pub(crate) fn with_first_owners(
        &self,
        founders: &[FoundingOwner],
        fault_model: Option<FaultModel>,
    ) -> Result<(Vec<Member>, Ownership), OwnershipCallRefusal> {
        let members = self.chain.validators_in_force.members();
        let ownership = Ownership {
            charter: Some(fault_model.unwrap_or(FaultModel::FOR_OWNERS).into()),
            ..FoundingOwner::ownership(founders, members)?
        };
        ownership.check_quorum(self.observed.quorum_rule)?;
        Ok((members.to_vec(), ownership))
    }

    /// Returns the members and the ownership for repeating a proposal that another record has
    /// voided.
    pub(crate) fn reissue(
        &self,
        voided: &TrackedGovernanceProposal<'_>,
    ) -> Result<(Vec<Member>, Ownership), CallRefusal> {
        let proposed = voided
            .signed_record
            .record
            .ownership
            .as_deref()
            .ok_or(OwnershipCallRefusal::NoOwners)?;

        if let Some(current) = self.chain.validators_in_force.ownership() {
            let fault_model = proposed.fault_model().or(current.fault_model());
            return self.with_shares(current, &proposed.shares(), fault_model);
        }

        // The chain has no owners, so the voided proposal would have introduced the first ones. It
        // assigns seats by position, and a replacement validator keeps its predecessor's position,
        // so it may still fit the current members.
        let members = self.chain.validators_in_force.members();
        proposed
            .check(members)
            .map_err(OwnershipCallRefusal::from)?;
        Ok((members.to_vec(), proposed.clone()))
    }

    /// Returns the members and the ownership that give the owners their `shares` of the seats,
    /// starting from the ownership `old`.
    pub(crate) fn with_shares(
        &self,
        old: &Ownership,
        shares: &[OwnerSeatShare],
        fault_model: Option<FaultModel>,
    ) -> Result<(Vec<Member>, Ownership), CallRefusal> {
        // The limits apply only if the number of seats changes.
        let seats = self.seats_for_shares(old, shares);
        let seat_count = seats.len();
        let min = self.state.rules.min_validators;
        let max = self.state.rules.max_validators;
        if seat_count != old.seats.len() && !(min..=max).contains(&seat_count) {
            return Err(CallRefusal::Limits {
                requested_validators: seat_count,
                min_validators: min,
                max_validators: max,
            });
        }

        let mut next = Ownership {
            owners: shares
                .iter()
                .map(|share| self.owner_for_share(old, share))
                .collect::<Result<_, _>>()?,
            seats: Vec::new(),
            charter: fault_model.map(|fault_model| OwnersCharter {
                fault_model,
                ..old.charter.clone().unwrap_or_default()
            }),
            governance: None,
        };
        next.check_quorum(self.observed.quorum_rule)
            .map_err(OwnershipCallRefusal::from)?;

        let (members, voting) = self.fill_seats(seats, &mut next);
        self.bar_leavers(old, &members, &mut next);

        if ProposedChange::from(&next) == ProposedChange::from(old) {
            return Err(OwnershipCallRefusal::Unchanged.into());
        }

        // New seats may be vacant, so the new set could lack a quorum from its first block.
        let quorum = self.observed.quorum_rule.quorum(seat_count);
        if voting < quorum {
            return Err(OwnershipCallRefusal::Quorum {
                voting_new_validators: voting,
                quorum,
            }
            .into());
        }
        Ok((members, next))
    }

    /// Returns the current seats of the owners who stay, with seats added or removed to match
    /// `shares`.
    fn seats_for_shares(&self, old: &Ownership, shares: &[OwnerSeatShare]) -> Vec<NextEpochSeat> {
        let mut seats: Vec<NextEpochSeat> = old
            .for_next_epoch()
            .seats
            .into_iter()
            .zip(&self.observed.seats)
            .filter(|(seat, _)| shares.iter().any(|share| share.name == seat.owner))
            .map(|(seat, observed_seat)| NextEpochSeat {
                seat,
                member: Some(observed_seat.member.clone()),
                is_voting: observed_seat.condition.is_voting(),
            })
            .collect();

        for share in shares {
            resize_to_share(&mut seats, share);
        }
        seats
    }

    /// Returns the owner of a share. An owner key that is already in use keeps its revocations.
    fn owner_for_share(
        &self,
        old: &Ownership,
        share: &OwnerSeatShare,
    ) -> Result<Owner, OwnershipCallRefusal> {
        if let Some(existing) = old.owner_with_key(&share.key) {
            return Ok(Owner {
                name: share.name.clone(),
                ..existing.clone()
            });
        }

        // Refuse the key of a former owner that had revoked nodes. The key would return without its
        // revocations, so its old endorsements of those nodes would become valid again.
        let had_revocations = self
            .chain
            .epoch_records
            .values()
            .filter_map(|signed| signed.record.ownership.as_ref()?.owner_with_key(&share.key))
            .any(|former| !former.node_revocations.is_empty());
        if had_revocations {
            return Err(OwnershipCallRefusal::KeyReused);
        }

        Ok(Owner::new(share.name.clone(), share.key))
    }

    /// Appends `seats` to `next`, and gives each new seat to a ready spare of its owner or leaves
    /// it vacant. Returns the members, and how many of them would vote.
    fn fill_seats(&self, seats: Vec<NextEpochSeat>, next: &mut Ownership) -> (Vec<Member>, usize) {
        let mut members = Vec::new();
        let mut voting_count = 0;

        for mut next_seat in seats {
            if next_seat.member.is_none()
                && let Some(spare) = self.ready_spare(next, &next_seat.seat.owner, &members)
            {
                next_seat.seat.entitlement = self.state.endorsements.tenure(spare);
                next_seat.member = Some(spare.clone());
                next_seat.is_voting = true;
            }

            // A vacant seat is held by a placeholder, which never votes.
            let member = next_seat.member.unwrap_or_else(|| {
                placeholder(&self.chain.validators_in_force.record_hash(), members.len())
            });
            members.push(member);
            voting_count += usize::from(next_seat.is_voting);
            next.seats.push(next_seat.seat);
        }

        (members, voting_count)
    }

    /// Returns the first ready candidate that `owner` has endorsed, and that is not yet `seated`.
    fn ready_spare(
        &self,
        ownership: &Ownership,
        owner: &OwnerName,
        seated: &[Member],
    ) -> Option<&Member> {
        self.observed
            .candidates
            .iter()
            .filter(|candidate| candidate.readiness_stage == CandidateStage::Ready)
            .filter_map(|candidate| candidate.member.as_ref())
            .find(|spare| {
                let endorser = self.state.endorsements.endorser(ownership, spare);
                !seated.contains(*spare) && endorser.is_some_and(|endorser| endorser.name == *owner)
            })
    }

    /// Adds nodes to the list of barred (banned) keys in `next`: the nodes of owners who leave, and
    /// the nodes whose revocation would be lost with a dropped owner key. Never bars one of
    /// `members`.
    fn bar_leavers(&self, old: &Ownership, members: &[Member], next: &mut Ownership) {
        let needs_bar = |key: &&PublicKey| {
            let last_owner = access::last_owner(self.state, key);
            let is_owner_leaving = last_owner
                .is_some_and(|name| old.owner(name).is_some() && next.owner(name).is_none());
            let would_lose_bar = old.is_barred(key, last_owner) && !next.is_barred(key, last_owner);
            is_owner_leaving || would_lose_bar
        };
        let endorsed_keys = self.state.endorsements.endorsement_by_node_key.keys();
        let once_seated_keys = self.chain.ownership_history.last_owner_by_node.keys();
        let keys_to_bar: Vec<PublicKey> = endorsed_keys
            .chain(once_seated_keys)
            .filter(needs_bar)
            .copied()
            .collect();

        if let Some(charter) = &mut next.charter {
            let barred = std::mem::take(&mut charter.barred_node_keys);
            charter.barred_node_keys = extend_barred_keys(barred, keys_to_bar.into_iter(), members);
        }
    }
}
