//! `axolotl recover`: the last resort after a lost quorum, or after lost history.

use std::{path::PathBuf, process::ExitCode};

use anyhow::bail;
use axolotl_common::{
    BlockRanges,
    registry_api::{HistoryLoss, OWNERS_MISSING, RecoverRequest, StatusResponse},
};
use axolotl_settings::SettingSources;
use clap::Args;
use serde::Deserialize;
use serde_json::json;

use super::{ChainOperation, ChangeProgress, VerbArgs, post_command};
use crate::approvals::read_approvals;

/// Arguments of `axolotl recover`.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// Continue from the surviving validators, although finalised blocks may be lost.
    #[arg(long, required_unless_present = "accept_lost_history")]
    accept_data_loss: bool,
    /// Stop alerting about the old blocks that `history_missing` names. Nothing is deleted, and they still return if a copy turns up.
    #[arg(long, conflicts_with_all = ["accept_data_loss", "approvals"])]
    accept_lost_history: bool,
    /// File from `axolotl authority accept-loss` or `axolotl owner accept-loss`, if the chain has offline keys or owners.
    #[arg(id = "approvals", long = "approvals", value_name = "FILE")]
    loss_approvals_file: Option<PathBuf>,
    #[command(flatten)]
    operation_options: VerbArgs,
}

/// Accepts data loss, and waits until the chain has a quorum again.
///
/// # Errors
/// When no recovery waits for this decision, the operator does not confirm, or the registry
/// refuses.
pub async fn run(args: RecoverArgs, sources: &SettingSources) -> anyhow::Result<ExitCode> {
    let approvals = read_approvals(args.loss_approvals_file.as_deref())?;
    let operation = ChainOperation::new(&args.operation_options, sources)?;
    let status = operation.registry.status().await?;
    if args.accept_lost_history {
        return accept_lost_history(&operation, &status).await;
    }
    let Some(recovery) = status.recovery else {
        bail!("the registry reports no lost quorum, so nothing was changed; see `axolotl status`");
    };

    // Fail early if the owners' approvals are missing, because the question below would wrongly
    // promise that the chain continues.
    if let Some(advice) = &recovery.advice
        && advice.code == OWNERS_MISSING
        && approvals.is_empty()
    {
        bail!("{}", advice.message);
    }

    // The registry refuses the request if this epoch ends while the operator reads the question.
    let epoch = recovery.epoch_without_quorum;
    operation.confirm(&format!("Epoch {epoch}: {}\nThe chain will continue from {} of its {} validators; the highest block reported is {}. Finalised blocks \
         that the survivors lack are lost with their transactions, and the chain records this permanently. To avoid that, get {} validators \
         running with their disks.", recovery.summary.message, recovery.survivor_count, recovery.validator_count, status.height, recovery.quorum))?;

    let request = RecoverRequest {
        epoch_in_force: epoch,
        accept_data_loss: args.accept_data_loss,
        take_over_from_other_registry: false,
        data_loss_approvals: approvals,
    };
    let decision = post_command(&operation.registry, "/recover", Some(json!(request))).await?;

    let progress = |status: &StatusResponse| match &status.recovery {
        Some(recovery) => ChangeProgress::pending(recovery.summary.message.clone()),
        None if status.is_consensus_possible => ChangeProgress::done(format!(
            "the chain has a quorum in epoch {}, at block {}",
            status.epoch, status.height
        )),
        None => ChangeProgress::pending("waiting for a quorum".to_owned()),
    };
    operation.finish(&[decision], progress).await
}

/// Accepts the loss of the blocks that the status names, and no others.
async fn accept_lost_history(
    operation: &ChainOperation<'_>,
    status: &StatusResponse,
) -> anyhow::Result<ExitCode> {
    let warning = status
        .warnings
        .iter()
        .find(|warning| warning.code == "history_missing");
    let Some(blocks) = warning.and_then(|warning| warning.field("blocks")) else {
        bail!("the registry reports no lost history, so nothing was changed; see `axolotl status`");
    };
    let blocks = BlockRanges::deserialize(blocks)?;

    let archived = warning.and_then(|warning| warning.field("archived"));
    let archived = archived.map(BlockRanges::deserialize).transpose()?;
    let alternative = archived.map_or_else(String::new, |archived| {
        format!(" The archive still lists {archived}: repair its archiver instead, if you can.")
    });

    operation.confirm(&format!(
        "No running node holds {blocks}. Their transactions, receipts and logs stay unavailable, and no check or alert will report that any more.{alternative}"
    ))?;

    let request = HistoryLoss {
        lost_blocks: blocks,
    };
    let decision = post_command(&operation.registry, "/history/loss", Some(json!(request))).await?;
    let done = |_: &StatusResponse| {
        ChangeProgress::done("the missing blocks are no longer reported".to_owned())
    };
    operation.finish(&[decision], done).await
}
