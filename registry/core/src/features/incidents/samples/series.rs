//! A day of a few measurements, in a fixed number of bytes.

use std::time::Duration;

/// Time between two samples: two heartbeats, so that each sample sees a new heartbeat.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// Samples that are kept as they were taken: an hour.
pub(super) const FINE_ROWS: u64 = 360;
/// Samples that are combined into one row of the day: five minutes.
pub(super) const SAMPLES_PER_COARSE_ROW: u64 = 30;
/// The number of five-minute rows in a day.
pub(super) const COARSE_ROWS: u64 = 288;
/// Samples in a day.
pub(super) const SAMPLES_PER_DAY: u64 = COARSE_ROWS * SAMPLES_PER_COARSE_ROW;

/// Which rows are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    /// Single samples of the last hour.
    Fine,
    /// Five minutes each, of the last day.
    Coarse,
}

/// How the samples of five minutes become one value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rollup {
    Mean,
    Max,
    Min,
}

impl Rollup {
    fn of(self, values: impl Iterator<Item = u64>) -> Option<u64> {
        match self {
            Self::Max => values.max(),
            Self::Min => values.min(),
            Self::Mean => {
                let (sum, count) = values.fold((0, 0), |(sum, n), value| (sum + value, n + 1));
                (sum + count / 2).checked_div(count)
            }
        }
    }
}

/// A number in 16 bits, as an 11-bit mantissa and a binary exponent: exact below 2,048, within 0.1%
/// up to 2 × 10¹², and saturating above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Packed(u16);

impl Packed {
    const MANTISSA_BITS: u32 = 11;
    const MAX_MANTISSA: u64 = (1 << Self::MANTISSA_BITS) - 1;
    /// The exponent 31 is left to [`Self::MISSING`].
    const MAX: u64 = Self::MAX_MANTISSA << 30;
    const MISSING: Self = Self(u16::MAX);

    fn new(value: Option<u64>) -> Self {
        value.map_or(Self::MISSING, |value| {
            let value = value.min(Self::MAX);
            let bits = u64::BITS - value.leading_zeros();
            let exponent = bits.saturating_sub(Self::MANTISSA_BITS);
            Self(((exponent as u16) << Self::MANTISSA_BITS) | (value >> exponent) as u16)
        })
    }

    fn get(self) -> Option<u64> {
        let mantissa = u64::from(self.0) & Self::MAX_MANTISSA;
        (self != Self::MISSING).then(|| mantissa << (self.0 >> Self::MANTISSA_BITS))
    }
}

/// A ring buffer of the newest rows, addressed by row number.
#[derive(Debug)]
struct Ring<const N: usize> {
    rows: Box<[[Packed; N]]>,
    newest: u64,
}

impl<const N: usize> Ring<N> {
    fn new(rows: u64) -> Self {
        let rows = vec![[Packed::MISSING; N]; rows as usize].into();
        Self { rows, newest: 0 }
    }

    /// Writes the newest row, or a later one. Rows that are skipped have no values.
    fn put(&mut self, number: u64, row: [Packed; N]) {
        let length = self.rows.len() as u64;
        for skipped in (self.newest + 1..number).take(self.rows.len()) {
            self.rows[(skipped % length) as usize] = [Packed::MISSING; N];
        }
        self.rows[(number % length) as usize] = row;
        self.newest = number;
    }

    fn get(&self, number: u64, column: usize) -> Option<u64> {
        let length = self.rows.len() as u64;
        let age = self.newest.checked_sub(number)?;
        if age >= length {
            return None;
        }

        self.rows[(number % length) as usize][column].get()
    }
}

/// `N` measurements over a day. All memory is allocated at the start.
#[derive(Debug)]
pub(super) struct Series<const N: usize> {
    fine: Ring<N>,
    coarse: Ring<N>,
}

impl<const N: usize> Series<N> {
    /// Size of the rows.
    pub(super) const BYTES: usize = (FINE_ROWS + COARSE_ROWS) as usize * size_of::<[Packed; N]>();

    pub(super) fn new() -> Self {
        Self {
            fine: Ring::new(FINE_ROWS),
            coarse: Ring::new(COARSE_ROWS),
        }
    }

    /// Returns the number of the newest sample.
    pub(super) fn newest(&self) -> u64 {
        self.fine.newest
    }

    /// Adds a sample, and updates the row of its five minutes.
    pub(super) fn put(&mut self, sample: u64, values: [Option<u64>; N], rollups: [Rollup; N]) {
        self.fine.put(sample, values.map(Packed::new));

        let row = sample / SAMPLES_PER_COARSE_ROW;
        let combined = std::array::from_fn(|column| {
            let samples = row * SAMPLES_PER_COARSE_ROW..=sample;
            let values = samples.filter_map(|sample| self.fine.get(sample, column));
            Packed::new(rollups[column].of(values))
        });
        self.coarse.put(row, combined);
    }

    /// Returns one value of a row.
    pub(super) fn get(&self, tier: Tier, row: u64, column: usize) -> Option<u64> {
        match tier {
            Tier::Fine => self.fine.get(row, column),
            Tier::Coarse => self.coarse.get(row, column),
        }
    }

    /// Returns the size of the rows that are allocated.
    #[cfg(test)]
    pub(super) fn allocated(&self) -> usize {
        size_of_val(&*self.fine.rows) + size_of_val(&*self.coarse.rows)
    }
}
