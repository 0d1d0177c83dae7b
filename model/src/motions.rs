//! Motions against a registry that keeps every approval, and signs any record at any time.
//!
//! A *motion* is a change that owners approve, and a *governance* is the span of epochs in which
//! the motion stays valid.
//!
//! The other owners approve up to two motions, each for the governance in force. The registry swaps
//! validators, withdraws, lets time pass, and offers each motion with any extra change. Once, the
//! chain is restarted from any earlier epoch, which forgets the records since.
//!
//! Not modelled: signatures, votes on blocks, and which seats or keys an extra change concerns.

use stateright::{Model, Property};

use crate::rules::Mutant;

/// A motion is carried at most once, also across a restart.
pub const ONCE: &str = "a motion is carried at most once";
/// A motion is not carried once its withdrawal has been final, even if a restart forgets that.
pub const NOT_AFTER_WITHDRAWAL: &str = "no withdrawn motion is carried";
/// A motion is not carried after its expiry.
pub const NOT_AFTER_EXPIRY: &str = "no expired motion is carried";
/// The record of a motion moves no other seat, and bars no other key.
pub const ONLY_THE_MOTION: &str = "a record does only what its motion says";
/// The approvals of a motion outlast a swap.
pub const OUTLASTS_SWAP: &str = "a motion is carried after a swap";

/// Limit on the records of one timeline.
const MAX_RECORDS: usize = 4;
const MAX_MOTIONS: usize = 2;

/// A record that has taken force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MotionsRecord {
    /// A swap, a revocation, or a recovery without data loss.
    Swap,
    /// A withdrawal.
    Withdrawal,
    /// A restart, or a forced recovery.
    Restart,
    /// The record that carries the motion with this index.
    Motion(usize),
}

/// What the registry adds to the record of a motion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegistryAddedChange {
    /// The record vacates or swaps another seat.
    Seat,
    /// The record bars another key.
    Bar,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MotionsEvent {
    /// The owners approve a new motion.
    Approve,
    /// A validator is swapped.
    Swap,
    /// A withdrawal becomes final.
    Withdraw,
    /// The motions so far expire.
    Expire,
    /// The chain is restarted, and keeps this many records.
    Restart(usize),
    /// The registry offers the motion with this index.
    Offer(usize, Option<RegistryAddedChange>),
}

/// The name of a governance, as a motion signs it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum GovernanceName {
    /// The hash of a record, which commits to all records before it.
    Hash(Vec<MotionsRecord>),
    /// The number of governances so far.
    Counter(usize),
}

/// An approved motion, and what has happened to it on any timeline.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ApprovedMotion {
    approved_for_governance: GovernanceName,
    is_carried: bool,
    is_withdrawn: bool,
    has_expired: bool,
    has_outlasted_validator_swap: bool,
}

/// A state of the world.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MotionsState {
    /// The records of the present timeline.
    records: Vec<MotionsRecord>,
    motions: Vec<ApprovedMotion>,
    has_restarted: bool,
    /// The property that a carried motion has broken.
    violated_property: Option<&'static str>,
}

/// The model, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct MotionsModel {
    /// The broken rule.
    pub mutant: Mutant,
}

impl MotionsModel {
    /// Returns the name of the governance that is in force after these records.
    fn governance(self, records: &[MotionsRecord]) -> GovernanceName {
        let starts_governance = |record: &MotionsRecord| match record {
            MotionsRecord::Swap => false,
            MotionsRecord::Withdrawal => self.mutant != Mutant::WithdrawalKeepsGovernance,
            MotionsRecord::Restart => self.mutant != Mutant::RestartKeepsGovernance,
            MotionsRecord::Motion(_) => self.mutant != Mutant::MotionKeepsGovernance,
        };

        if self.mutant == Mutant::GovernanceCounted {
            return GovernanceName::Counter(
                records
                    .iter()
                    .filter(|record| starts_governance(record))
                    .count(),
            );
        }

        let length = records
            .iter()
            .rposition(starts_governance)
            .map_or(0, |last| last + 1);
        GovernanceName::Hash(records[..length].to_vec())
    }

