//! Limits how often a node relays the same message to its peers.
//!
//! A *statement* is the signed content of a message: a vote, a proposal or a certificate.
//! Validators repeat their statements, each time with another [`Message::gossip_dedup_nonce`] number. Those
//! repetitions must be relayed, because a peer that the author cannot reach depends on them.
//!
//! But the signature does not cover the copy number. Any peer that receives a vote can make
//! unlimited copies that gossip takes for new messages, and every node would relay each of them. So
//! a statement is relayed when it is new, and after that only once per interval.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{Hash, Height, PublicKey, Round};

use crate::{
    input::Now,
    message::{Message, MessageKind, Payload},
};

/// Limit on the remembered keys: enough for both votes of 128 validators in sixteen rounds.
const MAX_STATEMENT_KEYS: usize = 4_096;
/// Limit on the different blocks that are relayed under one key. The second block proves that the
/// author equivocates, and further ones prove nothing new.
const MAX_BLOCKS_PER_KEY: usize = 2;

/// Identifies a step of the protocol at which an honest author makes at most one statement.
/// Keys are ordered by height first, and then by round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RelayedMessageKey {
    height: Height,
    round: Round,
    kind: MessageKind,
    /// Distinguishes the two kinds of round certificate. It is 0 for all other messages.
    round_certificate_kind: u8,
    /// `None` for certificates, which are interchangeable whichever validators signed them.
    author: Option<PublicKey>,
}

impl RelayedMessageKey {
    fn of(message: &Message) -> Self {
        let round_certificate_kind = match &message.payload {
            Payload::Round(certificate) => certificate.kind as u8,
            _ => 0,
        };
        Self {
            height: message.height(),
            round: message.round(),
            kind: message.kind(),
            round_certificate_kind,
            author: message.author().copied(),
        }
    }

    /// Returns the key that sorts before all others of a height.
    fn first_of_height(height: Height) -> Self {
        Self {
            height,
            round: Round(0),
            kind: MessageKind::Prevote,
            round_certificate_kind: 0,
            author: None,
        }
    }
}

/// Remembers which statements were relayed recently, to limit the rate of their copies.
#[derive(Debug)]
pub struct RelayLimiter {
    min_relay_interval: Duration,
    /// For each key, the blocks that its statements support, and when each was last relayed.
    relay_times_by_message: BTreeMap<RelayedMessageKey, Vec<(Option<Hash>, Now)>>,
}

impl RelayLimiter {
    /// Creates a limiter that relays each statement once per `interval`. The interval must be
    /// shorter than that at which authors repeat statements, or repetitions would be dropped.
    pub fn new(interval: Duration) -> Self {
        Self {
            min_relay_interval: interval,
            relay_times_by_message: BTreeMap::new(),
        }
    }

    /// Returns whether an admitted message is to be relayed, and if so records it as relayed.
    /// Forgets the statements of heights below `current_height`.
    pub fn should_relay(&mut self, now: Now, current_height: Height, message: &Message) -> bool {
        self.forget_below(current_height);

        let key = RelayedMessageKey::of(message);
        if !self.make_room_for(&key) {
            return false;
        }

        let block = supported_block(message);
        let relayed_blocks = self.relay_times_by_message.entry(key).or_default();

        // A message with the same key and block as an earlier one is a repetition. It is relayed
        // again only after the interval.
        let earlier_relay = relayed_blocks
            .iter_mut()
            .find(|(relayed_block, _)| *relayed_block == block);
        if let Some((_, relayed_at)) = earlier_relay {
            if now.saturating_sub(*relayed_at) < self.min_relay_interval {
                return false;
            }
            *relayed_at = now;
            return true;
        }

        if relayed_blocks.len() >= MAX_BLOCKS_PER_KEY {
            return false;
        }
        relayed_blocks.push((block, now));
        true
    }

    fn forget_below(&mut self, height: Height) {
        let first_to_keep = RelayedMessageKey::first_of_height(height);
        let has_older_keys = self
            .relay_times_by_message
            .first_key_value()
            .is_some_and(|(oldest, _)| *oldest < first_to_keep);
        if has_older_keys {
            self.relay_times_by_message = self.relay_times_by_message.split_off(&first_to_keep);
        }
    }

