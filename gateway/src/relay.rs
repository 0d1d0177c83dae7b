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
        BLOCK_NOT_HELD, FOLLOWERS_NOT_SERVED, FULL, JOURNAL, NO_ADDRESS_INDEX, SET_ASIDE,
        STATE_NOT_HELD,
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
    client::{Client, Probe},
    local::LocalNode,
    merging::ReadCount,
    metrics::Metrics,
    nodes::{Node, Nodes, sort_by_oldest},
    reply::{Refused, Reply, Silence},
    sent::{GOSSIP_TIME, SentTable},
};

/// Longest time for which a request waits while no node can be called: a node that is started again is back by then.
pub(crate) const NODE_WAIT: Duration = Duration::from_secs(5);
/// Longest wait for a node with the whole answer, while others could give a part of it.
const WHOLE_ANSWER_WAIT: Duration = Duration::from_secs(3);
/// Pause before the nodes are asked once more after none of them answered.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
const AWAITS_ROOM: &str =
    "accepted transactions are waiting for room in the pool of another node; try again";

/// Which nodes may answer a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Any, one after the other.
    Read,
    /// The same for a read that may share a request with others.
    CheapRead,
    /// The same for several reads in one body.
    Batch,
    /// The first that answers, even if it lacks the block: it only checks a call about the old chain.
    Validate,
    /// Those that keep the index of transactions by address.
    ByAddress,
    /// Those that have synced their pool first.
    Pool,
    /// The node of this follower, then others.
    Follower(B256),
    /// Any, but only one.
    Once,
    /// The node of this account, then others: a question about its pending transactions.
    Account(Address),
    /// The same, but only a node that has all of its acknowledged transactions.
    NextNonce(Address),
    /// The same for a transaction of the account.
    Send {
        sender: Address,
        /// Whether the call [fits](crate::outbox::fits) into a request with others.
        may_share: bool,
    },
}

/// The outcome of passing a body on.
pub(crate) struct Relayed {
    pub(crate) reply: Reply,
    /// The node that answered.
    pub(crate) node: Option<Arc<Node>>,
    /// Whether an earlier attempt may have taken effect although it was not confirmed.
    pub(crate) may_have_arrived: bool,
}

/// The nodes, and what was sent to them.
pub(crate) struct Upstream {
    pub(crate) client: Client,
    pub(crate) nodes: Nodes,
    pub(crate) metrics: Metrics,
    cheap_reads: ReadCount,
    sent: Mutex<SentTable>,
    /// Held while the transactions of a failed node are handed to others; a question for a nonce waits for that.
    rescue: tokio::sync::Mutex<()>,
    resubmissions: Resubmissions,
    /// Keeps concurrent calls from resending the same transactions.
    catching_up: tokio::sync::Mutex<()>,
}

/// A handle for calling nodes, on behalf of one request or of the gateway itself.
#[derive(Clone)]
pub(crate) struct Relay {
    upstream: Arc<Upstream>,
    /// The request, which nodes log too.
    pub(crate) request: Option<RequestId>,
    /// Inside a follower, what takes all calls in place of `client`.
    pub(crate) local: Option<Arc<dyn LocalNode>>,
}

impl Deref for Relay {
    type Target = Upstream;

    fn deref(&self) -> &Upstream {
        &self.upstream
    }
}

impl Relay {
    pub(crate) fn new(client: Client) -> Self {
        Self::with_metrics(client, Metrics::default())
    }

    /// Returns a relay whose only node is in this process.
    pub(crate) fn over_local(client: Client, metrics: Metrics, node: Arc<dyn LocalNode>) -> Self {
        Self {
            local: Some(node),
            ..Self::with_metrics(client, metrics)
        }
    }

