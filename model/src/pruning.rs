//! One block on nodes that prune to a size budget, while registries with any store designate full copies and remove nodes.
//!
//! A registry may ask any node for its promise, and send a permit to any node. It knows each node only by a report, however old,
//! and a permit may wait for any time. Pruning takes time too. Nodes crash anywhere.
//!
//! Not modelled: lost disks, and the node's own check of a permit against its peers, which only narrows what happens here.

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
pub struct Disk {
    /// The block.
    pub holds: bool,
    /// The promise to keep it.
    pub promised: bool,
}

/// One node, and what the registry knows of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Holder {
    /// Its disk.
    pub disk: Disk,
    /// Its last report.
    pub reported: Disk,
    /// Whether the registry has designated it.
    pub designated: bool,
    /// Whether a permit is on its way to it.
    pub permitted: bool,
    /// Whether it has accepted a permit, and not yet dropped the block.
    pub pruning: bool,
    /// Whether its data was removed.
    pub erased: bool,
}

/// One event at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The registry designates the node.
    Designate,
    /// The node promises.
    Promise,
    /// The node fetches the block.
    Backfill,
    /// A heartbeat arrives.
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
pub struct Pruning(pub Mutant);

impl Model for Pruning {
    type State = [Holder; NODES];
    type Action = (usize, Event);

    fn init_states(&self) -> Vec<Self::State> {
        let mut holder = Holder::default();
        holder.disk.holds = true;
        // The first node may have joined by state sync.
        vec![[holder; NODES], [Holder::default(), holder, holder]]
    }

    fn actions(&self, nodes: &Self::State, actions: &mut Vec<Self::Action>) {
        use Event::{Accept, Backfill, Crash, Designate, Drop, Erase, Permit, Promise, Report};
        let events = [
            Designate, Promise, Backfill, Report, Permit, Accept, Drop, Crash, Erase,
        ];
        let present = (0..NODES).filter(|place| !nodes[*place].erased);
        actions.extend(present.flat_map(|place| events.map(|event| (place, event))));
    }

    fn next_state(&self, last: &Self::State, (place, event): Self::Action) -> Option<Self::State> {
        let (mutant, mut nodes) = (self.0, *last);
        let enough = |counts: fn(Mutant, &Holder) -> bool| {
            let others = (0..NODES).filter(|other| *other != place && !last[*other].erased);
            others.filter(|other| counts(mutant, &last[*other])).count() >= COPIES
        };
        let node = &mut nodes[place];
        match event {
            Event::Designate => node.designated = true,
            Event::Promise => {
                node.disk.promised |=
                    node.designated && rules::may_promise_history(mutant, node.pruning);
            }
            Event::Backfill => node.disk.holds = true,
            Event::Report => node.reported = node.disk,
            Event::Permit => {
                node.permitted |= enough(|mutant, other| {
                    let Disk { holds, promised } = other.reported;
                    rules::counts_for_permit(mutant, other.designated, promised, holds)
                });
            }
            Event::Accept if node.permitted => {
                node.permitted = false;
                node.pruning |= rules::accepts_permit(mutant, node.disk.promised);
            }
            Event::Drop if node.pruning => (node.pruning, node.disk.holds) = (false, false),
            Event::Crash => {
                node.pruning = false;
                node.disk.promised &= mutant != Mutant::HistoryPromiseForgotten;
            }
            Event::Erase => {
                node.erased = enough(|mutant, other| {
                    rules::counts_for_removal(mutant, other.reported.promised, other.reported.holds)
                });
            }
            Event::Accept | Event::Drop => {}
        }
        (nodes != *last).then_some(nodes)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(COPIES_REMAIN, |_, nodes| {
                nodes
                    .iter()
                    .filter(|node| node.disk.holds && !node.erased)
                    .count()
                    >= COPIES
            }),
            Property::<Self>::sometimes(PRUNES, |_, nodes| {
                nodes[1..].iter().any(|node| !node.disk.holds)
            }),
            Property::<Self>::sometimes(REPLACES, |_, nodes| {
                nodes.iter().any(|node| node.erased && node.disk.promised)
            }),
        ]
    }
}
