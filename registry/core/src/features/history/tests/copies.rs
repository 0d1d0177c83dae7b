//! Counting the copies of old blocks, restoring them, and making room.

use axolotl_common::{
    BlockRanges, ProcessId,
    registry_api::{BlockDamageReport, UNFIT_CONFLICT},
};

use super::*;
use crate::{
    features::history::{
        restoration::{accept_loss, offer, wanted_readers},
        types::KeptStep,
        warnings::{HistoryWarning, warnings},
    },
    types::refusal::CallRefusal,
};

const VALIDATORS: [u8; 4] = [1, 2, 3, 4];

pub(super) fn blocks(first: u64, last: u64) -> BlockRanges {
    BlockRanges::of(Height(first), Height(last))
}

fn labels(numbers: &[u64]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId::numbered).collect()
}

fn missing(blocks: BlockRanges, nodes: &[u64]) -> HistoryWarning {
    HistoryWarning::HistoryMissing {
        blocks,
        nodes: labels(nodes),
        fault: None,
        archived: BlockRanges::default(),
        needs_full_node: false,
    }
}

fn restoring(blocks: BlockRanges) -> HistoryWarning {
    HistoryWarning::HistoryRestoring { blocks }
}

impl Network {
    /// Validators without a budget that hold the blocks from 61 on. node5, which never had more, has stopped reporting.
    pub(super) fn replaced() -> Self {
        let mut network = Self::new(0);
        for beat in &mut network.beats {
            (beat.oldest_held_block, beat.configured_oldest_block) = (Height(61), Height(1));
            beat.block_retention = Some(BlockRetentionReport::default());
        }
        network.round(&ALL);
        network.wait(20);
        network
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds / 10 {
            self.round(&VALIDATORS);
        }
    }

    /// Keeps the data of replaced nodes, of which nothing is known but that they reached block 70.
    pub(super) fn keep(&mut self, numbers: &[u64], change: impl Fn(&mut KeptData)) {
        let data = |number: &u64| {
            let mut data = KeptData {
                node: NodeId::numbered(*number),
                was_validator: true,
                contradicts_authority_record: false,
                head_height: Height(70),
                oldest_held_height: Height(0),
                removed_at_unix_ms: *number,
                is_key_destroyed: true,
                operator_release_state: Release::None,
                was_archive_node: false,
                ordered_step: None,
                file_system_id: None,
            };
            change(&mut data);
            data
        };
        self.state.removed_node_data_retention = DataRetention::restored(
            numbers.iter().map(data),
            self.state.kernel.rules.replaced_validator_data_ttl,
            0,
        );
    }

    /// Lets the reader of a node's data call. Returns whether it is to go on.
    fn read(&mut self, number: u8, holds: &BlockRanges) -> bool {
        let offered = OldBlocksOffer {
            serving_process_id: ProcessId([number; 16]),
            data_source_node: Some(NodeId::numbered(number.into())),
            offered_blocks: Some(holds.clone()),
        };
        let work = offer(&mut self.state, offered, true, self.now).unwrap();
        !work.blocks_no_node_holds.intersection(holds).is_empty()
    }

    pub(super) fn readers(&mut self) -> Vec<NodeId> {
        wanted_readers(&mut self.state, self.now)
    }

    pub(super) fn copies(&self) -> Vec<HistoryWarning> {
        warnings(&self.state, self.now)
    }

    fn erased(&self) -> Vec<NodeId> {
        let places = expiry::kept_instances(
            &self.state,
            &self.state.kernel.liveness_verdicts(self.now),
            self.now,
        );
        let erased = places
            .into_iter()
            .filter(|place| place.due_step == Some(KeptStep::Erase));
        erased.map(|place| place.label).collect()
    }

    fn report_disks(&mut self, disk_id: u32, free_mib: u64) {
        for beat in &mut self.beats {
            beat.resource_usage = Some(NodeResourceUsage {
                cpu_percent: 0,
                memory_bytes: 0,
                disk_free_bytes: free_mib << 20,
                disk_total_bytes: 100 * GIB,
                disk_id,
                data_directory_bytes: 3 * GIB,
                read_load: None,
                finality_latency: None,
            });
        }
        self.wait(10);
    }
}

#[test]
fn blocks_that_no_running_node_holds_are_reported_missing_with_the_offline_node_that_has_them() {
    let mut network = Network::replaced();
    assert_eq!(network.copies(), [missing(blocks(1, 60), &[])]);
    network.beats[4].oldest_held_block = Height(1);
    network.round(&ALL);
    assert_eq!(
        network.copies(),
        [],
        "node5 holds them, and the others have only just started"
    );
    network.wait(20);
    assert_eq!(network.copies(), [missing(blocks(1, 60), &[5])]);
}

