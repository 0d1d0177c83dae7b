//! The settings of a follower, and of a node that serves followers.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use anyhow::Context;
use axolotl_common::tokens::ca_hash_in;
use axolotl_gateway::{HistoryUrl, MAX_RECEIPT_DELAY};
use axolotl_service::{
    basic_auth,
    http_client::TlsTrust,
    outbound::{ProxySettings, ProxyUrl},
    rpc_access::TokenFile,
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
    #[arg(long = "follow", env = "FOLLOW", value_name = "URL", value_delimiter = ',', value_parser = upstream_url)]
    #[arg(id = "follow", add = SecretMark, add = ManagedNodeMark::PerNode)]
    upstream_urls: Vec<RedactedUrl>,
    /// File with the JSON-RPC token of the upstreams without `NAME:SECRET@` in their URL. They must be on one host, unless
    /// WITHOUT has `separate-tokens`. Reloaded without a restart.
    #[arg(long = "follow-token-file", env = "FOLLOW_TOKEN_FILE", add = InputFileMark::File, add = SecurityMark, add = ManagedNodeMark::PerNode)]
    #[arg(id = "follow_token_file", value_name = "FOLLOW_TOKEN_FILE")]
    upstream_token_file: Option<PathBuf>,
    /// CA bundle (PEM) for HTTPS connections to the upstreams, beside the system's CAs. Reloaded without a restart.
    #[arg(long = "follow-ca-file", env = "FOLLOW_CA_FILE", add = InputFileMark::Reloaded, add = SecurityMark, add = ManagedNodeMark::PerNode)]
    #[arg(id = "follow_ca_file", value_name = "FOLLOW_CA_FILE")]
    upstream_ca_file: Option<PathBuf>,
    /// On a follower, where the blocks before the genesis are: the directory of `axolotl genesis import --history`, or the
    /// JSON-RPC URL of a frozen node of the old chain. If unset, the upstreams are asked. Other nodes ignore it.
    #[arg(long = "history-url", env = "HISTORY_URL", value_name = "URL", add = SecretMark, add = ManagedNodeMark::OnRequest)]
    #[arg(value_parser = value::expecting(HistoryUrl::EXPECTED, HistoryUrl::parse))]
    #[arg(id = "history_url")]
    pre_genesis_history_url: Option<HistoryUrl>,
    /// On a follower, how long clients cache a nonce (ethers does for 250ms). Their receipts are held back until it has
    /// expired. With `0s`, receipts are neither held back nor waited for. Other nodes ignore it.
    #[arg(
        long = "receipt-delay",
        env = "RECEIPT_DELAY",
        default_value = "250ms",
        value_name = "TIME"
    )]
    #[arg(value_parser = value::time(Duration::ZERO..=MAX_RECEIPT_DELAY), add = ManagedNodeMark::OnRequest)]
    #[arg(id = "receipt_delay")]
    client_nonce_cache_time: Duration,
    /// On a follower, answer a send only when its transaction is final, as a gateway does: `true` or `false`. Other nodes
    /// ignore it.
    #[arg(
        long = "wait-for-finality",
        env = "WAIT_FOR_FINALITY",
        default_value = "false",
        value_name = "BOOL"
    )]
    #[arg(value_parser = value::boolean(), action = ArgAction::Set, add = ManagedNodeMark::OnRequest)]
    #[arg(id = "wait_for_finality")]
    should_sends_await_finality: bool,
    /// HTTP proxy for a follower's calls to FOLLOW and HISTORY_URL, such as http://NAME:PASSWORD@proxy:3128. No other traffic uses it.
    #[arg(long, env = "OUTBOUND_PROXY", value_name = "URL", add = SecretMark, add = ManagedNodeMark::OnRequest)]
    outbound_proxy: Option<ProxyUrl>,
    /// Hosts, domains and networks that are reached without OUTBOUND_PROXY, comma-separated.
    #[arg(long = "no-proxy", env = "NO_PROXY", value_name = "HOSTS", add = ManagedNodeMark::OnRequest)]
    #[arg(id = "no_proxy")]
    proxy_bypass_hosts: Option<String>,
    /// Let followers sync from this node: `true` or `false`; if unset, followers and the nodes of a development chain do.
    #[arg(long = "serve-followers", env = "SERVE_FOLLOWERS", value_parser = value::boolean())]
    #[arg(id = "serve_followers", value_name = "SERVE_FOLLOWERS")]
    pub(super) should_serve_followers: Option<bool>,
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
    pub pre_genesis_history_url: Option<HistoryUrl>,
    /// How long the follower's clients cache a nonce.
    pub client_nonce_cache_time: Duration,
    /// Whether a send is answered only when its transaction is final.
    pub should_sends_await_finality: bool,
    /// The proxy settings for calls to the upstreams and to `history_url`.
    pub proxy_settings: ProxySettings,
}

impl FollowArgs {
    pub(super) fn is_follower(&self) -> bool {
        !self.upstream_urls.is_empty()
    }

    /// Checks that the token file is for one host. A follower cannot tell from their names whether
    /// two hosts belong to one organisation, and each could use the token at the other.
    pub(super) fn check_token_goes_to_one_host(&self, faults: &mut ConfigurationFaults) {
        if self.upstream_token_file.is_none() {
            return;
        }

        let hosts: BTreeSet<&str> = self
            .upstream_urls
            .iter()
            .map(RedactedUrl::reveal_parts)
            .filter(|url| basic_auth::split(url.as_str()).1.is_none())
            .filter_map(|url| url.host_str())
            .collect();
        if hosts.len() > 1 {
            faults.add(format!(
                "FOLLOW_TOKEN_FILE would go to several hosts ({}); give each URL its own token, as in https://NAME:SECRET@HOST, \
                 or set WITHOUT=separate-tokens if all belong to one organisation",
                Vec::from_iter(hosts).join(", ")
            ));
        }
    }

    /// Returns the settings of a follower; `None` for any other node.
    pub(super) fn settings(
        self,
        sources: &SettingSources,
        faults: &mut ConfigurationFaults,
    ) -> Option<FollowSettings> {
        let mut upstreams = Vec::new();
        for url in self.upstream_urls {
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
            .upstream_ca_file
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
            self.upstream_token_file.as_deref(),
            TokenFile::open,
        );

        (!upstreams.is_empty()).then_some(FollowSettings {
            upstreams,
            token_file: token,
            tls_trust: trust,
            pre_genesis_history_url: self.pre_genesis_history_url,
            client_nonce_cache_time: self.client_nonce_cache_time,
            should_sends_await_finality: self.should_sends_await_finality,
            proxy_settings: ProxySettings::new(
                self.outbound_proxy,
                self.proxy_bypass_hosts.as_deref(),
            )
            .with_environment(|name| sources.variable(name).is_some()),
        })
    }
}
