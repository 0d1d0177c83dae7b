//! A blocking JSON-RPC client for a node of the old chain. `genesis verify` also uses this client
//! to query the new chain.

mod connection;
mod pacing;
#[cfg(test)]
mod tests;
mod transport;

use std::{
    collections::VecDeque,
    iter,
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, U64, U256};
use anyhow::Context;
use axolotl_client::{json_rpc::quantity, options::check_url, output};
use axolotl_service::{bearer::BearerToken, http_client::TlsTrust, outbound::ProxySettings};
use indicatif::ProgressBar;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::runtime::{self, Runtime};

pub(crate) use self::connection::ConnectionArgs;
pub(super) use self::{pacing::AdaptivePageSize, transport::CallError};
use self::{
    pacing::Backoff,
    transport::{OldNodeRequestLimits, OldNodeTransport, Outcome},
};
use super::{
    begin_progress_step,
    heights::{OldBlock, OldChainAncestry, oldest_readable},
};

/// How long a request is retried: enough for a node to restart, and for a rate limit per minute.
const RETRY_TIMEOUT: Duration = Duration::from_mins(5);
/// How long the first call is retried. Its failure more likely means a wrong URL than an outage.
const FIRST_RETRY_TIMEOUT: Duration = Duration::from_secs(3);
/// A retry is announced to the user if its delay is at least this long.
const MIN_ANNOUNCED_DELAY: Duration = Duration::from_secs(3);
/// Most calls in one batch. By default geth takes 1,000, and Besu 1,024.
const MAX_BATCH_CALLS: usize = 256;
const GET_BLOCK: &str = "eth_getBlockByNumber";

/// Why a block is not the end of the old chain.
#[derive(Debug, thiserror::Error)]
pub(super) enum OldHeadFault {
    #[error("the node has no block {0}; check --at-block, and use a synced node with all blocks")]
    Missing(u64),
    #[error("block {0} was replaced during the import; freeze the old chain, and import again")]
    Reorganized(u64),
    #[error(
        "old block {later} has a transaction, which the state of block {head} lacks; freeze the old chain and import its \
         last block, or rehearse with another --chain-id"
    )]
    NotFrozen { head: u64, later: u64 },
    #[error(
        "the old node is still syncing (eth_syncing){}, so transactions would be lost; let it catch up, or rehearse with \
         another --chain-id",
        .behind.map_or(String::new(), |blocks| format!(", and {blocks} blocks behind"))
    )]
    Behind { behind: Option<u64> },
}

pub(crate) struct OldNode {
    transport: OldNodeTransport,
    runtime: Runtime,
    batch_size: Mutex<AdaptivePageSize>,
    /// The progress bar, which is suspended while a retry is announced so that it stays intact.
    progress: ProgressBar,
    pub(crate) chain_id: u64,
}

impl OldNode {
    /// Connects to the URL that `flag` names.
    pub(super) fn connect(
        flag: &str,
        url: &str,
        token: Option<&BearerToken>,
        outbound: &ProxySettings,
        trust: TlsTrust,
        progress: &ProgressBar,
    ) -> anyhow::Result<Self> {
        check_url(flag, url)?;
        let mut node = Self {
            transport: OldNodeTransport::new(url, token, outbound, trust)?,
            runtime: runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
            batch_size: Mutex::new(AdaptivePageSize::new(MAX_BATCH_CALLS)),
            progress: progress.clone(),
            chain_id: 0,
        };

        let mut retries = node.retries();
        let chain_id = loop {
            let error =
                match node.call::<U64>("eth_chainId", &json!([]), OldNodeRequestLimits::FIRST) {
                    Ok(id) => break id.to(),
                    Err(error) => error,
                };
            let timeout = if error.is_rate_limit() {
                RETRY_TIMEOUT
            } else {
                FIRST_RETRY_TIMEOUT
            };
            retries.wait(error, timeout).with_context(|| {
                format!("{flag} needs the HTTP JSON-RPC port of a running node")
            })?;
        };
        node.chain_id = chain_id;
        Ok(node)
    }

