//! What validators tell their peers about heavy transactions. See docs/decisions/0065-heavy-blocks.md.
//!
//! Like a preview, a notice is unsigned and never relayed: its author is the peer that delivered it.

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

/// First byte of each kind of notice. Earlier releases ignore both as messages of a newer version.
const TAG_BLOCK: u8 = 13;
const TAG_SET_ASIDE: u8 = 12;
/// Random bytes after the tag: gossip drops a message that it has seen.
const SALT_BYTES: usize = 8;
/// Most hashes in a notice: 4 KiB.
const MAX_SET_ASIDE: usize = 128;
/// Interval at which they are repeated, for nodes that were away.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// All that another node needs to build the leader's heavy block at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HeavyBlock {
    pub(super) height: Height,
    pub(super) timestamp: u64,
    pub(super) transaction: B256,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HeavyNotice {
    /// The author has started to build this block.
    Block(HeavyBlock),
    /// The transactions that the author has set aside last.
    SetAside(BTreeSet<B256>),
}

impl HeavyNotice {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (tag, body) = match self {
            Self::Block(block) => {
                let numbers = [block.height.0, block.timestamp].map(u64::to_le_bytes);
                (
                    TAG_BLOCK,
                    [numbers.as_flattened(), &block.transaction.0].concat(),
                )
            }
            Self::SetAside(hashes) => (
                TAG_SET_ASIDE,
                hashes.iter().flat_map(|hash| hash.0).collect(),
            ),
        };
        [&[tag][..], &random_bytes::<SALT_BYTES>(), &body].concat()
    }

    /// Returns `None` for any other message.
    pub(super) fn decode(message: &[u8]) -> Option<Self> {
        let body = message.get(1 + SALT_BYTES..)?;
        match (message[0], body.as_chunks::<32>()) {
            (TAG_BLOCK, _) => {
                let (height, rest) = body.split_first_chunk()?;
                let (timestamp, hash) = rest.split_first_chunk()?;
                Some(Self::Block(HeavyBlock {
                    height: Height(u64::from_le_bytes(*height)),
                    timestamp: u64::from_le_bytes(*timestamp),
                    transaction: hash.try_into().ok()?,
                }))
            }
            (TAG_SET_ASIDE, (hashes, [])) if hashes.len() <= MAX_SET_ASIDE => {
                Some(Self::SetAside(hashes.iter().map(B256::from).collect()))
            }
            _ => None,
        }
    }
}

/// The last notices of each validator.
#[derive(Debug, Default)]
pub(super) struct HeavyNotices {
    /// Kept until this node reaches the height: the leader may commit the parent first.
    blocks: BTreeMap<PublicKey, HeavyBlock>,
    set_aside: BTreeMap<PublicKey, BTreeSet<B256>>,
    /// When this node last sent its own, and how many transactions it had set aside by then.
    sent: (Now, u64),
}

impl HeavyNotices {
    /// Keeps a validator's notice, and sets aside what f + 1 validators have, so at least one honest one.
    pub(super) fn receive(
        &mut self,
        from: PublicKey,
        notice: HeavyNotice,
        validators: &ValidatorSet,
        txpool: &TxPool,
    ) {
        if !validators.contains(&from) {
            return;
        }
        match notice {
            HeavyNotice::Block(block) => {
                self.blocks.retain(|key, _| validators.contains(key));
                self.blocks.insert(from, block);
            }
            HeavyNotice::SetAside(hashes) => {
                self.set_aside
                    .retain(|key, _| validators.contains(key) && *key != from);
                for hash in hashes.iter().filter(|hash| txpool.contains(hash)) {
                    let others = self.set_aside.values().filter(|other| other.contains(hash));
                    // One validator is never enough, even where f is zero.
                    if others.count() + 1 >= validators.blocking_minority().max(2) {
                        txpool.set_aside(hash);
                    }
                }
                self.set_aside.insert(from, hashes);
            }
        }
    }

    /// Takes the block that a leader has announced for this height.
    pub(super) fn take_block(&mut self, leader: &PublicKey, height: Height) -> Option<HeavyBlock> {
        self.blocks
            .get(leader)
            .filter(|block| block.height == height)?;
        self.blocks.remove(leader)
    }

    /// Returns the notice of what this node has set aside, if there is news or a repetition is due.
    pub(super) fn due(&mut self, now: Now, txpool: &TxPool) -> Option<HeavyNotice> {
        let count = txpool.counters().set_aside.get();
        if count == self.sent.1 && now < self.sent.0 + REPEAT_INTERVAL {
            return None;
        }
        self.sent = (now, count);
        let hashes = BTreeSet::from_iter(txpool.last_set_aside(MAX_SET_ASIDE));
        (!hashes.is_empty()).then_some(HeavyNotice::SetAside(hashes))
    }
}
