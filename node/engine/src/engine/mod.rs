//! The engine: feeds events to the pure consensus core, and performs the I/O that it asks for.
//!
//! The engine has two threads. The *runner* owns the validator and its consensus log. The *worker*
//! builds, executes and stores blocks, and is the only writer of the chain.
//!
//! ```text
//! network ──message──▶ runner ──Input──▶ axolotl_consensus::Validator
//!    ▲                   │  ◀──Effect──┘
//!    └──── Broadcast ────┤
//!                        ├─ Append, Flush ─▶ consensus log (synced before anything is sent)
//!                        ├─ SetTimer ──────▶ timers
//!                        └─ Build, Check, Commit ─▶ worker thread ─▶ chain, pool
//! chain sync ───────────────── Apply ──────────────────▶ ┘
//! ```
//!
//! The runner has a single-threaded runtime of its own, so that no other task has to wait while the
//! runner syncs the consensus log to disk. Other tasks reach the runner through a bounded queue,
//! the *inbox*, by means of an [`Engine`] handle.
//!
//! The [agent](axolotl_consensus::agent) decides how the node handles the registry's directives and
//! epoch records, including when a quorum is lost. [`tasks`] runs the agent's long tasks.
//!
//! # Guarantees
//!
//! - Effects are performed strictly in order.
//! - If a write fails, the process ends before it sends anything that depends on that write.
//! - A height starts only after the previous block is durable.

mod commits;
mod disk;
mod error;
mod finality;
mod heavy;
mod metrics;
mod previews;
mod promises;
mod proposer_counts;
#[doc(hidden)]
pub mod record_gossip;
mod runner;
mod status_facts;
mod tasks;
mod timers;
mod worker;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_chain::{Chain, StateSyncDownload};
use axolotl_common::LastObeyedAuthority;
use axolotl_common::{
    Approval, Epoch, EquivocationEvidence, FrontierProofs, Hash, Height, KeyPair, PublicKey, Round,
    SignedRecord, ValidatorSet, VolumeId,
    recovery::{RegistryStart, SignedSealNote},
    registry_api::{BlockProposalFaultReport, Directive},
};
use axolotl_consensus::{
    AmnesiaCheckAnswer, BlockProposalFault, HeightStart,
    agent::{DirectiveAnswer, DirectiveError, DirectiveResendKind, UnfitToVoteReason},
    seats::SeatChangeObjection,
};
use axolotl_network::{GossipMessageToken, Network, SyncBlock, limits::MAX_QUEUED_CONSENSUS_BYTES};
use axolotl_storage::{ConsensusLog, DataDir};
use axolotl_txpool::TxPool;
use tokio::{
    runtime::Handle,
    sync::{SetOnce, mpsc, oneshot, watch},
};
use tokio_util::sync::CancellationToken;

pub use self::commits::CommitMeter;
pub use self::disk::{PreviousRunState, repair_from_log};
pub use self::error::{ChainConflict, EngineError, ExecutionRefusal};
pub use self::finality::FinalityTimes;
pub use self::metrics::EngineMetrics;
pub use self::status_facts::{PeerStatusData, SharedPeerStatusData, VoteArrival, VoteArrivals};
pub(crate) use self::worker::{base_fee_above, sender_state, unix_now_s};
use self::{
    runner::EngineRunner,
    worker::{BlockWorker, JOB_QUEUE_CAPACITY, WorkerJob},
};
use crate::{
    inbox_budget::{InboxBudget, InboxReservation},
    sync::{ApplyError, ApplyFault},
};

/// Limit on the messages in the inbox. Further messages are dropped and counted, which is safe
/// because peers repeat their votes, and sync fetches missed blocks.
const INBOX_CAPACITY: usize = 4_096;
/// Limit on the bytes in the inbox, which equals that of the network's queue. The inbox can fill
/// up, because the runner does not read it while the chain has no state.
const MAX_INBOX_BYTES: usize = MAX_QUEUED_CONSENSUS_BYTES;
/// Limit on the queued introductions of registries.
///
/// Introductions bypass the inbox, which is not read while the chain has no state. A node admits no
/// registered peer until it has accepted a registry, and once the validators of the genesis are
/// gone, only such peers can give it a state.
const INTRODUCTION_QUEUE_CAPACITY: usize = 4;
/// Limit on the worker's outputs that wait for the runner. It exceeds what the jobs in progress can
/// produce, so that runner and worker never block on each other's full queue.
const WORKER_OUTPUT_QUEUE_CAPACITY: usize =
    4 * JOB_QUEUE_CAPACITY + axolotl_consensus::MAX_PREVIEW_PARTS;

