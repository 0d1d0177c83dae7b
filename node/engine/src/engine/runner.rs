//! Performs the effects of the validator, and turns events into inputs.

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
use axolotl_common::Mandate;
use axolotl_common::{
    CommitCertificate, Frontier, FrontierGap, FrontierProofs, Hash, Height, KeyPair, PublicKey,
    Round, membership::MAX_MEMBERS, registry_api::Directive,
};
use axolotl_consensus::{
    Admission, BlockSummary, ConsensusConfig, DeferredRelays, Effect, Input, LeaderTerms, LogEntry,
    Message, PendingFrontierProofs, RelayLimiter, SignedHeartbeat, StartupAction, TimerKind,
    Validator,
    agent::{AgentConfig, AgentEvent, ReplyTicket, Unfitness},
    message::Payload,
    order_as_one_turn,
    seats::SeatRules,
};
use axolotl_ledger::{base_fee::lowest_reachable, params::max_encoded_bytes};
use axolotl_network::{MessageToken, Network, SyncBlock};
use axolotl_storage::{ConsensusLog, DataDir};
use axolotl_txpool::{PoolWork, TxPool};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use self::agent::Waiting;
use super::{
    ChainConflict, CommitMeter, EngineError, EngineParts, EngineStatus, Inbound, Introduction,
    PreviousRun, StatusBook, base_fee_above,
    disk::remember,
    heavy::{HeavyNotice, HeavyNotices},
    next_start,
    previews::{self, Previews},
    promises::Kept,
    since,
    timers::Timers,
    worker::{CheckLimit, Control, Done, Job},
};

/// A timer far enough away to stand for "none".
const IDLE: Duration = Duration::from_secs(3_600);
/// Most arrivals that are handled in one turn. The signatures of so many votes are checked in two milliseconds, for
/// which the effects of the first one wait.
const MAX_ARRIVALS_PER_TURN: usize = 32;

/// Consensus learns the round trips to peers this often, as the network pings them.
const ROUND_TRIPS_INTERVAL: Duration = Duration::from_secs(1);

/// A node that gets no lost block for this long reports itself unfit, so that it holds up no replacement and no recovery.
const REGAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The engine's loop and all it owns.
pub(super) struct Runner {
    validator: Validator,
    witnesses: PendingFrontierProofs,
    relays: RelayLimiter,
    deferred: DeferredRelays,
    log: ConsensusLog,
    network: Network,
    chain: Chain,
    txpool: TxPool,
    jobs: mpsc::Sender<Job>,
    timers: Timers,
    start: Instant,
    key: PublicKey,
    work: bool,
    only_heavy: bool,
    commits: CommitMeter,
    /// The build and the check under way, to cancel them by.
    build: Option<((Height, Round), Arc<Control>)>,
    check: Option<(Hash, Arc<Control>)>,
    /// The same for the copy of the leader's heavy block.
    heavy: Option<Arc<Control>>,
    heavy_notices: HeavyNotices,
    previews: Previews,
    /// When consensus last learned the round trips to peers.
    measured: Option<Instant>,
    /// Why this volume must not vote, whatever the epoch.
    unfit: Option<Unfitness>,
    data: Arc<DataDir>,
    /// The promises to registries.
    promises: Kept,
    /// Generation of the authority that this node obeys.
    mandate: watch::Receiver<Mandate>,
    /// Long tasks of the agent: one at a time, and those that exceeded their time.
    tasks: JoinSet<AgentEvent>,
    /// Callers that wait for the agent.
    waiting: BTreeMap<ReplyTicket, Waiting>,
    /// Tickets given out.
    tickets: u64,
    /// Kept while this node is about to stop and still leads.
    leaving: Option<oneshot::Sender<()>>,
    book: StatusBook,
    status: watch::Sender<EngineStatus>,
    /// The highest height at which others were seen ahead.
    pub(super) behind: watch::Sender<Height>,
}

