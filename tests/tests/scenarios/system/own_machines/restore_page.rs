//! Repairs chains on several machines by docs/disasters.md alone: the coordinator types `axolotl restore`, and every other
//! command is one that it has printed.

use anyhow::{Context, bail, ensure};
use axolotl_common::registry_api::Role;
use axolotl_tests::machines::Machines;

use super::{OWN, READY, at, follow, section, status, wait_for};

const PAGE: &str = "docs/disasters.md";
/// The registry's machine, where the coordinator works.
const REGISTRY: u8 = 9;
const VALIDATORS: [u8; 4] = [1, 2, 3, 4];
/// Separates what a failed command has printed from its error.
const FAILED: &str = "THE COMMAND FAILED";
const FIRST_BLOCK: &str = "axolotl block 1 --json --rpc http://localhost:8545 | jq -re .hash";
/// Loads a consortium member's settings, if the machine has any.
const MEMBER_SETTINGS: &str = "if test -e ~/axolotl/env.sh; then cd ~/axolotl && . ./env.sh; fi";

/// Returns the page's block with this mark.
fn block(title: &str, mark: &str) -> anyhow::Result<String> {
    let mut steps = section(PAGE, title)?.into_iter();
    let step = steps.find(|step| step.mark.as_deref() == Some(mark));
    Ok(step.with_context(|| format!("{title}: no {mark:?}"))?.text)
}

/// Returns the numbered steps in a command's output, each as its instruction and its script.
fn printed_steps(output: &str) -> Vec<(String, String)> {
    let mut steps: Vec<(String, String)> = Vec::new();
    for line in output.lines() {
        let numbered = line.split_once(". ");
        let numbered = numbered.filter(|(number, _)| number.parse::<u8>().is_ok());
        if let Some((_, instruction)) = numbered {
            steps.push((instruction.to_owned(), String::new()));
        } else if let Some((_, script)) = steps.last_mut()
            && line.starts_with("    ")
        {
            script.push_str(line);
            script.push('\n');
        }
    }
    steps
}

/// Types a command on the registry's machine. Returns its output, and whether the restore has finished.
async fn type_in(machines: &Machines, command: &str) -> anyhow::Result<(String, bool)> {
    let script = format!(
        "{} 2>restore.err || {{ echo '{FAILED}'; cat restore.err; }}",
        command.trim_end()
    );
    let output = machines.run(REGISTRY, &script).await?;
    let Some((printed, error)) = output.split_once(FAILED) else {
        return Ok((output, true));
    };
    ensure!(error.contains("is not finished"), "{command}{output}");
    Ok((printed.to_owned(), false))
}

/// Types a command on the registry's machine, which must fail and name `cause`.
async fn refuses(machines: &Machines, command: &str, cause: &str) -> anyhow::Result<()> {
    let refusal = machines.run(REGISTRY, command).await.err();
    let refusal = format!(
        "{:#}",
        refusal.with_context(|| format!("not refused: {command}"))?
    );
    ensure!(refusal.contains(cause), "{refusal}");
    Ok(())
}

/// Checks that no variant of a command signs another record beside the one that awaits approvals.
async fn signs_no_second_record(machines: &Machines, command: &str) -> anyhow::Result<()> {
    let other_epoch = format!("{} --epoch 200", command.trim_end());
    refuses(machines, &other_epoch, "whose record is signed").await?;
    machines
        .run(REGISTRY, "test ! -e axolotl/restart-200")
        .await
        .map(drop)
}

/// Pastes a printed step where its instruction says. `approver` is the machine of the owner whose turn it is.
async fn paste(
    machines: &mut Machines,
    instruction: &str,
    script: &str,
    approver: u8,
) -> anyhow::Result<()> {
    let settings = block("On several machines", "a node's settings")?;
    let with_settings = format!("{settings}{MEMBER_SETTINGS}\n{script}");

    if instruction.starts_with("On this machine") && script.contains("registry serve") {
        machines.start(REGISTRY, script)?;
        let is_up = "cd ~/axolotl && test -s registry/ca.pem
            axolotl status --json --data-dir registry | jq -e .genesis_hash";
        machines.until(REGISTRY, is_up, READY).await?;
    } else if instruction.starts_with("On this machine") {
        machines.run(REGISTRY, script).await?;
    } else if instruction.starts_with("Owners approve") {
        machines.run(approver, &with_settings).await?;
    } else if let Some(rest) = instruction.strip_prefix("On the machine of node") {
        let machine = rest.split(',').next().context("no label")?.parse()?;
        if script.trim_end().ends_with("axolotl node") {
            // A new machine has no CA among its settings, so the step itself must name it.
            let start =
                format!("{settings}{MEMBER_SETTINGS}\nunset CA_FILE SSL_CERT_FILE\n{script}");
            machines.start(machine, &start)?;
            machines.until(machine, "axolotl health", READY).await?;
        } else {
            machines.run(machine, &with_settings).await?;
        }
    } else {
        bail!("nobody takes the step {instruction:?}");
    }
    Ok(())
}

