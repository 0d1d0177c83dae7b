//! Heartbeats between validators: signs of life while no block is decided. They travel on the path of votes.
//!
//! They serve three rules, none of which the safety of a recovery depends on (docs/decisions/0043-heartbeats-and-exits.md):
//!
//! 1. **Contact.** The seal veto also runs from the last heartbeats of a quorum that may vote, so an idle chain needs no blocks
//!    to keep it up.
//! 2. **Idle blocks.** Empty blocks are rare only while every validator's heartbeats arrive and none asks for blocks. Otherwise
//!    they come every [`WATCHFUL_INTERVAL`], the pace that all failure detection by votes assumes.
//! 3. **Exits.** The veto shrinks to `exitVetoMs` where `n - q + 1` connected validators, and at least two, have each seen the
//!    same `n - q + 1` others exit. Every quorum contains one of each group, so no quorum is connected. A directive has no say
//!    in this, since the authority's key may be stolen.
//!
//! A heartbeat counts only at the height that it names, and only once: a replay extends nothing.

mod message;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{ChainRef, KeyPair, PublicKey};

pub use self::message::{PeerHeartbeat, SignedHeartbeat};
use crate::{
    agent::Situation,
    driver::{Admission, Driver},
    input::{Config, Now},
    mutant,
};

/// Interval between heartbeats. None is sent before a height has lasted this long, so a busy chain has none.
const INTERVAL: Duration = Duration::from_secs(1);
/// A heartbeat is missed, and no longer counts as a witness's, after this long.
const MISSED_AFTER: Duration = Duration::from_secs(3);
const _: () = assert!(MISSED_AFTER.as_millis() <= axolotl_common::genesis::MIN_VETO_MS as u128);
/// Shortest time between two relays for one author.
const RELAY_INTERVAL: Duration = Duration::from_millis(250);
/// Longest interval between empty blocks while there is a reason for them.
const WATCHFUL_INTERVAL: Duration = Duration::from_secs(5);
/// A validator that begins to vote asks for blocks for this long: a rolling upgrade waits to see its votes.
const PROBATION: Duration = Duration::from_secs(15);
/// Messages of a validator may still be queued or relayed for this long after its connection has closed.
const IN_FLIGHT: Duration = Duration::from_secs(1);
/// One node alone cannot tell the exit of others from a reset of its own connections.
const MIN_WITNESSES: usize = 2;

/// The newest heartbeat of a validator.
#[derive(Debug)]
struct Heard {
    heartbeat: PeerHeartbeat,
    at: Now,
    /// When a heartbeat of this validator was last relayed.
    relayed: Now,
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Heartbeats {
    chain: ChainRef,
    key: KeyPair,
    exit_veto: Option<Duration>,
    /// Interval between empty blocks while there is a reason for them; `None` where they come that often anyway.
    watchful_interval: Option<Duration>,
    sequence: u64,
    sends_at: Now,
    voting_since: Option<Now>,
    wants_blocks: bool,
    /// At most one entry for each validator.
    heard: BTreeMap<PublicKey, Heard>,
    /// Time up to which a quorum that may vote is known to have been alive.
    contact: Option<Now>,
}

impl Heartbeats {
    /// Returns the heartbeats of a node; `None` on a chain without any.
    pub(crate) fn new(config: &Config) -> Option<Self> {
        let timing = &config.timing;
        let watchful = WATCHFUL_INTERVAL.min(Duration::from_millis(timing.seal_veto_ms / 3));
        let idle = Duration::from_millis(timing.empty_block_interval_ms);
        timing.has_heartbeats().then(|| Self {
            chain: config.chain,
            key: config.key.clone(),
            exit_veto: timing.exit_veto_ms.map(Duration::from_millis),
            watchful_interval: (watchful < idle).then_some(watchful),
            sequence: config.incarnation << 32,
            sends_at: Now::ZERO,
            voting_since: None,
            wants_blocks: false,
            heard: BTreeMap::new(),
            contact: None,
        })
    }

    /// Returns when the next heartbeat or empty block is due.
    pub(crate) fn wakes_at(&self, driver: &Driver) -> Now {
        let block = self.block_due(driver);
        block.map_or(self.sends_at, |due| due.min(self.sends_at))
    }

