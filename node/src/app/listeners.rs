//! The node's ports and control socket. Probes are answered from the first moment on, long before the chain is open.

use std::{io::ErrorKind, net::SocketAddr, sync::Arc};

use anyhow::Context;
use axolotl_common::{ProcessId, health::Unready};
use axolotl_service::{control_socket, http_server, watchdog::Watchdog};
use axolotl_storage::DataDir;
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::watch,
};
use tokio_util::sync::CancellationToken;

use super::{holdings, server_runtime};
use crate::{
    admin::{self, Readiness},
    config::Config,
    follow::Follower,
    health::Health,
    metrics::{Metrics, text_while_starting},
    registry_link::{Identity, RegistryLink, drain},
    tasks::Tasks,
};

/// What the servers report on, once the node has started.
#[derive(Clone)]
struct Running {
    health: Health,
    metrics: Arc<Metrics>,
}

/// The servers that run while the node starts, and the addresses under which others know it.
pub(super) struct Listeners {
    pub(super) readiness: watch::Sender<Readiness>,
    /// Where the network is to listen.
    pub(super) p2p: SocketAddr,
    /// The addresses under which it is advertised.
    pub(super) multiaddrs: Vec<String>,
    pub(super) registry: Option<RegistryLink>,
    pub(super) follower: Option<Arc<Follower>>,
    pub(super) tasks: Tasks,
    running: watch::Sender<Option<Running>>,
    _watchdog: Watchdog,
    _reservation: Option<TcpSocket>,
}

impl Listeners {
    /// Binds all ports, so that a conflict is reported before the registry counts on this node. Returns that of JSON-RPC too,
    /// which is served later.
    pub(super) fn bind(
        config: &Config,
        data: &DataDir,
        shutdown: &CancellationToken,
    ) -> anyhow::Result<(Self, TcpListener)> {
        let http = http_server::bind(config.http).map_err(taken(
            "the node's HTTP server",
            config.http,
            "HTTP_PORT",
        ))?;
        let rpc =
            http_server::bind(config.rpc).map_err(taken("JSON-RPC", config.rpc, "RPC_PORT"))?;
        // For PORT=0 the system chooses here, because the port is advertised before the network starts.
        let reservation = config
            .follow
            .is_none()
            .then(|| reserve(config.p2p))
            .transpose();
        let reservation = reservation.map_err(taken("libp2p", config.p2p, "PORT"))?;
        let p2p = reservation
            .as_ref()
            .map_or(Ok(config.p2p), TcpSocket::local_addr)?;
        let host = &config.advertise_host;
        let http_address = http.local_addr()?;
        let p2p_hosts = [host].into_iter().chain(&config.further_p2p_hosts);
        tracing::info!(address = %http_address, "HTTP server is listening");
        let scheme = config.rpc_tls.as_ref().map_or("http", |_| "https");
        let authority = |port: u16| {
            host.parse().map_or_else(
                |_| format!("{host}:{port}"),
                |ip| SocketAddr::new(ip, port).to_string(),
            )
        };
        let identity = Identity {
            key: data.key().clone(),
            volume_id: data.volume_id(),
            incarnation: data.incarnation(),
            process: ProcessId::generate(),
            http_url: format!("http://{}", authority(http_address.port())),
            rpc_url: format!("{scheme}://{}", authority(rpc.local_addr()?.port())),
            p2p_addresses: p2p_hosts.map(|host| multiaddr(host, p2p.port())).collect(),
        };
        let running = watch::Sender::new(None);
        let mut listeners = Self {
            readiness: watch::Sender::new(Readiness::Starting(Unready::JustStarted)),
            p2p,
            multiaddrs: identity.p2p_addresses.clone(),
            registry: config
                .registry
                .as_ref()
                .map(|settings| RegistryLink::new(settings, config, identity))
                .transpose()?,
            follower: config
                .follow
                .as_ref()
                .map(|settings| Follower::new(settings, config.trusted_block, data, shutdown))
                .transpose()?,
            tasks: Tasks::default(),
            _watchdog: watchdog(running.subscribe()),
            _reservation: reservation,
            running,
        };
        listeners.serve(config, data, http, shutdown.clone());
        Ok((listeners, rpc))
    }

