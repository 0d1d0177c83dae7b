//! The driver: decides one height after another, for one node.

mod admission;
mod building;
mod checks;
mod distances;
#[cfg(test)]
mod epoch_tests;
mod heights;
mod late_vote;
mod messages;
#[cfg(test)]
mod seal_tests;
mod sealing;
mod suspicion;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{
    Epoch, Frontier, Gap, Hash, Height, PublicKey, Round, ValidatorSet, VolumeId,
};
use bytes::Bytes;

use self::checks::Check;
pub use self::{
    admission::Admission,
    sealing::{LostLock, StatedHead},
};
use crate::{
    amnesia::{Amnesia, AmnesiaCheck, HighestVotes},
    attendance::{Attendance, LastSigned, LastVote},
    bodies::{Bodies, BodyState},
    budget::BuildBudget,
    context::core::{Core, CoreEvent, CoreInput},
    credit::BlockCredit,
    effect::{Effect, FatalError, in_one_turn},
    future::FutureMessages,
    heavy::{HEAVY_TIMEOUT, HeavyRounds},
    input::{Config, HeightStart, Input, Now, TimerId, TimerKind},
    latencies::Latencies,
    liveness::{Ahead, AheadAction},
    log_record::{LogEntry, LogRecord},
    message::{Message, Payload, PolkaCertificate, SignedProposal, SignedVote},
    mutant,
    pace::Pace,
    signatures::Signer,
    summaries::Summaries,
    validators::Committee,
};

/// The block that this node precommitted to at the height being decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// Epoch of the lock; rounds of different epochs do not compare.
    pub epoch: Epoch,
    /// Height.
    pub height: Height,
    /// Round of the precommit.
    pub round: Round,
    /// Hash of the block.
    pub block: Hash,
    /// A quorum's prevotes for it.
    pub proof: Option<PolkaCertificate>,
    /// The encoded block.
    pub bytes: Option<Bytes>,
}

/// Phase of a height.
#[derive(Debug)]
enum Phase {
    /// The amnesia check has not passed; the records wait for their replay.
    Held(Vec<LogRecord>),
    /// There is no reason to propose a block.
    Idle,
    /// Rounds are under way.
    Running,
    /// Decided; waits for the next height.
    Decided,
    /// The epoch is sealed: the core takes no more input. The lock from before is handed over.
    Sealed(Option<Box<Lock>>),
}

/// A height that the chain has provably passed. The core still follows it, and may lock blocks that the node never precommitted.
struct Outrun {
    /// The lock when the node stopped signing, which a recovery must learn.
    lock: Option<Lock>,
}

/// The height being decided.
struct Current {
    start: HeightStart,
    /// When this node entered the height.
    entered: Now,
    committee: Committee,
    core: Core,
    phase: Phase,
    /// Whether this node signs at this height.
    votes: bool,
    /// Set if only the frontier keeps this node from signing at this height.
    outrun: Option<Outrun>,
    bodies: Bodies,
    /// Hashes that the proposer of a round signed, in order.
    signed: BTreeMap<Round, Vec<Hash>>,
    /// Rounds whose proposer's signature came with bytes that are not the block.
    unmatched: BTreeSet<Round>,
    /// For each proposer, a round and the bytes that were hashed during it for its proposals of other rounds and heights.
    hashed: BTreeMap<PublicKey, (Round, usize)>,
    /// Proposers that signed two blocks of one round: only their blocks that a quorum supports are executed.
    banned: BTreeSet<PublicKey>,
    /// Execution under way.
    check: Option<Check>,
    /// Round at the last review of the executions.
    round: Option<Round>,
    /// Longest execution that ended in this round.
    slowest: Duration,
    /// Whether a build or check was still running at the propose timeout of round 0.
    overran: bool,
    /// Lower bound of every timeout: see [`checks`].
    stretch: Duration,
    /// Highest round of this height in which each validator sent a message.
    heard: BTreeMap<PublicKey, Round>,
    /// Proposals that the core has, by the fields that distinguish them.
    fed: BTreeSet<(Round, Hash, Option<Round>)>,
    /// Own proposals wait for a block of this round.
    building: Option<Round>,
    /// Round for which a block is being built.
    build: Option<Round>,
    /// A block that was built and not proposed: if its round was over, the block waits for the next round in which
    /// this node proposes.
    built: Option<(Hash, Bytes)>,
}