/// Repeats a command and takes the steps that it prints, until it has finished. Only one owner approves after each run.
/// Returns the number of runs.
async fn restore(machines: &mut Machines, command: &str) -> anyhow::Result<u8> {
    for run in 1..=6_u8 {
        let (output, is_finished) = type_in(machines, command).await?;
        if run == 1 && !is_finished {
            // An early repetition changes nothing, so it asks for the same steps.
            let (again, _) = type_in(machines, command).await?;
            ensure!(
                printed_steps(&again) == printed_steps(&output),
                "{output}{again}"
            );
        }

        if run == 2 && output.contains("approve-restart") {
            signs_no_second_record(machines, command).await?;
        }

        for (instruction, script) in printed_steps(&output) {
            paste(machines, &instruction, &script, run - 1)
                .await
                .with_context(|| output.clone())?;
        }
        if is_finished {
            return Ok(run);
        }
    }
    bail!("this never finishes: {command}")
}

/// Takes a new backup of the registry in `~/axolotl/DIRECTORY`.
async fn back_up(machines: &Machines, directory: &str) -> anyhow::Result<()> {
    machines
        .run(REGISTRY, "rm -rf SOURCE && echo 'a password' >backup.pass")
        .await?;
    let script =
        format!("axolotl backup SOURCE --password-file backup.pass --data-dir axolotl/{directory}");
    machines.until(REGISTRY, &script, READY).await.map(drop)
}

async fn lose_registry(machines: &mut Machines) -> anyhow::Result<()> {
    machines.kill(REGISTRY).await?;
    machines.run(REGISTRY, "rm -r ~/axolotl").await.map(drop)
}

/// Restores the lost registry by the block with this mark, and checks that the nodes obey it.
async fn restores_registry(machines: &mut Machines, mark: &str) -> anyhow::Result<()> {
    let command = block("The registry was lost", mark)?;
    let runs = restore(machines, &command).await?;
    ensure!(runs == 2, "{mark}: {runs} runs");

    let warnings = status(machines).await?.warnings;
    let mut codes = warnings.iter().map(|warning| warning.code.as_str());
    ensure!(
        !codes.any(|code| ["take_over_needed", "refused"].contains(&code)),
        "{warnings:?}"
    );
    wait_for(machines, "node4", Role::Validator, READY).await?;

    let (output, is_finished) = type_in(machines, &command).await?;
    ensure!(is_finished && printed_steps(&output).is_empty(), "{output}");
    Ok(())
}

/// Backs up the registry in `~/axolotl/DIRECTORY`, loses it with all validators, and restarts the chain by a section of the
/// page. Returns the number of runs.
pub(crate) async fn restarts_lost_site(
    machines: &mut Machines,
    directory: &str,
    title: &str,
) -> anyhow::Result<u8> {
    let first_block = format!("{MEMBER_SETTINGS}\n{FIRST_BLOCK}");
    let expected = machines.until(4, &first_block, READY).await?;
    back_up(machines, directory).await?;
    lose_registry(machines).await?;
    for machine in VALIDATORS {
        machines.kill(machine).await?;
        machines.run(machine, "rm -r ~/axolotl/data").await?;
    }

    let command = block(title, "restart")?;
    let runs = restore(machines, &command).await?;
    for machine in VALIDATORS {
        machines
            .until(machine, "axolotl health --ready", READY)
            .await?;
    }
    let found = machines.until(4, &first_block, READY).await?;
    ensure!(found == expected, "block 1 is {found}, not {expected}");

    if command.contains("--own-keys") {
        let record = "cat ~/axolotl/restart-*/restart.json";
        let signed = machines.run(REGISTRY, record).await?;
        let (output, is_finished) = type_in(machines, &command).await?;
        ensure!(is_finished, "{output}");
        ensure!(
            machines.run(REGISTRY, record).await? == signed,
            "a second restart was signed"
        );
    }
    Ok(runs)
}

