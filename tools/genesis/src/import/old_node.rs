//! A blocking JSON-RPC client for a node of the old chain.

use std::{io::Write, ops::RangeInclusive, time::Duration};

use alloy_primitives::{Address, U64, U256};
use anyhow::{Context, bail};
use axolotl_client::{
    http,
    json_rpc::{JsonRpc, RpcError},
    options::check_url,
};
use axolotl_service::{basic_auth, bearer::BearerToken, http_client::Trust};
use indicatif::ProgressBar;
use reqwest::header::{AUTHORIZATION, HeaderMap};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::runtime::{self, Runtime};

use super::{
    begin,
    heights::{Ancestry, OldBlock, OldHead, oldest_readable},
};

/// A trace, or a page with a large contract, may take minutes.
const READ_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout of the first call, so that a wrong address fails soon.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Backoff while the node is unreachable or overloaded.
const RETRY_DELAYS_MS: [u64; 4] = [100, 400, 1_500, 5_000];
/// Error codes for a timeout and for a rate limit.
const TRANSIENT_CODES: [i64; 2] = [-32002, -32005];
/// HTTP statuses of a rate limit, and of a proxy that cannot reach the node.
const TRANSIENT_STATUSES: [u16; 4] = [429, 502, 503, 504];
/// Blocks in one batch; each may list thousands of transactions.
const BATCH_BLOCKS: u64 = 64;
const GET_BLOCK: &str = "eth_getBlockByNumber";

/// Why a block is not the end of the old chain.
#[derive(Debug, thiserror::Error)]
pub(super) enum HeadFault {
    #[error("the node has no block {0}; check --at-block, and use a synced node with all blocks")]
    Missing(u64),
    #[error("block {0} was replaced during the import; freeze the old chain, and import again")]
    Reorganized(u64),
    #[error(
        "old block {later} has a transaction, which the state of block {head} lacks; freeze the old chain and import its \
         last block, or rehearse with another --chain-id"
    )]
    NotFrozen { head: u64, later: u64 },
}

pub(super) struct OldNode {
    rpc: JsonRpc,
    /// For responses that do not fit into memory.
    http: reqwest::Client,
    credentials: HeaderMap,
    runtime: Runtime,
    pub(super) chain_id: u64,
}

impl OldNode {
    /// Connects to the URL that `flag` names.
    pub(super) fn connect(
        flag: &str,
        url: &str,
        token: Option<&BearerToken>,
    ) -> anyhow::Result<Self> {
        check_url(flag, url)?;
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let client = |timeout| http::rpc_client(url, Trust::System, token, timeout);
        let chain_id = runtime.block_on(client(CONNECT_TIMEOUT)?.chain_id());
        let credentials = basic_auth::split(url).1.map(|value| (AUTHORIZATION, value));
        Ok(Self {
            chain_id: chain_id.with_context(|| {
                format!("{flag} needs the HTTP JSON-RPC port of a running node, and --rpc-token-file if that requires a token")
            })?,
            rpc: client(READ_TIMEOUT)?,
            http: http::client_of(Trust::System, token, READ_TIMEOUT)?,
            credentials: HeaderMap::from_iter(credentials),
            runtime,
        })
    }

    /// Repeats a request that fails with a transient [`RpcError`].
    pub(super) fn with_retries<T>(
        &self,
        mut request: impl FnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        for delay in RETRY_DELAYS_MS.map(Duration::from_millis) {
            match request() {
                Err(error) if is_transient(&error) => self
                    .runtime
                    .block_on(async { tokio::time::sleep(delay).await }),
                outcome => return outcome,
            }
        }
        request()
    }

