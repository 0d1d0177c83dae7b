//! Models the length of the seal veto, against a thief of the authority key who may ask for a seal
//! at any moment. The *veto* is the time in which a validator refuses to seal, because the chain
//! may still be alive.
//!
//! There are four members: the *node* that is asked to seal, a *witness* that may confirm what the
//! node sees, and two *others* that stay connected to each other. Connections fall silent, close
//! and return in any order. A member *exits* when all of its connections close.
//!
//! Time passes in ticks, each as long as the shortened veto that follows exits. In each tick,
//! heartbeats cross every path that works. The chain is idle, so a block may come at any time, but
//! is required only after a missed heartbeat.
//!
//! Not modelled: a witness that lies, and what follows a seal (see [`RecoveryModel`](crate::RecoveryModel)).

use stateright::{Model, Property};

use crate::rules::{Mutant, fewest_survivors, quorum};

/// A node seals before the full veto has passed only if every quorum depends on a connection that
/// closed and stayed closed.
pub const NO_EARLY_SEAL: &str = "only exits shorten the veto";
/// Nothing extends the veto once no quorum that may vote is heard.
pub const VETO_ENDS: &str = "the veto ends without a quorum";
/// Within a tick of a missed heartbeat, a remaining quorum has decided a block, which shows whose
/// votes are missing.
pub const FAILURE_IS_FOUND: &str = "a missed heartbeat brings a block";
/// The shorter veto can be reached.
pub const EXITS_SHORTEN: &str = "a node seals early after two exits";

const MEMBERS: usize = 4;
/// The full veto, in ticks.
const FULL_VETO_TICKS: u8 = 3;
/// The index of this connection in [`VetoState::member_links`], like the two constants below.
const NODE_TO_WITNESS: usize = 0;
const NODE_TO_OTHERS: [usize; 2] = [1, 2];
const WITNESS_TO_OTHERS: [usize; 2] = [3, 4];
/// The connections that each of the four quorums needs.
const LINKS_OF_QUORUMS: [&[usize]; 4] = [&[0, 1, 3], &[0, 2, 4], &[1, 2], &[3, 4]];

