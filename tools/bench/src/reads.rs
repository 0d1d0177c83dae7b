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
    book::Failures,
    latency::{Latencies, Percentiles},
    load::{Load, Schedule, Stop, error_of, stopped},
    workload::Scene,
};

/// Most reads under way. At this limit the open loop waits, which shows in the latencies.
const MAX_IN_FLIGHT: usize = 256;

/// The methods that take turns.
const METHODS: [&str; 4] = [
    "eth_getBalance",
    "eth_call",
    "eth_getTransactionReceipt",
    "eth_getBlockByNumber",
];

/// The reads of a run and what became of them.
pub(super) struct Reads {
    scene: Scene,
    asked: AtomicUsize,
    answers: Mutex<Answers>,
}

#[derive(Default)]
struct Answers {
    latencies: [Latencies; METHODS.len()],
    failures: Failures,
}

/// Reads in the report of a run.
#[derive(Clone, Debug, Serialize)]
pub struct ReadReport {
    /// Reads that were due.
    pub asked: usize,
    /// Latencies of the answers by method, from the moment a read was due, milliseconds.
    pub latency_ms: BTreeMap<&'static str, Percentiles>,
    /// Reads without a result, by reason.
    pub failed: BTreeMap<String, usize>,
}

impl Reads {
    /// Returns the reads of a run with this workload.
    pub(super) fn new(scene: Scene) -> Self {
        Self {
            scene,
            asked: AtomicUsize::new(0),
            answers: Mutex::default(),
        }
    }

    /// Returns the parameters of read `number`: about a sender, a transaction of it, or the head.
    fn params(&self, load: &Load, number: usize) -> Value {
        let senders = &load.plan.senders;
        let sender = senders[number % senders.len()];
        match METHODS[number % METHODS.len()] {
            "eth_getBalance" => json!([sender, "latest"]),
            // Wallets try a transaction before they send it.
            "eth_call" => {
                let action = self.scene.action(senders, number);
                let to = match action.to {
                    TxKind::Call(to) => Some(to),
                    TxKind::Create => None,
                };
                json!([{ "from": sender, "to": to, "value": action.value, "input": action.input }, "latest"])
            }
            "eth_getTransactionReceipt" => {
                let newest = load.book().newest_final().unwrap_or_default();
                json!([load.plan.transactions[newest].hash])
            }
            _ => json!(["latest", false]),
        }
    }

    /// Asks the next node the next question, and records when the answer came.
    pub(super) async fn ask(&self, load: &Load, due: Instant) {
        let number = self.asked.fetch_add(1, Ordering::Relaxed);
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
        let mut answers = self.answers.lock();
        match error {
            None => answers.latencies[method].record(due.elapsed()),
            Some(error) => answers.failures.add(&error),
        }
    }

    /// Asks `count` questions, each when it is due, until the load is to end.
    pub(super) async fn open_loop(
        self: Arc<Self>,
        load: Arc<Load>,
        schedule: Schedule,
        count: usize,
        mut stop: Stop,
    ) {
        let gate = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        for number in 0..count {
            let due = schedule.due(number);
            tokio::select! {
                () = tokio::time::sleep_until(due.into()) => {}
                () = stopped(&mut stop) => break,
            }
            let permit = Arc::clone(&gate).acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let (reads, load) = (Arc::clone(&self), Arc::clone(&load));
            tokio::spawn(async move {
                reads.ask(&load, due).await;
                drop(permit);
            });
        }
    }

    /// Returns what became of the reads; `None` when there were none.
    pub(super) fn report(&self) -> Option<ReadReport> {
        let asked = self.asked.load(Ordering::Relaxed);
        let answers = self.answers.lock();
        let methods = METHODS.iter().zip(&answers.latencies);
        let latency_ms = methods.filter_map(|(name, all)| Some((*name, all.percentiles()?)));
        (asked > 0).then(|| ReadReport {
            asked,
            latency_ms: latency_ms.collect(),
            failed: answers.failures.by_reason(),
        })
    }
}
