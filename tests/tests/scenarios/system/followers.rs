//! `axolotl node --follow` on real processes.
//!
//! | Module | Covers |
//! |---|---|
//! | `tiers` | twenty followers in two tiers, on a chain with owners, TLS and tokens (`consortium`) |
//! | `lies` | an upstream that alters its answers, stalls or sends without end (`proxy`) |
//! | `parity` | the client suites at gateways and followers, and a comparison of their answers |
//! | `front` | the gateway's code inside a follower: old history from upstreams, settings, warnings |
//! | `joining` | state sync, backfill, restarts, and what a new follower trusts |
//! | `own_blocks` | a follower that returns far behind, or to upstreams that have pruned |
//! | `changes` | an EVM fork, and a validator set without any of the first validators |
//! | `access` | who is served, and the settings that a follower refuses |
//! | `shares` | a flood at a follower of a gas-free chain, beside its other clients |
//! | `stale` | a follower or validator that is cut off, and the gateway before it |
//! | `slow_lines` | catching up over 1 Mbit/s, also as an observer, and an upstream that drips |
//! | `outbound` | `OUTBOUND_PROXY`, also for an old node |
//! | `inputs` | joined CA files, and lists of URLs |
//! | `timelines` | a chain that was restarted below a follower's head, or that halts |

mod access;
mod changes;
mod consortium;
mod front;
mod inputs;
mod joining;
mod lies;
mod outbound;
mod own_blocks;
mod parity;
mod proxy;
mod shares;
mod slow_lines;
mod stale;
mod tiers;
mod timelines;

use std::slice;

use anyhow::{Context, bail, ensure};
use axolotl_chain::{SnapshotAnswer, SnapshotRequest};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_rpc::followers::protocol::{MAX_NEW_BLOCKS, METHOD, SyncRequest, decode, encode};
use axolotl_tests::{
    Cluster, Load, Timers, checks, cluster::START, followers::Credentials, ports::free_port, wait,
};
use serde_json::{Value, json};

/// A chain of this height is too long for an announcement to bring a new follower its blocks.
const LONG: u64 = MAX_NEW_BLOCKS + 16;
/// The least lag at which `SYNC=snapshot` copies a state.
const STATE_SYNC_LAG: u64 = 8;

/// Returns the `timing` of a genesis with a block each second, no pause under load, and the veto of the short timers.
fn timing() -> Value {
    json!({ "emptyBlockIntervalMs": 1_000, "sealVetoMs": 5_000 })
}

/// Starts a development chain with [`timing`].
async fn start_chain(nodes: usize) -> anyhow::Result<Cluster> {
    Cluster::start_with_template(nodes, Timers::Short, |template| {
        template["axolotl"] = json!({ "timing": timing(), "development": true });
    })
    .await
}

/// Starts a gateway that speaks TLS and asks for no token. Returns its port.
async fn start_tls_gateway(
    cluster: &mut Cluster,
    credentials: &Credentials,
) -> anyhow::Result<u16> {
    let settings = credentials.server_settings();
    let tls = settings.iter().filter(|(name, _)| name.starts_with("TLS_"));
    let tls = Vec::from_iter(tls.map(|(name, file)| (name.as_str(), file.as_str())));

    let port = free_port()?;
    cluster.spawn_gateway(port, &tls)?;
    checks::reach(&credentials.client(port)?, 1).await?;
    Ok(port)
}

/// Sends transfers until the chain is [`LONG`].
async fn grow(node: &JsonRpcClient) -> anyhow::Result<()> {
    let traffic = Load::start(slice::from_ref(node), 1).await?;
    traffic.unthrottle();
    checks::reach(node, LONG).await?;
    traffic.stop().await.map(drop)
}

/// Sends a request as a follower does; returns the encoded answer.
async fn ask(node: &JsonRpcClient, request: &SyncRequest) -> anyhow::Result<String> {
    Ok(node.get(METHOD, json!([encode(request), "test"])).await?)
}

/// Waits until a node serves a state that a new follower takes. Asking for one makes the node write a checkpoint.
async fn wait_for_state(node: &JsonRpcClient) -> anyhow::Result<()> {
    wait_for_state_from(node, STATE_SYNC_LAG).await.map(drop)
}

/// As [`wait_for_state`], for a state at height `lowest` or above. Returns its height.
async fn wait_for_state_from(node: &JsonRpcClient, lowest: u64) -> anyhow::Result<u64> {
    wait::until(&format!("a state at {}", node.url()), START, async || {
        let answer = ask(node, &SyncRequest::State(SnapshotRequest::Head(None))).await?;
        let answer: Option<SnapshotAnswer> = decode(&answer).context("an undecodable answer")?;
        let Some(SnapshotAnswer::Head(served)) = answer else {
            bail!("none is served");
        };
        let certificate = served.proof.certificate().context("an adopted block")?;
        let (height, epoch) = (certificate.height.0, certificate.epoch.0);
        let status = node.call("axolotl_status", json!([])).await?;
        ensure!(
            height >= lowest && status["epoch"].as_u64() == Some(epoch),
            "that of block {height} in epoch {epoch}"
        );
        Ok(height)
    })
    .await
}
