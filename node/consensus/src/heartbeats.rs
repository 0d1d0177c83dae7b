//! Heartbeats between validators, which show that they are alive while no block is decided.
//!
//! Heartbeats travel by the same path as votes. One counts only at the height that it names, and
//! only once, so replaying it has no effect.
//!
//! The *seal veto* is the time after the chain's last sign of life in which a validator refuses to
//! seal its epoch for a recovery. Heartbeats serve three rules, and the safety of a recovery
//! depends on none of them (docs/decisions/0043-heartbeats-and-exits.md):
//!
//! 1. **Contact.** Heartbeats from a quorum that may vote are a sign of life, just as a block is.
//!    So an idle chain needs no blocks to keep its veto in force.
//! 2. **Idle blocks.** Empty blocks are rare only while every validator's heartbeats arrive and
//!    none asks for blocks. Otherwise they come every [`FREQUENT_BLOCK_INTERVAL`], the rate that
//!    all failure detection by votes assumes.
//! 3. **Exits.** A validator has *exited* if it closed its connection and has sent nothing since.
//!    With `n` validators and a quorum of `q`, the veto shrinks to `exitVetoMs` once `n - q + 1`
//!    connected validators, and at least two, each report the exits of the same `n - q + 1` others.
//!    Every quorum then contains both a reporter and an exited validator, so no quorum is
//!    connected. No directive can shorten the veto, because the authority's key may be stolen.

mod message;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{ChainRef, KeyPair, PublicKey};

pub use self::message::{PeerHeartbeat, SignedHeartbeat};
use crate::{
    agent::LocalView,
    driver::{Driver, MessageAdmission},
    input::{ConsensusConfig, Now},
    mutant,
};

/// Interval between heartbeats. None is sent before a height has lasted this long, so a busy chain
/// has no heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a heartbeat after which a validator has missed one. The exits that it last reported
/// then no longer count.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
const _: () =
    assert!(HEARTBEAT_TIMEOUT.as_millis() <= axolotl_common::genesis::MIN_VETO_MS as u128);
/// Shortest time between two relays of one author's heartbeats.
const MIN_RELAY_INTERVAL: Duration = Duration::from_millis(250);
/// Longest interval between empty blocks while a validator asks for blocks or misses heartbeats.
const FREQUENT_BLOCK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a validator asks for blocks after it starts to vote. A rolling upgrade waits for the
/// votes of each restarted validator, and there are no votes without blocks.
const PROBATION_PERIOD: Duration = Duration::from_secs(15);
/// How long a validator's messages may still be queued or relayed after its connection has closed.
const MAX_IN_FLIGHT_TIME: Duration = Duration::from_secs(1);
/// Fewest validators that must report exits. One node alone cannot distinguish the exit of its
/// peers from a reset of its own connections.
const MIN_EXIT_REPORTERS: usize = 2;

/// The newest heartbeat that was received from a validator.
#[derive(Debug)]
struct ReceivedHeartbeat {
    heartbeat: PeerHeartbeat,
    received_at: Now,
    /// When this node last relayed any heartbeat of this validator.
    last_relayed_at: Now,
}

/// Sends this node's heartbeats, and applies the [three rules](self) to those that it receives.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    chain: ChainRef,
    key: KeyPair,
    /// Length of the veto once exits are confirmed; `None` if the chain does not use that rule.
    seal_veto_after_exits: Option<Duration>,
    /// Interval between empty blocks while they are needed; `None` if they always come that often.
    fast_empty_block_interval: Option<Duration>,
    /// Sequence number of this node's last heartbeat.
    last_own_sequence_number: u64,
    next_heartbeat_at: Now,
    /// Since when this node has been able to vote without interruption.
    able_to_vote_since: Option<Now>,
    /// Whether this node asks for frequent empty blocks.
    wants_fast_empty_blocks: bool,
    /// At most one entry for each validator.
    latest_received: BTreeMap<PublicKey, ReceivedHeartbeat>,
    /// The latest time at which a quorum that may vote is known to have been alive.
    last_quorum_contact_at: Option<Now>,
}