/// Starts the recipe's chain with a registry, without its standby.
async fn start_chain() -> anyhow::Result<Machines> {
    let mut machines = Machines::connect(&[1, 2, 3, 4, REGISTRY]).await?.public();
    let mut registry = String::new();
    for step in &section(OWN, "With a registry, and accounts of your own")? {
        match step.mark.as_deref().unwrap_or_default() {
            "end 9" => registry = machines.end(REGISTRY).await?,
            "start 9" => machines.start(REGISTRY, &registry)?,
            "machine 5 repeats step 2 of the one before" => {}
            _ => follow(&mut machines, step)
                .await
                .with_context(|| at(OWN, step))?,
        }
    }

    let keep =
        "cp axolotl/registry-data/authority_key axolotl/genesis.json . && touch registry.env";
    machines.run(REGISTRY, keep).await?;
    Ok(machines)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_registry_returns_from_a_backup_or_its_key() -> anyhow::Result<()> {
    let mut machines = start_chain().await?;
    back_up(&machines, "registry-data").await?;

    // No second store is made beside a registry that lives, and none without consent.
    let command = block("The registry was lost", "from a backup")?;
    let elsewhere = command.replace("--home ~/axolotl", "--home ~/other");
    refuses(&machines, &elsewhere, "is alive").await?;

    lose_registry(&mut machines).await?;
    let unconfirmed = command.replace(" --old-site-is-off", "");
    refuses(&machines, &unconfirmed, "confirm with --old-site-is-off").await?;
    machines.run(REGISTRY, "test ! -e axolotl/registry").await?;
    restores_registry(&mut machines, "from a backup").await?;

    lose_registry(&mut machines).await?;
    restores_registry(&mut machines, "from the key").await?;

    // A lost quorum is no case for a restore while the registry runs.
    for machine in [2, 3, 4] {
        machines.kill(machine).await?;
    }
    let advice =
        "axolotl restore --dry-run --home ~/axolotl | grep 'axolotl recover --accept-data-loss'";
    machines.until(REGISTRY, advice, READY).await?;
    let repeat = block("The registry was lost", "from the key")?;
    let repeat = format!("{} --timeout 2s", repeat.trim_end());
    refuses(&machines, &repeat, "no quorum of validators obeys").await?;
    machines.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_site_restarts_with_moved_keys_or_with_its_own() -> anyhow::Result<()> {
    let mut machines = start_chain().await?;
    let runs =
        restarts_lost_site(&mut machines, "registry-data", "The whole site was lost").await?;
    ensure!(runs == 1, "{runs} runs");
    machines.run(REGISTRY, "test ! -e axolotl/nodes").await?;
    wait_for(&machines, "node4", Role::Validator, READY).await?;

    // The validators of the genesis are gone now, so only a disk has the records that lead to the new ones.
    lose_registry(&mut machines).await?;
    let node = machines.end(4).await?;
    machines.run(4, "scp -rp axolotl/data 10.0.0.9:").await?;
    let settings = block("On several machines", "a node's settings")?;
    let start = node.lines().last().context("no command")?;
    machines.start(4, &format!("{settings}{start}"))?;
    restores_registry(&mut machines, "from the key and a disk").await?;

    let title = "Restart with keys that never move";
    let runs = restarts_lost_site(&mut machines, "registry", title).await?;
    ensure!(runs == 2, "{runs} runs");
    wait_for(&machines, "node4", Role::Validator, READY).await?;

    // Once the backup has blocks of the new validators, a repetition finds a later block to restart from.
    let command = block(title, "restart")?;
    let repeat = format!(
        "axolotl backup SOURCE --password-file backup.pass --data-dir axolotl/registry >&2 &&\n{} >repeat.out && grep 'has reached block' repeat.out",
        command.trim_end()
    );
    let summary = machines.until(REGISTRY, &repeat, READY).await?;
    ensure!(summary.contains("add --timeline"), "{summary}");
    machines
        .run(REGISTRY, "grep -q NODE_ID=node4 repeat.out")
        .await?;

    // A record that is not the registry's is handed to no validator.
    let swap = "cd axolotl/restart-* && jq '.record.members |= reverse' restart.json >other && mv other restart.json";
    machines.run(REGISTRY, swap).await?;
    refuses(&machines, &command, "no validator may apply it").await?;
    machines.finish().await
}
