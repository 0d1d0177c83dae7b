//! Places for inbound connections whose handshake is not over.
//!
//! A handshake that never ends keeps a place for 5 s, and there are [`MAX_PENDING_INCOMING`] places. One address gets a
//! few of them, and strangers together not all: the others are for addresses from which an admitted peer was connected.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::IpAddr,
    task::{Context, Poll},
};

use libp2p::{
    Multiaddr, PeerId,
    core::{ConnectedPoint, Endpoint, transport::PortUse},
    multiaddr::Protocol,
    swarm::{
        ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent,
        THandlerOutEvent, ToSwarm, dummy,
    },
};

use crate::limits::{
    MAX_ALLOWED_PEERS, MAX_PENDING_INCOMING, MAX_PENDING_PER_ADDRESS, MAX_PENDING_STRANGERS,
};

const _: () = assert!(MAX_PENDING_STRANGERS < MAX_PENDING_INCOMING as usize);

/// There is no place for a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many pending handshakes from {0}")]
struct TooManyHandshakes(IpAddr);

/// A behaviour that refuses inbound connections and does nothing else.
#[derive(Default)]
pub(crate) struct Handshakes {
    pending: BTreeMap<ConnectionId, IpAddr>,
    /// Addresses from which an admitted peer was connected, each with its last connection; ids only grow.
    known: BTreeMap<IpAddr, ConnectionId>,
}

impl Handshakes {
    /// Takes over the known addresses of a swarm that is being replaced.
    pub(crate) fn inherit(&mut self, old: &mut Self) {
        self.known = std::mem::take(&mut old.known);
    }

    /// Notes the address of an admitted peer; the one that connected longest ago makes room.
    fn remember(&mut self, address: &Multiaddr, connection: ConnectionId) {
        self.known.extend(ip_of(address).map(|ip| (ip, connection)));
        if self.known.len() > MAX_ALLOWED_PEERS {
            let oldest = self.known.values().min().copied();
            self.known.retain(|_, last| Some(*last) != oldest);
        }
    }

    fn check(&self, from: IpAddr) -> Result<(), TooManyHandshakes> {
        let same = self.pending.values().filter(|other| **other == from);
        let strangers = self
            .pending
            .values()
            .filter(|ip| !self.known.contains_key(ip));
        let is_full = same.count() >= MAX_PENDING_PER_ADDRESS
            || !self.known.contains_key(&from) && strangers.count() >= MAX_PENDING_STRANGERS;
        match is_full {
            true => Err(TooManyHandshakes(from)),
            false => Ok(()),
        }
    }
}

fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    address.iter().find_map(|part| match part {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.to_canonical()),
        _ => None,
    })
}

impl NetworkBehaviour for Handshakes {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        id: ConnectionId,
        _local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        if let Some(from) = ip_of(remote) {
            self.check(from).map_err(ConnectionDenied::new)?;
            self.pending.insert(id, from);
        }
        Ok(())
    }

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        _peer: PeerId,
        _local: &Multiaddr,
        _remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.pending.remove(&id);
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _id: ConnectionId,
        _peer: PeerId,
        _address: &Multiaddr,
        _role: Endpoint,
        _port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionEstablished(established) => {
                let address = match established.endpoint {
                    ConnectedPoint::Listener { send_back_addr, .. } => send_back_addr,
                    ConnectedPoint::Dialer { address, .. } => address,
                };
                self.remember(address, established.connection_id);
            }
            FromSwarm::ListenFailure(failure) => {
                self.pending.remove(&failure.connection_id);
            }
            _ => {}
        }
    }

    fn on_connection_handler_event(
        &mut self,
        _peer: PeerId,
        _id: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        match event {}
    }

    fn poll(
        &mut self,
        _context: &mut Context<'_>,
    ) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u8) -> Multiaddr {
        format!("/ip4/10.0.0.{number}/tcp/1").parse().unwrap()
    }

    #[test]
    fn strangers_leave_places_for_known_addresses() {
        let mut places = Handshakes::default();
        // Years of pods with new addresses, and then a restart of the network.
        let mut old = Handshakes::default();
        for number in 0..MAX_ALLOWED_PEERS {
            let pod = std::net::Ipv6Addr::from(number as u128);
            old.remember(&pod.into(), ConnectionId::new_unchecked(number));
        }
        old.remember(&address(1), ConnectionId::new_unchecked(MAX_ALLOWED_PEERS));
        places.inherit(&mut old);
        assert_eq!(places.known.len(), MAX_ALLOWED_PEERS);
        let mut id = 0;
        let mut open = |places: &mut Handshakes, from: u8| {
            id += 1;
            let id = ConnectionId::new_unchecked(id);
            let opened = places.handle_pending_inbound_connection(id, &address(9), &address(from));
            opened.map(|()| id)
        };
        let mut first = Vec::new();
        while let Ok(id) = open(&mut places, 2) {
            first.push(id);
        }
        assert_eq!(first.len(), MAX_PENDING_PER_ADDRESS);
        let mut others = 3;
        while open(&mut places, others).is_ok() {
            others += 1;
        }
        assert_eq!(places.pending.len(), MAX_PENDING_STRANGERS);
        for _ in 0..MAX_PENDING_PER_ADDRESS {
            open(&mut places, 1).unwrap();
        }
        assert!(open(&mut places, 1).is_err());
        // A handshake that is over gives its place back.
        let peer = PeerId::random();
        places
            .handle_established_inbound_connection(first[0], peer, &address(9), &address(2))
            .unwrap();
        open(&mut places, 2).unwrap();
        assert!(open(&mut places, 2).is_err());
    }
}
