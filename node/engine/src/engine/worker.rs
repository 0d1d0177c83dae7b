//! The worker: the thread that builds, checks and commits blocks, and the chain's only writer.
//!
//! Consensus and sync both extend the chain. Both submit *jobs*, which the worker runs one after
//! the other, so that a block is always executed on top of its parent. The worker sends its outputs
//! to the runner, which never waits for an execution.
//!
//! The *tip* is the last block that was appended. It becomes the *head* when it is *published*:
//! synced to disk, and made visible to readers.
//!
//! Blocks that were executed on the tip are cached, so that a block which was built, previewed or
//! checked is not executed again for a later round or for its commit.

mod heavy;
mod import;
mod limits;
mod preview;
mod root_cost;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::{Address, B256, keccak256};
use axolotl_chain::{Chain, FinalBlockExecution, Head, RecordActivation, StateSyncDownload};
use axolotl_common::{
    ChainParams, CommitCertificate, EpochRecord, Hash, Height, PublicKey, Round, SignedRecord,
    recovery::{Ballot, RecordRejection},
};
use axolotl_consensus::{
    ExecutionVerdict, PreviewPart,
    timestamps::{self, CLOCK_AHEAD_MAX_S},
};
use axolotl_ledger::{
    AccountRole, BlockAttributes, ExecutedBlock, ExecutionError, FlatState, NoTimeLimit,
    StateError, TimeLimit, Tx, next_base_fee, peek_header, permissions::PERMISSIONS_ADDRESS,
};
use axolotl_metrics::spans::BlockTimes;
use axolotl_network::SyncBlock;
use axolotl_txpool::{SenderState, TxPool};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

pub(super) use self::limits::{BlockCheckTimeLimit, JobControl};
use self::{
    heavy::HeavyBlockBuilder,
    limits::{BudgetedTxSource, BuildTimeLimits},
    preview::PreviewExecutor,
    root_cost::StateRootTimePerKey,
};
use super::{
    ChainConflict, EngineError, EngineMetrics, ExecutionRefusal, heavy::HeavyBlockAnnouncement,
    previews::PreviewWriter,
};
use crate::sync::ApplyError;

/// Limit on the queued jobs. The runner waits for room if the queue is full, but previews take at
/// most half of it, and there are never more than a handful of other jobs.
pub(super) const JOB_QUEUE_CAPACITY: usize = 64;
/// Limit on the cached executions of one height. Honest rounds need only one or two.
const MAX_CACHED_EXECUTIONS: usize = 8;

