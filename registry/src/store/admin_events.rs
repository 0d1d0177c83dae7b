//! Administrative events, which other events never displace.
//!
//! They are keys of `meta`, because release 0.4 ignores unknown keys but refuses unknown tables.

use std::time::{Duration, SystemTime};

use axolotl_common::registry_api::Event;

use super::{
    Store, StoreError,
    backend::{Batch, Durability, Entry, Table},
    decode,
};

/// Start of their keys.
pub(super) const PREFIX: &str = "admin_event/";
/// How long they are kept: a yearly audit, and time to do it.
const TTL: Duration = Duration::from_secs(400 * 24 * 3_600);
/// Most that are kept. About 1.5 MiB, which each failover loads and each backup holds.
const MAX_ADMIN_EVENTS: usize = 5_000;
/// Most that one new event removes, so that a clock that jumps ahead does not erase the history.
const MAX_REMOVED: usize = 2;

/// A registry on a restored store repeats numbers, so the time is part of the key.
fn key(id: u64, time: &str) -> String {
    format!("{PREFIX}{id:020}/{time}")
}

fn entries(store: &Store, from: u64) -> impl Iterator<Item = Result<Entry, StoreError>> {
    let entries = store.backend.range(Table::Meta, key(from, "").as_bytes());
    entries
        .take_while(|entry| !matches!(entry, Ok((key, _)) if !key.starts_with(PREFIX.as_bytes())))
}

fn read(entry: Result<Entry, StoreError>) -> Result<Event, StoreError> {
    decode(Table::Meta.name(), &entry?.1)
}

/// Returns the age of an event; `None` if it lies in the future.
pub(crate) fn age(event: &Event, now: SystemTime) -> Option<Duration> {
    now.duration_since(humantime::parse_rfc3339(&event.time).ok()?)
        .ok()
}

/// Adds an event durably, and drops the oldest ones that are expired or beyond the cap.
pub(crate) fn put(store: &mut Store, event: &Event, now: SystemTime) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    let count = entries(store, 0).try_fold(1_usize, |count, entry| entry.map(|_| count + 1))?;
    for (index, oldest) in entries(store, 0).take(MAX_REMOVED).map(read).enumerate() {
        let oldest = oldest?;
        if count - index > MAX_ADMIN_EVENTS || age(&oldest, now).is_some_and(|age| age > TTL) {
            batch.remove(Table::Meta, key(oldest.id, &oldest.time));
        }
    }
    batch.put_meta(&key(event.id, &event.time), event);
    store.backend.apply(batch, Durability::Now)
}

/// Returns the newest one.
pub(crate) fn newest(store: &Store) -> Result<Option<Event>, StoreError> {
    let last = entries(store, 0).try_fold(None, |_, entry| entry.map(Some))?;
    last.map(Ok).map(read).transpose()
}

/// Returns administrative and other events after `id`, oldest first, at most `limit`.
pub(crate) fn merged_after(store: &Store, id: u64, limit: usize) -> Result<Vec<Event>, StoreError> {
    let own = entries(store, id.saturating_add(1)).take(limit).map(read);
    let mut events = own.collect::<Result<Vec<_>, _>>()?;
    events.extend(store.events_after(id, limit)?);
    events.sort_by_key(|event| event.id);
    events.truncate(limit);
    Ok(events)
}

#[cfg(test)]
mod tests;
