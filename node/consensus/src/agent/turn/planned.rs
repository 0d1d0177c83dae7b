//! How the agent handles planned records: it keeps them pending until a block carries them, adds
//! this node's approval where that is needed, and collects the approvals of others.

use axolotl_common::{Approval, Decision, EpochRecord, Hash, Member, PublicKey, SignedRecord};

use super::Turn;
use crate::{
    agent::{DirectiveDone, DirectiveError, Judgement, Ticket},
    pending::{Kept, NotKept, PendingRecords, Standing, Waiting},
    seats::{Outlook, SeatView},
};

impl Turn<'_> {
    /// Calls `action` with the pending records, the chain state that decides whether a record is
    /// valid, and the view that decides whether this node would vote for it.
    pub(super) fn planned<T>(
        &mut self,
        action: impl FnOnce(&mut PendingRecords, &Standing<'_>, &SeatView<'_>) -> T,
    ) -> T {
        let now = self.now;
        let driver = &*self.driver;
        let validators = &*self.situation.validators;

        let context = Standing {
            chain: self.chain,
            authorities: &self.config.seats.authorities,
            validators,
            height: self.situation.head.height.next(),
            forks: self.situation.forks,
            genesis_fork: self.config.seats.genesis_fork,
            params: &self.situation.params,
            fixed_params: &self.config.seats.fixed_params,
        };

        let outlook = Outlook::from(self.situation);
        let seat_view = SeatView {
            chain: self.chain,
            rules: &self.config.seats,
            generation: outlook.generation,
            validators,
            is_silent: &|key| driver.is_silent(now, key),
            is_live: &|key| outlook.is_live(driver, now, validators, key),
            fixed_administrators: outlook.fixed_administrators,
            short_signatures: outlook.short_signatures,
        };

        action(self.pending, &context, &seat_view)
    }

    /// Handles a planned record from the registry.
    pub(super) fn offer(&mut self, signed: &SignedRecord) -> Result<DirectiveDone, DirectiveError> {
        let epoch = signed.record.number;

        match self.insert_planned_record(signed)? {
            Kept::New => Ok(DirectiveDone::Pending(epoch)),
            Kept::Approved | Kept::Known => {
                // The registry repeats a record that no block has carried yet. Some validators may
                // still lack the record or its approvals, so gossip it again.
                self.send_planned();
                Ok(DirectiveDone::StillPending(epoch))
            }
            Kept::InForce => Ok(DirectiveDone::InForce(epoch)),
        }
    }

    /// Handles a planned record from a peer.
    pub(super) fn gossiped_planned(
        &mut self,
        from: PublicKey,
        signed: &SignedRecord,
        ticket: Ticket,
    ) {
        let judgement = match self.insert_planned_record(signed) {
            Ok(Kept::New | Kept::Approved) => Judgement::Accept,
            // A known record needs no forwarding: every node forwards a record when it first gets
            // it, and resends its pending records periodically.
            Ok(Kept::Known | Kept::InForce) => Judgement::Ignore,
            Err(why) if why.is_peer_fault() => {
                tracing::warn!(%from, %why, "a gossiped record is invalid");
                Judgement::Reject
            }
            Err(why) => {
                tracing::debug!(%from, %why, "a gossiped record is of no use here");
                Judgement::Ignore
            }
        };

        self.report_judgement(ticket, judgement);
    }

    /// Adds a record to the pending ones, with this node's approval if the node gives it, and
    /// gossips the record if it is new.
    fn insert_planned_record(&mut self, received: &SignedRecord) -> Result<Kept, NotKept> {
        let approved_copy = self.with_own_approval(received);
        let signed = approved_copy.as_ref().unwrap_or(received);

        let now = self.now;
        let outcome = self.planned(|pending, context, seat_view| {
            let would_vote_for = |record: &Waiting| {
                let known_for = now.saturating_sub(record.since);
                seat_view.judge(&record.signed, known_for).is_ok()
            };
            pending.offer(context, signed, now, would_vote_for)
        });

        if outcome == Ok(Kept::New) {
            tracing::info!(
                epoch = %signed.record.number,
                "a planned record is waiting for a block"
            );
            self.send_planned();
        }
        outcome
    }

    /// Returns a copy of the record with this node's approval added. Returns `None` if this node
    /// does not approve, if the record already has the approval, or if it is not authentic.
    fn with_own_approval(&self, signed: &SignedRecord) -> Option<SignedRecord> {
        let identity = &self.config.identity;
        let own_key = identity.public();
        let has_own_approval = signed
            .approvals
            .iter()
            .any(|approval| approval.key == own_key);

        if !self.should_approve(&signed.record) || has_own_approval || !self.is_authentic(signed) {
            return None;
        }

        let decision = Decision::Record {
            hash: signed.record.hash(self.chain),
        };
        let approval = Approval::new(self.chain, &decision, identity);

        let mut approved_copy = signed.clone();
        approved_copy.approvals.push(approval);
        Some(approved_copy)
    }

    /// Returns whether this node approves a record. It does so if the record gives it a seat, or
    /// lets it vote again after a seal. The validators wait for that approval before they vote.
    fn should_approve(&self, record: &EpochRecord) -> bool {
        let own_key = self.config.identity.public();
        let own_volume = self.driver.volume();
        let is_this_node =
            |member: &Member| member.public_key == own_key && member.volume_id == own_volume;

        let validators = &self.situation.validators;
        let has_seat_now = validators.members().iter().any(is_this_node);
        let has_seat_afterwards = record.members.iter().any(is_this_node);

        // A node whose data directory has vanished approves only its own removal, so that its
        // replacement does not have to wait for the change delay.
        if self.situation.data_lost {
            return has_seat_now && !has_seat_afterwards;
        }

        // A sealed validator keeps its seat, but can vote again only in an epoch above its seal.
        let ended_epochs = validators.epoch()..record.number;
        let ends_sealed_epoch = self
            .driver
            .sealed()
            .is_some_and(|sealed| ended_epochs.contains(&sealed));
        let gains_vote = has_seat_afterwards && (!has_seat_now || ends_sealed_epoch);

        // A node that could not vote must not accept a seat: it would count as a failed validator.
        let is_fit = self.situation.unfit.is_none() && !self.driver.is_unfit();
        let supports_all_forks = self.situation.forks.newest() <= self.config.seats.newest_fork;

        gains_vote && is_fit && supports_all_forks
    }

    /// Adds approvals to the pending record with this hash, and gossips it if any of them is new.
    pub(super) fn approved(&mut self, record_hash: Hash, approvals: &[Approval]) {
        let chain = self.chain;
        let has_hash = |signed: &SignedRecord| signed.record.hash(chain) == record_hash;
        let updated_record =
            self.planned(|pending, context, _| pending.approve(context, has_hash, approvals));

        if updated_record.is_some() {
            tracing::info!(record = %record_hash, "a planned record gained approvals");
            self.send_planned();
        }
    }

    /// Drops the pending records that no block above the current head may carry.
    pub(super) fn review_pending(&mut self) {
        let dropped = self.planned(|pending, context, _| pending.on_head(context));
        for (epoch, reason) in dropped {
            tracing::info!(%epoch, %reason, "a record is no longer waiting for a block");
        }
    }
}
