//! Serves the blocks below the origin from a frozen node of the old chain, or from a copy of its
//! blocks and receipts (`HISTORY_URL`).
//!
//! ```text
//! plan       decides which chain a call is about; pure
//! old_node   requests to the old node, and the check of its last block
//! old_copy   answers those requests from a directory instead
//! lookup     finds out whether a hash belongs to this chain
//! ranges     joins logs and traces across the origin
//! answer     reads and writes answers within the limits
//! monitor    reports an old node that is down, wrong or not frozen
//! index      checks that the old node finds an early transaction by its hash
//! ```
//!
//! One of this chain's nodes sees every call first, so its method list, parameter checks and range
//! limits apply to old blocks too. The old node gets a new request with only the method and
//! parameters of a listed read. It is trusted for blocks below the origin, and for nothing else.
//!
//! A follower without `HISTORY_URL` uses its upstreams as the old node, under the same rules. A
//! gateway without it has no source, and so refuses every hash that this chain does not know.

pub(crate) mod answer;
mod index;
mod lookup;
pub(crate) mod monitor;
mod old_copy;
mod old_node;
pub(crate) mod plan;
mod ranges;

use std::{pin::pin, sync::Arc, time::Duration};

use alloy_primitives::U64;
use axolotl_common::{Height, Origin, head_mark::HeadMark};
use axolotl_jsonrpc::{
    error::{ErrorKind, RpcError},
    reasons::{
        ABANDONED_TIMELINE, BLOCK_NOT_HELD, HISTORY_UNAVAILABLE, NO_UPSTREAM, STATE_NOT_HELD,
    },
};
use axolotl_service::{http_client::TlsTrust, http_server::ConnectionTable};
use futures::future::{BoxFuture, Either, select};
use serde_json::json;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

pub use self::old_node::OldEndpoints;
use self::{
    answer::{HistoryAnswerLimits, RawResult},
    index::IndexVerdict,
    old_copy::OldChainCopy,
    old_node::{OldChainSources, OldNode, OldNodeSession},
    plan::{HistoryPlan, LookupHash},
};
use crate::{
    call::ClientCall,
    config::{HistoryConfig, HistoryUrl},
    relay::{NODE_WAIT, NodeSelection, Relay},
    reply::{Refused, Reply},
    warnings::HistoryFault,
};

/// How long the check that an upstream has the old chain's last block stays valid. The gateway next
/// to the old node repeats that check for each call. If each tier of followers did so too, it would
/// double the old node's load.
const UPSTREAM_CHECK_TTL: Duration = Duration::from_secs(1);
/// How long a call waits for the first check of the old node's index, which takes up to about 230
/// requests. Without the wait, a gateway that has just started would refuse every unknown hash.
const FIRST_INDEX_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The blocks below the origin.
pub(crate) struct OldChainHistory {
    old_node: OldNode,
    limits: HistoryAnswerLimits,
    /// Wakes the monitor when the old node has failed a client's call.
    call_failure_signal: Notify,
    /// The monitor's verdict on the old node's index; `None` until its first check.
    index_verdict: watch::Sender<Option<IndexVerdict>>,
    /// Whether the old node is a follower's upstream, which need not have any old block.
    is_served_by_upstreams: bool,
    /// Whether the blocks before the first one of a copy are given up.
    is_earlier_history_waived: bool,
}

/// What the old chain has under a hash.
enum OldChainMatch<'a> {
    /// The result of the call, which itself shows that it belongs to an old block.
    Result(RawResult),
    /// The height of the block that the call is about.
    Block(OldNodeSession<'a>, u64),
}

