//! Rolls an inspected chain back to its last readable block.
//!
//! A checkpoint above the block log waits for its blocks. If no copy of them survives, a restore must continue from an earlier
//! block, and needs the state there.

use std::sync::Arc;

use axolotl_common::Height;
use axolotl_storage::{Access, state_store::Pending};

use crate::{Chain, GenesisState, History, StorageError, open};

/// Returns the chain without the blocks that its log has lost up to the head. The state comes from the state history, or where
/// that is too short, from the genesis.
///
/// # Errors
/// When the disk fails.
///
/// # Panics
/// Unless access is read-only: a node never gives up a final block.
pub fn rewind_chain(chain: Chain, genesis: &GenesisState) -> Result<Chain, StorageError> {
    let inner = &chain.inner;
    assert_eq!(inner.options.access, Access::ReadOnly);
    let kept = (chain.oldest_state().0..chain.head().height().0)
        .rev()
        .map(Height);
    let readable = kept.filter(|height| inner.raw_block(*height).is_ok());
    let found = readable.take(1).find_map(|height| {
        let (_, diff) = inner
            .state_at(height.0)
            .diff_from_checkpoint(usize::MAX)
            .ok()?;
        Some((History::up_to(&chain, height).ok()?, diff))
    });
    let Some((history, diff)) = found else {
        return open::rebuilt(inner, genesis).map(|inner| Chain {
            inner: Arc::new(inner),
        });
    };
    let (tip, store, mut pending) = (
        history.0.tip().clone(),
        inner.layers.store(),
        Pending::default(),
    );
    pending.add(diff);
    store.commit(&pending, &tip.checkpoint(&inner.spec, 0))?;
    let (_, base) = store.base()?;
    inner.layers.replace(store, base);
    inner.head.send_replace(Arc::clone(&tip.head));
    inner.set_tip(tip);
    Ok(chain)
}
