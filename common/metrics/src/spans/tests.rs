use super::*;

fn stages(spans: &Spans) -> Vec<Stage> {
    let taken = spans.take(usize::MAX);
    assert!(taken.iter().all(|span| span.start <= span.end), "{taken:?}");
    taken.iter().map(|span| span.stage).collect()
}

#[test]
fn a_transaction_is_followed_into_its_block() {
    let (spans, transaction) = (Spans::new(1.0), [7; 32]);
    let began = Instant::now();
    spans.add(transaction, Stage::Rpc, began);
    spans.pooled(transaction);
    let executed = Instant::now();
    let mut times = BlockTimes {
        began,
        executed,
        is_own: true,
    };
    spans.committed([transaction], Some(times), began);
    let expected = [Stage::Rpc, Stage::Pool, Stage::Proposal, Stage::Commit];
    assert_eq!(stages(&spans), expected);
    // Another node's block, whose transactions never were in this pool.
    times.is_own = false;
    spans.committed([transaction], Some(times), began);
    assert_eq!(stages(&spans), [Stage::Execution, Stage::Commit]);
    spans.committed([transaction], None, began);
    assert_eq!(stages(&spans), [Stage::Commit]);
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
        (Spans::default(), 0),
        (Spans::new(0.0), 0),
        (Spans::new(0.25), 64),
        (Spans::new(1.0), 256),
    ] {
        for place in 0..=u8::MAX {
            spans.add(transaction(place), Stage::Rpc, now);
            spans.pooled(transaction(place));
        }
        assert_eq!(spans.take(usize::MAX).len(), expected, "{spans:?}");
    }
}

#[test]
fn spans_beyond_the_queue_limit_are_dropped_and_counted() {
    let spans = Spans::new(1.0);
    for _ in 0..MAX_QUEUED_SPANS + 5 {
        spans.add([0; 32], Stage::Rpc, Instant::now());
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
    assert_eq!(inner.pool_arrivals.lock().len(), MAX_POOL_ARRIVALS);
}
