//! The one writer of the chain: builds, checks and commits blocks on a thread of its own.
//!
//! Consensus and sync both extend the chain. They do so as jobs of this thread, one after the
//! other, so that a block is always executed on top of the block before it. Answers go back to the
//! engine, which never waits for an execution.

mod foreign;
mod heavy;
mod limits;
mod root_cost;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::{Address, B256, keccak256};
use axolotl_chain::{Activated, Chain, Execution, Head, StateCopy};
use axolotl_common::{
    ChainParams, CommitCertificate, EpochRecord, Hash, Height, PublicKey, Round, SignedRecord,
    recovery::{Ballot, RecordRejection},
};
use axolotl_consensus::{
    ExecutionVerdict,
    timestamps::{self, CLOCK_AHEAD_MAX_S},
};
use axolotl_ledger::{
    Block, BlockAttributes, ExecutedBlock, ExecutionError, FlatState, Role, StateError, TimeLimit,
    Tx, Unlimited, next_base_fee, peek_header, permissions::PERMISSIONS_ADDRESS,
};
use axolotl_metrics::spans::BlockTimes;
use axolotl_network::SyncBlock;
use axolotl_txpool::{SenderState, TxPool};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

pub(super) use self::limits::{CheckLimit, Control};
use self::{
    heavy::HeavyBuilder,
    limits::{BuildLimit, Timed},
    root_cost::RootCost,
};
use super::{
    ChainConflict, EngineError, EngineMetrics, ExecutionRefusal, heavy::HeavyBlock, previews,
};
use crate::sync::ApplyError;

/// Jobs that may wait for the thread. The engine waits for room beyond that: it has at most a
/// handful under way.
pub(super) const JOB_QUEUE: usize = 64;
/// Executed blocks kept for later rounds and the commit of one height; honest rounds need one or two.
const EXECUTED_MAX: usize = 8;

/// Jobs of the thread.
pub(super) enum Job {
    /// Build a block on top of the head.
    Build {
        /// Height of the block.
        height: Height,
        /// Round that it is for.
        round: Round,
        /// Time that executing its transactions may take.
        budget: Duration,
        /// Whether it may hold one heavy transaction instead.
        allows_heavy: bool,
        /// The planned record that waits for a block; left out if no block may carry it any more.
        record: Option<Bytes>,
        /// The validator that the block names as the builder of the next one.
        successor: Option<PublicKey>,
        /// Cancels it.
        control: Arc<Control>,
    },
    /// Execute the leader's preview, so that the check of its proposal finds the result.
    Preview {
        /// Height of the block.
        height: Height,
        /// Its encoding, without roots.
        bytes: Bytes,
        /// Time limit of the execution.
        limit: CheckLimit,
    },
    /// Build the heavy block that the leader builds, so that the check of its proposal finds the result.
    Heavy {
        /// The leader.
        builder: PublicKey,
        /// What it has announced.
        block: HeavyBlock,
        /// Cancels it.
        control: Arc<Control>,
    },
    /// Execute a proposed block as for a prevote.
    Check {
        /// Height of the block.
        height: Height,
        /// Round that it was asked for.
        round: Round,
        /// Its hash.
        block: Hash,
        /// Its encoding.
        bytes: Bytes,
        /// Time limit of the execution.
        limit: CheckLimit,
    },
    /// Store a decided block.
    Commit {
        /// Proof that it is final.
        certificate: CommitCertificate,
        /// Its encoding.
        bytes: Bytes,
    },
    /// Execute and store blocks from sync, whose proofs the thread verifies.
    Apply {
        /// Consecutive blocks.
        blocks: Vec<SyncBlock>,
        /// The new height of the head, or the error.
        reply: oneshot::Sender<Result<Height, ApplyError>>,
    },
    /// Make the copied state of a later block that of the chain.
    Adopt {
        /// The complete copy.
        copy: Box<StateCopy>,
        /// The new height of the head; `None` when the copy was of no use.
        reply: oneshot::Sender<Option<Height>>,
    },
    /// Build the state that no peer gave, from the genesis document and the block log.
    BuildState {
        /// The document.
        genesis: PathBuf,
        /// Answered when the state is there.
        reply: oneshot::Sender<()>,
    },
    /// Put a recovery or forced record into force; a conflict ends the process.
    Activate {
        /// The record.
        record: Arc<SignedRecord>,
        /// The encoded block that it adopts, if the caller has it; else the staged one is used.
        block: Option<Bytes>,
        /// The result. The new head is reported before, as [`Done::Head`].
        reply: oneshot::Sender<Result<Activated, RecordRejection>>,
    },
    /// Keep a draft with the block that it adopts.
    Stage {
        /// The ballot of the directive.
        ballot: Ballot,
        /// The draft.
        draft: Arc<EpochRecord>,
        /// The encoded block that it adopts, if the chain does not hold it.
        block: Option<Bytes>,
        /// Whether it is staged, durably.
        reply: oneshot::Sender<Result<(), RecordRejection>>,
    },
}

