//! The warning of a follower or gateway that passes a private chain on without a token.

use anyhow::{Context, ensure};
use axolotl_tests::{
    Cluster, binaries, checks,
    cluster::START,
    followers::{Credentials, genesis_hash},
    ports::free_port,
    wait,
};
use serde_json::Value;
use tokio::{process::Command, time::timeout};

use super::start_chain;

/// Runs a command with only these variables, and returns its JSON.
async fn run(cluster: &Cluster, words: &str, env: &[(String, String)]) -> anyhow::Result<Value> {
    let mut command = Command::new(binaries::axolotl()?);
    command
        .args(words.split(' '))
        .arg("--json")
        .env_clear()
        .env("HOME", cluster.home())
        .envs(env.iter().cloned())
        .current_dir(cluster.home())
        .kill_on_drop(true);
    let output = timeout(START, command.output()).await??;

    serde_json::from_slice(&output.stdout).with_context(|| format!("{words}: {output:?}"))
}

/// Checks that `config check` accepts these settings with one warning, and that `doctor` and the log repeat it.
async fn warns_everywhere(
    cluster: &Cluster,
    role: &str,
    env: &[(String, String)],
    [http, rpc]: [u16; 2],
) -> anyhow::Result<()> {
    let checked = run(cluster, &format!("config check --role {role}"), env).await?;
    let warning = checked["warnings"][0].as_str().unwrap_or_default();
    ensure!(
        checked["valid"] == true && warning.contains("republished"),
        "{checked}"
    );

    // The doctor is not given the settings, as when the process was started with flags.
    let p2p = free_port()?;
    let doctor =
        format!("doctor --without-registry --http-port {http} --rpc-port {rpc} --port {p2p}");
    wait::until("the doctor's warning", START, async || {
        let report = run(cluster, &doctor, &[]).await?;
        let mut checks = report["checks"].as_array().into_iter().flatten();
        let access = checks.find(|check| check["check"] == "access");
        ensure!(
            access.is_some_and(|check| check["verdict"] == "warn" && check["found"] == warning),
            "{report}"
        );
        Ok(())
    })
    .await?;

    let log = cluster.log(role)?;
    let is_logged = |line: &str| line.contains("WARN") && line.contains(warning);
    ensure!(log.lines().any(is_logged), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_follower_or_gateway_of_a_private_chain_starts_and_warns_in_check_doctor_and_log()
-> anyhow::Result<()> {
    let mut cluster = start_chain(1).await?;
    let credentials = Credentials::create(&cluster)?;
    let mut observer = cluster.hand("observer")?;
    observer.env.extend(credentials.server_settings());
    observer
        .env
        .push(("ROLE".to_owned(), "observer".to_owned()));
    cluster.start_hand(&observer)?;
    let source = credentials.client(observer.rpc)?;
    checks::reach(&source, 1).await?;

    let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    let certificate = credentials.certificate();

    let mut follower = cluster.hand("node")?;
    follower.env = Vec::from(
        [
            ("BIND_ADDR", "0.0.0.0"),
            ("FOLLOW", &credentials.follower_url(observer.rpc)),
            ("FOLLOW_CA_FILE", &certificate),
            ("GENESIS_HASH", &genesis_hash(&source).await?),
        ]
        .map(owned),
    );
    cluster.start_hand(&follower)?;
    warns_everywhere(
        &cluster,
        "node",
        &follower.env,
        [follower.http, follower.rpc],
    )
    .await?;

    let tokens = credentials.tokens();
    let gateway = [
        ("BIND_ADDR", "0.0.0.0"),
        ("GATEWAY_NODES", source.url()),
        ("CA_FILE", &certificate),
        ("RPC_TOKEN_FILE", &tokens),
    ];
    let port = free_port()?;
    cluster.start_gateway_with(port, &gateway).await?;
    warns_everywhere(
        &cluster,
        "gateway",
        &gateway.map(owned),
        [free_port()?, port],
    )
    .await?;
    cluster.finish().await
}
