//! `axolotl genesis verify`: checks a migration before clients are switched to the new chain, or
//! the old node is deleted.
//!
//! A copy of the old history is verified whole, and so proven. The old node is compared with the
//! new chain by samples, which are drawn again in each run. The comparison shows what clients will
//! get through the new gateway.

mod comparison;
mod sample;

use std::{
    fmt,
    path::{Path, PathBuf},
    process::ExitCode,
};

use alloy_primitives::{B256, U64};
use anyhow::{Context, ensure};
use axolotl_client::{
    options::{OutputArgs, RpcArgs},
    output::{self, UsageError},
    table,
};
use axolotl_old_chain::ChainCopy;
use axolotl_service::user_file;
use axolotl_settings::without::{Waiver, Without};
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish};
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::{
    comparison::{ChainComparison, ComparedCounts, RpcAnswerDifference},
    sample::RandomSample,
};
use crate::{
    FindChain,
    import::{
        begin_progress_step,
        old_node::{ConnectionArgs, OldNode},
        template_state::for_each_key,
    },
};

/// The most samples of each kind. They are in memory, and each costs a few calls.
const MAX_SAMPLES: u64 = 100_000;

/// The most differences that the text output lists.
const MAX_LISTED_DIFFERENCES: usize = 20;

/// Arguments of `axolotl genesis verify`.
#[derive(Args, Clone, Debug)]
pub struct VerifyArgs {
    /// Verify this copy of the old blocks and receipts whole, up to the new chain's genesis.
    #[arg(
        long = "history",
        value_name = "DIR",
        required_unless_present = "from_rpc"
    )]
    #[arg(id = "history")]
    history_copy_to_verify: Option<PathBuf>,
    /// Compare samples of accounts, slots, blocks, receipts and logs with this node of the old chain.
    #[arg(id = "from_rpc", long = "from-rpc", value_name = "URL")]
    old_node_rpc_url: Option<String>,
    /// File with the JSON-RPC token of the old node, if it requires one.
    #[arg(
        long = "from-rpc-token-file",
        value_name = "FILE",
        requires = "from_rpc"
    )]
    #[arg(id = "from_rpc_token_file")]
    old_node_token_file: Option<PathBuf>,
    /// The imported template, from which accounts and slots are drawn too. It stands in for the new chain's first
    /// state once that has expired. Without it, only the accounts of the sampled transactions and their first slots are compared.
    #[arg(
        id = "genesis",
        long = "genesis",
        value_name = "TEMPLATE",
        requires = "from_rpc"
    )]
    imported_template_file: Option<PathBuf>,
    /// Samples of each kind.
    #[arg(long = "samples", default_value = "100", value_name = "COUNT", value_parser = user_file::value::number)]
    #[arg(id = "samples")]
    samples_per_kind: u64,
    #[command(flatten)]
    without: Without,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    new_chain: RpcArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The block that the new chain continues.
#[derive(Clone, Copy, Debug, Serialize)]
struct LastOldBlock {
    number: u64,
    hash: B256,
}

/// A copy that was verified.
#[derive(Debug, Serialize)]
struct VerifiedHistoryCopy {
    first_block: u64,
    last_block: u64,
    transactions: u64,
}

#[derive(Debug, Serialize)]
struct VerificationReport {
    old_head: LastOldBlock,
    history: Option<VerifiedHistoryCopy>,
    compared: Option<ComparedCounts>,
    differences: Vec<RpcAnswerDifference>,
    /// What could not be compared.
    warnings: Vec<String>,
}