/// A request to the worker.
pub(super) enum WorkerJob {
    /// Build a block on top of the head.
    Build {
        height: Height,
        /// Round in which the block will be proposed.
        round: Round,
        /// Time limit for executing the block's transactions.
        execution_time_budget: Duration,
        /// Whether the block may instead hold one heavy transaction.
        allows_heavy_transaction: bool,
        /// An encoded planned record to include. It is left out if no block may carry it any more.
        planned_record: Option<Bytes>,
        /// The validator that the block's header is to name as the next leader.
        next_leader: Option<PublicKey>,
        /// Lets the runner cancel the build.
        control: Arc<JobControl>,
    },
    /// Execute the next parts of the leader's preview, so that the check of its proposal finds the
    /// result cached.
    Preview {
        /// Consecutive parts.
        parts: Vec<PreviewPart>,
        /// Time limit of the whole preview.
        limit: BlockCheckTimeLimit,
    },
    /// Build the same heavy block as the leader, so that the check of its proposal finds the result
    /// cached.
    BuildAnnouncedHeavyBlock {
        /// The leader.
        builder: PublicKey,
        /// The block that the leader has announced.
        block: HeavyBlockAnnouncement,
        /// Lets the runner cancel the build.
        control: Arc<JobControl>,
    },
    /// Execute a proposed block, to decide whether this node may prevote for it.
    Check {
        height: Height,
        /// Round in which the block was proposed.
        round: Round,
        block: Hash,
        /// The encoded block.
        bytes: Bytes,
        /// Time limit of the execution.
        limit: BlockCheckTimeLimit,
    },
    /// Store a decided block.
    Commit {
        /// Proof that the block is final.
        certificate: CommitCertificate,
        /// The encoded block.
        bytes: Bytes,
    },
    /// Verify, execute and store blocks from sync.
    ApplyBlocks {
        /// Consecutive blocks.
        blocks: Vec<SyncBlock>,
        /// Receives the new height of the head, or the error.
        reply: oneshot::Sender<Result<Height, ApplyError>>,
    },
    /// Replace the chain's state with the state of a later block, which state sync has copied.
    AdoptState {
        /// The complete copy.
        download: Box<StateSyncDownload>,
        /// Receives the new height of the head, or `None` if the copy was not adopted.
        reply: oneshot::Sender<Option<Height>>,
    },
    /// Build the state from the genesis file and the block log, because no peer has provided one.
    BuildState {
        /// Path of the genesis file.
        genesis_path: PathBuf,
        /// Is answered when the state is built.
        reply: oneshot::Sender<()>,
    },
    /// Put a recovery or forced record into force. A conflict with the chain ends the process.
    ActivateRecord {
        record: Arc<SignedRecord>,
        /// The encoded block that the record adopts. With `None`, the staged block is used.
        adopted_block: Option<Bytes>,
        /// Receives the result, after the new head has been reported as
        /// [`WorkerOutput::HeadChanged`].
        reply: oneshot::Sender<Result<RecordActivation, RecordRejection>>,
    },
    /// Store the draft of a recovery record on disk, with the block that it adopts.
    StageDraft {
        /// The ballot of the registry's directive.
        ballot: Ballot,
        draft: Arc<EpochRecord>,
        /// The encoded block that the draft adopts, if the chain does not hold that block.
        adopted_block: Option<Bytes>,
        /// Receives `Ok` once the draft is durable.
        reply: oneshot::Sender<Result<(), RecordRejection>>,
    },
}

impl WorkerJob {
    /// Returns the job's label in metrics and logs.
    const fn name(&self) -> &'static str {
        match self {
            Self::Build { .. } => "build",
            Self::Preview { .. } | Self::BuildAnnouncedHeavyBlock { .. } => "preview",
            Self::Check { .. } => "check",
            Self::Commit { .. } => "commit",
            Self::ApplyBlocks { .. } => "apply",
            Self::AdoptState { .. } => "adopt",
            Self::BuildState { .. } => "build_state",
            Self::ActivateRecord { .. } => "activate",
            Self::StageDraft { .. } => "stage",
        }
    }
}

/// A message from the worker to the runner.
pub(super) enum WorkerOutput {
    /// A message of the preview of the block that is being built, for the runner to send to the
    /// other validators.
    Preview(Vec<u8>),
    /// The worker has started to build a heavy block, which the runner must announce.
    HeavyBlockStarted(HeavyBlockAnnouncement),
    /// A block was built.
    Built {
        height: Height,
        /// Round for which the block was requested.
        round: Round,
        block: Hash,
        block_bytes: Bytes,
        /// Number of transactions in the block.
        transaction_count: usize,
        /// Gas that the transactions used.
        gas_used: u64,
    },
    /// The execution of a proposed block has finished, or was interrupted.
    Checked {
        height: Height,
        /// Round in which the block was proposed.
        round: Round,
        block: Hash,
        /// The result of the execution.
        verdict: ExecutionVerdict,
    },
    /// The head has moved, or another epoch now governs the next block.
    HeadChanged {
        /// The new head.
        head: Arc<Head>,
        /// Whether this process saw votes decide the block. If not, sync or an epoch record caused
        /// the change.
        is_decided_by_votes: bool,
    },
    /// The chain contradicts a record of the authority, so the process cannot continue.
    Conflict(ChainConflict),
    /// The process cannot continue.
    Fatal(EngineError),
}

