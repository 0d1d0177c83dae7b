//! The runtime of a registry that starts the nodes itself: instances, and reports of their changes.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{Epoch, Zone, recovery::Ballot};
use axolotl_registry_core::instance::{CrashCause, InstanceExit, InstanceOrigin};

use super::{net::Micros, outages::Outage};

/// Setup of a registry that starts and stops nodes, with the faults of these nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fleet {
    /// Most nodes (`MAX_NODES`).
    pub(crate) max_nodes: usize,
    /// Origin of the nodes of the genesis.
    pub(crate) origin: InstanceOrigin,
    /// Whether each replaced validator must have a reason: see `World::check_replaced`.
    pub(crate) is_watched: bool,
    /// Zones in which the runtime can start nodes; 0: it knows none.
    pub(crate) zones: usize,
    /// Spares (`SPARE_NODES`).
    pub(crate) spares: usize,
}

/// Faults of instances and of the runtime. A place counts instances, modulo their number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FleetFault {
    /// Power is lost; the registry must restart the node.
    Exit(usize),
    /// A person stops the node.
    Stop(usize),
    /// A person starts a stopped node.
    Start(usize),
    /// A person removes the instance; its data is kept.
    Remove(usize),
    /// The node is frozen: it neither sends nor receives.
    Freeze(usize),
    /// The node continues.
    Thaw(usize),
    /// All nodes of a zone are frozen, and nothing can be started there.
    LoseZone(usize),
    /// The lost zone is back.
    ReturnZone,
    /// An operator reserves a zone, and switches it off once the registry allows that.
    BeginMaintenance(usize),
    /// The operator switches that zone on, and ends its maintenance.
    EndMaintenance { after_recovery: bool },
    /// The runtime stops answering, or answers again.
    Runtime { answers: bool },
    /// Changes are reported with at most this delay; some are never reported.
    Late(Micros),
    /// The runtime takes a node that runs for ended, and does not start it: its volume may be in use.
    Mistake(usize),
    /// The registry in the first slot cannot reach the runtime any more, and its volume goes on in another place without it. What
    /// it sends arrives with this delay.
    Unplug { late: Micros },
    /// An operator sets the desired number of validators.
    Scale(usize),
    /// An operator removes a node; its data is deleted, or kept.
    Leave { place: usize, delete: bool },
    /// Every node is above its size budget from now on.
    Budgets,
    /// Every node but this one has `HISTORY_BLOCKS` from now on, and prunes.
    Prune { full: usize },
    /// Clients read this often in a second from now on.
    Reads(u32),
    /// An operator upgrades all nodes; a broken release ends at once.
    Upgrade { is_broken: bool },
    /// Something happens to the machine as a whole, or to the registry's store.
    Outage(Outage),
}

/// Name of a release that ends at once.
pub(crate) const BROKEN: &str = "broken";

/// An instance of a node.
#[derive(Clone, Debug)]
pub(crate) struct Hosted {
    pub(crate) origin: InstanceOrigin,
    pub(crate) generation: u64,
    /// How the instance ended, if it does not run.
    pub(crate) exit: InstanceExit,
    /// A person stopped the instance, and may start it again.
    pub(crate) stopped_by_hand: bool,
    /// When a person last started the instance.
    pub(crate) started_by_hand: Option<Micros>,
}

impl Hosted {
    pub(crate) fn new(origin: InstanceOrigin, generation: u64) -> Self {
        Self {
            origin,
            generation,
            exit: power_is_lost(),
            stopped_by_hand: false,
            started_by_hand: None,
        }
    }
}

/// Returns the name of a zone.
pub(crate) fn zone(number: usize) -> Zone {
    format!("z{number}").parse().unwrap()
}

pub(crate) fn power_is_lost() -> InstanceExit {
    InstanceExit::Crash(CrashCause::ExitStatusUnknown)
}

/// All instances, by the number of their node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Machine {
    pub(crate) hosted: BTreeMap<usize, Hosted>,
    /// Nodes whose kept data a reader offers.
    pub(crate) readers: BTreeSet<usize>,
    /// Zones of nodes, where there are zones, and the one that has no power.
    pub(crate) zones: BTreeMap<usize, Zone>,
    pub(crate) dark: Option<Zone>,
    /// The zone that an operator waits to switch off, and the epoch in which that happened.
    pub(crate) reserved: Option<usize>,
    pub(crate) switched_off_in: Option<Epoch>,
    /// Since when nodes are frozen.
    pub(crate) frozen: BTreeMap<usize, Micros>,
    /// Nodes that were ever created, and those that the registry removed completely.
    pub(crate) made: BTreeSet<usize>,
    pub(crate) removed: BTreeSet<usize>,
    /// Reads of clients in a second, and the nodes that the registry started as observers.
    pub(crate) reads: u32,
    pub(crate) observers: BTreeSet<usize>,
    /// See [`FleetFault::Budgets`].
    pub(crate) has_budgets: bool,
    /// See [`FleetFault::Prune`].
    pub(crate) full_node: Option<usize>,
    /// Whether an operator has asked to remove that node, which gives up its blocks.
    pub(crate) is_floor_raised: bool,
    /// The runtime does not answer.
    pub(crate) is_away: bool,
    pub(crate) late: Micros,
    /// Nodes that the runtime takes for ended.
    pub(crate) mistaken: BTreeSet<usize>,
    /// Whether the runtime does not answer the registry in the first slot.
    pub(crate) is_unplugged: bool,
    /// The registry's process that has the lease, and when it was renewed.
    pub(crate) lease: Option<(u64, Micros)>,
    /// The ballot that the lease names.
    pub(crate) named: Option<Ballot>,
    /// When a living validator was last replaced because its votes were lost, and by which node.
    pub(crate) swapped: Option<(Micros, usize)>,
    /// Nodes that were added.
    pub(crate) added: usize,
    /// Number of reasons to add a node: failures, departures, spares, and additional desired validators.
    pub(crate) reasons: usize,
    /// See [`Outage::Unattended`].
    pub(crate) is_unattended: bool,
    /// Whether the runtime refuses to start nodes.
    pub(crate) is_refusing: bool,
    /// Removed nodes whose data is still there, and nodes whose key was destroyed.
    pub(crate) retained: BTreeSet<usize>,
    pub(crate) keyless: BTreeSet<usize>,
    /// Running nodes whose data directory vanished, and whether the registry hears of that.
    pub(crate) vanished: BTreeMap<usize, bool>,
    /// Whether the store was restored, and has not taken over since.
    pub(crate) awaits_take_over: bool,
}

impl Machine {
    /// Lifts all faults.
    pub(crate) fn mend(&mut self) {
        self.is_away = false;
        self.is_unplugged = false;
        self.is_refusing = false;
        self.late = 0;
        self.mistaken.clear();
        self.frozen.clear();
    }
}
