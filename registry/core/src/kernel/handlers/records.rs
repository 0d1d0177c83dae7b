//! Signs the epoch records that the planner asks for, and follows the epochs that nodes report.
//!
//! A signed record is *pending* until it comes into force, or becomes *void* because no block can
//! carry it any more. The *successor* of an epoch is the record that ended it.

use axolotl_common::{
    Approval, Epoch, Hash, Height, Member, PublicKey, SignedRecord, membership::PlannedRecordFault,
    registry_api::Directive,
};

use crate::{
    kernel::{
        membership::{
            EpochRecordSource,
            chain::TrackedChain,
            disruption::DisruptionBudget,
            proposals::{GovernanceProposalOutcome, TrackedGovernanceProposal},
        },
        observe::{budget, fences, roster::ProposedValidatorsBuilder, snapshot},
        settings::CoreSettings,
        state::KernelState,
    },
    mutant,
    types::{
        cluster_event::ClusterEvent,
        effect::{ClockReadings, Effect, EffectCollector},
        plan::SeatChange,
    },
};

/// Returns whether the disruption budget that Kubernetes has applied is strict enough for a record
/// with these members. If not, requests a stricter budget, for which the record must wait.
pub(crate) fn ensure_disruption_budget(
    state: &mut KernelState,
    members: &[Member],
    out: &mut EffectCollector,
) -> bool {
    let applied = match state.disruption_budget_tracker.applied_budget().cloned() {
        Some(applied) => applied,
        // A registry that uses a lease runs on Kubernetes and needs a budget. None has been applied
        // yet, so compare with an empty budget.
        None if state.rules.uses_leadership_lease => DisruptionBudget::default(),
        None => return true,
    };

    // Record the members as a possible next validator set first, so that the required budget takes
    // them into account.
    state.disruption_budget_tracker.set_waiting_members(members);
    let required = budget::disruption_budget(state);

    // The budget must keep enough validators, and must not count a node that loses its seat.
    let is_sufficient = applied.min_available_validators >= required.min_available_validators
        && applied.validators.is_disjoint(&required.non_validators);
    if is_sufficient {
        state.disruption_budget_tracker.clear_waiting_members();
    } else {
        // This effect also wakes the task that applies the budget.
        out.push(Effect::NotifyStreams);
    }
    is_sufficient
}

/// Signs planned records, and tracks them until they are in force or void.
pub(crate) struct EpochRecordHandler<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut EffectCollector,
}

