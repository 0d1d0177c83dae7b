//! Where old blocks are read: a copy in a directory, or JSON-RPC.

use std::{fmt, ops::RangeInclusive, path::PathBuf};

use anyhow::{Context, anyhow};
use axolotl_genesis::import::RemoteOldChain;
use axolotl_old_chain::{ChainCopy, ProvenBlock};
use axolotl_service::{
    http_client::{TlsTrust, is_loopback},
    http_url,
    outbound::{ProxySettings, ProxyUrl},
    rpc_access::read_client_token,
    url_secrets,
};

/// A place that may have the old blocks. Each kind gets only the credentials that are meant for it.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum OldBlockSource {
    /// A value of `HISTORY_URL`. A server there may be another party's, so it gets no token.
    HistoryUrl {
        text: String,
        proxy: Option<String>,
        no_proxy: Option<String>,
        ca_file: Option<PathBuf>,
    },
    /// A gateway of this chain, which is never reached through the proxy.
    Gateway {
        url: String,
        token_file: Option<PathBuf>,
        ca_file: Option<PathBuf>,
        /// Whether `url` is its service's name in a private network, which no certificate has.
        is_service_name: bool,
    },
}

impl fmt::Display for OldBlockSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The value may have a password or a key.
            Self::HistoryUrl { .. } => f.write_str("HISTORY_URL"),
            Self::Gateway { url, .. } => write!(f, "the gateway {}", url_secrets::shown(url)),
        }
    }
}

impl OldBlockSource {
    pub(super) fn open(&self) -> anyhow::Result<OldBlockReader> {
        let server = match self {
            Self::HistoryUrl {
                text,
                proxy,
                no_proxy,
                ca_file,
            } => {
                if let Some(directory) = http_url::parse_directory(text) {
                    return Ok(OldBlockReader::Directory(ChainCopy::open(&directory)?));
                }

                let url = http_url::parse(text).context("it is no URL or absolute path")?;
                let proxy = proxy.as_deref().map(str::parse::<ProxyUrl>).transpose();
                let proxy = proxy.map_err(|why| anyhow!("OUTBOUND_PROXY: {why}"))?;
                let proxy = ProxySettings::new(proxy, no_proxy.as_deref());
                RemoteOldChain::connect(url.as_str(), None, &proxy, trust_in(ca_file.as_ref()))?
            }
            Self::Gateway {
                url,
                token_file,
                ca_file,
                is_service_name,
            } => {
                let token = token_file.as_deref().map(read_client_token).transpose();
                let token = token.context("GATEWAY_TOKEN_FILE")?;
                let trust = if *is_service_name || is_loopback(url) {
                    TlsTrust::Everybody
                } else {
                    trust_in(ca_file.as_ref())
                };
                RemoteOldChain::connect(url, token.as_ref(), &ProxySettings::default(), trust)?
            }
        };
        Ok(OldBlockReader::Server(server.into()))
    }
}

/// Returns trust in the system's CAs, and in those of a file that can be read.
fn trust_in(ca_file: Option<&PathBuf>) -> TlsTrust {
    ca_file
        .and_then(|file| TlsTrust::from_file(file, |_| None).ok())
        .map_or(TlsTrust::System, TlsTrust::with_system)
}

/// An open source.
pub(super) enum OldBlockReader {
    Directory(ChainCopy),
    Server(Box<RemoteOldChain>),
}

impl OldBlockReader {
    /// Passes the blocks at these heights to `visit`, each proven against its own hash.
    pub(super) fn for_each_block(
        &mut self,
        heights: RangeInclusive<u64>,
        visit: impl FnMut(ProvenBlock) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        match self {
            Self::Directory(copy) => copy.for_each_block(heights, visit),
            Self::Server(server) => server.for_each_block(heights, visit),
        }
    }
}
