//! The installed filters, bounded in number, size and idle time.
//!
//! Beyond a bound, the client whose filters take most loses the one that it has not polled for longest, so that nobody
//! uses up what others need.

use std::{
    collections::HashMap,
    net::IpAddr,
    time::{Duration, Instant},
};

type Client = Option<IpAddr>;

struct Entry<T> {
    client: Client,
    bytes: usize,
    filter: T,
    used: Instant,
}

/// Filters by id.
pub(super) struct Table<T> {
    entries: HashMap<u128, Entry<T>>,
    max: usize,
    max_bytes: usize,
    idle: Duration,
}

impl<T: Clone> Table<T> {
    /// No filters, room for `max` of them and `max_bytes` in all, each kept until it was not used for `idle`.
    pub(super) fn new(max: usize, max_bytes: usize, idle: Duration) -> Self {
        Self {
            entries: HashMap::new(),
            max,
            max_bytes,
            idle,
        }
    }

    /// Installs a filter under the random number `id`, which its client must know to use it.
    pub(super) fn install(
        &mut self,
        now: Instant,
        id: u128,
        client: Client,
        filter: T,
        bytes: usize,
    ) {
        self.expire(now);
        let entry = Entry {
            client,
            bytes: size_of::<Entry<T>>() + bytes,
            filter,
            used: now,
        };
        self.entries.insert(id, entry);
        while self.entries.len() > self.max || self.bytes().values().sum::<usize>() > self.max_bytes
        {
            self.remove_one();
        }
    }

    /// Returns the bytes that the filters of each client take.
    fn bytes(&self) -> HashMap<Client, usize> {
        let mut bytes = HashMap::new();
        for entry in self.entries.values() {
            *bytes.entry(entry.client).or_default() += entry.bytes;
        }
        bytes
    }

    /// Removes the filter that was not used for longest, of the client whose filters take most.
    fn remove_one(&mut self) {
        let largest = self.bytes().into_iter().max_by_key(|(_, bytes)| *bytes);
        let Some((client, _)) = largest else { return };
        let of_client = self.entries.iter().filter(|(_, e)| e.client == client);
        let oldest = of_client.min_by_key(|(_, entry)| entry.used);
        if let Some(id) = oldest.map(|(id, _)| *id) {
            self.entries.remove(&id);
        }
    }

    /// The filter with this number.
    pub(super) fn get(&mut self, now: Instant, id: u128) -> Option<T> {
        self.expire(now);
        let entry = self.entries.get_mut(&id)?;
        entry.used = now;
        Some(entry.filter.clone())
    }

    /// Removes a filter; returns whether it existed.
    pub(super) fn remove(&mut self, now: Instant, id: u128) -> bool {
        self.expire(now);
        self.entries.remove(&id).is_some()
    }

    fn expire(&mut self, now: Instant) {
        let idle = self.idle;
        self.entries
            .retain(|_, entry| now.saturating_duration_since(entry.used) < idle);
    }
}

#[cfg(test)]
mod tests;
