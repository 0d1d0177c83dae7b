//! Decides on repairs when votes do not arrive between this node and a validator. Pure: the caller
//! provides the observations and performs the steps.
//!
//! A *path* is the flow of votes between this node and one validator. It is *in trouble* if
//! - this node sees votes, its own or those of others, for heights at which no vote of the
//!   validator arrives, although the validator's status shows that it is at those heights and may
//!   vote; or
//! - the validator's status, which reports the highest vote that it has from this node, lacks a
//!   vote that this node signed long ago.
//!
//! A lagging validator decides a height from the votes of others, without voting itself. If the
//! chain then goes idle, its next vote is not due before the next block, so the pause does not
//! count.
//!
//! | trouble for | step |
//! |---|---|
//! | [`ANNOUNCE_AFTER`] | the gossip subscriptions are announced to the validator again |
//! | [`RECONNECT_AFTER`], then twice as long each time | the validator's connections are closed, and it is dialled again |
//! | [`RESTART_AFTER`], and the healthy paths do not make a quorum | this node's whole network is restarted, at most once in [`RESTART_INTERVAL`], which doubles each time |
//!
//! Only validators count, and a restart needs more bad paths than there may be Byzantine
//! validators. So a validator that reports wrong votes only loses its own connection occasionally,
//! and cannot make this node restart its network. When some peers are merely disconnected while
//! others are reachable, nothing is restarted: a restart would not bring them back.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use axolotl_common::{Epoch, Height, PublicKey};

/// Time in trouble after which the subscriptions are announced again. Votes arrive within
/// milliseconds and are resent after 0.7 s, and four losses in a row are not a coincidence.
pub const ANNOUNCE_AFTER: Duration = Duration::from_secs(3);
/// Time without votes after which the chain counts as idle. Under load, one height follows another
/// within milliseconds.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Time in trouble before the first reconnection. In most cases a ping finds a dead connection
/// sooner.
pub const RECONNECT_AFTER: Duration = Duration::from_secs(5);
/// Longest wait between two reconnections to one peer in trouble.
pub const RECONNECT_MAX: Duration = Duration::from_mins(1);
/// Time without a quorum of healthy paths before the network is restarted. It is long enough for
/// one reconnection to have failed.
pub const RESTART_AFTER: Duration = Duration::from_secs(10);
/// Longest random delay that is added before a restart, so that nodes in the same trouble do not
/// drop one another's connections in lockstep.
pub const RESTART_JITTER: Duration = Duration::from_secs(5);
/// Shortest time between two restarts; it doubles while they do not help.
pub const RESTART_INTERVAL: Duration = Duration::from_mins(1);
/// Longest time between two restarts that do not help.
pub const RESTART_INTERVAL_MAX: Duration = Duration::from_mins(10);

/// A vote of this node: its epoch and height.
pub type VotePosition = (Epoch, Height);

/// Observations of one other validator.
#[derive(Clone, Debug)]
pub struct ValidatorObservation {
    /// The validator's key.
    pub key: PublicKey,
    /// Whether the validator is connected.
    pub is_connected: bool,
    /// Time since which the validator's votes are missing. Also `None` while its status shows that
    /// it cannot be expected to vote.
    pub votes_missing_since: Option<Instant>,
    /// When the validator's last status arrived, and the highest vote of this node that the status
    /// reports. `None` if the validator is in another epoch, or has sent no status yet.
    pub highest_own_vote_received: Option<(Instant, Option<VotePosition>)>,
}

/// Observations at one time.
#[derive(Clone, Debug)]
pub struct VoteObservations {
    /// The last vote of this node and when it was signed, if it votes.
    pub last_own_vote: Option<(VotePosition, Instant)>,
    /// When the last vote of any validator arrived or was signed. `None` once there is a vote for
    /// an undecided height.
    pub all_validators_idle_since: Option<Instant>,
    /// The number of validators that make a quorum.
    pub quorum_size: usize,
    /// The other validators of the epoch in force.
    pub other_validators: Vec<ValidatorObservation>,
}

/// A repair step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairStep {
    /// Announce the subscriptions to this peer again.
    Announce(PublicKey),
    /// Close all connections to this peer and dial it.
    Reconnect(PublicKey),
    /// Restart the network.
    Restart,
}

