//! A follower that returns after a pause keeps access to the blocks that it has verified.

use std::slice;

use anyhow::ensure;
use axolotl_chain::MIN_RETAINED_BLOCKS;
use axolotl_client::json_rpc::{JsonRpcClient, RpcError};
use axolotl_tests::{
    Cluster, Load, checks,
    cluster::START,
    filled::COPIED,
    followers::{Follower, genesis_hash},
    load,
};
use serde_json::{Value, json};

use super::{LONG, proxy::Proxy, start_chain, wait_for_state_from};

/// What a follower logs about an upstream that refuses blocks which it has announced.
const ACCUSATION: &str = "withheld blocks";

/// A chain that has grown while some followers were stopped.
struct Pause {
    cluster: Cluster,
    node: JsonRpcClient,
    genesis: String,
    /// A transaction that all those followers have executed.
    early: load::Acknowledged,
}

impl Pause {
    /// Lets followers with these labels verify a transfer, and stops them. Then grows the chain
    /// until it serves a state that is `missed_blocks` ahead of them.
    async fn take(labels: &[&str], missed_blocks: u64) -> anyhow::Result<Self> {
        let cluster = start_chain(1).await?;
        let node = cluster.rpc("node1")?;
        let mut pause = Self {
            genesis: genesis_hash(&node).await?,
            early: load::transact(&node, 1, START).await?,
            cluster,
            node: node.clone(),
        };

        for label in labels {
            let follower = pause.follow(label, &[node.url()], &[("SYNC", "full")])?;
            follower.answers_like(&node).await?;
            follower.stop().await?;
        }

        let stopped_at = node.block_number().await?;
        let goal = stopped_at + missed_blocks;
        let traffic = Load::start(slice::from_ref(&node), 1).await?;
        traffic.unthrottle();
        checks::reach(&node, goal).await?;
        traffic.stop().await?;
        wait_for_state_from(&node, goal).await?;
        Ok(pause)
    }

    /// Starts a follower, on the data directory that its label already has, if any.
    fn follow(
        &mut self,
        label: &str,
        upstreams: &[&str],
        settings: &[(&str, &str)],
    ) -> anyhow::Result<Follower> {
        let mut follower = Follower::new(&self.cluster, label, upstreams)?;
        for (name, value) in settings {
            follower = follower.with(name, value);
        }
        follower
            .with("GENESIS_HASH", &self.genesis)
            .started(&mut self.cluster)
    }

    /// Asks a follower for the logs up to the early transaction.
    async fn early_logs(&self, follower: &Follower) -> Result<Value, RpcError> {
        let last = format!("{:#x}", self.early.block_number);
        let filter = json!([{ "fromBlock": "0x1", "toBlock": last }]);
        follower.client().call("eth_getLogs", filter).await
    }

    fn has_logged(&self, follower: &Follower, text: &str) -> anyhow::Result<bool> {
        Ok(self.cluster.log(follower.label())?.contains(text))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_pruned_upstream_a_follower_skips_only_blocks_that_it_would_prune_itself()
-> anyhow::Result<()> {
    let mut pause = Pause::take(&["keeping", "pruning"], MIN_RETAINED_BLOCKS + LONG).await?;
    let node = pause.node.clone();
    let retained_blocks = MIN_RETAINED_BLOCKS.to_string();
    let prunes = [("HISTORY_BLOCKS", retained_blocks.as_str())];
    let pruned = pause.follow("pruned", &[node.url()], &prunes)?;
    pruned.wait_ready().await?;

    let keeping = pause.follow("keeping", &[pruned.url()], &[])?;
    let pruning = pause.follow("pruning", &[pruned.url()], &prunes)?;

    // The follower that keeps all blocks says why it is stuck, and goes on answering from them.
    keeping.wait_unready("blocks_pruned").await?;
    let own_head = keeping.client().block_number().await?;
    keeping.has_blocks_of(&node, own_head).await?;
    checks::all_present(
        slice::from_ref(keeping.client()),
        slice::from_ref(&pause.early),
    )
    .await?;
    pause.early_logs(&keeping).await?;
    ensure!(pause.has_logged(&keeping, "add one that has it to FOLLOW")?);

    // The follower that prunes needs no operator, and does not pretend that there were no logs.
    pruning.wait_ready().await?;
    let logs = pause.early_logs(&pruning).await;
    let is_refused = matches!(
        &logs,
        Err(RpcError::Refused { reason: Some(reason), .. }) if reason == "block_not_held"
    );
    ensure!(is_refused, "{logs:?}");

    // A second upstream closes the gap, although the preferred one cannot.
    keeping.stop().await?;
    let keeping = pause.follow("keeping", &[pruned.url(), node.url()], &[])?;
    keeping.answers_like(&node).await?;
    ensure!(!pause.has_logged(&keeping, COPIED)?, "it skipped blocks");

    for follower in [&keeping, &pruning] {
        let label = follower.label();
        ensure!(
            !pause.has_logged(follower, ACCUSATION)?,
            "{label} accused its upstream"
        );
    }
    pause.cluster.finish().await
}

/// After a state sync, the upstream could prune the skipped blocks before backfill gets them.
#[tokio::test(flavor = "multi_thread")]
async fn a_returning_follower_executes_the_missed_blocks_if_its_upstream_delivers_them()
-> anyhow::Result<()> {
    let mut pause = Pause::take(&["far-behind", "behind-gateway"], LONG).await?;
    let node = pause.node.clone();
    let gateway = Proxy::announcing_no_old_blocks(&node).await?;

    let followers = [
        pause.follow("far-behind", &[node.url()], &[("SYNC", "snapshot")])?,
        pause.follow("behind-gateway", &[gateway.url()], &[])?,
    ];
    for follower in &followers {
        follower.answers_like(&node).await?;
        let label = follower.label();
        ensure!(
            !pause.has_logged(follower, COPIED)?,
            "{label} skipped blocks"
        );
    }
    pause.cluster.finish().await
}
