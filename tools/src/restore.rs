//! `axolotl restore`: finds what survives of a chain, and brings the chain back with the procedure
//! that loses the fewest blocks (decisions 58 and 76).
//!
//! Every restore runs the same [`pipeline`], which puts the data into a [`target`]. This module
//! chooses the target from the flags, and starts the chain when the pipeline is done. The chain's
//! *history*, its older blocks, is delivered after that start.

mod backup;
mod chain;
mod claims;
mod history;
mod new_site;
mod old_history;
mod pipeline;
mod plan;
mod planning;
mod repeat;
mod report;
mod restart;
mod revive;
mod settings;
mod site;
mod sources;
mod survey;
mod target;
mod timeline;
mod trees;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use axolotl_client::{
    options::{self, OutputArgs},
    output::{self, quoted},
};
use axolotl_common::registry_api::MAX_SPARES;
use axolotl_settings::value;
use clap::{Args, value_parser};

use self::{
    claims::MountedVolumeClaims, history::DeferredHistoryDelivery, pipeline::PreparedRestore,
    revive::RecoveryDecision, target::RestoreTarget, timeline::TimelineSelector,
};
use crate::{
    backup::stored::AccessArgs,
    local::{Environment, SERVICE_DIRECTORY, SiteArgs},
    settings::ProcessSettings,
    up::{self, RestoreStartOverrides, StartupOptions},
};

// Headings in the help text.
const CONSENT_HEADING: &str = "Consent";
const NEW_SITE_HEADING: &str = "The restored site";

