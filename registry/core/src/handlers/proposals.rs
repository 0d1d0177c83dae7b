//! Changes of the owners that an operator proposes. The registry signs the record; the owners approve it at their own nodes.

use axolotl_common::{
    Member, NodeId, ValidatorSet,
    owners::{
        Founder, OwnedSeat, Owner, OwnerFault, OwnerName, Ownership, Tenure, check_succession,
        placeholder,
    },
    registry_api::OwnerChange,
};

use crate::{
    membership::{Source, chain::Chain},
    observe::snapshot,
    planner::observed::{Observed, Stage},
    state::State,
    types::{
        effect::Output, occurrence::Occurrence, owner_refusal::OwnerRefusal, plan::SeatChange,
        refusal::Refusal, settings::Settings,
    },
};

/// Signs the record of a change. It replaces an earlier proposal, which stays valid until a block carries another record.
pub(crate) fn propose(
    state: &mut State,
    settings: &Settings,
    change: OwnerChange,
    out: &mut Output,
) -> Result<Occurrence, Refusal> {
    let now = out.at.now;
    let chain = state.membership.chain().ok_or(Refusal::StillForming)?;
    let pending = chain.pending.as_ref();
    if state.recovering.is_some()
        || chain.unsigned().is_some()
        || pending.is_some_and(|signed| signed.record.kind.stands_alone())
    {
        return Err(Refusal::ValidatorsChange);
    }
    let set = &chain.validators;
    let (members, ownership) = match (&change, set.ownership()) {
        (OwnerChange::Withdraw, _)
            if pending.is_none_or(|signed| signed.record.ownership.is_none()) =>
        {
            return Err(OwnerRefusal::Unchanged.into());
        }
        (OwnerChange::Withdraw, owned) => (set.members().to_vec(), owned.map(Ownership::continued)),
        (OwnerChange::Init { owners }, None) => {
            (set.members().to_vec(), Some(first(state, set, owners)?))
        }
        (_, None) => return Err(OwnerRefusal::NoOwners.into()),
        (change, Some(ownership)) => {
            let observed = snapshot::observe(state, now, None);
            let (members, ownership) = changed(state, chain, &observed, ownership, change)?;
            (members, Some(ownership))
        }
    };
    let ownership = ownership.map(Box::new);
    // The same proposal once more keeps its record, and the approvals that it has.
    let epoch = match chain.sign_next(members, ownership, state.head(now), settings) {
        None => pending.ok_or(Refusal::ValidatorsChange)?.record.number,
        Some(signed) => {
            check_succession(&chain.document.chain(), set, &signed.record)
                .map_err(OwnerRefusal::from)?;
            let epoch = signed.record.number;
            state.membership.add(signed, Source::Planner, out);
            epoch
        }
    };
    let why = SeatChange::Owners { change };
    Ok(Occurrence::EpochSigned { epoch, why })
}

/// Returns the first ownership of a running chain.
fn first(
    state: &State,
    set: &ValidatorSet,
    founders: &[Founder],
) -> Result<Ownership, OwnerRefusal> {
    let older = set.members().iter().filter(|member| {
        let node = state.nodes.by_key(&member.public_key);
        node.is_none_or(|node| !node.record.versions.owners)
    });
    let nodes: Vec<NodeId> = older.map(|member| member.node_id.clone()).collect();
    match nodes.is_empty() {
        true => Ok(Founder::ownership(founders, set.members())?),
        false => Err(OwnerRefusal::Unsupported { nodes }),
    }
}

/// A seat of the next epoch.
struct NextSeat {
    seat: OwnedSeat,
    /// `None` in a new seat.
    member: Option<Member>,
    votes: bool,
}

/// The owners and seats of the next epoch, while a change is applied.
struct Roster {
    owners: Vec<Owner>,
    seats: Vec<NextSeat>,
}

impl Roster {
    fn position(&self, name: &OwnerName) -> Result<usize, OwnerRefusal> {
        let found = self.owners.iter().position(|owner| owner.name == *name);
        found.ok_or_else(|| OwnerRefusal::NoSuchOwner {
            owner: name.clone(),
        })
    }

    fn count(&self, name: &OwnerName) -> Result<usize, OwnerRefusal> {
        self.position(name)?;
        Ok(self
            .seats
            .iter()
            .filter(|next| next.seat.owner == *name)
            .count())
    }

