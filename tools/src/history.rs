//! Offers stored blocks to the nodes of a chain, through its registry: the loop that every reader runs.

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
/// A reader gives up when no node has asked for this long, as when a block above its own is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause before an offer is repeated: after a failure, and while a long read is under way.
const INTERVAL: Duration = Duration::from_secs(1);

/// One reader, as the registry knows it.
pub(crate) struct HistoryReader<'a> {
    registry: &'a RegistryClient,
    id: ProcessId,
    node: Option<NodeId>,
}

impl<'a> HistoryReader<'a> {
    /// Returns a reader of this node's data, or of a backup.
    pub(crate) fn new(registry: &'a RegistryClient, node: Option<NodeId>) -> Self {
        Self {
            registry,
            id: ProcessId::generate(),
            node,
        }
    }

    /// Asks which blocks are missing, and takes no request.
    pub(crate) async fn ask(&self) -> anyhow::Result<OldBlocksOfferResponse> {
        self.offer(None).await
    }

    async fn offer(&self, holds: Option<BlockRanges>) -> anyhow::Result<OldBlocksOfferResponse> {
        let offer = OldBlocksOffer {
            serving_process_id: self.id,
            data_source_node: self.node.clone(),
            offered_blocks: holds,
        };
        let deadline = Instant::now() + REGISTRY_TIMEOUT;
        loop {
            let posted = async {
                self.registry
                    .whole(self.registry.post(HISTORY_OFFERS_PATH, &offer).await?)
                    .await?
                    .json()
            };
            match posted.await {
                Err(error) if Instant::now() < deadline && !is_final(&error) => {
                    sleep(INTERVAL).await;
                }
                work => return work,
            }
        }
    }

    /// Answers requests until none of its blocks is missing, or no node takes them. Returns the blocks that still are. On a terminal it shows
    /// progress.
    pub(crate) async fn serve(
        &self,
        mut history: Box<dyn StoredHistory>,
    ) -> anyhow::Result<BlockRanges> {
        let (mut asked, bar) = (
            Instant::now(),
            output::long_bar(0).with_finish(ProgressFinish::AndClear),
        );
        loop {
            let holds = history.holds();
            let work = self.offer(Some(holds.clone())).await?;
            let left = work.missing_blocks.intersection(&holds);
            if left.is_empty()
                || (work.relayed_block_request.is_none() && asked.elapsed() > IDLE_TIMEOUT)
            {
                return Ok(work.missing_blocks);
            }
            let total = bar.length().unwrap_or(0).max(left.count());
            bar.set_length(total);
            bar.set_position(total - left.count());
            let Some(request) = work.relayed_block_request else {
                continue;
            };
            let data = hex::decode(&request.request_hex)
                .context("the registry relayed an invalid request")?;
            let mut read = pin!(spawn_blocking(move || (history.answer(&data), history)));
            let (answer, back) = loop {
                // A backup may take hours to reach a block. The node asks again, and the offer must not lapse meanwhile.
                match timeout(INTERVAL, &mut read).await {
                    Ok(done) => break done?,
                    Err(_) => drop(self.offer(None).await),
                }
            };
            (history, asked) = (back, Instant::now());
            let path = format!("/history/answers/{}", request.id);
            // The node asks again if the answer is lost.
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
    let failures = block.revert_reasons.as_ref().map_or(0, Vec::len);
    size_of::<UnverifiedBlock>() + block.block.len() + block.proof.size() + receipts + failures
}

/// Whether the registry will refuse the same call again.
fn is_final(error: &anyhow::Error) -> bool {
    let refusal = error.downcast_ref::<RegistryRefusal>();
    refusal.is_some_and(|refusal| {
        refusal.code.is_client_error() && refusal.code != StatusCode::REQUEST_TIMEOUT
    })
}

/// Whether the registry does not know the path.
pub(crate) fn is_absent(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<RegistryRefusal>()
        .is_some_and(|refusal| refusal.code == StatusCode::NOT_FOUND)
}

/// Returns the chain's parameters, without the accounts of a large genesis.
pub(crate) async fn spec(registry: &RegistryClient) -> anyhow::Result<Arc<ChainSpec>> {
    let text = match registry.fetch("/genesis/summary").await {
        Err(error) if is_absent(&error) => registry.fetch("/genesis").await?,
        summary => summary?,
    };
    Ok(match GenesisSummary::or_document(&text.body)? {
        (document, Some(summary)) => ChainSpec::with_state_root(document, summary.state_root())?,
        (document, None) => ChainSpec::from_document(document)?.0,
    })
}
