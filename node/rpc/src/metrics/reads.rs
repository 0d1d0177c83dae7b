//! The reads of clients, as the node reports them to the registry: it adds and removes observers by them.

use std::{sync::Arc, time::Duration};

use axolotl_common::registry_api::ReadLoad;
use parking_lot::{Mutex, MutexGuard};

use crate::followers::protocol;

/// Most times that are kept between two reports: of more calls the newest count, which are enough for a 99th percentile.
const MAX_TIMES: usize = 1_024;
/// Beginning of the methods that hand in transactions: these go to validators.
const SENDS: &str = "eth_send";
/// The method by which gateways ask a node for its own state.
const STATUS: &str = "axolotl_status";

#[derive(Debug, Default)]
struct Window {
    calls: u64,
    times: Vec<Duration>,
}

/// Reads since the last report; clones share them.
#[derive(Clone, Debug, Default)]
pub struct ReadTimes(Arc<Mutex<Window>>);

impl ReadTimes {
    fn window(&self) -> MutexGuard<'_, Window> {
        self.0.lock()
    }

    /// Adds a call, if it is a read.
    pub(super) fn add(&self, method: &str, took: Duration) {
        // A follower's call waits for the next block, which would pass for a slow read.
        if method.starts_with(SENDS) || [STATUS, protocol::METHOD].contains(&method) {
            return;
        }
        let mut window = self.window();
        let place = window.calls as usize % MAX_TIMES;
        match window.times.get_mut(place) {
            Some(oldest) => *oldest = took,
            None => window.times.push(took),
        }
        window.calls += 1;
    }

    /// Returns the reads since the last call, which was this long ago; `None` when there were none.
    pub fn take(&self, since: Duration) -> Option<ReadLoad> {
        let Window { calls, mut times } = std::mem::take(&mut *self.window());
        times.sort_unstable();
        let last = times.len().checked_sub(1)?;
        let at = |percent: usize| {
            let took = times[(last * percent).div_ceil(100)];
            u32::try_from(took.as_millis()).unwrap_or(u32::MAX)
        };
        let ms = since.as_millis().max(1);
        let per_second = (u128::from(calls) * 1_000 + ms / 2) / ms;
        Some(ReadLoad {
            calls_per_second: u32::try_from(per_second).unwrap_or(u32::MAX),
            p50_ms: at(50),
            p99_ms: at(99),
        })
    }
}

#[cfg(test)]
mod tests;
