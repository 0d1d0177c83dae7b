//! Previews: the leader sends the transactions of a block before it computes the roots, and the others execute them meanwhile.
//!
//! A preview is no message of consensus. It is unsigned, never relayed, and only fills the worker's cache of executed blocks: a vote
//! still needs a signed proposal with the same bytes. See docs/decisions/0040-large-states.md.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use alloy_rlp::Header;
use axolotl_common::{Height, PublicKey};
use axolotl_ledger::{Block, peek_header};
use bytes::Bytes;

use super::worker::{Control, Job};

/// First byte of a preview; the encoded block follows. Earlier releases ignore it as a message of a newer version.
const TAG: u8 = 15;
/// Fewest keys for which a preview is sent: their roots take a millisecond or more.
const MIN_KEYS: usize = 256;
/// Most bytes that are sent for each key, to all peers together: at 1 Gbit/s they take less time than its part of the roots.
const MAX_BYTES_PER_KEY: usize = 512;

/// Returns the message for a preview with so many keys in its roots, if sending it to so many peers saves time.
pub(super) fn message_for(preview: &Block, keys: usize, peers: usize) -> Option<Vec<u8>> {
    let bytes: usize = preview.raw_transactions().map(<[u8]>::len).sum();
    let pays = peers > 0 && keys >= MIN_KEYS && bytes * peers <= keys * MAX_BYTES_PER_KEY;
    pays.then(|| [&[TAG][..], &preview.encode()].concat())
}

/// Returns the encoded block of a message that is a preview.
pub(super) fn block_of(message: &[u8]) -> Option<&[u8]> {
    message.strip_prefix(&[TAG])
}

/// Returns what follows the header in an encoded block.
fn body_of(mut block: &[u8]) -> Option<&[u8]> {
    let mut parts = Header::decode_bytes(&mut block, true).ok()?;
    Header::decode_bytes(&mut parts, true).ok()?;
    Some(parts)
}

/// Decides which previews are executed, and for how long.
#[derive(Debug, Default)]
pub(super) struct Previews {
    /// Height of the last one, or of the last proposal if that is higher: a preview after it would only delay the commit.
    height: Height,
    /// The last one, unless it was cancelled.
    started: Option<(Bytes, Arc<Control>)>,
}

impl Previews {
    /// Admits one preview per height, from the leader. It may be of the next height, if the leader committed a block first.
    pub(super) fn admit(
        &mut self,
        (from, preview): (PublicKey, &[u8]),
        (leader, deciding): (PublicKey, Height),
    ) -> Option<(Height, Bytes, Arc<Control>)> {
        if from != leader {
            return None;
        }
        let height = Height(peek_header(preview).ok()?.number);
        if height <= self.height || !(deciding..=deciding.next()).contains(&height) {
            return None;
        }
        self.cancel();
        let (bytes, control) = (Bytes::copy_from_slice(preview), Arc::<Control>::default());
        self.height = height;
        self.started = Some((bytes.clone(), Arc::clone(&control)));
        Some((height, bytes, control))
    }

    /// Cancels the preview before a job that would wait behind it for nothing.
    pub(super) fn yield_to(&mut self, job: &Job) {
        let awaited = match job {
            Job::Preview { .. } => return,
            Job::Check { height, bytes, .. } => {
                self.height = self.height.max(*height);
                body_of(bytes)
            }
            Job::Commit { bytes, .. } => body_of(bytes),
            _ => None,
        };
        if self.started.as_ref().and_then(|(bytes, _)| body_of(bytes)) != awaited {
            self.cancel();
        }
    }

    fn cancel(&mut self) {
        if let Some((_, control)) = self.started.take() {
            control.cancel();
        }
    }
}
