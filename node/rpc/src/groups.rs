//! Short jobs that blocking threads do in groups. Waking a thread, and being woken by it, costs a third of the admission of a
//! transfer: a job that is alone starts at once, and jobs that arrive meanwhile share the next turn.

use std::{mem, sync::Arc, thread, time::Duration};

use axolotl_shares::ClientPath;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::fair_semaphore::{FairPermit, FairSemaphore};

/// Jobs that wait for a thread or are being done; further ones wait for a place, each address in turn. A job is delayed by at
/// most so many others: some milliseconds.
pub(super) const MAX_JOBS: usize = 64;
/// Time for which jobs gather after a group of several callers. One client that waits for each answer never has such a group.
const GATHER_INTERVAL: Duration = Duration::from_millis(2);

/// Jobs of type `J` with results of type `R`.
pub(super) struct Groups<J, R> {
    /// Returns a result for each job, in their order.
    work: fn(Vec<J>) -> Vec<R>,
    places: Arc<FairSemaphore>,
    queue: Mutex<Queue<J, R>>,
}

struct Queue<J, R> {
    jobs: Vec<J>,
    /// Each with a place for each of its jobs.
    callers: Vec<(oneshot::Sender<Vec<R>>, Vec<FairPermit>)>,
    /// Threads that may still be started. While a job waits, at least one runs.
    spare_threads: usize,
}

impl<J: Send + 'static, R: Send + 'static> Groups<J, R> {
    /// Creates a queue whose jobs `work` does, on at most so many threads.
    pub(super) fn new(threads: usize, work: fn(Vec<J>) -> Vec<R>) -> Arc<Self> {
        Arc::new(Self {
            work,
            places: FairSemaphore::new(MAX_JOBS),
            queue: Mutex::new(Queue {
                jobs: Vec::new(),
                callers: Vec::new(),
                spare_threads: threads.max(1),
            }),
        })
    }

    /// Returns the results of jobs, which are done in their order: as many together as there are free places.
    ///
    /// # Errors
    /// When the runtime shuts down before the jobs are done.
    pub(super) async fn run(
        self: &Arc<Self>,
        client: ClientPath,
        jobs: Vec<J>,
    ) -> Result<Vec<R>, oneshot::error::RecvError> {
        let (mut results, mut jobs) = (Vec::with_capacity(jobs.len()), jobs.into_iter());
        while jobs.len() > 0 {
            let first = self.places.take(client).await;
            let mut places = self.places.take_free(jobs.len() - 1);
            places.push(first);
            results.extend(self.submit(&mut jobs, places).await?);
        }
        Ok(results)
    }

    /// Queues one job for each place.
    fn submit(
        self: &Arc<Self>,
        jobs: impl Iterator<Item = J>,
        places: Vec<FairPermit>,
    ) -> oneshot::Receiver<Vec<R>> {
        let (caller, results) = oneshot::channel();
        let needs_thread = {
            let mut queue = self.queue.lock();
            queue.jobs.extend(jobs.take(places.len()));
            queue.callers.push((caller, places));
            let is_spare = queue.spare_threads > 0;
            queue.spare_threads -= usize::from(is_spare);
            is_spare
        };
        if needs_thread {
            let groups = Arc::clone(self);
            tokio::task::spawn_blocking(move || groups.drain());
        }
        results
    }

    /// Does jobs until none waits.
    fn drain(&self) {
        loop {
            let mut queue = self.queue.lock();
            if queue.jobs.is_empty() {
                queue.spare_threads += 1;
                return;
            }
            let (jobs, callers) = (mem::take(&mut queue.jobs), mem::take(&mut queue.callers));
            drop(queue);
            // After a large group the next one is likely to wait already.
            let gathers = callers.len() > 1 && jobs.len() < MAX_JOBS / 2;
            let mut results = (self.work)(jobs).into_iter();
            for (caller, places) in callers {
                let own = results.by_ref().take(places.len()).collect();
                // Freed first: the caller may have further jobs.
                drop(places);
                // Its client may be gone.
                let _ = caller.send(own);
            }
            if gathers {
                thread::park_timeout(GATHER_INTERVAL);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::{task::JoinSet, time::timeout};

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(60);

    /// A number; and what the thread reports when it starts the job, and waits for before it ends it.
    type Job = (usize, Option<(oneshot::Sender<()>, mpsc::Receiver<()>)>);

    /// Returns the number of each job, and the size of its group.
    fn work(jobs: Vec<Job>) -> Vec<(usize, usize)> {
        let size = jobs.len();
        let done = jobs.into_iter().map(|(number, gate)| {
            if let Some((started, go_on)) = gate {
                started.send(()).unwrap();
                go_on.recv().unwrap();
            }
            (number, size)
        });
        done.collect()
    }

    #[tokio::test]
    async fn jobs_that_arrive_while_the_thread_is_busy_form_one_bounded_group() {
        let groups = Groups::new(1, work);
        let mut calls = JoinSet::new();
        let mut call = |number, gate| {
            let groups = Arc::clone(&groups);
            calls.spawn(async move {
                let results = groups
                    .run(ClientPath::default(), vec![(number, gate)])
                    .await;
                (number, results.unwrap()[0])
            });
        };
        let ((started, has_started), (go_on, goes_on)) =
            (oneshot::channel(), mpsc::sync_channel(1));
        call(0, Some((started, goes_on)));
        has_started.await.unwrap();
        (1..3 * MAX_JOBS).for_each(|number| call(number, None));
        let queued = async {
            while groups.queue.lock().jobs.len() < MAX_JOBS - 1 {
                tokio::task::yield_now().await;
            }
        };
        timeout(DEADLINE, queued)
            .await
            .expect("the jobs are not queued");
        go_on.send(()).unwrap();
        for (sent, (answered, size)) in calls.join_all().await {
            assert_eq!(sent, answered);
            let least = if (1..MAX_JOBS).contains(&sent) {
                MAX_JOBS - 1
            } else {
                1
            };
            assert!(
                (least..=MAX_JOBS).contains(&size),
                "job {sent} in a group of {size}"
            );
        }
    }

    #[tokio::test]
    async fn the_jobs_of_one_caller_form_bounded_groups_in_their_order() {
        let count = MAX_JOBS + 3;
        let jobs = (0..count).map(|number| (number, None)).collect();
        let results = Groups::new(4, work)
            .run(ClientPath::default(), jobs)
            .await
            .unwrap();
        let size = |number| if number < MAX_JOBS { MAX_JOBS } else { 3 };
        let expected: Vec<_> = (0..count).map(|number| (number, size(number))).collect();
        assert_eq!(results, expected);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_job_is_left_behind_by_a_thread_that_ends() {
        let groups = Groups::new(2, work);
        let mut clients = JoinSet::new();
        for _ in 0..3 {
            let groups = Arc::clone(&groups);
            clients.spawn(async move {
                for number in 0..300 {
                    let results = groups
                        .run(ClientPath::default(), vec![(number, None)])
                        .await;
                    assert_eq!(results.unwrap()[0].0, number);
                }
            });
        }
        let all = timeout(DEADLINE, clients.join_all());
        all.await.expect("a job waits without a thread");
    }
}
