//! All validators of a long chain are replaced, and its history survives them.

use std::path::Path;

use axolotl_common::registry_api::{AcceptedChangeResponse, MembershipResponse, StatusResponse};
use axolotl_service::{control_socket, http_client};
use axolotl_tests::{cluster::CALL, loss, lost_registry};

use super::*;

/// Timeout for a new validator to vote in the place of another one.
const REPLACED: Duration = Duration::from_secs(25);
/// Nodes that hold the old blocks at any time, at least.
const COPIES: usize = 2;

/// Nodes that run and hold every block.
async fn copies(cluster: &Cluster) -> anyhow::Result<usize> {
    let mut copies = 0;
    for label in cluster.labels()? {
        // Those that were replaced and have stopped do not answer.
        let status = cluster.own_status(&label).await;
        copies += usize::from(status.is_ok_and(|status| status.oldest_block == Height(1)));
    }
    Ok(copies)
}

/// Drains a node as the user that runs it, who has no token.
async fn drain(data: &Path) -> anyhow::Result<()> {
    let socket = control_socket::find(data)?;
    let http = http_client::builder()
        .unix_socket(socket.path())
        .timeout(CALL);
    let answer = http.build()?.post("http://localhost/drain").send().await?;
    let (status, text) = (answer.status(), answer.text().await?);
    ensure!(status.is_success(), "{status}: {text}");
    let decided: AcceptedChangeResponse = serde_json::from_str(&text)?;
    println!("{}", decided.message);
    Ok(())
}

/// Gives the seat of one of the first validators to a new node, and waits until that votes.
async fn replace(cluster: &mut Cluster, chain: &FilledChain, gone: &str) -> anyhow::Result<()> {
    let started = Instant::now();
    let key = cluster.key_of(gone)?;
    let mut first = chain.validators.iter();
    let one = first.find(|one| one.key == key);
    drain(&one.with_context(|| format!("{gone} is new"))?.node.data).await?;
    let this = &*cluster;
    let what = format!("a new validator in the place of {gone}");
    wait::until(&what, limit(REPLACED), async || {
        let labels = this.validators().await?;
        let status: StatusResponse = this.get("/status").await?;
        let voting = status.nodes.values().filter(|node| node.is_voting).count();
        ensure!(
            labels.len() == 4 && !labels.iter().any(|label| label == gone) && voting == 4,
            "{labels:?}, of which {voting} vote; about {:?}",
            status.planned_work
        );
        Ok(())
    })
    .await?;
    println!("MEASURED {gone} replaced after {:.2?}", started.elapsed());
    cluster.refresh().await
}

/// As [`stops_while_it_copies`], an observer that the registry introduces.
async fn stopped_observer(cluster: &mut Cluster, label: &str) -> anyhow::Result<(HandNode, u32)> {
    let mut node = cluster.hand(label)?;
    node.env.push(("ROLE".to_owned(), "observer".to_owned()));
    let pid = stops_while_it_copies(cluster, &node).await?;
    Ok((node, pid))
}

/// Waits until every validator holds the old blocks. None may have fetched the accounts of the genesis.
async fn all_hold(cluster: &Cluster, blocks: u64, expected: &[Value]) -> anyhow::Result<()> {
    for label in &cluster.validators().await? {
        wait::until("the older blocks", filling(blocks), async || {
            let oldest = cluster.own_status(label).await?.oldest_block;
            ensure!(
                oldest == Height(1),
                "{label} has the blocks from {oldest} on"
            );
            Ok(())
        })
        .await?;
        let found = history(&cluster.rpc(label)?, blocks).await?;
        ensure!(found == expected, "{found:?} is not {expected:?}");
        let process = cluster.node_processes().remove(label);
        let data = process.as_ref().and_then(|it| it.variable("DATA_DIR"));
        let has_accounts = Path::new(data.context("no process")?)
            .join("genesis.json")
            .exists();
        ensure!(!has_accounts, "{label} fetched the accounts of the genesis");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_validators_of_a_long_chain_are_replaced_one_by_one() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let blocks = rounds(10_000, 1_000_000) as u64;
    // More than a registration's answer holds: the new nodes get the genesis without its accounts.
    let arguments = format!("--blocks {blocks} --accounts 40000 --slots {SLOTS} --transactions 2");
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let chain = FilledChain::start_with_registry(&mut cluster, &arguments).await?;
    let expected = history(&chain.clients()[0], blocks).await?;
    let gateway = cluster.start_gateway().await?;
    let load = Load::start(&chain.clients(), 2).await?;
    let first = cluster.validators().await?;
    for (place, gone) in first.iter().enumerate() {
        load.wait_for_more(5, START).await?;
        // An epoch ends while this one copies a state.
        let observer = stopped_observer(&mut cluster, &format!("observer{place}")).await?;
        replace(&mut cluster, &chain, gone).await?;
        arrives(&cluster, observer, gateway.block_number().await?).await?;
        load.follow(cluster.voters().await?);
        let copies = copies(&cluster).await?;
        ensure!(copies >= COPIES, "{copies} nodes hold the old blocks");
        // The new validators still fetch them, and are asked as well.
        let found = history(&gateway, blocks).await?;
        ensure!(found == expected, "{found:?} is not {expected:?}");
        if soak() && place == 1 {
            // The quorum is lost with both new ones.
            let mut lost = cluster.validators().await?;
            lost.retain(|label| !first.contains(label));
            let observer = stopped_observer(&mut cluster, "observer").await?;
            let mut timeline = loss::take_away(&mut cluster, &lost).await?;
            loss::recovered(&cluster, &lost, 4, &mut timeline).await?;
            println!("MEASURED recovery: {}", timeline.text());
            loss::blocks_again(&mut cluster, &load).await?;
            arrives(&cluster, observer, blocks).await?;
        }
    }
    let is_new = |label: &String| !first.contains(label);
    let labels = cluster.validators().await?;
    ensure!(labels.iter().all(is_new), "{labels:?}");

    // The registry is lost while the new validators fetch the older blocks.
    let epoch = cluster
        .get::<MembershipResponse>("/membership")
        .await?
        .epoch;
    lost_registry::lose(&mut cluster, &chain.genesis).await?;
    // Drained validators exit once others hold their blocks, so none may be left to prove the first epochs.
    fs::rename(
        cluster.home().join("observer3"),
        cluster.home().join("data"),
    )?;
    lost_registry::as_documented(&cluster, "--records records.json", &[]).await?;
    let records = ["--records", "records.json"];
    lost_registry::adopt(&mut cluster, epoch.context("no epoch")?, &records).await?;
    cluster.refresh().await?;
    let started = Instant::now();
    all_hold(&cluster, blocks, &expected).await?;
    println!(
        "MEASURED all hold {blocks} blocks after {:.1?} more",
        started.elapsed()
    );

    // A node without state joins when no validator of the genesis runs.
    for process in cluster.node_processes().values() {
        let data = process.variable("DATA_DIR").map(Path::new);
        if chain
            .validators
            .iter()
            .any(|one| Some(&*one.node.data) == data)
        {
            processes::kill(process.pid).await?;
        }
    }
    lost_registry::heals(&mut cluster).await?;
    loss::blocks_again(&mut cluster, &load).await?;
    let acknowledged = load.stop().await?;
    all_hold(&cluster, blocks, &expected).await?;
    let voters = cluster.voters().await?;
    checks::all_present(&voters, &acknowledged).await?;
    checks::same_chain(&voters).await?;
    cluster.finish_after_take_over().await
}
