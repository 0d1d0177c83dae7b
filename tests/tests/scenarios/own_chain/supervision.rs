//! The supervisor of a detached chain, here with TLS and tokens.

use std::{fs, os::unix::fs::MetadataExt, process::Command, time::Duration};

use anyhow::ensure;
use axolotl_tests::{
    binaries,
    cluster::START,
    processes::{self, Signal},
    wait,
};
use serde_json::Value;

use super::Machine;

const GATEWAY: &str = "axolotl-gateway";
const REGISTRY: &str = "axolotl-registry";
const SUPERVISOR: &str = "axolotl-supervisor";
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);
const UP: &str = "up --detach --json --nodes 1 --liveness-timeout 5s";
/// Each poll starts a program.
const POLL: Duration = Duration::from_millis(200);

/// Installs the program as a package manager does: by renaming a new file over the old one.
fn install(machine: &Machine) -> anyhow::Result<()> {
    let new = machine.program.with_extension("new");
    // With `fs::copy`, another test's child could inherit the open file, which causes `ETXTBSY`.
    let status = Command::new("cp")
        .arg(binaries::axolotl()?)
        .arg(&new)
        .status()?;
    ensure!(status.success(), "cp: {status}");
    Ok(fs::rename(new, &machine.program)?)
}

/// Starts a chain with settings that later commands lack; returns the gateway's URL.
async fn start_secured(machine: &mut Machine) -> anyhow::Result<String> {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let directory = machine.cluster.home().to_owned();
    fs::write(directory.join("cert.pem"), issued.cert.pem())?;
    fs::write(directory.join("token"), "5e".repeat(32))?;
    let variables = [
        ("SSL_CERT_FILE", "cert.pem"),
        ("READ_TOKEN_FILE", "token"),
        ("TLS_CERT_FILE", "cert.pem"),
        ("TLS_KEY_FILE", "key.pem"),
        ("GATEWAY_TOKEN_FILE", "token"),
    ];
    machine.variables = variables
        .map(|(name, file)| (name.into(), file.into()))
        .into();
    machine.refuses(UP, "key.pem").await?;
    ensure!(machine.left().is_empty(), "a failed start left processes");
    machine.type_in("down --wipe").await?;

    fs::write(
        directory.join("key.pem"),
        issued.signing_key.serialize_pem(),
    )?;
    let document: Value = serde_json::from_str(&machine.type_in(UP).await?)?;
    machine.variables.truncate(2);
    let url = format!("https://127.0.0.1:{}", machine.cluster.ports().registry + 1);
    ensure!(document["rpc_url"] == url, "{document}");
    Ok(url)
}

async fn healthy(machine: &Machine) -> anyhow::Result<()> {
    let check = async || machine.type_in("status --check").await.map(drop);
    wait::until_polling("a healthy chain", START, POLL, check).await
}

/// Signals both services, and waits for their successors.
async fn restarts_after(machine: &Machine, signal: Signal) -> anyhow::Result<()> {
    let old = [machine.pid(GATEWAY)?, machine.pid(REGISTRY)?];
    for pid in old {
        processes::signal(pid, signal)?;
    }
    wait::until_polling("restarts", START, POLL, async || {
        let new = [machine.pid(GATEWAY)?, machine.pid(REGISTRY)?];
        ensure!(new.iter().all(|pid| !old.contains(pid)), "{new:?} run");
        Ok(())
    })
    .await?;
    healthy(machine).await
}

async fn a_suspension_kills_nothing(machine: &Machine) -> anyhow::Result<()> {
    let all: Vec<u32> = machine.left().iter().map(|process| process.pid).collect();
    for (signal, span) in [
        (Signal::STOP, LIVENESS_TIMEOUT * 3 / 2),
        (Signal::CONT, LIVENESS_TIMEOUT / 2),
    ] {
        for pid in &all {
            processes::signal(*pid, signal)?;
        }
        wait::span(span).await;
    }
    ensure!(all.into_iter().all(processes::is_alive), "one was killed");
    Ok(())
}

async fn status_shows_a_dead_gateway(machine: &Machine, url: &str) -> anyhow::Result<()> {
    processes::signal(machine.pid(SUPERVISOR)?, Signal::STOP)?;
    processes::kill(machine.pid(GATEWAY)?).await?;
    ensure!(machine.type_in("status").await?.contains("UNREACHABLE"));
    let status: Value = serde_json::from_str(&machine.type_in("status --json").await?)?;
    ensure!(status["gateway"]["state"] == "unreachable", "{status}");
    ensure!(machine.output(&["status", "--check"]).await?.status.code() == Some(1));

    processes::signal(machine.pid(SUPERVISOR)?, Signal::CONT)?;
    healthy(machine).await?;
    for line in ["status".to_owned(), format!("status --gateway {url}")] {
        ensure!(
            machine
                .type_in(&line)
                .await?
                .contains(&format!("Gateway {url}: ready"))
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_and_hung_services_are_restarted_with_their_settings() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    machine.program = machine.cluster.home().join("axolotl");
    install(&machine)?;
    let url = start_secured(&mut machine).await?;
    let node = machine.pid("axolotl")?;
    status_shows_a_dead_gateway(&machine, &url).await?;

    // A chain without a supervisor, as earlier releases leave it, gets one.
    processes::kill(machine.pid(SUPERVISOR)?).await?;
    machine
        .variables
        .push(("GATEWAY_METHODS".into(), "net_".into()));
    machine.refuses(UP, "GATEWAY_METHODS has no effect").await?;
    machine.variables.pop();
    machine.type_in(UP).await?;
    a_suspension_kills_nothing(&machine).await?;
    restarts_after(&machine, Signal::STOP).await?;

    install(&machine)?;
    restarts_after(&machine, Signal::TERM).await?;
    let running = fs::metadata(format!("/proc/{}/exe", machine.pid(REGISTRY)?))?;
    ensure!(
        running.ino() == fs::metadata(&machine.program)?.ino(),
        "the registry runs the old file"
    );
    fs::remove_file(&machine.program)?;
    machine.program = binaries::axolotl()?;
    restarts_after(&machine, Signal::KILL).await?;

    ensure!(processes::is_alive(node), "the node was restarted");
    let send =
        format!("send --dev 0 0x000000000000000000000000000000000000dEaD 1ether --rpc {url}");
    machine.refuses(&send, "unauthorized").await?;
    machine
        .type_in(&format!("{send} --rpc-token-file token"))
        .await?;

    processes::signal(machine.pid(SUPERVISOR)?, Signal::STOP)?;
    machine.type_in("down --wipe").await?;
    ensure!(machine.left().is_empty(), "processes are left");
    ensure!(!machine.home.exists(), "the wipe left something");
    machine.cluster.finish().await
}
