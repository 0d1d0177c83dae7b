//! The state of a node, as a function of what was heard of it and of `now`.
//!
//! | heard in time | runtime says | peers reach it | state |
//! |---|---|---|---|
//! | its last heartbeat says that it is hung | - | - | `failed` |
//! | yes | anything but stopped | - | `healthy`, `syncing`, or `starting` before the first heartbeat |
//! | no | stopped on purpose | - | `stopped` |
//! | no | down | - | `failed` |
//! | no | started a moment ago | - | `starting` |
//! | no | running or unknown | yes | `unreachable` |
//! | no | running or unknown | no | `failed` |
//!
//! "Heard" is reset when the runtime reports an exit, so that the last heartbeat of a dead process
//! does not count. After the registry's own start nobody is declared failed before
//! `unhealthy_after` has passed.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{NodeId, registry_api::NodeState};

use crate::{Now, types::reason::Reason};

/// The verdict on every node, by label.
pub type Verdicts = BTreeMap<NodeId, LivenessVerdict>;

/// What the runtime knows about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeFact {
    /// The runtime does not run this node, or does not know.
    Unmanaged,
    /// Running since this time; [`Now::ZERO`] when it was running already at the registry's start.
    Running(Now),
    /// Ended although nobody stopped it, or not started yet.
    Down(Reason),
    /// Stopped on purpose.
    Stopped(Reason),
}

/// What is known about a node at one time.
#[derive(Clone, Debug)]
pub struct LivenessEvidence {
    /// Label of the key that superseded this node, if one did: then the node is gone.
    pub superseded: Option<NodeId>,
    /// What the runtime reports.
    pub runtime: RuntimeFact,
    /// Last registration or heartbeat of the running process.
    pub heard: Option<Now>,
    /// Whether a heartbeat was among those reports.
    pub beat: bool,
    /// Whether the node was syncing at the last heartbeat.
    pub syncing: bool,
    /// Whether that heartbeat said that it is hung.
    pub hung: bool,
    /// Newest report of a healthy peer that it reaches this node.
    pub reached: Option<Now>,
}

/// The judgement on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivenessVerdict {
    /// State of the node.
    pub state: NodeState,
    /// Reason for the state, unless the node reports in time.
    pub reason: Option<Reason>,
    /// When the state may change without a new report.
    pub deadline: Option<Now>,
}

