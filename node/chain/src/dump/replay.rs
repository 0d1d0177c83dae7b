//! Finds every address and slot that the state ever held, by executing the chain again from its
//! genesis.
//!
//! The state depends on the blocks alone. Recoveries and restarts change only who signs the blocks,
//! so the replay can ignore them.

use std::path::Path;

use axolotl_common::Height;
use axolotl_ledger::{Block, ExecutionError, StateOverlay, execution::reexecute_block};
use axolotl_storage::{
    genesis_file::load_with_preimages,
    preimages::PreimageCollector,
    state_store::{PendingChanges, StateHistoryRetention, StateStore},
};

use super::{DumpError, DumpProgress};
use crate::{ReplayProgress, SharedChainState, StorageError, open::STATE_FILE};

/// Bytes of state changes that are collected before they are written to the scratch store. The
/// value for tests makes them write every few blocks.
const BATCH_BYTES: usize = if cfg!(test) { 2 << 10 } else { 16 << 20 };

/// Returns the addresses and slots that the genesis and the blocks up to `head_height` created.
pub(super) fn collect_preimages(
    chain: &SharedChainState,
    head_height: u64,
    genesis_path: &Path,
    scratch_dir: &Path,
    report: &mut dyn FnMut(DumpProgress),
) -> Result<PreimageCollector, DumpError> {
    let store = StateStore::open(
        &scratch_dir.join(STATE_FILE),
        chain.options.store_cache_bytes,
        StateHistoryRetention::Blocks(0),
    )?;
    let (genesis_root, mut preimages) =
        load_with_preimages(genesis_path, scratch_dir, &store).map_err(StorageError::fatal)?;
    if genesis_root != chain.spec.genesis_block.header.state_root {
        let path = genesis_path.to_owned();
        return Err(DumpError::OtherGenesis { path });
    }

    let mut store_view = store.checkpoint_view()?.1;
    let mut pending = PendingChanges::default();
    let origin = chain.spec.origin();
    let total_blocks = origin.blocks_up_to(Height(head_height));
    for replayed_blocks in 1..=total_blocks {
        let height = Height(origin.height().0 + replayed_blocks);
        let state = StateOverlay::new(&store_view, &pending.diff);
        let executed = match reexecute_block(&chain.spec, &read_block(chain, height)?, &state) {
            Ok(executed) => executed,
            Err(ExecutionError::State(error)) => return Err(DumpError::State(error)),
            Err(error) => {
                let why = Box::new(error);
                return Err(DumpError::Replay { height, why });
            }
        };

        for (address, slot) in executed.created_keys {
            preimages.add(&address, slot)?;
        }
        pending.add(executed.diff);

        if pending.memory_bytes >= BATCH_BYTES {
            // Close the read view before writing: the store cannot reuse disk pages that an open
            // view refers to, so its file would grow.
            drop(store_view);
            store.add_copied(&[pending.diff], &[])?;
            store_view = store.checkpoint_view()?.1;
            pending = PendingChanges::default();
        }
        report(DumpProgress::Replaying(ReplayProgress {
            replayed_blocks,
            total_blocks,
        }));
    }
    Ok(preimages)
}

fn read_block(chain: &SharedChainState, height: Height) -> Result<Block, DumpError> {
    match chain.read_block(height) {
        Ok(Some(stored)) => Ok(stored.block),
        Ok(None) | Err(StorageError::Damaged { .. }) => Err(DumpError::MissingBlock(height)),
        Err(error) => Err(error.into()),
    }
}
