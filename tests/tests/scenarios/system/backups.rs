//! `axolotl backup` on a chain under load, on a schedule, and continuously to storage that fails.

mod disowning;
mod only_node;
mod schedules;
pub(super) mod shell;
pub(super) mod single;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, ensure};
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::registry_api::{Role, StatusResponse};
use axolotl_test_host::tmpfs::Tmpfs;
use axolotl_tests::{
    Cluster, Load, Options, Timers, checks,
    cluster::{CALL, START},
    load,
    monitoring::Monitoring,
    processes::{self, Signal},
    s3::S3Server,
    settings::Secrets,
    wait,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::timeout,
};

use self::shell::{COMMAND, Shell};

/// Returns the names in a directory, sorted; none if it does not exist.
fn listed(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names = Vec::from_iter(entries.map(|entry| entry.file_name().display().to_string()));
    names.sort();
    names
}

/// Returns the IDs of an archive's complete base snapshots.
fn bases(archive: &Path) -> Vec<String> {
    let names = listed(&archive.join("bases"));
    let ids = names
        .iter()
        .filter_map(|name| name.strip_suffix(".json.age"));
    ids.map(str::to_owned).collect()
}

/// Returns the hash and the state root of a block.
async fn roots(node: &JsonRpcClient, height: u64) -> anyhow::Result<[Value; 2]> {
    let block = node.call(
        "eth_getBlockByNumber",
        json!([format!("{height:#x}"), false]),
    );
    let block = block.await?;
    Ok(["hash", "stateRoot"].map(|field| block[field].clone()))
}