/// Time limit for answering a directive about a recovery. After it, the registry sends the
/// directive again.
const DIRECTIVE_TIMEOUT: Duration = Duration::from_secs(8);
/// Time limit for accepting a planned record. It can expire while the runner waits for blocks that
/// the disk has lost. The registry then sends the record again.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a leader that is shutting down waits for another validator to take over. This is about
/// the length of the round that would fail if the leader simply stopped.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// A registry's request to be obeyed: the fields of a [`Directive::Meet`], and a reply channel.
struct RegistryIntroduction {
    registry_start_history: Vec<RegistryStart>,
    should_take_over: bool,
    reply: oneshot::Sender<DirectiveAnswer>,
}

/// A message in the runner's inbox.
enum RunnerMessage {
    /// A consensus message from a peer, not yet authenticated.
    Message {
        from: PublicKey,
        bytes: Bytes,
        token: GossipMessageToken,
        /// Counts the bytes against the inbox's budget until the message is dropped.
        _inbox_reservation: InboxReservation,
    },
    /// What a peer's status reports about this node: the highest vote by this node that the peer
    /// holds, and this node's signed note that it has sealed an epoch.
    HighestVote {
        answer: Box<AmnesiaCheckAnswer>,
        seal: Option<SignedSealNote>,
    },
    /// The registry's proofs of the frontier, not yet verified.
    FrontierProofs(FrontierProofs),
    /// The registry no longer forbids this validator to vote as a suspected old copy of its disk.
    HoldReleased,
    /// A directive about a recovery or an epoch record.
    Directive {
        directive: Box<Directive>,
        reply: oneshot::Sender<DirectiveAnswer>,
    },
    /// A peer asks for a block that is not final, but that this node may have locked or staged.
    LockedBlockRequest {
        block: Hash,
        reply: oneshot::Sender<Option<Bytes>>,
    },
    /// An epoch record from a peer, not yet verified.
    RecordGossiped {
        from: PublicKey,
        bytes: Bytes,
        token: GossipMessageToken,
        /// Counts the bytes against the inbox's budget until the message is dropped.
        _inbox_reservation: InboxReservation,
    },
    /// A peer has connected, and may lack the pending epoch record or the one in force.
    PeerConnected(PublicKey),
    /// The last connection to a peer has closed.
    PeerDisconnected(PublicKey),
    /// New approvals of a planned record that is not yet in a block.
    Approvals {
        record_hash: Hash,
        approvals: Vec<Approval>,
    },
    /// This node is about to stop.
    PrepareToStop {
        /// The runner drops this sender once the node is not the leader, or cannot name a
        /// successor.
        leadership_handed_over: oneshot::Sender<()>,
    },
}

