//! Settings of the gateway.

use std::{error::Error, ffi::OsString, net::IpAddr, path::Path, str::FromStr, time::Duration};

use axolotl_service::{
    bearer::BearerToken,
    origins::Origins,
    registry_urls::{InvalidUrl, RegistryUrls},
    rpc_access::{AllowedMethods, JwtSecret, RpcAccess},
    telemetry::{LogFormat, check_filter},
    tls::{CertificateFault, ServerTls},
    user_file,
};
use clap::{Args, ValueEnum};

/// Default address of the registry.
const DEFAULT_REGISTRY_URL: &str = "http://127.0.0.1:9090";

/// Arguments of `axolotl gateway`.
#[derive(Args, Clone, Debug)]
pub struct GatewayArgs {
    /// JSON-RPC port for clients.
    #[arg(
        long,
        env = "GATEWAY_PORT",
        default_value_t = 8545,
        value_name = "PORT"
    )]
    pub port: u16,
    /// Address to listen on; 0.0.0.0 inside a container.
    #[arg(
        long,
        env = "BIND_ADDR",
        default_value = "127.0.0.1",
        value_name = "ADDR"
    )]
    pub bind_addr: IpAddr,
    /// Registry URL for node discovery, or those of its replicas, comma-separated [default: http://127.0.0.1:9090, unless --nodes is set].
    #[arg(long, env = "REGISTRY_URL", value_parser = registry_urls, value_name = "URL")]
    pub registry_url: Option<String>,
    /// Comma-separated JSON-RPC URLs of nodes, for use without a registry.
    #[arg(
        long,
        env = "GATEWAY_NODES",
        value_delimiter = ',',
        value_name = "URLS"
    )]
    pub nodes: Vec<String>,
    /// Directory in which the gateway keeps its chain's genesis hash and node list across restarts; unset: in memory only.
    #[arg(long, env = "GATEWAY_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<OsString>,
    /// Allowed CORS origins, comma-separated: `local` (this machine), origins such as https://app.example, `*` (all) or
    /// `none`. Browser wallets are always allowed.
    #[arg(
        long,
        env = "RPC_CORS",
        default_value = "local",
        value_name = "ORIGINS"
    )]
    pub rpc_cors: Origins,
    /// File with the token that clients must send as `Authorization: Bearer …`; if unset, no token is required.
    #[arg(
        long = "token-file",
        env = "GATEWAY_TOKEN_FILE",
        value_parser = secret_in::<BearerToken>,
        value_name = "FILE"
    )]
    pub token: Option<BearerToken>,
    /// File with the secret for JSON Web Tokens (HS256, 32 bytes in hex), which the gateway then also accepts.
    #[arg(
        long = "jwt-secret-file",
        env = "GATEWAY_JWT_SECRET_FILE",
        value_parser = secret_in::<JwtSecret>,
        value_name = "FILE"
    )]
    pub jwt_secret: Option<JwtSecret>,
    /// Allowed methods, comma-separated: full names, prefixes such as `eth_`, or `*` for all.
    #[arg(
        long,
        env = "GATEWAY_METHODS",
        default_value = "*",
        value_name = "METHODS"
    )]
    pub methods: AllowedMethods,
    /// File with the nodes' JSON-RPC token.
    #[arg(
        long = "node-token-file",
        env = "RPC_TOKEN_FILE",
        value_parser = secret_in::<BearerToken>,
        value_name = "FILE"
    )]
    pub node_token: Option<BearerToken>,
    /// File with the registry's read token.
    #[arg(long, env = "READ_TOKEN_FILE", value_name = "FILE")]
    pub read_token_file: Option<OsString>,
    /// How long clients cache a nonce (ethers does for 250ms). Their receipts are held back until it has expired. With
    /// `0s`, receipts are neither held back nor waited for.
    #[arg(
        long,
        env = "RECEIPT_DELAY",
        default_value = "250ms",
        value_parser = short_time,
        value_name = "TIME"
    )]
    pub receipt_delay: Duration,
    /// Sign for the ten development accounts, whose keys are public (eth_accounts, eth_sendTransaction, the faucet):
    /// `auto` on chain 7777, `always` or `never`.
    #[arg(
        long,
        env = "DEV_ACCOUNTS",
        default_value = "auto",
        value_name = "WHEN"
    )]
    pub dev_accounts: DevAccounts,
    /// TLS certificate file (PEM, followed by any intermediates); enables HTTPS. Reloaded without a restart.
    #[arg(long, env = "TLS_CERT_FILE", value_name = "FILE")]
    pub tls_cert_file: Option<OsString>,
    /// TLS private key file (PEM).
    #[arg(long, env = "TLS_KEY_FILE", value_name = "FILE")]
    pub tls_key_file: Option<OsString>,
    /// CA bundle (PEM) for HTTPS connections to the registry and nodes [default: the system's CAs].
    #[arg(long, env = "CA_FILE", value_name = "FILE")]
    pub ca: Option<OsString>,
    /// Log format: `text` or `json`.
    #[arg(long, env = "LOG_FORMAT", default_value = "text", value_name = "FORM")]
    pub log_format: LogFormat,
    /// Log filter, such as `info` or `axolotl_gateway=debug`.
    #[arg(long, env = "RUST_LOG", default_value = "info", value_parser = filter, value_name = "FILTER")]
    pub log: String,
}

