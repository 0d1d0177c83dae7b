//! Processing the messages of peers.
//!
//! Only messages of the current height reach the core. Those of later heights are buffered, and
//! show that this node may need a sync. Those of earlier heights show that their sender is behind.

use axolotl_common::{CommitCertificate, Hash, Height, sim_assert};
use bytes::Bytes;

use super::{
    Driver, MessageAdmission, ProposalKey, admission::requires_authentication,
    checks::MAX_BLOCKS_PER_ROUND,
};
use crate::{
    amnesia::LossEvidence,
    bodies::{BlockCheckState, ProposalOfBlock},
    context::core::CoreInput,
    effect::{Effect, FatalError},
    input::Now,
    log_record::LogEntry,
    message::{Message, Payload, SignedProposal, SignedVote},
    relative_position::MessagePosition,
};

impl Driver {
    /// Handles a message from a peer, of any epoch and height.
    pub(super) fn on_message(&mut self, now: Now, message: Message) -> Result<(), FatalError> {
        let (Some(position), MessageAdmission::Accept) = self.classify(&message) else {
            return Ok(());
        };

        // Only an authenticated message says anything about its author.
        if requires_authentication(position, &message) {
            if let Payload::Vote(signed) = &message.payload {
                self.highest_votes.note(signed);
                self.attendance.note_vote(now, signed);
                self.latencies.note_vote(now, &signed.vote);
            }
            if position == MessagePosition::Current {
                self.note_author_active(&message);
            }

            // This node's own message is not passed on, because the core already has everything
            // that this process has sent. It is only checked for a vote that this node does not
            // know of.
            if message.author() == Some(&self.signer.public_key()) {
                self.check_own_message(position, &message);
                return Ok(());
            }
        }

        match position {
            // A sender at a decided height may be stuck, and is sent the head's certificate (next
            // arm). But not just after the decision, when the height's last votes usually arrive.
            MessagePosition::Past if self.has_just_entered_height(now) => {}
            MessagePosition::OlderEpoch | MessagePosition::Past => {
                self.send_head_certificate(now);
            }
            MessagePosition::NewerEpoch => {
                self.request_sync_for_newer_epoch(now, message.height());
            }
            MessagePosition::Future => {
                self.note_peer_at_height(message.height());
                self.buffer_for_core(message);
            }
            MessagePosition::FarFuture => self.note_peer_at_height(message.height()),
            // The core takes no input while the node has sealed (stopped voting in) the epoch, or
            // still checks its log for lost votes. A commit certificate can trigger a sync even so.
            MessagePosition::Current if self.is_sealed() || self.awaits_amnesia_check() => {
                if let Payload::Decided(certificate) = &message.payload {
                    self.note_peer_at_height(certificate.height.next());
                }
                self.buffer_for_core(message);
            }
            MessagePosition::Current => self.on_current_height_message(message)?,
        }
        Ok(())
    }

    /// Keeps a message until its height opens, unless the core would never get it. Commit
    /// certificates do not pass through the core, and nothing does in a sealed epoch.
    fn buffer_for_core(&mut self, message: Message) {
        let is_commit_certificate = matches!(message.payload, Payload::Decided(_));
        if !is_commit_certificate && !self.is_sealed() {
            self.future_messages.push(message);
        }
    }

    /// Passes a message of the current height to the core, and starts the first round if necessary.
    pub(super) fn on_current_height_message(&mut self, message: Message) -> Result<(), FatalError> {
        sim_assert!(!self.awaits_amnesia_check(), "the height has been opened");

        // A buffered message was admitted at an earlier height, where this height's proposers and
        // limits were not known yet. So check it again.
        if self.classify(&message) != (Some(MessagePosition::Current), MessageAdmission::Accept) {
            return Ok(());
        }
        if self.is_decided() {
            return Ok(());
        }

        // The sender has decided this height. Unless this node decides it too within a short time,
        // it fetches the block by sync.
        if let Payload::Decided(certificate) = &message.payload {
            self.note_peer_at_height(certificate.height.next());
            return Ok(());
        }

        // Start the first round now, because a core that has not started drops some messages.
        self.start_if_idle()?;

        match message.payload {
            Payload::Vote(vote) => self.feed_core(CoreInput::Entry(LogEntry::Vote(vote))),
            Payload::Proposal { proposal, block } => self.on_proposal(proposal, block),
            Payload::Polka(polka) => self.feed_core(CoreInput::Entry(LogEntry::Polka(polka))),
            Payload::Round(certificate) => self.feed_core(CoreInput::RoundCertificate(certificate)),
            Payload::Decided(_) => Ok(()),
        }
    }

