//! A bounded buffer for the messages of heights that this node has not started yet.
//!
//! The Tendermint core has such a buffer too, but that one accepts messages before it checks their
//! signatures, and drops some kinds of them. So the core gets no input before its height starts.
//!
//! This buffer accepts only authenticated messages. It has separate *partitions* for each
//! validator, so that no validator can displace another's messages. A proposal is buffered together
//! with its block: a node that had the proposal without the block could be stuck at that height.

use std::collections::BTreeMap;

use axolotl_common::{Height, PublicKey};

use crate::{
    message::{Message, Payload},
    relative_position::MAX_FUTURE_HEIGHTS,
};

/// Limit on the buffered votes of one validator: a prevote and a precommit for each height.
const MAX_VOTES_PER_VALIDATOR: usize = 2 * MAX_PROPOSALS_PER_VALIDATOR;
/// Limit on the buffered proposals of one validator. One leader may propose at every height.
const MAX_PROPOSALS_PER_VALIDATOR: usize = MAX_FUTURE_HEIGHTS as usize;
/// Number of proposals of one validator that are buffered however large their blocks are.
const PROPOSALS_EXEMPT_FROM_BYTE_LIMIT: usize = 2;
/// Limit on the total size of one validator's buffered blocks, if it has more proposals than
/// [`PROPOSALS_EXEMPT_FROM_BYTE_LIMIT`].
const MAX_PROPOSAL_BYTES_PER_VALIDATOR: usize = 1 << 20;
/// Limit on all buffered certificates. They have no author, so they share one partition.
const MAX_CERTIFICATES: usize = 16;

/// A part of the buffer with its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SenderBufferKey {
    Votes(PublicKey),
    Proposals(PublicKey),
    Certificates,
}

/// The buffered messages of future heights.
#[derive(Debug, Default)]
pub(crate) struct FutureMessages {
    /// Each message is stored with its arrival number, which orders messages across partitions.
    messages_by_sender: BTreeMap<SenderBufferKey, Vec<(u64, Message)>>,
    arrival_count: u64,
}

impl FutureMessages {
    /// Buffers an authenticated message, unless it is a duplicate, or the part of the buffer for
    /// its author and kind is full of messages that will be needed at least as soon.
    pub(crate) fn push(&mut self, message: Message) {
        let (partition, max_messages) = match &message.payload {
            Payload::Vote(vote) => (
                SenderBufferKey::Votes(vote.vote.validator),
                MAX_VOTES_PER_VALIDATOR,
            ),
            Payload::Proposal { proposal, .. } => (
                SenderBufferKey::Proposals(proposal.proposal.proposer),
                MAX_PROPOSALS_PER_VALIDATOR,
            ),
            Payload::Polka(_) | Payload::Round(_) | Payload::Decided(_) => {
                (SenderBufferKey::Certificates, MAX_CERTIFICATES)
            }
        };
        let buffered = self.messages_by_sender.entry(partition).or_default();

        // Compare only the payloads, because `gossip_dedup_nonce` differs each time a message is sent
        // again.
        let is_duplicate = buffered
            .iter()
            .any(|(_, other)| other.payload == message.payload);
        if is_duplicate {
            return;
        }

        self.arrival_count += 1;
        buffered.push((self.arrival_count, message));

        // Evict the message that will be needed last: the newest one of the highest height. This
        // may be the message that was just added.
        while buffered.len() > max_messages || exceeds_byte_limit(buffered) {
            let needed_last = buffered
                .iter()
                .enumerate()
                .max_by_key(|(_, (arrival, message))| (message.height(), *arrival));
            let Some((index, _)) = needed_last else {
                return;
            };
            buffered.remove(index);
        }
    }

    /// Removes and returns the messages of a height, in the order of their arrival. Drops the
    /// messages of lower heights.
    pub(crate) fn take(&mut self, height: Height) -> Vec<Message> {
        let mut of_height = Vec::new();
        for buffered in self.messages_by_sender.values_mut() {
            for (arrival, message) in std::mem::take(buffered) {
                if message.height() == height {
                    of_height.push((arrival, message));
                } else if message.height() > height {
                    buffered.push((arrival, message));
                }
            }
        }
        self.messages_by_sender
            .retain(|_, buffered| !buffered.is_empty());

        of_height.sort_by_key(|(arrival, _)| *arrival);
        of_height.into_iter().map(|(_, message)| message).collect()
    }