#[test]
fn blocks_count_as_missing_unless_a_trusted_node_holds_them_intact() {
    let changes: [(Change, BlockRanges); 4] = [
        (
            |network| network.record(5).seat_approval = SeatApproval::Undecided,
            blocks(1, 60),
        ),
        (
            |network| network.beats[4].is_data_directory_lost = true,
            blocks(1, 60),
        ),
        (
            |network| network.beats[4].unfit_to_vote_reason = Some(Notice::new(UNFIT_CONFLICT, "")),
            blocks(1, 60),
        ),
        (
            |network| network.beats[4].damaged_block_ranges = blocks(7, 9),
            blocks(7, 9),
        ),
    ];
    for (index, (change, expected)) in changes.into_iter().enumerate() {
        let mut network = Network::replaced();
        network.beats[4].oldest_held_block = Height(1);
        change(&mut network);
        network.round(&ALL);
        let [HistoryWarning::HistoryMissing { blocks, .. }] = &network.copies()[..] else {
            panic!("{index}: {:?}", network.copies());
        };
        assert_eq!(*blocks, expected, "{index}");
    }
}

#[test]
fn a_damage_report_or_configured_pruning_causes_no_missing_history_warning() {
    let mut network = Network::replaced();
    for beat in &mut network.beats {
        (beat.block_retention, beat.configured_oldest_block) = (None, Height(61));
        beat.block_damage = Some(BlockDamageReport {
            lowest_unrepaired_block: Some(Height(80)),
        });
    }
    network.round(&ALL);
    network.wait(600);
    assert_eq!(network.copies(), []);
    network.beats[0].configured_oldest_block = Height(41);
    network.wait(10);
    assert_eq!(network.copies(), [missing(blocks(41, 60), &[])]);
}

#[test]
fn a_single_copy_is_a_condition_only_while_no_backfill_progresses() {
    let mut network = Network::replaced();
    network.beats[0].oldest_held_block = Height(1);
    for oldest in (50..60).rev() {
        network.beats[1].oldest_held_block = Height(oldest);
        network.wait(120);
        assert_eq!(network.copies(), []);
    }
    network.wait(120);
    let low = HistoryWarning::HistoryCopiesLow {
        blocks: blocks(1, 49),
        wanted: 2,
        nodes: labels(&[2, 3, 4]),
    };
    assert_eq!(network.copies(), [low]);
    network.beats[1].oldest_held_block = Height(1);
    network.wait(600);
    assert_eq!(network.copies(), []);
}

#[test]
fn data_of_removed_nodes_is_probed_in_turn_and_served_until_a_node_has_the_missing_blocks() {
    let mut network = Network::replaced();
    network.keep(&[11, 12, 13, 14], |_| {});
    assert_eq!(network.copies(), [restoring(blocks(1, 60))]);
    assert_eq!(network.readers(), labels(&[11, 12]));
    assert!(
        !network.read(11, &BlockRanges::default()),
        "its disk was wiped"
    );
    assert!(network.read(12, &blocks(1, 30)));
    assert!(!network.read(14, &blocks(1, 70)), "nobody has started it");
    assert_eq!(
        network.readers(),
        labels(&[13, 14]),
        "the newest blocks come first"
    );
    network.now += Duration::from_secs(5);
    assert!(network.read(13, &blocks(20, 70)));
    network.now -= Duration::from_secs(5);
    network.wait(10);
    let offered = Vec::from_iter(
        network
            .offers
            .iter()
            .filter_map(|offer| offer.data_source_node.clone()),
    );
    assert_eq!(offered, labels(&[13]));
    network.beats[2].oldest_held_block = Height(1);
    network.wait(10);
    assert_eq!((network.readers(), network.copies()), (vec![], vec![]));
    assert!(!network.read(13, &blocks(20, 70)));
}

#[test]
fn blocks_below_a_gap_in_a_removed_nodes_data_are_reported_as_missing_not_as_being_restored() {
    let mut network = Network::replaced();
    network.keep(&[11], |_| {});
    network.readers();
    network.read(11, &blocks(1, 30).union(&blocks(40, 70)));
    assert_eq!(
        network.copies(),
        [missing(blocks(1, 39), &[]), restoring(blocks(40, 60))]
    );
}

