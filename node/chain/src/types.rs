//! Inputs and outputs of the chain.

use std::{path::PathBuf, sync::Arc, time::Duration};

use alloy_consensus::Header;
use alloy_primitives::{B256, Bytes};
use axolotl_common::{
    CommitCertificate, Epoch, FinalityProof, Height, PublicKey, SignedRecord, ValidatorSet,
    membership::MAX_MEMBERS,
};
use axolotl_ledger::{Block, ChainSpec, Receipt, StateDiff, read_planned_record};
use axolotl_storage::{
    DiskAccess, block_log::BLOCK_LOG_OPTIONS, state_store::StateHistoryRetention,
};

use super::epochs::validator_set_of;

/// The part of a memory budget that the overlay and the trie cache do not grow into. It is for the
/// txpool, connections and responses, even under attack.
const RESERVED_BYTES: u64 = 320 << 20;
/// Size limit of the overlay for a small state.
const MIN_OVERLAY_BYTES: usize = 8 << 20;
/// The overlay grows with the state. In a large state nearly every change rewrites a separate page
/// of the store, unless a checkpoint has about as many changes as there are pages.
const OVERLAY_BYTES_PER_LEAF: u64 = 32;
/// Holds the tries of about ten thousand accounts.
const MIN_TRIE_CACHE_BYTES: usize = 4 << 20;
/// Holds about 3,700 transfers: the blocks whose receipts clients are waiting for.
const MIN_BLOCK_CACHE_BYTES: usize = 4 << 20;
/// Holds minutes of a busy chain. Older blocks are seldom read twice.
const MAX_BLOCK_CACHE_BYTES: usize = 256 << 20;
/// The memory budget of a small node. The block cache grows only with a larger budget, because
/// every chain fills that cache, however small its state.
const SMALL_BUDGET_BYTES: u64 = 512 << 20;

/// Configuration of the chain's storage.
#[derive(Clone, Copy, Debug)]
pub struct StorageOptions {
    /// Whether writes reach the disk.
    pub disk_access_mode: DiskAccess,
    /// Number of blocks after which a checkpoint is due.
    pub blocks_per_checkpoint: u64,
    /// Time after the last checkpoint at which the next one is due.
    pub checkpoint_interval: Duration,
    /// A checkpoint is also due when the overlay, which holds the changes since the last one,
    /// reaches its size limit. That limit grows with the state, up to this value. If the overlay
    /// reaches twice its limit while a checkpoint is being written, publishing waits.
    pub max_overlay_bytes: usize,
    /// How far back the state of blocks is kept.
    pub state_history: StateHistoryRetention,
    /// Whether to index transactions by the addresses that take part in them. `None` keeps the
    /// store's current setting.
    pub should_index_by_address: Option<bool>,
    /// A chain [without a state](super::Chain::lacks_state) waits for state sync, instead of
    /// replaying its log, if the log has at least this many blocks or lacks its first blocks. With
    /// `None` it replays the log.
    pub min_blocks_for_state_sync: Option<u64>,
    /// Size of a segment of the block log. Old blocks are pruned in whole segments.
    pub block_log_segment_bytes: u64,
    /// Size of the cache of decoded blocks. The default holds a second of a busy chain.
    pub block_cache_bytes: usize,
    /// Size of the state store's own cache. It is small, since the system's page cache backs it.
    pub store_cache_bytes: usize,
    /// Size of the cache of decoded trie nodes.
    pub trie_cache_bytes: usize,
    /// Size of the batches in which state sync writes the copied state: by default about 40,000
    /// accounts. One batch is written while the next one arrives, and a crash loses both.
    pub state_sync_batch_bytes: usize,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            disk_access_mode: DiskAccess::ReadWrite,
            blocks_per_checkpoint: 1_024,
            checkpoint_interval: Duration::from_secs(30),
            max_overlay_bytes: MIN_OVERLAY_BYTES,
            state_history: StateHistoryRetention::Time(Duration::from_mins(30)),
            should_index_by_address: None,
            min_blocks_for_state_sync: None,
            block_log_segment_bytes: BLOCK_LOG_OPTIONS.max_segment_bytes,
            block_cache_bytes: MIN_BLOCK_CACHE_BYTES,
            store_cache_bytes: 8 << 20,
            trie_cache_bytes: MIN_TRIE_CACHE_BYTES,
            state_sync_batch_bytes: 8 << 20,
        }
    }
}