    /// Drops all messages, because their epoch has ended or is sealed.
    pub(crate) fn clear(&mut self) {
        self.messages_by_sender.clear();
    }
}

/// Returns whether the blocks in one partition are too large in total.
fn exceeds_byte_limit(buffered: &[(u64, Message)]) -> bool {
    if buffered.len() <= PROPOSALS_EXEMPT_FROM_BYTE_LIMIT {
        return false;
    }

    let block_bytes: usize = buffered
        .iter()
        .map(|(_, message)| match &message.payload {
            Payload::Proposal { block, .. } => block.len(),
            _ => 0,
        })
        .sum();
    block_bytes > MAX_PROPOSAL_BYTES_PER_VALIDATOR
}

#[cfg(test)]
mod tests {
    use axolotl_common::{Epoch, Hash, Round, Signature, VoteKind};

    use super::*;
    use crate::{
        message::{Proposal, SignedProposal, SignedVote, Vote},
        test_support::key,
    };

    fn vote(validator: u8, height: u64, round: u32) -> Message {
        Message {
            gossip_dedup_nonce: 0,
            payload: Payload::Vote(SignedVote {
                vote: Vote {
                    epoch: Epoch(0),
                    height: Height(height),
                    round: Round(round),
                    kind: VoteKind::Prevote,
                    block_hash: None,
                    validator: key(validator).public(),
                },
                signature: Signature([0; 64]),
            }),
        }
    }

    fn proposal(validator: u8, height: u64) -> Message {
        proposal_of(validator, height, 1)
    }

    fn proposal_of(validator: u8, height: u64, bytes: usize) -> Message {
        Message {
            gossip_dedup_nonce: 0,
            payload: Payload::Proposal {
                proposal: SignedProposal {
                    proposal: Proposal {
                        epoch: Epoch(0),
                        height: Height(height),
                        round: Round(0),
                        block_hash: Hash([0; 32]),
                        valid_round: None,
                        proposer: key(validator).public(),
                    },
                    signature: Signature([0; 64]),
                },
                block: vec![1; bytes].into(),
            },
        }
    }

    #[test]
    fn a_flooding_validator_evicts_only_its_own_messages_of_the_highest_height() {
        let mut future = FutureMessages::default();
        for round in 0..1_000 {
            future.push(vote(1, 7, round));
        }
        future.push(vote(2, 6, 0));
        future.push(vote(1, 6, 3));
        for height in [8, 7, 6, 9] {
            future.push(proposal(3, height));
        }
        assert_eq!(
            future.take(Height(6)),
            [vote(2, 6, 0), vote(1, 6, 3), proposal(3, 6)]
        );
        let seven = future.take(Height(7));
        assert_eq!(seven.len(), MAX_VOTES_PER_VALIDATOR - 1 + 1);
        assert_eq!(future.take(Height(9)), [proposal(3, 9)]);
        assert!(future.messages_by_sender.is_empty());
    }

    #[test]
    fn small_blocks_are_buffered_for_many_heights_and_large_ones_for_two() {
        let mut future = FutureMessages::default();
        for height in (1..=40).rev() {
            future.push(proposal_of(1, height, 10));
            future.push(proposal_of(2, height, MAX_PROPOSAL_BYTES_PER_VALIDATOR));
        }
        for height in 1..=40 {
            let mut expected = Vec::new();
            if height <= 32 {
                expected.push(proposal_of(1, height, 10));
            }
            if height <= 2 {
                let bytes = MAX_PROPOSAL_BYTES_PER_VALIDATOR;
                expected.push(proposal_of(2, height, bytes));
            }
            assert_eq!(future.take(Height(height)), expected, "{height}");
        }
        assert!(future.messages_by_sender.is_empty());
    }

    #[test]
    fn copies_of_one_vote_are_buffered_once() {
        let mut future = FutureMessages::default();
        future.push(vote(1, 7, 0));
        future.push(Message {
            gossip_dedup_nonce: 9,
            ..vote(1, 7, 0)
        });
        assert_eq!(future.take(Height(7)).len(), 1);
    }
}
