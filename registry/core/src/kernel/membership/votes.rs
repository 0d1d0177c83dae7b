//! Finds validators whose votes do not arrive, from the members' reports about one another.
//!
//! A node may send heartbeats, have all its peers and consider itself a voter while none of its
//! votes reaches anybody. Each heartbeat therefore reports which votes the node has received from
//! each validator. Only members' reports of the last few seconds count. With n validators, of which
//! f can be Byzantine:
//!
//! | Conclusion | Condition |
//! |---|---|
//! | a member is silent, n > 3 | f + 1 others miss its votes, and fewer than f + 1 others receive them |
//! | a member is silent, n <= 3 | another member misses its votes, and no other receives them |
//! | a silent member votes again | f + 1 others receive its votes, and the rows above do not hold |
//! | nobody is silent | the members that are not silent would be fewer than a quorum |
//!
//! A member's report about itself does not count, nor does the leader's in the first two rows. A
//! member that misses the votes of all others has a fault in its own network, and is ignored. If
//! too few reports are available, the earlier conclusion stays.
//!
//! The reason for the last row is that blocks were decided meanwhile, so a quorum must have voted.
//! The fault is then in the network between the members, not in the members.
//!
//! A silent member is shown as not voting, and not expected to vote.
//! [`crate::kernel::planner::lost_votes`] decides when another node gets its seat.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Height, NodeId, PublicKey, ValidatorSet,
    registry_api::{NodeVotingFault, VoteReport, VotingFaultCode},
};

use crate::{Now, mutant};

/// In a set of up to this size, a member is silent only if all reports about it agree.
const MAX_UNANIMOUS_SET_SIZE: usize = 3;

/// A member's recent report of the votes that it has received from the others.
#[derive(Clone, Debug)]
pub struct VoteReporter<'a> {
    /// Label of the member.
    pub label: &'a NodeId,
    /// Key of the member.
    pub key: PublicKey,
    /// Whether the member is the leader.
    pub is_leader: bool,
    /// Head of the member.
    pub head: Height,
    /// Time of the report.
    pub reported_at: Now,
    /// For each validator, the last vote that the member received.
    pub last_received_votes: &'a [VoteReport],
}

/// The evidence that a member's votes do not arrive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoteSilence {
    /// When the registry first found the member silent.
    pub detected_at: Now,
    /// Height of the last vote that any of the reporters received.
    pub last_vote_height: Height,
    /// When that vote arrived.
    pub last_vote_at: Now,
    /// Members that report the silence.
    pub reporters: Vec<NodeId>,
    /// Number of heights decided since the member's last vote, according to the reporter that
    /// counts the fewest.
    pub missed_heights: u64,
    /// Whether the newest reports confirm the silence. Otherwise it is carried over from earlier
    /// reports, because too few members report that the votes arrive again.
    pub is_confirmed_by_newest_reports: bool,
}

impl VoteSilence {
    /// Returns the symptom that the status shows for this member.
    pub fn symptom(&self, now: Now) -> NodeVotingFault {
        let age = now.saturating_sub(self.last_vote_at);
        let reporters: Vec<&str> = self.reporters.iter().map(NodeId::as_str).collect();
        NodeVotingFault {
            code: VotingFaultCode::NotVoting,
            description: format!(
                "its votes have not reached {} for {} s, the last was for height {}; check the network between them, and the \
                 node's log",
                reporters.join(", "),
                age.as_secs(),
                self.last_vote_height
            ),
            last_vote_or_equivocation_height: self.last_vote_height,
            last_vote_age_ms: age.as_millis() as u64,
            reporters: self.reporters.clone(),
        }
    }
}

/// The reports of the other members about one member.
#[derive(Clone, Debug, Default)]
struct VoteSilenceTally<'a> {
    /// The members that miss its votes, except for the leader, each with its report.
    silence_reports: Vec<(&'a VoteReporter<'a>, &'a VoteReport)>,
    /// Number of members that receive its votes, except for the leader.
    non_leaders_receiving_votes: usize,
    /// Whether the leader receives its votes.
    does_leader_receive_votes: bool,
}

/// Returns whether a reporter misses the votes of every other member, which points to a fault in
/// the reporter's own network.
fn misses_all_votes(reporter: &VoteReporter<'_>, set: &ValidatorSet) -> bool {
    let missed_members: BTreeSet<&PublicKey> = reports_about_others(reporter, set)
        .filter(|report| report.is_silent(reporter.head))
        .map(|report| &report.validator)
        .collect();
    missed_members.len() + 1 >= set.len()
}

