use std::ops::Range;

use axolotl_common::registry_api::CommitReport;
use serde_json::json;

use super::*;

const START_MS: u64 = 1_800_000_000_000;

fn beat(number: u64) -> Heartbeat {
    serde_json::from_value(json!({
        "node_id": NodeId::numbered(number), "incarnation": 1, "seq": 1, "height": 0, "epoch": 0, "tx_pool_size": 0, "peers": 0,
        "resources": { "cpu_percent": 10, "memory_bytes": 64 << 20, "disk_free_bytes": 123_456_789_012_u64, "disk_total_bytes": 0 },
    }))
    .unwrap()
}

fn time_of(sample: u64) -> Now {
    SAMPLE_INTERVAL * sample as u32
}

/// Takes a sample; the first `validators` of the nodes vote.
fn take(samples: &mut SampleHistory, sample: u64, beats: &[Heartbeat], validators: usize) {
    let at = time_of(sample);
    let reading = |(place, beat)| NodeReading {
        heartbeat: beat,
        received_at: at,
        is_validator: place < validators,
        is_voting: place < validators,
    };
    let readings: Vec<_> = beats.iter().enumerate().map(reading).collect();
    assert!(samples.is_due(at));
    samples.take(at, &readings, WorstSinceLastSample::default());
    assert!(!samples.is_due(at + SAMPLE_INTERVAL / 2));
}

fn shown(
    samples: &SampleHistory,
    range: SampleTimeRange,
    wanted: Option<&[NodeId]>,
) -> TimeSeriesResponse {
    let now = time_of(samples.chain_series.newest());
    let wall_ms = START_MS + now.as_millis() as u64;
    samples.shown(
        ClockReadings {
            monotonic_now: now,
            wall_ms,
        },
        range,
        wanted,
    )
}

fn labels(numbers: Range<u64>) -> Vec<NodeId> {
    numbers.map(NodeId::numbered).collect()
}

#[test]
fn rates_are_the_median_of_the_validators_and_ignore_restarts() {
    let mut samples = SampleHistory::default();
    let mut beats: Vec<_> = (1..=3).map(beat).collect();
    for sample in 1..=3 {
        for beat in &mut beats {
            beat.height.0 = 25 * sample;
            beat.commit_stats = CommitReport {
                committed_transactions: 5_000 * sample,
                longest_wait_for_block_ms: None,
            };
            beat.node_start_count += u64::from(sample == 3);
        }
        beats[0].height.0 = 1_000_000 * sample;
        take(&mut samples, sample, &beats, 3);
    }
    let TimeSeriesResponse {
        chain,
        nodes,
        first_sample_time: start,
        ..
    } = shown(&samples, SampleTimeRange::Hour, None);
    assert_eq!(start, rfc3339(START_MS));
    assert_eq!(chain.blocks_per_second, [None, None, Some(2.5), None]);
    let transactions = chain.transactions_per_second[2].unwrap();
    assert!((499.5..=500.0).contains(&transactions), "{transactions}");
    assert_eq!(
        chain.min_voting_validators,
        [None, Some(3), Some(3), Some(3)]
    );
    assert_eq!(nodes[0].memory_bytes[3], Some(64 << 20));
    let free = nodes[0].disk_free_bytes[3].unwrap();
    assert!(free.abs_diff(123_456_789_012) < 123_456_789, "{free}");
    assert_eq!(nodes[0].finality_p50_ms[3], None);
}

