//! The transport: TCP to literal addresses and host names, encrypted and multiplexed.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use hickory_resolver::{config::ResolverConfig, config::ResolverOpts, system_conf};
use libp2p::{
    Multiaddr, PeerId, Transport, TransportError,
    core::{
        muxing::StreamMuxerBox,
        transport::{Boxed, DialOpts, ListenerId, PortUse, TransportEvent},
        upgrade::Version,
    },
    dns, identity, noise, tcp, yamux,
};
use socket2::SockRef;

use super::limits::{MAX_UNSENT_BYTES, UNACKNOWLEDGED_TIMEOUT};

/// Builds the transport of a node with this key.
///
/// A connection fails if its peer acknowledges nothing for [`UNACKNOWLEDGED_TIMEOUT`]. Without that
/// limit, a connection whose network path is gone cannot even be closed: libp2p first flushes it,
/// which takes a quarter of an hour if the send buffer is full, and keeps sending requests on it.
pub(super) fn transport(
    key: &identity::Keypair,
) -> Result<Boxed<(PeerId, StreamMuxerBox)>, Box<dyn std::error::Error + Send + Sync>> {
    let (config, options) = resolver_settings();
    let tcp = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true));
    let transport = dns::tokio::Transport::custom(NoPortReuse(tcp), config, options)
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

/// Dials from an ephemeral port, whichever behaviour asks.
///
/// libp2p binds a dial to `0.0.0.0:<listen port>` for NAT hole punching, which nodes do not use.
/// That bind fails for as long as another socket has the port at any address of the machine.
struct NoPortReuse<T>(T);

impl<T: Transport + Unpin> Transport for NoPortReuse<T> {
    type Output = T::Output;
    type Error = T::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = T::Dial;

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
        options.port_use = PortUse::New;
        self.0.dial(address, options)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.0).poll(context)
    }
}

/// Returns the system's DNS settings with caching turned off. Names must be resolved again for each
/// dial, because a restarted container has another address.
fn resolver_settings() -> (ResolverConfig, ResolverOpts) {
    let (config, mut options) = system_conf::read_system_conf().unwrap_or_else(|error| {
        tracing::warn!(%error, "no usable resolver configuration; only literal addresses and hosts-file names can be dialled");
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
