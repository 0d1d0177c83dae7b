//! Unmodified clients of other languages against a cluster: the tests of `tests/clients`, in Python.
//!
//! The clients in `tests/clients` are Python packages, pinned in its `requirements.txt`: `web3`, `eth-account`, `rlp` and
//! `vyper` as users have them, `pytest` to run them, and `schemathesis`, which tries to show that the registry does not answer
//! as its OpenAPI document says.
//!
//! `titanoboa`, `safe-eth-py` and `eth-contract` are there as tools, and the latter two for the compiled contracts that they
//! carry: Safes, Multicall3 and the `EntryPoint` of ERC-4337. `eth-ape` and `ape-vyper` have an environment of their own
//! (`tests/clients/ape_project`): they want older versions of `eth-account`, `web3` and `packaging`.

use std::{convert::Infallible, path::Path, time::Duration};

use anyhow::ensure;
use axolotl_tests::{Cluster, Options, binaries, cluster::START, python, soak, wait};
use tokio::process::Command;

/// How long all validators run between two kills, so that these are spread over the tests.
const BETWEEN_KILLS: Duration = Duration::from_secs(2);

/// Returns the timeout for the tests. Beside the other clusters, a client gets as little as a tenth of a core.
fn run_timeout() -> Duration {
    Duration::from_secs(if soak() { 3_600 } else { 1_800 })
}

/// Tests that one address can pass while the nodes behind it fail: none looks into a node's pool, or compares nodes.
const AT_THE_GATEWAY: [&str; 7] = [
    "test_safe.py",
    "test_titanoboa.py",
    "test_websocket.py::test_the_asynchronous_http_provider",
    "test_websocket.py::test_the_persistent_provider",
    "test_clients.py::test_transfers_of_every_type",
    "test_clients.py::test_transfers_emit_logs_that_every_node_finds",
    "test_clients.py::test_filters_report_each_thing_once",
];

/// The tests of contracts by Ape, at this address.
fn ape(environment: &Path, url: &str) -> Command {
    let mut pytest = python::pytest(environment, &python::ape_project().join("tokens.py"));
    pytest.args(["--network", url]);
    pytest
}

/// Runs the JSON-RPC tests that are not in [`AT_THE_GATEWAY`] at a gateway, while no node fails.
async fn run_the_rest(environment: &Path, cluster: &mut Cluster) -> anyhow::Result<()> {
    let gateway = cluster.start_gateway_without_signer().await?;
    let mut pytest = python::pytest(environment, &python::clients());
    // The first runs while nodes are killed; the others make no JSON-RPC call at this gateway.
    pytest
        .args(
            [
                "test_accounts.py",
                "test_contracts.py",
                "test_issuer.py",
                "test_registry_api.py",
            ]
            .map(|file| format!("--ignore={file}")),
        )
        .arg("--rootdir=.")
        .args(AT_THE_GATEWAY.map(|test| format!("--deselect={test}")))
        // Some tests expect two addresses.
        .env("AXOLOTL_RPC_URLS", [gateway.url(); 2].join(","))
        .env("AXOLOTL_TOOL", binaries::axolotl()?);
    python::run("pytest", &mut pytest, run_timeout()).await
}

/// Kills one validator after the other (-9), each when the one before votes again, and each twice: after a third crash it would
/// lose its seat. Ends only with a failure.
async fn kill_in_turn(cluster: &mut Cluster, killed: &mut usize) -> anyhow::Result<Infallible> {
    let validators = cluster.validators().await?;
    for label in validators.iter().chain(&validators) {
        cluster.crash(label).await?;
        *killed += 1;
        wait::span(BETWEEN_KILLS).await;
    }
    std::future::pending().await
}

#[tokio::test(flavor = "multi_thread")]
async fn contracts_of_tools_work_at_the_gateway_while_nodes_are_killed() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    let ape_environment = python::ape_environment().await?;
    let mut cluster = Cluster::start(4).await?;
    run_the_rest(&environment, &mut cluster).await?;
    let gateway = cluster.start_gateway().await?;
    let mut pytest = python::pytest(&environment, &python::clients().join("test_accounts.py"));
    pytest
        .args(AT_THE_GATEWAY)
        .env("AXOLOTL_RPC_URLS", gateway.url())
        .env("AXOLOTL_TOOL", binaries::axolotl()?);
    let suites = async {
        python::run("pytest", &mut pytest, run_timeout()).await?;
        python::run(
            "pytest of Ape",
            &mut ape(&ape_environment, gateway.url()),
            run_timeout(),
        )
        .await
    };
    let mut killed = 0;
    tokio::select! {
        done = suites => done?,
        failed = kill_in_turn(&mut cluster, &mut killed) => match failed? {},
    }
    println!("{killed} nodes were killed meanwhile");
    ensure!(killed > 1, "only {killed} were killed: nothing was shown");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn python_clients_work_unmodified() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    let ape_environment = python::ape_environment().await?;
    let cluster = Cluster::start(4).await?;
    let urls: Vec<String> = cluster
        .rpcs()?
        .iter()
        .map(|client| client.url().to_owned())
        .collect();
    let mut pytest = python::pytest(&environment, &python::clients());
    pytest
        .arg("--ignore=test_issuer.py")
        .env("AXOLOTL_RPC_URLS", urls.join(","))
        .env("AXOLOTL_REGISTRY_URL", cluster.registry_url())
        .env("AXOLOTL_TOOL", binaries::axolotl()?);
    python::run("pytest", &mut pytest, run_timeout()).await?;
    python::run(
        "pytest of Ape",
        &mut ape(&ape_environment, &urls[0]),
        run_timeout(),
    )
    .await?;
    cluster.finish().await
}

/// A registry that nobody registers with: what operators may ask of it harms nobody.
#[tokio::test(flavor = "multi_thread")]
async fn schemathesis_finds_no_fault_in_the_operator_api() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    let alone = Options {
        registry_env: vec![("RUNTIME".to_owned(), "none".to_owned())],
        ..Options::default()
    };
    let mut cluster = Cluster::prepare(alone)?;
    cluster.start_registry()?;
    cluster.wait_healthy(0, START).await?;
    let token = cluster.registry_data().join("admin_token");
    let mut pytest = python::pytest(
        &environment,
        &python::clients().join("test_registry_api.py"),
    );
    pytest
        .env("AXOLOTL_REGISTRY_URL", cluster.registry_url())
        .env("AXOLOTL_ADMIN_TOKEN_FILE", token);
    python::run("pytest", &mut pytest, run_timeout()).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_accepts_the_tokens_that_pyjwt_issues() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    let cluster = Cluster::start(1).await?;

    let mut pytest = python::pytest(&environment, &python::clients().join("test_issuer.py"));
    pytest
        .env("AXOLOTL_PROGRAM", binaries::axolotl()?)
        .env("AXOLOTL_NODE_URL", cluster.rpcs()?[0].url());
    python::run("pytest", &mut pytest, run_timeout()).await?;

    cluster.finish().await
}