/// The state of consensus, as the runner publishes it to the rest of the node.
#[derive(Clone, Debug)]
pub struct EngineStatus {
    /// The height that is being decided.
    pub height: Height,
    /// The current round of that height.
    pub round: Round,
    /// The epoch that governs that height.
    pub epoch: Epoch,
    /// Whether this node is a member of the epoch.
    pub is_validator: bool,
    /// Whether this node votes in the epoch. For that it must be a member, run on the volume that
    /// the epoch record names, and have passed the amnesia check.
    pub is_voting: bool,
    /// The height that the chain must reach before consensus starts, because this node once had
    /// that block. `None` once consensus has started.
    pub height_to_resync_before_voting: Option<Height>,
    /// The height of a block that this node once had, because it signed a vote for the next height
    /// that its log has lost.
    pub past_head_implied_by_lost_vote: Option<Height>,
    /// Whether the registry forbids this node to vote, because its disk seems to be an old copy.
    pub is_voting_forbidden_as_old_copy: bool,
    /// The epoch of the newest planned record that is not yet in a block.
    pub newest_pending_record_epoch: Option<Epoch>,
    /// All planned records that are not yet in a block.
    pub pending_records: Vec<PendingRecordStatus>,
    /// Why this node must not vote from this volume.
    pub unfit_to_vote_reason: Option<UnfitToVoteReason>,
    /// The highest epoch that this node has sealed. All earlier epochs are sealed too.
    pub highest_sealed_epoch: Option<Epoch>,
    /// The validators, or the authority, that this process has seen equivocate. Holds at most
    /// `MAX_MEMBERS` keys.
    pub equivocators: BTreeSet<PublicKey>,
    /// The first evidence against each validator that has equivocated. The authority has no entry.
    pub equivocation_evidence: BTreeMap<PublicKey, EquivocationEvidence>,
    /// The proposals that this process could not vote for, by proposer. Holds at most
    /// `MAX_MEMBERS` keys.
    pub block_proposal_faults: BTreeMap<PublicKey, BlockProposalFaultCounts>,
    /// The number of rounds that this process saw end without a decision, by proposer. Holds at
    /// most `MAX_MEMBERS` keys.
    pub undecided_rounds_by_proposer: BTreeMap<PublicKey, u64>,
    /// The length to which slow executions have extended the timeouts of this height, or zero.
    pub timeout_after_slow_execution: Duration,
    /// Since when there has been work that no block has included.
    pub work_pending_since: Option<Instant>,
    /// When this process last saw votes decide a block.
    pub last_decided_at: Option<Instant>,
    /// Whether the amnesia check is waiting for peers to report this node's votes.
    pub awaits_amnesia_check: bool,
}

/// A planned epoch record that is not yet in a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingRecordStatus {
    pub signed_record: Arc<SignedRecord>,
    /// Why this node would not yet vote for a block with the record.
    pub objection_to_voting: Option<SeatChangeObjection>,
}

/// Counts the proposals of one validator that this process could not vote for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockProposalFaultCounts {
    /// Blocks that were not valid.
    pub invalid_blocks: u64,
    /// Blocks whose execution did not end within their round.
    pub blocks_not_executed_in_time: u64,
    /// Signed blocks whose contents did not arrive within their round.
    pub withheld_blocks: u64,
}

impl EngineStatus {
    /// Returns the proposal faults in the form that the node's status and heartbeat report.
    pub fn fault_reports(&self) -> Vec<BlockProposalFaultReport> {
        self.block_proposal_faults
            .iter()
            .map(|(validator, faults)| BlockProposalFaultReport {
                validator: *validator,
                invalid_blocks: faults.invalid_blocks,
                blocks_not_executed_in_time: faults.blocks_not_executed_in_time,
                withheld_blocks: faults.withheld_blocks,
            })
            .collect()
    }

    fn count_missed_round(&mut self, proposer: PublicKey, validators: &ValidatorSet) {
        let counts = &mut self.undecided_rounds_by_proposer;
        if let Some(count) =
            proposer_counts::counts_of(counts, proposer, |key| validators.contains(key))
        {
            *count += 1;
        }
    }

    fn count_proposal_fault(
        &mut self,
        proposer: PublicKey,
        fault: BlockProposalFault,
        validators: &ValidatorSet,
    ) {
        let counts = &mut self.block_proposal_faults;
        let Some(faults) =
            proposer_counts::counts_of(counts, proposer, |key| validators.contains(key))
        else {
            return;
        };

        match fault {
            BlockProposalFault::Invalid => faults.invalid_blocks += 1,
            BlockProposalFault::NotInTime => faults.blocks_not_executed_in_time += 1,
            BlockProposalFault::Withheld => faults.withheld_blocks += 1,
        }
    }
}

