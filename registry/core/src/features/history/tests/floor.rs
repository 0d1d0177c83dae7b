//! The floor stays while nodes fail, and rises by an operator's decision.

use axolotl_common::{
    BlockRanges,
    registry_api::{ArchivedBlock, ArchiverReport, HistoryFloor},
};

use super::{copies::blocks, *};
use crate::{
    features::history::{
        floor::{self, HistoryFloorState},
        restoration::accept_loss,
        types::{Depth, StoredFloor},
        warnings::HistoryWarning,
    },
    operator::OperatorHandler,
};

const HEAD: u64 = 5_000;
const HISTORY_BLOCKS: u64 = 1_000;
const EVERYTHING: HistoryFloor = HistoryFloor {
    oldest_block: Height(1),
    blocks_kept_below_head: None,
};

impl Network {
    /// Validators with `HISTORY_BLOCKS`, and node5 with this setting, or with every block. All have
    /// reported.
    fn mixed(of_node5: Option<u64>) -> Self {
        let mut network = Self::new(0);
        for node in 1..=4 {
            network.limit(node, HEAD, HISTORY_BLOCKS);
        }
        network.limit(5, HEAD, of_node5.unwrap_or(HEAD));
        network.beats[4].block_retention = of_node5.is_none().then(BlockRetentionReport::default);
        network.round(&ALL);
        network
    }

    /// Lets a node hold exactly what its `HISTORY_BLOCKS` asks for at this head.
    fn limit(&mut self, node: usize, head: u64, kept: u64) {
        let beat = &mut self.beats[node - 1];
        beat.block_retention = None;
        beat.height = Height(head);
        beat.oldest_held_block = Height(head.saturating_sub(kept).max(1));
        beat.configured_oldest_block = beat.oldest_held_block;
    }

    /// Lets the validators report this head.
    fn advance(&mut self, head: u64) {
        for node in 1..=4 {
            self.limit(node, head, HISTORY_BLOCKS);
        }
        self.wait(10);
    }

    fn output(&self) -> EffectCollector {
        let at = ClockReadings {
            monotonic_now: self.now,
            wall_ms: 0,
        };
        EffectCollector::new(at, 1)
    }

    /// Reads the floor from the store again, as a start of the registry does.
    fn reload(&mut self) {
        self.state.history_floor = HistoryFloorState::restored(
            self.stored.block_retention_floor.clone(),
            self.stored.nodes.values(),
        );
    }

    fn leave(&mut self, node: u64, how: DepartureKind) {
        let timings = self.state.kernel.rules.timings;
        let mut out = self.output();
        let mut operator = OperatorHandler {
            cluster: &mut self.state,
            recovery: &Recovery::new(StoreContents::default().recovery(), timings),
            effects: &mut out,
        };
        operator
            .drain_or_delete(&NodeId::numbered(node), how)
            .unwrap();
        self.persist(out);
    }

    fn accept(&mut self, lost: &BlockRanges) {
        let mut out = self.output();
        accept_loss(&mut self.state, lost, &mut out).unwrap();
        self.persist(out);
    }

    fn missing(&self) -> BlockRanges {
        match &self.copies()[..] {
            [] => BlockRanges::default(),
            [HistoryWarning::HistoryMissing { blocks, .. }] => blocks.clone(),
            others => panic!("{others:?}"),
        }
    }

    /// Lets an archiver report that it fails, and that its archive has these blocks.
    fn archive(&mut self, oldest: u64, newest: u64) {
        let progress = ArchiverReport {
            newest_restorable_block: Some(ArchivedBlock {
                height: Height(newest),
                timestamp: 0,
                was_head_of_source_node: true,
            }),
            oldest_archived_block: Some(Height(oldest)),
            current_error: Some("the packs are in cold storage".to_owned()),
            ..ArchiverReport::default()
        };
        let at = self.output().input_time;
        self.state.archive_lag.report(at, Height(newest), progress);
    }
}

#[test]
fn the_blocks_of_a_full_node_are_missing_while_it_is_down() {
    let mut network = Network::mixed(None);
    assert_eq!(network.copies(), []);

    network.wait(20);
    network.reload();
    let expected = HistoryWarning::HistoryMissing {
        blocks: blocks(1, 3_999),
        nodes: vec![NodeId::numbered(5)],
        fault: None,
        archived: BlockRanges::default(),
        needs_full_node: true,
    };
    assert_eq!(network.copies(), [expected]);
    assert_eq!(floor::shown(&network.state), Some(EVERYTHING));

    network.round(&ALL);
    assert_eq!(network.copies(), []);
}

#[test]
fn a_forgotten_non_pruning_nodes_blocks_stay_required_until_another_node_takes_its_role() {
    let mut network = Network::mixed(None);
    network.state.kernel.nodes.forget(&NodeId::numbered(5));
    network.keep(&[5], |_| {});
    network.wait(20);
    assert_eq!(network.missing(), blocks(1, 3_999));
    assert_eq!(network.readers(), [], "no node would take its blocks");

    network.beats[0].block_retention = Some(BlockRetentionReport::default());
    network.wait(10);
    assert_eq!(network.readers(), [NodeId::numbered(5)]);

    network.advance(HEAD);
    assert_eq!(network.copies(), [], "the last full node has a limit now");
}

