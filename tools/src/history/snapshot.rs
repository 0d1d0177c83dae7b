//! The blocks of a snapshot, by height. A snapshot is a stream from its newest block down, which is also the order of backfill.

use std::{
    collections::BTreeMap,
    fs::File,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{Receiver, sync_channel},
    },
    thread,
};

use axolotl_chain::{UnverifiedBlock, read_snapshot_blocks, stored::StoredHistory};
use axolotl_client::output;
use axolotl_common::{BlockRanges, Height, error_chain};
use axolotl_ledger::ChainSpec;
use tokio::runtime::Handle;

use super::size_of_block;

/// Bytes of the blocks that stay in memory after they were read: several of the chunks that a node fetches from the bottom up.
const WINDOW_BYTES: usize = 48 << 20;

/// Reads a snapshot from its start, and hands its blocks to a function until that returns `false`.
pub(crate) type Stream =
    Arc<dyn Fn(&mut dyn FnMut(Vec<UnverifiedBlock>) -> bool) -> anyhow::Result<()> + Send + Sync>;

/// Returns the stream of a snapshot file.
pub(crate) fn file_stream(path: PathBuf, spec: Arc<ChainSpec>) -> Stream {
    Arc::new(move |take| Ok(read_snapshot_blocks(&spec, &mut File::open(&path)?, take)?))
}

/// See the [module](self).
pub(crate) struct SnapshotBlocks {
    stream: Stream,
    holds: BlockRanges,
    /// The runs of the stream under way.
    runs: Option<Receiver<Vec<UnverifiedBlock>>>,
    window: BTreeMap<Height, UnverifiedBlock>,
    bytes: usize,
}

impl SnapshotBlocks {
    /// Returns the blocks of a stream, which is opened when the first one is asked for.
    pub(crate) fn new(stream: Stream, holds: BlockRanges) -> Self {
        Self {
            stream,
            holds,
            runs: None,
            window: BTreeMap::new(),
            bytes: 0,
        }
    }

    fn restart(&mut self) {
        let (sender, runs) = sync_channel(1);
        let (stream, runtime) = (Arc::clone(&self.stream), Handle::current());
        // The thread ends when nobody takes its blocks any more.
        thread::spawn(move || {
            let _entered = runtime.enter();
            if let Err(error) = stream(&mut |run| sender.send(run).is_ok()) {
                output::note(&format!(
                    "warning: cannot read old blocks: {}",
                    error_chain(error.as_ref())
                ));
            }
        });
        (self.runs, self.window, self.bytes) = (Some(runs), BTreeMap::new(), 0);
    }

    /// Reads on until the window has a block, or the stream ends.
    fn reach(&mut self, height: Height) {
        while self
            .window
            .first_key_value()
            .is_none_or(|(lowest, _)| *lowest > height)
            && let Some(run) = self.runs.as_ref().and_then(|runs| runs.recv().ok())
        {
            for block in run {
                self.bytes += size_of_block(&block);
                self.window.insert(block.proof.height(), block);
            }
            while self.bytes > WINDOW_BYTES
                && let Some(highest) = self
                    .window
                    .last_entry()
                    .filter(|entry| *entry.key() > height)
            {
                self.bytes -= size_of_block(&highest.remove());
            }
        }
    }
}

impl StoredHistory for SnapshotBlocks {
    fn holds(&self) -> BlockRanges {
        self.holds.clone()
    }

    fn read(&mut self, height: Height) -> Option<UnverifiedBlock> {
        self.holds.range_containing(height)?;
        if self
            .window
            .last_key_value()
            .is_none_or(|(highest, _)| *highest < height)
        {
            self.restart();
        }
        self.reach(height);
        // A connection may have timed out while nobody asked.
        if !self.window.contains_key(&height) {
            self.restart();
            self.reach(height);
        }
        let found = self.window.get(&height).cloned();
        if found.is_none() {
            self.holds = self.holds.without(&BlockRanges::of(Height(0), height));
        }
        found
    }
}
