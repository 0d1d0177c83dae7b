//! When a node begins to write the compact formats, which release 0.5 cannot read.
//!
//! The chain decides, not the node: one that joins, or is restored, stays readable for as long as the others do.

use std::sync::Arc;

use axolotl_ledger::params_schedule;
use axolotl_storage::data_dir::note_compact;

use super::{Inner, StorageError, lock};

impl Inner {
    /// Switches the block log and the state store to the compact formats, once the chain at the tip allows it.
    pub(super) fn follow_format(&self) -> Result<(), StorageError> {
        let store = self.layers.store();
        // State sync brings a new store.
        if (self.blocks.compresses() && store.has_short_index()) || !self.allows_compact() {
            return Ok(());
        }
        // First, since 0.5 would take the new formats for damage, and replace the state store.
        self.options.access.change(|| note_compact(&self.dir))?;
        self.blocks.begin_compressing();
        store.begin_short_index();
        Ok(())
    }

    /// Returns whether no node of 0.5 can follow the chain. An unreadable state counts as no; the next block asks again.
    fn allows_compact(&self) -> bool {
        let by_record = || {
            let head = Arc::clone(&self.tip().head);
            let record = Some(head.validators.record_hash());
            let mut refused = lock(&self.compact_refused_at);
            if *refused == record {
                return false;
            }
            let schedule = params_schedule(&self.spec, &self.state_at(head.header.number));
            let allows = schedule.map(|all| all.newest().short_signatures);
            *refused = record.filter(|_| matches!(allows, Ok(false)));
            allows.unwrap_or(false)
        };
        let genesis = self.spec.genesis.axolotl();
        genesis.compact_storage || genesis.short_signatures || (!self.lacks_state() && by_record())
    }
}
