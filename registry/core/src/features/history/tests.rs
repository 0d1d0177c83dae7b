//! Full copies, permits to prune, and the forecast for nodes that share a disk.

mod clocks;
mod copies;
mod floor;

use std::time::Duration;

use axolotl_common::{
    Height, NodeId,
    registry_api::{
        BlockRetentionReport, DataBudget, Directive, Heartbeat, NodeResourceUsage, Notice,
        OldBlocksOffer,
    },
};

use super::{
    disks::disk_warnings,
    expiry, restoration,
    retention::DataRetention,
    review, serving,
    types::{KeptData, Release},
    volumes,
};
use crate::{
    DiskWarning, Now,
    cluster::{Cluster, tests::*},
    kernel::{fleet::backoff::RestartUrgency, handlers::heartbeats, recovery::Recovery},
    types::{
        disks::VolumeToExpand,
        effect::{ClockReadings, Effect, EffectCollector},
        instance::{CrashCause, InstanceExit},
        node::{DepartureKind, NodeRecord},
        recovery_state::StoreProvenance,
        rights::SeatApproval,
        stored::StoreContents,
    },
    views::status,
};

const GIB: u64 = 1 << 30;

/// Four validators and node5 without a seat, each with a budget of 8 GiB, and the registry's store.
struct Network {
    state: Cluster,
    now: Now,
    /// The wall clock at the registry's start, by its present setting.
    start_wall_ms: u64,
    beats: Vec<Heartbeat>,
    stored: StoreContents,
    /// The offers in the answer to the last heartbeat.
    offers: Vec<OldBlocksOffer>,
    /// Writes to the store so far.
    writes: usize,
}

impl Network {
    fn new(used_gib: u64) -> Self {
        let mut state = state(4);
        state.kernel.rules.full_history_node_count = Some(2);
        let mut beats = Vec::new();
        for i in 1..=5 {
            beat(&mut state, AT, i, 100);
            let node = state
                .kernel
                .nodes
                .all_mut()
                .get_mut(&NodeId::numbered(i.into()))
                .unwrap();
            node.volatile.control_stream_number = 1;
            node.record.seat_approval = SeatApproval::Approved;
            let beat = &mut node.volatile.last_heartbeat.as_mut().unwrap().1;
            let budget = DataBudget {
                limit_bytes: 8 * GIB,
                used_bytes: used_gib * GIB,
            };
            beat.block_retention = Some(BlockRetentionReport {
                data_size_budget: Some(budget),
                ..BlockRetentionReport::default()
            });
            beats.push(beat.clone());
        }
        Self {
            state,
            now: AT,
            start_wall_ms: 0,
            beats,
            stored: StoreContents::default(),
            offers: Vec::new(),
            writes: 0,
        }
    }

    /// Two full copies have promised.
    fn pruning() -> Self {
        let mut network = Self::new(10);
        network.history(1).keeps_every_block = true;
        network.history(2).keeps_every_block = true;
        network.round(&ALL);
        network
    }

    fn history(&mut self, node: usize) -> &mut BlockRetentionReport {
        self.beats[node - 1].block_retention.as_mut().unwrap()
    }

    fn record(&mut self, node: u64) -> &mut NodeRecord {
        let nodes = self.state.kernel.nodes.all_mut();
        &mut nodes.get_mut(&NodeId::numbered(node)).unwrap().record
    }

    /// Lets nodes report ten seconds later. Returns the directives that they get.
    fn round(&mut self, nodes: &[u8]) -> Vec<(u8, Directive)> {
        self.now += Duration::from_secs(10);
        let now = self.now;
        let wall_ms = self.start_wall_ms + now.as_millis() as u64;
        let recovery = Recovery::new(
            StoreContents::default().recovery(),
            self.state.kernel.rules.timings,
        );
        let mut out = EffectCollector::new(
            ClockReadings {
                monotonic_now: now,
                wall_ms,
            },
            1,
        );
        for i in nodes {
            let beat = &mut self.beats[usize::from(*i) - 1];
            beat.sequence_number = now.as_millis() as u64;
            heartbeats::heartbeat(
                &mut self.state.kernel,
                now,
                wall_ms,
                &key(*i).public(),
                beat.clone(),
            )
            .unwrap();
        }
        let mut orders = Vec::new();
        for i in nodes {
            self.offers = restoration::heard(&mut self.state, &key(*i).public(), &mut out);
            review(
                &mut self.state.kernel,
                &recovery,
                &key(*i).public(),
                &self.offers,
                &mut out,
            );
            let taken = self
                .state
                .kernel
                .nodes
                .take_queued_directives(&member(*i).node_id);
            orders.extend(taken.into_iter().map(|order| (*i, order)));
        }
        self.persist(out);
        orders
    }