impl Job {
    const fn name(&self) -> &'static str {
        match self {
            Self::Build { .. } => "build",
            Self::Preview { .. } | Self::Heavy { .. } => "preview",
            Self::Check { .. } => "check",
            Self::Commit { .. } => "commit",
            Self::Apply { .. } => "apply",
            Self::Adopt { .. } => "adopt",
            Self::BuildState { .. } => "build_state",
            Self::Activate { .. } => "activate",
            Self::Stage { .. } => "stage",
        }
    }
}

/// Results of jobs.
pub(super) enum Done {
    /// The transactions of the block that is being built are known: the message for the other validators.
    Preview(Vec<u8>),
    /// The block that is being built is a heavy one.
    Heavy(HeavyBlock),
    /// A block was built.
    Built {
        /// Height of the block.
        height: Height,
        /// Round that it is for.
        round: Round,
        /// Its hash.
        block: Hash,
        /// Its encoding.
        bytes: Bytes,
        /// Number of its transactions.
        transactions: usize,
        /// Gas that they used.
        gas: u64,
    },
    /// A block was executed, or not to its end.
    Checked {
        /// Height of the block.
        height: Height,
        /// Round that it was asked for.
        round: Round,
        /// Its hash.
        block: Hash,
        /// The verdict.
        verdict: ExecutionVerdict,
    },
    /// The head moved, or another epoch governs the next block; `decided` is set when this process
    /// decided the block by votes (else it came by sync or a record).
    Head {
        /// The new head.
        head: Arc<Head>,
        /// By votes?
        decided: bool,
    },
    /// The chain contradicts a record of the authority: the process cannot continue.
    Conflict(ChainConflict),
    /// The process cannot continue.
    Fatal(EngineError),
}

/// State of the thread.
pub(super) struct Worker {
    pub(super) chain: Chain,
    pub(super) txpool: TxPool,
    pub(super) key: PublicKey,
    pub(super) done: mpsc::Sender<Done>,
    /// Blocks executed on top of `basis`, by hash.
    executed: BTreeMap<B256, Kept>,
    /// The basis of the executed blocks: their parent, and the record of the epoch in force. Both affect
    /// whether a block is valid.
    basis: Option<Basis>,
    heavy: HeavyBuilder,
    /// Votes have decided a block since the process started.
    has_decided: bool,
    /// The roles of accounts that the pool was checked with.
    roles: Option<B256>,
    root_cost: RootCost,
    metrics: EngineMetrics,
}

/// An executed block, and when this node built or executed it.
struct Kept {
    executed: ExecutedBlock,
    times: BlockTimes,
}

/// The basis on which a block is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Basis {
    parent: B256,
    record: Hash,
}

impl Worker {
    /// A worker for this chain.
    pub(super) fn new(
        chain: Chain,
        txpool: TxPool,
        key: PublicKey,
        done: mpsc::Sender<Done>,
    ) -> Self {
        Self {
            chain,
            txpool,
            key,
            done,
            executed: BTreeMap::new(),
            basis: None,
            heavy: HeavyBuilder::default(),
            has_decided: false,
            roles: None,
            root_cost: RootCost::default(),
            metrics: EngineMetrics::default(),
        }
    }

    /// Counts in these metrics.
    pub(super) fn measured_by(self, metrics: EngineMetrics) -> Self {
        Self { metrics, ..self }
    }