/// Messages of consensus whose effects are performed together.
#[derive(Default)]
struct Turn {
    effects: Vec<Effect>,
    /// Authors of the votes among them.
    voters: Vec<PublicKey>,
}

impl Runner {
    pub(super) fn new(
        parts: EngineParts,
        jobs: mpsc::Sender<Job>,
    ) -> Result<(Self, watch::Receiver<EngineStatus>), EngineError> {
        let spec = Arc::clone(parts.chain.spec());
        let axolotl = spec.genesis.axolotl();
        let (identity, key) = (parts.key.clone(), parts.key.public());
        let promises = Kept::open(&parts.data)?;
        // The key of no member: the driver follows the chain and signs nothing.
        let signing_key = if parts.previous.unfit.is_some() {
            KeyPair::generate()
        } else {
            parts.key
        };
        let agent = AgentConfig {
            identity,
            seat_rules: SeatRules::from(&spec.genesis),
            planned_record_in: axolotl_ledger::read_planned,
        };
        // Half the interval at which validators repeat their messages: each repetition goes on.
        let relays = RelayLimiter::new(Duration::from_millis(axolotl.timing.rebroadcast_ms / 2));
        let config = ConsensusConfig {
            chain: spec.chain,
            key: signing_key,
            volume: parts.volume,
            timing: axolotl.timing.clone(),
            leader_terms: LeaderTerms::from(&spec.genesis),
            max_block_bytes: max_encoded_bytes(spec.max_block_bytes as u64),
            incarnation: parts.incarnation,
            read_summary: summary,
        };
        let next = next_start(&parts.chain);
        let (status, watched) = watch::channel(EngineStatus {
            height: next.height,
            round: Round(0),
            epoch: next.validators.epoch(),
            is_validator: next.validators.contains(&key),
            voting: false,
            regains: Some(parts.chain.logged_height()),
            forgotten: None,
            is_held: parts.previous.is_held,
            pending: None,
            changes: Vec::new(),
            unfit: parts.previous.unfit.clone(),
            sealed: None,
            misbehaving: BTreeSet::new(),
            evidence: BTreeMap::new(),
            faults: BTreeMap::new(),
            missed_rounds: BTreeMap::new(),
            stretch: Duration::ZERO,
            asks_for_votes: false,
            work_since: None,
            last_decided: None,
        });
        let runner = Self {
            validator: Validator::new(config, agent),
            witnesses: PendingFrontierProofs::default(),
            relays,
            deferred: DeferredRelays::default(),
            log: parts.log,
            network: parts.network,
            chain: parts.chain,
            txpool: parts.txpool,
            jobs,
            timers: Timers::default(),
            start: Instant::now(),
            key,
            work: false,
            only_heavy: false,
            commits: parts.metrics.commits().clone(),
            build: None,
            check: None,
            heavy: None,
            heavy_notices: HeavyNotices::default(),
            previews: Previews::default(),
            measured: None,
            unfit: parts.previous.unfit,
            data: parts.data,
            promises,
            mandate: parts.mandate,
            tasks: JoinSet::new(),
            waiting: BTreeMap::new(),
            tickets: 0,
            leaving: None,
            book: parts.book,
            status,
            behind: watch::Sender::new(Height(0)),
        };
        Ok((runner, watched))
    }

