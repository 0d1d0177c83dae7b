use std::{
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    time::Duration,
};

use futures::FutureExt;
use tokio::{task::yield_now, time::timeout};

use super::*;

const DEADLINE: Duration = Duration::from_secs(20);

/// Polls a call once, and lets it reach its queue.
async fn enqueue(call: impl Future) {
    let _ = call.now_or_never();
    yield_now().await;
}

#[tokio::test]
async fn cancelled_or_stalled_callers_do_not_block_a_request_queue() {
    let (lanes, done) = (InputLanes::new(), Arc::new(AtomicUsize::new(0)));
    let (release, released) = mpsc::sync_channel(1);
    enqueue(
        &mut lanes
            .run(InputLane::Strangers, move || released.recv())
            .boxed(),
    )
    .await;
    let counted = || {
        let done = Arc::clone(&done);
        lanes
            .run(InputLane::Strangers, move || {
                done.fetch_add(1, Ordering::Relaxed)
            })
            .boxed()
    };
    for _ in 0..100 {
        enqueue(&mut counted()).await;
    }
    let mut stalled = counted();
    enqueue(&mut stalled).await;
    for other in [InputLane::Trusted, InputLane::Readers, InputLane::Probes] {
        let served = timeout(DEADLINE, lanes.run(other, || ())).await;
        assert!(served.is_ok(), "{other:?}");
    }
    release.send(()).unwrap();
    let before = timeout(DEADLINE, counted()).await.unwrap().unwrap();
    assert_eq!(before, 1, "only the stalled caller is still there");
}
