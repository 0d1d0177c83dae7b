//! The settings of a follower, and of a node that serves followers.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use anyhow::Context;
use axolotl_common::tokens::ca_hash_in;
use axolotl_gateway::{HistoryUrl, MAX_RECEIPT_DELAY};
use axolotl_service::{
    http_client::TlsTrust,
    outbound::{ProxySettings, ProxyUrl},
    rpc_access::{ChainExposure, RepublishingWarning, RpcAccess, TokenFile},
    url_secrets::RedactedUrl,
};
use axolotl_settings::{
    ConfigurationFaults, SettingSources,
    marks::{InputFileMark, ManagedNodeMark, SecretMark, SecurityMark},
    value,
};
use clap::{ArgAction, Args};

/// Upstreams are limited because each is polled once a second, and may have several large responses
/// in flight.
const MAX_UPSTREAMS: usize = 8;

/// Following, and being followed.
#[derive(Args, Clone, Debug)]
pub(super) struct FollowArgs {
    /// Run as a follower of these gateways, nodes or followers: their JSON-RPC URLs, comma-separated, the preferred one first.
    /// A follower verifies and executes every block, never votes, and needs no registry or peer port. Set GENESIS_HASH too.
    #[arg(long, env = "FOLLOW", value_name = "URL", value_delimiter = ',', value_parser = upstream_url)]
    #[arg(add = SecretMark, add = ManagedNodeMark::PerNode)]
    follow: Vec<RedactedUrl>,
    /// File with the JSON-RPC token of the upstreams; `NAME:SECRET@` in a URL outranks it. Reloaded without a restart.
    #[arg(long, env = "FOLLOW_TOKEN_FILE", add = InputFileMark::File, add = SecurityMark, add = ManagedNodeMark::PerNode)]
    follow_token_file: Option<PathBuf>,
    /// CA bundle (PEM) for HTTPS connections to the upstreams, beside the system's CAs. Reloaded without a restart.
    #[arg(long, env = "FOLLOW_CA_FILE", add = InputFileMark::Reloaded, add = SecurityMark, add = ManagedNodeMark::PerNode)]
    follow_ca_file: Option<PathBuf>,
    /// On a follower, where the blocks before the genesis are: the directory of `axolotl genesis import --history`, or the
    /// JSON-RPC URL of a frozen node of the old chain. If unset, the upstreams are asked. Other nodes ignore it.
    #[arg(long, env = "HISTORY_URL", value_name = "URL", add = SecretMark, add = ManagedNodeMark::OnRequest)]
    #[arg(value_parser = value::expecting(HistoryUrl::EXPECTED, HistoryUrl::parse))]
    history_url: Option<HistoryUrl>,
    /// On a follower, how long clients cache a nonce (ethers does for 250ms). Their receipts are held back until it has
    /// expired. With `0s`, receipts are neither held back nor waited for. Other nodes ignore it.
    #[arg(
        long,
        env = "RECEIPT_DELAY",
        default_value = "250ms",
        value_name = "TIME"
    )]
    #[arg(value_parser = value::time(Duration::ZERO..=MAX_RECEIPT_DELAY), add = ManagedNodeMark::OnRequest)]
    receipt_delay: Duration,
    /// On a follower, answer a send only when its transaction is final, as a gateway does: `true` or `false`. Other nodes
    /// ignore it.
    #[arg(
        long,
        env = "WAIT_FOR_FINALITY",
        default_value = "false",
        value_name = "BOOL"
    )]
    #[arg(value_parser = value::boolean(), action = ArgAction::Set, add = ManagedNodeMark::OnRequest)]
    wait_for_finality: bool,
    /// HTTP proxy for a follower's calls to FOLLOW and HISTORY_URL, such as http://NAME:PASSWORD@proxy:3128. No other traffic uses it.
    #[arg(long, env = "OUTBOUND_PROXY", value_name = "URL", add = SecretMark, add = ManagedNodeMark::OnRequest)]
    outbound_proxy: Option<ProxyUrl>,
    /// Hosts, domains and networks that are reached without OUTBOUND_PROXY, comma-separated.
    #[arg(long, env = "NO_PROXY", value_name = "HOSTS", add = ManagedNodeMark::OnRequest)]
    no_proxy: Option<String>,
    /// Let followers sync from this node: `true` or `false`; if unset, followers and the nodes of a development chain do.
    #[arg(long, env = "SERVE_FOLLOWERS", value_parser = value::boolean())]
    pub(super) serve_followers: Option<bool>,
}

