//! Reads of the state that take no turn and have no effects.

use axolotl_common::{
    Hash, NodeId, PublicKey,
    registry_api::{
        ArchiverReportResponse, BackupArchiveIdentity, BackupSource, DiscoverResponse, Event,
        IncidentsResponse, MembershipResponse, Notice, SampleTimeRange, TimeSeriesResponse,
        TokensResponse,
    },
};

use super::RegistryCore;
use crate::{
    Now,
    features::{
        backups::{sources, types::StoredBackup},
        health::{deployment, readiness::HealingDependencies, warnings},
        maintenance::checks::ZoneCheck,
    },
    kernel::{
        discovery, frontier, handlers::healing, membership::disruption::DisruptionBudget,
        observe::budget, planner::permits::Inhibitor,
    },
    types::effect::ClockReadings,
};

/// The read-only views of the state. [`RegistryCore::views`] returns this handle.
#[derive(Debug)]
pub struct CoreViews<'a> {
    pub(super) core: &'a RegistryCore,
}

impl<'a> CoreViews<'a> {
    /// `GET /discover`.
    pub fn discovery(&self, now: Now) -> DiscoverResponse {
        discovery::discover(&self.core.cluster.kernel, now)
    }

    /// `GET /membership`. The caller passes the newest steps of recoveries from the store, newest
    /// first.
    pub fn membership(&self, steps: Vec<Event>) -> MembershipResponse {
        let recovery = healing::recovery_status(&self.core.recovery, steps);
        let authority = self.core.settings.authority_signer.public();
        discovery::membership(&self.core.cluster.kernel, authority, recovery)
    }

    /// Returns the genesis document, once formed.
    pub fn genesis(&self) -> Option<&'a serde_json::Value> {
        let chain = self.core.cluster.kernel.membership.chain()?;
        Some(chain.genesis_document.value())
    }

    /// `GET /tokens`.
    pub fn tokens(&self) -> TokensResponse {
        discovery::tokens_response(&self.core.cluster.kernel)
    }

    /// `GET /incidents`.
    pub fn incidents(&self) -> IncidentsResponse {
        self.core.incident_monitor.incidents()
    }

    /// `GET /samples`.
    pub fn samples(
        &self,
        at: ClockReadings,
        range: SampleTimeRange,
        nodes: Option<&[NodeId]>,
    ) -> TimeSeriesResponse {
        self.core.incident_monitor.samples(at, range, nodes)
    }

    /// Returns the obstacles to the registry's work; empty when there are none.
    pub fn obstacles(&self, now: Now) -> Vec<Notice> {
        let faults = self
            .core
            .runtime_fault
            .iter()
            .chain(&self.core.signing_fault);
        warnings::obstacles(&self.core.cluster.kernel, &self.core.recovery, faults, now)
    }

    /// `GET /backup/sources`.
    pub fn backup_sources(&self, now: Now) -> Vec<BackupSource> {
        sources::sources(&self.core.cluster.kernel, now)
    }

    /// Returns the key and the JSON-RPC addresses of the node with this label, if it may be asked
    /// for a snapshot.
    pub fn backup_endpoint(&self, label: &NodeId) -> Option<(PublicKey, Vec<String>)> {
        sources::endpoint(&self.core.cluster.kernel, label)
    }

    /// Returns the newest backup of each kind.
    pub fn newest_backups(&self) -> Vec<StoredBackup> {
        self.core.cluster.backups.newest().cloned().collect()
    }

    /// `GET /backup/archives`.
    pub fn archives(&self) -> Vec<BackupArchiveIdentity> {
        self.core.cluster.backups.archives().to_vec()
    }

    /// Returns the answer to `POST /backup/progress`.
    pub fn archive_receipt(&self, revision: Hash) -> ArchiverReportResponse {
        let state = &self.core.cluster.kernel;
        ArchiverReportResponse {
            registry_backup_revision: revision,
            is_site_behind_archive: frontier::unreached_archive(state).is_some(),
            timeline_to_disown: state.backup_archive_reports.timeline_to_disown(),
        }
    }

    /// Returns the disruption budget that an orchestrator should enforce when it moves nodes
    /// between machines.
    pub fn disruption_budget(&self) -> DisruptionBudget {
        budget::disruption_budget(&self.core.cluster.kernel)
    }

    /// Returns what healing depends on, from which the result of any outage can be forecast; `None`
    /// before the genesis.
    pub fn deployment(&self, now: Now) -> Option<HealingDependencies<'a>> {
        let core = self.core;
        let runtime_down = core
            .runtime_fault
            .clone()
            .map(|fault| Inhibitor::RuntimeDown { fault });
        let signer_down = core
            .signing_fault
            .clone()
            .map(|fault| Inhibitor::SignerDown { fault });
        let faults = runtime_down.into_iter().chain(signer_down);

        let state = &core.cluster.kernel;
        deployment::deployment(
            state,
            &core.recovery,
            &core.shell_reports.control_plane,
            faults,
            now,
        )
    }

    /// Returns what the checks of a maintenance read; `None` before the genesis.
    pub(super) fn zone_check(&self, now: Now) -> Option<ZoneCheck<'a>> {
        Some(ZoneCheck {
            cluster: &self.core.cluster,
            healing_dependencies: self.deployment(now)?,
            control_plane: &self.core.shell_reports.control_plane,
            liveness_verdicts: self.core.cluster.kernel.liveness_verdicts(now),
            now,
        })
    }
}
