//! Old blocks on nodes that the registry does not manage, and from peers that forge them.

use std::path::Path;

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{
    Height,
    registry_api::{Notice, StatusResponse},
};
use axolotl_tests::{
    Cluster, FilledChain, Options, binaries,
    cluster::START,
    docker::run,
    filled::client_of,
    middleman::{Deceit, FORGED_BLOCK, Middleman},
    processes::{self, Signal},
    wait,
};
use serde_json::{Value, json};
use tokio::process::Command;

use super::RETURNED;

const BLOCKS: u64 = 1_500;
pub(super) const FILL: [&str; 6] = ["--blocks", "1500", "--slots", "100", "--transactions", "2"];

/// Returns what a node says about a block.
pub(super) async fn answers(node: &JsonRpcClient, height: u64) -> anyhow::Result<Vec<Value>> {
    let height = format!("{height:#x}");
    Ok(vec![
        node.call("eth_getBlockByNumber", json!([height, true]))
            .await?,
        node.call("eth_getBlockReceipts", json!([height])).await?,
        node.call(
            "eth_getLogs",
            json!([{ "fromBlock": height, "toBlock": height }]),
        )
        .await?,
        node.call("axolotl_getCommitCertificate", json!([height]))
            .await?,
    ])
}

pub(super) async fn missing(cluster: &Cluster) -> anyhow::Result<Option<Notice>> {
    let warnings = cluster.get::<StatusResponse>("/status").await?.warnings;
    Ok(warnings
        .into_iter()
        .find(|warning| warning.code == "history_missing"))
}