impl OldChainHistory {
    pub(crate) fn new(
        config: &HistoryConfig,
        is_earlier_history_waived: bool,
        trust: TlsTrust,
        connections: Arc<ConnectionTable>,
    ) -> reqwest::Result<Self> {
        let limits =
            HistoryAnswerLimits::new(config.max_answer_bytes, config.max_logs, connections);
        let sources = match &config.url {
            HistoryUrl::Directory(directory) => {
                OldChainSources::Copy(OldChainCopy::new(directory.clone()))
            }
            HistoryUrl::Node(url) => {
                let endpoint = old_node::named_endpoint(url, &config.outbound_proxy, trust)?;
                OldChainSources::Servers(Arc::new(move || vec![endpoint.clone()]))
            }
        };
        Ok(Self {
            old_node: OldNode::new(sources, limits.clone(), Duration::ZERO),
            limits,
            call_failure_signal: Notify::new(),
            index_verdict: watch::Sender::new(None),
            is_served_by_upstreams: false,
            is_earlier_history_waived,
        })
    }

    /// Returns the old history as the upstreams of a follower serve it.
    pub(crate) fn of_upstreams(
        upstreams: OldEndpoints,
        max_answer_bytes: usize,
        max_logs: usize,
        connections: Arc<ConnectionTable>,
    ) -> Self {
        let limits = HistoryAnswerLimits::new(max_answer_bytes, max_logs, connections);
        Self {
            old_node: OldNode::new(
                OldChainSources::Servers(upstreams),
                limits.clone(),
                UPSTREAM_CHECK_TTL,
            ),
            limits,
            call_failure_signal: Notify::new(),
            // An upstream checks the index of its own source.
            index_verdict: watch::Sender::new(Some(IndexVerdict::Complete)),
            is_served_by_upstreams: true,
            is_earlier_history_waived: false,
        }
    }

    /// Returns what a call may need from the old chain. Until a node has reported the origin, any
    /// height may belong to the old chain.
    pub(crate) fn plan(relay: &Relay, call: &ClientCall) -> Option<HistoryPlan> {
        let origin = relay
            .client
            .origin()
            .unwrap_or(Origin::at(Height(u64::MAX)));
        HistoryPlan::of(call, origin)
    }

    /// Answers a call from the chain that it is about. `from_this_chain` answers the call from this
    /// chain's nodes.
    pub(crate) async fn answer(
        &self,
        relay: &Relay,
        call: &ClientCall,
        seen: &HeadMark,
        from_this_chain: BoxFuture<'_, Result<Reply, Refused>>,
    ) -> Result<Reply, Refused> {
        let outcome = self.route(relay, call, seen, from_this_chain).await;
        let is_unavailable = matches!(&outcome, Err(why) if why.reason() == HISTORY_UNAVAILABLE);
        if !is_unavailable {
            return outcome;
        }

        if self.is_served_by_upstreams {
            return answer_without_history(relay, call, seen).await;
        }
        self.call_failure_signal.notify_one();
        outcome
    }

    async fn route(
        &self,
        relay: &Relay,
        call: &ClientCall,
        seen: &HeadMark,
        from_this_chain: BoxFuture<'_, Result<Reply, Refused>>,
    ) -> Result<Reply, Refused> {
        let Some(origin) = wait_for_origin(relay).await else {
            return Ok(relay.reply_without_node());
        };
        let Some(plan) = HistoryPlan::of(call, origin) else {
            return from_this_chain.await;
        };

        // Ask this chain first. For an old height or range, its node only validates the call.
        let reply = match plan {
            HistoryPlan::Hash(_) => from_this_chain.await?,
            _ => {
                relay
                    .relay(&call.raw_json, &NodeSelection::Validate, seen)
                    .await
            }
        };
        let reply = reply.prefetch().await;

        let has_no_source = self.is_served_by_upstreams && is_cut_off(&reply);
        if has_no_source || is_conclusive(&reply, plan) {
            return Ok(reply);
        }

        match plan {
            HistoryPlan::Block(height) => {
                self.read(&self.old_node.open(relay).await?, call, height)
                    .await
            }
            HistoryPlan::Hash(key) => match self.locate(relay, call, key, seen).await? {
                Some(OldChainMatch::Result(result)) => self.write(call, &result).await,
                Some(OldChainMatch::Block(old, height)) => self.read(&old, call, height).await,
                None => Ok(reply),
            },
            HistoryPlan::Range(range) => {
                let search = ranges::SplitRangeSearch {
                    old_node_session: self.old_node.open(relay).await?,
                    limits: &self.limits,
                    relay,
                    call,
                    min_head: seen,
                    range,
                };
                search.answer().await
            }
        }
    }