impl Heartbeats {
    /// Creates the initial state. Returns `None` if the chain does not use heartbeats.
    pub(crate) fn new(config: &ConsensusConfig) -> Option<Self> {
        let timing = &config.timing;
        if !timing.has_heartbeats() {
            return None;
        }

        // A validator refuses a recovery for `seal_veto_period_ms` after the last sign that the chain is
        // alive. If heartbeats are missing, blocks are the only such sign, so three must fit in
        // that time.
        let third_of_veto = Duration::from_millis(timing.seal_veto_period_ms / 3);
        let watchful_interval = FREQUENT_BLOCK_INTERVAL.min(third_of_veto);
        let idle_interval = Duration::from_millis(timing.empty_block_interval_ms);

        Some(Self {
            chain: config.chain,
            key: config.key.clone(),
            seal_veto_after_exits: timing.seal_veto_after_exits_ms.map(Duration::from_millis),
            fast_empty_block_interval: (watchful_interval < idle_interval)
                .then_some(watchful_interval),
            // The incarnation counts this node's starts. Putting it in the high bits keeps sequence
            // numbers rising across restarts.
            last_own_sequence_number: config.data_dir_start_count << 32,
            next_heartbeat_at: Now::ZERO,
            able_to_vote_since: None,
            wants_fast_empty_blocks: false,
            latest_received: BTreeMap::new(),
            last_quorum_contact_at: None,
        })
    }

    /// Returns when the next heartbeat or early empty block is due.
    pub(crate) fn wakes_at(&self, driver: &Driver) -> Now {
        match self.early_block_due_at(driver) {
            Some(block_due_at) => block_due_at.min(self.next_heartbeat_at),
            None => self.next_heartbeat_at,
        }
    }

    /// Returns this node's heartbeat, if one is due. `has_pending_record` says whether a planned
    /// epoch record waits for a block.
    pub(crate) fn sign_if_due(
        &mut self,
        now: Now,
        driver: &Driver,
        situation: &LocalView,
        has_pending_record: bool,
    ) -> Option<SignedHeartbeat> {
        if now < self.next_heartbeat_at {
            return None;
        }

        // A peer counts as exited some time after its connection closed. If that moment comes
        // before the next regular heartbeat, send the heartbeat then: a recovery waits for the
        // report.
        self.next_heartbeat_at = self
            .exits(now, driver, situation)
            .map(|(_, counts_from)| counts_from)
            .filter(|counts_from| *counts_from > now)
            .fold(now + HEARTBEAT_INTERVAL, Now::min);

        let validators = driver.validators()?;
        self.latest_received
            .retain(|key, _| validators.contains(key));

        let is_voting = may_vote(driver);
        self.able_to_vote_since = if is_voting {
            Some(self.able_to_vote_since.unwrap_or(now))
        } else {
            None
        };
        self.wants_fast_empty_blocks =
            self.needs_frequent_blocks(now, driver, situation, has_pending_record);

        // A validator that has stopped voting for a recovery still sends heartbeats, which say so.
        // A node that is unfit to vote, or runs on the wrong data volume, sends none.
        let own_key = self.key.public();
        let may_send = validators.contains(&own_key)
            && driver.mismatched_volume().is_none()
            && !driver.is_unfit();
        if !may_send {
            return None;
        }

        // Send nothing if the current height began less than one interval ago. While blocks follow
        // each other that quickly, votes already show that this node is alive.
        if now < driver.height_entered_at()? + HEARTBEAT_INTERVAL {
            return None;
        }

        self.last_own_sequence_number += 1;
        let heartbeat = PeerHeartbeat {
            epoch: validators.epoch(),
            height: driver.height()?,
            validator: own_key,
            sequence: self.last_own_sequence_number,
            is_able_to_vote: is_voting,
            wants_fast_empty_blocks: self.wants_fast_empty_blocks,
            validators_seen_exiting: self.exited_validators(now, driver, situation),
        };
        Some(heartbeat.sign(&self.chain, &self.key))
    }

    /// Records a received heartbeat, and returns whether it is to be relayed.
    pub(crate) fn receive(
        &mut self,
        now: Now,
        driver: &Driver,
        signed: SignedHeartbeat,
    ) -> MessageAdmission {
        let heartbeat = &signed.heartbeat;
        let author = heartbeat.validator;

        let validators = match driver.validators() {
            Some(validators) if is_of_current_height(heartbeat, driver) => validators,
            _ => return MessageAdmission::Ignore("of another height"),
        };
        if !validators.contains(&author) {
            return MessageAdmission::Reject("author is not a validator of the epoch");
        }

        // A replayed heartbeat must not count again, or it would make a dead validator look alive.
        let is_replay = self
            .current_heartbeat_of(driver, &author)
            .is_some_and(|previous| previous.heartbeat.sequence >= heartbeat.sequence);
        if author == self.key.public() || (is_replay && !mutant!(HeartbeatReplayed)) {
            return MessageAdmission::Ignore("not new");
        }

        if !signed.verify(&self.chain) {
            return MessageAdmission::Reject("signature does not hold");
        }

        // Every new heartbeat counts here, but relays are rate-limited, so that one validator
        // cannot flood the network.
        let recently_relayed_at = self
            .latest_received
            .get(&author)
            .map(|previous| previous.last_relayed_at)
            .filter(|relayed_at| now < *relayed_at + MIN_RELAY_INTERVAL);
        let received = ReceivedHeartbeat {
            heartbeat: signed.heartbeat,
            received_at: now,
            last_relayed_at: recently_relayed_at.unwrap_or(now),
        };
        self.latest_received.insert(author, received);
        self.last_quorum_contact_at = self
            .last_quorum_contact_at
            .max(self.quorum_last_seen(now, driver));

        if recently_relayed_at.is_some() {
            MessageAdmission::Ignore("its author sends too often")
        } else {
            MessageAdmission::Accept
        }
    }

