//! Limits on inbound connections that have not finished their handshake.
//!
//! There are [`MAX_PENDING_INCOMING`] slots for such connections, and a handshake that stalls holds
//! its slot for 5 s. One IP address may take only a few slots, and all unknown addresses (the
//! *strangers*) together may not take all of them. The remaining slots are reserved for addresses
//! from which an admitted peer has been connected.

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

/// No slot is free for a handshake from this address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many pending handshakes from {0}")]
struct TooManyHandshakes(IpAddr);

/// A behaviour whose only job is to refuse inbound connections for which no handshake slot is free.
#[derive(Default)]
pub(crate) struct HandshakeLimiter {
    pending_handshakes: BTreeMap<ConnectionId, IpAddr>,
    /// The addresses from which an admitted peer has been connected, each with its last connection.
    /// Connection ids only grow, so the lowest id marks the least recently used address.
    last_connection_by_admitted_ip: BTreeMap<IpAddr, ConnectionId>,
}

impl HandshakeLimiter {
    /// Takes over the known addresses of a swarm that is being replaced.
    pub(crate) fn inherit(&mut self, old: &mut Self) {
        self.last_connection_by_admitted_ip =
            std::mem::take(&mut old.last_connection_by_admitted_ip);
    }

    /// Records the address of an admitted peer. If there are too many addresses, evicts the one
    /// whose last connection is the oldest.
    fn remember(&mut self, address: &Multiaddr, connection: ConnectionId) {
        if let Some(ip) = ip_of(address) {
            self.last_connection_by_admitted_ip.insert(ip, connection);
        }

        if self.last_connection_by_admitted_ip.len() > MAX_ALLOWED_PEERS {
            let oldest_connection = self.last_connection_by_admitted_ip.values().min().copied();
            self.last_connection_by_admitted_ip
                .retain(|_, last_connection| Some(*last_connection) != oldest_connection);
        }
    }

    /// Checks that a slot is free for another handshake from the address `from`.
    fn check_free_slot(&self, from: IpAddr) -> Result<(), TooManyHandshakes> {
        let pending_ips = || self.pending_handshakes.values();
        let is_stranger = |ip: &IpAddr| !self.last_connection_by_admitted_ip.contains_key(ip);

        if pending_ips().filter(|ip| **ip == from).count() >= MAX_PENDING_PER_ADDRESS {
            return Err(TooManyHandshakes(from));
        }

        let exceeds_stranger_limit = is_stranger(&from)
            && pending_ips().filter(|ip| is_stranger(ip)).count() >= MAX_PENDING_STRANGERS;
        if exceeds_stranger_limit {
            return Err(TooManyHandshakes(from));
        }
        Ok(())
    }
}

fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    address.iter().find_map(|part| match part {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.to_canonical()),
        _ => None,
    })
}

impl NetworkBehaviour for HandshakeLimiter {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        id: ConnectionId,
        _local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        if let Some(from) = ip_of(remote) {
            self.check_free_slot(from).map_err(ConnectionDenied::new)?;
            self.pending_handshakes.insert(id, from);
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
        self.pending_handshakes.remove(&id);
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
                self.pending_handshakes.remove(&failure.connection_id);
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
    fn handshake_slots_are_reserved_for_known_addresses() {
        let mut places = HandshakeLimiter::default();
        // Years of pods with new addresses, and then a restart of the network.
        let mut old = HandshakeLimiter::default();
        for number in 0..MAX_ALLOWED_PEERS {
            let pod = std::net::Ipv6Addr::from(number as u128);
            old.remember(&pod.into(), ConnectionId::new_unchecked(number));
        }
        old.remember(&address(1), ConnectionId::new_unchecked(MAX_ALLOWED_PEERS));
        places.inherit(&mut old);
        assert_eq!(
            places.last_connection_by_admitted_ip.len(),
            MAX_ALLOWED_PEERS
        );
        let mut id = 0;
        let mut open = |places: &mut HandshakeLimiter, from: u8| {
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
        assert_eq!(places.pending_handshakes.len(), MAX_PENDING_STRANGERS);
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
