//! The end of a server's certificate, as a metric.

use std::{
    sync::atomic::AtomicU64,
    time::{Duration, SystemTime},
};

use axolotl_metrics::Catalog;
use der::{
    Tag, Tagged,
    asn1::{AnyRef, GeneralizedTime, UtcTime},
};
use prometheus_client::metrics::gauge::Gauge;
use rustls::sign::CertifiedKey;

use super::fields;

/// A certificate is due for renewal this long before it expires, or a third of its lifetime if that is less.
const NOTICE_S: u64 = 30 * 86_400;

/// When the certificate ends that new connections get. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Expiry {
    pub(super) end: Gauge<u64, AtomicU64>,
    renewal: Gauge<u64, AtomicU64>,
}

impl Expiry {
    /// Declares and registers the metrics.
    pub fn declare(&self, catalog: &mut Catalog<'_>) {
        catalog.gauge(
            "axolotl_certificate_expiry_timestamp_seconds",
            &[],
            "End of the certificate that new connections get, seconds since 1970; absent without TLS",
            self.end.clone(),
);
        catalog.gauge("axolotl_certificate_renewal_timestamp_seconds", &[], "When that certificate is due for renewal: 30 days or a third of its lifetime before its end, whichever is less", self.renewal.clone());
    }

    /// Returns when the certificate expires, if it is due for renewal.
    pub fn due(&self, now: SystemTime) -> Option<SystemTime> {
        let [end, renewal] = [&self.end, &self.renewal]
            .map(|time| SystemTime::UNIX_EPOCH + Duration::from_secs(time.get()));
        (end > SystemTime::UNIX_EPOCH && now >= renewal).then_some(end)
    }

    /// Notes another certificate. Only the server's own counts: chains keep old certificates of CAs for old clients.
    pub(super) fn follow(&self, certified: &CertifiedKey) {
        let (start, end) = validity_of(certified).unwrap_or_default();
        self.renewal.set(renewal(start, end));
        self.end.set(end);
    }
}

fn renewal(start: u64, end: u64) -> u64 {
    end - NOTICE_S.min(end.saturating_sub(start) / 3)
}

/// Returns the start and end of the validity, seconds since 1970.
fn validity_of(certified: &CertifiedKey) -> Option<(u64, u64)> {
    let [start, end] = fields::validity(certified.cert.first()?)?;
    // A start before 1970 does not decode.
    Some((seconds_of(start).unwrap_or(0), seconds_of(end)?))
}

fn seconds_of(time: AnyRef<'_>) -> Option<u64> {
    let time = match time.tag() {
        Tag::UtcTime => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(time.as_secs())
}

#[cfg(test)]
mod tests {
    #[test]
    fn renewal_is_due_at_thirty_days_or_a_third_of_the_lifetime() {
        for (lifetime, due) in [(365, 335), (90, 60), (6, 4)] {
            assert_eq!(super::renewal(7, 7 + lifetime * 86_400), 7 + due * 86_400);
        }
    }
}