/// When the gateway signs for the development accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DevAccounts {
    /// On the development chain.
    Auto,
    /// On every chain.
    Always,
    /// Nowhere.
    Never,
}

impl GatewayArgs {
    /// Reads the certificate, if one is named.
    ///
    /// # Errors
    /// When the files are no certificate with its key.
    pub fn tls(&self) -> Result<Option<ServerTls>, CertificateFault> {
        ServerTls::from_settings(self.tls_cert_file.as_deref(), self.tls_key_file.as_deref())
    }

    /// Returns who may call, and what.
    pub(crate) fn access(&self) -> RpcAccess {
        RpcAccess {
            token: self.token.clone(),
            jwt: self.jwt_secret.clone(),
            methods: self.methods.clone(),
        }
    }

    /// Returns the data directory, if one is set.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        self.data_dir
            .as_ref()
            .filter(|name| !name.is_empty())
            .map(Path::new)
    }

    /// Returns the URLs of the registry, if one is to be asked.
    pub(crate) fn registry(&self) -> Option<RegistryUrls> {
        let named = self.registry_url.as_deref().filter(|url| !url.is_empty());
        let usual = self.named_nodes().next().is_none();
        let list = named.or(usual.then_some(DEFAULT_REGISTRY_URL))?;
        Some(
            list.parse()
                .expect("checked when the arguments were parsed"),
        )
    }

    /// Returns the addresses of nodes that were named.
    pub(crate) fn named_nodes(&self) -> impl Iterator<Item = &str> {
        let nodes = self.nodes.iter().map(|url| url.trim());
        nodes.filter(|url| !url.is_empty())
    }
}

/// Checks the URLs of the registry; an empty value counts as unset.
fn registry_urls(list: &str) -> Result<String, InvalidUrl> {
    if !list.is_empty() {
        list.parse::<RegistryUrls>()?;
    }
    Ok(list.to_owned())
}

/// Parses the delay of receipts: requests wait as long.
fn short_time(text: &str) -> Result<Duration, &'static str> {
    let time = user_file::value::duration(text).ok();
    time.filter(|time| *time <= Duration::from_secs(5))
        .ok_or("expected a time up to 5s, such as 250ms")
}

/// Reads the secret in a file.
fn secret_in<T>(file: &str) -> anyhow::Result<T>
where
    T: FromStr,
    T::Err: Error + Send + Sync + 'static,
{
    Ok(user_file::read(file.as_ref())?.parse()?)
}

fn filter(text: &str) -> Result<String, impl Error + Send + Sync + use<>> {
    check_filter(text).map(|()| text.to_owned())
}
