//! An upstream that lies changes no answer of its follower, and exhausts nothing. Each lie has its own follower and proxy.

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{SignedRecord, membership::RecordKind, registry_api::MembershipResponse};
use axolotl_tests::{
    Cluster, checks,
    cluster::START,
    followers::{Follower, genesis_hash, stay_unready},
    load, loss,
};

use super::{
    grow,
    proxy::{Lie, Proxy},
    start_chain, wait_for_state,
};

/// The lies that stop a follower which executes every block and has no other upstream.
const BLOCKING: [Lie; 9] = [
    Lie::Header,
    Lie::Transactions,
    Lie::Certificate,
    Lie::Record,
    Lie::Genesis,
    Lie::Height,
    Lie::Stall,
    Lie::Endless,
    Lie::Padding,
];
/// Most memory of a follower, MiB. An answer without end brings as much within a second.
const MAX_MEMORY_MIB: u64 = 300;
/// Idle blocks for which a follower is watched after a lie: time to ask a shunned upstream twice more.
const WATCHED_BLOCKS: u64 = 5;

/// A long chain with transfers, and a recovery: no block carries that record, so a follower needs it from its upstream.
struct Chain {
    cluster: Cluster,
    node: JsonRpcClient,
    genesis: String,
    recovery: SignedRecord,
}

/// A follower whose primary lies.
struct Deceived {
    lie: Lie,
    follower: Follower,
    liar: Proxy,
    _honest: Option<Proxy>,
}

/// The upstreams of a follower.
#[derive(Clone, Copy)]
enum Upstreams {
    LiarAlone,
    LiarAndHonest,
}

impl Chain {
    async fn start() -> anyhow::Result<Self> {
        let mut cluster = start_chain(4).await?;
        let validators = cluster.validators().await?;
        let (node, gone) = (cluster.rpc(&validators[0])?, &validators[1..=2]);
        load::transact(&node, 0, START).await?;
        let mut timeline = loss::take_away(&mut cluster, gone).await?;
        loss::recovered(&cluster, gone, 4, &mut timeline).await?;
        grow(&node).await?;
        wait_for_state(&node).await?;
        let membership: MembershipResponse = cluster.get("/membership").await?;
        let mut records = membership.records.into_iter();
        let recovery = records.find(|signed| signed.record.kind == RecordKind::Recovery);
        Ok(Self {
            recovery: recovery.context("no recovery record")?,
            genesis: genesis_hash(&node).await?,
            cluster,
            node,
        })
    }

    async fn deceive(
        &mut self,
        lie: Lie,
        sync: &str,
        upstreams: Upstreams,
    ) -> anyhow::Result<Deceived> {
        let liar = Proxy::lying(&self.node, lie, &self.recovery).await?;
        let honest = match upstreams {
            Upstreams::LiarAlone => None,
            Upstreams::LiarAndHonest => Some(Proxy::honest_after(&self.node, &liar).await?),
        };
        let mut urls = vec![liar.url()];
        urls.extend(honest.as_ref().map(Proxy::url));
        let label = format!("{lie:?}-{sync}").to_lowercase();
        let follower = Follower::new(&self.cluster, &label, &urls)?
            .with("GENESIS_HASH", &self.genesis)
            .with("SYNC", sync)
            .started(&mut self.cluster)?;
        Ok(Deceived {
            lie,
            follower,
            liar,
            _honest: honest,
        })
    }
}

impl Deceived {
    async fn wait_for_lie(&self) -> anyhow::Result<()> {
        self.liar.wait_for_lie(self.follower.label()).await
    }

    fn check_memory(&self) -> anyhow::Result<()> {
        let (label, peak) = (self.follower.label(), self.follower.peak_memory()? >> 20);
        println!("MEASURED peak memory of the follower {label}: {peak} MiB");
        ensure!(peak <= MAX_MEMORY_MIB, "{label} took {peak} MiB");
        Ok(())
    }
}

/// Gives each follower a liar as its primary and an honest second upstream; all must end with the chain's answers.
async fn beside_an_honest_upstream(sync: &str, further: Lie) -> anyhow::Result<()> {
    let mut chain = Chain::start().await?;
    let mut all = Vec::new();
    for lie in BLOCKING.into_iter().chain([further]) {
        all.push(chain.deceive(lie, sync, Upstreams::LiarAndHonest).await?);
    }
    for one in &all {
        one.wait_for_lie().await?;
        one.follower.wait_ready().await?;
    }
    // The liars go on, now about new blocks.
    load::transact(&chain.node, 1, START).await?;
    checks::goes_on(&chain.node, WATCHED_BLOCKS).await?;
    for one in &all {
        one.follower.answers_like(&chain.node).await?;
        one.check_memory()?;
    }
    chain.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lying_first_upstream_changes_no_answer_of_a_follower_after_block_sync()
-> anyhow::Result<()> {
    beside_an_honest_upstream("full", Lie::Timeline).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lying_first_upstream_changes_no_answer_of_a_follower_after_state_sync()
-> anyhow::Result<()> {
    beside_an_honest_upstream("snapshot", Lie::State).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_only_upstream_lies_stays_unready_and_serves_no_false_block()
-> anyhow::Result<()> {
    let mut chain = Chain::start().await?;
    let mut all = Vec::new();
    let cases = BLOCKING.map(|lie| (lie, "full")).into_iter();
    for (lie, sync) in cases.chain([(Lie::State, "snapshot")]) {
        all.push(chain.deceive(lie, sync, Upstreams::LiarAlone).await?);
    }
    for one in &all {
        one.wait_for_lie().await?;
    }
    let followers: Vec<&Follower> = all.iter().map(|one| &one.follower).collect();
    stay_unready(&followers, &chain.node, WATCHED_BLOCKS).await?;

    let base = chain.recovery.record.starts_after_height.0;
    for one in &all {
        let (follower, label) = (&one.follower, one.follower.label());
        let why = follower.unready().await?.context("it is ready")?;
        ensure!(why.code != "abandoned_timeline", "{label}: {why:?}");
        one.check_memory()?;
        let head = match follower.client().block_number().await {
            Ok(head) => head,
            // Without a genesis or a state, there is nothing to answer from.
            Err(_) if matches!(why.code.as_str(), "awaiting_genesis" | "copying_state") => continue,
            Err(_) if one.lie == Lie::Genesis => continue,
            Err(error) => return Err(error).context(format!("{label}: {why:?}")),
        };
        // The first transfer and the record are not above the base; the other lies leave no block intact.
        let highest = match one.lie {
            Lie::Transactions | Lie::Record => base,
            _ => 0,
        };
        ensure!(head <= highest, "{label} is at {head}, above {highest}");
        follower.has_blocks_of(&chain.node, head).await?;
    }
    chain.cluster.finish().await
}
