//! Models one block on nodes that prune to a size budget, while registries with arbitrary stores
//! designate full copies and remove nodes. A *full copy* is a node that has promised to keep every
//! block. A *permit* allows a node to prune.
//!
//! A registry may ask any node for that promise, and send a permit to any node. The registry knows
//! a node only by its last report, which may be arbitrarily old. A permit may be delayed for any
//! time, pruning takes time too, and nodes crash at any point.
//!
//! Not modelled: lost disks, and the node's own check of a permit against its peers, which can only
//! rule out some of these histories.

use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// Pruning and removal leave [`COPIES`] disks with the block.
pub const COPIES_REMAIN: &str = "the block keeps its last copies";
/// A node prunes the block.
pub const PRUNES: &str = "a node prunes";
/// The data of a full copy is removed.
pub const REPLACES: &str = "a full copy is replaced";

/// Full copies that a permit or a removal needs.
pub const COPIES: usize = 2;
const NODES: usize = 3;

/// What a node has on its disk, or has reported of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PruningDiskState {
    /// The node stores the block.
    pub has_block: bool,
    /// The node has promised to be a full copy.
    pub has_promised_full_copy: bool,
}

/// One node, and what the registry knows of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PruningNode {
    /// What is really on the node's disk.
    pub disk: PruningDiskState,
    /// The disk as the node last reported it to the registry.
    pub last_reported_disk: PruningDiskState,
    /// The registry has chosen the node to be a full copy.
    pub is_designated_full_copy: bool,
    /// A permit is on its way to the node.
    pub has_prune_permit_in_flight: bool,
    /// The node has accepted a permit, but has not dropped the block yet.
    pub is_pruning: bool,
    /// The node's data was removed.
    pub is_erased: bool,
}

/// One event at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PruningEvent {
    /// The registry designates the node.
    Designate,
    /// The node promises to be a full copy.
    Promise,
    /// The node fetches the block.
    Backfill,
    /// A heartbeat reports the node's disk to the registry.
    Report,
    /// The registry sends a permit.
    Permit,
    /// The permit arrives.
    Accept,
    /// The block is dropped.
    Drop,
    /// The process ends, and starts again.
    Crash,
    /// The registry removes the node with its data.
    Erase,
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct PruningModel(pub Mutant);

impl Model for PruningModel {
    type State = [PruningNode; NODES];
    type Action = (usize, PruningEvent);

    fn init_states(&self) -> Vec<Self::State> {
        let mut with_block = PruningNode::default();
        with_block.disk.has_block = true;

        // The first node may have joined by state sync.
        vec![
            [with_block; NODES],
            [PruningNode::default(), with_block, with_block],
        ]
    }

    fn actions(&self, nodes: &Self::State, actions: &mut Vec<Self::Action>) {
        use PruningEvent::{
            Accept, Backfill, Crash, Designate, Drop, Erase, Permit, Promise, Report,
        };
        let events = [
            Designate, Promise, Backfill, Report, Permit, Accept, Drop, Crash, Erase,
        ];

        let present = (0..NODES).filter(|index| !nodes[*index].is_erased);
        actions.extend(present.flat_map(|index| events.map(|event| (index, event))));
    }

    fn next_state(&self, last: &Self::State, (index, event): Self::Action) -> Option<Self::State> {
        let mutant = self.0;
        let mut nodes = *last;
        let has_enough_other_copies = |counts_as_copy: fn(Mutant, &PruningNode) -> bool| {
            let others = (0..NODES).filter(|other| *other != index && !last[*other].is_erased);
            others
                .filter(|other| counts_as_copy(mutant, &last[*other]))
                .count()
                >= COPIES
        };

        let node = &mut nodes[index];
        match event {
            PruningEvent::Designate => node.is_designated_full_copy = true,
            PruningEvent::Promise => {
                node.disk.has_promised_full_copy |= node.is_designated_full_copy
                    && rules::may_promise_history(mutant, node.is_pruning);
            }
            PruningEvent::Backfill => node.disk.has_block = true,
            PruningEvent::Report => node.last_reported_disk = node.disk,
            PruningEvent::Permit => {
                node.has_prune_permit_in_flight |= has_enough_other_copies(|mutant, other| {
                    let PruningDiskState {
                        has_block,
                        has_promised_full_copy: has_promised,
                    } = other.last_reported_disk;
                    rules::counts_for_permit(
                        mutant,
                        other.is_designated_full_copy,
                        has_promised,
                        has_block,
                    )
                });
            }
            PruningEvent::Accept if node.has_prune_permit_in_flight => {
                node.has_prune_permit_in_flight = false;
                node.is_pruning |= rules::accepts_permit(mutant, node.disk.has_promised_full_copy);
            }
            PruningEvent::Drop if node.is_pruning => {
                node.is_pruning = false;
                node.disk.has_block = false;
            }
            PruningEvent::Crash => {
                node.is_pruning = false;
                node.disk.has_promised_full_copy &= mutant != Mutant::HistoryPromiseForgotten;
            }
            PruningEvent::Erase => {
                node.is_erased = has_enough_other_copies(|mutant, other| {
                    rules::counts_for_removal(
                        mutant,
                        other.last_reported_disk.has_promised_full_copy,
                        other.last_reported_disk.has_block,
                    )
                });
            }
            PruningEvent::Accept | PruningEvent::Drop => {}
        }

        (nodes != *last).then_some(nodes)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(COPIES_REMAIN, |_, nodes| {
                nodes
                    .iter()
                    .filter(|node| node.disk.has_block && !node.is_erased)
                    .count()
                    >= COPIES
            }),
            Property::<Self>::sometimes(PRUNES, |_, nodes| {
                nodes[1..].iter().any(|node| !node.disk.has_block)
            }),
            Property::<Self>::sometimes(REPLACES, |_, nodes| {
                nodes
                    .iter()
                    .any(|node| node.is_erased && node.disk.has_promised_full_copy)
            }),
        ]
    }
}
