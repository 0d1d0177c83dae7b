//! The prevote of a validator that was overtaken.
//!
//! If a quorum of precommits arrives while a block is being executed, the core decides without having voted. The others know
//! a validator to be alive by its votes alone, so one that is always a little slower than the quorum would lose its seat.
//!
//! Such a validator prevotes for the decided block in the round of the certificate. It has signed no vote at this height, so it
//! holds no lock and contradicts nothing, and the block already has a quorum of prevotes in that round.

use axolotl_common::{CommitCertificate, VoteKind};

use super::Driver;
use crate::{
    log_record::LogEntry,
    message::{Payload, Vote},
    mutant,
};

impl Driver {
    /// Prevotes for a valid block that is decided, if this node may vote and has not done so at this height.
    pub(super) fn vote_late(&mut self, decided: &CommitCertificate) {
        let may_vote = self.current.as_ref().is_some_and(|now| now.core.votes());
        let last = self
            .last_vote
            .map(|last| (last.vote.height, last.vote.epoch));
        let has_voted = last >= Some((decided.height, decided.epoch));
        let is_replay = self.logged.is_some();
        if !may_vote || has_voted || is_replay || mutant!(OvertakenSilent) {
            return;
        }
        let vote = Vote {
            epoch: decided.epoch,
            height: decided.height,
            round: decided.round,
            kind: VoteKind::Prevote,
            block: Some(decided.block),
            validator: self.signer.me(),
        };
        // The signer refuses only if it has signed this or a later step, and then none is missing.
        if let Ok(Some(signed)) = self.signer.sign_vote(vote) {
            self.append(LogEntry::Vote(signed));
            self.broadcast(Payload::Vote(signed));
        }
    }
}
