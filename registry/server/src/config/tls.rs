//! Settings of the listener for other machines, and of plain HTTP in its place.

use std::net::{IpAddr, SocketAddr};

use axolotl_settings::{
    marks::{HelmValueMark, SecurityMark, UnusedByLauncherMark},
    value,
};
use clap::{ArgAction, Args};

/// Arguments about the listener for other machines.
#[derive(Debug, Args)]
pub struct TlsArgs {
    /// TLS port of the API, for nodes and operators on other machines, such as 9443. Join tokens pin its CA. If unset,
    /// TLS is off.
    #[arg(long, env = "TLS_PORT", value_name = "PORT")]
    #[arg(value_parser = value::port(), add = SecurityMark, add = UnusedByLauncherMark::LISTENER, add = HelmValueMark(""))]
    pub tls_port: Option<u16>,
    /// Address to listen on with TLS.
    #[arg(
        long,
        env = "TLS_BIND_ADDR",
        default_value = "0.0.0.0",
        value_name = "ADDR"
    )]
    #[arg(value_parser = value::ip(), add = SecurityMark, add = UnusedByLauncherMark::LISTENER)]
    pub tls_bind_addr: IpAddr,
    /// Whether plain HTTP from other machines is intended, if BIND_ADDR permits it: true or false. Unless true,
    /// `/status` shows a warning.
    #[arg(long = "insecure-http", env = "INSECURE_HTTP", default_value = "false", value_name = "BOOL", action = ArgAction::Set)]
    #[arg(value_parser = value::boolean(), add = UnusedByLauncherMark::LISTENER, add = HelmValueMark(""))]
    #[arg(id = "insecure_http")]
    pub is_remote_plain_http_intended: bool,
}

impl TlsArgs {
    /// Returns the address of the listener, if there is one.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.tls_bind_addr, self.tls_port?))
    }
}
