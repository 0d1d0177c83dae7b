//! Latencies as a high dynamic range histogram (HdrHistogram). It keeps three significant digits
//! from a microsecond to an hour, in memory that does not grow with the number of values.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

/// The longest latency that can be recorded: an hour. Longer latencies are clamped to this value.
const MAX_LATENCY_US: u64 = 3_600_000_000;
/// Significant digits of a recorded value.
const SIGNIFICANT_DIGITS: u8 = 3;
/// Points of a curve for each factor of ten in `1 / (1 - quantile)`.
const POINTS_PER_DECADE: u32 = 20;

/// Latencies of one kind.
#[derive(Clone, Debug)]
pub(super) struct Latencies(Histogram<u64>);

/// Percentiles of latencies, milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct LatencyPercentilesMs {
    /// The median.
    pub p50: f64,
    /// The 90th percentile.
    pub p90: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    /// The longest latency.
    pub max: f64,
}

impl Default for Latencies {
    fn default() -> Self {
        let histogram = Histogram::new_with_bounds(1, MAX_LATENCY_US, SIGNIFICANT_DIGITS);
        Self(histogram.expect("the bounds are those of a histogram"))
    }
}

impl Latencies {
    /// Records one latency.
    pub(super) fn record(&mut self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.0.saturating_record(micros);
    }

    /// Returns the latency that the share `quantile` of all does not exceed, milliseconds.
    fn quantile_ms(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e3
    }

    /// Returns how many latencies were at most `limit_ms`.
    pub(super) fn count_within(&self, limit_ms: f64) -> u64 {
        self.0.count_between(0, (limit_ms * 1e3) as u64)
    }

    /// Returns the percentiles; `None` when nothing was recorded.
    pub(super) fn percentiles(&self) -> Option<LatencyPercentilesMs> {
        (!self.0.is_empty()).then(|| LatencyPercentilesMs {
            p50: self.quantile_ms(0.5),
            p90: self.quantile_ms(0.9),
            p99: self.quantile_ms(0.99),
            p999: self.quantile_ms(0.999),
            max: self.quantile_ms(1.0),
        })
    }

    /// Returns points `(log10(1 / (1 - quantile)), milliseconds)`. The first coordinate counts the
    /// quantile's nines: 0 is the smallest value, and 2 the 99th percentile. The last point is the
    /// largest quantile for which there are enough values.
    pub(super) fn curve(&self) -> Vec<(f64, f64)> {
        if self.0.is_empty() {
            return Vec::new();
        }

        let max_nines = (self.0.len() as f64).log10();
        let steps = (max_nines * f64::from(POINTS_PER_DECADE)).floor() as u32;
        (0..=steps)
            .map(|step| f64::from(step) / f64::from(POINTS_PER_DECADE))
            .chain([max_nines])
            .map(|nines| (nines, self.quantile_ms(1.0 - 10f64.powf(-nines))))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(millis: impl Iterator<Item = u64>) -> Latencies {
        let mut latencies = Latencies::default();
        millis.for_each(|ms| latencies.record(Duration::from_millis(ms)));
        latencies
    }

    /// Whether a value is the expected one: within the digits of the histogram, and the next of a thousand.
    fn is(found: f64, expected: f64) -> bool {
        (found / expected - 1.0).abs() < 2e-3
    }

    #[test]
    fn percentiles_are_those_of_the_recorded_values() {
        assert_eq!(of([].into_iter()).percentiles(), None);
        let one = of([7].into_iter()).percentiles().unwrap();
        assert!(is(one.p50, 7.0) && is(one.max, 7.0), "{one:?}");
        let many = of((1..=10_000).rev()).percentiles().unwrap();
        let found = [many.p50, many.p90, many.p99, many.p999, many.max];
        let expected = [5_000.0, 9_000.0, 9_900.0, 9_990.0, 10_000.0];
        let same = found.iter().zip(expected).all(|(a, b)| is(*a, b));
        assert!(same, "{many:?}");
        assert_eq!(of([1, 20, 300].into_iter()).count_within(200.0), 2);
    }

    #[test]
    fn values_out_of_range_are_clamped() {
        let mut latencies = Latencies::default();
        latencies.record(Duration::ZERO);
        latencies.record(Duration::MAX);
        let found = latencies.percentiles().unwrap();
        assert!(found.p50 <= 0.001 && is(found.max, 3.6e6), "{found:?}");
    }

    #[test]
    fn the_percentile_curve_is_monotonic_and_passes_through_the_minimum_p90_and_p99() {
        let curve = of(1..=1_000).curve();
        assert!(curve.is_sorted_by(|a, b| a.0 <= b.0 && a.1 <= b.1));
        let at = |place: f64| curve.iter().find(|(x, _)| (x - place).abs() < 1e-9);
        assert!(is(at(0.0).unwrap().1, 1.0), "{curve:?}");
        assert!(is(at(1.0).unwrap().1, 900.0), "{curve:?}");
        assert!(is(at(2.0).unwrap().1, 990.0), "{curve:?}");
        assert!(of([].into_iter()).curve().is_empty());
    }
}
