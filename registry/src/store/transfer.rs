//! Moves a store between sled and etcd. At no moment are both enabled.
//!
//! | step | source | target |
//! |---|---|---|
//! | 1. copy | enabled | unfinished, with the id of the move |
//! | 2. disable | moved, with the id | |
//! | 3. enable | | enabled |
//!
//! An interrupted move can be repeated. After step 2 only the target with the move's id can be
//! enabled, so a disabled source never yields a second store. The target keeps the newest registry
//! start, so nodes accept it without a takeover.

use axolotl_common::crypto::random_bytes;

use super::{FORMAT, MOVED, Store, StoreError, UNFINISHED, backend::StoreWriteBatch, migration};

/// Key in `meta` of the id of the last move.
const MOVE_ID: &str = "move_id";

/// Moves `source` to `target`, or completes such a move.
pub fn transfer(source: &mut Store, target: &mut Store) -> Result<(), StoreError> {
    if source.format()? == Some(migration::FIRST_FORMAT) {
        migration::migrate(source)?;
    }

    if !source.is_moved()? {
        source.check_usable()?;
        // A store may move back to a location that it once left.
        let is_earlier_home = target.is_moved()? && target.store_id()? == source.store_id()?;
        if !target.is_vacant()? && !is_earlier_home {
            let location = target.backend.location();
            return Err(StoreError::Occupied { location });
        }

        // Steps 1 and 2: copy the content, and then disable the source.
        let id = hex::encode(random_bytes::<16>());
        let with_format_and_id = |mut batch: StoreWriteBatch, format: u32| {
            batch.put_meta("format", &format);
            batch.put_meta(MOVE_ID, &id);
            batch
        };
        target.replace(with_format_and_id(source.content()?, UNFINISHED))?;
        source.commit(with_format_and_id(StoreWriteBatch::default(), MOVED))?;
    }

    // Step 3: enable the target. If the source was moved elsewhere, fail with its error instead.
    let move_id = |store: &Store| store.get_meta::<String>(MOVE_ID);
    if move_id(target)? != move_id(source)? {
        return source.check_usable();
    }
    if target.format()? == Some(UNFINISHED) {
        target.put_meta("format", &FORMAT)?;
    }
    target.check_usable()
}