/// The state machine. See the crate's page.
pub struct Driver {
    config: Config,
    signer: Signer,
    summaries: Summaries,
    current: Option<Current>,
    future: FutureMessages,
    amnesia: AmnesiaCheck,
    /// What the disk has of it.
    remembered: Amnesia,
    highest: HighestVotes,
    /// Received votes of each validator.
    attendance: Attendance,
    /// Distances between the validators.
    latencies: Latencies,
    /// Validators whose connection has closed, and that were not heard since.
    suspects: BTreeSet<PublicKey>,
    /// The last vote that this node signed, as far back as its log goes.
    last_vote: Option<SignedVote>,
    /// This epoch and all before it are sealed, durably.
    sealed: Option<Epoch>,
    /// The log lacks a seal of this epoch.
    lost_seal: Option<Epoch>,
    /// The highest position that was proven from outside.
    frontier: Option<Frontier>,
    /// See [`Input::Hold`].
    is_old_copy: bool,
    ahead: Ahead,
    timers: BTreeSet<TimerId>,
    work: bool,
    /// See [`Input::OnlyHeavy`].
    only_heavy: bool,
    heavy: HeavyRounds,
    /// See [`Input::Backlog`].
    backlog: usize,
    /// See [`Input::Quiet`].
    quiet: Duration,
    /// This node is about to stop.
    leaves: bool,
    budget: BuildBudget,
    pace: Pace,
    credit: BlockCredit,
    /// The highest [`Config::max_block_bytes`] of any height so far.
    highest_block_limit: usize,
    /// Time of the present input.
    now: Now,
    copies: u32,
    /// When the certificate of the last block was last sent to a node that is behind.
    last_answer: Option<Now>,
    /// When a message of an unknown epoch last triggered a sync.
    last_epoch_sync: Option<Now>,
    /// During a replay: records that are already in the log.
    logged: Option<BTreeSet<Vec<u8>>>,
    dead: bool,
    out: Vec<Effect>,
}

impl Driver {
    /// Creates a driver that waits for its first height; see [`Self::replay`].
    pub fn new(config: Config) -> Self {
        let signer = Signer::new(config.chain, config.key.clone());
        let batch_timeout = Duration::from_millis(config.timing.batch_timeout_ms.unwrap_or(0));
        Self {
            signer,
            summaries: Summaries::new(config.summary),
            current: None,
            future: FutureMessages::default(),
            amnesia: AmnesiaCheck::default(),
            remembered: Amnesia::default(),
            highest: HighestVotes::default(),
            attendance: Attendance::new(config.key.public()),
            latencies: Latencies::new(config.key.public()),
            suspects: BTreeSet::new(),
            last_vote: None,
            sealed: None,
            lost_seal: None,
            frontier: None,
            is_old_copy: false,
            ahead: Ahead::default(),
            timers: BTreeSet::new(),
            work: false,
            only_heavy: false,
            heavy: HeavyRounds::default(),
            backlog: 0,
            quiet: Duration::ZERO,
            leaves: false,
            budget: BuildBudget::new(&config.timing),
            pace: Pace::new(&config.timing),
            credit: BlockCredit::new(batch_timeout),
            highest_block_limit: config.max_block_bytes,
            now: Now::ZERO,
            copies: 0,
            last_answer: None,
            last_epoch_sync: None,
            logged: None,
            dead: false,
            out: Vec::new(),
            config,
        }
    }

    /// Takes over the stored result of [`Startup`](crate::Startup), before the replay.
    pub fn recall(&mut self, amnesia: Amnesia) {
        (self.remembered, self.lost_seal) = (amnesia, amnesia.seal);
    }

    /// Returns what the log is known to have lost.
    pub fn amnesia(&self) -> Amnesia {
        Amnesia {
            votes: self.amnesia.lost(),
            seal: self.lost_seal,
        }
    }

