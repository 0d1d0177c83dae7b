//! Handles the operator's proposals to change owners, parameters or forks. The registry signs the
//! record of a proposal, and the approvers sign it at their own nodes.
//!
//! A *withdrawal* is a record that changes nothing, and only supersedes the proposal before it.
//!
//! Only one proposal is open at a time, because the record that comes into force voids all others.
//! Repeating the open proposal changes nothing. A change of the owners replaces any other proposal,
//! and a change of parameters replaces another change of parameters.

use axolotl_common::{
    Epoch, ForkChange, ParamsChange, SignedRecord, params::ParamsRequest, proposal::ProposedChange,
    registry_api::OwnerChange, sim_assert,
};

use crate::{
    kernel::{
        membership::{
            EpochRecordSource,
            chain::TrackedChain,
            proposals::{GovernanceProposalOutcome, TrackedGovernanceProposal},
        },
        observe::{
            roster::{self, ProposedValidatorsBuilder},
            rule_changes, snapshot,
        },
        recovery::missing_owners,
        settings::CoreSettings,
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::{ClockReadings, EffectCollector},
        owner_refusal::OwnershipCallRefusal,
        plan::SeatChange,
        refusal::{CallRefusal, RecoveryRefusal},
    },
};

/// Signs proposals and their withdrawals.
pub(crate) struct GovernanceProposalHandler<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut EffectCollector,
}

