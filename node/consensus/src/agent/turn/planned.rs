//! How the agent handles planned records: it keeps them pending until a block carries them, adds
//! this node's approval where that is needed, and collects the approvals of others.

use axolotl_common::{
    ApprovableDecision, Approval, EpochRecord, Hash, Member, PublicKey, SignedRecord,
};

use super::AgentTurn;
use crate::{
    agent::{DirectiveError, DirectiveSuccess, GossipJudgement, ReplyTicket},
    pending::{
        PendingRecord, PendingRecordInsertion, PendingRecords, PlannedRecordRefusal,
        RecordCheckContext,
    },
    seats::{PeerLivenessView, SeatChangeContext},
};

impl AgentTurn<'_> {
    /// Calls `action` with the pending records, the chain state that decides whether a record is
    /// valid, and the view that decides whether this node would vote for it.
    pub(super) fn with_pending_records<T>(
        &mut self,
        action: impl FnOnce(&mut PendingRecords, &RecordCheckContext<'_>, &SeatChangeContext<'_>) -> T,
    ) -> T {
        let now = self.now;
        let driver = &*self.driver;
        let validators = &*self.node_view.next_block_validators;

        let context = RecordCheckContext {
            chain: self.chain,
            authorities: &self.config.seat_change_rules.authorities,
            validators,
            next_height: self.node_view.head.height.next(),
            head_timestamp: self.node_view.head_timestamp,
            forks: self.node_view.forks,
            genesis_fork: self.config.seat_change_rules.genesis_fork,
            params: &self.node_view.params,
            genesis_only_params: &self.config.seat_change_rules.genesis_only_params,
        };

        let outlook = PeerLivenessView::new(self.node_view, now);
        let seat_view = SeatChangeContext {
            chain: self.chain,
            rules: &self.config.seat_change_rules,
            obeyed_authority_generation: outlook.obeyed_authority_generation,
            validators,
            is_silent_or_equivocating: &|key| driver.is_silent(now, key),
            is_live: &|key| outlook.is_live(driver, now, validators, key),
            is_admin_replacement_forbidden: outlook.is_admin_replacement_forbidden,
            authority_signs_short_form: outlook.authority_signs_short_form,
            allows_motions: outlook.allows_motions,
            wall_clock_unix_seconds: outlook.wall_clock_s(now),
        };

        action(self.pending_records, &context, &seat_view)
    }

    /// Handles a planned record from the registry.
    pub(super) fn on_planned_record_directive(
        &mut self,
        signed: &SignedRecord,
    ) -> Result<DirectiveSuccess, DirectiveError> {
        let epoch = signed.record.number;

        match self.insert_planned_record(signed)? {
            PendingRecordInsertion::Inserted => Ok(DirectiveSuccess::Pending(epoch)),
            PendingRecordInsertion::ApprovalsAdded | PendingRecordInsertion::AlreadyPending => {
                // The registry repeats a record that no block has carried yet. Some validators may
                // still lack the record or its approvals, so gossip it again.
                self.gossip_pending_records();
                Ok(DirectiveSuccess::AlreadyPending(epoch))
            }
            PendingRecordInsertion::InForce => Ok(DirectiveSuccess::InForce(epoch)),
        }
    }

    /// Handles a planned record from a peer.
    pub(super) fn on_gossiped_planned_record(
        &mut self,
        from: PublicKey,
        signed: &SignedRecord,
        ticket: ReplyTicket,
    ) {
        let judgement = match self.insert_planned_record(signed) {
            Ok(PendingRecordInsertion::Inserted | PendingRecordInsertion::ApprovalsAdded) => {
                GossipJudgement::Accept
            }
            // A known record needs no forwarding: every node forwards a record when it first gets
            // it, and resends its pending records periodically.
            Ok(PendingRecordInsertion::AlreadyPending | PendingRecordInsertion::InForce) => {
                GossipJudgement::Ignore
            }
            Err(why) if why.is_peer_fault() => {
                tracing::warn!(%from, %why, "a gossiped record is invalid");
                GossipJudgement::Reject
            }
            Err(why) => {
                tracing::debug!(%from, %why, "a gossiped record is of no use here");
                GossipJudgement::Ignore
            }
        };

        self.report_judgement(ticket, judgement);
    }

    /// Adds a record to the pending ones, with this node's approval if the node gives it, and
    /// gossips the record if it is new.
    fn insert_planned_record(
        &mut self,
        received: &SignedRecord,
    ) -> Result<PendingRecordInsertion, PlannedRecordRefusal> {
        let approved_copy = self.with_own_approval(received);
        let signed = approved_copy.as_ref().unwrap_or(received);

        let now = self.now;
        let outcome = self.with_pending_records(|pending, context, seat_view| {
            let would_vote_for = |record: &PendingRecord| {
                let known_for = now.saturating_sub(record.received_at);
                seat_view.judge(&record.signed_record, known_for).is_ok()
            };
            pending.insert(context, signed, now, would_vote_for)
        });

        if outcome == Ok(PendingRecordInsertion::Inserted) {
            tracing::info!(
                epoch = %signed.record.number,
                "a planned record is waiting for a block"
            );
            self.gossip_pending_records();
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
            .any(|approval| approval.signer_key == own_key);

        if !self.should_approve(&signed.record) || has_own_approval || !self.is_authentic(signed) {
            return None;
        }

        let decision = ApprovableDecision::Record {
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

        let validators = &self.node_view.next_block_validators;
        let has_seat_now = validators.members().iter().any(is_this_node);
        let has_seat_afterwards = record.members.iter().any(is_this_node);

        // A node whose data directory has vanished approves only its own removal. That approval
        // spares its replacement the delay which a change of the validators otherwise has.
        if self.node_view.has_data_dir_vanished {
            return has_seat_now && !has_seat_afterwards;
        }

        // A validator that has sealed an epoch (stopped voting in it for good) keeps its seat. It
        // gains a vote too, if the record starts an epoch above the sealed one.
        let ended_epochs = validators.epoch()..record.number;
        let ends_sealed_epoch = self
            .driver
            .sealed_epoch()
            .is_some_and(|sealed| ended_epochs.contains(&sealed));
        let gains_vote = has_seat_afterwards && (!has_seat_now || ends_sealed_epoch);

        // A node that could not vote must not accept a seat: it would count as a failed validator.
        let is_fit = self.node_view.volume_unfit_reason.is_none() && !self.driver.is_unfit();
        let supports_all_forks =
            self.node_view.forks.newest() <= self.config.seat_change_rules.newest_supported_fork;

        gains_vote && is_fit && supports_all_forks
    }

    /// Adds approvals to the record or the motion with this hash, and gossips the record if any
    /// approval is new.
    pub(super) fn on_approvals_received(&mut self, record_hash: Hash, approvals: &[Approval]) {
        let chain = self.chain;
        let has_hash = |signed: &SignedRecord| signed.record.approval_hash(chain) == record_hash;
        let updated_record = self.with_pending_records(|pending, context, _| {
            pending.add_approvals(context, has_hash, approvals)
        });

        if updated_record.is_some() {
            tracing::info!(record = %record_hash, "a planned record gained approvals");
            self.gossip_pending_records();
        }
    }

    /// Drops the pending records that no block above the current head may carry.
    pub(super) fn drop_obsolete_records(&mut self) {
        let dropped =
            self.with_pending_records(|pending, context, _| pending.drop_obsolete(context));
        for (epoch, reason) in dropped {
            tracing::info!(%epoch, %reason, "a record is no longer waiting for a block");
        }
    }
}
