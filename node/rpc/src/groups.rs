//! Runs short jobs in groups on blocking threads.
//!
//! Waking a thread, and being woken by it, costs a third as much as admitting a transfer to the
//! txpool. Grouping spreads that cost: a lone job starts at once, and the jobs that arrive while it
//! runs form the next group.

use std::{mem, sync::Arc, thread, time::Duration};

use axolotl_shares::ClientPath;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::fair_semaphore::{FairPermit, FairSemaphore};

/// The most jobs that are queued or running. Further jobs wait for a permit, each client address in
/// turn. A job is thus delayed by at most this many others, which take a few milliseconds.
pub(super) const MAX_JOBS: usize = 64;
/// How long a thread lets jobs gather after a group that had several callers. A single client that
/// waits for each answer never forms such a group, and so is never delayed.
const GATHER_INTERVAL: Duration = Duration::from_millis(2);

/// Runs jobs of type `J`, with results of type `R`, in groups.
pub(super) struct JobBatcher<J, R> {
    /// Returns a result for each job, in the order of the jobs.
    run_group: fn(Vec<J>) -> Vec<R>,
    job_permits: Arc<FairSemaphore>,
    queue: Mutex<JobQueue<J, R>>,
}

struct JobQueue<J, R> {
    jobs: Vec<J>,
    /// For each caller, the channel for its results and one permit for each of its jobs.
    callers: Vec<(oneshot::Sender<Vec<R>>, Vec<FairPermit>)>,
    /// How many more threads may be started. While a job waits, at least one thread runs.
    startable_thread_count: usize,
}

impl<J: Send + 'static, R: Send + 'static> JobBatcher<J, R> {
    /// Creates a queue whose jobs are passed to `run_group`, on at most `max_threads` threads.
    pub(super) fn new(max_threads: usize, run_group: fn(Vec<J>) -> Vec<R>) -> Arc<Self> {
        Arc::new(Self {
            run_group,
            job_permits: FairSemaphore::new(MAX_JOBS),
            queue: Mutex::new(JobQueue {
                jobs: Vec::new(),
                callers: Vec::new(),
                startable_thread_count: max_threads.max(1),
            }),
        })
    }

    /// Runs the jobs in order, as many at a time as there are free permits, and returns their
    /// results.
    ///
    /// # Errors
    /// When the runtime shuts down before the jobs are done.
    pub(super) async fn run(
        self: &Arc<Self>,
        client: ClientPath,
        jobs: Vec<J>,
    ) -> Result<Vec<R>, oneshot::error::RecvError> {
        let mut results = Vec::with_capacity(jobs.len());
        let mut jobs = jobs.into_iter();
        while jobs.len() > 0 {
            let first_permit = self.job_permits.acquire(client).await;
            let mut permits = self.job_permits.take_free(jobs.len() - 1);
            permits.push(first_permit);
            results.extend(self.submit(&mut jobs, permits).await?);
        }
        Ok(results)
    }

    /// Queues one job for each permit, and starts a thread if one is spare.
    fn submit(
        self: &Arc<Self>,
        jobs: impl Iterator<Item = J>,
        permits: Vec<FairPermit>,
    ) -> oneshot::Receiver<Vec<R>> {
        let (caller, results) = oneshot::channel();
        let may_start_thread = {
            let mut queue = self.queue.lock();
            queue.jobs.extend(jobs.take(permits.len()));
            queue.callers.push((caller, permits));

            let has_spare_thread = queue.startable_thread_count > 0;
            queue.startable_thread_count -= usize::from(has_spare_thread);
            has_spare_thread
        };

        if may_start_thread {
            let groups = Arc::clone(self);
            tokio::task::spawn_blocking(move || groups.drain());
        }
        results
    }

    /// Runs groups of jobs until the queue is empty.
    fn drain(&self) {
        loop {
            let mut queue = self.queue.lock();
            if queue.jobs.is_empty() {
                queue.startable_thread_count += 1;
                return;
            }
            let jobs = mem::take(&mut queue.jobs);
            let callers = mem::take(&mut queue.callers);
            drop(queue);

            // Do not pause after a large group: the next group is probably waiting already.
            let should_gather = callers.len() > 1 && jobs.len() < MAX_JOBS / 2;

            let mut results = (self.run_group)(jobs).into_iter();
            for (caller, permits) in callers {
                let caller_results = results.by_ref().take(permits.len()).collect();
                // Release the permits before waking the caller, which may need them for more jobs.
                drop(permits);
                // Sending fails if the caller's client has disconnected.
                let _ = caller.send(caller_results);
            }

            if should_gather {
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

    const DEADLINE: Duration = Duration::from_mins(1);

    /// A number; and what the thread reports when it starts the job, and waits for before it ends
    /// it.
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
        let groups = JobBatcher::new(1, work);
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
        let results = JobBatcher::new(4, work)
            .run(ClientPath::default(), jobs)
            .await
            .unwrap();
        let size = |number| if number < MAX_JOBS { MAX_JOBS } else { 3 };
        let expected: Vec<_> = (0..count).map(|number| (number, size(number))).collect();
        assert_eq!(results, expected);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_job_is_left_behind_by_a_thread_that_ends() {
        let groups = JobBatcher::new(2, work);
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
