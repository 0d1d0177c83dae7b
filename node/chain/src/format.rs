//! Decides when a node starts to write what older releases cannot read. From release 0.6 on, that
//! includes the *compact formats*: compressed blocks, and an index of shortened transaction hashes.
//!
//! The decision follows from the chain, not from the node's configuration. So a node that joins or
//! is restored can be rolled back for as long as the other nodes can.

use std::sync::Arc;

use axolotl_common::{Hash, OldestRelease};
use axolotl_ledger::params_schedule;
use axolotl_storage::data_dir::note_oldest_release;

use super::{SharedChainState, StorageError};

/// The oldest release that the chain allows in one epoch. Parameters change only with the epoch, so
/// the state is not read again for each block.
#[derive(Clone, Copy, Debug)]
pub(super) struct OldestReleaseOfEpoch {
    epoch_record_hash: Hash,
    release: Option<OldestRelease>,
}

/// Switches the block log and the state store to the compact formats, if the chain at the tip
/// allows that.
pub(super) fn enable_compact_formats_if_allowed(
    shared: &SharedChainState,
) -> Result<(), StorageError> {
    if mark_oldest_release(shared)?.is_none() {
        return Ok(());
    }

    // Check both the block log and the state store on every call: state sync replaces the store,
    // and the new one may not use the compact format yet.
    let store = shared.layered_state.store();
    let is_already_compact = shared.block_log.compresses() && store.has_short_index();
    if !is_already_compact {
        shared.block_log.begin_compressing();
        store.begin_short_index();
    }
    Ok(())
}

/// Returns the oldest release that may run the chain at the tip, if the chain requires one.
///
/// First records that release in the data directory, so that older releases refuse to open it. They
/// would otherwise mistake what they cannot read for corruption, and replace the state store.
fn mark_oldest_release(shared: &SharedChainState) -> Result<Option<OldestRelease>, StorageError> {
    let tip = Arc::clone(&shared.tip().head);
    let record_hash = tip.next_block_validators.record_hash();

    let mut cache = shared.oldest_release_cache.lock();
    if let Some(cached) = *cache
        && cached.epoch_record_hash == record_hash
    {
        return Ok(cached.release);
    }

    let spec = &shared.spec;
    let has_compact_genesis = spec.genesis.axolotl().uses_compact_storage;
    let params_at_tip = if shared.lacks_state() {
        None
    } else {
        params_schedule(spec, &shared.state_at(tip.header.number)).ok()
    };
    let release = params_at_tip
        .map_or(spec.initial_params, |schedule| schedule.newest())
        .required_release()
        .max(has_compact_genesis.then_some(OldestRelease::V0_6));

    if let Some(release) = release {
        let access = &shared.options.disk_access_mode;
        access.if_writable(|| note_oldest_release(&shared.data_dir, release))?;
    }

    // If the state could not be read, the next call tries again.
    *cache = params_at_tip.map(|_| OldestReleaseOfEpoch {
        epoch_record_hash: record_hash,
        release,
    });
    Ok(release)
}
