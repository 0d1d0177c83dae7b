//! The requests of a follower, and their answers. Both ends may run different releases, so variants are only appended.
//!
//! ```text
//! axolotl_sync [Base64 of the request's borsh form, the follower's name]  ─▶  Base64 of the answer's borsh form
//! ```
//!
//! A gateway sends the requests with one name to one node, since each node serves the state of its own checkpoint.

use axolotl_chain::{ServedBlock, SnapshotRequest};
use axolotl_common::{Epoch, Hash, Height, SignedRecord};
use base64::{Engine, engine::general_purpose::STANDARD};
use borsh::{BorshDeserialize, BorshSerialize};

/// The JSON-RPC method.
pub const METHOD: &str = "axolotl_sync";
/// Most blocks of an [`Announcement`]. A follower that lacks more gets none, and syncs.
pub const MAX_NEW_BLOCKS: u64 = 64;
/// Most records of an [`Announcement`].
pub const MAX_TIMELINE_RECORDS: usize = 4;
/// Most blocks, or lists of receipts, in another answer.
pub const MAX_BLOCKS: u32 = 512;

/// What a follower asks.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub enum SyncRequest {
    /// The answer is an [`Announcement`].
    Head {
        /// Height of the follower's head.
        height: Height,
        /// The epoch of its next block.
        epoch: Epoch,
        /// Whether the answer waits some seconds for a newer head, and brings its blocks.
        wants_blocks: bool,
    },
    /// So many blocks from a height on. The answer is a list of [`ServedBlock`].
    Blocks(Height, u32),
    /// The same for backfill, which accepts certificates that the upstream has not verified.
    OldBlocks(Height, u32),
    /// The receipts of so many blocks from a height on. The answer is a list of bytes.
    Receipts(Height, u32),
    /// The answer is an optional [`SnapshotAnswer`](axolotl_chain::SnapshotAnswer).
    State(SnapshotRequest),
    /// The genesis document from an offset on. The answer is an optional [`GenesisPart`].
    Genesis(u64),
    /// The genesis without its accounts. The answer is the optional JSON of its summary, as bytes.
    GenesisSummary,
}

/// Where an upstream's chain stands. Nothing in it is proven but the records and blocks.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Announcement {
    /// Hash of its genesis document.
    pub genesis: Hash,
    /// Height of its head.
    pub height: Height,
    /// The epoch of its next block.
    pub epoch: Epoch,
    /// Lowest height from which on it holds every block.
    pub oldest: Height,
    /// The restart and forced records of its timeline that follow the follower's epoch, and whose base is not above the
    /// follower's head.
    pub timeline: Vec<SignedRecord>,
    /// The blocks after the follower's head, if it asked for them.
    pub blocks: Vec<ServedBlock>,
}

/// A piece of the genesis document.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct GenesisPart {
    /// Length of the whole document.
    pub length: u64,
    /// Its bytes from the offset on, as far as they fit.
    pub bytes: Vec<u8>,
}

/// Returns a request or an answer as it stands in JSON.
pub fn encode(message: &impl BorshSerialize) -> String {
    STANDARD.encode(borsh::to_vec(message).expect("writing to a Vec does not fail"))
}

/// Returns the borsh form of what [`encode`] gave.
pub fn bytes_of(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// Reads what [`encode`] gave.
pub fn decode<T: BorshDeserialize>(text: &str) -> Option<T> {
    borsh::from_slice(&bytes_of(text)?).ok()
}
