use std::{sync::mpsc, time::Duration};

use parking_lot::Mutex;

use super::*;

#[test]
fn results_keep_the_order_of_the_items() {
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
fn jobs_run_side_by_side() {
    let (sender, receiver) = mpsc::sync_channel(1);
    let receiver = Mutex::new(receiver);
    let deadline = Duration::from_secs(60);
    let wait = || receiver.lock().recv_timeout(deadline).is_ok();
    let wake = || sender.send(()).is_ok();
    let cores = Cores::new(2);
    assert_eq!(cores.join(wait, wake), (true, true));
    let jobs: [&(dyn Fn() -> bool + Sync); 2] = [&wait, &wake];
    assert_eq!(cores.map(&jobs, |job| job()), [true, true]);
}

#[test]
fn little_work_gets_few_cores() {
    let cores = |work| Cores::new(4).for_work(work, 10);
    assert_eq!([0, 19, 20, 1_000].map(cores), [1, 1, 2, 4].map(Cores::new));
}
