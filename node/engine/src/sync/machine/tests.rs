use std::collections::VecDeque;

use alloy_primitives::Bytes;
use axolotl_common::{CommitCertificate, Epoch, FinalityProof, Hash, KeyPair, Round};
use axolotl_ledger::Block;
use axolotl_network::limits::SYNC_TIMEOUT;
use proptest::prelude::*;

use super::*;

mod slow_lines;

fn peer(n: u8) -> PublicKey {
    KeyPair::from_seed(&[n; 32]).public()
}

fn status(peer: PublicKey, height: Height) -> SyncInput {
    pruned_status(peer, height, Height(0))
}

fn pruned_status(peer: PublicKey, height: Height, oldest: Height) -> SyncInput {
    SyncInput::PeerStatus {
        peer,
        height,
        oldest,
    }
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A block that the applier of these tests takes if its first byte is 1.
fn block(height: u64, good: bool, bytes: usize) -> SyncBlock {
    let mut content = vec![0; bytes.max(1)];
    content[0] = u8::from(good);
    SyncBlock {
        records: Vec::new(),
        encoded_block: Bytes::from(content),
        finality_proof: FinalityProof::Certificate(CommitCertificate {
            epoch: Epoch(0),
            height: Height(height),
            round: Round(0),
            block_hash: Hash([0; 32]),
            signatures: Vec::new(),
        }),
    }
}

fn blocks(heights: std::ops::RangeInclusive<u64>) -> Vec<SyncBlock> {
    heights.map(|height| block(height, true, 1)).collect()
}

fn request(action: &SyncAction) -> (RequestId, PublicKey, u64, u32) {
    match action {
        SyncAction::Request {
            id,
            peer,
            from,
            count,
        } => (*id, *peer, from.0, *count),
        other => panic!("not a request: {other:?}"),
    }
}

/// A state at height 0 that has just asked peer 1 for blocks 1 to `count`.
fn asked(count: u64) -> (SyncMachine, RequestId) {
    let mut state = SyncMachine::new(Height(0));
    let actions = state.step(ms(0), status(peer(1), Height(count)));
    let (id, whom, from, asked) = request(&actions[0]);
    assert_eq!((whom, from, u64::from(asked)), (peer(1), 1, count));
    (state, id)
}

#[test]
fn a_peer_that_reports_the_maximum_height_gets_an_ordinary_request() {
    for claim in [axolotl_common::ids::MAX_HEIGHT, u64::MAX] {
        let mut state = SyncMachine::new(Height(5));
        state.step(ms(0), SyncInput::LaterHeightSeen(Height(claim)));
        let actions = state.step(ms(600), status(peer(1), Height(claim)));
        assert_eq!(request(&actions[0]), (0, peer(1), 6, 128), "{actions:?}");
        assert!(!state.status(ms(600)).is_caught_up());
    }
}

#[test]
fn a_node_far_behind_fetches_from_several_peers_at_once_and_applies_in_order() {
    let mut state = SyncMachine::new(Height(0));
    let mut open = Vec::new();
    for n in 1..=2 {
        open.extend(state.step(ms(0), status(peer(n), Height(512))));
    }
    let requests: Vec<_> = open.iter().map(request).collect();
    assert_eq!(requests.len(), 4);
    assert_eq!(
        requests.iter().map(|r| (r.1, r.2)).collect::<Vec<_>>(),
        [(peer(1), 1), (peer(1), 129), (peer(2), 257), (peer(2), 385)]
    );
    assert!(state.status(ms(0)).is_syncing);
    assert!(
        state
            .step(ms(1), SyncInput::Answer(requests[1].0, blocks(129..=256)))
            .is_empty()
    );
    let actions = state.step(ms(1), SyncInput::Answer(requests[0].0, blocks(1..=128)));
    assert_eq!(actions, [SyncAction::Apply(blocks(1..=128))]);
    let tip = Height(128);
    let actions = state.step(
        ms(2),
        SyncInput::BatchApplied {
            tip,
            has_invalid_block: false,
        },
    );
    assert_eq!(
        actions,
        [SyncAction::Apply(blocks(129..=256))],
        "the next was there already"
    );
}

#[test]
fn a_node_a_few_blocks_behind_fetches_only_after_its_tip_has_stalled() {
    let mut state = SyncMachine::new(Height(10));
    assert!(state.step(ms(0), status(peer(1), Height(12))).is_empty());
    assert!(state.step(ms(499), SyncInput::Tick).is_empty());
    assert_eq!(state.step(ms(499), SyncInput::Committed(Height(11))), []);
    assert_eq!(state.step(ms(900), SyncInput::Tick), [], "it moves");
    let actions = state.step(ms(1_000), SyncInput::Tick);
    assert_eq!(request(&actions[0]).2, 12);
}

#[test]
fn a_later_height_seen_by_consensus_triggers_an_early_fetch_and_status_requests() {
    let mut state = SyncMachine::new(Height(10));
    state.step(ms(0), status(peer(1), Height(11)));
    assert!(
        state
            .step(ms(50), SyncInput::LaterHeightSeen(Height(14)))
            .is_empty()
    );
    let actions = state.step(ms(100), SyncInput::Tick);
    assert_eq!(actions[0], SyncAction::RequestStatus(peer(1)));
    assert_eq!(request(&actions[1]).2, 11);
    let actions = state.step(ms(200), SyncInput::Tick);
    assert_eq!(actions, [], "not again at once");
}

#[test]
fn a_partial_answer_is_applied_and_the_remaining_blocks_are_requested() {
    let (mut state, id) = asked(100);
    let actions = state.step(ms(1), SyncInput::Answer(id, blocks(1..=40)));
    let (_, _, from, count) = request(&actions[0]);
    assert_eq!((from, count), (41, 60));
    assert_eq!(actions[1], SyncAction::Apply(blocks(1..=40)));
}

#[test]
fn a_peer_that_lacks_the_blocks_it_reported_is_penalised_and_put_in_backoff() {
    let (mut state, id) = asked(100);
    let actions = state.step(ms(0), SyncInput::Answer(id, Vec::new()));
    assert_eq!(
        actions,
        [SyncAction::ChargePeer(peer(1), PeerFault::Unanswered)]
    );
    assert!(!state.status(ms(0)).is_syncing, "nobody else claims more");
    assert!(
        state.step(ms(50), status(peer(1), Height(100))).is_empty(),
        "it rests"
    );
    assert_eq!(
        request(&state.step(MIN_BACKOFF, SyncInput::Tick)[0]).1,
        peer(1)
    );
}

#[test]
fn an_answer_with_wrong_heights_is_discarded_and_its_sender_is_penalised() {
    for wrong in [
        blocks(2..=101),
        blocks(1..=101),
        vec![block(1, true, 1), block(1, true, 1)],
    ] {
        let (mut state, id) = asked(100);
        let actions = state.step(ms(0), SyncInput::Answer(id, wrong));
        assert_eq!(
            actions,
            [SyncAction::ChargePeer(peer(1), PeerFault::InvalidBlock)]
        );
    }
}

#[test]
fn a_silent_peer_is_replaced_and_its_late_answer_ignored() {
    let (mut state, id) = asked(100);
    state.step(ms(0), status(peer(2), Height(100)));
    let actions = state.step(OVERDUE_AGE, SyncInput::Tick);
    let (hedge_id, whom, ..) = request(&actions[0]);
    assert_eq!(whom, peer(2));

    let actions = state.step(OVERDUE_AGE, SyncInput::Answer(hedge_id, blocks(1..=100)));
    assert_eq!(actions, [SyncAction::Apply(blocks(1..=100))]);
    assert!(!state.awaits_answer(id));
    assert_eq!(
        state.step(OVERDUE_AGE, SyncInput::Answer(id, blocks(1..=100))),
        []
    );
}

#[test]
fn a_peer_that_answers_block_by_block_loses_its_range_to_a_faster_one() {
    // Try both orders of the keys, which break the last tie.
    for [dripping, fast] in [[peer(1), peer(2)], [peer(2), peer(1)]] {
        let mut state = SyncMachine::new(Height(0));
        let (id, ..) = request(&state.step(ms(0), status(dripping, Height(100)))[0]);
        state.step(ms(0), status(fast, Height(100)));

        let actions = state.step(ms(5_000), SyncInput::Answer(id, blocks(1..=1)));
        let (id, whom, ..) = request(&actions[0]);
        assert_eq!(whom, fast);

        let actions = state.step(ms(5_100), SyncInput::Answer(id, blocks(2..=50)));
        assert_eq!(request(&actions[0]).1, fast);
    }
}

#[test]
fn an_empty_answer_to_a_backup_request_to_a_second_peer_leaves_the_original_request_open() {
    let (mut state, id) = asked(100);
    state.step(ms(0), status(peer(2), Height(100)));
    let (hedge_id, ..) = request(&state.step(OVERDUE_AGE, SyncInput::Tick)[0]);

    let actions = state.step(OVERDUE_AGE, SyncInput::Answer(hedge_id, Vec::new()));
    assert_eq!(
        actions,
        [SyncAction::ChargePeer(peer(2), PeerFault::Unanswered)]
    );
    assert!(state.awaits_answer(id));
}

#[test]
fn the_request_to_a_disconnected_peer_is_sent_to_another_peer() {
    let (mut state, _) = asked(100);
    state.step(ms(0), status(peer(2), Height(100)));
    let actions = state.step(ms(1), SyncInput::PeerDisconnected(peer(1)));
    assert_eq!(request(&actions[0]).1, peer(2));
    assert_eq!(state.status(ms(1)).peer_count, 1);
}

#[test]
fn the_sender_of_an_invalid_block_is_penalised_and_another_peer_is_asked_for_the_block() {
    let (mut state, id) = asked(100);
    state.step(ms(0), SyncInput::Answer(id, blocks(1..=100)));
    state.step(ms(0), status(peer(2), Height(100)));
    let applied = SyncInput::BatchApplied {
        tip: Height(30),
        has_invalid_block: true,
    };
    let actions = state.step(ms(1), applied);
    assert_eq!(
        actions[0],
        SyncAction::ChargePeer(peer(1), PeerFault::InvalidBlock)
    );
    let (_, whom, from, count) = request(&actions[1]);
    assert_eq!((whom, from, count), (peer(2), 31, 70));
}

#[test]
fn blocks_that_consensus_has_committed_are_not_applied_again() {
    let (mut state, id) = asked(100);
    state.step(ms(0), SyncInput::Committed(Height(60)));
    let actions = state.step(ms(1), SyncInput::Answer(id, blocks(1..=100)));
    assert_eq!(actions, [SyncAction::Apply(blocks(61..=100))]);
    assert_eq!(state.step(ms(2), SyncInput::Committed(Height(100))), []);
    let tip = Height(100);
    assert_eq!(
        state.step(
            ms(3),
            SyncInput::BatchApplied {
                tip,
                has_invalid_block: false
            }
        ),
        []
    );
    assert!(state.status(ms(3)).is_caught_up());
}

#[test]
fn a_node_without_peers_is_not_caught_up() {
    let state = SyncMachine::new(Height(5));
    assert!(!state.status(ms(0)).is_caught_up());
}

#[test]
fn large_blocks_are_buffered_only_up_to_the_byte_limit() {
    let mut state = SyncMachine::new(Height(0));
    let mut open: VecDeque<_> = VecDeque::new();
    for n in 1..=8 {
        open.extend(state.step(ms(0), status(peer(n), Height(100_000))));
    }
    // The first range stays open, so that nothing can be applied.
    let mut most = 0;
    open.pop_front();
    while let Some(action) = open.pop_front() {
        let (id, _, from, _) = request(&action);
        let answer = vec![block(from, true, MAX_SYNC_RESPONSE_BYTES - 1_000)];
        open.extend(state.step(ms(1), SyncInput::Answer(id, answer)));
        most = most.max(state.buffered_bytes());
    }
    assert!(most <= MAX_BUFFERED_BYTES, "{most}");
}

#[test]
fn rejected_batches_make_the_buffer_exceed_its_limit_by_at_most_one_answer() {
    let mut state = SyncMachine::new(Height(0));
    let claims = (1..=40).flat_map(|n| state.step(ms(0), status(peer(n), Height(100_000))));
    let mut actions: Vec<_> = claims.collect();
    // A short answer splits the first range, and its refusal puts the front part back.
    for last in (90..100).rev() {
        let mut requests = actions
            .iter()
            .filter(|a| matches!(a, SyncAction::Request { .. }));
        let (id, ..) = request(requests.find(|a| request(a).2 == 1).unwrap());
        actions = state.step(ms(1), SyncInput::Answer(id, blocks(1..=last)));
        actions.extend(state.step(ms(1), SyncInput::Tick));
        let (tip, refused) = (Height(0), true);
        actions.extend(state.step(
            ms(1),
            SyncInput::BatchApplied {
                tip,
                has_invalid_block: refused,
            },
        ));
        let buffered = state.buffered_bytes();
        assert!(
            buffered <= MAX_BUFFERED_BYTES + MAX_SYNC_RESPONSE_BYTES,
            "{buffered}"
        );
    }
}

/// How a peer of the simulation behaves.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Honest,
    /// Claims more than it has, and answers with what it has.
    Boaster,
    /// Gives blocks that will be refused.
    Forger,
    /// Gives blocks of other heights.
    Garbler,
    /// Never answers.
    Silent,
    /// Says that it has nothing.
    Empty,
    /// Fails each request.
    Failing,
}

