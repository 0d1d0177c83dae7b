//! On a gas-free chain, a flood at a follower shuts out none of that follower's other clients.

use std::net::{IpAddr, Ipv4Addr};

use alloy_primitives::U256;
use anyhow::{bail, ensure};
use axolotl_client::{
    accounts::{Eip1559Fees, SigningAccount},
    json_rpc::{JsonRpcClient, RpcError},
};
use axolotl_tests::{
    Cluster, Timers,
    cluster::START,
    followers::{Follower, genesis_hash},
};
use reqwest::header::HeaderMap;
use serde_json::{Value, json};

const FLOODER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const TRANSFERS: usize = 8;
/// Enough batches of the larger size to fill the pool three times.
const MAX_BATCHES: u32 = 80;

/// Starts a gas-free chain that takes about two transfers a second, so that its pool stays full.
async fn start_slow_chain() -> anyhow::Result<Cluster> {
    Cluster::start_with_template(1, Timers::Production, |template| {
        template["gasLimit"] = json!("0x186a0");
        template["axolotl"] = json!({
            "baseFeeFloor": 0,
            "development": true,
            "maxTransactionBytes": 32_768,
            "timing": { "minBlockIntervalMs": 2_000 },
        });
    })
    .await
}

/// Returns a client that connects from `address`, and may claim to forward for another.
fn client_at(
    url: &str,
    address: Ipv4Addr,
    claimed: Option<Ipv4Addr>,
) -> anyhow::Result<JsonRpcClient> {
    let mut headers = HeaderMap::new();
    if let Some(claimed) = claimed {
        headers.insert("x-forwarded-for", claimed.to_string().parse()?);
    }

    let http = axolotl_service::http_client::builder()
        .no_proxy()
        .timeout(START)
        .default_headers(headers)
        .local_address(IpAddr::V4(address));
    JsonRpcClient::with_http_client(http.build()?, url)
}

/// Sends one transfer from each of `count` new accounts, and returns how many were accepted.
async fn send(client: &JsonRpcClient, count: usize) -> anyhow::Result<usize> {
    let chain_id = client.chain_id().await?;
    let transfer = |_| {
        let account = SigningAccount::random();
        let free = Eip1559Fees {
            max_fee_per_gas: 0,
            max_priority_fee_per_gas: 0,
        };
        let signed = account.transfer(chain_id, 0, account.address(), U256::ZERO, free);
        json!([signed.raw])
    };
    let calls: Vec<Value> = (0..count).map(transfer).collect();

    let mut accepted = 0;
    for answer in client.batch("eth_sendRawTransaction", &calls).await? {
        match answer {
            Ok(_) => accepted += 1,
            Err(RpcError::Refused { reason, .. }) if reason.as_deref() == Some("full") => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(accepted)
}

/// How the flooder presents itself.
#[derive(Clone, Copy)]
enum Flood {
    Plain,
    /// It claims to forward each batch for another address.
    InventsAddresses,
}

impl Flood {
    /// Sends batches of `size` until one is refused as a whole.
    async fn fill(self, url: &str, size: usize) -> anyhow::Result<()> {
        for _ in 0..MAX_BATCHES {
            let claimed = match self {
                Self::Plain => None,
                Self::InventsAddresses => {
                    Some(Ipv4Addr::from(axolotl_common::crypto::random_bytes::<4>()))
                }
            };
            if send(&client_at(url, FLOODER, claimed)?, size).await? == 0 {
                return Ok(());
            }
        }
        bail!("{MAX_BATCHES} batches of {size} have not filled the pool")
    }

    /// Checks that each transfer of another address gets in, right after the flood was refused.
    async fn spares_its_neighbour(self, url: &str) -> anyhow::Result<()> {
        let neighbour = client_at(url, NEIGHBOUR, None)?;
        self.fill(url, 200).await?;

        let mut accepted = 0;
        for _ in 0..TRANSFERS {
            self.fill(url, 10).await?;
            accepted += send(&neighbour, 1).await?;
        }
        ensure!(accepted == TRANSFERS, "{accepted} of {TRANSFERS} got in");
        Ok(())
    }
}

async fn follower_of(cluster: &mut Cluster, upstream: &JsonRpcClient) -> anyhow::Result<Follower> {
    let follower = Follower::new(cluster, "follower", &[upstream.url()])?
        .with("GENESIS_HASH", genesis_hash(upstream).await?)
        .started(cluster)?;
    follower.wait_ready().await?;
    Ok(follower)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_flooding_a_follower_of_the_gateway_does_not_block_another_client()
-> anyhow::Result<()> {
    let mut cluster = start_slow_chain().await?;
    let gateway = cluster.start_gateway().await?;
    let follower = follower_of(&mut cluster, &gateway).await?;

    Flood::Plain.spares_its_neighbour(follower.url()).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_flooding_a_follower_with_forged_source_addresses_does_not_block_another_client()
-> anyhow::Result<()> {
    let mut cluster = start_slow_chain().await?;
    let gateway = cluster.start_gateway().await?;
    let follower = follower_of(&mut cluster, &gateway).await?;

    let flood = Flood::InventsAddresses;
    flood.spares_its_neighbour(follower.url()).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_flooding_a_follower_two_hops_from_the_gateway_does_not_block_another_client()
-> anyhow::Result<()> {
    let mut cluster = start_slow_chain().await?;
    let gateway = cluster.start_gateway().await?;
    let [_first, second] = Follower::two_tiers(&mut cluster, &gateway).await?;

    Flood::Plain.spares_its_neighbour(second.url()).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_flooding_a_follower_two_hops_from_a_node_does_not_block_another_client()
-> anyhow::Result<()> {
    let mut cluster = start_slow_chain().await?;
    let node = cluster.rpc("node1")?;
    let [_first, second] = Follower::two_tiers(&mut cluster, &node).await?;

    Flood::Plain.spares_its_neighbour(second.url()).await?;
    cluster.finish().await
}