/// The state of the path to one validator.
#[derive(Clone, Debug, Default)]
struct VotePath {
    connected_since: Option<Instant>,
    /// A vote of this node that the validator's status should show, and when it was signed.
    unconfirmed_own_vote: Option<(VotePosition, Instant)>,
    /// When a missing vote of the validator was last excused, because the chain was idle.
    missing_vote_excused_at: Option<Instant>,
    /// Time since which the path has been in trouble or not connected, across reconnections.
    unhealthy_since: Option<Instant>,
    has_announced_subscriptions: bool,
    reconnection_count: u32,
}

/// The state of the paths to all other validators.
#[derive(Debug)]
pub struct VotePaths {
    paths: BTreeMap<PublicKey, VotePath>,
    network_restart_jitter: Duration,
    last_network_restart_at: Option<Instant>,
    /// Restarts since the healthy paths last made a quorum.
    consecutive_network_restarts: u32,
}

impl VotePaths {
    /// Creates the state. `seed` determines the jitter of restarts, and should differ between
    /// nodes.
    pub fn new(seed: u64) -> Self {
        let jitter_ms = seed % (RESTART_JITTER.as_millis() as u64 + 1);
        Self {
            paths: BTreeMap::new(),
            network_restart_jitter: Duration::from_millis(jitter_ms),
            last_network_restart_at: None,
            consecutive_network_restarts: 0,
        }
    }

    /// Evaluates the current observations, and returns the steps to perform. To be called about
    /// every half second.
    pub fn step(&mut self, now: Instant, view: &VoteObservations) -> Vec<RepairStep> {
        let is_validator =
            |key: &PublicKey| view.other_validators.iter().any(|seen| seen.key == *key);
        self.paths.retain(|key, _| is_validator(key));

        let mut steps = Vec::new();
        let mut healthy_paths = 0;
        let mut is_any_connected = false;
        let mut is_any_in_trouble = false;
        let mut bad_durations = Vec::new();
        for seen in &view.other_validators {
            let path = self.paths.entry(seen.key).or_default();
            let trouble_since = path.trouble_since(now, seen, view);
            is_any_connected |= seen.is_connected;

            let is_bad = trouble_since.is_some() || !seen.is_connected;
            path.unhealthy_since =
                is_bad.then(|| path.unhealthy_since.or(trouble_since).unwrap_or(now));
            if let Some(bad_since) = path.unhealthy_since {
                bad_durations.push(now.saturating_duration_since(bad_since));
            }

            match trouble_since {
                Some(since) => {
                    is_any_in_trouble = true;
                    steps.extend(path.next_step(now, since, seen.key));
                }
                None if seen.is_connected => {
                    healthy_paths += 1;
                    path.has_announced_subscriptions = false;
                    path.reconnection_count = 0;
                }
                None => {}
            }
        }

        // This node counts towards the quorum, too.
        let has_quorum = healthy_paths + 1 >= view.quorum_size;
        if has_quorum {
            self.consecutive_network_restarts = 0;
            return steps;
        }

        // The quorum was lost when one more path went bad than it tolerates.
        bad_durations.sort_unstable_by(|a, b| b.cmp(a));
        let tolerated_bad_paths =
            (view.other_validators.len() + 1).saturating_sub(view.quorum_size);
        let time_without_quorum = bad_durations
            .get(tolerated_bad_paths)
            .copied()
            .unwrap_or_default();

        // If some validators are merely disconnected while the others work, a restart cannot help.
        let may_be_own_fault = is_any_in_trouble || !is_any_connected;
        let is_voting = view.last_own_vote.is_some();
        let has_waited_enough = time_without_quorum >= RESTART_AFTER + self.network_restart_jitter;
        if may_be_own_fault && is_voting && has_waited_enough && self.may_restart(now) {
            self.last_network_restart_at = Some(now);
            self.consecutive_network_restarts = self.consecutive_network_restarts.saturating_add(1);
            return vec![RepairStep::Restart];
        }
        steps
    }

    /// Returns whether the back-off after the last restart has passed.
    fn may_restart(&self, now: Instant) -> bool {
        let interval = RESTART_INTERVAL
            .saturating_mul(1 << self.consecutive_network_restarts.saturating_sub(1).min(10))
            .min(RESTART_INTERVAL_MAX);
        self.last_network_restart_at.is_none_or(|at| {
            now.saturating_duration_since(at) >= interval + self.network_restart_jitter
        })
    }

