//! `axolotl maintenance`.
//!
//! The command runs around reboots, when the registry may be starting or failing over. Its two
//! requests are idempotent, so unlike other commands it retries until the registry has decided.

use std::{path::Path, process::ExitCode, time::Duration};

use axolotl_client::{
    options, output,
    registry::{RegistryClient, RegistryRefusal},
};
use axolotl_common::{
    Zone,
    registry_api::{
        AWAITING_HEARTBEATS, BeginMaintenance, EndMaintenance, MAX_MAINTENANCE_S, MaintenancePhase,
        MaintenanceStatus, Notice,
    },
};
use axolotl_settings::SettingSources;
use clap::{Args, Subcommand};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    ChainOperation, ChangeProgress, ChangeStage, PROGRESS_INTERVAL, VerbArgs, print_result,
};
use crate::locate::{ChainSearchPurpose, LocatedChain};

/// Commands about the maintenance of a zone.
#[derive(Clone, Debug, Subcommand)]
pub enum MaintenanceCommand {
    /// Reserve a zone, and wait until it can be switched off without halting the chain.
    Begin {
        /// When the reservation expires, at most 7 days from now. Repeat the command to renew it.
        #[arg(long = "for", default_value = "1h", value_parser = seconds, value_name = "TIME")]
        duration_s: u64,
        #[command(flatten)]
        args: ZoneArgs,
    },
    /// Wait until the zone has caught up, release it, and rebalance the seats.
    End(ZoneArgs),
}

/// A zone of a chain.
#[derive(Args, Clone, Debug)]
pub struct ZoneArgs {
    /// The zone, as `axolotl status` shows it.
    zone: Zone,
    /// Show the registry's decision, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    operation_options: VerbArgs,
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    Some(options::parse_duration(text)?.as_secs())
        .filter(|seconds| (1..=MAX_MAINTENANCE_S).contains(seconds))
        .ok_or("expected a time from 1 second to 7 days")
}

/// Starts or ends a maintenance, and waits until the zone can be switched off, or is back.
///
/// # Errors
/// When the registry refuses, or the result is not in force in time.
pub async fn run(
    command: MaintenanceCommand,
    sources: &SettingSources,
) -> anyhow::Result<ExitCode> {
    let args = command.args();
    let started_at = Instant::now();
    let view = &args.operation_options.chain_and_output;
    let target = view.chain.find(sources, ChainSearchPurpose::Operate)?;

    let (registry, decision) = match command
        .submit(&target, args.operation_options.timeout)
        .await
    {
        Ok(decided) => decided,
        Err(error) => {
            if view.output.json {
                let refusal = error.downcast_ref::<RegistryRefusal>().and_then(|refusal| {
                    Some(Notice::new(refusal.reason.as_deref()?, &refusal.detail))
                });
                print_result(
                    ChangeStage::Failed,
                    &format!("{error:#}"),
                    refusal.as_slice(),
                )?;
            }
            return Err(error);
        }
    };
    if args.dry_run {
        output::note("Dry run: nothing is changed.");
    }

    // The time spent on submitting counts towards the timeout.
    let wait_args = VerbArgs {
        no_wait: args.operation_options.no_wait || args.dry_run,
        timeout: args
            .operation_options
            .timeout
            .saturating_sub(started_at.elapsed()),
        ..args.operation_options.clone()
    };
    let operation = ChainOperation {
        args: &wait_args,
        chain: target,
        registry,
    };
    let progress = match command {
        MaintenanceCommand::Begin { .. } => progress_of_begin,
        MaintenanceCommand::End(_) => progress_of_end,
    };
    operation
        .finish(&[decision], |status| {
            progress(&args.zone, status.zone_maintenance.as_ref())
        })
        .await
}

impl MaintenanceCommand {
    fn args(&self) -> &ZoneArgs {
        match self {
            Self::Begin { args, .. } | Self::End(args) => args,
        }
    }

