//! A running chain's registry moves to etcd and back, and refuses stores that are not its own.

use std::{fs, os::unix::fs::PermissionsExt, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::{
    KeyPair, Member, NodeId, VolumeId, genesis::dev_genesis, key_file, registry_api::StatusResponse,
};
use axolotl_tests::{
    Cluster, Options, Timers, binaries, cluster::START, etcd::EtcdCluster, monitoring::Monitoring,
    ports::free_port, wait,
};
use serde_json::{Value, json};
use tokio::process::Command;

type Variables = Vec<(String, String)>;

fn store_at(url: &str) -> Variables {
    vec![("STORE_URL".to_owned(), url.to_owned())]
}

/// Runs `axolotl registry …` as [`axolotl`] does.
pub(super) async fn registry(
    cluster: &Cluster,
    words: &str,
    more: &Variables,
) -> anyhow::Result<String> {
    axolotl(cluster, &format!("registry {words}"), more).await
}

/// Runs a command with the cluster's variables and further ones. Returns its output, or fails with its errors.
pub(super) async fn axolotl(
    cluster: &Cluster,
    words: &str,
    more: &Variables,
) -> anyhow::Result<String> {
    let mut command = Command::new(binaries::axolotl()?);
    command.args(words.split(' ')).env_clear();
    command.current_dir(cluster.home());
    command.envs(cluster.registry_env()).envs(more.clone());
    let output = command.kill_on_drop(true).output();
    let output = tokio::time::timeout(START, output).await;
    let output = output.with_context(|| format!("`{words}` does not end"))??;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{said}");
    Ok(said)
}

pub(super) async fn refused(
    cluster: &Cluster,
    words: &str,
    more: &Variables,
    why: &str,
) -> anyhow::Result<()> {
    let outcome = registry(cluster, words, more).await;
    let is_explained = matches!(&outcome, Err(error) if error.to_string().contains(why));
    ensure!(
        is_explained,
        "`{words}` with {more:?}: no {why:?} in {outcome:?}"
    );
    Ok(())
}

/// Stops a validator, and waits until it is replaced: the nodes obey this registry.
async fn heals(cluster: &mut Cluster) -> anyhow::Result<()> {
    let before = cluster.wait_healthy(4, START).await?.epoch;
    let label = cluster.validators().await?.remove(0);
    axolotl(
        cluster,
        &format!("nodes drain {label} --no-wait"),
        &Vec::new(),
    )
    .await?;
    wait::until("a replacement", 2 * START, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        ensure!(
            status.epoch > before && status.planned_work.is_empty(),
            "{status:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_moves_to_etcd_and_back_and_never_starts_a_second_chain() -> anyhow::Result<()> {
    let mut etcd = EtcdCluster::start()?;
    let mut cluster = Cluster::start_with(4, Timers::Short).await?;
    let genesis = cluster.status().await?.genesis_hash;
    let (shared, embedded) = (store_at(&etcd.url("chain")), Variables::new());
    refused(
        &cluster,
        "store move --to etcd",
        &shared,
        "another registry",
    )
    .await?;
    cluster.kill_registry().await?;
    refused(&cluster, "serve", &shared, "store move --to etcd").await?;
    refused(&cluster, "store init", &shared, "existing chain").await?;
    registry(&cluster, "store move --to etcd", &shared).await?;

    let (mistyped, closed) = (
        etcd.url("chian"),
        format!("etcd://127.0.0.1:{}/x", free_port()?),
    );
    let secured = etcd.url("chain").replace("etcd:", "etcds:");
    for (more, why) in [
        (embedded.clone(), "was moved away"),
        (store_at(&mistyped), "there is no store at"),
        (store_at(&closed), "Connection refused"),
        (store_at(&secured), "etcd is unreachable"),
    ] {
        refused(&cluster, "serve", &more, why).await?;
    }
    cluster.start_registry_with(&shared)?;
    heals(&mut cluster).await?;
    let warnings = cluster.status().await?.warnings;
    ensure!(warnings.iter().any(|warning| warning.code == "no_standby"));
    let monitoring = Monitoring::of_registry(&cluster.registry_url(), 4).await?;
    monitoring.fired(&["AxolotlNoStandbyRegistry"]).await?;
    refused(&cluster, "serve", &shared, "another replica is using").await?;
    let (backup, password) = (cluster.home().join("backup"), cluster.home().join("pass"));
    fs::write(&password, "a password of the test\n")?;
    let back_up = format!(
        "backup {} --password-file {}",
        backup.display(),
        password.display()
    );
    registry(&cluster, &back_up, &shared).await?;

    // A snapshot holds the lease and the leader key, and keeps the cluster id.
    let snapshot = cluster.home().join("snapshot");
    etcd.save(&snapshot)?;
    registry(&cluster, "tokens create", &shared).await?;
    etcd.kill();
    monitoring.fired(&["AxolotlStoreUnavailable"]).await?;
    drop(monitoring);
    cluster.kill_registry().await?;
    etcd.restore(&snapshot)?;
    refused(&cluster, "serve", &shared, "its revision fell").await?;
    refused(&cluster, "serve", &embedded, "whose store is in etcd").await?;
    registry(&cluster, "store recover", &shared).await?;
    cluster.start_registry_with(&shared)?;
    wait::until("the need for a take-over", START, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        let codes: Vec<_> = status.warnings.iter().map(|found| &found.code).collect();
        ensure!(codes.iter().any(|code| *code == "refused"), "{codes:?}");
        Ok(())
    })
    .await?;
    let taken = async || registry(&cluster, "take-over", &shared).await;
    wait::until_polling("a take-over", START, Duration::from_millis(200), taken).await?;
    wait::until("a registry that acts", START, async || {
        let status: StatusResponse = cluster.get("/status").await?;
        let is_clear = status
            .warnings
            .iter()
            .all(|found| found.code == "no_standby");
        ensure!(is_clear && status.recovery.is_none(), "{status:?}");
        Ok(())
    })
    .await?;

    cluster.kill_registry().await?;
    registry(&cluster, "store move --to local", &shared).await?;
    refused(&cluster, "serve", &shared, "holds the store of a chain").await?;
    cluster.start_registry()?;
    heals(&mut cluster).await?;
    ensure!(cluster.status().await?.genesis_hash == genesis);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_fetches_a_large_genesis_and_serves_it_after_a_failover() -> anyhow::Result<()> {
    let etcd = EtcdCluster::start()?;
    let replica = || {
        let mut registry_env = store_at(&etcd.url("large"));
        registry_env.push(("RUNTIME".to_owned(), "none".to_owned()));
        Cluster::prepare(Options {
            nodes: 4,
            registry_env,
        })
    };
    let (mut first, mut second, none) = (replica()?, replica()?, Variables::new());
    let authority = KeyPair::from_seed(&[99; 32]);
    let member = |number: u8| Member {
        node_id: NodeId::numbered(number.into()),
        public_key: KeyPair::from_seed(&[number; 32]).public(),
        volume_id: VolumeId([number; 16]),
    };
    let chain =
        json!({ "validators": ([1, 2, 3, 4].map(member)), "authorityKey": authority.public() });
    let mut document = dev_genesis(&serde_json::from_value(chain)?, 1_000);
    for number in 0..40_000 {
        document["alloc"][format!("0x{number:040x}")] = json!({ "balance": "0x1" });
    }
    let (genesis, key) = (first.home().join("genesis"), first.home().join("key"));
    fs::write(&genesis, document.to_string())?;
    fs::write(&key, key_file::write(&authority, None).as_bytes())?;
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600))?;
    let adopt = format!(
        "adopt --genesis {} --authority-key {}",
        genesis.display(),
        key.display()
    );
    registry(&first, &adopt, &none).await?;
    registry(&first, "store move --to etcd", &none).await?;
    first.restart_registry().await?;

    refused(&second, "serve", &none, "every replica needs a copy").await?;
    for name in ["authority_key", "admin_token"] {
        fs::copy(
            first.registry_data().join(name),
            second.registry_data().join(name),
        )?;
    }
    second.restart_registry().await?;
    wait::until("the standby's copy of the genesis", START, async || {
        Ok(fs::metadata(second.registry_data().join("genesis.json")).map(drop)?)
    })
    .await?;
    first.kill_registry().await?;
    let served = wait::until("the genesis", START, async || {
        second.get::<Value>("/genesis").await
    });
    ensure!(served.await? == document, "another document");
    second.get::<Value>("/genesis/summary").await?;
    first.finish().await?;
    second.finish().await
}
