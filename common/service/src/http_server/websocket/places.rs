//! Limits the number of WebSocket connections, in total and per client address.
//!
//! A connection with subscriptions is never evicted for another one, so a client that kept opening
//! such connections would lock all others out. One address may therefore not take every place.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use parking_lot::Mutex;

/// A fixed number of places, of which each WebSocket connection takes one.
#[derive(Debug)]
pub struct WebSocketLimiter {
    max_connections: usize,
    connections_by_address: Mutex<HashMap<IpAddr, usize>>,
}

/// Holds the place of one connection, and frees the place on drop.
#[derive(Debug)]
pub struct WebSocketPermit {
    limiter: Arc<WebSocketLimiter>,
    address: IpAddr,
}

impl WebSocketLimiter {
    /// Creates `max_connections` free places.
    pub fn new(max_connections: usize) -> Arc<Self> {
        Arc::new(Self {
            max_connections,
            connections_by_address: Mutex::default(),
        })
    }

    /// Takes a place for a client. Returns `None` if all places are taken, or if the client's
    /// address has used up its share.
    pub fn take(self: &Arc<Self>, address: IpAddr) -> Option<WebSocketPermit> {
        let mut taken = self.connections_by_address.lock();
        let held_by_address = taken.get(&address).copied().unwrap_or_default();

        // An address gets the same share as it may have of the HTTP connections. Clients behind one
        // proxy have one share between them.
        let max_per_address = self.max_connections - self.max_connections / 8;
        if held_by_address >= max_per_address
            || taken.values().sum::<usize>() >= self.max_connections
        {
            return None;
        }

        taken.insert(address, held_by_address + 1);
        Some(WebSocketPermit {
            limiter: Arc::clone(self),
            address,
        })
    }
}

impl Drop for WebSocketPermit {
    fn drop(&mut self) {
        let mut taken = self.limiter.connections_by_address.lock();
        if let Some(count) = taken.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_ip_address_cannot_take_all_websocket_connection_slots() {
        let places = WebSocketLimiter::new(16);
        let (greedy, honest) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let mut held: Vec<WebSocketPermit> = std::iter::from_fn(|| places.take(greedy)).collect();
        assert_eq!(held.len(), 14);
        let others: Vec<WebSocketPermit> = std::iter::from_fn(|| places.take(honest)).collect();
        assert_eq!(others.len(), 2);
        held.pop();
        assert!(places.take(honest).is_some(), "a place is free again");
        drop((held, others));
        assert!(places.connections_by_address.lock().is_empty());
    }
}
