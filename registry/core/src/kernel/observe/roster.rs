//! The validators and seats that a change of the owners leads to.

use axolotl_common::{
    FaultModel, Member, PublicKey,
    owners::{
        Charter, Founder, MAX_BARRED, OwnedSeat, Owner, OwnerFault, OwnerName, Ownership, Share,
        Tenure, placeholder,
    },
    proposal::ProposedChange,
    registry_api::OwnerChange,
};

use super::{access, rule_changes::lacking};
use crate::{
    kernel::{
        membership::{chain::TrackedChain, proposals::TrackedProposal},
        planner::observed::{CandidateStage, Observed},
        state::KernelState,
    },
    types::{owner_refusal::OwnerRefusal, refusal::CallRefusal},
};

/// Returns the shares and the fault model that a change asks for.
pub(crate) fn wanted(
    ownership: &Ownership,
    change: &OwnerChange,
) -> Result<(Vec<Share>, Option<FaultModel>), OwnerRefusal> {
    let (mut shares, mut fault_model) = (ownership.shares(), ownership.fault_model());
    match change {
        OwnerChange::Init { .. } => return Err(OwnerRefusal::Owned),
        OwnerChange::Withdraw => {}
        OwnerChange::Add { name, .. } if ownership.owner(name).is_some() => {
            return Err(OwnerFault::Shared {
                owner: name.clone(),
            }
            .into());
        }
        OwnerChange::Add { name, key, seats } => shares.push(Share {
            name: name.clone(),
            key: *key,
            seats: usize::from(*seats),
        }),
        OwnerChange::Remove { name } => {
            share_of(&mut shares, name)?;
            shares.retain(|share| share.name != *name);
        }
        OwnerChange::SetKey { name, key } => share_of(&mut shares, name)?.key = *key,
        OwnerChange::SetSeats { name, seats } => {
            share_of(&mut shares, name)?.seats = usize::from(*seats);
        }
        OwnerChange::Move { from, to } => {
            let giver = share_of(&mut shares, from)?;
            giver.seats = giver
                .seats
                .checked_sub(1)
                .ok_or_else(|| OwnerRefusal::NoSeat {
                    owner: from.clone(),
                })?;
            share_of(&mut shares, to)?.seats += 1;
        }
        OwnerChange::SetFaultModel { model } => fault_model = Some(*model),
    }
    shares.sort();
    Ok((shares, fault_model))
}

fn share_of<'a>(shares: &'a mut [Share], name: &OwnerName) -> Result<&'a mut Share, OwnerRefusal> {
    let found = shares.iter_mut().find(|share| share.name == *name);
    found.ok_or_else(|| OwnerRefusal::NoSuchOwner {
        owner: name.clone(),
    })
}

/// A seat of the next epoch.
struct NextSeat {
    seat: OwnedSeat,
    /// `None` in a new seat.
    member: Option<Member>,
    votes: bool,
}

/// Adds or removes seats of an owner. Those that do not vote go first.
fn resize(
    seats: &mut Vec<NextSeat>,
    Share {
        name,
        seats: wanted,
        ..
    }: &Share,
) {
    let have = seats.iter().filter(|next| next.seat.owner == *name).count();
    seats.extend((have..*wanted).map(|_| NextSeat {
        seat: OwnedSeat {
            owner: name.clone(),
            tenure: Tenure::Vacant,
        },
        member: None,
        votes: false,
    }));
    for _ in *wanted..have {
        let own = seats
            .iter()
            .enumerate()
            .filter(|(_, next)| next.seat.owner == *name);
        if let Some((position, _)) = own.max_by_key(|(_, next)| !next.votes) {
            seats.remove(position);
        }
    }
}

/// Builds the members and the ownership of a proposal from the cluster as it is now.
pub(crate) struct Roster<'a> {
    pub(crate) state: &'a KernelState,
    pub(crate) chain: &'a TrackedChain,
    pub(crate) observed: &'a Observed,
}

