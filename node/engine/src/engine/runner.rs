//! The runner: the event loop that turns events into inputs of the validator, and performs the
//! resulting effects.
//!
//! At startup the runner first *regains* any blocks that the disk has lost, and then replays the
//! consensus log. After that it handles the worker's outputs, timers, the inbox and the txpool.
//!
//! *Work* is anything that warrants a block, such as an executable transaction or an epoch record.
//! A *turn* is a list of effects that share one sync of the consensus log.

mod agent;
mod effects;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_chain::{Chain, Head};
use axolotl_common::LastObeyedAuthority;
use axolotl_common::{
    CommitCertificate, Frontier, FrontierGap, FrontierProofs, Hash, Height, KeyPair, PublicKey,
    Round, membership::MAX_MEMBERS, registry_api::Directive,
};
use axolotl_consensus::{
    BlockSummary, ConsensusConfig, DeferredRelays, Effect, Input, LeaderTerms, LogEntry, Message,
    MessageAdmission, PendingFrontierProofs, PreviewScheduler, RelayLimiter, SignedHeartbeat,
    StartupAction, TimerKind, Validator,
    agent::{AgentConfig, AgentEvent, ReplyTicket, UnfitToVoteReason},
    message::Payload,
    order_as_one_turn,
    seats::SeatChangeRules,
};
use axolotl_ledger::{base_fee::lowest_reachable, params::max_encoded_bytes};
use axolotl_network::{GossipMessageToken, Network, SyncBlock};
use axolotl_storage::{ConsensusLog, DataDir};
use axolotl_txpool::{PoolWork, TxPool};
use bytes::Bytes;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use self::agent::AgentCaller;
use super::{
    ChainConflict, CommitMeter, EngineError, EngineParts, EngineStatus, PreviousRunState,
    RegistryIntroduction, RunnerMessage, SharedPeerStatusData, base_fee_above,
    disk::persist_amnesia,
    elapsed_since,
    heavy::{HeavyTransactionNotice, HeavyTransactionNotices},
    next_height_start, previews,
    promises::PromiseStore,
    timers::Timers,
    worker::{BlockCheckTimeLimit, JOB_QUEUE_CAPACITY, JobControl, WorkerJob, WorkerOutput},
};

/// A delay long enough to stand for "no timer is set".
const FAR_FUTURE: Duration = Duration::from_hours(1);
/// Limit on the inbox messages that are handled together. The effects of the first message wait for
/// the last one, and checking the signatures of this many votes takes two milliseconds.
const MAX_INBOUND_BATCH: usize = 32;

/// How often consensus gets the round-trip times to peers. The network pings them equally often.
const ROUND_TRIPS_INTERVAL: Duration = Duration::from_secs(1);

/// A node that regains none of its lost blocks for this long reports itself unfit, so that no
/// replacement or recovery waits for it.
const REGAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the engine's event loop.
pub(super) struct EngineRunner {
    validator: Validator,
    unverified_frontier_proofs: PendingFrontierProofs,
    relay_limiter: RelayLimiter,
    deferred_relays: DeferredRelays,
    consensus_log: ConsensusLog,
    network: Network,
    chain: Chain,
    txpool: TxPool,
    worker_jobs: mpsc::Sender<WorkerJob>,
    timers: Timers,
    /// The origin of the clock that consensus uses.
    started_at: Instant,
    own_key: PublicKey,
    /// The value of the last [`Input::HasWork`].
    has_content_for_block: bool,
    /// The value of the last [`Input::HasOnlyHeavyWork`].
    has_only_heavy_transactions: bool,
    commit_meter: CommitMeter,
    /// The height and round of the last requested build, and the control that cancels it.
    requested_block_build: Option<((Height, Round), Arc<JobControl>)>,
    /// The block of the last requested check, and the control that cancels it.
    requested_block_check: Option<(Hash, Arc<JobControl>)>,
    /// The control that cancels this node's own build of the leader's heavy block.
    heavy_build_control: Option<Arc<JobControl>>,
    heavy_transaction_notices: HeavyTransactionNotices,
    preview_scheduler: PreviewScheduler,
    /// The control that cancels all jobs of the running preview.
    preview_control: Option<Arc<JobControl>>,
    /// When consensus last got the round-trip times to peers.
    peer_rtts_given_to_consensus_at: Option<Instant>,
    /// Why this volume must not vote in any epoch.
    volume_unfit_reason: Option<UnfitToVoteReason>,
    data_dir: Arc<DataDir>,
    /// This node's promises to registries.
    promises_to_registry: PromiseStore,
    /// The generation of the authority that this node obeys.
    last_obeyed_authority: watch::Receiver<LastObeyedAuthority>,
    /// The agent's long tasks: at most one that is current, and any that have exceeded their time.
    agent_tasks: JoinSet<AgentEvent>,
    /// The callers that wait for an answer from the agent.
    agent_callers: BTreeMap<ReplyTicket, AgentCaller>,
    /// The number of reply tickets issued so far.
    reply_tickets_issued: u64,
    /// Held while this node is about to stop and is still the leader. Dropping the sender lets the
    /// shutdown continue.
    leadership_handover_guard: Option<oneshot::Sender<()>>,
    peer_status_data: SharedPeerStatusData,
    status: watch::Sender<EngineStatus>,
    /// The highest height that other nodes were seen deciding while this node was behind.
    pub(super) highest_peer_height_seen: watch::Sender<Height>,
}

/// The results of consecutive consensus messages, collected so that they share one sync of the log.
#[derive(Default)]
struct MessageBatchResults {
    effects: Vec<Effect>,
    /// The authors of the votes among those messages.
    voters: Vec<PublicKey>,
}

