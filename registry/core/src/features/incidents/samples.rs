//! A day of samples of the chain and its nodes, for `GET /samples`.
//!
//! The last hour is kept every 10 s and the last day every 5 minutes. A node takes (360 + 288) rows
//! × 8 values × 2 bytes = 10,368 bytes from its first sample on, and at most [`MAX_SAMPLED_NODES`]
//! are kept: 3 MB. A new node takes the place of the one that departed first. Samples live in
//! memory only, and are numbered by the monotonic clock.

mod series;

use std::collections::BTreeMap;

use axolotl_common::{
    NodeId,
    membership::MAX_MEMBERS,
    registry_api::{
        ChainSeries, Heartbeat, MAX_SPARES, NodeSeries, SampleTimeRange, TimeSeriesResponse,
    },
};

use self::series::{
    COARSE_ROWS, FINE_ROWS, SAMPLE_INTERVAL, SAMPLES_PER_COARSE_ROW, SAMPLES_PER_DAY,
    SampleResolution,
    SampleRollup::{self, Max, Mean, Min},
    SampleSeries,
};
use super::waits::median;
use crate::{
    Now,
    features::scaling::types::MAX_OBSERVERS,
    types::{effect::ClockReadings, text::rfc3339},
};

/// Room for nodes that are joining or have departed, in addition to the largest fleet.
const EXTRA_NODES: usize = 16;
/// Most nodes with samples.
const MAX_SAMPLED_NODES: usize = MAX_MEMBERS + MAX_OBSERVERS + MAX_SPARES as usize + EXTRA_NODES;
/// Most bytes of all samples.
const MAX_BYTES: usize = 3_000_000;
/// Most nodes in one response: more lines cannot be distinguished in a plot, and a response stays
/// below 300 kB.
const MAX_NODES_SHOWN: usize = 10;

/// How each column of a node is downsampled, in the order of [`values_of`].
const NODE_ROLLUPS: [SampleRollup; 8] = [Mean, Max, Min, Max, Mean, Max, Mean, Max];
/// How each column of the chain is downsampled: block rate, transaction rate, voting validators,
/// longest wait, and the base fee in wei and in [`MWEI`].
const CHAIN_ROLLUPS: [SampleRollup; 6] = [Mean, Mean, Min, Max, Max, Max];
/// The base fee is stored in wei and in this unit, because a column in wei saturates at 2,000 gwei.
const MWEI: u64 = 1_000_000;
/// Sizes are stored in KiB.
const KIB: u64 = 1 << 10;
/// Rates are stored per 1,000 s.
const RATE_SCALE: u64 = 1_000;

const _: () =
    assert!(MAX_SAMPLED_NODES * SampleSeries::<8>::BYTES + SampleSeries::<6>::BYTES <= MAX_BYTES);

/// The last heartbeat of a running node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeReading<'a> {
    pub(crate) heartbeat: &'a Heartbeat,
    /// When the heartbeat arrived.
    pub(crate) received_at: Now,
    pub(crate) is_validator: bool,
    pub(crate) is_voting: bool,
}

/// The worst values since the last sample, where they are known.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WorstSinceLastSample {
    /// Longest wait for a block.
    pub(crate) longest_block_wait_ms: Option<u64>,
    /// Fewest validators that voted.
    pub(crate) fewest_voters: Option<usize>,
}

/// The counters of a validator, from which rates follow.
#[derive(Clone, Copy, Debug)]
struct ValidatorCounters {
    received_at: Now,
    incarnation: u64,
    height: u64,
    committed_transactions: u64,
}

impl ValidatorCounters {
    fn of(reading: &NodeReading<'_>) -> Self {
        Self {
            received_at: reading.received_at,
            incarnation: reading.heartbeat.node_start_count,
            height: reading.heartbeat.height.0,
            committed_transactions: reading.heartbeat.commit_stats.committed_transactions,
        }
    }

    /// Returns how fast a counter grew since an earlier heartbeat of the same process.
    fn rate(self, before: Self, counter: fn(Self) -> u64) -> Option<u64> {
        let elapsed_ms = self
            .received_at
            .checked_sub(before.received_at)?
            .as_millis() as u64;
        let increase = counter(self).checked_sub(counter(before))?;
        increase
            .saturating_mul(RATE_SCALE * 1_000)
            .checked_div(elapsed_ms)
            .filter(|_| self.incarnation == before.incarnation)
    }
}

#[derive(Debug)]
struct NodeSamples {
    series: SampleSeries<8>,
    is_validator: bool,
}

