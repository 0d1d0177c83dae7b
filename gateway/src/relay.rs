//! Passes calls on to nodes, and to others when the first does not answer.

mod resubmit;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256};
use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::{
    merged::DEFERRED,
    reasons::{
        ABANDONED_TIMELINE, BLOCK_NOT_HELD, FOLLOWERS_NOT_SERVED, FULL, JOURNAL, NO_ADDRESS_INDEX,
        SET_ASIDE, STATE_NOT_HELD,
    },
};
use axolotl_service::request_id::RequestId;
use axum::http::StatusCode;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use self::resubmit::Resubmissions;
use crate::{
    call::request,
    client::{GatewayHttpClient, NodeProbeResult},
    local::LocalNode,
    merging::CheapReadCounter,
    metrics::Metrics,
    nodes::{Node, Nodes, sort_by_oldest},
    reply::{NoAnswerReason, Refused, Reply},
    sent::{GOSSIP_TIME, SentTransactionTable},
};

/// How long a request waits while no node is callable. A restarted node is back within this time.
pub(crate) const NODE_WAIT: Duration = Duration::from_secs(5);
/// How long to keep retrying a node that has the complete answer, before falling back to nodes that
/// may have only a part of it.
const COMPLETE_ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before the nodes are asked once more after none of them answered.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
const AWAITING_POOL_ROOM_MESSAGE: &str =
    "accepted transactions are waiting for room in the pool of another node; try again";

/// Which nodes may answer a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeSelection {
    /// A read. Any node may answer, and they are tried in turn.
    Read,
    /// Like `Read`, but the call may share a request with other reads.
    CheapRead,
    /// Like `Read`, for several reads in one body.
    Batch,
    /// The first node that answers, even if it lacks the block. The node only validates a call
    /// about the old chain, which this chain continues.
    Validate,
    /// The nodes that index transactions by address.
    ByAddress,
    /// A read of the txpool. Nodes that have synced their pool are tried first.
    Pool,
    /// The node that is assigned to this follower, then the others.
    Follower(B256),
    /// Any node, without a retry.
    Once,
    /// A read of an account's pending transactions: the account's node, then the others.
    Account(Address),
    /// Like `Account`, but only a node that has all of the account's acknowledged transactions.
    NextNonce(Address),
    /// A transaction: the node of its sender, then the others.
    Send {
        sender: Address,
        /// Whether the call [fits](crate::outbox::fits) into a request with others.
        may_share: bool,
    },
}

/// The outcome of passing a body on.
pub(crate) struct RelayOutcome {
    pub(crate) reply: Reply,
    /// The node that answered.
    pub(crate) answering_node: Option<Arc<Node>>,
    /// Whether an earlier attempt may have taken effect although it was not confirmed.
    pub(crate) earlier_attempt_may_have_arrived: bool,
}

/// The nodes, and what was sent to them.
pub(crate) struct RelayState {
    pub(crate) client: GatewayHttpClient,
    pub(crate) nodes: Nodes,
    pub(crate) metrics: Metrics,
    cheap_reads_in_flight: CheapReadCounter,
    sent_transactions: Mutex<SentTransactionTable>,
    /// Held while the transactions of a failed node are resubmitted to others. Requests for a nonce
    /// wait for this lock.
    failover_lock: tokio::sync::Mutex<()>,
    resubmissions: Resubmissions,
    /// Keeps concurrent calls from resending the same transactions.
    transaction_resend_lock: tokio::sync::Mutex<()>,
}

/// A handle for calling nodes, on behalf of one request or of the gateway itself.
#[derive(Clone)]
pub(crate) struct Relay {
    shared_state: Arc<RelayState>,
    /// The id of the client's request, which nodes log too.
    pub(crate) request_id: Option<RequestId>,
    /// Inside a follower, the in-process node, which gets all calls in place of `client`.
    pub(crate) local_node: Option<Arc<dyn LocalNode>>,
}

impl Deref for Relay {
    type Target = RelayState;

    fn deref(&self) -> &RelayState {
        &self.shared_state
    }
}

