use super::*;

fn stages(spans: &SpanCollector) -> Vec<TraceStage> {
    let taken = spans.take(usize::MAX);
    assert!(taken.iter().all(|span| span.start <= span.end), "{taken:?}");
    taken.iter().map(|span| span.stage).collect()
}

#[test]
fn a_transaction_gets_a_span_for_each_stage_from_rpc_to_commit() {
    let (spans, transaction) = (SpanCollector::new(1.0), [7; 32]);
    let began = Instant::now();
    spans.add(transaction, TraceStage::Rpc, began);
    spans.pooled(transaction);
    let executed = Instant::now();
    let mut times = BlockTimes {
        build_or_execution_started_at: began,
        execution_ended_at: executed,
        is_built_locally: true,
    };
    spans.committed([transaction], Some(times), began);
    let expected = [
        TraceStage::Rpc,
        TraceStage::Pool,
        TraceStage::Proposal,
        TraceStage::Commit,
    ];
    assert_eq!(stages(&spans), expected);
    // Another node's block, whose transactions never were in this pool.
    times.is_built_locally = false;
    spans.committed([transaction], Some(times), began);
    assert_eq!(stages(&spans), [TraceStage::Execution, TraceStage::Commit]);
    spans.committed([transaction], None, began);
    assert_eq!(stages(&spans), [TraceStage::Commit]);
}

#[test]
fn the_transaction_hash_decides_what_is_sampled() {
    let now = Instant::now();
    let transaction = |place: u8| {
        let mut hash = [0xff; 32];
        hash[8] = place;
        hash
    };
    for (spans, expected) in [
        (SpanCollector::default(), 0),
        (SpanCollector::new(0.0), 0),
        (SpanCollector::new(0.25), 64),
        (SpanCollector::new(1.0), 256),
    ] {
        for place in 0..=u8::MAX {
            spans.add(transaction(place), TraceStage::Rpc, now);
            spans.pooled(transaction(place));
        }
        assert_eq!(spans.take(usize::MAX).len(), expected, "{spans:?}");
    }
}

#[test]
fn spans_beyond_the_queue_limit_are_dropped_and_counted() {
    let spans = SpanCollector::new(1.0);
    for _ in 0..MAX_QUEUED_SPANS + 5 {
        spans.add([0; 32], TraceStage::Rpc, Instant::now());
    }
    assert_eq!(spans.dropped(), 5);
    assert_eq!(spans.take(10).len(), 10);
    assert_eq!(spans.take(usize::MAX).len(), MAX_QUEUED_SPANS - 10);
    for number in 0..=MAX_POOL_ARRIVALS {
        let mut transaction = [0; 32];
        transaction[..8].copy_from_slice(&number.to_be_bytes());
        spans.pooled(transaction);
    }
    let inner = spans.inner.as_ref().unwrap();
    assert_eq!(inner.pool_arrival_times.lock().len(), MAX_POOL_ARRIVALS);
}