/// Stops each hand-started validator, and waits for its successor.
pub(super) async fn replace_all(cluster: &Cluster, chain: &FilledChain) -> anyhow::Result<()> {
    for one in &chain.validators {
        processes::signal(one.pid, Signal::TERM)?;
        wait::until("a successor", START, async || {
            let status: StatusResponse = cluster.get("/status").await?;
            let others = status.nodes.values().filter(|node| {
                node.is_voting && node.is_healthy && node.peer_id != one.key.peer_id()
            });
            ensure!(others.count() == 4, "planned: {:?}", status.planned_work);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Stops the hand-started validators of a chain with several epochs. Returns them with their
/// answers about block 1, and the warning.
async fn lose_history(cluster: &mut Cluster) -> anyhow::Result<(FilledChain, Vec<Value>, Notice)> {
    let chain =
        FilledChain::start_with_registry(cluster, &[&FILL[..], &["--epochs", "5"]].concat())
            .await?;
    let expected = answers(&chain.clients()[0], 1).await?;
    replace_all(cluster, &chain).await?;
    let warning = wait::until("the warning", START, async || {
        missing(cluster).await?.context("none")
    })
    .await?;
    Ok((chain, expected, warning))
}

fn slow_cluster() -> anyhow::Result<Cluster> {
    Cluster::prepare(Options {
        registry_env: vec![("NODE_ENV".to_owned(), "BACKFILL_RATE=15".to_owned())],
        ..Options::default()
    })
}

async fn all_answer(cluster: &mut Cluster, expected: &[Value]) -> anyhow::Result<()> {
    cluster.refresh().await?;
    for node in cluster.voters().await? {
        let found = wait::until("block 1", RETURNED, async || answers(&node, 1).await).await?;
        ensure!(found == expected, "{found:?} is not {expected:?}");
    }
    ensure!(missing(cluster).await?.is_none());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_that_the_advice_names_brings_the_history_back() -> anyhow::Result<()> {
    let mut cluster = slow_cluster()?;
    let (mut chain, expected, warning) = lose_history(&mut cluster).await?;
    ensure!(warning.message.contains("start node1 or "), "{warning}");
    chain.start_again(&mut cluster, 0)?;
    all_answer(&mut cluster, &expected).await?;
    cluster.finish_after_take_over().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_serves_the_history_from_a_snapshot() -> anyhow::Result<()> {
    let mut cluster = slow_cluster()?;
    let (chain, expected, _) = lose_history(&mut cluster).await?;
    let (data, file) = (
        &chain.validators[3].node.data,
        cluster.home().join("chain.snapshot"),
    );
    let snapshot = |verb: &str, data: &Path| {
        let mut command = Command::new(binaries::axolotl()?);
        command
            .args(["snapshot", verb, "--json", "--data-dir"])
            .arg(data)
            .arg(&file);
        anyhow::Ok(command)
    };
    run(&mut snapshot("export", data)?).await?;
    let refused = snapshot("serve", &cluster.registry_data())?
        .output()
        .await?;
    let said = [refused.stdout, refused.stderr].concat();
    ensure!(
        String::from_utf8(said)?.contains("try another copy"),
        "a snapshot without blocks was taken"
    );
    run(snapshot("export", data)?.arg("--blocks")).await?;
    let served = tokio::time::timeout(
        RETURNED,
        snapshot("serve", &cluster.registry_data())?.output(),
    )
    .await??;
    let report: Value =
        serde_json::from_slice(&served.stdout).with_context(|| format!("{served:?}"))?;
    ensure!(
        report["restored"][0][0] == 1 && report["missing"] == json!([]),
        "{report}"
    );
    all_answer(&mut cluster, &expected).await?;
    cluster.finish_after_take_over().await
}

#[tokio::test(flavor = "multi_thread")]
async fn forged_old_blocks_change_no_answer_and_the_right_ones_come_from_elsewhere()
-> anyhow::Result<()> {
    let deceits = [
        Deceit::ForgesBody,
        Deceit::ForgesSender,
        Deceit::ForgesReceipt,
        Deceit::ForgesCertificate,
    ];
    let labels = deceits
        .map(|deceit| ["liar", "relay", "victim"].map(|role| format!("{role}{}", deceit as u8)));
    // The validators do not admit the victims, which therefore have one source at a time.
    let admitted = Vec::from_iter(
        labels
            .iter()
            .flat_map(|labels| &labels[..2])
            .map(String::as_str),
    );
    let mut cluster = Cluster::prepare(Options::default())?;
    let chain = FilledChain::start(&mut cluster, &FILL, &admitted, &[]).await?;
    let expected = answers(&chain.clients()[0], FORGED_BLOCK.0).await?;
    for (deceit, [liar, relay, victim]) in deceits.into_iter().zip(&labels) {
        let liar = chain
            .middleman(&cluster, (liar, victim), Height(BLOCKS), deceit)
            .await?;
        let behind = |peer: &Middleman| {
            let mut node = chain.observer(&cluster, victim)?;
            node.env.retain(|(name, _)| name != "BOOTSTRAP_PEERS");
            node.env
                .push(("BOOTSTRAP_PEERS".to_owned(), peer.address.clone()));
            anyhow::Ok(node)
        };
        let relay = chain
            .middleman(&cluster, (relay, victim), Height(BLOCKS), Deceit::Honest)
            .await?;
        let (deceived, with_honest) = (behind(&liar)?, behind(&relay)?);
        let (pid, node) = (cluster.start_hand(&deceived)?, client_of(&deceived)?);
        wait::until("the forgery to be noticed or stored", START, async || {
            let log = std::fs::read_to_string(deceived.data.with_extension("log"))?;
            ensure!(
                liar.has_forged()
                    && (log.contains("not from this chain")
                        || log.contains("backfill of older blocks complete")),
                "{log}"
            );
            Ok(())
        })
        .await?;
        if let Ok(found) = answers(&node, FORGED_BLOCK.0).await {
            ensure!(
                found == expected,
                "{deceit:?}: {found:?} is not {expected:?}"
            );
        }
        processes::kill(pid).await?;
        drop(liar);
        let (pid, node) = (cluster.start_hand(&with_honest)?, client_of(&with_honest)?);
        let found = wait::until("the right block", START, async || {
            answers(&node, FORGED_BLOCK.0).await
        })
        .await?;
        ensure!(
            found == expected,
            "{deceit:?}: {found:?} is not {expected:?}"
        );
        processes::kill(pid).await?;
    }
    cluster.finish().await
}