#[test]
fn only_an_operators_decision_raises_the_oldest_height_that_the_cluster_must_keep() {
    let changes: [(Change, bool); 5] = [
        (|network| network.leave(5, DepartureKind::Drain), false),
        (
            |network| network.record(5).seat_approval = SeatApproval::Revoked,
            false,
        ),
        (|network| network.leave(5, DepartureKind::Delete), true),
        (|network| network.accept(&blocks(1, 3_999)), true),
        (
            |network| {
                network.limit(5, HEAD, HISTORY_BLOCKS);
                network.round(&ALL);
            },
            true,
        ),
    ];
    for (index, (change, is_raised)) in changes.into_iter().enumerate() {
        let mut network = Network::mixed(None);
        network.wait(20);
        change(&mut network);
        network.reload();

        // The validators go on pruning.
        network.advance(9_000);
        network.advance(9_001);
        let floor = floor::shown(&network.state).unwrap().at(Height(9_001));
        if is_raised {
            assert_eq!(network.copies(), [], "{index}");
            assert!(
                floor >= network.beats[0].oldest_held_block,
                "{index}: {floor}"
            );
        } else {
            assert_eq!(network.missing(), blocks(1, 8_000), "{index}");
            assert_eq!(floor, Height(1), "{index}");
        }
    }
}

#[test]
fn the_node_with_the_longest_retention_sets_the_oldest_height_that_the_cluster_must_keep() {
    let mut network = Network::mixed(Some(4_096));
    network.wait(20);
    network.reload();
    assert_eq!(network.missing(), blocks(HEAD - 4_096 + 256, 3_999));
}

#[test]
fn if_all_nodes_prune_no_blocks_are_reported_missing_and_writes_to_the_registry_store_stop() {
    let mut network = Network::new(0);
    network.limit(5, 100, HISTORY_BLOCKS);
    network.advance(100);
    network.round(&ALL);

    // node5 is down from here on.
    for head in (100..2_000).step_by(7) {
        network.advance(head);
        assert_eq!(network.copies(), [], "{head}");
    }
    assert!(network.writes <= 5 * 5, "{} writes", network.writes);

    let before = (network.writes, floor::shown(&network.state));
    for head in (2_000..200_000).step_by(997) {
        network.advance(head);
        assert_eq!(network.copies(), [], "{head}");
    }
    assert_eq!((network.writes, floor::shown(&network.state)), before);
}

#[test]
fn a_store_without_a_retention_requirement_derives_it_from_its_node_records() {
    let mut network = Network::mixed(None);
    let record = NodeRecord {
        is_designated_full_history_node: true,
        ..network.record(5).clone()
    };
    network.stored.nodes.insert(record.label.clone(), record);
    network.stored.block_retention_floor = None;
    network.reload();

    network.wait(20);
    assert_eq!(network.missing(), blocks(1, 3_999));
}

#[test]
fn a_chain_restart_keeps_retention_requirements_only_of_non_pruning_nodes_among_pruning_ones() {
    let after_restart = |network: Network| {
        network
            .stored
            .block_retention_floor
            .unwrap()
            .after_restart()
    };

    let full_node = [(key(5).public(), Depth::All)];
    assert_eq!(
        after_restart(Network::mixed(None)).history_depth_by_node,
        full_node.into()
    );
    for alike in [Network::mixed(Some(2_000)), Network::replaced()] {
        assert_eq!(after_restart(alike), StoredFloor::default());
    }
}

#[test]
fn nobody_is_advised_to_give_up_blocks_that_the_archive_can_return() {
    let advice = |network: &Network| network.copies()[0].to_string();
    let mut network = Network::replaced();
    assert!(advice(&network).contains("--accept-lost-history"));

    network.archive(11, 100);
    let text = advice(&network);
    assert!(
        text.contains("blocks 11 to 60, which the archive lists"),
        "{text}"
    );
    assert!(text.contains("cold storage"), "{text}");
    assert!(!text.contains("--accept-lost-history"), "{text}");

    // Nothing can return while blocks 41 to 60 are lost.
    network.archive(1, 40);
    let text = advice(&network);
    assert!(text.contains("it lists blocks 1 to 40"), "{text}");
    assert!(text.contains("--accept-lost-history"), "{text}");
}

#[test]
fn blocks_in_the_backup_archive_cancel_a_presumed_loss_but_not_one_that_an_operator_accepted() {
    let mut network = Network::replaced();
    network.accept(&blocks(1, 60));
    let mut out = network.output();
    network
        .state
        .history_floor
        .set_loss_presumed(true, &mut out);

    network.archive(31, 100);
    network.wait(10);
    assert_eq!(network.missing(), blocks(31, 60));
    let floor = floor::shown(&network.state).unwrap();
    assert_eq!(floor.oldest_block, Height(31));

    network.accept(&blocks(31, 60));
    network.wait(10);
    assert_eq!(network.copies(), []);
}