    /// Replays the log, then works until shutdown.
    pub(super) async fn run(
        mut self,
        previous: PreviousRun,
        mut inbound: mpsc::Receiver<Inbound>,
        mut introductions: mpsc::Receiver<Introduction>,
        mut answers: mpsc::Receiver<Done>,
        shutdown: CancellationToken,
    ) -> Result<(), EngineError> {
        self.take_proofs(previous.proofs.clone())?;
        let regained = self.regain(&previous, &mut introductions, &mut answers, &shutdown);
        if regained.await?.is_break() {
            return Ok(());
        }
        self.replay(previous).await?;
        let changed = self.txpool.changed();
        self.check_work().await?;
        loop {
            let wake = self.timers.next().unwrap_or(since(self.start) + IDLE);
            let wake = wake.min(self.validator.wakes_at());
            let wake = tokio::time::Instant::from_std(self.start + wake);
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                Some(done) = answers.recv() => self.on_done(done).await?,
                Some(ended) = self.tasks.join_next() => match ended {
                    Ok(notice) => self.on_task(notice).await?,
                    Err(error) => return Err(error.into()),
                },
                () = tokio::time::sleep_until(wake) => self.on_timers().await?,
                Some(Introduction { starts, take_over, reply }) = introductions.recv() => {
                    self.on_directive(Directive::Meet { starts, take_over }, reply).await?;
                }
                Some(first) = inbound.recv() => {
                    let behind = iter::from_fn(|| inbound.try_recv().ok());
                    let arrived = iter::once(first).chain(behind);
                    let arrived = arrived.take(MAX_ARRIVALS_PER_TURN).collect();
                    self.on_arrivals(arrived).await?;
                }
                // Under load each transaction changes the pool: that there is more work is no news.
                () = changed.notified(), if !self.work || self.only_heavy => self.check_work().await?,
            }
        }
        Ok(self.log.sync()?)
    }

    /// Feeds the log to consensus.
    async fn replay(&mut self, previous: PreviousRun) -> Result<(), EngineError> {
        let (start, own) = (
            next_start(&self.chain),
            self.witnesses.votes_and_seal_of(&self.key),
        );
        for input in self
            .verified_proofs()
            .into_iter()
            .chain([Input::HeldAsOldCopy(previous.is_held)])
        {
            // Before its first height the validator only takes note, and has no effects.
            self.validator.step(since(self.start), input);
        }
        if self.unfit.is_none() {
            let amnesia = previous.decide(&self.chain).amnesia;
            if amnesia != previous.evidence.stored_amnesia {
                remember(&self.data, amnesia)?;
            }
            if let Some(lost) = amnesia.votes {
                tracing::error!(height = %lost.up_to.1, evidence = ?lost.sign, "the consensus log is damaged, or an old copy; not voting until the other validators show that it is safe");
            }
            self.validator.restore_amnesia(amnesia);
        }
        let mut records = previous.evidence.log_records;
        if self.unfit.is_some() {
            // The rest may be incomplete, and restores no vote.
            records.retain(|record| matches!(record.entry, LogEntry::Vote(_) | LogEntry::Seal));
        }
        let replayed = records.len();
        let effects = self.validator.replay(since(self.start), start, records);
        self.perform(effects).await?;
        self.inputs(own).await?;
        self.tell_begin();
        self.note_seals();
        let sealed = self.validator.driver().sealed_epoch();
        self.status
            .send_modify(|status| (status.sealed, status.regains) = (sealed, None));
        self.facts(|facts| facts.sealed = sealed);
        tracing::info!(height = %self.height(), records = replayed, ?sealed, "consensus started");
        Ok(())
    }

    /// Waits until the chain has a state, and every block that its logs prove it once had. Breaks if the engine is to stop.
    async fn regain(
        &mut self,
        previous: &PreviousRun,
        introductions: &mut mpsc::Receiver<Introduction>,
        answers: &mut mpsc::Receiver<Done>,
        shutdown: &CancellationToken,
    ) -> Result<ControlFlow<()>, EngineError> {
        let (mut ordered, mut is_reported) = (StartupAction::AwaitSync, false);
        let mut damaged = self.chain.repairs().damaged();
        let mut overdue = std::pin::pin!(tokio::time::sleep(REGAIN_TIMEOUT));
        loop {
            if !self.chain.lacks_state() {
                let (head, startup) = (self.chain.head().height(), previous.decide(&self.chain));
                match startup.action {
                    StartupAction::StartConsensus => return Ok(ControlFlow::Continue(())),
                    ref step if *step == ordered => {}
                    step => {
                        ordered = step.clone();
                        self.order(step).await?;
                    }
                }
                let lost = startup.highest_block_ever_held;
                self.status
                    .send_modify(|status| status.regains = Some(lost.max(head.next())));
                if lost > head && !std::mem::replace(&mut is_reported, true) {
                    self.chain.repairs().note_damage_found();
                    tracing::warn!(%head, %lost, "blocks were damaged on disk; regaining them from the consensus log or from peers before voting");
                }
            }
            tokio::select! {
                () = shutdown.cancelled() => return Ok(ControlFlow::Break(())),
                Some(introduction) = introductions.recv() => self.meet_before_replay(introduction)?,
                _ = damaged.changed() => {}
                done = answers.recv() => match done {
                    Some(Done::Fatal(error)) => return Err(error),
                    Some(Done::Conflict(why)) => return Err(self.conflict(why)),
                    Some(_) => overdue.set(tokio::time::sleep(REGAIN_TIMEOUT)),
                    None => return Ok(ControlFlow::Break(())),
                },
                () = &mut overdue, if !self.chain.lacks_state() => {
                    overdue.set(tokio::time::sleep(IDLE));
                    let lost = Unfitness::LostBlock(Height(self.chain.head().height().0 + u64::from(!self.chain.repairs().has_lost_head())));
                    self.status.send_modify(|status| status.unfit = self.unfit.clone().or(Some(lost)));
                    self.facts(|facts| facts.unfit = true);
                }
            }
        }
    }

    /// Has the worker take a step towards the lost blocks. It reports the new head, so nobody waits for its reply.
    async fn order(&mut self, step: StartupAction) -> Result<(), EngineError> {
        match step {
            StartupAction::StoreBlock { proof, bytes } => {
                let blocks = vec![SyncBlock {
                    records: Vec::new(),
                    block: bytes.into(),
                    proof,
                }];
                self.job(Job::Apply {
                    blocks,
                    reply: oneshot::channel().0,
                })
                .await
            }
            StartupAction::ActivateRecord(record) => {
                self.job(Job::Activate {
                    record: record.into(),
                    block: None,
                    reply: oneshot::channel().0,
                })
                .await
            }
            StartupAction::StartConsensus | StartupAction::AwaitSync => Ok(()),
        }
    }

    /// Keeps the registry's proofs until they can be verified, and fails if one shows a fork.
    fn take_proofs(&mut self, proofs: FrontierProofs) -> Result<(), EngineError> {
        // A node that has recorded its conflict stays up, so that the status shows it.
        if !matches!(self.unfit, Some(Unfitness::Conflict { .. })) {
            proofs
                .certificates
                .iter()
                .try_for_each(|one| self.check_certified(one))?;
        }
        self.witnesses = PendingFrontierProofs::new(proofs);
        Ok(())
    }

    fn verified_proofs(&mut self) -> Vec<Input> {
        match self.witnesses.is_empty() {
            true => Vec::new(),
            false => self
                .chain
                .recovery()
                .with_view(|view| self.witnesses.take_verified(view)),
        }
    }

    async fn inputs(&mut self, inputs: Vec<Input>) -> Result<(), EngineError> {
        for input in inputs {
            self.input(input).await?;
        }
        Ok(())
    }

    /// Fails if the validators in force have finalised two blocks at one height. Retired keys prove nothing.
    fn check_certified(&mut self, certificate: &CommitCertificate) -> Result<(), EngineError> {
        let CommitCertificate { height, block, .. } = *certificate;
        // A damaged block proves nothing, and a failing store ends the process elsewhere.
        let stored = self.chain.block(height).ok().flatten();
        let own = stored
            .as_ref()
            .and_then(|stored| stored.proof.as_ref()?.certificate());

        if own.is_some_and(|own| {
            Frontier::from(certificate).compare(&own.into()) == FrontierGap::Fork
        }) && certificate
            .verify(&self.chain.spec().chain, &self.chain.head().validators)
            .is_ok()
        {
            return Err(self.conflict(ChainConflict::Certified { block, height }));
        }
        Ok(())
    }

    fn height(&self) -> Height {
        self.validator.driver().height().unwrap_or_default()
    }

    async fn input(&mut self, input: Input) -> Result<(), EngineError> {
        let effects = self.validator.step(since(self.start), input);
        self.perform(effects).await
    }

    async fn on_done(&mut self, done: Done) -> Result<(), EngineError> {
        match done {
            Done::Preview(message) => {
                self.send_directly("preview", message);
                Ok(())
            }
            Done::Heavy(block) => {
                self.send_directly("heavy block", HeavyNotice::Block(block).encode());
                let (height, builder) = (block.height, self.key);
                self.input(Input::HeavyBlock { height, builder }).await
            }
            Done::Built {
                height,
                round,
                block,
                bytes,
                transactions,
                gas,
            } => {
                self.input(Input::BlockBuilt {
                    height,
                    round,
                    block,
                    block_bytes: bytes,
                    transaction_count: transactions,
                    gas_used: gas,
                })
                .await
            }
            Done::Checked {
                height,
                round,
                block,
                verdict,
            } => {
                self.input(Input::BlockChecked {
                    height,
                    round,
                    block,
                    verdict,
                })
                .await
            }
            Done::Head { head, decided } => self.on_head(&head, decided).await,
            Done::Conflict(why) => Err(self.conflict(why)),
            Done::Fatal(error) => Err(error),
        }
    }

    async fn on_head(&mut self, head: &Head, decided: bool) -> Result<(), EngineError> {
        tracing::debug!(
            height = head.header.number, hash = %head.hash, transactions_gas = head.header.gas_used, decided, "block is final"
        );
        // Update the pending work first, then start the next height: otherwise it would start for
        // work that is done.
        match self.validator.newest_pending_record() {
            Some(_) => self.notice(AgentEvent::HeadChanged).await?,
            None => self.check_work().await?,
        }
        let governs = self.validator.driver().epoch() != Some(head.validators.epoch());
        if head.height() >= self.height() || governs {
            self.status.send_modify(|status| {
                status.work_since = self.work.then(Instant::now);
                if decided {
                    status.last_decided = Some(Instant::now());
                }
            });
            let backlog = self.txpool.stats().executable;
            self.input(Input::Backlog(backlog)).await?;
            // The start is read first: the worker may enter an epoch meanwhile, whose proofs must be verified before it begins.
            let (start, proven) = (next_start(&self.chain), self.verified_proofs());
            self.inputs(proven).await?;
            self.input(Input::BeginHeight(start)).await?;
            self.tell_begin();
            self.review_lead();
            self.follow_heavy().await?;
        }
        if head.validators.contains(&self.key)
            && let Some(notice) = self.heavy_notices.due(since(self.start), &self.txpool)
        {
            self.send_directly("set aside", notice.encode());
        }
        self.measure().await
    }

    /// Passes on the leader's announcement of a heavy block, and builds the block too if consensus waits for it.
    async fn follow_heavy(&mut self) -> Result<(), EngineError> {
        let height = self.height();
        let Some(builder) = self.validator.driver().proposer_of(Round(0)) else {
            return Ok(());
        };
        let Some(block) = self.heavy_notices.take_block(&builder, height) else {
            return Ok(());
        };
        self.input(Input::HeavyBlock { height, builder }).await?;
        if !self.validator.driver().is_heavy_round() || self.heavy.is_some() {
            return Ok(());
        }
        let control = Arc::clone(self.heavy.insert(Arc::default()));
        self.job(Job::Heavy {
            builder,
            block,
            control,
        })
        .await
    }

    /// Reports that the lead is passed on, if this node is about to stop.
    fn review_lead(&mut self) {
        if !self.validator.driver().is_transferring_leadership() {
            drop(self.leaving.take());
        }
    }

    /// Passes on the round trips that the network measured, once in an interval.
    async fn measure(&mut self) -> Result<(), EngineError> {
        let is_fresh = |at: Instant| at.elapsed() < ROUND_TRIPS_INTERVAL;
        if self.measured.is_some_and(is_fresh) {
            return Ok(());
        }
        self.measured = Some(Instant::now());
        let peers = self.network.peers();
        let connected = peers.iter().filter(|peer| peer.connected);
        let found = connected.filter_map(|peer| Some((peer.key, peer.rtt?)));
        self.input(Input::RoundTrips(found.collect())).await
    }

    fn tell_begin(&self) {
        let next = next_start(&self.chain);
        let (height, epoch) = (next.height, next.validators.epoch());
        let is_validator = next.validators.contains(&self.key);
        if self.status.borrow().epoch != epoch {
            tracing::info!(%epoch, %height, validators = next.validators.len(), quorum = next.validators.quorum(), is_validator, "entered a new epoch");
        }
        self.note_round();
        self.status.send_modify(|status| {
            status.height = height;
            status.round = Round(0);
            status.epoch = epoch;
            status.is_validator = is_validator;
        });
    }

    async fn on_timers(&mut self) -> Result<(), EngineError> {
        while let Some(timer) = self.timers.pop_due(since(self.start)) {
            if timer.kind == TimerKind::NextBlock {
                self.input(Input::TimeSinceLastTransaction(self.txpool.quiet()))
                    .await?;
            }
            self.input(Input::Timer(timer)).await?;
        }
        if self.validator.wakes_at() <= since(self.start) {
            self.notice(AgentEvent::Wake).await?;
        }
        if self.work {
            // The transactions may have left the pool without a block.
            self.check_work().await?;
        }
        self.note_round();
        Ok(())
    }

    fn note_round(&self) {
        let (round, asks) = (
            self.validator.driver().round().unwrap_or_default(),
            self.validator.driver().awaits_amnesia_check(),
        );
        let unfit = self.unfit();
        let is_unfit = unfit.is_some();
        let voting = self.validator.driver().is_voter() && !is_unfit;
        self.status.send_if_modified(|status| {
            if status.round != round {
                let stretch_ms = self.validator.driver().extended_timeout().as_millis();
                tracing::debug!(height = %self.height(), %round, stretch_ms, "a round begins");
            }
            // A new height begins at round 0. After one round of each member their turns repeat.
            for over in (status.round.0..round.0).take(MAX_MEMBERS) {
                if let Some(proposer) = self.validator.driver().proposer_of(Round(over)) {
                    status.note_missed_round(proposer);
                }
            }
            let moved = (status.round, status.asks_for_votes, status.voting)
                != (round, asks, voting)
                || status.unfit != unfit;
            (status.round, status.asks_for_votes, status.voting) = (round, asks, voting);
            status.unfit = unfit;
            let driver = self.validator.driver();
            let lost = driver
                .amnesia()
                .votes
                .map(|lost| lost.up_to)
                .filter(|(epoch, _)| Some(*epoch) >= driver.epoch());
            status.forgotten = lost.map(|(_, height)| Height(height.0.saturating_sub(1)));
            status.stretch = self.validator.driver().extended_timeout();
            moved
        });
        self.facts(|facts| facts.unfit = is_unfit);
    }

    /// Why this node must not vote.
    fn unfit(&self) -> Option<Unfitness> {
        let unfit = self.unfit.clone();
        unfit.or_else(|| self.validator.unfitness())
    }

    /// Handles what has arrived. Messages of consensus that come one behind the other are one turn: their records are
    /// synced together.
    async fn on_arrivals(&mut self, arrived: Vec<Inbound>) -> Result<(), EngineError> {
        let mut turn = Turn::default();
        for inbound in arrived {
            if !matches!(inbound, Inbound::Message { .. }) {
                self.end_turn(&mut turn).await?;
            }
            self.on_inbound(inbound, &mut turn).await?;
        }
        self.end_turn(&mut turn).await
    }

    async fn end_turn(&mut self, turn: &mut Turn) -> Result<(), EngineError> {
        let Turn { effects, voters } = std::mem::take(turn);
        if effects.is_empty() && voters.is_empty() {
            return Ok(());
        }
        self.perform(order_as_one_turn(effects)).await?;
        for voter in &voters {
            self.note_vote_of(voter);
        }
        Ok(())
    }

    async fn on_inbound(&mut self, inbound: Inbound, turn: &mut Turn) -> Result<(), EngineError> {
        match inbound {
            Inbound::Message {
                from, bytes, token, ..
            } => {
                if let Some(preview) = previews::block_of(&bytes) {
                    self.network.ignore(token);
                    // The commit that the turn may hold comes first.
                    self.end_turn(turn).await?;
                    return self.on_preview(from, preview).await;
                }
                if let Some(notice) = HeavyNotice::decode(&bytes) {
                    self.network.ignore(token);
                    self.end_turn(turn).await?;
                    let validators = &self.chain.head().validators;
                    self.heavy_notices
                        .receive(from, notice, validators, &self.txpool);
                    return self.follow_heavy().await;
                }
                match SignedHeartbeat::decode(&bytes) {
                    Some(signed) => self.on_heartbeat(from, signed, token),
                    None => self.on_message(from, &bytes, token, turn),
                }
                Ok(())
            }
            Inbound::HighestVote { testimony, seal } => {
                if let Some(seal) = seal {
                    self.input(Input::SealSeen(seal)).await?;
                }
                self.input(Input::HighestVoteSeen(*testimony)).await
            }
            Inbound::Proofs(proofs) => {
                self.take_proofs(proofs)?;
                let mut inputs = self.witnesses.votes_and_seal_of(&self.key);
                inputs.extend(self.verified_proofs());
                self.inputs(inputs).await
            }
            Inbound::Released => {
                self.status.send_modify(|status| status.is_held = false);
                self.input(Input::HeldAsOldCopy(false)).await
            }
            Inbound::Ordered { order, reply } => self.on_directive(*order, reply).await,
            Inbound::LockedWanted { block, reply } => {
                if reply.send(self.locked_block(block)).is_err() {
                    tracing::debug!(%block, "nobody waits for a locked block any more");
                }
                Ok(())
            }
            Inbound::RecordGossiped {
                from, bytes, token, ..
            } => self.on_record_gossip(from, &bytes, token).await,
            Inbound::Connected(peer) => {
                tracing::debug!(%peer, "a peer connected that may lack a record");
                self.notice(AgentEvent::PeerConnected).await
            }
            Inbound::Disconnected(peer) => self.input(Input::Disconnected(peer)).await,
            Inbound::Approvals { record, approvals } => {
                self.notice(AgentEvent::ApprovalsReceived {
                    record_hash: record,
                    approvals,
                })
                .await
            }
            Inbound::Leave { done } => {
                self.leaving = Some(done);
                self.input(Input::PrepareToStop).await?;
                self.review_lead();
                Ok(())
            }
        }
    }

    async fn on_preview(&mut self, from: PublicKey, preview: &[u8]) -> Result<(), EngineError> {
        let driver = self.validator.driver();
        let Some(leader) = driver.proposer_of(driver.round().unwrap_or_default()) else {
            return Ok(());
        };
        let Some((height, bytes, control)) = self
            .previews
            .admit((from, preview), (leader, self.height()))
        else {
            return Ok(());
        };
        // As long as a check in the first round.
        let timing = &self.chain.spec().genesis.axolotl().timing;
        let round =
            Duration::from_millis(timing.propose_ms + timing.prevote_ms + timing.precommit_ms);
        let deadline = Some(Instant::now() + round);
        let limit = CheckLimit { control, deadline };
        self.job(Job::Preview {
            height,
            bytes,
            limit,
        })
        .await
    }

    fn on_heartbeat(&mut self, from: PublicKey, signed: SignedHeartbeat, token: MessageToken) {
        match self.validator.receive_heartbeat(since(self.start), signed) {
            Admission::Accept => self.network.accept_heartbeat(token),
            Admission::Ignore(_) => self.network.ignore(token),
            Admission::Reject(reason) => {
                tracing::debug!(%from, reason, "a heartbeat is invalid");
                self.network.reject(token);
            }
        }
    }

    fn on_message(&mut self, from: PublicKey, bytes: &[u8], token: MessageToken, turn: &mut Turn) {
        // The driver applies the limit of the height.
        let ceiling = max_encoded_bytes(self.chain.spec().block_bytes_ceiling());
        let message = match Message::decode(bytes, ceiling) {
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
        let (now, height) = (since(self.start), self.height());
        let admission = self.validator.judge(&message);
        match admission {
            Admission::Accept => self.relay_contradicted(&message),
            Admission::Ignore(_) if message.height() < height => self.relay_contradicted(&message),
            Admission::Ignore(_) | Admission::Reject(_) => {}
        }
        match admission {
            Admission::Accept if self.relays.should_relay(now, height, &message) => {
                let driver = self.validator.driver();
                let may_wait = self.network.is_short_and_direct(&token, bytes);
                if driver.is_vote_for_sole_proposal(&message)
                    || (may_wait && self.deferred.defer(driver, &message))
                {
                    self.network.accept(token);
                } else if may_wait {
                    self.network.accept(token);
                    self.relay(message.clone());
                } else {
                    self.network.accept_and_relay(token, bytes);
                }
            }
            Admission::Accept => self.network.ignore(token),
            Admission::Ignore(reason) => {
                tracing::trace!(%from, reason, "a message of consensus goes no further");
                self.network.ignore(token);
            }
            Admission::Reject(reason) => {
                tracing::debug!(%from, reason, "a message of consensus is wrong");
                self.network.reject(token);
                return;
            }
        }
        if let Payload::Vote(vote) = &message.payload {
            turn.voters.push(vote.vote.validator);
        }
        let effects = self.validator.step(now, Input::Message(message));
        turn.effects.extend(effects);
    }

    /// Notifies consensus whether there is work for a block.
    async fn check_work(&mut self) -> Result<(), EngineError> {
        // A transaction that waits only for a lower base fee counts: it is blocks that lower the fee.
        let head = self.chain.head();
        let params = self.chain.params_above(&head);
        let lowest_base_fee = lowest_reachable(base_fee_above(&self.chain), params.base_fee_floor);
        let pooled = self.txpool.work(lowest_base_fee);
        let is_pending = pooled != PoolWork::None;
        self.commits.set_pending(Instant::now(), is_pending);
        // Wallets derive their fee cap from the head, so new bounds must not wait for the next empty block.
        let is_fee_stale = head
            .header
            .base_fee_per_gas
            .is_some_and(|fee| params.clamp_base_fee(fee) != fee);
        let has_other_work = is_fee_stale
            || self
                .validator
                .record_to_propose(since(self.start))
                .is_some()
            || head.due.is_some();
        let only_heavy = pooled == PoolWork::OnlyHeavy && !has_other_work;
        if std::mem::replace(&mut self.only_heavy, only_heavy) != only_heavy {
            self.input(Input::HasOnlyHeavyWork(only_heavy)).await?;
        }
        let work = is_pending || has_other_work;
        if work == self.work {
            return Ok(());
        }
        self.work = work;
        self.status
            .send_modify(|status| status.work_since = work.then(Instant::now));
        self.input(Input::HasWork(work)).await
    }
}

/// Returns the summary of an encoded block that consensus needs, without executing it.
fn summary(bytes: &[u8]) -> Option<BlockSummary> {
    let header = axolotl_ledger::read_header(bytes).ok()?;
    Some(BlockSummary {
        hash: Hash(header.hash_slow().0),
        height: Height(header.number),
        builder: axolotl_ledger::block::builder_of(&header)?,
        has_record: axolotl_ledger::block::has_record(&header),
    })
}
