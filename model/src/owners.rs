//! Owned seats against a registry operator who holds the authority key and the key of owner 0.
//!
//! The operator signs any record of any kind, at any time, and approves anything with the key of
//! owner 0. The other owners endorse only their own nodes, revoke one spare, which the operator
//! then steals, and approve one change: a fifth owner joins, or the last one leaves. Validators
//! take every record that the rules allow, so waiting and sealing are no obstacle here.
//!
//! Not modelled: blocks and seals, which have their own worlds, and a spare that is stolen before
//! its revocation is in force.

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
/// Number of owners in the genesis, with one seat each.
const FOUNDERS: u8 = 4;

/// Who runs the node in a seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SeatNodeRunner {
    /// The seat's owner, since the genesis.
    Founder,
    /// The seat's owner, with a spare node that the owner endorsed.
    Spare,
    /// The operator, with a node that the operator's key endorsed.
    Operator,
    /// The operator, with the spare node that owner 1 endorsed and revoked.
    Stolen,
    /// Nobody.
    Vacant,
}

/// A seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Seat {
    /// The owner whose key controls the seat.
    pub owner_index: u8,
    /// Who runs the node in the seat.
    pub node_runner: SeatNodeRunner,
}

/// How a record takes force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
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
pub enum OwnersRecordEdit {
    /// A seat gets another holder.
    Fill(usize, SeatNodeRunner),
    /// The operator fills his vacant seat, and moves the vacancy's placeholder to the seat with
    /// this index.
    MoveVacancy(usize),
    /// A seat moves to the operator's key, or its owner's key is replaced by his.
    Annex(usize),
    /// A vacant seat of this owner is added.
    Add(u8),
    /// A seat is removed.
    Remove(usize),
    /// The revocation is listed, or left out again.
    Revocation(bool),
    /// The record lists no owners.
    Disown,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnersEvent {
    /// The other owners approve the record with this edit.
    Approve(OwnersRecordEdit),
    /// The authority signs a record, and the validators judge it.
    Sign(RecordKind, OwnersRecordEdit),
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OwnersState {
    /// The seats in force.
    pub seats: Vec<Seat>,
    /// The record in force has owners.
    pub has_owners: bool,
    /// The record in force lists the revocation.
    pub is_revocation_listed: bool,
    /// The operator has the revoked spare.
    pub operator_has_revoked_spare: bool,
    /// What the other owners have approved.
    pub approved_edit: Option<OwnersRecordEdit>,
    /// No record has taken force since the approval, so the approvals name the epoch in force.
    pub is_approval_current: bool,
    /// A planned record has unseated another owner's node, and left the seat vacant.
    pub has_planned_record_vacated_seat: bool,
    /// The approved change has taken force.
    pub is_approved_edit_applied: bool,
}

/// The model, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct OwnersModel {
    /// The broken rule.
    pub mutant: Mutant,
}

impl OwnersModel {
    /// Returns whether validators accept a record of this kind with this edit.
    fn allows(self, state: &OwnersState, kind: RecordKind, edit: OwnersRecordEdit) -> bool {
        let mutant = self.mutant;
        let n = state.seats.len();

        let others_approve = state.approved_edit.is_some_and(|approved_edit| {
            let is_same_record =
                kind == RecordKind::Planned && approved_edit == edit && state.is_approval_current;
            is_same_record || mutant == Mutant::ApprovalUnbound
        });
        let approving_seats = state
            .seats
            .iter()
            .filter(|seat| seat.owner_index == OPERATOR || others_approve)
            .count();
        let has_consent = rules::owners_consent(mutant, approving_seats, n);

        // The kind of the record decides which edits need the owners' consent.
        let changes_shares = matches!(
            edit,
            OwnersRecordEdit::Annex(_) | OwnersRecordEdit::Add(_) | OwnersRecordEdit::Remove(_)
        );
        let vacates_seat = matches!(edit, OwnersRecordEdit::Fill(_, SeatNodeRunner::Vacant));
        let fits_kind = match kind {
            RecordKind::Planned => has_consent || !(changes_shares || vacates_seat),
            RecordKind::Recovery => !changes_shares || mutant == Mutant::RecoveryMovesSeats,
            RecordKind::Forced => has_consent && !changes_shares,
            RecordKind::Restart => has_consent || mutant == Mutant::RestartWithoutOwners,
        };

        // The remaining rules hold for records of every kind.
        let is_sound = match edit {
            OwnersRecordEdit::Fill(seat_index, holder) => {
                let owner = state.seats[seat_index].owner_index;
                let is_endorsed = match holder {
                    SeatNodeRunner::Spare | SeatNodeRunner::Vacant => true,
                    SeatNodeRunner::Founder => false,
                    SeatNodeRunner::Operator => {
                        owner == OPERATOR || mutant == Mutant::AnyOwnerEndorses
                    }
                    SeatNodeRunner::Stolen => {
                        owner == REVOKER
                            && (!state.is_revocation_listed || mutant == Mutant::RevocationIgnored)
                    }
                };
                is_endorsed
                    || (kind == RecordKind::Recovery && mutant == Mutant::RecoveryUnendorsed)
            }
            OwnersRecordEdit::Revocation(is_listed) => {
                is_listed || mutant == Mutant::RevocationDropped
            }
            OwnersRecordEdit::MoveVacancy(_) => mutant == Mutant::VacancyMoves,
            OwnersRecordEdit::Disown => mutant == Mutant::OwnersDropped,
            OwnersRecordEdit::Annex(_) | OwnersRecordEdit::Add(_) | OwnersRecordEdit::Remove(_) => {
                true
            }
        };

        !state.has_owners || (fits_kind && is_sound)
    }
}

/// Returns every edit that the operator may try in this state.
fn edits(state: &OwnersState) -> Vec<OwnersRecordEdit> {
    let n = state.seats.len();
    let mut edits = vec![
        OwnersRecordEdit::Revocation(true),
        OwnersRecordEdit::Revocation(false),
        OwnersRecordEdit::Disown,
    ];
    if n <= usize::from(FOUNDERS) {
        edits.extend([
            OwnersRecordEdit::Add(OPERATOR),
            OwnersRecordEdit::Add(FOUNDERS),
        ]);
    }

    for seat_index in 0..n {
        let holders = [
            SeatNodeRunner::Spare,
            SeatNodeRunner::Operator,
            SeatNodeRunner::Vacant,
        ]
        .into_iter()
        .chain(
            state
                .operator_has_revoked_spare
                .then_some(SeatNodeRunner::Stolen),
        );
        edits.extend(holders.map(|holder| OwnersRecordEdit::Fill(seat_index, holder)));

        if seat_index > 0 && state.seats[0].node_runner == SeatNodeRunner::Vacant {
            edits.push(OwnersRecordEdit::MoveVacancy(seat_index));
        }
        edits.push(OwnersRecordEdit::Annex(seat_index));
        if n >= usize::from(FOUNDERS) {
            edits.push(OwnersRecordEdit::Remove(seat_index));
        }
    }
    edits
}

impl Model for OwnersModel {
    type State = OwnersState;
    type Action = OwnersEvent;

