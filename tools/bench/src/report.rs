//! The report of a run.

use std::{collections::BTreeMap, fmt::Write as _};

use axolotl_client::table;
use serde::Serialize;

use super::{
    latency::{Latencies, LatencyPercentilesMs},
    limit::SignatureLimit,
    plot::{Chart, ChartLine},
    processes::ProcessResourceUsage,
    reads::ReadReport,
    subscribers::SubscriberReport,
    watch::UnfinishedTransactions,
    workload::Workload,
};

/// How transactions are submitted.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SubmissionPace {
    /// An open loop: this many transactions and reads per second, however slow the answers are.
    Rate(f64),
    /// A closed loop: this many transactions in flight, with the next sent when one is final.
    InFlight(usize),
}

impl std::fmt::Display for SubmissionPace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Rate(rate) => write!(f, "{rate:.0} per second"),
            Self::InFlight(count) => write!(f, "{count} in flight"),
        }
    }
}

/// The report of a run.
#[derive(Clone, Debug, Serialize)]
pub struct BenchRunReport {
    /// Version of this program.
    pub version: &'static str,
    /// Chain measured.
    pub chain_id: u64,
    /// Nodes that transactions were submitted to.
    pub rpc_urls: Vec<String>,
    /// What the transactions did.
    pub workload: Workload,
    /// How the transactions were submitted.
    pub pace: SubmissionPace,
    /// For how long transactions were submitted, seconds.
    pub duration_s: f64,
    /// Whether the run was ended early.
    pub interrupted: bool,
    /// Accounts that sent.
    pub senders: usize,
    /// Requests to accept a transaction; a refused transaction is offered again.
    #[serde(rename = "offered")]
    pub offered_count: usize,
    /// Transactions accepted by a node.
    pub accepted: usize,
    /// Accepted transactions that became final.
    pub finalised: usize,
    /// What became of the accepted transactions that did not become final.
    pub unfinished: UnfinishedTransactions,
    /// Transactions offered per second.
    pub offered_per_s: f64,
    /// Goodput: transactions that became final per second, while transactions were submitted.
    pub finalised_per_s: f64,
    /// Goodput in millions of gas per second.
    pub mgas_per_s: f64,
    /// The rate at which this machine can check signatures.
    pub signature_limit: SignatureLimit,
    /// Goodput divided by the signature limit.
    #[serde(rename = "of_signature_limit")]
    pub share_of_signature_limit: f64,
    /// From the moment a transaction was due until a node had accepted it, milliseconds.
    #[serde(rename = "accepted_ms")]
    pub acceptance_latency_ms: Option<LatencyPercentilesMs>,
    /// From the moment a transaction was due until its block was seen, milliseconds.
    #[serde(rename = "final_ms")]
    pub finality_latency_ms: Option<LatencyPercentilesMs>,
    /// From the moment a request was due until its block, its refusal or its timeout, milliseconds.
    #[serde(rename = "outcome_ms")]
    pub any_outcome_latency_ms: Option<LatencyPercentilesMs>,
    /// Reads that were mixed in.
    pub reads: Option<ReadReport>,
    /// WebSocket clients that were connected meanwhile.
    pub subscribers: Option<SubscriberReport>,
    /// Blocks made meanwhile.
    pub blocks: usize,
    /// Most transactions of the run in one block.
    pub transactions_in_block_max: usize,
    /// The most that the bench itself fell behind its schedule. A large value means that the
    /// machine or the bench was the bottleneck.
    #[serde(rename = "late_ms_max")]
    pub max_schedule_lag_ms: f64,
    /// Receipts fetched and checked.
    pub receipts_checked: usize,
    /// Checked receipts that were missing or showed a failed transaction.
    #[serde(rename = "receipts_bad")]
    pub receipts_missing_or_failed: usize,
    /// Requests that were refused, by reason.
    pub refusals: BTreeMap<String, usize>,
    /// CPU and memory use of the bench, and of the registry, nodes and gateway that run on this
    /// machine.
    pub processes: Vec<ProcessResourceUsage>,
    /// The latencies until acceptance and until finality, in that order. Used for the plot, and
    /// for the share of transactions that were final in time.
    #[serde(skip)]
    pub(super) acceptance_and_finality_latencies: [Latencies; 2],
}

