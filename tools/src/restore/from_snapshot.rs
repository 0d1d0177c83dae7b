//! `axolotl up --from-snapshot`: a restore into an empty home.
//!
//! It runs the pipeline of `axolotl restore`, but takes the flags of `up`, and needs only the
//! consent to data loss.

use std::process::ExitCode;

use anyhow::{bail, ensure};
use axolotl_client::output::{self, UsageError};

use super::{
    RestoreArgs,
    pipeline::{self, PreparedRestore},
    target::RestoreTarget,
};
use crate::{
    backup::{
        single::{CHAIN, GENESIS, SingleBackupDir},
        stored::AccessArgs,
    },
    local::Environment,
    settings::ProcessSettings,
    up::{self, StartupOptions, UpArgs},
};

/// Lists what this command does not restore, and how to get it back.
const NOT_RESTORED: &str = "warning: the chain is back, but not the rest of the old site. `axolotl restore` brings more back from a backup. Or set again:
  settings, TLS and access tokens          --config FILE; without it, the ports are open to this machine's users
  spares                                   axolotl up --spares N
  old state, traces and address history    add an archive observer (docs/backup.md)";
/// Continues that list for a restart that does not use the registry's backup.
const NOT_RESTORED_WITHOUT_REGISTRY: &str =
    "  observers                                axolotl scale --observers N
  issued tokens and approvals              axolotl registry tokens create, and nodes approve";

/// Restarts a chain from a snapshot or a single backup, and then does what `up` does.
///
/// # Errors
/// When the restart is refused or lacks approvals, or the chain does not start.
pub async fn run(
    up: UpArgs,
    mut settings: ProcessSettings,
    environment: Environment,
) -> anyhow::Result<ExitCode> {
    let unsupported = "--from-snapshot starts processes only, not containers; use `axolotl restore BACKUP --docker` (see docs/disasters.md)";
    ensure!(!up.site.docker, UsageError(unsupported.to_owned()));

    let flags = up.snapshot_restart.clone();
    let startup = StartupOptions::from_up_args(up, &mut settings, environment.clone())?;
    let path = flags.from_snapshot.unwrap_or_default();
    let (source, genesis) = match &startup.genesis_path {
        _ if path.is_dir() => {
            let backup = SingleBackupDir::at(&path);
            backup.check_finished()?;
            match flags.authority_key_file {
                // The authority key is all that the restart needs from the registry's encrypted
                // backup. Reading only the snapshot saves the operator from giving the password.
                Some(_) => (backup.file(CHAIN), Some(backup.file(GENESIS))),
                None => (path, None),
            }
        }
        Some(genesis) if path.is_file() => (path, Some(genesis.clone())),
        _ => bail!(UsageError(format!(
            "--from-snapshot {}: expected a directory that `axolotl backup` wrote, or a regular file that `axolotl snapshot \
             export` wrote, with --genesis and --authority-key",
            path.display()
        ))),
    };

    let args = RestoreArgs {
        backup_or_snapshot_location: Some(source),
        genesis_file: genesis,
        backup_credentials: AccessArgs {
            password_file: flags.backup_password_file,
            credentials_file: None,
        },
        site: startup.site.clone(),
        validator_count: startup.validator_count,
        new_epoch: flags.new_epoch,
        accept_data_loss: flags.accept_data_loss,
        old_node_rpc_urls: flags.old_node_rpc_urls,
        authority_appointment_file: flags.authority_appointment_file,
        authority_key_file: flags.authority_key_file,
        ..RestoreArgs::default()
    };
    let target = RestoreTarget::EmptyHome(startup.clone().into());
    let PreparedRestore {
        report,
        old_blocks_to_deliver: history,
        ..
    } = Box::pin(pipeline::run(&args, &target, &mut settings, &environment)).await?;

    if let Some(report) = report {
        output::note(&report.restart_summary());
        output::note(NOT_RESTORED);
        if args.genesis_file.is_some() {
            output::note(NOT_RESTORED_WITHOUT_REGISTRY);
        }
    }

    let code = Box::pin(up::launch(startup.clone(), &settings)).await?;

    // In the foreground, `launch` returns only when the chain has stopped, which is too late to
    // send the nodes the older blocks that they started without. In that case the registry has
    // served those blocks to the nodes while the chain was running.
    let is_chain_running = code == ExitCode::SUCCESS && startup.is_detached;
    if let Some(history) = history.filter(|_| is_chain_running) {
        Box::pin(history.deliver(&startup, &settings.sources)).await?;
    }
    Ok(code)
}