fn upstream_url(text: &str) -> anyhow::Result<RedactedUrl> {
    const EXPECTED: &str = "expected the HTTP JSON-RPC address of a gateway or node, such as https://gateway.example:8545, or several separated by commas";
    RedactedUrl::parse(text).context(EXPECTED)
}

/// The upstreams of a follower, and how it calls them.
#[derive(Clone, Debug)]
pub struct FollowSettings {
    /// The URLs of the upstreams, the preferred one first. Never empty.
    pub upstreams: Vec<RedactedUrl>,
    /// The token for the upstreams without credentials in their URL.
    pub token_file: Option<TokenFile>,
    /// The CAs that are trusted for HTTPS connections.
    pub tls_trust: TlsTrust,
    /// Where the blocks before the genesis come from. If `None`, the upstreams are asked for them.
    pub history_url: Option<HistoryUrl>,
    /// How long the follower's clients cache a nonce.
    pub receipt_delay: Duration,
    /// Whether a send is answered only when its transaction is final.
    pub waits_for_finality: bool,
    /// The proxy settings for calls to the upstreams and to `history_url`.
    pub proxy_settings: ProxySettings,
}

impl FollowSettings {
    /// Returns a warning if serving JSON-RPC at `address` would expose data for which the upstreams
    /// require credentials.
    pub(super) fn republishing(
        &self,
        address: IpAddr,
        access: &RpcAccess,
    ) -> Option<RepublishingWarning> {
        let exposure = ChainExposure {
            sends_token_upstream: self.token_file.is_some(),
            upstream_urls: self
                .upstreams
                .iter()
                .map(RedactedUrl::reveal_parts)
                .collect(),
            listen_address: address,
            client_access: access,
            token_setting_name: "RPC_TOKEN_FILE",
        };
        exposure.republishing()
    }
}

impl FollowArgs {
    pub(super) fn is_follower(&self) -> bool {
        !self.follow.is_empty()
    }

    /// Returns the settings of a follower; `None` for any other node.
    pub(super) fn settings(
        self,
        sources: &SettingSources,
        faults: &mut ConfigurationFaults,
    ) -> Option<FollowSettings> {
        let mut upstreams = Vec::new();
        for url in self.follow {
            if !upstreams.contains(&url) {
                upstreams.push(url);
            }
        }

        if upstreams.len() > MAX_UPSTREAMS {
            faults.add(format!(
                "FOLLOW has {} URLs; specify at most {MAX_UPSTREAMS}",
                upstreams.len()
            ));
        }

        let configured_cas = self
            .follow_ca_file
            .map(|file| TlsTrust::from_file_reloading(file, ca_hash_in));
        let trust = match faults
            .check_transient("FOLLOW_CA_FILE", configured_cas.transpose())
            .flatten()
        {
            // Trust the system's CAs too: the upstreams may belong to several members, some with a
            // private CA and some with a public one.
            Some(TlsTrust::Reloaded(current)) => {
                TlsTrust::Reloaded(std::sync::Arc::new(move || current().with_system()))
            }
            _ => TlsTrust::System,
        };

        let token = faults.load(
            "FOLLOW_TOKEN_FILE",
            self.follow_token_file.as_deref(),
            TokenFile::open,
        );

        (!upstreams.is_empty()).then_some(FollowSettings {
            upstreams,
            token_file: token,
            tls_trust: trust,
            history_url: self.history_url,
            receipt_delay: self.receipt_delay,
            waits_for_finality: self.wait_for_finality,
            proxy_settings: ProxySettings::new(self.outbound_proxy, self.no_proxy.as_deref())
                .with_environment(|name| sources.variable(name).is_some()),
        })
    }
}
