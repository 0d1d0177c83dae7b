//! Counts and logs the requests that a server refuses for their credentials, so that somebody who
//! guesses tokens, or keeps using a revoked one, is noticed.

use std::{
    collections::HashSet,
    hash::Hash,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_metrics::Catalog;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
};

/// Period in which one reason and address are logged once.
const LOG_PERIOD: Duration = Duration::from_secs(60);
/// Most lines in that period. Many addresses could otherwise fill the disk, or rotate the log away.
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
    pub fn at(address: Option<IpAddr>) -> Self {
        Self {
            address,
            ..Self::default()
        }
    }
}

/// Lets each key pass once in a period, up to a number of keys.
#[derive(Debug)]
pub(crate) struct LogThrottle<K> {
    period: Duration,
    max_keys: usize,
    period_start: Option<Instant>,
    passed_keys: HashSet<K>,
    held_back_count: u64,
}

impl<K: Eq + Hash> LogThrottle<K> {
    pub(crate) fn new(period: Duration, max_keys: usize) -> Self {
        Self {
            period,
            max_keys,
            period_start: None,
            passed_keys: HashSet::new(),
            held_back_count: 0,
        }
    }

    /// If a line may be logged, returns the number of lines that were held back since the last one.
    pub(crate) fn pass(&mut self, key: K, now: Instant) -> Option<u64> {
        let is_over = |start| now.duration_since(start) >= self.period;
        if self.period_start.is_none_or(is_over) {
            self.period_start = Some(now);
            self.passed_keys.clear();
        }

        if self.passed_keys.len() < self.max_keys && self.passed_keys.insert(key) {
            Some(std::mem::take(&mut self.held_back_count))
        } else {
            self.held_back_count += 1;
            None
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: String,
}

#[derive(Debug)]
struct Shared {
    counts: Family<ReasonLabel, Counter>,
    throttle: Mutex<LogThrottle<(String, Option<IpAddr>)>>,
}

/// The refusals of one process. Clones share them.
#[derive(Clone, Debug)]
pub struct Refusals(Arc<Shared>);

impl Default for Refusals {
    fn default() -> Self {
        Self(Arc::new(Shared {
            counts: Family::default(),
            throttle: Mutex::new(LogThrottle::new(LOG_PERIOD, MAX_LINES_PER_PERIOD)),
        }))
    }
}

impl Refusals {
    /// Counts a refusal, and logs it unless that was done a moment ago. `reason` becomes a label,
    /// so it must be a code of ours, and never text from the request.
    pub fn note(&self, reason: &str, requester: Requester<'_>) {
        let label = ReasonLabel {
            reason: reason.to_owned(),
        };
        self.0.counts.get_or_create(&label).inc();

        let key = (label.reason, requester.address);
        let passed = self.0.throttle.lock().pass(key, Instant::now());
        if let Some(unlogged) = passed {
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
    pub fn declare(&self, catalog: &mut Catalog<'_>) {
        catalog.counter(
            "axolotl_refused_requests_total",
            &["reason"],
            "Requests and calls that were refused for their token, signature or origin, by the code of the refusal",
            self.0.counts.clone(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_passes_once_in_a_period_and_the_rest_is_counted() {
        let (start, period) = (Instant::now(), Duration::from_secs(60));
        let mut throttle = LogThrottle::new(period, 2);

        let in_first_period = ["a", "a", "b", "c", "a"].map(|key| throttle.pass(key, start));
        assert_eq!(in_first_period, [Some(0), None, Some(1), None, None]);
        assert_eq!(throttle.pass("c", start + period), Some(2));
    }
}
