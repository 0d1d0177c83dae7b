//! Ordinary days of a chain from `axolotl up`: piped and moved files, hang-ups, slow blocks, and what log and status say.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use axolotl_client::{accounts::SigningAccount, json_rpc::JsonRpcClient};
use axolotl_common::registry_api::{Role, StatusResponse};
use axolotl_tests::{
    binaries,
    cluster::{CALL, START},
    files, load,
    processes::{self, Signal},
    wait,
};
use serde_json::{Value, json};

use super::Machine;

fn template() -> Value {
    json!({"config": {"chainId": 4242}, "alloc": {SigningAccount::dev(0).address().to_string(): {"balance": "1000000000000000000000"}}})
}

/// Makes a named pipe that yields this text once.
async fn pipe(machine: &Machine, name: &str, text: String) -> anyhow::Result<()> {
    let path = machine.cluster.home().join(name);
    ensure!(
        tokio::process::Command::new("mkfifo")
            .arg(&path)
            .status()
            .await?
            .success()
    );
    std::thread::spawn(move || fs::write(path, text));
    Ok(())
}

async fn healthy(machine: &Machine) -> anyhow::Result<StatusResponse> {
    let check = || machine.type_in("status --check --json");
    Ok(serde_json::from_str(
        &wait::until_polling("a healthy chain", START, Duration::from_millis(300), check).await?,
    )?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_formed_chain_needs_no_genesis_file_and_survives_a_hang_up() -> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let (file, up) = (
        machine.cluster.home().join("own.json"),
        ["--nodes", "1", "--genesis", "own.json"],
    );
    machine
        .refuses("up --detach --genesis own.json", "own.json")
        .await?;
    fs::write(&file, template().to_string())?;
    machine.up(&up).await?;
    fs::remove_file(file)?;
    processes::kill(machine.pid("axolotl-registry")?).await?;
    healthy(&machine).await?;

    let pids = || {
        ["registry", "gateway", "supervisor"]
            .map(|role| machine.pid(&format!("axolotl-{role}")).ok())
    };
    let before = pids();
    for pid in before {
        processes::signal(pid.context("a service is missing")?, Signal::HUP)?;
    }
    healthy(&machine).await?;
    ensure!(pids() == before, "SIGHUP ended a service");
    processes::kill(machine.pid("axolotl-supervisor")?).await?;
    machine
        .refuses("status --check", "the supervisor is gone")
        .await?;

    machine.type_in("down").await?;
    ensure!(machine.up(&up).await?.1.chain_id().await? == 4242);
    machine.type_in("down --wipe --yes").await?;
    ensure!(!machine.home.exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_genesis_from_a_pipe_starts_a_chain_whose_standby_has_the_state_once_healthy()
-> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    pipe(&machine, "empty", String::new()).await?;
    for nothing in ["--genesis empty", "--genesis=", "--genesis /dev/stdin"] {
        machine
            .refuses(&format!("up --detach {nothing}"), "is empty")
            .await?;
    }
    let mut large = template();
    files::enlarge_template(&mut large);
    pipe(&machine, "large", large.to_string()).await?;
    let (_, gateway) = machine
        .up(&["--nodes", "1", "--spares", "1", "--genesis", "large"])
        .await?;
    ensure!(gateway.chain_id().await? == 4242);
    let status = healthy(&machine).await?;
    let spare = status
        .nodes
        .values()
        .find(|node| node.role != Role::Validator)
        .context("no spare")?;
    ensure!(
        !JsonRpcClient::new(&spare.rpc_url, CALL)?
            .balance(SigningAccount::dev(0).address())
            .await?
            .is_zero()
    );
    machine.type_in("down --wipe --yes").await?;
    ensure!(!machine.home.exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_reads_a_pipe_once_and_warns_of_an_edited_template() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    pipe(&machine, "piped", template().to_string()).await?;
    fs::write(
        machine.cluster.home().join("edited"),
        template().to_string().replace("4242", "5"),
    )?;
    let cluster = &mut machine.cluster;
    for name in ["piped", "piped", "missing", "edited"] {
        let file = cluster.home().join(name).display().to_string();
        cluster.start_registry_with(&[("GENESIS_TEMPLATE_FILE".to_owned(), file)])?;
        wait::until(name, START, async || {
            let status: StatusResponse = cluster.get("/status").await?;
            let warns = status
                .warnings
                .iter()
                .any(|warning| warning.code == "template_ignored");
            ensure!(
                status.chain_id == Some(4242) && warns == (name == "edited"),
                "{status:?}"
            );
            Ok(())
        })
        .await?;
        cluster.kill_registry().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_interval_between_blocks_is_not_reported_as_a_stall() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    let slow = [
        ("MIN_BLOCK_INTERVAL", "6s"),
        ("EMPTY_BLOCK_INTERVAL", "6s"),
        ("CONSENSUS_TIMEOUT", "3s"),
    ];
    machine.variables = slow.map(|(name, value)| (name.into(), value.into())).into();
    let (_, gateway) = machine.up(&["--nodes", "1"]).await?;
    for _ in 0..2 {
        load::transact(&gateway, 0, START).await?;
    }
    let events = machine.cluster.events().await?;
    ensure!(
        events.iter().all(|event| event.code != "no_blocks"),
        "{events:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_has_one_line_for_each_step_of_a_replacement() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    machine.up(&[]).await?;
    healthy(&machine).await?;
    machine.cluster.refresh().await?;
    processes::signal(machine.cluster.pid("node2")?, Signal::TERM)?;
    let log = wait::until("the replacement", START, async || {
        let log = fs::read_to_string(machine.home.join("registry.log"))?;
        ensure!(log.contains("node5 is voting"));
        Ok(log)
    })
    .await?;
    ensure!(
        !log.contains("request{") && !log.contains("quorum lost"),
        "{log}"
    );
    let story = log.lines().skip_while(|line| !line.contains("stopped"));
    let codes = story.map(|line| {
        line.rsplit_once("code=")
            .map_or(line, |(_, code)| code.trim_matches('"'))
    });
    // These have no fixed place.
    let beside = [
        "leads",
        "removal_decided",
        "key_destroyed",
        "incident_measured",
        "started_voting",
    ];
    let steps = [
        "stopped",
        "node_added",
        "spawned",
        "registered",
        "healthy",
        "epoch_signed",
        "epoch_in_force",
    ];
    ensure!(
        codes.filter(|code| !beside.contains(code)).eq(steps),
        "{log}"
    );
    Ok(())
}

#[test]
fn the_oom_kill_of_one_node_does_not_stop_the_registrys_unit() -> anyhow::Result<()> {
    let unit =
        fs::read_to_string(binaries::repository().join("deploy/systemd/axolotl-registry.service"))?;
    ensure!(unit.lines().any(|line| line == "OOMPolicy=continue"));
    Ok(())
}
