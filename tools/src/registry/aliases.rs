//! Hidden aliases under `axolotl registry` for the commands in [`crate::operate`]. An alias prints
//! the registry's decision, and never asks for confirmation.

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_client::options::OutputArgs;
use axolotl_settings::SettingSources;
use clap::{Args, Subcommand};
use tokio::time::{Instant, sleep};

use super::flags::OperatorArgs;
use crate::operate::{
    messages,
    nodes::NodesCommand,
    params::{self, ParamsCommand},
    post_command,
    scale::ScaleArgs,
    upgrade::{self, UpgradeCommand},
};

/// How long to wait for a block to include an epoch record that needs no approval or delay. The
/// chain may produce only one block a minute.
const RECORD_INCLUSION_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Commands that are now at the top level.
#[derive(Debug, Subcommand)]
pub enum Alias {
    /// As `axolotl scale --no-wait`.
    #[command(hide = true)]
    Scale(ScaleArgs<OperatorArgs>),
    /// As `axolotl nodes … --no-wait --yes`.
    #[command(subcommand, hide = true)]
    Nodes(NodesCommand<OperatorArgs>),
    /// As `axolotl upgrade … --no-wait`.
    #[command(subcommand, hide = true)]
    Upgrade(UpgradeCommand<OperatorArgs, JsonArgs>),
    /// As `axolotl params … --yes`, without waiting for approvals.
    #[command(subcommand, hide = true)]
    Params(ParamsCommand<JsonArgs, JsonArgs>),
}

/// A registry, and the form of the output.
#[derive(Args, Debug)]
pub struct JsonArgs {
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    registry_access: OperatorArgs,
}

/// Runs a command, and returns the text to print.
pub(super) async fn run(alias: Alias, sources: &SettingSources) -> anyhow::Result<String> {
    let post = async |operator: OperatorArgs, path| {
        post_command(&operator.connect(sources)?, path, None).await
    };

    let decision = match alias {
        Alias::Scale(args) => args.send(&args.operation_options.connect(sources)?).await,
        Alias::Nodes(command) => {
            let registry = command.parts().0.operation_options.connect(sources)?;
            let decisions = command.send(&registry).await?;
            return Ok(messages(&decisions));
        }
        Alias::Params(command) => return run_params(command, sources).await,
        Alias::Upgrade(UpgradeCommand::Status(args)) => {
            let status = args.registry_access.connect(sources)?.status().await?;
            return upgrade::show(&status, args.output.json);
        }
        Alias::Upgrade(UpgradeCommand::Start(args)) => {
            args.send(&args.operation_options.connect(sources)?).await
        }
        Alias::Upgrade(UpgradeCommand::Pause(operator)) => post(operator, "/upgrade/pause").await,
        Alias::Upgrade(UpgradeCommand::Resume(operator)) => post(operator, "/upgrade/resume").await,
        Alias::Upgrade(UpgradeCommand::Abort(operator)) => post(operator, "/upgrade/abort").await,
    };
    Ok(messages(&[decision?]))
}

/// Runs a `params` command. After a change, waits until a block includes the change's epoch record,
/// unless the record has to wait for approvals or for the change delay.
async fn run_params(
    command: ParamsCommand<JsonArgs, JsonArgs>,
    sources: &SettingSources,
) -> anyhow::Result<String> {
    let (args, request) = match command {
        ParamsCommand::Show(args) => {
            let status = args.registry_access.connect(sources)?.status().await?;
            return params::show(&status, args.output.json);
        }
        ParamsCommand::Set {
            values,
            height,
            args,
        } => (args, Some(params::request(&values, height)?)),
        ParamsCommand::Cancel(args) => (args, None),
    };

    let registry = args.registry_access.connect(sources)?;
    let (decision, epoch) = params::send(&registry, request.as_ref()).await?;
    let outcome_unknown = || {
        format!(
            "{}; `axolotl params` says whether it took effect",
            decision.message
        )
    };

    let deadline = Instant::now() + RECORD_INCLUSION_TIMEOUT;
    let status = loop {
        let status = registry.status().await.with_context(outcome_unknown)?;
        let params = params::params_of(&status).with_context(outcome_unknown)?;
        let is_included = params.last_change_epoch >= Some(epoch);
        let awaits_approval_or_delay = params
            .pending_record
            .as_ref()
            .is_some_and(|pending| pending.needs_approval || pending.delay_without_approval_s > 0);
        if is_included || awaits_approval_or_delay {
            break status;
        }

        ensure!(
            Instant::now() < deadline,
            "no block has carried the record within {} s: {}",
            RECORD_INCLUSION_TIMEOUT.as_secs(),
            outcome_unknown()
        );
        sleep(POLL_INTERVAL).await;
    };

    if args.output.json {
        return params::show(&status, true);
    }

    let params = params::params_of(&status)?;
    let mut text = messages(&[decision]);
    if params.pending_record.is_none() && params.scheduled_params.is_none() {
        text.push_str("done: a block has carried the record\n");
    }
    Ok(text + &params::describe_pending_changes(params, status.height)?)
}