    /// Returns this node's heartbeat, if one is due. `has_record`: a planned record waits for a block.
    pub(crate) fn send(
        &mut self,
        now: Now,
        driver: &Driver,
        situation: &Situation,
        has_record: bool,
    ) -> Option<SignedHeartbeat> {
        if now < self.sends_at {
            return None;
        }
        // An exit is reported as soon as it counts: the recovery waits for that.
        let exits = self.exits(now, driver, situation).map(|(_, counts)| counts);
        let next_exit = exits.filter(|counts| *counts > now);
        self.sends_at = next_exit.fold(now + INTERVAL, Now::min);

        let (set, me) = (driver.validators()?, self.key.public());
        self.heard.retain(|key, _| set.contains(key));
        let votes = may_vote(driver);
        self.voting_since = votes.then(|| self.voting_since.unwrap_or(now));
        self.wants_blocks = self.has_reason_for_blocks(now, driver, situation, has_record);

        let is_member = set.contains(&me) && driver.other_volume().is_none() && !driver.is_unfit();
        if !is_member || now < driver.entered()? + INTERVAL {
            return None;
        }
        self.sequence += 1;
        let heartbeat = PeerHeartbeat {
            epoch: set.epoch(),
            height: driver.height()?,
            validator: me,
            sequence: self.sequence,
            votes,
            wants_blocks: self.wants_blocks,
            exited: self.exited(now, driver, situation),
        };
        Some(heartbeat.sign(&self.chain, &self.key))
    }

    /// Records a heartbeat that arrived, and returns whether it is to be relayed.
    pub(crate) fn receive(
        &mut self,
        now: Now,
        driver: &Driver,
        signed: SignedHeartbeat,
    ) -> Admission {
        let (heartbeat, author) = (&signed.heartbeat, signed.heartbeat.validator);
        let Some(set) = driver
            .validators()
            .filter(|_| is_current(heartbeat, driver))
        else {
            return Admission::Ignore("of another height");
        };
        if !set.contains(&author) {
            return Admission::Reject("author is not a validator of the epoch");
        }
        let is_old = self
            .current(driver, &author)
            .is_some_and(|known| known.heartbeat.sequence >= heartbeat.sequence);
        if author == self.key.public() || (is_old && !mutant!(HeartbeatReplayed)) {
            return Admission::Ignore("not new");
        }
        if !signed.verify(&self.chain) {
            return Admission::Reject("signature does not hold");
        }
        let relayed = self.heard.get(&author).map(|known| known.relayed);
        let recently = relayed.filter(|at| now < *at + RELAY_INTERVAL);
        let heard = Heard {
            heartbeat: signed.heartbeat,
            at: now,
            relayed: recently.unwrap_or(now),
        };
        self.heard.insert(author, heard);
        self.contact = self.contact.max(self.quorum_heard(now, driver));
        match recently {
            Some(_) => Admission::Ignore("its author sends too often"),
            None => Admission::Accept,
        }
    }

    /// Returns the time since the last heartbeats of a quorum that may vote.
    pub(crate) fn contact(&self, now: Now) -> Option<Duration> {
        let contact = self.contact.filter(|_| !mutant!(ContactIgnored));
        contact.map(|at| now.saturating_sub(at))
    }

    /// Returns when an idle height is to start before its empty block is due, unless further heartbeats arrive.
    pub(crate) fn block_due(&self, driver: &Driver) -> Option<Now> {
        let interval = self.watchful_interval?;
        let entered = driver.entered()?;
        if !driver.is_resting() || !may_vote(driver) {
            return None;
        }
        let reason_from = |key: &PublicKey| match self.current(driver, key) {
            _ if *key == self.key.public() => self.wants_blocks.then_some(entered),
            Some(heard) if heard.heartbeat.wants_blocks || !heard.heartbeat.votes => Some(entered),
            _ if mutant!(MissedHeartbeatStaysIdle) => None,
            heard => Some(heard.map_or(entered, |heard| heard.at) + MISSED_AFTER),
        };
        let members = driver.validators()?.members().iter();
        let reasons = members.filter_map(|member| reason_from(&member.public_key));
        Some(reasons.min()?.max(entered + interval))
    }

