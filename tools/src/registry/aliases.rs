//! The older spellings of the commands in [`crate::operate`]. They print the registry's decision, and never ask.

use std::time::Duration;

use anyhow::{Context, ensure};
use axolotl_client::options::OutputArgs;
use axolotl_settings::Sources;
use clap::{Args, Subcommand};
use tokio::time::{Instant, sleep};

use super::flags::OperatorArgs;
use crate::operate::{
    decide, messages,
    nodes::NodesCommand,
    params::{self, ParamsCommand},
    scale::ScaleArgs,
    upgrade::{self, UpgradeCommand},
};

/// Time for a block to carry a record that waits for nothing else. The chain may make blocks only once a minute.
const CARRIED_TIMEOUT: Duration = Duration::from_secs(90);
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
    operator: OperatorArgs,
}

/// Runs a command; returns what it prints.
pub(super) async fn run(alias: Alias, sources: &Sources) -> anyhow::Result<String> {
    let post =
        async |operator: OperatorArgs, path| decide(&operator.connect(sources)?, path, None).await;
    let decision = match alias {
        Alias::Scale(args) => args.send(&args.operator.connect(sources)?).await,
        Alias::Nodes(command) => {
            return Ok(messages(
                &command
                    .send(&command.parts().0.operator.connect(sources)?)
                    .await?,
            ));
        }
        Alias::Params(command) => return run_params(command, sources).await,
        Alias::Upgrade(UpgradeCommand::Status(args)) => {
            return upgrade::show(
                &args.operator.connect(sources)?.status().await?,
                args.output.json,
            );
        }
        Alias::Upgrade(UpgradeCommand::Start(args)) => {
            args.send(&args.operator.connect(sources)?).await
        }
        Alias::Upgrade(UpgradeCommand::Pause(operator)) => post(operator, "/upgrade/pause").await,
        Alias::Upgrade(UpgradeCommand::Resume(operator)) => post(operator, "/upgrade/resume").await,
        Alias::Upgrade(UpgradeCommand::Abort(operator)) => post(operator, "/upgrade/abort").await,
    };
    Ok(messages(&[decision?]))
}

/// A change returns once a block has carried its record, or that waits for people or the change delay.
async fn run_params(
    command: ParamsCommand<JsonArgs, JsonArgs>,
    sources: &Sources,
) -> anyhow::Result<String> {
    let (args, request) = match command {
        ParamsCommand::Show(args) => {
            return params::show(
                &args.operator.connect(sources)?.status().await?,
                args.output.json,
            );
        }
        ParamsCommand::Set {
            values,
            height,
            args,
        } => (args, Some(params::request(&values, height)?)),
        ParamsCommand::Cancel(args) => (args, None),
    };
    let registry = args.operator.connect(sources)?;
    let (signed, epoch) = params::send(&registry, request.as_ref()).await?;
    let unknown = || {
        format!(
            "{}; `axolotl params` says whether it took effect",
            signed.message
        )
    };
    let deadline = Instant::now() + CARRIED_TIMEOUT;
    let status = loop {
        let status = registry.status().await.with_context(unknown)?;
        let params = params::of(&status).with_context(unknown)?;
        if params.last_change_epoch >= Some(epoch)
            || params.pending_record.as_ref().is_some_and(|pending| {
                pending.needs_approval || pending.delay_without_approval_s > 0
            })
        {
            break status;
        }
        ensure!(
            Instant::now() < deadline,
            "no block has carried the record within {} s: {}",
            CARRIED_TIMEOUT.as_secs(),
            unknown()
        );
        sleep(POLL_INTERVAL).await;
    };
    if args.output.json {
        return params::show(&status, true);
    }
    let (params, mut text) = (params::of(&status)?, messages(&[signed]));
    if params.pending_record.is_none() && params.scheduled_params.is_none() {
        text.push_str("done: a block has carried the record\n");
    }
    Ok(text + &params::outlook(params, status.height)?)
}
