//! A validator: the driver that decides blocks, the agent that follows the registry, the planned records that
//! wait for a block, and the heartbeats between blocks. Pure: inputs come in, effects come out in order.

use std::{sync::Arc, time::Duration};

use axolotl_common::{Epoch, Hash, Height, Round, SignedRecord};
use bytes::Bytes;

use crate::{
    agent::{self, Agent, AgentConfig, AgentInput, Notice, SealVeto, Situation, Unfitness},
    amnesia::Amnesia,
    driver::{Admission, Driver},
    effect::Effect,
    heartbeats::{Heartbeats, SignedHeartbeat},
    input::{Config, HeightStart, Input, Now, Verdict},
    log_record::LogRecord,
    message::Message,
    mutant,
    pending::{PendingRecords, Waiting},
    seats::{Outlook, SeatFault, SeatView},
};

/// A record is offered again after at most this many heights, as a power of two.
const MAX_REST: u32 = 10;

/// See the [module](self).
pub struct Validator {
    driver: Driver,
    agent: Agent,
    pending: PendingRecords,
    outlook: Outlook,
    offers: Offers,
    heartbeats: Option<Heartbeats>,
    /// Length of the veto unless exits are proven.
    full_veto: Duration,
}

/// Records that this node put into its own blocks.
#[derive(Debug, Default)]
struct Offers {
    /// Height and epoch of the last one.
    last: Option<(Height, Epoch)>,
    /// How many in a row were not decided.
    failures: u32,
    /// Nothing is offered below this height.
    rest_until: Height,
}

impl Validator {
    /// Creates a validator that waits for its first height; see [`Self::replay`].
    pub fn new(config: Config, agent: AgentConfig) -> Self {
        Self {
            agent: Agent::new(agent, config.chain),
            heartbeats: Heartbeats::new(&config),
            full_veto: Duration::from_millis(config.timing.seal_veto_ms),
            driver: Driver::new(config),
            pending: PendingRecords::default(),
            outlook: Outlook::default(),
            offers: Offers::default(),
        }
    }

    /// Returns the configuration of the agent.
    pub fn agent_config(&self) -> &AgentConfig {
        self.agent.config()
    }

    /// See [`Driver::recall`].
    pub fn recall(&mut self, amnesia: Amnesia) {
        self.driver.recall(amnesia);
    }

    /// See [`Driver::replay`].
    pub fn replay(&mut self, now: Now, start: HeightStart, records: Vec<LogRecord>) -> Vec<Effect> {
        let effects = self.entering(|driver| driver.replay(now, start, records));
        self.with_records(now, effects)
    }

    /// Lets the driver enter a height. Heartbeats start again if its empty blocks have another interval.
    fn entering(&mut self, enter: impl FnOnce(&mut Driver) -> Vec<Effect>) -> Vec<Effect> {
        let interval = |driver: &Driver| driver.config().timing.empty_block_interval_ms;
        let before = interval(&self.driver);
        let effects = enter(&mut self.driver);
        if interval(&self.driver) != before {
            self.heartbeats = Heartbeats::new(self.driver.config());
        }
        effects
    }

