//! The rate and latency of client reads. The node reports them to the registry, which uses them to
//! add and remove observers.

use std::{sync::Arc, time::Duration};

use axolotl_common::registry_api::ReadLoad;
use parking_lot::{Mutex, MutexGuard};

use crate::followers::protocol;

/// The most durations that are kept between two reports. Beyond this number only the newest are
/// kept, which are enough for a 99th percentile.
const MAX_SAMPLES: usize = 1_024;
/// The prefix of the methods that submit transactions. They are not reads, and go to validators.
const SEND_METHOD_PREFIX: &str = "eth_send";
/// The method by which gateways probe a node.
const STATUS_METHOD: &str = "axolotl_status";

#[derive(Debug, Default)]
struct ReadTimesWindow {
    call_count: u64,
    /// A ring buffer with the durations of the newest calls.
    durations: Vec<Duration>,
}

/// The reads since the last report. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ReadTimes(Arc<Mutex<ReadTimesWindow>>);

impl ReadTimes {
    fn window(&self) -> MutexGuard<'_, ReadTimesWindow> {
        self.0.lock()
    }

    /// Records a call, if it is a read.
    pub(super) fn add(&self, method: &str, took: Duration) {
        // A follower's sync call is left out because it waits for the next block, and so would look
        // like a slow read.
        if method.starts_with(SEND_METHOD_PREFIX)
            || [STATUS_METHOD, protocol::METHOD].contains(&method)
        {
            return;
        }

        let mut window = self.window();
        let slot = window.call_count as usize % MAX_SAMPLES;
        match window.durations.get_mut(slot) {
            Some(oldest) => *oldest = took,
            None => window.durations.push(took),
        }
        window.call_count += 1;
    }

    /// Returns the load since the last report, which was `elapsed` ago, and starts a new window.
    /// Returns `None` if there were no reads.
    pub fn take(&self, elapsed: Duration) -> Option<ReadLoad> {
        let ReadTimesWindow {
            call_count,
            mut durations,
        } = std::mem::take(&mut *self.window());

        durations.sort_unstable();
        let last_index = durations.len().checked_sub(1)?;
        let percentile_ms = |percent: usize| {
            let took = durations[(last_index * percent).div_ceil(100)];
            u32::try_from(took.as_millis()).unwrap_or(u32::MAX)
        };

        // Adding half of the divisor rounds the rate to the nearest integer.
        let elapsed_ms = elapsed.as_millis().max(1);
        let per_second = (u128::from(call_count) * 1_000 + elapsed_ms / 2) / elapsed_ms;

        Some(ReadLoad {
            calls_per_second: u32::try_from(per_second).unwrap_or(u32::MAX),
            p50_ms: percentile_ms(50),
            p99_ms: percentile_ms(99),
        })
    }
}

#[cfg(test)]
mod tests;