fn kinds() -> impl Strategy<Value = Kind> {
    prop_oneof![
        Just(Kind::Honest),
        Just(Kind::Boaster),
        Just(Kind::Forger),
        Just(Kind::Garbler),
        Just(Kind::Silent),
        Just(Kind::Empty),
        Just(Kind::Failing),
    ]
}

/// Events that the simulation holds back, to be delivered in any order.
enum Pending {
    Request(RequestId, PublicKey, u64, u32),
    Apply(Vec<SyncBlock>),
}

struct World {
    state: SyncMachine,
    now: Duration,
    tip: u64,
    peers: Vec<(PublicKey, Kind, u64)>,
    pending: Vec<Pending>,
    /// Requests to silent peers, and since when they are silent.
    unanswered: Vec<(Duration, RequestId)>,
}

impl World {
    fn step(&mut self, input: SyncInput) {
        for action in self.state.step(self.now, input) {
            match action {
                SyncAction::Request {
                    id,
                    peer,
                    from,
                    count,
                } => {
                    self.pending.push(Pending::Request(id, peer, from.0, count));
                }
                SyncAction::Apply(blocks) => {
                    assert!(!self.pending.iter().any(|p| matches!(p, Pending::Apply(_))));
                    self.pending.push(Pending::Apply(blocks));
                }
                SyncAction::ChargePeer(charged, _) => {
                    let (_, kind, _) = self.peers.iter().find(|p| p.0 == charged).unwrap();
                    assert_ne!(*kind, Kind::Honest, "an honest peer was charged");
                }
                SyncAction::RequestStatus(_) => {}
                SyncAction::StartStateSync(peers) => panic!("every block is fetched: {peers:?}"),
            }
        }
        let end = self
            .state
            .ranges_by_first_height
            .values()
            .map(|range| range.last_height)
            .max();
        let window = end.unwrap_or(0).saturating_sub(self.tip);
        assert!(
            window <= (MAX_RANGES as u64 + 2) * MAX_RANGE_BLOCKS,
            "{window}"
        );
        assert!(self.state.buffered_bytes() <= MAX_BUFFERED_BYTES + MAX_SYNC_RESPONSE_BYTES);
        for peer in self.state.peers.values() {
            assert!(peer.open_request_count <= MAX_OPEN_REQUESTS_PER_PEER);
        }
    }

