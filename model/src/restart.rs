//! A chain that continues from a snapshot file with new validators, while the old ones may come
//! back.
//!
//! The old chain may decide blocks above the snapshot's block (the *base*) before its site is lost,
//! and again once a quorum of its validators is back. The restart record is signed by the
//! operators, or at any moment by a thief of the authority key, and may reach every node.
//!
//! Not modelled: a node that fetches the blocks of the new epoch, which happens only while it has
//! decided none itself.

use stateright::{Model, Property};

use crate::rules::{self, Mutant, quorum};

/// The number of old validators.
pub const MEMBERS: usize = 4;
/// No validator leaves its chain because of the authority's signature alone.
pub const NOBODY_LEAVES: &str = "nobody leaves a chain for a thief";
/// No key votes above the base in the old epoch and in the new one.
pub const ONE_SIDE: &str = "no key votes on both sides";
/// The chain continues after its site was lost.
pub const CONTINUES: &str = "a lost chain continues";

/// Who signed the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ModelledRestartSigner {
    /// The operators, with their offline keys if the chain has any.
    Operators,
    /// A thief of the authority's key.
    Thief,
}

/// An old validator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OldValidator {
    /// The validator is running.
    pub is_up: bool,
    /// The validator's chain has blocks above the base.
    pub has_blocks_above_base: bool,
    /// The restart record has made the validator stop, or follow the new epoch.
    pub has_left_old_chain: bool,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RestartState {
    /// The old validators.
    pub old_validators: [OldValidator; MEMBERS],
    /// The whole site was lost once.
    pub was_site_lost: bool,
    /// Who signed the restart record; `None` until it is signed.
    pub restart_record_signer: Option<ModelledRestartSigner>,
    /// Old validators that voted above the base in the old epoch, one bit each.
    pub old_epoch_voter_mask: u8,
    /// Old validators that voted in the new epoch, one bit each.
    pub new_epoch_voter_mask: u8,
    /// The new epoch has a block.
    pub has_new_epoch_block: bool,
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartEvent {
    /// The whole site is lost.
    Lose,
    /// An old validator comes back with its volume.
    Return(usize),
    /// The old validators decide a block.
    Decide,
    /// The record is signed.
    Sign(ModelledRestartSigner),
    /// The new validators decide a block.
    Continue,
    /// An old validator receives the record.
    Hear(usize),
}

/// The model: one world, and the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct RestartModel {
    /// The genesis names offline keys.
    pub has_offline_keys: bool,
    /// The broken rule.
    pub mutant: Mutant,
}

impl Model for RestartModel {
    type State = RestartState;
    type Action = RestartEvent;

    fn init_states(&self) -> Vec<RestartState> {
        let node = OldValidator {
            is_up: true,
            has_blocks_above_base: false,
            has_left_old_chain: false,
        };
        vec![RestartState {
            old_validators: [node; MEMBERS],
            was_site_lost: false,
            restart_record_signer: None,
            old_epoch_voter_mask: 0,
            new_epoch_voter_mask: 0,
            has_new_epoch_block: false,
        }]
    }

    fn actions(&self, state: &RestartState, events: &mut Vec<RestartEvent>) {
        events.extend([
            RestartEvent::Decide,
            RestartEvent::Continue,
            RestartEvent::Sign(ModelledRestartSigner::Thief),
        ]);
        if !state.was_site_lost {
            events.push(RestartEvent::Lose);
        }
        if state.was_site_lost && state.old_validators.iter().all(|node| !node.is_up) {
            events.push(RestartEvent::Sign(ModelledRestartSigner::Operators));
        }
        events.extend(
            (0..MEMBERS).flat_map(|node| [RestartEvent::Return(node), RestartEvent::Hear(node)]),
        );
    }

    fn next_state(&self, last: &RestartState, event: RestartEvent) -> Option<RestartState> {
        let mut state = last.clone();
        match event {
            RestartEvent::Lose => {
                state.was_site_lost = true;
                state
                    .old_validators
                    .iter_mut()
                    .for_each(|node| node.is_up = false);
            }
            RestartEvent::Return(node) => state.old_validators[node].is_up = true,
            RestartEvent::Decide => decide(&mut state),
            RestartEvent::Sign(signer) => {
                state.restart_record_signer = state.restart_record_signer.or(Some(signer));
            }
            RestartEvent::Continue => {
                if state.restart_record_signer.is_some() {
                    state.has_new_epoch_block = true;
                    // If old validators may be seated, the first one votes, or a copy of its key
                    // does.
                    state.new_epoch_voter_mask =
                        u8::from(rules::restart_names_old_validators(self.mutant));
                }
            }
            RestartEvent::Hear(node) => {
                let is_approved = self.has_offline_keys
                    && state.restart_record_signer == Some(ModelledRestartSigner::Operators);
                let node = &mut state.old_validators[node];
                if state.restart_record_signer.is_some() && node.is_up {
                    node.has_left_old_chain |= if node.has_blocks_above_base {
                        rules::restart_stops(self.mutant, is_approved)
                    } else {
                        rules::restart_is_followed(self.mutant, is_approved)
                    };
                }
            }
        }

        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NOBODY_LEAVES, |_, state: &RestartState| {
                let is_stolen = state.restart_record_signer == Some(ModelledRestartSigner::Thief);
                !is_stolen
                    || state
                        .old_validators
                        .iter()
                        .all(|node| !node.has_left_old_chain)
            }),
            Property::always(ONE_SIDE, |_, state: &RestartState| {
                state.old_epoch_voter_mask & state.new_epoch_voter_mask == 0
            }),
            Property::sometimes(CONTINUES, |_, state: &RestartState| {
                state.was_site_lost && state.has_new_epoch_block
            }),
        ]
    }
}

/// Lets the old validators decide a block, if enough of them vote.
fn decide(state: &mut RestartState) {
    let is_voting = |node: &OldValidator| node.is_up && !node.has_left_old_chain;
    if state
        .old_validators
        .iter()
        .filter(|node| is_voting(node))
        .count()
        < quorum(MEMBERS)
    {
        return;
    }

    for (index, node) in state.old_validators.iter_mut().enumerate() {
        if is_voting(node) {
            node.has_blocks_above_base = true;
            state.old_epoch_voter_mask |= 1 << index;
        }
    }
}