    pub(super) fn get<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: &Value,
    ) -> anyhow::Result<T> {
        self.with_retries(|| {
            Ok(self
                .runtime
                .block_on(self.rpc.get(method, params.clone()))?)
        })
        .context(method)
    }

    /// Calls a method with each of the parameters, in one batch. A call that fails there is repeated alone when its result
    /// is taken, because nodes limit the length, size and time of a batch.
    pub(super) fn batch<T: DeserializeOwned>(
        &self,
        method: &'static str,
        params: Vec<Value>,
    ) -> impl Iterator<Item = anyhow::Result<T>> {
        let results =
            (params.len() > 1).then(|| self.runtime.block_on(self.rpc.batch(method, &params)));
        let mut results = results.and_then(Result::ok).into_iter().flatten();
        params.into_iter().map(move |params| {
            let result = results
                .next()
                .and_then(|result| T::deserialize(result.ok()?).ok());
            result.map_or_else(|| self.get(method, &params), Ok)
        })
    }

    /// Copies the response to a call to `out`, whatever its size.
    pub(super) fn stream(
        &self,
        method: &str,
        params: &Value,
        out: &mut dyn Write,
    ) -> anyhow::Result<()> {
        let unreachable = |error: reqwest::Error| RpcError::Unreachable {
            url: self.rpc.url().to_owned(),
            why: http::cause(&error),
            is_silent: error.is_connect() || error.is_timeout(),
        };
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let request = self
            .http
            .post(self.rpc.url())
            .headers(self.credentials.clone())
            .json(&call);
        self.runtime.block_on(async {
            let mut response = request.send().await.map_err(unreachable)?;
            if TRANSIENT_STATUSES.contains(&response.status().as_u16()) {
                bail!(RpcError::Unreachable {
                    url: self.rpc.url().to_owned(),
                    why: format!("HTTP {}", response.status()),
                    is_silent: false,
                });
            }
            while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
                out.write_all(&chunk)?;
            }
            Ok(())
        })
    }

    fn height(&self) -> anyhow::Result<u64> {
        Ok(self.get::<U64>("eth_blockNumber", &json!([]))?.to())
    }

    /// Returns the blocks at these heights, which it fetches as they are taken.
    pub(super) fn blocks(
        &self,
        heights: RangeInclusive<u64>,
    ) -> impl Iterator<Item = anyhow::Result<OldBlock>> {
        let last = *heights.end();
        heights
            .step_by(BATCH_BLOCKS as usize)
            .flat_map(move |first| {
                let heights = first..=last.min(first.saturating_add(BATCH_BLOCKS - 1));
                let params = heights
                    .clone()
                    .map(|height| json!([U64::from(height), false]));
                self.batch::<Option<OldBlock>>(GET_BLOCK, params.collect())
                    .zip(heights)
                    .map(|(block, height)| {
                        let block = block?.filter(|block| block.number() == height);
                        Ok(block.ok_or(HeadFault::Missing(height))?)
                    })
            })
    }

    /// Reads the last blocks up to `at_block`, or up to the node's head.
    pub(super) fn ancestry(&self, at_block: Option<u64>) -> anyhow::Result<Ancestry> {
        let height = self.height()?;
        let head = at_block.unwrap_or(height);
        if head > height {
            return Err(HeadFault::Missing(head).into());
        }
        // An Axolotl chain has the hashes in its state, also those from before its origin.
        let blocks = self.blocks(oldest_readable(head)..=head);
        let blocks = blocks.skip_while(|block| block.as_ref().is_err_and(is_not_held));
        let blocks = blocks.collect::<anyhow::Result<Vec<_>>>()?;
        let oldest = blocks.first().ok_or(HeadFault::Missing(head))?.number();
        Ok(Ancestry::of_blocks(&blocks, oldest, head)?)
    }

    /// Returns whether the block is part of the node's chain.
    pub(super) fn has(&self, head: OldHead) -> anyhow::Result<bool> {
        let block: Option<OldBlock> =
            self.get(GET_BLOCK, &json!([U64::from(head.number), false]))?;
        Ok(block.is_some_and(|block| block.hash == head.hash))
    }

    /// Returns whether the node still serves the state of a block. After pruning, clients answer with an error or `null`.
    pub(super) fn has_state(&self, head: OldHead) -> anyhow::Result<bool> {
        let params = json!([Address::ZERO, U64::from(head.number)]);
        match self.get::<U256>("eth_getBalance", &params) {
            Err(error) if is_unsupported(&error) => Ok(false),
            balance => balance.map(|_| true),
        }
    }

    /// Checks that only empty blocks follow `head`, and returns how many.
    pub(super) fn check_frozen(
        &self,
        head: OldHead,
        progress: &ProgressBar,
    ) -> anyhow::Result<u64> {
        if !self.has(head)? {
            return Err(HeadFault::Reorganized(head.number).into());
        }
        let (head, last) = (head.number, self.height()?);
        let count = last.saturating_sub(head);
        begin(progress, "checking later blocks", count);
        for block in self.blocks(head + 1..=last) {
            let block = block?;
            if !block.transactions.is_empty() {
                let later = block.number();
                return Err(HeadFault::NotFrozen { head, later }.into());
            }
            progress.inc(1);
        }
        Ok(count)
    }
}

fn is_transient(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(RpcError::Unreachable { .. }) => true,
        Some(RpcError::Refused { code, .. }) => TRANSIENT_CODES.contains(code),
        _ => false,
    }
}

/// Returns whether the node answered, and would give the same error again.
pub(super) fn is_unsupported(error: &anyhow::Error) -> bool {
    error.is::<RpcError>() && !is_transient(error)
}

fn is_not_held(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(RpcError::Refused { reason: Some(code), .. }) if code == "block_not_held")
}