/// The state of the worker's thread.
pub(super) struct BlockWorker {
    pub(super) chain: Chain,
    pub(super) txpool: TxPool,
    pub(super) own_public_key: PublicKey,
    pub(super) outputs: mpsc::Sender<WorkerOutput>,
    /// The blocks that were executed for the next height, by hash.
    execution_cache: BTreeMap<B256, CachedExecution>,
    /// What the cached blocks were executed on.
    cached_parent_and_epoch: Option<ParentAndEpoch>,
    heavy_block_builder: HeavyBlockBuilder,
    preview_executor: PreviewExecutor,
    /// Whether this process has committed a block that it saw votes decide.
    has_committed_block_by_votes: bool,
    /// The [`roles_hash`] with which the txpool's senders were last checked.
    last_checked_account_roles_hash: Option<B256>,
    state_root_time_per_key: StateRootTimePerKey,
    metrics: EngineMetrics,
}

/// An executed block, with the times at which this node built or executed it.
struct CachedExecution {
    executed: ExecutedBlock,
    times: BlockTimes,
}

/// What a block's validity depends on: its parent, and the record of the epoch in force. A recovery
/// can change the record without changing the parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ParentAndEpoch {
    parent_hash: B256,
    epoch_record_hash: Hash,
}

impl BlockWorker {
    /// Creates a worker that sends its outputs to `outputs`.
    pub(super) fn new(
        chain: Chain,
        txpool: TxPool,
        key: PublicKey,
        outputs: mpsc::Sender<WorkerOutput>,
    ) -> Self {
        Self {
            chain,
            txpool,
            own_public_key: key,
            outputs,
            execution_cache: BTreeMap::new(),
            cached_parent_and_epoch: None,
            heavy_block_builder: HeavyBlockBuilder::default(),
            preview_executor: PreviewExecutor::default(),
            has_committed_block_by_votes: false,
            last_checked_account_roles_hash: None,
            state_root_time_per_key: StateRootTimePerKey::default(),
            metrics: EngineMetrics::default(),
        }
    }

    /// Makes the worker record its measurements in `metrics`.
    pub(super) fn with_metrics(self, metrics: EngineMetrics) -> Self {
        Self { metrics, ..self }
    }

    /// Runs jobs until the queue is closed or a fatal error occurs.
    pub(super) fn run(mut self, mut jobs: mpsc::Receiver<WorkerJob>) {
        while let Some(job) = jobs.blocking_recv() {
            let name = job.name();
            let started_at = Instant::now();
            let outcome = self.run_job(job);

            let duration = started_at.elapsed();
            self.metrics.record_job(name, duration);
            let took_ms = duration.as_millis();
            tracing::debug!(job = name, took_ms, "a job of the chain's thread ended");

            if let Err(error) = outcome {
                self.send_output(match error {
                    EngineError::Conflict(conflict) => WorkerOutput::Conflict(conflict),
                    error => WorkerOutput::Fatal(error),
                });
                return;
            }
        }
    }

    /// Runs one job. Every error is fatal.
    fn run_job(&mut self, job: WorkerJob) -> Result<(), EngineError> {
        // Any other job may change the tip or the epoch, on which an unfinished preview depends.
        if !matches!(job, WorkerJob::Preview { .. }) {
            self.preview_executor.abandon();
        }

        match job {
            WorkerJob::Build {
                height,
                round,
                execution_time_budget: budget,
                allows_heavy_transaction: allows_heavy,
                planned_record: record,
                next_leader: successor,
                control,
            } => self.build(
                (height, round),
                (budget, allows_heavy),
                (record, successor),
                &control,
            ),
            WorkerJob::BuildAnnouncedHeavyBlock {
                builder,
                block,
                control,
            } => self.build_announced_heavy_block(builder, block, &control),
            WorkerJob::Preview { parts, limit } => {
                parts.iter().try_for_each(|part| self.preview(part, &limit))
            }
            WorkerJob::Check {
                height,
                round,
                block,
                bytes,
                limit,
            } => self.check((height, round), block, &bytes, &limit),
            WorkerJob::Commit { certificate, bytes } => self.commit(certificate, &bytes),

            WorkerJob::ApplyBlocks { blocks, reply } => self.apply_blocks(&blocks, reply),
            WorkerJob::AdoptState {
                download: copy,
                reply,
            } => self.adopt_state(*copy, reply),
            WorkerJob::BuildState {
                genesis_path,
                reply,
            } => self.build_state(genesis_path, reply),

            WorkerJob::ActivateRecord {
                record,
                adopted_block,
                reply,
            } => self.activate_and_publish(&record, adopted_block.as_deref(), reply),
            WorkerJob::StageDraft {
                ballot,
                draft,
                adopted_block,
                reply,
            } => self.stage_draft(ballot, &draft, adopted_block.as_deref(), reply),
        }
    }

