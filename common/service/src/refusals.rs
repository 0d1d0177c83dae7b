//! Counts and logs the requests that a server refuses for their credentials, so that somebody who
//! guesses tokens, or keeps using a revoked one, is noticed.

use std::{
    collections::HashSet,
    hash::Hash,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_metrics::MetricCatalog;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};

/// Each pair of reason and address is logged at most once in this period.
const LOG_PERIOD: Duration = Duration::from_mins(1);
/// The most lines logged in one [`LOG_PERIOD`]. Without a limit, requests from many addresses could
/// fill the disk, or push older lines out of a rotated log.
const MAX_LINES_PER_PERIOD: usize = 30;

/// Who made a request, as far as the server knows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Requester<'a> {
    /// The peer of the connection.
    pub address: Option<IpAddr>,
    /// The name of a valid token.
    pub token_name: Option<&'a str>,
    /// The subject of a JSON Web Token whose signature is valid.
    pub jwt_subject: Option<&'a str>,
}

impl Requester<'_> {
    /// Returns a requester of whom only the address is known.
    pub fn from_address(address: Option<IpAddr>) -> Self {
        Self {
            address,
            ..Self::default()
        }
    }
}

/// A rate limit for log lines: one line per key in each period, for at most `max_keys` keys.
#[derive(Debug)]
pub(crate) struct KeyedLogThrottle<K> {
    period: Duration,
    max_keys: usize,
    period_start: Option<Instant>,
    logged_keys: HashSet<K>,
    suppressed_line_count: u64,
}

impl<K: Eq + Hash> KeyedLogThrottle<K> {
    pub(crate) fn new(period: Duration, max_keys: usize) -> Self {
        Self {
            period,
            max_keys,
            period_start: None,
            logged_keys: HashSet::new(),
            suppressed_line_count: 0,
        }
    }

    /// Returns `None` if the line for `key` must be suppressed. Otherwise returns how many lines
    /// were suppressed since the last logged line.
    pub(crate) fn pass(&mut self, key: K, now: Instant) -> Option<u64> {
        let is_over = |start| now.duration_since(start) >= self.period;
        if self.period_start.is_none_or(is_over) {
            self.period_start = Some(now);
            self.logged_keys.clear();
        }

        if self.logged_keys.len() < self.max_keys && self.logged_keys.insert(key) {
            Some(std::mem::take(&mut self.suppressed_line_count))
        } else {
            self.suppressed_line_count += 1;
            None
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: String,
}

#[derive(Debug)]
struct RefusalRecorderInner {
    counts_by_reason: Family<ReasonLabel, Counter>,
    log_throttle: Mutex<KeyedLogThrottle<(String, Option<IpAddr>)>>,
}

/// The counters and the log throttle for the requests that a process refuses. Clones share them.
#[derive(Clone, Debug)]
pub struct RefusalRecorder(Arc<RefusalRecorderInner>);

impl Default for RefusalRecorder {
    fn default() -> Self {
        Self(Arc::new(RefusalRecorderInner {
            counts_by_reason: Family::default(),
            log_throttle: Mutex::new(KeyedLogThrottle::new(LOG_PERIOD, MAX_LINES_PER_PERIOD)),
        }))
    }
}

impl RefusalRecorder {
    /// Counts a refusal, and logs it unless the log is throttled. `reason` becomes a metric label,
    /// so it must be one of our own codes, and never text from the request.
    pub fn record(&self, reason: &str, requester: Requester<'_>) {
        let label = ReasonLabel {
            reason: reason.to_owned(),
        };
        self.0.counts_by_reason.get_or_create(&label).inc();

        let key = (label.reason, requester.address);
        let suppressed_lines = self.0.log_throttle.lock().pass(key, Instant::now());
        if let Some(unlogged) = suppressed_lines {
            tracing::warn!(
                reason,
                address = requester.address.map(tracing::field::display),
                token = requester.token_name,
                jwt_subject = requester.jwt_subject.map(tracing::field::debug),
                unlogged = (unlogged > 0).then_some(unlogged),
                "refused a request"
            );
        }
    }

    /// Declares and registers the metric.
    pub fn declare(&self, catalog: &mut MetricCatalog<'_>) {
        catalog.counter(
            "axolotl_refused_requests_total",
            &["reason"],
            "Requests and calls that were refused for their token, signature or origin, by the code of the refusal",
            self.0.counts_by_reason.clone(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_throttle_passes_each_key_once_per_period_and_counts_suppressed_messages() {
        let (start, period) = (Instant::now(), Duration::from_mins(1));
        let mut throttle = KeyedLogThrottle::new(period, 2);

        let in_first_period = ["a", "a", "b", "c", "a"].map(|key| throttle.pass(key, start));
        assert_eq!(in_first_period, [Some(0), None, Some(1), None, None]);
        assert_eq!(throttle.pass("c", start + period), Some(2));
    }
}
