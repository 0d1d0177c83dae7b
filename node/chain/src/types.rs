//! Inputs and outputs of the chain.

use std::{path::PathBuf, sync::Arc, time::Duration};

use alloy_consensus::Header;
use alloy_primitives::{B256, Bytes};
use axolotl_common::{
    BlockProof, CommitCertificate, Epoch, Height, PublicKey, SignedRecord, ValidatorSet,
    membership::MAX_MEMBERS,
};
use axolotl_ledger::{Block, ChainSpec, Receipt, StateDiff, read_planned};
use axolotl_storage::{Access, block_log::BLOCK_LOG_OPTIONS, state_store::StateHistory};

use super::epochs::set_of;

/// Memory that a budget leaves for everything but the overlay and the trie cache: pool, connections and answers, under attack.
const RESERVED_BYTES: u64 = 320 << 20;
/// The overlay of a small state.
const MIN_OVERLAY_BYTES: usize = 8 << 20;
/// In a large state nearly every change rewrites a page of its own, unless a checkpoint has about as many changes as there are pages.
const OVERLAY_BYTES_PER_LEAF: u64 = 32;
/// Holds the tries of some ten thousand accounts.
const MIN_TRIE_CACHE_BYTES: usize = 4 << 20;
/// Holds about 3,700 transfers: the blocks whose receipts clients are waiting for.
const MIN_BLOCK_CACHE_BYTES: usize = 4 << 20;
/// Holds minutes of a busy chain. Older blocks are seldom read twice.
const MAX_BLOCK_CACHE_BYTES: usize = 256 << 20;
/// Every chain fills its block cache, so the cache grows only with a budget above that of a small node.
const SMALL_BUDGET_BYTES: u64 = 512 << 20;

/// Sizes and times of the storage.
#[derive(Clone, Copy, Debug)]
pub struct StorageOptions {
    /// Whether writes reach the disk.
    pub access: Access,
    /// A checkpoint is written after this many blocks …
    pub checkpoint_blocks: u64,
    /// … or this long after the last one …
    pub checkpoint_interval: Duration,
    /// … or when the changes since then fill the overlay, which grows with the state up to this many bytes. When twice as many
    /// have come together while a checkpoint is being written, publishing waits for it.
    pub max_overlay_bytes: usize,
    /// How far back the state of blocks is kept.
    pub state_history: StateHistory,
    /// Whether transactions are found by the addresses that take part in them; `None`: as before.
    pub address_index: Option<bool>,
    /// A chain without a state takes over that of a peer, instead of executing all its blocks, if its log has this many blocks
    /// or lacks its first blocks ([`Chain::lacks_state`](super::Chain::lacks_state)); `None`: it executes them.
    pub awaits_state_from: Option<u64>,
    /// Bytes of a segment of the block log: old blocks are dropped in whole segments.
    pub segment_bytes: u64,
    /// Bytes of decoded blocks that are kept: by default a second of a busy chain.
    pub block_cache_bytes: usize,
    /// Cache of the state store, bytes. It is small, since the system's page cache lies below it.
    pub store_cache_bytes: usize,
    /// Cache of decoded branches and buckets, bytes.
    pub trie_cache_bytes: usize,
    /// Memory of copied entries at which they are written, bytes: by default some 40,000 accounts. One batch is written while
    /// the next one arrives, and a crash costs both.
    pub copy_batch_bytes: usize,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            access: Access::ReadWrite,
            checkpoint_blocks: 1_024,
            checkpoint_interval: Duration::from_secs(30),
            max_overlay_bytes: MIN_OVERLAY_BYTES,
            state_history: StateHistory::Time(Duration::from_secs(30 * 60)),
            address_index: None,
            awaits_state_from: None,
            segment_bytes: BLOCK_LOG_OPTIONS.segment_bytes,
            block_cache_bytes: MIN_BLOCK_CACHE_BYTES,
            store_cache_bytes: 8 << 20,
            trie_cache_bytes: MIN_TRIE_CACHE_BYTES,
            copy_batch_bytes: 8 << 20,
        }
    }
}

impl StorageOptions {
    /// Returns the options for a node that may use so much memory, bytes. Only a large state takes all that they allow.
    pub fn within(memory: u64) -> Self {
        let spare = usize::try_from(memory.saturating_sub(RESERVED_BYTES)).unwrap_or(usize::MAX);
        let extra =
            usize::try_from(memory.saturating_sub(SMALL_BUDGET_BYTES)).unwrap_or(usize::MAX);
        Self {
            block_cache_bytes: MAX_BLOCK_CACHE_BYTES.min(MIN_BLOCK_CACHE_BYTES + extra / 32),
            // Up to three overlays are in memory while a checkpoint is written.
            max_overlay_bytes: MIN_OVERLAY_BYTES + spare / 8,
            trie_cache_bytes: MIN_TRIE_CACHE_BYTES + spare / 2,
            ..Self::default()
        }
    }

    /// Returns the size of the overlay for a state of so many accounts and slots.
    pub(super) fn overlay_bytes(&self, leaves: u64) -> usize {
        let wanted = usize::try_from(leaves.saturating_mul(OVERLAY_BYTES_PER_LEAF));
        let wanted = wanted.unwrap_or(usize::MAX).max(MIN_OVERLAY_BYTES);
        wanted.min(self.max_overlay_bytes)
    }
}

/// The state of block 0, from which a new state store is made.
#[derive(Clone, Debug)]
pub enum GenesisState {
    /// As a difference to nothing, in memory.
    Diff(StateDiff),
    /// In the genesis document with this path, which is read when the store is new. It may be missing: the chain takes over the
    /// state of a peer then.
    File(PathBuf),
}