    /// Sends an output to the runner. A closed channel means that the engine is shutting down.
    fn send_output(&self, output: WorkerOutput) {
        if self.outputs.blocking_send(output).is_err() {
            tracing::debug!("the engine has stopped");
        }
    }

    fn next_height(&self) -> Height {
        self.chain.tip().height().next()
    }

    /// Builds a block for this node to propose. Sends no block to the runner if the chain has moved
    /// past `height`, or the build is cancelled.
    fn build(
        &mut self,
        (height, round): (Height, Round),
        (budget, allows_heavy): (Duration, bool),
        (record, successor): (Option<Bytes>, Option<PublicKey>),
        control: &JobControl,
    ) -> Result<(), EngineError> {
        if self.next_height() != height || control.is_cancelled() {
            return Ok(());
        }
        self.drop_stale_executions();

        let started_at = Instant::now();
        let timestamp = timestamps::for_new_block(unix_now_s(), self.chain.tip().header.timestamp);
        // A "heavy" transaction is so slow that it gets a block of its own. Do not take one if this
        // block changes the validators (`record`) or the leader (`successor`), because it would
        // delay that change.
        let may_be_heavy = allows_heavy && record.is_none() && successor.is_none();
        let attributes = BlockAttributes {
            timestamp_secs: timestamp,
            builder_key: self.own_public_key,
            requests: record.into_iter().map(Into::into).collect(),
        };

        let outcome =
            if may_be_heavy && let Some(tx) = self.txpool.next_heavy(base_fee_above(&self.chain)) {
                // Announce the block before building it, so that the other validators execute the
                // slow transaction in parallel with this node instead of after it.
                self.send_output(WorkerOutput::HeavyBlockStarted(HeavyBlockAnnouncement {
                    height,
                    timestamp,
                    transaction_hash: tx.hash(),
                }));
                self.heavy_block_builder
                    .build((&self.chain, &self.txpool), attributes, tx, control)
            } else {
                // A preview lets peers execute the block before it is proposed. Send none if the
                // block names the next leader: that name is added after the build, so the block
                // that peers computed would not match the proposal.
                let may_send_preview = successor.is_none();
                self.build_ordinary(attributes, budget, may_send_preview, control)
            };
        let mut built = match outcome {
            Ok(built) => built,
            Err(ExecutionError::State(error)) => return Err(error.into()),
            Err(ExecutionError::UnknownFork(fork)) => return Err(fork.into()),
            // The runner has cancelled the build, and expects no answer.
            Err(ExecutionError::Interrupted) => return Ok(()),
            Err(error) => return Err(EngineError::InvalidOwnBlock(error)),
        };
        if let Some(successor) = &successor {
            built = built.with_successor(successor);
        }

        let output = WorkerOutput::Built {
            height,
            round,
            block: Hash(built.hash.0),
            block_bytes: built.encoded_block.clone().0,
            transaction_count: built.block.transactions.len(),
            gas_used: built.block.header.gas_used,
        };
        self.cache_execution(built, started_at, true);
        self.send_output(output);
        Ok(())
    }