impl Roster<'_> {
    /// Returns the first ownership of a running chain: with a charter, if all validators support that.
    pub(crate) fn first(
        &self,
        founders: &[Founder],
    ) -> Result<(Vec<Member>, Ownership), OwnerRefusal> {
        let nodes = lacking(self.state, self.chain, |versions| !versions.owners);
        if !nodes.is_empty() {
            return Err(OwnerRefusal::Unsupported { nodes });
        }
        let members = self.chain.validators.members();
        let charter = self.check_releases().ok().map(|()| Charter::default());
        Ok((
            members.to_vec(),
            Ownership {
                charter,
                ..Founder::ownership(founders, members)?
            },
        ))
    }

    /// Repeats a proposal that another record has voided.
    pub(crate) fn again(
        &self,
        voided: &TrackedProposal<'_>,
    ) -> Result<(Vec<Member>, Ownership), CallRefusal> {
        let proposed = voided
            .signed
            .record
            .ownership
            .as_deref()
            .ok_or(OwnerRefusal::NoOwners)?;
        if let Some(ownership) = self.chain.validators.ownership() {
            return self.changed(
                ownership,
                &proposed.shares(),
                proposed.fault_model().or(ownership.fault_model()),
            );
        }
        // A replacement keeps the position of its seat.
        let members = self.chain.validators.members();
        proposed.check(members).map_err(OwnerRefusal::from)?;
        Ok((members.to_vec(), proposed.clone()))
    }

    /// Returns members and ownership with these shares.
    pub(crate) fn changed(
        &self,
        old: &Ownership,
        shares: &[Share],
        fault_model: Option<FaultModel>,
    ) -> Result<(Vec<Member>, Ownership), CallRefusal> {
        if old.charter.is_none() && fault_model.is_some() {
            self.check_releases()?;
        }
        let held = old
            .for_next_epoch()
            .seats
            .into_iter()
            .zip(&self.observed.seats);
        let mut seats: Vec<NextSeat> = held
            .filter(|(seat, _)| shares.iter().any(|share| share.name == seat.owner))
            .map(|(seat, held)| NextSeat {
                seat,
                member: Some(held.member.clone()),
                votes: held.condition.votes(),
            })
            .collect();
        for share in shares {
            resize(&mut seats, share);
        }
        let (target, min, max) = (
            seats.len(),
            self.state.rules.min_nodes,
            self.state.rules.max_nodes,
        );
        if target != old.seats.len() && !(min..=max).contains(&target) {
            return Err(CallRefusal::Limits { target, min, max });
        }

        let mut next = Ownership {
            owners: shares
                .iter()
                .map(|share| self.owner(old, share))
                .collect::<Result<_, _>>()?,
            seats: Vec::new(),
            charter: fault_model.map(|fault_model| Charter {
                fault_model,
                ..old.charter.clone().unwrap_or_default()
            }),
        };
        next.check_quorum(self.observed.quorum)
            .map_err(OwnerRefusal::from)?;
        let (members, voting) = self.fill(seats, &mut next);
        self.bar_leavers(old, &members, &mut next);
        let quorum = self.observed.quorum.quorum(target);
        if ProposedChange::from(&next) == ProposedChange::from(old) {
            Err(OwnerRefusal::Unchanged.into())
        } else if voting < quorum {
            Err(OwnerRefusal::Quorum { voting, quorum }.into())
        } else {
            Ok((members, next))
        }
    }

    fn check_releases(&self) -> Result<(), OwnerRefusal> {
        let nodes = lacking(self.state, self.chain, |versions| !versions.charter);
        if nodes.is_empty() {
            Ok(())
        } else {
            Err(OwnerRefusal::Unsupported { nodes })
        }
    }

    /// Returns the owner of a share, with the revocations of its key.
    fn owner(&self, old: &Ownership, share: &Share) -> Result<Owner, OwnerRefusal> {
        if let Some(kept) = old.owner_with_key(&share.key) {
            return Ok(Owner {
                name: share.name.clone(),
                ..kept.clone()
            });
        }
        let mut earlier = self
            .chain
            .records
            .values()
            .filter_map(|signed| signed.record.ownership.as_ref()?.owner_with_key(&share.key));
        if earlier.any(|owner| !owner.revoked.is_empty()) {
            return Err(OwnerRefusal::KeyReused);
        }
        Ok(Owner::new(share.name.clone(), share.key))
    }

    /// Gives each new seat to a ready spare of its owner, or leaves it vacant. Returns the members, and how many would vote.
    fn fill(&self, seats: Vec<NextSeat>, next: &mut Ownership) -> (Vec<Member>, usize) {
        let (mut members, mut voting, endorsements) = (Vec::new(), 0, &self.state.endorsements);
        for NextSeat {
            mut seat,
            member,
            votes,
        } in seats
        {
            let ready = self
                .observed
                .candidates
                .iter()
                .filter(|spare| spare.stage == CandidateStage::Ready);
            let spare = ready
                .filter_map(|spare| spare.member.as_ref())
                .find(|spare| {
                    let endorser = endorsements.endorser(next, spare);
                    member.is_none()
                        && !members.contains(*spare)
                        && endorser.is_some_and(|owner| owner.name == seat.owner)
                });
            if let Some(spare) = spare {
                seat.tenure = endorsements.tenure(spare);
            }
            voting += usize::from(votes || spare.is_some());
            let vacant = || placeholder(&self.chain.validators.record_hash(), members.len());
            let member = member.or(spare.cloned()).unwrap_or_else(vacant);
            members.push(member);
            next.seats.push(seat);
        }
        (members, voting)
    }

    /// Adds to the charter the nodes of owners who leave, and those that a dropped owner key has revoked.
    fn bar_leavers(&self, old: &Ownership, members: &[Member], next: &mut Ownership) {
        let known = self
            .state
            .endorsements
            .endorsed
            .keys()
            .chain(self.chain.tenures.seats.keys());
        let needs_bar = |key: &&PublicKey| {
            let holder = access::last_owner(self.state, key);
            let leaves =
                holder.is_some_and(|name| old.owner(name).is_some() && next.owner(name).is_none());
            leaves || (old.is_barred(key, holder) && !next.is_barred(key, holder))
        };
        let keys: Vec<PublicKey> = known.filter(needs_bar).copied().collect();
        let Some(Charter { barred, .. }) = &mut next.charter else {
            return;
        };
        for key in keys {
            if !barred.contains(&key) && members.iter().all(|member| member.public_key != key) {
                barred.push(key);
            }
        }
        // The registry still refuses the oldest.
        barred.drain(..barred.len().saturating_sub(MAX_BARRED));
    }
}
