//! The transport: TCP to literal addresses and host names, encrypted and multiplexed.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use hickory_resolver::{config::ResolverConfig, config::ResolverOpts, system_conf};
use libp2p::{
    Multiaddr, PeerId, Transport, TransportError,
    core::{
        muxing::StreamMuxerBox,
        transport::{Boxed, DialOpts, ListenerId, PortUse, TransportEvent},
        upgrade::Version,
    },
    dns, identity,
    multiaddr::Protocol,
    noise, tcp, yamux,
};
use socket2::SockRef;
use tokio::task::spawn_blocking;

use super::limits::{MAX_UNSENT_BYTES, UNACKNOWLEDGED_TIMEOUT};

/// Builds the transport of a node with this key.
///
/// A connection fails if its peer acknowledges nothing for [`UNACKNOWLEDGED_TIMEOUT`]. Without that
/// limit, a connection whose network path is gone cannot even be closed: libp2p first flushes it,
/// which takes a quarter of an hour if the send buffer is full, and keeps sending requests on it.
pub(super) fn transport(
    key: &identity::Keypair,
) -> Result<Boxed<(PeerId, StreamMuxerBox)>, Box<dyn std::error::Error + Send + Sync>> {
    let transport = Dialer(new_tcp())
        .map(|stream, _| {
            let socket = SockRef::from(&stream.0);
            if let Err(error) = socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_TIMEOUT)) {
                tracing::debug!(%error, "no limit for unacknowledged data on a connection");
            }
            if let Err(error) = socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES) {
                tracing::debug!(%error, "no limit for unsent data on a connection");
            }
            stream
        })
        .upgrade(Version::V1Lazy)
        .authenticate(noise::Config::new(key)?)
        .multiplex(yamux::Config::default())
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)))
        .boxed();
    Ok(transport)
}

fn new_tcp() -> tcp::tokio::Transport {
    tcp::tokio::Transport::new(tcp::Config::default().nodelay(true))
}

/// TCP that resolves a host name for each dial, and dials from an ephemeral port.
struct Dialer(tcp::tokio::Transport);

impl Transport for Dialer {
    type Output = tcp::tokio::TcpStream;
    type Error = io::Error;
    type ListenerUpgrade = <tcp::tokio::Transport as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<Self::Output>>;

    fn listen_on(
        &mut self,
        id: ListenerId,
        address: Multiaddr,
    ) -> Result<(), TransportError<Self::Error>> {
        self.0.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.0.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        mut options: DialOpts,
    ) -> Result<Self::Dial, TransportError<Self::Error>> {
        // libp2p binds a dial to `0.0.0.0:<listen port>` for NAT hole punching, which nodes do not
        // use. That bind fails for as long as another socket has the port at any address.
        options.port_use = PortUse::New;

        if matches!(
            address.iter().next(),
            Some(Protocol::Ip4(_) | Protocol::Ip6(_))
        ) {
            Ok(self.0.dial(address, options)?.boxed())
        } else {
            Ok(dial_name(address, options).boxed())
        }
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.0).poll(context)
    }
}

/// Dials with a new resolver. A resolver reads `/etc/hosts` and `/etc/resolv.conf` only once, and
/// would never learn of a name or a name server that is added or corrected later.
async fn dial_name(address: Multiaddr, options: DialOpts) -> io::Result<tcp::tokio::TcpStream> {
    let mut transport = spawn_blocking(|| {
        let (config, resolver_options) = resolver_settings();
        dns::tokio::Transport::custom(new_tcp(), config, resolver_options)
    })
    .await?;

    let dial = transport.dial(address, options).map_err(io::Error::other)?;
    dial.await.map_err(io::Error::other)
}

/// Returns the system's DNS settings with caching turned off. Names must be resolved again for each
/// dial, because a restarted container has another address.
fn resolver_settings() -> (ResolverConfig, ResolverOpts) {
    let (config, mut options) = system_conf::read_system_conf().unwrap_or_else(|error| {
        tracing::debug!(%error, "no usable resolver configuration; only literal addresses and hosts-file names can be dialled");
        (
            ResolverConfig::from_parts(None, Vec::new(), Vec::new()),
            ResolverOpts::default(),
        )
    });

    options.cache_size = 0;
    // Ask all name servers at once, so that a silent one does not use up the timeout.
    options.num_concurrent_reqs = config.name_servers().len();
    options.positive_max_ttl = Some(Duration::ZERO);
    options.negative_max_ttl = Some(Duration::ZERO);
    options.timeout = Duration::from_secs(2);
    (config, options)
}
