//! The length of the seal veto, against a thief of the authority's key who may ask for a seal at any moment.
//!
//! Four members: the node that is asked, a possible witness, and two others that stay connected to each other. Their connections
//! fall silent, close and return in any order; an exit is all of a member's connections closing. Time passes in ticks as long as
//! the exit veto, in each of which heartbeats cross every path that works. The chain is idle, so a block may come at any time, and
//! must come only after a missed heartbeat.
//!
//! Not modelled: a witness that lies, and what follows a seal (see [`Recovery`](crate::Recovery)).

use stateright::{Model, Property};

use crate::rules::{Mutant, fewest_survivors, quorum};

/// A node seals before the full veto has passed only if every quorum has a connection that closed and stayed closed.
pub const NO_EARLY_SEAL: &str = "only exits shorten the veto";
/// Nothing extends the veto once no quorum that may vote is heard.
pub const VETO_ENDS: &str = "the veto ends without a quorum";
/// Within a tick of a missed heartbeat, a quorum that is left has decided a block, which shows whose votes are missing.
pub const FAILURE_IS_FOUND: &str = "a missed heartbeat brings a block";
/// The shorter veto can be reached.
pub const EXITS_SHORTEN: &str = "a node seals early after two exits";

/// Members.
const N: usize = 4;
/// The full veto, in ticks.
const FULL: u8 = 3;
/// Places of the connections: from the node to the witness, from the node to the others, from the witness to the others.
const TO_WITNESS: usize = 0;
const OWN: [usize; 2] = [1, 2];
const OF_WITNESS: [usize; 2] = [3, 4];
/// The connections that each of the four quorums needs.
const QUORUMS: [&[usize]; 4] = [&[0, 1, 3], &[0, 2, 4], &[1, 2], &[3, 4]];