#[test]
fn blocks_are_reported_missing_if_the_reader_of_a_removed_nodes_data_is_silent_or_stalls() {
    let fault = |network: &Network| match &network.copies()[..] {
        [
            HistoryWarning::HistoryMissing {
                fault: Some(fault), ..
            },
        ] => Some(fault.code.clone()),
        _ => None,
    };
    let mut network = Network::replaced();
    network.keep(&[11], |_| {});
    network.readers();
    network.wait(60);
    assert_eq!(network.readers(), []);
    assert_eq!(fault(&network).as_deref(), Some("reader_silent"));
    network.wait(120);
    assert_eq!(network.readers(), labels(&[11]), "it is tried again");
    assert_eq!(fault(&network).as_deref(), Some("reader_silent"));
    for second in 0..200 {
        assert!(network.read(11, &blocks(1, 70)));
        assert_eq!(
            fault(&network).as_deref(),
            (second >= 180).then_some("stalled"),
            "{second}"
        );
        network.now -= Duration::from_secs(9);
        network.wait(10);
    }
}

#[test]
fn an_accepted_block_loss_is_stored_covers_only_missing_blocks_and_ends_when_they_return() {
    let mut network = Network::replaced();
    let mut out = EffectCollector::new(
        ClockReadings {
            monotonic_now: network.now,
            wall_ms: 0,
        },
        1,
    );
    assert_eq!(
        accept_loss(&mut network.state, &blocks(61, 99), &mut out),
        Err(CallRefusal::NothingMissing)
    );
    accept_loss(&mut network.state, &blocks(1, 99), &mut out).unwrap();
    for effect in out.finish().0 {
        if let Effect::Persist(write) = effect {
            network.stored.write(&write).unwrap();
        }
    }
    assert_eq!(network.stored.accepted_block_loss.blocks, blocks(1, 60));
    assert_eq!(network.copies(), []);

    network.keep(&[11], |data| data.operator_release_state = Release::Time);
    assert_eq!(
        (network.readers(), network.erased()),
        (labels(&[11]), vec![]),
        "it may be a copy"
    );
    network.read(11, &blocks(65, 70));
    assert_eq!(network.erased(), labels(&[11]));

    network.beats[0].oldest_held_block = Height(31);
    network.wait(10);
    assert_eq!(network.stored.accepted_block_loss.blocks, blocks(1, 30));
    network.beats[0].oldest_held_block = Height(61);
    network.keep(&[], |_| {});
    network.wait(10);
    assert_eq!(network.copies(), [missing(blocks(31, 60), &[])]);
}

#[test]
fn unneeded_data_of_removed_nodes_is_erased_one_by_one_when_its_disk_has_no_room_for_a_node() {
    let mut network = Network::replaced();
    network.keep(&[11, 12], |data| {
        (data.oldest_held_height, data.file_system_id) = (Height(61), Some(7));
    });
    for (disk, free_mib, erased) in [
        (7, 4_000, vec![]),
        (8, 100, vec![]),
        (7, 2_559, labels(&[11])),
    ] {
        network.report_disks(disk, free_mib);
        assert_eq!(network.erased(), erased, "{disk} {free_mib}");
    }
    let mut out = EffectCollector::new(
        ClockReadings {
            monotonic_now: network.now,
            wall_ms: 0,
        },
        1,
    );
    network
        .state
        .removed_node_data_retention
        .erased(&NodeId::numbered(11), &mut out);
    assert_eq!(network.erased(), [], "the figures are from before");
    network.report_disks(7, 2_559);
    assert_eq!(network.erased(), labels(&[12]));
}

#[test]
fn a_removed_nodes_data_is_erased_to_make_room_for_a_replacement_unless_it_is_the_last_copy() {
    let mut network = Network::replaced();
    network.keep(&[11], |data| data.file_system_id = Some(7));
    network.report_disks(7, 100);
    let lose_quorum = |network: &mut Network| {
        for _ in 0..12 {
            network.round(&[1, 2]);
        }
    };
    lose_quorum(&mut network);
    assert_eq!(network.erased(), [], "it has the last copy");
    network.beats[0].oldest_held_block = Height(1);
    network.wait(10);
    assert_eq!(network.erased(), [], "no seat is vacant");
    lose_quorum(&mut network);
    assert_eq!(network.erased(), labels(&[11]));
    network.keep(&[11], |data| {
        (data.file_system_id, data.is_key_destroyed) = (Some(7), false);
    });
    assert_eq!(network.erased(), [], "it may be a survivor");
    network.keep(&[11], |data| data.file_system_id = Some(7));
    network.beats[0].damaged_block_ranges = blocks(5, 5);
    lose_quorum(&mut network);
    assert_eq!(network.erased(), [], "it has the last receipts of a block");
}
