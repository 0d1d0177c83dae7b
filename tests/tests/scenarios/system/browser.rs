//! The dashboard in a real browser, on a cluster whose node is killed and which grows: `tests/browser`, in Python.

use std::time::Duration;

use axolotl_tests::{Cluster, Options, binaries, cluster::START, ports::free_port, python};

/// Timeout for the tests: two of them wait for a new validator.
const RUN: Duration = Duration::from_secs(600);

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_shows_what_happens_and_takes_orders() -> anyhow::Result<()> {
    let environment = python::environment().await?;
    // The registry names the gateway to the page.
    let port = free_port()?;
    let options = Options {
        registry_env: vec![("GATEWAY_PORT".to_owned(), port.to_string())],
        ..Options::default()
    };
    let nodes = options.nodes;
    let mut cluster = Cluster::prepare(options)?;
    cluster.start_registry()?;
    cluster.wait_healthy(nodes, START).await?;
    cluster.wait_rpc(nodes, START).await?;
    let gateway = cluster.start_gateway_at(port).await?;
    let pictures = binaries::directory()?.join("screenshots");
    println!("pictures of the dashboard: {}", pictures.display());
    let tests = binaries::repository().join("tests").join("browser");
    let mut pytest = python::pytest(&environment, &tests);
    pytest
        .env("AXOLOTL_REGISTRY_URL", cluster.registry_url())
        .env("AXOLOTL_RPC_URLS", gateway.url())
        .env(
            "AXOLOTL_ADMIN_TOKEN_FILE",
            cluster.registry_data().join("admin_token"),
        )
        .env("AXOLOTL_SCREENSHOTS", pictures);
    python::run("pytest", &mut pytest, RUN).await?;
    cluster.finish().await
}
