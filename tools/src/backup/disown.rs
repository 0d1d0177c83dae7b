//! `axolotl backup disown`: gives up a later timeline in the archive, such as that of a drill.

use std::{
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::ensure;
use axolotl_client::{options::OutputArgs, output};
use axolotl_common::{
    Epoch,
    registry_api::{DisownTimelineRequest, Notice},
};
use axolotl_settings::SettingSources;
use clap::Args;
use reqwest::Method;
use serde_json::json;

use super::{ChainArgs, ChainSearchPurpose, source::fetch_chain_spec};
use crate::{approvals::read_approvals, operate::ask};

/// How long to wait for the archiver, beyond the time for which it watches the timeline.
const ARCHIVER_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of `axolotl backup disown`.
#[derive(Args, Clone, Debug)]
pub(super) struct DisownArgs {
    /// The timeline, as `axolotl status` names it.
    #[arg(long, value_name = "N")]
    timeline: u64,
    /// Accept that restores no longer choose its blocks.
    #[arg(long)]
    accept_data_loss: bool,
    /// File from `axolotl authority accept-loss --disown N` or `axolotl owner accept-loss --disown N`, if the chain has offline keys or owners.
    #[arg(id = "approvals", long = "approvals", value_name = "FILE")]
    loss_approvals_file: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    pub(super) chain: ChainArgs,
}

/// Passes the decision to the registry, and waits until the archiver has stored or refused it.
pub(super) async fn run(args: &DisownArgs, sources: &SettingSources) -> anyhow::Result<ExitCode> {
    let approvals = read_approvals(args.loss_approvals_file.as_deref())?;
    let registry = args
        .chain
        .operator(&args.chain.find(sources, ChainSearchPurpose::Backup)?)?;
    let timeline = Epoch(args.timeline);

    if !args.accept_data_loss {
        ask(
            &format!(
                "If clients used timeline {timeline}, this chain lacks their transactions. Give it up?"
            ),
            "--accept-data-loss",
        )?;
    }

    registry
        .command(
            Method::POST,
            "/backup/disown",
            Some(json!(DisownTimelineRequest {
                timeline,
                approvals
            })),
        )
        .await?;

    // The registry's warning about the timeline disappears once the archiver has marked it.
    let is_about_timeline = |warning: &Notice| {
        warning
            .data
            .as_ref()
            .is_some_and(|data| data["timeline"] == args.timeline)
    };
    let spec = fetch_chain_spec(&registry).await?;
    let timeout = ARCHIVER_TIMEOUT.saturating_add(spec.genesis.max_empty_block_interval());
    let started = Instant::now();
    loop {
        let status = registry.status().await?;
        if !status.warnings.iter().any(is_about_timeline) {
            break;
        }

        let growing_timeline = status
            .backup_archive
            .and_then(|archive| archive.timeline_too_active_to_disown);
        ensure!(
            growing_timeline != Some(timeline),
            "timeline {timeline} still grows, so its site runs, and clients may use it; nothing was disowned. If that site is a \
             rehearsal, stop it and repeat this command. Otherwise stop this site"
        );
        ensure!(
            started.elapsed() < timeout,
            "the archiver has not marked timeline {timeline}; `axolotl status` shows why it fails. Repeat this command once it works"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    if args.output.json {
        output::print_json(&json!({ "disowned": timeline }))?;
    } else {
        output::print(&format!(
            "Timeline {timeline} is disowned. Its blocks stay in the archive.\n"
        ))?;
    }
    Ok(ExitCode::SUCCESS)
}
