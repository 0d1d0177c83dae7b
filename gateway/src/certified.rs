//! The *certified head*: the newest block whose commit certificate the gateway has verified.
//!
//! No client is answered from a lower block. Unlike a head that nodes merely report, it never
//! expires, so it rests on nothing that a node could invent: the genesis hash proves the first
//! validators, and each epoch record the next ones. Only the certificate of a later position
//! replaces it. That block is lower only if a record in between has accepted a loss.
//!
//! This module reads no clock and performs no I/O; [`crate::certifier`] fetches the proofs.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use axolotl_common::{
    CommitCertificate, Epoch, Hash, SignedRecord,
    certificate::CertificateError,
    genesis::GenesisExcerpt,
    head_mark::HeadMark,
    membership::{BrokenRecordChain, RecordChain, RecordKind},
    recovery::RESTART_EPOCH_STEP,
};
use serde::{Deserialize, Serialize};

/// See the [module](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertifiedHead {
    /// The block's height, and the epoch whose validators signed it.
    pub(crate) mark: HeadMark,
    /// The last restart of the chain below the block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_restart: Option<RestartId>,
}

/// Identifies the record of a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestartId {
    pub(crate) epoch: Epoch,
    pub(crate) record_hash: Hash,
}

impl CertifiedHead {
    /// Returns whether a node at `head` may answer clients.
    pub(crate) fn is_reached_by(&self, head: &HeadMark) -> bool {
        head.reaches(&self.mark) && head.height() >= self.mark.height()
    }

    /// Returns whether `head` claims that the block was lost: it is lower, in a later epoch.
    pub(crate) fn is_dropped_by(&self, head: &HeadMark) -> bool {
        head.reaches(&self.mark) && !self.is_reached_by(head)
    }

    /// Returns whether `other` follows a restart that may be later than this head, whatever its
    /// epoch is.
    ///
    /// A restart is numbered [`RESTART_EPOCH_STEP`] above the highest epoch that its signer knows
    /// of. A site that is restored from an old backup may thus get a number that was used before.
    /// Only a restart that lies a whole step below this head's is known to be the earlier one.
    pub(crate) fn may_be_abandoned_by(&self, other: &Self) -> bool {
        other.last_restart.is_some_and(|theirs| {
            self.last_restart.is_none_or(|ours| {
                ours != theirs && ours.epoch.0.saturating_sub(theirs.epoch.0) < RESTART_EPOCH_STEP
            })
        })
    }
}

/// Why a node's proof is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HeadProofFault {
    #[error("it lacks the genesis of this chain")]
    Genesis,
    #[error(transparent)]
    Record(#[from] BrokenRecordChain),
    #[error("the validators of epoch {0} are not known")]
    UnknownEpoch(Epoch),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
}

/// The epochs of one timeline, as far as they are proven from the genesis hash.
#[derive(Clone, Debug)]
pub(crate) struct ProvenEpochs {
    records: RecordChain,
    /// The hash of each restart's record. It grows only when an operator restores the chain.
    restarts: BTreeMap<Epoch, Hash>,
}

impl ProvenEpochs {
    /// Starts with the validators of the genesis that has this hash.
    pub(crate) fn of_genesis(
        genesis_hash: Hash,
        excerpt: Option<&GenesisExcerpt>,
    ) -> Result<Self, HeadProofFault> {
        let document = excerpt
            .filter(|excerpt| excerpt.hash() == Some(genesis_hash))
            .and_then(GenesisExcerpt::document)
            .ok_or(HeadProofFault::Genesis)?;

        Ok(Self {
            records: RecordChain::new(&document),
            restarts: BTreeMap::new(),
        })
    }

    /// Returns the newest proven epoch.
    pub(crate) fn newest(&self) -> Epoch {
        self.records.newest_set().epoch()
    }

    /// Verifies the next record.
    pub(crate) fn follow(&mut self, signed: &SignedRecord) -> Result<(), HeadProofFault> {
        self.records.follow(signed)?;

        if signed.record.kind == RecordKind::Restart {
            let set = self.records.newest_set();
            self.restarts.insert(set.epoch(), set.record_hash());
        }
        Ok(())
    }

    /// Verifies a certificate, and returns the head that it proves.
    pub(crate) fn certify(
        &self,
        certificate: &CommitCertificate,
    ) -> Result<CertifiedHead, HeadProofFault> {
        let chain = self.records.chain();
        let epoch = certificate.epoch;
        let validators = self.records.set_of(epoch);
        certificate.verify(
            chain,
            validators.ok_or(HeadProofFault::UnknownEpoch(epoch))?,
        )?;

        let last_restart = self.restarts.range(..=epoch).next_back();
        Ok(CertifiedHead {
            mark: HeadMark::new(&chain.genesis_hash, epoch, certificate.height),
            last_restart: last_restart
                .map(|(&epoch, &record_hash)| RestartId { epoch, record_hash }),
        })
    }
}