impl EngineRunner {
    pub(super) fn new(
        parts: EngineParts,
        jobs: mpsc::Sender<WorkerJob>,
    ) -> Result<(Self, watch::Receiver<EngineStatus>), EngineError> {
        let spec = Arc::clone(parts.chain.spec());
        let params = parts.chain.next_params();
        let timing = spec.genesis.timing(&params);
        let identity = parts.key.clone();
        let key = parts.key.public();
        let promises = PromiseStore::open(&parts.data_dir)?;

        // If the data directory cannot be trusted (e.g. its consensus log is damaged), voting could
        // double-sign. Give consensus a random key instead: that key is in no validator set, so the
        // node follows the chain without voting.
        let signing_key = if parts.previous_run.volume_unfit_reason.is_some() {
            KeyPair::generate()
        } else {
            parts.key
        };
        let agent_config = AgentConfig {
            identity,
            seat_change_rules: SeatChangeRules::from(&spec.genesis),
            read_planned_record_from_block: axolotl_ledger::read_planned_record,
        };
        let consensus_config = ConsensusConfig {
            chain: spec.chain,
            key: signing_key,
            volume: parts.volume,
            timing: timing.clone(),
            leader_terms: LeaderTerms::from(&spec.genesis),
            max_block_bytes: max_encoded_bytes(params.max_block_bytes),
            data_dir_start_count: parts.data_dir_start_count,
            read_block_summary,
        };

        // The limiter drops a message that is repeated within its interval. Make that half the
        // interval at which validators rebroadcast, so that honest rebroadcasts are relayed.
        let relay_limiter =
            RelayLimiter::new(Duration::from_millis(timing.rebroadcast_interval_ms / 2));

        let next = next_height_start(&parts.chain);
        let (status, status_receiver) = watch::channel(EngineStatus {
            height: next.height,
            round: Round(0),
            epoch: next.validators.epoch(),
            is_validator: next.validators.contains(&key),
            is_voting: false,
            height_to_resync_before_voting: Some(parts.chain.logged_height()),
            past_head_implied_by_lost_vote: None,
            is_voting_forbidden_as_old_copy: parts.previous_run.is_voting_forbidden_as_old_copy,
            newest_pending_record_epoch: None,
            pending_records: Vec::new(),
            unfit_to_vote_reason: parts.previous_run.volume_unfit_reason.clone(),
            highest_sealed_epoch: None,
            equivocators: BTreeSet::new(),
            equivocation_evidence: BTreeMap::new(),
            block_proposal_faults: BTreeMap::new(),
            undecided_rounds_by_proposer: BTreeMap::new(),
            timeout_after_slow_execution: Duration::ZERO,
            awaits_amnesia_check: false,
            work_pending_since: None,
            last_decided_at: None,
        });

        let runner = Self {
            validator: Validator::new(consensus_config, agent_config),
            unverified_frontier_proofs: PendingFrontierProofs::default(),
            relay_limiter,
            deferred_relays: DeferredRelays::default(),
            consensus_log: parts.consensus_log,
            network: parts.network,
            chain: parts.chain,
            txpool: parts.txpool,
            worker_jobs: jobs,
            timers: Timers::default(),
            started_at: Instant::now(),
            own_key: key,
            has_content_for_block: false,
            has_only_heavy_transactions: false,
            commit_meter: parts.metrics.commits().clone(),
            requested_block_build: None,
            requested_block_check: None,
            heavy_build_control: None,
            heavy_transaction_notices: HeavyTransactionNotices::default(),
            preview_scheduler: PreviewScheduler::default(),
            preview_control: None,
            peer_rtts_given_to_consensus_at: None,
            volume_unfit_reason: parts.previous_run.volume_unfit_reason,
            data_dir: parts.data_dir,
            promises_to_registry: promises,
            last_obeyed_authority: parts.last_obeyed_authority,
            agent_tasks: JoinSet::new(),
            agent_callers: BTreeMap::new(),
            reply_tickets_issued: 0,
            leadership_handover_guard: None,
            peer_status_data: parts.peer_status_data,
            status,
            highest_peer_height_seen: watch::Sender::new(Height(0)),
        };
        Ok((runner, status_receiver))
    }

    /// Regains lost blocks, replays the consensus log, and then handles events until `shutdown`.
    pub(super) async fn run(
        mut self,
        previous_run: PreviousRunState,
        mut inbox: mpsc::Receiver<RunnerMessage>,
        mut introductions: mpsc::Receiver<RegistryIntroduction>,
        mut worker_outputs: mpsc::Receiver<WorkerOutput>,
        shutdown: CancellationToken,
    ) -> Result<(), EngineError> {
        self.store_frontier_proofs(previous_run.unverified_frontier_proofs.clone())?;
        let startup = self
            .regain_lost_blocks(
                &previous_run,
                &mut introductions,
                &mut worker_outputs,
                &shutdown,
            )
            .await?;
        if startup.is_break() {
            return Ok(());
        }
        self.replay(previous_run).await?;

        let txpool_changed = self.txpool.changed();
        self.update_pending_work().await?;

        loop {
            let next_timer = self
                .timers
                .next_deadline()
                .unwrap_or(elapsed_since(self.started_at) + FAR_FUTURE);
            let next_deadline = next_timer.min(self.validator.wakes_at());
            let wake_at = tokio::time::Instant::from_std(self.started_at + next_deadline);

            // The arms are polled in order, so a flood of messages cannot starve the worker's
            // outputs or the timers.
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Some(output) = worker_outputs.recv() => self.on_worker_output(output).await?,
                Some(joined) = self.agent_tasks.join_next() => match joined {
                    Ok(event) => self.on_agent_task_finished(event).await?,
                    Err(error) => return Err(error.into()),
                },
                () = tokio::time::sleep_until(wake_at) => self.on_timers().await?,
                Some(RegistryIntroduction { registry_start_history: starts, should_take_over: take_over, reply }) = introductions.recv() => {
                    self.on_directive(Directive::Meet { registry_start_history: starts, take_over }, reply).await?;
                }
                Some(first) = inbox.recv() => {
                    let already_queued = iter::from_fn(|| inbox.try_recv().ok());
                    let batch = iter::once(first)
                        .chain(already_queued)
                        .take(MAX_INBOUND_BATCH)
                        .collect();
                    self.on_inbound_batch(batch).await?;
                }
                // Under load the txpool changes with every transaction. Do not wake up for those
                // changes while consensus already knows that a block is needed, unless all it knows
                // of is "heavy" transactions (those so slow that each gets a block of its own).
                () = txpool_changed.notified(), if !self.has_content_for_block || self.has_only_heavy_transactions => {
                    self.update_pending_work().await?;
                }
            }
        }