    /// Runs jobs until the queue is closed or a fatal error occurs.
    pub(super) fn run(mut self, mut jobs: mpsc::Receiver<Job>) {
        while let Some(job) = jobs.blocking_recv() {
            let (name, began) = (job.name(), Instant::now());
            let outcome = match job {
                Job::Build {
                    height,
                    round,
                    budget,
                    allows_heavy,
                    record,
                    successor,
                    control,
                } => self.build(
                    (height, round),
                    (budget, allows_heavy),
                    (record, successor),
                    &control,
                ),
                Job::Heavy {
                    builder,
                    block,
                    control,
                } => self.follow_heavy(builder, block, &control),
                Job::Preview {
                    height,
                    bytes,
                    limit,
                } => self.preview(height, &bytes, &limit),
                Job::Check {
                    height,
                    round,
                    block,
                    bytes,
                    limit,
                } => self.check((height, round), block, &bytes, &limit),
                Job::Commit { certificate, bytes } => self.commit(certificate, &bytes),
                Job::Apply { blocks, reply } => self.apply(&blocks, reply),
                Job::Adopt { copy, reply } => self.adopt(*copy, reply),
                Job::BuildState { genesis, reply } => self.build_state(genesis, reply),
                Job::Activate {
                    record,
                    block,
                    reply,
                } => self.on_record(&record, block.as_deref(), reply),
                Job::Stage {
                    ballot,
                    draft,
                    block,
                    reply,
                } => self.stage(ballot, &draft, block.as_deref(), reply),
            };
            let took = began.elapsed();
            self.metrics.job(name, took);
            let took_ms = took.as_millis();
            tracing::debug!(job = name, took_ms, "a job of the chain's thread ended");
            if let Err(error) = outcome {
                self.answer(match error {
                    EngineError::Conflict(why) => Done::Conflict(why),
                    error => Done::Fatal(error),
                });
                return;
            }
        }
    }

    /// Sends a result to the engine. A closed channel means that the engine is shutting down.
    fn answer(&self, done: Done) {
        if self.done.blocking_send(done).is_err() {
            tracing::debug!("the engine has stopped");
        }
    }

    fn next_height(&self) -> Height {
        self.chain.tip().height().next()
    }

    fn build(
        &mut self,
        (height, round): (Height, Round),
        (budget, allows_heavy): (Duration, bool),
        (record, successor): (Option<Bytes>, Option<PublicKey>),
        control: &Control,
    ) -> Result<(), EngineError> {
        if self.next_height() != height || control.is_cancelled() {
            return Ok(());
        }
        self.rebase();
        let began = Instant::now();
        let timestamp = timestamps::for_new_block(unix_now_s(), self.chain.tip().header.timestamp);
        // Neither a change of validators nor a handover waits for a heavy transaction.
        let allows_heavy = allows_heavy && record.is_none() && successor.is_none();
        let attributes = BlockAttributes {
            timestamp,
            builder: self.key,
            requests: record.into_iter().map(Into::into).collect(),
        };
        let built =
            if allows_heavy && let Some(tx) = self.txpool.next_heavy(base_fee_above(&self.chain)) {
                let transaction = tx.hash();
                self.answer(Done::Heavy(HeavyBlock {
                    height,
                    timestamp,
                    transaction,
                }));
                self.heavy
                    .build((&self.chain, &self.txpool), attributes, tx, control)
            } else {
                // The name of a successor is added to the finished block, so a preview would not match.
                self.build_ordinary(attributes, budget, successor.is_none(), control)
            };
        let built = match built {
            Ok(built) => built,
            Err(ExecutionError::State(error)) => return Err(error.into()),
            Err(ExecutionError::UnknownFork(why)) => return Err(why.into()),
            Err(ExecutionError::Interrupted) => return Ok(()), // cancelled
            Err(error) => return Err(EngineError::OwnBlock(error)),
        };
        let built = match &successor {
            Some(successor) => built.naming(successor),
            None => built,
        };
        let (block, bytes) = (Hash(built.hash.0), built.bytes.clone().0);
        let (transactions, gas) = (built.block.transactions.len(), built.block.header.gas_used);
        self.keep(built, began, true);
        self.answer(Done::Built {
            height,
            round,
            block,
            bytes,
            transactions,
            gas,
        });
        Ok(())
    }

