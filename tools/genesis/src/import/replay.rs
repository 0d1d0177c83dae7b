//! Executes the old blocks from the old genesis under the old rules, to learn which accounts and slots exist.
//!
//! A default node of Besu, GoQuorum or geth serves its blocks and the values at its head, but cannot list its keys. Nothing
//! but keys leaves this module, and the head's state root proves that they are complete. So the executor need not be a
//! consensus client: it believes the senders that the node names, and lends a sender the ether that it lacks. Each block's
//! gas used is compared only to find a deviation early.
//!
//! ```text
//! node ──blocks, fetched by a thread──▶ executor ◀──▶ state on disk ──▶ keys
//!                                          └── each transaction also under the new rules ──▶ comparison
//! ```

pub(super) mod block;
mod comparison;
mod evm;
mod executor;
mod rules;
mod state;
#[cfg(test)]
mod tests;

use std::{
    fs, mem,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::mpsc::{SyncSender, sync_channel},
    thread,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256};
use anyhow::{Context, bail, ensure};
use axolotl_files::FileError;
use indicatif::ProgressBar;

pub(super) use self::comparison::Comparison;
use self::{
    block::FullBlock,
    executor::{Executor, Position},
    rules::Rules,
    state::Store,
};
use super::{
    Input,
    accounts::{Accounts, Entry},
    begin,
    fields::Fields,
    heights::{OldHead, REORG_DEPTH},
    in_file,
    old_node::{HeadFault, OldNode, is_unsupported},
    own, reader,
    translate::Client,
};

/// Most work that a crash loses.
const COMMIT_INTERVAL: Duration = Duration::from_secs(10);
/// Size from which fetched blocks are handed to the executor. At most three such chunks are in memory.
const CHUNK_BYTES: usize = 2 << 20;

/// Why the blocks cannot be executed here.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayFault {
    #[error("the old blocks cannot be executed without their genesis file")]
    NoGenesis,
    #[error("the import does not execute the blocks of {}", .0.name())]
    Client(Client),
    #[error("the node does not serve its blocks with their transactions")]
    Blocks,
    #[error(
        "old block {block} used {stated} gas, but {found} when the import executed it. {DIVERGED}"
    )]
    GasUsed { block: u64, stated: u64, found: u64 },
    #[error(
        "the import cannot execute transaction {transaction} of old block {block}: {why}. {DIVERGED}"
    )]
    Invalid {
        block: u64,
        transaction: B256,
        why: String,
    },
}

const DIVERGED: &str = "Pass the genesis that the old nodes use, with all its accounts and forks. If the chain has rules or \
                        precompiles of its own, import from an archive node with traces (docs/migration.md)";

impl ReplayFault {
    /// Returns whether a block was executed, with another result than on the old chain.
    pub(super) fn is_divergence(&self) -> bool {
        matches!(self, Self::GasUsed { .. } | Self::Invalid { .. })
    }
}

/// What the replay reads of a genesis.
pub(super) struct Genesis {
    rules: Rules,
    accounts: Accounts,
    /// Identifies the accounts, in any order and spelling.
    digest: B256,
}

impl Genesis {
    /// Reads the file that `open` returns, twice.
    pub(super) fn read(
        open: impl Fn() -> anyhow::Result<Option<Input<'static>>>,
        scratch: &Path,
        progress: &ProgressBar,
    ) -> anyhow::Result<Self> {
        let read = || {
            let (mut file, mut accounts) = (
                open()?.ok_or(ReplayFault::NoGenesis)?,
                Accounts::new(scratch),
            );
            let document = reader::genesis(file.text(progress), &mut accounts, false);
            anyhow::Ok((
                document.map_err(|error| in_file(error, Some(&file.name)))?,
                accounts,
            ))
        };
        let (document, accounts) = read()?;
        ensure!(
            !own::is_own(&document),
            ReplayFault::Client(Client::Axolotl)
        );
        let rules = Rules::of(&Fields::of(document)?)?;
        let mut digest = B256::ZERO;
        accounts.for_each(|entry: Entry| {
            digest ^= entry.hash();
            Ok(())
        })?;
        Ok(Self {
            rules,
            accounts: read()?.1,
            digest,
        })
    }
}

/// What a replay found beside the keys.
pub(super) struct Findings {
    pub(super) comparison: Option<Comparison>,
    pub(super) first_transaction: Option<B256>,
}

/// A replay whose state is in a file, so that a later run continues it.
pub(super) struct Replay<'a> {
    node: &'a OldNode,
    store: Store,
    executor: Executor,
    progress: &'a ProgressBar,
    committed_at: Instant,
    /// The file, until it has a block and so is worth keeping.
    disposable: Option<PathBuf>,
}