    fn retries(&self) -> RequestRetries<'_> {
        RequestRetries {
            node: self,
            backoff: Backoff::new(),
            first_failure_at: None,
        }
    }

    fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        params: &Value,
        limits: OldNodeRequestLimits,
    ) -> Result<T, CallError> {
        let call = self.transport.call(method, params, limits);
        self.transport
            .parse(self.runtime.block_on(call)?.get().as_bytes())
    }

    /// Calls a method, and retries while its failure is transient.
    pub(crate) fn get<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: &Value,
    ) -> anyhow::Result<T> {
        self.page(method, &mut AdaptivePageSize::new(1), |_| params.clone())
    }

    /// Calls a method like [`Self::get`], but does not retry if the request may have been too large
    /// for the node.
    pub(super) fn try_large<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: &Value,
    ) -> Result<T, CallError> {
        let mut retries = self.retries();
        loop {
            match self.call(method, params, OldNodeRequestLimits::WHOLE) {
                Err(error) if !error.is_overload() => retries.wait(error, RETRY_TIMEOUT)?,
                outcome => return outcome,
            }
        }
    }

    /// Fetches one page, with retries like [`Self::get`]. `params` builds the parameters for a
    /// given number of items. That number shrinks while the request overloads the node.
    pub(super) fn page<T: DeserializeOwned>(
        &self,
        method: &'static str,
        size: &mut AdaptivePageSize,
        params: impl Fn(usize) -> Value,
    ) -> anyhow::Result<T> {
        let mut retries = self.retries();
        loop {
            let items = size.get();
            let limits = match items {
                1 => OldNodeRequestLimits::WHOLE,
                _ => OldNodeRequestLimits::DIVISIBLE,
            };

            match self.call(method, &params(items), limits) {
                Ok(page) => {
                    size.note_success();
                    return Ok(page);
                }
                Err(error) if error.is_overload() && size.shrink_below(items) => {}
                Err(error) => retries.wait(error, RETRY_TIMEOUT).context(method)?,
            }
        }
    }

    /// Calls a method once for each of the parameters. The calls are sent in batches, lazily, as
    /// the iterator is consumed. A call that fails in its batch is repeated alone, because nodes
    /// limit the length, size and duration of a batch.
    pub(crate) fn batch<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: impl IntoIterator<Item = Value>,
    ) -> impl Iterator<Item = anyhow::Result<T>> {
        let mut params = params.into_iter();
        // The parameters whose results have not been yielded, and the outcomes of the first ones.
        let mut pending_params = VecDeque::new();
        let mut outcomes = VecDeque::new();

        iter::from_fn(move || {
            if outcomes.is_empty() {
                let room = MAX_BATCH_CALLS - pending_params.len();
                pending_params.extend(params.by_ref().take(room));
                outcomes = self
                    .send_batch(method, pending_params.make_contiguous())
                    .into();
            }

            let params = pending_params.pop_front()?;
            Some(match outcomes.pop_front() {
                Some(Ok(json)) => self.transport.parse(json.get().as_bytes()).context(method),
                _ => self.get(method, &params),
            })
        })
    }

    /// Sends as many of the first calls as the node accepts in one batch, and returns their
    /// outcomes. Returns no outcomes if the batch would have fewer than two calls.
    fn send_batch(&self, method: &str, params: &[Value]) -> Vec<Outcome> {
        loop {
            let calls = self.batch_size.lock().get().min(params.len());
            if calls < 2 {
                self.batch_size.lock().note_success();
                return Vec::new();
            }

            // Shrink a failed batch instead of waiting, and leave back-off to single calls. Besu's
            // error for a batch that is too long has the same code as a rate limit.
            let batch = self.transport.batch(method, &params[..calls]);
            let Ok(outcomes) = self.runtime.block_on(batch) else {
                self.batch_size.lock().shrink_below(calls);
                continue;
            };

            let is_overloaded = outcomes
                .iter()
                .filter_map(|outcome| outcome.as_ref().err())
                .any(|error| error.is_overload() || error.is_rate_limit());
            if is_overloaded {
                self.batch_size.lock().shrink_below(calls);
            } else {
                self.batch_size.lock().note_success();
            }
            return outcomes;
        }
    }

    pub(super) fn height(&self) -> anyhow::Result<u64> {
        Ok(self.get::<U64>("eth_blockNumber", &json!([]))?.to())
    }

    /// Returns the blocks at these heights, fetching them as the iterator is consumed.
    pub(super) fn blocks(
        &self,
        heights: RangeInclusive<u64>,
    ) -> impl Iterator<Item = anyhow::Result<OldBlock>> {
        self.blocks_as(heights, false, OldBlock::number)
    }

    /// Returns blocks like [`Self::blocks`], but parsed as `T`. `number` reads a block's height.
    pub(super) fn blocks_as<T: DeserializeOwned>(
        &self,
        heights: RangeInclusive<u64>,
        with_transactions: bool,
        number: fn(&T) -> u64,
    ) -> impl Iterator<Item = anyhow::Result<T>> {
        let params = heights
            .clone()
            .map(move |height| json!([U64::from(height), with_transactions]));
        self.batch::<Option<T>>(GET_BLOCK, params)
            .zip(heights)
            .map(move |(block, height)| {
                let block = block?.filter(|block| number(block) == height);
                Ok(block.ok_or(OldHeadFault::Missing(height))?)
            })
    }

    /// Returns the uncle of a block.
    pub(super) fn uncle(&self, block: B256, index: usize) -> anyhow::Result<OldBlock> {
        let params = json!([block, U64::from(index)]);
        self.get("eth_getUncleByBlockHashAndIndex", &params)
    }

    /// Reads the last blocks up to `at_block`, or up to the node's head.
    pub(super) fn ancestry(&self, at_block: Option<u64>) -> anyhow::Result<OldChainAncestry> {
        let height = self.height()?;
        let head = at_block.unwrap_or(height);
        if head > height {
            return Err(OldHeadFault::Missing(head).into());
        }

        // An Axolotl node may not hold the oldest of these blocks. They can be skipped, because its
        // state has their hashes, including those from before the chain's origin.
        let blocks = self
            .blocks(oldest_readable(head)..=head)
            .skip_while(|block| block.as_ref().is_err_and(is_not_held))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let oldest = blocks.first().ok_or(OldHeadFault::Missing(head))?.number();
        Ok(OldChainAncestry::of_blocks(&blocks, oldest, head)?)
    }

    /// Returns whether the block is part of the node's chain.
    pub(crate) fn has_block(&self, number: u64, hash: B256) -> anyhow::Result<bool> {
        let block: Option<OldBlock> = self.get(GET_BLOCK, &json!([U64::from(number), false]))?;
        Ok(block.is_some_and(|block| block.hash == hash))
    }

    /// Returns the hash of a block's parent, which the node itself may lack.
    pub(super) fn parent_hash(&self, number: u64) -> anyhow::Result<B256> {
        let block: OldBlock = self.get(GET_BLOCK, &json!([U64::from(number), false]))?;
        Ok(block.parent_hash)
    }

    /// Returns whether the node still serves the state of a block. After pruning, clients answer
    /// with an error or `null`.
    pub(crate) fn has_state(&self, height: u64) -> anyhow::Result<bool> {
        let params = json!([Address::ZERO, U64::from(height)]);
        match self.get::<U256>("eth_getBalance", &params) {
            Err(error) if is_unsupported(&error) => Ok(false),
            balance => balance.map(|_| true),
        }
    }

    /// Returns the height at which an Axolotl chain begins.
    pub(crate) fn own_origin(&self) -> anyhow::Result<u64> {
        #[derive(serde::Deserialize)]
        struct Status {
            #[serde(default)]
            origin: u64,
        }

        Ok(self.get::<Status>("axolotl_status", &json!([]))?.origin)
    }

    /// Returns the height of the node's first block. Only an Axolotl chain begins above 0, and its
    /// gateway may serve the blocks before that too.
    pub(crate) fn origin(&self) -> anyhow::Result<u64> {
        match self.blocks(0..=0).next().transpose() {
            Err(error) if is_not_held(&error) => self.own_origin(),
            first => first.map(|_| 0),
        }
    }

    /// Checks that the node knows of no blocks that it lacks.
    pub(super) fn check_synced(&self) -> anyhow::Result<()> {
        let progress = match self.get::<Value>("eth_syncing", &json!([])) {
            Ok(Value::Bool(false) | Value::Null) => return Ok(()),
            Err(error) if is_unsupported(&error) => return Ok(()),
            progress => progress?,
        };
        let height = |field: &str| quantity(progress.get(field)?);
        let heights = height("highestBlock").zip(height("currentBlock"));

        // geth also reports progress while it only indexes transactions, and so does a node that
        // has lost its validators.
        match heights.map(|(highest, current)| highest.saturating_sub(current)) {
            Some(0) => Ok(()),
            behind => Err(OldHeadFault::Behind { behind }.into()),
        }
    }

    /// Checks that only empty blocks follow the block `head` with this hash, and returns how many.
    pub(crate) fn check_frozen(
        &self,
        head: u64,
        hash: B256,
        progress: &ProgressBar,
    ) -> anyhow::Result<u64> {
        self.check_synced()?;
        if !self.has_block(head, hash)? {
            return Err(OldHeadFault::Reorganized(head).into());
        }

        let last = self.height()?;
        let count = last.saturating_sub(head);
        begin_progress_step(progress, "checking later blocks", count);
        for block in self.blocks(head + 1..=last) {
            let block = block?;
            if !block.transactions.is_empty() {
                let later = block.number();
                return Err(OldHeadFault::NotFrozen { head, later }.into());
            }
            progress.inc(1);
        }
        Ok(count)
    }
}

