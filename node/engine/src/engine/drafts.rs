//! Drafts: the leader sends the transactions of a block before it computes the roots, and the others execute them meanwhile.
//!
//! A draft is no message of consensus. It is unsigned, never relayed, and only fills the worker's cache of executed blocks: a vote
//! still needs a signed proposal with the same bytes. See docs/decisions/0040-large-states.md.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axolotl_common::{Height, PublicKey};
use axolotl_ledger::{Block, block::MAX_FRAME_BYTES, peek_header};
use bytes::Bytes;

use super::worker::{Control, Job};

/// First byte of a draft; the encoded block follows. Earlier releases ignore it as a message of a newer version.
const TAG: u8 = 15;
/// Fewest keys for which a draft is sent: their roots take a millisecond or more.
const MIN_KEYS: usize = 256;
/// Most bytes that are sent for each key, to all peers together: at 1 Gbit/s they take less time than its part of the roots.
const MAX_BYTES_PER_KEY: usize = 512;

/// Returns the message for a draft with so many keys in its roots, if sending it to so many peers saves time.
pub(super) fn message_for(draft: &Block, keys: usize, peers: usize) -> Option<Vec<u8>> {
    let bytes: usize = draft.raw_transactions().map(<[u8]>::len).sum();
    let pays = peers > 0 && keys >= MIN_KEYS && bytes * peers <= keys * MAX_BYTES_PER_KEY;
    pays.then(|| [&[TAG][..], &draft.encode()].concat())
}

/// Returns the encoded block of a message that is a draft.
pub(super) fn block_of(message: &[u8]) -> Option<&[u8]> {
    message.strip_prefix(&[TAG])
}

/// Decides which drafts are executed, and for how long.
#[derive(Debug, Default)]
pub(super) struct Drafts {
    /// Height of the last one.
    height: Height,
    /// The last one, unless it was cancelled.
    started: Option<(Bytes, Arc<Control>)>,
}

impl Drafts {
    /// Admits one draft per height, from the leader. It may be of the next height, if the leader committed a block first.
    pub(super) fn admit(
        &mut self,
        (from, draft): (PublicKey, &[u8]),
        (leader, deciding): (PublicKey, Height),
    ) -> Option<(Height, Bytes, Arc<Control>)> {
        if from != leader {
            return None;
        }
        let height = Height(peek_header(draft).ok()?.number);
        if height <= self.height || !(deciding..=deciding.next()).contains(&height) {
            return None;
        }
        self.cancel();
        let (bytes, control) = (Bytes::copy_from_slice(draft), Arc::<Control>::default());
        self.height = height;
        self.started = Some((bytes.clone(), Arc::clone(&control)));
        Some((height, bytes, control))
    }

    /// Cancels the draft before a job that would wait behind it for nothing.
    pub(super) fn yield_to(&mut self, job: &Job) {
        let Some((draft, _)) = &self.started else {
            return;
        };
        let transactions = draft.get(MAX_FRAME_BYTES..).unwrap_or(draft);
        match job {
            Job::Draft { .. } => {}
            Job::Check { bytes, .. } | Job::Commit { bytes, .. }
                if bytes.ends_with(transactions) => {}
            _ => self.cancel(),
        }
    }

    fn cancel(&mut self) {
        if let Some((_, control)) = self.started.take() {
            control.cancel();
        }
    }
}
