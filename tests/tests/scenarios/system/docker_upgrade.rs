//! Another image for every node of the compose file while transfers go on: one that works takes the place of the old one in
//! all containers, and one that does not is taken back at the first.

use std::{cell::Cell, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::registry_api::{UpgradePhase, UpgradeStatus};
use axolotl_tests::{DockerCluster, docker::docker};

/// Timeout of one upgrade of four nodes, or of its way back.
const OVER: Duration = Duration::from_mins(3);
const NODES: [&str; 4] = ["node1", "node2", "node3", "node4"];

/// Makes an image with the program under test and one more instruction, and so with an id of its own.
async fn image(name: &str, instruction: &str) -> anyhow::Result<()> {
    let context = tempfile::tempdir()?;
    let text = format!("FROM axolotl-node:test\n{instruction}\n");
    std::fs::write(context.path().join("Dockerfile"), text)?;
    let directory = context.path().display().to_string();
    let build = ["build", "--quiet", "--tag", name, &directory];
    docker(&build).await.map(drop)
}

/// Upgrades all nodes by the command of the documentation, and waits until that is over. Returns its result, and how many
/// validators voted at least.
async fn upgrade(cluster: &DockerCluster, image: &str) -> anyhow::Result<(UpgradeStatus, usize)> {
    let start = ["axolotl", "upgrade", image, "--no-wait"];
    println!("{}", cluster.exec("registry", &start).await?);
    let least = Cell::new(NODES.len());
    let what = format!("the upgrade to {image}");
    let status = cluster.wait(&what, OVER, |status| {
        let voting = status.nodes.values().filter(|node| node.is_voting).count();
        least.set(least.get().min(voting));
        let upgrade = status
            .latest_upgrade
            .as_ref()
            .context("there is no upgrade")?;
        let is_open = upgrade.phase.is_active();
        ensure!(!is_open, "{upgrade:?}, plan {:?}", status.planned_work);
        Ok(())
    });
    let upgrade = status
        .await?
        .latest_upgrade
        .context("there is no upgrade")?;
    Ok((upgrade, least.get()))
}

/// Returns the image that each node runs, and the volume of its data.
async fn parts(cluster: &DockerCluster) -> anyhow::Result<Vec<(String, String)>> {
    let mut parts = Vec::new();
    for node in NODES {
        let container = cluster.container(node);
        let image = docker(&["inspect", "-f", "{{.Image}}", &container]).await?;
        parts.push((image, cluster.volume(node).await?));
    }
    Ok(parts)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_gives_every_container_the_new_image_or_rolls_back_at_the_first_failure()
-> anyhow::Result<()> {
    let cluster = DockerCluster::start().await?;
    let traffic = cluster.load(3).await?;
    let (validators, before) = (cluster.validators().await?, parts(&cluster).await?);

    let next = "axolotl-node:test-newer";
    image(next, "LABEL release=newer").await?;
    let (upgraded, voting) = upgrade(&cluster, next).await?;
    ensure!(
        upgraded.phase == UpgradePhase::Completed && upgraded.upgraded_count == 4 && voting >= 3,
        "{upgraded:?}, at least {voting} voted"
    );
    let newer = docker(&["image", "inspect", "-f", "{{.Id}}", next]).await?;
    let after = parts(&cluster).await?;
    let is_renewed = |(old, new): (&(String, String), &(String, String))| {
        old.0 != newer && new.0 == newer && old.1 == new.1
    };
    ensure!(
        before.iter().zip(&after).all(is_renewed),
        "{newer}: {before:?}, then {after:?}"
    );

    // It asks for the health of a node that is not there, and ends.
    let broken = "axolotl-node:test-broken";
    image(broken, "CMD [\"health\"]").await?;
    let (back, voting) = upgrade(&cluster, broken).await?;
    let fault = back
        .rollback_or_halt_reason
        .as_ref()
        .map(|fault| fault.code.as_str());
    ensure!(
        back.phase == UpgradePhase::RolledBack && fault == Some("release_crashed") && voting >= 3,
        "{back:?}, at least {voting} voted"
    );
    ensure!(parts(&cluster).await? == after, "not all went back");

    // No container is left of those whose place others took, and nobody lost its seat.
    let present = cluster.present().await?;
    ensure!(present == NODES, "{present:?}");
    let now = cluster.validators().await?;
    ensure!(now == validators, "{validators:?}, then {now:?}");
    cluster.nothing_lost(traffic).await?;
    cluster.finish().await
}
