//! The engine: performs what consensus decides.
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
//! The runner lives on a thread of its own with a single-threaded runtime: it syncs the consensus
//! log itself, and no other task waits for that. The worker thread is the only writer of the chain.
//!
//! [`axolotl_consensus::agent`] decides how the node handles the registry's directives and epoch records,
//! also when a quorum is lost; [`tasks`] runs its long tasks.
//!
//! Guarantees: effects are performed strictly in order; a failed write ends the process before
//! anything that depends on it leaves it; a height begins only after the block before it is durable.

mod commits;
mod disk;
mod error;
mod finality;
mod heavy;
mod metrics;
mod previews;
mod promises;
#[doc(hidden)]
pub mod record_gossip;
mod runner;
mod status_book;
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
use axolotl_chain::{Chain, StateCopy};
use axolotl_common::Mandate;
use axolotl_common::{
    Approval, Epoch, Evidence, FrontierProofs, Hash, Height, KeyPair, PublicKey, Round,
    SignedRecord, VolumeId,
    membership::MAX_MEMBERS,
    recovery::{RegistryStart, SealNote},
    registry_api::{Directive, ProposalFaultReport},
};
use axolotl_consensus::{
    AmnesiaAnswer, HeightStart, ProposalFault,
    agent::{DirectiveAnswer, DirectiveError, ResendSubject, Unfitness},
    seats::SeatFault,
};
use axolotl_network::{MessageToken, Network, SyncBlock, limits::MAX_QUEUED_CONSENSUS_BYTES};
use axolotl_storage::{ConsensusLog, DataDir};
use axolotl_txpool::TxPool;
use tokio::{
    runtime::Handle,
    sync::{SetOnce, mpsc, oneshot, watch},
};
use tokio_util::sync::CancellationToken;

pub use self::commits::CommitMeter;
pub use self::disk::{PreviousRun, repair_from_log};
pub use self::error::{ChainConflict, EngineError, ExecutionRefusal};
pub use self::finality::FinalityTimes;
pub use self::metrics::EngineMetrics;
pub use self::status_book::{Arrival, Arrivals, StatusBook, StatusFacts};
pub(crate) use self::worker::{base_fee_above, sender_state};
use self::{
    runner::Runner,
    worker::{JOB_QUEUE, Job, Worker},
};
use crate::{
    inbox_budget::{Charge, InboxBudget},
    sync::{ApplyError, ApplyFault},
};

/// Messages from peers that may wait for the engine; beyond that they are dropped and counted
/// (peers send votes again, and sync brings blocks).
const INBOX: usize = 4_096;
/// The same in bytes: as many as the network queues. The engine reads none while it waits for a state.
const INBOX_BYTES: usize = MAX_QUEUED_CONSENSUS_BYTES;
/// Introductions of a registry that may wait. They bypass the inbox: a node admits no registered peer before it has accepted one, and
/// needs those peers to get a state once the validators of the genesis are gone.
const INTRODUCTIONS: usize = 4;
/// Answers of the worker that may wait for the engine: more than jobs can be under way, so that the
/// two never wait for each other.
const DONE_QUEUE: usize = 4 * JOB_QUEUE;

/// Timeout of a directive about a recovery; the registry sends it again.
const DIRECTIVE_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout of a planned record that the engine has not processed: the engine waits for blocks that its
/// disk lost, and the registry sends the record again.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest time for which a leader that stops waits until another one leads: about that of the round that its absence would
/// cost otherwise.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// A [`Directive::Meet`], and the channel for its result.
struct Introduction {
    starts: Vec<RegistryStart>,
    take_over: bool,
    reply: oneshot::Sender<DirectiveAnswer>,
}

/// Inputs of the engine.
enum Inbound {
    /// A message of consensus, not yet authenticated.
    Message {
        from: PublicKey,
        bytes: Bytes,
        token: MessageToken,
        _charge: Charge,
    },
    /// From a peer's status: the highest vote of this node that the peer holds, and the signed note
    /// of its seal.
    HighestVote {
        testimony: Box<AmnesiaAnswer>,
        seal: Option<SealNote>,
    },
    /// The registry's proofs of the frontier, unverified.
    Proofs(FrontierProofs),
    /// The registry no longer holds this validator.
    Released,
    /// A directive about a recovery or a record; the reply is its result.
    Ordered {
        order: Box<Directive>,
        reply: oneshot::Sender<DirectiveAnswer>,
    },
    /// A peer asks for a block that is not final.
    LockedWanted {
        block: Hash,
        reply: oneshot::Sender<Option<Bytes>>,
    },
    /// An unchecked record from a peer.
    RecordGossiped {
        from: PublicKey,
        bytes: Bytes,
        token: MessageToken,
        _charge: Charge,
    },
    /// A connected peer, which may lack the pending record or the one in force.
    Connected(PublicKey),
    /// A peer whose last connection has closed.
    Disconnected(PublicKey),
    /// Approvals of a planned record that waits for a block.
    Approvals {
        record: Hash,
        approvals: Vec<Approval>,
    },
    /// This node is about to stop. `done` is dropped when it does not lead, or cannot pass the lead on.
    Leave { done: oneshot::Sender<()> },
}