impl From<StateDiff> for GenesisState {
    fn from(diff: StateDiff) -> Self {
        Self::Diff(diff)
    }
}

/// Progress of the replay when the chain is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replay {
    /// Blocks executed again.
    pub done: u64,
    /// Blocks after the last checkpoint.
    pub total: u64,
}

/// The end of the chain.
#[derive(Clone, Debug)]
pub struct Head {
    /// Header of the block.
    pub header: Header,
    /// Hash of the block.
    pub hash: B256,
    /// The certificate that made it final. Block 0 has none; nor has a block that was adopted, or
    /// whose record is damaged.
    pub certificate: Option<CommitCertificate>,
    /// The validators that vote on the next block.
    pub validators: Arc<ValidatorSet>,
    /// The validators whose epoch ended at this block, if one did: by a record in the block, or by a
    /// recovery or forced record on top of it.
    pub previous_validators: Option<Arc<ValidatorSet>>,
    /// The recovery or forced record that is in force and that the next block must carry.
    pub due: Option<Arc<SignedRecord>>,
    /// The validator that built the block; block 0 has none.
    pub last_builder: Option<PublicKey>,
    /// Highest generation of the authorities that signed the records up to here: the offline keys have replaced all
    /// authorities below it.
    pub generation: u64,
}

impl Head {
    /// Height of the block.
    pub fn height(&self) -> Height {
        Height(self.header.number)
    }
}

/// A block with what belongs to it.
#[derive(Clone, Debug)]
pub struct StoredBlock {
    /// The block.
    pub block: Block,
    /// Its hash.
    pub hash: B256,
    /// Receipts of its transactions, in their order.
    pub receipts: Vec<Receipt>,
    /// Proof of finality; block 0 has none.
    pub proof: Option<BlockProof>,
    /// The block was fetched again after its record was damaged, and no peer had its receipts.
    pub receipts_lost: bool,
}

/// A block as it lies in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawBlock {
    /// The recovery and forced records that took force between the block before and this one, in order; or above this one,
    /// where its state is served.
    pub records: Vec<Arc<SignedRecord>>,
    /// The encoded block.
    pub block: Bytes,
    /// Proof of finality.
    pub proof: BlockProof,
}

impl RawBlock {
    /// Returns the newest epoch that proves the block, if all that comes with it holds.
    pub fn epoch(&self, spec: &ChainSpec) -> Epoch {
        let carried = read_planned(&self.block).map(|signed| signed.record);
        // No larger record is accepted.
        let carried = carried.filter(|record| record.members.len() <= MAX_MEMBERS);
        carried.map_or_else(
            || self.epoch_of_proof(),
            |record| self.epoch_under(&set_of(spec, &record)),
        )
    }

    /// Returns the newest epoch that proves the block, given the validators that govern the next one. A quorum of them may have
    /// signed this one in the epoch before: those who could forge that could forge the next block, too.
    pub(crate) fn epoch_under(&self, next: &ValidatorSet) -> Epoch {
        let certificate = self.proof.certificate().into_iter();
        let signers = certificate.flat_map(|certificate| &certificate.signatures);
        let of_next = signers.filter(|(signer, _)| next.contains(signer)).count();
        let proven = self.epoch_of_proof();
        if of_next >= next.quorum() {
            proven.max(next.epoch())
        } else {
            proven
        }
    }

    /// Returns the epoch of the proof, or of the newest record above the block, which names it as its base.
    fn epoch_of_proof(&self) -> Epoch {
        let proven = match &self.proof {
            BlockProof::Certificate(certificate) => certificate.epoch,
            BlockProof::Record(signed) => signed.record.number,
        };
        let records = self.records.iter().map(|signed| &signed.record);
        let above = records.filter(|record| record.base_height == self.proof.height());
        above.map(|record| record.number).fold(proven, Epoch::max)
    }

    /// Returns the approximate size on the wire, bytes.
    pub fn size(&self) -> usize {
        let records: usize = self.records.iter().map(|record| record.size()).sum();
        self.block.len() + self.proof.size() + records
    }
}

/// Sizes of the chain's parts, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChainStats {
    /// Height of the head.
    pub head: u64,
    /// Height of the last checkpoint.
    pub checkpoint: u64,
    /// Blocks over the last checkpoint.
    pub overlay_blocks: u64,
    /// Bytes over the last checkpoint.
    pub overlay_bytes: usize,
    /// Oldest block whose state is kept.
    pub oldest_state: u64,
    /// Decoded blocks that are kept.
    pub cached_blocks: usize,
    /// Bytes that this takes.
    pub cached_bytes: usize,
    /// Bytes of the block log.
    pub block_log_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_block_cache_grows_above_the_default_budget() {
        let mib = |budget: u64| StorageOptions::within(budget << 20).block_cache_bytes >> 20;
        assert_eq!(
            [64, 512, 1_024, 4_096, 65_536].map(mib),
            [4, 4, 20, 116, 256]
        );
    }

    #[test]
    fn only_a_large_state_takes_what_the_budget_allows() {
        let sizes = |budget_mib: u64, leaves| {
            let options = StorageOptions::within(budget_mib << 20);
            (
                options.overlay_bytes(leaves) >> 20,
                options.trie_cache_bytes >> 20,
            )
        };
        assert_eq!(sizes(64, u64::MAX), (8, 4));
        assert_eq!(sizes(512, 1_000), (8, 100));
        assert_eq!(sizes(512, 1 << 19), (16, 100));
        assert_eq!(sizes(512, 10_000_000), (32, 100));
        assert_eq!(sizes(4_096, 10_000_000), (305, 1_892));
    }
}
