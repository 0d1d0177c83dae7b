//! Twenty followers in two tiers, while the chain and their upstreams change.

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, quantity};
use axolotl_common::{membership::RecordKind, registry_api::MembershipResponse};
use axolotl_tests::{
    checks,
    cluster::START,
    followers::{Follower, genesis_hash},
    load,
};
use serde_json::json;

use super::consortium::{Consortium, FUNDED};

const FIRST_TIER: usize = 4;
const SECOND_TIER: usize = 16;
/// The gas limit that the owners approve.
const GAS_LIMIT: u64 = 30_000_000;

/// Starts the first tier, then the second. Each follower has two upstreams, and the primary of the last one is the last of the
/// first tier.
async fn start_followers(chain: &mut Consortium) -> anyhow::Result<Vec<Follower>> {
    let gateway = chain.start_gateway().await?;
    let genesis = genesis_hash(&gateway).await?;
    let mut followers: Vec<Follower> = Vec::new();
    for place in 0..FIRST_TIER + SECOND_TIER {
        let upstreams = match place {
            0 => [gateway.clone(), chain.client(1)?],
            // Each of these validators fails.
            1..FIRST_TIER => [chain.client(place + 1)?, gateway.clone()],
            _ => [place, place + 1].map(|one| followers[one % FIRST_TIER].client().clone()),
        };
        let (label, urls) = (
            format!("follower{place}"),
            upstreams.each_ref().map(JsonRpcClient::url),
        );
        let follower = Follower::new(&chain.cluster, &label, &urls)?
            .with("GENESIS_HASH", &genesis)
            .secured(&chain.credentials)?
            .started(&mut chain.cluster)?;
        if place < FIRST_TIER {
            follower.wait_ready().await?;
        }
        followers.push(follower);
    }
    Ok(followers)
}

/// Checks that every follower gets a new block, and then the receipt of a transfer that is sent to the last one.
async fn keep_up(followers: &[Follower], validator: &JsonRpcClient) -> anyhow::Result<()> {
    let next = validator.block_number().await? + 1;
    for follower in followers {
        checks::reach(follower.client(), next).await?;
        follower.wait_ready().await?;
    }
    let last = followers.last().context("no follower")?;
    let transfer = load::transact(last.client(), FUNDED, START).await?;
    let mut clients: Vec<JsonRpcClient> =
        followers.iter().map(|one| one.client().clone()).collect();
    clients.push(validator.clone());
    checks::all_present(&clients, &[transfer]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_followers_keep_up_through_a_parameter_change_a_replacement_and_a_recovery()
-> anyhow::Result<()> {
    let mut chain = Consortium::start().await?;
    let validator = chain.client(1)?;
    let mut followers = start_followers(&mut chain).await?;
    keep_up(&followers, &validator).await?;

    // Before there are spares, no slow heartbeat can cause a replacement that would void the proposal.
    chain.set_gas_limit(GAS_LIMIT).await?;
    keep_up(&followers, &validator).await?;

    chain.add_spare(4, 5).await?;
    chain.lose(&[4]).await?;
    keep_up(&followers, &validator).await?;

    chain.add_spare(2, 6).await?;
    chain.add_spare(3, 7).await?;
    chain.lose(&[2, 3]).await?;
    let membership: MembershipResponse = chain.cluster.get("/membership").await?;
    let mut kinds = membership.records.iter().map(|signed| &signed.record.kind);
    ensure!(
        kinds.any(|kind| *kind == RecordKind::Recovery),
        "{membership:?}"
    );
    keep_up(&followers, &validator).await?;

    followers.remove(FIRST_TIER - 1).kill().await?;
    keep_up(&followers, &validator).await?;

    let epoch = validator.call("axolotl_getMembership", json!([])).await?;
    for follower in &followers {
        follower.answers_like(&validator).await?;
        let (client, label) = (follower.client(), follower.label());
        let own = client.call("axolotl_getMembership", json!([])).await?;
        ensure!(own["record_hash"] == epoch["record_hash"], "{label}: {own}");
        let latest = json!(["latest", false]);
        let head = client.call("eth_getBlockByNumber", latest).await?;
        ensure!(
            quantity(&head["gasLimit"]) == Some(GAS_LIMIT),
            "{label}: {head}"
        );
    }
    chain.cluster.finish().await
}