/// State of consensus.
#[derive(Clone, Debug)]
pub struct EngineStatus {
    /// Height being decided.
    pub height: Height,
    /// Its round.
    pub round: Round,
    /// Epoch that governs it.
    pub epoch: Epoch,
    /// Whether this node is a member of the epoch.
    pub is_validator: bool,
    /// Whether it votes in it: a member whose volume the record names and whose amnesia check is
    /// through.
    pub voting: bool,
    /// Until consensus has started: the height that the chain must reach first, because this node once had that block.
    pub regains: Option<Height>,
    /// A block that this node once had, as a lost vote for the next one proves.
    pub forgotten: Option<Height>,
    /// Whether the registry holds this node as an old copy.
    pub is_held: bool,
    /// Epoch of the newest planned record that waits for a block.
    pub pending: Option<Epoch>,
    /// All planned records that wait, each with the reason for which this node does not vote for it yet.
    pub changes: Vec<WaitingChange>,
    /// Why this node must not vote with this volume.
    pub unfit: Option<Unfitness>,
    /// The epoch in which this node is sealed; it is sealed in all earlier ones too.
    pub sealed: Option<Epoch>,
    /// Validators for which this process has seen equivocation; as many as a record may name.
    pub misbehaving: BTreeSet<PublicKey>,
    /// The first evidence against each of them; none against the authority.
    pub evidence: BTreeMap<PublicKey, Evidence>,
    /// Proposals that this process could not vote for, by validator; as many as a record may name.
    pub faults: BTreeMap<PublicKey, ProposalFaults>,
    /// Rounds that this process saw end without a decision, by proposer; as many as a record may name.
    pub missed_rounds: BTreeMap<PublicKey, u64>,
    /// The least timeout of a step at this height, raised by slow executions; zero when none was.
    pub stretch: Duration,
    /// Time since which there is work that no block has included.
    pub work_since: Option<Instant>,
    /// When votes last decided a block in this process.
    pub last_decided: Option<Instant>,
    /// Whether the amnesia check waits for peers to report this node's votes.
    pub asks_for_votes: bool,
}

/// A planned record that waits for a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingChange {
    /// The record.
    pub signed: Arc<SignedRecord>,
    /// Why this node does not vote for it yet.
    pub fault: Option<SeatFault>,
}

/// Proposals of one validator that this process could not vote for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProposalFaults {
    /// Blocks that were not valid.
    pub invalid: u64,
    /// Blocks whose execution did not end within their round.
    pub not_in_time: u64,
    /// Signed blocks whose contents did not arrive within their round.
    pub withheld: u64,
}

impl EngineStatus {
    /// The faults as the status and the heartbeat report them.
    pub fn fault_reports(&self) -> Vec<ProposalFaultReport> {
        let report = |(validator, faults): (&PublicKey, &ProposalFaults)| ProposalFaultReport {
            validator: *validator,
            invalid: faults.invalid,
            not_in_time: faults.not_in_time,
            withheld: faults.withheld,
        };
        self.faults.iter().map(report).collect()
    }

    fn note_missed_round(&mut self, proposer: PublicKey) {
        let known = self.missed_rounds.contains_key(&proposer);
        if known || self.missed_rounds.len() < MAX_MEMBERS {
            *self.missed_rounds.entry(proposer).or_default() += 1;
        }
    }

    fn note_fault(&mut self, proposer: PublicKey, fault: ProposalFault) {
        if self.faults.len() >= MAX_MEMBERS && !self.faults.contains_key(&proposer) {
            return;
        }
        let faults = self.faults.entry(proposer).or_default();
        match fault {
            ProposalFault::Invalid => faults.invalid += 1,
            ProposalFault::NotInTime => faults.not_in_time += 1,
            ProposalFault::Withheld => faults.withheld += 1,
        }
    }
}

