//! Uses the registry's lease as evidence of which store is the newest.
//!
//! Where a runtime may start the registry on another machine, only one start at a time holds the
//! lease. The lease names the newest ballot of the start that acted last, and no directive of a
//! ballot is sent before the lease names that ballot.
//!
//! So a start whose store knows the named ballot has the newest store, and may recover even if few
//! validators are left to confirm that. Any other start has an outdated copy of the store, and
//! waits for an operator.

use axolotl_common::{ValidatorSet, recovery::Ballot, registry_api::RecoveryPhase};

use super::{RecoveryClusterView, RecoveryStep, machine::Recovery, report::RecoverySummary};
use crate::{mutant, types::recovery_state::DurableRecoveryState};

/// What the lease says about the registry that acted last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LeaseEvidence {
    /// No lease is needed, or this start has not held it yet.
    #[default]
    Absent,
    /// The lease names no ballot, because no registry has acted since it was created.
    Blank,
    /// The lease names this ballot. Attempt 0 stands for a start that has opened no ballot.
    NamesBallot(Ballot),
}

impl Recovery {
    /// Records the ballot (the number of a recovery attempt) that is written in the lease which
    /// this registry holds. Returns the ballot that the lease should name from now on, or `None`
    /// while this store may not be the newest.
    pub fn read_lease(
        &mut self,
        validators: Option<&ValidatorSet>,
        ballot_in_lease: Option<Ballot>,
    ) -> Option<Ballot> {
        self.lease_evidence =
            ballot_in_lease.map_or(LeaseEvidence::Blank, LeaseEvidence::NamesBallot);

        let start = self.current_start()?;
        if self
            .durable_state
            .ballot_state
            .store_provenance
            .is_unconfirmed()
        {
            return None;
        }

        let is_newest_store = if ballot_in_lease.is_some() {
            self.evidence_of_newer_store().is_none()
        } else {
            // A lease without a ballot does not show which store is the newest. As without a lease,
            // this run of the registry must be continuing a recovery, or have been accepted by a
            // quorum.
            self.is_open() || self.doubt_about_store(validators?, start).is_none()
        };

        let next_ballot = self.durable_state.ballot_state.next_ballot(start);
        let newest_own_ballot = Ballot {
            attempt_number: next_ballot.attempt_number - 1,
            ..next_ballot
        };
        is_newest_store.then_some(newest_own_ballot)
    }

    /// Works like [`Self::read_lease`], for a lease that is kept beside the nodes' data on one
    /// machine. Such a lease is evidence only while every validator runs on that machine.
    ///
    /// A lease that another store wrote is treated as blank. A quorum must then accept this start,
    /// as if there were no lease.
    pub fn read_local_lease(
        &mut self,
        validators: Option<&ValidatorSet>,
        ballot_in_lease: Option<Ballot>,
        runs_all_validators: bool,
    ) -> Option<Ballot> {
        self.can_lease_prove_newest_store = runs_all_validators && !mutant!(LocalLeaseIgnored);
        let known_ballot = ballot_in_lease.filter(|ballot| self.store_knows(ballot));
        self.read_lease(validators, known_ballot)
    }

    /// Returns whether the store knows the start and the attempt of a ballot from the lease.
    fn store_knows(&self, ballot: &Ballot) -> bool {
        let DurableRecoveryState {
            registry_starts: starts,
            ballot_state,
            ..
        } = &self.durable_state;
        starts.contains(&ballot.opening_registry_run)
            && (ballot.attempt_number == 0 || ballot_state.knows(ballot))
    }

    /// Returns a reason to wait if the lease names a ballot that this store does not know. There is
    /// none during a takeover, because the operator has then decided that this store continues.
    pub(super) fn evidence_of_newer_store(&self) -> Option<RecoverySummary> {
        let LeaseEvidence::NamesBallot(ballot) = self.lease_evidence else {
            return None;
        };

        let intent = self.durable_state.ballot_state.current_attempt;
        let is_taking_over = intent.is_some_and(|intent| intent.is_takeover);
        if self.store_knows(&ballot) || is_taking_over || mutant!(NewerStoreIgnored) {
            return None;
        }
        Some(RecoverySummary::NewerStore { ballot })
    }

    /// Returns whether directives of `ballot` may be sent: the lease names it, or there is none.
    pub(super) fn lease_allows(&self, ballot: Ballot) -> bool {
        self.lease_evidence == LeaseEvidence::Absent
            || self.lease_evidence == LeaseEvidence::NamesBallot(ballot)
    }

    /// Waits until the lease names the ballot of the open recovery.
    pub(super) fn await_lease(&mut self, cluster: &RecoveryClusterView<'_>) -> RecoveryStep {
        match self.evidence_of_newer_store() {
            Some(reason) => self.show_doubtful_store(cluster, &reason),
            None => self.set_status(
                cluster,
                RecoveryPhase::Surveying,
                &RecoverySummary::QuorumMissing,
            ),
        }
        RecoveryStep::Wait
    }
}
