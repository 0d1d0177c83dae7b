//! Logs are written as [`ClusterEvent`]s, so that a renamed code or field fails here.

use IncidentStage::{Detected, QuorumLost, Seated, Started, Synced, Voting};
use axolotl_common::{
    ChainId, Epoch, Height,
    recovery::{Ballot, RegistryStart, StartId},
    registry_api::{Incident, NodeVotingFault, Resolution, RuntimeInfo, VotingFaultCode},
};

use super::{timeline::MAX_STEPS, *};
use crate::{
    Now,
    types::{
        effect::{ClockReadings, EffectCollector},
        instance::CrashCause,
        milestone::{RecoveryBallotReason, RecoveryMilestone, RecoveryRecordAckCounts},
        plan::{PlanWaitReason, SpawnReason},
        reason::{DeliberateStop, NodeStateReason},
    },
};

fn node(number: u64) -> NodeId {
    NodeId::numbered(number)
}

fn exited(number: u64) -> ClusterEvent {
    ClusterEvent::Exited {
        node: node(number),
        how: CrashCause::Signal { signal: 9 },
        restart_delay_ms: 250,
        consecutive_crashes: 1,
    }
}

fn failed(number: u64, why: NodeStateReason) -> ClusterEvent {
    let node = node(number);
    ClusterEvent::Failed { node, why }
}

fn silent(number: u64) -> ClusterEvent {
    failed(
        number,
        NodeStateReason::Silent {
            heartbeat_age_s: Some(15),
        },
    )
}

fn restarted(number: u64) -> ClusterEvent {
    let (node, runtime) = (node(number), RuntimeInfo::Process { pid: 1 });
    ClusterEvent::Restarted { node, runtime }
}

fn spawned(number: u64) -> ClusterEvent {
    let (node, runtime) = (node(number), RuntimeInfo::Process { pid: 1 });
    ClusterEvent::Spawned { node, runtime }
}

fn added(number: u64, replaces: u64) -> ClusterEvent {
    let why = SpawnReason::Failed {
        node: node(replaces),
        why: NodeStateReason::CrashLoop,
    };
    let node = node(number);
    ClusterEvent::NodeAdded { node, why }
}

fn synced(number: u64) -> ClusterEvent {
    ClusterEvent::CaughtUp { node: node(number) }
}

fn voting(number: u64) -> ClusterEvent {
    ClusterEvent::StartedVoting { node: node(number) }
}

fn epoch(validators: &[u64]) -> ClusterEvent {
    ClusterEvent::EpochInForce {
        epoch: Epoch(1),
        validators: validators.iter().copied().map(node).collect(),
        quorum: 3,
    }
}

fn ballot(why: RecoveryBallotReason) -> ClusterEvent {
    let id = StartId([1; 16]);
    let start = RegistryStart {
        start_number: 1,
        id,
    };
    ClusterEvent::Recovery(RecoveryMilestone::BallotOpened {
        ballot: Ballot {
            opening_registry_run: start,
            attempt_number: 1,
        },
        seal_through_epoch: Epoch(0),
        why,
    })
}

fn signed() -> ClusterEvent {
    ClusterEvent::Recovery(RecoveryMilestone::RecordSigned(RecoveryRecordAckCounts {
        epoch: Epoch(1),
        new_validators: 4,
        acks_from_new_validators: 4,
        acks_needed_from_new_validators: 3,
        acks_from_old_validators: 2,
        acks_needed_from_old_validators: 2,
    }))
}

/// Four validators, and an event each second.
struct Log {
    incidents: Incidents,
    second: u64,
    counts: Vec<MetricEvent>,
    /// Earlier releases do not emit `incident_detected`.
    detects: bool,
}

impl Log {
    fn of(occurrences: impl IntoIterator<Item = ClusterEvent>) -> Self {
        let mut log = Self {
            incidents: Incidents::new((1..=4).map(node).collect()),
            second: 0,
            counts: Vec::new(),
            detects: true,
        };
        log.extend(occurrences);
        log
    }

    fn extend(&mut self, occurrences: impl IntoIterator<Item = ClusterEvent>) {
        for occurrence in occurrences {
            self.second += 1;
            let (now, wall_ms) = (Now::ZERO, 1_000 * self.second);
            let mut out = EffectCollector::new(
                ClockReadings {
                    monotonic_now: now,
                    wall_ms,
                },
                2 * self.second,
            );
            out.event(&occurrence);
            let event = out.events().next().unwrap().clone();
            self.counts.extend(self.incidents.follow(&event));
            let trigger = IncidentTrigger::of(&event).filter(|_| self.detects);
            let detected =
                trigger.and_then(|(trigger, cause)| self.incidents.detect(trigger, cause));
            detected.iter().for_each(|detected| out.event(detected));
            for event in out.events().skip(1) {
                self.counts.extend(self.incidents.follow(event));
            }
        }
    }

