//! The installed filters, bounded in number, size and idle time.
//!
//! When a limit is exceeded, the client whose filters take the most memory loses its least recently
//! polled filter. One client therefore cannot crowd out the others.

use std::{
    collections::HashMap,
    net::IpAddr,
    time::{Duration, Instant},
};

type Client = Option<IpAddr>;

struct FilterTableEntry<T> {
    client: Client,
    size_bytes: usize,
    filter: T,
    last_used_at: Instant,
}

/// Filters by id.
pub(super) struct FilterTable<T> {
    entries: HashMap<u128, FilterTableEntry<T>>,
    max_filters: usize,
    max_bytes: usize,
    idle_timeout: Duration,
}

impl<T: Clone> FilterTable<T> {
    /// Creates an empty table. A filter expires once it has not been used for `idle_timeout`.
    pub(super) fn new(max_filters: usize, max_bytes: usize, idle_timeout: Duration) -> Self {
        Self {
            entries: HashMap::new(),
            max_filters,
            max_bytes,
            idle_timeout,
        }
    }

    /// Installs a filter under the random number `id`, which its client must know to use it.
    pub(super) fn install(
        &mut self,
        now: Instant,
        id: u128,
        client: Client,
        filter: T,
        filter_bytes: usize,
    ) {
        self.expire(now);

        let entry = FilterTableEntry {
            client,
            size_bytes: size_of::<FilterTableEntry<T>>() + filter_bytes,
            filter,
            last_used_at: now,
        };
        self.entries.insert(id, entry);

        while self.exceeds_limits() {
            self.evict_one();
        }
    }

    fn exceeds_limits(&self) -> bool {
        self.entries.len() > self.max_filters
            || self.bytes_by_client().values().sum::<usize>() > self.max_bytes
    }

    /// Returns the bytes that the filters of each client take.
    fn bytes_by_client(&self) -> HashMap<Client, usize> {
        let mut bytes = HashMap::new();
        for entry in self.entries.values() {
            *bytes.entry(entry.client).or_default() += entry.size_bytes;
        }
        bytes
    }

    /// Evicts the least recently used filter of the client whose filters take the most memory.
    fn evict_one(&mut self) {
        let largest_client = self
            .bytes_by_client()
            .into_iter()
            .max_by_key(|(_, bytes)| *bytes);
        let Some((client, _)) = largest_client else {
            return;
        };

        let least_recently_used = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.client == client)
            .min_by_key(|(_, entry)| entry.last_used_at)
            .map(|(id, _)| *id);
        if let Some(id) = least_recently_used {
            self.entries.remove(&id);
        }
    }

    /// Returns the filter with this id, and marks it as used.
    pub(super) fn get(&mut self, now: Instant, id: u128) -> Option<T> {
        self.expire(now);

        let entry = self.entries.get_mut(&id)?;
        entry.last_used_at = now;
        Some(entry.filter.clone())
    }

    /// Removes a filter; returns whether it existed.
    pub(super) fn remove(&mut self, now: Instant, id: u128) -> bool {
        self.expire(now);
        self.entries.remove(&id).is_some()
    }

    fn expire(&mut self, now: Instant) {
        let idle_timeout = self.idle_timeout;
        self.entries
            .retain(|_, entry| now.saturating_duration_since(entry.last_used_at) < idle_timeout);
    }
}

#[cfg(test)]
mod tests;
