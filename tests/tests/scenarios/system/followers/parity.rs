//! Clients get the same service at a gateway, a follower, a follower of that one, and a gateway
//! over both followers.
//!
//! Each suite is written for one address. Its test starts one chain with the four entry points,
//! and runs the suite at each. `tests/parity` instead compares their answers with each other, and
//! holds the list of the differences that remain.

mod entry_points;
mod timed;
mod wallet;

use std::{fs, time::Duration};

use anyhow::ensure;
use axolotl_client::{accounts::SigningAccount, json_rpc::RpcError};
use axolotl_common::crypto::random_bytes;
use axolotl_tests::{
    Cluster, Timers, application::Application, binaries, ethers, followers::Credentials, python,
};
use serde_json::json;

use self::entry_points::{EntryPoints, Settings};
use crate::system::{
    moving_in::{Migration, Source},
    overload::fairness,
};

/// Timeout for one run of pytest.
const PYTEST_TIMEOUT: Duration = Duration::from_mins(10);

/// Starts a chain that makes a block for each transaction at once, and hardly any other. Receipts
/// then come sooner than a cached nonce expires, and the head seldom moves within a comparison.
async fn start_chain() -> anyhow::Result<Cluster> {
    Cluster::start_with_template(1, Timers::Production, |template| {
        let timing = json!({ "minBlockIntervalMs": 0, "emptyBlockIntervalMs": 60_000 });
        template["axolotl"] = json!({ "timing": timing, "development": true });
    })
    .await
}