    fn build_ordinary(
        &mut self,
        attributes: BlockAttributes,
        budget: Duration,
        has_preview: bool,
        control: &Control,
    ) -> Result<ExecutedBlock, ExecutionError> {
        let limit = BuildLimit::new(control, budget, self.root_cost);
        let most = axolotl_consensus::max_build_budget(&self.chain.spec().genesis.axolotl().timing);
        let pool = self.txpool.best(base_fee_above(&self.chain));
        let peers = self.chain.tip().validators.len() - 1;
        let send_preview = |preview: &Block, keys| {
            if has_preview && let Some(message) = previews::message_for(preview, keys, peers) {
                self.answer(Done::Preview(message));
            }
        };
        let mut source = Timed::new(pool, &limit, (budget, most), &send_preview);
        let built = self.chain.build(attributes, &mut source, &limit)?;
        let too_slow = source.too_slow;
        self.heavy.note_too_slow(&self.txpool, too_slow);
        self.root_cost = limit.measured_root_cost();
        self.metrics.computed_roots(limit.roots_time());
        Ok(built)
    }

    /// Builds the leader's heavy block, unless its proposal came first. A node that lacks the transaction waits for that.
    fn follow_heavy(
        &mut self,
        builder: PublicKey,
        block: HeavyBlock,
        control: &Control,
    ) -> Result<(), EngineError> {
        self.rebase();
        let is_useful = self.next_height() == block.height
            && self.executed.is_empty()
            && block.timestamp <= self.latest_timestamp()
            && !control.is_cancelled();
        let Some(tx) = self.txpool.get(&block.transaction).filter(|_| is_useful) else {
            return Ok(());
        };
        let began = Instant::now();
        let attributes = BlockAttributes {
            timestamp: block.timestamp,
            builder,
            requests: Vec::new(),
        };
        let built = self
            .heavy
            .build((&self.chain, &self.txpool), attributes, tx, control);
        self.keep_for_check(block.height, built, began)
    }

    /// Executes the leader's preview.
    fn preview(
        &mut self,
        height: Height,
        bytes: &[u8],
        limit: &CheckLimit,
    ) -> Result<(), EngineError> {
        if self.next_height() != height || limit.control.is_cancelled() {
            return Ok(());
        }
        self.rebase();
        let began = Instant::now();
        let preview = self.txpool.decode_block(bytes).ok();
        let Some(preview) =
            preview.filter(|preview| preview.header.timestamp <= self.latest_timestamp())
        else {
            return Ok(());
        };
        let executed = self.chain.complete(preview, limit);
        self.keep_for_check(height, executed, began)
    }

    /// Keeps a valid block that was executed ahead of its proposal. An invalid one is left for the check to report.
    fn keep_for_check(
        &mut self,
        height: Height,
        executed: Result<ExecutedBlock, ExecutionError>,
        began: Instant,
    ) -> Result<(), EngineError> {
        match executed {
            Ok(executed) => {
                self.metrics.executed(began.elapsed());
                self.keep(executed, began, false);
            }
            Err(ExecutionError::State(error)) => return Err(error.into()),
            Err(error) => tracing::debug!(%height, %error, "an announced block was not executed"),
        }
        Ok(())
    }

    fn check(
        &mut self,
        (height, round): (Height, Round),
        block: Hash,
        bytes: &[u8],
        limit: &CheckLimit,
    ) -> Result<(), EngineError> {
        if self.next_height() != height || limit.control.is_cancelled() {
            return Ok(());
        }
        self.rebase();
        let began = Instant::now();
        let known = self.executed.get(&B256::from(block.0));
        let verdict = if let Some(known) = known.filter(|known| known.executed.bytes[..] == *bytes)
        {
            self.verdict_on(&known.executed, limit)
        } else {
            match self.execute(bytes, limit) {
                Ok(executed) if executed.hash.0 != block.0 => {
                    tracing::warn!(%height, %block, found = %executed.hash, "a proposed block does not match its hash");
                    ExecutionVerdict::Invalid
                }
                Ok(executed) => {
                    let verdict = self.verdict_on(&executed, limit);
                    if verdict == ExecutionVerdict::Valid {
                        self.keep(executed, began, false);
                    }
                    verdict
                }
                Err(ExecutionRefusal::State(error)) => return Err(error.into()),
                Err(ExecutionRefusal::UnknownFork(why)) => return Err(why.into()),
                Err(ExecutionRefusal::NotYet) => ExecutionVerdict::NotYet,
                Err(reason) => {
                    tracing::warn!(%height, %block, %reason, "a proposed block is invalid");
                    ExecutionVerdict::Invalid
                }
            }
        };
        self.answer(Done::Checked {
            height,
            round,
            block,
            verdict,
        });
        Ok(())
    }

