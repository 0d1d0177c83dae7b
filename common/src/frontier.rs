//! The frontier: the highest position that the chain is proven to have reached (decision 71).
//!
//! A disk that was reverted to a snapshot looks intact, so only a comparison with the frontier
//! exposes it. Validators, recoveries, the gateway's node list, the archiver and `restore` all use
//! [`Frontier::compare`] for that.
//!
//! A *copy* is one holder's version of the chain, such as a node's disk or an archive. A
//! [*timeline*](crate::timelines) is a branch of the chain, which starts where data loss was
//! accepted.

#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{CommitCertificate, Epoch, Hash, Height, SignedRecord};

/// The position that a chain, or one copy of it, has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Frontier {
    /// The timeline: the last epoch that began with accepted data loss, or 0 if none did. Absent if
    /// it is not known.
    #[serde(rename = "timeline", default, skip_serializing_if = "Option::is_none")]
    pub timeline_start_epoch: Option<Epoch>,
    /// The newest epoch that has started.
    pub epoch: Epoch,
    /// Height of the last block.
    pub height: Height,
    /// Hash of the last block; absent if it is not known.
    #[serde(rename = "hash", default, skip_serializing_if = "Option::is_none")]
    pub block_hash: Option<Hash>,
}

/// What a copy of the chain lacks, compared with the frontier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrontierGap {
    /// The copy has reached the frontier, or accepted data loss has superseded the frontier.
    None,
    /// The copy lacks only the last block, which its node may hold as a lock.
    LastBlock,
    /// The copy lacks several blocks of its epoch.
    Blocks,
    /// The copy is in an epoch that has ended.
    Epoch,
    /// The copy is on a timeline that was abandoned.
    Timeline,
    /// The copy contradicts the frontier.
    Fork,
}

impl Frontier {
    /// Returns a position whose timeline and hash are not known.
    pub const fn new(epoch: Epoch, height: Height) -> Self {
        Self {
            timeline_start_epoch: None,
            epoch,
            height,
            block_hash: None,
        }
    }

    /// Adds the timeline.
    #[must_use]
    pub const fn with_timeline(self, timeline: Epoch) -> Self {
        Self {
            timeline_start_epoch: Some(timeline),
            ..self
        }
    }

    /// Adds the hash of the last block.
    #[must_use]
    pub const fn with_hash(self, hash: Hash) -> Self {
        Self {
            block_hash: Some(hash),
            ..self
        }
    }

    /// Returns how far `copy`, the position of some copy of the chain, is behind this frontier, the
    /// highest position that the chain is proven to have reached. The timeline (the branch of the
    /// chain) and the epoch take precedence over the height, because a chain continues from a lower
    /// block after accepted data loss.
    pub fn compare(&self, copy: &Self) -> FrontierGap {
        // If either timeline is unknown, the two cannot be taken to be the same.
        let is_same_timeline = match self.timeline_start_epoch.zip(copy.timeline_start_epoch) {
            Some((own, other)) if own > other => return FrontierGap::Timeline,
            Some((own, other)) if own < other => return FrontierGap::None,
            Some(_) => true,
            None => false,
        };

        // A timeline has only one block at each height, and so has an epoch. Two hashes at one
        // height of the same timeline or epoch therefore mean a fork.
        let hashes_differ = self
            .block_hash
            .zip(copy.block_hash)
            .is_some_and(|(own, other)| own != other);
        let has_other_block = self.height == copy.height && hashes_differ;
        if has_other_block && (is_same_timeline || self.epoch == copy.epoch) {
            return FrontierGap::Fork;
        }

        match copy.epoch.cmp(&self.epoch) {
            // Within a timeline, a later epoch includes every block of the earlier ones. So if the
            // side with the later epoch has the lower height, the two have forked.
            Ordering::Greater if is_same_timeline && copy.height < self.height => FrontierGap::Fork,
            Ordering::Less if is_same_timeline && copy.height > self.height => FrontierGap::Fork,
            Ordering::Greater => FrontierGap::None,
            Ordering::Less => FrontierGap::Epoch,
            Ordering::Equal => match self.height.0.saturating_sub(copy.height.0) {
                0 => FrontierGap::None,
                1 => FrontierGap::LastBlock,
                _ => FrontierGap::Blocks,
            },
        }
    }

    /// Returns whether a copy is behind this frontier. A copy that contradicts it is not behind.
    pub fn is_beyond(&self, copy: &Self) -> bool {
        !matches!(self.compare(copy), FrontierGap::None | FrontierGap::Fork)
    }
}

impl From<&CommitCertificate> for Frontier {
    fn from(certificate: &CommitCertificate) -> Self {
        Self::new(certificate.epoch, certificate.height).with_hash(certificate.block_hash)
    }
}

/// Unverified proofs of the frontier for one node. A node can verify only what the validators of
/// its own epoch have signed, so it gets a proof for each epoch that it has yet to pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FrontierProofs {
    /// The highest known certificates of those epochs.
    #[serde(rename = "certificates", default)]
    pub highest_certificates: Vec<CommitCertificate>,
    /// The recovery, forced and restart records that ended some of them.
    #[serde(rename = "records", default)]
    pub epoch_ending_records: Vec<SignedRecord>,
}

impl FrontierProofs {
    /// Limit on the certificates, and on the records, that a node examines from one answer. The
    /// node receives later ones as it syncs.
    pub const MAX: usize = 32;

    /// Returns whether there are no proofs.
    pub fn is_empty(&self) -> bool {
        self.highest_certificates.is_empty() && self.epoch_ending_records.is_empty()
    }

    /// Truncates both lists to [`Self::MAX`], and then adds the highest certificate, which the
    /// registry's answers carry in a separate field.
    #[must_use]
    pub fn with_highest(mut self, highest: Option<Box<CommitCertificate>>) -> Self {
        self.highest_certificates.truncate(Self::MAX);
        self.epoch_ending_records.truncate(Self::MAX);
        self.highest_certificates
            .extend(highest.map(|boxed| *boxed));
        self
    }
}
