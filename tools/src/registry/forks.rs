//! `axolotl registry forks`: shows, schedules or cancels the activation of an Ethereum fork.

use std::fmt::Write as _;

use anyhow::Context;
use axolotl_client::registry::RegistryClient;
use axolotl_common::{Fork, ForkActivation, Height};
use axolotl_service::user_file;
use axolotl_settings::SettingSources;
use clap::Args;
use reqwest::Method;
use serde_json::json;

use super::flags::OperatorArgs;
use crate::operate::proposals;

/// Arguments of `forks`.
#[derive(Debug, Args)]
pub struct ForksArgs {
    /// Fork of Ethereum to activate.
    #[arg(long, requires = "height")]
    pub fork: Option<Fork>,
    /// Activation height: the first block under the fork's rules.
    #[arg(long = "at", value_name = "HEIGHT", requires = "fork", value_parser = user_file::value::number)]
    #[arg(id = "height")]
    pub activation_height: Option<u64>,
    /// Cancel the activation, whether it is scheduled or still proposed.
    #[arg(long, conflicts_with = "fork")]
    pub cancel: bool,
    #[command(flatten)]
    pub registry_access: OperatorArgs,
}

/// Runs the command, and returns the text to print.
pub(super) async fn run(args: &ForksArgs, sources: &SettingSources) -> anyhow::Result<String> {
    let registry = args.registry_access.connect(sources)?;
    let (method, body) = match (args.fork, args.activation_height.map(Height)) {
        (Some(fork), Some(height)) => (Method::POST, Some(json!(ForkActivation { fork, height }))),
        _ if args.cancel => (Method::DELETE, None),
        _ => return describe_forks(&registry).await,
    };

    let decision = registry.command(method, "/forks", body).await?.json()?;
    Ok(proposals::report(&registry, &decision).await?.0)
}

/// Describes the fork in force, and the next activation if there is one.
async fn describe_forks(registry: &RegistryClient) -> anyhow::Result<String> {
    let status = registry.status().await?;
    let forks = status
        .forks
        .context("the registry does not know the forks yet; retry once the validators run")?;

    let mut text = format!("the chain follows {}\n", forks.fork_before_next_activation);
    if let Some(next) = forks.next_activation {
        writeln!(text, "next: {next}; the head is {}", status.height)?;
    }
    Ok(text)
}