impl Relay {
    pub(crate) fn new(client: GatewayHttpClient) -> Self {
        Self::with_metrics(client, Metrics::default())
    }

    /// Returns a relay whose only node is in this process.
    pub(crate) fn over_local(
        client: GatewayHttpClient,
        metrics: Metrics,
        node: Arc<dyn LocalNode>,
    ) -> Self {
        Self {
            local_node: Some(node),
            ..Self::with_metrics(client, metrics)
        }
    }

    fn with_metrics(client: GatewayHttpClient, metrics: Metrics) -> Self {
        let upstream = Arc::new(RelayState {
            client,
            nodes: Nodes::default(),
            metrics,
            cheap_reads_in_flight: CheapReadCounter::default(),
            sent_transactions: Mutex::default(),
            failover_lock: tokio::sync::Mutex::default(),
            resubmissions: Resubmissions::default(),
            transaction_resend_lock: tokio::sync::Mutex::default(),
        });
        Self {
            shared_state: upstream,
            request_id: None,
            local_node: None,
        }
    }

    pub(crate) fn sent(&self) -> MutexGuard<'_, SentTransactionTable> {
        self.sent_transactions.lock()
    }

    /// Waits until the transactions that a failed node accepted have been resubmitted to others.
    pub(crate) async fn wait_for_failover(&self) {
        drop(self.failover_lock.lock().await);
    }

    /// Passes a body on; `seen` is the newest head that its client was shown.
    pub(crate) async fn relay(
        &self,
        body: &Bytes,
        route: &NodeSelection,
        seen: &HeadMark,
    ) -> Reply {
        self.relay_to(body, route, seen).await.reply
    }

    /// Passes a body on like [`Self::relay`], and also returns how the answer came about.
    ///
    /// Each round tries the nodes in the order of the route, until one gives a usable answer. If
    /// none does, the best fallback is returned, or another round starts, for up to [`NODE_WAIT`].
    pub(crate) async fn relay_to(
        &self,
        body: &Bytes,
        route: &NodeSelection,
        seen: &HeadMark,
    ) -> RelayOutcome {
        let mut may_have_arrived = false;
        let deadline = Instant::now() + NODE_WAIT;
        let complete_answer_deadline = Instant::now() + COMPLETE_ANSWER_TIMEOUT;

        loop {
            // The fallbacks of this round. An answer at an untrusted head is only a fallback
            // because the client's next read could be older.
            let mut best_refusal: Option<(Reply, Arc<Node>)> = None;
            let mut untrusted_answer: Option<(Reply, Arc<Node>)> = None;

            let nodes = match route {
                _ if self.nodes.misses_all_blocks() => Vec::new(),
                NodeSelection::Read
                | NodeSelection::CheapRead
                | NodeSelection::Validate
                | NodeSelection::Once => self.nodes.for_reads(seen),
                NodeSelection::ByAddress => self.nodes.for_histories(seen),
                NodeSelection::Pool => self.nodes.for_pool(seen),
                NodeSelection::Follower(follower) => self.nodes.for_follower(follower),
                NodeSelection::Batch => self.nodes.for_batches(seen),
                NodeSelection::Account(account)
                | NodeSelection::NextNonce(account)
                | NodeSelection::Send {
                    sender: account, ..
                } => {
                    self.wait_for_failover().await;
                    self.nodes.for_account(account)
                }
            };

            let mut nodes = nodes.into_iter();
            while let Some(node) = nodes.next() {
                // If an earlier node has the complete answer and this node may not, end the round,
                // so that the earlier node is asked again.
                let lagging_refusal = best_refusal.iter().filter(|(reply, _)| is_behind(reply));
                let should_retry_earlier_node = Instant::now() < complete_answer_deadline
                    && untrusted_answer
                        .iter()
                        .chain(lagging_refusal)
                        .any(|(_, earlier)| knows_more(earlier, &node, route));
                if should_retry_earlier_node {
                    break;
                }

                match self
                    .attempt(&node, body, route, seen, &mut may_have_arrived)
                    .await
                {
                    Ok(reply)
                        if should_try_other_nodes(&reply, route)
                            || self.may_be_elsewhere(&reply, route, &node, nodes.as_slice()) =>
                    {
                        may_have_arrived |= is_unconfirmed(&reply);
                        if matches!(
                            route,
                            NodeSelection::Read | NodeSelection::CheapRead | NodeSelection::Pool
                        ) {
                            sort_by_oldest(nodes.as_mut_slice(), seen);
                        }

                        // Keep the most informative refusal. That of a lagging node says the least,
                        // followed by that of a node without the address index.
                        let is_less_informative = |(earlier, _): &(Reply, Arc<Node>)| {
                            let lacks_index = is_refused_for(earlier, &[NO_ADDRESS_INDEX]);
                            is_behind(earlier) || (lacks_index && !is_behind(&reply))
                        };
                        if best_refusal.as_ref().is_none_or(is_less_informative) {
                            best_refusal = Some((reply, node));
                        }
                    }
                    Ok(reply) => {
                        let head = reply.head_when_answered;
                        let is_below_certified =
                            head.is_some_and(|head| self.nodes.drops_certified_block(&head));
                        let may_show =
                            head.is_none_or(|head| self.nodes.record_answer_head(&node, head));
                        let must_not_repeat =
                            matches!(route, NodeSelection::Once | NodeSelection::Send { .. });
                        if (may_show && !is_below_certified) || must_not_repeat {
                            return RelayOutcome {
                                reply,
                                answering_node: Some(node),
                                earlier_attempt_may_have_arrived: may_have_arrived,
                            };
                        }

                        // Without the certified block, the answer is not even a fallback.
                        if !is_below_certified {
                            untrusted_answer = Some((reply, node));
                        }
                    }
                    Err(silence) => {
                        tracing::debug!(node = %node.endpoints.name, %silence, "a call was not answered");

                        // Probe the node before giving it up: a single connection may break while
                        // the node is fine.
                        if !matches!(silence, NoAnswerReason::Lost)
                            && !matches!(
                                self.client.probe(&node).await,
                                NodeProbeResult::Synced { .. } | NodeProbeResult::Busy
                            )
                        {
                            self.lose(&node, GOSSIP_TIME).await;
                        }
                    }
                }

                if matches!(route, NodeSelection::Once) {
                    break;
                }
                self.metrics.retried_calls.inc();
            }

            let remaining_time = deadline.saturating_duration_since(Instant::now());
            let is_last_round = remaining_time.is_zero() || *route == NodeSelection::Once;

            // The only node with the newest block may just have failed, so give the others time to
            // catch up. Do not wait for a head that only the client knows.
            let may_catch_up = !is_last_round && self.nodes.shown().reaches(seen);
            let is_provisional = untrusted_answer.is_some()
                || best_refusal
                    .as_ref()
                    .is_some_and(|(reply, _)| is_behind(reply));
            let should_retry = may_catch_up && is_provisional;
            if let Some((reply, node)) = untrusted_answer.or(best_refusal)
                && !should_retry
            {
                return RelayOutcome {
                    reply,
                    answering_node: Some(node),
                    earlier_attempt_may_have_arrived: may_have_arrived,
                };
            }

            if is_last_round {
                self.metrics.unanswered_requests.inc();
                return RelayOutcome {
                    reply: self.reply_without_node(),
                    answering_node: None,
                    earlier_attempt_may_have_arrived: may_have_arrived,
                };
            }

            sleep(ROUND_PAUSE).await;
            self.nodes.wait_for_one(remaining_time).await;
        }
    }

    /// Returns the answer for when no node can be called, with the cause if that is known.
    pub(crate) fn reply_without_node(&self) -> Reply {
        if self.nodes.are_abandoned() {
            Reply::abandoned()
        } else {
            Reply::no_node()
        }
    }

    /// Returns whether `node` answered `null` while one of `others` has relevant older blocks: the
    /// whole chain, or any blocks that the chain is meant to keep. A node that never had a block
    /// knows nothing of its transactions.
    fn may_be_elsewhere(
        &self,
        reply: &Reply,
        route: &NodeSelection,
        node: &Node,
        others: &[Arc<Node>],
    ) -> bool {
        let is_read = matches!(
            route,
            NodeSelection::Read | NodeSelection::CheapRead | NodeSelection::Pool
        );
        if !is_read || node.holds_all() || !reply.is_null() {
            return false;
        }

        let lacks_history = self.nodes.lacks_history(node);
        let has_more = |other: &Arc<Node>| {
            other.holds_all() || (lacks_history && other.oldest() < node.oldest())
        };
        others.iter().any(has_more)
    }

    /// Calls one node.
    pub(crate) async fn call(
        &self,
        node: &Arc<Node>,
        body: &Bytes,
        seen: &HeadMark,
    ) -> Result<Reply, NoAnswerReason> {
        if let Some(local) = &self.local_node {
            return Ok(Box::pin(local.call(body, seen)).await);
        }

        self.client
            .call(node, body, seen, self.request_id.as_ref())
            .await
    }

    /// Calls a node on a route. `may_have_arrived` is set if the body may have taken effect without
    /// a confirmation.
    async fn attempt(
        &self,
        node: &Arc<Node>,
        body: &Bytes,
        route: &NodeSelection,
        seen: &HeadMark,
        may_have_arrived: &mut bool,
    ) -> Result<Reply, NoAnswerReason> {
        if let NodeSelection::Account(account)
        | NodeSelection::NextNonce(account)
        | NodeSelection::Send {
            sender: account, ..
        } = route
        {
            let lacks_transactions = match self.catch_up(node, account, seen).await? {
                Some(refusal) if is_behind(&refusal) => return Ok(refusal),
                refusal => refusal.is_some(),
            };

            // A node that lacks an acknowledged transaction would hand out its nonce again.
            if matches!(route, NodeSelection::NextNonce(_))
                && (lacks_transactions || self.resubmissions.has(account))
            {
                return Ok(Reply::unavailable(AWAITING_POOL_ROOM_MESSAGE));
            }
        }

        let reply = match route {
            NodeSelection::Send {
                may_share: true, ..
            } => self.send(node, vec![body.clone()], seen).await.remove(0),
            NodeSelection::CheapRead => Box::pin(self.read(node, body, seen)).await,
            NodeSelection::Follower(_) if self.local_node.is_none() => {
                Box::pin(
                    self.client
                        .call_sync(node, body, seen, self.request_id.as_ref()),
                )
                .await
            }
            _ => self.call(node, body, seen).await,
        };
        *may_have_arrived |= reply.as_ref().is_err_and(NoAnswerReason::may_have_arrived);
        reply
    }

    /// Sends a cheap read to one node; under load, together with those of other clients.
    async fn read(
        &self,
        node: &Arc<Node>,
        call: &Bytes,
        seen: &HeadMark,
    ) -> Result<Reply, NoAnswerReason> {
        let read_guard = self.cheap_reads_in_flight.begin();

        // A merged request names one head for all of its reads. The other clients must not wait
        // for a head that only this client knows, and a mark of no chain would replace theirs.
        let may_merge = read_guard.has_many_concurrent_reads
            && self.nodes.shown().reaches(seen)
            && self
                .client
                .genesis()
                .is_some_and(|genesis| seen.is_of_chain(&genesis));
        if may_merge && let Some(outbox) = node.read_lanes.choose() {
            let relay = self.clone();
            let target = Arc::clone(node);
            let request = move |calls: Vec<Bytes>, seen: HeadMark| {
                Box::pin(async move {
                    let id = relay.request_id.as_ref();
                    relay.client.call_merged(&target, &calls, &seen, id).await
                })
            };

            let outcome = outbox
                .send(vec![call.clone()], *seen, request)
                .await
                .remove(0);
            if !is_deferred(&outcome) {
                return outcome;
            }
            node.read_lanes.note_deferred();
        }

        self.call(node, call, seen).await
    }

    /// Sends transactions of these senders to one node, without failover. Returns the outcome of
    /// each call, or an empty list if the node did not take the senders' earlier transactions.
    pub(crate) async fn forward(
        &self,
        node: &Arc<Node>,
        senders: BTreeSet<Address>,
        calls: Vec<Bytes>,
        seen: &HeadMark,
    ) -> Vec<Result<Reply, NoAnswerReason>> {
        for sender in &senders {
            if !matches!(self.catch_up(node, sender, seen).await, Ok(None)) {
                return Vec::new();
            }
        }

        let outcomes = self.send(node, calls, seen).await;
        let replies = outcomes.iter().flatten().filter(|reply| !is_behind(reply));
        if let Some(head) = replies.rev().find_map(|reply| reply.head_when_answered) {
            self.nodes.record_answer_head(node, head);
        }
        outcomes
    }

    /// Sends transactions to one node, together with those that other clients send to it meanwhile.
    async fn send(
        &self,
        node: &Arc<Node>,
        calls: Vec<Bytes>,
        seen: &HeadMark,
    ) -> Vec<Result<Reply, NoAnswerReason>> {
        // In a shared request, the follower could not name each client to its upstream.
        if let Some(local) = &self.local_node {
            return Box::pin(local.call_all(&calls, seen)).await;
        }

        let relay = self.clone();
        let target = Arc::clone(node);
        // Box the future, or the future of every relayed call would reserve space for it twice.
        let request = move |calls: Vec<Bytes>, seen: HeadMark| {
            Box::pin(async move {
                let id = relay.request_id.as_ref();
                relay.client.call_all(&target, &calls, &seen, id).await
            })
        };

        // A head that only this client knows may never come, so do not share the request with
        // clients that would then wait for that head too.
        if self.nodes.shown().reaches(seen) {
            node.outbox.send(calls, *seen, request).await
        } else {
            request(calls, *seen).await
        }
    }

    /// Sends a node those recent transactions of an account that other nodes accepted: gossip may
    /// be slower than the client. Returns the node's reply if it is behind, busy or full.
    async fn catch_up(
        &self,
        node: &Arc<Node>,
        account: &Address,
        seen: &HeadMark,
    ) -> Result<Option<Reply>, NoAnswerReason> {
        let name = &node.endpoints.name;
        let missing_calls = || self.sent().missing_at(Instant::now(), account, name);
        if missing_calls().is_none() {
            return Ok(None);
        }

        let resend = async {
            // Check again under the lock, because a concurrent call may have resent them.
            let _guard = self.transaction_resend_lock.lock().await;
            let Some((calls, newest_sequence)) = missing_calls() else {
                return Ok(None);
            };

            for call in calls.values() {
                let reply = self.call(node, call, seen).await?;
                if is_behind(&reply) || is_refused_for(&reply, &[FULL]) {
                    return Ok(Some(reply));
                }
            }

            self.sent().caught_up(account, name, newest_sequence);
            Ok(None)
        };

        // A timeout counts as success, because gossip has delivered the transactions by then.
        timeout(GOSSIP_TIME, Box::pin(resend))
            .await
            .unwrap_or(Ok(None))
    }

    /// Calls a method for the gateway's own use.
    ///
    /// # Errors
    /// Returns the node's error, or an error if no node answers.
    pub(crate) async fn ask(&self, method: &str, params: &Value) -> Result<Value, Refused> {
        self.ask_at(method, params, &NodeSelection::Read, &self.nodes.shown())
            .await
    }

    /// Calls a method like [`Self::ask`], by the given route and at `seen` or a later head.
    pub(crate) async fn ask_at(
        &self,
        method: &str,
        params: &Value,
        route: &NodeSelection,
        seen: &HeadMark,
    ) -> Result<Value, Refused> {
        let reply = self.relay(&request("1", method, params), route, seen).await;
        Ok(reply.successful()?.value().unwrap_or_default())
    }

    /// Marks a node as not callable, and resubmits the transactions that it accepted within the
    /// last `lookback` to other nodes. Gossip may not have spread them, and no node reminds leaders
    /// of them any more. Requests for nonces are answered again afterwards.
    pub(crate) async fn lose(&self, node: &Arc<Node>, lookback: Duration) {
        let relay = self.clone();
        let node = Arc::clone(node);

        // Use a separate task, because the client whose call noticed the failure may hang up.
        let failover = tokio::spawn(async move { relay.fail_over_from(&node, lookback).await });
        if let Err(error) = failover.await {
            tracing::error!(%error, "cannot resubmit the transactions of a failed node");
        }
    }

    async fn fail_over_from(&self, node: &Node, lookback: Duration) {
        let _guard = self.failover_lock.lock().await;
        let was_callable = node.set_address(None);
        if !was_callable {
            return;
        }
        node.set_ready(false);
        self.metrics.node_loss_events.inc();

        let since = Instant::now().checked_sub(lookback);
        let accepted = since.map_or_else(BTreeMap::new, |since| {
            self.sent().accepted_by(&node.endpoints.name, since)
        });
        tracing::warn!(
            node = %node.endpoints.name,
            handed_on = accepted.values().map(BTreeMap::len).sum::<usize>(),
            "node is not responding; failing over to other nodes"
        );
        resubmit::start(self, node, accepted).await;
    }
}