/// Parts of the engine.
pub struct EngineParts {
    /// Key of this node.
    pub key: KeyPair,
    /// The chain.
    pub chain: Chain,
    /// The pool.
    pub txpool: TxPool,
    /// The consensus log.
    pub log: ConsensusLog,
    /// What the previous run has left.
    pub previous: PreviousRun,
    /// Data directory of this node.
    pub volume: VolumeId,
    /// The network.
    pub network: Network,
    /// Starts of the data directory.
    pub incarnation: u64,
    /// The data for the status exchange, which the engine updates.
    pub book: StatusBook,
    /// The data directory, which keeps the promises made in a recovery.
    pub data: Arc<DataDir>,
    /// The authority whose directives the node has obeyed.
    pub mandate: watch::Receiver<Mandate>,
    /// Metrics, which the caller registers.
    pub metrics: EngineMetrics,
}

/// A handle of the engine.
#[derive(Clone)]
pub struct Engine {
    inbox: mpsc::Sender<Inbound>,
    introductions: mpsc::Sender<Introduction>,
    budget: InboxBudget,
    jobs: mpsc::Sender<Job>,
    chain: Chain,
    book: StatusBook,
    status: watch::Receiver<EngineStatus>,
    behind: watch::Receiver<Height>,
    /// The runtime of the consensus thread, once that has started.
    thread: Arc<SetOnce<Handle>>,
}

impl Engine {
    /// Starts runner and worker. The receiver resolves when the engine ends: with `Ok` after
    /// `shutdown`, with the error if it cannot continue.
    ///
    /// # Errors
    /// When the consensus log cannot be read or a thread cannot be started.
    pub fn start(
        parts: EngineParts,
        shutdown: CancellationToken,
    ) -> Result<(Self, oneshot::Receiver<Result<(), EngineError>>), EngineError> {
        let (inbox, inbound) = mpsc::channel(INBOX);
        let (introductions, introduced) = mpsc::channel(INTRODUCTIONS);
        let (jobs, job_queue) = mpsc::channel(JOB_QUEUE);
        let (done, answers) = mpsc::channel(DONE_QUEUE);
        let (ended, end) = oneshot::channel();
        let (chain, book) = (parts.chain.clone(), Arc::clone(&parts.book));
        let worker = Worker::new(
            parts.chain.clone(),
            parts.txpool.clone(),
            parts.key.public(),
            done,
        )
        .measured_by(parts.metrics.clone());
        let previous = parts.previous.clone();
        let (runner, status) = Runner::new(parts, jobs.clone())?;
        let behind = runner.behind.subscribe();
        spawn("worker", move || worker.run(job_queue))?;
        let thread = Arc::new(SetOnce::new());
        let published = Arc::clone(&thread);
        spawn("engine", move || {
            let outcome = match tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
            {
                Ok(runtime) => {
                    drop(published.set(runtime.handle().clone()));
                    runtime.block_on(runner.run(previous, inbound, introduced, answers, shutdown))
                }
                Err(source) => Err(EngineError::Thread {
                    name: "engine",
                    source,
                }),
            };
            if ended.send(outcome).is_err() {
                tracing::debug!("nobody waits for the end of the engine");
            }
        })?;
        Ok((
            Self {
                inbox,
                introductions,
                budget: InboxBudget::new(INBOX_BYTES),
                jobs,
                chain,
                book,
                status,
                behind,
                thread,
            },
            end,
        ))
    }

    /// Returns once the consensus thread has run a task: never while it is blocked on a lock or a disk.
    pub async fn ping(&self) {
        // An error means that the engine has stopped, which ends the process.
        let _ = self.thread.wait().await.spawn(async {}).await;
    }

    /// Records the verdict of the task that watches this engine from outside.
    pub fn set_hung(&self, hung: bool) {
        self.book.lock().hung = hung;
    }

    /// Returns that verdict. While it holds, [`Self::status`] is stale.
    pub fn is_hung(&self) -> bool {
        self.book.lock().hung
    }

    /// Queues a consensus message from a peer.
    ///
    /// # Errors
    /// Returns the token when the queue is full.
    pub fn deliver(
        &self,
        from: PublicKey,
        bytes: Bytes,
        token: MessageToken,
    ) -> Result<(), Box<MessageToken>> {
        let Some((place, charge)) = self.room_for(&bytes) else {
            return Err(Box::new(token));
        };
        place.send(Inbound::Message {
            from,
            bytes,
            token,
            _charge: charge,
        });
        Ok(())
    }

    /// Reserves a place and memory in the inbox for a peer's message.
    fn room_for(&self, bytes: &[u8]) -> Option<(mpsc::Permit<'_, Inbound>, Charge)> {
        self.inbox
            .try_reserve()
            .ok()
            .zip(self.budget.charge(bytes.len()))
    }