    /// Handles a verified commit certificate above the head, which proves how far the chain has
    /// got.
    pub(super) fn on_commit_certificate(
        &mut self,
        certificate: &CommitCertificate,
    ) -> Result<(), FatalError> {
        self.raise_frontier(certificate.into());

        if self.height() != Some(certificate.height) || self.awaits_amnesia_check() {
            return Ok(());
        }

        // The certificate is for the current height. Pass its precommits to the core as ordinary
        // votes, because they may complete the quorum here.
        let me = self.signer.public_key();
        let precommits_of_others = certificate
            .precommits()
            .filter(|signed| signed.vote.validator != me);
        for signed in precommits_of_others {
            self.on_current_height_message(Message {
                gossip_dedup_nonce: 0,
                payload: Payload::Vote(signed),
            })?;
        }
        Ok(())
    }

    /// Passes an admitted proposal to the core, and stores its block for execution.
    fn on_proposal(&mut self, signed: SignedProposal, bytes: Bytes) -> Result<(), FatalError> {
        let proposal = signed.proposal;
        let Some(current) = &mut self.current_height else {
            return Ok(());
        };

        // Record the block's hash. A second hash in one round is an equivocation.
        let proposed_hashes = current.proposed_hashes.entry(proposal.round).or_default();
        if !proposed_hashes.contains(&proposal.block_hash) {
            if proposed_hashes.len() < MAX_BLOCKS_PER_ROUND {
                proposed_hashes.push(proposal.block_hash);
            }
            if proposed_hashes.len() > 1 {
                current.equivocating_proposers.insert(proposal.proposer);
            }
        }

        let height_and_round = (current.height_start.height, proposal.round);
        self.latencies
            .note_proposal(self.now, height_and_round, proposal.proposer);

        let is_new_proposal = current.proposals_in_core.insert(ProposalKey::of(&proposal));
        if is_new_proposal {
            current.latest_block_build_started_at = Some(self.now);
            self.feed_core(CoreInput::Entry(LogEntry::Proposal(signed)))?;
        }

        // Store the block even for a known proposal, because it may have been evicted since.
        let Some(current) = &mut self.current_height else {
            return Ok(());
        };
        let known_state = current
            .proposed_bodies
            .get(&proposal.block_hash)
            .map(|body| body.state);
        if known_state.is_none() {
            let must_keep = current.core.locked_and_valid_blocks();
            current.proposed_bodies.insert(
                proposal.block_hash,
                bytes,
                BlockCheckState::Unchecked,
                &must_keep,
            );
        }
        if let Some(body) = current.proposed_bodies.get_mut(&proposal.block_hash) {
            body.add_proposal(ProposalOfBlock {
                round: proposal.round,
                valid_round: proposal.valid_round,
                proposer: proposal.proposer,
                is_verdict_delivered: false,
            });
        }

        // A block that has been executed is not executed again, but the core needs its verdict for
        // each round in which the block is proposed.
        match known_state {
            Some(BlockCheckState::Valid) => self.deliver_verdicts(proposal.block_hash, true),
            Some(BlockCheckState::Invalid) => self.deliver_verdicts(proposal.block_hash, false),
            None | Some(BlockCheckState::Unchecked | BlockCheckState::Checking) => Ok(()),
        }
    }

    /// Passes the verdict on a block to the core, once for each proposal that still lacks it.
    pub(super) fn deliver_verdicts(
        &mut self,
        block: Hash,
        is_valid: bool,
    ) -> Result<(), FatalError> {
        let Some(current) = &mut self.current_height else {
            return Ok(());
        };
        let Some(body) = current.proposed_bodies.get_mut(&block) else {
            return Ok(());
        };

        let verdicts = body.take_undelivered_verdicts(block, is_valid);
        for verdict in verdicts {
            self.feed_core(CoreInput::Entry(LogEntry::Verdict(verdict)))?;
        }
        Ok(())
    }

    /// Records that the author of a message of the current height has reached the message's round,
    /// and stops suspecting that the author has failed.
    fn note_author_active(&mut self, message: &Message) {
        let (Some(current), Some(author)) = (&mut self.current_height, message.author()) else {
            return;
        };

        let highest_round = current
            .highest_round_by_validator
            .entry(*author)
            .or_default();
        *highest_round = (*highest_round).max(message.round());
        self.validators_suspected_down.remove(author);
    }