    fn shown(&self) -> Vec<Incident> {
        let timelines = self.incidents.timelines().iter();
        timelines.map(|one| one.shown(None)).collect()
    }

    fn only(&self) -> Incident {
        let mut shown = self.shown();
        assert_eq!(shown.len(), 1, "{shown:#?}");
        shown.remove(0)
    }
}

/// Returns each step with the number of its node, or 0.
fn steps(incident: &Incident) -> Vec<(IncidentStage, u64)> {
    let number = |node: &Option<NodeId>| node.as_ref().and_then(NodeId::number).unwrap_or(0);
    let steps = incident.steps.iter();
    steps.map(|step| (step.stage, number(&step.node))).collect()
}

#[test]
fn a_validator_failure_is_recorded_as_one_incident_however_it_is_healed() {
    let how = CrashCause::ExitStatusUnknown;
    let crashed = failed(
        3,
        NodeStateReason::Exited {
            how,
            consecutive_crashes: 1,
        },
    );
    let unfit = PlanWaitReason::Replacement {
        node: node(3),
        why: NodeStateReason::DataLost,
    };
    let stopped = ClusterEvent::Stopped {
        node: node(3),
        how: DeliberateStop::ByHand,
    };
    let table = [
        (
            vec![exited(3), crashed, restarted(3), synced(3), voting(3)],
            Resolution::Restart,
            vec![(Detected, 3), (Started, 3), (Synced, 3), (Voting, 3)],
        ),
        (
            vec![silent(3), voting(3)],
            Resolution::Return,
            vec![(Detected, 3), (Voting, 3)],
        ),
        (
            vec![
                stopped,
                added(5, 3),
                spawned(5),
                synced(5),
                epoch(&[1, 2, 5, 4]),
                voting(5),
            ],
            Resolution::Replacement,
            vec![
                (Detected, 3),
                (Started, 5),
                (Synced, 5),
                (Seated, 0),
                (Voting, 5),
            ],
        ),
        // The node that refills the spares is no part of it.
        (
            vec![silent(3), spawned(6), epoch(&[1, 2, 5, 4]), voting(5)],
            Resolution::Spare,
            vec![(Detected, 3), (Seated, 0), (Voting, 5)],
        ),
        (
            vec![ClusterEvent::Waiting(unfit), epoch(&[1, 2, 4])],
            Resolution::Removal,
            vec![(Detected, 3), (Seated, 0)],
        ),
    ];
    for (mut occurrences, resolution, expected) in table {
        let last = occurrences.pop();
        let mut log = Log::of(occurrences);
        assert_eq!(log.only().resolution, None, "{resolution:?} is open");
        log.extend(last);
        let incident = log.only();
        assert_eq!(steps(&incident), expected, "{resolution:?}");
        assert_eq!(incident.resolution, Some(resolution));
        assert_eq!(incident.duration_ms, Some(1_000 * (log.second - 1)));
        assert_eq!((incident.id, incident.failed_nodes), (3, vec![node(3)]));
    }
}

#[test]
fn planned_work_and_non_validators_open_no_incident() {
    let drained = ClusterEvent::Stopped {
        node: node(2),
        how: DeliberateStop::Drained,
    };
    let log = Log::of([
        failed(1, NodeStateReason::StoppedByRegistry),
        failed(1, NodeStateReason::Restarting),
        restarted(1),
        drained,
        epoch(&[1, 5, 3, 4]),
        exited(2),
        silent(9),
        ballot(RecoveryBallotReason::QuorumReturning),
    ]);
    assert_eq!((log.shown(), log.counts), (vec![], vec![]));
}

#[test]
fn a_crash_loop_is_one_incident_and_a_later_crash_another() {
    let crash = || [exited(3), restarted(3), synced(3), voting(3)];
    let mut log = Log::of(crash());
    log.extend([ClusterEvent::IncidentMeasured {
        opening_event_id: 3,
        longest_wait_ms: Some(80),
    }]);
    assert_eq!(
        log.only().impact.unwrap().longest_wait_for_block_ms,
        Some(80)
    );
    log.extend([exited(3), added(5, 3), spawned(5)]);
    let open = log.only();
    assert_eq!((open.resolution, open.impact), (None, None));
    assert_eq!(open.replacement_nodes, [node(5)]);
    assert_eq!(
        log.incidents.awaited(),
        [(node(5), Synced), (node(3), Voting)]
    );

    // The validator is back before its successor.
    log.extend([restarted(3), synced(3), voting(3)]);
    let ended = log.only();
    assert_eq!(ended.resolution, Some(Resolution::Restart));
    assert_eq!(ended.replacement_nodes, []);
    assert_eq!(log.incidents.awaited(), []);

    log.second += RELAPSE_WINDOW_MS / 1_000;
    log.extend(crash());
    assert_eq!(log.shown().len(), 2);
}

