//! Brings back the blocks below a backup's base: to the chain once it runs, or into files for a chain that starts elsewhere.

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_chain::{Backfill, Chain, StorageError, stored::StoredHistory};
use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::{
    BlockRanges, Height,
    registry_api::{CatchUp, StatusResponse},
};
use tokio::time::{Instant, sleep};

use crate::{backup::single::CLEAR, history::Reader};

/// Blocks that are added to a chain at a time, and their most bytes.
const BATCH: (u64, usize) = (4_096, 16 << 20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait for the nodes ends when none has added a block for this long. The registry then reports what is wrong.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// History that follows the start of a chain.
pub(super) struct Pending {
    pub(super) blocks: Box<dyn StoredHistory>,
    /// The blocks that the plan has promised.
    pub(super) promised: BlockRanges,
}

impl Pending {
    /// Serves the blocks that no node holds, and waits until the nodes have shared them.
    pub(super) async fn deliver(self, registry: &RegistryClient) -> anyhow::Result<()> {
        let reader = Reader::new(registry, None);
        let missing = reader.ask().await?.missing;
        let wanted = missing.within(&self.blocks.holds());
        let left = match wanted.is_empty() {
            true => missing,
            false => {
                output::note(&format!(
                    "The chain takes transactions. Restoring {wanted}; if you interrupt this, the archiver or a repeated command continues."
                ));
                let bar = output::long_bar(wanted.count()).with_finish(CLEAR);
                let progress = |left: &BlockRanges| {
                    bar.set_position(wanted.count().saturating_sub(left.count()));
                };
                reader.serve(self.blocks, progress).await?
            }
        };
        let lost = left.within(&self.promised);
        ensure!(
            lost.is_empty(),
            "the backup could not supply {lost}. `axolotl snapshot serve` takes them from another backup or a node's data"
        );
        if let Some(floor) = self.promised.with(&wanted.without(&left)).first() {
            await_nodes(registry, floor).await?;
        }
        Ok(())
    }
}

/// Waits until no node is fetching blocks above `floor`.
async fn await_nodes(registry: &RegistryClient, floor: Height) -> anyhow::Result<()> {
    let (mut least, mut deadline) = (u64::MAX, Instant::now());
    loop {
        let status: StatusResponse = registry.status().await?;
        let lacking = status
            .nodes
            .values()
            .filter_map(|node| match node.catching_up {
                Some(CatchUp::History { oldest, .. }) if node.is_healthy => {
                    oldest.0.checked_sub(floor.0)
                }
                _ => None,
            });
        let lacking = lacking.fold(0, u64::saturating_add);
        if lacking < least {
            (least, deadline) = (lacking, Instant::now() + STALL_TIMEOUT);
        }
        if lacking == 0 || Instant::now() >= deadline {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Adds the blocks from `floor` on below the oldest one of a chain that no node runs. Damage ends its history there, with a warning.
pub(super) fn load(
    chain: &Chain,
    source: &mut dyn StoredHistory,
    floor: Height,
) -> anyhow::Result<()> {
    let (mut backfill, top) = (Backfill::new(chain.clone())?, chain.oldest_block());
    let bar = output::long_bar(top.0.saturating_sub(floor.0)).with_finish(CLEAR);
    loop {
        while backfill.take_own(floor)? {}
        bar.set_position(top.0 - chain.oldest_block().0);
        let Some(heights) = backfill.wanted(BATCH.0, floor) else {
            return Ok(());
        };
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        for height in heights.rev().map(Height) {
            let Some(mut block) = source.read(height) else {
                break;
            };
            block.receipts.take_if(|receipts| receipts.is_empty());
            bytes +=
                block.block.len() + block.receipts.as_ref().map_or(0, |receipts| receipts.len());
            blocks.push(block);
            if bytes >= BATCH.1 {
                break;
            }
        }
        blocks.reverse();
        match backfill.add(&blocks) {
            Ok(()) if !blocks.is_empty() => {}
            Ok(()) | Err(StorageError::Repair { .. }) => {
                let oldest = chain.oldest_block();
                output::note(&format!(
                    "warning: the backup is damaged below block {oldest}, so the history starts there"
                ));
                return Ok(());
            }
            Err(error) => return Err(error).context("storing older blocks"),
        }
    }
}
