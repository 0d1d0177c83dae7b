//! The operator's proposals about owners, parameters and forks. The registry signs the record; approvers sign it at their own nodes.
//!
//! One proposal is open at a time, since whichever record takes force voids all others. Repeating it changes nothing. A change of the
//! owners replaces any other proposal, and one of parameters replaces its like.

use axolotl_common::{
    Epoch, ForkChange, ParamsChange, SignedRecord, owners::check_succession, params::ParamsRequest,
    proposal::ProposedChange, registry_api::OwnerChange,
};

use crate::{
    kernel::{
        membership::{
            Source,
            chain::TrackedChain,
            proposals::{ProposalOutcome, TrackedProposal},
        },
        observe::{
            roster::{self, Roster},
            rule_changes, snapshot,
        },
        settings::CoreSettings,
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent, effect::Output, owner_refusal::OwnerRefusal, plan::SeatChange,
        refusal::CallRefusal,
    },
};

/// Signs proposals and their withdrawals.
pub(crate) struct Proposer<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut Output,
}

impl Proposer<'_> {
    /// Returns the chain, unless a recovery or a missing signature keeps it from taking a proposal.
    fn chain(&self) -> Result<&TrackedChain, CallRefusal> {
        let chain = self
            .state
            .membership
            .chain()
            .ok_or(CallRefusal::StillForming)?;
        let recovers = self.state.recovering.is_some()
            || chain
                .pending
                .as_ref()
                .is_some_and(|signed| signed.record.kind.takes_effect_between_blocks());
        if recovers || chain.unsigned().is_some() {
            return Err(CallRefusal::ValidatorsChange);
        }
        Ok(chain)
    }

    /// Returns the number of the open proposal, if it has this motion.
    fn repeated(&self, motion: &ProposedChange) -> Option<Epoch> {
        let open = self.state.membership.chain()?.open_proposal()?;
        (open.motion == motion).then(|| open.epoch())
    }

    /// Returns the motion that a withdrawal is about: of the live proposal, or of the one that is being withdrawn already.
    fn withdrawable(&self) -> Option<&ProposedChange> {
        let mut proposals = self.state.membership.chain()?.proposals();
        let newest = proposals.next()?;
        let meant = if newest.is_alive() {
            Some(newest)
        } else {
            proposals
                .next()
                .filter(|_| newest.fate == ProposalOutcome::Open)
        };
        Some(meant?.motion)
    }

    fn add(&mut self, signed: SignedRecord) -> Epoch {
        let epoch = signed.record.number;
        self.state.membership.add(signed, Source::Planner, self.out);
        epoch
    }

    pub(crate) fn change_owners(
        &mut self,
        change: OwnerChange,
    ) -> Result<ClusterEvent, CallRefusal> {
        let epoch = match change {
            OwnerChange::Withdraw if self.withdrawable().is_none() => {
                return Err(OwnerRefusal::Unchanged.into());
            }
            OwnerChange::Withdraw => self.sign_rules(
                &ProposedChange::WITHDRAWAL,
                &SeatChange::Params {
                    change: ParamsChange::Withdraw,
                },
            )?,
            _ => self.sign_owners(&change)?,
        };
        Ok(ClusterEvent::EpochSigned {
            epoch,
            why: SeatChange::Owners { change },
        })
    }

    fn sign_owners(&mut self, change: &OwnerChange) -> Result<Epoch, CallRefusal> {
        let (state, chain, now) = (&*self.state, self.chain()?, self.out.at.now);
        let roster = Roster {
            state,
            chain,
            observed: &snapshot::observe(state, now, None),
        };
        let (members, ownership) = match (change, chain.validators.ownership()) {
            (OwnerChange::Init { owners }, None) => {
                let (members, first) = roster.first(owners)?;
                let has_seats = chain
                    .ownerships()
                    .any(|proposed| proposed.seats == first.seats);
                if let Some(epoch) = self
                    .repeated(&ProposedChange::from(&first))
                    .filter(|_| has_seats)
                {
                    return Ok(epoch);
                }
                (members, first)
            }
            (_, None) => return Err(OwnerRefusal::NoOwners.into()),
            (_, Some(old)) => {
                let (shares, fault_model) = roster::wanted(old, change)?;
                if let Some(epoch) = self.repeated(&ProposedChange::Owners {
                    shares: shares.clone(),
                    fault_model,
                }) {
                    return Ok(epoch);
                }
                roster.changed(old, &shares, fault_model)?
            }
        };
        let signed = chain.sign_next(
            members,
            Some(Box::new(ownership)),
            state.head(now),
            self.settings,
        );
        let signed = signed.ok_or(CallRefusal::ValidatorsChange)?;
        check_succession(&chain.document.chain(), &chain.validators, &signed.record)
            .map_err(OwnerRefusal::from)?;
        Ok(self.add(signed))
    }

    /// Activates a fork, or cancels that. An activation that no block carries yet is withdrawn.
    pub(crate) fn change_forks(&mut self, change: ForkChange) -> Result<ClusterEvent, CallRefusal> {
        if change == ForkChange::Cancel
            && matches!(
                self.withdrawable(),
                Some(ProposedChange::Fork(ForkChange::Activate(_)))
            )
        {
            return self.change_params(ParamsChange::Withdraw);
        }
        let why = SeatChange::Fork { change };
        Ok(ClusterEvent::EpochSigned {
            epoch: self.sign_rules(&ProposedChange::Fork(change), &why)?,
            why,
        })
    }

    pub(crate) fn set_params(
        &mut self,
        mut request: ParamsRequest,
    ) -> Result<ClusterEvent, CallRefusal> {
        let chain = self.chain()?;
        // An administrator in the older form could never be replaced, nor replace one.
        let is_supported =
            rule_changes::lacking(self.state, chain, |versions| !versions.charter).is_empty();
        if chain.is_governed() && (is_supported || self.state.params(chain).newest().permissions) {
            request.values.administrators = request.values.administrator_changes();
        }
        self.change_params(ParamsChange::Set(Box::new(request)))
    }

    /// Withdraws the parameters that wait for a block, or else cancels those that are scheduled.
    pub(crate) fn cancel_params(&mut self) -> Result<ClusterEvent, CallRefusal> {
        let schedule = self
            .state
            .params(self.chain()?)
            .as_of(self.state.head(self.out.at.now));
        self.change_params(match self.withdrawable() {
            Some(ProposedChange::Params(ParamsChange::Set(_))) if schedule.next.is_none() => {
                ParamsChange::Withdraw
            }
            _ => schedule.cancellation(),
        })
    }

    fn change_params(&mut self, change: ParamsChange) -> Result<ClusterEvent, CallRefusal> {
        let (motion, why) = (
            ProposedChange::Params(change.clone()),
            SeatChange::Params { change },
        );
        Ok(ClusterEvent::EpochSigned {
            epoch: self.sign_rules(&motion, &why)?,
            why,
        })
    }

    fn sign_rules(
        &mut self,
        motion: &ProposedChange,
        why: &SeatChange,
    ) -> Result<Epoch, CallRefusal> {
        if let Some(epoch) = self.repeated(motion) {
            return Ok(epoch);
        }
        let now = self.out.at.now;
        rule_changes::check(self.state, why, now)?;
        let chain = self.chain()?;
        let is_replaced = |other: &TrackedProposal<'_>| {
            *motion == ProposedChange::WITHDRAWAL
                || other.motion == motion
                || matches!(
                    (motion, other.motion),
                    (ProposedChange::Params(_), ProposedChange::Params(_))
                )
        };
        let is_due = |other: &TrackedProposal<'_>| {
            other.fate == ProposalOutcome::Open
                || snapshot::observe(self.state, now, None).follow_up.is_some()
        };
        if let Some(other) = chain
            .proposals()
            .next()
            .filter(|other| other.is_alive() && !is_replaced(other) && is_due(other))
        {
            return Err(CallRefusal::ProposalOpen {
                epoch: other.epoch(),
                change: other.describe(),
            });
        }
        let signed = why
            .rules()
            .and_then(|kind| chain.sign_rules(kind, self.state.head(now), self.settings));
        Ok(self.add(signed.ok_or(CallRefusal::ValidatorsChange)?))
    }
}