/// Arguments of `axolotl restore`.
#[derive(Args, Clone, Debug, Default)]
pub struct RestoreArgs {
    /// A directory or s3:// URL that `axolotl backup` wrote to, or a snapshot file [default: BACKUP_URL, if the chain's settings survive].
    #[arg(id = "source", value_name = "SOURCE")]
    backup_or_snapshot_location: Option<PathBuf>,
    /// With a snapshot file: the chain's genesis.json.
    #[arg(
        long = "genesis",
        value_name = "FILE",
        requires = "source",
        conflicts_with = "claims"
    )]
    #[arg(id = "genesis")]
    genesis_file: Option<PathBuf>,
    /// Print the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Also use this data directory of a surviving node; repeat for each.
    #[arg(id = "disk", long = "disk", value_name = "DIR")]
    surviving_data_dirs: Vec<PathBuf>,
    /// Restart from this block, and drop all later ones. Repeating the command only finishes that restart. To restart from the
    /// block once more, add --timeline with the timeline that the first restart began.
    #[arg(id = "height", long = "height", value_name = "N")]
    restart_from_height: Option<u64>,
    /// Restart from this timeline of `axolotl backup list` [default: the latest].
    #[arg(id = "timeline", long = "timeline", value_name = "N")]
    restart_from_timeline: Option<TimelineSelector>,
    /// For a restart: number of the new epoch. If an earlier restart from this backup was lost too, name one above the last that it
    /// reached [default: above every epoch that survives].
    #[arg(
        id = "epoch",
        long = "epoch",
        value_name = "N",
        conflicts_with = "unpack"
    )]
    new_epoch: Option<u64>,
    /// Restart the chain into the home, but start nothing: its data directories are for machines that you run by hand.
    #[arg(long, conflicts_with_all = ["unpack", "claims", "docker"])]
    no_start: bool,
    /// Start nothing, but write snapshot, genesis, registry backup and settings to this new directory.
    #[arg(id = "unpack", long = "unpack", value_name = "DIR")]
    unpack_into_dir: Option<PathBuf>,
    /// For a gateway of a moved chain: only write the backup's copy of the old history to this directory, for HISTORY_URL.
    #[arg(id = "old_history", long = "old-history", value_name = "DIR")]
    #[arg(conflicts_with_all = ["unpack", "claims", "docker", "no_start", "dry_run", "genesis", "disk", "height", "timeline"])]
    old_history_dir: Option<PathBuf>,
    /// For the Helm chart and the playbooks: start nothing, but fill DIR/registry and DIR/node1.
    #[arg(long = "claims", value_name = "DIR", hide = true, conflicts_with_all = ["unpack", "docker"])]
    #[arg(id = "claims")]
    volume_claims_dir: Option<PathBuf>,
    #[command(flatten)]
    backup_credentials: AccessArgs,
    /// Where the chain ran, or is to run.
    #[command(flatten)]
    pub site: SiteArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Accept the loss of all blocks after the plan's last one.
    #[arg(long, help_heading = CONSENT_HEADING)]
    accept_data_loss: bool,
    /// Confirm that the lost registry and validators are off for good, and not merely unreachable.
    #[arg(long, help_heading = CONSENT_HEADING)]
    old_site_is_off: bool,
    /// JSON-RPC address that must not answer, besides those of the nodes in the backup; repeat for each.
    #[arg(id = "old_node", long = "old-node", value_name = "URL", help_heading = CONSENT_HEADING)]
    old_node_rpc_urls: Vec<String>,
    /// For a forced recovery of a chain with offline keys: file from `axolotl authority accept-loss`.
    #[arg(long = "approvals", value_name = "FILE", help_heading = CONSENT_HEADING)]
    #[arg(id = "approvals")]
    loss_approvals_file: Option<PathBuf>,
    /// Appointment of the authority key, from `axolotl authority appoint`.
    #[arg(long = "appointment", value_name = "FILE", help_heading = CONSENT_HEADING)]
    #[arg(id = "appointment")]
    authority_appointment_file: Option<PathBuf>,
    /// For a restart: file with the authority key, unless the registry or backup has it, or AUTHORITY_COMMAND signs.
    #[arg(long = "authority-key", value_name = "FILE", help_heading = CONSENT_HEADING)]
    #[arg(id = "authority_key")]
    authority_key_file: Option<PathBuf>,
    /// Validators after a restart, 1 to 10 [default: as before].
    #[arg(long = "nodes", value_name = "N", value_parser = value_parser!(u8).range(1..=10), help_heading = NEW_SITE_HEADING)]
    #[arg(id = "nodes")]
    validator_count: Option<u8>,
    /// Spares, 0 to 16 [default: as before].
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(0..=i64::from(MAX_SPARES)), help_heading = NEW_SITE_HEADING)]
    spares: Option<u8>,
    /// JSON-RPC port for clients [default: as before].
    #[arg(long = "port", env = "GATEWAY_PORT", value_name = "PORT", value_parser = value::within("a port", 1..=u16::MAX), help_heading = NEW_SITE_HEADING)]
    #[arg(id = "port")]
    gateway_port: Option<u16>,
    /// Port of the registry [default: as before].
    #[arg(long, env = "REGISTRY_PORT", value_name = "PORT", value_parser = value::within("a port", 1..=u16::MAX), help_heading = NEW_SITE_HEADING)]
    registry_port: Option<u16>,
    /// Time for the chain to take transactions, once its data is in place.
    #[arg(long = "timeout", default_value = "10m", value_parser = options::parse_duration, value_name = "TIME", help_heading = NEW_SITE_HEADING)]
    #[arg(id = "timeout")]
    startup_timeout: Duration,
}

impl RestoreArgs {
    /// Returns the parameters with which the restored site is started.
    fn startup(
        &self,
        settings: &mut ProcessSettings,
        environment: Environment,
    ) -> anyhow::Result<StartupOptions> {
        let overrides = RestoreStartOverrides {
            spare_count: self.spares,
            gateway_port: self.gateway_port,
            registry_port: self.registry_port,
            startup_timeout: self.startup_timeout,
            is_silent: self.output.json,
        };
        StartupOptions::for_restore(&self.site, overrides, settings, environment)
    }
}

