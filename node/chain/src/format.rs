//! Decides when a node starts to write the *compact formats*: compressed blocks, and an index of
//! shortened transaction hashes. Release 0.5 cannot read them.
//!
//! The decision follows from the chain, not from the node's configuration. So a node that joins or
//! is restored can be rolled back to release 0.5 for as long as the other nodes can.

use std::sync::Arc;

use axolotl_ledger::params_schedule;
use axolotl_storage::data_dir::note_compact;

use super::{SharedChainState, StorageError};

/// Switches the block log and the state store to the compact formats, if the chain at the tip
/// allows that.
pub(super) fn enable_compact_formats_if_allowed(
    shared: &SharedChainState,
) -> Result<(), StorageError> {
    // Check both the block log and the state store on every call: state sync replaces the store,
    // and the new one may not use the compact format yet.
    let store = shared.layered_state.store();
    let is_already_compact = shared.block_log.compresses() && store.has_short_index();
    if is_already_compact || !allows_compact_formats(shared) {
        return Ok(());
    }

    // Mark the data directory before writing any compact data, so that release 0.5 refuses to open
    // it. That release would otherwise mistake the compact formats for corruption, and replace the
    // state store.
    shared
        .options
        .disk_access_mode
        .change(|| note_compact(&shared.dir))?;
    shared.block_log.begin_compressing();
    store.begin_short_index();
    Ok(())
}

/// Returns whether release 0.5 can no longer follow the chain, so that no node can go back to it.
fn allows_compact_formats(shared: &SharedChainState) -> bool {
    let genesis = shared.spec.genesis.axolotl();
    if genesis.uses_compact_storage || genesis.authority_signs_short_form {
        return true;
    }
    !shared.lacks_state() && has_record_enabled_short_signatures(shared)
}

/// Returns whether a parameter record up to the tip has enabled short signatures, which release 0.5
/// does not know. If the state cannot be read, returns `false`, and the next call tries again.
fn has_record_enabled_short_signatures(shared: &SharedChainState) -> bool {
    let tip = Arc::clone(&shared.tip().head);
    let record_hash = tip.validators.record_hash();

    // Chain parameters change only with a new epoch record. If short signatures were already found
    // disabled under the current record, skip reading the state again.
    let mut forbidding_record = shared.no_compact_storage_record_hash.lock();
    if *forbidding_record == Some(record_hash) {
        return false;
    }

    let is_enabled = params_schedule(&shared.spec, &shared.state_at(tip.header.number))
        .map(|schedule| schedule.newest().authority_signs_short_form);
    *forbidding_record = matches!(is_enabled, Ok(false)).then_some(record_hash);
    is_enabled.unwrap_or(false)
}
