//! The requests of a follower, and their answers. The two ends may run different releases, so
//! variants are only ever appended.
//!
//! ```text
//! axolotl_sync [Base64 of the request's borsh form, the follower's name]  ─▶  Base64 of the answer's borsh form
//! ```
//!
//! A gateway sends all requests with the same follower name to the same node, because each node
//! serves the state of its own checkpoint.

use axolotl_chain::{ServedBlock, SnapshotRequest};
use axolotl_common::{Epoch, Hash, Height, SignedRecord};
use base64::{Engine, engine::general_purpose::STANDARD};
use borsh::{BorshDeserialize, BorshSerialize};

/// The JSON-RPC method.
pub const METHOD: &str = "axolotl_sync";
/// The most blocks in an [`Announcement`]. A follower that lacks more gets none, and syncs instead.
pub const MAX_NEW_BLOCKS: u64 = 64;
/// The most epoch records in an [`Announcement`].
pub const MAX_TIMELINE_RECORDS: usize = 4;
/// The most blocks, or lists of receipts, in an answer other than an [`Announcement`].
pub const MAX_BLOCKS: u32 = 512;

/// What a follower asks.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum SyncRequest {
    /// The answer is an [`Announcement`].
    Head {
        /// Height of the follower's head.
        height: Height,
        /// The epoch of the follower's next block.
        epoch: Epoch,
        /// Whether the upstream should wait a few seconds for a newer head, and send the new
        /// blocks.
        wants_blocks: bool,
    },
    /// A number of blocks from a height on. The answer is a list of [`ServedBlock`].
    Blocks(Height, u32),
    /// Like `Blocks`, but for backfill, which accepts certificates that the upstream has not
    /// verified.
    OldBlocks(Height, u32),
    /// The receipts of a number of blocks from a height on. The answer is a list of byte strings.
    Receipts(Height, u32),
    /// The answer is an optional [`SnapshotAnswer`](axolotl_chain::SnapshotAnswer).
    State(SnapshotRequest),
    /// The genesis document from an offset on. The answer is an optional [`GenesisPart`].
    Genesis(u64),
    /// The genesis without its accounts. The answer is the optional JSON of its summary, as bytes.
    GenesisSummary,
}

/// The position of an upstream's chain. Only the records and blocks in it can be verified.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Announcement {
    /// The hash of the upstream's genesis document.
    pub genesis_hash: Hash,
    /// The height of the upstream's head.
    pub head_height: Height,
    /// The epoch of the upstream's next block.
    pub epoch: Epoch,
    /// The lowest height from which on the upstream holds every block.
    pub oldest_height: Height,
    /// The restart and forced records of the upstream's timeline that follow the follower's epoch,
    /// and whose base is not above the follower's head.
    pub timeline_records: Vec<SignedRecord>,
    /// The blocks after the follower's head, if it asked for them.
    pub blocks: Vec<ServedBlock>,
}

/// A piece of the genesis document.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct GenesisPart {
    /// Length of the whole document.
    pub total_bytes: u64,
    /// The document's bytes from the requested offset on, as far as they fit an answer.
    pub bytes: Vec<u8>,
}

/// Encodes a request or an answer for JSON: as Base64 of its borsh form.
pub fn encode(message: &impl BorshSerialize) -> String {
    STANDARD.encode(borsh::to_vec(message).expect("writing to a Vec does not fail"))
}

/// Returns the borsh form of a message, given the output of [`encode`].
pub fn bytes_of(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// Decodes the output of [`encode`].
pub fn decode<T: BorshDeserialize>(text: &str) -> Option<T> {
    borsh::from_slice(&bytes_of(text)?).ok()
}
