//! Places of WebSocket connections.
//!
//! A connection with subscriptions never makes room for another one, so a client that opens them without end would keep all
//! others out: one address leaves some places to others.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use parking_lot::Mutex;

/// The places, of which each connection takes one.
#[derive(Debug)]
pub struct SocketPlaces {
    total: usize,
    /// Places that are taken, by the address of the client.
    taken: Mutex<HashMap<IpAddr, usize>>,
}

/// The place of a connection, which is free again once this is dropped.
#[derive(Debug)]
pub struct SocketPermit {
    places: Arc<SocketPlaces>,
    address: IpAddr,
}

impl SocketPlaces {
    /// Returns so many free places.
    pub fn new(total: usize) -> Arc<Self> {
        let taken = Mutex::default();
        Arc::new(Self { total, taken })
    }

    /// Takes a place for a client; `None` when there is none for its address.
    pub fn take(self: &Arc<Self>, address: IpAddr) -> Option<SocketPermit> {
        let mut taken = self.taken.lock();
        let here = taken.get(&address).copied().unwrap_or_default();
        // As many as an address may have of the connections. Clients behind one proxy share them.
        let most_here = self.total - self.total / 8;
        if here >= most_here || taken.values().sum::<usize>() >= self.total {
            return None;
        }
        taken.insert(address, here + 1);
        let places = Arc::clone(self);
        Some(SocketPermit { places, address })
    }
}

impl Drop for SocketPermit {
    fn drop(&mut self) {
        let mut taken = self.places.taken.lock();
        if let Some(here) = taken.get_mut(&self.address) {
            *here -= 1;
            if *here == 0 {
                taken.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_leaves_places_to_others() {
        let places = SocketPlaces::new(16);
        let (greedy, honest) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let mut held: Vec<SocketPermit> = std::iter::from_fn(|| places.take(greedy)).collect();
        assert_eq!(held.len(), 14);
        let others: Vec<SocketPermit> = std::iter::from_fn(|| places.take(honest)).collect();
        assert_eq!(others.len(), 2);
        held.pop();
        assert!(places.take(honest).is_some(), "a place is free again");
        drop((held, others));
        assert!(places.taken.lock().is_empty());
    }
}
