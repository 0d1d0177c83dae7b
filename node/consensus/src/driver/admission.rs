//! Admission of messages: whether a message is authentic, and whether gossip should forward it.
//!
//! Any peer can send or replay messages, and verifying signatures and hashing blocks is expensive.
//! So cheap checks come first, and a message that is of no use is not verified at all.

use axolotl_common::Round;
use bytes::Bytes;

use super::{
    Driver, ProposalKey,
    checks::{MAX_BLOCKS_PER_ROUND, MAX_ROUNDS_AHEAD},
};
use crate::{
    message::{Message, Payload, Proposal, SignedProposal},
    relative_position::{MessagePosition, relative_position},
};

/// Limits the bytes that are hashed during one round for one proposer's blocks of other rounds and
/// heights, in multiples of the maximum block size. A validator can sign any number of such
/// proposals, and votes wait while they are hashed.
///
/// The limit is one more than the number of large blocks that the buffer of future messages keeps.
const MAX_HASHED_BLOCKS: usize = 3;

/// Returns whether a message is authenticated before it is used.
pub(super) fn requires_authentication(position: MessagePosition, message: &Message) -> bool {
    match position {
        // The driver knows only the validators of the current epoch, so it cannot authenticate a
        // message of another epoch.
        MessagePosition::OlderEpoch | MessagePosition::NewerEpoch => false,
        // A vote for a decided height still shows that its author is alive. The certificates and
        // blocks of such a height are useless, expensive to check, and can be replayed by any peer.
        MessagePosition::Past => matches!(message.payload, Payload::Vote(_)),
        MessagePosition::Current | MessagePosition::Future | MessagePosition::FarFuture => true,
    }
}