    /// Withholds the prevote from a valid block that may not fit into the block log. A block with a quorum passes: the estimate has a
    /// margin, and validators may have locked the block under release 0.1.
    fn verdict_on(&self, executed: &ExecutedBlock, limit: &CheckLimit) -> ExecutionVerdict {
        if limit.is_limited() && !executed.is_storable(self.chain.spec()) {
            tracing::warn!(block = %executed.hash, "a proposed block has too many logs to be stored; not voting for it");
            return ExecutionVerdict::NotYet;
        }
        ExecutionVerdict::Valid
    }

    fn keep(&mut self, executed: ExecutedBlock, began: Instant, is_own: bool) {
        if self.executed.len() >= EXECUTED_MAX {
            self.executed.pop_first();
        }
        let times = BlockTimes {
            began,
            executed: Instant::now(),
            is_own,
        };
        self.executed
            .insert(executed.hash, Kept { executed, times });
    }

    /// Drops the executed blocks whose basis is not that of the next block.
    fn rebase(&mut self) {
        let tip = self.chain.tip();
        let basis = Some(Basis {
            parent: tip.hash,
            record: tip.validators.record_hash(),
        });
        if self.basis != basis {
            self.basis = basis;
            self.executed.clear();
        }
    }

    /// Returns the latest time stamp that this node votes for by itself.
    fn latest_timestamp(&self) -> u64 {
        timestamps::latest_accepted(unix_now_s(), self.chain.tip().header.timestamp)
    }

    /// Executes a proposed block on top of the tip. The time stamp of one without a quorum must not be
    /// ahead of this node's clock.
    fn execute(&self, bytes: &[u8], limit: &CheckLimit) -> Result<ExecutedBlock, ExecutionRefusal> {
        let latest = self.latest_timestamp();
        let header = peek_header(bytes)?;
        if limit.is_limited() && header.timestamp > latest {
            self.metrics.proposal_ahead_of_clock();
            tracing::warn!(
                height = header.number,
                timestamp = header.timestamp,
                latest,
                "a proposed block is more than {CLOCK_AHEAD_MAX_S} s ahead of this node's clock; not voting for it now: check the clocks"
            );
            return Err(ExecutionRefusal::NotYet);
        }
        self.execute_with(bytes, limit)
    }

    /// Executes a block on top of the tip.
    fn execute_with(
        &self,
        bytes: &[u8],
        limit: &dyn TimeLimit,
    ) -> Result<ExecutedBlock, ExecutionRefusal> {
        Ok(self.execution(bytes, limit)??)
    }

    fn execution(&self, bytes: &[u8], limit: &dyn TimeLimit) -> Execution {
        let began = Instant::now();
        let executed = self.chain.execute(self.txpool.decode_block(bytes)?, limit);
        Ok(executed.inspect(|_| self.metrics.executed(began.elapsed())))
    }

    /// Takes a block that was executed on the present tip for a vote.
    fn kept(&mut self, block: &B256) -> Option<Kept> {
        self.rebase();
        self.executed.remove(block)
    }

    /// The executed form of a block that is final: as it was executed for a vote, with the times of that, or executed now.
    fn finalised(
        &mut self,
        block: &B256,
        bytes: &[u8],
    ) -> Result<(ExecutedBlock, Option<BlockTimes>), ExecutionRefusal> {
        match self.kept(block) {
            Some(Kept { executed, times }) => Ok((executed, Some(times))),
            None => Ok((self.execute_with(bytes, &Unlimited)?, None)),
        }
    }

