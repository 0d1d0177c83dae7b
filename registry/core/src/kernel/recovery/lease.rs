//! The lease of a cluster as evidence of which store is the newest.
//!
//! Where an engine may start the registry elsewhere, one start at a time holds a lease. It names the newest ballot of
//! the start that acted last, and a ballot sends no directive before the lease names it. So a start whose store knows
//! the named ballot has the newest store, however few of the validators are left that have met an earlier start. Any
//! other start has a copy, and waits for an operator.

use axolotl_common::{ValidatorSet, recovery::Ballot, registry_api::RecoveryPhase};

use super::{ClusterView, RecoveryStep, machine::Recovery, report::Summary};
use crate::{mutant, types::recovery_state::DurableRecoveryState};

/// What the lease says about the registry that acted last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Lease {
    /// No lease is needed, or this start has not held it yet.
    #[default]
    Absent,
    /// It names no ballot: no registry has acted since it was made.
    Blank,
    /// It names this ballot. Attempt 0 stands for a start that has opened none.
    Names(Ballot),
}

impl Recovery {
    /// Handles the ballot that the lease names while this start holds it. Returns the one that it should name; `None`
    /// while this store may not be the newest.
    pub fn read_lease(
        &mut self,
        set: Option<&ValidatorSet>,
        named: Option<Ballot>,
    ) -> Option<Ballot> {
        self.lease = named.map_or(Lease::Blank, Lease::Names);
        let start = self.start()?;
        if self.memory.ledger.provenance.is_unconfirmed() {
            return None;
        }
        let is_newest = match named {
            Some(_) => self.newer_store().is_none(),
            // As without a lease: a quorum has met this start, or it goes on with a recovery.
            None => self.is_open() || self.is_unmet(set?, start).is_none(),
        };
        let next = self.memory.ledger.next(start);
        let newest = Ballot {
            attempt: next.attempt - 1,
            ..next
        };
        is_newest.then_some(newest)
    }

    /// As [`Self::read_lease`], for a lease that lies beside the nodes' data on one machine. It `counts` only while every
    /// validator runs there. One of another store proves nothing: then a quorum must meet this start, as without a lease.
    pub fn read_local_lease(
        &mut self,
        set: Option<&ValidatorSet>,
        named: Option<Ballot>,
        counts: bool,
    ) -> Option<Ballot> {
        self.lease_counts = counts && !mutant!(LocalLeaseIgnored);
        let known = named.filter(|ballot| self.knows(ballot));
        self.read_lease(set, known)
    }

    fn knows(&self, ballot: &Ballot) -> bool {
        let DurableRecoveryState { starts, ledger, .. } = &self.memory;
        starts.contains(&ballot.start) && (ballot.attempt == 0 || ledger.knows(ballot))
    }

    /// Returns the ballot that the lease names, if this store does not know it. A take-over goes on from whatever there
    /// was.
    pub(super) fn newer_store(&self) -> Option<Summary> {
        let Lease::Names(ballot) = self.lease else {
            return None;
        };
        let takes_over = self
            .memory
            .ledger
            .intent
            .is_some_and(|intent| intent.take_over);
        let is_newest = self.knows(&ballot) || takes_over || mutant!(NewerStoreIgnored);
        (!is_newest).then_some(Summary::NewerStore { ballot })
    }

    /// Whether directives of a ballot may be sent.
    pub(super) fn is_named(&self, ballot: Ballot) -> bool {
        [Lease::Absent, Lease::Names(ballot)].contains(&self.lease)
    }

    /// Waits until the lease names the ballot of the recovery under way.
    pub(super) fn await_lease(&mut self, seen: &ClusterView<'_>) -> RecoveryStep {
        match self.newer_store() {
            Some(why) => self.show_stranger(seen, &why),
            None => self.show(seen, RecoveryPhase::Surveying, &Summary::QuorumMissing),
        }
        RecoveryStep::Rest
    }
}