/// Prints the report, and fails if there is a difference.
pub(super) fn run(args: &VerifyArgs, find_chain: FindChain<'_>) -> anyhow::Result<ExitCode> {
    let progress = output::long_bar(0).with_finish(ProgressFinish::AndClear);
    let report = verify(args, find_chain, &progress);
    progress.finish_and_clear();
    let report = report?;

    if args.output.json {
        output::print_json(&report)?;
    } else {
        output::print(&report.to_string())?;
        crate::warn_of(&report.warnings);
    }
    Ok(if report.differences.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn verify(
    args: &VerifyArgs,
    find_chain: FindChain<'_>,
    progress: &ProgressBar,
) -> anyhow::Result<VerificationReport> {
    ensure!(
        (1..=MAX_SAMPLES).contains(&args.samples_per_kind),
        UsageError(format!("--samples: expected 1 to {MAX_SAMPLES}"))
    );
    let samples = args.samples_per_kind as usize;

    let (endpoint, trust) = find_chain(&args.new_chain)?;
    let new = args
        .connection
        .connect_to_new_chain(endpoint, trust, progress)?;

    let old_token = args.old_node_token_file.as_deref();
    let connect_old = |url: &String| {
        args.connection
            .connect("--from-rpc", url, old_token, progress)
    };
    let old = args
        .old_node_rpc_url
        .as_ref()
        .map(connect_old)
        .transpose()?;

    let mut report = VerificationReport {
        old_head: last_old_block(&new)?,
        history: None,
        compared: None,
        differences: Vec::new(),
        warnings: Vec::new(),
    };
    let mut busy_heights = RandomSample::new(samples);
    if let Some(directory) = &args.history_copy_to_verify {
        let is_waived = args.without.has(Waiver::OldHistory);
        let verified = verify_copy(
            directory,
            report.old_head,
            is_waived,
            &mut busy_heights,
            progress,
        );
        report.history =
            Some(verified.context("the copy is not a complete history of this chain")?);
    }

    if let Some(old) = &old {
        let mut comparison = ChainComparison::new(old, &new, report.old_head, samples, progress)?;
        if let Some(template) = &args.imported_template_file {
            for_each_key(template, progress, |address, slot| {
                comparison.offer_key(address, slot);
            })?;
        }
        comparison.compare_history(
            args.history_copy_to_verify
                .is_some()
                .then_some(busy_heights),
        )?;
        comparison.compare_state(args.imported_template_file.as_deref())?;

        report.compared = Some(comparison.compared_counts);
        report.differences = comparison.differences;
        report.warnings = comparison.warnings;
    }
    Ok(report)
}

/// Returns the parent of the new chain's genesis block, which is the last block of the old chain.
fn last_old_block(new: &OldNode) -> anyhow::Result<LastOldBlock> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Genesis {
        parent_hash: B256,
    }

    let origin = new
        .own_origin()
        .context("--rpc must be a node or gateway of the new chain")?;
    let number = origin.checked_sub(1).context(
        "the chain at --rpc begins at block 0, so it continues no other; name the new chain, imported with its heights",
    )?;
    let genesis: Genesis = new.get("eth_getBlockByNumber", &json!([U64::from(origin), false]))?;
    Ok(LastOldBlock {
        number,
        hash: genesis.parent_hash,
    })
}

/// Verifies a copy, and offers the heights of its blocks with transactions to `busy_heights`.
fn verify_copy(
    directory: &Path,
    last: LastOldBlock,
    is_earlier_chain_waived: bool,
    busy_heights: &mut RandomSample<u64>,
    progress: &ProgressBar,
) -> anyhow::Result<VerifiedHistoryCopy> {
    let copy = ChainCopy::open(directory)?;
    let found = copy.hash_at(last.number).context(
        "cannot read the block that the chain continues; if the copy is a rehearsal's, import again with --history",
    )?;
    ensure!(
        found == last.hash,
        "its block {} is {found}, but the chain continues {}; it is the copy of another chain",
        last.number,
        last.hash
    );

    let heights = copy.heights().unwrap_or(0..=0);
    ensure!(
        *heights.start() == 0 || is_earlier_chain_waived,
        "it begins at block {}, and lacks the earlier chain that the old one continues; import again with a duplicate of that \
         chain's copy as --history, or give those blocks up with --without old-history",
        heights.start()
    );

    begin_progress_step(
        progress,
        "verifying the copy",
        heights.end() - heights.start() + 1,
    );
    let mut transactions = 0;
    copy.verify(|block| {
        if block.number <= last.number && !block.transaction_hashes.is_empty() {
            transactions += block.transaction_hashes.len() as u64;
            busy_heights.offer(&block.number.to_be_bytes(), block.number);
        }
        progress.inc(1);
    })?;

    Ok(VerifiedHistoryCopy {
        first_block: *heights.start(),
        last_block: last.number,
        transactions,
    })
}

impl fmt::Display for VerificationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LastOldBlock { number, hash } = self.old_head;
        let mut facts = vec![("Last old block", format!("{number} ({hash})"))];
        if let Some(copy) = &self.history {
            let text = format!(
                "blocks {} to {} and their {} transactions and receipts are proven",
                copy.first_block, copy.last_block, copy.transactions
            );
            facts.push(("Copy", text));
        }
        if let Some(compared) = &self.compared {
            facts.push(("Compared", compared.to_string()));
            facts.push(("Differences", self.differences.len().to_string()));
        }
        f.write_str(&table::key_value_lines(&facts))?;

        for difference in self.differences.iter().take(MAX_LISTED_DIFFERENCES) {
            write!(f, "\n{difference}")?;
        }
        if self.differences.len() > MAX_LISTED_DIFFERENCES {
            writeln!(f, "\n--json lists all differences.")?;
        }
        if !self.differences.is_empty() {
            writeln!(
                f,
                "\nThe chains differ. Keep the old node, and do not switch clients yet."
            )?;
        }
        Ok(())
    }
}