    /// Queues a peer's report of this node's highest vote and seal. Statuses are repeated, so
    /// a dropped one does no harm.
    pub fn highest_vote_seen(&self, testimony: AmnesiaAnswer, seal: Option<SealNote>) {
        let news = {
            let status = self.status.borrow();
            status.asks_for_votes
                || (status.is_validator && testimony.highest_vote.is_some())
                || seal.is_some_and(|seal| status.sealed < Some(seal.epoch))
        };
        if news {
            let testimony = Box::new(testimony);
            drop(
                self.inbox
                    .try_send(Inbound::HighestVote { testimony, seal }),
            );
        }
    }

    /// Queues the registry's proofs, which may expose this node's disk as an old copy. Every heartbeat repeats them.
    pub fn proofs_seen(&self, proofs: FrontierProofs) {
        if !proofs.is_empty() {
            drop(self.inbox.try_send(Inbound::Proofs(proofs)));
        }
    }

    /// Ends the hold under which this validator started, if there is one.
    pub fn release(&self) {
        if self.status.borrow().is_held {
            drop(self.inbox.try_send(Inbound::Released));
        }
    }

    /// Executes a directive about a recovery, or accepts a record: a planned one waits for a block, others
    /// are activated.
    pub async fn obey(&self, order: Directive) -> DirectiveAnswer {
        let is_planned = |order: &Directive| match order {
            Directive::EpochRecord { record } => !record.record.kind.takes_effect_between_blocks(),
            _ => false,
        };
        let is_planned = is_planned(&order);
        let (timeout, again) = match is_planned {
            true => (RECORD_TIMEOUT, ResendSubject::Record),
            false => (DIRECTIVE_TIMEOUT, ResendSubject::Directive),
        };
        let failed = |why: DirectiveError| DirectiveAnswer {
            outcome: Err(why),
            recovery: (!is_planned).then(Box::default),
        };
        let (reply, answer) = oneshot::channel();
        let is_queued = match order {
            Directive::Meet { starts, take_over } => {
                let introduction = Introduction {
                    starts,
                    take_over,
                    reply,
                };
                self.introductions.try_send(introduction).is_ok()
            }
            order => {
                let order = Box::new(order);
                self.inbox
                    .try_send(Inbound::Ordered { order, reply })
                    .is_ok()
            }
        };
        if !is_queued {
            return failed(DirectiveError::Overloaded(again));
        }
        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => failed(DirectiveError::Stopping),
            Err(_) => failed(DirectiveError::Overloaded(again)),
        }
    }

    /// Returns the block with this hash if this node is locked on it or has staged it; the block is
    /// not final.
    pub async fn locked_block(&self, block: Hash) -> Option<Bytes> {
        let (reply, answer) = oneshot::channel();
        let wanted = Inbound::LockedWanted { block, reply };
        self.inbox.try_send(wanted).ok()?;
        answer.await.ok()?
    }

    /// Queues a record that a peer gossiped.
    ///
    /// # Errors
    /// Returns the token when the queue is full.
    pub fn deliver_record(
        &self,
        from: PublicKey,
        bytes: Bytes,
        token: MessageToken,
    ) -> Result<(), Box<MessageToken>> {
        let Some((place, charge)) = self.room_for(&bytes) else {
            return Err(Box::new(token));
        };
        place.send(Inbound::RecordGossiped {
            from,
            bytes,
            token,
            _charge: charge,
        });
        Ok(())
    }

    /// Adds approvals to a planned record that waits for a block; invalid ones are ignored. Returns `false` when the engine
    /// is busy.
    ///
    /// Anybody may send some, so the caller's thread verifies them: only new ones reach the inbox, where votes wait.
    pub fn approve(&self, record: Hash, offered: &[Approval]) -> bool {
        let (spec, head) = (self.chain.spec(), self.chain.head());
        let changes = self.status.borrow().changes.clone();
        let mut waiting = changes.iter().map(|change| &change.signed);
        let Some(signed) = waiting.find(|signed| signed.record.hash(&spec.chain) == record) else {
            return true;
        };
        let approvals =
            spec.authorities
                .new_approvals(&spec.chain, &head.validators, signed, offered);
        if approvals.is_empty() {
            return true;
        }
        let approvals = Inbound::Approvals { record, approvals };
        self.inbox.try_send(approvals).is_ok()
    }

    /// Passes the lead on before this node stops, if it leads: otherwise the next block would wait for it in vain. Returns after
    /// [`HANDOVER_TIMEOUT`] at the latest.
    pub async fn hand_over(&self) {
        let (done, passed) = oneshot::channel();
        if self.inbox.try_send(Inbound::Leave { done }).is_err() {
            return;
        }
        if tokio::time::timeout(HANDOVER_TIMEOUT, passed)
            .await
            .is_err()
        {
            tracing::info!(
                "no other validator took over as leader; the next block is delayed by one round"
            );
        }
    }

    /// Reports a connected peer, which may lack the pending record or the one in force. When the queue
    /// is full, the peer gets the record with the next repetition.
    pub fn peer_connected(&self, peer: PublicKey) {
        if self.status.borrow().pending.is_some() || self.chain.recovery().newest_record().is_some()
        {
            drop(self.inbox.try_send(Inbound::Connected(peer)));
        }
    }

    /// Reports a peer whose last connection has closed. When the queue is full, timeouts detect its failure.
    pub fn peer_disconnected(&self, peer: PublicKey) {
        drop(self.inbox.try_send(Inbound::Disconnected(peer)));
    }

    /// Verifies, executes and stores blocks from sync; returns the new height of the head. Blocks
    /// the thread, which must not be one of a runtime's own.
    ///
    /// # Errors
    /// When a block is not what a quorum decided, or the engine is shutting down.
    pub fn apply(&self, blocks: Vec<SyncBlock>) -> Result<Height, ApplyError> {
        let (reply, answer) = oneshot::channel();
        let stopped = || ApplyError {
            tip: self.chain.tip().height(),
            why: ApplyFault::Stopped,
        };
        self.jobs
            .blocking_send(Job::Apply { blocks, reply })
            .map_err(|_| stopped())?;
        answer.blocking_recv().map_err(|_| stopped())?
    }

    /// Makes the copied state of a later block that of the chain; returns the new height of the head, `None` when it was of no
    /// use or the engine is shutting down. Blocks the thread, which must not be one of a runtime's own.
    pub fn adopt(&self, copy: StateCopy) -> Option<Height> {
        let (reply, answer) = oneshot::channel();
        let copy = Box::new(copy);
        self.jobs.blocking_send(Job::Adopt { copy, reply }).ok()?;
        answer.blocking_recv().ok()?
    }

    /// Builds the state that no peer gave, from the genesis document at a path and the block log. Blocks the thread, perhaps for
    /// minutes; it must not be one of a runtime's own.
    pub fn build_state(&self, genesis: PathBuf) {
        let (reply, answer) = oneshot::channel();
        let job = Job::BuildState { genesis, reply };
        // Nobody answers when the engine is shutting down.
        if self.jobs.blocking_send(job).is_ok() && answer.blocking_recv().is_err() {
            tracing::debug!("the engine has stopped");
        }
    }

    /// Returns whose votes arrive at this node.
    pub fn arrivals(&self) -> Arrivals {
        let facts = self.book.lock();
        facts.arrivals.clone()
    }

    /// Subscribes to the state of consensus.
    pub fn status(&self) -> watch::Receiver<EngineStatus> {
        self.status.clone()
    }

    /// Subscribes to the highest height at which consensus found others ahead. Unlike the status, which changes several
    /// times in each height, it wakes nobody on a node that keeps up.
    pub fn behind(&self) -> watch::Receiver<Height> {
        self.behind.clone()
    }
}

