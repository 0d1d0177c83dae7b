//! Changes of the chain's forks, parameters and owners, and the owners' endorsements.

use axolotl_common::{
    ForkChange,
    params::ParamsRequest,
    registry_api::{AcceptedChangeResponse, EndorsementRequest, Notice, OwnerChange},
};

use super::RegistryCore;
use crate::{
    kernel::handlers::{endorsing, proposals::GovernanceProposalHandler},
    types::{
        call::CallError,
        cluster_event::ClusterEvent,
        effect::{ClockReadings, InputOutcome},
        refusal::CallRefusal,
    },
};

/// The changes of forks, parameters and owners. [`RegistryCore::governance`] returns this handle.
#[derive(Debug)]
pub struct GovernanceInputs<'a> {
    pub(super) core: &'a mut RegistryCore,
}

impl GovernanceInputs<'_> {
    /// `POST /forks` and `DELETE /forks`: signs a record that activates a fork of Ethereum, or
    /// cancels a scheduled activation.
    pub fn change_forks(
        &mut self,
        at: ClockReadings,
        change: ForkChange,
    ) -> InputOutcome<Result<AcceptedChangeResponse, CallError>> {
        self.propose_with(at, |proposer| proposer.change_forks(change))
    }

    /// `POST /params`: signs a record with new parameters.
    pub fn set_params(
        &mut self,
        at: ClockReadings,
        request: ParamsRequest,
    ) -> InputOutcome<Result<AcceptedChangeResponse, CallError>> {
        self.propose_with(at, |proposer| proposer.set_params(request))
    }

    /// `DELETE /params`: signs a record that withdraws the pending parameter record, which no block
    /// carries yet. If none is pending, the new record cancels the scheduled change.
    pub fn cancel_params(
        &mut self,
        at: ClockReadings,
    ) -> InputOutcome<Result<AcceptedChangeResponse, CallError>> {
        self.propose_with(at, |proposer| proposer.cancel_params())
    }

    /// `POST /owners`: signs a record that changes the owners, once they approve it.
    pub fn change_owners(
        &mut self,
        at: ClockReadings,
        change: OwnerChange,
    ) -> InputOutcome<Result<AcceptedChangeResponse, CallError>> {
        self.propose_with(at, |proposer| proposer.change_owners(change))
    }

    /// `POST /endorsements`.
    pub fn endorse(
        &mut self,
        at: ClockReadings,
        request: EndorsementRequest,
    ) -> InputOutcome<Result<Notice, CallError>> {
        self.core.turn(at, |core, out| {
            Ok(endorsing::submit(&mut core.cluster.kernel, request, out)?)
        })
    }

    /// Lets `sign` propose a record, unless this registry must not act.
    fn propose_with(
        &mut self,
        at: ClockReadings,
        sign: impl FnOnce(&mut GovernanceProposalHandler<'_>) -> Result<ClusterEvent, CallRefusal>,
    ) -> InputOutcome<Result<AcceptedChangeResponse, CallError>> {
        self.core.turn(at, |core, out| {
            if !core.may_act(at.monotonic_now) {
                return Err(CallRefusal::ValidatorsChange.into());
            }
            // A proposal is checked against the forks and parameters, and shaped by them.
            let chain = core.cluster.kernel.membership.chain();
            if chain.is_some_and(|chain| chain.lacks_past()) {
                return Err(CallRefusal::PastUnknown.into());
            }

            let decision = sign(&mut GovernanceProposalHandler {
                state: &mut core.cluster.kernel,
                settings: &core.settings,
                out,
            })?;
            Ok(core.operator(out).announce_decision(&decision))
        })
    }
}