/// What the gossip layer should do with a message, and with the peer that sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageAdmission {
    /// The message is authentic and useful. Forward it.
    Accept,
    /// The message is of no use here, or this node cannot verify it. Drop it without a penalty.
    Ignore(&'static str),
    /// No honest node sends this message. Drop it, and penalise the sender.
    Reject(&'static str),
}

impl Driver {
    /// Decides whether gossip should forward a message, without passing the message to the core.
    ///
    /// Valid signatures are cached, so a later [`Driver::step`] with the same message does not
    /// verify them again.
    pub fn judge(&mut self, message: &Message) -> MessageAdmission {
        let (position, admission) = self.classify(message);
        let (Some(position), MessageAdmission::Accept) = (position, admission) else {
            return admission;
        };

        match position {
            MessagePosition::Current | MessagePosition::Future => MessageAdmission::Accept,
            MessagePosition::OlderEpoch => MessageAdmission::Ignore("of a superseded epoch"),
            MessagePosition::NewerEpoch => MessageAdmission::Ignore("of an unknown newer epoch"),
            MessagePosition::Past => MessageAdmission::Ignore("about a height that is decided"),
            MessagePosition::FarFuture => MessageAdmission::Ignore("about a height far ahead"),
        }
    }

    /// Returns whether an admitted message is a vote for the only block proposed in its round.
    ///
    /// Such a vote need not be relayed, because the other validators get it from its author. Any
    /// other vote may contradict one that its author sent to them, so they need a copy as evidence.
    pub fn is_vote_for_sole_proposal(&self, message: &Message) -> bool {
        let (Payload::Vote(signed), Some(current)) = (&message.payload, &self.current_height)
        else {
            return false;
        };
        let vote = &signed.vote;
        let Some(block) = vote.block_hash else {
            return false;
        };
        if vote.height != current.height_start.height
            || current.proposed_bodies.get(&block).is_none()
        {
            return false;
        }

        // `proposed_hashes` lists only proposals from peers. If it has none for the round, the
        // block, which this node holds, is taken to be this node's own proposal.
        let proposed_hashes = current.proposed_hashes.get(&vote.round);
        proposed_hashes.is_none_or(|hashes| *hashes == [block])
    }

    /// Returns whether a message needs no relaying, provided that its author is connected to every
    /// validator.
    pub fn may_send_directly(&self, message: &Message) -> bool {
        match &message.payload {
            Payload::Vote(_) => true,
            // If a validator has not voted lately, the proposer may be withholding proposals from
            // it. That validator then gets the block only if others relay it.
            Payload::Proposal { .. } => {
                message.round() == Round(0)
                    && self.attendance.have_all_voted_recently(message.height())
            }
            Payload::Polka(_) | Payload::Round(_) | Payload::Decided(_) => false,
        }
    }

    /// Returns how a message relates to the current epoch and height, and the result of its checks.
    ///
    /// A message that is exempt from authentication is accepted unchecked, so the caller must not
    /// trust its contents. See [`requires_authentication`].
    pub(super) fn classify(
        &mut self,
        message: &Message,
    ) -> (Option<MessagePosition>, MessageAdmission) {
        let Some(current) = &self.current_height else {
            return (None, MessageAdmission::Ignore("no height in progress"));
        };

        let own_position = (current.committee.epoch(), current.height_start.height);
        let position = relative_position(own_position, (message.epoch(), message.height()));
        let admission = if requires_authentication(position, message) {
            self.authenticate(position, message)
        } else {
            MessageAdmission::Accept
        };
        (Some(position), admission)
    }

    /// Checks that a message of the current epoch is signed by that epoch's validators.
    fn authenticate(&mut self, position: MessagePosition, message: &Message) -> MessageAdmission {
        let Some(current) = &self.current_height else {
            return MessageAdmission::Ignore("no height in progress");
        };
        let committee = &current.committee;

        if let Some(author) = message.author()
            && !committee.contains(author)
        {
            return MessageAdmission::Reject("author is not a validator of the epoch");
        }

        let has_valid_signatures = match &message.payload {
            Payload::Proposal { proposal, block } => {
                return self.admit_proposal(position, proposal, block);
            }
            Payload::Vote(vote) => self.signer.verify_vote(vote),
            Payload::Polka(certificate) => {
                committee.verify_polka(&self.signer, certificate).is_ok()
            }
            Payload::Round(certificate) => {
                committee.verify_round(&self.signer, certificate).is_ok()
            }
            Payload::Decided(certificate) => {
                committee.verify_commit(&self.signer, certificate).is_ok()
            }
        };

        if has_valid_signatures {
            MessageAdmission::Accept
        } else {
            MessageAdmission::Reject("signature does not hold")
        }
    }

    /// Checks the proposer, the signature, the round and the block of a proposal, in that order.
    fn admit_proposal(
        &mut self,
        position: MessagePosition,
        signed: &SignedProposal,
        bytes: &Bytes,
    ) -> MessageAdmission {
        let proposal = &signed.proposal;
        let is_current_height = position == MessagePosition::Current;

        // Ignore a proposal from the wrong proposer, but do not penalise the peer that relayed it.
        // The order of proposers depends on the previous block, so a peer at an earlier height
        // cannot know that order.
        if is_current_height && self.proposer_of(proposal.round) != Some(proposal.proposer) {
            return MessageAdmission::Ignore("not the proposer of the round");
        }

        if !self.signer.verify_proposal(signed) {
            return MessageAdmission::Reject("signature does not hold");
        }

        // A proposal this far ahead is not kept. It only shows that this node is behind, so its
        // block is not worth hashing.
        if position == MessagePosition::FarFuture {
            return MessageAdmission::Accept;
        }

        if is_current_height {
            let admission = self.check_round_limits(proposal);
            if admission != MessageAdmission::Accept {
                return admission;
            }
        }

        self.admit_body(proposal, bytes, is_current_height)
    }

    /// Checks that a proposal of the current height is for a round near the current one, and that
    /// its proposer has not already signed two other blocks for that round.
    fn check_round_limits(&self, proposal: &Proposal) -> MessageAdmission {
        let Some(current) = &self.current_height else {
            return MessageAdmission::Accept;
        };

        let current_round = current.core.round().unwrap_or_default();
        if proposal.round.0.saturating_sub(current_round.0) > MAX_ROUNDS_AHEAD {
            return MessageAdmission::Ignore("of a round far ahead");
        }

        // A block with a quorum of votes is exempt from the limit, because it may be decided.
        let is_within_limit = current
            .proposed_hashes
            .get(&proposal.round)
            .is_none_or(|hashes| {
                hashes.len() < MAX_BLOCKS_PER_ROUND || hashes.contains(&proposal.block_hash)
            });
        if !is_within_limit && !current.core.has_quorum_for(&proposal.block_hash) {
            return MessageAdmission::Ignore("its proposer signed two other blocks of this round");
        }

        MessageAdmission::Accept
    }

    /// Checks the block of an authentic proposal. A block that the current round does not need is
    /// hashed only within its proposer's allowance, [`MAX_HASHED_BLOCKS`].
    fn admit_body(
        &mut self,
        proposal: &Proposal,
        bytes: &Bytes,
        is_current_height: bool,
    ) -> MessageAdmission {
        let Some(current) = &self.current_height else {
            return MessageAdmission::Ignore("no height in progress");
        };
        let current_round = current.core.round().unwrap_or_default();

        // An exact copy of an admitted proposal is not charged to the allowance. Otherwise any peer
        // could use up the allowance of an honest proposer by replaying its proposals.
        let known_body = current.proposed_bodies.get(&proposal.block_hash);
        let is_duplicate = is_current_height
            && current
                .proposals_in_core
                .contains(&ProposalKey::of(proposal))
            && known_body.is_some_and(|body| body.bytes == bytes);
        if is_duplicate {
            return MessageAdmission::Accept;
        }

        // Ignore an oversized block without blaming the sender, if another size limit may apply to
        // it. An epoch record may raise the limit for a later height, or the sender may still be at
        // a height with a higher limit.
        let is_oversized = bytes.len() > self.config.max_block_bytes;
        let may_fit_another_limit =
            !is_current_height || bytes.len() <= self.largest_block_size_limit_seen;
        if is_oversized && may_fit_another_limit {
            return MessageAdmission::Ignore("larger than the limit of this node's height");
        }

        // Charge the allowance, unless the block is needed now or its hash is already cached.
        let is_needed_now = is_current_height
            && (proposal.round == current_round
                || current.core.has_quorum_for(&proposal.block_hash));
        let mut hashed_bytes = match current.hashed_bytes_by_proposer.get(&proposal.proposer) {
            Some((round, hashed_bytes)) if *round == current_round => *hashed_bytes,
            _ => 0,
        };
        if !is_needed_now && self.block_summaries.cached(bytes).is_none() {
            if hashed_bytes >= MAX_HASHED_BLOCKS * self.config.max_block_bytes {
                return MessageAdmission::Ignore(
                    "its proposer sent too many blocks of other rounds",
                );
            }
            hashed_bytes += bytes.len();
        }

        // The charge is stored only if the block is accepted. Any relaying peer can replace the
        // bytes, so wrong bytes count against that peer and not against the proposer.
        let admission = self.check_body(proposal, bytes);
        if admission == MessageAdmission::Accept
            && let Some(current) = &mut self.current_height
        {
            current
                .hashed_bytes_by_proposer
                .insert(proposal.proposer, (current_round, hashed_bytes));
        } else if is_current_height {
            self.note_if_wrong_body(proposal, bytes);
        }
        admission
    }

    /// Records a rejected proposal of the current height, if its bytes are not the proposed block.
    ///
    /// It is unknown who replaced the bytes. The proposer is blamed only if no peer delivers the
    /// real block before the round ends.
    fn note_if_wrong_body(&mut self, proposal: &Proposal, bytes: &Bytes) {
        let summary = self.block_summaries.get_or_read(bytes);
        if summary.is_some_and(|summary| summary.hash == proposal.block_hash) {
            return;
        }
        let Some(current) = &mut self.current_height else {
            return;
        };

        let current_round = current.core.round().unwrap_or_default();
        if proposal.round.0.saturating_sub(current_round.0) <= MAX_ROUNDS_AHEAD {
            current.rounds_with_wrong_body.insert(proposal.round);
        }
    }

    /// Checks that the bytes are the proposed block, and that its header agrees with the proposal.
    fn check_body(&mut self, proposal: &Proposal, bytes: &Bytes) -> MessageAdmission {
        if bytes.len() > self.config.max_block_bytes {
            return MessageAdmission::Reject("block is too large");
        }
        if let Some(valid_round) = proposal.valid_round
            && valid_round >= proposal.round
        {
            return MessageAdmission::Reject("valid round is not an earlier one");
        }

        let Some(summary) = self.block_summaries.get_or_read(bytes) else {
            return MessageAdmission::Reject("block is malformed");
        };
        if summary.hash != proposal.block_hash {
            return MessageAdmission::Reject("block is not the proposed one");
        }
        if summary.height != proposal.height {
            return MessageAdmission::Reject("block is of another height");
        }

        // A new block must name its proposer as the builder. A block that is proposed again from an
        // earlier round may have been built by any validator.
        let has_valid_builder = if proposal.valid_round.is_none() {
            summary.builder == proposal.proposer
        } else {
            self.current_height
                .as_ref()
                .is_some_and(|current| current.committee.contains(&summary.builder))
        };
        if !has_valid_builder {
            return MessageAdmission::Reject("builder of the block is not its proposer");
        }

        MessageAdmission::Accept
    }
}
