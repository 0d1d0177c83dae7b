//! A registry: the real core in a process that may die, over a store that does not.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use axolotl_common::FaultModel;
use axolotl_common::{
    Epoch, Origin,
    genesis::{ConsensusTiming, GenesisTemplate},
    recovery::Ballot,
    registry_api::Heartbeat,
};
use axolotl_registry_core::{
    ClusterRules, ControlStream, CoreSettings, RegistryCore, SentDirectives, Timings,
    features::scaling::types::{LoadTarget, ObserverRules},
    plan::PlanAction,
    stored::{StoreContents, StoredGenesis},
};

use super::{
    ledger::{authority, chain_ref, document, genesis_record},
    machine::{Fleet, zone},
    net::Micros,
    world::budgets::FULL_COPIES,
};

/// Interval at which nodes send heartbeats. Shorter than in production, so that a run is short.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);
/// For how long the data of a replaced validator is kept: less than a run lasts.
const KEEP_REPLACED: Duration = Duration::from_secs(20);
/// Most observers, what one of them is to answer in a second, and how long fewer reads must last before they are removed.
const MAX_OBSERVERS: usize = 3;
const READS_EACH: u32 = 50;
const COOL_DOWN: Duration = Duration::from_secs(5);
/// More nodes than any run has.
const MAX_NODES: usize = 100;

/// Durable state.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) stored: StoreContents,
    /// A copy: it must do nothing until a quorum has met it or an operator lets it take over.
    pub(crate) copied: bool,
    /// Writes so far, as the counter outside the store has them.
    pub(crate) writes: u64,
}

impl Store {
    /// Returns the store of a registry that formed the genesis of `n` nodes.
    pub(crate) fn new(origin: Origin, n: usize) -> Self {
        let mut document = document().value().clone();
        document["number"] = origin.height().0.into();
        let genesis = StoredGenesis {
            document,
            full_document_hash: Some(chain_ref().genesis_hash),
            genesis_epoch_record: genesis_record(origin, n).sign(&chain_ref(), &authority()),
        };
        Self {
            stored: StoreContents {
                genesis: Some(genesis),
                ..StoreContents::default()
            },
            copied: false,
            writes: 0,
        }
    }
}

/// Returns the settings of a registry of `n` validators.
pub(crate) fn settings(n: usize, trust: FaultModel, fleet: Option<Fleet>) -> CoreSettings {
    CoreSettings {
        rules: ClusterRules {
            // Otherwise the strict check would never pass under `crash`, and so never be judged.
            trusts_operator: true,
            max_validators: fleet.map_or(MAX_NODES, |fleet| fleet.max_nodes),
            spare_node_count: fleet.map_or(0, |fleet| fleet.spares),
            timings: Timings {
                heartbeat_interval: HEARTBEAT,
                ..Timings::PRODUCTION
            },
            survivor_fault_model: trust,
            replaced_validator_data_ttl: KEEP_REPLACED,
            full_history_node_count: Some(FULL_COPIES),
            available_zones: (0..fleet.map_or(0, |fleet| fleet.zones))
                .map(zone)
                .collect(),
            observers: ObserverRules {
                min_observers: 0,
                max_observers: MAX_OBSERVERS,
                load_target: Some(LoadTarget::ReadsPerSecond(READS_EACH)),
                scale_down_delay: COOL_DOWN,
            },
            ..ClusterRules::for_validators(n)
        },
        genesis_template: GenesisTemplate::development(&ConsensusTiming::default()),
        authority_signer: authority().into(),
        authority_appointment: None,
    }
}

/// A control stream, and the node at its other end.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) stream: ControlStream,
    pub(crate) sent: SentDirectives,
    /// Start of the node.
    pub(crate) boot: u64,
    /// Arrival time of the last directive: a stream preserves the order.
    pub(crate) last: Micros,
    /// The node's last report, without its height, and its time.
    pub(crate) beat: Option<(Micros, Heartbeat)>,
    /// The epochs whose last certificate the registry has asked for.
    pub(crate) wanted_ends: Vec<Epoch>,
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) core: RegistryCore,
    pub(crate) store: usize,
    pub(crate) life: u64,
    pub(crate) started: Micros,
    pub(crate) links: BTreeMap<usize, Link>,
    /// Start of each running node, by the runtime's last report.
    pub(crate) machine: Option<BTreeMap<usize, u64>>,
    /// Whether there may be something to send on a stream.
    pub(crate) has_news: bool,
    pub(crate) took_over: bool,
    /// The ballot that its next renewal of the lease names.
    pub(crate) names: Option<Ballot>,
    /// When the stranger last reported.
    pub(crate) visited: Option<Micros>,
    /// Remaining actions of the last plan.
    pub(crate) actions: VecDeque<PlanAction>,
    /// Whether the runtime is performing an action.
    pub(crate) is_busy: bool,
    /// When the runtime last listed all instances.
    pub(crate) looked: Option<Micros>,
    /// Starts of the instances that the runtime has reported, and whether each was running.
    pub(crate) reported: BTreeMap<usize, (u64, bool)>,
}
