//! Places for client addresses that find the [room](crate::room) full.
//!
//! Where gas is free, accounts cost nothing and nobody can outbid anybody, so one client could hold all of the room. An address
//! gets a place here while it holds less than a part of the free ones. So however many flood, some places stay free.

use std::{collections::BTreeMap, net::IpAddr};

use alloy_primitives::B256;

/// A client holds less than one part in this many of the free places: by default up to 410 of 2,048.
const CLIENT_PARTS: usize = 4;
/// All clients behind one address hold less than this many times the free places. Anybody can claim to forward for others.
const PROXY_FACTOR: usize = 3;
/// Places up to which a client may send nonces out of order. More would let a flood park its gaps here.
const UNORDERED_PLACES: usize = 32;

/// Who sent a transaction to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    /// Address of the connection.
    pub address: IpAddr,
    /// The address for which that one claims to forward.
    pub forwarded_for: Option<IpAddr>,
}

/// The transactions that have a reserved place, by client.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    held: BTreeMap<Client, Vec<B256>>,
    taken: usize,
}

impl Reserve {
    /// Returns whether a client may take another one of `places`.
    pub(crate) fn has_place(&self, places: usize, client: Client, is_behind_gap: bool) -> bool {
        let free = places.saturating_sub(self.taken);
        let own = self.held.get(&client).map_or(0, Vec::len);
        own * CLIENT_PARTS < free
            && (!is_behind_gap || own < UNORDERED_PLACES)
            && self.held_through(client.address) < PROXY_FACTOR * free
    }

    fn held_through(&self, address: IpAddr) -> usize {
        let first = Client {
            address,
            forwarded_for: None,
        };
        let clients = self.held.range(first..);
        clients
            .take_while(|(client, _)| client.address == address)
            .map(|(_, hashes)| hashes.len())
            .sum()
    }

    pub(crate) fn take(&mut self, client: Client, hash: B256) {
        self.held.entry(client).or_default().push(hash);
        self.taken += 1;
    }

    /// Frees the places of transactions that have left the pool.
    pub(crate) fn retain(&mut self, is_pooled: impl Fn(&B256) -> bool) {
        self.held.retain(|_, hashes| {
            hashes.retain(&is_pooled);
            !hashes.is_empty()
        });
        self.taken = self.held.values().map(Vec::len).sum();
    }
}

#[cfg(test)]
mod tests;