impl<'a> Replay<'a> {
    /// Continues the replay at `path` if it can lead to the node's block `head`, or else starts one.
    pub(super) fn open(
        node: &'a OldNode,
        genesis: Genesis,
        path: &Path,
        head: u64,
        progress: &'a ProgressBar,
    ) -> anyhow::Result<Self> {
        // The state is only a means to keys, so a damaged file is replaced.
        let kept = Store::open::<Position>(path).ok().flatten();
        let kept = kept.filter(|(_, position)| position.genesis == genesis.digest);
        let (store, position, disposable) = match kept {
            Some((store, position)) if leads_to(node, &position, head, path)? => {
                (store, position, None)
            }
            outdated => {
                drop(outdated);
                let mut store = Store::create(path)?;
                let mut state = store.state()?;
                genesis.accounts.for_each(|entry| Ok(state.add(entry)?))?;
                drop(state);
                (store, Position::new(genesis.digest), Some(path.to_owned()))
            }
        };
        Ok(Self {
            node,
            store,
            executor: Executor::new(genesis.rules, node.chain_id, position),
            progress,
            committed_at: Instant::now(),
            disposable,
        })
    }

    /// Returns the height of the next block to execute.
    pub(super) fn next_height(&self) -> u64 {
        self.executor.position().height + 1
    }

    /// Executes the blocks up to `head`. Those that may yet be replaced stay uncommitted, or their replacement would void the file.
    pub(super) fn advance(&mut self, head: OldHead) -> anyhow::Result<()> {
        let settled = match self.executor.rules().has_finality() {
            true => head.number,
            false => head.number.saturating_sub(REORG_DEPTH),
        };
        let (node, heights) = (self.node, self.next_height()..=head.number);
        begin(
            self.progress,
            "executing blocks",
            (head.number + 1).saturating_sub(self.next_height()),
        );
        thread::scope(|scope| {
            let (sender, chunks) = sync_channel(1);
            let fetcher = scope.spawn(move || fetch(node, heights, &sender));
            for block in chunks.into_iter().flatten() {
                let number = block.number();
                self.executor
                    .execute(&mut self.store.state()?, &block)
                    .with_context(|| format!("cannot replay block {number}"))?;
                if number == settled
                    || (number < settled && self.committed_at.elapsed() >= COMMIT_INTERVAL)
                {
                    self.commit()?;
                }
                self.progress.inc(1);
            }
            let fetched = fetcher.join().expect("the fetcher does not panic");
            if fetched.is_err() && (1..settled).contains(&self.executor.position().height) {
                self.commit()?;
            }
            fetched
        })
    }

    fn commit(&mut self) -> anyhow::Result<()> {
        self.store.commit(self.executor.position())?;
        (self.committed_at, self.disposable) = (Instant::now(), None);
        Ok(())
    }

    /// Visits the keys of the state, and each account that a block paid outside of its transactions.
    pub(super) fn finish(
        mut self,
        visit: impl FnMut(Address, Option<B256>) -> Result<(), FileError>,
    ) -> anyhow::Result<Findings> {
        begin(self.progress, "sorting", 0);
        self.store.state()?.for_each_key(visit)?;
        let position = self.executor.position();
        Ok(Findings {
            comparison: Some(position.comparison.clone())
                .filter(|comparison| !comparison.is_empty()),
            first_transaction: position.first_transaction,
        })
    }
}

impl Drop for Replay<'_> {
    fn drop(&mut self) {
        if let Some(path) = &self.disposable {
            // A file that stays is replaced by the next run.
            let _ = fs::remove_file(path);
        }
    }
}

/// Returns whether the keys at `head` follow from a kept replay. Blocks without transactions remove no key.
fn leads_to(node: &OldNode, kept: &Position, head: u64, path: &Path) -> anyhow::Result<bool> {
    let (height, newest) = (kept.height, node.height()?);
    if newest < height {
        bail!(
            "the node has only {newest} of the {height} blocks that were replayed before; let it sync, or remove {} to start over",
            path.display()
        );
    }
    Ok(kept.last_busy_height <= head && node.has(height, kept.hash().unwrap_or_default())?)
}

/// Sends the blocks at these heights in chunks, until the receiver is gone.
fn fetch(
    node: &OldNode,
    heights: RangeInclusive<u64>,
    chunks: &SyncSender<Vec<FullBlock>>,
) -> anyhow::Result<()> {
    let (mut chunk, mut bytes) = (Vec::new(), 0);
    let mut outcome = Ok(());
    for block in node.blocks_as(heights, true, FullBlock::number) {
        match block.and_then(|block| block.with_uncles(node)) {
            Ok(block) => {
                bytes += block.bytes();
                chunk.push(block);
            }
            Err(error) => {
                outcome = Err(error);
                break;
            }
        }
        if bytes >= CHUNK_BYTES {
            bytes = 0;
            if chunks.send(mem::take(&mut chunk)).is_err() {
                return Ok(());
            }
        }
    }
    // The executor has its own error if it is gone.
    let _ = chunks.send(chunk);
    outcome.map_err(|error| match is_unsupported(&error) {
        true => error.context(ReplayFault::Blocks),
        false if error.is::<HeadFault>() => error.context("the import needs all blocks"),
        false => error,
    })
}
