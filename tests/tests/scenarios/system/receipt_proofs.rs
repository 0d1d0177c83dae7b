//! Receipt proofs on the user's path: `axolotl tx --proof`, and then `axolotl verify`.

use std::{
    fs,
    sync::atomic::{AtomicUsize, Ordering},
};

use alloy_primitives::B256;
use anyhow::{Context, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, quantity};
use axolotl_common::registry_api::{NodeStatus, StatusResponse};
use axolotl_tests::{
    Acknowledged,
    cluster::{CALL, START},
    files,
    filled::COPIED,
    load,
    processes::{self, Signal},
    wait,
};
use serde_json::Value;

use super::{
    backups::shell::Shell,
    restoring::{CONSENTS, RESTORE, TO_DIRECTORY, lose_site, voters},
};

/// Saves a proof in a new file, and checks that the genesis hash proves what the receipt says. Returns the verdict.
///
/// `axolotl` runs the program with these arguments, and `flags` are those of `tx`.
pub(super) async fn prove(
    status: &StatusResponse,
    hash: B256,
    flags: &str,
    axolotl: impl AsyncFn(&str) -> anyhow::Result<String>,
) -> anyhow::Result<Value> {
    static SAVED: AtomicUsize = AtomicUsize::new(0);
    let file = format!("proof{}.json", SAVED.fetch_add(1, Ordering::Relaxed));
    prove_as(&file, status, hash, flags, axolotl).await
}

async fn prove_as(
    file: &str,
    status: &StatusResponse,
    hash: B256,
    flags: &str,
    axolotl: impl AsyncFn(&str) -> anyhow::Result<String>,
) -> anyhow::Result<Value> {
    let genesis = status.genesis_hash.context("no genesis")?;
    let save = format!("tx {hash} --proof {file} --json {flags}");
    let shown: Value = serde_json::from_str(&axolotl(save.trim_end()).await?)?;
    let verify = format!("verify {file} --genesis-hash {genesis} --json");
    let verdict: Value = serde_json::from_str(&axolotl(&verify).await?)?;
    let receipt = &shown["receipt"];
    ensure!(
        verdict["verified"] == true
            && verdict["transaction"] == hash.to_string()
            && verdict["block_hash"] == receipt["blockHash"]
            && verdict["height"].as_u64() == quantity(&receipt["blockNumber"])
            && verdict["gas_used"].as_u64() == quantity(&receipt["gasUsed"])
            && verdict["success"] == (receipt["status"] == "0x1")
            && assumes(&verdict, "former_keys"),
        "{verdict} for {receipt}"
    );
    Ok(verdict)
}

pub(super) fn assumes(verdict: &Value, code: &str) -> bool {
    let mut assumptions = verdict["assumptions"].as_array().into_iter().flatten();
    assumptions.any(|assumed| assumed["code"] == code)
}

async fn prove_in(shell: &Shell, sent: &Acknowledged, flags: &str) -> anyhow::Result<Value> {
    let status = shell.status().await?;
    let _ = fs::remove_file(shell.path("proof.json"));
    prove_as("proof.json", &status, sent.hash, flags, async |line| {
        shell.run(line).await
    })
    .await
}

/// Stops nodes for good. After SIGKILL they would only be restarted.
fn stop(shell: &Shell, nodes: &[NodeStatus]) -> anyhow::Result<()> {
    let running = shell.0.node_processes();
    nodes.iter().try_for_each(|node| {
        let process = running.get(node.id.as_str()).context("no process")?;
        processes::signal(process.pid, Signal::TERM)
    })
}

fn trusting(sent: &Acknowledged) -> String {
    format!("--trusted-block {}:{}", sent.block_number, sent.block_hash)
}

