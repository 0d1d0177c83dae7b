//! The data of release 6eadb4c in Docker volumes, named and labelled as that release did.

use std::path::Path;

use axolotl_tests::{
    DockerCluster,
    cluster::START,
    docker::{docker, run},
    load,
};
use tokio::process::Command;

use super::releases::{Released, VALIDATORS};

/// Id of the archived store, with which it labels its volumes.
const STORE: &str = "40664e45216ce996";

async fn fill_volume(container: &str, labels: &[&str], from: &Path) -> anyhow::Result<()> {
    let name = format!("axolotl_{container}_data");
    docker(&[&["volume", "create"], labels, &[&name]].concat()).await?;
    let to = docker(&["volume", "inspect", "--format", "{{.Mountpoint}}", &name]).await?;
    run(Command::new("cp").arg("-aT").arg(from).arg(&to)).await?;
    run(Command::new("chown").args(["-R", "65532:65532", &to])).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_written_by_release_6eadb4c_start_a_chain_that_replaces_a_stopped_validator()
-> anyhow::Result<()> {
    let home = Released::unpack("6eadb4c").await?;
    let cluster = DockerCluster::prepare(&[]).await?;
    fill_volume(
        &cluster.container("registry"),
        &[],
        &home.path().join("registry"),
    )
    .await?;
    // The archived registry made all of its nodes itself, so none is a service of the Compose file.
    for number in VALIDATORS {
        let node = format!("node{number}");
        let network = cluster.container("net");
        let labels = [("network", &*network), ("node", &*node), ("store", STORE)]
            .map(|(name, value)| format!("--label=org.axolotl.{name}={value}"));
        let labels = labels.each_ref().map(String::as_str);
        fill_volume(&cluster.container(&node), &labels, &home.data(number)).await?;
    }
    cluster.up(&["registry", "gateway"]).await?;
    cluster
        .settled("the old validators", |labels| {
            labels == ["node1", "node2", "node3", "node5"]
        })
        .await?;
    let gateway = cluster.gateway()?;
    home.check_answers(&gateway).await?;

    cluster.do_to(&["stop"], "node2").await?;
    cluster
        .settled("a replacement", |labels| {
            labels.iter().any(|label| label == "node6")
        })
        .await?;
    home.check_answers(&cluster.rpc("node6").await?).await?;
    load::transact(&gateway, 2, START).await?;
    cluster.finish().await
}