    /// Returns the time since heartbeats last showed that a quorum that may vote was alive.
    pub(crate) fn time_since_quorum_contact(&self, now: Now) -> Option<Duration> {
        if mutant!(ContactIgnored) {
            return None;
        }
        self.last_quorum_contact_at
            .map(|alive_at| now.saturating_sub(alive_at))
    }

    /// Returns when an idle height must start early, ahead of the regular empty-block interval.
    /// Further heartbeats may postpone that time.
    pub(crate) fn early_block_due_at(&self, driver: &Driver) -> Option<Now> {
        let watchful_interval = self.fast_empty_block_interval?;
        let height_entered_at = driver.height_entered_at()?;
        if !driver.awaits_empty_block() || !may_vote(driver) {
            return None;
        }

        let members = driver.validators()?.members();
        let first_needed_at = members
            .iter()
            .filter_map(|member| {
                self.block_needed_at(driver, &member.public_key, height_entered_at)
            })
            .min()?;
        Some(first_needed_at.max(height_entered_at + watchful_interval))
    }

    /// Returns the time from which one validator is a reason for an early empty block: at once if
    /// it asks for blocks or may not vote, and otherwise when its next heartbeat is missed.
    fn block_needed_at(
        &self,
        driver: &Driver,
        validator: &PublicKey,
        height_entered_at: Now,
    ) -> Option<Now> {
        if *validator == self.key.public() {
            return self.wants_fast_empty_blocks.then_some(height_entered_at);
        }

        let latest = self.current_heartbeat_of(driver, validator);
        let needs_block_now = latest.is_some_and(|latest| {
            latest.heartbeat.wants_fast_empty_blocks || !latest.heartbeat.is_able_to_vote
        });
        if needs_block_now {
            return Some(height_entered_at);
        }

        if mutant!(MissedHeartbeatStaysIdle) {
            return None;
        }
        let last_seen_at = latest.map_or(height_entered_at, |latest| latest.received_at);
        Some(last_seen_at + HEARTBEAT_TIMEOUT)
    }

    /// Returns the shortened veto period, the time for which a node refuses a recovery after the
    /// chain's last sign of life. It applies only if enough validators report that so many others
    /// have exited that no quorum is left.
    pub(crate) fn exit_veto(
        &self,
        now: Now,
        driver: &Driver,
        situation: &LocalView,
    ) -> Option<Duration> {
        let shorter_veto = self.seal_veto_after_exits?;

        // Every quorum contains at least one member of any group of this size. So that many exits
        // leave no quorum, and that many reporters have a member in every quorum.
        let blocking_count = driver.validators()?.blocking_minority();
        let required_exits = if mutant!(OneExitSuffices) {
            1
        } else {
            blocking_count
        };
        let required_reporters = if mutant!(LoneWitness) {
            1
        } else {
            blocking_count.max(MIN_EXIT_REPORTERS)
        };

        let exited_here = self.exited_validators(now, driver, situation);
        let is_self_reporter = driver.is_validator() && exited_here.len() >= required_exits;
        let mut reporters = usize::from(is_self_reporter);

        // A peer's report counts only for exits that this node has seen too, and only while that
        // peer is connected and sends heartbeats. An older report may no longer be true.
        for (author, latest) in &self.latest_received {
            let is_connected = situation
                .connected_peers
                .iter()
                .any(|peer| peer.key == *author);
            let is_fresh = is_of_current_height(&latest.heartbeat, driver)
                && now < latest.received_at + HEARTBEAT_TIMEOUT;
            let is_report_usable = (is_connected && is_fresh) || mutant!(StaleWitness);

            let confirmed_exits = exited_here
                .iter()
                .filter(|key| latest.heartbeat.validators_seen_exiting.contains(key))
                .count();
            if is_report_usable && confirmed_exits >= required_exits {
                reporters += 1;
            }
        }

        let are_exits_confirmed = reporters >= required_reporters || mutant!(ExitsAssumed);
        are_exits_confirmed.then_some(shorter_veto)
    }

