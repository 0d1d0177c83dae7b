//! Decides whether a node is alive, from its own calls and from what the runtime and its peers
//! report.
//!
//! | called recently | runtime says | peers reach it | state |
//! |---|---|---|---|
//! | its last heartbeat says that it is hung | - | - | `failed` |
//! | yes | anything but stopped | - | `healthy`, `is_syncing`, or `starting` before the first heartbeat |
//! | no | stopped on purpose | - | `stopped` |
//! | no | down | - | `failed` |
//! | no | started a moment ago | - | `starting` |
//! | no | running or unknown | yes | `unreachable` |
//! | no | running or unknown | no | `failed` |
//!
//! A node's calls are forgotten when the runtime reports its exit, so that the last heartbeat of a
//! dead process does not count. After the registry's own start, no node is declared failed for its
//! silence before `unhealthy_after` has passed.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{NodeId, registry_api::NodeState};

use crate::{Now, types::reason::NodeStateReason};

/// The liveness of every node, by label.
pub type LivenessVerdicts = BTreeMap<NodeId, LivenessVerdict>;

/// What the runtime knows about a node's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessStatus {
    /// The runtime does not run this node, or knows nothing about it.
    Unmanaged,
    /// The process has been running since this time; [`Now::ZERO`] if it was already running when
    /// the registry started.
    Running(Now),
    /// The process exited although nobody stopped it, or has not been started yet.
    Down(NodeStateReason),
    /// The process was stopped on purpose.
    Stopped(NodeStateReason),
}

/// Everything that is known about whether a node is alive.
#[derive(Clone, Debug)]
pub struct LivenessEvidence {
    /// The label of the key that superseded this node. A superseded node always counts as stopped.
    pub superseded_by: Option<NodeId>,
    /// What the runtime reports.
    pub process_status: ProcessStatus,
    /// When the node's current process last registered or sent a heartbeat.
    pub last_seen_at: Option<Now>,
    /// Whether the node's current process has sent a heartbeat.
    pub has_sent_heartbeat: bool,
    /// Whether the last heartbeat said that the node is syncing.
    pub is_syncing: bool,
    /// Whether the last heartbeat said that the node is hung.
    pub is_hung: bool,
    /// When a healthy peer last reported that it can reach this node.
    pub last_reached_by_peer_at: Option<Now>,
}

/// The liveness of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivenessVerdict {
    /// State of the node.
    pub state: NodeState,
    /// The reason for the state; `None` if the node is healthy or syncing.
    pub reason: Option<NodeStateReason>,
    /// When the state may change without a new report.
    pub reevaluate_at: Option<Now>,
}