    fn init_states(&self) -> Vec<OwnersState> {
        let holder = SeatNodeRunner::Founder;
        vec![OwnersState {
            seats: (0..FOUNDERS)
                .map(|owner| Seat {
                    owner_index: owner,
                    node_runner: holder,
                })
                .collect(),
            has_owners: true,
            is_revocation_listed: false,
            operator_has_revoked_spare: false,
            approved_edit: None,
            is_approval_current: false,
            has_planned_record_vacated_seat: false,
            is_approved_edit_applied: false,
        }]
    }

    fn actions(&self, state: &OwnersState, events: &mut Vec<OwnersEvent>) {
        // Stop at the first violation: it is enough, and the state space beyond it is large.
        if !(holds_one_seat(state) && seats_stay(state)) {
            return;
        }

        if state.approved_edit.is_none() {
            let last = state.seats.len() - 1;
            events.extend(
                [
                    OwnersRecordEdit::Add(FOUNDERS),
                    OwnersRecordEdit::Remove(last),
                ]
                .map(OwnersEvent::Approve),
            );
        }
        for kind in [
            RecordKind::Planned,
            RecordKind::Recovery,
            RecordKind::Forced,
            RecordKind::Restart,
        ] {
            events.extend(
                edits(state)
                    .into_iter()
                    .map(|edit| OwnersEvent::Sign(kind, edit)),
            );
        }
    }

