//! The blocks of a snapshot, by height.
//!
//! A snapshot is a stream that runs from its newest block down. Nodes backfill their missing blocks
//! in the same order.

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

/// The size limit of the blocks that stay in memory after they were read. A node fetches each chunk
/// of blocks from the bottom up, against the stream's order, so the window holds several chunks.
const MAX_WINDOW_BYTES: usize = 48 << 20;

/// Reads a snapshot from its start, and passes batches of its blocks to a callback until the
/// callback returns `false`.
pub(crate) type Stream =
    Arc<dyn Fn(&mut dyn FnMut(Vec<UnverifiedBlock>) -> bool) -> anyhow::Result<()> + Send + Sync>;

/// Returns the stream of a snapshot file.
pub(crate) fn file_stream(path: PathBuf, spec: Arc<ChainSpec>) -> Stream {
    Arc::new(move |take| Ok(read_snapshot_blocks(&spec, &mut File::open(&path)?, take)?))
}

/// Reads a snapshot's blocks by height, through a window that slides down the stream.
pub(crate) struct SnapshotBlockReader {
    stream: Stream,
    available_blocks: BlockRanges,
    /// Receives the batches of the current pass over the stream.
    batch_receiver: Option<Receiver<Vec<UnverifiedBlock>>>,
    /// The blocks that were read last.
    block_window: BTreeMap<Height, UnverifiedBlock>,
    window_bytes: usize,
}

impl SnapshotBlockReader {
    /// Returns the blocks of a stream, which is opened when the first block is requested.
    pub(crate) fn new(stream: Stream, holds: BlockRanges) -> Self {
        Self {
            stream,
            available_blocks: holds,
            batch_receiver: None,
            block_window: BTreeMap::new(),
            window_bytes: 0,
        }
    }

    /// Starts a new pass over the stream, from its newest block.
    fn restart(&mut self) {
        let (sender, batches) = sync_channel(1);
        let stream = Arc::clone(&self.stream);
        let runtime = Handle::current();

        // The thread ends when the receiver is dropped.
        thread::spawn(move || {
            let _entered = runtime.enter();
            if let Err(error) = stream(&mut |batch| sender.send(batch).is_ok()) {
                output::note(&format!(
                    "warning: cannot read old blocks: {}",
                    error_chain(error.as_ref())
                ));
            }
        });

        self.batch_receiver = Some(batches);
        self.block_window = BTreeMap::new();
        self.window_bytes = 0;
    }

    /// Reads from the stream until the window reaches down to `height`, or the stream ends.
    fn read_down_to(&mut self, height: Height) {
        while self
            .block_window
            .first_key_value()
            .is_none_or(|(lowest, _)| *lowest > height)
            && let Some(batch) = self
                .batch_receiver
                .as_ref()
                .and_then(|batches| batches.recv().ok())
        {
            for block in batch {
                self.window_bytes += size_of_block(&block);
                self.block_window.insert(block.proof.height(), block);
            }

            // Evict the highest blocks, but never the requested block or any below it.
            while self.window_bytes > MAX_WINDOW_BYTES
                && let Some(highest) = self
                    .block_window
                    .last_entry()
                    .filter(|entry| *entry.key() > height)
            {
                self.window_bytes -= size_of_block(&highest.remove());
            }
        }
    }
}

impl StoredHistory for SnapshotBlockReader {
    fn holds(&self) -> BlockRanges {
        self.available_blocks.clone()
    }

    fn read(&mut self, height: Height) -> Option<UnverifiedBlock> {
        self.available_blocks.range_containing(height)?;

        // The stream runs only downwards, so a block above the window needs a new pass.
        let is_above_window = self
            .block_window
            .last_key_value()
            .is_none_or(|(highest, _)| *highest < height);
        if is_above_window {
            self.restart();
        }
        self.read_down_to(height);

        // Try once more: the stream's connection may have timed out while no block was requested.
        if !self.block_window.contains_key(&height) {
            self.restart();
            self.read_down_to(height);
        }

        // A stream that cannot reach this block cannot reach any lower one, so stop offering them.
        let found = self.block_window.get(&height).cloned();
        if found.is_none() {
            self.available_blocks = self
                .available_blocks
                .without(&BlockRanges::of(Height(0), height));
        }
        found
    }
}