#[tokio::test(flavor = "multi_thread")]
async fn receipt_proofs_verify_across_validator_replacement_and_recovery_with_a_nonzero_genesis_height()
-> anyhow::Result<()> {
    let (shell, mut template) = (Shell::new()?, files::dev_template());
    files::set_origin(&mut template, files::HIGH_ORIGIN);
    // With a large genesis, successors join by state sync.
    files::enlarge_template(&mut template);
    fs::write(shell.path("chain.json"), template.to_string())?;
    let gateway = shell
        .up(
            &format!("{TO_DIRECTORY} WITHOUT=old-history"),
            "--nodes 4 --genesis chain.json",
        )
        .await?;
    let founders = voters(&shell, 4, &[]).await?;
    let first = load::transact(&gateway, 0, START).await?;
    ensure!(first.block_number > files::HIGH_ORIGIN);
    prove_in(&shell, &first, "").await?;

    stop(&shell, &founders[..1])?;
    let seated = voters(&shell, 4, &founders[..1]).await?;
    let is_new = |node: &&NodeStatus| founders.iter().all(|old| old.id != node.id);
    let successor = seated.iter().find(is_new).context("no successor")?;
    let log = shell
        .run(&format!("logs {} --tail 10000", successor.id))
        .await?;
    ensure!(log.contains(COPIED), "it did not join by state sync");
    let second = load::transact(&gateway, 0, START).await?;
    let direct = JsonRpcClient::new(&successor.rpc_url, CALL)?;
    for (sent, is_after) in [(&first, false), (&second, true)] {
        wait::until("the successor to hold the block", START, async || {
            direct.receipt(sent.hash).await?.context("no receipt")
        })
        .await?;
        let verdict = prove_in(&shell, sent, &format!("--rpc {}", direct.url())).await?;
        let mut changes = verdict["finality"]["changes"]
            .as_array()
            .into_iter()
            .flatten();
        let has_joined = changes.any(|change| change["joined"][0] == successor.id.as_str());
        ensure!(
            has_joined == is_after && !assumes(&verdict, "recovery"),
            "{verdict}"
        );
    }

    stop(&shell, &founders[1..3])?;
    voters(&shell, 4, &founders[..3]).await?;
    let third = load::transact(&gateway, 0, START).await?;
    let verdict = prove_in(&shell, &third, "").await?;
    ensure!(
        assumes(&verdict, "recovery") && !assumes(&verdict, "accepted_loss"),
        "{verdict}"
    );

    let trusted = trusting(&third);
    prove_in(&shell, &first, &trusted).await?;
    shell.run("down").await?;
    let verdict = shell.json(&format!("verify proof.json {trusted}")).await?;
    ensure!(
        verdict["is_ancestor"] == true && !assumes(&verdict, "former_keys"),
        "{verdict}"
    );
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proof_of_a_receipt_discarded_by_a_restore_fails_only_against_a_trusted_block()
-> anyhow::Result<()> {
    let shell = Shell::new()?;
    let gateway = shell.up(TO_DIRECTORY, "--nodes 1").await?;
    let genesis = shell.status().await?.genesis_hash.context("no genesis")?;
    // A block can be restored only from a base snapshot below it.
    shell.archived(1).await?;
    let kept = shell.archive_transfer(&gateway).await?;
    let abandoned = shell.archive_transfer(&gateway).await?;
    prove_in(&shell, &abandoned, "").await?;
    fs::rename(shell.path("proof.json"), shell.path("abandoned.json"))?;
    lose_site(&shell).await?;
    shell
        .run(&format!(
            "{RESTORE} {CONSENTS} --height {}",
            kept.block_number
        ))
        .await?;

    let new = load::transact(&gateway, 0, START).await?;
    let verdict = prove_in(&shell, &new, "").await?;
    ensure!(assumes(&verdict, "restore"), "{verdict}");
    let trusted = trusting(&new);
    prove_in(&shell, &kept, &trusted).await?;
    let stale = format!(
        "--trusted-block {}:{}",
        new.block_number, abandoned.block_hash
    );
    shell
        .refuses(
            &format!("tx {} --proof stale.json {stale}", new.hash),
            "was not saved",
        )
        .await?;
    shell.run("down").await?;
    let verdict = shell.json(&format!("verify proof.json {trusted}")).await?;
    ensure!(
        verdict["is_ancestor"] == true && verdict["height"] == kept.block_number,
        "{verdict}"
    );

    let by_genesis = format!("verify abandoned.json --genesis-hash {genesis}");
    ensure!(shell.run(&by_genesis).await?.contains("no later restore"));
    for verify in ["verify abandoned.json", &by_genesis] {
        shell
            .refuses(&format!("{verify} {trusted}"), "NOT verified")
            .await?;
    }
    shell.0.finish().await
}