    /// Starts the driver after the start of the process. `start` is the height above the chain's head, `records` the
    /// contents of the consensus log, in order. Records of other heights and epochs serve only to find votes for
    /// others' amnesia checks.
    pub fn replay(&mut self, now: Now, start: HeightStart, records: Vec<LogRecord>) -> Vec<Effect> {
        self.now = now;
        let result = self.first_height(now, start, records);
        self.attendance.note_own(now, self.last_vote.as_ref());
        self.finish(result)
    }

    /// Processes one input. After [`Effect::Fatal`] there must be no further input.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Effect> {
        if self.dead {
            return Vec::new();
        }
        self.now = now;
        let result = match input {
            Input::Begin(start) => self.begin(now, start),
            Input::Message(message) => self.receive(now, message),
            Input::Timer(id) => self.elapsed(now, id),
            Input::Built {
                height,
                round,
                block,
                bytes,
                transactions,
                gas,
            } => self.built((height, round), block, bytes, (transactions, gas)),
            Input::Checked {
                height,
                round,
                block,
                verdict,
            } if self.height() == Some(height) => self.checked(round, block, &verdict),
            Input::Checked { .. } => Ok(()),
            Input::Work(work) => {
                self.work = work;
                let waits = self
                    .timers
                    .contains(&self.timer_id(TimerKind::NextBlock, Round(0)));
                if work && (!waits || self.may_skip_pause()) {
                    self.start_if_idle()
                } else {
                    Ok(())
                }
            }
            Input::OnlyHeavy(only_heavy) => {
                self.note_only_heavy(only_heavy);
                Ok(())
            }
            Input::HeavyBlock { height, builder } => self.start_heavy_round(height, builder),
            Input::Backlog(transactions) => {
                self.backlog = transactions;
                Ok(())
            }
            Input::Quiet(quiet) => {
                self.quiet = quiet;
                Ok(())
            }
            Input::Leave => self.leave(),
            Input::HighestVoteSeen(testimony) => self.highest_vote_seen(now, &testimony),
            Input::OwnVoteSeen(vote) => {
                self.own_vote_seen(vote);
                self.release(now)
            }
            Input::Certified(certificate) => self.certified(&certificate),
            Input::EpochEnded(frontier) => {
                self.raise_frontier(frontier);
                Ok(())
            }
            Input::Hold(is_held) => {
                self.is_old_copy = is_held && !mutant!(HoldIgnored);
                self.release(now)
            }
            Input::SealSeen(note) => self.seal_seen(now, &note),
            Input::RoundTrips(found) => {
                if let Some(current) = &self.current {
                    let validators = &current.start.validators;
                    self.latencies.note_round_trips(&found, validators);
                }
                Ok(())
            }
            Input::Disconnected(peer) => {
                self.suspect(peer);
                Ok(())
            }
            Input::Agent(_) => Ok(()),
        };
        self.review_heavy_round();
        let result = result.and_then(|()| self.propose_built());
        self.review_checks();
        self.attendance.note_own(now, self.last_vote.as_ref());
        self.finish(result)
    }

    /// Returns the height being decided.
    pub fn height(&self) -> Option<Height> {
        self.current.as_ref().map(|current| current.start.height)
    }

    /// Returns the epoch that governs the height being decided.
    pub fn epoch(&self) -> Option<Epoch> {
        self.current.as_ref().map(|c| c.committee.epoch())
    }

    /// Returns the current round, if there is one.
    pub fn round(&self) -> Option<Round> {
        self.current
            .as_ref()
            .and_then(|current| current.core.round())
    }

    /// Returns how long slow executions may make a step of this height; zero when there was none.
    pub fn stretch(&self) -> Duration {
        match &self.current {
            Some(current) if self.heavy.includes(current.start.height) => {
                current.stretch.max(HEAVY_TIMEOUT)
            }
            Some(current) => current.stretch,
            None => Duration::ZERO,
        }
    }

    /// Returns whether the current round waits for a heavy block.
    pub fn is_heavy_round(&self) -> bool {
        self.heavy.is_running()
    }

    /// Returns the proposer of the present round.
    pub fn proposer(&self) -> Option<PublicKey> {
        self.proposer_of(self.round().unwrap_or_default())
    }

    /// Returns the proposer of a round of the height being decided.
    pub fn proposer_of(&self, round: Round) -> Option<PublicKey> {
        let current = self.current.as_ref()?;
        Some(*current.committee.proposer(round))
    }

    /// Returns whether this node is a validator of the height being decided.
    pub fn is_validator(&self) -> bool {
        let me = self.signer.me();
        self.current
            .as_ref()
            .is_some_and(|current| current.committee.contains(&me))
    }

    /// Returns whether this node signs at the height being decided: a validator with the volume that the epoch's
    /// record names, whose amnesia check is through. A validator that only lags counts too.
    pub fn votes(&self) -> bool {
        self.current.as_ref().is_some_and(|current| {
            current.votes || (current.outrun.is_some() && self.gap() == Gap::Blocks)
        })
    }

    /// Returns where the head stands against the frontier.
    fn gap(&self) -> Gap {
        let head = self
            .epoch()
            .zip(self.height())
            .map(|(epoch, next)| Frontier::new(epoch, Height(next.0 - 1)));
        self.frontier
            .zip(head)
            .map_or(Gap::None, |(frontier, head)| frontier.compare(&head))
    }

    /// Returns whether the registry holds this validator as an old copy.
    pub(crate) fn is_old_copy(&self) -> bool {
        self.is_old_copy && self.is_validator()
    }

    /// Returns the volume that the record of the epoch names for this node, when it is another than this one: nothing
    /// is signed in that epoch.
    pub fn other_volume(&self) -> Option<VolumeId> {
        let current = self.current.as_ref()?;
        let member = current.start.validators.member(&self.signer.me())?;
        let named = Some(member.volume_id).filter(|named| *named != self.config.volume);
        named.filter(|_| !mutant!(VolumeIgnored))
    }

    /// Returns whether the amnesia check found that the log lacks something that this node signed: a vote, or a seal
    /// of the epoch that governs the present height.
    pub fn is_unfit(&self) -> bool {
        self.amnesia.lost().is_some() || self.lost_this_seal()
    }

    /// Returns whether this node waits for answers to [`Effect::AskHighestVotes`].
    pub fn awaits_answers(&self) -> bool {
        self.current
            .as_ref()
            .is_some_and(|current| matches!(current.phase, Phase::Held(_)))
    }

    /// Returns the lock, if this node precommitted to a block at the height being decided.
    pub fn lock(&self) -> Option<Lock> {
        let current = self.current.as_ref()?;
        match &current.phase {
            Phase::Sealed(lock) => return lock.as_deref().cloned(),
            // The core has no state yet; the log has.
            Phase::Held(records) => return sealing::lock_in(records, &self.signer.me(), current),
            _ => {}
        }
        let mut lock = current.core.lock()?;
        if let Some(proof) = &mut lock.proof {
            // As it is read from the log.
            proof.signatures.sort_unstable_by_key(|(key, _)| *key);
        }
        Some(Lock {
            epoch: current.committee.epoch(),
            height: current.start.height,
            round: lock.round,
            block: lock.block,
            proof: lock.proof,
            bytes: current.bodies.get(&lock.block).map(|b| b.bytes.clone()),
        })
    }

    /// Returns the highest vote of a validator that this node has received: the answer to that validator's amnesia
    /// check. Available at any time, also before this node's own check has passed.
    pub fn highest_vote_of(&self, key: &PublicKey) -> Option<&SignedVote> {
        self.highest.of(key)
    }

    /// Returns the received votes of each validator of the epoch in force, including this node.
    pub fn last_votes(&self) -> impl Iterator<Item = &LastVote> {
        self.attendance.last_votes()
    }

    /// Returns the last vote that this node signed, as far back as its log goes.
    pub fn last_signed(&self) -> Option<LastSigned> {
        self.attendance.last_signed()
    }

    /// Returns the configuration, with the limits of the height being decided.
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the volume of this node.
    pub(crate) fn volume(&self) -> VolumeId {
        self.config.volume
    }

    /// Returns the validators of the height being decided.
    pub(crate) fn validators(&self) -> Option<&ValidatorSet> {
        let current = self.current.as_ref()?;
        Some(&current.start.validators)
    }

    /// Returns when this node entered the height being decided.
    pub(crate) fn entered(&self) -> Option<Now> {
        self.current.as_ref().map(|current| current.entered)
    }

    /// Returns whether the height waits for nothing but its empty block.
    pub(crate) fn is_resting(&self) -> bool {
        let timer = self.timer_id(TimerKind::EmptyBlock, Round(0));
        !self.dead && self.timers.contains(&timer)
    }

    /// Starts a resting height before its empty block is due.
    pub(crate) fn stop_resting(&mut self, now: Now) -> Vec<Effect> {
        let timer = self.timer_id(TimerKind::EmptyBlock, Round(0));
        self.out.push(Effect::CancelTimer(timer));
        self.step(now, Input::Timer(timer))
    }

    /// Records which peers are connected now.
    pub(crate) fn note_connected(&mut self, peers: impl Iterator<Item = PublicKey>) {
        self.attendance.note_connected(peers);
    }

    /// Returns whether another node may have the seat of this validator, as far as this node sees.
    pub(crate) fn is_silent(&self, now: Now, validator: &PublicKey) -> bool {
        self.attendance.is_silent(now, validator)
    }

    /// See [`Attendance::is_voting`].
    pub(crate) fn is_voting(&self, now: Now, validator: &PublicKey) -> bool {
        self.attendance.is_voting(now, validator)
    }

    fn finish(&mut self, result: Result<(), FatalError>) -> Vec<Effect> {
        self.logged = None;
        if self.amnesia() != self.remembered {
            self.remembered = self.amnesia();
            self.out.push(Effect::Remember(self.remembered));
        }
        let effects = std::mem::take(&mut self.out);
        for effect in &effects {
            if let Effect::Misbehaviour(evidence) = effect {
                self.attendance.note_contradiction(*evidence.validator());
            }
        }
        match result {
            Ok(()) => in_one_turn(effects),
            Err(error) => {
                self.dead = true;
                vec![Effect::Fatal(error)]
            }
        }
    }

    /// Feeds the core and turns its events into effects.
    fn feed(&mut self, input: CoreInput) -> Result<(), FatalError> {
        // The only way into the core: no input passes once the epoch is sealed.
        if self.is_sealed() {
            return Ok(());
        }
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let events = current.core.apply(input, &mut self.signer)?;
        for event in events {
            self.event(event);
        }
        Ok(())
    }

    fn event(&mut self, event: CoreEvent) {
        match event {
            CoreEvent::Append(entry) => self.append(entry),
            CoreEvent::PublishVote(vote) => {
                self.latencies.note_vote(self.now, &vote.vote);
                self.broadcast(Payload::Vote(vote));
            }
            CoreEvent::PublishProposal(proposal) => self.publish_proposal(proposal),
            CoreEvent::PublishPolka(certificate) => self.broadcast(Payload::Polka(certificate)),
            CoreEvent::PublishRound(certificate) => self.broadcast(Payload::Round(certificate)),
            CoreEvent::SetTimer(kind, round) => {
                let after = self.step_timeout(kind, round);
                self.set_timer(kind, round, after);
                if kind == TimerKind::Propose {
                    self.start_grace_period();
                }
            }
            CoreEvent::CancelTimer(kind, round) => self.cancel_timer(kind, round),
            CoreEvent::CancelTimers => self.cancel_step_timers(),
            CoreEvent::BuildBlock(round) => self.build(round),
            CoreEvent::Decided(certificate) => self.decided(certificate),
            CoreEvent::Misbehaviour(evidence) => self.out.push(Effect::Misbehaviour(evidence)),
        }
    }

    fn append(&mut self, entry: LogEntry) {
        if self.current.is_none() {
            return;
        }
        if let LogEntry::Vote(vote) = &entry {
            // A round certificate can bring back a lost vote, without the lock that went with it.
            if self.amnesia.lost().is_some() {
                self.own_vote_seen(*vote);
            }
            self.highest.note(vote);
            self.note_own(vote);
        }
        let Some(current) = &self.current else {
            return;
        };
        let record = LogRecord {
            epoch: current.committee.epoch(),
            height: current.start.height,
            entry,
        };
        let known = |logged: &BTreeSet<Vec<u8>>| logged.contains(&record.encode());
        if !self.logged.as_ref().is_some_and(known) {
            self.out.push(Effect::Append(record));
        }
    }

    fn broadcast(&mut self, payload: Payload) {
        // Copies differ within one start by the counter, and between starts by the incarnation.
        self.copies = self.copies.wrapping_add(1);
        let copy = (self.config.incarnation << 32) | u64::from(self.copies);
        self.out.push(Effect::Broadcast(Message { copy, payload }));
    }

    fn publish_proposal(&mut self, proposal: SignedProposal) {
        let place = (proposal.proposal.height, proposal.proposal.round);
        self.latencies
            .note_proposal(self.now, place, proposal.proposal.proposer);
        let block = proposal.proposal.block;
        let bytes = self
            .current
            .as_ref()
            .and_then(|current| current.bodies.get(&block))
            .map(|body| body.bytes.clone());
        match bytes {
            Some(block) => self.broadcast(Payload::Proposal { proposal, block }),
            None => {
                tracing::warn!(%block, "the proposal's data is no longer available; not sending it");
            }
        }
    }

    fn decided(&mut self, certificate: axolotl_common::CommitCertificate) {
        let Some(current) = &mut self.current else {
            return;
        };
        current.phase = Phase::Decided;
        current.building = None;
        // A decided block is stored at once: it waits for no build and no check.
        self.abandon();
        let Some(current) = &self.current else {
            return;
        };
        let body = current.bodies.get(&certificate.block);
        match body.filter(|body| body.state == BodyState::Valid) {
            Some(body) => {
                let bytes = body.bytes.clone();
                self.vote_late(&certificate);
                self.out.push(Effect::Commit { certificate, bytes });
            }
            // The block was dropped to make room: others have it.
            None => self.out.push(Effect::Behind {
                height_seen: certificate.height.next(),
            }),
        }
        self.cancel_step_timers();
    }

    fn timer_id(&self, kind: TimerKind, round: Round) -> TimerId {
        TimerId {
            height: self.height().unwrap_or_default(),
            round,
            kind,
        }
    }

    fn set_timer(&mut self, kind: TimerKind, round: Round, after: std::time::Duration) {
        let id = self.timer_id(kind, round);
        self.timers.insert(id);
        self.out.push(Effect::SetTimer { id, after });
    }

    fn cancel_timer(&mut self, kind: TimerKind, round: Round) {
        let id = self.timer_id(kind, round);
        if self.timers.remove(&id) {
            self.out.push(Effect::CancelTimer(id));
        }
    }

    /// Cancels the timers of the core.
    fn cancel_step_timers(&mut self) {
        self.cancel_timers(|kind| {
            !matches!(
                kind,
                TimerKind::Behind
                    | TimerKind::Amnesia
                    | TimerKind::NextBlock
                    | TimerKind::EmptyBlock
                    | TimerKind::Gather
            )
        });
    }

    fn cancel_timers(&mut self, which: impl Fn(TimerKind) -> bool) {
        let gone: Vec<_> = self
            .timers
            .iter()
            .copied()
            .filter(|id| which(id.kind))
            .collect();
        for id in gone {
            self.timers.remove(&id);
            self.out.push(Effect::CancelTimer(id));
        }
    }

    fn act_ahead(&mut self, action: AheadAction) {
        match action {
            AheadAction::Wait => {}
            AheadAction::Grace(after) => self.set_timer(TimerKind::Behind, Round(0), after),
            AheadAction::Sync(height_seen, pause) => {
                self.out.push(Effect::Behind { height_seen });
                self.set_timer(TimerKind::Behind, Round(0), pause);
            }
        }
    }
}