    /// Returns whether an idle chain should make blocks often, because this node knows of something
    /// that waits for votes or for further heights.
    fn needs_frequent_blocks(
        &self,
        now: Now,
        driver: &Driver,
        situation: &LocalView,
        has_pending_record: bool,
    ) -> bool {
        let is_on_probation = self
            .able_to_vote_since
            .is_some_and(|since| now < since + PROBATION_PERIOD);
        let is_validator_missing = driver
            .last_votes()
            .any(|last| last.behind_others_since.is_some());

        // Epoch records, forks and parameter changes only take effect as the chain grows.
        let next_height = situation.head.height.next();
        let has_pending_change = has_pending_record
            || situation.forks.newest() > situation.forks.at(next_height)
            || situation
                .params
                .as_of(next_height)
                .scheduled_params
                .is_some();

        let must_show_own_votes = is_on_probation && !mutant!(RestartStaysIdle);
        let awaits_missing_votes = is_validator_missing && !mutant!(MissingVotesStayIdle);
        let awaits_later_height = has_pending_change && !mutant!(PendingChangeStaysIdle);
        must_show_own_votes || awaits_missing_votes || awaits_later_height
    }

    /// Returns the newest heartbeat of a validator, if it is of the current height.
    fn current_heartbeat_of(
        &self,
        driver: &Driver,
        validator: &PublicKey,
    ) -> Option<&ReceivedHeartbeat> {
        self.latest_received
            .get(validator)
            .filter(|latest| is_of_current_height(&latest.heartbeat, driver))
    }

    /// Returns the latest time since which a whole quorum that may vote has been seen at the
    /// current height. This node counts as seen now.
    fn quorum_last_seen(&self, now: Now, driver: &Driver) -> Option<Now> {
        let mut last_seen_times: Vec<Now> = self
            .latest_received
            .values()
            .filter(|latest| latest.heartbeat.is_able_to_vote || mutant!(SealedKeepsContact))
            .filter(|latest| is_of_current_height(&latest.heartbeat, driver))
            .map(|latest| latest.received_at)
            .collect();
        if may_vote(driver) {
            last_seen_times.push(now);
        }

        // Of the most recently seen validators that form a quorum, take the oldest time.
        last_seen_times.sort_unstable();
        let quorum = driver.validators()?.quorum();
        last_seen_times.into_iter().rev().nth(quorum - 1)
    }

    /// Returns the validators that closed their connection and have sent nothing since, each with
    /// the time from which that counts as an exit.
    fn exits(
        &self,
        now: Now,
        driver: &Driver,
        situation: &LocalView,
    ) -> impl Iterator<Item = (PublicKey, Now)> {
        situation
            .time_since_close_by_peer
            .iter()
            .filter_map(move |(key, closed_for)| {
                let grace_period = if mutant!(ExitsAtOnce) {
                    Duration::ZERO
                } else {
                    self.seal_veto_after_exits?
                };

                let last_vote_at = driver
                    .last_votes()
                    .find(|last| last.validator == *key)?
                    .last_seen_at;
                let last_seen_at = match self.latest_received.get(key) {
                    Some(latest) => latest.received_at.max(last_vote_at),
                    None => last_vote_at,
                };

                // A validator whose messages still arrive through other peers is alive, whatever
                // happened to its connection with this node.
                let closed_at = now.saturating_sub(*closed_for);
                let is_gone = last_seen_at <= closed_at + MAX_IN_FLIGHT_TIME
                    || mutant!(RelayedCountsAsExited);
                is_gone.then_some((*key, closed_at + grace_period))
            })
    }

    /// Returns the validators that count as exited by now, as far as this node can see.
    fn exited_validators(
        &self,
        now: Now,
        driver: &Driver,
        situation: &LocalView,
    ) -> Vec<PublicKey> {
        self.exits(now, driver, situation)
            .filter(|(_, counts_from)| *counts_from <= now)
            .map(|(key, _)| key)
            .collect()
    }
}

fn may_vote(driver: &Driver) -> bool {
    driver.is_voter() && !driver.is_unfit()
}

/// Returns whether a heartbeat names the epoch and height that the driver is deciding.
fn is_of_current_height(heartbeat: &PeerHeartbeat, driver: &Driver) -> bool {
    driver.epoch() == Some(heartbeat.epoch) && driver.height() == Some(heartbeat.height)
}
