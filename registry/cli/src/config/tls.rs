//! Settings of the listener for other machines, and of plain HTTP in its place.

use std::net::{IpAddr, SocketAddr};

use clap::Args;

use super::Faults;

/// Arguments about the listener for other machines, as they were written.
#[derive(Debug, Args)]
pub struct TlsArgs {
    /// TLS port of the API, for nodes and operators on other machines, such as 9443. Join tokens pin its CA. If unset,
    /// TLS is off.
    #[arg(long, env = "TLS_PORT", value_name = "PORT")]
    pub tls_port: Option<String>,
    /// Address to listen on with TLS.
    #[arg(
        long,
        env = "TLS_BIND_ADDR",
        default_value = "0.0.0.0",
        value_name = "ADDR"
    )]
    pub tls_bind_addr: String,
    /// Whether plain HTTP from other machines is intended, if BIND_ADDR permits it: true or false. Unless true,
    /// `/status` shows a warning.
    #[arg(
        long,
        env = "INSECURE_HTTP",
        default_value = "false",
        value_name = "BOOL"
    )]
    pub insecure_http: String,
}

impl TlsArgs {
    /// Reads and checks the settings; `None` when there is no such listener or one of them is wrong.
    pub(super) fn read(&self, faults: &mut Faults) -> Option<SocketAddr> {
        let port = self.tls_port.as_deref().filter(|port| !port.is_empty())?;
        let port = faults.parse::<u16>("TLS_PORT", port, "a port, 0 to 65535");
        let ip = faults.parse::<IpAddr>("TLS_BIND_ADDR", &self.tls_bind_addr, "an IP address");
        Some(SocketAddr::new(ip?, port?))
    }

    /// Returns whether other machines are meant to call by plain HTTP.
    pub(super) fn read_insecure(&self, faults: &mut Faults) -> Option<bool> {
        let choices = [("false", false), ("true", true)];
        faults.choice("INSECURE_HTTP", &self.insecure_http, &choices)
    }
}