        Ok(self.consensus_log.sync()?)
    }

    /// Starts consensus at the height above the head, by replaying the consensus log.
    async fn replay(&mut self, previous_run: PreviousRunState) -> Result<(), EngineError> {
        let height_start = next_height_start(&self.chain);
        // The registry's proofs of the chain's progress may contain this node's own signatures.
        // Copy those out first, because `take_verified_proofs` removes the proofs.
        let own_votes_and_seal = self
            .unverified_frontier_proofs
            .votes_and_seal_of(&self.own_key);

        // Consensus has not started yet, so `step` only records these inputs. It returns no effects
        // that would have to be performed.
        let verified_proofs = self.take_verified_proofs();
        let hold = Input::HeldAsOldCopy(previous_run.is_voting_forbidden_as_old_copy);
        for input in verified_proofs.into_iter().chain([hold]) {
            self.validator.step(elapsed_since(self.started_at), input);
        }

        if self.volume_unfit_reason.is_none() {
            self.restore_amnesia(&previous_run)?;
        }

        // A node whose data directory cannot be trusted never votes, and its log may be incomplete.
        // Replay only the votes and seals (promises to stop voting in an epoch): the other records
        // serve only to resume voting.
        let mut records = previous_run.disk_state.log_records;
        if self.volume_unfit_reason.is_some() {
            records.retain(|record| matches!(record.entry, LogEntry::Vote(_) | LogEntry::Seal));
        }
        let record_count = records.len();
        let effects = self
            .validator
            .replay(elapsed_since(self.started_at), height_start, records);
        self.perform(effects).await?;

        // Now show the validator the signatures of this node that the registry holds. Only after
        // the replay can it tell whether its log lacks one, which means that the log lost records.
        self.feed_all(own_votes_and_seal).await?;

        self.publish_new_height();
        self.publish_seals();
        let sealed = self.validator.driver().sealed_epoch();
        self.status.send_modify(|status| {
            status.highest_sealed_epoch = sealed;
            status.height_to_resync_before_voting = None;
        });
        self.update_status_facts(|facts| facts.highest_sealed_epoch = sealed);
        tracing::info!(
            height = %self.height(),
            records = record_count,
            ?sealed,
            "consensus started"
        );
        Ok(())
    }

    /// Determines what the consensus log has lost, stores that durably if it is new, and passes it
    /// to the validator.
    fn restore_amnesia(&mut self, previous_run: &PreviousRunState) -> Result<(), EngineError> {
        let amnesia = previous_run.decide(&self.chain).log_losses;
        if amnesia != previous_run.disk_state.persisted_log_losses {
            persist_amnesia(&self.data_dir, amnesia)?;
        }

        if let Some(lost_votes) = amnesia.lost_votes {
            let (_, height) = lost_votes.highest_affected_position;
            tracing::error!(
                %height,
                evidence = ?lost_votes.evidence,
                "the consensus log is damaged, or an old copy; not voting until the other validators show that it is safe"
            );
        }

        self.validator.restore_amnesia(amnesia);
        Ok(())
    }

    /// Waits until the chain has a state, and every block that the logs prove it once had. Returns
    /// `Break` if the engine must stop instead.
    ///
    /// Consensus remembers its votes for one height only. If it started below a lost block, it
    /// could contradict the votes that this node signed there.
    async fn regain_lost_blocks(
        &mut self,
        previous_run: &PreviousRunState,
        introductions: &mut mpsc::Receiver<RegistryIntroduction>,
        worker_outputs: &mut mpsc::Receiver<WorkerOutput>,
        shutdown: &CancellationToken,
    ) -> Result<ControlFlow<()>, EngineError> {
        let mut last_action = StartupAction::AwaitSync;
        let mut has_reported_damage = false;
        let mut damaged_blocks = self.chain.repairs().subscribe_damaged();
        let mut progress_timeout = std::pin::pin!(tokio::time::sleep(REGAIN_TIMEOUT));

        loop {
            if !self.chain.lacks_state() {
                let head = self.chain.head().height();
                let decision = previous_run.decide(&self.chain);
                if decision.action == StartupAction::StartConsensus {
                    return Ok(ControlFlow::Continue(()));
                }

                // This loop computes the same action again until the worker has performed it.
                // Submit each action only once.
                if decision.action != last_action {
                    last_action = decision.action.clone();
                    self.submit_startup_action(decision.action).await?;
                }

                let highest_block = decision.highest_block_ever_held;
                self.status.send_modify(|status| {
                    status.height_to_resync_before_voting = Some(highest_block.max(head.next()));
                });
                if highest_block > head && !has_reported_damage {
                    has_reported_damage = true;
                    self.chain.repairs().note_damage_found();
                    tracing::warn!(
                        %head,
                        lost = %highest_block,
                        "blocks were damaged on disk; regaining them from the consensus log or from peers before voting"
                    );
                }
            }

            tokio::select! {
                () = shutdown.cancelled() => return Ok(ControlFlow::Break(())),
                Some(introduction) = introductions.recv() => self.on_introduction_before_replay(introduction)?,
                _ = damaged_blocks.changed() => {}
                output = worker_outputs.recv() => match output {
                    Some(WorkerOutput::Fatal(error)) => return Err(error),
                    Some(WorkerOutput::Conflict(conflict)) => return Err(self.record_conflict(conflict)),
                    Some(_) => progress_timeout.set(tokio::time::sleep(REGAIN_TIMEOUT)),
                    None => return Ok(ControlFlow::Break(())),
                },
                () = &mut progress_timeout, if !self.chain.lacks_state() => {
                    progress_timeout.set(tokio::time::sleep(FAR_FUTURE));
                    self.report_unfit_for_lost_block();
                }
            }
        }
    }

    /// Reports this node as unfit, because it has failed to regain a lost block.
    fn report_unfit_for_lost_block(&self) {
        let head = self.chain.head().height();
        let lost_height = if self.chain.repairs().has_lost_head() {
            head
        } else {
            head.next()
        };

        let lost_block = UnfitToVoteReason::LostBlock(lost_height);
        self.status.send_modify(|status| {
            status.unfit_to_vote_reason = self.volume_unfit_reason.clone().or(Some(lost_block));
        });
        self.update_status_facts(|facts| facts.is_unfit_to_vote = true);
    }

    /// Asks the worker to restore a lost block or epoch record. The job's reply is discarded,
    /// because the worker also reports the new head as an output.
    async fn submit_startup_action(&mut self, action: StartupAction) -> Result<(), EngineError> {
        let job = match action {
            StartupAction::StoreBlock { proof, bytes } => WorkerJob::ApplyBlocks {
                blocks: vec![SyncBlock {
                    records: Vec::new(),
                    encoded_block: bytes.into(),
                    finality_proof: proof,
                }],
                reply: oneshot::channel().0,
            },
            StartupAction::ActivateRecord(record) => WorkerJob::ActivateRecord {
                record: record.into(),
                adopted_block: None,
                reply: oneshot::channel().0,
            },
            StartupAction::StartConsensus | StartupAction::AwaitSync => return Ok(()),
        };
        self.submit_job(job).await
    }

    /// Stores the registry's proofs until they can be verified. Fails if one of them shows a fork.
    fn store_frontier_proofs(&mut self, proofs: FrontierProofs) -> Result<(), EngineError> {
        // Finding a fork ends the process. Skip the check if an earlier run has already recorded a
        // conflict, or the node would exit at every start and could never report it in its status.
        let has_recorded_conflict = matches!(
            self.volume_unfit_reason,
            Some(UnfitToVoteReason::Conflict { .. })
        );
        if !has_recorded_conflict {
            for certificate in &proofs.highest_certificates {
                self.check_for_fork(certificate)?;
            }
        }

        self.unverified_frontier_proofs = PendingFrontierProofs::new(proofs);
        Ok(())
    }

    /// Removes the stored proofs that can now be verified, and returns an input for each valid one.
    fn take_verified_proofs(&mut self) -> Vec<Input> {
        if self.unverified_frontier_proofs.is_empty() {
            return Vec::new();
        }
        self.chain
            .recovery()
            .with_view(|view| self.unverified_frontier_proofs.take_verified(view))
    }

    /// Fails if `certificate` proves that the current validators have finalised another block than
    /// the one that this node holds at its height. Signatures of former validators prove nothing.
    fn check_for_fork(&mut self, certificate: &CommitCertificate) -> Result<(), EngineError> {
        let CommitCertificate {
            height,
            block_hash: block,
            ..
        } = *certificate;

        // Treat an unreadable block as absent: damage on disk is no evidence of a fork. If the
        // whole store is failing, other code ends the process.
        let stored_block = self.chain.block(height).ok().flatten();
        let stored_certificate = stored_block
            .as_ref()
            .and_then(|stored| stored.proof.as_ref()?.certificate());
        let contradicts_chain = stored_certificate.is_some_and(|stored| {
            Frontier::from(certificate).compare(&stored.into()) == FrontierGap::Fork
        });
        if !contradicts_chain {
            return Ok(());
        }

        let is_signed_by_current_validators = certificate
            .verify(
                &self.chain.spec().chain,
                &self.chain.head().next_block_validators,
            )
            .is_ok();
        if is_signed_by_current_validators {
            return Err(self.record_conflict(ChainConflict::OtherBlockCertified { block, height }));
        }
        Ok(())
    }

    /// Returns the height that consensus is deciding, or 0 before the replay.
    fn height(&self) -> Height {
        self.validator.driver().height().unwrap_or_default()
    }

    /// Feeds one input to the validator, and performs its effects.
    async fn feed(&mut self, input: Input) -> Result<(), EngineError> {
        let effects = self.validator.step(elapsed_since(self.started_at), input);
        self.perform(effects).await
    }

    async fn feed_all(&mut self, inputs: Vec<Input>) -> Result<(), EngineError> {
        for input in inputs {
            self.feed(input).await?;
        }
        Ok(())
    }

    async fn on_worker_output(&mut self, output: WorkerOutput) -> Result<(), EngineError> {
        match output {
            WorkerOutput::Preview(message) => {
                self.send_directly("preview", message);
                Ok(())
            }
            WorkerOutput::HeavyBlockStarted(block) => {
                self.send_directly("heavy block", HeavyTransactionNotice::Block(block).encode());
                self.feed(Input::HeavyBlock {
                    height: block.height,
                    builder: self.own_key,
                })
                .await
            }

            WorkerOutput::Built {
                height,
                round,
                block,
                block_bytes,
                transaction_count,
                gas_used,
            } => {
                self.feed(Input::BlockBuilt {
                    height,
                    round,
                    block,
                    block_bytes,
                    transaction_count,
                    gas_used,
                })
                .await
            }
            WorkerOutput::Checked {
                height,
                round,
                block,
                verdict,
            } => {
                self.feed(Input::BlockChecked {
                    height,
                    round,
                    block,
                    verdict,
                })
                .await
            }
            WorkerOutput::HeadChanged {
                head,
                is_decided_by_votes,
            } => self.on_head_changed(&head, is_decided_by_votes).await,

            WorkerOutput::Conflict(conflict) => Err(self.record_conflict(conflict)),
            WorkerOutput::Fatal(error) => Err(error),
        }
    }

    /// Handles a new durable head, or a new epoch at the same head.
    async fn on_head_changed(
        &mut self,
        head: &Head,
        is_decided_by_votes: bool,
    ) -> Result<(), EngineError> {
        tracing::debug!(
            height = head.header.number,
            hash = %head.hash,
            transactions_gas = head.header.gas_used,
            decided = is_decided_by_votes,
            "block is final"
        );

        // Recompute whether another block is needed before starting the next height. Otherwise
        // consensus would start a round at once, for transactions that the new head already
        // includes. `notify_agent` also calls `update_pending_work`.
        if self.validator.newest_pending_record().is_some() {
            self.notify_agent(AgentEvent::HeadChanged).await?;
        } else {
            self.update_pending_work().await?;
        }

        let is_height_decided = head.height() >= self.height();
        let has_epoch_changed =
            self.validator.driver().epoch() != Some(head.next_block_validators.epoch());
        if is_height_decided || has_epoch_changed {
            self.start_next_height(is_decided_by_votes).await?;
        }

        if head.next_block_validators.contains(&self.own_key)
            && let Some(notice) = self
                .heavy_transaction_notices
                .own_notice_if_due(elapsed_since(self.started_at), &self.txpool)
        {
            self.send_directly("set aside", notice.encode());
        }

        self.feed_round_trips_if_due().await
    }

    /// Starts consensus at the height above the chain's head.
    async fn start_next_height(&mut self, is_decided_by_votes: bool) -> Result<(), EngineError> {
        self.status.send_modify(|status| {
            status.work_pending_since = self.has_content_for_block.then(Instant::now);
            if is_decided_by_votes {
                status.last_decided_at = Some(Instant::now());
            }
        });

        let backlog = self.txpool.stats().executable_count;
        self.feed(Input::Backlog(backlog)).await?;

        // Keep this order, because the worker thread may move the chain to a new epoch at any time.
        // The registry's proofs for an epoch can be verified only once that epoch is known. If they
        // were verified first, `height_start` could be in a newer epoch, and voting would start
        // there without its proofs.
        let height_start = next_height_start(&self.chain);
        let verified_proofs = self.take_verified_proofs();
        self.feed_all(verified_proofs).await?;
        self.feed(Input::BeginHeight(height_start)).await?;

        self.publish_new_height();
        self.finish_handover_if_done();
        self.submit_preview_parts().await?;
        self.follow_heavy_block().await
    }

    /// Passes the leader's announcement of a heavy block to consensus, if there is one for this
    /// height. If consensus then waits for that block, has the worker build the same block.
    async fn follow_heavy_block(&mut self) -> Result<(), EngineError> {
        let height = self.height();
        let Some(builder) = self.validator.driver().proposer_of(Round(0)) else {
            return Ok(());
        };
        let Some(block) = self.heavy_transaction_notices.take_block(&builder, height) else {
            return Ok(());
        };
        self.feed(Input::HeavyBlock { height, builder }).await?;

        let is_already_building = self.heavy_build_control.is_some();
        if !self.validator.driver().is_heavy_round() || is_already_building {
            return Ok(());
        }

        let control = Arc::clone(self.heavy_build_control.insert(Arc::default()));
        self.submit_job(WorkerJob::BuildAnnouncedHeavyBlock {
            builder,
            block,
            control,
        })
        .await
    }

    /// Lets a pending shutdown continue, unless this node is still transferring its leadership.
    fn finish_handover_if_done(&mut self) {
        if !self.validator.driver().is_transferring_leadership() {
            drop(self.leadership_handover_guard.take());
        }
    }

    /// Passes the network's round-trip times to consensus, at most once per
    /// [`ROUND_TRIPS_INTERVAL`].
    async fn feed_round_trips_if_due(&mut self) -> Result<(), EngineError> {
        let was_fed_recently = self
            .peer_rtts_given_to_consensus_at
            .is_some_and(|fed_at| fed_at.elapsed() < ROUND_TRIPS_INTERVAL);
        if was_fed_recently {
            return Ok(());
        }
        self.peer_rtts_given_to_consensus_at = Some(Instant::now());

        let peers = self.network.peers();
        let round_trips = peers
            .iter()
            .filter(|peer| peer.is_connected)
            .filter_map(|peer| Some((peer.key, peer.rtt?)))
            .collect();
        self.feed(Input::RoundTrips(round_trips)).await
    }

    /// Updates the status for the height above the chain's head, which has just started.
    fn publish_new_height(&self) {
        let next = next_height_start(&self.chain);
        let height = next.height;
        let epoch = next.validators.epoch();
        let is_validator = next.validators.contains(&self.own_key);

        if self.status.borrow().epoch != epoch {
            tracing::info!(
                %epoch,
                %height,
                validators = next.validators.len(),
                quorum = next.validators.quorum(),
                is_validator,
                "entered a new epoch"
            );
        }

        self.publish_round_status();
        self.status.send_modify(|status| {
            status.height = height;
            status.round = Round(0);
            status.epoch = epoch;
            status.is_validator = is_validator;
        });
    }

    /// Fires the consensus timers that have expired, and wakes the agent if its time has come.
    async fn on_timers(&mut self) -> Result<(), EngineError> {
        while let Some(timer) = self.timers.pop_due(elapsed_since(self.started_at)) {
            // The pause between two blocks is over. Consensus times the next block by whether
            // transactions are still arriving, so tell it when the last one came.
            if timer.kind == TimerKind::NextBlock {
                self.feed(Input::TimeSinceLastTransaction(
                    self.txpool.time_since_last_executable(),
                ))
                .await?;
            }
            self.feed(Input::Timer(timer)).await?;
        }

        if self.validator.wakes_at() <= elapsed_since(self.started_at) {
            self.notify_agent(AgentEvent::Wake).await?;
        }

        // Check that a block is still needed: the pending transactions may have been dropped from
        // the txpool without being included.
        if self.has_content_for_block {
            self.update_pending_work().await?;
        }

        self.publish_round_status();
        Ok(())
    }

    /// Copies the current round, and whether this node may vote, from the driver to the status.
    fn publish_round_status(&self) {
        let driver = self.validator.driver();
        let round = driver.round().unwrap_or_default();
        let awaits_amnesia_check = driver.awaits_amnesia_check();
        let unfitness = self.current_unfitness();
        let is_unfit = unfitness.is_some();
        let is_voting = driver.is_voter() && !is_unfit;
        let head = self.chain.head();

        self.status.send_if_modified(|status| {
            if status.round != round {
                let stretch_ms = driver.extended_timeout().as_millis();
                tracing::debug!(height = %self.height(), %round, stretch_ms, "a round begins");
            }

            // Count each round since the last status update as missed by its proposer, because it
            // ended without a decision. The range is empty when a new height starts at round 0.
            // Count at most `MAX_MEMBERS` rounds of a large jump: beyond that, the proposers only
            // repeat.
            for missed_round in (status.round.0..round.0).take(MAX_MEMBERS) {
                if let Some(proposer) = driver.proposer_of(Round(missed_round)) {
                    status.count_missed_round(proposer, &head.next_block_validators);
                }
            }

            let should_notify = status.round != round
                || status.awaits_amnesia_check != awaits_amnesia_check
                || status.is_voting != is_voting
                || status.unfit_to_vote_reason != unfitness;
            status.round = round;
            status.awaits_amnesia_check = awaits_amnesia_check;
            status.is_voting = is_voting;
            status.unfit_to_vote_reason = unfitness;

            // If this node signed a vote at height H that its log has lost, it must once have had
            // block H - 1. Report that height, unless the lost vote is from an earlier epoch.
            let lost_vote_position = driver
                .amnesia()
                .lost_votes
                .map(|lost_votes| lost_votes.highest_affected_position)
                .filter(|(epoch, _)| Some(*epoch) >= driver.epoch());
            status.past_head_implied_by_lost_vote =
                lost_vote_position.map(|(_, height)| Height(height.0.saturating_sub(1)));
            status.timeout_after_slow_execution = driver.extended_timeout();

            should_notify
        });

        self.update_status_facts(|facts| facts.is_unfit_to_vote = is_unfit);
    }

    /// Returns why this node must not vote, if its volume or the validator has a reason.
    fn current_unfitness(&self) -> Option<UnfitToVoteReason> {
        let volume_unfitness = self.volume_unfit_reason.clone();
        volume_unfitness.or_else(|| self.validator.unfitness())
    }

    /// Handles a batch of messages from the inbox. Consecutive consensus messages form one turn, so
    /// that their log records are synced to disk together.
    async fn on_inbound_batch(&mut self, batch: Vec<RunnerMessage>) -> Result<(), EngineError> {
        let mut turn = MessageBatchResults::default();
        for inbound in batch {
            // The effects of consensus messages are collected in `turn`, while any other message
            // takes effect at once. Perform the collected effects first, to keep the order.
            if !matches!(inbound, RunnerMessage::Message { .. }) {
                self.end_turn(&mut turn).await?;
            }
            self.on_inbound(inbound, &mut turn).await?;
        }
        self.end_turn(&mut turn).await
    }

    /// Performs the effects that `turn` has collected, and leaves it empty.
    async fn end_turn(&mut self, turn: &mut MessageBatchResults) -> Result<(), EngineError> {
        let MessageBatchResults { effects, voters } = std::mem::take(turn);
        if effects.is_empty() && voters.is_empty() {
            return Ok(());
        }

        self.perform(order_as_one_turn(effects)).await?;
        for voter in &voters {
            self.publish_highest_vote_of(voter);
        }
        Ok(())
    }

    async fn on_inbound(
        &mut self,
        inbound: RunnerMessage,
        turn: &mut MessageBatchResults,
    ) -> Result<(), EngineError> {
        match inbound {
            RunnerMessage::Message {
                from, bytes, token, ..
            } => self.on_consensus_gossip(from, &bytes, token, turn).await,

            RunnerMessage::HighestVote { answer, seal } => {
                if let Some(seal) = seal {
                    self.feed(Input::SealSeen(seal)).await?;
                }
                self.feed(Input::HighestVoteSeen(*answer)).await
            }
            RunnerMessage::FrontierProofs(proofs) => {
                self.store_frontier_proofs(proofs)?;
                let mut inputs = self
                    .unverified_frontier_proofs
                    .votes_and_seal_of(&self.own_key);
                inputs.extend(self.take_verified_proofs());
                self.feed_all(inputs).await
            }
            RunnerMessage::HoldReleased => {
                self.status
                    .send_modify(|status| status.is_voting_forbidden_as_old_copy = false);
                self.feed(Input::HeldAsOldCopy(false)).await
            }

            RunnerMessage::Directive { directive, reply } => {
                self.on_directive(*directive, reply).await
            }
            RunnerMessage::LockedBlockRequest { block, reply } => {
                if reply.send(self.locked_block(block)).is_err() {
                    tracing::debug!(%block, "nobody waits for a locked block any more");
                }
                Ok(())
            }

            RunnerMessage::RecordGossiped {
                from, bytes, token, ..
            } => self.on_record_gossip(from, &bytes, token).await,
            RunnerMessage::PeerConnected(peer) => {
                tracing::debug!(%peer, "a peer connected that may lack a record");
                self.notify_agent(AgentEvent::PeerConnected).await
            }
            RunnerMessage::PeerDisconnected(peer) => self.feed(Input::Disconnected(peer)).await,
            RunnerMessage::Approvals {
                record_hash,
                approvals,
            } => {
                self.notify_agent(AgentEvent::ApprovalsReceived {
                    record_hash,
                    approvals,
                })
                .await
            }

            RunnerMessage::PrepareToStop {
                leadership_handed_over: handover_done,
            } => {
                self.leadership_handover_guard = Some(handover_done);
                self.feed(Input::PrepareToStop).await?;
                self.finish_handover_if_done();
                Ok(())
            }
        }
    }

    /// Handles bytes from the gossip topics of consensus. Besides consensus messages, those topics
    /// carry previews, notices about heavy transactions, and heartbeats.
    async fn on_consensus_gossip(
        &mut self,
        from: PublicKey,
        bytes: &Bytes,
        token: GossipMessageToken,
        turn: &mut MessageBatchResults,
    ) -> Result<(), EngineError> {
        // A preview (the leader's block, sent ahead of its proposal) and a notice about slow
        // transactions are never relayed. Either can make the worker execute a block, so first
        // perform the effects collected in `turn`: they may commit that block's parent.
        if previews::is_preview(bytes) {
            self.network.ignore(token);
            self.end_turn(turn).await?;
            return self.on_preview(from, bytes).await;
        }
        if let Some(notice) = HeavyTransactionNotice::decode(bytes) {
            self.network.ignore(token);
            self.end_turn(turn).await?;
            let validators = &self.chain.head().next_block_validators;
            self.heavy_transaction_notices
                .receive(from, notice, validators, &self.txpool);
            return self.follow_heavy_block().await;
        }

        match SignedHeartbeat::decode(bytes) {
            Some(heartbeat) => self.on_heartbeat(from, heartbeat, token),
            None => self.on_message(from, bytes, token, turn),
        }
        Ok(())
    }

    /// Has the worker execute a part of a preview, if it is admitted as the current leader's.
    async fn on_preview(&mut self, from: PublicKey, message: &Bytes) -> Result<(), EngineError> {
        let limits = self.validator.driver().preview_limits();
        if let Some((limits, part)) = limits.zip(previews::decode(message)) {
            self.preview_scheduler.receive(&limits, from, part);
        }
        self.submit_preview_parts().await
    }

    /// Gives the worker the admitted parts of the current height that it does not have yet.
    async fn submit_preview_parts(&mut self) -> Result<(), EngineError> {
        let Some(limits) = self.validator.driver().preview_limits() else {
            return Ok(());
        };
        let now = elapsed_since(self.started_at);
        let is_queue_short = self.worker_jobs.capacity() > JOB_QUEUE_CAPACITY / 2;
        let Some(job) = self
            .preview_scheduler
            .next_job(now, &limits, is_queue_short)
        else {
            return Ok(());
        };

        // If sync has moved the chain on, the preview of an earlier height may still be running.
        if job.parts.first().is_some_and(|part| part.index == 0) {
            self.cancel_preview();
        }

        let limit = BlockCheckTimeLimit {
            control: Arc::clone(self.preview_control.get_or_insert_default()),
            deadline: Some(self.started_at + job.deadline),
        };
        let parts = job.parts;
        self.submit_job(WorkerJob::Preview { parts, limit }).await
    }

    fn cancel_preview(&mut self) {
        if let Some(control) = self.preview_control.take() {
            control.cancel();
        }
    }

    fn on_heartbeat(
        &mut self,
        from: PublicKey,
        signed: SignedHeartbeat,
        token: GossipMessageToken,
    ) {
        match self
            .validator
            .receive_heartbeat(elapsed_since(self.started_at), signed)
        {
            MessageAdmission::Accept => self.network.accept_heartbeat(token),
            MessageAdmission::Ignore(_) => self.network.ignore(token),
            MessageAdmission::Reject(reason) => {
                tracing::debug!(%from, reason, "a heartbeat is invalid");
                self.network.reject(token);
            }
        }
    }

    /// Decodes a consensus message, reports to gossip whether to relay it, and feeds it to the
    /// validator unless it is rejected. The effects are added to `turn`, not yet performed.
    fn on_message(
        &mut self,
        from: PublicKey,
        bytes: &[u8],
        token: GossipMessageToken,
        turn: &mut MessageBatchResults,
    ) {
        // The block size limit can change with the height, which is unknown until the message is
        // decoded. So decode with the highest possible limit; consensus applies the exact one
        // later.
        let max_block_bytes = max_encoded_bytes(self.chain.spec().block_bytes_ceiling());
        let message = match Message::decode(bytes, max_block_bytes) {
            Ok(message) => message,
            Err(_) if Message::is_of_newer_release(bytes) => {
                tracing::debug!(%from, "a message of consensus is of a newer release");
                self.network.ignore(token);
                return;
            }
            Err(error) => {
                tracing::debug!(%from, %error, "a message of consensus does not decode");
                self.network.reject(token);
                return;
            }
        };

        let now = elapsed_since(self.started_at);
        let height = self.height();
        let admission = self.validator.judge(&message);

        // This node holds back some relays while all validators seem to have the same block. A
        // message that shows otherwise must release them, even if that message is itself ignored
        // because its height is already decided.
        let may_show_disagreement = match admission {
            MessageAdmission::Accept => true,
            MessageAdmission::Ignore(_) => message.height() < height,
            MessageAdmission::Reject(_) => false,
        };
        if may_show_disagreement {
            self.relay_contradicted(&message);
        }

        match admission {
            MessageAdmission::Accept => {
                if self.relay_limiter.should_relay(now, height, &message) {
                    self.accept_and_relay_if_needed(&message, bytes, token);
                } else {
                    self.network.ignore(token);
                }
            }
            MessageAdmission::Ignore(reason) => {
                tracing::trace!(%from, reason, "a message of consensus goes no further");
                self.network.ignore(token);
            }
            MessageAdmission::Reject(reason) => {
                tracing::debug!(%from, reason, "a message of consensus is wrong");
                self.network.reject(token);
                return;
            }
        }

        if let Payload::Vote(signed) = &message.payload {
            turn.voters.push(signed.vote.validator);
        }
        let effects = self.validator.step(now, Input::Message(message));
        turn.effects.extend(effects);
    }

    /// Reports a message to gossip as valid, and relays it now, later or not at all.
    ///
    /// Gossip itself does not relay messages of the direct topic, whose authors claim to reach
    /// every validator. A Byzantine author may not have done so, so this node relays such a message
    /// unless that is needless or can be deferred. See [`DeferredRelays`].
    fn accept_and_relay_if_needed(
        &mut self,
        message: &Message,
        bytes: &[u8],
        token: GossipMessageToken,
    ) {
        let driver = self.validator.driver();
        let is_deferrable = self.network.is_short_and_direct(&token, bytes);

        if driver.is_vote_for_sole_proposal(message) {
            self.network.accept(token);
        } else if is_deferrable {
            let is_deferred = self.deferred_relays.defer(driver, message);
            self.network.accept(token);
            if !is_deferred {
                self.relay(message.clone());
            }
        } else {
            self.network.accept_and_relay(token, bytes);
        }
    }

    /// Determines whether there is work for a block, and notifies consensus if that has changed.
    async fn update_pending_work(&mut self) -> Result<(), EngineError> {
        let head = self.chain.head();
        let params = self.chain.params_above(&head);

        // A transaction priced below the current base fee still calls for a block, if the fee can
        // fall that far: the base fee falls only when blocks are made.
        let lowest_base_fee = lowest_reachable(base_fee_above(&self.chain), params.base_fee_floor);
        let pool_work = self.txpool.work(lowest_base_fee);
        let has_transactions = pool_work != PoolWork::None;
        self.commit_meter
            .set_pending(Instant::now(), has_transactions);

        // Wallets derive their fee cap from the head's base fee. If the chain's fee bounds have
        // just changed and that fee is outside them, make a block now, so that wallets do not use
        // the outdated fee until the next periodic empty block.
        let is_head_fee_out_of_bounds = head
            .header
            .base_fee_per_gas
            .is_some_and(|fee| params.clamp_base_fee(fee) != fee);
        let must_carry_recovery_record = head.record_awaiting_next_block.is_some();
        let has_other_work = is_head_fee_out_of_bounds
            || self
                .validator
                .record_to_propose(elapsed_since(self.started_at))
                .is_some()
            || must_carry_recovery_record;

        let has_only_heavy_work = pool_work == PoolWork::OnlyHeavy && !has_other_work;
        if has_only_heavy_work != self.has_only_heavy_transactions {
            self.has_only_heavy_transactions = has_only_heavy_work;
            self.feed(Input::HasOnlyHeavyWork(has_only_heavy_work))
                .await?;
        }

        let has_work = has_transactions || has_other_work;
        if has_work == self.has_content_for_block {
            return Ok(());
        }
        self.has_content_for_block = has_work;
        self.status
            .send_modify(|status| status.work_pending_since = has_work.then(Instant::now));
        self.feed(Input::HasWork(has_work)).await
    }
}

/// Reads the header fields that consensus needs from an encoded block, without executing it.
fn read_block_summary(bytes: &[u8]) -> Option<BlockSummary> {
    let header = axolotl_ledger::read_header(bytes).ok()?;
    Some(BlockSummary {
        hash: Hash(header.hash_slow().0),
        height: Height(header.number),
        builder: axolotl_ledger::block::builder_of(&header)?,
        carries_epoch_record: axolotl_ledger::block::has_record(&header),
    })
}
