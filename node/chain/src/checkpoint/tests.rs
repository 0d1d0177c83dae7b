use super::*;

/// Turns a hang into a failure.
const DEADLINE: Duration = Duration::from_mins(1);

fn work_one_slice() {
    let slice = CpuBudget::new(WORK_SLICE);
    while !slice.remaining().is_zero() {
        std::hint::spin_loop();
    }
}

#[test]
fn a_checkpoint_pauses_after_each_slice_of_work() {
    let (_leisure, hurry) = mpsc::sync_channel(0);
    let mut pace = pacer(hurry, PAUSE);
    for slice in 0..2 {
        work_one_slice();
        let began = Instant::now();
        pace();
        let paused = began.elapsed();
        assert!(paused >= PAUSE, "{paused:?} after slice {slice}");
    }
}

#[test]
fn a_checkpoint_writer_no_longer_pauses_once_its_throttle_is_released() {
    let (leisure, hurry) = mpsc::sync_channel(0);
    let mut checkpointer = Checkpointer::new(0);
    checkpointer.write_throttle = Some(leisure);
    let (done, is_done) = mpsc::sync_channel(1);
    thread::spawn(move || {
        let mut pace = pacer(hurry, Duration::MAX);
        for _ in 0..2 {
            work_one_slice();
            pace();
        }
        done.send(()).unwrap();
    });
    checkpointer.stop_pacing();
    assert_eq!(is_done.recv_timeout(DEADLINE), Ok(()));
}

#[test]
fn state_sync_requests_from_peers_trigger_at_most_one_checkpoint_per_interval() {
    let (mut checkpointer, start) = (Checkpointer::new(0), Instant::now());
    for (seconds, head, expected) in [(0, 5, 5), (29, 9, 5), (30, 12, 12), (59, 20, 12)] {
        let now = start + Duration::from_secs(seconds);
        let wanted = checkpointer.height_for_joiner(Height(head), now, Duration::from_secs(30));
        assert_eq!(wanted, Height(expected), "after {seconds} s");
    }
}