impl GovernanceProposalHandler<'_> {
    /// Returns the chain, unless it cannot take a proposal now: during a recovery, or while a
    /// record waits for its signature.
    fn chain_ready_for_proposal(&self) -> Result<&TrackedChain, CallRefusal> {
        let chain = self
            .state
            .membership
            .chain()
            .ok_or(CallRefusal::StillForming)?;

        let has_pending_recovery_record = chain
            .pending_epoch_record
            .as_ref()
            .is_some_and(|signed| signed.record.kind.takes_effect_between_blocks());
        let is_recovering =
            self.state.recovery_in_progress.is_some() || has_pending_recovery_record;

        // A recovery that waits for missing owners never ends by itself, so the refusal must not
        // suggest a retry.
        if is_recovering
            && let Some(cluster) =
                snapshot::recovery_view(self.state, self.out.input_time.monotonic_now, None)
            && let Some(missing) = missing_owners(&cluster)
        {
            return Err(RecoveryRefusal::OwnersMissing(missing).into());
        }

        if is_recovering || chain.unsigned_record().is_some() {
            return Err(CallRefusal::ValidatorsChange);
        }
        Ok(chain)
    }

    /// Returns the number of the open proposal, if it makes this change.
    fn open_proposal_with(&self, proposed: &ProposedChange) -> Option<Epoch> {
        let proposal = self.state.membership.chain()?.open_proposal()?;
        (proposal.change == proposed).then(|| proposal.epoch())
    }

    /// Returns the change that a request to withdraw refers to: the change of the proposal that may
    /// still take effect, or of the proposal that is already being withdrawn.
    fn change_to_withdraw(&self) -> Option<&ProposedChange> {
        let mut proposals = self.state.membership.chain()?.proposals();
        let newest = proposals.next()?;
        if newest.may_take_effect() {
            return Some(newest.change);
        }

        // If the newest proposal is open and yet has no change that may take effect, it is itself a
        // withdrawal. It withdraws the proposal before it.
        if newest.outcome == GovernanceProposalOutcome::Open {
            return Some(proposals.next()?.change);
        }
        None
    }

    /// Stores a record as the pending one, and returns its number.
    fn store_as_pending(&mut self, signed: SignedRecord) -> Epoch {
        sim_assert!(
            self.state.recovery_in_progress.is_none(),
            "no proposal is signed during a recovery"
        );

        let epoch = signed.record.number;
        self.state
            .membership
            .add_record(signed, EpochRecordSource::Planner, self.out);
        epoch
    }

    /// Proposes a change of the owners, or withdraws a proposal.
    pub(crate) fn change_owners(
        &mut self,
        change: OwnerChange,
    ) -> Result<ClusterEvent, CallRefusal> {
        let epoch = if matches!(change, OwnerChange::Withdraw) {
            if self.change_to_withdraw().is_none() {
                return Err(OwnershipCallRefusal::Unchanged.into());
            }
            let withdrawal = SeatChange::Params {
                change: ParamsChange::Withdraw,
            };
            self.sign_rule_change(&ProposedChange::WITHDRAWAL, &withdrawal)?
        } else {
            self.sign_owner_change(&change)?
        };

        Ok(ClusterEvent::EpochSigned {
            epoch,
            why: SeatChange::Owners { change },
        })
    }

    /// Signs a record that changes the owners, and returns its number. If the open proposal already
    /// makes this change, returns that proposal's number instead.
    fn sign_owner_change(&mut self, change: &OwnerChange) -> Result<Epoch, CallRefusal> {
        let state = &*self.state;
        let chain = self.chain_ready_for_proposal()?;
        let ClockReadings {
            monotonic_now: now,
            wall_ms,
        } = self.out.input_time;
        let observed = snapshot::observe(state, now, None);
        let roster = ProposedValidatorsBuilder {
            state,
            chain,
            observed: &observed,
        };

        let (members, ownership) = match (change, chain.validators_in_force.ownership()) {
            (
                OwnerChange::Init {
                    owners,
                    fault_model,
                },
                None,
            ) => {
                let (members, first_ownership) = roster.with_first_owners(owners, *fault_model)?;

                // A `ProposedChange` says only how many seats each owner has. To recognise a
                // repeated request, also compare which validator belongs to which owner.
                let are_same_seats_proposed = chain
                    .ownerships()
                    .any(|proposed| proposed.seats == first_ownership.seats);
                let proposed = ProposedChange::from(&first_ownership);
                if are_same_seats_proposed && let Some(epoch) = self.open_proposal_with(&proposed) {
                    return Ok(epoch);
                }
                (members, first_ownership)
            }
            (_, None) => return Err(OwnershipCallRefusal::NoOwners.into()),
            (_, Some(current_ownership)) => {
                let (shares, fault_model) = roster::requested_shares(current_ownership, change)?;
                let proposed = ProposedChange::Owners {
                    shares: shares.clone(),
                    fault_model,
                };
                if let Some(epoch) = self.open_proposal_with(&proposed) {
                    return Ok(epoch);
                }
                roster.with_shares(current_ownership, &shares, fault_model)?
            }
        };

        let head = state.head(now);
        let signed = chain
            .sign_next(
                members,
                Some(Box::new(ownership)),
                head,
                wall_ms,
                self.settings,
            )?
            .ok_or(CallRefusal::ValidatorsChange)?;
        Ok(self.store_as_pending(signed))
    }

    /// Proposes to activate a fork, or to cancel an activation. An activation that no block carries
    /// yet is withdrawn instead of cancelled.
    pub(crate) fn change_forks(&mut self, change: ForkChange) -> Result<ClusterEvent, CallRefusal> {
        let cancels_proposed_activation = change == ForkChange::Cancel
            && matches!(
                self.change_to_withdraw(),
                Some(ProposedChange::Fork(ForkChange::Activate(_)))
            );
        if cancels_proposed_activation {
            return self.change_params(ParamsChange::Withdraw);
        }

        let why = SeatChange::Fork { change };
        let epoch = self.sign_rule_change(&ProposedChange::Fork(change), &why)?;
        Ok(ClusterEvent::EpochSigned { epoch, why })
    }

    /// Proposes new values for parameters of the chain.
    pub(crate) fn set_params(
        &mut self,
        mut request: ParamsRequest,
    ) -> Result<ClusterEvent, CallRefusal> {
        let chain = self.chain_ready_for_proposal()?;

        // If owners or offline keys govern the chain, convert `permissions_administrator`, which the
        // command line of 0.7 sends, into `administrators`. An administrator that is set through the
        // former could never be replaced, and could not replace an existing administrator.
        if chain.is_governed() {
            request.new_values.administrator_changes = request.new_values.administrator_changes();
        }

        self.change_params(ParamsChange::Set(Box::new(request)))
    }

    /// Cancels the parameters that are scheduled. If none are, withdraws proposed parameters that
    /// no block carries yet.
    pub(crate) fn cancel_params(&mut self) -> Result<ClusterEvent, CallRefusal> {
        let chain = self.chain_ready_for_proposal()?;
        let head = self.state.head(self.out.input_time.monotonic_now);
        let schedule = chain.params.as_of(head);

        let has_proposed_params = matches!(
            self.change_to_withdraw(),
            Some(ProposedChange::Params(ParamsChange::Set(_)))
        );
        let change = if has_proposed_params && schedule.scheduled_params.is_none() {
            ParamsChange::Withdraw
        } else {
            schedule.cancellation()
        };
        self.change_params(change)
    }

    fn change_params(&mut self, change: ParamsChange) -> Result<ClusterEvent, CallRefusal> {
        let proposed = ProposedChange::Params(change.clone());
        let why = SeatChange::Params { change };
        let epoch = self.sign_rule_change(&proposed, &why)?;
        Ok(ClusterEvent::EpochSigned { epoch, why })
    }

    /// Signs a record that changes forks or parameters, or a withdrawal, and returns its number. If
    /// the open proposal already makes the change `proposed`, returns that proposal's number instead.
    fn sign_rule_change(
        &mut self,
        proposed: &ProposedChange,
        change: &SeatChange,
    ) -> Result<Epoch, CallRefusal> {
        if let Some(epoch) = self.open_proposal_with(proposed) {
            return Ok(epoch);
        }

        let ClockReadings {
            monotonic_now: now,
            wall_ms,
        } = self.out.input_time;
        rule_changes::check(self.state, change, now)?;
        let chain = self.chain_ready_for_proposal()?;

        // The new record would void the newest proposal. Refuse if that proposal is open or about
        // to be signed again, unless the requested change is meant to replace it.
        let is_open_or_awaits_reissue = |proposal: &TrackedGovernanceProposal<'_>| {
            proposal.outcome == GovernanceProposalOutcome::Open
                || snapshot::observe(self.state, now, None)
                    .governance_proposal_follow_up
                    .is_some()
        };
        if let Some(newest) = chain.proposals().next()
            && newest.may_take_effect()
            && !may_replace(proposed, newest.change)
            && is_open_or_awaits_reissue(&newest)
        {
            return Err(CallRefusal::ProposalOpen {
                epoch: newest.epoch(),
                change: newest.describe(),
            });
        }

        let kind = change
            .rule_change_kind()
            .ok_or(CallRefusal::ValidatorsChange)?;
        let signed = chain
            .sign_rules(kind, self.state.head(now), wall_ms, self.settings)?
            .ok_or(CallRefusal::ValidatorsChange)?;
        Ok(self.store_as_pending(signed))
    }
}

/// Returns whether a proposal about forks or parameters, or a withdrawal, may replace an earlier one.
fn may_replace(proposed: &ProposedChange, earlier: &ProposedChange) -> bool {
    let both_change_params = matches!(
        (proposed, earlier),
        (ProposedChange::Params(_), ProposedChange::Params(_))
    );
    *proposed == ProposedChange::WITHDRAWAL || earlier == proposed || both_change_params
}