#[test]
fn a_recovery_merges_the_failures_that_cost_the_quorum() {
    let mut log = Log::of([exited(3), silent(4), spawned(5)]);
    assert_eq!(log.shown().len(), 2);
    log.extend([
        ballot(RecoveryBallotReason::QuorumLost),
        spawned(6),
        synced(5),
        synced(6),
        ballot(RecoveryBallotReason::StagingStuck),
        signed(),
        epoch(&[1, 2, 5, 6]),
        voting(5),
    ]);
    assert_eq!(log.only().resolution, None);
    log.extend([voting(6)]);
    let incident = log.only();
    assert_eq!(incident.resolution, Some(Resolution::Recovery));
    let expected = [
        (Detected, 3),
        (Detected, 4),
        (Started, 5),
        (QuorumLost, 0),
        (Started, 6),
        (Synced, 5),
        (Synced, 6),
        (Seated, 0),
        (Voting, 5),
        (Voting, 6),
    ];
    assert_eq!(steps(&incident), expected);
    let seconds = Duration::from_secs;
    let counts = [
        MetricEvent::Replacement(seconds(9)),
        MetricEvent::Replacement(seconds(8)),
        MetricEvent::Recovery(seconds(6)),
    ];
    assert_eq!(log.counts, counts);
}

#[test]
fn an_incident_is_not_counted_as_a_recovery_if_the_quorum_returns_by_itself() {
    let (unsealed, quorum) = (3, 3);
    let registry_restarted = ClusterEvent::Started {
        registry_start_counter: 2,
        chain_id: ChainId(1),
        registered_nodes: 4,
    };
    for end in [
        ClusterEvent::Recovery(RecoveryMilestone::QuorumReturned),
        ClusterEvent::Recovery(RecoveryMilestone::GivenUp {
            live_unsealed_validators: unsealed,
            quorum,
        }),
        ClusterEvent::Recovery(RecoveryMilestone::TakenOver {
            validators_had_sealed: false,
        }),
        registry_restarted,
    ] {
        let mut log = Log::of([
            silent(3),
            ballot(RecoveryBallotReason::QuorumLost),
            silent(4),
        ]);
        log.extend([voting(3), voting(4)]);
        assert_eq!(log.only().resolution, None);
        log.extend([end, epoch(&[1, 2, 3, 4, 5])]);
        assert_eq!(log.only().resolution, Some(Resolution::Return));
        assert_eq!(log.counts, []);
    }
}

#[test]
fn faults_of_a_running_validator_open_an_incident() {
    let symptom = || NodeVotingFault {
        code: VotingFaultCode::NotVoting,
        description: String::new(),
        last_vote_age_ms: 0,
        last_vote_or_equivocation_height: Height(1),
        reporters: Vec::new(),
    };
    let runtime = || RuntimeInfo::Process { pid: 1 };
    for fault in [
        ClusterEvent::NotVoting {
            node: node(3),
            symptom: symptom(),
        },
        ClusterEvent::Equivocated {
            node: node(3),
            symptom: symptom(),
        },
        ClusterEvent::DataLost { node: node(3) },
    ] {
        let cause = Notice::from(&fault);
        let by_hand = ClusterEvent::StartedByHand {
            node: node(3),
            runtime: runtime(),
        };
        let incident = Log::of([fault, by_hand]).only();
        assert_eq!(steps(&incident), [(Detected, 3), (Started, 3)]);
        assert_eq!(incident.cause, cause);
    }
}

#[test]
fn the_log_of_an_earlier_release_has_no_incidents() {
    let mut log = Log::of([]);
    log.detects = false;
    log.extend([
        exited(3),
        restarted(3),
        silent(4),
        ballot(RecoveryBallotReason::QuorumLost),
        spawned(5),
    ]);
    log.extend([signed(), epoch(&[1, 2, 3, 5])]);
    assert_eq!((log.shown(), log.incidents.awaited()), (vec![], vec![]));
    log.detects = true;
    log.extend([exited(4), exited(5)]);
    assert_eq!(log.only().failed_nodes, [node(5)]);
}

#[test]
fn incidents_and_their_steps_are_bounded() {
    let mut log = Log::of([silent(1), added(5, 1), spawned(5)]);
    log.extend((100..400).map(spawned));
    for _ in 0..2 * MAX_INCIDENTS {
        log.second += RELAPSE_WINDOW_MS / 1_000;
        log.extend([silent(2), voting(2)]);
    }
    for _ in 0..MAX_STEPS {
        log.extend([exited(3), restarted(3)]);
    }
    let shown = log.shown();
    assert_eq!(shown.len(), MAX_INCIDENTS);
    assert_eq!(
        steps(&shown[0]),
        [(Detected, 1), (Started, 5)],
        "an open one stays"
    );
    let crash_loop = &shown[MAX_INCIDENTS - 1];
    assert_eq!(crash_loop.steps.len(), MAX_STEPS);
    assert_eq!(crash_loop.steps[0].event_id, crash_loop.id);
}
