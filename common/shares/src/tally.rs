//! Counts what clients hold, and divides a sender's share among the clients that it names.

use std::collections::{BTreeMap, btree_map::Entry};

use crate::ClientPath;

/// For each path, what its client holds together with all clients behind it.
///
/// A path has an entry only while it holds something. So the owner's bound on what is held also
/// bounds the memory, however many addresses a sender invents.
#[derive(Debug, Default)]
pub struct ClientUsageTally {
    usage_by_path: BTreeMap<ClientPath, usize>,
    connection_address_count: usize,
}

impl ClientUsageTally {
    /// Returns what a client holds, together with all clients behind it.
    pub fn held_through(&self, path: ClientPath) -> usize {
        self.usage_by_path.get(&path).copied().unwrap_or(0)
    }

    /// Returns how many directly connected addresses hold something.
    pub fn connection_addresses(&self) -> usize {
        self.connection_address_count
    }

    /// Counts `count` more for a client, and for each hop before it.
    pub fn add(&mut self, client: ClientPath, count: usize) {
        if count == 0 {
            return;
        }

        if self.held_through(client.prefix(1)) == 0 {
            self.connection_address_count += 1;
        }
        for path in client.prefixes() {
            *self.usage_by_path.entry(path).or_default() += count;
        }
    }

    /// Takes back `count` of what was added for a client.
    pub fn remove(&mut self, client: ClientPath, count: usize) {
        for path in client.prefixes() {
            let Entry::Occupied(mut held) = self.usage_by_path.entry(path) else {
                return;
            };

            *held.get_mut() = held.get().saturating_sub(count);
            if *held.get() == 0 {
                held.remove();
                let is_connection_address = path.hops().len() <= 1;
                self.connection_address_count -= usize::from(is_connection_address);
            }
        }
    }

    /// Returns how much more a client may take of the `share` of `sender`, which is that client or
    /// a hop before it.
    ///
    /// The sender holds no more than its share, whatever addresses it names. Each client that it
    /// names gets half of what the others have left, so a flood leaves the other half for the next
    /// one. The same holds at each further hop.
    pub fn room_for(&self, client: ClientPath, sender: ClientPath, share: usize) -> usize {
        let mut room = share.saturating_sub(self.held_through(sender));

        for hop_count in sender.hops().len() + 1..=client.hops().len() {
            let held = self.held_through(client.prefix(hop_count));
            let own_share = (room + held).div_ceil(2);
            room = own_share.saturating_sub(held);
        }
        room
    }
}

#[cfg(test)]
mod tests;
