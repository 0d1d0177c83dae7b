//! The chain beside Ethereum's specifications: the tests of `tests/conformance`, in Python.
//!
//! In its `requirements.txt`, `ethereum-execution` is Ethereum's executable specification. `coincurve`, `cryptography`,
//! `py-ecc` and `pycryptodome` (which the specification brings along) compute what precompiled contracts must return;
//! `jsonschema` checks answers, `eth-account` signs, and `websockets` subscribes.

use std::{path::Path, time::Duration};

use axolotl_tests::{Cluster, python, rounds};

/// Timeout for the tests of one chain.
const RUN: Duration = Duration::from_mins(10);
/// Chains of the long run, with 1,000 random transactions each. The specification copies its whole state for each call and
/// hashes it for each block: with ten times as many contracts it would take ten times as long for a transaction.
const CHAINS: usize = 20;

/// Runs tests on a chain of their own.
async fn compare(environment: &Path, tests: &Path, nodes: usize) -> anyhow::Result<()> {
    let cluster = Cluster::start(nodes).await?;
    // One node: a transaction's receipt and its state are read where it was sent.
    let node = cluster.rpcs()?.swap_remove(0);
    compare_at(environment, tests, cluster, node.url()).await
}

async fn compare_at(
    environment: &Path,
    tests: &Path,
    cluster: Cluster,
    url: &str,
) -> anyhow::Result<()> {
    let mut pytest = python::pytest(environment, tests);
    pytest
        // Shows what tests print that pass, the seed among it.
        .arg("-rP")
        .env("AXOLOTL_RPC_URLS", url)
        .env("AXOLOTL_REGISTRY_URL", cluster.registry_url());
    python::run("pytest", &mut pytest, RUN).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chain_does_what_ethereum_specifies() -> anyhow::Result<()> {
    let environment = python::conformance_environment().await?;
    let tests = python::conformance();
    compare(&environment, &tests, 4).await?;
    // A seed replays the transactions of one chain.
    let chains = if std::env::var_os("AXOLOTL_SEED").is_some() {
        1
    } else {
        rounds(1, CHAINS)
    };
    for _ in 1..chains {
        compare(&environment, &tests.join("test_specification.py"), 1).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_does_what_ethereum_specifies() -> anyhow::Result<()> {
    let environment = python::conformance_environment().await?;
    let mut cluster = Cluster::start(4).await?;
    let gateway = cluster.start_gateway_without_signer().await?;
    compare_at(&environment, &python::conformance(), cluster, gateway.url()).await
}
