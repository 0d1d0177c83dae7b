//! [`RegistryCore`]: the registry's state, and the turn that orders the effects of an input.
//!
//! Inputs are grouped by their source or subject. Each group is a handle that borrows the core, in
//! a module of its own. A handle dispatches to the kernel and the features.

mod admin;
mod backups;
mod governance;
mod history;
mod lease;
mod monitoring;
mod nodes;
mod reconciler;
mod runtime;
mod signing;
mod views;

use axolotl_common::{
    Appointment, NodeId, PublicKey,
    genesis::GenesisError,
    recovery::{RegistryStart, StartId},
    registry_api::{CodedNotice, Event, Notice},
    tokens::TokenId,
};

pub use self::{
    admin::AdminInputs, backups::BackupInputs, governance::GovernanceInputs,
    history::HistoryInputs, lease::LeaseInputs, monitoring::MonitoringInputs, nodes::NodeInputs,
    reconciler::ReconcilerInputs, runtime::RuntimeInputs, signing::SigningInputs, views::CoreViews,
};
use crate::{
    Now,
    cluster::Cluster,
    features::{
        health::warnings::{self, ShellReports},
        incidents::monitor::IncidentMonitor,
        scaling,
        upgrades::steps::Upgrader,
    },
    kernel::{
        handlers::{
            announce::{LastAnnouncedState, StateChangeAnnouncer},
            halts,
            healing::{LoggedRecoveryProgress, RecoveryHandler},
            instances::InstanceHandler,
            inventory::RuntimeListingMemory,
            labels,
            records::EpochRecordHandler,
            registrar::Registrar,
            streams::ControlStreamHandler,
        },
        observe::fences,
        recovery::Recovery,
        settings::CoreSettings,
        state::KernelState,
    },
    operator::OperatorHandler,
    planning,
    types::{
        cluster_event::ClusterEvent,
        effect::{ClockReadings, Effect, EffectCollector, InputOutcome},
        plan::{Plan, PlanWaitReason},
        stored::{StoreContents, StoreWrite, StoredRegistryStart, StoredValidatorTarget},
    },
};

/// Events of one start of the registry are numbered `start << 32 | n`: the numbers grow across
/// restarts without a write for each.
const NUMBERS_PER_START_BITS: u32 = 32;

/// The registry's state. The documentation of the crate lists the obligations of callers.
#[derive(Debug)]
pub struct RegistryCore {
    settings: CoreSettings,
    cluster: Cluster,
    recovery: Recovery,
    registry_start_record: StoredRegistryStart,
    /// The wall clock at the start. The record's time is later if an earlier start's clock was ahead.
    opened_at_wall_ms: u64,
    next_event_number: u64,
    next_stream_number: u64,
    runtime_listing_memory: RuntimeListingMemory,
    /// Fault of the runtime, if there is one.
    runtime_fault: Option<Notice>,
    /// Why the authority's signer is unavailable, if it is.
    signing_fault: Option<Notice>,
    /// Size of the registry's backup in its cluster; 0 where there is none.
    registry_backup_bytes: usize,
    /// Volumes that the runtime failed to expand, with its reasons.
    volume_expansion_faults: Vec<(NodeId, Notice)>,
    shell_reports: ShellReports,
    last_announced: LastAnnouncedState,
    incident_monitor: IncidentMonitor,
    /// The reasons for waiting in the last plan. Only a new reason becomes an event.
    last_wait_reasons: Vec<PlanWaitReason>,
    last_logged_recovery: Option<LoggedRecoveryProgress>,
}

impl RegistryCore {
    /// Restores the core from a store. `start_id` identifies this start of the registry.
    ///
    /// # Errors
    /// When the stored genesis is invalid.
    pub fn open(
        mut stored: StoreContents,
        settings: CoreSettings,
        start_id: StartId,
        at: ClockReadings,
    ) -> Result<InputOutcome<Self>, GenesisError> {
        let start = stored.next_start(start_id, at.wall_ms);
        stored.registry_starts.insert(start.start(), start.clone());
        let mut effects = vec![Effect::Persist(StoreWrite::Start(start.clone()))];

        // Fill in what a new store lacks.
        if stored.authority_key.is_none() {
            let key = settings.authority_signer.public();
            effects.push(Effect::Persist(StoreWrite::Authority(key)));
        }
        if stored.join_token.is_none() {
            let id = start_id.0;
            let token = TokenId::Issued(std::array::from_fn(|index| id[index]));
            effects.push(Effect::Persist(StoreWrite::JoinToken(token.clone())));
            stored.join_token = Some(token);
        }
        if let Some(target) = &mut stored.validator_target
            && target.configured_validators_at_request == StoredValidatorTarget::NEXT_SETTING
        {
            target.configured_validators_at_request = settings.rules.default_target_validators;
            effects.push(Effect::Persist(StoreWrite::ValidatorTarget(*target)));
        }

        let recovery = Recovery::new(stored.recovery(), settings.rules.timings);
        let mut cluster = Cluster::restored(stored, &settings.rules, at.wall_ms)?;
        cluster.kernel.genesis_validator_keys = settings.genesis_template.validator_keys();
        cluster.kernel.authority_generation =
            Appointment::generation_of(settings.authority_appointment.as_deref());

        let mut core = Self {
            runtime_listing_memory: RuntimeListingMemory::new(&cluster.kernel),
            incident_monitor: IncidentMonitor::restored(&cluster.kernel, &[]),
            cluster,
            recovery,
            settings,
            next_event_number: (start.start_number << NUMBERS_PER_START_BITS) + 1,
            registry_start_record: start,
            opened_at_wall_ms: at.wall_ms,
            next_stream_number: 1,
            runtime_fault: None,
            signing_fault: None,
            registry_backup_bytes: 0,
            volume_expansion_faults: Vec::new(),
            shell_reports: ShellReports::default(),
            last_announced: LastAnnouncedState::default(),
            last_wait_reasons: Vec::new(),
            last_logged_recovery: None,
        };

        let started = core.turn(at, |core, out| {
            if let Some(warning) = warnings::trust_warning(&core.cluster.kernel) {
                tracing::warn!(code = warning.code(), "{warning}");
            }
            out.event(&core.start_event());
        });
        effects.extend(started.effects);
        Ok(InputOutcome {
            effects,
            answer: core,
        })
    }

