//! The lease, which decides which of several running registries may act.

use axolotl_common::recovery::Ballot;

use super::RegistryCore;
use crate::{
    Now,
    kernel::observe::fences,
    types::{
        call::CallError,
        effect::{ClockReadings, Effect, InputOutcome},
    },
};

/// The renewals of the lease. [`RegistryCore::lease`] returns this handle.
#[derive(Debug)]
pub struct LeaseInputs<'a> {
    pub(super) core: &'a mut RegistryCore,
}

impl LeaseInputs<'_> {
    /// Records that this start of the registry holds the lease until `until`, after which the lease
    /// is lost. `ballot_in_lease` is the ballot (the number of a recovery attempt) that the lease
    /// names. Returns the ballot that the next renewal should name.
    ///
    /// `until` counts from before the renewal was sent, so that a late answer does not extend the
    /// lease.
    pub fn hold(
        &mut self,
        at: ClockReadings,
        until: Now,
        ballot_in_lease: Option<Ballot>,
    ) -> InputOutcome<Result<Option<Ballot>, CallError>> {
        self.core.turn(at, |core, out| {
            let was_lapsed = core.cluster.kernel.lease_fence(at.monotonic_now).is_some();
            core.cluster.kernel.lease_expires_at = until;
            if core.cluster.kernel.lease_fence(at.monotonic_now).is_some() {
                return Ok(None);
            }

            if was_lapsed {
                out.push(Effect::Replan);
                // Nodes may have registered while the lease had lapsed.
                core.registrar(out).form_genesis_if_ready()?;
            }

            let chain = core.cluster.kernel.membership.chain();
            let validators = chain.map(|chain| &chain.validators_in_force);
            Ok(core.recovery.read_lease(validators, ballot_in_lease))
        })
    }

    /// Records the ballot that the lease of a single machine names, and returns the ballot that it
    /// should name. From the first call on, a ballot sends no directive before the lease names it.
    pub fn sync_local(&mut self, ballot_in_lease: Option<Ballot>) -> Option<Ballot> {
        let state = &self.core.cluster.kernel;
        let validators = state
            .membership
            .chain()
            .map(|chain| &chain.validators_in_force);
        let runs_all_validators = fences::runs_all_validators(state);
        self.core
            .recovery
            .read_local_lease(validators, ballot_in_lease, runs_all_validators)
    }
}
