//! Input of messages and verdicts into the core.

use axolotl_common::{CommitCertificate, Hash, Height, Round};
use bytes::Bytes;

use super::{Admission, Driver, Phase, admission::is_authenticated, checks::MAX_SIGNED_PER_ROUND};
use crate::{
    amnesia::LossSign,
    bodies::{BodyState, ProposedIn},
    context::core::CoreInput,
    effect::{Effect, FatalError},
    epoch::Standing,
    input::{Now, TimerKind},
    liveness::timeout,
    log_record::LogEntry,
    message::{Message, Payload, SignedProposal, SignedVote},
};

impl Driver {
    pub(super) fn receive(&mut self, now: Now, message: Message) -> Result<(), FatalError> {
        let (standing, admission) = self.classify(&message);
        let (Some(standing), Admission::Accept) = (standing, admission) else {
            return Ok(());
        };
        if is_authenticated(standing, &message) {
            if let Payload::Vote(vote) = &message.payload {
                self.highest.note(vote);
                self.attendance.note(now, vote);
                self.latencies.note_vote(now, &vote.vote);
            }
            self.note_heard(standing, &message);
            if message.author() == Some(&self.signer.me()) {
                self.own_message(standing, &message);
                return Ok(());
            }
        }
        match standing {
            Standing::Past if self.has_just_entered(now) => {}
            Standing::LowerEpoch | Standing::Past => self.answer_latecomer(now),
            Standing::NewerEpoch => self.newer_epoch(now, message.height()),
            Standing::Future => {
                self.note_ahead(message.height());
                if !matches!(message.payload, Payload::Decided(_)) && !self.is_sealed() {
                    self.future.push(message);
                }
            }
            Standing::FarFuture => self.note_ahead(message.height()),
            Standing::Current if self.is_sealed() => {
                if let Payload::Decided(certificate) = &message.payload {
                    self.note_ahead(certificate.height.next());
                }
            }
            Standing::Current if self.is_held() => {
                if let Payload::Decided(certificate) = &message.payload {
                    self.note_ahead(certificate.height.next());
                } else {
                    self.future.push(message);
                }
            }
            Standing::Current => return self.receive_current(message),
        }
        Ok(())
    }

    /// Processes an authenticated message of the present height, which is not held.
    pub(super) fn receive_current(&mut self, message: Message) -> Result<(), FatalError> {
        // Buffered messages were judged by the set of an earlier height.
        if self.classify(&message) != (Some(Standing::Current), Admission::Accept) {
            return Ok(());
        }
        let decided = self
            .current
            .as_ref()
            .is_some_and(|current| matches!(current.phase, Phase::Decided));
        if decided {
            return Ok(());
        }
        if let Payload::Decided(certificate) = &message.payload {
            self.note_ahead(certificate.height.next());
            return Ok(());
        }
        self.start_if_idle()?;
        match message.payload {
            Payload::Vote(vote) => self.feed(CoreInput::Entry(LogEntry::Vote(vote))),
            Payload::Proposal { proposal, block } => self.proposed(proposal, block),
            Payload::Polka(polka) => self.feed(CoreInput::Entry(LogEntry::Polka(polka))),
            Payload::Round(certificate) => self.feed(CoreInput::RoundCertificate(certificate)),
            Payload::Decided(_) => Ok(()),
        }
    }

    /// Takes a verified certificate. One of the height being decided enters as its precommits, which may complete the quorum here.
    pub(super) fn certified(&mut self, certificate: &CommitCertificate) -> Result<(), FatalError> {
        self.raise_frontier(certificate.into());
        if self.height() != Some(certificate.height) || self.is_held() {
            return Ok(());
        }
        let me = self.signer.me();
        for vote in certificate
            .precommits()
            .filter(|signed| signed.vote.validator != me)
        {
            self.receive_current(Message {
                copy: 0,
                payload: Payload::Vote(vote),
            })?;
        }
        Ok(())
    }

    fn proposed(&mut self, signed: SignedProposal, bytes: Bytes) -> Result<(), FatalError> {
        let proposal = signed.proposal;
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let known = current.signed.entry(proposal.round).or_default();
        if !known.contains(&proposal.block) {
            if known.len() < MAX_SIGNED_PER_ROUND {
                known.push(proposal.block);
            }
            if known.len() > 1 {
                current.banned.insert(proposal.proposer);
            }
        }
        let place = (current.start.height, proposal.round);
        self.latencies
            .note_proposal(self.now, place, proposal.proposer);
        let id = (proposal.round, proposal.block, proposal.valid_round);
        if current.fed.insert(id) {
            self.feed(CoreInput::Entry(LogEntry::Proposal(signed)))?;
        }
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let known = current.bodies.get(&proposal.block).map(|body| body.state);
        let proposed = ProposedIn {
            round: proposal.round,
            valid_round: proposal.valid_round,
            proposer: proposal.proposer,
            delivered: false,
        };
        if known.is_none() {
            let held = current.core.held_blocks();
            let state = BodyState::Unchecked;
            current.bodies.insert(proposal.block, bytes, state, &held);
        }
        if let Some(body) = current.bodies.get_mut(&proposal.block) {
            body.propose(proposed);
        }
        match known {
            Some(BodyState::Valid) => self.tell_verdicts(proposal.block, true)?,
            Some(BodyState::Invalid) => self.tell_verdicts(proposal.block, false)?,
            None | Some(BodyState::Unchecked | BodyState::Checking) => {}
        }
        Ok(())
    }