/// Judges one node. A pure function of its arguments.
pub fn judge(
    facts: &LivenessEvidence,
    now: Now,
    unhealthy_after: Duration,
    peer_word: Duration,
) -> LivenessVerdict {
    let verdict = |state, reason: Option<Reason>, deadline| LivenessVerdict {
        state,
        reason,
        deadline,
    };
    if let Some(by) = &facts.superseded {
        let by = by.clone();
        return verdict(NodeState::Stopped, Some(Reason::KeyReplaced { by }), None);
    }
    let heard_until = facts.heard.map(|at| at + unhealthy_after);
    let runs_until = heard_until.max(facts.reached.map(|at| at + peer_word));
    if facts.hung && Some(now) < runs_until {
        return verdict(NodeState::Failed, Some(Reason::Hung), runs_until);
    }
    if let Some(heard) = facts.heard {
        let until = heard + unhealthy_after;
        if now < until {
            let (state, reason) = match (facts.beat, facts.syncing) {
                (false, _) => (NodeState::Starting, Some(Reason::NoHeartbeatYet)),
                (true, true) => (NodeState::Syncing, None),
                (true, false) => (NodeState::Healthy, None),
            };
            return verdict(state, reason, Some(until));
        }
    }
    let heard = facts.heard;
    let seconds = heard.map(|heard| now.saturating_sub(heard).as_secs());
    match &facts.runtime {
        RuntimeFact::Stopped(why) => return verdict(NodeState::Stopped, Some(why.clone()), None),
        RuntimeFact::Down(why) => return verdict(NodeState::Failed, Some(why.clone()), None),
        RuntimeFact::Running(since) if facts.heard.is_none() => {
            let until = *since + unhealthy_after;
            if now < until {
                let reason = Some(Reason::NotRegisteredYet);
                return verdict(NodeState::Starting, reason, Some(until));
            }
        }
        RuntimeFact::Unmanaged if facts.heard.is_none() && now < unhealthy_after => {
            let reason = Some(Reason::NotHeardYet);
            return verdict(NodeState::Starting, reason, Some(unhealthy_after));
        }
        RuntimeFact::Running(_) | RuntimeFact::Unmanaged => {}
    }
    match facts.reached.map(|reached| reached + peer_word) {
        Some(until) if now < until => verdict(
            NodeState::Unreachable,
            Some(Reason::ReachedByPeers { seconds }),
            Some(until),
        ),
        _ => verdict(NodeState::Failed, Some(Reason::Silent { seconds }), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::reason::Stop;

    const AFTER: Duration = Duration::from_secs(15);
    const WORD: Duration = Duration::from_secs(10);

    fn s(seconds: u64) -> Now {
        Now::from_secs(seconds)
    }

    fn facts() -> LivenessEvidence {
        LivenessEvidence {
            superseded: None,
            runtime: RuntimeFact::Unmanaged,
            heard: Some(s(100)),
            beat: true,
            syncing: false,
            hung: false,
            reached: None,
        }
    }

    #[test]
    fn the_table_holds() {
        let running = RuntimeFact::Running(s(100));
        let down = RuntimeFact::Down(Reason::Restarting);
        let stopped = RuntimeFact::Stopped(Reason::Stopped { how: Stop::ByHand });
        let silent = LivenessEvidence {
            heard: None,
            beat: false,
            ..facts()
        };
        let with = |base: &LivenessEvidence, runtime: &RuntimeFact| LivenessEvidence {
            runtime: runtime.clone(),
            ..base.clone()
        };
        let reached = |at| LivenessEvidence {
            reached: Some(s(at)),
            ..facts()
        };
        let cases = [
            (facts(), 100, NodeState::Healthy, Some(115)),
            (facts(), 114, NodeState::Healthy, Some(115)),
            (facts(), 115, NodeState::Failed, None),
            (
                LivenessEvidence {
                    syncing: true,
                    ..facts()
                },
                101,
                NodeState::Syncing,
                Some(115),
            ),
            (
                LivenessEvidence {
                    beat: false,
                    ..facts()
                },
                101,
                NodeState::Starting,
                Some(115),
            ),
            (reached(110), 116, NodeState::Unreachable, Some(120)),
            (reached(110), 120, NodeState::Failed, None),
            (with(&silent, &running), 114, NodeState::Starting, Some(115)),
            (with(&silent, &running), 115, NodeState::Failed, None),
            (with(&silent, &down), 1, NodeState::Failed, None),
            (with(&silent, &stopped), 1, NodeState::Stopped, None),
            (silent.clone(), 14, NodeState::Starting, Some(15)),
            (silent.clone(), 15, NodeState::Failed, None),
            // Started by hand after it was stopped on purpose: what is heard wins.
            (with(&facts(), &stopped), 101, NodeState::Healthy, Some(115)),
            (with(&facts(), &stopped), 115, NodeState::Stopped, None),
            (
                LivenessEvidence {
                    superseded: Some(NodeId::numbered(5)),
                    ..facts()
                },
                101,
                NodeState::Stopped,
                None,
            ),
        ];
        for (i, (facts, now, state, deadline)) in cases.into_iter().enumerate() {
            let verdict = judge(&facts, s(now), AFTER, WORD);
            assert_eq!(
                (verdict.state, verdict.deadline),
                (state, deadline.map(s)),
                "row {i} at {now} s: {facts:?}"
            );
        }
    }

    #[test]
    fn a_verdict_only_changes_at_its_deadline() {
        for reached in [None, Some(s(112))] {
            let facts = LivenessEvidence { reached, ..facts() };
            let mut last = judge(&facts, s(100), AFTER, WORD);
            for ms in 100_000..140_000u64 {
                let now = Now::from_millis(ms);
                let verdict = judge(&facts, now, AFTER, WORD);
                if verdict.state != last.state {
                    assert_eq!(last.deadline, Some(now), "changed from {last:?} at {now:?}");
                }
                last = verdict;
            }
            assert_eq!(last.state, NodeState::Failed);
        }
    }
}
