//! Owned seats against a registry operator who holds the authority key and the key of owner 0.
//!
//! He signs any record of any kind, at any time, and has every approval of his own key. The other owners endorse only their own
//! nodes, revoke one spare, which then falls into his hands, and approve one change: a fifth owner joins, or the last one leaves.
//! Validators take every record that the rules allow, so waiting and sealing are no obstacle here.
//!
//! Not modelled: blocks and seals, which have their own worlds, and a spare that is stolen before its revocation is in force.

use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// The operator's nodes never hold two seats.
pub const ONE_SEAT: &str = "the operator holds at most one seat";
/// No other owner loses a seat or its key unless the owners approved that.
pub const SEATS_STAY: &str = "seats stay with their owners";
/// A planned record vacates no seat of another owner.
pub const NO_VACANCY: &str = "only a recovery vacates another owner's seat";
/// A spare of another owner takes that owner's seat.
pub const HEALS: &str = "a spare takes its owner's seat";
/// A recovery leaves a seat vacant.
pub const VACATES: &str = "a recovery leaves a seat vacant";
/// The owners change by their approval.
pub const OWNERS_CHANGE: &str = "an approved change takes force";

/// The owner whose key the operator has.
const OPERATOR: u8 = 0;
/// The owner who revokes a spare.
const REVOKER: u8 = 1;
/// Owners of the genesis, with one seat each.
const FOUNDERS: u8 = 4;

/// Who runs the node in a seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Holder {
    /// The seat's owner, since the genesis.
    Founder,
    /// The seat's owner, who endorsed it.
    Spare,
    /// The operator, who endorsed it with his key.
    Operator,
    /// The operator: it is the spare that owner 1 endorsed and revoked.
    Stolen,
    /// Nobody.
    Vacant,
}

/// A seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Seat {
    /// Whose key owns it.
    pub owner: u8,
    /// Who holds it.
    pub holder: Holder,
}

/// How a record takes force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// In a block.
    Planned,
    /// After seals.
    Recovery,
    /// After an accepted loss of data.
    Forced,
    /// From a snapshot.
    Restart,
}

/// What a record changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Edit {
    /// A seat gets another holder.
    Fill(usize, Holder),
    /// The operator fills his vacant seat, and moves its placeholder to this one.
    MoveVacancy(usize),
    /// A seat moves to the operator's key, or its owner's key is replaced by his.
    Annex(usize),
    /// A vacant seat of this owner is added.
    Add(u8),
    /// A seat is removed.
    Remove(usize),
    /// The revocation is listed, or left out again.
    Revocation(bool),
    /// The owners are left out.
    Disown,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The other owners approve the record with this edit.
    Approve(Edit),
    /// The authority signs a record, and the validators judge it.
    Sign(Kind, Edit),
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OwnersState {
    /// The seats in force.
    pub seats: Vec<Seat>,
    /// The record in force has owners.
    pub is_owned: bool,
    /// The record in force lists the revocation.
    pub is_revoked: bool,
    /// The operator has the revoked spare.
    pub is_stolen: bool,
    /// What the other owners have approved.
    pub approved: Option<Edit>,
    /// No record has taken force since, so the approvals name the epoch in force.
    pub is_current: bool,
    /// A planned record has unseated another owner's node, and left the seat vacant.
    pub is_unseated: bool,
    /// The approved change has taken force.
    pub is_applied: bool,
}

/// The model, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct Owners {
    /// The broken rule.
    pub mutant: Mutant,
}

impl Owners {
    fn allows(self, state: &OwnersState, kind: Kind, edit: Edit) -> bool {
        let mutant = self.mutant;
        let n = state.seats.len();
        let others_approve = state.approved.is_some_and(|approved| {
            let is_same = kind == Kind::Planned && approved == edit && state.is_current;
            is_same || mutant == Mutant::ApprovalUnbound
        });
        let approving = state
            .seats
            .iter()
            .filter(|seat| seat.owner == OPERATOR || others_approve);
        let has_consent = rules::owners_consent(mutant, approving.count(), n);
        let changes_shares = matches!(edit, Edit::Annex(_) | Edit::Add(_) | Edit::Remove(_));
        let fits_kind = match kind {
            Kind::Planned => {
                has_consent || !(changes_shares || matches!(edit, Edit::Fill(_, Holder::Vacant)))
            }
            Kind::Recovery => !changes_shares || mutant == Mutant::RecoveryMovesSeats,
            Kind::Forced => has_consent && !changes_shares,
            Kind::Restart => has_consent || mutant == Mutant::RestartWithoutOwners,
        };
        let is_sound = match edit {
            Edit::Fill(place, holder) => {
                let owner = state.seats[place].owner;
                let is_endorsed = match holder {
                    Holder::Spare | Holder::Vacant => true,
                    Holder::Founder => false,
                    Holder::Operator => owner == OPERATOR || mutant == Mutant::AnyOwnerEndorses,
                    Holder::Stolen => {
                        owner == REVOKER
                            && (!state.is_revoked || mutant == Mutant::RevocationIgnored)
                    }
                };
                is_endorsed || (kind == Kind::Recovery && mutant == Mutant::RecoveryUnendorsed)
            }
            Edit::Revocation(is_listed) => is_listed || mutant == Mutant::RevocationDropped,
            Edit::MoveVacancy(_) => mutant == Mutant::VacancyMoves,
            Edit::Disown => mutant == Mutant::OwnersDropped,
            Edit::Annex(_) | Edit::Add(_) | Edit::Remove(_) => true,
        };
        !state.is_owned || (fits_kind && is_sound)
    }
}

