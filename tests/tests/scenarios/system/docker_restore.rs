//! Continuous backup and `axolotl restore` for a chain of containers.

use std::{fs, os::unix::fs::MetadataExt, path::Path, process::Stdio};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, JsonRpcEndpoint};
use axolotl_common::{
    Height,
    registry_api::{NodeStatus, Role},
};
use axolotl_tests::{
    DockerCluster, Load, binaries, checks,
    cluster::{CALL, START},
    docker::docker,
    load::Acknowledged,
    settings::{Secrets, http_status},
};
use serde_json::Value;
use tokio::process::Command;

const RESTORE: &str =
    "restore archive --docker --password-file password --old-site-is-off --timeout 2m --json";

/// A chain, and the directory of its operator.
struct Site<'a> {
    cluster: &'a DockerCluster,
    directory: &'a Path,
}

impl Site<'_> {
    async fn succeed(&self, line: &str) -> anyhow::Result<Vec<u8>> {
        let output = Command::new(binaries::axolotl()?)
            .args(line.split(' '))
            .current_dir(self.directory)
            .envs(self.cluster.environment().iter().cloned())
            .env("AXOLOTL_HOME", self.directory.join("home"))
            .stdin(Stdio::null())
            .output()
            .await?;
        println!(
            "{line}: {}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        ensure!(output.status.success(), "{line}: {}", output.status);
        Ok(output.stdout)
    }

    async fn restore(&self, flags: &str, procedure: &str) -> anyhow::Result<()> {
        let printed = self.succeed(&format!("{RESTORE}{flags}")).await?;
        let report: Value = serde_json::from_slice(&printed)?;
        ensure!(report["procedure"] == procedure, "{report}");
        Ok(())
    }

    fn volume(&self, name: &str) -> String {
        format!("axolotl_{}_data", self.cluster.container(name))
    }
}

async fn transfers(gateway: &[JsonRpcClient]) -> anyhow::Result<Vec<Acknowledged>> {
    let load = Load::start(gateway, 2).await?;
    load.wait_for_more(4, START).await?;
    load.stop().await
}

/// Waits for four voters and a spare that is to stay one. A node that is being removed, or is about to get a seat, is healthy too.
async fn wait_spare(cluster: &DockerCluster) -> anyhow::Result<NodeStatus> {
    let status = cluster.wait("a ready spare", START, |status| {
        ensure!(
            status.planned_work.is_empty(),
            "planned: {:?}",
            status.planned_work
        );
        let voting = status.nodes.values().filter(|node| node.is_voting).count();
        let (ready, total) = (status.spares.ready_count, status.total_nodes);
        ensure!(
            (voting, ready, total) == (4, 1, 5),
            "{voting} voters and {ready} ready spares among {total} nodes"
        );
        Ok(())
    });
    let mut nodes = status.await?.nodes.into_values();
    let spare = nodes.find(|node| node.is_healthy && node.role != Role::Validator);
    spare.context("no spare")
}

async fn wait_archived(cluster: &DockerCluster, sent: &[Acknowledged]) -> anyhow::Result<()> {
    let last = sent.iter().map(|one| Height(one.block_number)).max();
    let archived = cluster.wait("the archive", START, |status| {
        let height = status
            .backup_archive
            .as_ref()
            .context("no archive")?
            .newest_restorable_height;
        ensure!(
            height >= last,
            "{height:?} of {last:?}: {:?}",
            status.warnings
        );
        Ok(())
    });
    archived.await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_come_back_from_their_archive() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let here = directory.path();
    // Production timers: with short ones, a container that a busy engine starts slowly counts as silent.
    let cluster = DockerCluster::prepare(&[]).await?;
    let site = Site {
        cluster: &cluster,
        directory: here,
    };
    let secrets = Secrets::write(here)?;
    fs::write(here.join("password"), "a password for the archive\n")?;
    let settings = "rpc_token_file = 'token'\nbackup_url = 'archive'\nbackup_password_file = 'password'\nspare_nodes = 1\n";
    fs::write(here.join("chain.toml"), settings)?;
    site.succeed("up --docker --config chain.toml").await?;
    let endpoint = JsonRpcEndpoint {
        url: cluster.gateway()?.url().to_owned(),
        token: Some(secrets.token.parse()?),
    };
    let gateway = [JsonRpcClient::for_endpoint(&endpoint, CALL)?];
    wait_spare(&cluster).await?;
    let mut sent = transfers(&gateway).await?;
    wait_archived(&cluster, &sent).await?;
    ensure!(
        fs::metadata(here.join("archive"))?.uid() == fs::metadata(here)?.uid(),
        "the archive changed its owner"
    );

    // The registry is lost, and the nodes run on.
    cluster.do_to(&["rm", "--force"], "registry").await?;
    docker(&["volume", "rm", &site.volume("registry")]).await?;
    site.restore("", "take_over").await?;
    let warnings = cluster.status().await?.warnings;
    ensure!(
        warnings.iter().all(|one| one.code != "take_over_needed"),
        "{warnings:?}"
    );
    let spare = wait_spare(&cluster).await?;
    let at_spare = JsonRpcEndpoint {
        url: spare.public_rpc_url.clone().context("no address")?,
        ..endpoint.clone()
    };

    // These transfers never reach the archive. Then all is lost but the spare's volume.
    cluster.do_to(&["rm", "--force"], "registry").await?;
    sent.extend(transfers(&gateway).await?);
    checks::all_present(&[JsonRpcClient::for_endpoint(&at_spare, CALL)?], &sent).await?;
    site.succeed("down --docker").await?;
    let survivor = site.volume(spare.id.as_str());
    for volume in cluster.volumes().await? {
        if volume != survivor {
            docker(&["volume", "rm", &volume]).await?;
        }
    }
    fs::remove_dir_all(here.join("home"))?;
    fs::remove_file(here.join("chain.toml"))?;
    fs::remove_file(here.join("token"))?;

    site.restore(" --accept-data-loss", "restart").await?;
    checks::all_present(&gateway, &sent).await?;
    let http = axolotl_service::http_client::builder()
        .no_proxy()
        .timeout(CALL)
        .build()?;
    ensure!(
        http_status(&http, &endpoint.url, None).await? == 401,
        "the chain came back open"
    );
    let kept = fs::read_dir(here.join("home/docker/superseded"))?.next();
    let kept = kept.context("nothing was kept")??.path().join(&survivor);
    ensure!(kept.join("node.key").exists(), "{}", kept.display());

    cluster.do_to(&["kill"], "node2").await?;
    let is_healed = |now: &[String]| now.len() == 4 && now.iter().all(|label| label != "node2");
    cluster.settled("a replacement", is_healed).await?;
    wait_archived(&cluster, &transfers(&gateway).await?).await?;

    site.succeed("up --docker").await?;
    site.succeed("down --docker --wipe").await?;
    ensure!(cluster.volumes().await?.is_empty() && !here.join("home").exists());
    ensure!(here.join("archive/key.age").exists());
    cluster.finish().await
}
