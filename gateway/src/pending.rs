//! New transactions of the pool, for subscriptions to `newPendingTransactions`.
//!
//! They are no part of the chain, so there is nothing from which a subscription could continue.
//! While any client waits for them, one task polls a filter for whole transactions at one node, and
//! installs another filter when that node fails. Transactions that entered the pool meanwhile are
//! not reported.

use std::{sync::Arc, time::Duration};

use alloy_primitives::B256;
use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::answers::{AnswerBudget, AnswerBudgetReservation};
use axolotl_service::on_demand::OnDemandBroadcast;
use serde_json::{Value, json, value::RawValue};
use tokio::{
    sync::broadcast,
    time::{sleep, timeout},
};

use crate::{
    call::request,
    nodes::Node,
    relay::{NodeSelection, Relay, RelayOutcome},
    reply::{Refused, Reply, items, transaction_hash},
};

/// The interval at which the filter is polled. A poll returns up to 1,000 transactions, which makes
/// 20,000 a second.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time for one poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a failure to install the filter.
const INSTALL_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How many transactions may be queued for a subscriber: some seconds of a busy chain. A client
/// that is further behind is disconnected.
const MAX_QUEUED_TRANSACTIONS: usize = 16_384;

/// A filter for pending transactions at one node.
pub(crate) struct PoolFilter {
    node: Arc<Node>,
    filter_id: Value,
}

impl PoolFilter {
    /// Installs a filter for full transactions or their hashes, at any node.
    pub(crate) async fn install(relay: &Relay, full: bool) -> Result<Self, Refused> {
        let install_call = request("1", "eth_newPendingTransactionFilter", &json!([full]));
        let RelayOutcome {
            reply,
            answering_node: node,
            ..
        } = relay
            .relay_to(&install_call, &NodeSelection::Read, &HeadMark::default())
            .await;

        let installed = node.zip(reply.successful()?.value());
        let (node, id) = installed.ok_or_else(|| Refused::failed("no node created the filter"))?;
        Ok(Self {
            node,
            filter_id: id,
        })
    }

    /// Returns the new transactions as the answer to the call `id`, or `None` when the filter or
    /// its node is gone.
    pub(crate) async fn poll(&self, relay: &Relay, id: &str) -> Option<Reply> {
        self.call(relay, id, "eth_getFilterChanges").await
    }

    async fn call(&self, relay: &Relay, id: &str, method: &str) -> Option<Reply> {
        let call = request(id, method, &json!([self.filter_id]));
        let reply = relay.call(&self.node, &call, &HeadMark::default()).await;
        reply.ok()?.successful().ok()
    }
}

/// A transaction that entered the pool.
pub(crate) struct PendingTransaction {
    pub(crate) hash: B256,
    pub(crate) json: Box<RawValue>,
    _memory: AnswerBudgetReservation,
}

/// The pool as subscriptions see it.
pub(crate) struct PendingFeed {
    relay: Relay,
    answer_budget: Arc<AnswerBudget>,
    subscribers: OnDemandBroadcast<Arc<PendingTransaction>>,
}

impl PendingFeed {
    pub(crate) fn new(relay: Relay, memory: Arc<AnswerBudget>) -> Arc<Self> {
        Arc::new(Self {
            relay,
            answer_budget: memory,
            subscribers: OnDemandBroadcast::new(MAX_QUEUED_TRANSACTIONS),
        })
    }

    /// Returns the new transactions of the pool from now on.
    pub(crate) async fn subscribe(
        self: &Arc<Self>,
    ) -> broadcast::Receiver<Arc<PendingTransaction>> {
        let start = || drop(tokio::spawn(Arc::clone(self).run()));
        self.subscribers.subscribe(start).await
    }

    /// Polls a node as long as somebody waits for transactions.
    async fn run(self: Arc<Self>) {
        while self.subscribers.is_wanted() {
            let Ok(filter) = PoolFilter::install(&self.relay, true).await else {
                sleep(INSTALL_RETRY_INTERVAL).await;
                continue;
            };

            self.subscribers.set_ready(true);
            while let Ok(Some(reply)) = timeout(POLL_TIMEOUT, filter.poll(&self.relay, "1")).await {
                self.broadcast(reply).await;
                sleep(POLL_INTERVAL).await;
                if !self.subscribers.is_wanted() {
                    // If this fails, the filter expires at the node.
                    filter.call(&self.relay, "1", "eth_uninstallFilter").await;
                    return;
                }
            }

            // The filter or its node is gone, so install another filter.
            self.subscribers.set_ready(false);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Passes on the transactions of a poll, as far as memory allows. Subscribers have no guarantee
    /// of getting every pending transaction.
    async fn broadcast(&self, reply: Reply) -> Option<()> {
        let answer = reply.collect(&self.answer_budget).await.ok()?;
        for json in items(&answer)?.ok()? {
            let tx = PendingTransaction {
                hash: transaction_hash(json)?,
                _memory: self
                    .answer_budget
                    .reserve_without_exemption(json.get().len())
                    .ok()?,
                json: json.to_owned(),
            };
            self.subscribers.send(Arc::new(tx)).then_some(())?;
        }
        Some(())
    }
}