    fn with_metrics(client: Client, metrics: Metrics) -> Self {
        let upstream = Arc::new(Upstream {
            client,
            nodes: Nodes::default(),
            metrics,
            cheap_reads: ReadCount::default(),
            sent: Mutex::default(),
            rescue: tokio::sync::Mutex::default(),
            resubmissions: Resubmissions::default(),
            catching_up: tokio::sync::Mutex::default(),
        });
        Self {
            upstream,
            request: None,
            local: None,
        }
    }

    pub(crate) fn sent(&self) -> MutexGuard<'_, SentTable> {
        self.sent.lock()
    }

    /// Waits until other nodes have what a failed one accepted.
    pub(crate) async fn rescued(&self) {
        drop(self.rescue.lock().await);
    }

    /// Passes a body on; `seen` is the newest head that its client was shown.
    pub(crate) async fn relay(&self, body: &Bytes, route: &Route, seen: &HeadMark) -> Reply {
        self.relay_to(body, route, seen).await.reply
    }

    /// As [`Self::relay`]; also says how the answer came about.
    pub(crate) async fn relay_to(&self, body: &Bytes, route: &Route, seen: &HeadMark) -> Relayed {
        let mut may_have_arrived = false;
        let deadline = Instant::now() + NODE_WAIT;
        let whole_until = Instant::now() + WHOLE_ANSWER_WAIT;
        loop {
            let mut refused: Option<(Reply, Arc<Node>)> = None;
            // An answer at a head that does not count: the client's next read could be older.
            let mut ahead: Option<(Reply, Arc<Node>)> = None;
            let nodes = match route {
                Route::Read | Route::CheapRead | Route::Validate | Route::Once => {
                    self.nodes.for_reads(seen)
                }
                Route::ByAddress => self.nodes.for_histories(seen),
                Route::Pool => self.nodes.for_pool(seen),
                Route::Follower(follower) => self.nodes.for_follower(follower),
                Route::Batch => self.nodes.for_batches(seen),
                Route::Account(account)
                | Route::NextNonce(account)
                | Route::Send {
                    sender: account, ..
                } => {
                    self.rescued().await;
                    self.nodes.for_account(account)
                }
            };
            let mut nodes = nodes.into_iter();
            while let Some(node) = nodes.next() {
                // A node with the whole answer is asked again, rather than one with a part of it.
                let behind = refused.iter().filter(|(reply, _)| is_behind(reply));
                if Instant::now() < whole_until
                    && ahead
                        .iter()
                        .chain(behind)
                        .any(|(_, earlier)| knows_more(earlier, &node, route))
                {
                    break;
                }
                match self
                    .attempt(&node, body, route, seen, &mut may_have_arrived)
                    .await
                {
                    Ok(reply)
                        if is_left_to_others(&reply, route)
                            || self.may_be_elsewhere(&reply, route, &node, nodes.as_slice()) =>
                    {
                        may_have_arrived |= is_unconfirmed(&reply);
                        if matches!(route, Route::Read | Route::CheapRead | Route::Pool) {
                            sort_by_oldest(nodes.as_mut_slice(), seen);
                        }
                        // A node that is behind says less than any other, and one without the index less than one with it.
                        let says_less = |(earlier, _): &(Reply, Arc<Node>)| {
                            let lacks_index = is_refused_for(earlier, &[NO_ADDRESS_INDEX]);
                            is_behind(earlier) || (lacks_index && !is_behind(&reply))
                        };
                        if refused.as_ref().is_none_or(says_less) {
                            refused = Some((reply, node));
                        }
                    }
                    Ok(reply) => {
                        let counts = reply.head.is_none_or(|head| self.nodes.show(&node, head));
                        if counts || matches!(route, Route::Once | Route::Send { .. }) {
                            return Relayed {
                                reply,
                                node: Some(node),
                                may_have_arrived,
                            };
                        }
                        ahead = Some((reply, node));
                    }
                    Err(silence) => {
                        tracing::debug!(node = %node.place.name, %silence, "a call was not answered");

                        // A single connection may break while the node is fine.
                        if !matches!(silence, Silence::Lost)
                            && !matches!(
                                self.client.probe(&node).await,
                                Probe::Synced { .. } | Probe::Busy
                            )
                        {
                            self.lose(&node, GOSSIP_TIME).await;
                        }
                    }
                }
                if matches!(route, Route::Once) {
                    break;
                }
                self.metrics.repeated.inc();
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let is_last = left.is_zero() || *route == Route::Once;
            // The only node with the newest block may just have failed. A mark that only the client knows is not waited for.
            let may_catch_up = !is_last && self.nodes.shown().reaches(seen);
            let is_provisional =
                ahead.is_some() || refused.as_ref().is_some_and(|(reply, _)| is_behind(reply));
            if let Some((reply, node)) = ahead.or(refused)
                && !(may_catch_up && is_provisional)
            {
                return Relayed {
                    reply,
                    node: Some(node),
                    may_have_arrived,
                };
            }
            if is_last {
                self.metrics.unanswered.inc();
                return Relayed {
                    reply: Reply::no_node(),
                    node: None,
                    may_have_arrived,
                };
            }
            sleep(ROUND_PAUSE).await;
            self.nodes.wait_for_one(left).await;
        }
    }

    /// Whether the node found nothing, and another one has older blocks that count: those of the
    /// whole chain, or any that the chain is meant to keep. A node that never had a block knows
    /// nothing of its transactions.
    fn may_be_elsewhere(
        &self,
        reply: &Reply,
        route: &Route,
        node: &Node,
        others: &[Arc<Node>],
    ) -> bool {
        let is_read = matches!(route, Route::Read | Route::CheapRead | Route::Pool);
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
    ) -> Result<Reply, Silence> {
        if let Some(local) = &self.local {
            return Ok(Box::pin(local.call(body, seen)).await);
        }

        self.client
            .call(node, body, seen, self.request.as_ref())
            .await
    }

    /// Calls a node on a route. `may_have_arrived` is set if the body may have taken effect without a confirmation.
    async fn attempt(
        &self,
        node: &Arc<Node>,
        body: &Bytes,
        route: &Route,
        seen: &HeadMark,
        may_have_arrived: &mut bool,
    ) -> Result<Reply, Silence> {
        if let Route::Account(account)
        | Route::NextNonce(account)
        | Route::Send {
            sender: account, ..
        } = route
        {
            let lacks_some = match self.catch_up(node, account, seen).await? {
                Some(refusal) if is_behind(&refusal) => return Ok(refusal),
                refusal => refusal.is_some(),
            };
            // The node would hand out the nonce of an acknowledged transaction again.
            if matches!(route, Route::NextNonce(_))
                && (lacks_some || self.resubmissions.has(account))
            {
                return Ok(Reply::unavailable(AWAITS_ROOM));
            }
        }
        let reply = match route {
            Route::Send {
                may_share: true, ..
            } => self.send(node, vec![body.clone()], seen).await.remove(0),
            Route::CheapRead => Box::pin(self.read(node, body, seen)).await,
            Route::Follower(_) if self.local.is_none() => {
                Box::pin(
                    self.client
                        .call_sync(node, body, seen, self.request.as_ref()),
                )
                .await
            }
            _ => self.call(node, body, seen).await,
        };
        *may_have_arrived |= reply.as_ref().is_err_and(Silence::may_have_arrived);
        reply
    }

    /// Sends a cheap read to one node; under load, together with those of other clients.
    async fn read(
        &self,
        node: &Arc<Node>,
        call: &Bytes,
        seen: &HeadMark,
    ) -> Result<Reply, Silence> {
        let read = self.cheap_reads.begin();
        // The request names one head for all. Others are not to wait for one that only this client knows, and a mark of
        // no chain would replace theirs.
        let may_merge = read.is_one_of_many
            && self.nodes.shown().reaches(seen)
            && self
                .client
                .genesis()
                .is_some_and(|genesis| seen.is_of_chain(&genesis));
        if may_merge && let Some(outbox) = node.lanes.choose() {
            let (relay, target) = (self.clone(), Arc::clone(node));
            let request = move |calls: Vec<Bytes>, seen: HeadMark| {
                Box::pin(async move {
                    let id = relay.request.as_ref();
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
            node.lanes.note_deferred();
        }
        self.call(node, call, seen).await
    }

    /// Sends transactions of these senders to one node, without failover. Returns the outcome of each; none if the node
    /// did not take their earlier transactions.
    pub(crate) async fn forward(
        &self,
        node: &Arc<Node>,
        senders: BTreeSet<Address>,
        calls: Vec<Bytes>,
        seen: &HeadMark,
    ) -> Vec<Result<Reply, Silence>> {
        for sender in &senders {
            if !matches!(self.catch_up(node, sender, seen).await, Ok(None)) {
                return Vec::new();
            }
        }
        let outcomes = self.send(node, calls, seen).await;
        let replies = outcomes.iter().flatten().filter(|reply| !is_behind(reply));
        if let Some(head) = replies.rev().find_map(|reply| reply.head) {
            self.nodes.show(node, head);
        }
        outcomes
    }

    /// Sends transactions to one node, together with those that other clients send to it meanwhile.
    async fn send(
        &self,
        node: &Arc<Node>,
        calls: Vec<Bytes>,
        seen: &HeadMark,
    ) -> Vec<Result<Reply, Silence>> {
        // In a shared request, the follower could not name each client to its upstream.
        if let Some(local) = &self.local {
            return Box::pin(local.call_all(&calls, seen)).await;
        }

        let (relay, target) = (self.clone(), Arc::clone(node));
        // Boxed, or every relayed call would have room for it twice.
        let request = move |calls: Vec<Bytes>, seen: HeadMark| {
            Box::pin(async move {
                let id = relay.request.as_ref();
                relay.client.call_all(&target, &calls, &seen, id).await
            })
        };
        // A head that only this client knows may never come, and others are not to wait for it.
        match self.nodes.shown().reaches(seen) {
            true => node.outbox.send(calls, *seen, request).await,
            false => request(calls, *seen).await,
        }
    }

    /// Sends a node those recent transactions of an account that other nodes accepted: gossip may be slower than the
    /// client. Returns the node's reply if it is behind, busy or full.
    async fn catch_up(
        &self,
        node: &Arc<Node>,
        account: &Address,
        seen: &HeadMark,
    ) -> Result<Option<Reply>, Silence> {
        let name = &node.place.name;
        let missing = || self.sent().missing_at(Instant::now(), account, name);
        if missing().is_none() {
            return Ok(None);
        }
        let resend = async {
            let _turn = self.catching_up.lock().await;
            let Some((calls, newest)) = missing() else {
                return Ok(None);
            };
            for call in calls.values() {
                let reply = self.call(node, call, seen).await?;
                if is_behind(&reply) || is_refused_for(&reply, &[FULL]) {
                    return Ok(Some(reply));
                }
            }
            self.sent().caught_up(account, name, newest);
            Ok(None)
        };
        // By then gossip has done it.
        timeout(GOSSIP_TIME, Box::pin(resend))
            .await
            .unwrap_or(Ok(None))
    }

    /// Calls a method for the gateway's own use.
    ///
    /// # Errors
    /// The node's error, or that none answers.
    pub(crate) async fn ask(&self, method: &str, params: &Value) -> Result<Value, Refused> {
        self.ask_at(method, params, &Route::Read, &self.nodes.shown())
            .await
    }

    /// As [`Self::ask`], by this route and at this head or a later one.
    pub(crate) async fn ask_at(
        &self,
        method: &str,
        params: &Value,
        route: &Route,
        seen: &HeadMark,
    ) -> Result<Value, Refused> {
        let reply = self.relay(&request("1", method, params), route, seen).await;
        Ok(reply.successful()?.value().unwrap_or_default())
    }

    /// Records that a node can no longer be called, and hands to others what it accepted within the last `time`: gossip
    /// may not have spread it, and nobody reminds leaders of it any more. Nonces are given again afterwards.
    pub(crate) async fn lose(&self, node: &Arc<Node>, time: Duration) {
        let (relay, node) = (self.clone(), Arc::clone(node));
        // A task of its own: the client whose call noticed it may hang up.
        let rescued = tokio::spawn(async move { relay.rescue_from(&node, time).await });
        if let Err(error) = rescued.await {
            tracing::error!(%error, "cannot resubmit the transactions of a failed node");
        }
    }

    async fn rescue_from(&self, node: &Node, time: Duration) {
        let _turn = self.rescue.lock().await;
        if !node.set_address(None) {
            return;
        }
        node.set_ready(false);
        self.metrics.lost.inc();
        let since = Instant::now().checked_sub(time);
        let accepted = since.map_or_else(BTreeMap::new, |since| {
            self.sent().accepted_by(&node.place.name, since)
        });
        tracing::warn!(
            node = %node.place.name,
            handed_on = accepted.values().map(BTreeMap::len).sum::<usize>(),
            "node is not responding; failing over to other nodes"
        );
        resubmit::start(self, node, accepted).await;
    }
}

/// Whether a merged read has to be sent again alone. A refusal of the whole batch may be due to another client's call.
fn is_deferred(outcome: &Result<Reply, Silence>) -> bool {
    match outcome {
        Ok(reply) => reply.text() == Some(DEFERRED),
        Err(silence) => matches!(silence, Silence::Unreadable),
    }
}

/// Whether the node has not got to the head that the client has seen, or is busy.
fn is_behind(reply: &Reply) -> bool {
    reply.status == StatusCode::SERVICE_UNAVAILABLE
}

/// Whether `other` may lack a part of the answer that `node` has, and would not refuse for it.
fn knows_more(node: &Node, other: &Node, route: &Route) -> bool {
    let has_more_pool = node.is_ready() && !other.is_ready();
    match route {
        Route::Pool | Route::Account(_) | Route::NextNonce(_) => has_more_pool,
        Route::ByAddress | Route::Batch => {
            has_more_pool || (node.holds_all() && !other.holds_all())
        }
        Route::Read
        | Route::CheapRead
        | Route::Validate
        | Route::Follower(_)
        | Route::Once
        | Route::Send { .. } => false,
    }
}

/// Whether the node may have pooled a transaction, but could not journal it.
pub(crate) fn is_unconfirmed(reply: &Reply) -> bool {
    is_refused_for(reply, &[JOURNAL])
}

/// Whether another node may accept a transaction.
pub(crate) fn is_send_left_to_others(reply: &Reply) -> bool {
    is_behind(reply) || is_refused_for(reply, &[JOURNAL, SET_ASIDE])
}

/// Whether another node may give a better answer.
fn is_left_to_others(reply: &Reply, route: &Route) -> bool {
    let reasons: &[&str] = match route {
        Route::Send { .. } => return is_send_left_to_others(reply),
        Route::Follower(_) => &[BLOCK_NOT_HELD, FOLLOWERS_NOT_SERVED],
        Route::ByAddress => &[NO_ADDRESS_INDEX, BLOCK_NOT_HELD, STATE_NOT_HELD],
        Route::Read | Route::CheapRead | Route::Pool | Route::Account(_) | Route::NextNonce(_) => {
            &[BLOCK_NOT_HELD, STATE_NOT_HELD]
        }
        Route::Batch | Route::Validate | Route::Once => return is_behind(reply),
    };
    is_behind(reply) || is_refused_for(reply, reasons)
}

fn is_refused_for(reply: &Reply, reasons: &[&str]) -> bool {
    let refusal = reply.refusal();
    refusal.is_some_and(|refusal| reasons.contains(&refusal.reason()))
}
