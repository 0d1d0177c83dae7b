//! The frontier: the highest position that a witness proves the chain to have reached (decision 71).
//!
//! A disk that was set back looks sound, so only a comparison exposes it. Validators, recoveries, the gateway's node list, the
//! archiver and `restore` all compare through [`Frontier::compare`].

#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{CommitCertificate, Epoch, Hash, Height, SignedRecord};

/// How far a chain, or one copy of it, has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Frontier {
    /// The last epoch that began with an accepted loss, or 0; absent if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Epoch>,
    /// The newest epoch that has started.
    pub epoch: Epoch,
    /// The last block.
    pub height: Height,
    /// Its hash; absent if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<Hash>,
}

/// Where a copy of the chain stands against the frontier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// It has reached the frontier, or an accepted loss has given the frontier up.
    None,
    /// It lacks the last block only, and may hold that as a lock.
    LastBlock,
    /// It lacks several blocks of its epoch.
    Blocks,
    /// Its epoch has ended.
    Epoch,
    /// Its timeline was given up.
    Timeline,
    /// It contradicts the frontier.
    Fork,
}

impl Frontier {
    /// Returns a position whose timeline and hash are not known.
    pub const fn new(epoch: Epoch, height: Height) -> Self {
        Self {
            timeline: None,
            epoch,
            height,
            hash: None,
        }
    }

    /// Adds the timeline.
    #[must_use]
    pub const fn on(self, timeline: Epoch) -> Self {
        Self {
            timeline: Some(timeline),
            ..self
        }
    }

    /// Adds the hash of the last block.
    #[must_use]
    pub const fn with_hash(self, hash: Hash) -> Self {
        Self {
            hash: Some(hash),
            ..self
        }
    }

    /// Compares a copy with this frontier. Timeline and epoch rank before the height, since an accepted loss continues from a lower
    /// block.
    pub fn compare(&self, copy: &Self) -> Gap {
        let timelines = self
            .timeline
            .zip(copy.timeline)
            .map(|(own, other)| own.cmp(&other));
        let differs = self.height == copy.height
            && self
                .hash
                .zip(copy.hash)
                .is_some_and(|(own, other)| own != other);
        match (timelines, self.epoch.cmp(&copy.epoch)) {
            (Some(Ordering::Greater), _) => Gap::Timeline,
            (Some(Ordering::Less), _) => Gap::None,
            (Some(_), _) | (_, Ordering::Equal) if differs => Gap::Fork,
            // Within a timeline, a later epoch continues from every block of the earlier ones.
            (Some(_), Ordering::Less) if copy.height < self.height => Gap::Fork,
            (Some(_), Ordering::Greater) if copy.height > self.height => Gap::Fork,
            (_, Ordering::Less) => Gap::None,
            (_, Ordering::Greater) => Gap::Epoch,
            (_, Ordering::Equal) => match self.height.0.saturating_sub(copy.height.0) {
                0 => Gap::None,
                1 => Gap::LastBlock,
                _ => Gap::Blocks,
            },
        }
    }

    /// Whether a copy lacks something that this frontier has.
    pub fn is_beyond(&self, copy: &Self) -> bool {
        !matches!(self.compare(copy), Gap::None | Gap::Fork)
    }
}

impl From<&CommitCertificate> for Frontier {
    fn from(certificate: &CommitCertificate) -> Self {
        Self::new(certificate.epoch, certificate.height).with_hash(certificate.block)
    }
}

/// Proofs of the frontier for one node, unverified. A node can verify only what the validators of its own epoch have signed, so it
/// gets a proof for each epoch that it has yet to pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FrontierProofs {
    /// The highest known certificates of those epochs.
    #[serde(default)]
    pub certificates: Vec<CommitCertificate>,
    /// The recovery, forced and restart records that ended some of them.
    #[serde(default)]
    pub records: Vec<SignedRecord>,
}

impl FrontierProofs {
    /// Most certificates, and most records, that a node examines from one answer. It gets later ones as it syncs.
    pub const MAX: usize = 32;

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty() && self.records.is_empty()
    }

    /// Adds the highest certificate, which answers carry in a field of its own, and applies [`Self::MAX`].
    #[must_use]
    pub fn with_highest(mut self, highest: Option<Box<CommitCertificate>>) -> Self {
        self.certificates.truncate(Self::MAX);
        self.records.truncate(Self::MAX);
        self.certificates.extend(highest.map(|boxed| *boxed));
        self
    }
}
