//! `axolotl status` and `doctor` without a token of the registry.

use std::fs;

use anyhow::{Context, ensure};
use axolotl_tests::binaries;
use serde_json::Value;

use super::consortium::{
    Consortium, FIRST, FOLLOWER, NODE_SETTINGS, OPERATOR, REGISTRY, SECOND, TIMEOUT,
};

const IN_SITE: &str = "axolotl --config hosts.site/axolotl.toml";

/// Writes the settings that the playbooks give a member, which name only its first gateway.
async fn write_site_directory(consortium: &Consortium, gateway: u8) -> anyhow::Result<()> {
    let write = format!(
        "mkdir hosts.site; echo 'axolotl_rpc = \"http://10.0.0.{gateway}:8545\"' > hosts.site/axolotl.toml"
    );
    consortium.machines.run(OPERATOR, &write).await.map(drop)
}

fn ensure_says(said: &str, parts: &[&str]) -> anyhow::Result<()> {
    for part in parts {
        ensure!(said.contains(part), "no {part:?} in:\n{said}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_doctor_work_from_a_members_deployment_directory_and_on_its_machines()
-> anyhow::Result<()> {
    let mut consortium = Consortium::start().await?;
    consortium.start_gateway(FIRST, &[FIRST, SECOND])?;
    write_site_directory(&consortium, FIRST).await?;
    let check = format!("{IN_SITE} status --check --strict");
    let doctor = format!("{IN_SITE} doctor");

    let seen = consortium.passes(&check).await?;
    ensure_says(
        &seen,
        &[
            "Chain 4242",
            "org1",
            "The registry says: spares ready: 1",
            "node5: standby",
        ],
    )?;
    consortium.passes(&doctor).await?;

    // The node's own settings name the registry, which refuses the member's token.
    let on_machine =
        format!("export {NODE_SETTINGS}; axolotl status --check --strict; axolotl doctor");
    let seen = consortium
        .machines
        .until(FIRST, &on_machine, TIMEOUT)
        .await?;
    ensure_says(
        &seen,
        &["node4, a validator of org4", "the node reaches it"],
    )?;

    consortium.switch_off(SECOND)?;
    consortium
        .fails(OPERATOR, &check, "org4 has no spare")
        .await?;
    consortium
        .fails(OPERATOR, &doctor, "org4 has no spare")
        .await?;
    consortium.supervise(SECOND)?;
    consortium.passes(&check).await?;

    consortium.machines.kill(REGISTRY).await?;
    consortium
        .fails(OPERATOR, &check, "no spare gets a seat without it")
        .await?;
    let seen = consortium
        .passes(&format!("{IN_SITE} status --json"))
        .await?;
    let seen: Value = serde_json::from_str(&seen)?;
    let validators = seen["own_nodes"][0]["status"]["view"]["validators"].as_array();
    ensure!(validators.is_some_and(|all| all.len() == 4), "{seen}");
    ensure!(
        seen["conditions"][0]["code"] == "registry_unreachable",
        "{seen}"
    );
    consortium.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn under_crash_a_members_strict_check_passes_only_while_it_accepts_that() -> anyhow::Result<()>
{
    let consortium = Consortium::start().await?;
    let check = super::consortium::CHECK;
    let seen = consortium.passes(check).await?;
    ensure_says(&seen, &["could fork this chain"])?;

    consortium.switch_off(SECOND)?;
    consortium.supervise_with(SECOND, "WITHOUT=tokens")?;
    consortium
        .fails(OPERATOR, check, "set WITHOUT=byzantine-model")
        .await?;
    consortium.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_passes_its_checks_until_it_is_cut_off() -> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let machines = &consortium.machines;
    consortium.start_follower().await?;
    write_site_directory(&consortium, FOLLOWER).await?;
    let commands = [
        (FOLLOWER, "axolotl status --check"),
        (FOLLOWER, "axolotl doctor"),
        (
            FOLLOWER,
            "axolotl doctor --without-registry --rpc-port 8546",
        ),
        (
            FOLLOWER,
            "axolotl --config follower.env status --check --strict",
        ),
        (FOLLOWER, "axolotl --config follower.env doctor"),
        (OPERATOR, &format!("{IN_SITE} status --check")),
        (OPERATOR, &format!("{IN_SITE} doctor")),
    ];

    for (number, command) in commands {
        let said = machines.run(number, command).await?;
        ensure!(
            !said.contains("libp2p") && !said.contains("warn"),
            "{command}: {said}"
        );
    }

    // A registry that was named is not replaced by a healthy follower.
    let named = "axolotl status --check --registry http://127.0.0.1:9090";
    consortium.fails(FOLLOWER, named, "127.0.0.1:9090").await?;

    machines.cut_from(FOLLOWER, &[1]).await?;
    for (number, command) in commands {
        consortium
            .fails(number, command, "no usable upstream")
            .await?;
    }
    consortium.finish().await
}

/// Returns the command of the manual's line for cron, with a shorter timeout.
fn cron_command() -> anyhow::Result<String> {
    let manual = fs::read_to_string(binaries::repository().join("docs/member-monitoring.md"))?;
    let line = manual
        .lines()
        .find_map(|line| line.strip_prefix("*/10 * * * * "));
    let command = line.context("the manual has no line for cron")?;

    ensure!(command.contains("timeout 420 "), "{command}");
    let command = command.replace("timeout 420 ", "timeout 40 ");
    Ok(format!(
        "export AXOLOTL_CONFIG=$PWD/hosts.site/axolotl.toml; {command}"
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cron_check_is_silent_during_a_restart_and_reports_when_a_members_machines_are_off()
-> anyhow::Result<()> {
    let consortium = Consortium::start().await?;
    let machines = &consortium.machines;
    write_site_directory(&consortium, SECOND).await?;
    let cron = cron_command()?;

    // The first attempts find the machine off. cron mails whatever a command prints.
    consortium.switch_off(SECOND)?;
    let boot = async {
        consortium
            .fails(
                OPERATOR,
                &format!("{IN_SITE} status --check"),
                "UNREACHABLE",
            )
            .await?;
        consortium.supervise(SECOND)?;
        consortium.start_gateway(SECOND, &[FIRST, SECOND])
    };
    let with_errors = format!("exec 2>&1; {cron}");
    let (mailed, ()) = tokio::try_join!(machines.run(OPERATOR, &with_errors), boot)?;
    ensure!(mailed.is_empty(), "{mailed}");

    consortium.switch_off(FIRST)?;
    consortium.switch_off(SECOND)?;
    consortium.fails(OPERATOR, &cron, "UNREACHABLE").await?;
    consortium.finish().await
}