    fn commit(&mut self, certificate: CommitCertificate, bytes: &[u8]) -> Result<(), EngineError> {
        let began = Instant::now();
        if certificate.height != self.next_height() {
            // Sync was first; the chain holds one block per height, and it must be this one.
            let stored = self.chain.block(certificate.height)?;
            return match stored {
                Some(stored) if stored.hash.0 == certificate.block.0 => Ok(()),
                _ => Err(EngineError::OtherBlock {
                    block: certificate.block,
                    height: certificate.height,
                }),
            };
        }
        let in_force = self.chain.tip().validators.epoch();
        if certificate.epoch != in_force {
            return Err(EngineError::Conflict(ChainConflict::Epochs {
                block: certificate.block,
                height: certificate.height,
                decided_by: certificate.epoch,
                in_force,
            }));
        }
        let (executed, times) = match self.finalised(&B256::from(certificate.block.0), bytes) {
            Ok((executed, times)) if executed.hash.0 == certificate.block.0 => (executed, times),
            Ok((executed, _)) => {
                return Err(EngineError::OtherHash {
                    decided: certificate.block,
                    executed: executed.hash,
                });
            }
            Err(ExecutionRefusal::NotYet) => return Err(EngineError::Interrupted),
            Err(ExecutionRefusal::UnknownFork(why)) => return Err(why.into()),
            Err(why) => {
                return Err(EngineError::Decided {
                    block: certificate.block,
                    why: Box::new(why),
                });
            }
        };
        let (height, round) = (certificate.height, certificate.round);
        self.metrics.decided_in(round.0);
        if round > Round(0) {
            tracing::info!(%height, %round, "a block needed more than one round");
        }
        let transactions = executed.block.transactions.clone();
        self.chain.append(executed, certificate)?;
        self.has_decided = true;
        self.publish(&transactions, true)?;
        if let Some(times) = times {
            self.metrics.committed(times.began);
        }
        let hashes = transactions.iter().map(|tx| tx.hash().0);
        self.metrics.spans().committed(hashes, times, began);
        Ok(())
    }

    /// Makes the appended blocks durable and visible, and notifies the pool and the engine.
    fn publish(&mut self, mined: &[Tx], decided: bool) -> Result<(), EngineError> {
        // Clients are quoted the next block's fee as soon as the head is visible.
        self.txpool
            .lower_floor(self.chain.params_above(&self.chain.tip()).base_fee_floor);
        let began = Instant::now();
        self.chain.publish()?;
        self.metrics.published(began.elapsed());
        if self.chain.resume_replay()? {
            return self.jump();
        }
        let head = self.chain.head();
        let commits = self.metrics.commits();
        commits.published(Instant::now(), head.height(), mined.len());
        let state = self
            .chain
            .state(head.height())
            .map_err(EngineError::NoState)?;
        self.txpool.follow_fork(self.chain.forks()?.in_force);
        let params = self.chain.params()?.at(head.height().next());
        let base_fee = base_fee_above(&self.chain);
        let account = |address| sender_state(&params, &*state, address);
        self.txpool.on_block(mined, &account, base_fee);
        self.txpool.follow_params(params);
        let roles = roles_hash(&params, &*state);
        if roles != self.roles {
            // An account that lost its role may have transactions in the pool.
            self.txpool.on_jump(&account, base_fee);
            self.roles = roles;
        }
        self.answer(Done::Head { head, decided });
        Ok(())
    }
}

/// Base fee of the block above the head, wei.
pub(crate) fn base_fee_above(chain: &Chain) -> u64 {
    let head = chain.head();
    next_base_fee(&head.header, &chain.params_above(&head))
}

/// Nonce, balance and role of an account, for the pool. An account that cannot be read is treated as
/// empty; the failing store ends the process elsewhere.
pub(crate) fn sender_state(
    params: &ChainParams,
    state: &dyn FlatState,
    address: Address,
) -> SenderState {
    let read = || {
        let account = state.account(&keccak256(address))?.unwrap_or_default();
        Ok::<_, StateError>(SenderState {
            nonce: account.nonce,
            balance: account.balance,
            role: Role::of(params, state, address)?,
        })
    };
    read().unwrap_or_else(|error| {
        tracing::error!(%error, "the state could not be read");
        SenderState::default()
    })
}

/// Returns the hash of the storage that holds the roles of accounts, where the chain has them. It changes when a role does.
fn roles_hash(params: &ChainParams, state: &dyn FlatState) -> Option<B256> {
    if !params.permissions {
        return None;
    }
    let contract = state.account(&keccak256(PERMISSIONS_ADDRESS)).ok()?;
    contract.map(|contract| contract.storage_root)
}

fn unix_now_s() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests;
