//! The registry's ports: plain HTTP, and TLS for other machines.

use std::{io::ErrorKind, net::SocketAddr};

use anyhow::Context;
use axolotl_registry::{ca::CertificateAuthority, http};
use axolotl_service::{
    http_server,
    tls::{CertificateExpiry, ServerTls},
};
use axum::Router;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::config::Config;

/// The open ports.
pub(crate) struct Listeners {
    plain_http: TcpListener,
    tls: Option<(TcpListener, ServerTls)>,
    plain_and_tls_addresses: (SocketAddr, Option<SocketAddr>),
}

impl Listeners {
    pub(crate) fn bind(config: &Config, ca: &CertificateAuthority) -> anyhow::Result<Self> {
        let plain = http_server::bind(config.listen_address)
            .map_err(|error| bind_error(config.listen_address, &error))?;
        let tls = config
            .tls_listen_address
            .map(|address| listen_with_tls(address, ca, config))
            .transpose()?;

        let tls_address = tls.as_ref().map(|(listener, _)| listener.local_addr());
        Ok(Self {
            plain_and_tls_addresses: (plain.local_addr()?, tls_address.transpose()?),
            plain_http: plain,
            tls,
        })
    }

    /// Returns the address for plain HTTP, and that for TLS.
    pub(crate) fn addresses(&self) -> (SocketAddr, Option<SocketAddr>) {
        self.plain_and_tls_addresses
    }

    /// Returns the expiry of the TLS certificate, if TLS is on.
    pub(crate) fn expiry(&self) -> Option<&CertificateExpiry> {
        self.tls.as_ref().map(|(_, tls)| tls.expiry())
    }

    /// Serves the routes on both ports until `ending` is cancelled. The ports share one limit on
    /// connections.
    pub(crate) fn serve(self, tasks: &mut JoinSet<()>, router: Router, ending: &CancellationToken) {
        let server = http::server();
        if let Some((listener, tls)) = self.tls {
            let server = server.clone();
            let router = router.clone();
            tasks.spawn(server.serve_tls(listener, tls, router, ending.clone()));
        }
        tasks.spawn(server.serve(self.plain_http, router, ending.clone()));
    }
}

/// Opens the listener for other machines, and writes the certificate of its CA for them.
fn listen_with_tls(
    address: SocketAddr,
    ca: &CertificateAuthority,
    config: &Config,
) -> anyhow::Result<(TcpListener, ServerTls)> {
    let listener = http_server::bind(address)
        .map_err(|error| bind_error(address, &error))
        .context("TLS_PORT")?;

    let names = config.own_hosts.names();
    let certificate = ca.issue(names).context("a certificate for TLS_PORT")?;
    let tls = ServerTls::new(move || Ok(certificate.clone()))?;
    ca.publish(&config.data_dir.join("ca.pem"))?;
    Ok((listener, tls))
}

/// Returns the error for an address on which the registry cannot listen.
fn bind_error(address: SocketAddr, error: &std::io::Error) -> anyhow::Error {
    let advice = match error.kind() {
        ErrorKind::AddrNotAvailable => {
            "BIND_ADDR is not an address of this machine; 0.0.0.0 listens on all interfaces"
        }
        ErrorKind::PermissionDenied => "choose another PORT: this user may not listen on it",
        _ => "is another registry running? Choose another PORT",
    };
    anyhow::anyhow!("listening on {address}: {error}; {advice}")
}
