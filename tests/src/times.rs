//! Measured times, as the tests print and judge them.

use std::time::Duration;

/// Sorts `times`, which must not be empty, and returns the median.
pub fn median(times: &mut [Duration]) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}

/// Times that calls or transfers took, the shortest first.
#[derive(Clone, Debug)]
pub struct Latencies(Vec<Duration>);

impl Latencies {
    /// Sorts `times`, which must not be empty.
    pub fn of(mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        Self(times)
    }

    /// Returns the latency that `percent` percent of the samples did not exceed.
    pub fn percentile(&self, percent: usize) -> Duration {
        let index = (self.0.len() * percent).div_ceil(100).max(1) - 1;
        self.0[index]
    }

    /// Returns the number of samples.
    pub fn count(&self) -> usize {
        self.0.len()
    }
}
