//! How long transactions waited for a block, as validators report it in their heartbeats.
//!
//! Each heartbeat covers the time since the previous one. A validator is a *witness* for a period
//! only if none of its heartbeats since before that period is missing, so a gap is never mistaken
//! for a time without waits.

use std::collections::{BTreeMap, VecDeque};

use axolotl_common::{NodeId, registry_api::Heartbeat};

/// How long reports are kept. A silent validator is detected 15 s after the stall that it caused.
pub(crate) const REPORT_TTL_MS: u64 = 60_000;
/// Reports that arrive within this time share one entry.
const MERGE_WINDOW_MS: u64 = 1_000;
/// Most entries of one validator, even if the clock is set back.
const MAX_ENTRIES: usize = (REPORT_TTL_MS / MERGE_WINDOW_MS) as usize + 1;

/// The longest wait of a period, milliseconds; `None` if no transaction was pending.
pub(crate) type Wait = Option<u32>;

/// Returns the lower median. One validator that lags, or lies, cannot raise it.
pub(crate) fn median<T: Ord>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable();
    let middle = values.len().checked_sub(1)? / 2;
    Some(values.swap_remove(middle))
}

/// Consecutive heartbeats of one validator. Times are wall-clock milliseconds.
#[derive(Debug)]
pub(crate) struct HeartbeatRun {
    /// Arrival of the first heartbeat.
    pub(crate) first_arrival_ms: u64,
    /// Arrival of the last heartbeat.
    pub(crate) last_arrival_ms: u64,
    /// Incarnation and sequence number of the last heartbeat.
    last_incarnation_and_sequence: (u64, u64),
    wait_entries: VecDeque<WaitEntry>,
}

/// The longest wait in the reports that arrived from `first_ms` to `last_arrival_ms`.
#[derive(Debug)]
struct WaitEntry {
    first_arrival_ms: u64,
    last_arrival_ms: u64,
    longest_wait: Wait,
}

impl HeartbeatRun {
    /// Returns the longest wait in the reports that arrived after `since_ms`; `None` if there is no
    /// such report.
    pub(crate) fn longest_after(&self, since_ms: u64) -> Option<Wait> {
        let newer = self
            .wait_entries
            .iter()
            .filter(|entry| entry.last_arrival_ms > since_ms);
        newer.map(|entry| entry.longest_wait).max()
    }
}

/// The recent reports of the validators.
#[derive(Debug, Default)]
pub(crate) struct RecentBlockWaits {
    runs_by_validator: BTreeMap<NodeId, HeartbeatRun>,
}

impl RecentBlockWaits {
    /// Returns the current run of each validator that reports.
    pub(crate) fn runs(&self) -> &BTreeMap<NodeId, HeartbeatRun> {
        &self.runs_by_validator
    }

    /// Records a validator's heartbeat, and forgets validators that no longer report.
    pub(crate) fn record(&mut self, wall_ms: u64, beat: &Heartbeat) {
        let is_recent = |at: u64| wall_ms.abs_diff(at) <= REPORT_TTL_MS;
        self.runs_by_validator
            .retain(|_, run| is_recent(run.last_arrival_ms));

        let previous_run = self.runs_by_validator.remove(&beat.node_id);
        let report = beat.commit_stats;

        // A missed heartbeat or a restart of the validator starts a new run.
        let previous_position = (
            beat.node_start_count,
            beat.sequence_number.saturating_sub(1),
        );
        let (first_ms, mut entries) = match previous_run {
            Some(run) if run.last_incarnation_and_sequence == previous_position => {
                (run.first_arrival_ms, run.wait_entries)
            }
            _ => (wall_ms, VecDeque::new()),
        };

        entries.retain(|entry| is_recent(entry.last_arrival_ms));
        match entries.back_mut() {
            Some(entry) if wall_ms.abs_diff(entry.first_arrival_ms) < MERGE_WINDOW_MS => {
                entry.last_arrival_ms = wall_ms;
                entry.longest_wait = entry.longest_wait.max(report.longest_wait_for_block_ms);
            }
            _ => entries.push_back(WaitEntry {
                first_arrival_ms: wall_ms,
                last_arrival_ms: wall_ms,
                longest_wait: report.longest_wait_for_block_ms,
            }),
        }
        if entries.len() > MAX_ENTRIES {
            entries.pop_front();
        }

        let run = HeartbeatRun {
            first_arrival_ms: first_ms,
            last_arrival_ms: wall_ms,
            last_incarnation_and_sequence: (beat.node_start_count, beat.sequence_number),
            wait_entries: entries,
        };
        self.runs_by_validator.insert(beat.node_id.clone(), run);
    }
}

/// Measures the longest wait since a given moment, over a period of any length.
#[derive(Debug)]
pub(crate) struct LongestWaitMeter {
    measuring_since_ms: u64,
    longest_by_witness: BTreeMap<NodeId, Wait>,
}

impl LongestWaitMeter {
    /// Starts at a moment that lies at most [`REPORT_TTL_MS`] in the past.
    pub(crate) fn new(since_ms: u64, waits: &RecentBlockWaits) -> Self {
        let mut meter = Self {
            measuring_since_ms: since_ms,
            longest_by_witness: BTreeMap::new(),
        };
        waits
            .runs_by_validator
            .keys()
            .for_each(|node| meter.update(waits, node));
        meter
    }

    /// Takes in the newest report of a validator.
    pub(crate) fn update(&mut self, waits: &RecentBlockWaits, node: &NodeId) {
        let run = waits.runs_by_validator.get(node);
        match run.filter(|run| run.first_arrival_ms <= self.measuring_since_ms) {
            Some(run) => {
                let longest = self.longest_by_witness.entry(node.clone()).or_default();
                *longest = (*longest).max(run.longest_after(self.measuring_since_ms).flatten());
            }
            // The validator's reports do not cover the whole period, so it is not a witness.
            None => {
                self.longest_by_witness.remove(node);
            }
        }
    }

    /// Returns each witness's longest wait, and the time up to which it has reported.
    pub(crate) fn witnesses<'a>(
        &'a self,
        waits: &'a RecentBlockWaits,
        excluded: &'a [NodeId],
    ) -> impl Iterator<Item = (Wait, u64)> + 'a {
        self.longest_by_witness
            .iter()
            .filter(|(node, _)| !excluded.contains(node))
            .filter_map(|(node, wait)| {
                Some((*wait, waits.runs_by_validator.get(node)?.last_arrival_ms))
            })
    }
}
