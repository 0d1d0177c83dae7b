//! Options that several commands share.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use alloy_primitives::Address;
use anyhow::Context;
use axolotl_common::tokens::ca_hash_in;
use axolotl_service::{
    bearer::{BearerToken, InvalidBearerToken},
    http_client::{TlsTrust, is_loopback},
    http_url,
    pem::skipped_certificates,
    registry_urls::{InvalidUrl, RegistryUrls},
    rpc_access::{Unauthorized, read_client_token, read_plain_token},
    url_secrets, user_file,
};
use axolotl_settings::value;
use clap::Args;

use super::{
    json_rpc::RpcError,
    output::{self, UsageError},
    registry::{DEFAULT_REGISTRY_URL, RegistryClient},
    wallet::{Wallet, read_address},
};

/// Timeout of one call to a node or registry.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Default address of a node's JSON-RPC.
pub const DEFAULT_RPC_URL: &str = "http://127.0.0.1:8545";

/// Heading of the flags that select a chain.
pub const WHICH_CHAIN: &str = "Which chain (default: the one on this machine)";

/// Which of this machine's chains is meant.
#[derive(Args, Clone, Debug, Default)]
pub struct LocalArgs {
    /// The chain of `axolotl up` in this directory.
    #[arg(long = "home", env = "AXOLOTL_HOME", value_name = "DIR", help_heading = WHICH_CHAIN)]
    #[arg(id = "home")]
    pub local_chain_dir: Option<PathBuf>,
    /// The chain of `axolotl up --docker`, or of Compose.
    #[arg(id = "docker", long = "docker", help_heading = WHICH_CHAIN)]
    pub should_use_docker_chain: bool,
}

/// Which node is asked.
#[derive(Args, Clone, Debug)]
pub struct RpcArgs {
    /// A chain on this machine.
    #[command(flatten)]
    pub local_chain: LocalArgs,
    /// Any node or gateway.
    #[command(flatten)]
    pub endpoint: EndpointArgs,
}

/// A JSON-RPC endpoint.
#[derive(Args, Clone, Debug)]
pub struct EndpointArgs {
    /// JSON-RPC URL of a node or gateway.
    #[arg(long = "rpc", env = "AXOLOTL_RPC", default_value = DEFAULT_RPC_URL, value_name = "URL", help_heading = WHICH_CHAIN)]
    #[arg(id = "rpc")]
    pub rpc_url: String,
    #[command(flatten)]
    pub token: RpcTokenArgs,
}

/// What nodes ask for.
#[derive(Args, Clone, Debug)]
pub struct RpcTokenArgs {
    /// File with the JSON-RPC token, if the node or gateway requires one.
    #[arg(long, env = "RPC_TOKEN_FILE", value_name = "FILE", help_heading = WHICH_CHAIN)]
    pub rpc_token_file: Option<PathBuf>,
}

impl RpcTokenArgs {
    /// Reads the token, if a file is named.
    ///
    /// # Errors
    /// When the file cannot be read or holds no token.
    pub fn read(&self) -> anyhow::Result<Option<BearerToken>> {
        self.rpc_token_file
            .as_deref()
            .map(|file| {
                read_client_token(file)
                    .with_context(|| format!("--rpc-token-file {}", file.display()))
            })
            .transpose()
    }
}

/// The token that a client sends to a registry: the first one in a file of admin or read tokens.
#[derive(Clone, Debug)]
pub struct RegistryClientToken {
    file: Option<PathBuf>,
    /// The token at the start of the command, which is used if the file cannot be read again.
    initial_token: BearerToken,
}

impl FromStr for RegistryClientToken {
    type Err = InvalidBearerToken;

    /// Returns a token that never changes.
    fn from_str(secret: &str) -> Result<Self, InvalidBearerToken> {
        Ok(Self {
            file: None,
            initial_token: secret.parse()?,
        })
    }
}

impl RegistryClientToken {
    /// Returns the token to send with the next request.
    ///
    /// A regular file is read again each time, so that a long-running command keeps working after
    /// the token is rotated. A pipe is read only once.
    pub fn current(&self) -> BearerToken {
        self.file
            .as_deref()
            .filter(|file| file.is_file())
            .and_then(|file| read_plain_token(file).ok())
            .unwrap_or_else(|| self.initial_token.clone())
    }
}

