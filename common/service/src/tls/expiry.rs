//! The end of a server's certificate, as a metric.

use std::{
    sync::atomic::AtomicU64,
    time::{Duration, SystemTime},
};

use axolotl_metrics::Catalog;
use der::{
    Decode, Tag, Tagged,
    asn1::{AnyRef, GeneralizedTime, UtcTime},
};
use prometheus_client::metrics::gauge::Gauge;
use rustls::sign::CertifiedKey;

/// When the certificate ends that new connections get. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Expiry(pub(super) Gauge<u64, AtomicU64>);

impl Expiry {
    /// Declares and registers the metric.
    pub fn declare(&self, catalog: &mut Catalog<'_>) {
        catalog.gauge(
            "axolotl_certificate_expiry_timestamp_seconds",
            &[],
            "End of the certificate that new connections get, seconds since 1970; absent without TLS",
            self.0.clone(),
        );
    }

    /// Returns when the certificate expires; `None` without one.
    pub fn end(&self) -> Option<SystemTime> {
        let seconds = self.0.get();
        (seconds > 0).then(|| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
    }

    /// Notes another certificate. Only the server's own counts: chains keep old certificates of CAs for old clients.
    pub(super) fn follow(&self, certified: &CertifiedKey) {
        self.0.set(end_of(certified).unwrap_or(0));
    }
}

/// Reads `notAfter` (RFC 5280, section 4.1).
fn end_of(certified: &CertifiedKey) -> Option<u64> {
    let certificate = Vec::<AnyRef<'_>>::from_der(certified.cert.first()?).ok()?;
    let fields: Vec<AnyRef<'_>> = certificate.first()?.decode_as().ok()?;
    // The third sequence, after the algorithm and the issuer. The version before them is optional.
    let mut sequences = fields.iter().filter(|field| field.tag() == Tag::Sequence);
    let [_, end]: [AnyRef<'_>; 2] = sequences.nth(2)?.decode_as().ok()?;
    let end = match end.tag() {
        Tag::UtcTime => end.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => end.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(end.as_secs())
}