/// Everything that [`Engine::start`] needs from the rest of the node.
pub struct EngineParts {
    /// The key of this node.
    pub key: KeyPair,
    pub chain: Chain,
    pub txpool: TxPool,
    pub consensus_log: ConsensusLog,
    /// What the previous run of this node left on disk.
    pub previous_run: PreviousRunState,
    /// The ID of this node's data directory.
    pub volume: VolumeId,
    pub network: Network,
    /// How often the data directory has been started.
    pub data_dir_start_count: u64,
    /// The data that the network reports to peers, which the engine keeps up to date.
    pub peer_status_data: SharedPeerStatusData,
    /// The data directory, which stores the promises made in a recovery.
    pub data_dir: Arc<DataDir>,
    /// The authority whose directives the node has obeyed.
    pub last_obeyed_authority: watch::Receiver<LastObeyedAuthority>,
    /// The metrics, which the caller registers.
    pub metrics: EngineMetrics,
}

/// A cloneable handle to the running engine.
#[derive(Clone)]
pub struct Engine {
    inbox: mpsc::Sender<RunnerMessage>,
    registry_introductions: mpsc::Sender<RegistryIntroduction>,
    inbox_budget: InboxBudget,
    worker_jobs: mpsc::Sender<WorkerJob>,
    chain: Chain,
    peer_status_data: SharedPeerStatusData,
    status: watch::Receiver<EngineStatus>,
    highest_peer_height_seen: watch::Receiver<Height>,
    /// The runtime of the runner's thread, once that thread has started.
    runner_runtime: Arc<SetOnce<Handle>>,
}

impl Engine {
    /// Starts the runner and the worker.
    ///
    /// The returned receiver resolves when the engine ends: with `Ok` after `shutdown`, or with the
    /// error that keeps it from continuing.
    ///
    /// # Errors
    /// If the stored promises cannot be read, or a thread cannot be started.
    pub fn start(
        parts: EngineParts,
        shutdown: CancellationToken,
    ) -> Result<(Self, oneshot::Receiver<Result<(), EngineError>>), EngineError> {
        let (inbox_sender, inbox) = mpsc::channel(INBOX_CAPACITY);
        let (introduction_sender, introductions) = mpsc::channel(INTRODUCTION_QUEUE_CAPACITY);
        let (job_sender, jobs) = mpsc::channel(JOB_QUEUE_CAPACITY);
        let (output_sender, worker_outputs) = mpsc::channel(WORKER_OUTPUT_QUEUE_CAPACITY);
        let (outcome_sender, outcome_receiver) = oneshot::channel();

        let chain = parts.chain.clone();
        let status_facts = Arc::clone(&parts.peer_status_data);
        let worker = BlockWorker::new(
            parts.chain.clone(),
            parts.txpool.clone(),
            parts.key.public(),
            output_sender,
        )
        .with_metrics(parts.metrics.clone());

        let previous_run = parts.previous_run.clone();
        let (runner, status) = EngineRunner::new(parts, job_sender.clone())?;
        let height_seen_ahead = runner.highest_peer_height_seen.subscribe();

        spawn_thread("worker", move || worker.run(jobs))?;

        let runner_runtime = Arc::new(SetOnce::new());
        let runtime_slot = Arc::clone(&runner_runtime);
        spawn_thread("engine", move || {
            let outcome = match tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
            {
                Ok(runtime) => {
                    drop(runtime_slot.set(runtime.handle().clone()));
                    runtime.block_on(runner.run(
                        previous_run,
                        inbox,
                        introductions,
                        worker_outputs,
                        shutdown,
                    ))
                }
                Err(source) => Err(EngineError::ThreadNotStarted {
                    name: "engine",
                    source,
                }),
            };
            if outcome_sender.send(outcome).is_err() {
                tracing::debug!("nobody waits for the end of the engine");
            }
        })?;

        let engine = Self {
            inbox: inbox_sender,
            registry_introductions: introduction_sender,
            inbox_budget: InboxBudget::new(MAX_INBOX_BYTES),
            worker_jobs: job_sender,
            chain,
            peer_status_data: status_facts,
            status,
            highest_peer_height_seen: height_seen_ahead,
            runner_runtime,
        };
        Ok((engine, outcome_receiver))
    }

    /// Returns once the runner's thread has run an empty task. That cannot happen while the thread
    /// is blocked on a lock or a disk, so a caller can detect a hang with a timeout.
    pub async fn ping(&self) {
        // Ignore the result: the empty task fails only if the engine has stopped, and then the
        // process is exiting anyway.
        let _ = self.runner_runtime.wait().await.spawn(async {}).await;
    }

