//! Runs independent jobs on several cores, with the results that one core would give.
//!
//! Pure packages take [`Cores`] as an argument, just as they take the current time. Threads last
//! for one call only, so an idle node has none.

use std::{
    num::NonZero,
    panic::resume_unwind,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};

/// The number of threads that a computation may use, including the caller's thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cores(usize);

impl Cores {
    /// The caller's thread alone.
    pub const ONE: Self = Self(1);

    /// Returns `count` cores, but at least one.
    pub fn new(count: usize) -> Self {
        Self(count.max(1))
    }

    /// Returns the cores of this process, within its CPU affinity and quota. This reads files, so
    /// callers should keep the result.
    pub fn available() -> Self {
        Self(thread::available_parallelism().map_or(1, NonZero::get))
    }

    /// Reduces the number of cores so that each gets at least `per_core` units of `work`. Less work
    /// would not be worth the cost of starting a thread.
    #[must_use]
    pub fn for_work(self, work: usize, per_core: usize) -> Self {
        Self::new(self.0.min(work / per_core))
    }

    /// Applies `job` to every item, and returns the results in the order of the items.
    pub fn map<T: Sync, R: Send>(self, items: &[T], job: impl Fn(&T) -> R + Sync) -> Vec<R> {
        let thread_count = self.0.min(items.len());
        if thread_count <= 1 {
            return items.iter().map(job).collect();
        }

        // Each thread takes the next unclaimed item, so threads on busy cores take fewer items.
        let next_index = AtomicUsize::new(0);
        let work = || {
            let mut results = Vec::new();
            loop {
                let index = next_index.fetch_add(1, Relaxed);
                match items.get(index) {
                    Some(item) => results.push((index, job(item))),
                    None => return results,
                }
            }
        };

        let mut results = thread::scope(|scope| {
            // If no helper can be started, the caller's thread does all the work.
            let helpers: Vec<_> = (1..thread_count)
                .filter_map(|_| helper_thread().spawn_scoped(scope, work).ok())
                .collect();

            let mut results = work();
            results.extend(helpers.into_iter().flat_map(join_helper));
            results
        });

        results.sort_unstable_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Runs `first` on this thread, and `second` in parallel if there is another core.
    pub fn join<A, B: Send>(
        self,
        first: impl FnOnce() -> A,
        second: impl Fn() -> B + Sync,
    ) -> (A, B) {
        if self == Self::ONE {
            return (first(), second());
        }

        thread::scope(|scope| {
            let helper = helper_thread().spawn_scoped(scope, &second);
            let first_result = first();

            // If the helper could not be started, run `second` on this thread.
            let second_result = helper.map_or_else(|_| second(), join_helper);
            (first_result, second_result)
        })
    }
}

fn helper_thread() -> thread::Builder {
    thread::Builder::new().name("helper".into())
}

/// Waits for a helper's result. A panic of the helper continues on the calling thread.
fn join_helper<T>(helper: thread::ScopedJoinHandle<'_, T>) -> T {
    helper.join().unwrap_or_else(|panic| resume_unwind(panic))
}

#[cfg(test)]
mod tests;
