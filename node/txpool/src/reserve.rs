//! Places for client addresses that find the [room](crate::room) full.
//!
//! Where gas is free, accounts cost nothing and nobody can outbid anybody, so one client could hold all of the room. An address
//! gets a place here while it holds less than a part of the free ones. So however many flood, some places stay free.
//!
//! A connection may be a gateway, so each client that it names counts as an address of its own.
//! Addresses that such a client names in turn, as a follower does, only divide its share.

use std::collections::BTreeMap;

use alloy_primitives::B256;
use axolotl_shares::{ClientPath, Tally};

/// A client holds less than one part in this many of the free places: by default up to 410 of 2,048.
const CLIENT_PARTS: usize = 4;
/// All clients behind one address hold less than this many times the free places. Anybody can claim to forward for others.
const PROXY_FACTOR: usize = 3;
/// Places up to which a client may send nonces out of order. More would let a flood park its gaps here.
const UNORDERED_PLACES: usize = 32;
/// The hops that have a share of their own: a connection, and the client that it names.
const HOLDER_HOPS: usize = 2;

/// The transactions that have a reserved place, by client.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    held: BTreeMap<ClientPath, Vec<B256>>,
    tally: Tally,
    taken: usize,
}

impl Reserve {
    /// Returns whether a client may take another one of `places`.
    pub(crate) fn has_place(&self, places: usize, client: ClientPath, is_behind_gap: bool) -> bool {
        let free = places.saturating_sub(self.taken);
        if self.tally.held_through(client.prefix(1)) >= PROXY_FACTOR * free {
            return false;
        }

        let client = below_connection(client);
        let holder = client.prefix(HOLDER_HOPS);
        let held = self.tally.held_through(holder);
        if is_behind_gap && held >= UNORDERED_PLACES {
            return false;
        }

        // The share is reached when `CLIENT_PARTS` times as many places remain free.
        let share = (free + held).div_ceil(CLIENT_PARTS + 1);
        self.tally.room_for(client, holder, share) > 0
    }

    pub(crate) fn take(&mut self, client: ClientPath, hash: B256) {
        let client = below_connection(client);
        self.held.entry(client).or_default().push(hash);
        self.tally.add(client, 1);
        self.taken += 1;
    }

    /// Frees the places of transactions that have left the pool.
    pub(crate) fn retain(&mut self, is_pooled: impl Fn(&B256) -> bool) {
        self.held.retain(|client, hashes| {
            let before = hashes.len();
            hashes.retain(&is_pooled);
            self.tally.remove(*client, before - hashes.len());
            !hashes.is_empty()
        });
        self.taken = self.held.values().map(Vec::len).sum();
    }
}

/// Counts a connection that names nobody as one of its own clients. It may be a gateway of release
/// 0.6, whose shared requests must leave places for the clients that it names.
fn below_connection(client: ClientPath) -> ClientPath {
    if client.hops().len() < HOLDER_HOPS {
        client.unnamed_clients()
    } else {
        client
    }
}

#[cfg(test)]
mod tests;
