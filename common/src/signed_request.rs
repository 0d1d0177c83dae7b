//! Authentication of a node's requests to the registry, by an Ed25519 signature over the request.
//!
//! The signature covers the method, the path with its query, the SHA-256 of the body, a timestamp
//! and a counter. The timestamp limits how long an attacker can delay a request. The counter
//! prevents replays, since it only grows within one incarnation of a node.

use crate::{
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    ids::Hash,
};

/// Header with the caller's public key.
pub const HEADER_KEY: &str = "x-axolotl-key";
/// Header with the time of signing, in milliseconds since 1970.
pub const HEADER_TIMESTAMP: &str = "x-axolotl-timestamp";
/// Header with the counter.
pub const HEADER_COUNTER: &str = "x-axolotl-counter";
/// Header with the signature.
pub const HEADER_SIGNATURE: &str = "x-axolotl-signature";

/// The largest accepted difference between the caller's clock and the registry's.
pub const MAX_CLOCK_SKEW_MS: u64 = 30_000;

/// The signature of a request, with the other values that its headers carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestSignature {
    /// Key of the signer.
    pub key: PublicKey,
    /// Time of signing, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// Counter, larger than that of every earlier request of this node.
    pub anti_replay_counter: u64,
    pub signature: Signature,
}

/// Why a request is not authentic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestSignatureError {
    /// The named header is missing or malformed.
    #[error("header {0} is missing or malformed; node calls are signed")]
    Header(&'static str),
    /// The clocks differ too much.
    #[error(
        "timestamp {timestamp_ms} is more than 30 s from the server's time {now_ms}; synchronise the clock"
    )]
    Clock {
        /// Timestamp of the request.
        timestamp_ms: u64,
        /// Time of the server.
        now_ms: u64,
    },
    /// The signature is invalid.
    #[error("invalid signature for this method, path and body")]
    Signature,
}

impl RequestSignatureError {
    /// Returns the stable code, for programs and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Header(_) => "signature_header",
            Self::Clock { .. } => "clock",
            Self::Signature => "signature",
        }
    }
}

fn request_sign_bytes(
    method: &str,
    path: &str,
    body: &[u8],
    timestamp_ms: u64,
    counter: u64,
) -> Vec<u8> {
    sign_bytes(
        domain::REQUEST,
        &(method, path, Hash::sha256(body), timestamp_ms, counter),
    )
}

impl RequestSignature {
    /// Signs a request.
    pub fn new(
        key: &KeyPair,
        method: &str,
        path: &str,
        body: &[u8],
        timestamp_ms: u64,
        counter: u64,
    ) -> Self {
        let message = request_sign_bytes(method, path, body, timestamp_ms, counter);
        let signature = key.sign(&message);
        Self {
            key: key.public(),
            timestamp_ms,
            anti_replay_counter: counter,
            signature,
        }
    }

    /// Returns the headers that carry the signature.
    pub fn headers(&self) -> [(&'static str, String); 4] {
        [
            (HEADER_KEY, self.key.to_string()),
            (HEADER_TIMESTAMP, self.timestamp_ms.to_string()),
            (HEADER_COUNTER, self.anti_replay_counter.to_string()),
            (HEADER_SIGNATURE, self.signature.to_string()),
        ]
    }

    /// Parses the signature from a request's headers. `get` looks up a header by its lower-case
    /// name.
    ///
    /// # Errors
    /// Names the first header that is missing or malformed.
    pub fn from_headers<'a>(
        get: impl Fn(&'static str) -> Option<&'a str>,
    ) -> Result<Self, RequestSignatureError> {
        fn read<T: std::str::FromStr>(
            name: &'static str,
            text: Option<&str>,
        ) -> Result<T, RequestSignatureError> {
            text.and_then(|text| text.parse().ok())
                .ok_or(RequestSignatureError::Header(name))
        }

        Ok(Self {
            key: read(HEADER_KEY, get(HEADER_KEY))?,
            timestamp_ms: read(HEADER_TIMESTAMP, get(HEADER_TIMESTAMP))?,
            anti_replay_counter: read(HEADER_COUNTER, get(HEADER_COUNTER))?,
            signature: read(HEADER_SIGNATURE, get(HEADER_SIGNATURE))?,
        })
    }

    /// Checks the timestamp and the signature. To prevent replays, the caller must also check that
    /// the counter is above the highest one seen from this key.
    ///
    /// # Errors
    /// When the clocks differ by more than [`MAX_CLOCK_SKEW_MS`], or the signature is invalid.
    pub fn verify(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
        now_ms: u64,
    ) -> Result<(), RequestSignatureError> {
        if self.timestamp_ms.abs_diff(now_ms) > MAX_CLOCK_SKEW_MS {
            return Err(RequestSignatureError::Clock {
                timestamp_ms: self.timestamp_ms,
                now_ms,
            });
        }

        let message = request_sign_bytes(
            method,
            path,
            body,
            self.timestamp_ms,
            self.anti_replay_counter,
        );
        if self.key.verify(&message, &self.signature) {
            Ok(())
        } else {
            Err(RequestSignatureError::Signature)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_or_expired_request_fails_verification() {
        let key = KeyPair::from_seed(&[3; 32]);
        let signed = RequestSignature::new(&key, "POST", "/health", b"{}", 1_000, 7);
        assert_eq!(signed.verify("POST", "/health", b"{}", 1_000), Ok(()));
        let wrong = Err(RequestSignatureError::Signature);
        assert_eq!(signed.verify("GET", "/health", b"{}", 1_000), wrong);
        assert_eq!(signed.verify("POST", "/register", b"{}", 1_000), wrong);
        assert_eq!(signed.verify("POST", "/health", b"{ }", 1_000), wrong);
        assert_eq!(
            RequestSignature {
                anti_replay_counter: 8,
                ..signed
            }
            .verify("POST", "/health", b"{}", 1_000),
            wrong
        );
        assert!(matches!(
            signed.verify("POST", "/health", b"{}", 1_001 + MAX_CLOCK_SKEW_MS),
            Err(RequestSignatureError::Clock { .. })
        ));
    }

    #[test]
    fn a_signature_round_trips_through_its_headers() {
        let key = KeyPair::from_seed(&[3; 32]);
        let signed = RequestSignature::new(&key, "POST", "/health", b"{}", 1_000, 7);
        let headers = signed.headers();
        let get = |name| {
            headers
                .iter()
                .find(|(n, _)| *n == name)
                .map(|(_, v)| v.as_str())
        };
        assert_eq!(RequestSignature::from_headers(get), Ok(signed));
        assert_eq!(
            RequestSignature::from_headers(|_| None),
            Err(RequestSignatureError::Header(HEADER_KEY))
        );
    }
}