    /// Restores the incidents and the chain's progress from the stored events, oldest first. Must
    /// be called before the first input.
    pub fn restore_from_events(&mut self, events: &[Event]) {
        self.incident_monitor = IncidentMonitor::restored(&self.cluster.kernel, events);
        self.cluster
            .kernel
            .chain_progress
            .restore_from_events(events, self.opened_at_wall_ms);

        if let Some(newest) = events.last() {
            self.skip_event_ids_up_to(newest.id);
        }
    }

    /// Numbers new events above a stored one. A restored store repeats the number of the lost
    /// start, and a reader that has seen that start's events would miss any with lower IDs.
    pub fn skip_event_ids_up_to(&mut self, stored_id: u64) {
        if stored_id >> NUMBERS_PER_START_BITS == self.registry_start_record.start_number {
            self.next_event_number = self.next_event_number.max(stored_id + 1);
        }
    }

    /// Announces what changed through the passing of time.
    pub fn wake(&mut self, at: ClockReadings) -> InputOutcome<()> {
        self.turn(at, |_, _| ())
    }

    /// Returns the handle for the calls of nodes.
    pub fn nodes(&mut self) -> NodeInputs<'_> {
        NodeInputs { core: self }
    }

    /// Returns the handle for the reports of the runtime.
    pub fn runtime(&mut self) -> RuntimeInputs<'_> {
        RuntimeInputs { core: self }
    }

    /// Returns the handle for the steps of the reconciliation loop.
    pub fn reconciler(&mut self) -> ReconcilerInputs<'_> {
        ReconcilerInputs { core: self }
    }

    /// Returns the handle for the renewals of the lease.
    pub fn lease(&mut self) -> LeaseInputs<'_> {
        LeaseInputs { core: self }
    }

    /// Returns the handle for the calls of operators.
    pub fn admin(&mut self) -> AdminInputs<'_> {
        AdminInputs { core: self }
    }

    /// Returns the handle for the changes of forks, parameters and owners.
    pub fn governance(&mut self) -> GovernanceInputs<'_> {
        GovernanceInputs { core: self }
    }

    /// Returns the handle for the inputs that restore missing blocks.
    pub fn history(&mut self) -> HistoryInputs<'_> {
        HistoryInputs { core: self }
    }

    /// Returns the handle for the calls about backups and archives.
    pub fn backups(&mut self) -> BackupInputs<'_> {
        BackupInputs { core: self }
    }

    /// Returns the handle for the exchange with an external signer.
    pub fn signing(&mut self) -> SigningInputs<'_> {
        SigningInputs { core: self }
    }

    /// Returns the handle for the status, and the observations of the shell that it shows.
    pub fn monitoring(&mut self) -> MonitoringInputs<'_> {
        MonitoringInputs { core: self }
    }

    /// Returns the handle for the read-only views of the state.
    pub fn views(&self) -> CoreViews<'_> {
        CoreViews { core: self }
    }

    /// Returns the kernel's state.
    pub fn state(&self) -> &KernelState {
        &self.cluster.kernel
    }

    /// Returns the state of the kernel and of all features.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the state of recoveries.
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// Returns the settings, with the authority key.
    pub fn settings(&self) -> &CoreSettings {
        &self.settings
    }

    /// Returns the authority's public key.
    pub fn authority_key(&self) -> PublicKey {
        self.settings.authority_signer.public()
    }

    /// Returns this start of the registry, which takes the lease.
    pub fn registry_start(&self) -> Option<RegistryStart> {
        self.recovery.durable().registry_starts.last().copied()
    }

    /// Handles one input, then announces what changed. The turn fixes the order of the effects, and
    /// numbers the events.
    fn turn<T>(
        &mut self,
        at: ClockReadings,
        handle: impl FnOnce(&mut Self, &mut EffectCollector) -> T,
    ) -> InputOutcome<T> {
        let mut out = EffectCollector::new(at, self.next_event_number);
        self.cluster.removed_node_data_retention.follow_clock(at);
        self.cluster.maintenance.expire(&mut out);

        // The kernel reads a copy of the features' requests to the planner. Both the expiry above
        // and the input can make that copy stale.
        self.cluster.publish_feature_requests();
        let answer = handle(self, &mut out);
        self.cluster.publish_feature_requests();

        // Many inputs add a record, and the store of an earlier release may contradict one already.
        labels::follow_records(&mut self.cluster.kernel, &mut out);
        self.review(&mut out);

        let (effects, next_event_number) = out.finish();
        self.next_event_number = next_event_number;
        InputOutcome { effects, answer }
    }

    /// Announces what an input or the passing of time has changed, and schedules the next wake-up.
    fn review(&mut self, out: &mut EffectCollector) {
        let now = out.input_time.monotonic_now;

        // Before the genesis an archive has nothing to lag behind.
        let state = &self.cluster.kernel;
        let expects_archive =
            state.rules.backups.is_continuous && state.membership.chain().is_some();
        if expects_archive {
            self.cluster.archive_lag.start(now);
        }

        let verdicts = self.announcer(out).announce();
        if let Some(event) = scaling::review_observers(&mut self.cluster, now) {
            out.event(&ClusterEvent::Observers(event));
            out.push(Effect::Replan);
        }
        self.announcer(out).schedule_wake_up(&verdicts);

        halts::review(&mut self.cluster.kernel, out);
        self.incident_monitor
            .review(&self.cluster.kernel, &verdicts, out);
    }

    /// Returns the event that announces this start.
    fn start_event(&self) -> ClusterEvent {
        let state = &self.cluster.kernel;
        let registry_start_counter = self.registry_start_record.start_number;
        let registered_nodes = state.nodes.all().len();

        match (state.membership.chain(), state.membership.foreign_genesis()) {
            (Some(chain), _) => ClusterEvent::Started {
                registry_start_counter,
                chain_id: chain.genesis_document.chain().id,
                registered_nodes,
            },
            (None, Some(genesis)) => ClusterEvent::StartedWithoutStore {
                registry_start_counter,
                genesis,
            },
            (None, None) => ClusterEvent::StartedForming {
                registry_start_counter,
                required_genesis_validators: state.rules.genesis_node_count,
                registered_nodes,
            },
        }
    }

    /// Returns whether this registry may act: it is not fenced, and does not await a takeover.
    fn may_act(&self, now: Now) -> bool {
        let state = &self.cluster.kernel;
        let is_fenced = fences::fence(state, &self.recovery, now).is_some();
        !is_fenced && !state.store_provenance.is_unconfirmed()
    }

    fn current_plan(&mut self, now: Now) -> Plan {
        let fence = fences::fence(&self.cluster.kernel, &self.recovery, now);
        planning::plan(&mut self.cluster, now, fence)
    }

    fn announcer<'a>(&'a mut self, out: &'a mut EffectCollector) -> StateChangeAnnouncer<'a> {
        StateChangeAnnouncer {
            state: &mut self.cluster.kernel,
            last_announced: &mut self.last_announced,
            out,
        }
    }

    fn registrar<'a>(&'a mut self, out: &'a mut EffectCollector) -> Registrar<'a> {
        Registrar {
            state: &mut self.cluster.kernel,
            settings: &self.settings,
            out,
        }
    }

    fn instances<'a>(&'a mut self, out: &'a mut EffectCollector) -> InstanceHandler<'a> {
        InstanceHandler {
            state: &mut self.cluster.kernel,
            out,
        }
    }

    fn records<'a>(&'a mut self, out: &'a mut EffectCollector) -> EpochRecordHandler<'a> {
        EpochRecordHandler {
            state: &mut self.cluster.kernel,
            settings: &self.settings,
            out,
        }
    }

    fn healing<'a>(&'a mut self, out: &'a mut EffectCollector) -> RecoveryHandler<'a> {
        RecoveryHandler {
            state: &mut self.cluster.kernel,
            recovery: &mut self.recovery,
            is_runtime_responding: self.runtime_fault.is_none(),
            last_logged: &mut self.last_logged_recovery,
            settings: &self.settings,
            out,
        }
    }

    fn operator<'a>(&'a mut self, out: &'a mut EffectCollector) -> OperatorHandler<'a> {
        OperatorHandler {
            cluster: &mut self.cluster,
            recovery: &self.recovery,
            effects: out,
        }
    }

    fn upgrader<'a>(&'a mut self, out: &'a mut EffectCollector) -> Upgrader<'a> {
        Upgrader {
            cluster: &mut self.cluster,
            effects: out,
        }
    }

    fn streams<'a>(&'a mut self, out: &'a mut EffectCollector) -> ControlStreamHandler<'a> {
        ControlStreamHandler {
            state: &mut self.cluster.kernel,
            recovery: &self.recovery,
            settings: &self.settings,
            out,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
