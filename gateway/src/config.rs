//! Settings of the gateway.

use std::{error::Error, ffi::OsString, fs, net::IpAddr, str::FromStr, time::Duration};

use axolotl_service::{
    bearer::BearerToken,
    origins::Origins,
    rpc_access::{AllowedMethods, JwtSecret, RpcAccess},
    telemetry::{LogFormat, check_filter},
};
use clap::{Args, ValueEnum};

/// Default address of the registry.
const DEFAULT_REGISTRY_URL: &str = "http://127.0.0.1:9090";

/// Arguments of `axolotl gateway`.
#[derive(Args, Clone, Debug)]
pub struct GatewayArgs {
    /// Port on which clients find the chain.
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
    /// Registry that knows the nodes [default: http://127.0.0.1:9090, unless nodes are named].
    #[arg(long, env = "REGISTRY_URL", value_name = "URL")]
    pub registry_url: Option<String>,
    /// JSON-RPC addresses of nodes, separated by commas, where there is no registry.
    #[arg(
        long,
        env = "GATEWAY_NODES",
        value_delimiter = ',',
        value_name = "URLS"
    )]
    pub nodes: Vec<String>,
    /// Web pages that may call, by origin, separated by commas: `local` (of this machine), others such as
    /// https://app.example, `*` (all) or `none`. Wallets in browsers always may.
    #[arg(
        long,
        env = "RPC_CORS",
        default_value = "local",
        value_name = "ORIGINS"
    )]
    pub rpc_cors: Origins,
    /// File with the token that clients must show, as `Authorization: Bearer …`; unset: anybody who reaches the port may call.
    #[arg(
        long = "token-file",
        env = "GATEWAY_TOKEN_FILE",
        value_parser = secret_in::<BearerToken>,
        value_name = "FILE"
    )]
    pub token: Option<BearerToken>,
    /// File with the secret of JSON Web Tokens (HS256, 32 bytes in hexadecimal) that open the gateway, too.
    #[arg(
        long = "jwt-secret-file",
        env = "GATEWAY_JWT_SECRET_FILE",
        value_parser = secret_in::<JwtSecret>,
        value_name = "FILE"
    )]
    pub jwt_secret: Option<JwtSecret>,
    /// Methods that clients may call, separated by commas: whole names, prefixes such as `eth_`, or `*` for all.
    #[arg(
        long,
        env = "GATEWAY_METHODS",
        default_value = "*",
        value_name = "METHODS"
    )]
    pub methods: AllowedMethods,
    /// File with the token that the nodes ask for.
    #[arg(
        long = "node-token-file",
        env = "RPC_TOKEN_FILE",
        value_parser = secret_in::<BearerToken>,
        value_name = "FILE"
    )]
    pub node_token: Option<BearerToken>,
    /// File with the token that the registry asks its readers for.
    #[arg(long, env = "READ_TOKEN_FILE", value_name = "FILE")]
    pub read_token_file: Option<OsString>,
    /// A receipt is shown no sooner than this after its transaction was sent here. Clients that cache an account's nonce,
    /// as ethers does for 250ms, would sign the next one with a nonce that is used. `0s` shows it at once.
    #[arg(
        long,
        env = "RECEIPT_DELAY",
        default_value = "250ms",
        value_parser = short_time,
        value_name = "TIME"
    )]
    pub receipt_delay: Duration,
    /// Sign for the ten development accounts, whose keys everybody knows (eth_accounts, eth_sendTransaction, the faucet):
    /// `auto` on chain 7777, `always` or `never`.
    #[arg(
        long,
        env = "DEV_ACCOUNTS",
        default_value = "auto",
        value_name = "WHEN"
    )]
    pub dev_accounts: DevAccounts,
    /// File with a certificate (PEM, intermediate ones after it): clients then call by https. A new one is taken without a
    /// restart.
    #[arg(long, env = "TLS_CERT_FILE", value_name = "FILE")]
    pub tls_cert_file: Option<OsString>,
    /// File with the key of that certificate (PEM).
    #[arg(long, env = "TLS_KEY_FILE", value_name = "FILE")]
    pub tls_key_file: Option<OsString>,
    /// File with the CAs of a registry and of nodes that are called by https (PEM) [default: those of the system].
    #[arg(long, env = "CA_FILE", value_name = "FILE")]
    pub ca: Option<OsString>,
    /// Form of log lines: `text` or `json`.
    #[arg(long, env = "LOG_FORMAT", default_value = "text", value_name = "FORM")]
    pub log_format: LogFormat,
    /// What is logged, such as `info` or `axolotl_gateway=debug`.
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
    /// Returns who may call, and what.
    pub(crate) fn access(&self) -> RpcAccess {
        RpcAccess {
            token: self.token.clone(),
            jwt: self.jwt_secret.clone(),
            methods: self.methods.clone(),
        }
    }

    /// Returns the address of the registry, if one is to be asked.
    pub(crate) fn registry(&self) -> Option<&str> {
        let named = self.registry_url.as_deref().filter(|url| !url.is_empty());
        let usual = self.named_nodes().next().is_none();
        named
            .or(usual.then_some(DEFAULT_REGISTRY_URL))
            .map(|url| url.trim_end_matches('/'))
    }

    /// Returns the addresses of nodes that were named.
    pub(crate) fn named_nodes(&self) -> impl Iterator<Item = &str> {
        let nodes = self.nodes.iter().map(|url| url.trim());
        nodes.filter(|url| !url.is_empty())
    }
}

/// Parses the delay of receipts: requests wait as long.
fn short_time(text: &str) -> Result<Duration, &'static str> {
    let time = humantime::parse_duration(text).ok();
    time.filter(|time| *time <= Duration::from_secs(5))
        .ok_or("expected a time up to 5s, such as 250ms")
}

/// Reads the secret in a file.
fn secret_in<T>(file: &str) -> anyhow::Result<T>
where
    T: FromStr,
    T::Err: Error + Send + Sync + 'static,
{
    Ok(fs::read_to_string(file)?.parse()?)
}

fn filter(text: &str) -> Result<String, impl Error + Send + Sync + use<>> {
    check_filter(text).map(|()| text.to_owned())
}