    /// Records whether the task that watches this engine from outside considers it hung.
    pub fn set_hung(&self, is_hung: bool) {
        self.peer_status_data.lock().is_hung = is_hung;
    }

    /// Returns the value last passed to [`Self::set_hung`]. While the engine is hung,
    /// [`Self::status`] is stale.
    pub fn is_hung(&self) -> bool {
        self.peer_status_data.lock().is_hung
    }

    /// Queues a consensus message from a peer.
    ///
    /// # Errors
    /// Returns the token if the inbox is full.
    pub fn deliver(
        &self,
        from: PublicKey,
        bytes: Bytes,
        token: GossipMessageToken,
    ) -> Result<(), Box<GossipMessageToken>> {
        let Some((permit, charge)) = self.reserve_inbox_room(&bytes) else {
            return Err(Box::new(token));
        };
        permit.send(RunnerMessage::Message {
            from,
            bytes,
            token,
            _inbox_reservation: charge,
        });
        Ok(())
    }

    /// Reserves a slot and memory in the inbox for a peer's message.
    fn reserve_inbox_room(
        &self,
        bytes: &[u8],
    ) -> Option<(mpsc::Permit<'_, RunnerMessage>, InboxReservation)> {
        let permit = self.inbox.try_reserve().ok();
        let charge = self.inbox_budget.reserve(bytes.len());
        permit.zip(charge)
    }

    /// Queues a peer's report of this node's highest vote and seal, if the report can matter to the
    /// runner. A full inbox drops the report, which is harmless because peers repeat their status.
    pub fn deliver_highest_vote(&self, answer: AmnesiaCheckAnswer, seal: Option<SignedSealNote>) {
        let is_relevant = {
            let status = self.status.borrow();
            let may_reveal_lost_vote =
                status.is_validator && answer.highest_vote_of_asker.is_some();
            let may_reveal_lost_seal =
                seal.is_some_and(|seal| status.highest_sealed_epoch < Some(seal.sealed_epoch));
            status.awaits_amnesia_check || may_reveal_lost_vote || may_reveal_lost_seal
        };

        if is_relevant {
            let report = RunnerMessage::HighestVote {
                answer: Box::new(answer),
                seal,
            };
            drop(self.inbox.try_send(report));
        }
    }

    /// Queues the registry's proofs of the frontier, which may expose this node's disk as an old
    /// copy. A full inbox drops the proofs, but the answer to every heartbeat repeats them.
    pub fn deliver_frontier_proofs(&self, proofs: FrontierProofs) {
        if !proofs.is_empty() {
            drop(self.inbox.try_send(RunnerMessage::FrontierProofs(proofs)));
        }
    }

    /// Lets this validator vote again, if it started under the registry's hold as a suspected old
    /// copy.
    pub fn release_hold(&self) {
        if self.status.borrow().is_voting_forbidden_as_old_copy {
            drop(self.inbox.try_send(RunnerMessage::HoldReleased));
        }
    }

