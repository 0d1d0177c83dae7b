//! The reads of a run: what wallets and explorers ask while others send.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use alloy_primitives::TxKind;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::{
    book::FailureCounts,
    latency::{Latencies, LatencyPercentilesMs},
    load::{OpenLoopSchedule, RunningLoad, StopSignal, error_of, stopped},
    workload::DeployedWorkload,
};

/// Most concurrent reads. At this limit the open loop waits, which shows in the latencies.
const MAX_IN_FLIGHT: usize = 256;

/// The methods that take turns.
const METHODS: [&str; 4] = [
    "eth_getBalance",
    "eth_call",
    "eth_getTransactionReceipt",
    "eth_getBlockByNumber",
];

/// The reads of a run and what became of them.
pub(super) struct BenchReadLoad {
    deployed_workload: DeployedWorkload,
    request_count: AtomicUsize,
    outcomes: Mutex<ReadOutcomes>,
}

#[derive(Default)]
struct ReadOutcomes {
    latencies_by_method: [Latencies; METHODS.len()],
    failures: FailureCounts,
}

/// Reads in the report of a run.
#[derive(Clone, Debug, Serialize)]
pub struct ReadReport {
    /// Reads that were due.
    #[serde(rename = "asked")]
    pub scheduled_read_count: usize,
    /// Latencies of the answers by method, from the moment a read was due, milliseconds.
    pub latency_ms: BTreeMap<&'static str, LatencyPercentilesMs>,
    /// Reads without a result, by reason.
    #[serde(rename = "failed")]
    pub failures_by_reason: BTreeMap<String, usize>,
}

impl BenchReadLoad {
    /// Returns the reads of a run with this workload.
    pub(super) fn new(deployed_workload: DeployedWorkload) -> Self {
        Self {
            deployed_workload,
            request_count: AtomicUsize::new(0),
            outcomes: Mutex::default(),
        }
    }

    /// Returns the parameters of read `number`: about a sender, a transaction or the head.
    fn params(&self, load: &RunningLoad, number: usize) -> Value {
        let senders = &load.plan.senders;
        let sender = senders[number % senders.len()];
        match METHODS[number % METHODS.len()] {
            "eth_getBalance" => json!([sender, "latest"]),
            // Wallets try a transaction before they send it.
            "eth_call" => {
                let action = self.deployed_workload.action(senders, number);
                let to = match action.to {
                    TxKind::Call(to) => Some(to),
                    TxKind::Create => None,
                };
                json!([{ "from": sender, "to": to, "value": action.value_wei, "input": action.input }, "latest"])
            }
            "eth_getTransactionReceipt" => {
                let newest = load.book().newest_final().unwrap_or_default();
                json!([load.plan.transactions[newest].hash])
            }
            _ => json!(["latest", false]),
        }
    }

    /// Sends the next read, and records its latency or its failure.
    pub(super) async fn ask(&self, load: &RunningLoad, due: Instant) {
        let number = self.request_count.fetch_add(1, Ordering::Relaxed);
        let method = number % METHODS.len();
        let request = json!({
            "jsonrpc": "2.0", "id": number, "method": METHODS[method], "params": self.params(load, number),
        });

        // Each round of the methods goes to another node.
        let target = load.target(number / METHODS.len());
        let answer = target.post(request.to_string().into_bytes()).await;
        let error = match answer {
            Ok(answer) => error_of(&answer),
            Err(error) => Some(error),
        };

        let mut outcomes = self.outcomes.lock();
        match error {
            None => outcomes.latencies_by_method[method].record(due.elapsed()),
            Some(error) => outcomes.failures.add(&error),
        }
    }

    /// Sends `count` reads, each when it is due, unless it is stopped first.
    pub(super) async fn open_loop(
        self: Arc<Self>,
        load: Arc<RunningLoad>,
        schedule: OpenLoopSchedule,
        count: usize,
        mut stop: StopSignal,
    ) {
        let semaphore = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        for number in 0..count {
            let due = schedule.due(number);
            tokio::select! {
                () = tokio::time::sleep_until(due.into()) => {}
                () = stopped(&mut stop) => break,
            }

            let permit = Arc::clone(&semaphore).acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let reads = Arc::clone(&self);
            let load = Arc::clone(&load);
            tokio::spawn(async move {
                reads.ask(&load, due).await;
                drop(permit);
            });
        }
    }

    /// Returns what became of the reads; `None` when there were none.
    pub(super) fn report(&self) -> Option<ReadReport> {
        let asked = self.request_count.load(Ordering::Relaxed);
        let outcomes = self.outcomes.lock();
        let latency_ms = METHODS
            .iter()
            .zip(&outcomes.latencies_by_method)
            .filter_map(|(method, latencies)| Some((*method, latencies.percentiles()?)));
        (asked > 0).then(|| ReadReport {
            scheduled_read_count: asked,
            latency_ms: latency_ms.collect(),
            failures_by_reason: outcomes.failures.by_reason(),
        })
    }
}