/// The attempts at one request.
struct RequestRetries<'a> {
    node: &'a OldNode,
    backoff: Backoff,
    first_failure_at: Option<Instant>,
}

impl RequestRetries<'_> {
    /// Waits before the next attempt. Returns the error instead if it is permanent, or if the
    /// attempts have been failing for `timeout`.
    fn wait(&mut self, error: CallError, timeout: Duration) -> Result<(), CallError> {
        let failing_for = self
            .first_failure_at
            .get_or_insert_with(Instant::now)
            .elapsed();
        if !error.is_transient() || failing_for >= timeout {
            return Err(error);
        }

        let delay = self.backoff.delay(error.retry_after());
        if delay >= MIN_ANNOUNCED_DELAY {
            let text = format!("Retrying in {} s: {error}", delay.as_secs());
            self.node.progress.suspend(|| output::note(&text));
        }

        let runtime = &self.node.runtime;
        runtime.block_on(async { tokio::time::sleep(delay).await });
        Ok(())
    }
}

/// Returns whether an error is a transient failure that outlasted all retries. Another download
/// method would then fail too.
pub(super) fn is_outage(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(CallError::is_transient)
}

/// Returns whether the node answered, and would give the same error again.
pub(crate) fn is_unsupported(error: &anyhow::Error) -> bool {
    error.is::<CallError>() && !is_outage(error)
}

/// Returns whether an Axolotl node answered that it does not hold the requested block.
pub(super) fn is_not_held(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CallError::Refused { reason: Some(code), .. }) if code == "block_not_held")
}
