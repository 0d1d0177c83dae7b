//! Metrics of the node. Gauges are computed at each scrape, while the node's components update
//! their own counters.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axolotl_chain::ChainMetrics;
use axolotl_common::{
    Height, PublicKey,
    health::{CONDITION_LABELS, CONDITIONS_METRIC, Unready, node::NodeFault},
    registry_api::{HealthCondition, LatencyReport, NodeSelfStatus},
};
use axolotl_consensus::BlockProposalFault;
use axolotl_engine::engine::EngineMetrics;
use axolotl_gateway::EmbeddedMetrics;
use axolotl_metrics::{MetricCatalog, MetricDeclaration, declarations, spans::SpanCollector};
use axolotl_rpc::RpcMetrics;
use axolotl_service::{
    proc_fs, refusals::RefusalRecorder, rpc_access::TokenMetrics, tls::CertificateExpiry,
};
use axolotl_txpool::PoolCounters;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::text::encode,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// The labels `validator` and `fault`. There are at most three faults for each validator that an
/// epoch record may name.
type FaultLabels = [(&'static str, String); 2];
/// A validator of the epoch.
type ValidatorLabel = [(&'static str, String); 1];
type ConditionLabels = [(&'static str, String); CONDITION_LABELS.len()];
type IntegerGauge = Gauge<u64, AtomicU64>;
type SecondsGauge = Gauge<f64, AtomicU64>;

/// How many directory levels are searched when measuring the data directory. The stores need two.
const MAX_DATA_DIR_DEPTH: usize = 4;

/// What a scrape reads from the running node.
#[derive(Clone, Debug)]
pub struct NodeMetricsSample {
    /// The node's own view of itself.
    pub status: NodeSelfStatus,
    /// Highest head that a peer reported.
    pub highest_peer_height: Height,
    /// The accounts that state sync has received; 0 if no state sync is running.
    pub state_sync_accounts_received: u64,
    /// The base fee of the head, in wei.
    pub base_fee_wei: u64,
    /// Rounds that ended without a decision, by proposer.
    pub missed_rounds_by_proposer: BTreeMap<PublicKey, u64>,
    /// Time for which transactions have waited without a block.
    pub transaction_wait_time: Duration,
    /// The progress of state sync, from 0 to 1; 1 if no state sync is running.
    pub state_sync_progress_ratio: f64,
}

/// The node's conditions, in the same metric as the registry's.
#[derive(Debug, Default)]
struct ConditionGauges(Family<ConditionLabels, IntegerGauge>);

impl ConditionGauges {
    fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.gauge(
            CONDITIONS_METRIC,
            &CONDITION_LABELS,
            "Conditions in this node's GET /status, each with the alert that the rules for members raise after its delay",
            self.0.clone(),
        );
    }

    fn set(&self, conditions: &[HealthCondition]) {
        self.0.clear();
        for condition in conditions {
            self.0.get_or_create(&condition.metric_labels()).inc();
        }
    }
}

#[derive(Debug, Default)]
struct NodeGauges {
    conditions: ConditionGauges,
    height: IntegerGauge,
    highest_peer_height: IntegerGauge,
    oldest_block: IntegerGauge,
    state_sync_accounts_received: IntegerGauge,
    base_fee_wei: Gauge<f64, AtomicU64>,
    epoch: IntegerGauge,
    round: IntegerGauge,
    transaction_wait_time: SecondsGauge,
    connected_peers: IntegerGauge,
    reachable_peers: IntegerGauge,
    pool_transactions: IntegerGauge,
    is_validator: IntegerGauge,
    is_voting: IntegerGauge,
    is_syncing: IntegerGauge,
    state_sync_progress_ratio: Gauge<f64, AtomicU64>,
    misbehaving_validators: IntegerGauge,
    damaged_blocks: IntegerGauge,
    proposal_faults: Family<FaultLabels, Counter>,
    missed_rounds: Family<ValidatorLabel, Counter>,
    round_trip_times: Family<ValidatorLabel, SecondsGauge>,
    vote_latencies: Family<ValidatorLabel, SecondsGauge>,
    votes_missing_durations: Family<ValidatorLabel, SecondsGauge>,
    resident_memory_bytes: IntegerGauge,
    data_dir_bytes: IntegerGauge,
    data_disk_free_bytes: IntegerGauge,
}

impl NodeGauges {
    fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        self.conditions.declare(catalog);

        let integer_gauges = [
            ("axolotl_height", "Height of the head", &self.height),
            (
                "axolotl_highest_known_height",
                "Highest head that a peer reported; 0 until one has",
                &self.highest_peer_height,
            ),
            (
                "axolotl_oldest_block",
                "Lowest block from which this node has every block; the one above the genesis when none is missing",
                &self.oldest_block,
            ),
            (
                "axolotl_copied_accounts",
                "Accounts received by state sync; 0 when none is running",
                &self.state_sync_accounts_received,
            ),
            ("axolotl_epoch", "Epoch of the next block", &self.epoch),
            (
                "axolotl_round",
                "Round of the height being decided",
                &self.round,
            ),
            ("axolotl_peers", "Connected peers", &self.connected_peers),
            (
                "axolotl_peers_reachable",
                "Peers that answered a ping within 5 s",
                &self.reachable_peers,
            ),
            (
                "axolotl_pool_transactions",
                "Transactions in the pool",
                &self.pool_transactions,
            ),
            (
                "axolotl_validator",
                "1 if this node is a validator of the epoch and may vote",
                &self.is_validator,
            ),
            (
                "axolotl_voting",
                "1 if this node votes in the epoch",
                &self.is_voting,
            ),
            (
                "axolotl_syncing",
                "1 while this node is syncing blocks",
                &self.is_syncing,
            ),
            (
                "axolotl_misbehaving_validators",
                "Validators that this process saw equivocate",
                &self.misbehaving_validators,
            ),
            (
                "axolotl_damaged_blocks",
                "Damaged stored blocks awaiting repair from a peer",
                &self.damaged_blocks,
            ),
            (
                "axolotl_resident_memory_bytes",
                "Resident memory of the process",
                &self.resident_memory_bytes,
            ),
            (
                "axolotl_data_bytes",
                "Size of the files in the data directory",
                &self.data_dir_bytes,
            ),
            (
                "axolotl_data_free_bytes",
                "Free space of the disk with the data directory",
                &self.data_disk_free_bytes,
            ),
        ];
        for (name, help, gauge) in integer_gauges {
            catalog.gauge(name, &[], help, gauge.clone());
        }

        catalog.gauge(
            "axolotl_base_fee_wei",
            &[],
            "Base fee per gas of the head",
            self.base_fee_wei.clone(),
        );
        catalog.gauge(
            "axolotl_work_waiting_seconds",
            &[],
            "Time that transactions have been waiting without a block; 0 when none are waiting",
            self.transaction_wait_time.clone(),
        );
        catalog.gauge(
            "axolotl_state_copied_ratio",
            &[],
            "Progress of state sync, 0 to 1; 1 when none is running",
            self.state_sync_progress_ratio.clone(),
        );
        catalog.gauge(
            "axolotl_validator_round_trip_seconds",
            &["validator"],
            "Round-trip time to each other validator",
            self.round_trip_times.clone(),
        );
        catalog.gauge(
            "axolotl_validator_vote_latency_seconds",
            &["validator"],
            "Median time between the proposals of the last leader and the prevotes of each other validator, as they arrive here",
            self.vote_latencies.clone(),
        );
        catalog.counter(
            "axolotl_consensus_proposal_faults_total",
            &["validator", "fault"],
            "Proposals that this process could not vote for, by proposer",
            self.proposal_faults.clone(),
        );
        catalog.counter(
            "axolotl_consensus_missed_rounds_total",
            &["validator"],
            "Rounds that this process saw end without a decision, by proposer",
            self.missed_rounds.clone(),
        );
        catalog.gauge(
            "axolotl_consensus_votes_missing_seconds",
            &["validator"],
            "Time since this validator's votes stopped arriving at this node while those of others arrive; 0 while they arrive",
            self.votes_missing_durations.clone(),
        );
    }

    fn set(&self, sample: &NodeMetricsSample) {
        let status = &sample.status;
        self.conditions
            .set(status.conditions.as_deref().unwrap_or_default());
        self.height.set(status.height.0);
        self.highest_peer_height.set(sample.highest_peer_height.0);
        self.oldest_block.set(status.oldest_block.0);
        self.state_sync_accounts_received
            .set(sample.state_sync_accounts_received);
        self.base_fee_wei.set(sample.base_fee_wei as f64);
        self.epoch.set(status.epoch.0);
        self.round.set(status.round.0.into());
        self.transaction_wait_time
            .set(sample.transaction_wait_time.as_secs_f64());
        self.connected_peers.set(status.peer_count as u64);
        self.reachable_peers
            .set(status.reachable_peers.len() as u64);
        self.pool_transactions.set(status.tx_pool_size as u64);
        self.is_validator.set(status.is_validator.into());
        self.is_voting.set(status.is_voting.into());
        self.is_syncing.set(status.syncing.into());
        self.state_sync_progress_ratio
            .set(sample.state_sync_progress_ratio);
        self.misbehaving_validators
            .set(status.equivocators.len() as u64);
        self.damaged_blocks.set(status.damaged_block_count as u64);
        self.set_latencies(&status.validator_latencies);

        // The engine keeps the totals, and forgets former validators. So the counters are replaced
        // instead of incremented.
        self.missed_rounds.clear();
        self.proposal_faults.clear();
        for (validator, count) in &sample.missed_rounds_by_proposer {
            let label = [("validator", validator.to_string())];
            let counter = self.missed_rounds.get_or_create(&label);
            counter.inner().store(*count, Ordering::Relaxed);
        }

        // Clear the old series, so that validators of earlier epochs disappear.
        self.votes_missing_durations.clear();
        for report in &status.received_votes {
            let validator = [("validator", report.validator.to_string())];
            let missing = Duration::from_millis(report.votes_missing_for_ms.unwrap_or(0));
            let gauge = self.votes_missing_durations.get_or_create(&validator);
            gauge.set(missing.as_secs_f64());
        }

        for report in &status.block_proposal_faults {
            let counts = [
                (BlockProposalFault::Invalid, report.invalid_blocks),
                (
                    BlockProposalFault::NotInTime,
                    report.blocks_not_executed_in_time,
                ),
                (BlockProposalFault::Withheld, report.withheld_blocks),
            ];
            for (fault, count) in counts {
                let validator = ("validator", report.validator.to_string());
                let labels = [validator, ("fault", fault.code().to_owned())];
                let counter = self.proposal_faults.get_or_create(&labels);
                counter.inner().store(count, Ordering::Relaxed);
            }
        }
    }

    fn set_latencies(&self, reports: &[LatencyReport]) {
        // Clear the old series, so that validators of earlier epochs disappear.
        self.round_trip_times.clear();
        self.vote_latencies.clear();

        let seconds = |us: u64| Duration::from_micros(us).as_secs_f64();
        for report in reports {
            let label = [("validator", report.validator.to_string())];
            if let Some(us) = report.round_trip_us {
                self.round_trip_times.get_or_create(&label).set(seconds(us));
            }
            if let Some(us) = report.median_prevote_delay_us {
                self.vote_latencies.get_or_create(&label).set(seconds(us));
            }
        }
    }
}

/// Metrics of one node.
pub struct Metrics {
    prometheus_registry: Mutex<Registry>,
    gauges: NodeGauges,
    data_dir: PathBuf,
}

impl Metrics {
    /// Registers the gauges; `registry` holds the metrics of the node's parts already.
    pub fn new(mut registry: Registry, data_dir: PathBuf) -> Arc<Self> {
        let gauges = NodeGauges::default();
        gauges.declare(&mut MetricCatalog::new(&mut registry));
        Arc::new(Self {
            prometheus_registry: Mutex::new(registry),
            gauges,
            data_dir,
        })
    }

    /// Returns the current metrics in the OpenMetrics text format.
    pub fn text(&self, sample: Option<&NodeMetricsSample>) -> String {
        let registry = self.prometheus_registry.lock();
        if let Some(sample) = sample {
            self.gauges.set(sample);
        }

        let resident = proc_fs::resident_bytes(std::process::id());
        self.gauges.resident_memory_bytes.set(resident.unwrap_or(0));
        self.gauges.data_dir_bytes.set(data_bytes(&self.data_dir));
        if let Ok(disk) = rustix::fs::statvfs(&self.data_dir) {
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            self.gauges.data_disk_free_bytes.set(free);
        }

        to_text(&registry)
    }
}

/// Returns the metrics of a node that has not started its parts: only why it is not ready.
pub(crate) fn text_while_starting(why: Option<Unready>) -> String {
    let mut registry = Registry::default();
    let gauges = ConditionGauges::default();
    gauges.declare(&mut MetricCatalog::new(&mut registry));

    let condition = why.map(|why| NodeFault::Unready(why).raise());
    gauges.set(condition.as_slice());
    to_text(&registry)
}

fn to_text(registry: &Registry) -> String {
    let mut text = String::new();
    encode(&mut text, registry).expect("writing to a String does not fail");
    text
}

/// Returns the declarations of all metrics of a node.
pub fn declared() -> Vec<MetricDeclaration> {
    declarations(|catalog| {
        NodeGauges::default().declare(catalog);
        ChainMetrics::default().declare(catalog);
        EngineMetrics::default().declare(catalog);
        PoolCounters::default().declare(catalog);
        axolotl_network::declare_metrics(catalog);
        RpcMetrics::default().declare(catalog);
        SpanCollector::default().declare(catalog);
        CertificateExpiry::default().declare(catalog);
        TokenMetrics::default().declare(catalog);
        RefusalRecorder::default().declare(catalog);
        EmbeddedMetrics::default().declare(catalog);
    })
}

/// Returns the size of the files in a data directory.
pub(crate) fn data_bytes(directory: &Path) -> u64 {
    bytes_below(directory, MAX_DATA_DIR_DEPTH)
}

/// Returns the size of the files in a directory and `depth` levels below it. Files that are
/// deleted during the scan count as empty.
fn bytes_below(directory: &Path, depth: usize) -> u64 {
    let Ok(entries) = fs::read_dir(directory) else {
        return 0;
    };
    let sizes = entries.filter_map(Result::ok).map(|entry| {
        // Links are not followed.
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() && depth > 0 => bytes_below(&entry.path(), depth - 1),
            Ok(metadata) if metadata.is_file() => metadata.len(),
            _ => 0,
        }
    });
    sizes.sum()
}

#[cfg(test)]
mod tests;