/// Returns the settings of entry points that restrict tokens, origins and methods.
/// `tests/parity` relies on these values.
fn guarded(credentials: &Credentials, jwt_secret_file: &str) -> Settings {
    let tokens = credentials.tokens();
    let all_but_traces = "eth_,net_,web3_,rpc_,txpool_,axolotl_,debug_,ots_,erigon_";

    Settings::default()
        .at_gateways("DEV_ACCOUNTS", "never")
        .everywhere("RPC_CORS", "https://app.example")
        .at_gateways("GATEWAY_TOKEN_FILE", &tokens)
        .at_followers("RPC_TOKEN_FILE", &tokens)
        .at_gateways("GATEWAY_JWT_SECRET_FILE", jwt_secret_file)
        .at_followers("RPC_JWT_SECRET_FILE", jwt_secret_file)
        .at_gateways("GATEWAY_METHODS", all_but_traces)
        .at_followers("RPC_METHODS", all_but_traces)
        // The tokens that they send upstream.
        .at_gateways("RPC_TOKEN_FILE", &tokens)
        .at_followers("FOLLOW_TOKEN_FILE", &credentials.follower_token())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_requests_get_the_same_answers_but_for_the_listed_differences()
-> anyhow::Result<()> {
    let environment = python::conformance_environment().await?;
    let mut cluster = start_chain().await?;
    let open = EntryPoints::start(&mut cluster, "open", &Settings::default()).await?;

    let credentials = Credentials::create(&cluster)?;
    let jwt_secret: [u8; 32] = random_bytes();
    let jwt_secret_file = cluster.home().join("jwt.secret");
    fs::write(&jwt_secret_file, hex::encode(jwt_secret))?;
    let settings = guarded(&credentials, &jwt_secret_file.display().to_string());
    let guarded = EntryPoints::start(&mut cluster, "guarded", &settings).await?;

    let tests = binaries::repository().join("tests/parity");
    let mut pytest = python::pytest(&environment, &tests);
    pytest
        .env("PYTHONPATH", python::conformance())
        .env("AXOLOTL_RPC_URLS", open.urls())
        .env("AXOLOTL_GUARDED_URLS", guarded.urls())
        .env("AXOLOTL_TOKEN_FILE", credentials.tokens())
        .env("AXOLOTL_JWT_SECRET_FILE", jwt_secret_file);
    python::run("pytest", &mut pytest, PYTEST_TIMEOUT).await?;

    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn web3_py_sends_filters_and_subscribes_at_every_entry_point() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    let mut cluster = start_chain().await?;
    // The suite expects no accounts, as on any chain but one for development.
    let settings = Settings::default().at_gateways("DEV_ACCOUNTS", "never");
    let entry_points = EntryPoints::start(&mut cluster, "open", &settings).await?;

    entry_points
        .run(async |entry_point| {
            let mut pytest =
                python::pytest(&environment, &python::clients().join("test_clients.py"));
            pytest
                .arg("test_websocket.py")
                // The test of keystores makes no JSON-RPC call.
                .args(["-k", "not keystores"])
                // Some tests expect two addresses.
                .env("AXOLOTL_RPC_URLS", [entry_point.url(); 2].join(","));
            python::run("pytest", &mut pytest, PYTEST_TIMEOUT).await
        })
        .await?;

    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn ethers_sends_and_waits_with_a_cached_nonce_at_every_entry_point() -> anyhow::Result<()> {
    let mut cluster = start_chain().await?;
    let entry_points = EntryPoints::start(&mut cluster, "open", &Settings::default()).await?;

    entry_points
        .run(async |entry_point| {
            let account = Application::funded(entry_point).await?.account;
            ethers::send_in_a_row(entry_point.url(), account).await
        })
        .await?;

    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wallet_works_at_every_entry_point() -> anyhow::Result<()> {
    // With several nodes, the pool that a wallet sees is not always the one that it sent to.
    let mut cluster = super::start_chain(4).await?;
    let node = cluster.rpc("node1")?;
    let entry_points = EntryPoints::start(&mut cluster, "open", &Settings::default()).await?;

    entry_points
        .run(async |entry_point| wallet::works(entry_point, &node).await)
        .await?;

    entry_points.second_tier.answers_like(&node).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_from_ever_new_accounts_does_not_block_other_clients_at_any_entry_point()
-> anyhow::Result<()> {
    // Each flood gets a chain of its own. It has the followers' address, so what it leaves in the
    // pool would count against their share.
    for index in 0..EntryPoints::COUNT {
        let mut cluster = fairness::start_free_chain().await?;
        let entry_points = EntryPoints::start(&mut cluster, "open", &Settings::default()).await?;
        let (name, entry_point) = entry_points.all()[index];

        let new_account_each_time: [SigningAccount; 0] = [];
        fairness::others_get_in_at(entry_point.url(), &fairness::spin(), &new_account_each_time)
            .await
            .map_err(|error| error.context(format!("at {name}")))?;
        cluster.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migrated_chain_gives_the_old_chains_rpc_answers_at_every_entry_point()
-> anyhow::Result<()> {
    let mut moved = Box::pin(Migration::perform(Source::Rpc, 0, 1)).await?;
    let history_url = moved.history_url.clone();

    let settings = Settings::default().everywhere("HISTORY_URL", &history_url);
    let direct = EntryPoints::start(moved.cluster(), "direct", &settings).await?;
    // Members often cannot reach the old node. Their followers ask the upstream instead.
    let settings = Settings::default().at_first_gateway("HISTORY_URL", &history_url);
    let relayed = EntryPoints::start(moved.cluster(), "relayed", &settings).await?;

    for entry_points in [&relayed, &direct] {
        entry_points
            .run(async |entry_point| moved.check_at(entry_point).await)
            .await?;
    }

    moved.stop_old_node().await?;
    direct
        .run(async |entry_point| moved.check_without_old_node_at(entry_point).await)
        .await?;

    // The reasons differ here, but `null` would tell a payment system that it may pay again.
    relayed
        .run(async |entry_point| {
            for (method, params, _) in &moved.recorded {
                let answer = entry_point.call(method, params.clone()).await;
                let is_refused = matches!(answer, Err(RpcError::Refused { .. }));
                ensure!(is_refused, "{method} {params}: {answer:?}");
            }
            Ok(())
        })
        .await?;

    moved.finish().await
}
