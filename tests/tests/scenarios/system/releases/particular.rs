//! Homes that release 0.7 left in a particular state.

use axolotl_common::{
    ChainParams, Hash,
    owners::GovernanceLink,
    params::OldestRelease,
    registry_api::{MembershipResponse, UpgradePhase},
};
use axolotl_tests::events;

use super::*;

/// JSON-RPC of a consortium's first node.
const NODE1: &str = "http://127.0.0.1:8551";

fn http() -> anyhow::Result<reqwest::Client> {
    Ok(axolotl_service::http_client::builder().no_proxy().build()?)
}

async fn params() -> anyhow::Result<ChainParams> {
    Ok(status()
        .await?
        .params
        .context("no parameters")?
        .params_in_force)
}

/// Starts the registry and the four validators of a consortium.
async fn start_consortium(home: &Released) -> anyhow::Result<()> {
    let start = "axolotl registry serve --config registry.env &>registry.log &
                 for k in 1 2 3 4; do axolotl node --config node$k.env &>node$k.log & done";
    home.shell(start).await?;
    check_validators(home, [1, 2, 3, 4]).await.map(drop)
}

/// Has these owners approve the newest proposal, and waits until it is in force.
async fn carry(home: &Released, owners: &[u8]) -> anyhow::Result<Hash> {
    let record = status().await?.governance_proposals[0].record_hash;
    for owner in owners {
        let approve = format!("axolotl owner approve {record} --key org{owner}.key --rpc {NODE1}");
        wait::until("the proposal", START, || home.shell(&approve)).await?;
    }

    wait::until("the change", START, async || {
        let proposal = &status().await?.governance_proposals[0];
        ensure!(
            proposal.state == GovernanceProposalState::InForce,
            "{proposal:?}"
        );
        Ok(record)
    })
    .await
}

/// Changes the gas limit, which must take a motion.
async fn carry_a_motion(home: &Released) -> anyhow::Result<()> {
    home.shell("axolotl params set gas-limit=19000000 --no-wait --data-dir registry")
        .await?;
    carry(home, &[2, 3, 4]).await?;

    let answer = http()?.get(format!("{REGISTRY}/membership")).send().await?;
    let newest = answer
        .json::<MembershipResponse>()
        .await?
        .records
        .remove(0)
        .record;
    let governance = newest.ownership.and_then(|ownership| ownership.governance);
    ensure!(
        matches!(governance, Some(GovernanceLink::Amends(_))),
        "{governance:?}"
    );

    let node = JsonRpcClient::new(NODE1, CALL)?;
    load::transact(&node, 2, START).await?;
    let head = node
        .call("eth_getBlockByNumber", json!(["latest", false]))
        .await?;
    ensure!(head["gasLimit"] == format!("{:#x}", 19_000_000), "{head}");
    Ok(())
}

/// org1 has approved the raise, so two more owners suffice.
#[tokio::test]
async fn a_consortium_of_59c7b039_finishes_raising_its_oldest_release() -> anyhow::Result<()> {
    isolated("59c7b039-unraised", async |home| {
        start_consortium(home).await?;
        ensure!(params().await?.oldest_allowed_release.is_none());

        let record = carry(home, &[2, 3]).await?;
        let proposed = fs::read_to_string(home.path().join("proposal.txt"))?;
        ensure!(
            record.to_string() == proposed.trim(),
            "{record} is another proposal"
        );
        wait::until("the raise", START, async || {
            ensure!(params().await?.oldest_allowed_release == Some(OldestRelease::V0_7));
            Ok(())
        })
        .await?;

        carry_a_motion(home).await
    })
    .await
}

#[tokio::test]
async fn a_consortium_of_59c7b039_adds_a_motion_to_the_one_in_its_store() -> anyhow::Result<()> {
    isolated("59c7b039-motions", async |home| {
        start_consortium(home).await?;
        ensure!(params().await?.gas_limit == 20_000_000);

        carry_a_motion(home).await
    })
    .await
}

/// Returns the program that the only node runs.
async fn program_of_node1() -> anyhow::Result<PathBuf> {
    let runtime = status().await?.nodes[&NodeId::numbered(1)].runtime.clone();
    let Some(RuntimeInfo::Process { pid }) = runtime else {
        bail!("node1 has no process: {runtime:?}");
    };
    Ok(fs::read_link(format!("/proc/{pid}/exe"))?)
}

/// The upgrade's program is gone. This program stands in for the registry's copy of it.
#[tokio::test]
async fn the_last_upgrade_of_59c7b039_selects_the_program_until_the_next_one() -> anyhow::Result<()>
{
    isolated("59c7b039-pinned", async |home| {
        let copy = home
            .path()
            .join("nodes/.runtime/releases/f024e10e9834d4b5/axolotl");
        fs::copy(binaries::axolotl()?, &copy)?;
        // The registry tells releases apart by their bytes.
        home.shell(&format!("echo >>{}", copy.display())).await?;

        home.shell("axolotl up --detach --home .").await?;
        let gateway = JsonRpcClient::new(GATEWAY, CALL)?;
        home.check_answers(&gateway).await?;
        let upgrade = status().await?.latest_upgrade.context("no upgrade")?;
        ensure!(upgrade.phase == UpgradePhase::Completed, "{upgrade:?}");
        ensure!(
            upgrade.target_program_or_image == "/opt/axolotl-0.7/axolotl",
            "{upgrade:?}"
        );
        ensure!(program_of_node1().await? == copy.canonicalize()?);

        home.shell("axolotl upgrade $0/axolotl --allow-stop --home .")
            .await?;
        ensure!(program_of_node1().await? == binaries::axolotl()?.canonicalize()?);
        load::transact(&gateway, 2, START).await.map(drop)
    })
    .await
}

/// Blocks 0 to 2 are the old chain's, and only in the copy.
#[tokio::test]
async fn a_chain_that_59c7b039_moved_serves_its_old_blocks() -> anyhow::Result<()> {
    isolated("59c7b039-moved", async |home| {
        home.shell("HISTORY_URL=$PWD/history axolotl up --detach --home .")
            .await?;
        let gateway = JsonRpcClient::new(GATEWAY, CALL)?;

        ensure!(status().await?.genesis_height.height() == Height(3));
        home.check_answers(&gateway).await?;
        home.shell("axolotl genesis verify --history history --home .")
            .await?;
        load::transact(&gateway, 2, START).await.map(drop)
    })
    .await
}

#[tokio::test]
async fn the_audit_trail_of_59c7b039_is_still_served() -> anyhow::Result<()> {
    isolated("59c7b039", async |home| {
        home.start().await?;

        let events = events::read(&http()?, REGISTRY).await?;
        let mut calls = events
            .iter()
            .filter(|event| event.code == "admin_call")
            .filter_map(|event| event.data.as_ref());
        let changed_params = |call: &Value| {
            call["path"] == "/params" && call["status"] == 202 && call["actor"].is_string()
        };
        ensure!(calls.any(changed_params), "{events:?}");
        home.stop().await
    })
    .await
}