    /// Returns the shorter veto, if enough validators have seen enough others exit.
    pub(crate) fn exit_veto(
        &self,
        now: Now,
        driver: &Driver,
        situation: &Situation,
    ) -> Option<Duration> {
        let (veto, set) = (self.exit_veto?, driver.validators()?);
        let blocking = set.blocking();
        let exits_needed = if mutant!(OneExitSuffices) {
            1
        } else {
            blocking
        };
        let exited = self.exited(now, driver, situation);
        let is_witness = |(key, heard): &(&PublicKey, &Heard)| {
            let is_connected = situation.peers.iter().any(|peer| peer.key == **key);
            let is_fresh = is_current(&heard.heartbeat, driver) && now < heard.at + MISSED_AFTER;
            let theirs = &heard.heartbeat.exited;
            let shared = exited.iter().filter(|key| theirs.contains(key)).count();
            ((is_connected && is_fresh) || mutant!(StaleWitness)) && shared >= exits_needed
        };
        let own = usize::from(driver.is_validator() && exited.len() >= exits_needed);
        let witnesses = own + self.heard.iter().filter(is_witness).count();
        let needed = match mutant!(LoneWitness) {
            true => 1,
            false => blocking.max(MIN_WITNESSES),
        };
        (witnesses >= needed || mutant!(ExitsAssumed)).then_some(veto)
    }

    /// Returns whether something waits for votes or heights, as far as this node knows.
    fn has_reason_for_blocks(
        &self,
        now: Now,
        driver: &Driver,
        situation: &Situation,
        has_record: bool,
    ) -> bool {
        let is_on_probation = self.voting_since.is_some_and(|at| now < at + PROBATION);
        let misses_votes = driver.last_votes().any(|last| last.missing_since.is_some());
        let (forks, height) = (situation.forks, situation.head.height.next());
        let has_change = has_record
            || forks.newest() > forks.at(height)
            || situation.params.seen_from(height).next.is_some();
        let reasons = [
            is_on_probation && !mutant!(RestartStaysIdle),
            misses_votes && !mutant!(MissingVotesStayIdle),
            has_change && !mutant!(PendingChangeStaysIdle),
        ];
        reasons.contains(&true)
    }

    /// Returns the newest heartbeat of a validator, if it is of the present height.
    fn current(&self, driver: &Driver, validator: &PublicKey) -> Option<&Heard> {
        let heard = self.heard.get(validator);
        heard.filter(|heard| is_current(&heard.heartbeat, driver))
    }

    /// Returns the latest time by which a quorum that may vote was heard at the present height, this node included.
    fn quorum_heard(&self, now: Now, driver: &Driver) -> Option<Now> {
        let voters = self.heard.values().filter(|heard| {
            let votes = heard.heartbeat.votes || mutant!(SealedKeepsContact);
            votes && is_current(&heard.heartbeat, driver)
        });
        let mut times: Vec<Now> = voters.map(|heard| heard.at).collect();
        times.extend(may_vote(driver).then_some(now));
        times.sort_unstable();
        let quorum = driver.validators()?.quorum();
        times.into_iter().rev().nth(quorum - 1)
    }

    /// Returns the validators that closed their connection and were not heard since, each with the time from which that counts as
    /// an exit. One that is still heard through others is alive, whatever became of its connection.
    fn exits(
        &self,
        now: Now,
        driver: &Driver,
        situation: &Situation,
    ) -> impl Iterator<Item = (PublicKey, Now)> {
        situation.closed.iter().filter_map(move |(key, age)| {
            let wait = match mutant!(ExitsAtOnce) {
                true => Duration::ZERO,
                false => self.exit_veto?,
            };
            let voted = driver.last_votes().find(|last| last.validator == *key)?.at;
            let heard = self.heard.get(key).map_or(voted, |h| h.at.max(voted));
            let closed = now.saturating_sub(*age);
            let is_gone = heard <= closed + IN_FLIGHT || mutant!(RelayedCountsAsExited);
            is_gone.then_some((*key, closed + wait))
        })
    }

    /// Returns the validators that this node has seen exit.
    fn exited(&self, now: Now, driver: &Driver, situation: &Situation) -> Vec<PublicKey> {
        let exits = self.exits(now, driver, situation);
        let counted = exits.filter(|(_, counts)| *counts <= now);
        counted.map(|(key, _)| key).collect()
    }
}

fn may_vote(driver: &Driver) -> bool {
    driver.votes() && !driver.is_unfit()
}

fn is_current(heartbeat: &PeerHeartbeat, driver: &Driver) -> bool {
    (driver.epoch(), driver.height()) == (Some(heartbeat.epoch), Some(heartbeat.height))
}