    /// Builds a block from as many of the txpool's best transactions as fit into the time `budget`.
    fn build_ordinary(
        &mut self,
        attributes: BlockAttributes,
        budget: Duration,
        may_send_preview: bool,
        control: &JobControl,
    ) -> Result<ExecutedBlock, ExecutionError> {
        let limit = BuildTimeLimits::new(control, budget, self.state_root_time_per_key);
        let params = self.chain.params_above(&self.chain.tip());
        let timing = self.chain.spec().genesis.timing(&params);
        let max_budget = axolotl_consensus::max_build_budget(&timing, params.block_period());
        let candidates = self.txpool.best(base_fee_above(&self.chain));

        let peer_count = self.chain.tip().next_block_validators.len() - 1;
        let preview_writer = PreviewWriter::new(if may_send_preview { peer_count } else { 0 });
        let send_preview = |message| self.send_output(WorkerOutput::Preview(message));

        let mut source = BudgetedTxSource::new(
            candidates,
            &limit,
            budget,
            max_budget,
            preview_writer,
            &send_preview,
        );
        let built = self.chain.build(attributes, &mut source, &limit)?;

        // Remember for later builds which transactions ran out of time, and how long the trie roots
        // took to compute.
        let too_slow = source.too_slow_transactions;
        self.heavy_block_builder
            .note_too_slow(&self.txpool, too_slow);
        self.state_root_time_per_key = limit.measured_root_cost();
        self.metrics.record_roots(limit.roots_time());
        Ok(built)
    }

    /// Builds the heavy block that the leader has announced, and caches it for the check of the
    /// proposal. If the txpool lacks the transaction, this node has to wait for the proposal.
    fn build_announced_heavy_block(
        &mut self,
        builder: PublicKey,
        block: HeavyBlockAnnouncement,
        control: &JobControl,
    ) -> Result<(), EngineError> {
        self.drop_stale_executions();

        // A non-empty cache means that the leader's proposal arrived first and has already been
        // executed, so building the block again would gain nothing.
        let is_worth_building = self.next_height() == block.height
            && self.execution_cache.is_empty()
            && block.timestamp <= self.latest_accepted_timestamp()
            && !control.is_cancelled();
        let Some(tx) = self.txpool.get(&block.transaction_hash) else {
            return Ok(());
        };
        if !is_worth_building {
            return Ok(());
        }

        let started_at = Instant::now();
        let attributes = BlockAttributes {
            timestamp_secs: block.timestamp,
            builder_key: builder,
            requests: Vec::new(),
        };
        let outcome =
            self.heavy_block_builder
                .build((&self.chain, &self.txpool), attributes, tx, control);
        match outcome {
            Ok(executed) => {
                self.metrics.record_execution(started_at.elapsed());
                self.cache_execution(executed, started_at, false);
                Ok(())
            }
            Err(error) => ignore_early_failure(block.height, error),
        }
    }

    /// Executes a part of the leader's preview. After the last one, caches the block for the check
    /// of the proposal.
    fn preview(
        &mut self,
        part: &PreviewPart,
        limit: &BlockCheckTimeLimit,
    ) -> Result<(), EngineError> {
        if self.next_height() != part.height {
            return Ok(());
        }
        self.drop_stale_executions();

        let latest_timestamp = self.latest_accepted_timestamp();
        let outcome = self.preview_executor.execute(
            (&self.chain, &self.txpool),
            part,
            latest_timestamp,
            limit,
        );
        match outcome {
            Ok(Some(preview)) => {
                self.metrics.record_execution(preview.execution_time);
                self.cache_execution(preview.block, preview.started_at, false);
                Ok(())
            }
            Ok(None) => Ok(()),
            Err(error) => ignore_early_failure(part.height, error),
        }
    }

