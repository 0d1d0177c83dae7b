//! A gateway stays with its chain, whatever becomes of the registry.

use axolotl_tests::ports::free_port;

use super::*;

/// Kills the cluster's gateway if it runs, and starts it with its data directory and this registry.
async fn restart(cluster: &mut Cluster, registry: &str) -> anyhow::Result<JsonRpcClient> {
    for process in cluster.processes() {
        if process.program == "axolotl-gateway" {
            processes::kill(process.pid).await?;
        }
    }
    let settings = [("GATEWAY_DATA_DIR", "gateway"), ("REGISTRY_URL", registry)];
    cluster.start_gateway_with(free_port()?, &settings).await
}

/// Waits for a warning, in the gateway's status and in its log.
async fn warns(cluster: &Cluster, gateway: &JsonRpcClient, code: &str) -> anyhow::Result<()> {
    let http = axolotl_service::http_client::builder().no_proxy().build()?;
    wait::until(code, START, async || {
        let response = http.get(format!("{}/status", gateway.url())).send().await?;
        let status: Value = response.json().await?;
        ensure!(status["warnings"][0]["code"] == code, "{status}");
        ensure!(cluster.log("gateway")?.contains(code), "it is not logged");
        Ok(())
    })
    .await
}

async fn genesis(node: &JsonRpcClient) -> anyhow::Result<Value> {
    Ok(node.call("axolotl_status", json!([])).await?["genesis_hash"].take())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_does_not_switch_to_another_chain_until_its_data_is_wiped() -> anyhow::Result<()>
{
    let (mut cluster, second) = tokio::try_join!(Cluster::start(1), Cluster::start(1))?;
    let (registry, directory) = (cluster.registry_url(), cluster.home().join("gateway"));
    let gateway = restart(&mut cluster, &registry).await?;
    let pinned = genesis(&gateway).await?;
    wait::until("the pin", START, async || {
        Ok(fs::metadata(directory.join("gateway.json"))?)
    })
    .await?;

    cluster.kill_registry().await?;
    let gateway = restart(&mut cluster, &registry).await?;
    load::transact(&gateway, 0, START).await?;

    // The registry returns without its data.
    let empty = cluster.home().join("empty").display().to_string();
    cluster.start_registry_with(&[
        ("DATA_DIR".into(), empty),
        ("RUNTIME".into(), "none".into()),
    ])?;
    warns(&cluster, &gateway, "registry_empty").await?;
    load::transact(&gateway, 0, START).await?;
    cluster.kill_registry().await?;

    let gateway = restart(&mut cluster, &second.registry_url()).await?;
    warns(&cluster, &gateway, "registry_of_other_chain").await?;
    ensure!(genesis(&gateway).await? == pinned);

    fs::remove_dir_all(directory)?;
    let gateway = restart(&mut cluster, &second.registry_url()).await?;
    ensure!(genesis(&gateway).await? == genesis(&second.rpc("node1")?).await?);
    second.finish().await?;
    cluster.finish().await
}
