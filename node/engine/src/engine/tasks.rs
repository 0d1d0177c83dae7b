//! Long tasks of the agent: staging a draft, activating a record, and fetching the block that they adopt.
//!
//! That block is in no chain. A node that is locked on it has it in the consensus log, one that has
//! staged it in the staging record; both serve it by its hash.

use std::{sync::Arc, time::Duration};

use alloy_primitives::Bytes;
use axolotl_chain::Activated;
use axolotl_common::{EpochRecord, Hash, PublicKey, SignedRecord, recovery::Ballot};
use axolotl_consensus::agent::{ActivationOutcome, AgentEvent, DirectiveError};
use axolotl_network::Network;
use tokio::sync::{mpsc, oneshot};

use crate::engine::worker::Job;

/// Peers that are asked for the adopted block, one after the other.
const MAX_ASKED: usize = 16;

/// Runs a task with a timeout.
pub(super) async fn within(
    time: Duration,
    task: u64,
    work: impl Future<Output = Result<AgentEvent, DirectiveError>>,
) -> AgentEvent {
    let done = tokio::time::timeout(time, work).await;
    done.unwrap_or(Err(DirectiveError::TimedOut))
        .unwrap_or_else(|why| AgentEvent::TaskFailed {
            task_id: task,
            error: why,
        })
}

/// Stages a draft.
pub(super) async fn stage(
    jobs: mpsc::Sender<Job>,
    task: u64,
    (ballot, draft): (Ballot, Arc<EpochRecord>),
    block: Option<Bytes>,
) -> Result<AgentEvent, DirectiveError> {
    let (reply, answer) = oneshot::channel();
    let job = Job::Stage {
        ballot,
        draft,
        block: block.map(Into::into),
        reply,
    };
    let outcome = ask(&jobs, job, answer).await?;
    Ok(AgentEvent::StagingFinished {
        task_id: task,
        outcome,
    })
}

/// Puts a record into force.
pub(super) async fn activate(
    jobs: mpsc::Sender<Job>,
    task: u64,
    record: Arc<SignedRecord>,
    block: Option<Bytes>,
) -> Result<AgentEvent, DirectiveError> {
    let (reply, answer) = oneshot::channel();
    let job = Job::Activate {
        record,
        block: block.map(Into::into),
        reply,
    };
    let outcome = ask(&jobs, job, answer).await?;
    let outcome = outcome.map(|activated| match activated {
        Activated::Now { .. } => ActivationOutcome::NewlyInForce,
        Activated::Before => ActivationOutcome::AlreadyInForce,
    });
    Ok(AgentEvent::ActivationFinished {
        task_id: task,
        outcome,
    })
}

async fn ask<T>(
    jobs: &mpsc::Sender<Job>,
    job: Job,
    answer: oneshot::Receiver<T>,
) -> Result<T, DirectiveError> {
    let stopping = DirectiveError::Stopping;
    jobs.send(job).await.map_err(|_| stopping.clone())?;
    answer.await.map_err(|_| stopping)
}

/// Requests a block that is not final from the peers that should hold it, then from the others.
pub(super) async fn fetch(
    network: Network,
    task: u64,
    block: Hash,
    holders: Vec<PublicKey>,
) -> Result<AgentEvent, DirectiveError> {
    let connected = network.connected();
    let (first, then): (Vec<PublicKey>, Vec<PublicKey>) = connected
        .into_iter()
        .partition(|peer| holders.contains(peer));
    let mut asked = 0;
    for peer in first.into_iter().chain(then).take(MAX_ASKED) {
        asked += 1;
        match network.request_locked(peer, block).await {
            Ok(Some(bytes)) if is_block(&bytes, block) => {
                let block = bytes.into();
                return Ok(AgentEvent::BlockFetched {
                    task_id: task,
                    block,
                });
            }
            Ok(Some(_)) => {
                tracing::warn!(%peer, %block, "a peer sent a different block than requested");
                network.report(peer, axolotl_network::Fault::Garbage);
            }
            Ok(None) => tracing::debug!(%peer, %block, "a peer does not have the block"),
            Err(error) => tracing::debug!(%peer, %block, %error, "a peer gave no block"),
        }
    }
    Err(DirectiveError::BlockMissing {
        block,
        peers_asked: asked,
    })
}

fn is_block(bytes: &[u8], hash: Hash) -> bool {
    axolotl_ledger::read_header(bytes).is_ok_and(|header| header.hash_slow().0 == hash.0)
}