/// The path between two members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberLinkState {
    /// Connected.
    Up,
    /// Nothing arrives.
    Silent,
    /// The connection closed during this tick.
    Closing,
    /// The connection closed less than a whole tick ago.
    Closed,
    /// The connection closed, and redials have failed for a whole tick.
    Refused,
    /// Like `Refused`, but other members relay messages between the two.
    Relayed,
    /// Like `Relayed`, but the relays have fallen silent.
    RelaySilent,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VetoState {
    /// The connections.
    pub member_links: [MemberLinkState; 5],
    /// Whether the witness is sealed.
    pub is_witness_sealed: bool,
    /// For each of the two others, whether the witness's last heartbeat reported its exit.
    pub exits_reported_by_witness: [bool; 2],
    /// Ticks since the node's last block, up to the full veto.
    pub ticks_since_block: u8,
    /// Ticks since the node's last contact with a quorum, as the node itself counts them.
    pub ticks_since_believed_contact: u8,
    /// Ticks since the node really heard a quorum that may vote.
    pub ticks_since_real_contact: u8,
    /// Whether, at the last tick, every quorum had a connection that was refused.
    pub was_every_quorum_split: bool,
    /// Whether the last tick had a quorum and a missed heartbeat, but no block.
    pub was_failure_overlooked: bool,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VetoEvent {
    /// A connection changes.
    Change(usize, MemberLinkState),
    /// A tick passes.
    Tick {
        /// Whether an empty block is due anyway.
        is_block_due: bool,
    },
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct SealVetoModel(pub Mutant);

impl SealVetoModel {
    /// Returns whether a member takes this state of a connection as the exit of its peer.
    fn is_exit(self, link: MemberLinkState) -> bool {
        match link {
            MemberLinkState::Up => false,
            MemberLinkState::Refused => true,
            MemberLinkState::Silent => self.0 == Mutant::SilenceIsExit,
            MemberLinkState::Closing | MemberLinkState::Closed => self.0 == Mutant::ExitsAtOnce,
            MemberLinkState::Relayed | MemberLinkState::RelaySilent => {
                self.0 == Mutant::RelayedCountsAsExited
            }
        }
    }

    /// Returns whether the node and the witness agree on enough exits to leave no quorum.
    fn exits_are_proven(self, state: &VetoState) -> bool {
        let exits_seen_by_node =
            NODE_TO_OTHERS.map(|index| self.is_exit(state.member_links[index]));
        let required_exits = match self.0 {
            Mutant::OneExitSuffices => 1,
            _ => fewest_survivors(MEMBERS),
        };

        let hears_witness = state.member_links[NODE_TO_WITNESS] == MemberLinkState::Up
            || self.0 == Mutant::StaleWitness;
        let witness_agrees = |other: usize| {
            (hears_witness && state.exits_reported_by_witness[other])
                || self.0 == Mutant::LoneWitness
        };

        (0..2)
            .filter(|other| exits_seen_by_node[*other] && witness_agrees(*other))
            .count()
            >= required_exits
    }

    /// Returns whether the node would obey a directive to seal.
    fn would_seal(self, state: &VetoState) -> bool {
        let veto_ticks = if self.exits_are_proven(state) {
            1
        } else {
            FULL_VETO_TICKS
        };
        let idle_ticks = match self.0 {
            Mutant::ContactIgnored => state.ticks_since_block,
            _ => state
                .ticks_since_block
                .min(state.ticks_since_believed_contact),
        };

        idle_ticks >= veto_ticks && !hears_quorum(state, !state.is_witness_sealed)
    }

    /// Returns the state one tick later.
    fn tick(self, last: &VetoState, is_block_due: bool) -> VetoState {
        let links = last.member_links.map(|link| match link {
            MemberLinkState::Closing => MemberLinkState::Closed,
            MemberLinkState::Closed => MemberLinkState::Refused,
            link => link,
        });

        let hears_voting_quorum = hears_quorum(last, !last.is_witness_sealed);
        let has_contact = match self.0 {
            Mutant::SealedKeepsContact => hears_quorum(last, true),
            Mutant::HeartbeatReplayed => true,
            _ => hears_voting_quorum,
        };

        let is_heartbeat_missed = [NODE_TO_WITNESS, NODE_TO_OTHERS[0], NODE_TO_OTHERS[1]]
            .iter()
            .any(|index| !is_heard(links[*index]));
        let decides_block = hears_voting_quorum
            && (is_block_due
                || (is_heartbeat_missed && self.0 != Mutant::MissedHeartbeatStaysIdle));

        let advance = |is_reset: bool, ticks: u8| {
            if is_reset {
                0
            } else {
                FULL_VETO_TICKS.min(ticks + 1)
            }
        };
        let has_refused_link = |needed_links: &&[usize]| {
            needed_links
                .iter()
                .any(|index| links[*index] == MemberLinkState::Refused)
        };
        VetoState {
            member_links: links,
            is_witness_sealed: last.is_witness_sealed,
            exits_reported_by_witness: match links[NODE_TO_WITNESS] {
                MemberLinkState::Up => WITNESS_TO_OTHERS.map(|index| self.is_exit(links[index])),
                _ if self.0 == Mutant::StaleWitness => last.exits_reported_by_witness,
                _ => [false; 2],
            },
            ticks_since_block: advance(decides_block, last.ticks_since_block),
            ticks_since_believed_contact: advance(has_contact, last.ticks_since_believed_contact),
            ticks_since_real_contact: advance(hears_voting_quorum, last.ticks_since_real_contact),
            was_every_quorum_split: LINKS_OF_QUORUMS.iter().all(has_refused_link),
            was_failure_overlooked: hears_voting_quorum && is_heartbeat_missed && !decides_block,
        }
    }
}

fn is_heard(link: MemberLinkState) -> bool {
    matches!(link, MemberLinkState::Up | MemberLinkState::Relayed)
}

/// Returns whether the node hears a quorum, itself included.
fn hears_quorum(state: &VetoState, witness_counts: bool) -> bool {
    let others = NODE_TO_OTHERS
        .iter()
        .filter(|index| is_heard(state.member_links[**index]))
        .count();
    let witness = witness_counts && is_heard(state.member_links[NODE_TO_WITNESS]);
    1 + others + usize::from(witness) >= quorum(MEMBERS)
}

impl Model for SealVetoModel {
    type State = VetoState;
    type Action = VetoEvent;

    fn init_states(&self) -> Vec<VetoState> {
        let state = |is_witness_sealed| VetoState {
            member_links: [MemberLinkState::Up; 5],
            is_witness_sealed,
            exits_reported_by_witness: [false; 2],
            ticks_since_block: 0,
            ticks_since_believed_contact: 0,
            ticks_since_real_contact: 0,
            was_every_quorum_split: false,
            was_failure_overlooked: false,
        };
        vec![state(false), state(true)]
    }

    fn actions(&self, state: &VetoState, events: &mut Vec<VetoEvent>) {
        events.extend([false, true].map(|is_block_due| VetoEvent::Tick { is_block_due }));

        for (index, link) in state.member_links.into_iter().enumerate() {
            // Two cases are left out because they make no difference: how the connection to the
            // witness ends, and relays on the witness's connections as well as on the node's.
            let next: &[MemberLinkState] = match link {
                MemberLinkState::Up if index == NODE_TO_WITNESS => &[MemberLinkState::Silent],
                MemberLinkState::Up => &[MemberLinkState::Silent, MemberLinkState::Closing],
                MemberLinkState::Refused if NODE_TO_OTHERS.contains(&index) => {
                    &[MemberLinkState::Up, MemberLinkState::Relayed]
                }
                MemberLinkState::Relayed => &[MemberLinkState::Up, MemberLinkState::RelaySilent],
                _ => &[MemberLinkState::Up],
            };
            events.extend(next.iter().map(|link| VetoEvent::Change(index, *link)));
        }
    }

    fn next_state(&self, last: &VetoState, event: VetoEvent) -> Option<VetoState> {
        Some(match event {
            VetoEvent::Tick { is_block_due } => self.tick(last, is_block_due),
            VetoEvent::Change(index, link) => {
                let mut state = *last;
                state.member_links[index] = link;
                state
            }
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(NO_EARLY_SEAL, |model, state| {
                !model.would_seal(state)
                    || state.ticks_since_real_contact == FULL_VETO_TICKS
                    || state.was_every_quorum_split
            }),
            Property::<Self>::always(VETO_ENDS, |model, state| {
                state.ticks_since_real_contact < FULL_VETO_TICKS
                    || hears_quorum(state, !state.is_witness_sealed)
                    || model.would_seal(state)
            }),
            Property::<Self>::always(FAILURE_IS_FOUND, |_, state| !state.was_failure_overlooked),
            Property::<Self>::sometimes(EXITS_SHORTEN, |model, state| {
                model.would_seal(state) && state.ticks_since_real_contact < FULL_VETO_TICKS
            }),
        ]
    }
}