/// Plans a restore and, unless it is a dry run, carries it out.
///
/// # Errors
/// When nothing can be restored, a consent or an approval is missing, or the chain does not start.
/// No data is overwritten.
pub async fn run(
    mut args: RestoreArgs,
    mut settings: ProcessSettings,
    environment: Environment,
) -> anyhow::Result<ExitCode> {
    if let Some(directory) = &args.old_history_dir {
        let startup = args.startup(&mut settings, environment)?;
        old_history::write_only(&args, &startup, &settings.sources, directory).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let target = if let Some(claims) = args
        .volume_claims_dir
        .as_deref()
        .map(MountedVolumeClaims::under)
    {
        claims.adjust_arguments(&mut args, &mut settings.sources);
        RestoreTarget::Claims(claims)
    } else if let Some(directory) = &args.unpack_into_dir {
        RestoreTarget::UnpackDirectory(directory.clone())
    } else if args.no_start {
        RestoreTarget::StoppedSite
    } else {
        RestoreTarget::Site
    };
    if let Some(spares) = args.spares {
        settings.sources.set("SPARE_NODES", spares.to_string());
    }

    let PreparedRestore {
        mut report,
        recovery_to_request,
        old_blocks_to_deliver,
    } = Box::pin(pipeline::run(&args, &target, &mut settings, &environment)).await?;

    if !target.leaves_site_unchanged(&args) {
        match target {
            RestoreTarget::Site => {
                let code = Box::pin(start(
                    &args,
                    settings,
                    environment,
                    recovery_to_request,
                    old_blocks_to_deliver,
                ))
                .await?;
                if code != ExitCode::SUCCESS {
                    return Ok(code);
                }
            }
            RestoreTarget::StoppedSite => {
                output::note(&manual_start_instructions(&args, &settings)?);
            }
            _ => {}
        }
        report.was_restore_carried_out = true;
    }

    if !args.dry_run {
        report.warn_of_old_history();
    }

    if args.output.json {
        output::print_json(&report)?;
    } else if args.dry_run {
        output::note("Nothing was changed.");
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts the restored site and delivers its history. `decision` is the takeover or forced recovery
/// that the site's registry must be asked for.
async fn start(
    args: &RestoreArgs,
    mut settings: ProcessSettings,
    environment: Environment,
    decision: Option<RecoveryDecision>,
    history: Option<DeferredHistoryDelivery>,
) -> anyhow::Result<ExitCode> {
    let startup = args.startup(&mut settings, environment)?;

    // `launch` waits until the chain takes transactions, and the chain cannot do so before the
    // registry has accepted the request for a takeover or forced recovery. So submit that request
    // concurrently. If the registry refuses it permanently, stop waiting.
    let submit_decision = async {
        match &decision {
            Some(decision) => decision.submit(&startup, &settings.sources).await,
            None => std::future::pending().await,
        }
    };
    let code = tokio::select! {
        started = Box::pin(up::launch(startup.clone(), &settings)) => started?,
        Err(refusal) = submit_decision => return Err(refusal),
    };
    if code != ExitCode::SUCCESS {
        return Ok(code);
    }

    if let Some(file) = &settings.sources.config_file
        && args.site.directory()?.starts_with(SERVICE_DIRECTORY)
    {
        output::note(&format!(
            "warning: the chain runs outside systemd. Before the units take it over, set AXOLOTL_CONFIG={} for them, or they may start it without its tokens (docs/disasters.md)",
            quoted(&file.path.display().to_string())
        ));
    }

    if let Some(history) = history {
        Box::pin(history.deliver(&startup, &settings.sources)).await?;
    }
    Ok(code)
}

/// Returns the instructions for starting a site that was restored with `--no-start`.
fn manual_start_instructions(
    args: &RestoreArgs,
    settings: &ProcessSettings,
) -> anyhow::Result<String> {
    let home = args.site.home()?;
    let path_in_home = |name: &str| quoted(&home.join(name).to_string_lossy());
    let settings_file = settings::ensure_restored_file(&args.site, &settings.sources)?;
    Ok(format!(
        "Restored, and started nothing. Check that {} has the chain's tokens and TLS, and start the registry with it on {}. Move each \
         of {}/nodeK/data to its machine, and keep no copy: two nodes with one key would double-sign (docs/disasters.md).",
        quoted(&settings_file.to_string_lossy()),
        path_in_home("registry"),
        path_in_home("nodes")
    ))
}