    /// Returns what the old chain has under a hash, unless this chain knows it.
    async fn locate(
        &self,
        relay: &Relay,
        call: &ClientCall,
        key: LookupHash,
        seen: &HeadMark,
    ) -> Result<Option<OldChainMatch<'_>>, Refused> {
        if lookup::is_known(relay, key, &call.method, seen).await {
            return Ok(None);
        }

        // Search the old chain and this chain's pools concurrently. A transaction that is in a pool
        // belongs to this chain, so a failure of the old node does not matter then.
        let in_old_chain = pin!(self.find(relay, call, key));
        let is_pooled = pin!(lookup::is_in_any_pool(relay, key, seen));
        match select(in_old_chain, is_pooled).await {
            Either::Left((Ok(found), _)) => Ok(found),
            Either::Left((Err(fault), is_pooled)) => {
                if is_pooled.await {
                    Ok(None)
                } else {
                    Err(fault)
                }
            }
            Either::Right((true, _)) => Ok(None),
            Either::Right((false, in_old_chain)) => in_old_chain.await,
        }
    }

    /// Looks up a hash in the old chain.
    async fn find(
        &self,
        relay: &Relay,
        call: &ClientCall,
        key: LookupHash,
    ) -> Result<Option<OldChainMatch<'_>>, Refused> {
        let old = self.old_node.open(relay).await?;
        let is_transaction = &*call.method == "eth_getTransactionByHash";

        // A transaction or receipt contains its block number, which saves a separate lookup.
        if is_transaction || &*call.method == "eth_getTransactionReceipt" {
            let result = old
                .call(&call.method, &plan::forwarded_params(call)?)
                .await??;
            if let Some(height) = result.block_number() {
                return Ok(
                    (height <= old.old_chain_last_height).then_some(OldChainMatch::Result(result))
                );
            }

            // A missing receipt may be a gap in the old node's data, which only the lookup of the
            // transaction below can show. An upstream has already made that lookup.
            if (is_transaction || self.is_served_by_upstreams) && result.is_null() {
                return self.check_is_complete(&old, key).await.map(|()| None);
            }
        }

        match old.height_of(key).await? {
            Some(height) => Ok(Some(OldChainMatch::Block(old, height))),
            None => self.check_is_complete(&old, key).await.map(|()| None),
        }
    }

    /// Refuses a hash that the source does not know, if that proves nothing: the old node's index may
    /// be incomplete, or the old chain itself continued one that the copy lacks.
    async fn check_is_complete(
        &self,
        old: &OldNodeSession<'_>,
        key: LookupHash,
    ) -> Result<(), Refused> {
        if self.is_earlier_history_waived {
            return Ok(());
        }

        let is_transaction = matches!(key, LookupHash::Transaction(_));
        let may_be_unindexed = is_transaction && !self.is_index_complete().await;
        if may_be_unindexed {
            return Err(before_history(key, old.old_chain_last_height + 1));
        }

        match old.first_copied_height().await? {
            None | Some(0) => Ok(()),
            Some(first_height) => Err(before_history(key, first_height)),
        }
    }

    async fn is_index_complete(&self) -> bool {
        let mut verdict = self.index_verdict.subscribe();
        let _ = timeout(FIRST_INDEX_CHECK_TIMEOUT, verdict.wait_for(Option::is_some)).await;
        *self.index_verdict.borrow() == Some(IndexVerdict::Complete)
    }

    /// Forwards a call about the old block at `height`.
    async fn read(
        &self,
        old: &OldNodeSession<'_>,
        call: &ClientCall,
        height: u64,
    ) -> Result<Reply, Refused> {
        let result = old
            .call(&call.method, &plan::forwarded_params(call)?)
            .await??;

        if result.is_null() {
            // The old chain has this block, so null is valid only for an index past its end.
            let count_method = "eth_getBlockTransactionCountByNumber";
            let params = json!([U64::from(height)]);
            let is_index_past_end = plan::takes_index(&call.method)
                && old
                    .ask::<Option<U64>>(count_method, &params)
                    .await?
                    .is_some();
            if !is_index_past_end {
                return Err(HistoryFault::Lacks(height).into());
            }
        }

        self.write(call, &result).await
    }

    async fn write(&self, call: &ClientCall, result: &RawResult) -> Result<Reply, Refused> {
        let mut out = self.limits.begin(call)?;
        out.push(result.as_ref())?;
        Ok(answer::finish(out).await?)
    }
}

