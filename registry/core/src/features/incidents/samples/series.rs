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
pub(super) enum SampleResolution {
    /// Single samples of the last hour.
    Fine,
    /// Five minutes each, of the last day.
    Coarse,
}

/// How the samples of five minutes become one value.
#[derive(Clone, Copy, Debug)]
pub(super) enum SampleRollup {
    Mean,
    Max,
    Min,
}

impl SampleRollup {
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
struct PackedSample(u16);

impl PackedSample {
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
struct SampleRing<const N: usize> {
    rows: Box<[[PackedSample; N]]>,
    newest_row_number: u64,
}

impl<const N: usize> SampleRing<N> {
    fn new(rows: u64) -> Self {
        let rows = vec![[PackedSample::MISSING; N]; rows as usize].into();
        Self {
            rows,
            newest_row_number: 0,
        }
    }

    /// Writes the newest row, or a later one. Rows that are skipped have no values.
    fn put(&mut self, number: u64, row: [PackedSample; N]) {
        let length = self.rows.len() as u64;
        for skipped in (self.newest_row_number + 1..number).take(self.rows.len()) {
            self.rows[(skipped % length) as usize] = [PackedSample::MISSING; N];
        }
        self.rows[(number % length) as usize] = row;
        self.newest_row_number = number;
    }

    fn get(&self, number: u64, column: usize) -> Option<u64> {
        let length = self.rows.len() as u64;
        let age = self.newest_row_number.checked_sub(number)?;
        if age >= length {
            return None;
        }

        self.rows[(number % length) as usize][column].get()
    }
}

/// `N` measurements over a day. All memory is allocated at the start.
#[derive(Debug)]
pub(super) struct SampleSeries<const N: usize> {
    fine_samples: SampleRing<N>,
    coarse_rollups: SampleRing<N>,
}

impl<const N: usize> SampleSeries<N> {
    /// Size of the rows.
    pub(super) const BYTES: usize =
        (FINE_ROWS + COARSE_ROWS) as usize * size_of::<[PackedSample; N]>();

    pub(super) fn new() -> Self {
        Self {
            fine_samples: SampleRing::new(FINE_ROWS),
            coarse_rollups: SampleRing::new(COARSE_ROWS),
        }
    }

    /// Returns the number of the newest sample.
    pub(super) fn newest(&self) -> u64 {
        self.fine_samples.newest_row_number
    }

    /// Adds a sample, and updates the row of its five minutes.
    pub(super) fn put(
        &mut self,
        sample: u64,
        values: [Option<u64>; N],
        rollups: [SampleRollup; N],
    ) {
        self.fine_samples.put(sample, values.map(PackedSample::new));

        let row = sample / SAMPLES_PER_COARSE_ROW;
        let combined = std::array::from_fn(|column| {
            let samples = row * SAMPLES_PER_COARSE_ROW..=sample;
            let values = samples.filter_map(|sample| self.fine_samples.get(sample, column));
            PackedSample::new(rollups[column].of(values))
        });
        self.coarse_rollups.put(row, combined);
    }

    /// Returns one value of a row.
    pub(super) fn get(&self, tier: SampleResolution, row: u64, column: usize) -> Option<u64> {
        match tier {
            SampleResolution::Fine => self.fine_samples.get(row, column),
            SampleResolution::Coarse => self.coarse_rollups.get(row, column),
        }
    }

    /// Returns the size of the rows that are allocated.
    #[cfg(test)]
    pub(super) fn allocated(&self) -> usize {
        size_of_val(&*self.fine_samples.rows) + size_of_val(&*self.coarse_rollups.rows)
    }
}