/// Returns a member's reports about the other members of `set`.
fn reports_about_others<'a>(
    reporter: &VoteReporter<'a>,
    set: &'a ValidatorSet,
) -> impl Iterator<Item = &'a VoteReport> + use<'a> {
    let own_key = reporter.key;
    let reports = reporter.last_received_votes.iter();
    reports.filter(move |report| report.validator != own_key && set.contains(&report.validator))
}

/// Returns the members whose votes do not arrive, by the rules of this [module](self).
/// `earlier_silences` is the result of the previous call.
pub fn find_silent_members(
    set: &ValidatorSet,
    reporters: &[VoteReporter<'_>],
    earlier_silences: &BTreeMap<PublicKey, VoteSilence>,
    now: Now,
) -> BTreeMap<PublicKey, VoteSilence> {
    let credible_reporters: Vec<&VoteReporter<'_>> = reporters
        .iter()
        .filter(|reporter| set.contains(&reporter.key) && !misses_all_votes(reporter, set))
        .collect();

    let mut tallies = BTreeMap::<PublicKey, VoteSilenceTally<'_>>::new();
    for reporter in &credible_reporters {
        let mut counted_members = BTreeSet::new();
        for report in reports_about_others(reporter, set) {
            // Count only a reporter's first report about a member, or one liar could pose as many.
            if !counted_members.insert(report.validator) {
                continue;
            }

            let tally = tallies.entry(report.validator).or_default();
            let is_leader = reporter.is_leader && !mutant!(OneReportCounts);
            let misses_votes = report.is_silent(reporter.head);
            if is_leader {
                tally.does_leader_receive_votes |= !misses_votes;
            } else if misses_votes {
                tally.silence_reports.push((reporter, report));
            } else {
                tally.non_leaders_receiving_votes += 1;
            }
        }
    }

    // Of f + 1 reports, at least one comes from an honest member.
    let n = set.len();
    let min_reports = if mutant!(OneReportCounts) {
        1
    } else {
        set.rule().byzantine_faults(n) + 1
    };

    let mut silences = BTreeMap::new();
    for member in set.members() {
        let key = member.public_key;
        let tally = tallies.remove(&key).unwrap_or_default();
        let is_silent = if n <= MAX_UNANIMOUS_SET_SIZE {
            !tally.silence_reports.is_empty() && tally.non_leaders_receiving_votes == 0
        } else {
            let is_contradicted =
                tally.non_leaders_receiving_votes >= min_reports && !mutant!(OneReportCounts);
            tally.silence_reports.len() >= min_reports && !is_contradicted
        };
        let is_proven_voting = tally.non_leaders_receiving_votes
            + usize::from(tally.does_leader_receive_votes)
            >= min_reports;

        // A member that was silent stays so, as unconfirmed, until enough others receive its votes.
        let earlier_silence = earlier_silences.get(&key);
        if is_silent {
            silences.insert(key, confirmed_silence(&tally, earlier_silence, now));
        } else if !is_proven_voting && let Some(earlier_silence) = earlier_silence {
            let unconfirmed = VoteSilence {
                is_confirmed_by_newest_reports: false,
                ..earlier_silence.clone()
            };
            silences.insert(key, unconfirmed);
        }
    }

    // Votes are reported as missing only for decided blocks, so a quorum did vote. If the members
    // that are not silent fall short of a quorum, the fault is in the network, and no member is
    // blamed.
    if n - silences.len() < set.quorum() {
        silences.clear();
    }
    silences
}

/// Summarises the reports that miss a member's votes. Where they differ, uses the values that are
/// most favourable to the member.
fn confirmed_silence(
    tally: &VoteSilenceTally<'_>,
    earlier: Option<&VoteSilence>,
    now: Now,
) -> VoteSilence {
    let reports = || tally.silence_reports.iter();

    let last_vote_height = reports().map(|(_, report)| report.last_vote_height).max();
    let last_vote_at = reports()
        .map(|(reporter, report)| {
            let age = std::time::Duration::from_millis(report.last_vote_age_ms);
            reporter.reported_at.saturating_sub(age)
        })
        .max();
    let missed_heights = reports()
        .map(|(reporter, report)| reporter.head.0.saturating_sub(report.last_vote_height.0))
        .min();

    VoteSilence {
        detected_at: earlier.map_or(now, |earlier| earlier.detected_at),
        last_vote_height: last_vote_height.unwrap_or_default(),
        last_vote_at: last_vote_at.unwrap_or(now),
        reporters: reports()
            .map(|(reporter, _)| reporter.label.clone())
            .collect(),
        missed_heights: missed_heights.unwrap_or_default(),
        is_confirmed_by_newest_reports: true,
    }
}

#[cfg(test)]
mod tests;