/// Reads the token in the file that a flag names.
///
/// # Errors
/// When the file cannot be read or holds no token.
pub fn read_token(flag: &str, file: &Path) -> anyhow::Result<RegistryClientToken> {
    let initial_token =
        read_plain_token(file).with_context(|| format!("{flag} {}", file.display()))?;
    Ok(RegistryClientToken {
        file: Some(file.to_owned()),
        initial_token,
    })
}

/// Parses a duration with its unit, such as `5s`.
///
/// # Errors
/// When the text is not a duration. The message describes the expected form.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    user_file::value::duration(text)
}

/// Parses a positive integer.
///
/// # Errors
/// When the text is not a positive integer. The message describes the expected form.
pub fn parse_positive(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "expected a whole number from 1")
}

/// Returns the address at which to reach a server that listens on `listen_address`. The unspecified
/// address (`0.0.0.0` or `::`) becomes the loopback address.
pub fn connect_address(listen_address: IpAddr) -> IpAddr {
    match listen_address {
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
        RpcError::Unreachable { url, .. } if !is_loopback(url) => anyhow::anyhow!(
            "{error}\nCheck the address, or try another gateway with --rpc. `axolotl status` shows whether the chain is running."
        ),
        RpcError::Unreachable { .. } => anyhow::anyhow!(
            "{error}\nIs a chain running there? Start one with `axolotl up` or \
             ./scripts/start-auto-scaling.sh, or specify another address with --rpc or AXOLOTL_RPC: \
             `axolotl status` shows those of all nodes."
        ),
        RpcError::Unexpected { .. } => anyhow::anyhow!(
            "{error}\nIs it the JSON-RPC port (8545) of an Axolotl node? Check --rpc."
        ),
        RpcError::Refused { .. } if is_token_refusal(&error) => anyhow::anyhow!(
            "{error}\nName the file with its token: --rpc-token-file or RPC_TOKEN_FILE."
        ),
        RpcError::Refused { .. } => error.into(),
    }
}

/// Returns whether a call was refused for a missing or wrong token.
pub fn is_token_refusal(error: &RpcError) -> bool {
    let codes = [Unauthorized::Missing.code(), Unauthorized::Wrong.code()];
    matches!(error, RpcError::Refused { reason: Some(reason), .. } if codes.contains(&&**reason))
}

/// Which registry is asked.
#[derive(Args, Clone, Debug, Default)]
pub struct RegistryArgs {
    /// A chain on this machine.
    #[command(flatten)]
    pub local_chain: LocalArgs,
    /// Registry URL, or those of its replicas, comma-separated; also read from REGISTRY_URL.
    #[arg(long = "registry", env = "AXOLOTL_REGISTRY", value_name = "URL", help_heading = WHICH_CHAIN)]
    #[arg(id = "registry")]
    pub registry_urls: Option<String>,
    /// Alias of --registry, under the name that nodes use.
    #[arg(
        long = "registry-url",
        env = "REGISTRY_URL",
        hide = true,
        value_name = "URL"
    )]
    #[arg(id = "registry_url")]
    pub registry_urls_alias: Option<String>,
    /// File with the registry's read token or admin token, if it requires one.
    #[arg(long, env = "READ_TOKEN_FILE", value_name = "FILE", help_heading = WHICH_CHAIN)]
    pub read_token_file: Option<PathBuf>,
    /// For HTTPS: file with the registry's CA (its `ca.pem`), or with a join token, which pins it [default: the
    /// system's CAs].
    #[arg(long = "ca", env = "CA_FILE", value_name = "FILE", help_heading = WHICH_CHAIN)]
    #[arg(id = "ca", value_parser = value::optional_path())]
    pub ca_or_join_token_file: Option<PathBuf>,
}

impl RegistryArgs {
    /// Returns a client of the comma-separated `urls`. It sends `token` if there is one, and
    /// otherwise the token from `--read-token-file`.
    ///
    /// # Errors
    /// When an entry is not a URL, or a file cannot be used.
    pub fn client(
        &self,
        urls: &str,
        token: Option<RegistryClientToken>,
    ) -> anyhow::Result<RegistryClient> {
        let urls: RegistryUrls = urls
            .parse()
            .map_err(|InvalidUrl(url)| not_an_address("--registry", &url))?;

        let has_tls = urls
            .all()
            .iter()
            .any(|url| url.reveal_parts().scheme() == "https");
        let ca_file = self
            .ca_or_join_token_file
            .as_deref()
            .filter(|file| has_tls && !file.as_os_str().is_empty());
        let trust = match ca_file {
            Some(file) => read_ca_file(file)?,
            None => TlsTrust::System,
        };

        let token = match (token, &self.read_token_file) {
            (None, Some(file)) => Some(read_token("--read-token-file", file)?),
            (token, _) => token,
        };

        RegistryClient::new(urls, trust, token)
    }