/// The samples of the last day.
#[derive(Debug)]
pub(crate) struct SampleHistory {
    chain_series: SampleSeries<6>,
    nodes: BTreeMap<NodeId, NodeSamples>,
    /// Counters of the validators that voted at the last sample.
    last_validator_counters: BTreeMap<NodeId, ValidatorCounters>,
}

impl Default for SampleHistory {
    fn default() -> Self {
        Self {
            chain_series: SampleSeries::new(),
            nodes: BTreeMap::new(),
            last_validator_counters: BTreeMap::new(),
        }
    }
}

/// Returns the number of the sample that is due at a time.
fn sample_at(now: Now) -> u64 {
    now.as_secs() / SAMPLE_INTERVAL.as_secs()
}

/// Returns a node's values in the order of [`NODE_ROLLUPS`].
fn values_of(beat: &Heartbeat) -> [Option<u64>; 8] {
    let resources = beat.resource_usage;
    let finality = resources.and_then(|resources| resources.finality_latency);
    let reads = resources.and_then(|resources| resources.read_load);
    [
        resources.map(|resources| resources.cpu_percent.into()),
        resources.map(|resources| resources.memory_bytes / KIB),
        resources.map(|resources| resources.disk_free_bytes / KIB),
        Some(beat.tx_pool_size.saturating_sub(beat.nonce_gapped_tx_count) as u64),
        finality.map(|finality| finality.p50_ms.into()),
        finality.map(|finality| finality.p99_ms.into()),
        resources.map(|_| reads.map_or(0, |reads| reads.calls_per_second.into())),
        reads.map(|reads| reads.p99_ms.into()),
    ]
}

