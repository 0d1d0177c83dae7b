//! Extra places in the pool for clients that find the ordinary [room](crate::room) full. A place
//! holds one transaction.
//!
//! Where gas is free, accounts cost nothing and nobody can outbid anybody, so one client could fill
//! the whole room. A client's IP address gets a reserved place only while it holds less than a
//! fraction of the free ones. Some places therefore stay free, however many clients flood the node.
//!
//! A connection may come from a gateway, so each client that it names counts as a separate address.
//! If such a client names further addresses, as a follower does, they only divide its share.

use std::collections::BTreeMap;

use alloy_primitives::B256;
use axolotl_shares::{ClientPath, ClientUsageTally};

/// A client holds less than the free places divided by this number: by default up to 410 of 2,048.
const CLIENT_SHARE_DIVISOR: usize = 4;
/// All clients behind one address together hold less than this many times the free places. The
/// limit is needed because anybody can claim to forward for others.
const PROXY_FACTOR: usize = 3;
/// A client that holds this many places may no longer send nonces out of order. Otherwise a flood
/// could fill the reserve with transactions that wait for a missing nonce.
const MAX_UNORDERED_PLACES: usize = 32;
/// The hops that have a share of their own: a connection, and the client that it names.
const HOLDER_HOPS: usize = 2;

/// The transactions that have a reserved place, by client.
#[derive(Debug, Default)]
pub(crate) struct ClientReserve {
    hashes_by_client: BTreeMap<ClientPath, Vec<B256>>,
    usage_by_client: ClientUsageTally,
    reserved_tx_count: usize,
}

impl ClientReserve {
    /// Returns whether a client may take another place in a reserve of size `places`.
    pub(crate) fn has_place(&self, places: usize, client: ClientPath, is_behind_gap: bool) -> bool {
        let free = places.saturating_sub(self.reserved_tx_count);
        if self.usage_by_client.held_through(client.prefix(1)) >= PROXY_FACTOR * free {
            return false;
        }

        let client = below_connection(client);
        let holder = client.prefix(HOLDER_HOPS);
        let held = self.usage_by_client.held_through(holder);
        if is_behind_gap && held >= MAX_UNORDERED_PLACES {
            return false;
        }

        // The share is reached when `CLIENT_SHARE_DIVISOR` times as many places remain free.
        let share = (free + held).div_ceil(CLIENT_SHARE_DIVISOR + 1);
        self.usage_by_client.room_for(client, holder, share) > 0
    }

    pub(crate) fn take(&mut self, client: ClientPath, hash: B256) {
        let client = below_connection(client);
        self.hashes_by_client.entry(client).or_default().push(hash);
        self.usage_by_client.add(client, 1);
        self.reserved_tx_count += 1;
    }

    /// Frees the places of transactions that have left the pool.
    pub(crate) fn retain(&mut self, is_pooled: impl Fn(&B256) -> bool) {
        self.hashes_by_client.retain(|client, hashes| {
            let before = hashes.len();
            hashes.retain(&is_pooled);
            self.usage_by_client.remove(*client, before - hashes.len());
            !hashes.is_empty()
        });
        self.reserved_tx_count = self.hashes_by_client.values().map(Vec::len).sum();
    }
}

/// Counts a connection that names nobody as one of its own clients. Otherwise a direct client
/// would get the larger share of a proxy.
fn below_connection(client: ClientPath) -> ClientPath {
    if client.hops().len() < HOLDER_HOPS {
        client.unnamed_clients()
    } else {
        client
    }
}

#[cfg(test)]
mod tests;
