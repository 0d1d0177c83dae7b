//! Tables and encodings of the state store.
//!
//! | table | key | value |
//! |---|---|---|
//! | `accounts` | keccak(address) | the account in its short form |
//! | `storage` | keccak(address), keccak(slot) | the value, big-endian without leading zeros |
//! | `account_branches` | [`BranchKey`](axolotl_ledger::state::BranchKey) | upper nodes of the trie of accounts |
//! | `storage_branches` | the same | upper nodes of the storage tries |
//! | `code` | keccak(code) | code |
//! | `account_history` | keccak(address), height | the account before that block, as in `accounts`; empty: none |
//! | `storage_history` | keccak(address), keccak(slot), height | the value before that block, as in `storage` |
//! | `changes` | height | what the block changed: [`ChangedKeys`](super::state_store::ChangedKeys) |
//! | `logs` | [`LogSearchTerm`](super::state_store::LogSearchTerm), height | the heights, from that block on, of the blocks with matching logs |
//! | `transactions` | hash | height, index; takes new entries only if they do not fit into `transactions_short` |
//! | `transactions_short` | prefix of the hash, height, index | nothing |
//! | `addresses` | [`AddressKey`](super::state_store::AddressKey) | nothing; the table is there only while the node keeps it |
//! | `blocks` | hash | height |
//! | `epochs` | height | a block that carries the record of an epoch, or was adopted by one |
//! | `meta` | `checkpoint` | [`Checkpoint`] |
//! | `meta` | `first_state` | height of the first checkpoint; absent from stores that earlier releases created |
//! | `meta` | `addresses_from` | lowest height from which on `addresses` is complete |
//! | `meta` | `transactions_0` and so on | the last key that was moved from that level to the next |
//! | `meta` | `copy` | how far the copy of another node's state has come; only before the first checkpoint |
//!
//! The tables of leaves (accounts and slots), branches, history and the indexes by hash each have
//! four smaller *levels*, such as `accounts_0` to `accounts_3`, which hold newer entries. In those
//! levels an empty leaf or branch marks a removal, and history below the first block of `changes`
//! has expired.
//!
//! The height that ends a history key is big-endian, so entries sort by height. The first entry
//! above a height holds the value at that height.

use std::io;

use alloy_consensus::Header;
use alloy_primitives::{B256, U256};
use alloy_rlp::Decodable;
use axolotl_common::{Hash, SignedRecord, recovery::ValidatorSets};
use axolotl_ledger::{Account, StateError};
use borsh::{BorshDeserialize, BorshSerialize};
use redb::TableDefinition;

/// The version that every checkpoint is written with.
pub(super) const SCHEMA_VERSION: u32 = 11;
/// The oldest version that is read. Version 9 has its state and history in the last level alone,
/// and versions 9 and 10 lack `transactions_short`.
pub(super) const OLDEST_SCHEMA_VERSION: u32 = 9;

/// The number of tables, or levels, that make up a map whose keys are hashes.
pub(super) const LEVELS: usize = 5;
/// The levels of one map, from the smallest to the largest.
pub(super) type Levels<K, V> = [TableDefinition<'static, K, V>; LEVELS];

macro_rules! levels {
    ($name:literal) => {
        [
            TableDefinition::new(concat!($name, "_0")),
            TableDefinition::new(concat!($name, "_1")),
            TableDefinition::new(concat!($name, "_2")),
            TableDefinition::new(concat!($name, "_3")),
            TableDefinition::new($name),
        ]
    };
}

pub(super) const ACCOUNTS: Levels<&[u8; 32], &[u8]> = levels!("accounts");
pub(super) const STORAGE: Levels<&[u8; 64], &[u8]> = levels!("storage");
pub(super) const ACCOUNT_BRANCHES: Levels<&[u8], &[u8]> = levels!("account_branches");
pub(super) const STORAGE_BRANCHES: Levels<&[u8], &[u8]> = levels!("storage_branches");
pub(super) const ACCOUNT_HISTORY: Levels<&[u8; 40], &[u8]> = levels!("account_history");
pub(super) const STORAGE_HISTORY: Levels<&[u8; 72], &[u8]> = levels!("storage_history");
pub(super) const TRANSACTIONS: Levels<&[u8; 32], (u64, u32)> = levels!("transactions");
pub(super) const SHORT_TRANSACTIONS: Levels<&[u8; 14], ()> = levels!("transactions_short");
/// Keyed by the full hash, not by a prefix: a repair learns from this index which block was lost,
/// when no block is left to compare with.
pub(super) const BLOCKS: Levels<&[u8; 32], u64> = levels!("blocks");
pub(super) const CODE: TableDefinition<'_, &[u8; 32], &[u8]> = TableDefinition::new("code");
pub(super) const CHANGES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("changes");
pub(super) const LOGS: TableDefinition<'_, &[u8; 16], &[u8]> = TableDefinition::new("logs");
pub(super) const EPOCHS: TableDefinition<'_, u64, ()> = TableDefinition::new("epochs");
/// Exists only if the node keeps the index by address, so other versions of the store need not know
/// this table.
pub(super) const ADDRESSES: TableDefinition<'_, &[u8; 32], ()> = TableDefinition::new("addresses");
pub(super) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
pub(super) const CHECKPOINT: &str = "checkpoint";
pub(super) const FIRST_STATE: &str = "first_state";
pub(super) const COPY: &str = "copy";
pub(super) const ADDRESSES_FROM: &str = "addresses_from";

/// The block whose state the store holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Hash of block 0, which identifies the chain.
    pub genesis_hash: B256,
    pub block_hash: B256,
    pub header: Header,
    /// End of the block log when the checkpoint was taken.
    pub block_log_end: u64,
    /// Validators of the newest epochs; the last one governs the next block.
    pub validator_sets: ValidatorSets,
    /// Whether the last epoch of `validator_sets` starts at the next block.
    pub newest_epoch_starts_at_next_block: bool,
    /// The recovery or forced record that the next block must carry.
    pub record_due_in_next_block: Option<SignedRecord>,
    /// Highest generation of the authorities that signed the records up to this block.
    pub highest_authority_generation: u64,
}

