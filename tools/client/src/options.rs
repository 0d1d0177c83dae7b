//! Options that several commands share.

use std::{
    ffi::OsString,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    num::NonZeroUsize,
    path::PathBuf,
    time::Duration,
};

use alloy_primitives::Address;
use anyhow::Context;
use axolotl_common::tokens::ca_hash_in;
use axolotl_service::{
    bearer::BearerToken,
    http_client::Trust,
    registry_urls::{InvalidUrl, RegistryUrls},
    rpc_access::Unauthorized,
    user_file,
};
use clap::Args;

use super::{
    json_rpc::{Endpoint, JsonRpc, RpcError},
    output::Usage,
    registry::DEFAULT_REGISTRY_URL,
    wallet::{Wallet, read_address},
};

/// Timeout of one call to a node or registry.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Default address of a node's JSON-RPC.
pub const DEFAULT_RPC_URL: &str = "http://127.0.0.1:8545";

/// Which node is asked.
#[derive(Args, Clone, Debug)]
pub struct RpcArgs {
    /// JSON-RPC URL of a node or gateway.
    #[arg(long, env = "AXOLOTL_RPC", default_value = DEFAULT_RPC_URL, value_name = "URL")]
    pub rpc: String,
    #[command(flatten)]
    token: RpcTokenArgs,
}

/// What nodes ask for.
#[derive(Args, Clone, Debug)]
pub struct RpcTokenArgs {
    /// File with the JSON-RPC token, if the node or gateway requires one.
    #[arg(long, env = "RPC_TOKEN_FILE", value_name = "FILE")]
    rpc_token_file: Option<PathBuf>,
}

impl RpcTokenArgs {
    /// Reads the token, if a file is named.
    ///
    /// # Errors
    /// When the file cannot be read or holds no token.
    pub fn read(&self) -> anyhow::Result<Option<BearerToken>> {
        let Some(file) = &self.rpc_token_file else {
            return Ok(None);
        };
        let read = || anyhow::Ok(user_file::read(file)?.parse::<BearerToken>()?);
        let token = read().with_context(|| format!("--rpc-token-file {}", file.display()));
        token.map(Some)
    }
}

impl RpcArgs {
    /// Returns a client of the node.
    ///
    /// # Errors
    /// When the address is invalid, or the token cannot be read.
    pub fn client(&self) -> anyhow::Result<JsonRpc> {
        check_url("--rpc", &self.rpc)?;
        let (url, token) = (self.rpc.clone(), self.token.read()?);
        JsonRpc::at(&Endpoint { url, token }, CALL_TIMEOUT)
    }
}

/// Parses a time with its unit.
///
/// # Errors
/// The expected form.
pub fn time(text: &str) -> Result<Duration, &'static str> {
    user_file::value::duration(text)
        .map_err(|_| "expected a time with its unit, such as 5s or 250ms")
}

/// Parses a number from 1.
///
/// # Errors
/// The expected form.
pub fn count(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "expected a whole number from 1")
}

/// Returns an address at which a program can be reached that listens on this one: for the unspecified
/// address, that is the machine's own.
pub fn asked_at(listens: IpAddr) -> IpAddr {
    match listens {
        IpAddr::V4(any) if any.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(any) if any.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        other => other,
    }
}

/// Turns a failed call into an error for the user: what happened, and what to do.
pub fn advise(error: RpcError) -> anyhow::Error {
    match &error {
        RpcError::Unreachable {
            is_silent: false, ..
        } => anyhow::anyhow!("{error}\nCheck the address in --rpc or AXOLOTL_RPC."),
        RpcError::Unreachable { .. } => anyhow::anyhow!(
            "{error}\nIs a chain running there? Start one with `axolotl up` or \
             ./scripts/start-auto-scaling.sh, or specify another address with --rpc or AXOLOTL_RPC: \
             `axolotl status` shows those of all nodes."
        ),
        RpcError::Unexpected { .. } => anyhow::anyhow!(
            "{error}\nIs it the JSON-RPC port (8545) of an Axolotl node? Check --rpc."
        ),
        RpcError::Refused {
            reason: Some(reason),
            ..
        } if wants_token(reason) => anyhow::anyhow!(
            "{error}\nName the file with its token: --rpc-token-file or RPC_TOKEN_FILE."
        ),
        RpcError::Refused { .. } => error.into(),
    }
}

fn wants_token(reason: &str) -> bool {
    let refusals = [Unauthorized::Missing, Unauthorized::Wrong];
    refusals.iter().any(|refusal| refusal.code() == reason)
}

