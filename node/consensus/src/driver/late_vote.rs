//! The prevote of a validator that was slower than the quorum.
//!
//! If a quorum of precommits arrives while a block is still being executed, the core decides
//! without having voted. Only its votes show the other validators that a validator is alive, so one
//! that is always a little slower than the quorum would lose its seat.
//!
//! Such a validator therefore prevotes for the decided block, in the round of the certificate. This
//! is safe: the validator has signed no vote at this height, so it holds no lock and contradicts
//! nothing, and the block already has a quorum of prevotes in that round.

use axolotl_common::{CommitCertificate, VoteKind};

use super::Driver;
use crate::{
    log_record::LogEntry,
    message::{Payload, Vote},
    mutant,
};

impl Driver {
    /// Prevotes for a block that was decided before this node could vote, to show the others that
    /// the node is alive. Does nothing if the node may not sign, or has voted at this height. The
    /// block must have been found valid.
    pub(super) fn vote_late(&mut self, certificate: &CommitCertificate) {
        let has_voted = self.last_own_vote.is_some_and(|last| {
            (last.vote.height, last.vote.epoch) >= (certificate.height, certificate.epoch)
        });
        if !self.core_is_signing() || has_voted || self.is_replaying() || mutant!(OvertakenSilent) {
            return;
        }

        let vote = Vote {
            epoch: certificate.epoch,
            height: certificate.height,
            round: certificate.round,
            kind: VoteKind::Prevote,
            block_hash: Some(certificate.block_hash),
            validator: self.signer.public_key(),
        };

        // A refusal is harmless. The signer refuses only if this node has already signed for this
        // step or a later one, and then the others need no further sign that it is alive.
        if let Ok(Some(signed)) = self.signer.sign_vote(vote) {
            self.append_to_log(LogEntry::Vote(signed));
            self.broadcast(Payload::Vote(signed));
        }
    }
}