    /// Executes a proposed block unless it is cached, and sends the verdict to the runner. Sends
    /// nothing if the chain has moved past `height`, or the check was cancelled in the queue.
    fn check(
        &mut self,
        (height, round): (Height, Round),
        block: Hash,
        bytes: &[u8],
        limit: &BlockCheckTimeLimit,
    ) -> Result<(), EngineError> {
        if self.next_height() != height || limit.control.is_cancelled() {
            return Ok(());
        }
        self.drop_stale_executions();

        // The hash is computed from the header alone. Compare the bytes too, or a proposal with a
        // cached header and another body would pass as valid.
        let started_at = Instant::now();
        let cached = self
            .execution_cache
            .get(&B256::from(block.0))
            .filter(|cached| cached.executed.encoded_block[..] == *bytes);

        let verdict = if let Some(cached) = cached {
            self.verdict_on_valid_block(&cached.executed, limit)
        } else {
            match self.execute_proposal(bytes, limit) {
                Ok(executed) if executed.hash.0 != block.0 => {
                    tracing::warn!(
                        %height,
                        %block,
                        found = %executed.hash,
                        "a proposed block does not match its hash"
                    );
                    ExecutionVerdict::Invalid
                }
                Ok(executed) => {
                    let verdict = self.verdict_on_valid_block(&executed, limit);
                    if verdict == ExecutionVerdict::Valid {
                        self.cache_execution(executed, started_at, false);
                    }
                    verdict
                }
                // A state read error or an unsupported hard fork is this node's problem. Stop the
                // node instead of declaring the block invalid.
                Err(ExecutionRefusal::State(error)) => return Err(error.into()),
                Err(ExecutionRefusal::UnknownFork(fork)) => return Err(fork.into()),
                Err(ExecutionRefusal::NotYet) => ExecutionVerdict::NotYet,
                Err(reason) => {
                    tracing::warn!(%height, %block, %reason, "a proposed block is invalid");
                    ExecutionVerdict::Invalid
                }
            }
        };

        self.send_output(WorkerOutput::Checked {
            height,
            round,
            block,
            verdict,
        });
        Ok(())
    }

    /// Returns the verdict on a block that executed without error. A block that may not fit into
    /// the block log gets no prevote.
    ///
    /// A block that a quorum supports passes regardless: the estimate of its size has a margin, and
    /// a stored lock may be on a block that was never checked for its size.
    fn verdict_on_valid_block(
        &self,
        executed: &ExecutedBlock,
        limit: &BlockCheckTimeLimit,
    ) -> ExecutionVerdict {
        let lacks_quorum = limit.is_limited();
        let params = self.chain.params_above(&self.chain.tip());
        if lacks_quorum && !executed.is_storable(self.chain.spec(), &params) {
            tracing::warn!(
                block = %executed.hash,
                "a proposed block has too many logs to be stored; not voting for it"
            );
            return ExecutionVerdict::NotYet;
        }
        ExecutionVerdict::Valid
    }

    /// Caches an executed block; `is_own` is set if this node built it for its own proposal. A full
    /// cache evicts the block with the lowest hash, which is executed again if it is needed.
    fn cache_execution(&mut self, executed: ExecutedBlock, started_at: Instant, is_own: bool) {
        if self.execution_cache.len() >= MAX_CACHED_EXECUTIONS {
            self.execution_cache.pop_first();
        }

        let times = BlockTimes {
            build_or_execution_started_at: started_at,
            execution_ended_at: Instant::now(),
            is_built_locally: is_own,
        };
        self.execution_cache
            .insert(executed.hash, CachedExecution { executed, times });
    }

    /// Empties the cache if the tip or the epoch has changed since its blocks were executed.
    fn drop_stale_executions(&mut self) {
        let tip = self.chain.tip();
        let current_basis = Some(ParentAndEpoch {
            parent_hash: tip.hash,
            epoch_record_hash: tip.next_block_validators.record_hash(),
        });
        if self.cached_parent_and_epoch != current_basis {
            self.cached_parent_and_epoch = current_basis;
            self.execution_cache.clear();
        }
    }

    /// Returns the latest timestamp that this node accepts in a block without a quorum.
    fn latest_accepted_timestamp(&self) -> u64 {
        timestamps::latest_accepted(unix_now_s(), self.chain.tip().header.timestamp)
    }

    /// Executes a proposed block on top of the tip. Unless a quorum supports the block, its
    /// timestamp must not be too far ahead of this node's clock.
    fn execute_proposal(
        &self,
        bytes: &[u8],
        limit: &BlockCheckTimeLimit,
    ) -> Result<ExecutedBlock, ExecutionRefusal> {
        let latest = self.latest_accepted_timestamp();
        let header = peek_header(bytes)?;

        let lacks_quorum = limit.is_limited();
        if lacks_quorum && header.timestamp > latest {
            self.metrics.record_proposal_ahead_of_clock();
            tracing::warn!(
                height = header.number,
                timestamp = header.timestamp,
                latest,
                "a proposed block is more than {CLOCK_AHEAD_MAX_S} s ahead of this node's clock; not voting for it now: check the clocks"
            );
            return Err(ExecutionRefusal::NotYet);
        }

        self.execute_on_tip(bytes, limit)
    }