/// Which registry is asked.
#[derive(Args, Clone, Debug)]
pub struct RegistryArgs {
    /// Registry URL, or those of its replicas, comma-separated; also read from REGISTRY_URL [default: http://127.0.0.1:9090].
    #[arg(long, env = "AXOLOTL_REGISTRY", value_name = "URL")]
    pub registry: Option<String>,
    /// Alias of --registry, under the name that nodes use.
    #[arg(long, env = "REGISTRY_URL", hide = true, value_name = "URL")]
    pub registry_url: Option<String>,
    /// File with the registry's read token or admin token, if it requires one.
    #[arg(long, env = "READ_TOKEN_FILE", value_name = "FILE")]
    pub read_token_file: Option<PathBuf>,
    /// For HTTPS: file with the registry's CA (its `ca.pem`), or with a join token, which pins it [default: the
    /// system's CAs].
    #[arg(long, env = "CA_FILE", value_name = "FILE")]
    pub ca: Option<OsString>,
}

impl RegistryArgs {
    /// Returns the arguments for the registry at this address, which wants to see no token.
    pub fn at(url: String) -> Self {
        Self {
            registry: Some(url),
            registry_url: None,
            read_token_file: None,
            ca: None,
        }
    }

    /// Returns an HTTP client for the registry.
    ///
    /// # Errors
    /// When the file with its CA cannot be used.
    pub fn client(&self, timeout: Duration) -> anyhow::Result<reqwest::Client> {
        let ca = self.ca.as_deref().filter(|name| !name.is_empty());
        let trust = match ca {
            Some(file) => Trust::from_file(file.as_ref(), ca_hash_in).context("--ca")?,
            None => Trust::System,
        };
        Ok(crate::http::client_of(trust, None, timeout)?)
    }

    /// Returns the registry's address, if one was given.
    pub fn named(&self) -> Option<&str> {
        let named = [&self.registry, &self.registry_url];
        let mut given = named.into_iter().flatten().map(String::as_str);
        given.find(|url| !url.is_empty())
    }

    /// Returns the registry's address, or the list of them, as given.
    pub fn url(&self) -> &str {
        self.named().unwrap_or(DEFAULT_REGISTRY_URL)
    }

    /// Returns the registry's URLs.
    ///
    /// # Errors
    /// A [`Usage`] error that names the entry that is not a URL.
    pub fn urls(&self) -> Result<RegistryUrls, Usage> {
        let urls = self.url().parse();
        urls.map_err(|InvalidUrl(url)| not_an_address("--registry", &url))
    }
}

/// How results are printed.
#[derive(Args, Clone, Debug)]
pub struct OutputArgs {
    /// Print one JSON document instead of text.
    #[arg(long)]
    pub json: bool,
}

/// Where the wallet is.
#[derive(Args, Clone, Debug)]
pub struct WalletArgs {
    /// Directory of the keystore files [default: ~/.axolotl/wallet].
    #[arg(long, env = "AXOLOTL_WALLET", value_name = "DIR")]
    pub wallet: Option<PathBuf>,
}

impl WalletArgs {
    /// Returns the address that `who` is, or that the wallet has under this name.
    pub fn address(&self, who: &str) -> Result<Address, Usage> {
        match read_address(who) {
            Err(Usage(fault)) if !who.starts_with("0x") => Wallet::new(self.wallet.as_deref())
                .and_then(|wallet| wallet.resolve(who))
                .map_err(|error| Usage(format!("{fault}; {error:#}"))),
            read => read,
        }
    }
}

/// Checks whether this program can use `url`.
///
/// # Errors
/// A [`Usage`] error that names the option.
pub fn check_url(option: &str, url: &str) -> Result<(), Usage> {
    let schemes = ["http://", "https://"];
    let rest = schemes.iter().find_map(|scheme| url.strip_prefix(scheme));
    if rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['/', ':'])) {
        return Ok(());
    }
    Err(not_an_address(option, url))
}

fn not_an_address(option: &str, url: &str) -> Usage {
    let example = match option {
        "--registry" => DEFAULT_REGISTRY_URL,
        _ => DEFAULT_RPC_URL,
    };
    Usage(format!(
        "{option} {url:?}: expected an address such as {example}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_that_cannot_be_asked_are_refused_with_the_reason() {
        for good in [
            "http://a",
            "http://127.0.0.1:8545/",
            "http://[::1]:1",
            "https://a:9443",
        ] {
            assert!(check_url("--rpc", good).is_ok(), "{good}");
        }
        for (bad, why) in [
            ("https://", "expected"),
            ("127.0.0.1:8545", "expected"),
            ("http://", "expected"),
            ("http://:8545", "expected"),
            ("", "expected"),
        ] {
            let text = check_url("--rpc", bad).unwrap_err().to_string();
            assert!(text.contains(why) && text.contains("--rpc"), "{text}");
        }
    }

    #[test]
    fn the_tools_own_variable_comes_before_that_of_the_nodes() {
        let args = |registry: Option<&str>, registry_url: Option<&str>| RegistryArgs {
            registry: registry.map(str::to_owned),
            registry_url: registry_url.map(str::to_owned),
            read_token_file: None,
            ca: None,
        };
        assert_eq!(args(Some("http://a"), Some("http://b")).url(), "http://a");
        assert_eq!(args(Some(""), Some("http://b")).url(), "http://b");
        assert_eq!(args(None, None).url(), DEFAULT_REGISTRY_URL);
        assert_eq!(args(None, None).named(), None);
    }
}