/// Checks that an unpacked backup holds no secret key of a node or of the authority, in text or in binary.
fn check_no_keys(backup: &Path, home: &Path) -> anyhow::Result<()> {
    let mut keys: Vec<PathBuf> = vec![home.join("registry/authority_key")];
    for node in fs::read_dir(home.join("nodes"))? {
        let key = node?.path().join("data/node.key");
        keys.extend(key.exists().then_some(key));
    }
    ensure!(keys.len() > 4, "{keys:?}");
    let files = ["chain.snapshot", "genesis.json", "registry.backup"];
    for key in keys {
        let seed = axolotl_common::key_file::read(&fs::read_to_string(&key)?, None)?.seed();
        for secret in [
            seed.to_vec(),
            alloy_primitives::hex::encode(*seed).into_bytes(),
        ] {
            for file in files {
                let bytes = fs::read(backup.join(file))?;
                let is_there = bytes.windows(secret.len()).any(|part| part == secret);
                ensure!(!is_there, "{file} holds {}", key.display());
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_restores_the_same_state_root() -> anyhow::Result<()> {
    let shell = Shell::new()?;
    let here = shell.0.home();
    fs::write(here.join("typo"), "a passwodr\n")?;
    let up = shell.json("up --detach --min-nodes 2").await?;
    let gateway = JsonRpcClient::new(up["rpc_url"].as_str().context("no rpc_url")?, CALL)?;
    let first = load::transact(&gateway, 9, START).await?;
    let traffic = Load::start(std::slice::from_ref(&gateway), 4).await?;
    traffic.unthrottle();
    shell
        .run("scale --observers 1 --no-wait --data-dir chain/registry")
        .await?;
    wait::until("an observer with every block", START, async || {
        let sources = shell.0.get::<StatusResponse>("/status").await?.nodes;
        let observer = sources.values().find(|node| node.role == Role::Observer);
        let observer = observer.context("no observer")?;
        let is_whole = observer.is_healthy && observer.catch_up_progress.is_none();
        ensure!(
            is_whole && observer.height.0 > first.block_number,
            "{observer:?}"
        );
        Ok(())
    })
    .await?;
    let before = shell.status().await?;

    shell
        .refuses("backup backups", "BACKUP_PASSWORD_FILE")
        .await?;
    let backup = shell
        .json("backup backups --password-file pass --source node5")
        .await?;
    let height = backup["height"].as_u64().context("no height")?;
    ensure!(
        backup["source"] == "node5" && backup["oldest_block"] == 1,
        "{backup}"
    );
    ensure!(
        height >= before.nodes[&"node5".parse()?].height.0,
        "{backup}"
    );
    traffic.wait_for_more(4, START).await?;
    let mut acknowledged = traffic.stop().await?;
    let original = roots(&gateway, height).await?;
    ensure!(
        original[1].is_string() && original[1] == backup["state_root"],
        "{original:?}"
    );
    let after = shell.status().await?;
    let starts = |status: &StatusResponse| -> Vec<u64> {
        status
            .nodes
            .values()
            .map(|node| node.node_start_count)
            .collect()
    };
    ensure!(
        (after.epoch, starts(&after)) == (before.epoch, starts(&before)),
        "{after:?}"
    );
    ensure!(after.warnings.is_empty(), "{:?}", after.warnings);
    let shown = shell
        .run(&format!("status --registry {}", shell.0.registry_url()))
        .await?;
    ensure!(shown.contains(&format!("up to block {height}\n")));

    shell
        .run("restore backups --password-file pass --home none --unpack files")
        .await?;
    check_no_keys(&here.join("files"), &here.join("chain"))?;

    let restore = "restore backups --old-site-is-off --accept-data-loss";
    let stored = listed(&here.join("backups"));
    shell.run("down --wipe --yes").await?;
    shell
        .refuses(
            &format!("{restore} --password-file typo"),
            "password is wrong",
        )
        .await?;
    shell
        .run(&format!("{restore} --password-file pass"))
        .await?;
    ensure!(roots(&gateway, height).await? == original);
    acknowledged.retain(|transfer| transfer.block_number <= height);
    ensure!(
        !acknowledged.is_empty(),
        "the backup holds nothing of the load"
    );
    acknowledged.extend([first, load::transact(&gateway, 9, START).await?]);
    checks::all_present(&[gateway], &acknowledged).await?;

    // No continuous archiver wrote the source, so the restored chain does not archive to it.
    let archive = shell.status().await?.backup_archive;
    ensure!(archive.is_none(), "{archive:?}");
    ensure!(listed(&here.join("backups")) == stored);

    // Its restart record is among the proofs of the next backup. The earlier timeline stays.
    shell
        .run("backup backups --password-file pass --keep 1")
        .await?;
    let verified = shell
        .json("backup verify backups --password-file pass")
        .await?;
    let timelines = verified["timelines"].as_array().context("no timelines")?;
    ensure!(
        timelines.len() == 2 && timelines.iter().all(|one| one["restorable"] != json!([])),
        "{verified}"
    );
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_backs_up_a_protected_chain_and_its_failures_raise_alerts() -> anyhow::Result<()>
{
    let mut shell = Shell(Cluster::prepare(Options {
        nodes: 2,
        registry_env: vec![Timers::Short.variable()],
    })?);
    let here = shell.0.home().to_owned();
    let secrets = Secrets::write(&here)?;
    let [token, certificate, key] = ["token", "cert.pem", "key.pem"].map(|name| secrets.path(name));
    let settings = [
        (
            "NODE_ENV",
            format!("RPC_TOKEN_FILE={token},TLS_CERT_FILE={certificate},TLS_KEY_FILE={key}"),
        ),
        ("CA_FILE", certificate.clone()),
        ("BACKUP_PASSWORD_FILE", token),
        ("BACKUP_MAX_AGE", "1h".to_owned()),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value));
    shell.0.start_registry_with(&settings)?;
    shell.0.wait_healthy(2, START).await?;
    let monitoring =
        Monitoring::of_registry_trusting(&shell.0.registry_url(), 2, Some(&certificate)).await?;
    monitoring.fired(&["AxolotlBackupOverdue"]).await?;
    wait::until("the first block", START, async || {
        let status = shell.status().await?;
        ensure!(
            status.nodes.values().all(|node| node.height.0 > 0),
            "{status:?}"
        );
        Ok(())
    })
    .await?;

    let disk = Tmpfs::mount(here.join("disk"), "8m")?;
    let remote = format!("backup disk --keep 2 --registry {}", shell.0.registry_url());
    let admin = format!("{remote} --admin-token-file registry/admin_token");
    shell.refuses(&remote, "needs --admin-token-file").await?;
    shell
        .refuses(
            &format!("{remote} --admin-token-file token"),
            "refuses the admin token",
        )
        .await?;
    fs::write(here.join("typo"), "another password\n")?;
    shell
        .refuses(
            &format!("{admin} --password-file typo"),
            "password is not the one",
        )
        .await?;
    ensure!(listed(&disk.0).is_empty());
    shell
        .refuses(&format!("{admin} --source node7"), "node7")
        .await?;
    monitoring.fired(&["AxolotlBackupFailed"]).await?;
    ensure!(bases(&disk.0).is_empty());

    let mut schedule = shell.command(&format!("{admin} --every 1s --json"))?;
    let mut schedule = schedule.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(schedule.stdout.take().context("no output")?).lines();
    let mut taken = Vec::new();
    while taken.len() < 3 {
        let line = timeout(COMMAND, lines.next_line()).await??;
        taken.push(serde_json::from_str::<Value>(
            &line.context("the schedule ended")?,
        )?);
    }
    ensure!(taken[0]["has_authority_key"] == true, "{taken:?}");
    processes::signal(schedule.id().context("the schedule ended")?, Signal::TERM)?;
    ensure!(timeout(COMMAND, schedule.wait()).await??.success());
    let kept = bases(&disk.0);
    let is_kept = |backup: &Value| kept.iter().any(|id| backup["name"] == *id);
    ensure!(
        !is_kept(&taken[0]) && is_kept(&taken[2]),
        "{kept:?} of {taken:?}"
    );

    // The signal may have come between a base snapshot and its retention.
    let newest = shell.json(&admin).await?;
    ensure!(bases(&disk.0).len() == 2, "{:?}", bases(&disk.0));
    shell
        .run("backup verify disk --password-file token")
        .await?;

    // The newest backup outlasts a restart of the registry.
    shell.0.kill_registry().await?;
    shell.0.start_registry_with(&settings)?;
    wait::until("the age of the backup", START, async || {
        let status = shell.status().await?;
        let is_quiet = status
            .warnings
            .iter()
            .all(|warning| !warning.code.starts_with("backup"));
        ensure!(
            status.newest_verified_backup.is_some() && is_quiet,
            "{status:?}"
        );
        let young = monitoring
            .query("axolotl_registry_backup_age_seconds < 600")
            .await?;
        ensure!(young.len() == 1, "{young:?}");
        Ok(())
    })
    .await?;

    let disk_space = rustix::fs::statvfs(&disk.0)?;
    let free = usize::try_from(disk_space.f_bavail * disk_space.f_frsize)?;
    fs::write(disk.0.join(".ballast"), vec![1; free - (200 << 10)])?;
    shell.refuses(&admin, "nearly full").await?;
    shell
        .refuses(&admin.replace("--keep 2", "--keep 1"), "nearly full")
        .await?;
    fs::remove_file(disk.0.join(".ballast"))?;
    // The lower --keep has made what room it could.
    let kept = bases(&disk.0);
    ensure!(json!(kept) == json!([newest["name"]]), "{kept:?}");

    fs::rename(here.join("token"), here.join("moved"))?;
    monitoring.fired(&["AxolotlTokenFileInvalid"]).await?;
    fs::rename(here.join("moved"), here.join("token"))?;
    monitoring
        .fired_and_resolved(&["AxolotlTokenFileInvalid"])
        .await?;
    shell.0.wait_healthy(2, START).await?;
    shell.0.finish().await
}

/// A chain of one validator whose archive's storage is about to fail.
struct Outage<'a> {
    shell: &'a Shell,
    gateway: JsonRpcClient,
    monitoring: Monitoring,
    /// A block that was archived before.
    before: u64,
}

impl<'a> Outage<'a> {
    async fn prepare(shell: &'a Shell, variables: &str) -> anyhow::Result<Self> {
        let gateway = shell.up(variables, "--nodes 1").await?;
        let monitoring = Monitoring::of_registry(&shell.0.registry_url(), 1).await?;
        let before = shell.archived(1).await?;
        Ok(Self {
            shell,
            gateway,
            monitoring,
            before,
        })
    }

    /// Checks that status, metric and alert show the failure, and that blocks go on.
    async fn check_lags(&self, cause: &str) -> anyhow::Result<()> {
        let unsaved = load::transact(&self.gateway, 0, START).await?;
        let archive = wait::until("the warning and the lag", COMMAND, async || {
            let status = self.shell.status().await?;
            let warning = status
                .warnings
                .iter()
                .find(|warning| warning.code == "backup_lagging");
            ensure!(
                warning.is_some_and(|warning| warning.message.contains(cause)),
                "{:?}",
                status.warnings
            );
            let lagging = self
                .monitoring
                .query("axolotl_registry_backup_lag_seconds >= 10")
                .await?;
            ensure!(lagging.len() == 1, "the metric shows no lag");
            status.backup_archive.context("no archive")
        })
        .await?;
        let end = archive.newest_restorable_height.context("no height")?.0;
        ensure!(
            (self.before..unsaved.block_number).contains(&end),
            "{archive:?}, {unsaved:?}"
        );
        self.monitoring.fired(&["AxolotlBackupLagging"]).await?;
        load::transact(&self.gateway, 0, START).await.map(drop)
    }

    /// Checks that the alert ends, and that the archive has no gap. Stops the chain.
    async fn check_catches_up(self, archive: &str) -> anyhow::Result<()> {
        let after = self.shell.archive_transfer(&self.gateway).await?;
        self.monitoring
            .fired_and_resolved(&["AxolotlBackupLagging"])
            .await?;
        self.shell.run("down").await?;
        let verified = self
            .shell
            .json(&format!("backup verify {archive} --password-file pass"))
            .await?;
        let [(first, last)]: [(u64, u64); 1] =
            serde_json::from_value(verified["timelines"][0]["restorable"].clone())?;
        ensure!(
            first <= self.before && last >= after.block_number,
            "{verified}"
        );
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_go_on_while_the_bucket_is_down_and_the_archive_catches_up() -> anyhow::Result<()> {
    let (mut s3, shell) = (S3Server::start().await?, Shell::new()?);
    // The key is given as AWS's variables here, and as a file elsewhere.
    let variables = format!("BACKUP_URL={} {}", s3.url(), s3.credentials());
    let outage = Outage::prepare(&shell, &variables).await?;
    s3.kill();
    outage.check_lags("the storage failed").await?;
    s3.restart().await?;
    fs::write(shell.path("s3.env"), s3.credentials())?;
    outage
        .check_catches_up(&format!("{} --credentials-file s3.env", s3.url()))
        .await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_go_on_while_the_directory_is_full_and_the_archive_catches_up() -> anyhow::Result<()>
{
    let shell = Shell::new()?;
    let disk = Tmpfs::mount(shell.path("disk"), "8m")?;
    let outage = Outage::prepare(&shell, "BACKUP_URL=disk/archive").await?;
    let ballast = disk.0.join("ballast");
    ensure!(
        fs::write(&ballast, vec![1; 9 << 20]).is_err(),
        "the disk is not full"
    );
    outage.check_lags("nearly full").await?;
    fs::remove_file(ballast)?;
    outage.check_catches_up("disk/archive").await?;
    drop(disk);
    shell.0.finish().await
}