    /// Executes a directive about a recovery, or accepts an epoch record. A planned record then
    /// waits to be included in a block, and any other record is put into force at once.
    pub async fn execute_directive(&self, directive: Directive) -> DirectiveAnswer {
        let is_planned_record = match &directive {
            Directive::EpochRecord { record } => !record.record.kind.takes_effect_between_blocks(),
            _ => false,
        };
        let (timeout, resend_subject) = if is_planned_record {
            (RECORD_TIMEOUT, DirectiveResendKind::Record)
        } else {
            (DIRECTIVE_TIMEOUT, DirectiveResendKind::Directive)
        };
        let failure = |error: DirectiveError| DirectiveAnswer {
            outcome: Err(error),
            recovery_answer: (!is_planned_record).then(Box::default),
        };

        let (reply, answer) = oneshot::channel();
        let is_queued = match directive {
            Directive::Meet {
                registry_start_history: starts,
                take_over,
            } => {
                let introduction = RegistryIntroduction {
                    registry_start_history: starts,
                    should_take_over: take_over,
                    reply,
                };
                self.registry_introductions.try_send(introduction).is_ok()
            }
            directive => {
                let inbound = RunnerMessage::Directive {
                    directive: Box::new(directive),
                    reply,
                };
                self.inbox.try_send(inbound).is_ok()
            }
        };
        if !is_queued {
            return failure(DirectiveError::Overloaded(resend_subject));
        }

        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_closed)) => failure(DirectiveError::Stopping),
            Err(_elapsed) => failure(DirectiveError::Overloaded(resend_subject)),
        }
    }

    /// Returns the block with this hash if this node is locked on it or has staged it. Such a block
    /// is not final.
    pub async fn locked_block(&self, block: Hash) -> Option<Bytes> {
        let (reply, answer) = oneshot::channel();
        let request = RunnerMessage::LockedBlockRequest { block, reply };
        self.inbox.try_send(request).ok()?;
        answer.await.ok()?
    }

    /// Queues an epoch record that a peer gossiped.
    ///
    /// # Errors
    /// Returns the token if the inbox is full.
    pub fn deliver_record(
        &self,
        from: PublicKey,
        bytes: Bytes,
        token: GossipMessageToken,
    ) -> Result<(), Box<GossipMessageToken>> {
        let Some((permit, charge)) = self.reserve_inbox_room(&bytes) else {
            return Err(Box::new(token));
        };
        permit.send(RunnerMessage::RecordGossiped {
            from,
            bytes,
            token,
            _inbox_reservation: charge,
        });
        Ok(())
    }

    /// Adds approvals to a planned record that is not yet in a block. Ignores invalid approvals and
    /// unknown records. Returns `false` only if the inbox is full or the engine has stopped.
    ///
    /// Anybody may send approvals, so they are verified on the caller's thread. Only valid new ones
    /// reach the inbox, where a flood would delay votes.
    pub fn add_approvals(&self, record_hash: Hash, offered: &[Approval]) -> bool {
        let spec = self.chain.spec();
        let head = self.chain.head();

        let pending_records = self.status.borrow().pending_records.clone();
        let approved_record = pending_records
            .iter()
            .map(|pending| &pending.signed_record)
            .find(|signed| signed.record.approval_hash(&spec.chain) == record_hash);
        let Some(signed) = approved_record else {
            return true;
        };

        let approvals = spec.authorities.new_approvals(
            &spec.chain,
            &head.next_block_validators,
            signed,
            offered,
        );
        if approvals.is_empty() {
            return true;
        }

        let inbound = RunnerMessage::Approvals {
            record_hash,
            approvals,
        };
        self.inbox.try_send(inbound).is_ok()
    }

    /// Transfers the leadership to another validator, if this node is the leader. Call this before
    /// the node stops, or the next height loses a round waiting for its proposal. Returns after
    /// [`HANDOVER_TIMEOUT`] at the latest.
    pub async fn hand_over(&self) {
        let (handover_done, handover) = oneshot::channel();
        let request = RunnerMessage::PrepareToStop {
            leadership_handed_over: handover_done,
        };
        if self.inbox.try_send(request).is_err() {
            return;
        }

        let outcome = tokio::time::timeout(HANDOVER_TIMEOUT, handover).await;
        if outcome.is_err() {
            tracing::info!(
                "no other validator took over as leader; the next block is delayed by one round"
            );
        }
    }

    /// Reports a newly connected peer, which may lack the pending epoch record or the one in force.
    /// If the inbox is full, the peer gets the record when this node next repeats it.
    pub fn peer_connected(&self, peer: PublicKey) {
        let has_pending_record = self.status.borrow().newest_pending_record_epoch.is_some();
        if has_pending_record || self.chain.recovery().newest_record().is_some() {
            drop(self.inbox.try_send(RunnerMessage::PeerConnected(peer)));
        }
    }

    /// Reports that the last connection to a peer has closed. If the inbox is full, consensus
    /// detects the peer's failure by its timeouts instead.
    pub fn peer_disconnected(&self, peer: PublicKey) {
        drop(self.inbox.try_send(RunnerMessage::PeerDisconnected(peer)));
    }

    /// Verifies, executes and stores blocks from sync, and returns the new height of the head.
    /// This blocks the calling thread, so it must not be called from async code.
    ///
    /// # Errors
    /// If a block is not the one that a quorum decided, or the engine is shutting down.
    pub fn apply_blocks(&self, blocks: Vec<SyncBlock>) -> Result<Height, ApplyError> {
        let (reply, answer) = oneshot::channel();
        let stopped = || ApplyError {
            tip: self.chain.tip().height(),
            why: ApplyFault::Stopped,
        };

        self.worker_jobs
            .blocking_send(WorkerJob::ApplyBlocks { blocks, reply })
            .map_err(|_| stopped())?;
        answer.blocking_recv().map_err(|_| stopped())?
    }

    /// Replaces the chain's state with the state of a later block, which state sync has copied.
    /// This blocks the calling thread, so it must not be called from async code.
    ///
    /// Returns the new height of the head, or `None` if the copy was not adopted or the engine is
    /// shutting down.
    pub fn adopt_state(&self, copy: StateSyncDownload) -> Option<Height> {
        let (reply, answer) = oneshot::channel();
        let copy = Box::new(copy);
        self.worker_jobs
            .blocking_send(WorkerJob::AdoptState {
                download: copy,
                reply,
            })
            .ok()?;
        answer.blocking_recv().ok()?
    }

    /// Builds the state from the genesis file and the block log, for when no peer has provided one.
    /// This blocks the calling thread, perhaps for minutes, so it must not be called from async
    /// code.
    pub fn build_state(&self, genesis_path: PathBuf) {
        let (reply, answer) = oneshot::channel();
        let job = WorkerJob::BuildState {
            genesis_path,
            reply,
        };

        // The worker does not answer if the engine is shutting down.
        if self.worker_jobs.blocking_send(job).is_ok() && answer.blocking_recv().is_err() {
            tracing::debug!("the engine has stopped");
        }
    }

    /// Returns when the votes of each validator last arrived at this node.
    pub fn vote_arrivals(&self) -> VoteArrivals {
        let facts = self.peer_status_data.lock();
        facts.vote_arrivals.clone()
    }

    /// Subscribes to the state of consensus.
    pub fn status(&self) -> watch::Receiver<EngineStatus> {
        self.status.clone()
    }

    /// Subscribes to the highest height that other nodes were seen deciding while this node was
    /// behind. Unlike the status, which changes several times per height, this value does not wake
    /// its subscribers while the node is caught up.
    pub fn height_seen_ahead(&self) -> watch::Receiver<Height> {
        self.highest_peer_height_seen.clone()
    }
}