    /// Returns whether only a newer status can show that a vote did not arrive. The caller must
    /// then request statuses: the status of a peer that receives nothing does not change, and so is
    /// not pushed.
    pub fn needs_statuses(&self, now: Instant, view: &VoteObservations) -> bool {
        view.other_validators
            .iter()
            .filter(|seen| seen.is_connected)
            .any(|seen| {
                let vote = self
                    .paths
                    .get(&seen.key)
                    .and_then(|path| path.unconfirmed_own_vote);
                let (Some((_, signed_at)), Some((status_at, _))) =
                    (vote, seen.highest_own_vote_received)
                else {
                    return false;
                };

                let vote_overdue_at = signed_at + ANNOUNCE_AFTER;
                status_at < vote_overdue_at && vote_overdue_at <= now
            })
    }
}

impl VotePath {
    /// Returns since when the path has been in trouble, or `None` if it is healthy or not
    /// connected.
    fn trouble_since(
        &mut self,
        now: Instant,
        seen: &ValidatorObservation,
        view: &VoteObservations,
    ) -> Option<Instant> {
        if !seen.is_connected {
            self.connected_since = None;
            return None;
        }
        let connected_since = *self.connected_since.get_or_insert(now);

        let outbound = self.own_vote_missing_since(seen, view.last_own_vote);
        let inbound = self.peer_votes_missing_since(now, seen, view.all_validators_idle_since);
        let since = [outbound, inbound].into_iter().flatten().min()?;

        // Trouble from before the current connection does not count against it.
        Some(since.max(connected_since))
    }

    /// Returns since when the validator's votes have been missing. If the chain went idle soon
    /// after they went missing, only the time since the end of that pause counts.
    fn peer_votes_missing_since(
        &mut self,
        now: Instant,
        seen: &ValidatorObservation,
        quiet_since: Option<Instant>,
    ) -> Option<Instant> {
        let missing_since = seen.votes_missing_since?;

        let idle_since = quiet_since.filter(|at| now.saturating_duration_since(*at) >= IDLE_AFTER);
        let is_excused = idle_since
            .is_some_and(|at| at.saturating_duration_since(missing_since) < ANNOUNCE_AFTER);
        if is_excused {
            self.missing_vote_excused_at = Some(now);
            return None;
        }

        Some(
            self.missing_vote_excused_at
                .map_or(missing_since, |at| at.max(missing_since)),
        )
    }

    /// Returns since when the validator has lacked a vote of this node, according to its last
    /// status.
    fn own_vote_missing_since(
        &mut self,
        seen: &ValidatorObservation,
        last_vote: Option<(VotePosition, Instant)>,
    ) -> Option<Instant> {
        let (Some(last_vote), Some((status_at, highest_received))) =
            (last_vote, seen.highest_own_vote_received)
        else {
            self.unconfirmed_own_vote = None;
            return None;
        };

        // Wait for one vote until the status shows it, and only then move on to the latest vote.
        let is_confirmed = self
            .unconfirmed_own_vote
            .is_none_or(|(position, _)| highest_received >= Some(position));
        if is_confirmed {
            let (last_position, _) = last_vote;
            self.unconfirmed_own_vote =
                (highest_received < Some(last_position)).then_some(last_vote);
        }

        // A status from shortly after the vote proves nothing: the vote may have been on its way.
        let (_, signed_at) = self.unconfirmed_own_vote?;
        let is_vote_lost = status_at.saturating_duration_since(signed_at) >= ANNOUNCE_AFTER;
        is_vote_lost.then_some(signed_at)
    }

    /// Returns the repair that is due for a path in trouble, and records it as performed.
    fn next_step(&mut self, now: Instant, since: Instant, key: PublicKey) -> Option<RepairStep> {
        let time_in_trouble = now.saturating_duration_since(since);
        let reconnect_after = RECONNECT_AFTER
            .saturating_mul(1 << self.reconnection_count.min(10))
            .min(RECONNECT_MAX);

        if time_in_trouble >= reconnect_after {
            self.reconnection_count = self.reconnection_count.saturating_add(1);
            self.has_announced_subscriptions = false;
            // Restart the clock here, in case no later observation shows the connection as closed.
            self.connected_since = Some(now);
            return Some(RepairStep::Reconnect(key));
        }

        if time_in_trouble >= ANNOUNCE_AFTER && !self.has_announced_subscriptions {
            self.has_announced_subscriptions = true;
            return Some(RepairStep::Announce(key));
        }
        None
    }
}

#[cfg(test)]
mod tests;