    /// Processes one input. After [`Effect::Fatal`] there must be no further input.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Effect> {
        let effects = match input {
            Input::Agent(input) => self.notice(now, *input),
            Input::Checked {
                height,
                round,
                block,
                verdict: Verdict::Valid,
            } if let Some(why) = self.objection(now, &block)
                && !mutant!(ObjectionIgnored) =>
            {
                tracing::warn!(%height, %round, code = why.code(), "not voting for a validator set change: {why}");
                let verdict = Verdict::NotYet;
                let checked = Input::Checked {
                    height,
                    round,
                    block,
                    verdict,
                };
                self.driver.step(now, checked)
            }
            Input::Begin(start) => {
                self.offers.begin(start.height, &self.pending);
                self.entering(|driver| driver.step(now, Input::Begin(start)))
            }
            input => self.driver.step(now, input),
        };
        self.with_records(now, effects)
    }

    /// Processes a heartbeat of another validator, and returns whether it is to be relayed. It may bring [`Self::wakes_at`]
    /// forward.
    pub fn receive_heartbeat(&mut self, now: Now, signed: SignedHeartbeat) -> Admission {
        match &mut self.heartbeats {
            Some(heartbeats) => heartbeats.receive(now, &self.driver, signed),
            None => Admission::Ignore("this chain has no heartbeats"),
        }
    }

    fn notice(&mut self, now: Now, input: AgentInput) -> Vec<Effect> {
        let situation = &input.situation;
        self.outlook = situation.into();
        let connected = situation.peers.iter().map(|peer| peer.key);
        self.driver.note_connected(connected);
        let mut effects = match input.notice {
            Notice::Wake => self.wake_heartbeats(now, situation),
            _ => Vec::new(),
        };
        let veto = self.seal_veto(now, situation);
        let (driver, pending) = (&mut self.driver, &mut self.pending);
        effects.extend(self.agent.step(driver, pending, now, input, veto));
        effects
    }

    /// Sends the heartbeat and starts the empty block that are due.
    fn wake_heartbeats(&mut self, now: Now, situation: &Situation) -> Vec<Effect> {
        let Some(heartbeats) = &mut self.heartbeats else {
            return Vec::new();
        };
        let has_record = self.pending.newest().is_some();
        let sent = heartbeats.send(now, &self.driver, situation, has_record);
        let mut effects = Vec::from_iter(sent.map(|signed| Effect::Heartbeat(Box::new(signed))));
        if heartbeats
            .block_due(&self.driver)
            .is_some_and(|due| due <= now)
        {
            effects.extend(self.driver.stop_resting(now));
        }
        effects
    }

    fn seal_veto(&self, now: Now, situation: &Situation) -> SealVeto {
        let heartbeats = self.heartbeats.as_ref();
        let shorter = heartbeats.and_then(|own| own.exit_veto(now, &self.driver, situation));
        SealVeto {
            limit: shorter.map_or(self.full_veto, |veto| veto.min(self.full_veto)),
            contact: heartbeats.and_then(|own| own.contact(now)),
        }
    }

    /// Returns why this node does not vote for a valid block, if the block changes the validators.
    fn objection(&self, now: Now, block: &Hash) -> Option<SeatFault> {
        let bytes = self.driver.first_hand(block)?;
        let signed = (self.agent.config().carries)(bytes)?;
        let since = self.pending.known_since(&signed).unwrap_or(now);
        self.judge_change(now, &signed, since).err()
    }

    /// Judges a change of the validators that has been known here since `since`.
    fn judge_change(&self, now: Now, signed: &SignedRecord, since: Now) -> Result<(), SeatFault> {
        let Some(validators) = self.driver.validators() else {
            return Ok(());
        };
        if self.pending.supersedes(validators, signed) {
            return Err(SeatFault::Withdrawn);
        }
        let view = SeatView {
            chain: self.agent.chain(),
            rules: &self.agent.config().seats,
            generation: self.outlook.generation,
            validators,
            is_silent: &|key| self.driver.is_silent(now, key),
            is_live: &|key| self.outlook.is_live(&self.driver, now, validators, key),
            fixed_administrators: self.outlook.fixed_administrators,
            short_signatures: self.outlook.short_signatures,
        };
        view.judge(signed, now.saturating_sub(since))
    }

    /// Adds the record to offer to each order for a block. Only the first round has one: if the others do not agree,
    /// the next round decides a block without it.
    pub(crate) fn with_records(&mut self, now: Now, mut effects: Vec<Effect>) -> Vec<Effect> {
        for effect in &mut effects {
            if let Effect::BuildBlock {
                height,
                round,
                record,
                ..
            } = effect
                && (*round == Round(0) || mutant!(OfferedInEveryRound))
            {
                *record = self.offered(now).cloned();
                self.offers.last = record
                    .as_ref()
                    .map(|signed| (*height, signed.record.number));
            }
        }
        effects
    }

    /// Returns the planned record that this node would put into a block now: the newest for which it would vote.
    pub fn offered(&self, now: Now) -> Option<&Arc<SignedRecord>> {
        let rests = self.driver.height() < Some(self.offers.rest_until);
        if self.pending.all().is_empty() || (rests && !mutant!(OfferedWithoutRest)) {
            return None;
        }
        let agrees = |waiting: &&Waiting| {
            let judged = self.judge_change(now, &waiting.signed, waiting.since);
            judged.is_ok() || mutant!(OfferedUnjudged)
        };
        let found = self.pending.all().iter().rev().find(agrees);
        found.map(|waiting| &waiting.signed)
    }

    /// See [`Driver::judge`].
    pub fn judge(&mut self, message: &Message) -> Admission {
        self.driver.judge(message)
    }

    /// Returns the driver.
    pub fn driver(&self) -> &Driver {
        &self.driver
    }

    /// Returns the newest planned record that waits for a block.
    pub fn pending(&self) -> Option<&SignedRecord> {
        self.pending.newest()
    }

    /// Returns the planned records that wait for a block, each with the reason for which this node would not vote for
    /// it now.
    pub fn changes(&self, now: Now) -> Vec<(Arc<SignedRecord>, Option<SeatFault>)> {
        let shown = |waiting: &Waiting| {
            let fault = self.judge_change(now, &waiting.signed, waiting.since).err();
            (Arc::clone(&waiting.signed), fault)
        };
        self.pending.all().iter().map(shown).collect()
    }

    /// Returns the time at which [`Notice::Wake`] is due.
    pub fn wakes_at(&self) -> Now {
        let agent = self.agent.wakes_at(&self.pending);
        let heartbeats = self.heartbeats.as_ref();
        heartbeats.map_or(agent, |own| agent.min(own.wakes_at(&self.driver)))
    }

    /// Returns the block of this hash that is in no chain yet: this node is locked on it, or has staged it. A peer
    /// may need the block to adopt it.
    pub fn block_at_hand(&self, situation: &Situation, hash: Hash) -> Option<Bytes> {
        agent::block_at_hand(&self.driver, situation, hash)
    }

    /// Returns why the log of this node, or its volume, keeps it from voting.
    pub fn unfitness(&self) -> Option<Unfitness> {
        agent::unfitness(&self.driver)
    }
}

impl Offers {
    /// A height begins. If the last record that was offered still waits, a quorum did not agree to it: it rests for
    /// twice as many heights as the last time.
    fn begin(&mut self, height: Height, pending: &PendingRecords) {
        let Some((_, epoch)) = self.last.take_if(|(offered, _)| *offered < height) else {
            return;
        };
        let mut waiting = pending.all().iter();
        if waiting.any(|waiting| waiting.signed.record.number == epoch) {
            self.failures = (self.failures + 1).min(MAX_REST);
            self.rest_until = Height(height.0.saturating_add(1 << self.failures));
        } else {
            self.failures = 0;
        }
    }
}