    fn deliver(&mut self, choice: usize, short: u64) {
        if self.pending.is_empty() {
            return;
        }
        match self.pending.swap_remove(choice % self.pending.len()) {
            Pending::Apply(blocks) => {
                let mut refused = false;
                for block in blocks {
                    let height = block.height().0;
                    if height <= self.tip {
                        continue;
                    }
                    assert_eq!(height, self.tip + 1, "a gap");
                    if block.encoded_block[0] == 0 {
                        refused = true;
                        break;
                    }
                    self.tip = height;
                }
                let tip = Height(self.tip);
                self.step(SyncInput::BatchApplied {
                    tip,
                    has_invalid_block: refused,
                });
            }
            Pending::Request(id, key, from, count) => {
                let (_, kind, has) = *self.peers.iter().find(|p| p.0 == key).unwrap();
                let end = has.min(from + u64::from(count) - 1).min(from + short);
                let range = from..=end;
                let input = match kind {
                    Kind::Silent => return self.unanswered.push((self.now, id)),
                    Kind::Failing => SyncInput::RequestFailed(id),
                    Kind::Empty => SyncInput::Answer(id, Vec::new()),
                    Kind::Honest | Kind::Boaster => SyncInput::Answer(id, blocks(range)),
                    Kind::Garbler => SyncInput::Answer(id, blocks(from + 1..=from + 3)),
                    Kind::Forger => {
                        SyncInput::Answer(id, range.map(|h| block(h, h % 7 != 0, 1)).collect())
                    }
                };
                self.step(input);
            }
        }
    }