/// Returns whether a merged read has to be sent again alone. A refusal of the whole batch may be
/// due to another client's call.
fn is_deferred(outcome: &Result<Reply, NoAnswerReason>) -> bool {
    match outcome {
        Ok(reply) => reply.text() == Some(DEFERRED),
        Err(silence) => matches!(silence, NoAnswerReason::Unreadable),
    }
}

/// Returns whether the node has not reached the head that the client has seen, or is busy.
fn is_behind(reply: &Reply) -> bool {
    reply.status == StatusCode::SERVICE_UNAVAILABLE
}

/// Returns whether `other` may lack a part of the answer that `node` has, and would not refuse for
/// it.
fn knows_more(node: &Node, other: &Node, route: &NodeSelection) -> bool {
    let has_more_pool = node.is_ready() && !other.is_ready();
    match route {
        NodeSelection::Pool | NodeSelection::Account(_) | NodeSelection::NextNonce(_) => {
            has_more_pool
        }
        NodeSelection::ByAddress | NodeSelection::Batch => {
            has_more_pool || (node.holds_all() && !other.holds_all())
        }
        NodeSelection::Read
        | NodeSelection::CheapRead
        | NodeSelection::Validate
        | NodeSelection::Follower(_)
        | NodeSelection::Once
        | NodeSelection::Send { .. } => false,
    }
}