    /// Returns whether validators accept a record that carries the motion with this extra change.
    fn is_valid(
        self,
        state: &MotionsState,
        motion: &ApprovedMotion,
        extra: Option<RegistryAddedChange>,
    ) -> bool {
        let allows_extra = match extra {
            None => true,
            Some(RegistryAddedChange::Seat) => self.mutant == Mutant::MotionMovesSeats,
            Some(RegistryAddedChange::Bar) => self.mutant == Mutant::MotionBarsAnybody,
        };
        let is_in_time = !motion.has_expired || self.mutant == Mutant::MotionNeverExpires;
        motion.approved_for_governance == self.governance(&state.records)
            && is_in_time
            && allows_extra
    }
}

impl Model for MotionsModel {
    type State = MotionsState;
    type Action = MotionsEvent;

    fn init_states(&self) -> Vec<MotionsState> {
        vec![MotionsState::default()]
    }

    fn actions(&self, state: &MotionsState, events: &mut Vec<MotionsEvent>) {
        if state.violated_property.is_some() {
            return;
        }

        events.push(MotionsEvent::Expire);
        if state.motions.len() < MAX_MOTIONS {
            events.push(MotionsEvent::Approve);
        }
        if !state.has_restarted {
            events
                .extend((0..=state.records.len().min(MAX_RECORDS - 1)).map(MotionsEvent::Restart));
        }

        if state.records.len() < MAX_RECORDS {
            events.extend([MotionsEvent::Swap, MotionsEvent::Withdraw]);
            for index in 0..state.motions.len() {
                let extras = [
                    None,
                    Some(RegistryAddedChange::Seat),
                    Some(RegistryAddedChange::Bar),
                ];
                events.extend(extras.map(|extra| MotionsEvent::Offer(index, extra)));
            }
        }
    }

    fn next_state(&self, last: &MotionsState, event: MotionsEvent) -> Option<MotionsState> {
        let mut state = last.clone();
        let open_motions = state.motions.iter_mut().filter(|motion| !motion.is_carried);

        match event {
            MotionsEvent::Approve => state.motions.push(ApprovedMotion {
                approved_for_governance: self.governance(&last.records),
                is_carried: false,
                is_withdrawn: false,
                has_expired: false,
                has_outlasted_validator_swap: false,
            }),
            MotionsEvent::Swap => {
                open_motions.for_each(|motion| motion.has_outlasted_validator_swap = true);
                state.records.push(MotionsRecord::Swap);
            }
            MotionsEvent::Withdraw => {
                open_motions.for_each(|motion| motion.is_withdrawn = true);
                state.records.push(MotionsRecord::Withdrawal);
            }
            MotionsEvent::Expire => open_motions.for_each(|motion| motion.has_expired = true),
            MotionsEvent::Restart(kept_records) => {
                state.records.truncate(kept_records);
                state.records.push(MotionsRecord::Restart);
                state.has_restarted = true;
            }
            MotionsEvent::Offer(index, extra) => {
                let motion = &last.motions[index];
                if !self.is_valid(last, motion, extra) {
                    return None;
                }

                let violations = [
                    (motion.is_carried, ONCE),
                    (motion.is_withdrawn, NOT_AFTER_WITHDRAWAL),
                    (motion.has_expired, NOT_AFTER_EXPIRY),
                    (extra.is_some(), ONLY_THE_MOTION),
                ];
                state.violated_property = violations
                    .into_iter()
                    .find_map(|(is_violated, property)| is_violated.then_some(property));
                state.motions[index].is_carried = true;
                state.records.push(MotionsRecord::Motion(index));
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONCE, |_, state: &MotionsState| {
                state.violated_property != Some(ONCE)
            }),
            Property::always(NOT_AFTER_WITHDRAWAL, |_, state: &MotionsState| {
                state.violated_property != Some(NOT_AFTER_WITHDRAWAL)
            }),
            Property::always(NOT_AFTER_EXPIRY, |_, state: &MotionsState| {
                state.violated_property != Some(NOT_AFTER_EXPIRY)
            }),
            Property::always(ONLY_THE_MOTION, |_, state: &MotionsState| {
                state.violated_property != Some(ONLY_THE_MOTION)
            }),
            Property::sometimes(OUTLASTS_SWAP, |_, state: &MotionsState| {
                state
                    .motions
                    .iter()
                    .any(|motion| motion.is_carried && motion.has_outlasted_validator_swap)
            }),
        ]
    }
}
