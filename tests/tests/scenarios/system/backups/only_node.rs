//! The archive repairs the only node, even where the damage keeps that node from streaming blocks.

use std::{fs, os::unix::fs::FileExt, path::Path};

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_tests::{
    damage::{flip_block, segment},
    old_history::OldHistory,
    wait,
};
use serde_json::json;

use super::shell::{COMMAND, Shell};
use crate::system::restoring::{TO_DIRECTORY, voters};

/// The hash of no requests (EIP-7685).
const NO_REQUESTS: &str = "0xe3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Returns the first block from a height on that carries an epoch record.
async fn epoch_block(node: &JsonRpcClient, from: u64) -> anyhow::Result<u64> {
    for height in from..=node.block_number().await? {
        let block = node.call(
            "eth_getBlockByNumber",
            json!([format!("{height:#x}"), false]),
        );
        if block.await?["requestsHash"] != NO_REQUESTS {
            return Ok(height);
        }
    }
    anyhow::bail!("no block from {from} on begins an epoch")
}

/// Replaces the validator twice, and calls `damage` with the last one's data and the block that
/// began the first new epoch.
async fn is_repaired(damage: impl FnOnce(&Path, u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    let history = OldHistory::write(&gateway, &SigningAccount::dev(3), 10).await?;
    for node in ["node1", "node2"] {
        let before = voters(&shell, 1, &[]).await?;
        shell.run(&format!("nodes drain {node}")).await?;
        voters(&shell, 1, &before).await?;
    }
    wait::until("the others to leave", COMMAND, async || {
        let nodes = shell.status().await?.nodes;
        let mut healthy = nodes.values().filter(|node| node.is_healthy);
        let only = healthy.next().context("no node")?;
        ensure!(
            only.oldest_held_block.0 <= 1 && healthy.next().is_none(),
            "{nodes:?}"
        );
        Ok(())
    })
    .await?;
    let height = epoch_block(&gateway, history.last).await?;
    shell.archive_transfer(&gateway).await?;
    shell.run("down").await?;

    // The registry would otherwise read the block from these.
    for node in ["node1", "node2"] {
        let blocks = shell.path(&format!("chain/nodes/{node}/data/blocks"));
        if blocks.exists() {
            fs::remove_dir_all(blocks)?;
        }
    }
    damage(&shell.path("chain/nodes/node3/data"), height)?;

    shell.up(TO_DIRECTORY, "").await?;
    wait::until("the old blocks", COMMAND, async || {
        ensure!(epoch_block(&gateway, history.last).await? == height);
        history.check(&gateway).await
    })
    .await?;
    shell.archive_transfer(&gateway).await?;
    shell.run("down").await?;
    shell
        .run("backup verify archive --password-file pass")
        .await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_block_that_began_an_epoch_returns_from_the_archive() -> anyhow::Result<()> {
    is_repaired(flip_block).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_zeroed_start_of_the_block_log_returns_from_the_archive() -> anyhow::Result<()> {
    is_repaired(|data, _| {
        let log = fs::File::options()
            .write(true)
            .open(segment(data, "blocks"))?;
        Ok(log.write_all_at(&[0; 4 << 10], 0)?)
    })
    .await
}
