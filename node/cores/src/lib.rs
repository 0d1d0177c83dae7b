//! Runs independent jobs on several cores, with the results that one core would give.
//!
//! Pure packages take [`Cores`] as an argument, as they take the time. Threads last for one call, so an idle node has none.

use std::{
    num::NonZero,
    panic::resume_unwind,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};

/// The number of threads that a computation may use, the caller's among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cores(usize);

impl Cores {
    /// The caller's thread alone.
    pub const ONE: Self = Self(1);

    /// Returns so many cores, at least one.
    pub fn new(count: usize) -> Self {
        Self(count.max(1))
    }

    /// Returns the cores of this process, within its CPU affinity and quota. This reads files: keep the result.
    pub fn available() -> Self {
        Self(thread::available_parallelism().map_or(1, NonZero::get))
    }

    /// Returns as many of these cores as get `per_core` units of `work` each: a thread must be worth its start.
    #[must_use]
    pub fn for_work(self, work: usize, per_core: usize) -> Self {
        Self::new(self.0.min(work / per_core))
    }

    /// Applies `job` to every item, and returns the results in the order of the items.
    pub fn map<T: Sync, R: Send>(self, items: &[T], job: impl Fn(&T) -> R + Sync) -> Vec<R> {
        let threads = self.0.min(items.len());
        if threads <= 1 {
            return items.iter().map(job).collect();
        }
        let next = AtomicUsize::new(0);
        // Each thread takes the next item, so those on busy cores take fewer.
        let work = || {
            let mut done = Vec::new();
            loop {
                let index = next.fetch_add(1, Relaxed);
                match items.get(index) {
                    Some(item) => done.push((index, job(item))),
                    None => return done,
                }
            }
        };
        let mut done = thread::scope(|scope| {
            // If no thread can be started, this one does all the work.
            let start = |_| helper().spawn_scoped(scope, work).ok();
            let helpers: Vec<_> = (1..threads).filter_map(start).collect();
            let mut done = work();
            done.extend(helpers.into_iter().flat_map(result_of));
            done
        });
        done.sort_unstable_by_key(|(index, _)| *index);
        done.into_iter().map(|(_, result)| result).collect()
    }

    /// Runs `first` on this thread, and `second` beside it if there is another core.
    pub fn join<A, B: Send>(
        self,
        first: impl FnOnce() -> A,
        second: impl Fn() -> B + Sync,
    ) -> (A, B) {
        if self == Self::ONE {
            return (first(), second());
        }
        thread::scope(|scope| {
            let started = helper().spawn_scoped(scope, &second);
            (first(), started.map_or_else(|_| second(), result_of))
        })
    }
}

fn helper() -> thread::Builder {
    thread::Builder::new().name("helper".into())
}

fn result_of<T>(helper: thread::ScopedJoinHandle<'_, T>) -> T {
    helper.join().unwrap_or_else(|panic| resume_unwind(panic))
}

#[cfg(test)]
mod tests;