    fn persist(&mut self, out: EffectCollector) {
        for effect in out.finish().0 {
            if let Effect::Persist(write) = effect {
                self.stored.write(&write).unwrap();
                self.writes += 1;
            }
        }
    }

    /// Returns the height below which node4 may prune after another round.
    fn permit(&mut self) -> Option<u64> {
        self.round(&ALL).into_iter().find_map(|order| match order {
            (4, Directive::Prune { below, .. }) => Some(below.0),
            _ => None,
        })
    }

    /// Returns the full copies in the store.
    fn designated(&self) -> Vec<u64> {
        let records = self
            .stored
            .nodes
            .values()
            .filter(|record| record.is_designated_full_history_node);
        records.map(|record| record.node_number).collect()
    }

    fn warnings(&self) -> Vec<DiskWarning> {
        disk_warnings(&self.state.kernel, self.now, 0, &[])
    }
}

const ALL: [u8; 5] = [1, 2, 3, 4, 5];
type Change = fn(&mut Network);

fn missing(have: usize, first_block_held: bool) -> DiskWarning {
    DiskWarning::FullCopiesMissing {
        have,
        wanted: 2,
        first_block_held,
    }
}

fn disk_with(data_gib: u64, free_gib: u64) -> NodeResourceUsage {
    NodeResourceUsage {
        cpu_percent: 0,
        memory_bytes: 0,
        disk_free_bytes: free_gib * GIB,
        disk_total_bytes: (data_gib + free_gib) * GIB,
        disk_id: 0,
        data_directory_bytes: data_gib * GIB,
        read_load: None,
        finality_latency: None,
    }
}

#[test]
fn no_node_is_chosen_to_keep_all_blocks_until_a_trusted_node_nears_its_disk_budget() {
    let mut network = Network::new(5);
    assert_eq!(
        (network.round(&ALL), network.designated()),
        (vec![], vec![])
    );
    assert_eq!(network.warnings(), []);
    network.record(5).seat_approval = SeatApproval::Revoked;
    network
        .history(5)
        .data_size_budget
        .as_mut()
        .unwrap()
        .used_bytes = 9 * GIB;
    assert_eq!(network.round(&ALL), [], "a stranger's report");
}

#[test]
fn full_history_nodes_are_chosen_by_disk_budget_zone_and_the_blocks_that_they_hold() {
    let table: [(&str, Change, &[u64]); 8] = [
        ("the oldest validators", |_| {}, &[1, 2]),
        (
            "a quorum by default",
            |network| network.state.kernel.rules.full_history_node_count = None,
            &[1, 2, 3],
        ),
        (
            "no budget",
            |network| network.history(5).data_size_budget = None,
            &[1, 5],
        ),
        (
            "HISTORY_BLOCKS",
            |network| network.beats[0].block_retention = None,
            &[2, 3],
        ),
        (
            "another zone",
            |network| network.record(4).zone = "b".parse().ok(),
            &[1, 4],
        ),
        (
            "pruned",
            |network| network.beats[1].oldest_held_block = Height(9),
            &[1, 3],
        ),
        (
            "a promise that the store lacks",
            |network| network.history(4).keeps_every_block = true,
            &[1, 4],
        ),
        (
            "a restored store",
            |network| network.state.kernel.store_provenance = StoreProvenance::Restored,
            &[],
        ),
    ];
    for (case, change, expected) in table {
        let mut network = Network::new(6);
        change(&mut network);
        network.round(&ALL);
        assert_eq!(network.designated(), expected, "{case}");
    }
}

#[test]
fn a_silent_full_history_node_gets_a_successor_after_ten_minutes_however_the_clock_is_set() {
    const DAY_MS: u64 = 86_400_000;
    for set_to_ms in [0, 2 * DAY_MS] {
        let mut network = Network::pruning();
        network.start_wall_ms = DAY_MS;
        (0..60).for_each(|_| _ = network.round(&ALL));

        network.start_wall_ms = set_to_ms;
        (0..59).for_each(|_| _ = network.round(&[2, 3, 4, 5]));
        assert_eq!(network.designated(), [1, 2], "{set_to_ms}");

        network.round(&[2, 3, 4, 5]);
        assert_eq!(network.designated(), [1, 2, 3], "{set_to_ms}");
    }
}

