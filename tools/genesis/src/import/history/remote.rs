//! The import's reader of proven blocks, for a backup that stores the old chain's history.

use std::ops::RangeInclusive;

use anyhow::anyhow;
use axolotl_old_chain::{ProofFault, ProvenBlock};
use axolotl_service::{bearer::BearerToken, http_client::TlsTrust, outbound::ProxySettings};
use indicatif::ProgressBar;

use super::{HistoryCopyFault, OldHeadFault, OldNode, ProvenBlockFetcher};

/// A server's answers for a block fail their proof.
#[derive(Debug, thiserror::Error)]
#[error("old block {number} cannot be proven: {fault}")]
pub struct UnprovenOldBlock {
    number: u64,
    fault: ProofFault,
}

impl UnprovenOldBlock {
    /// Returns whether the chain's engine is the likely cause, so that no other server would help.
    pub fn is_of_other_engine(&self) -> bool {
        !matches!(self.fault, ProofFault::Root(_) | ProofFault::Field { .. })
    }
}

/// An old node, or a gateway that serves old blocks. It runs a tokio runtime of its own, so it must
/// be created, used and dropped where blocking is allowed.
pub struct RemoteOldChain {
    node: OldNode,
    fetcher: ProvenBlockFetcher,
}

impl RemoteOldChain {
    /// Connects to a server. Credentials in the URL take precedence over `token`.
    ///
    /// # Errors
    /// When the server does not answer. No error shows a secret of the URL.
    pub fn connect(
        url: &str,
        token: Option<&BearerToken>,
        proxy: &ProxySettings,
        trust: TlsTrust,
    ) -> anyhow::Result<Self> {
        let node = OldNode::connect("the URL", url, token, proxy, trust, &ProgressBar::hidden())?;
        Ok(Self {
            node,
            fetcher: ProvenBlockFetcher::default(),
        })
    }

    /// Passes the blocks at these heights to `visit`, each proven against its own hash.
    ///
    /// # Errors
    /// When the server lacks a block or fails, or with [`UnprovenOldBlock`].
    pub fn for_each_block(
        &mut self,
        heights: RangeInclusive<u64>,
        visit: impl FnMut(ProvenBlock) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.fetcher
            .fetch(&self.node, heights, visit)
            .map_err(without_advice_on_flags)
    }
}

/// Replaces the errors that advise on flags of the import.
fn without_advice_on_flags(error: anyhow::Error) -> anyhow::Error {
    if let Some(OldHeadFault::Missing(number)) = error.downcast_ref() {
        return anyhow!("it has no block {number}");
    }

    match error.downcast() {
        Ok(
            HistoryCopyFault::OtherEngine { number, fault }
            | HistoryCopyFault::Altered { number, fault },
        ) => UnprovenOldBlock { number, fault }.into(),
        Ok(fault) => fault.into(),
        Err(error) => error,
    }
}