impl SampleHistory {
    /// Returns whether the next sample is due. None is taken at the start, when no node has
    /// reported yet.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        sample_at(now) > self.chain_series.newest()
    }

    /// Takes a sample of the running nodes.
    pub(crate) fn take(
        &mut self,
        now: Now,
        readings: &[NodeReading<'_>],
        worst: WorstSinceLastSample,
    ) {
        let sample = sample_at(now);
        let voters = readings.iter().filter(|reading| reading.is_voting);
        let base_fee = median(voters.clone().filter_map(|voter| voter.heartbeat.base_fee));
        let counters = voters.map(|voter| {
            (
                voter.heartbeat.node_id.clone(),
                ValidatorCounters::of(voter),
            )
        });
        let before = std::mem::replace(&mut self.last_validator_counters, counters.collect());
        let rate = |counter: fn(ValidatorCounters) -> u64| {
            let counters = self.last_validator_counters.iter();
            median(counters.filter_map(|(node, now)| now.rate(*before.get(node)?, counter)))
        };

        let fewest_voting = self
            .last_validator_counters
            .len()
            .min(worst.fewest_voters.unwrap_or(usize::MAX));
        let chain = [
            rate(|counters| counters.height),
            rate(|counters| counters.committed_transactions),
            Some(fewest_voting as u64),
            worst.longest_block_wait_ms,
            base_fee,
            base_fee.map(|wei| wei / MWEI),
        ];
        self.chain_series.put(sample, chain, CHAIN_ROLLUPS);

        // Forget the nodes that have had no sample for a day.
        self.nodes
            .retain(|_, node| node.series.newest() + SAMPLES_PER_DAY > sample);

        // Known nodes come first, so that a new one never displaces a node that runs.
        let mut readings = readings.to_vec();
        readings.sort_by_key(|reading| {
            let is_new = !self.nodes.contains_key(&reading.heartbeat.node_id);
            (is_new, !reading.is_validator)
        });
        for reading in &readings {
            if let Some(node) = self.slot_for(reading, sample) {
                node.is_validator = reading.is_validator;
                node.series
                    .put(sample, values_of(reading.heartbeat), NODE_ROLLUPS);
            }
        }
    }

    /// Returns the slot for a node's samples. When all slots are taken, evicts the node that
    /// departed first. If no node has departed, only a validator gets a slot, by evicting a node
    /// without a seat.
    fn slot_for(&mut self, reading: &NodeReading<'_>, sample: u64) -> Option<&mut NodeSamples> {
        let label = &reading.heartbeat.node_id;
        if !self.nodes.contains_key(label) && self.nodes.len() >= MAX_SAMPLED_NODES {
            let rank = |node: &NodeSamples| (node.series.newest(), node.is_validator);
            let (dropped, lowest) = self.nodes.iter().min_by_key(|(_, node)| rank(node))?;
            if rank(lowest) >= (sample, reading.is_validator) {
                return None;
            }
            let dropped = dropped.clone();
            self.nodes.remove(&dropped);
        }

        let new = || NodeSamples {
            series: SampleSeries::new(),
            is_validator: false,
        };
        Some(self.nodes.entry(label.clone()).or_insert_with(new))
    }

    /// Returns the labels of the nodes with a sample numbered `since` or later: validators, other
    /// running nodes, then departed ones.
    fn available(&self, since: u64) -> Vec<NodeId> {
        let mut nodes: Vec<_> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.series.newest() >= since)
            .collect();
        nodes.sort_by_key(|(label, node)| {
            let age = self.chain_series.newest() - node.series.newest();
            (age, !node.is_validator, label.number())
        });
        nodes.into_iter().map(|(label, _)| label.clone()).collect()
    }

    /// Returns the series of the chain and of the `wanted` nodes. The default is the first nodes in
    /// the order of [`Self::available`].
    pub(crate) fn shown(
        &self,
        at: ClockReadings,
        range: SampleTimeRange,
        wanted: Option<&[NodeId]>,
    ) -> TimeSeriesResponse {
        let (tier, samples_per_row, row_count) = match range {
            SampleTimeRange::TenMinutes => (SampleResolution::Fine, 1, FINE_ROWS / 6),
            SampleTimeRange::Hour => (SampleResolution::Fine, 1, FINE_ROWS),
            // Less than an hour has been sampled, so the fine rows cover everything.
            _ if self.chain_series.newest() < FINE_ROWS => (SampleResolution::Fine, 1, FINE_ROWS),
            SampleTimeRange::SixHours => (
                SampleResolution::Coarse,
                SAMPLES_PER_COARSE_ROW,
                COARSE_ROWS / 4,
            ),
            SampleTimeRange::Day => (
                SampleResolution::Coarse,
                SAMPLES_PER_COARSE_ROW,
                COARSE_ROWS,
            ),
        };
        let end = self.chain_series.newest() / samples_per_row + 1;
        let rows = end.saturating_sub(row_count)..end;
        let step_s = samples_per_row * SAMPLE_INTERVAL.as_secs();
        let age = at
            .monotonic_now
            .saturating_sub(Now::from_secs(rows.start * step_s));

        let of_chain = |column| {
            rows.clone()
                .map(move |row| self.chain_series.get(tier, row, column))
        };
        let per_second = |rate: Option<u64>| Some(rate? as f64 / RATE_SCALE as f64);
        let base_fee =
            |(wei, mwei): (Option<u64>, Option<u64>)| wei.max(mwei.map(|mwei| mwei * MWEI));
        let of_node = |(id, node): (&NodeId, &NodeSamples)| {
            let values = |column, unit: u64| -> Vec<Option<u64>> {
                let value = |row| Some(node.series.get(tier, row, column)? * unit);
                rows.clone().map(value).collect()
            };
            NodeSeries {
                id: id.clone(),
                cpu_percent: values(0, 1),
                memory_bytes: values(1, KIB),
                disk_free_bytes: values(2, KIB),
                max_pending_transactions: values(3, 1),
                finality_p50_ms: values(4, 1),
                finality_p99_ms: values(5, 1),
                reads_per_second: values(6, 1),
                read_p99_ms: values(7, 1),
            }
        };

        let available = self.available(rows.start * samples_per_row);
        let is_wanted = |label: &&NodeId| wanted.is_none_or(|wanted| wanted.contains(label));
        let chosen = available
            .iter()
            .filter(is_wanted)
            .take(MAX_NODES_SHOWN)
            .filter_map(|label| self.nodes.get_key_value(label));

        TimeSeriesResponse {
            first_sample_time: rfc3339(at.wall_ms.saturating_sub(age.as_millis() as u64)),
            registry_time: rfc3339(at.wall_ms),
            sample_interval_s: step_s,
            chain: ChainSeries {
                blocks_per_second: of_chain(0).map(per_second).collect(),
                transactions_per_second: of_chain(1).map(per_second).collect(),
                min_voting_validators: of_chain(2).collect(),
                longest_wait_for_block_ms: of_chain(3).collect(),
                base_fee_wei: of_chain(4).zip(of_chain(5)).map(base_fee).collect(),
            },
            nodes: chosen.map(of_node).collect(),
            nodes_with_samples: available,
        }
    }
}

#[cfg(test)]
mod tests;