#[test]
fn pruning_waits_until_the_chosen_nodes_confirm_that_they_keep_every_block() {
    let mut network = Network::new(10);
    let keep = [(1, Directive::KeepHistory), (2, Directive::KeepHistory)];
    assert_eq!(network.round(&ALL), keep);
    assert_eq!(network.round(&ALL), keep, "they may have been lost");
    assert_eq!(network.warnings(), [missing(0, true)]);

    network.history(1).keeps_every_block = true;
    network.history(2).keeps_every_block = true;
    network
        .history(3)
        .data_size_budget
        .as_mut()
        .unwrap()
        .used_bytes = 8 * GIB;
    let permit = Directive::Prune {
        below: Height(100),
        full_copy_holders: vec![key(1).public(), key(2).public()],
    };
    assert_eq!(network.round(&ALL), [(4, permit.clone()), (5, permit)]);
    let warnings = network.warnings();
    assert!(
        matches!(
            warnings[..],
            [DiskWarning::OverBudget {
                used_mib: 10_240,
                ..
            }]
        ),
        "{warnings:?}"
    );
}

#[test]
fn pruning_is_permitted_only_for_blocks_that_every_full_history_node_holds() {
    let table: [(&str, Change, Option<u64>); 9] = [
        ("complete", |_| {}, Some(100)),
        (
            "lags",
            |network| network.beats[1].height = Height(40),
            Some(40),
        ),
        (
            "backfills",
            |network| network.beats[1].oldest_held_block = Height(2),
            None,
        ),
        (
            "lacks receipts",
            |network| network.beats[1].damaged_block_ranges = [Height(7)].into_iter().collect(),
            None,
        ),
        ("syncs", |network| network.beats[1].is_syncing = true, None),
        (
            "damaged",
            |network| network.history(2).has_damaged_blocks = true,
            None,
        ),
        (
            "lost its data",
            |network| network.beats[1].is_data_directory_lost = true,
            None,
        ),
        (
            "rolled back",
            |network| network.beats[1].block_retention = None,
            None,
        ),
        (
            "leaves",
            |network| network.record(2).requested_departure = Some(DepartureKind::Drain),
            None,
        ),
    ];
    for (case, change, expected) in table {
        let mut network = Network::pruning();
        change(&mut network);
        assert_eq!(network.permit(), expected, "{case}");
    }
}

#[test]
fn a_full_history_node_is_replaced_only_after_a_long_silence() {
    let mut network = Network::pruning();
    for _ in 0..59 {
        network.round(&[2, 3, 4, 5]);
    }
    assert_eq!(network.designated(), [1, 2]);
    assert_eq!(network.round(&[2, 3, 4, 5]), [(3, Directive::KeepHistory)]);
    assert_eq!(network.designated(), [1, 2, 3]);
}

#[test]
fn a_new_full_history_node_needs_disk_space_for_the_largest_existing_copy() {
    let without_room = || {
        let mut network = Network::pruning();
        network.beats[0].resource_usage = Some(disk_with(100, 100));
        network.beats[2].resource_usage = Some(disk_with(10, 2));
        network.beats[3].resource_usage = Some(disk_with(10, 100));
        network.round(&ALL);
        // Only the record of node1 still has its size.
        network.record(1).requested_departure = Some(DepartureKind::Drain);
        network.state.kernel.nodes.note_exit(&NodeId::numbered(1));
        network.round(&ALL[1..]);
        network
    };
    let mut network = without_room();
    assert_eq!(network.designated(), [1, 2]);
    assert_eq!(network.warnings(), [missing(1, true)]);
    network.beats[3].resource_usage = Some(disk_with(10, 120));
    network.round(&ALL[1..]);
    assert_eq!(network.designated(), [1, 2, 4]);

    let mut network = without_room();
    network.state.kernel.nodes.note_exit(&NodeId::numbered(3));
    network.beats[2].resource_usage = None;
    network.round(&ALL[1..]);
    assert_eq!(network.designated(), [1, 2], "node3 has just restarted");
    for _ in 0..6 {
        network.round(&ALL[1..]);
    }
    assert_eq!(network.designated(), [1, 2, 3], "it never reports sizes");
}

#[test]
fn no_full_history_node_is_chosen_unless_a_trusted_node_holds_the_first_block() {
    let mut network = Network::new(10);
    for beat in &mut network.beats[..4] {
        beat.oldest_held_block = Height(60);
    }
    network.record(5).seat_approval = SeatApproval::Revoked;
    assert_eq!(network.round(&ALL), [], "only a stranger holds it");
    assert_eq!(network.warnings(), [missing(0, false)]);
    network.record(5).seat_approval = SeatApproval::Approved;
    network.beats[4].height = Height(0);
    assert_eq!(network.round(&ALL), [], "a new node holds no block");
    network.beats[4].height = Height(100);
    network.round(&ALL);
    assert_eq!(network.designated(), [1, 2]);
}