    /// Executes a block on top of the tip, whatever this node's clock shows.
    fn execute_on_tip(
        &self,
        bytes: &[u8],
        limit: &dyn TimeLimit,
    ) -> Result<ExecutedBlock, ExecutionRefusal> {
        Ok(self.decode_and_execute(bytes, limit)??)
    }

    /// Decodes a block and executes it on top of the tip. The outer error is that of decoding, and
    /// the inner error that of the execution.
    fn decode_and_execute(&self, bytes: &[u8], limit: &dyn TimeLimit) -> FinalBlockExecution {
        let started_at = Instant::now();
        let block = self.txpool.decode_block(bytes)?;

        let outcome = self.chain.execute(block, limit);
        if outcome.is_ok() {
            self.metrics.record_execution(started_at.elapsed());
        }
        Ok(outcome)
    }

    /// Removes a block from the cache and returns it, if it was executed on the current tip.
    fn take_cached(&mut self, block: &B256) -> Option<CachedExecution> {
        self.drop_stale_executions();
        self.execution_cache.remove(block)
    }

    /// Takes a decided block from the cache, with the times of its execution. If the block is not
    /// cached, executes it now without a time limit.
    fn take_cached_or_execute(
        &mut self,
        block: &B256,
        bytes: &[u8],
    ) -> Result<(ExecutedBlock, Option<BlockTimes>), ExecutionRefusal> {
        match self.take_cached(block) {
            Some(CachedExecution { executed, times }) => Ok((executed, Some(times))),
            None => Ok((self.execute_on_tip(bytes, &NoTimeLimit)?, None)),
        }
    }

    /// Appends and publishes a block that votes have decided. Any failure is fatal, because the
    /// block is final.
    fn commit(&mut self, certificate: CommitCertificate, bytes: &[u8]) -> Result<(), EngineError> {
        let started_at = Instant::now();
        let CommitCertificate {
            height,
            round,
            block_hash: block,
            ..
        } = certificate;

        // Block sync may have stored a block at this height already. That is fine only if it is the
        // block that consensus decided.
        if height != self.next_height() {
            return match self.chain.block(height)? {
                Some(stored) if stored.hash.0 == block.0 => Ok(()),
                _ => Err(EngineError::DecidedBlockNotInChain { block, height }),
            };
        }

        // The validators of one epoch decided this block, but an epoch record has meanwhile given
        // this height to another epoch. The chain has forked.
        let in_force = self.chain.tip().next_block_validators.epoch();
        if certificate.epoch != in_force {
            return Err(EngineError::Conflict(ChainConflict::DecidedByEndedEpoch {
                block,
                height,
                decided_by: certificate.epoch,
                in_force,
            }));
        }

        let (executed, times) = match self.take_cached_or_execute(&B256::from(block.0), bytes) {
            Ok(execution) => execution,
            Err(ExecutionRefusal::NotYet) => return Err(EngineError::Interrupted),
            Err(ExecutionRefusal::UnknownFork(fork)) => return Err(fork.into()),
            Err(refusal) => {
                return Err(EngineError::DecidedBlockNotExecutable {
                    block,
                    why: Box::new(refusal),
                });
            }
        };
        if executed.hash.0 != block.0 {
            return Err(EngineError::DecidedHashMismatch {
                decided: block,
                executed: executed.hash,
            });
        }

        self.metrics.record_deciding_round(round.0);
        if round > Round(0) {
            tracing::info!(%height, %round, "a block needed more than one round");
        }

        let transactions = executed.block.transactions.clone();
        self.chain.append(executed, certificate)?;
        self.has_committed_block_by_votes = true;
        self.publish(&transactions, true)?;

        if let Some(times) = times {
            self.metrics
                .record_commit(times.build_or_execution_started_at);
        }
        let hashes = transactions.iter().map(|tx| tx.hash().0);
        self.metrics.spans().committed(hashes, times, started_at);
        Ok(())
    }

