//! Blocks that come from a backup or another disk: verifying them, saying where they end, and applying them.

use std::sync::Arc;

use alloy_primitives::Address;
use axolotl_common::{
    Epoch, Frontier, Hash, Height, Member, owners::Ownership, recovery::min_survivors,
};
use axolotl_ledger::{Block, BlockError, ChainSpec, Transaction};
use serde::{Deserialize, Serialize};

use crate::{
    Chain, FollowFault, RawBlock, Rejection, StorageError, Timelines, ancestry, follow::Follower,
    inner::receipts_of,
};

/// The end of a copy of the chain. Archives store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Hash of the genesis document.
    pub genesis: Hash,
    /// The branch that it is on.
    pub timelines: Timelines,
    /// Height of the last block.
    pub height: Height,
    /// Its hash.
    pub hash: Hash,
    /// Its time, seconds since 1970.
    pub timestamp: u64,
    /// The epoch of the next block.
    pub epoch: Epoch,
    /// That epoch's validators.
    pub validators: Vec<Member>,
    /// How many of them decide a block.
    pub quorum: usize,
    /// How many of them a recovery without data loss needs.
    pub fewest_survivors: usize,
    /// Generation of the newest authority.
    pub generation: u64,
    /// The owners, if the chain has any.
    pub ownership: Option<Ownership>,
}

impl Position {
    /// Returns the part that is compared with other copies.
    pub fn frontier(&self) -> Frontier {
        Frontier::new(self.epoch, self.height)
            .with_hash(self.hash)
            .with_timeline(self.timelines.current().epoch)
    }
}

/// The blocks that a disk or snapshot holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// Lowest height from which on it has every block.
    pub oldest_block: Height,
    /// Where they end.
    pub position: Position,
}

impl Holdings {
    /// Returns which blocks a chain holds. Reads and verifies one block for each epoch.
    ///
    /// # Errors
    /// When one of those is damaged.
    pub fn of(chain: &Chain) -> Result<Self, ReplayError> {
        Ok(Self {
            oldest_block: chain.oldest_block(),
            position: History::up_to(chain, chain.head().height())?.position(),
        })
    }
}

/// Verifies blocks by their certificates, without executing them.
#[derive(Clone, Debug)]
pub struct History(pub(crate) Follower);

impl History {
    /// Starts at the genesis.
    pub fn new(spec: Arc<ChainSpec>) -> Self {
        Self(Follower::new(spec))
    }

    /// Follows the epochs up to a block.
    pub(crate) fn up_to(chain: &Chain, head: Height) -> Result<Self, ReplayError> {
        let mut history = Self::new(chain.spec().clone());
        for height in chain.epochs().epoch_blocks_below(head.next())? {
            history.follow(
                &chain
                    .inner
                    .raw_block(height)?
                    .ok_or(ReplayError::Missing(height))?,
            )?;
        }
        if head > chain.origin().height() {
            history.0.end_at(
                &chain
                    .inner
                    .served_block(head)?
                    .ok_or(ReplayError::Missing(head))?,
            )?;
        }
        Ok(history)
    }

    /// Height of the last block.
    pub fn height(&self) -> Height {
        self.0.tip().head.height()
    }

    /// Returns the timelines up to the last block.
    pub fn timelines(&self) -> &Timelines {
        self.0.timelines()
    }

    /// Takes a later block. Blocks may be skipped, unless they begin an epoch.
    ///
    /// # Errors
    /// When the validators did not finalise it there. Nothing has changed then.
    pub fn follow(&mut self, raw: &RawBlock) -> Result<(), FollowFault> {
        // The certificate covers the transactions, and recovering their senders would be most of the work.

        let block = Block::decode_with(&raw.block, |encoded| {
            let read = encoded
                .iter()
                .map(|tx| Transaction::from_stored(tx, Address::ZERO).map(Arc::new));
            let placed = read
                .enumerate()
                .map(|(index, tx)| tx.map_err(|source| BlockError::Transaction { index, source }));
            placed.collect()
        })?;
        self.0.follow_decoded(raw, block).map(drop)
    }

    /// As [`Self::follow`], and verifies the block's receipts.
    ///
    /// # Errors
    /// As [`Self::follow`], and when the receipts are not those of the block.
    pub fn follow_with_receipts(
        &mut self,
        raw: &RawBlock,
        receipts: &[u8],
    ) -> Result<(), FollowFault> {
        let block = ancestry::decode(self.0.spec(), &raw.block, false)?;
        let is_empty = block.transactions.is_empty() && receipts.is_empty();
        if !is_empty && receipts_of(&block, Some(&receipts.to_vec().into())).is_err() {
            return Err(FollowFault::OtherReceipts(Height(block.header.number)));
        }
        self.0.follow_decoded(raw, block).map(drop)
    }

    /// Returns where the blocks end.
    pub fn position(&self) -> Position {
        let head = &self.0.tip().head;
        let set = &head.validators;
        Position {
            genesis: self.0.spec().chain.genesis,
            timelines: self.timelines().clone(),
            height: head.height(),
            hash: Hash(head.hash.0),
            timestamp: head.header.timestamp,
            epoch: set.epoch(),
            validators: set.members().to_vec(),
            quorum: set.quorum(),
            fewest_survivors: min_survivors(set),
            generation: head.generation,
            ownership: set.ownership().cloned(),
        }
    }
}

/// Why stored blocks cannot be followed or applied.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A block is not there.
    #[error("block {0} is missing")]
    Missing(Height),
    /// The validators did not finalise a block.
    #[error(transparent)]
    Unproven(#[from] FollowFault),
    /// A block does not apply.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}
