//! When a node begins to write the compact formats, which release 0.5 cannot read.
//!
//! The chain decides, not the node: one that joins, or is restored, stays readable for as long as the others do.

use std::sync::Arc;

use axolotl_ledger::params_schedule;
use axolotl_storage::data_dir::note_compact;

use super::{Inner, StorageError};

/// Switches the block log and the state store to the compact formats, once the chain at the tip allows it.
pub(super) fn follow_format(inner: &Inner) -> Result<(), StorageError> {
    let store = inner.layers.store();
    // State sync brings a new store.
    if (inner.blocks.compresses() && store.has_short_index()) || !allows_compact(inner) {
        return Ok(());
    }
    // First, since 0.5 would take the new formats for damage, and replace the state store.
    inner.options.access.change(|| note_compact(&inner.dir))?;
    inner.blocks.begin_compressing();
    store.begin_short_index();
    Ok(())
}

/// Returns whether no node of 0.5 can follow the chain. An unreadable state counts as no; the next block asks again.
fn allows_compact(inner: &Inner) -> bool {
    let by_record = || {
        let head = Arc::clone(&inner.tip().head);
        let record = Some(head.validators.record_hash());
        let mut refused = inner.compact_refused_at.lock();
        if *refused == record {
            return false;
        }
        let schedule = params_schedule(&inner.spec, &inner.state_at(head.header.number));
        let allows = schedule.map(|all| all.newest().short_signatures);
        *refused = record.filter(|_| matches!(allows, Ok(false)));
        allows.unwrap_or(false)
    };
    let genesis = inner.spec.genesis.axolotl();
    genesis.compact_storage || genesis.short_signatures || (!inner.lacks_state() && by_record())
}