    /// Evicts another key if that is necessary to store `key`. Returns whether `key` can be stored.
    fn make_room_for(&mut self, key: &RelayedMessageKey) -> bool {
        if self.relay_times_by_message.len() < MAX_STATEMENT_KEYS
            || self.relay_times_by_message.contains_key(key)
        {
            return true;
        }

        // Give up the key that is farthest ahead, which may be the new one. Otherwise a flood of
        // votes for later rounds could displace those of the round that decides the height.
        let has_key_farther_ahead = self
            .relay_times_by_message
            .last_key_value()
            .is_some_and(|(farthest, _)| farthest > key);
        if has_key_farther_ahead {
            self.relay_times_by_message.pop_last();
        }
        has_key_farther_ahead
    }
}

/// Returns the block that a message supports; `None` for a nil vote or a round certificate.
fn supported_block(message: &Message) -> Option<Hash> {
    match &message.payload {
        Payload::Vote(vote) => vote.vote.block_hash,
        Payload::Proposal { proposal, .. } => Some(proposal.proposal.block_hash),
        Payload::Polka(polka) => Some(polka.block_hash),
        Payload::Round(_) => None,
        Payload::Decided(certificate) => Some(certificate.block_hash),
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::{Epoch, Signature, VoteKind};

    use super::*;
    use crate::{
        message::{RoundCertificate, RoundCertificateKind, SignedVote, Vote},
        test_support::key,
    };

    const INTERVAL: Duration = Duration::from_millis(350);

    fn vote(author: u8, height: u64, round: u32, block: Option<u8>, copy: u64) -> Message {
        let vote = Vote {
            epoch: Epoch(0),
            height: Height(height),
            round: Round(round),
            kind: VoteKind::Prevote,
            block_hash: block.map(|block| Hash([block; 32])),
            validator: key(author).public(),
        };
        let signature = Signature([0; 64]);
        let payload = Payload::Vote(SignedVote { vote, signature });
        Message {
            gossip_dedup_nonce: copy,
            payload,
        }
    }

    #[test]
    fn copies_of_a_vote_are_relayed_once_in_an_interval() {
        let mut relays = RelayLimiter::new(INTERVAL);
        let mut relayed = 0;
        // A thousand copies in a second.
        for ms in 0..1_000 {
            let now = Duration::from_millis(ms);
            relayed +=
                usize::from(relays.should_relay(now, Height(5), &vote(1, 5, 0, Some(1), ms)));
        }
        assert_eq!(relayed, 3, "at 0, 350 and 700 ms");
        let now = Duration::from_secs(1);
        for other in [
            vote(2, 5, 0, Some(1), 0),
            vote(1, 5, 1, Some(1), 0),
            vote(1, 6, 0, Some(1), 0),
            vote(1, 5, 0, None, 0),
        ] {
            assert!(
                relays.should_relay(now, Height(5), &other),
                "{other:?} is new"
            );
        }
        let third = vote(1, 5, 0, Some(3), 0);
        assert!(
            !relays.should_relay(now, Height(5), &third),
            "two contradict each other already"
        );
    }

    #[test]
    fn each_kind_of_round_certificate_is_rate_limited_separately() {
        let mut relays = RelayLimiter::new(INTERVAL);
        let certificate = |kind| Message {
            gossip_dedup_nonce: 0,
            payload: Payload::Round(RoundCertificate {
                epoch: Epoch(0),
                height: Height(5),
                round: Round(1),
                kind,
                signatures: Vec::new(),
            }),
        };
        let mut due = |kind| relays.should_relay(Duration::ZERO, Height(5), &certificate(kind));
        assert!(due(RoundCertificateKind::Skip) && due(RoundCertificateKind::Precommit));
        assert!(!due(RoundCertificateKind::Skip));
    }

    #[test]
    fn a_full_relay_table_evicts_the_highest_rounds_in_favour_of_the_current_one() {
        let mut relays = RelayLimiter::new(INTERVAL);
        let now = Duration::ZERO;
        let rounds = u32::try_from(MAX_STATEMENT_KEYS).unwrap() + 100;
        for round in 1..=rounds {
            relays.should_relay(now, Height(5), &vote(1, 5, round, None, 0));
        }
        assert_eq!(relays.relay_times_by_message.len(), MAX_STATEMENT_KEYS);
        assert!(!relays.should_relay(now, Height(5), &vote(1, 5, rounds + 1, None, 0)));
        assert!(relays.should_relay(now, Height(5), &vote(2, 5, 0, None, 0)));
        assert_eq!(relays.relay_times_by_message.len(), MAX_STATEMENT_KEYS);
        assert!(relays.should_relay(now, Height(6), &vote(1, 6, 0, None, 0)));
        assert_eq!(
            relays.relay_times_by_message.len(),
            1,
            "lower heights are forgotten"
        );
    }
}