impl StorageOptions {
    /// Returns the options for a node that may use `budget_bytes` of memory. Only a large state
    /// uses all that they allow.
    pub fn for_memory_budget(budget_bytes: u64) -> Self {
        let budget_above = |threshold: u64| {
            usize::try_from(budget_bytes.saturating_sub(threshold)).unwrap_or(usize::MAX)
        };
        let unreserved_bytes = budget_above(RESERVED_BYTES);
        let extra_block_cache_bytes = budget_above(SMALL_BUDGET_BYTES) / 32;

        Self {
            block_cache_bytes: MAX_BLOCK_CACHE_BYTES
                .min(MIN_BLOCK_CACHE_BYTES + extra_block_cache_bytes),
            // Up to three times this limit can be in memory: the state changes that a checkpoint is
            // writing, plus twice the limit in newer changes.
            max_overlay_bytes: MIN_OVERLAY_BYTES + unreserved_bytes / 8,
            trie_cache_bytes: MIN_TRIE_CACHE_BYTES + unreserved_bytes / 2,
            ..Self::default()
        }
    }

    /// Returns the size limit of the overlay for a state with `leaves` accounts and slots.
    pub(super) fn overlay_limit_bytes(&self, leaves: u64) -> usize {
        let proportional_bytes =
            usize::try_from(leaves.saturating_mul(OVERLAY_BYTES_PER_LEAF)).unwrap_or(usize::MAX);
        proportional_bytes
            .max(MIN_OVERLAY_BYTES)
            .min(self.max_overlay_bytes)
    }
}

/// The state of the genesis block, with which a new state store is filled.
#[derive(Clone, Debug)]
pub enum GenesisState {
    /// The state in memory, as a diff against the empty state.
    Diff(StateDiff),
    /// The path of the genesis document, which is read only if the store is new. If the file is
    /// missing, the chain waits for state sync.
    File(PathBuf),
}

impl From<StateDiff> for GenesisState {
    fn from(diff: StateDiff) -> Self {
        Self::Diff(diff)
    }
}

/// Progress of the replay when the chain is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayProgress {
    /// Number of blocks that have been executed again so far.
    pub replayed_blocks: u64,
    /// Number of blocks above the last checkpoint.
    pub total_blocks: u64,
}

/// The last block of the chain, and the validators that govern the next one.
#[derive(Clone, Debug)]
pub struct Head {
    pub header: Header,
    pub hash: B256,
    /// The certificate that made the block final. `None` for the genesis block, for a block that a
    /// record adopted, and for a block that is damaged in the log.
    pub certificate: Option<CommitCertificate>,
    /// The validators that vote on the next block.
    pub next_block_validators: Arc<ValidatorSet>,
    /// The validators whose epoch ended at this block, if one did: by a record in the block, or by
    /// a recovery or forced record on top of it.
    pub ended_epoch_validators: Option<Arc<ValidatorSet>>,
    /// The recovery or forced record that is in force and that the next block must carry.
    pub record_awaiting_next_block: Option<Arc<SignedRecord>>,
    /// The validator that built the block. `None` for the genesis block.
    pub block_builder: Option<PublicKey>,
    /// Highest generation of the authorities that signed the records up to this block. All
    /// authorities of lower generations have been replaced.
    pub highest_authority_generation: u64,
}

impl Head {
    /// Returns whether the validators of the next block belong to owners.
    pub fn has_owners(&self) -> bool {
        self.next_block_validators.ownership().is_some()
    }

    /// Returns the height of the block.
    pub fn height(&self) -> Height {
        Height(self.header.number)
    }
}

/// A decoded block, with its receipts and proof.
#[derive(Clone, Debug)]
pub struct StoredBlock {
    pub block: Block,
    pub hash: B256,
    /// Receipts of its transactions, in their order.
    pub receipts: Vec<Receipt>,
    /// Proof of finality. `None` for the genesis block.
    pub proof: Option<FinalityProof>,
    /// Whether the block is stored without its receipts, for example because it was damaged and no
    /// peer had them.
    pub are_receipts_lost: bool,
}

