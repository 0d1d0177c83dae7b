//! Scores of peers and rate limits. Pure: `now` is an argument.

use std::time::{Duration, Instant};

use super::limits::{BAN_MAX, BAN_MEMORY, BAN_MIN, BAN_SCORE, SCORE_DECAY_PER_S};

/// A fault of a peer. Each costs points; at [`BAN_SCORE`] the peer is banned for a while, and for
/// twice as long the next time. Points are forgiven slowly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerFault {
    /// Bytes that do not decode.
    Garbage,
    /// A message that is longer than allowed, or has too many items.
    Oversized,
    /// A gossip message that decodes and is invalid, such as one with a wrong signature.
    InvalidMessage,
    /// A block from sync that is refused, or whose certificate proves nothing.
    InvalidBlock,
    /// The peer belongs to another chain.
    WrongChain,
    /// More messages or bytes than the rate allows.
    Flood,
    /// The peer ended a gossip stream and opened another, as happens when a frame does not decode.
    StreamReset,
    /// The peer did not answer in time, or did not send blocks that it claimed to have.
    Unanswered,
}

impl PeerFault {
    /// Returns the points that the fault adds to a peer's score.
    pub fn points(self) -> u32 {
        match self {
            Self::WrongChain | Self::InvalidBlock | Self::Oversized => 100,
            Self::Garbage | Self::StreamReset => 60,
            Self::InvalidMessage => 35,
            Self::Flood => 10,
            Self::Unanswered => 5,
        }
    }

    /// Returns the fault's label in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Self::Garbage => "garbage",
            Self::Oversized => "oversized",
            Self::InvalidMessage => "invalid_message",
            Self::InvalidBlock => "invalid_block",
            Self::WrongChain => "wrong_chain",
            Self::Flood => "flood",
            Self::StreamReset => "stream_reset",
            Self::Unanswered => "unanswered",
        }
    }
}

/// The penalty points and bans of one peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerPenaltyScore {
    penalty_points: f64,
    last_fault_at: Option<Instant>,
    recent_bans: u32,
    banned_until: Option<Instant>,
}

impl PeerPenaltyScore {
    /// Charges a fault. Returns the duration of the ban, if the peer is banned for it.
    pub(crate) fn charge(&mut self, now: Instant, fault: PeerFault) -> Option<Duration> {
        let elapsed_s = self
            .last_fault_at
            .map_or(0.0, |at| (now - at).as_secs_f64());
        let remaining_points = (self.penalty_points - elapsed_s * SCORE_DECAY_PER_S).max(0.0);
        self.penalty_points = remaining_points + f64::from(fault.points());
        self.last_fault_at = Some(now);
        if self.penalty_points < f64::from(BAN_SCORE) || self.is_banned(now) {
            return None;
        }

        let is_last_ban_forgotten = self
            .banned_until
            .is_some_and(|until| now - until > BAN_MEMORY);
        if is_last_ban_forgotten {
            self.recent_bans = 0;
        }

        let ban_duration = (BAN_MIN * 2u32.saturating_pow(self.recent_bans.min(16))).min(BAN_MAX);
        self.recent_bans += 1;
        self.banned_until = Some(now + ban_duration);
        self.penalty_points = 0.0;
        Some(ban_duration)
    }

    /// Returns whether the peer is banned.
    pub(crate) fn is_banned(&self, now: Instant) -> bool {
        self.banned_until.is_some_and(|until| now < until)
    }
}

/// A rate limit that allows bursts of two seconds' worth of tokens.
#[derive(Clone, Debug)]
pub(crate) struct TokenBucket {
    tokens_per_s: f64,
    tokens: f64,
    refilled_at: Instant,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub(crate) fn new(now: Instant, tokens_per_s: f64) -> Self {
        Self {
            tokens_per_s,
            tokens: 2.0 * tokens_per_s,
            refilled_at: now,
        }
    }

    /// Takes tokens if there are enough, and returns whether there were.
    pub(crate) fn take(&mut self, now: Instant, tokens: f64) -> bool {
        let elapsed_s = now
            .saturating_duration_since(self.refilled_at)
            .as_secs_f64();
        let capacity = 2.0 * self.tokens_per_s;
        self.refilled_at = now;
        self.tokens = (self.tokens + elapsed_s * self.tokens_per_s).min(capacity);

        if self.tokens < tokens {
            return false;
        }
        self.tokens -= tokens;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_faults_ban_a_peer_and_each_ban_doubles_up_to_a_maximum() {
        let start = Instant::now();
        let mut score = PeerPenaltyScore::default();
        for _ in 0..2 {
            assert_eq!(score.charge(start, PeerFault::InvalidMessage), None);
        }
        assert_eq!(
            score.charge(start, PeerFault::InvalidMessage),
            Some(BAN_MIN)
        );
        assert!(score.is_banned(start + BAN_MIN / 2));
        let later = start + BAN_MIN;
        assert!(!score.is_banned(later));
        assert_eq!(
            score.charge(later, PeerFault::WrongChain),
            Some(BAN_MIN * 2)
        );
        let mut at = later;
        for _ in 0..20 {
            at += BAN_MAX;
            score.charge(at, PeerFault::WrongChain);
        }
        assert_eq!(
            score.charge(at + BAN_MAX, PeerFault::WrongChain),
            Some(BAN_MAX),
            "bans are bounded"
        );
    }

    #[test]
    fn penalty_points_decay_so_that_rare_faults_never_ban_a_peer() {
        let start = Instant::now();
        let mut score = PeerPenaltyScore::default();
        for second in 0..1_000 {
            let now = start + Duration::from_secs(20 * second);
            assert_eq!(score.charge(now, PeerFault::Flood), None, "second {second}");
        }
    }

    #[test]
    fn a_token_bucket_allows_a_burst_and_then_its_rate() {
        let start = Instant::now();
        let mut rate = TokenBucket::new(start, 10.0);
        assert_eq!((0..100).filter(|_| rate.take(start, 1.0)).count(), 20);
        let later = start + Duration::from_secs(1);
        assert_eq!((0..100).filter(|_| rate.take(later, 1.0)).count(), 10);
        assert!(
            !rate.take(start, 1.0),
            "a clock that steps back gives nothing"
        );
    }
}
