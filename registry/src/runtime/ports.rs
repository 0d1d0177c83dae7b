//! Chooses the ports of local nodes.
//!
//! A node gets the first free port at or above an offset that follows from its number. The ports
//! are saved in the node's directory, and tried first at its next start.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, TcpListener},
    path::Path,
};

use axolotl_service::free_port;
use serde::{Deserialize, Serialize};

/// How many ports above a node's preferred port are tried.
const MAX_TRIES: u16 = 1_000;
/// Port offsets wrap around after this many nodes, so that the ports of replaced nodes are reused.
const OFFSET_WINDOW: u64 = 400;

/// Ports of the node with number 1; node k tries `base + (k - 1) % 400` first. With a base
/// of 0 the system chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortBases {
    pub p2p: u16,
    /// Read-only HTTP.
    pub http: u16,
    pub rpc: u16,
}

/// Ports of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ports {
    pub(super) p2p: u16,
    pub(super) http: u16,
    pub(super) rpc: u16,
}

impl Ports {
    pub(super) fn all(self) -> [u16; 3] {
        [self.p2p, self.http, self.rpc]
    }

    /// Returns the ports that were kept in `file`, if the file can be read.
    pub(super) fn read(file: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(file).ok()?).ok()
    }

    /// Chooses ports for node `number`. Prefers its `kept` ports, and avoids the ports in `taken`.
    ///
    /// # Errors
    /// When no port is free.
    pub(super) fn choose(
        kept: Option<Self>,
        bases: PortBases,
        number: u64,
        host: IpAddr,
        taken: &BTreeSet<u16>,
    ) -> io::Result<Self> {
        let mut taken = taken.clone();
        let mut first_free = |kept: Option<u16>, base: u16| {
            // When the system chooses, ignore the kept port. Copies of one chain's directory have
            // the same kept ports, and may start at the same moment.
            if base == 0 {
                return free_port::reserve(host);
            }

            let offset = (number.saturating_sub(1) % OFFSET_WINDOW) as u16;
            let from = base.saturating_add(offset);
            let candidates = (from..=from.saturating_add(MAX_TRIES)).chain(base..from);
            let port = kept
                .into_iter()
                .chain(candidates)
                .find(|port| !taken.contains(port) && TcpListener::bind((host, *port)).is_ok())
                .ok_or_else(|| {
                    io::Error::new(
                        io::ErrorKind::AddrInUse,
                        format!("no free port from {from} on"),
                    )
                })?;
            taken.insert(port);
            Ok::<_, io::Error>(port)
        };

        Ok(Self {
            p2p: first_free(kept.map(|kept| kept.p2p), bases.p2p)?,
            http: first_free(kept.map(|kept| kept.http), bases.http)?,
            rpc: first_free(kept.map(|kept| kept.rpc), bases.rpc)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_of_replaced_nodes_are_used_again() {
        let host: IpAddr = (0x7f40_0000 | std::process::id()).to_be_bytes().into();
        let bases = PortBases {
            p2p: 20_051,
            http: 21_080,
            rpc: 65_500,
        };
        let mut taken = BTreeSet::new();
        for number in 15_486..15_490 {
            let chosen = Ports::choose(None, bases, number, host, &taken).unwrap();
            assert!(chosen.p2p < 20_500 && chosen.http < 21_500, "{chosen:?}");
            assert!(chosen.all().into_iter().all(|port| taken.insert(port)));
        }
    }

    #[test]
    fn a_node_keeps_its_previous_ports_if_they_are_free_and_skips_occupied_ones() {
        // A loopback address of this process alone: on 127.0.0.1, other tests take ports that were free a moment ago.
        let host: IpAddr = (0x7f80_0000 | std::process::id()).to_be_bytes().into();
        let occupied = TcpListener::bind((host, 0)).unwrap();
        let port = occupied.local_addr().unwrap().port();
        let base = port.saturating_sub(4);
        let bases = PortBases {
            p2p: base,
            http: base,
            rpc: base,
        };
        let chosen = Ports::choose(None, bases, 5, host, &BTreeSet::new()).unwrap();
        assert!(chosen.p2p > port, "{chosen:?} with {port} occupied");
        assert!(
            chosen.p2p < chosen.http && chosen.http < chosen.rpc,
            "{chosen:?}"
        );
        let again = Ports::choose(Some(chosen), bases, 1, host, &BTreeSet::new()).unwrap();
        assert_eq!(again, chosen);
        let taken = BTreeSet::from(chosen.all());
        let other = Ports::choose(Some(chosen), bases, 5, host, &taken).unwrap();
        assert!(
            other.all().iter().all(|port| !taken.contains(port)),
            "{other:?}"
        );
    }
}