/// An encoded block with its proof and epoch records, as nodes pass it to each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawBlock {
    /// The recovery and forced records that took effect between the parent and this block, in
    /// order. The block whose state is served for state sync has those above it, if there are any.
    pub epoch_records: Vec<Arc<SignedRecord>>,
    pub encoded_block: Bytes,
    /// Proof of finality.
    pub proof: FinalityProof,
}

impl RawBlock {
    /// Returns the newest epoch that vouches for the block, assuming that its proof and records are
    /// valid. Nothing is verified here.
    pub fn vouching_epoch(&self, spec: &ChainSpec) -> Epoch {
        // If the block contains a record for the next epoch, that epoch's validators may count too.
        // Ignore a record above `MAX_MEMBERS`, because no validator would accept it.
        match read_planned_record(&self.encoded_block) {
            Some(signed) if signed.record.members.len() <= MAX_MEMBERS => {
                self.vouching_epoch_given(&validator_set_of(spec, &signed.record))
            }
            _ => self.epoch_of_proof(),
        }
    }

    /// Returns the newest epoch that vouches for the block, given the validators of the next block.
    ///
    /// The epoch of `next_validators` counts if a quorum of them signed this block, even though
    /// they did so in the epoch before. An attacker with those keys could forge the next block too.
    pub(crate) fn vouching_epoch_given(&self, next_validators: &ValidatorSet) -> Epoch {
        let signers_in_next_epoch = self.proof.certificate().map_or(0, |certificate| {
            certificate
                .signatures
                .iter()
                .filter(|(signer, _)| next_validators.contains(signer))
                .count()
        });

        let proof_epoch = self.epoch_of_proof();
        if signers_in_next_epoch >= next_validators.quorum() {
            proof_epoch.max(next_validators.epoch())
        } else {
            proof_epoch
        }
    }

    /// Returns the highest epoch of the proof and of the records whose base is this block.
    fn epoch_of_proof(&self) -> Epoch {
        let proof_epoch = match &self.proof {
            FinalityProof::Certificate(certificate) => certificate.epoch,
            FinalityProof::Record(signed) => signed.record.number,
        };

        self.epoch_records
            .iter()
            .filter(|signed| signed.record.starts_after_height == self.proof.height())
            .map(|signed| signed.record.number)
            .fold(proof_epoch, Epoch::max)
    }

    /// Returns the approximate size on the wire, in bytes.
    pub fn size(&self) -> usize {
        let record_bytes: usize = self.epoch_records.iter().map(|record| record.size()).sum();
        self.encoded_block.len() + self.proof.size() + record_bytes
    }
}

/// Sizes of the chain's parts, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChainStats {
    pub head_height: u64,
    /// Height of the last checkpoint.
    pub checkpoint_height: u64,
    /// Number of blocks since the last checkpoint.
    pub overlay_blocks: u64,
    /// Size of the changes in memory since the last checkpoint.
    pub overlay_bytes: usize,
    /// Lowest height whose state is kept.
    pub oldest_state_height: u64,
    /// Number of blocks in the block cache.
    pub cached_blocks: usize,
    /// Approximate memory of the blocks in the block cache.
    pub cached_block_bytes: usize,
    pub block_log_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_block_cache_grows_only_once_the_memory_budget_exceeds_512_mib() {
        let mib =
            |budget: u64| StorageOptions::for_memory_budget(budget << 20).block_cache_bytes >> 20;
        assert_eq!(
            [64, 512, 1_024, 4_096, 65_536].map(mib),
            [4, 4, 20, 116, 256]
        );
    }

    #[test]
    fn the_limit_on_unwritten_state_changes_grows_with_the_state_up_to_the_memory_budget() {
        let sizes = |budget_mib: u64, leaves| {
            let options = StorageOptions::for_memory_budget(budget_mib << 20);
            (
                options.overlay_limit_bytes(leaves) >> 20,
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
