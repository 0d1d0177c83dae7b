//! A real chain keeps its protection and its data, until its operator gives them up by name.

use anyhow::{Context, ensure};
use axolotl_common::registry_api::StatusResponse;
use axolotl_tests::{cluster::START, dice::Dice, settings::Secrets, wait};
use serde_json::Value;

use super::Machine;

const TEMPLATE: &str = "genesis template --chain-id 4242 --out chain.json \
    --fund 0x70997970C51812dc3A010C7d01b50e0d17dc79C8=9ether";
const CREATE: &str = "up --detach --nodes 1 --genesis chain.json";

/// Returns the checks that fail strictly, each with whether it only awaits a choice.
async fn failed_checks(machine: &Machine) -> anyhow::Result<Vec<(String, bool)>> {
    let check = ["status", "--check", "--strict", "--json"];
    let status: Value = serde_json::from_slice(&machine.output(&check).await?.stdout)?;
    let failed = status["failed_checks"].as_array().context("no checks")?;
    let entry = |check: &Value| {
        let code = check["code"].as_str().unwrap_or_default();
        (code.to_owned(), check["awaits_choice"] == true)
    };
    Ok(failed.iter().map(entry).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn up_refuses_to_drop_a_protective_setting_until_it_is_waived() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    let secrets = Secrets::write(machine.cluster.home())?;
    machine.type_in(TEMPLATE).await?;
    machine.variables = vec![
        ("RPC_TOKEN_FILE".into(), secrets.path("token")),
        ("STATE_HISTORY".into(), "all".into()),
    ];
    machine.type_in(CREATE).await?;
    machine.type_in("down").await?;

    // A unit that takes the chain over reads the registry's record.
    let record = std::fs::read_to_string(machine.home.join("registry/config.protection"))?;
    ensure!(
        record.lines().any(|name| name == "STATE_HISTORY"),
        "{record}"
    );

    // A refusal keeps the record, so the next start is refused too.
    machine.variables.clear();
    machine
        .refuses("up --detach", "had RPC_TOKEN_FILE, STATE_HISTORY,")
        .await?;
    machine
        .refuses("up --detach --without tokens", "had STATE_HISTORY,")
        .await?;
    ensure!(machine.left().is_empty(), "a refused start runs");

    machine
        .type_in("up --detach --without tokens,state_history")
        .await?;
    machine.type_in("down").await?;
    machine.type_in("up --detach").await?;
    machine.type_in("down").await.map(drop)
}

/// Each start gives, waives or forgets each setting, as a seed draws it.
#[tokio::test(flavor = "multi_thread")]
async fn drawn_starts_are_refused_exactly_if_they_forget_a_protection() -> anyhow::Result<()> {
    let mut dice = Dice::new("protection");
    let mut machine = Machine::prepare()?;
    let secrets = Secrets::write(machine.cluster.home())?;
    let settings: [(String, String); 3] = [
        ("RPC_CORS".into(), "https://app.example".into()),
        ("RPC_TOKEN_FILE".into(), secrets.path("token")),
        ("STATE_HISTORY".into(), "all".into()),
    ];
    machine.type_in(TEMPLATE).await?;
    machine.variables = settings.to_vec();
    machine.type_in(CREATE).await?;
    machine.type_in("down").await?;

    let mut last_start = settings.to_vec();
    for _ in 0..6 {
        let mut line = "up --detach".to_owned();
        let mut waived = Vec::new();
        let mut lost = Vec::new();
        machine.variables.clear();
        for setting in &settings {
            match dice.below(3) {
                0 => machine.variables.push(setting.clone()),
                1 => waived.push(setting.0.as_str()),
                _ if last_start.contains(setting) => lost.push(setting.0.as_str()),
                _ => {}
            }
        }
        if !waived.is_empty() {
            line = format!("{line} --without {}", waived.join(","));
        }

        if lost.is_empty() {
            machine.type_in(&line).await?;
            last_start.clone_from(&machine.variables);
        } else {
            let reason = format!("had {}, and this one does not", lost.join(", "));
            machine.refuses(&line, &reason).await?;
        }
        if dice.one_in(2) {
            machine.refuses("down --wipe", "--yes").await?;
        }
        ensure!(
            machine.left().is_empty() != lost.is_empty(),
            "after `{line}`"
        );
        machine.type_in("down").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_chain_needs_a_backup_and_is_wiped_only_with_consent() -> anyhow::Result<()> {
    let machine = Machine::prepare()?;
    let no_backup = ("no_backup".to_owned(), true);
    machine.type_in(TEMPLATE).await?;
    machine.type_in(CREATE).await?;
    ensure!(failed_checks(&machine).await?.contains(&no_backup));

    let advice = format!("`axolotl down --wipe --home {}`", machine.home.display());
    machine
        .refuses("up --detach --standard-contracts", &advice)
        .await?;

    for is_running in [true, false] {
        let shown = machine.refuses("down --wipe", "--yes").await?;
        ensure!(
            shown.contains("4242") && shown.contains("none") && !shown.contains("unknown"),
            "{shown}"
        );
        ensure!(machine.left().is_empty() != is_running);
        machine.type_in("down").await?;
    }

    machine.type_in("up --detach --without backup").await?;
    ensure!(!failed_checks(&machine).await?.contains(&no_backup));

    machine.type_in("down --wipe --yes").await?;
    ensure!(!machine.home.exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_reports_a_lost_setting_until_it_is_waived() -> anyhow::Result<()> {
    let mut machine = Machine::prepare()?;
    machine.type_in(TEMPLATE).await?;
    let template = machine.cluster.home().join("chain.json");
    let template = template.display().to_string();

    for (name, value, is_lost) in [
        ("RECOVERY_TRUST", "byzantine", false),
        ("GENESIS_TEMPLATE_FILE", template.as_str(), true),
        ("WITHOUT", "backup", true),
        ("WITHOUT", "recovery_trust", false),
    ] {
        let settings = [("GENESIS_TEMPLATE_FILE", template.as_str()), (name, value)];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        machine.cluster.start_registry_with(&settings)?;

        let status = wait::until("the chain", START, async || {
            let status: StatusResponse = machine.cluster.get("/status").await?;
            ensure!(status.chain_id.is_some(), "no genesis yet");
            Ok(status)
        })
        .await?;
        let mut conditions = status.health_conditions.iter();
        let is_reported = conditions.any(|one| one.code == "protection_lost" && one.awaits_choice);
        ensure!(is_reported == is_lost, "{name}={value}: {status:?}");
        machine.cluster.kill_registry().await?;
    }
    Ok(())
}