    /// Makes the appended blocks durable and visible, and notifies the txpool and the runner.
    /// `mined` holds the transactions of those blocks.
    fn publish(&mut self, mined: &[Tx], is_decided_by_votes: bool) -> Result<(), EngineError> {
        // RPC clients are quoted the next block's fee as soon as the new head is visible. Lower the
        // txpool's minimum fee first, or it could refuse a transaction that pays the quoted fee.
        self.txpool
            .lower_floor(self.chain.params_above(&self.chain.tip()).base_fee_floor);

        let started_at = Instant::now();
        self.chain.publish()?;
        self.metrics.record_publication(started_at.elapsed());

        // If the new block replaced one that was damaged on disk, the later blocks may still be
        // stored, and `resume_replay` executes them. `mined` lacks their transactions, so the
        // txpool must then check all its senders again.
        let has_head_jumped = self.chain.resume_replay()?;
        if has_head_jumped {
            return self.publish_after_jump();
        }

        let head = self.chain.head();
        let commit_meter = self.metrics.commits();
        commit_meter.record_published_head(Instant::now(), head.height(), mined.len());

        self.update_txpool(&head, mined)?;
        self.send_output(WorkerOutput::HeadChanged {
            head,
            is_decided_by_votes,
        });
        Ok(())
    }

    /// Removes the mined transactions from the txpool, and gives it the rules for the block above
    /// `head`.
    fn update_txpool(&mut self, head: &Head, mined: &[Tx]) -> Result<(), EngineError> {
        let state = self
            .chain
            .state(head.height())
            .map_err(EngineError::NoState)?;
        self.txpool
            .follow_fork(self.chain.forks()?.fork_before_next_activation);

        let params = self.chain.params()?.at(head.height().next());
        let base_fee = base_fee_above(&self.chain);
        let read_sender = |address| sender_state(&params, &*state, address);
        self.txpool.on_block(mined, &read_sender, base_fee);
        self.txpool.follow_params(params);

        // If account permissions have changed, check every sender again: an account that may no
        // longer send transactions can still have some in the txpool.
        let current_roles_hash = roles_hash(&params, &*state);
        if current_roles_hash != self.last_checked_account_roles_hash {
            self.txpool.refresh_all_senders(&read_sender, base_fee);
            self.last_checked_account_roles_hash = current_roles_hash;
        }
        Ok(())
    }
}

/// Handles the error of a block that was executed before its proposal arrived. Only a failing store
/// is fatal. If an invalid block is proposed, the check will report it.
fn ignore_early_failure(height: Height, error: ExecutionError) -> Result<(), EngineError> {
    if let ExecutionError::State(error) = error {
        return Err(error.into());
    }
    tracing::debug!(%height, %error, "an announced block was not executed");
    Ok(())
}

/// Returns the base fee of the block above the head, in wei.
pub(crate) fn base_fee_above(chain: &Chain) -> u64 {
    let head = chain.head();
    next_base_fee(&head.header, &chain.params_above(&head))
}

/// Returns the nonce, balance and role of an account, for the txpool. An account that cannot be
/// read is treated as empty: if the store is failing, other code ends the process.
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
            role: AccountRole::of(params, state, address)?,
        })
    };
    read().unwrap_or_else(|error| {
        tracing::error!(%error, "the state could not be read");
        SenderState::default()
    })
}

/// Returns the storage root of the permissions contract, which changes whenever an account's role
/// does. Returns `None` on a chain without permissions.
fn roles_hash(params: &ChainParams, state: &dyn FlatState) -> Option<B256> {
    if !params.requires_account_roles {
        return None;
    }
    let contract = state.account(&keccak256(PERMISSIONS_ADDRESS)).ok()?;
    contract.map(|contract| contract.storage_root)
}

pub(crate) fn unix_now_s() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since_epoch| since_epoch.as_secs())
}

#[cfg(test)]
mod tests;