impl EpochRecordHandler<'_> {
    /// Checks whether the pending record has come into force or become void, and whether the store
    /// lacks an epoch that validators report.
    pub(crate) fn follow_epochs(&mut self) {
        let reports = fences::chain_reports(self.state, self.out.input_time.monotonic_now);
        let has_pending_record_settled = self
            .state
            .membership
            .settle_pending_record(&reports, self.out);
        if !has_pending_record_settled {
            self.request_missing_epoch();
        }
        self.request_final_approvals(has_pending_record_settled);
    }

    /// Asks the validators for the copy of a proposal that a block has finalised. The stored copy
    /// may lack approvals, because the block can come before a heartbeat reports the last of them.
    fn request_final_approvals(&mut self, has_pending_record_settled: bool) {
        let Some(chain) = self.state.membership.chain() else {
            return;
        };
        if !chain.is_governed() {
            return;
        }

        let incomplete_proposal = chain
            .proposals()
            .filter(|proposal| proposal.outcome == GovernanceProposalOutcome::InForce)
            .find(|proposal| {
                let has_just_taken_force = has_pending_record_settled
                    && proposal.epoch() == chain.validators_in_force.epoch();
                proposal.lacks_owner_approvals() || has_just_taken_force
            });
        if let Some(ended_epoch) =
            incomplete_proposal.map(|proposal| proposal.preceding_validator_set.epoch())
        {
            self.request_successor(Some(ended_epoch));
        }
    }

    /// Stores the approvals of the open proposal that a validator reports in its heartbeat.
    pub(crate) fn on_reported_approvals(
        &mut self,
        reporter: &PublicKey,
        record_hash: Hash,
        approvals: &[Approval],
    ) {
        let Some(chain) = self.state.membership.chain() else {
            return;
        };
        if !chain.validators_in_force.contains(reporter) {
            return;
        }
        let Some(proposal) = chain.open_proposal() else {
            return;
        };

        if proposal
            .signed_record
            .record
            .approval_hash(&chain.genesis_document.chain())
            == record_hash
        {
            let epoch = proposal.epoch();
            self.state
                .membership
                .add_approvals(epoch, approvals, self.out);
        }
    }

    /// Asks the validators for the next epoch's record if they are ahead of the store, or else for
    /// the next record of the past that the store lacks.
    fn request_missing_epoch(&mut self) {
        if fences::outdated_store(self.state, self.out.input_time.monotonic_now).is_some() {
            self.request_successor(None);
        } else if let Some(epoch) = self.state.membership.next_past_epoch_to_ask_for()
            && !mutant!(PastNotLearned)
        {
            self.request_successor(Some(epoch));
        }
    }

    /// Asks the validators for the record that ended `epoch`, which defaults to the store's epoch
    /// in force. Does nothing if they were asked a moment ago.
    fn request_successor(&mut self, epoch: Option<Epoch>) {
        let now = self.out.input_time.monotonic_now;
        let Some(validators) = self.state.membership.start_successor_poll(now) else {
            return;
        };

        let epoch = epoch.unwrap_or(validators.epoch());
        for member in validators.members() {
            if let Some(label) = self.state.nodes.labels().get(&member.public_key).cloned() {
                self.state
                    .nodes
                    .queue_directive(&label, Directive::Successor { epoch });
            }
        }
        self.out.push(Effect::NotifyStreams);
    }

    /// Handles the record that a node sends in answer to [`Directive::Successor`].
    pub(crate) fn on_successor_record(&mut self, sender: PublicKey, signed: SignedRecord) {
        if self.state.membership.has_or_gets_seat(&sender) {
            self.state
                .membership
                .add_approvals(signed.record.number, &signed.approvals, self.out);
        }

        // The store may be several epochs behind, so ask for the next one right away.
        let is_learned = self
            .state
            .membership
            .on_successor_reported(sender, signed, self.out);
        if is_learned {
            self.request_missing_epoch();
        }
    }

    /// Signs a record with these members, unless the pending record already names them.
    ///
    /// `members` is ignored if `change` repeats a proposal, or changes forks or parameters. For the
    /// latter see [`TrackedChain::sign_rules`].
    pub(crate) fn propose(&mut self, members: Vec<Member>, change: SeatChange) {
        let ClockReadings {
            monotonic_now: now,
            wall_ms,
        } = self.out.input_time;

        // Check the lease again: it may have expired during earlier actions of the same plan.
        if !self.state.holds_lease(now) {
            return;
        }
        let head = self.state.head(now);
        let Some(chain) = self.state.membership.chain() else {
            return;
        };

        let signed = if let Some(kind) = change.rule_change_kind() {
            // The planner changes forks or parameters only to repeat or withdraw an earlier
            // proposal. A record that is pending now was requested by the operator after the plan
            // was made, and must not be superseded.
            if chain.pending_epoch_record.is_some() {
                return;
            }
            chain.sign_rules(kind, head, wall_ms, self.settings)
        } else if let SeatChange::Reissued {
            voided_epoch: voided,
        } = change
        {
            self.sign_reissued_proposal(chain, voided, head)
        } else {
            let ownership = self
                .state
                .endorsements
                .next_ownership(&chain.validators_in_force, &members);
            chain.sign_next(members, ownership, head, wall_ms, self.settings)
        };
        let signed = match signed {
            Ok(Some(signed)) => signed,
            Ok(None) => return,
            // An owner may have revoked the new member since the plan was made, for example.
            Err(fault) => {
                tracing::warn!(%fault, code = fault.code(), "a planned change of the validators is dropped");
                return;
            }
        };

        let epoch = signed.record.number;
        self.state
            .membership
            .add_record(signed, EpochRecordSource::Planner, self.out);
        self.out
            .event(&ClusterEvent::EpochSigned { epoch, why: change });
    }

    /// Signs a new record for a change of the owners whose record `voided` became void because
    /// another record took force first. Returns `None` if the change can no longer be made.
    fn sign_reissued_proposal(
        &self,
        chain: &TrackedChain,
        voided: Epoch,
        head: Height,
    ) -> Result<Option<SignedRecord>, PlannedRecordFault> {
        let state = &*self.state;
        let ClockReadings {
            monotonic_now: now,
            wall_ms,
        } = self.out.input_time;
        let observed = snapshot::observe(state, now, None);

        // The operator may have withdrawn the proposal since the plan was made.
        let proposal = chain
            .proposal(voided)
            .filter(TrackedGovernanceProposal::may_take_effect);

        let roster = ProposedValidatorsBuilder {
            state,
            chain,
            observed: &observed,
        };
        let reissued = proposal.and_then(|proposal| roster.reissue(&proposal).ok());
        let Some((members, ownership)) = reissued else {
            return Ok(None);
        };

        chain.sign_next(
            members,
            Some(Box::new(ownership)),
            head,
            wall_ms,
            self.settings,
        )
    }
}