    /// Records that a peer has reached a later height, which triggers a sync now or after a delay.
    fn note_peer_at_height(&mut self, peer_height: Height) {
        let Some(own_height) = self.height() else {
            return;
        };

        let retry_after = self.rebroadcast_interval();
        let action = self
            .sync_trigger
            .note_peer_height(peer_height, own_height, retry_after);
        self.react_to_peers_ahead(action);
    }

    /// Requests a sync because of a message of an unknown epoch. Such a message cannot be
    /// authenticated, so any peer can forge it, and the requests are rate-limited.
    fn request_sync_for_newer_epoch(&mut self, now: Now, height_seen: Height) {
        let min_interval = self.rebroadcast_interval();
        let is_rate_limited = self
            .epoch_sync_requested_at
            .is_some_and(|requested_at| now.saturating_sub(requested_at) < min_interval);

        if !is_rate_limited {
            self.epoch_sync_requested_at = Some(now);
            self.effects.push(Effect::StartSync {
                peers_height: height_seen,
            });
        }
    }

    /// Returns whether votes of the previous height may still be in flight. The window is half the
    /// rebroadcast interval, so the repeated vote of a stuck validator arrives after it.
    fn has_just_entered_height(&self, now: Now) -> bool {
        let window = self.rebroadcast_interval() / 2;
        self.current_height
            .as_ref()
            .is_some_and(|current| now.saturating_sub(current.entered_at) < window)
    }

    /// Broadcasts the head's commit certificate, at a limited rate, for a node that still votes at
    /// a decided height. On an idle chain, that node would otherwise not learn that it is behind.
    fn send_head_certificate(&mut self, now: Now) {
        let min_interval = self.rebroadcast_interval() / 2;
        let is_rate_limited = self
            .head_certificate_sent_at
            .is_some_and(|sent_at| now.saturating_sub(sent_at) < min_interval);
        if is_rate_limited {
            return;
        }

        let head_certificate = self
            .current_height
            .as_ref()
            .and_then(|current| current.height_start.parent_certificate.clone());
        if let Some(certificate) = head_certificate {
            self.head_certificate_sent_at = Some(now);
            self.broadcast(Payload::Decided(certificate));
        }
    }

    /// Checks a received message that has a valid signature of this node's own key. A vote unknown
    /// to this node shows that its log was rolled back, or that another process uses the key.
    fn check_own_message(&mut self, position: MessagePosition, message: &Message) {
        let Payload::Vote(signed) = &message.payload else {
            return;
        };

        let is_missing_from_log = || {
            self.amnesia_check
                .is_missing_from_log(self.last_own_vote, signed)
        };
        let is_unknown_to_signer = || !self.signer.has_signed_vote(&signed.vote);
        let is_unknown_vote = match position {
            // This node has not reached that height, so its log cannot have the vote.
            MessagePosition::Future | MessagePosition::FarFuture => true,
            // The log has not been replayed yet, so the signer knows no vote of this height.
            MessagePosition::Current if self.awaits_amnesia_check() => is_missing_from_log(),
            // A height of a sealed epoch, in which the node has stopped voting, is not replayed
            // after a restart. So the signer knows only the votes of this process, and the log has
            // the rest.
            MessagePosition::Current if self.is_sealed() => {
                is_missing_from_log() && is_unknown_to_signer()
            }
            MessagePosition::Current => is_unknown_to_signer(),
            MessagePosition::Past | MessagePosition::OlderEpoch | MessagePosition::NewerEpoch => {
                false
            }
        };

        if is_unknown_vote {
            self.mark_unfit(*signed);
        }
    }

    /// Stops signing, because `vote` proves that the log was rolled back or that another process
    /// uses this node's key. The node continues to follow the chain.
    pub(super) fn mark_unfit(&mut self, vote: SignedVote) {
        let is_already_reported = self
            .amnesia_check
            .lost_votes()
            .is_some_and(|lost| lost.evidence == LossEvidence::Vote);
        if !is_already_reported {
            self.effects.push(Effect::Unfit { vote });
        }
        self.amnesia_check.note_lost_vote(&vote);

        if let Some(current) = &mut self.current_height {
            current.core.stop_signing();
            current.round_awaiting_own_proposal = None;
        }
    }
}
