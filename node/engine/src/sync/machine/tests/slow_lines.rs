//! Block sync over lines of limited bandwidth, in simulated time.

use axolotl_network::limits::SYNC_ANSWER_TARGET_BYTES;

use super::*;

const STEP: Duration = Duration::from_millis(100);
/// A speed that limits nothing, in bytes per second.
const UNLIMITED: u64 = 1 << 30;
/// Time after which some peers break off an answer.
const CUT_OFF_AFTER: Duration = Duration::from_secs(12);

/// An answer that is under way.
struct Answer {
    id: RequestId,
    peer_index: usize,
    heights: std::ops::RangeInclusive<u64>,
    missing_bytes: u64,
    requested_at: Duration,
}

/// A node behind a line, and honest peers that all have the same blocks. Speeds are in bytes per
/// second, and answers share them equally.
struct Scenario {
    line_speed: u64,
    peer_speeds: Vec<u64>,
    block_bytes: u64,
    head: u64,
    /// Time after which the peers break off an answer.
    stream_timeout: Duration,
}

impl Scenario {
    fn time_at(&self, speed: u64) -> Duration {
        ms(1_000 * self.head * self.block_bytes / speed)
    }

    /// Returns whether the node has all blocks within `limit`.
    fn catches_up_within(&self, limit: Duration) -> bool {
        let keys: Vec<PublicKey> = (0..self.peer_speeds.len() as u8).map(peer).collect();
        let mut machine = SyncMachine::new(Height(0));
        let mut answers = Vec::new();
        let mut inputs: VecDeque<_> = keys
            .iter()
            .map(|key| status(*key, Height(self.head)))
            .collect();

        let mut now = Duration::ZERO;
        while now <= limit {
            while let Some(input) = inputs.pop_front() {
                for action in machine.step(now, input) {
                    match action {
                        SyncAction::Apply(blocks) => inputs.push_back(SyncInput::BatchApplied {
                            tip: blocks.last().unwrap().height(),
                            has_invalid_block: false,
                        }),
                        // Any other action, such as a charge, fails the test.
                        action => answers.push(self.answer(&action, &keys, now)),
                    }
                }
            }
            if machine.own_tip_height == self.head {
                return true;
            }

            now += STEP;
            answers.retain(|answer| machine.awaits_answer(answer.id));
            let (ended, moved_bytes) = self.transfer(&mut answers, now);
            machine.note_received_bytes(now, moved_bytes);
            inputs.extend(ended);
            inputs.push_back(SyncInput::Tick);
        }
        false
    }

    fn answer(&self, action: &SyncAction, keys: &[PublicKey], now: Duration) -> Answer {
        let (id, key, first, count) = request(action);
        let fitting = (SYNC_ANSWER_TARGET_BYTES as u64 / self.block_bytes).clamp(1, count.into());
        Answer {
            id,
            peer_index: keys.iter().position(|other| *other == key).unwrap(),
            heights: first..=first + fitting - 1,
            missing_bytes: fitting * self.block_bytes,
            requested_at: now,
        }
    }

    /// Moves the answers for one step, and returns the inputs for those that end, and the bytes moved.
    fn transfer(&self, answers: &mut Vec<Answer>, now: Duration) -> (Vec<SyncInput>, u64) {
        let senders: Vec<usize> = answers.iter().map(|answer| answer.peer_index).collect();
        let mut ended = Vec::new();
        let mut total_moved = 0;
        answers.retain_mut(|answer| {
            let of_same_peer = senders.iter().filter(|index| **index == answer.peer_index);
            let peer_share = self.peer_speeds[answer.peer_index] / of_same_peer.count() as u64;
            let speed = peer_share.min(self.line_speed / senders.len() as u64);
            let moved_bytes = (speed * STEP.as_millis() as u64 / 1_000).min(answer.missing_bytes);
            answer.missing_bytes -= moved_bytes;
            total_moved += moved_bytes;

            if answer.missing_bytes == 0 {
                ended.push(SyncInput::Answer(answer.id, blocks(answer.heights.clone())));
            } else if now - answer.requested_at >= self.stream_timeout {
                ended.push(SyncInput::RequestFailed(answer.id));
            } else {
                return true;
            }
            false
        });
        (ended, total_moved)
    }
}

#[test]
fn an_overdue_request_is_repeated_to_a_second_peer_only_once_the_network_link_is_idle() {
    let mut machine = SyncMachine::new(Height(0));
    machine.step(ms(0), status(peer(1), Height(100)));
    machine.step(ms(0), status(peer(2), Height(100)));
    let mut tick = |seconds, bytes| {
        machine.note_received_bytes(Duration::from_secs(seconds), bytes);
        machine.step(Duration::from_secs(seconds), SyncInput::Tick)
    };

    for seconds in 1..=20 {
        assert_eq!(tick(seconds, 125_000), []);
    }
    assert_eq!(request(&tick(22, 10_000)[0]).1, peer(2));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_node_on_a_slow_link_catches_up_within_one_and_a_half_times_the_raw_transfer_time(
        line_speed in 30_000..500_000u64,
        peer_count in 1..8usize,
        block_bytes in prop_oneof![2_000..100_000u64, 100_000..8_000_000u64],
        backlog_bytes in 6_000_000..30_000_000u64,
    ) {
        let scenario = Scenario {
            line_speed,
            peer_speeds: vec![UNLIMITED; peer_count],
            block_bytes,
            head: backlog_bytes.div_ceil(block_bytes),
            stream_timeout: Duration::MAX,
        };
        let limit = scenario.time_at(line_speed) * 3 / 2 + STALL_TIMEOUT;
        prop_assert!(scenario.catches_up_within(limit));
    }

    /// The dripping peer reports first, and so gets the first ranges.
    #[test]
    fn a_peer_that_sends_very_slowly_delays_sync_by_at_most_about_one_request_timeout(
        drip_speed in 1..10_000u64,
        fast_peer_count in 1..4usize,
        block_bytes in 30_000..2_000_000u64,
        head in 8..200u64,
    ) {
        let scenario = Scenario {
            line_speed: UNLIMITED,
            peer_speeds: [vec![drip_speed], vec![UNLIMITED; fast_peer_count]].concat(),
            block_bytes,
            head,
            stream_timeout: Duration::MAX,
        };

        // Each answer of a fast peer takes one step, and keeps the line busy for its period.
        let limit = OVERDUE_AGE + 2 * SPEED_PERIOD + STEP * (head as u32 + 10);
        prop_assert!(scenario.catches_up_within(limit));
    }

    #[test]
    fn requests_shrink_until_peers_of_release_0_6_can_answer_them_over_a_slow_line(
        line_speed in 100_000..250_000u64,
        peer_count in 1..5usize,
        block_bytes in 10_000..100_000u64,
    ) {
        let scenario = Scenario {
            line_speed,
            peer_speeds: vec![UNLIMITED; peer_count],
            block_bytes,
            head: 20_000_000 / block_bytes,
            stream_timeout: CUT_OFF_AFTER,
        };
        prop_assert!(scenario.catches_up_within(3 * scenario.time_at(line_speed)));
    }
}
