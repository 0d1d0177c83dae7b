//! Offers stored blocks to the nodes of a chain, through its registry.
//!
//! A *reader* is a process that serves old blocks from a backup or from a node's data. Every reader
//! runs the same loop: it offers its blocks, and answers the requests that the registry relays.

pub(crate) mod archive;
mod scratch;
pub(crate) mod snapshot;

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::Context;
use axolotl_chain::{UnverifiedBlock, stored::StoredHistory};
use axolotl_client::{
    output,
    registry::{RegistryClient, RegistryRefusal},
};
use axolotl_common::{
    BlockRanges, NodeId, ProcessId,
    registry_api::{HISTORY_OFFERS_PATH, OldBlocksOffer, OldBlocksOfferResponse},
};
use axolotl_ledger::ChainSpec;
use axolotl_storage::genesis_file::GenesisSummary;
use indicatif::ProgressFinish;
use reqwest::StatusCode;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

/// A reader gives up when the registry has not taken its offer for this long.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(30);
/// A reader gives up when no node has requested a block for this long. That happens, for example,
/// when a block above the reader's own blocks is lost.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// The pause before an offer is repeated: after a failure, and while a long read is under way.
const OFFER_INTERVAL: Duration = Duration::from_secs(1);

/// One reader, as the registry knows it.
pub(crate) struct HistoryReader<'a> {
    registry: &'a RegistryClient,
    process_id: ProcessId,
    data_source_node: Option<NodeId>,
}

impl<'a> HistoryReader<'a> {
    /// Returns a reader of the data of `node`, or of a backup if `node` is `None`.
    pub(crate) fn new(registry: &'a RegistryClient, node: Option<NodeId>) -> Self {
        Self {
            registry,
            process_id: ProcessId::generate(),
            data_source_node: node,
        }
    }

    /// Asks the registry which blocks are missing, without taking on a node's request.
    pub(crate) async fn query_missing_blocks(&self) -> anyhow::Result<OldBlocksOfferResponse> {
        self.offer(None).await
    }

    /// Posts an offer, and retries until the registry accepts it, refuses it permanently, or
    /// [`REGISTRY_TIMEOUT`] has passed.
    async fn offer(
        &self,
        offered_blocks: Option<BlockRanges>,
    ) -> anyhow::Result<OldBlocksOfferResponse> {
        let offer = OldBlocksOffer {
            serving_process_id: self.process_id,
            data_source_node: self.data_source_node.clone(),
            offered_blocks,
        };

        let deadline = Instant::now() + REGISTRY_TIMEOUT;
        loop {
            let posted = async {
                let response = self.registry.post(HISTORY_OFFERS_PATH, &offer).await?;
                self.registry.read_body(response).await?.json()
            };
            match posted.await {
                Err(error) if Instant::now() < deadline && !is_permanent_refusal(&error) => {
                    sleep(OFFER_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    /// Answers requests until the chain misses none of the blocks in `history`, or until no node
    /// requests them. Returns the blocks that are still missing. Shows progress on a terminal.
    pub(crate) async fn serve(
        &self,
        mut history: Box<dyn StoredHistory>,
    ) -> anyhow::Result<BlockRanges> {
        let mut last_request_at = Instant::now();
        let bar = output::long_bar(0).with_finish(ProgressFinish::AndClear);

        loop {
            let held_blocks = history.holds();
            let response = self.offer(Some(held_blocks.clone())).await?;

            let blocks_to_serve = response.blocks_no_node_holds.intersection(&held_blocks);
            let is_idle = response.relayed_block_request.is_none()
                && last_request_at.elapsed() > IDLE_TIMEOUT;
            if blocks_to_serve.is_empty() || is_idle {
                return Ok(response.blocks_no_node_holds);
            }

            let total = bar.length().unwrap_or(0).max(blocks_to_serve.count());
            bar.set_length(total);
            bar.set_position(total - blocks_to_serve.count());

            let Some(request) = response.relayed_block_request else {
                continue;
            };
            let data = hex::decode(&request.request_hex)
                .context("the registry relayed an invalid request")?;

            // Reaching a block in a backup may take hours. The node repeats its request meanwhile,
            // so keep contacting the registry, or the offer would expire.
            let mut read = pin!(spawn_blocking(move || (history.answer(&data), history)));
            let (answer, returned_history) = loop {
                match timeout(OFFER_INTERVAL, &mut read).await {
                    Ok(done) => break done?,
                    Err(_) => drop(self.offer(None).await),
                }
            };
            history = returned_history;
            last_request_at = Instant::now();

            let path = format!("/history/answers/{}", request.id);
            // Ignore a failure: the node asks again if the answer is lost.
            drop(
                self.registry
                    .put(&path, answer.unwrap_or_default().into())
                    .await,
            );
        }
    }
}

/// Returns the bytes that a block takes in memory.
pub(crate) fn size_of_block(block: &UnverifiedBlock) -> usize {
    let receipts = block.receipts.as_ref().map_or(0, |receipts| receipts.len());
    let revert_reasons = block.revert_reasons.as_ref().map_or(0, Vec::len);
    size_of::<UnverifiedBlock>()
        + block.encoded_block.len()
        + block.proof.size()
        + receipts
        + revert_reasons
}

/// Returns whether the registry would refuse the same call again.
fn is_permanent_refusal(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<RegistryRefusal>()
        .is_some_and(|refusal| {
            refusal.code.is_client_error() && refusal.code != StatusCode::REQUEST_TIMEOUT
        })
}

/// Returns whether the registry answered "404 Not Found".
fn is_not_found(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<RegistryRefusal>()
        .is_some_and(|refusal| refusal.code == StatusCode::NOT_FOUND)
}

/// Returns the chain's parameters, without the accounts of a large genesis.
pub(crate) async fn fetch_chain_spec(registry: &RegistryClient) -> anyhow::Result<Arc<ChainSpec>> {
    let text = match registry.fetch("/genesis/summary").await {
        Err(error) if is_not_found(&error) => registry.fetch("/genesis").await?,
        summary => summary?,
    };

    Ok(match GenesisSummary::or_document(&text.body)? {
        (document, Some(summary)) => ChainSpec::with_state_root(document, summary.state_root())?,
        (document, None) => ChainSpec::from_document(document)?.0,
    })
}
