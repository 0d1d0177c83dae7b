//! A disk that is full: the process ends with its reason, nothing that was acknowledged is lost, and
//! it starts again when there is room.

use alloy_primitives::keccak256;
use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_test_host::tmpfs::{Tmpfs, run};

use crate::{
    chain::{Call, Solo},
    harness::{DEADLINE, until},
};

/// Gives a file system another size.
fn resize(disk: &Tmpfs, size: &str) -> anyhow::Result<()> {
    run("mount", &["-o", &format!("remount,size={size}")], &disk.0)
}

/// Sends transactions of 100 kB, each after the receipt of the one before, until the node is gone;
/// gives how many were acknowledged.
async fn fill(rpc: &JsonRpcClient, first: u64) -> anyhow::Result<u64> {
    for nonce in first.. {
        let raw = Call::data(1, nonce, 100_000).sign()?;
        let hash = keccak256(&raw);
        let end = std::time::Instant::now() + DEADLINE;
        let mut is_sent = false;
        loop {
            // If the journal meets the full disk first, the node refuses clients and may recover.
            is_sent = is_sent || rpc.send_raw(&raw).await.is_ok();
            match rpc.receipt(hash).await {
                Err(_) => return Ok(nonce),
                Ok(Some(_)) => break,
                Ok(None) => ensure!(std::time::Instant::now() < end, "no receipt of {nonce}"),
            }
            // The pause of the poll.
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    }
    unreachable!("nonces do not end")
}

#[tokio::test]
async fn a_full_disk_stops_the_node_and_it_restarts_once_space_is_freed() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let disk = Tmpfs::mount(home.path().join("disk"), "12m")?;
    let solo = Solo::with_data(home.path(), &disk.0.join("data"))?;
    let mut acknowledged = 0;
    for room in ["16m", "20m"] {
        let mut node = solo.start().spawn()?;
        node.up().await?;
        let rpc = node.rpc().await?;
        acknowledged = fill(&rpc, acknowledged).await?;
        let status = node.ended(DEADLINE).await?;
        let log = node.log();
        ensure!(status.code() == Some(1), "{status}:\n{log}");
        ensure!(
            log.contains("the disk is full: free some space and start again"),
            "the reason is missing:\n{log}"
        );
        ensure!(!log.contains("panic"), "{log}");
        ensure!(!solo.data.join("stopped").exists(), "this was no clean end");

        resize(&disk, room)?;
        let node = solo.start().spawn()?;
        node.up().await?;
        let rpc = node.rpc().await?;
        for nonce in 0..acknowledged {
            let hash = keccak256(Call::data(1, nonce, 100_000).sign()?);
            let receipt = rpc.receipt(hash).await?;
            receipt.with_context(|| format!("LOST: transaction {nonce} of {acknowledged}"))?;
        }
        node.goes_on(3).await?;
        node.stop(&solo.data).await?;
        // One that was sent and not acknowledged may be in the chain.
        let sender = axolotl_client::accounts::SigningAccount::dev(1).address();
        let node = solo.start().spawn()?;
        acknowledged = until("the nonce", async || {
            Ok(node.rpc().await?.nonce(sender).await?)
        })
        .await?;
        node.stop(&solo.data).await?;
    }
    println!("MEASURED {acknowledged} acknowledged transactions outlived two full disks");
    ensure!(acknowledged > 20, "{acknowledged}");
    Ok(())
}

#[tokio::test]
async fn a_first_start_on_a_full_disk_fails_and_succeeds_once_there_is_space() -> anyhow::Result<()>
{
    let home = tempfile::tempdir()?;
    let elsewhere = tempfile::tempdir()?;
    let solo = Solo::new(elsewhere.path())?;
    let disk = Tmpfs::mount(home.path().join("disk"), "16k")?;
    let data = disk.0.join("data");
    let start = solo.start().env("DATA_DIR", data.display());
    start
        .refuses(1, &["the disk is full: free some space and start again"])
        .await?;
    let supervised = solo.start().env("DATA_DIR", data.display());
    supervised
        .env("DISK_FULL_EXIT_CODE", 28)
        .refuses(28, &["the disk is full"])
        .await?;
    resize(&disk, "16m")?;
    let node = start.spawn()?;
    node.up().await?;
    node.stop(&data).await?;

    run("mount", &["-o", "remount,ro"], &disk.0)?;
    start
        .refuses(1, &["Read-only file system", "mounted read-only"])
        .await?;
    Ok(())
}