    /// Returns the registry's address, if one was given.
    pub fn named(&self) -> Option<&str> {
        [&self.registry_urls, &self.registry_urls_alias]
            .into_iter()
            .flatten()
            .map(String::as_str)
            .find(|url| !url.is_empty())
    }
}

/// How results are printed.
#[derive(Args, Clone, Debug, Default)]
pub struct OutputArgs {
    /// Print one JSON document instead of text.
    #[arg(long)]
    pub json: bool,
}

/// Where the wallet is.
#[derive(Args, Clone, Debug)]
pub struct WalletArgs {
    /// Directory of the keystore files [default: ~/.axolotl/wallet].
    #[arg(
        id = "wallet",
        long = "wallet",
        env = "AXOLOTL_WALLET",
        value_name = "DIR"
    )]
    pub wallet_dir: Option<PathBuf>,
}

impl WalletArgs {
    /// Parses `account` as an address, or else looks it up as a name in the wallet.
    pub fn address(&self, account: &str) -> Result<Address, UsageError> {
        match read_address(account) {
            Err(UsageError(fault)) if !account.starts_with("0x") => {
                Wallet::new(self.wallet_dir.as_deref())
                    .and_then(|wallet| wallet.resolve(account))
                    .map_err(|error| UsageError(format!("{fault}; {error:#}")))
            }
            parse_result => parse_result,
        }
    }
}

/// Reads the file of `--ca`, and warns of the certificates in it that cannot be used.
pub fn read_ca_file(file: &Path) -> anyhow::Result<TlsTrust> {
    let trust = TlsTrust::from_file(file, ca_hash_in).context("--ca")?;
    for skipped in skipped_certificates(file) {
        output::note(&format!("warning: --ca cannot be used in full: {skipped}"));
    }
    Ok(trust)
}

/// Checks that `url` is an HTTP or HTTPS URL with a host.
///
/// # Errors
/// A [`UsageError`] error that names the option.
pub fn check_url(option: &str, url: &str) -> Result<(), UsageError> {
    let schemes = ["http://", "https://"];
    let has_scheme_and_no_extra_slash = schemes
        .iter()
        .find_map(|scheme| url.strip_prefix(scheme))
        .is_some_and(|after_scheme| !after_scheme.starts_with('/'));

    if has_scheme_and_no_extra_slash && http_url::parse(url).is_some() {
        return Ok(());
    }
    Err(not_an_address(option, url))
}

/// Returns the usage error for an invalid `url` in `option`, without the secrets of the URL.
pub(crate) fn not_an_address(option: &str, url: &str) -> UsageError {
    let example = match option {
        "--registry" => DEFAULT_REGISTRY_URL,
        "--node" => "http://127.0.0.1:8080",
        _ => DEFAULT_RPC_URL,
    };
    let may_have_password = url.contains('@');
    let hint = if may_have_password {
        "; percent-encode special characters in the password, which is not shown here"
    } else {
        ""
    };

    let url = url_secrets::shown(url);
    UsageError(format!(
        "{option} {url:?}: expected an address such as {example}{hint}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_token_follows_a_rotation_of_its_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (old, new) = ("the-old-secret-of-ann", "the-new-secret-of-ann");
        std::fs::write(&file, format!("ann {old}\nann {new} *")).unwrap();
        let token = read_token("--admin-token-file", file.path()).unwrap();
        assert!(token.current().matches(old));
        std::fs::write(&file, format!("ann {new}\nann {old} *")).unwrap();
        assert!(token.current().matches(new));
    }

    #[test]
    fn invalid_urls_are_refused_with_the_expected_form() {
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
    fn an_unreachable_rpc_error_suggests_starting_a_chain_only_for_localhost_urls() {
        for (url, is_local) in [
            ("http://127.0.0.1:8545", true),
            ("http://localhost:8545", true),
            ("http://[::1]:8545", true),
            ("https://10.0.0.1:8545", false),
            ("https://rpc.example.org", false),
        ] {
            let error = RpcError::Unreachable {
                url: url.to_owned(),
                why: "refused".to_owned(),
                is_silent: true,
            };
            let text = advise(error).to_string();
            assert_eq!(text.contains("axolotl up"), is_local, "{text}");
            assert!(text.contains("--rpc"), "{text}");
        }
    }
}