    /// Adds or removes seats of an owner. Those that do not vote go first.
    fn resize(&mut self, name: &OwnerName, wanted: usize) -> Result<(), OwnerRefusal> {
        let have = self.count(name)?;
        self.seats.extend((have..wanted).map(|_| NextSeat {
            seat: OwnedSeat {
                owner: name.clone(),
                tenure: Tenure::Vacant,
            },
            member: None,
            votes: false,
        }));
        for _ in wanted..have {
            let seats = self.seats.iter().enumerate();
            let own = seats.filter(|(_, next)| next.seat.owner == *name);
            if let Some((position, _)) = own.max_by_key(|(_, next)| !next.votes) {
                self.seats.remove(position);
            }
        }
        Ok(())
    }

    fn apply(&mut self, change: &OwnerChange) -> Result<(), OwnerRefusal> {
        match change {
            OwnerChange::Init { .. } => return Err(OwnerRefusal::Owned),
            OwnerChange::Withdraw => {}
            OwnerChange::Add { name, key, seats } => {
                if self.position(name).is_ok() {
                    let owner = name.clone();
                    return Err(OwnerFault::Shared { owner }.into());
                }
                self.owners.push(Owner::new(name.clone(), *key));
                self.resize(name, usize::from(*seats))?;
            }
            OwnerChange::Remove { name } => {
                self.resize(name, 0)?;
                self.owners.retain(|owner| owner.name != *name);
            }
            OwnerChange::SetKey { name, key } => {
                let position = self.position(name)?;
                self.owners[position] = Owner::new(name.clone(), *key);
            }
            OwnerChange::SetSeats { name, seats } => self.resize(name, usize::from(*seats))?,
            OwnerChange::Move { from, to } => {
                let left = self.count(from)?.checked_sub(1);
                self.resize(
                    from,
                    left.ok_or_else(|| OwnerRefusal::NoSeat {
                        owner: from.clone(),
                    })?,
                )?;
                self.resize(to, self.count(to)? + 1)?;
            }
        }
        Ok(())
    }
}

/// Returns members and ownership after a change. A new seat goes to a ready spare of its owner, or starts vacant.
fn changed(
    state: &State,
    chain: &Chain,
    observed: &Observed,
    ownership: &Ownership,
    change: &OwnerChange,
) -> Result<(Vec<Member>, Ownership), Refusal> {
    let Ownership { owners, seats } = ownership.continued();
    let seats = seats
        .into_iter()
        .zip(&observed.seats)
        .map(|(seat, held)| NextSeat {
            seat,
            member: Some(held.member.clone()),
            votes: held.condition.votes(),
        });
    let mut roster = Roster {
        owners,
        seats: seats.collect(),
    };
    roster.apply(change)?;
    let earlier = chain
        .records
        .values()
        .filter_map(|signed| signed.record.ownership.as_deref());
    let mut earlier = earlier.flat_map(|earlier| &earlier.owners);
    let returns = |key| {
        ownership.owner_with(key).is_none() && roster.owners.iter().any(|owner| owner.key == *key)
    };
    if earlier.any(|owner| !owner.revoked.is_empty() && returns(&owner.key)) {
        return Err(OwnerRefusal::KeyReused.into());
    }
    let (target, min, max) = (
        roster.seats.len(),
        state.rules.min_nodes,
        state.rules.max_nodes,
    );
    if target != observed.seats.len() && !(min..=max).contains(&target) {
        return Err(Refusal::Limits { target, min, max });
    }
    let mut next = Ownership {
        owners: roster.owners,
        seats: Vec::new(),
    };
    let (mut members, mut voting) = (Vec::new(), 0);
    for NextSeat {
        mut seat,
        member,
        votes,
    } in roster.seats
    {
        let ready = observed
            .candidates
            .iter()
            .filter(|spare| spare.stage == Stage::Ready);
        let spare = ready
            .filter_map(|spare| spare.member.as_ref())
            .find(|spare| {
                let endorser = state.endorsements.endorser(&next, spare);
                member.is_none()
                    && !members.contains(*spare)
                    && endorser.is_some_and(|owner| owner.name == seat.owner)
            });
        if let Some(spare) = spare {
            seat.tenure = state.endorsements.tenure(spare);
        }
        voting += usize::from(votes || spare.is_some());
        let vacant = || placeholder(&chain.validators.record_hash(), members.len());
        let member = member.or(spare.cloned()).unwrap_or_else(vacant);
        members.push(member);
        next.seats.push(seat);
    }
    if next.shares() == ownership.shares() {
        return Err(OwnerRefusal::Unchanged.into());
    }
    let quorum = observed.quorum.quorum(target);
    match voting >= quorum {
        true => Ok((members, next)),
        false => Err(OwnerRefusal::Quorum { voting, quorum }.into()),
    }
}
