//! The registry after a power cut. Its directory is on ext4 in a file: a copy of that file holds what reached the disk, and
//! nothing of the page cache.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_test_host::tmpfs::run;
use axolotl_tests::{Cluster, Options, binaries, cluster::START, docker};
use serde_json::{Value, json};
use tokio::process::Command;

/// Enough for a genesis above the 128 KiB from which sled keeps a page in a file of its own.
const ACCOUNTS: u128 = 2_000;
/// sled rewrites the page with the genesis after ten updates.
const ROTATIONS: usize = 12;

/// A mounted image, unmounted on drop.
struct Disk(PathBuf);

impl Disk {
    fn mount(image: &Path, at: PathBuf) -> anyhow::Result<Self> {
        fs::create_dir_all(&at)?;
        // No periodic journal commit, which would hide a missing fsync.
        let image = image.to_str().context("a path is text")?;
        run("mount", &["-o", "loop,commit=600", image], &at)?;
        Ok(Self(at))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = run("umount", &["-l"], &self.0) {
            eprintln!("{error:#}");
        }
    }
}

async fn write_large_template(file: &Path) -> anyhow::Result<()> {
    let mut command = Command::new(binaries::axolotl()?);
    command.args([
        "genesis",
        "template",
        "--chain-id",
        "4242",
        "--dev",
        "--out",
    ]);
    docker::run(command.arg(file)).await?;
    let mut template: Value = serde_json::from_slice(&fs::read(file)?)?;
    for number in 0..ACCOUNTS {
        let address = format!("0x{:040x}", (1 << 100) + number);
        template["alloc"][address] = json!({ "balance": "0xde0b6b3a7640000" });
    }
    Ok(fs::write(file, template.to_string())?)
}

/// Returns the chain and the tokens that the registry knows.
async fn acknowledged(cluster: &Cluster) -> anyhow::Result<(Value, Value)> {
    let http = axolotl_service::http_client::builder().no_proxy().build()?;
    let tokens = http.get(format!("{}/tokens", cluster.registry_url()));
    let tokens = tokens.bearer_auth(cluster.admin_token()?).send().await?;
    let status: Value = cluster.get("/status").await?;
    Ok((
        status["genesis_hash"].clone(),
        tokens.error_for_status()?.json().await?,
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_a_power_cut() -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let template = scratch.path().join("template.json");
    write_large_template(&template).await?;
    let mut cluster = Cluster::prepare(Options {
        nodes: 1,
        registry_env: vec![
            (
                "GENESIS_TEMPLATE_FILE".into(),
                template.display().to_string(),
            ),
            ("NODES_DIR".into(), "nodes".into()),
        ],
    })?;
    let image = |cut: usize| scratch.path().join(format!("disk{cut}"));
    fs::File::create(image(0))?.set_len(32 << 20)?;
    run("mkfs.ext4", &["-q"], &image(0))?;
    let mut disk = Disk::mount(&image(0), cluster.registry_data())?;
    cluster.start_registry()?;
    cluster.wait_healthy(1, START).await?;

    // First the genesis is new; later it is rewritten along with small values.
    for (cut, rotations) in [0, ROTATIONS, ROTATIONS].into_iter().enumerate() {
        for _ in 0..rotations {
            cluster.post::<Value>("/tokens/rotate", &json!({})).await?;
        }
        cluster.post::<Value>("/tokens", &json!({})).await?;
        let before = acknowledged(&cluster).await?;
        let blobs = fs::read_dir(cluster.registry_data().join("store/blobs"))?.count();
        ensure!(blobs > 0, "the genesis is too small for this test");

        cluster.kill_registry().await?;
        fs::copy(image(cut), image(cut + 1))?;
        drop(disk);
        disk = Disk::mount(&image(cut + 1), cluster.registry_data())?;
        cluster.restart_registry().await?;
        let after = acknowledged(&cluster).await?;
        ensure!(after == before, "cut {cut}: {before:?} became {after:?}");
    }
    cluster.wait_healthy(1, START).await?;
    cluster.stop().await?;
    drop(disk);
    cluster.finish().await
}