    fn serve(
        &mut self,
        config: &Config,
        data: &DataDir,
        http: TcpListener,
        shutdown: CancellationToken,
    ) {
        let running = self.running.subscribe();
        let running = move || running.borrow().clone();
        let sampled = running.clone();
        let chain = running.clone();
        let readiness = self.readiness.subscribe();
        let status: admin::StatusSource = Arc::new(move || Some(running()?.health.full_status()));
        let metrics: admin::MetricsSource = Arc::new(move || match sampled() {
            Some(Running { health, metrics }) => {
                metrics.text(Some(&health.node.sample(health.full_status())))
            }
            None => text_while_starting(readiness.borrow().obstacle()),
        });
        let routes = |token| {
            admin::router(
                self.readiness.subscribe(),
                Arc::clone(&status),
                Arc::clone(&metrics),
                token,
                config.rpc_access.refusals.clone(),
                config.republishing(),
            )
        };
        if let Some(tokens) = config.read_token.clone() {
            let following = shutdown.clone().run_until_cancelled_owned(tokens.follow());
            self.tasks.spawn(async {
                following.await;
                Ok(())
            });
        }
        if let Some(following) = self
            .registry
            .as_ref()
            .and_then(RegistryLink::follow_settings)
        {
            let following = shutdown.clone().run_until_cancelled_owned(following);
            self.tasks.spawn(async {
                following.await;
                Ok(())
            });
        }
        // The user of the control socket needs no token.
        let (own, public) = (routes(None), routes(config.read_token.clone()));
        let own = own.merge(drain::route(self.registry.as_ref(), status));
        let own = own.merge(holdings::route(move || {
            Some(Arc::clone(&chain()?.health.node))
        }));
        let control = control_socket::serve(data.path().to_owned(), own, shutdown.clone());
        self.tasks.spawn(async {
            control.await;
            Ok(())
        });
        let server = server_runtime::run("http", 1, http, |listener| {
            Ok(admin::server().serve(listener, public, shutdown))
        });
        self.tasks
            .spawn(async { server.await.context("the node's HTTP server failed") });
    }

    /// Has status, metrics and watchdog report on the started node.
    pub(super) fn publish(&self, health: Health, metrics: Arc<Metrics>) {
        self.running.send_replace(Some(Running { health, metrics }));
    }

    pub(super) async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }
}

/// Notifies systemd while the consensus thread and the disk respond, and the locks behind the node's status can be taken.
fn watchdog(running: watch::Receiver<Option<Running>>) -> Watchdog {
    Watchdog::start(move || {
        let running = running.borrow().clone();
        async move {
            let node = running?.health.node;
            node.engine.ping().await;
            while node.engine.is_hung() {
                tokio::time::sleep(axolotl_consensus::HangDetector::INTERVAL).await;
            }
            Some(node.status())
        }
    })
}

/// Binds a port without listening. libp2p can then still listen on it, but the system gives it to no other socket while the chain
/// is opened.
fn reserve(address: SocketAddr) -> std::io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Returns the error for an address that cannot be listened on.
fn taken(
    what: &'static str,
    address: SocketAddr,
    flag: &'static str,
) -> impl FnOnce(std::io::Error) -> anyhow::Error {
    move |error| {
        let advice = match error.kind() {
            ErrorKind::AddrNotAvailable => {
                "BIND_ADDR is not an address of this machine; 0.0.0.0 listens on all interfaces"
                    .into()
            }
            ErrorKind::PermissionDenied => {
                format!("Choose another {flag}: this user may not listen on it")
            }
            _ => format!("is another node running? Choose another {flag}"),
        };
        anyhow::anyhow!("{what} cannot listen on {address}: {error}; {advice}")
    }
}

/// The libp2p address of a host name or an IP address.
fn multiaddr(host: &str, port: u16) -> String {
    match host.parse() {
        Ok(std::net::IpAddr::V4(ip)) => format!("/ip4/{ip}/tcp/{port}"),
        Ok(std::net::IpAddr::V6(ip)) => format!("/ip6/{ip}/tcp/{port}"),
        Err(_) => format!("/dns4/{host}/tcp/{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reserved_port_goes_only_to_a_listener() {
        let reservation = reserve(([127, 0, 0, 1], 0).into()).unwrap();
        let address = reservation.local_addr().unwrap();
        let outgoing = TcpSocket::new_v4().unwrap();
        assert_eq!(
            outgoing.bind(address).unwrap_err().kind(),
            ErrorKind::AddrInUse
        );
        let _listener = TcpListener::bind(address).await.unwrap();
        assert_eq!(reserve(address).unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}