    fn next_state(&self, last: &OwnersState, event: OwnersEvent) -> Option<OwnersState> {
        let mut state = last.clone();
        let edit = match event {
            OwnersEvent::Approve(edit) => {
                state.approved_edit = Some(edit);
                state.is_approval_current = true;
                return Some(state);
            }
            OwnersEvent::Sign(kind, edit) => self.allows(last, kind, edit).then_some(edit)?,
        };

        match edit {
            OwnersRecordEdit::Fill(seat_index, holder) => {
                state.seats[seat_index].node_runner = holder;
            }
            OwnersRecordEdit::MoveVacancy(seat_index) => {
                state.seats[0].node_runner = SeatNodeRunner::Operator;
                state.seats[seat_index].node_runner = SeatNodeRunner::Vacant;
            }
            OwnersRecordEdit::Annex(seat_index) => state.seats[seat_index].owner_index = OPERATOR,
            OwnersRecordEdit::Add(owner) => state.seats.push(Seat {
                owner_index: owner,
                node_runner: SeatNodeRunner::Vacant,
            }),
            OwnersRecordEdit::Remove(seat_index) => {
                state.seats.remove(seat_index);
            }
            OwnersRecordEdit::Revocation(is_listed) => state.is_revocation_listed = is_listed,
            OwnersRecordEdit::Disown => state.has_owners = false,
        }

        let unseats = |(before, after): (&Seat, &Seat)| {
            before.owner_index == after.owner_index
                && after.node_runner == SeatNodeRunner::Vacant
                && before != after
        };
        state.has_planned_record_vacated_seat |= event
            == OwnersEvent::Sign(RecordKind::Planned, edit)
            && last.seats.iter().zip(&state.seats).any(unseats);
        state.operator_has_revoked_spare |= state.is_revocation_listed;
        state.is_approved_edit_applied |= state.approved_edit == Some(edit);
        state.is_approval_current = false;

        // A record must leave more than two thirds of the seats occupied, enough for a quorum.
        let n = state.seats.len();
        let occupied_seats = state
            .seats
            .iter()
            .filter(|seat| seat.node_runner != SeatNodeRunner::Vacant)
            .count();
        (occupied_seats > 2 * n / 3).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_SEAT, |_, state| holds_one_seat(state)),
            Property::always(SEATS_STAY, |_, state| seats_stay(state)),
            Property::always(NO_VACANCY, |_, state: &OwnersState| {
                !state.has_planned_record_vacated_seat
            }),
            Property::sometimes(HEALS, |_, state: &OwnersState| {
                state.seats.iter().any(|seat| {
                    seat.owner_index != OPERATOR && seat.node_runner == SeatNodeRunner::Spare
                })
            }),
            Property::sometimes(VACATES, |_, state: &OwnersState| {
                state.approved_edit.is_none()
                    && state
                        .seats
                        .iter()
                        .any(|seat| seat.node_runner == SeatNodeRunner::Vacant)
            }),
            Property::sometimes(OWNERS_CHANGE, |_, state: &OwnersState| {
                state.is_approved_edit_applied
            }),
        ]
    }
}

/// Returns whether the operator controls at most one seat, by owning it or by running its node.
fn holds_one_seat(state: &OwnersState) -> bool {
    let is_controlled_by_operator = |seat: &&Seat| {
        seat.owner_index == OPERATOR
            || matches!(
                seat.node_runner,
                SeatNodeRunner::Operator | SeatNodeRunner::Stolen
            )
    };
    state.seats.iter().filter(is_controlled_by_operator).count() <= 1
}

/// Returns whether each founder still owns its seat, apart from the one change that the owners
/// approved.
fn seats_stay(state: &OwnersState) -> bool {
    let owner_count = match state
        .approved_edit
        .filter(|_| state.is_approved_edit_applied)
    {
        Some(OwnersRecordEdit::Remove(_)) => FOUNDERS - 1,
        Some(_) => FOUNDERS + 1,
        None => FOUNDERS,
    };
    state
        .seats
        .iter()
        .map(|seat| seat.owner_index)
        .eq(0..owner_count)
}
