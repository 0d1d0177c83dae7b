//! Admission of messages.

use axolotl_common::{Hash, Round};
use bytes::Bytes;

use super::{
    Driver, Phase,
    checks::{MAX_ROUNDS_AHEAD, MAX_SIGNED_PER_ROUND},
};
use crate::{
    epoch::{Standing, standing},
    input::BlockSummary,
    message::{Message, Payload, Proposal, SignedProposal},
};

/// Bytes of one proposer that are hashed in a round which does not need them, in multiples of the largest block: one more than
/// the buffer of future heights keeps. A validator can sign any number of such proposals, and votes wait while they are hashed.
const MAX_HASHED_BLOCKS: usize = 3;

/// Returns whether a message is authenticated before it is used. Those of other epochs cannot be. Of a decided height only votes
/// are still of use; any peer can replay its certificates and blocks, which are costly to check.
pub(super) fn is_authenticated(standing: Standing, message: &Message) -> bool {
    match standing {
        Standing::LowerEpoch | Standing::NewerEpoch => false,
        Standing::Past => matches!(message.payload, Payload::Vote(_)),
        Standing::Current | Standing::Future | Standing::FarFuture => true,
    }
}

/// Judgement of a message before it is used, for the gossip layer that forwards messages and scores peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The message is authentic and of use: forward it.
    Accept,
    /// The message is of no use here, or this node cannot judge it: do not forward, blame nobody.
    Ignore(&'static str),
    /// No honest node sends this message: do not forward, blame the sender.
    Reject(&'static str),
}

impl Driver {
    /// Judges a message without using it. Valid signatures are remembered, so a later [`Driver::step`] with the same
    /// message does not check them again.
    pub fn judge(&mut self, message: &Message) -> Admission {
        match self.classify(message) {
            (Some(Standing::Current | Standing::Future), admission) => admission,
            (Some(standing), Admission::Accept) => Admission::Ignore(match standing {
                Standing::LowerEpoch => "of a superseded epoch",
                Standing::NewerEpoch => "of an unknown newer epoch",
                Standing::Past => "about a height that is decided",
                _ => "about a height far ahead",
            }),
            (_, admission) => admission,
        }
    }

    /// Returns whether an admitted message is a vote for the only block that was proposed in its round. Others get it
    /// from its author. Any other vote may contradict one that its author sent to them: they need a copy.
    pub fn is_expected(&self, message: &Message) -> bool {
        let (Payload::Vote(signed), Some(current)) = (&message.payload, &self.current) else {
            return false;
        };
        let vote = &signed.vote;
        let is_only = |block: Hash| {
            // Without an entry the proposal is this node's own.
            let proposed = current.signed.get(&vote.round);
            current.bodies.get(&block).is_some() && proposed.is_none_or(|known| *known == [block])
        };
        vote.height == current.start.height && vote.block.is_some_and(is_only)
    }

    /// Returns whether a message can do without relays if its author reaches every peer: a vote, or the first proposal of a
    /// height while every validator votes. One that does not may be left out by the proposer.
    pub fn may_send_directly(&self, message: &Message) -> bool {
        match &message.payload {
            Payload::Vote(_) => true,
            Payload::Proposal { .. } => {
                message.round() == Round(0) && self.attendance.is_complete_below(message.height())
            }
            Payload::Polka(_) | Payload::Round(_) | Payload::Decided(_) => false,
        }
    }

    /// Returns the standing of a message, and whether it is authentic; see [`is_authenticated`].
    pub(super) fn classify(&mut self, message: &Message) -> (Option<Standing>, Admission) {
        let Some(current) = &self.current else {
            return (None, Admission::Ignore("no height in progress"));
        };
        let ours = (current.committee.epoch(), current.start.height);
        let standing = standing(ours, (message.epoch(), message.height()));
        let admission = match is_authenticated(standing, message) {
            true => self.authenticate(standing, message),
            false => Admission::Accept,
        };
        (Some(standing), admission)
    }

    fn authenticate(&mut self, standing: Standing, message: &Message) -> Admission {
        let Some(current) = &self.current else {
            return Admission::Ignore("no height in progress");
        };
        let committee = &current.committee;
        if let Some(author) = message.author()
            && !committee.contains(author)
        {
            return Admission::Reject("author is not a validator of the epoch");
        }
        let good = match &message.payload {
            Payload::Vote(vote) => self.signer.verify_vote(vote),
            Payload::Proposal { proposal, block } => {
                if standing == Standing::Current
                    && *committee.proposer(proposal.proposal.round) != proposal.proposal.proposer
                {
                    // A peer at an earlier height relays it in good faith: it cannot know the proposer yet.
                    return Admission::Ignore("not the proposer of the round");
                }
                if !self.signer.verify_proposal(proposal) {
                    return Admission::Reject("signature does not hold");
                }
                return match self.check_place(standing, proposal) {
                    // Only its height is used.
                    Admission::Accept if standing == Standing::FarFuture => Admission::Accept,
                    Admission::Accept => self.admit_body(standing, proposal, block),
                    refused => refused,
                };
            }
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
        if good {
            Admission::Accept
        } else {
            Admission::Reject("signature does not hold")
        }
    }

    /// Checks the block of an authentic proposal, within [`MAX_HASHED_BLOCKS`] unless the present round needs it.
    fn admit_body(
        &mut self,
        standing: Standing,
        signed: &SignedProposal,
        bytes: &Bytes,
    ) -> Admission {
        let Some(current) = &self.current else {
            return Admission::Ignore("no height in progress");
        };
        let (proposal, round) = (&signed.proposal, current.core.round().unwrap_or_default());
        // A replay is free: any peer could else use up an honest proposer's share.
        let id = (proposal.round, proposal.block, proposal.valid_round);
        let held = current.bodies.get(&proposal.block);
        if standing == Standing::Current
            && current.fed.contains(&id)
            && held.is_some_and(|body| body.bytes == bytes)
        {
            return Admission::Accept;
        }
        // A record may raise the limit for a later height, or have lowered it after the height of the peer that relays.
        let may_fit_elsewhere =
            standing != Standing::Current || bytes.len() <= self.highest_block_limit;
        if bytes.len() > self.config.max_block_bytes && may_fit_elsewhere {
            return Admission::Ignore("larger than the limit of this node's height");
        }
        let is_needed = standing == Standing::Current
            && (proposal.round == round || current.core.is_backed(&proposal.block));
        let mut hashed = match current.hashed.get(&proposal.proposer) {
            Some((during, hashed)) if *during == round => *hashed,
            _ => 0,
        };
        if !is_needed && self.summaries.cached(bytes).is_none() {
            if hashed >= MAX_HASHED_BLOCKS * self.config.max_block_bytes {
                return Admission::Ignore("its proposer sent too many blocks of other rounds");
            }
            hashed += bytes.len();
        }
        // Bytes that are not the block count against the peer, not the proposer.
        let admission = self.check_body(signed, bytes);
        if let (Admission::Accept, Some(current)) = (admission, &mut self.current) {
            current.hashed.insert(proposal.proposer, (round, hashed));
        } else if standing == Standing::Current {
            self.note_other_bytes(proposal, bytes);
        }
        admission
    }

    /// Records that the signature of a round's proposer came with bytes that are not the block. Who exchanged them is
    /// unknown; the proposer is at fault if the block does not come from anybody within the round.
    fn note_other_bytes(&mut self, proposal: &Proposal, bytes: &Bytes) {
        let is_block = |summary: BlockSummary| summary.hash == proposal.block;
        let arrived = self.summaries.of(bytes).is_some_and(is_block);
        if let Some(current) = self.current.as_mut().filter(|_| !arrived) {
            let round = current.core.round().unwrap_or_default();
            if proposal.round.0.saturating_sub(round.0) <= MAX_ROUNDS_AHEAD {
                current.unmatched.insert(proposal.round);
            }
        }
    }

    /// Checks that the proposal can be accepted: its round is near the present one, and its proposer has not signed
    /// two other blocks in that round.
    fn check_place(&self, standing: Standing, signed: &SignedProposal) -> Admission {
        let (Standing::Current, Some(current)) = (standing, &self.current) else {
            return Admission::Accept;
        };
        let proposal = &signed.proposal;
        let round = current.core.round().unwrap_or_default();
        if proposal.round.0.saturating_sub(round.0) > MAX_ROUNDS_AHEAD {
            return Admission::Ignore("of a round far ahead");
        }
        let has_room = current.signed.get(&proposal.round).is_none_or(|signed| {
            signed.len() < MAX_SIGNED_PER_ROUND || signed.contains(&proposal.block)
        });
        if !has_room && !current.core.is_backed(&proposal.block) {
            return Admission::Ignore("its proposer signed two other blocks of this round");
        }
        Admission::Accept
    }

    /// Checks that the bytes are the proposed block and that its builder is the right one: the proposer, where the
    /// block is proposed for the first time.
    fn check_body(&mut self, proposal: &SignedProposal, bytes: &Bytes) -> Admission {
        let proposal = &proposal.proposal;
        if bytes.len() > self.config.max_block_bytes {
            return Admission::Reject("block is too large");
        }
        if proposal
            .valid_round
            .is_some_and(|valid| valid >= proposal.round)
        {
            return Admission::Reject("valid round is not an earlier one");
        }
        let Some(summary) = self.summaries.of(bytes) else {
            return Admission::Reject("block is malformed");
        };
        if summary.hash != proposal.block {
            return Admission::Reject("block is not the proposed one");
        }
        if summary.height != proposal.height {
            return Admission::Reject("block is of another height");
        }
        let builder_fits = match (proposal.valid_round, &self.current) {
            (None, _) => summary.builder == proposal.proposer,
            (Some(_), Some(current)) => current.committee.contains(&summary.builder),
            (Some(_), None) => false,
        };
        if !builder_fits {
            return Admission::Reject("builder of the block is not its proposer");
        }
        Admission::Accept
    }

    /// Returns whether messages of the present height are buffered instead of used.
    pub(super) fn is_held(&self) -> bool {
        self.current
            .as_ref()
            .is_some_and(|current| matches!(current.phase, Phase::Held(_)))
    }
}