#[test]
fn a_departing_full_history_node_and_its_data_stay_until_a_successor_keeps_every_block() {
    let mut network = Network::pruning();
    let kept = KeptData {
        ordered_step: None,
        file_system_id: None,
        node: NodeId::numbered(7),
        was_validator: false,
        was_archive_node: false,
        contradicts_authority_record: false,
        head_height: Height(50),
        oldest_held_height: Height(1),
        removed_at_unix_ms: 0,
        is_key_destroyed: true,
        operator_release_state: Release::None,
    };
    network.state.removed_node_data_retention =
        DataRetention::restored([kept].into_iter(), Duration::ZERO, 0);
    let is_needed = |network: &Network| {
        let Network { state, now, .. } = network;
        let serves = serving::serves_history(
            &state.kernel,
            &NodeId::numbered(5),
            &state.kernel.liveness_verdicts(*now),
        );
        (
            serves,
            expiry::kept_data_status(state, *now)[0]
                .retention_reason
                .is_some(),
        )
    };
    // node5 was the second full copy. node2 has every block, and may prune at any time.
    network.history(2).keeps_every_block = false;
    network.record(2).is_designated_full_history_node = false;
    network.record(5).is_designated_full_history_node = true;
    network.record(5).requested_departure = Some(DepartureKind::Drain);
    network.beats[2].oldest_held_block = Height(60);
    network.round(&ALL);
    assert_eq!(is_needed(&network), (true, true));
    network.history(2).keeps_every_block = true;
    network.round(&ALL);
    assert_eq!(is_needed(&network), (false, false));
}

#[test]
fn a_drained_full_history_node_runs_until_other_nodes_are_known_to_hold_its_blocks() {
    let mut network = Network::pruning();
    network.record(5).is_designated_full_history_node = true;
    network.record(5).requested_departure = Some(DepartureKind::Drain);
    let serves = |network: &Network| {
        let Network { state, now, .. } = network;
        serving::serves_history(
            &state.kernel,
            &NodeId::numbered(5),
            &state.kernel.liveness_verdicts(*now),
        )
    };
    // As after a restart of the registry.
    for number in 1..=5 {
        network
            .state
            .kernel
            .nodes
            .note_exit(&NodeId::numbered(number));
    }
    assert!(serves(&network), "nobody has reported");
    network.round(&[1, 5]);
    assert!(serves(&network), "one copy, and nobody backfills");
    network.round(&ALL);
    assert!(!serves(&network));
}

#[test]
fn the_stored_disk_growth_rate_ignores_another_node_syncing_on_the_same_disk() {
    let mut network = Network::new(1);
    network.state.kernel.rules.disk_forecast_window = Duration::from_secs(720);
    // node1 and node2 share a disk, which grows by 1 MB a round: 8.64 GB a day.
    let mut free = 50_000_000_000;
    let mut run = |network: &mut Network, rounds, step| {
        for _ in 0..rounds {
            free -= step;
            for beat in &mut network.beats[..2] {
                beat.resource_usage = Some(NodeResourceUsage {
                    cpu_percent: 0,
                    memory_bytes: 0,
                    disk_free_bytes: free,
                    disk_total_bytes: 120 * GIB,
                    disk_id: 7,
                    data_directory_bytes: GIB,
                    read_load: None,
                    finality_latency: None,
                });
            }
            network.round(&[2, 1]);
        }
    };
    run(&mut network, 10, 1_000_000);
    network.beats[1].is_syncing = true;
    run(&mut network, 10, 100_000_000);
    let first = NodeId::numbered(1);
    let status = status::status(
        &network.state,
        network.now,
        status::StatusOverview::default(),
    );
    assert_eq!(status.nodes[&first].disk_full_in_days, Some(5));
    let warnings = network.warnings();
    assert!(
        matches!(warnings[..], [DiskWarning::DiskFillsUp { days: 5, .. }]),
        "{warnings:?}"
    );
    let stored = network.stored.nodes[&first].disk_growth.unwrap();
    assert!(
        stored.disk_bytes_per_day.abs_diff(8_640_000_000) < 1_000,
        "{stored:?}"
    );
}

#[test]
fn the_volume_of_a_node_that_exited_on_a_full_disk_is_listed_for_expansion() {
    let mut state = state(4);
    for (number, code) in [(1, "disk_full"), (2, "no_port")] {
        let label = manage(&mut state, number);
        let fault = Notice::new(code, "cannot start");
        let exit = InstanceExit::Crash(CrashCause::StartFailed { fault });
        state.kernel.managed_nodes.note_exit(
            &label,
            exit,
            RestartUrgency::Validator,
            &mut output(),
        );
    }
    let full = VolumeToExpand {
        node: NodeId::numbered(1),
        current_size_bytes: None,
    };
    assert_eq!(volumes::volumes_to_expand(&state.kernel, AT), [full]);
    beat(&mut state, AT, 1, 100);
    assert_eq!(
        volumes::volumes_to_expand(&state.kernel, AT),
        [],
        "it runs again"
    );
}