/// Answers a call by hash at a gateway that has no source of old blocks. Refuses the hash unless
/// this chain or one of its pools knows it.
pub(crate) async fn refuse_unknown_hash(
    relay: &Relay,
    call: &ClientCall,
    seen: &HeadMark,
    from_this_chain: BoxFuture<'_, Result<Reply, Refused>>,
) -> Result<Reply, Refused> {
    let Some(origin) = wait_for_origin(relay).await else {
        return Ok(relay.reply_without_node());
    };
    let Some(plan @ HistoryPlan::Hash(key)) = HistoryPlan::of(call, origin) else {
        return from_this_chain.await;
    };

    let reply = from_this_chain.await?.prefetch().await;
    let is_answered = is_cut_off(&reply) || is_conclusive(&reply, plan);
    if is_answered
        || lookup::is_known(relay, key, &call.method, seen).await
        || lookup::is_in_any_pool(relay, key, seen).await
    {
        return Ok(reply);
    }
    Err(before_history(key, origin.height().0))
}

/// Returns the origin, which the first node that answers reports.
async fn wait_for_origin(relay: &Relay) -> Option<Origin> {
    if relay.client.origin().is_none() {
        relay.nodes.wait_for_one(NODE_WAIT).await;
    }
    relay.client.origin()
}

/// Returns whether a node says that it has lost its chain. The error for missing history would hide
/// that cause, and keep a wallet polling.
fn is_cut_off(reply: &Reply) -> bool {
    reply
        .refusal()
        .is_some_and(|refusal| [NO_UPSTREAM, ABANDONED_TIMELINE].contains(&refusal.reason()))
}

/// Returns the refusal of an unknown hash that may belong to a block below `first_height`.
fn before_history(key: LookupHash, first_height: u64) -> Refused {
    let error = match key {
        LookupHash::Block(hash) => RpcError::hash_before_history(&hash, first_height),
        LookupHash::Transaction(hash) => RpcError::transaction_before_history(&hash, first_height),
    };
    error.into()
}

/// Answers a call about the old chain while no upstream serves that chain. A node refuses an old height
/// itself. A call by hash is refused here, because the node would answer `null`, from which a
/// payment system could conclude that it may pay again.
async fn answer_without_history(
    relay: &Relay,
    call: &ClientCall,
    seen: &HeadMark,
) -> Result<Reply, Refused> {
    let origin = relay.client.origin().unwrap_or_default();
    match HistoryPlan::of(call, origin) {
        Some(HistoryPlan::Hash(key)) => Err(before_history(key, origin.height().0)),
        _ => Ok(relay
            .relay(&call.raw_json, &NodeSelection::Read, seen)
            .await),
    }
}

/// Returns whether the reply of this chain's nodes stands, whatever the old node has.
fn is_conclusive(reply: &Reply, plan: HistoryPlan) -> bool {
    match (reply.refusal(), plan) {
        _ if !reply.status.is_success() => true,
        (Some(refusal), _) if [BLOCK_NOT_HELD, STATE_NOT_HELD].contains(&refusal.reason()) => false,
        // As in geth, "not found" has no code of its own.
        (Some(refusal), HistoryPlan::Hash(_)) => refusal.code != ErrorKind::Server as i64,
        (Some(_), _) => true,
        (None, HistoryPlan::Hash(_)) => !reply.is_null(),
        (None, _) => false,
    }
}
