//! The agent's long tasks: staging a draft, activating a record, and fetching the adopted block.
//!
//! A recovery *adopts* a block that may have been decided just before the quorum was lost. No chain
//! holds that block, so sync cannot fetch it. A node that is locked on the block has it in the
//! consensus log, and a node that has staged it has it with the draft. Both serve it by its hash.

use std::{sync::Arc, time::Duration};

use alloy_primitives::Bytes;
use axolotl_chain::RecordActivation;
use axolotl_common::{EpochRecord, Hash, PublicKey, SignedRecord, recovery::Ballot};
use axolotl_consensus::agent::{ActivationOutcome, AgentEvent, DirectiveError};
use axolotl_network::Network;
use tokio::sync::{mpsc, oneshot};

use crate::engine::worker::WorkerJob;

/// Limit on the peers that are asked for the adopted block, one after the other.
const MAX_PEERS_ASKED: usize = 16;

/// Runs a task with a timeout, and returns the event that reports its result to the agent.
pub(super) async fn run_with_timeout(
    timeout: Duration,
    task_id: u64,
    task: impl Future<Output = Result<AgentEvent, DirectiveError>>,
) -> AgentEvent {
    let error = match tokio::time::timeout(timeout, task).await {
        Ok(Ok(event)) => return event,
        Ok(Err(error)) => error,
        Err(_elapsed) => DirectiveError::TimedOut,
    };
    AgentEvent::TaskFailed { task_id, error }
}

/// Has the worker store a draft on disk, with the block that it adopts.
pub(super) async fn stage(
    jobs: mpsc::Sender<WorkerJob>,
    task_id: u64,
    ballot: Ballot,
    draft: Arc<EpochRecord>,
    adopted_block: Option<Bytes>,
) -> Result<AgentEvent, DirectiveError> {
    let (reply, answer) = oneshot::channel();
    let job = WorkerJob::StageDraft {
        ballot,
        draft,
        adopted_block: adopted_block.map(Into::into),
        reply,
    };

    let outcome = run_on_worker(&jobs, job, answer).await?;
    Ok(AgentEvent::StagingFinished { task_id, outcome })
}

/// Has the worker put a record into force.
pub(super) async fn activate(
    jobs: mpsc::Sender<WorkerJob>,
    task_id: u64,
    record: Arc<SignedRecord>,
    adopted_block: Option<Bytes>,
) -> Result<AgentEvent, DirectiveError> {
    let (reply, answer) = oneshot::channel();
    let job = WorkerJob::ActivateRecord {
        record,
        adopted_block: adopted_block.map(Into::into),
        reply,
    };

    let activation = run_on_worker(&jobs, job, answer).await?;
    let outcome = activation.map(|activated| match activated {
        RecordActivation::TookEffect { .. } => ActivationOutcome::NewlyInForce,
        RecordActivation::AlreadyInForce => ActivationOutcome::AlreadyInForce,
    });
    Ok(AgentEvent::ActivationFinished { task_id, outcome })
}

/// Queues a job, and waits for its answer. Fails only if the worker has stopped.
async fn run_on_worker<T>(
    jobs: &mpsc::Sender<WorkerJob>,
    job: WorkerJob,
    answer: oneshot::Receiver<T>,
) -> Result<T, DirectiveError> {
    jobs.send(job).await.map_err(|_| DirectiveError::Stopping)?;
    answer.await.map_err(|_| DirectiveError::Stopping)
}

/// Fetches the adopted block from the connected peers. Asks the `holders`, which should have it,
/// before the others.
pub(super) async fn fetch(
    network: Network,
    task_id: u64,
    block: Hash,
    holders: Vec<PublicKey>,
) -> Result<AgentEvent, DirectiveError> {
    let (connected_holders, other_peers): (Vec<PublicKey>, Vec<PublicKey>) = network
        .connected()
        .into_iter()
        .partition(|peer| holders.contains(peer));
    let peers = connected_holders.into_iter().chain(other_peers);

    let mut peers_asked = 0;
    for peer in peers.take(MAX_PEERS_ASKED) {
        peers_asked += 1;
        match network.request_locked(peer, block).await {
            Ok(Some(bytes)) if has_block_hash(&bytes, block) => {
                return Ok(AgentEvent::BlockFetched {
                    task_id,
                    block: bytes.into(),
                });
            }
            Ok(Some(_)) => {
                tracing::warn!(%peer, %block, "a peer sent a different block than requested");
                network.report(peer, axolotl_network::PeerFault::Garbage);
            }
            Ok(None) => tracing::debug!(%peer, %block, "a peer does not have the block"),
            Err(error) => tracing::debug!(%peer, %block, %error, "a peer gave no block"),
        }
    }

    Err(DirectiveError::BlockMissing { block, peers_asked })
}

/// Returns whether `bytes` encode a block whose header has this hash.
fn has_block_hash(bytes: &[u8], hash: Hash) -> bool {
    axolotl_ledger::read_header(bytes).is_ok_and(|header| header.hash_slow().0 == hash.0)
}
