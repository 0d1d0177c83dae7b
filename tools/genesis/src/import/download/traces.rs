//! Finds the addresses and slots that blocks wrote to. Only keys are taken from traces, because
//! clients disagree about the values in them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    ops::RangeInclusive,
    path::Path,
};

use alloy_primitives::{Address, B256, U64, U256};
use anyhow::{Context, bail, ensure};
use axolotl_files::FileError;
use indicatif::ProgressBar;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};

use super::{
    journal::DownloadJournal,
    keys::{Key, StateKeyCollector},
};
use crate::import::{
    begin_progress_step,
    heights::OldBlock,
    old_node::{OldNode, is_outage, is_unsupported},
    reader::quoted,
};

/// A batch is traced once its blocks and transactions add up to this number. This bounds the size
/// of the response, unless a single block has more transactions.
const BATCH_WEIGHT: usize = 256;
/// The time limit for tracing one transaction. geth's default is 5 s.
const TRACE_TIMEOUT: &str = "300s";
/// A JavaScript (ES5) tracer that lists the accounts and slots that a transaction may write. Its
/// result has the form of `prestateTracer`'s diff mode.
const SCRIPT: &str = r#"{
  post: {},
  creatorDepth: 0,
  account: function (address) {
    var name = toHex(address);
    return this.post[name] || (this.post[name] = { storage: {} });
  },
  step: function (log) {
    function operand(index) {
      return index < log.stack.length() ? log.stack.peek(index).toString(16) : "0";
    }
    if (this.creatorDepth) {
      // Either the init code runs, or it was empty and the address is on the stack.
      this.account(log.getDepth() > this.creatorDepth ? log.contract.getAddress() : toAddress(operand(0)));
    }
    var op = log.op.toString();
    this.creatorDepth = op === "CREATE" || op === "CREATE2" ? log.getDepth() : 0;
    if (op === "SSTORE") this.account(log.contract.getAddress()).storage[toHex(toWord(operand(0)))] = true;
    if (op === "CALL") this.account(toAddress(operand(1)));
    if (op === "SELFDESTRUCT") this.account(toAddress(operand(0)));
  },
  fault: function () {},
  result: function (transaction) {
    this.account(transaction.from);
    this.account(transaction.to);
    return { post: this.post };
  }
}"#;

const TRACERS: [Tracer; 3] = [Tracer::StateDiff, Tracer::Prestate, Tracer::Script];

/// No tracer works. The string has one line for each tracer's failure.
#[derive(Debug, thiserror::Error)]
#[error(
    "the node cannot trace its blocks:\n{0}\nTraces need an archive node with Besu's TRACE API or geth's debug API. For an Axolotl \
     chain, pass its genesis file (docs/migration.md)."
)]
pub(super) struct NoWorkingTracer(String);

#[derive(Clone, Copy)]
enum Tracer {
    /// Besu.
    StateDiff,
    /// geth. Without the diff mode, it omits created contracts.
    Prestate,
    /// GoQuorum and old releases of geth, which have no diff mode.
    Script,
}

/// The trace of one transaction, by any [`Tracer`].
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Trace {
    state_diff: Option<BTreeMap<Address, Written>>,
    result: Option<Diff>,
    error: Option<String>,
}

#[derive(Deserialize)]
struct Diff {
    post: BTreeMap<Address, Written>,
}

/// The slots that a transaction wrote in one account.
#[derive(Deserialize)]
struct Written {
    #[serde(default)]
    storage: BTreeMap<U256, IgnoredAny>,
}

impl Tracer {
    fn method(self) -> &'static str {
        match self {
            Self::StateDiff => "trace_replayBlockTransactions",
            Self::Prestate | Self::Script => "debug_traceBlockByNumber",
        }
    }

    fn options(self) -> Value {
        match self {
            Self::StateDiff => json!(["stateDiff"]),
            Self::Prestate => {
                json!({ "tracer": "prestateTracer", "tracerConfig": { "diffMode": true }, "timeout": TRACE_TIMEOUT })
            }
            Self::Script => json!({ "tracer": SCRIPT, "timeout": TRACE_TIMEOUT }),
        }
    }

    /// Returns the keys that the transactions of these blocks wrote.
    fn keys(self, node: &OldNode, blocks: &[OldBlock]) -> anyhow::Result<BTreeSet<Key>> {
        let blocks = blocks.iter().filter(|block| !block.transactions.is_empty());
        let params = blocks
            .clone()
            .map(|block| json!([U64::from(block.number()), self.options()]));
        let method = self.method();

        let mut keys = BTreeSet::new();
        for (traces, block) in node.batch::<Vec<Trace>>(method, params).zip(blocks) {
            let number = block.number();
            let traces = traces.with_context(|| format!("block {number}"))?;

            // Besu returns an empty list, and no error, if it lacks the parent state.
            let traced = traces.len();
            let all = block.transactions.len();
            ensure!(
                traced >= all,
                "block {number}: {method} traced {traced} of {all} transactions"
            );

            for trace in traces {
                if let Some(error) = trace.error {
                    bail!("block {number}: {method}: {}", quoted(&error));
                }
                let accounts = trace.state_diff.or(trace.result.map(|diff| diff.post));
                for (address, written) in accounts.unwrap_or_default() {
                    keys.extend(Key::all(
                        address,
                        written.storage.into_keys().map(B256::from),
                    ));
                }
            }
        }
        Ok(keys)
    }
}