fn spawn_thread(
    name: &'static str,
    body: impl FnOnce() + Send + 'static,
) -> Result<(), EngineError> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(body)
        .map(drop)
        .map_err(|source| EngineError::ThreadNotStarted { name, source })
}

/// Returns the monotonic time since `start`. Consensus uses the time since the runner's start as
/// its clock.
fn elapsed_since(start: Instant) -> Duration {
    start.elapsed()
}

/// Returns what consensus needs to start the height above the chain's head.
fn next_height_start(chain: &Chain) -> HeightStart {
    let head = chain.head();
    let params = chain.params_above(&head);

    // The base fee is fixed if its upper bound equals its floor.
    let is_fee_fixed = params.clamp_base_fee(u64::MAX) == params.base_fee_floor;
    let limits = axolotl_consensus::ConsensusParams {
        min_block_interval_ms: params.min_block_interval_ms,
        block_period: params.block_period(),
        empty_block_interval_ms: params.empty_block_interval_ms,
        max_block_bytes: axolotl_ledger::params::max_encoded_bytes(params.max_block_bytes),
        gas_limit_if_fee_is_fixed: is_fee_fixed.then_some(params.gas_limit),
    };

    HeightStart {
        consensus_param_overrides: Some(limits),
        height: head.height().next(),
        validators: Arc::clone(&head.next_block_validators),
        parent_builder: head.block_builder,
        next_leader_named_by_parent: axolotl_ledger::block::successor_of(&head.header),
        previous_epoch_validators: head.ended_epoch_validators.clone(),
        parent_certificate: head.certificate.clone(),
    }
}