/// Returns whether the node may have pooled a transaction, but could not journal it.
pub(crate) fn is_unconfirmed(reply: &Reply) -> bool {
    is_refused_for(reply, &[JOURNAL])
}

/// Returns whether another node may accept a transaction.
pub(crate) fn is_send_left_to_others(reply: &Reply) -> bool {
    is_behind(reply) || is_refused_for(reply, &[JOURNAL, SET_ASIDE, ABANDONED_TIMELINE])
}

/// Returns whether another node may give a better answer.
fn should_try_other_nodes(reply: &Reply, route: &NodeSelection) -> bool {
    let reasons: &[&str] = match route {
        NodeSelection::Send { .. } => return is_send_left_to_others(reply),
        NodeSelection::Follower(_) => &[BLOCK_NOT_HELD, FOLLOWERS_NOT_SERVED],
        NodeSelection::ByAddress => &[NO_ADDRESS_INDEX, BLOCK_NOT_HELD, STATE_NOT_HELD],
        NodeSelection::Read
        | NodeSelection::CheapRead
        | NodeSelection::Pool
        | NodeSelection::Account(_)
        | NodeSelection::NextNonce(_) => &[BLOCK_NOT_HELD, STATE_NOT_HELD],
        NodeSelection::Batch | NodeSelection::Validate | NodeSelection::Once => {
            return is_behind(reply);
        }
    };
    let is_left_to_others =
        |reason: &str| reason == ABANDONED_TIMELINE || reasons.contains(&reason);
    is_behind(reply)
        || reply
            .refusal()
            .is_some_and(|refusal| is_left_to_others(refusal.reason()))
}

fn is_refused_for(reply: &Reply, reasons: &[&str]) -> bool {
    reply
        .refusal()
        .is_some_and(|refusal| reasons.contains(&refusal.reason()))
}
