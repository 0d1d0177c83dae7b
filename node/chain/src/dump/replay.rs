//! Finds every address and slot that the state ever held, by executing the chain again from its genesis.
//!
//! The state follows from the blocks alone: recoveries and restarts change only who signs them.

use std::path::Path;

use axolotl_common::Height;
use axolotl_ledger::{Block, ExecutionError, Overlay, execution::reexecute_block};
use axolotl_storage::{
    genesis_file::load_with_preimages,
    preimages::Preimages,
    state_store::{Pending, StateHistory, StateStore},
};

use super::{DumpError, DumpProgress};
use crate::{Inner, Replay, StorageError, open::STATE_FILE};

/// Changes that are written to the scratch store at once, bytes. Tests write every few blocks.
const BATCH_BYTES: usize = if cfg!(test) { 2 << 10 } else { 16 << 20 };

/// Returns the preimages of the genesis and of the blocks up to `head`.
pub(super) fn preimages(
    chain: &Inner,
    head: u64,
    genesis: &Path,
    scratch: &Path,
    report: &mut dyn FnMut(DumpProgress),
) -> Result<Preimages, DumpError> {
    let cache_bytes = chain.options.store_cache_bytes;
    let store = StateStore::open(
        &scratch.join(STATE_FILE),
        cache_bytes,
        StateHistory::Blocks(0),
    )?;
    let (root, mut preimages) =
        load_with_preimages(genesis, scratch, &store).map_err(StorageError::fatal)?;
    if root != chain.spec.genesis_block.header.state_root {
        let path = genesis.to_owned();
        return Err(DumpError::OtherGenesis { path });
    }
    let mut base = store.base()?.1;
    let mut pending = Pending::default();
    let origin = chain.spec.origin();
    let total = origin.blocks_up_to(Height(head));
    for done in 1..=total {
        let height = Height(origin.height().0 + done);
        let state = Overlay::new(&base, &pending.diff);
        let executed = reexecute_block(&chain.spec, &block(chain, height)?, &state);
        let executed = executed.map_err(|error| match error {
            ExecutionError::State(error) => DumpError::State(error),
            why => DumpError::Replay {
                height,
                why: Box::new(why),
            },
        })?;
        for (address, slot) in executed.created {
            preimages.add(&address, slot)?;
        }
        pending.add(executed.diff);
        if pending.bytes >= BATCH_BYTES {
            // While a view is held, the file cannot reuse the pages that it shows.
            drop(base);
            store.add_copied(&[pending.diff], &[])?;
            base = store.base()?.1;
            pending = Pending::default();
        }
        report(DumpProgress::Replaying(Replay { done, total }));
    }
    Ok(preimages)
}

fn block(chain: &Inner, height: Height) -> Result<Block, DumpError> {
    match chain.stored(height) {
        Ok(Some(stored)) => Ok(stored.block),
        Ok(None) | Err(StorageError::Damaged { .. }) => Err(DumpError::MissingBlock(height)),
        Err(error) => Err(error.into()),
    }
}