    /// Fails the requests that the network would have given up by now.
    fn time_out_silent_peers(&mut self) {
        for (since, id) in std::mem::take(&mut self.unanswered) {
            if self.now >= since + SYNC_TIMEOUT {
                self.step(SyncInput::RequestFailed(id));
            } else {
                self.unanswered.push((since, id));
            }
        }
    }

    fn claims(&mut self) {
        for (key, kind, has) in self.peers.clone() {
            let claim = if kind == Kind::Honest {
                has
            } else {
                has + 1_000
            };
            self.step(status(key, Height(claim)));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Whatever the others do, and in whatever order things happen, the node ends at the head of the
    /// best honest peer; on the way nothing grows beyond its bound and no honest peer is charged.
    #[test]
    fn sync_reaches_the_highest_honest_head_despite_faulty_peers(
        others in prop::collection::vec((kinds(), 0..2_000u64), 0..6),
        head in 1..1_500u64,
        choices in prop::collection::vec((0..8usize, any::<usize>(), 0..200u64), 200),
    ) {
        let mut world = World {
            state: SyncMachine::new(Height(0)),
            now: Duration::ZERO,
            tip: 0,
            peers: vec![(peer(100), Kind::Honest, head)],
            pending: Vec::new(),
            unanswered: Vec::new(),
        };
        for (n, (kind, has)) in others.into_iter().enumerate() {
            world.peers.push((peer(n as u8 + 1), kind, has));
        }
        let best = world.peers.iter().filter(|p| p.1 == Kind::Honest).map(|p| p.2).max().unwrap();
        // At first anything goes; honest peers keep their deadlines.
        for (what, which, short) in choices {
            match what {
                0 => {
                    world.now += ms(which as u64 % 500);
                    world.step(SyncInput::Tick);
                }
                1 => world.claims(),
                2 => {
                    let (key, kind, _) = world.peers[which % world.peers.len()];
                    if kind != Kind::Honest {
                        world.step(SyncInput::PeerDisconnected(key));
                    }
                }
                3 => {
                    let committed = (world.tip + short % 5).min(best);
                    world.tip = committed.max(world.tip);
                    world.step(SyncInput::Committed(Height(committed)));
                }
                _ => world.deliver(which, short),
            }
            // Nothing honest stays open long enough to be late.
            while let Some(honest) = world.pending.iter().position(|p| match p {
                Pending::Request(_, key, ..) =>
                    world.peers.iter().any(|p| p.0 == *key && p.1 == Kind::Honest),
                Pending::Apply(_) => false,
            }) {
                if world.now < ms(5_000) { break; }
                world.deliver(honest, short);
            }
        }
        // Then everything is delivered, time passes, statuses come.
        for _ in 0..2_000 {
            if world.tip >= best { break; }
            while !world.pending.is_empty() {
                world.deliver(0, 1_000);
            }
            world.now += ms(1_000);
            world.time_out_silent_peers();
            world.claims();
            world.step(SyncInput::Tick);
        }
        prop_assert!(world.tip >= best, "stuck at {} of {best}: {:?}", world.tip, world.state);
    }
}

#[test]
fn a_peer_is_not_asked_for_pruned_blocks_even_on_its_first_status() {
    let mut state = SyncMachine::new(Height(0));
    let actions = state.step(ms(0), pruned_status(peer(1), Height(100), Height(50)));
    assert!(actions.is_empty(), "peer 1 lacks block 1: {actions:?}");
    let actions = state.step(ms(0), status(peer(2), Height(100)));
    assert_eq!(request(&actions[0]), (0, peer(2), 1, 100));
}

/// A state that may copy, and what it does when a peer claims this height.
fn claimed(mode: SyncMode, tip: u64, claim: u64) -> (SyncMachine, Vec<SyncAction>) {
    let mut state = SyncMachine::new(Height(tip)).with_state_sync(mode, Origin::ZERO);
    let actions = state.step(ms(0), status(peer(1), Height(claim)));
    (state, actions)
}

/// The end of a copy, and the peers that failed.
fn copied(tip: Option<u64>, failed: &[PublicKey]) -> SyncInput {
    SyncInput::StateSyncEnded(StateSyncOutcome {
        new_tip: tip.map(Height),
        failed_peers: failed.to_vec(),
        lowered_min_speed: None,
    })
}

#[test]
fn a_peer_that_failed_state_sync_is_avoided_for_the_next_block_request() {
    let (mut state, _) = claimed(SyncMode::Auto, 0, 5_000);
    state.step(ms(10), status(peer(2), Height(5_000)));
    let actions = state.step(ms(1_000), copied(Some(4_900), &[peer(1)]));
    let asked: Vec<_> = actions.iter().map(|action| request(action).1).collect();
    assert_eq!(asked, [peer(2)]);
}

#[test]
fn state_sync_starts_at_the_lag_threshold_of_each_sync_mode() {
    for (mode, tip, claim, copies) in [
        (SyncMode::Auto, 0, 999, false),
        (SyncMode::Auto, 0, 1_000, true),
        (SyncMode::Auto, 5, 20_004, false),
        (SyncMode::Auto, 5, 20_005, true),
        (SyncMode::Snapshot, 5, 12, false),
        (SyncMode::Snapshot, 5, 13, true),
        (SyncMode::Full, 0, 1_000_000, false),
    ] {
        let (state, actions) = claimed(mode, tip, claim);
        let found = actions == [SyncAction::StartStateSync(vec![peer(1)])];
        assert_eq!(found, copies, "{mode:?} {tip} {claim}: {actions:?}");
        assert_eq!(
            state.status(ms(0)).is_syncing,
            claim >= tip + IMMEDIATE_FETCH_LAG_BLOCKS
        );
    }
}

/// Brings a node to the head of a peer whose blocks used so much gas each, and whose checkpoint is at `served`. One
/// range arrives at a time. Returns the number of blocks that the node executed.
fn executed(state: &mut SyncMachine, gas: &[u64], served: Option<u64>) -> usize {
    let loaded = |height: u64| {
        let mut content = Block::default();
        content.header.gas_used = gas[height as usize - 1];
        SyncBlock {
            encoded_block: content.encode().into(),
            ..block(height, true, 1)
        }
    };
    let head = Height(gas.len() as u64);
    let mut actions = VecDeque::from(state.step(ms(0), status(peer(1), head)));
    let (mut count, mut copies) = (0, 0);
    while let Some(action) = actions.pop_front() {
        let input = match action {
            SyncAction::Apply(blocks) => {
                count += blocks.len();
                let (tip, refused) = (blocks.last().unwrap().height(), false);
                SyncInput::BatchApplied {
                    tip,
                    has_invalid_block: refused,
                }
            }
            SyncAction::StartStateSync(_) => {
                copies += 1;
                assert_eq!(copies, 1, "a peer is asked once");
                copied(served, &[])
            }
            other => {
                let (id, _, from, blocks) = request(&other);
                SyncInput::Answer(id, (from..from + u64::from(blocks)).map(loaded).collect())
            }
        };
        actions.extend(state.step(ms(0), input));
    }
    assert_eq!(state.status(ms(0)).own_tip_height, head);
    count
}

/// Gas of a block of 240 transfers. 500 of them hold 120,000.
const BUSY: u64 = 240 * 21_000;

#[test]
fn a_new_node_uses_state_sync_on_a_short_chain_whose_blocks_use_much_gas() {
    let after_rest = [[0; 256].as_slice(), &[BUSY; 244]].concat();
    for (mode, tip, gas, served, expected) in [
        (SyncMode::Auto, 0, &[BUSY; 500][..], Some(498), 2),
        (SyncMode::Auto, 0, &after_rest, Some(498), 128 + 2),
        (SyncMode::Auto, 0, &[u64::MAX; 500], Some(498), 2),
        (SyncMode::Auto, 0, &[BUSY; 500], None, 500),
        (SyncMode::Auto, 0, &[42_000; 500], Some(498), 500),
        // Its state may be large, and has a history.
        (SyncMode::Auto, 5, &[BUSY; 500], Some(498), 495),
        (SyncMode::Full, 0, &[BUSY; 500], Some(498), 500),
    ] {
        let mut state = SyncMachine::new(Height(tip)).with_state_sync(mode, Origin::ZERO);
        let found = executed(&mut state, gas, served);
        assert_eq!(found, expected, "{mode:?} from {tip}, {served:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Wherever the load lies, a new node reaches the head, and skips blocks only if they hold enough gas.
    #[test]
    fn a_new_node_reaches_the_head_under_any_load(
        stretches in prop::collection::vec((8..200usize, prop_oneof![Just(0), 0..2 * BUSY]), 1..5),
        served in prop::option::of(any::<prop::sample::Index>()),
    ) {
        let gas = stretches.iter().flat_map(|(blocks, gas)| vec![*gas; *blocks]);
        let gas: Vec<u64> = gas.collect();
        let served = served.map(|index| index.index(gas.len()) as u64 + 1);
        let mut state = SyncMachine::new(Height(0)).with_state_sync(SyncMode::Auto, Origin::ZERO);
        let count = executed(&mut state, &gas, served);
        prop_assert!(count == gas.len() || gas.iter().sum::<u64>() >= NEW_NODE_STATE_SYNC_GAS);
    }
}

#[test]
fn a_node_that_has_caught_up_once_executes_heavy_blocks_instead_of_using_state_sync() {
    let mut state = SyncMachine::new(Height(0)).with_state_sync(SyncMode::Auto, Origin::ZERO);
    assert_eq!(executed(&mut state, &[BUSY; 10], Some(9)), 10);
    assert_eq!(executed(&mut state, &[BUSY; 500], Some(498)), 490);
}

#[test]
fn after_state_sync_the_blocks_above_the_new_state_are_fetched() {
    for mode in [SyncMode::Auto, SyncMode::Snapshot] {
        let (mut state, _) = claimed(mode, 0, 5_000);
        assert_eq!(
            state.step(ms(100), SyncInput::Tick),
            [],
            "no blocks meanwhile"
        );
        assert!(state.status(ms(100)).is_syncing);
        let actions = state.step(ms(900), copied(Some(4_900), &[]));
        let (_, _, from, count) = request(&actions[0]);
        // The same peer would give the same state again.
        assert_eq!((from, count, actions.len()), (4_901, 100, 1), "{mode:?}");
    }
}

#[test]
fn after_state_sync_fails_with_every_peer_blocks_are_fetched_until_the_next_retry() {
    let (mut state, _) = claimed(SyncMode::Auto, 0, 5_000);
    let actions = state.step(ms(10), status(peer(2), Height(5_000)));
    assert_eq!(actions, [], "one copy at a time");
    let actions = state.step(ms(1_000), copied(None, &[]));
    assert_eq!(actions, [SyncAction::StartStateSync(vec![peer(2)])]);
    let actions = state.step(ms(2_000), copied(None, &[]));
    assert_eq!(request(&actions[0]).2, 1, "{actions:?}");
    let copies = |actions: &[SyncAction]| {
        let mut copies = actions.iter().filter_map(|action| match action {
            SyncAction::StartStateSync(peers) => Some(peers.len()),
            _ => None,
        });
        copies.next()
    };
    let pause = ms(2_000) + STATE_SYNC_RETRY_INTERVAL;
    let actions = state.step(pause - ms(1), SyncInput::Tick);
    assert_eq!(copies(&actions), None, "{actions:?}");
    let actions = state.step(pause + ms(5_000), SyncInput::Tick);
    assert_eq!(copies(&actions), Some(2), "{actions:?}");
}

#[test]
fn state_sync_starts_if_all_peers_have_pruned_the_next_block_except_in_full_mode() {
    for mode in [SyncMode::Auto, SyncMode::Full] {
        let mut state = SyncMachine::new(Height(0)).with_state_sync(mode, Origin::ZERO);
        assert_eq!(
            state.step(ms(0), pruned_status(peer(1), Height(100), Height(50))),
            []
        );
        let before = PRUNED_BLOCK_TIMEOUT - ms(1);
        assert_eq!(
            state.step(before, SyncInput::Tick),
            [],
            "others may connect"
        );
        let actions = state.step(PRUNED_BLOCK_TIMEOUT, SyncInput::Tick);
        let expected = match mode {
            SyncMode::Full => Vec::new(),
            _ => vec![SyncAction::StartStateSync(vec![peer(1)])],
        };
        assert_eq!(actions, expected, "{mode:?}");
    }
}

/// Returns the machine of a follower whose only upstream holds the blocks from `oldest` to `head`,
/// and whether it starts state sync before the next block counts as pruned, or then.
fn follower_behind(
    mode: SyncMode,
    tip: u64,
    retained_blocks: u64,
    oldest: u64,
    head: u64,
) -> (SyncMachine, bool) {
    let mut machine = SyncMachine::new(Height(tip))
        .with_state_sync(mode, Origin::ZERO)
        .with_role(SyncRole::Follower { retained_blocks });

    let mut actions = machine.step(ms(0), pruned_status(peer(1), Height(head), Height(oldest)));
    actions.extend(machine.step(PRUNED_BLOCK_TIMEOUT, SyncInput::Tick));
    let starts_state_sync = actions.contains(&SyncAction::StartStateSync(vec![peer(1)]));
    (machine, starts_state_sync)
}

#[test]
fn an_rpc_follower_uses_state_sync_only_if_that_skips_no_block_that_it_must_retain() {
    use SyncMode::{Auto, Full, Snapshot};
    const ALL: u64 = u64::MAX;

    for (mode, tip, retained, oldest, head, expects_state_sync, expects_blocked) in [
        // A new follower has nothing to lose.
        (Auto, 0, ALL, 1, 5_000, true, false),
        (Auto, 0, ALL, 50, 100, true, false),
        (Full, 0, ALL, 50, 100, false, true),
        // Speed is no reason, because the upstream may prune the gap before backfill closes it.
        (Auto, 5, ALL, 1, u64::MAX, false, false),
        (Snapshot, 5, ALL, 1, 5_000, false, false),
        (Auto, 5, ALL, 6, 5_000, false, false),
        (Auto, 5, ALL, 7, 5_000, false, true),
        (Snapshot, 5, ALL, 7, 5_000, false, true),
        // A follower that prunes may skip once its last block is out of its retention.
        (Auto, 5, 1_000, 7, 1_005, false, true),
        (Auto, 5, 1_000, 7, 1_006, true, false),
        (Auto, 5, 1_000, 1, 30_000, true, false),
        (Auto, 5, 50_000, 1, 30_000, false, false),
    ] {
        let (machine, starts_state_sync) = follower_behind(mode, tip, retained, oldest, head);
        let is_blocked = machine.status(PRUNED_BLOCK_TIMEOUT).is_blocked_by_pruning;
        assert_eq!(
            (starts_state_sync, is_blocked),
            (expects_state_sync, expects_blocked),
            "{mode:?} at {tip}, keeping {retained}, with blocks {oldest} to {head} upstream"
        );
    }
}

#[test]
fn a_node_without_a_state_retries_state_sync_at_any_lag_and_fetches_no_blocks() {
    let mut state = SyncMachine::new(Height(0)).with_state_sync(SyncMode::Auto, Origin::ZERO);
    state.set_lacks_state(true);
    assert!(state.status(ms(0)).is_syncing, "with nobody to ask, too");
    let actions = state.step(ms(0), status(peer(1), Height(20)));
    assert_eq!(actions, [SyncAction::StartStateSync(vec![peer(1)])]);
    // The peer has written no checkpoint yet.
    assert_eq!(state.step(ms(100), copied(None, &[])), []);
    assert_eq!(
        state.step(
            ms(100) + FIRST_STATE_RETRY_INTERVAL - ms(1),
            SyncInput::Tick
        ),
        []
    );
    let actions = state.step(ms(100) + FIRST_STATE_RETRY_INTERVAL, SyncInput::Tick);
    assert_eq!(actions, [SyncAction::StartStateSync(vec![peer(1)])]);
    state.step(ms(4_000), copied(None, &[]));

    // The state was built in another way.
    state.set_lacks_state(false);
    let actions = state.step(ms(4_100), SyncInput::Tick);
    assert_eq!(request(&actions[0]).2, 1, "{actions:?}");
}

#[test]
fn sync_is_idle_only_while_no_block_is_missing() {
    let mut state = SyncMachine::new(Height(5));
    for (input, rests) in [
        (status(peer(1), Height(5)), true),
        (status(peer(1), Height(6)), false),
        (SyncInput::Committed(Height(6)), true),
        (SyncInput::LaterHeightSeen(Height(8)), false),
        (SyncInput::Committed(Height(7)), true),
    ] {
        state.step(ms(0), input);
        assert_eq!(state.is_idle(), rests, "{state:?}");
    }
    let (mut state, id) = asked(10);
    state.step(ms(1), SyncInput::RequestFailed(id));
    assert!(!state.is_idle(), "the pause of the only peer must end");
}
