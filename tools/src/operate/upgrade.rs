//! `axolotl upgrade`.

use std::{path::Path, process::ExitCode, time::Duration};

use anyhow::Context;
use axolotl_client::{options, output, registry::RegistryClient};
use axolotl_common::registry_api::{
    Notice, RuntimeInfo, StatusResponse, UpgradePhase, UpgradeRequest,
};
use axolotl_settings::SettingSources;
use clap::{Args, Subcommand};
use serde_json::json;

use super::{ChainOperation, ChangeProgress, VerbArgs, ViewArgs, post_command};
use crate::locate::LocatedChain;

/// Arguments of `axolotl upgrade`.
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct UpgradeArgs {
    #[command(subcommand)]
    command: Option<UpgradeCommand<VerbArgs, ViewArgs>>,
    #[command(flatten)]
    start: StartArgs<VerbArgs>,
}

/// Commands about upgrades.
#[derive(Clone, Debug, Subcommand)]
pub enum UpgradeCommand<A: Args, V: Args> {
    /// Start a rolling upgrade; each node keeps its data.
    Start(StartArgs<A>),
    /// Show the progress of the upgrade.
    Status(V),
    /// Pause the upgrade before the next node.
    Pause(A),
    /// Resume a paused upgrade.
    Resume(A),
    /// Roll back all upgraded nodes to the previous release.
    Abort(A),
}

/// The release that an upgrade rolls out.
#[derive(Args, Clone, Debug)]
pub struct StartArgs<A: Args> {
    /// Path of a binary on the registry's machine, or name of an image.
    #[arg(id = "release", value_name = "RELEASE", required = true)]
    binary_path_or_image: Option<String>,
    /// Allow the chain to pause while a validator restarts; required with three validators or fewer.
    #[arg(id = "allow_stop", long = "allow-stop")]
    allow_chain_pause: bool,
    /// Time within which an upgraded node must vote; increase it if the release migrates a lot of data.
    #[arg(long = "node-timeout", default_value = "60s", value_parser = options::parse_duration, value_name = "TIME")]
    #[arg(id = "node_timeout")]
    upgraded_node_vote_timeout: Duration,
    #[command(flatten)]
    pub(crate) operation_options: A,
}

impl<A: Args> StartArgs<A> {
    pub(crate) async fn send(&self, registry: &RegistryClient) -> anyhow::Result<Notice> {
        let request = UpgradeRequest {
            target_program_or_image: self
                .binary_path_or_image
                .clone()
                .context("name a release")?,
            max_unavailable: 1,
            allow_chain_halt: self.allow_chain_pause,
            node_must_vote_within_s: self.upgraded_node_vote_timeout.as_secs(),
        };
        post_command(registry, "/upgrade", Some(json!(request))).await
    }
}

/// Describes the last upgrade.
pub(crate) fn show(status: &StatusResponse, is_json: bool) -> anyhow::Result<String> {
    Ok(match &status.latest_upgrade {
        upgrade if is_json => serde_json::to_string_pretty(upgrade)? + "\n",
        Some(upgrade) => format!("{upgrade}\n"),
        None => "no upgrade so far\n".to_owned(),
    })
}

/// Starts, shows or changes an upgrade.
///
/// # Errors
/// When the registry refuses, or the upgrade is rolled back, halts or does not end in time.
pub async fn run(args: UpgradeArgs, sources: &SettingSources) -> anyhow::Result<ExitCode> {
    let (flags, path, goal) = match args.command.unwrap_or(UpgradeCommand::Start(args.start)) {
        UpgradeCommand::Start(args) => return start(&args, sources).await,
        UpgradeCommand::Status(view) => {
            output::print(&show(&view.status(sources).await?, view.output.json)?)?;
            return Ok(ExitCode::SUCCESS);
        }
        UpgradeCommand::Pause(flags) => (flags, "/upgrade/pause", UpgradePhase::Paused),
        UpgradeCommand::Resume(flags) => (flags, "/upgrade/resume", UpgradePhase::Completed),
        UpgradeCommand::Abort(flags) => (flags, "/upgrade/abort", UpgradePhase::RolledBack),
    };

    let operation = ChainOperation::new(&flags, sources)?;
    let decision = post_command(&operation.registry, path, None).await?;
    operation
        .finish(&[decision], |status| progress(status, goal))
        .await
}

async fn start(args: &StartArgs<VerbArgs>, sources: &SettingSources) -> anyhow::Result<ExitCode> {
    let operation = ChainOperation::new(&args.operation_options, sources)?;
    let mut args = args.clone();

    let status = operation.registry.status().await?;
    let runs_processes = status
        .nodes
        .values()
        .any(|node| matches!(node.runtime, Some(RuntimeInfo::Process { .. })));
    if let (LocatedChain::Local(_), Some(release)) =
        (&operation.chain, &mut args.binary_path_or_image)
        && runs_processes
    {
        // The release is the path of a binary. Make it absolute, because the registry has another
        // working directory.
        *release = std::path::absolute(Path::new(&sources.expand(release).0))?
            .to_string_lossy()
            .into_owned();
    }

    let decision = args.send(&operation.registry).await?;
    operation
        .finish(&[decision], |status| {
            progress(status, UpgradePhase::Completed)
        })
        .await
}

fn progress(status: &StatusResponse, goal: UpgradePhase) -> ChangeProgress {
    let Some(upgrade) = &status.latest_upgrade else {
        return ChangeProgress::failed("the registry knows no upgrade".to_owned());
    };
    match upgrade.phase {
        phase if phase == goal => ChangeProgress::done(upgrade.to_string()),
        UpgradePhase::Upgrading | UpgradePhase::Paused | UpgradePhase::RollingBack => {
            ChangeProgress::pending(upgrade.to_string())
        }
        UpgradePhase::Completed | UpgradePhase::RolledBack | UpgradePhase::Halted => {
            ChangeProgress::failed(upgrade.to_string())
        }
    }
}
