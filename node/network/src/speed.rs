//! Limits transfers by a minimum speed instead of a deadline.
//!
//! An answer of sync can have megabytes, and cannot always be split. Under a fixed deadline, it
//! would fail again and again on a slow line. So a transfer may last as long as its bytes keep
//! arriving. Two speeds are in use:
//!
//! - Every request must keep the [floor](MinSpeed::floor). That ends requests to a source that is
//!   silent or drips bytes.
//! - A caller that has other sources demands the [preferred](MinSpeed::PREFERRED) speed. If a
//!   source misses it, the cause may be this node's own line, so the caller
//!   [lowers](MinSpeed::lowered) its demand for the next attempt.

use std::{
    fmt,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::time::timeout;

/// The floor, in bytes per second. Eight transfers can share a line of 256 kbit/s.
const FLOOR_BYTES_PER_SECOND: u64 = 4 << 10;
/// Factor by which [`MinSpeed::lowered`] reduces a speed. Two steps lead from the preferred speed
/// to the floor.
const LOWERING_FACTOR: u64 = 4;
/// Room for the encoding around the contents of an answer, such as 512 empty items in CBOR.
const MAX_FRAMING_BYTES: usize = 16 << 10;
/// Shortest interval between two warnings about slow transfers.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// When the last warning about a slow transfer was logged. The time is global, because all
/// transfers of a process share one network link.
static LAST_WARNING_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// Counts the bytes that transfers have moved. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct ByteCounter(Arc<AtomicU64>);

impl ByteCounter {
    /// Adds to the count.
    pub fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns whether both counters share one count.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns the count.
    pub fn total(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A transfer was given up, because it moved too few bytes within a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("only {bytes} bytes arrived within {period:?}: the line or the source is too slow")]
pub struct TransferTooSlow {
    /// Bytes that were moved within the period.
    pub bytes: u64,
    /// Length of the period.
    pub period: Duration,
}

impl TransferTooSlow {
    /// Returns whether nothing at all was moved.
    pub fn is_silence(&self) -> bool {
        self.bytes == 0
    }
}

/// The speed that a transfer must keep in each period of its duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinSpeed {
    bytes_per_second: u64,
    period: Duration,
}

impl MinSpeed {
    /// The speed below which another source is worth trying: a tenth of the upload speed of a slow
    /// home connection. At this speed a gigabyte takes hours, while other sources could send it in
    /// minutes. The period outlasts the time for which a busy peer declines requests.
    pub const PREFERRED: Self = Self {
        bytes_per_second: 64 << 10,
        period: Duration::from_secs(30),
    };

    /// Returns the lowest speed that is of any use. For an answer that is short or does not begin,
    /// `period` is an ordinary timeout.
    pub const fn floor(period: Duration) -> Self {
        Self {
            bytes_per_second: FLOOR_BYTES_PER_SECOND,
            period,
        }
    }

    /// Returns a speed that no transfer can keep, so that it must end within `period`.
    pub(crate) const fn deadline(period: Duration) -> Self {
        Self {
            bytes_per_second: u64::MAX,
            period,
        }
    }

    /// Returns a fraction of this speed. Repeated lowering reaches 0, which every transfer keeps.
    #[must_use]
    pub fn lowered(self) -> Self {
        self.shared_by(LOWERING_FACTOR)
    }

    /// Returns the speed for each of several sources that send over this node's line at once.
    #[must_use]
    pub fn shared_by(self, sources: u64) -> Self {
        Self {
            bytes_per_second: self.bytes_per_second / sources.max(1),
            ..self
        }
    }

    /// Returns the speed.
    pub fn bytes_per_second(self) -> u64 {
        self.bytes_per_second
    }

    /// Returns the period over which the speed is measured.
    pub fn period(self) -> Duration {
        self.period
    }

    /// Checks the number of bytes that were moved within one period.
    ///
    /// # Errors
    /// If they are too few.
    pub fn check(self, bytes: u64) -> Result<(), TransferTooSlow> {
        let required_bytes = self.bytes_per_second as f64 * self.period.as_secs_f64();
        if (bytes as f64) < required_bytes {
            return Err(TransferTooSlow {
                bytes,
                period: self.period,
            });
        }
        Ok(())
    }

    /// Runs a transfer for as long as `counter` grows at this speed.
    ///
    /// # Errors
    /// At the end of the first period in which it does not. The transfer is then dropped.
    pub async fn enforce<T>(
        self,
        counter: &ByteCounter,
        transfer: impl Future<Output = T>,
    ) -> Result<T, TransferTooSlow> {
        self.run(counter, transfer, |_| {}).await
    }

    /// Runs a transfer like [`Self::enforce`], and warns if the answer of `source` needs more than
    /// one period.
    ///
    /// # Errors
    /// As [`Self::enforce`].
    pub async fn download<T>(
        self,
        source: &(dyn fmt::Display + Sync),
        counter: &ByteCounter,
        transfer: impl Future<Output = T>,
    ) -> Result<T, TransferTooSlow> {
        let warn = |bytes| warn_of_slow_line(source, bytes, self.period);
        self.run(counter, transfer, warn).await
    }

    async fn run<T>(
        self,
        counter: &ByteCounter,
        transfer: impl Future<Output = T>,
        on_period_end: impl Fn(u64),
    ) -> Result<T, TransferTooSlow> {
        let mut transfer = pin!(transfer);
        loop {
            let bytes_before = counter.total();
            if let Ok(output) = timeout(self.period, &mut transfer).await {
                return Ok(output);
            }

            let bytes = counter.total() - bytes_before;
            on_period_end(bytes);
            self.check(bytes)?;
        }
    }
}

/// Returns how many bytes an answer with this much content may take to transfer. Bytes count
/// towards a speed before they are decoded, so a source could otherwise keep any speed with
/// padding.
pub fn max_transferred_bytes(content_bytes: usize) -> usize {
    2 * content_bytes + MAX_FRAMING_BYTES
}

/// Logs that an answer is still arriving after a whole period. Silence has other causes, which the
/// callers report.
fn warn_of_slow_line(source: &dyn fmt::Display, bytes: u64, period: Duration) {
    let mut last_warning_at = LAST_WARNING_AT.lock();
    let is_due = last_warning_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
    if bytes == 0 || !is_due {
        return;
    }
    *last_warning_at = Some(Instant::now());

    let bytes_per_second = (bytes as f64 / period.as_secs_f64()) as u64;
    tracing::warn!(
        %source,
        bytes_per_second,
        "slow line: an answer takes long to arrive, which delays sync; check the bandwidth of \
         this node and of the source"
    );
}

#[cfg(test)]
mod tests;