/// Decides the state of one node, by the table on the [module's page](self).
///
/// A call of the node counts for `unhealthy_after`, and a peer's report for `peer_report_ttl`.
pub fn judge(
    evidence: &LivenessEvidence,
    now: Now,
    unhealthy_after: Duration,
    peer_report_ttl: Duration,
) -> LivenessVerdict {
    let verdict = |state, reason: Option<NodeStateReason>, deadline| LivenessVerdict {
        state,
        reason,
        reevaluate_at: deadline,
    };

    if let Some(successor) = &evidence.superseded_by {
        let reason = NodeStateReason::KeyReplaced {
            successor: successor.clone(),
        };
        return verdict(NodeState::Stopped, Some(reason), None);
    }

    let call_expires_at = evidence.last_seen_at.map(|at| at + unhealthy_after);
    let peer_report_expires_at = evidence
        .last_reached_by_peer_at
        .map(|at| at + peer_report_ttl);

    // A hung node has failed, even while it sends heartbeats or its peers can reach it.
    let alive_until = call_expires_at.max(peer_report_expires_at);
    if evidence.is_hung && alive_until.is_some_and(|until| now < until) {
        return verdict(NodeState::Failed, Some(NodeStateReason::Hung), alive_until);
    }

    // A recent call from the node itself takes precedence over what the runtime reports.
    if call_expires_at.is_some_and(|until| now < until) {
        let (state, reason) = if !evidence.has_sent_heartbeat {
            (NodeState::Starting, Some(NodeStateReason::NoHeartbeatYet))
        } else if evidence.is_syncing {
            (NodeState::Syncing, None)
        } else {
            (NodeState::Healthy, None)
        };
        return verdict(state, reason, call_expires_at);
    }

    // The node is silent. The runtime may know why, or the node may not have had time to call.
    match &evidence.process_status {
        ProcessStatus::Stopped(reason) => {
            return verdict(NodeState::Stopped, Some(reason.clone()), None);
        }
        ProcessStatus::Down(reason) => {
            return verdict(NodeState::Failed, Some(reason.clone()), None);
        }
        ProcessStatus::Running(started_at) if evidence.last_seen_at.is_none() => {
            let register_by = *started_at + unhealthy_after;
            if now < register_by {
                let reason = Some(NodeStateReason::NotRegisteredYet);
                return verdict(NodeState::Starting, reason, Some(register_by));
            }
        }
        // `now` counts from the start of the registry, so an unmanaged node has `unhealthy_after`
        // from that start to make its first call.
        ProcessStatus::Unmanaged if evidence.last_seen_at.is_none() && now < unhealthy_after => {
            let reason = Some(NodeStateReason::NotSeenSinceStart);
            return verdict(NodeState::Starting, reason, Some(unhealthy_after));
        }
        ProcessStatus::Running(_) | ProcessStatus::Unmanaged => {}
    }

    // A node that its peers can reach has only lost its connection to the registry.
    let seconds = evidence
        .last_seen_at
        .map(|last_seen_at| now.saturating_sub(last_seen_at).as_secs());
    if peer_report_expires_at.is_some_and(|until| now < until) {
        let reason = Some(NodeStateReason::ReachedByPeers {
            heartbeat_age_s: seconds,
        });
        verdict(NodeState::Unreachable, reason, peer_report_expires_at)
    } else {
        verdict(
            NodeState::Failed,
            Some(NodeStateReason::Silent {
                heartbeat_age_s: seconds,
            }),
            None,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::reason::DeliberateStop;

    const AFTER: Duration = Duration::from_secs(15);
    const WORD: Duration = Duration::from_secs(10);

    fn s(seconds: u64) -> Now {
        Now::from_secs(seconds)
    }

    fn facts() -> LivenessEvidence {
        LivenessEvidence {
            superseded_by: None,
            process_status: ProcessStatus::Unmanaged,
            last_seen_at: Some(s(100)),
            has_sent_heartbeat: true,
            is_syncing: false,
            is_hung: false,
            last_reached_by_peer_at: None,
        }
    }

    #[test]
    fn heartbeats_peer_reports_and_process_status_give_a_node_the_documented_state_and_deadline() {
        let running = ProcessStatus::Running(s(100));
        let down = ProcessStatus::Down(NodeStateReason::Restarting);
        let stopped = ProcessStatus::Stopped(NodeStateReason::Stopped {
            how: DeliberateStop::ByHand,
        });
        let silent = LivenessEvidence {
            last_seen_at: None,
            has_sent_heartbeat: false,
            ..facts()
        };
        let with = |base: &LivenessEvidence, runtime: &ProcessStatus| LivenessEvidence {
            process_status: runtime.clone(),
            ..base.clone()
        };
        let reached = |at| LivenessEvidence {
            last_reached_by_peer_at: Some(s(at)),
            ..facts()
        };
        let cases = [
            (facts(), 100, NodeState::Healthy, Some(115)),
            (facts(), 114, NodeState::Healthy, Some(115)),
            (facts(), 115, NodeState::Failed, None),
            (
                LivenessEvidence {
                    is_syncing: true,
                    ..facts()
                },
                101,
                NodeState::Syncing,
                Some(115),
            ),
            (
                LivenessEvidence {
                    has_sent_heartbeat: false,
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
                    superseded_by: Some(NodeId::numbered(5)),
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
                (verdict.state, verdict.reevaluate_at),
                (state, deadline.map(s)),
                "row {i} at {now} s: {facts:?}"
            );
        }
    }

    #[test]
    fn without_new_reports_a_nodes_state_does_not_change_before_its_reevaluation_time() {
        for reached in [None, Some(s(112))] {
            let facts = LivenessEvidence {
                last_reached_by_peer_at: reached,
                ..facts()
            };
            let mut last = judge(&facts, s(100), AFTER, WORD);
            for ms in 100_000..140_000u64 {
                let now = Now::from_millis(ms);
                let verdict = judge(&facts, now, AFTER, WORD);
                if verdict.state != last.state {
                    assert_eq!(
                        last.reevaluate_at,
                        Some(now),
                        "changed from {last:?} at {now:?}"
                    );
                }
                last = verdict;
            }
            assert_eq!(last.state, NodeState::Failed);
        }
    }
}