fn spawn(name: &'static str, body: impl FnOnce() + Send + 'static) -> Result<(), EngineError> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(body)
        .map(drop)
        .map_err(|source| EngineError::Thread { name, source })
}

/// Returns the monotonic time since `start`, the clock of consensus.
fn since(start: Instant) -> Duration {
    start.elapsed()
}

/// Returns the height at which consensus continues: above the head.
fn next_start(chain: &Chain) -> HeightStart {
    let head = chain.head();
    let params = chain.params_above(&head);
    let is_fee_fixed = params.clamp_base_fee(u64::MAX) == params.base_fee_floor;
    HeightStart {
        limits: Some(axolotl_consensus::HeightLimits {
            min_block_interval_ms: params.min_block_interval_ms,
            empty_block_interval_ms: params.empty_block_interval_ms,
            max_block_bytes: axolotl_ledger::params::max_encoded_bytes(params.max_block_bytes),
            fixed_fee_gas_limit: is_fee_fixed.then_some(params.gas_limit),
        }),
        height: head.height().next(),
        validators: Arc::clone(&head.validators),
        last_builder: head.last_builder,
        successor: axolotl_ledger::block::successor_of(&head.header),
        previous_validators: head.previous_validators.clone(),
        last_certificate: head.certificate.clone(),
    }
}