/// The form in which a [`Checkpoint`] is stored.
#[derive(BorshSerialize, BorshDeserialize)]
struct StoredCheckpoint {
    version: u32,
    genesis_hash: Hash,
    block_hash: Hash,
    header: Vec<u8>,
    block_log_end: u64,
    validator_sets: ValidatorSets,
    newest_epoch_starts_at_next_block: bool,
    record_due_in_next_block: Option<SignedRecord>,
    highest_authority_generation: u64,
}

/// Why bytes are not a checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointFault {
    /// The bytes cannot be decoded.
    #[error("checkpoint: {0}")]
    Undecodable(#[from] io::Error),
    /// Another version of the program wrote the checkpoint.
    #[error("schema version {0}, expected {OLDEST_SCHEMA_VERSION} to {SCHEMA_VERSION}")]
    Version(u32),
    /// The header cannot be decoded.
    #[error("header of the checkpoint: {0}")]
    Header(#[from] alloy_rlp::Error),
    /// The header is that of another block.
    #[error("header of the checkpoint: wrong hash")]
    HeaderHash,
}

impl Checkpoint {
    /// Returns the height of the block.
    pub fn height(&self) -> u64 {
        self.header.number
    }

    /// Returns the bytes that the store keeps.
    pub fn encode(&self) -> Vec<u8> {
        let stored = StoredCheckpoint {
            version: SCHEMA_VERSION,
            genesis_hash: Hash(self.genesis_hash.0),
            block_hash: Hash(self.block_hash.0),
            header: alloy_rlp::encode(&self.header),
            block_log_end: self.block_log_end,
            validator_sets: self.validator_sets.clone(),
            newest_epoch_starts_at_next_block: self.newest_epoch_starts_at_next_block,
            record_due_in_next_block: self.record_due_in_next_block.clone(),
            highest_authority_generation: self.highest_authority_generation,
        };
        borsh::to_vec(&stored).expect("writing to a Vec does not fail")
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    /// When the bytes are anything else.
    pub fn decode(bytes: &[u8]) -> Result<Self, CheckpointFault> {
        let stored = StoredCheckpoint::try_from_slice(bytes)?;
        if !(OLDEST_SCHEMA_VERSION..=SCHEMA_VERSION).contains(&stored.version) {
            return Err(CheckpointFault::Version(stored.version));
        }

        let header = Header::decode(&mut &stored.header[..])?;
        if header.hash_slow().0 != stored.block_hash.0 {
            return Err(CheckpointFault::HeaderHash);
        }

        Ok(Self {
            genesis_hash: B256::from(stored.genesis_hash.0),
            block_hash: B256::from(stored.block_hash.0),
            header,
            block_log_end: stored.block_log_end,
            validator_sets: stored.validator_sets,
            newest_epoch_starts_at_next_block: stored.newest_epoch_starts_at_next_block,
            record_due_in_next_block: stored.record_due_in_next_block,
            highest_authority_generation: stored.highest_authority_generation,
        })
    }
}

/// Encodes an account in its short form. A missing account is encoded as no bytes.
pub(super) fn encode_account(account: Option<&Account>) -> Vec<u8> {
    account.map(Account::encode).unwrap_or_default()
}

/// Decodes the output of [`encode_account`].
pub(super) fn read_account(bytes: &[u8]) -> Result<Option<Account>, StateError> {
    (!bytes.is_empty())
        .then(|| Account::decode(bytes))
        .transpose()
}

/// Returns the key of a slot in the table `storage`.
pub(super) fn slot_key(account: &B256, slot: &B256) -> [u8; 64] {
    let mut key = [0; 64];
    key[..32].copy_from_slice(&account.0);
    key[32..].copy_from_slice(&slot.0);
    key
}

/// Encodes a slot's value big-endian, without leading zeros.
pub(super) fn encode_slot_value(value: &U256) -> Vec<u8> {
    value.to_be_bytes_trimmed_vec()
}

/// Decodes the output of [`encode_slot_value`].
pub(super) fn decode_slot_value(bytes: &[u8]) -> Option<U256> {
    U256::try_from_be_slice(bytes)
}

/// Decodes a height in the table `meta`.
pub(super) fn read_height(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}
