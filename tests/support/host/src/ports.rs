//! Ports for tests that run concurrently, in one process or in many.
//!
//! Probing is not enough, because a port is also free while its node is down. A test therefore
//! reserves a TCP port by binding the UDP port with the same number: a machine-wide lock that the
//! kernel releases when the process exits.

use std::{
    net::{TcpListener, UdpSocket},
    ops::Range,
};

use anyhow::Context;

/// Ports kept free after each base, so that nodes numbered from 1 find theirs.
pub const SPAN: u16 = 24;
/// Where spans are reserved. Above the well-known services, and below what Linux gives to outgoing
/// connections by default, so that no connection takes the port of a node that is down.
pub const SPANS: Range<u16> = 12_000..32_000;
/// Where single ports are reserved.
pub const SINGLE: Range<u16> = 10_000..12_000;

/// The ports of one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// The registry's port.
    pub registry: u16,
    /// Node 1's libp2p port. Node k uses this port plus k - 1, and likewise for HTTP and JSON-RPC.
    pub p2p: u16,
    /// Node 1's HTTP port.
    pub http: u16,
    /// Node 1's JSON-RPC port.
    pub rpc: u16,
}

impl Ports {
    /// Reserves the ports of a cluster until this process exits.
    ///
    /// # Errors
    /// When none are free.
    pub fn reserve() -> anyhow::Result<Self> {
        Ok(Self {
            registry: reserve_span()?,
            p2p: reserve_span()?,
            http: reserve_span()?,
            rpc: reserve_span()?,
        })
    }
}

/// Reserves [`SPAN`] consecutive ports until this process exits; returns the first.
///
/// # Errors
/// When none are free.
pub fn reserve_span() -> anyhow::Result<u16> {
    reserve(SPANS, SPAN)
}

/// Reserves one port until this process exits.
///
/// # Errors
/// When none is free.
pub fn free_port() -> anyhow::Result<u16> {
    reserve(SINGLE, 1)
}

fn reserve(range: Range<u16>, width: u16) -> anyhow::Result<u16> {
    let slots = (range.end - range.start) / width;
    // Spread by process id, so that the stragglers of a killed test rarely reach the next one.
    let first = u16::try_from(std::process::id().wrapping_mul(61) % u32::from(slots))?;
    let mut bases = (0..slots).map(|slot| range.start + (first + slot) % slots * width);
    let reserved = bases.find_map(|base| {
        let lock = UdpSocket::bind(("127.0.0.1", base)).ok()?;
        let is_free = |port| TcpListener::bind(("0.0.0.0", port)).is_ok();
        (base..base + width).all(is_free).then_some((base, lock))
    });
    let (base, lock) = reserved.with_context(|| format!("no free ports in {range:?}"))?;

    // Leak the socket, so that the reservation lasts until the process exits.
    std::mem::forget(lock);
    Ok(base)
}