/// Adds the keys of these blocks to `keys`. They are first saved in the journal at `path`, whose
/// cursor is the next height to trace.
pub(super) fn collect(
    node: &OldNode,
    heights: RangeInclusive<u64>,
    path: &Path,
    keys: &mut StateKeyCollector,
    progress: &ProgressBar,
) -> anyhow::Result<()> {
    let mut journal = DownloadJournal::<u64>::open(path)?;
    let first = *journal.cursor().unwrap_or(heights.start());
    let last = *heights.end();

    begin_progress_step(progress, "tracing blocks", (last + 1).saturating_sub(first));
    let mut tracers = TRACERS;
    let mut batch = Vec::new();
    let mut weight = 0;
    for block in node.blocks(first..=last) {
        let block = block.context("tracing needs all blocks")?;
        let number = block.number();
        weight += 1 + block.transactions.len();
        batch.push(block);
        if weight < BATCH_WEIGHT && number < last {
            continue;
        }

        let mut written_keys = trace(node, &mut tracers, &batch)?;
        if matches!(tracers[0], Tracer::Script) {
            let signers = clique_signers(node, &batch)?;
            written_keys.extend(signers.into_iter().flat_map(|signer| Key::all(signer, [])));
        }
        for block in batch.drain(..) {
            written_keys.extend(payees(node, block)?.into_iter().map(|address| Key {
                address,
                slot: None,
            }));
            progress.inc(1);
        }

        for key in written_keys {
            journal.write_all(&key.encode())?;
        }
        journal.commit(number + 1)?;
        weight = 0;
    }

    keys.add_journal(&mut journal, progress)
}

/// Tries the tracers in turn, and leaves the one that works in front.
fn trace(
    node: &OldNode,
    tracers: &mut [Tracer],
    blocks: &[OldBlock],
) -> anyhow::Result<BTreeSet<Key>> {
    let mut failures = Vec::new();
    for _ in 0..tracers.len() {
        match tracers[0].keys(node, blocks) {
            Ok(keys) => return Ok(keys),
            Err(error) if is_outage(&error) => return Err(error),
            Err(error) => failures.push(format!("  {error:#}")),
        }
        tracers.rotate_left(1);
    }

    failures.dedup();
    Err(NoWorkingTracer(failures.join("\n")).into())
}

/// Returns the keys that the transactions of one block wrote.
pub(super) fn of_block(node: &OldNode, block: OldBlock) -> anyhow::Result<BTreeSet<Key>> {
    trace(node, &mut { TRACERS }, &[block])
}

/// Makes the journal at `path` resume at `height` at the latest. The keys of replaced blocks stay
/// in the journal, where each costs only a read.
pub(super) fn rewind(path: &Path, height: u64) -> Result<(), FileError> {
    let mut journal = DownloadJournal::<u64>::open(path)?;
    match journal.cursor() {
        Some(next) if *next > height => journal.commit(height),
        _ => Ok(()),
    }
}

/// Returns the accounts that may have earned the fees of these blocks under Clique, where `miner`
/// is zero or a vote. The [`SCRIPT`] tracer does not see who is paid the fees.
fn clique_signers(node: &OldNode, blocks: &[OldBlock]) -> anyhow::Result<Vec<Address>> {
    // Ask for the signers of each block's parent, because a block may vote its own signer out.
    let params = blocks
        .iter()
        .filter(|block| !block.transactions.is_empty())
        .map(|block| json!([U64::from(block.number() - 1)]));

    let mut all = Vec::new();
    for signers in node.batch::<Vec<Address>>("clique_getSigners", params) {
        match signers {
            Err(error) if is_unsupported(&error) => break,
            signers => all.extend(signers?),
        }
    }
    Ok(all)
}

/// Returns the accounts that a block pays outside of its transactions.
fn payees(node: &OldNode, block: OldBlock) -> anyhow::Result<Vec<Address>> {
    let mut payees = Vec::from_iter(block.miner);
    for index in 0..block.uncles.len() {
        payees.extend(node.uncle(block.hash, index)?.miner);
    }
    payees.extend(
        block
            .withdrawals
            .into_iter()
            .flatten()
            .map(|withdrawal| withdrawal.address),
    );
    Ok(payees)
}