/// Returns a table row of percentiles, or `None` if nothing was measured.
fn percentiles(name: &str, measured: Option<LatencyPercentilesMs>) -> Option<[table::Cell; 6]> {
    let LatencyPercentilesMs {
        p50,
        p90,
        p99,
        p999,
        max,
    } = measured?;
    let cell = |ms: f64| table::plain(format!("{ms:.1}"));
    let name = table::plain(name);
    Some([name, cell(p50), cell(p90), cell(p99), cell(p999), cell(max)])
}

impl BenchRunReport {
    /// Returns whether every accepted transaction is final, every checked receipt is good, and no
    /// subscriber missed anything. After an interrupted run, transactions may still be pending.
    pub fn is_clean(&self) -> bool {
        let allowed_unfinished = if self.interrupted {
            self.unfinished.pending
        } else {
            0
        };
        self.unfinished.count() == allowed_unfinished
            && self.receipts_missing_or_failed == 0
            && self
                .subscribers
                .as_ref()
                .is_none_or(SubscriberReport::is_clean)
    }

    /// Returns the share of offered transactions, from 0 to 1, that were final within `limit_ms` of
    /// being due.
    pub(super) fn in_time(&self, limit_ms: f64) -> f64 {
        let [_, finality_latencies] = &self.acceptance_and_finality_latencies;
        finality_latencies.count_within(limit_ms) as f64 / self.offered_count.max(1) as f64
    }

    /// Returns the latency over the percentile, as a chart.
    pub(super) fn chart(&self) -> Chart {
        let names = ["accepted", "final"];
        let lines = names.iter().zip(&self.acceptance_and_finality_latencies);
        let ticks = ["0", "90", "99", "99.9", "99.99", "99.999"];
        let max_nines = self.acceptance_and_finality_latencies[1]
            .curve()
            .last()
            .map_or(1.0, |(x, _)| x.ceil());
        Chart {
            title: format!(
                "Latency at {:.0} transactions per second ({})",
                self.finalised_per_s, self.workload
            ),
            x_label: "percentile".to_owned(),
            x_ticks: (0..=max_nines as usize)
                .zip(ticks)
                .map(|(nines, label)| (nines as f64, label.to_owned()))
                .collect(),
            y_label: "ms".to_owned(),
            lines: lines
                .map(|(name, latencies)| ChartLine {
                    name: (*name).to_owned(),
                    points: latencies.curve(),
                })
                .collect(),
        }
    }

    /// Returns the report as text for people.
    pub fn text(&self) -> String {
        let mut facts = vec![
            (
                "Load",
                format!(
                    "{}, {} for {:.1} s, {} senders, {} nodes of chain {}",
                    self.workload,
                    self.pace,
                    self.duration_s,
                    self.senders,
                    self.rpc_urls.len(),
                    self.chain_id
                ),
            ),
            (
                "Offered",
                format!(
                    "{} ({:.1} per second)",
                    self.offered_count, self.offered_per_s
                ),
            ),
            ("Accepted", self.accepted.to_string()),
            (
                "Final",
                format!(
                    "{} ({:.1} finalised per second while they were offered, {:.1} Mgas/s)",
                    self.finalised, self.finalised_per_s, self.mgas_per_s
                ),
            ),
            ("Signature limit", self.limit_text()),
            (
                "Blocks",
                format!(
                    "{} (at most {} transactions in one)",
                    self.blocks, self.transactions_in_block_max
                ),
            ),
            (
                "Receipts",
                format!(
                    "{} checked, {} missing or failed",
                    self.receipts_checked, self.receipts_missing_or_failed
                ),
            ),
        ];

        if let Some(reads) = &self.reads {
            let failed: usize = reads.failures_by_reason.values().sum();
            let rate = reads.scheduled_read_count as f64 / self.duration_s.max(f64::MIN_POSITIVE);
            let text = format!(
                "{} ({rate:.1} per second), {failed} failed",
                reads.scheduled_read_count
            );
            facts.push(("Reads", text));
        }
        if let Some(subscribers) = &self.subscribers {
            facts.push(("Subscribers", subscribers.text()));
        }
        if self.max_schedule_lag_ms >= 100.0 {
            let late = self.max_schedule_lag_ms;
            facts.push((
                "Note",
                format!(
                    "the bench itself was up to {late:.0} ms late; this machine is at its limit"
                ),
            ));
        }
        if self.interrupted {
            facts.push(("Note", "the run was interrupted".to_owned()));
        }

        let mut text = table::key_value_lines(&facts);
        self.write_tables(&mut text);
        self.write_failures(&mut text);
        text
    }