    pub(super) fn tell_verdicts(&mut self, block: Hash, valid: bool) -> Result<(), FatalError> {
        let verdicts = self
            .current
            .as_mut()
            .and_then(|current| current.bodies.get_mut(&block))
            .map(|body| body.verdicts(block, valid))
            .unwrap_or_default();
        for verdict in verdicts {
            self.feed(CoreInput::Entry(LogEntry::Verdict(verdict)))?;
        }
        Ok(())
    }

    /// Records the highest round of the height being decided in which each validator sent a message.
    fn note_heard(&mut self, standing: Standing, message: &Message) {
        let (Some(current), Some(author)) = (&mut self.current, message.author()) else {
            return;
        };
        if standing == Standing::Current {
            let heard = current.heard.entry(*author).or_default();
            *heard = (*heard).max(message.round());
            self.suspects.remove(author);
        }
    }

    fn note_ahead(&mut self, seen: Height) {
        let Some(height) = self.height() else {
            return;
        };
        let pause = timeout(&self.config.timing, TimerKind::Rebroadcast, Round(0));
        let action = self.ahead.note(seen, height, pause);
        self.act_ahead(action);
    }

    /// Handles a message of an unknown epoch. Such a message cannot be authenticated, so it only triggers a sync,
    /// rate-limited.
    fn newer_epoch(&mut self, now: Now, height_seen: Height) {
        let pause = timeout(&self.config.timing, TimerKind::Rebroadcast, Round(0));
        let due = self
            .last_epoch_sync
            .is_none_or(|last| now.saturating_sub(last) >= pause);
        if due {
            self.last_epoch_sync = Some(now);
            self.out.push(Effect::Behind { height_seen });
        }
    }

    /// Returns whether votes of lower heights may still be in flight. The last vote of most heights arrives after the
    /// quorum's; a validator that is stuck repeats its vote after twice this time.
    fn has_just_entered(&self, now: Now) -> bool {
        let pause = timeout(&self.config.timing, TimerKind::Rebroadcast, Round(0));
        let current = self.current.as_ref();
        current.is_some_and(|current| now.saturating_sub(current.entered) < pause / 2)
    }

    /// Sends the certificate, rate-limited, to a node that still votes on a decided height.
    fn answer_latecomer(&mut self, now: Now) {
        let pause = timeout(&self.config.timing, TimerKind::Rebroadcast, Round(0));
        let due = self
            .last_answer
            .is_none_or(|last| now.saturating_sub(last) >= pause / 2);
        let certificate = self
            .current
            .as_ref()
            .and_then(|current| current.start.last_certificate.clone());
        if due && let Some(certificate) = certificate {
            self.last_answer = Some(now);
            self.broadcast(Payload::Decided(certificate));
        }
    }

    /// Handles a message with a valid signature of this node's key. The core has everything that this node sent; an
    /// unknown message shows that the log was rolled back or that the key is in use elsewhere.
    fn own_message(&mut self, standing: Standing, message: &Message) {
        let Payload::Vote(vote) = &message.payload else {
            return;
        };
        let unknown = match standing {
            Standing::Future | Standing::FarFuture => true,
            Standing::Current if self.is_held() => self.amnesia.is_above_log(self.last_vote, vote),
            // The signing guard knows what this node signed since it started this height, and the log the rest.
            Standing::Current if self.is_sealed() => {
                self.amnesia.is_above_log(self.last_vote, vote)
                    && !self.signer.signed_vote(&vote.vote)
            }
            Standing::Current => !self.signer.signed_vote(&vote.vote),
            _ => false,
        };
        if unknown {
            self.found_unfit(*vote);
        }
    }

    /// Stops signing: the log was rolled back or the key is in use elsewhere. The node follows from here on.
    pub(super) fn found_unfit(&mut self, vote: SignedVote) {
        if self
            .amnesia
            .lost()
            .is_none_or(|lost| lost.sign != LossSign::Vote)
        {
            self.out.push(Effect::Unfit { vote });
        }
        self.amnesia.note_lost(&vote);
        if let Some(current) = &mut self.current {
            current.core.silence();
            current.building = None;
        }
    }
}