    /// Sends the request until the registry has decided, or the time is up.
    async fn submit(
        &self,
        target: &LocatedChain,
        timeout: Duration,
    ) -> anyhow::Result<(RegistryClient, Notice)> {
        let zone = self.args().zone.clone();
        let dry_run = self.args().dry_run;
        let (path, body) = match *self {
            Self::Begin { duration_s, .. } => (
                "/maintenance/begin",
                json!(BeginMaintenance {
                    zone,
                    duration_s,
                    dry_run
                }),
            ),
            Self::End(_) => ("/maintenance/end", json!(EndMaintenance { zone, dry_run })),
        };

        let started_at = Instant::now();
        let mut last_printed_line = String::new();
        loop {
            let error = match self
                .args()
                .operation_options
                .chain_and_output
                .chain
                .operator(target)
            {
                Ok(registry) => {
                    let sent =
                        async { registry.read_body(registry.post(path, &body).await?).await }.await;
                    match sent {
                        Ok(answer) => return Ok((registry, answer.json()?)),
                        Err(error) if error.downcast_ref().is_some_and(is_final) => {
                            return Err(error);
                        }
                        Err(error) => error,
                    }
                }
                Err(error) if may_start(target) => error,
                Err(error) => return Err(error),
            };
            if started_at.elapsed() >= timeout {
                return Err(error);
            }

            let line: String = error.to_string().lines().take(1).collect();
            if line != last_printed_line {
                output::note(&format!("  waiting for the registry: {line}"));
                last_printed_line = line;
            }
            sleep(PROGRESS_INTERVAL).await;
        }
    }
}

/// Returns whether a retry is pointless. A server error may pass, and so does the registry's wait
/// for the nodes' heartbeats.
fn is_final(refusal: &RegistryRefusal) -> bool {
    !refusal.code.is_server_error() && refusal.reason.as_deref() != Some(AWAITING_HEARTBEATS)
}

/// Returns whether a local registry's control socket may still appear. The data directory must
/// exist, so that the command does not wait on a mistyped path.
fn may_start(target: &LocatedChain) -> bool {
    matches!(target, LocatedChain::Local(chain) if chain.data_dir().is_some_and(Path::is_dir))
}

fn progress_of_begin(zone: &Zone, maintenance: Option<&MaintenanceStatus>) -> ChangeProgress {
    let reservation_lost = |how| {
        ChangeProgress::failed(format!(
            "the maintenance of zone {zone} {how}; do not switch the zone off"
        ))
    };
    let Some(own) = maintenance.filter(|maintenance| maintenance.zone == *zone) else {
        return reservation_lost("was ended meanwhile");
    };

    match own.phase {
        MaintenancePhase::Preparing => waiting(own, "cannot be switched off yet"),
        MaintenancePhase::Ready => ChangeProgress::done(format!(
            "zone {zone} can be switched off until {}; afterwards run `axolotl maintenance end {zone}`",
            own.expires_at
        )),
        MaintenancePhase::Ending => reservation_lost("was ended meanwhile"),
        MaintenancePhase::Expired => reservation_lost("has expired"),
    }
}

fn progress_of_end(zone: &Zone, maintenance: Option<&MaintenanceStatus>) -> ChangeProgress {
    match maintenance {
        None => ChangeProgress::done("no zone is under maintenance".to_owned()),
        Some(other) if other.zone != *zone => ChangeProgress::done(format!(
            "zone {zone} is not under maintenance, but zone {} is",
            other.zone
        )),
        Some(own) => match own.phase {
            MaintenancePhase::Ending | MaintenancePhase::Expired => {
                waiting(own, "is still under maintenance")
            }
            MaintenancePhase::Preparing | MaintenancePhase::Ready => {
                ChangeProgress::failed(format!("zone {zone} was reserved again meanwhile"))
            }
        },
    }
}

fn waiting(maintenance: &MaintenanceStatus, state: &str) -> ChangeProgress {
    let zone = &maintenance.zone;
    ChangeProgress::pending(match &maintenance.waiting_reason {
        Some(why) => format!("zone {zone} {state}: {why}"),
        None => format!("zone {zone} {state}"),
    })
}

#[cfg(test)]
mod tests;
