//! Chooses a free port for a process that is about to start.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream},
};

/// Returns a port that the system gives to no other caller for a minute. A server that sets
/// `SO_REUSEADDR`, as all of ours do, can still listen on it.
///
/// A port that is merely bound and released may be given to another chain that starts at the same
/// moment. So a connection is left on it in the state `TIME_WAIT`.
///
/// # Errors
/// When `host` is not an address of this machine, or no port is free.
pub fn reserve(host: IpAddr) -> io::Result<u16> {
    let listener = TcpListener::bind((host, 0))?;
    let port = listener.local_addr()?.port();

    let reachable = match host {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        named => named,
    };
    let client_side = TcpStream::connect((reachable, port))?;
    let (server_side, _) = listener.accept()?;

    // The side that closes first goes into `TIME_WAIT`.
    drop(server_side);
    drop(client_side);
    Ok(port)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Without the reservation, 600 draws from Linux's range nearly always repeat a port.
    #[test]
    fn no_port_is_given_twice_and_a_server_can_listen_on_each() {
        const DRAWS: usize = 600;
        // Other tests name ports of 127.0.0.1.
        let host: IpAddr = (0x7fc0_0000 | std::process::id()).to_be_bytes().into();

        let ports: BTreeSet<u16> = (0..DRAWS).map(|_| reserve(host).unwrap()).collect();

        assert_eq!(ports.len(), DRAWS);
        for port in ports {
            TcpListener::bind((host, port)).unwrap();
        }
    }
}
