//! The flags that say how the old node is reached.

use std::path::{Path, PathBuf};

use axolotl_client::{
    json_rpc::JsonRpcEndpoint,
    options::{RpcTokenArgs, read_ca_file},
    output::UsageError,
};
use axolotl_service::{
    http_client::TlsTrust,
    outbound::{ProxySettings, ProxyUrl},
};
use clap::Args;
use indicatif::ProgressBar;

use super::OldNode;

/// How the old node is reached.
#[derive(Args, Clone, Debug)]
pub(crate) struct ConnectionArgs {
    /// HTTP proxy for calls to the old node, such as http://NAME:PASSWORD@proxy:3128.
    // Parsed later, because clap would print an invalid value together with its password.
    #[arg(long, env = "OUTBOUND_PROXY", value_name = "URL")]
    outbound_proxy: Option<String>,
    /// Hosts, domains and networks that are reached without OUTBOUND_PROXY, comma-separated.
    #[arg(long, env = "NO_PROXY", value_name = "HOSTS")]
    no_proxy: Option<String>,
    /// For HTTPS: CA bundle (PEM) that is trusted beside the system's CAs.
    #[arg(id = "ca", long = "ca", env = "CA_FILE", value_name = "FILE")]
    extra_ca_file: Option<PathBuf>,
}

impl ConnectionArgs {
    /// Connects to the new chain. As in a gateway, the proxy is only for the old node.
    pub(crate) fn connect_to_new_chain(
        &self,
        JsonRpcEndpoint { url, token }: JsonRpcEndpoint,
        chain_trust: TlsTrust,
        progress: &ProgressBar,
    ) -> anyhow::Result<OldNode> {
        let direct = ProxySettings::new(None, None);
        let trust = self.trust_by_flag(&url)?.unwrap_or(chain_trust);
        OldNode::connect("--rpc", &url, token.as_ref(), &direct, trust, progress)
    }

    /// Connects to the URL that `flag` names.
    pub(crate) fn connect(
        &self,
        flag: &str,
        url: &str,
        token_file: Option<&Path>,
        progress: &ProgressBar,
    ) -> anyhow::Result<OldNode> {
        let rpc_token_file = token_file.map(PathBuf::from);
        let token = RpcTokenArgs { rpc_token_file }.read()?;

        let proxy = self
            .outbound_proxy
            .as_deref()
            .map(str::parse::<ProxyUrl>)
            .transpose()
            .map_err(|why| UsageError(format!("OUTBOUND_PROXY: {why}")))?;
        let outbound = ProxySettings::new(proxy, self.no_proxy.as_deref());

        let trust = self.trust_by_flag(url)?.unwrap_or(TlsTrust::System);
        OldNode::connect(flag, url, token.as_ref(), &outbound, trust, progress)
    }

    /// Returns the CAs of `--ca`, if it is given and `url` uses TLS.
    fn trust_by_flag(&self, url: &str) -> anyhow::Result<Option<TlsTrust>> {
        let has_tls = url.trim().to_ascii_lowercase().starts_with("https:");
        let Some(file) = self.extra_ca_file.as_deref().filter(|_| has_tls) else {
            return Ok(None);
        };

        // Trust the system's CAs too. `CA_FILE` may be set for the new chain, whose CA has not
        // signed the old node's certificate.
        Ok(Some(read_ca_file(file)?.with_system()))
    }
}