    fn limit_text(&self) -> String {
        let SignatureLimit {
            recoveries_per_s,
            nodes_sharing_cores: nodes,
            transactions_per_s_per_node: transactions_per_s,
        } = self.signature_limit;
        let ratio = self.share_of_signature_limit;
        format!(
            "{transactions_per_s:.0} transactions per second ({recoveries_per_s:.0} checks, {nodes} on this machine); reached {ratio:.2} of it"
        )
    }

    fn write_tables(&self, text: &mut String) {
        let mut rows = Vec::new();
        rows.extend(percentiles("accepted", self.acceptance_latency_ms));
        rows.extend(percentiles("final", self.finality_latency_ms));
        if !self.refusals.is_empty() {
            rows.extend(percentiles("final or refused", self.any_outcome_latency_ms));
        }
        for (method, latencies) in self.reads.iter().flat_map(|reads| &reads.latency_ms) {
            rows.extend(percentiles(method, Some(*latencies)));
        }
        let delay = self
            .subscribers
            .as_ref()
            .and_then(|subscribers| subscribers.notification_delay_ms);
        rows.extend(percentiles("block to frame", delay));
        if !rows.is_empty() {
            let headings = ["LATENCY, MS", "P50", "P90", "P99", "P99.9", "MAX"];
            let _ = write!(text, "\n{}", table::render(headings, &rows, false));
        }

        let process_row = |process: &ProcessResourceUsage| {
            let cpu_us = process.cpu_us_per_transaction;
            [
                table::plain(&process.name),
                table::plain(format!("{:.1} %", process.cpu_percent)),
                table::plain(cpu_us.map_or("-".to_owned(), |us| format!("{us:.0} us"))),
                table::plain(format!("{:.1} MB", process.rss_mb_max)),
                table::plain(process.pid.to_string()),
            ]
        };
        let rows: Vec<_> = self.processes.iter().map(process_row).collect();
        let headings = ["PROCESS", "CPU", "PER TRANSACTION", "MEMORY", "PID"];
        let _ = write!(text, "\n{}", table::render(headings, &rows, false));
    }

    fn write_failures(&self, text: &mut String) {
        let refusals = self.refusals.iter().map(|failure| ("refused", failure));
        let failed_reads = self
            .reads
            .iter()
            .flat_map(|reads| &reads.failures_by_reason)
            .map(|failure| ("failed read", failure));
        let cut_subscribers = self
            .subscribers
            .iter()
            .flat_map(|subscribers| &subscribers.disconnects_by_reason)
            .map(|failure| ("CUT SUBSCRIBER", failure));
        for (what, (why, count)) in refusals.chain(failed_reads).chain(cut_subscribers) {
            let _ = writeln!(text, "{what}: {count} x {why}");
        }

        let UnfinishedTransactions {
            pending,
            dropped_by_reason: dropped,
            on_unresponsive_nodes: unknown,
        } = &self.unfinished;
        for (why, count) in dropped {
            let _ = writeln!(text, "NOT FINAL: {count} accepted and dropped: {why}");
        }
        for (count, what) in [
            (pending, "in the pools"),
            (unknown, "of nodes that do not respond"),
        ] {
            if *count > 0 {
                let _ = writeln!(
                    text,
                    "NOT FINAL: {count} accepted, {what}; see `axolotl status`"
                );
            }
        }
    }
}
