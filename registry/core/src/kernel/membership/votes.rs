//! Finds validators whose votes do not arrive, by the members' reports of one another.
//!
//! A node may report in time, have all its peers and consider itself a voter while none of its votes reaches
//! anybody. Each heartbeat therefore reports which votes the node received of each validator. With n
//! validators of which f may lie, and only members' reports of the last few seconds counting:
//!
//! | what | condition |
//! |---|---|
//! | a member is not voting | f + 1 others report it silent (n <= 3: all others that are heard), and fewer than f + 1 others receive its votes (n <= 3: none) |
//! | it votes again | f + 1 others receive its votes, and the row above does not hold |
//! | nobody is not voting | the first row would leave fewer than a quorum |
//!
//! A member's report about itself does not count, nor does the leader's for the first row. A member that
//! misses the votes of all others has a fault in its own network. Where too few reports are available, the
//! earlier verdict stays. A set of silent members that leaves no quorum is impossible, since blocks were
//! decided meanwhile. Then the network between members is at fault, not the members.
//!
//! A member that is not voting is shown, and not expected to vote; [`crate::kernel::planner::lost_votes`] decides when another node gets its
//! seat.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Height, NodeId, PublicKey, ValidatorSet,
    registry_api::{Symptom, SymptomCode, VoteReport},
};

use crate::{Now, mutant};

/// Largest set in which all other members that report must agree.
const SMALL_SET: usize = 3;

/// A member that reports on the others.
#[derive(Clone, Debug)]
pub struct Reporter<'a> {
    /// Label of the member.
    pub label: &'a NodeId,
    /// Key of the member.
    pub key: PublicKey,
    /// Whether the member leads.
    pub leads: bool,
    /// Head of the member.
    pub head: Height,
    /// Time of the report.
    pub at: Now,
    /// Votes that the member received.
    pub votes: &'a [VoteReport],
}

/// A member whose votes do not arrive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Silence {
    /// When this became known.
    pub since: Now,
    /// Height of the last vote that any of the reporters received.
    pub height: Height,
    /// When that vote arrived.
    pub last_vote: Now,
    /// Members that report the silence.
    pub reporters: Vec<NodeId>,
    /// Number of decided heights above `height`, by the reporter that knows of the fewest.
    pub behind: u64,
    /// Whether the newest reports say so, too: without enough of them an earlier verdict stays.
    pub is_confirmed: bool,
}

impl Silence {
    /// Returns the symptom to be shown.
    pub fn symptom(&self, now: Now) -> Symptom {
        let age = now.saturating_sub(self.last_vote);
        let reporters: Vec<&str> = self.reporters.iter().map(NodeId::as_str).collect();
        Symptom {
            code: SymptomCode::NotVoting,
            text: format!(
                "its votes have not reached {} for {} s, the last was for height {}; check the network between them, and the \
                 node's log",
                reporters.join(", "),
                age.as_secs(),
                self.height
            ),
            height: self.height,
            age_ms: age.as_millis() as u64,
            reporters: self.reporters.clone(),
        }
    }
}

/// Reports about one member.
#[derive(Clone, Debug, Default)]
struct Tally<'a> {
    /// Members that receive no votes of this one, except for the leader.
    silent: Vec<(&'a Reporter<'a>, &'a VoteReport)>,
    /// Number of members that receive its votes, except for the leader.
    heard: usize,
    /// Whether the leader receives its votes.
    heard_by_leader: bool,
}

/// Whether a reporter misses the votes of every other member: then its own network is at fault.
fn hears_nobody(reporter: &Reporter<'_>, set: &ValidatorSet) -> bool {
    let silent: BTreeSet<&PublicKey> = others(reporter, set)
        .filter(|report| report.is_silent(reporter.head))
        .map(|report| &report.validator)
        .collect();
    silent.len() + 1 >= set.len()
}

/// Returns the member's reports about others.
fn others<'a>(
    reporter: &Reporter<'a>,
    set: &'a ValidatorSet,
) -> impl Iterator<Item = &'a VoteReport> + use<'a> {
    let own = reporter.key;
    let reports = reporter.votes.iter();
    reports.filter(move |report| report.validator != own && set.contains(&report.validator))
}

/// Returns the members whose votes do not arrive, by these reports and the earlier verdict. A pure function
/// of its arguments.
pub fn judge(
    set: &ValidatorSet,
    reporters: &[Reporter<'_>],
    known: &BTreeMap<PublicKey, Silence>,
    now: Now,
) -> BTreeMap<PublicKey, Silence> {
    let credible: Vec<&Reporter<'_>> = reporters
        .iter()
        .filter(|reporter| set.contains(&reporter.key) && !hears_nobody(reporter, set))
        .collect();
    let mut tallies = BTreeMap::<PublicKey, Tally<'_>>::new();
    for reporter in &credible {
        // One report per member, no matter how many a reporter sends.
        let mut seen = BTreeSet::new();
        for report in others(reporter, set).filter(|report| seen.insert(report.validator)) {
            let tally = tallies.entry(report.validator).or_default();
            let leads = reporter.leads && !mutant!(OneReportCounts);
            match (report.is_silent(reporter.head), leads) {
                (true, false) => tally.silent.push((reporter, report)),
                (false, false) => tally.heard += 1,
                (false, true) => tally.heard_by_leader = true,
                (true, true) => {}
            }
        }
    }
    let n = set.len();
    let enough = match mutant!(OneReportCounts) {
        true => 1,
        false => set.rule().byzantine_faults(n) + 1,
    };
    let mut silences = BTreeMap::new();
    for member in set.members() {
        let key = member.public_key;
        let tally = tallies.remove(&key).unwrap_or_default();
        let is_silent = if n <= SMALL_SET {
            !tally.silent.is_empty() && tally.heard == 0
        } else {
            let contrary = tally.heard >= enough && !mutant!(OneReportCounts);
            tally.silent.len() >= enough && !contrary
        };
        let is_heard = tally.heard + usize::from(tally.heard_by_leader) >= enough;
        let before = known.get(&key);
        if is_silent {
            silences.insert(key, silence_of(&tally, before, now));
        } else if let Some(before) = before.filter(|_| !is_heard) {
            let kept = Silence {
                is_confirmed: false,
                ..before.clone()
            };
            silences.insert(key, kept);
        }
    }
    if n - silences.len() < set.quorum() {
        silences.clear();
    }
    silences
}

fn silence_of(tally: &Tally<'_>, before: Option<&Silence>, now: Now) -> Silence {
    let arrived = |(reporter, report): &(&Reporter<'_>, &VoteReport)| {
        let age = std::time::Duration::from_millis(report.age_ms);
        reporter.at.saturating_sub(age)
    };
    let heights = tally.silent.iter().map(|(_, report)| report.height);
    let behind = |(reporter, report): &(&Reporter<'_>, &VoteReport)| {
        reporter.head.0.saturating_sub(report.height.0)
    };
    let reporters = tally.silent.iter();
    Silence {
        since: before.map_or(now, |before| before.since),
        height: heights.max().unwrap_or_default(),
        last_vote: tally.silent.iter().map(arrived).max().unwrap_or(now),
        reporters: reporters
            .map(|(reporter, _)| reporter.label.clone())
            .collect(),
        behind: tally.silent.iter().map(behind).min().unwrap_or_default(),
        is_confirmed: true,
    }
}

#[cfg(test)]
mod tests;
