//! Rate limits for signed requests. Each known key has its own limit, and unknown keys share one.

use crate::Now;

/// Sustained rate of requests that one known key may make.
pub const REQUESTS_PER_SECOND: f64 = 20.0;
/// Requests that one known key may make in a burst.
pub const REQUEST_BURST: f64 = 100.0;
/// Sustained rate of requests that all unknown keys together may make.
pub const UNKNOWN_PER_SECOND: f64 = 50.0;
/// Requests that all unknown keys together may make in a burst.
pub const UNKNOWN_BURST: f64 = 200.0;

/// A token bucket, in which each request costs one token.
#[derive(Clone, Debug)]
pub struct TokenBucket {
    refill_per_second: f64,
    capacity: f64,
    tokens: f64,
    refilled_at: Now,
}

impl TokenBucket {
    /// Returns a full bucket that holds `burst` tokens and regains `per_second`.
    pub fn new(per_second: f64, burst: f64) -> Self {
        Self {
            refill_per_second: per_second,
            capacity: burst,
            tokens: burst,
            refilled_at: Now::ZERO,
        }
    }

    /// Returns a full bucket with the limits for a known key.
    pub fn for_known_key() -> Self {
        Self::new(REQUESTS_PER_SECOND, REQUEST_BURST)
    }

    /// Takes a token if one is available, and returns whether the request is allowed.
    pub fn try_take(&mut self, now: Now) -> bool {
        let elapsed = now.saturating_sub(self.refilled_at);
        let refill = elapsed.as_secs_f64() * self.refill_per_second;
        self.tokens = (self.tokens + refill).min(self.capacity);
        // Never move the time back, or the same interval would be credited twice.
        self.refilled_at = self.refilled_at.max(now);

        let is_allowed = self.tokens >= 1.0;
        if is_allowed {
            self.tokens -= 1.0;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_bucket_allows_a_burst_and_then_refills_at_its_rate() {
        let mut bucket = TokenBucket::new(2.0, 3.0);
        let at = Now::from_secs(9);
        let taken = (0..10).filter(|_| bucket.try_take(at)).count();
        assert_eq!(taken, 3);
        assert!(!bucket.try_take(at + Now::from_millis(400)));
        assert!(bucket.try_take(at + Now::from_millis(600)));
        assert!(
            !bucket.try_take(Now::ZERO),
            "time that runs backwards gives nothing"
        );
    }
}