#[test]
fn a_day_of_samples_is_kept_with_its_peaks_and_gaps() {
    let mut samples = SampleHistory::default();
    let last = SAMPLES_PER_DAY + 10 * SAMPLES_PER_COARSE_ROW - 1;
    let paused = last - 59..last - 29;
    for sample in (1..=last).filter(|sample| !paused.contains(sample)) {
        let mut beats = [beat(1), beat(2)];
        let is_peak = sample == last - 3;
        beats[0].tx_pool_size = if is_peak { 900 } else { 1 };
        beats[0].resource_usage.as_mut().unwrap().cpu_percent = if is_peak { 310 } else { 10 };
        // The second node departs in the first five minutes.
        let running = if sample < 20 { 2 } else { 1 };
        take(
            &mut samples,
            sample,
            &beats[..running],
            usize::from(!is_peak),
        );
    }
    let day = shown(&samples, SampleTimeRange::Day, None);
    assert_eq!(
        (day.sample_interval_s, day.chain.min_voting_validators.len()),
        (300, 288)
    );
    assert_eq!(day.first_sample_time, rfc3339(START_MS + 10 * 300_000));
    assert_eq!(
        day.chain.min_voting_validators[285..],
        [Some(1), None, Some(0)]
    );
    assert_eq!(
        day.nodes[0].max_pending_transactions[285..],
        [Some(1), None, Some(900)]
    );
    assert_eq!(day.nodes[0].cpu_percent[285..], [Some(10), None, Some(20)]);
    assert_eq!(day.nodes[0].cpu_percent[0], Some(10));
    assert_eq!(samples.nodes.len(), 1, "a node is forgotten after a day");

    let recent = shown(&samples, SampleTimeRange::TenMinutes, None);
    let (gap, rest) = recent.nodes[0].max_pending_transactions.split_at(30);
    assert_eq!(gap, [None; 30], "no value of the hour before shows through");
    assert_eq!((rest.len(), rest[26]), (30, Some(900)));
}

#[test]
fn samples_of_the_largest_cluster_stay_within_the_memory_limit_while_nodes_come_and_go() {
    const FLEET: usize = MAX_SAMPLED_NODES - EXTRA_NODES;
    let mut samples = SampleHistory::default();
    let mut beats: Vec<_> = (1..=FLEET as u64).map(beat).collect();
    let mut next = FLEET as u64;
    // Two days, in which a sample every 25 minutes finds eight nodes replaced.
    for (round, sample) in (1..2 * SAMPLES_PER_DAY).step_by(150).enumerate() {
        for place in 0..8 {
            next += 1;
            beats[1 + (8 * round + place) % (FLEET - 1)] = beat(next);
        }
        take(&mut samples, sample, &beats, MAX_MEMBERS);
        let of_nodes = samples.nodes.values().map(|node| node.series.allocated());
        let bytes = samples.chain_series.allocated() + of_nodes.sum::<usize>();
        assert!(bytes <= MAX_BYTES, "{bytes} bytes at sample {sample}");
        assert!(samples.last_validator_counters.len() <= MAX_MEMBERS);
        let is_sampled = |beat: &Heartbeat| samples.nodes[&beat.node_id].series.newest() == sample;
        assert!(beats.iter().all(is_sampled), "at sample {sample}");
    }
    assert_eq!(samples.nodes.len(), MAX_SAMPLED_NODES);
    let day = shown(&samples, SampleTimeRange::Day, None);
    assert_eq!(
        (day.nodes.len(), day.nodes_with_samples.len()),
        (MAX_NODES_SHOWN, MAX_SAMPLED_NODES)
    );
    let kept = day.nodes[0].cpu_percent.iter().flatten().count();
    assert!(kept >= 57, "node1 ran all day, and has {kept} values");
}

#[test]
fn validators_are_sampled_first_when_there_are_too_many_nodes_to_sample() {
    let mut samples = SampleHistory::default();
    let most = MAX_SAMPLED_NODES as u64;
    let mut beats: Vec<_> = (1..=most + 5).map(beat).collect();
    take(&mut samples, 1, &beats, 0);
    beats.reverse();
    take(&mut samples, 2, &beats, 1);
    assert_eq!(samples.nodes.len(), MAX_SAMPLED_NODES);
    let wanted = labels(most..most + 6);
    let nodes = shown(&samples, SampleTimeRange::Hour, Some(&wanted)).nodes;
    let shown: Vec<_> = nodes.into_iter().map(|node| node.id).collect();
    assert_eq!(shown, [most + 5, most].map(NodeId::numbered));
}

#[test]
fn sampled_base_fees_keep_three_significant_digits_from_a_wei_to_an_ether() {
    for (wei, error) in [
        (0, 0),
        (7, 0),
        (1_000_000_000, 0),
        (1_500_000, 1_500),
        (10_u64.pow(18), 10_u64.pow(15)),
    ] {
        let mut samples = SampleHistory::default();
        take(
            &mut samples,
            1,
            &[Heartbeat {
                base_fee: Some(wei),
                ..beat(1)
            }],
            1,
        );
        let found = shown(&samples, SampleTimeRange::Hour, None)
            .chain
            .base_fee_wei[1]
            .unwrap();
        assert!(found.abs_diff(wei) <= error, "{found} for {wei}");
    }
}
