//! Previews, which let validators execute a block while the leader is still computing its roots.
//!
//! A *preview* is a block with all its transactions, but without roots. A *key* is an entry of a
//! trie that the block changes, so the number of keys determines how long the roots take.
//!
//! A preview is not a consensus message. It is unsigned and never relayed, and only fills the
//! worker's cache of executed blocks. A vote still needs a signed proposal with the same bytes. See
//! docs/decisions/0040-large-states.md.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use alloy_rlp::Header;
use axolotl_common::{Height, PublicKey};
use axolotl_ledger::{Block, peek_header};
use bytes::Bytes;

use super::worker::{JobControl, WorkerJob};

/// The first byte of a preview's message, which the encoded block follows. Earlier releases ignore
/// this tag, as a message of a newer one.
const TAG: u8 = 15;
/// No preview is sent for a block with fewer keys. The roots for this many keys take a millisecond
/// or more.
const MIN_KEYS: usize = 256;
/// Limit on the bytes that are sent per key, to all peers together. At 1 Gbit/s, sending this many
/// bytes takes less time than one key adds to the roots.
const MAX_BYTES_PER_KEY: usize = 512;

/// Encodes the message for a preview, if sending it to `peer_count` peers saves time.
pub(super) fn encode_if_worthwhile(
    preview: &Block,
    key_count: usize,
    peer_count: usize,
) -> Option<Vec<u8>> {
    let transaction_bytes: usize = preview.raw_transactions().map(<[u8]>::len).sum();
    let saves_time = peer_count > 0
        && key_count >= MIN_KEYS
        && transaction_bytes * peer_count <= key_count * MAX_BYTES_PER_KEY;
    saves_time.then(|| [&[TAG][..], &preview.encode()].concat())
}

/// Returns the encoded block in a message, or `None` if the message is not a preview.
pub(super) fn block_of(message: &[u8]) -> Option<&[u8]> {
    message.strip_prefix(&[TAG])
}

/// Returns what follows the header in an encoded block. A preview and its finished block differ
/// only in the header.
fn body_of(mut block: &[u8]) -> Option<&[u8]> {
    // A block is an RLP list whose first item, the block's header, is a list too.
    let mut items = Header::decode_bytes(&mut block, true).ok()?;
    let _block_header = Header::decode_bytes(&mut items, true).ok()?;
    Some(items)
}

/// Decides which previews are executed, and when their execution is cancelled.
#[derive(Debug, Default)]
pub(super) struct BlockPreviewScheduler {
    /// The highest height for which a preview was admitted or a proposal was checked. A further
    /// preview for that height would only delay the commit.
    highest_height_executed: Height,
    /// The last admitted preview and the control of its execution, unless it was cancelled.
    running_preview: Option<(Bytes, Arc<JobControl>)>,
}

impl BlockPreviewScheduler {
    /// Admits at most one preview per height, and only from the leader. Returns the preview's
    /// height, its encoded block, and the control for its execution.
    pub(super) fn admit(
        &mut self,
        (from, preview): (PublicKey, &[u8]),
        (leader, current_height): (PublicKey, Height),
    ) -> Option<(Height, Bytes, Arc<JobControl>)> {
        if from != leader {
            return None;
        }

        // Also accept a block for the next height: the leader may have committed the current block
        // before this node has.
        let height = Height(peek_header(preview).ok()?.number);
        let is_current_or_next = (current_height..=current_height.next()).contains(&height);
        if height <= self.highest_height_executed || !is_current_or_next {
            return None;
        }

        self.cancel();
        let bytes = Bytes::copy_from_slice(preview);
        let control = Arc::<JobControl>::default();
        self.highest_height_executed = height;
        self.running_preview = Some((bytes.clone(), Arc::clone(&control)));
        Some((height, bytes, control))
    }

    /// Cancels the running preview, unless `job` checks or commits a block with the same body. Any
    /// other job would wait behind the preview without using its result.
    pub(super) fn yield_to(&mut self, job: &WorkerJob) {
        let job_body = match job {
            WorkerJob::Preview { .. } => return,
            WorkerJob::Check { height, bytes, .. } => {
                self.highest_height_executed = self.highest_height_executed.max(*height);
                body_of(bytes)
            }
            WorkerJob::Commit { bytes, .. } => body_of(bytes),
            _ => None,
        };

        let preview_body = self
            .running_preview
            .as_ref()
            .and_then(|(bytes, _)| body_of(bytes));
        if preview_body != job_body {
            self.cancel();
        }
    }

    fn cancel(&mut self) {
        if let Some((_, control)) = self.running_preview.take() {
            control.cancel();
        }
    }
}
