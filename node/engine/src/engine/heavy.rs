//! The notices that validators send their peers about heavy transactions.
//!
//! A transaction is *heavy* if it is too slow for an ordinary block, and then gets a block of its
//! own. If it is too slow for that block too, it is *set aside*: removed from the txpool, and
//! refused for as long as the txpool remembers it. See docs/decisions/0065-heavy-blocks.md.
//!
//! Like a preview, a notice is unsigned and never relayed, so its author is the peer that delivered
//! it.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use alloy_primitives::B256;
use axolotl_common::{Height, PublicKey, ValidatorSet, crypto::random_bytes};
use axolotl_consensus::Now;
use axolotl_txpool::TxPool;

// The first byte of an encoded notice says which kind it is.
const TAG_BLOCK: u8 = 13;
const TAG_SET_ASIDE: u8 = 12;
/// Number of random bytes after the tag. Without them, gossip would drop a repeated notice as a
/// duplicate.
const SALT_BYTES: usize = 8;
/// Limit on the transaction hashes in one notice, which then take 4 KiB.
const MAX_SET_ASIDE_HASHES: usize = 128;
/// How often a validator repeats the transactions that it has set aside, for nodes that were
/// offline.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// All that another node needs in order to build the leader's heavy block at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HeavyBlockAnnouncement {
    pub(super) height: Height,
    pub(super) timestamp: u64,
    pub(super) transaction_hash: B256,
}

/// A validator's message about heavy transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HeavyTransactionNotice {
    /// The author has started to build this block.
    Block(HeavyBlockAnnouncement),
    /// The hashes of the transactions that the author has most recently set aside.
    SetAside(BTreeSet<B256>),
}

impl HeavyTransactionNotice {
    /// Encodes the notice as its tag, a random salt, and its body.
    pub(super) fn encode(&self) -> Vec<u8> {
        let (tag, body) = match self {
            Self::Block(block) => {
                let height = block.height.0.to_le_bytes();
                let timestamp = block.timestamp.to_le_bytes();
                let body = [&height[..], &timestamp, &block.transaction_hash.0].concat();
                (TAG_BLOCK, body)
            }
            Self::SetAside(hashes) => {
                let body: Vec<u8> = hashes.iter().flat_map(|hash| hash.0).collect();
                (TAG_SET_ASIDE, body)
            }
        };
        [&[tag][..], &random_bytes::<SALT_BYTES>(), &body].concat()
    }

    /// Decodes a notice. Returns `None` if the message is of another kind, or malformed.
    pub(super) fn decode(message: &[u8]) -> Option<Self> {
        let body = message.get(1 + SALT_BYTES..)?;
        match message[0] {
            TAG_BLOCK => {
                let (height, rest) = body.split_first_chunk()?;
                let (timestamp, hash) = rest.split_first_chunk()?;
                Some(Self::Block(HeavyBlockAnnouncement {
                    height: Height(u64::from_le_bytes(*height)),
                    timestamp: u64::from_le_bytes(*timestamp),
                    transaction_hash: hash.try_into().ok()?,
                }))
            }
            TAG_SET_ASIDE => {
                let (hashes, trailing_bytes) = body.as_chunks::<32>();
                if !trailing_bytes.is_empty() || hashes.len() > MAX_SET_ASIDE_HASHES {
                    return None;
                }
                Some(Self::SetAside(hashes.iter().map(B256::from).collect()))
            }
            _ => None,
        }
    }
}

/// The latest notices of each validator.
#[derive(Debug, Default)]
pub(super) struct HeavyTransactionNotices {
    /// The announced blocks, which are kept until this node reaches their height. An announcement
    /// arrives early if the leader commits the parent block before this node does.
    announced_blocks: BTreeMap<PublicKey, HeavyBlockAnnouncement>,
    heavy_tx_hashes_by_reporter: BTreeMap<PublicKey, BTreeSet<B256>>,
    /// When this node's own notice was last due, and how many transactions it had set aside by
    /// then.
    last_own_notice_time_and_tx_count: (Now, u64),
}

impl HeavyTransactionNotices {
    /// Stores a validator's notice, and ignores one from any other node.
    ///
    /// Sets a transaction aside once f + 1 validators have done so, because at least one of them is
    /// then honest.
    pub(super) fn receive(
        &mut self,
        from: PublicKey,
        notice: HeavyTransactionNotice,
        validators: &ValidatorSet,
        txpool: &TxPool,
    ) {
        if !validators.contains(&from) {
            return;
        }

        match notice {
            HeavyTransactionNotice::Block(block) => {
                self.announced_blocks
                    .retain(|author, _| validators.contains(author));
                self.announced_blocks.insert(from, block);
            }
            HeavyTransactionNotice::SetAside(hashes) => {
                // Forget the lists sent by former validators. Also forget the previous list from
                // this sender, or the count below would include the sender twice.
                self.heavy_tx_hashes_by_reporter
                    .retain(|author, _| validators.contains(author) && *author != from);

                // Drop a transaction once f + 1 validators report it as too slow, but require at
                // least two, so that one validator cannot censor it even when f is zero.
                let required_validators = validators.blocking_minority().max(2);
                for hash in hashes.iter().filter(|hash| txpool.contains(hash)) {
                    let other_validators = self
                        .heavy_tx_hashes_by_reporter
                        .values()
                        .filter(|other_hashes| other_hashes.contains(hash))
                        .count();
                    if other_validators + 1 >= required_validators {
                        txpool.set_aside(hash);
                    }
                }

                self.heavy_tx_hashes_by_reporter.insert(from, hashes);
            }
        }
    }

    /// Removes and returns the block that `leader` has announced, if it is for `height`.
    pub(super) fn take_block(
        &mut self,
        leader: &PublicKey,
        height: Height,
    ) -> Option<HeavyBlockAnnouncement> {
        let announced = self.announced_blocks.get(leader)?;
        if announced.height != height {
            return None;
        }
        self.announced_blocks.remove(leader)
    }

    /// Returns the notice of the transactions that this node has set aside, if there are new ones
    /// or it is time to repeat them. The notice then counts as sent.
    pub(super) fn own_notice_if_due(
        &mut self,
        now: Now,
        txpool: &TxPool,
    ) -> Option<HeavyTransactionNotice> {
        let set_aside_count = txpool.counters().dropped_over_block_limits.get();
        let (last_sent_at, count_when_sent) = self.last_own_notice_time_and_tx_count;
        if set_aside_count == count_when_sent && now < last_sent_at + REPEAT_INTERVAL {
            return None;
        }
        self.last_own_notice_time_and_tx_count = (now, set_aside_count);

        let hashes = BTreeSet::from_iter(txpool.last_set_aside(MAX_SET_ASIDE_HASHES));
        (!hashes.is_empty()).then_some(HeavyTransactionNotice::SetAside(hashes))
    }
}