fn edits(state: &OwnersState) -> Vec<Edit> {
    let n = state.seats.len();
    let mut edits = vec![
        Edit::Revocation(true),
        Edit::Revocation(false),
        Edit::Disown,
    ];
    if n <= usize::from(FOUNDERS) {
        edits.extend([Edit::Add(OPERATOR), Edit::Add(FOUNDERS)]);
    }
    for place in 0..n {
        let holders = [Holder::Spare, Holder::Operator, Holder::Vacant].into_iter();
        let holders = holders.chain(state.is_stolen.then_some(Holder::Stolen));
        edits.extend(holders.map(|holder| Edit::Fill(place, holder)));
        edits.extend(
            (place > 0 && state.seats[0].holder == Holder::Vacant)
                .then_some(Edit::MoveVacancy(place)),
        );
        edits.push(Edit::Annex(place));
        edits.extend((n >= usize::from(FOUNDERS)).then_some(Edit::Remove(place)));
    }
    edits
}

impl Model for Owners {
    type State = OwnersState;
    type Action = Event;

    fn init_states(&self) -> Vec<OwnersState> {
        let holder = Holder::Founder;
        vec![OwnersState {
            seats: (0..FOUNDERS).map(|owner| Seat { owner, holder }).collect(),
            is_owned: true,
            is_revoked: false,
            is_stolen: false,
            approved: None,
            is_current: false,
            is_unseated: false,
            is_applied: false,
        }]
    }

    fn actions(&self, state: &OwnersState, events: &mut Vec<Event>) {
        // One violation is enough, and the worlds beyond it are large.
        if !(holds_one_seat(state) && seats_stay(state)) {
            return;
        }
        if state.approved.is_none() {
            let last = state.seats.len() - 1;
            events.extend([Edit::Add(FOUNDERS), Edit::Remove(last)].map(Event::Approve));
        }
        for kind in [Kind::Planned, Kind::Recovery, Kind::Forced, Kind::Restart] {
            events.extend(edits(state).into_iter().map(|edit| Event::Sign(kind, edit)));
        }
    }

    fn next_state(&self, last: &OwnersState, event: Event) -> Option<OwnersState> {
        let mut state = last.clone();
        let edit = match event {
            Event::Approve(edit) => {
                (state.approved, state.is_current) = (Some(edit), true);
                return Some(state);
            }
            Event::Sign(kind, edit) => self.allows(last, kind, edit).then_some(edit)?,
        };
        match edit {
            Edit::Fill(place, holder) => state.seats[place].holder = holder,
            Edit::MoveVacancy(place) => {
                (state.seats[0].holder, state.seats[place].holder) =
                    (Holder::Operator, Holder::Vacant);
            }
            Edit::Annex(place) => state.seats[place].owner = OPERATOR,
            Edit::Add(owner) => state.seats.push(Seat {
                owner,
                holder: Holder::Vacant,
            }),
            Edit::Remove(place) => {
                state.seats.remove(place);
            }
            Edit::Revocation(is_listed) => state.is_revoked = is_listed,
            Edit::Disown => state.is_owned = false,
        }
        let unseats = |(before, after): (&Seat, &Seat)| {
            (before.owner, after.holder) == (after.owner, Holder::Vacant) && before != after
        };
        state.is_unseated |= event == Event::Sign(Kind::Planned, edit)
            && last.seats.iter().zip(&state.seats).any(unseats);
        state.is_stolen |= state.is_revoked;
        state.is_applied |= state.approved == Some(edit);
        state.is_current = false;
        let n = state.seats.len();
        let occupied = state
            .seats
            .iter()
            .filter(|seat| seat.holder != Holder::Vacant);
        (occupied.count() > 2 * n / 3).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_SEAT, |_, state| holds_one_seat(state)),
            Property::always(SEATS_STAY, |_, state| seats_stay(state)),
            Property::always(NO_VACANCY, |_, state: &OwnersState| !state.is_unseated),
            Property::sometimes(HEALS, |_, state: &OwnersState| {
                state
                    .seats
                    .iter()
                    .any(|seat| seat.owner != OPERATOR && seat.holder == Holder::Spare)
            }),
            Property::sometimes(VACATES, |_, state: &OwnersState| {
                state.approved.is_none()
                    && state.seats.iter().any(|seat| seat.holder == Holder::Vacant)
            }),
            Property::sometimes(OWNERS_CHANGE, |_, state: &OwnersState| state.is_applied),
        ]
    }
}

/// Counts the seats that the operator owns, and those in which he runs the node.
fn holds_one_seat(state: &OwnersState) -> bool {
    let is_his = |seat: &&Seat| {
        seat.owner == OPERATOR || matches!(seat.holder, Holder::Operator | Holder::Stolen)
    };
    state.seats.iter().filter(is_his).count() <= 1
}

fn seats_stay(state: &OwnersState) -> bool {
    let owners = match state.approved.filter(|_| state.is_applied) {
        Some(Edit::Remove(_)) => FOUNDERS - 1,
        Some(_) => FOUNDERS + 1,
        None => FOUNDERS,
    };
    state.seats.iter().map(|seat| seat.owner).eq(0..owners)
}
