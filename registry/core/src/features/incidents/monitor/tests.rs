//! Incidents of a core whose validators send heartbeats.

use axolotl_common::{
    Epoch, Height, NodeId,
    registry_api::{ClientImpact, IncidentStage, Resolution, SampleTimeRange},
};
use serde_json::json;

use crate::inputs::{
    RegistryCore,
    tests::{
        cluster::{Cluster, disk},
        *,
    },
};
use crate::types::{
    cluster_event::ClusterEvent,
    effect::{Effect, EffectCollector},
};

fn impact(longest_wait_ms: Option<u32>, complete: bool) -> Option<ClientImpact> {
    Some(ClientImpact {
        longest_wait_for_block_ms: longest_wait_ms,
        covers_whole_incident: complete,
    })
}

#[test]
fn a_validator_restart_is_recorded_as_an_incident_whose_steps_survive_a_registry_restart() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    cluster.everybody(Some(9_000));
    cluster.crash_the_last();
    // One validator lags, and the restarted one waited for its own sync.
    cluster.round(&[
        (1, Some(310)),
        (2, Some(300)),
        (3, Some(4_000)),
        (4, Some(5_000)),
    ]);
    let ended = cluster.incident();
    let stages: Vec<_> = ended.steps.iter().map(|step| step.stage).collect();
    let expected = [
        IncidentStage::Detected,
        IncidentStage::Started,
        IncidentStage::Synced,
        IncidentStage::Voting,
    ];
    assert_eq!(stages, expected);
    assert_eq!(ended.resolution, Some(Resolution::Restart));
    assert_eq!(ended.impact, impact(Some(310), false));

    cluster.everybody(Some(60));
    cluster.everybody(Some(7_000));
    let measured = cluster.incident();
    assert_eq!(measured.impact, impact(Some(310), true));
    let codes = cluster.events.iter().map(|event| event.code.as_str());
    let own = [
        "incident_detected",
        "caught_up",
        "started_voting",
        "incident_measured",
    ];
    assert_eq!(
        codes.filter(|code| own.contains(code)).collect::<Vec<_>>(),
        own
    );

    cluster.restart_registry();
    assert_eq!(cluster.incident(), measured);
}

#[test]
fn an_incidents_impact_includes_a_stall_before_its_detection_but_not_idle_time() {
    for wait in [Some(650), None] {
        let mut disk = disk();
        let mut cluster = Cluster::start(&mut disk);
        cluster.everybody(None);
        cluster.without_the_last(wait);
        assert_eq!(cluster.life.core.views().incidents().incidents, []);
        (0..3).for_each(|_| cluster.without_the_last(None));
        assert_eq!(cluster.incident().impact, impact(wait, false));
        (0..2).for_each(|_| cluster.everybody(None));
        let incident = cluster.incident();
        assert_eq!(incident.resolution, Some(Resolution::Return));
        assert_eq!(incident.impact, impact(wait, true));
    }
}

#[test]
fn an_incidents_impact_is_unknown_after_lost_heartbeats_or_a_registry_restart() {
    let lose_heartbeats = |cluster: &mut Cluster<'_>| cluster.seq = cluster.seq.map(|seq| seq + 1);
    let interruptions: [fn(&mut Cluster<'_>); 2] =
        [lose_heartbeats, |cluster| cluster.restart_registry()];
    for interrupt in interruptions {
        let mut disk = disk();
        let mut cluster = Cluster::start(&mut disk);
        cluster.everybody(None);
        cluster.crash_the_last();
        interrupt(&mut cluster);
        assert_eq!(cluster.incident().resolution, None);
        (0..5).for_each(|_| cluster.everybody(Some(50)));
        let incident = cluster.incident();
        assert_eq!(incident.resolution, Some(Resolution::Restart));
        assert_eq!(incident.impact, None);
    }
}

#[test]
fn heartbeats_are_recorded_as_time_series_that_show_even_a_crash_between_two_samples() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    (0..3).for_each(|_| cluster.everybody(Some(40)));
    cluster.crash_the_last();
    (0..2).for_each(|_| cluster.everybody(Some(700)));
    (0..4).for_each(|_| cluster.without_the_last(None));
    let Life { core, at, .. } = &cluster.life;
    let samples = core.views().samples(*at, SampleTimeRange::TenMinutes, None);
    // The crash lies between two samples, and shows nevertheless.
    assert_eq!(
        samples.chain.min_voting_validators[2..4],
        [Some(4), Some(3)]
    );
    assert_eq!(
        samples.chain.longest_wait_for_block_ms[2..4],
        [Some(40), Some(700)]
    );
    assert_eq!(samples.chain.longest_wait_for_block_ms[5], Some(0));
    assert_eq!(
        samples.nodes[3].max_pending_transactions[3..],
        [Some(0), None, None]
    );
}

#[test]
fn silence_of_all_validators_opens_no_incident() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    (0..4).for_each(|_| cluster.round(&[]));
    cluster.input(RegistryCore::wake);
    let failed = cluster.events.iter().filter(|event| event.code == "failed");
    assert_eq!(failed.count(), usize::from(NODES));
    cluster.everybody(None);
    assert_eq!(cluster.life.core.views().incidents().incidents, []);
}

#[test]
fn the_current_epoch_is_logged_again_if_the_event_log_has_another_validator_set() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    let mut older = cluster.events[0].clone();
    older.code = "epoch_in_force".to_owned();
    older.data = Some(json!({ "epoch": 0, "validators": ["node1", "node2", "node3", "node9"] }));
    cluster.events = vec![older];
    cluster.restart_registry();
    cluster.everybody(None);
    let epochs = cluster
        .events
        .iter()
        .filter(|event| event.code == "epoch_in_force");
    assert_eq!(epochs.count(), 2);
    cluster.life.reconcile(&mut cluster.machine).unwrap();
    (0..4).for_each(|_| cluster.without_the_last(None));
    assert_eq!(cluster.incident().failed_nodes, [NodeId::numbered(4)]);
}

#[test]
fn an_earlier_start_with_a_clock_ahead_does_not_lengthen_a_halt() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    let halted_at = cluster.life.at;
    let mut out = EffectCollector::new(halted_at, 1_000);
    out.event(&ClusterEvent::BlocksStopped {
        epoch: Epoch(0),
        last_block_height: Height(7),
        last_block_age_s: 20,
    });
    cluster.events.extend(
        out.finish()
            .0
            .into_iter()
            .filter_map(|effect| match effect {
                Effect::Event(event) => Some(event),
                _ => None,
            }),
    );

    for later_ms in [86_400_000, 10_000] {
        cluster.life.at.wall_ms = halted_at.wall_ms + later_ms;
        cluster.restart_registry();
    }

    let halt = cluster.life.core.state().chain_progress.halt().unwrap();
    assert_eq!(halt.seconds_without_block, 30);
}
