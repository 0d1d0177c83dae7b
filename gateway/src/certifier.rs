//! The background task that asks nodes to prove their heads, and so moves the
//! [certified head](crate::certified).
//!
//! A round costs one call and one certificate if the chain has advanced, and nothing otherwise. All
//! epoch records are read only at the start, and when a restore has replaced the newest ones.

use std::{
    cmp::Reverse,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::{
    Hash,
    head_proof::{HeadProof, HeadProofQuery},
};
use tokio::{
    sync::Notify,
    task::{JoinError, spawn_blocking},
};

use crate::{
    certified::{CertifiedHead, HeadProofFault, ProvenEpochs},
    client::StatusError,
    nodes::Node,
    relay::Relay,
};

/// The pause of a node whose proof failed, or cost a walk from the genesis in vain. Otherwise one
/// node could keep the task from the others.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The pause of a node that gives no proofs, until it may have been upgraded.
const UNSUPPORTED_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Why a node has not proven its head.
#[derive(Debug, thiserror::Error)]
enum CertificationError {
    #[error(transparent)]
    Call(#[from] StatusError),
    #[error("its proof is invalid: {0}")]
    Invalid(#[from] HeadProofFault),
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// The epochs of a node's timeline, and its head if that has a certificate.
type Certification = (Arc<ProvenEpochs>, Option<CertifiedHead>);

/// See the [module](self).
pub(crate) struct Certifier {
    relay: Relay,
    /// The epochs up to the certified head; `None` until a node has proven one to this process.
    epochs: Option<Arc<ProvenEpochs>>,
    /// The nodes that are not asked before the given time, each at most once.
    paused_nodes: Vec<(Arc<Node>, Instant)>,
}

impl Certifier {
    pub(crate) fn new(relay: Relay) -> Self {
        Self {
            relay,
            epochs: None,
            paused_nodes: Vec::new(),
        }
    }

    /// Runs a round whenever `round_due` is notified.
    pub(crate) async fn run(mut self, round_due: Arc<Notify>) {
        loop {
            round_due.notified().await;
            if let Some(genesis) = self.relay.client.genesis() {
                self.run_round(genesis).await;
            }
        }
    }

    /// Asks the nodes that claim another head than the certified one, the newest head first.
    async fn run_round(&mut self, genesis: Hash) {
        let now = Instant::now();
        self.paused_nodes.retain(|(_, until)| *until > now);

        let mut nodes = self.relay.nodes.callable();
        nodes.sort_by_cached_key(|node| {
            let head = node.reported_head();
            Reverse((head.epoch(), head.height()))
        });

        for node in nodes {
            let is_paused = |(paused, _): &(Arc<Node>, Instant)| Arc::ptr_eq(paused, &node);
            if self.paused_nodes.iter().any(is_paused) || !self.relay.nodes.may_prove_more(&node) {
                continue;
            }

            let pause = match self.certify(&node, genesis).await {
                Ok(pause) => pause,
                Err(CertificationError::Call(StatusError::GivesNoProofs)) => {
                    UNSUPPORTED_RETRY_INTERVAL
                }
                Err(error) => {
                    tracing::debug!(node = %node.endpoints.name, %error, "a node has not proven its head");
                    RETRY_INTERVAL
                }
            };
            self.paused_nodes.push((node, Instant::now() + pause));
        }
    }

    /// Verifies a node's head, and offers it as the certified one. Returns the node's pause.
    async fn certify(
        &mut self,
        node: &Node,
        genesis: Hash,
    ) -> Result<Duration, CertificationError> {
        let mut starts_at_genesis = self.epochs.is_none();
        let (epochs, head) = match self.prove(node, genesis, self.epochs.clone()).await {
            // A restore from an older backup continues an earlier epoch than the newest known one.
            Err(CertificationError::Invalid(_)) if !starts_at_genesis => {
                starts_at_genesis = true;
                self.prove(node, genesis, None).await?
            }
            outcome => outcome?,
        };

        let is_accepted = head.is_some_and(|head| self.relay.nodes.offer_certified(node, head));
        if is_accepted {
            self.epochs = Some(epochs);
        }

        let has_walked_in_vain = starts_at_genesis && !is_accepted;
        Ok(if has_walked_in_vain {
            RETRY_INTERVAL
        } else {
            Duration::ZERO
        })
    }

    /// Fetches and verifies the pages of a node's proof, from the `known` epochs on.
    async fn prove(
        &self,
        node: &Node,
        genesis: Hash,
        mut known: Option<Arc<ProvenEpochs>>,
    ) -> Result<Certification, CertificationError> {
        loop {
            let query = HeadProofQuery {
                proof_after: known.as_deref().map(ProvenEpochs::newest),
            };
            let page = self.relay.client.head_proof(node, query).await?;
            let has_records = !page.records.is_empty();
            let signing_epoch = page.certificate.as_ref().map(|signed| signed.epoch);

            let (epochs, head) = spawn_blocking(move || verify(genesis, known, &page)).await??;
            match signing_epoch {
                Some(_) if head.is_none() && has_records => known = Some(epochs),
                Some(epoch) if head.is_none() => {
                    return Err(HeadProofFault::UnknownEpoch(epoch).into());
                }
                _ => return Ok((epochs, head)),
            }
        }
    }
}

/// Verifies the records of one page, and its certificate if they reach that epoch.
fn verify(
    genesis: Hash,
    known: Option<Arc<ProvenEpochs>>,
    page: &HeadProof,
) -> Result<Certification, HeadProofFault> {
    let mut epochs = match known {
        Some(epochs) => epochs,
        None => Arc::new(ProvenEpochs::of_genesis(genesis, page.genesis.as_ref())?),
    };
    for signed in &page.records {
        Arc::make_mut(&mut epochs).follow(signed)?;
    }

    let head = page
        .certificate
        .as_ref()
        .filter(|certificate| certificate.epoch <= epochs.newest())
        .map(|certificate| epochs.certify(certificate))
        .transpose()?;
    Ok((epochs, head))
}
