//! Bodies that are too large, too slow, or too many.

use tokio_stream::{Stream, StreamExt, iter, pending};

use super::*;

/// Upper bound of every wait in these tests.
const DEADLINE: Duration = Duration::from_secs(20);

type Chunk = Result<Vec<u8>, std::io::Error>;

fn chunks(count: usize, bytes: usize) -> impl Stream<Item = Chunk> + Send + 'static {
    iter((0..count).map(move |_| Ok(vec![b'x'; bytes])))
}

async fn read(
    budget: &BodyBudget,
    body: impl Into<axum::body::Body>,
) -> Result<BudgetedBody, BodyError> {
    let deadline = Instant::now() + DEADLINE;
    budget.read(&mut body.into(), 10_000, deadline, None).await
}

#[tokio::test]
async fn one_body_is_bounded_in_size_and_time() {
    let budget = BodyBudget::new(1 << 20, 0);
    assert_eq!(read(&budget, "text").await.unwrap()[..], *b"text");
    let streamed = axum::body::Body::from_stream(chunks(10, 1_000));
    assert_eq!(read(&budget, streamed).await.unwrap().len(), 10_000);

    let announced = read(&budget, vec![0; 10_001]).await;
    let streamed = read(&budget, axum::body::Body::from_stream(chunks(11, 1_000))).await;
    for refused in [announced, streamed] {
        let too_large = matches!(refused, Err(BodyError::TooLarge { max_bytes: 10_000 }));
        assert!(too_large, "{refused:?}");
    }
    let mut endless = axum::body::Body::from_stream(chunks(1, 10).chain(pending()));
    let deadline = Instant::now() + Duration::from_millis(50);
    let late = budget.read(&mut endless, 10_000, deadline, None).await;
    assert!(matches!(late, Err(BodyError::Late)), "{late:?}");
}

#[tokio::test]
async fn concurrent_request_bodies_share_one_memory_budget() {
    // The buffer may grow to twice the body, beyond the first KiB.
    let budget = BodyBudget::new(10 << 10, 1 << 10);
    let held = read(&budget, vec![0; 4 << 10]).await.unwrap();
    let refused = read(&budget, vec![0; 4 << 10]).await;
    assert!(
        matches!(refused, Err(BodyError::NoBytesLeft)),
        "{refused:?}"
    );
    assert!(read(&budget, vec![0; 1 << 10]).await.is_ok(), "it is free");

    let waiting = budget.clone().evicting(DEADLINE);
    let (later, ()) = tokio::join!(read(&waiting, vec![0; 4 << 10]), async {
        tokio::task::yield_now().await;
        drop(held);
    });
    assert!(later.is_ok(), "{later:?}");
}
