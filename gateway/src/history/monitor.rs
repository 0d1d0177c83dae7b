//! Watches the old node in a task of its own, so that it cannot delay the failover of this chain's nodes.

use std::{sync::Arc, time::Duration};

use alloy_primitives::U64;
use serde_json::json;
use tokio::{sync::watch, time::sleep};

use super::{History, old_node::Session};
use crate::{
    relay::Relay,
    warnings::{HistoryFault, Warning},
};

/// Pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Most blocks that one check searches for transactions: about a second of requests.
const BLOCKS_PER_CHECK: u64 = 1_000;

/// Starts the task, which ends with the receiver of its warnings.
pub(crate) fn spawn(history: Arc<History>, relay: Relay) -> watch::Receiver<Vec<Warning>> {
    let (warnings, receiver) = watch::channel(Vec::new());
    let mut monitor = Monitor {
        history,
        relay,
        scan: FreezeScan::default(),
    };
    tokio::spawn(async move {
        while warnings.send(monitor.check().await).is_ok() {
            sleep(CHECK_INTERVAL).await;
        }
    });
    receiver
}

struct Monitor {
    history: Arc<History>,
    relay: Relay,
    scan: FreezeScan,
}

impl Monitor {
    async fn check(&mut self) -> Vec<Warning> {
        match self.relay.client.origin() {
            None => return Vec::new(),
            Some(origin) if origin.is_zero() => return vec![Warning::HistoryUnused],
            Some(_) => {}
        }
        let probed = self.history.old.probe(&self.relay).await;
        let was_up = self.relay.metrics.history_up.set(u64::from(probed.is_ok())) == 1;
        let fault = match probed {
            Ok(old) => {
                if !was_up {
                    tracing::info!(
                        last_block = old.last,
                        "serving old history from HISTORY_URL"
                    );
                }
                self.scan
                    .advance(&old, self.relay.client.chain_id())
                    .await
                    .err()
            }
            Err(fault) => Some(fault),
        };
        let not_frozen = self.scan.found.map(Warning::HistoryNotFrozen);
        fault
            .map(Warning::History)
            .into_iter()
            .chain(not_frozen)
            .collect()
    }
}

/// The search for transactions that the old chain accepted after the import.
#[derive(Default)]
struct FreezeScan {
    /// The blocks after the import are empty up to this height.
    empty_up_to: u64,
    /// The first block that is not.
    found: Option<u64>,
}

impl FreezeScan {
    async fn advance(&mut self, old: &Session<'_>, chain_id: u64) -> Result<(), HistoryFault> {
        // In a rehearsal the old chain stays in use.
        if old.ask::<U64>("eth_chainId", &json!([])).await? != U64::from(chain_id) {
            *self = Self::default();
            return Ok(());
        }
        let head: u64 = old.ask::<U64>("eth_blockNumber", &json!([])).await?.to();
        // The node may have been rolled back.
        self.empty_up_to = self.empty_up_to.min(head).max(old.last);
        let blocks = self.empty_up_to + 1..=head.min(self.empty_up_to + BLOCKS_PER_CHECK);
        for height in blocks {
            let block = json!([U64::from(height)]);
            let count: Option<U64> = old
                .ask("eth_getBlockTransactionCountByNumber", &block)
                .await?;
            if !count.ok_or(HistoryFault::Lacks(height))?.is_zero() {
                self.found = Some(height);
                return Ok(());
            }
            self.empty_up_to = height;
        }
        self.found = None;
        Ok(())
    }
}
