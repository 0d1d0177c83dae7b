use std::{sync::mpsc, time::Duration};

use parking_lot::Mutex;

use super::*;

#[test]
fn parallel_map_and_join_return_results_in_input_order() {
    let items: Vec<u32> = (0..1_000).collect();
    let doubled: Vec<u32> = items.iter().map(|item| 2 * item).collect();
    for count in [0, 1, 2, 7] {
        let cores = Cores::new(count);
        assert_eq!(cores.map(&items, |item| 2 * item), doubled);
        assert_eq!(cores.map(&items[..0], |item| 2 * item), [0; 0]);
        assert_eq!(cores.join(|| 'a', || 'b'), ('a', 'b'));
    }
}

#[test]
fn parallel_map_and_join_run_their_jobs_concurrently() {
    let (sender, receiver) = mpsc::sync_channel(1);
    let receiver = Mutex::new(receiver);
    let deadline = Duration::from_mins(1);
    let wait = || receiver.lock().recv_timeout(deadline).is_ok();
    let wake = || sender.send(()).is_ok();
    let cores = Cores::new(2);
    assert_eq!(cores.join(wait, wake), (true, true));
    let jobs: [&(dyn Fn() -> bool + Sync); 2] = [&wait, &wake];
    assert_eq!(cores.map(&jobs, |job| job()), [true, true]);
}

#[test]
fn the_number_of_cores_used_grows_with_the_amount_of_work_up_to_the_limit() {
    let cores = |work| Cores::new(4).for_work(work, 10);
    assert_eq!([0, 19, 20, 1_000].map(cores), [1, 1, 2, 4].map(Cores::new));
}