/// The path between two members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Link {
    /// Connected.
    Up,
    /// Nothing arrives.
    Silent,
    /// The connection closed during this tick.
    Closing,
    /// It closed less than a whole tick ago.
    Closed,
    /// It closed, and redials have failed for a whole tick.
    Refused,
    /// The same, but others relay between the two.
    Relayed,
    /// Those relays have fallen silent.
    RelaySilent,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VetoState {
    /// The connections.
    pub links: [Link; 5],
    /// Whether the witness is sealed.
    pub witness_sealed: bool,
    /// The exits in the witness's last heartbeat.
    pub reported: [bool; 2],
    /// Ticks since the node's last block, up to the full veto.
    pub decided: u8,
    /// Ticks since its last contact with a quorum, by its own account.
    pub contact: u8,
    /// Ticks since it really heard a quorum that may vote.
    pub alone: u8,
    /// Whether, at the last tick, every quorum had a connection that was refused.
    pub was_split: bool,
    /// Whether the last tick had a quorum and a missed heartbeat, and no block.
    pub overlooked: bool,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VetoEvent {
    /// A connection changes.
    Change(usize, Link),
    /// A tick passes.
    Tick {
        /// Whether an empty block is due anyway.
        block: bool,
    },
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct SealVeto(pub Mutant);

impl SealVeto {
    fn is_exit(self, link: Link) -> bool {
        match link {
            Link::Up => false,
            Link::Refused => true,
            Link::Silent => self.0 == Mutant::SilenceIsExit,
            Link::Closing | Link::Closed => self.0 == Mutant::ExitsAtOnce,
            Link::Relayed | Link::RelaySilent => self.0 == Mutant::RelayedCountsAsExited,
        }
    }

    fn exits_are_proven(self, state: &VetoState) -> bool {
        let own = OWN.map(|place| self.is_exit(state.links[place]));
        let needed = match self.0 {
            Mutant::OneExitSuffices => 1,
            _ => fewest_survivors(N),
        };
        let is_heard = state.links[TO_WITNESS] == Link::Up || self.0 == Mutant::StaleWitness;
        let agrees =
            |other: usize| (is_heard && state.reported[other]) || self.0 == Mutant::LoneWitness;
        (0..2).filter(|other| own[*other] && agrees(*other)).count() >= needed
    }

    /// Returns whether the node would obey a directive to seal.
    fn seals(self, state: &VetoState) -> bool {
        let limit = if self.exits_are_proven(state) {
            1
        } else {
            FULL
        };
        let age = match self.0 {
            Mutant::ContactIgnored => state.decided,
            _ => state.decided.min(state.contact),
        };
        age >= limit && !hears_quorum(state, !state.witness_sealed)
    }

    fn tick(self, last: &VetoState, block: bool) -> VetoState {
        let links = last.links.map(|link| match link {
            Link::Closing => Link::Closed,
            Link::Closed => Link::Refused,
            link => link,
        });
        let is_alive = hears_quorum(last, !last.witness_sealed);
        let has_contact = match self.0 {
            Mutant::SealedKeepsContact => hears_quorum(last, true),
            Mutant::HeartbeatReplayed => true,
            _ => is_alive,
        };
        let is_missed = [TO_WITNESS, OWN[0], OWN[1]]
            .iter()
            .any(|place| !is_heard(links[*place]));
        let decides =
            is_alive && (block || (is_missed && self.0 != Mutant::MissedHeartbeatStaysIdle));
        let age = |is_reset: bool, age: u8| if is_reset { 0 } else { FULL.min(age + 1) };
        let is_broken = |needs: &&[usize]| needs.iter().any(|place| links[*place] == Link::Refused);
        VetoState {
            links,
            witness_sealed: last.witness_sealed,
            reported: match links[TO_WITNESS] {
                Link::Up => OF_WITNESS.map(|place| self.is_exit(links[place])),
                _ if self.0 == Mutant::StaleWitness => last.reported,
                _ => [false; 2],
            },
            decided: age(decides, last.decided),
            contact: age(has_contact, last.contact),
            alone: age(is_alive, last.alone),
            was_split: QUORUMS.iter().all(is_broken),
            overlooked: is_alive && is_missed && !decides,
        }
    }
}

fn is_heard(link: Link) -> bool {
    matches!(link, Link::Up | Link::Relayed)
}

/// Returns whether the node hears a quorum, itself included.
fn hears_quorum(state: &VetoState, witness_counts: bool) -> bool {
    let others = OWN
        .iter()
        .filter(|place| is_heard(state.links[**place]))
        .count();
    let witness = witness_counts && is_heard(state.links[TO_WITNESS]);
    1 + others + usize::from(witness) >= quorum(N)
}

impl Model for SealVeto {
    type State = VetoState;
    type Action = VetoEvent;

    fn init_states(&self) -> Vec<VetoState> {
        let state = |witness_sealed| VetoState {
            links: [Link::Up; 5],
            witness_sealed,
            reported: [false; 2],
            decided: 0,
            contact: 0,
            alone: 0,
            was_split: false,
            overlooked: false,
        };
        vec![state(false), state(true)]
    }

    fn actions(&self, state: &VetoState, events: &mut Vec<VetoEvent>) {
        events.extend([false, true].map(|block| VetoEvent::Tick { block }));
        for (place, link) in state.links.into_iter().enumerate() {
            // How the connection to the witness ends makes no difference, nor does a relay on both sides.
            let next: &[Link] = match link {
                Link::Up if place == TO_WITNESS => &[Link::Silent],
                Link::Up => &[Link::Silent, Link::Closing],
                Link::Refused if OWN.contains(&place) => &[Link::Up, Link::Relayed],
                Link::Relayed => &[Link::Up, Link::RelaySilent],
                _ => &[Link::Up],
            };
            events.extend(next.iter().map(|link| VetoEvent::Change(place, *link)));
        }
    }

    fn next_state(&self, last: &VetoState, event: VetoEvent) -> Option<VetoState> {
        Some(match event {
            VetoEvent::Tick { block } => self.tick(last, block),
            VetoEvent::Change(place, link) => {
                let mut state = *last;
                state.links[place] = link;
                state
            }
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_EARLY_SEAL, |model, state| {
                !model.seals(state) || state.alone == FULL || state.was_split
            }),
            Property::<Self>::always(VETO_ENDS, |model, state| {
                state.alone < FULL
                    || hears_quorum(state, !state.witness_sealed)
                    || model.seals(state)
            }),
            Property::<Self>::always(FAILURE_IS_FOUND, |_, state| !state.overlooked),
            Property::<Self>::sometimes(EXITS_SHORTEN, |model, state| {
                model.seals(state) && state.alone < FULL
            }),
        ]
    }
}
