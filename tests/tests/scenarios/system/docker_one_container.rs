//! The image that holds a whole network.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::StatusResponse;
use axolotl_tests::{
    Load, checks,
    cluster::CALL,
    docker::{self, images},
    loss::RECOVERED,
    ports::free_port,
    wait,
};

/// Removed with its volume when it is dropped.
struct Container(String);

impl Drop for Container {
    fn drop(&mut self) {
        drop(
            Command::new("docker")
                .args(["rm", "--force", "--volumes", &self.0])
                .output(),
        );
    }
}

async fn run(line: &str) -> anyhow::Result<String> {
    docker::docker(&Vec::from_iter(line.split(' '))).await
}

async fn healthy(name: &str) -> anyhow::Result<()> {
    wait::until("the health check", RECOVERED, async || {
        let health = run(&format!(
            "inspect --format {{{{.State.Health.Status}}}} {name}"
        ))
        .await?;
        ensure!(health.trim() == "healthy", "{health}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_in_a_single_container_heals_and_is_restored_from_its_backup() -> anyhow::Result<()>
{
    images().await?;
    let template = tempfile::NamedTempFile::new()?;
    fs::write(
        &template,
        run("run --rm axolotl-chain:test genesis template --chain-id 4242 --dev").await?,
    )?;
    fs::set_permissions(&template, fs::Permissions::from_mode(0o644))?;
    let shared = tempfile::tempdir()?;
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o777))?;
    fs::write(shared.path().join("pass"), "a password for the backup\n")?;
    let backup = format!("-v {}:/backup", shared.path().display());
    let (Container(name), port) = (
        &Container(format!("axt{}-chain", std::process::id())),
        free_port()?,
    );
    run(&format!("run --detach --name {name} --read-only --cap-drop ALL -p 127.0.0.1:{port}:8545 {backup} -v {}:/chain.json:ro axolotl-chain:test up --genesis /chain.json", template.path().display())).await?;
    healthy(name).await?;
    let gateway = [JsonRpcClient::new(
        &format!("http://127.0.0.1:{port}"),
        CALL,
    )?];
    assert_eq!(gateway[0].chain_id().await?, 4242);

    let traffic = Load::start(&gateway, 1).await?;
    run(&format!("exec {name} axolotl nodes drain node2")).await?;
    wait::until("the replacement", RECOVERED, async || {
        let status: StatusResponse =
            serde_json::from_str(&run(&format!("exec {name} axolotl status --json")).await?)?;
        let voters = Vec::from_iter(
            status
                .nodes
                .values()
                .filter(|node| node.is_voting)
                .map(|node| node.id.as_str()),
        );
        ensure!(voters == ["node1", "node3", "node4", "node5"], "{voters:?}");
        Ok(())
    })
    .await?;
    traffic.wait_for_more(1, RECOVERED).await?;
    let receipts = traffic.stop().await?;

    run(&format!("stop {name}")).await?;
    assert_eq!(run(&format!("wait {name}")).await?.trim(), "0");
    run(&format!("start {name}")).await?;
    healthy(name).await?;
    checks::all_present(&gateway, &receipts).await?;

    // The volume is lost, and Docker alone restores it.
    let copy = "/backup/copy --password-file /backup/pass";
    run(&format!("exec {name} axolotl backup {copy}")).await?;
    run(&format!("rm --force --volumes {name}")).await?;
    run(&format!(
        "create --name {name} -p 127.0.0.1:{port}:8545 {backup} axolotl-chain:test"
    ))
    .await?;
    run(&format!("run --rm --volumes-from {name} axolotl-chain:test restore {copy} --old-site-is-off --accept-data-loss")).await?;
    run(&format!("start {name}")).await?;
    healthy(name).await?;
    checks::all_present(&gateway, &receipts).await
}
