//! Dispatches the calls of operators to the kernel and the features.
//!
//! Most calls only check the request and change the desired state. The reconciler then does the
//! work, so the response reports the decision together with the work that is still in progress.

use axolotl_common::{
    NodeId,
    registry_api::{AcceptedChangeResponse, CodedNotice, NodeState, Notice, UpgradeRequest},
};

use crate::{
    Now,
    cluster::Cluster,
    features::{
        history::{expiry, handover, types::KeptDataEvent},
        maintenance::requests::MaintenanceDecision,
        scaling,
        upgrades::{steps::Upgrader, types::UpgradeDecision},
    },
    kernel::{
        fleet::{
            START_GRACE,
            lifecycle::{ManagedNode, NodeStartResponsibility},
        },
        observe::{access, fences, snapshot},
        planner,
        recovery::Recovery,
    },
    planning,
    types::{
        call::CallError,
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        instance::Instance,
        node::{DepartureKind, NodeRecord},
        owner_refusal::OwnershipCallRefusal,
        plan::{Plan, PlanAction},
        reason::RegistryFenceReason,
        refusal::CallRefusal,
        rights::SeatApproval,
        stored::StoredValidatorTarget,
    },
};

/// Handles one call of an operator.
pub(crate) struct OperatorHandler<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) recovery: &'a Recovery,
    pub(crate) effects: &'a mut EffectCollector,
}

impl OperatorHandler<'_> {
    fn plan(&mut self) -> Plan {
        let now = self.effects.input_time.monotonic_now;
        let fence = fences::fence(&self.cluster.kernel, self.recovery, now);
        planning::plan(self.cluster, now, fence)
    }

    /// Emits a decision as an event, wakes the reconciler, and returns the response to the call.
    pub(crate) fn announce_decision(&mut self, decision: &ClusterEvent) -> AcceptedChangeResponse {
        self.effects.event(decision);
        self.effects.push(Effect::Replan);
        self.build_response(decision)
    }

    /// Applies a decision about the maintenance of a zone. A decision without a reservation changes
    /// nothing, and is only reported to the caller.
    pub(crate) fn apply_maintenance(
        &mut self,
        (event, reservation): MaintenanceDecision,
    ) -> AcceptedChangeResponse {
        let decision = ClusterEvent::Maintenance(event);
        let Some(reservation) = reservation else {
            return self.build_response(&decision);
        };

        self.cluster.maintenance.request(reservation, self.effects);
        self.cluster.publish_feature_requests();

        // The maintenance waits for heartbeats that are newer than this request, so ask for them.
        self.cluster.kernel.nodes.probe(self.effects);
        self.announce_decision(&decision)
    }

    /// Returns the response to a call: the decision, and the work in progress.
    fn build_response(&mut self, decision: &ClusterEvent) -> AcceptedChangeResponse {
        let plan = self.plan();
        let chain = self.cluster.kernel.membership.chain();
        AcceptedChangeResponse {
            code: decision.code().to_owned(),
            data: decision.data(),
            message: decision.to_string(),
            target_validator_count: self.cluster.kernel.membership.target_validators(),
            voting_node_count: chain.map_or(0, |chain| chain.validators_in_force.len()),
            planned_work: plan.status_notices(),
        }
    }

    /// Sets the desired number of validators.
    pub(crate) fn scale(&mut self, target: usize) -> Result<AcceptedChangeResponse, CallError> {
        let kernel = &mut self.cluster.kernel;
        let Some(chain) = kernel.membership.chain() else {
            return Err(CallRefusal::StillForming.into());
        };
        // On a chain with owners, the number of seats changes only by a proposal to the owners.
        if chain.validators_in_force.ownership().is_some() {
            return Err(CallRefusal::from(OwnershipCallRefusal::Owned).into());
        }
        let min = kernel.rules.min_validators;
        let max = kernel.rules.max_validators;
        if !(min..=max).contains(&target) {
            return Err(CallRefusal::Limits {
                requested_validators: target,
                min_validators: min,
                max_validators: max,
            }
            .into());
        }

        let current_validators = chain.validators_in_force.len();
        let delay_s = chain.genesis_document.axolotl().change_delay().as_secs();
        let stored_target = StoredValidatorTarget {
            requested_validators: target,
            configured_validators_at_request: kernel.rules.default_target_validators,
        };
        kernel.membership.set_target(stored_target, self.effects);

        // The set does not grow while a validator is down, so the response names those that are.
        let observed = snapshot::observe(kernel, self.effects.input_time.monotonic_now, None);
        let non_voting_validators = observed
            .seats
            .iter()
            .filter(|seat| !seat.condition.is_voting())
            .map(|seat| seat.member.node_id.clone())
            .collect();

        Ok(self.announce_decision(&ClusterEvent::Scaled {
            current_validators,
            target_validators: target,
            unapproved_change_delay_s: delay_s,
            non_voting_validators,
        }))
    }

    fn upgrader(&mut self) -> Upgrader<'_> {
        Upgrader {
            cluster: self.cluster,
            effects: self.effects,
        }
    }

    /// Starts a rolling upgrade of the managed nodes to `release`.
    pub(crate) fn upgrade(
        &mut self,
        request: &UpgradeRequest,
        release: String,
    ) -> Result<AcceptedChangeResponse, CallError> {
        let event = self.upgrader().begin(request, release)?;

        // The registry's settings may name a release whose upgrade has not started yet. Mark that
        // release as handled, or it would later replace the one that the operator has chosen.
        self.cluster.upgrades.declared_release.settle(self.effects);
        Ok(self.announce_decision(&ClusterEvent::Upgrade(event)))
    }

    /// Pauses, resumes or aborts the upgrade.
    pub(crate) fn change_upgrade(
        &mut self,
        change: UpgradeDecision,
    ) -> Result<AcceptedChangeResponse, CallError> {
        let event = self.upgrader().change(change)?;
        Ok(self.announce_decision(&ClusterEvent::Upgrade(event)))
    }

    /// Sets the minimum number of observers.
    pub(crate) fn scale_observers(
        &mut self,
        requested: usize,
    ) -> Result<AcceptedChangeResponse, CallError> {
        let event = scaling::request_observers(self.cluster, requested, self.effects)?;
        Ok(self.announce_decision(&ClusterEvent::Observers(event)))
    }

    /// Marks a node to be drained or deleted. The reconciler then takes the node out of the
    /// validator set, if it has a seat, and stops it.
    pub(crate) fn drain_or_delete(
        &mut self,
        label: &NodeId,
        how: DepartureKind,
    ) -> Result<AcceptedChangeResponse, CallError> {
        let now = self.effects.input_time.monotonic_now;
        let kernel = &self.cluster.kernel;
        let observed = snapshot::observe(kernel, now, None);

        let Some(node) = kernel.nodes.all().get(label) else {
            let node = label.clone();
            return Err(CallRefusal::NoSuchNode { node }.into());
        };
        if kernel.membership.chain().is_none() {
            return Err(CallRefusal::StillForming.into());
        }
        let key = node.record.public_key;
        if let Err(shortfall) = planner::check_departure(&observed, &key) {
            let label = label.clone();
            return Err(CallRefusal::Quorum { label, shortfall }.into());
        }

        let has_or_gets_seat = kernel.membership.has_or_gets_seat(&key);

        // The mark `Delete` is what keeps a deleted or barred node out. Replacing it with `Drain`
        // would admit the node again.
        let is_deleted = node.record.requested_departure == Some(DepartureKind::Delete)
            && kernel.has_lost_admission(&node.record);
        let departure = if is_deleted || access::is_barred(kernel, &key) {
            DepartureKind::Delete
        } else {
            how
        };
        let record = NodeRecord {
            requested_departure: Some(departure),
            ..node.record.clone()
        };
        self.cluster.kernel.nodes.put(record, self.effects);

        // A deleted node no longer counts in deciding how much history the chain should have.
        if how == DepartureKind::Delete {
            self.cluster
                .history_floor
                .release(|node| *node == key, self.effects);
        }
        self.effects.push(Effect::NotifyStreams);

        // The response warns if historical state exists only on this node.
        let verdicts = self.cluster.kernel.liveness_verdicts(now);
        let unique_state = handover::unique_state(&self.cluster.kernel, label, &verdicts);
        Ok(self.announce_decision(&ClusterEvent::Leaving {
            node: label.clone(),
            how,
            is_or_becomes_validator: has_or_gets_seat,
            unreplicated_state_range: unique_state,
        }))
    }

    /// Returns the managed node with this label, which need not have registered yet. Returns `None`
    /// for a registered node that the registry does not manage.
    fn find_managed(&self, label: &NodeId) -> Result<Option<&ManagedNode>, CallRefusal> {
        let kernel = &self.cluster.kernel;
        if let Some(node) = kernel.nodes.all().get(label) {
            return Ok(kernel.managed_nodes.managed_of(&node.record));
        }

        match kernel.managed_nodes.managed().get(label) {
            Some(unregistered) => Ok(Some(unregistered)),
            None => Err(CallRefusal::NoSuchNode {
                node: label.clone(),
            }),
        }
    }

    /// Has the reconciler start a node that was stopped or drained, or that is in its back-off.
    pub(crate) fn start(&mut self, label: &NodeId) -> Result<AcceptedChangeResponse, CallError> {
        let node = label.clone();
        let now = self.effects.input_time.monotonic_now;

        let is_startable = |managed: &&ManagedNode| {
            matches!(
                managed.start_responsibility(),
                NodeStartResponsibility::Registry | NodeStartResponsibility::Operator
            )
        };
        let Some(managed) = self.find_managed(label)?.filter(is_startable) else {
            return Err(CallRefusal::NotStartable { node }.into());
        };
        if managed.is_running() {
            return Err(CallRefusal::AlreadyRunning { node }.into());
        }
        if let Some(why) = self.fence_against_starts(now) {
            return Err(CallRefusal::StartFenced { why }.into());
        }
        let instance_label = managed.record.label.clone();

        // The mark of a deletion is part of a bar, which only an approval may lift.
        let kernel = &mut self.cluster.kernel;
        let registered = kernel.nodes.all().get(label);
        if registered.is_some_and(|node| access::is_barred(kernel, &node.record.public_key)) {
            return Err(CallRefusal::Barred.into());
        }

        // Clear the mark of a drain or deletion, or the node would be stopped again.
        if let Some(registered) = registered
            && registered.record.requested_departure.is_some()
        {
            let record = NodeRecord {
                requested_departure: None,
                ..registered.record.clone()
            };
            kernel.nodes.put(record, self.effects);
        }
        kernel.managed_nodes.revive(&instance_label, self.effects);

        // The operator may be starting several nodes one by one, so replace none for a moment.
        kernel.managed_nodes.extend_grace_period(now, START_GRACE);
        Ok(self.announce_decision(&ClusterEvent::StartRequested { node }))
    }

    /// Returns the reason why no node may be started at present, if there is one.
    fn fence_against_starts(&self, now: Now) -> Option<RegistryFenceReason> {
        let kernel = &self.cluster.kernel;

        // A registry with a restored or adopted store must be able to start the validators, because
        // its takeover needs their answers. So only a lapsed lease or a shutdown stops it.
        let fence = if kernel.store_provenance.is_unconfirmed() {
            kernel.lease_fence(now)
        } else {
            fences::fence(kernel, self.recovery, now)
        };
        fence.or(kernel
            .managed_nodes
            .is_shut_down()
            .then_some(RegistryFenceReason::ShuttingDown))
    }

    /// Checks a request to kill a node, and returns the instance for the shell to kill. The request
    /// serves to demonstrate healing, and is allowed on development chains only.
    pub(crate) fn kill(
        &mut self,
        label: &NodeId,
    ) -> Result<(AcceptedChangeResponse, Instance), CallError> {
        let node = label.clone();
        let Some(chain) = self.cluster.kernel.membership.chain() else {
            return Err(CallRefusal::StillForming.into());
        };
        if !chain.genesis_document.is_development() {
            let chain_id = chain.genesis_document.chain().id;
            return Err(CallRefusal::RealChain { chain_id, node }.into());
        }

        let running = self
            .find_managed(label)?
            .and_then(ManagedNode::running_instance);
        let Some(instance) = running.cloned() else {
            return Err(CallRefusal::NotRunning { node }.into());
        };

        let response = self.announce_decision(&ClusterEvent::KillRequested { node });
        Ok((response, instance))
    }

    /// Approves a node as a possible validator, or revokes its right to become one.
    pub(crate) fn set_approval(
        &mut self,
        label: &NodeId,
        approval: SeatApproval,
    ) -> Result<AcceptedChangeResponse, CallError> {
        let kernel = &self.cluster.kernel;
        let Some(node) = kernel.nodes.all().get(label) else {
            let node = label.clone();
            return Err(CallRefusal::NoSuchNode { node }.into());
        };
        let key = &node.record.public_key;
        let is_approval = approval == SeatApproval::Approved;

        // An approval overrides neither a proof of equivocation nor a bar in a final record.
        if is_approval && kernel.validator_conduct.equivocations().contains_key(key) {
            let node = label.clone();
            return Err(CallRefusal::Equivocated { node }.into());
        }
        if is_approval && access::is_expelled(kernel, key) {
            return Err(CallRefusal::Barred.into());
        }

        let has_or_gets_seat = kernel.membership.has_or_gets_seat(key);
        if has_or_gets_seat && approval == SeatApproval::Revoked {
            let node = label.clone();
            return Err(CallRefusal::HasSeat { node }.into());
        }

        let mut requested_departure = node.record.requested_departure;
        if is_approval {
            self.check_key_is_current(&node.record)?;

            // Approving a validator cancels its drain. Once the node has lost its seat, the drain
            // is instead undone by starting the node.
            if has_or_gets_seat {
                requested_departure = None;
            }
        }

        let record = NodeRecord {
            seat_approval: approval,
            requested_departure,
            ..node.record.clone()
        };
        self.cluster.kernel.nodes.put(record, self.effects);

        // The list of peers that nodes receive depends on which nodes may become validators.
        self.effects.push(Effect::NotifyStreams);

        let node = label.clone();
        let decision = match approval {
            SeatApproval::Revoked => ClusterEvent::Revoked { node },
            SeatApproval::Approved | SeatApproval::Undecided => ClusterEvent::Approved { node },
        };
        Ok(self.announce_decision(&decision))
    }

    /// Checks that the operator can really mean the key in `record` when approving its label.
    ///
    /// # Errors
    /// If the node is down, and either was deleted or has a successor: a node with a new key that
    /// asked for the same label, and was registered under another.
    fn check_key_is_current(&self, record: &NodeRecord) -> Result<(), CallRefusal> {
        let kernel = &self.cluster.kernel;
        let node = record.label.clone();

        let node_state = kernel
            .liveness_verdicts(self.effects.input_time.monotonic_now)
            .get(&node)
            .map(|verdict| verdict.state);
        let is_running = matches!(
            node_state,
            Some(NodeState::Healthy | NodeState::Syncing | NodeState::Unreachable)
        );
        if is_running {
            return Ok(());
        }

        let newest_successor = kernel
            .nodes
            .successors_by_label(record)
            .max_by_key(|successor| successor.node_number);
        if let Some(successor) = newest_successor {
            return Err(CallRefusal::EarlierKey {
                node,
                new_label: successor.label.clone(),
            });
        }

        // Only a tombstone is left of a deleted node. But one that was also revoked is barred, and
        // must stay approvable, because an approval is how the operator lifts that bar.
        let is_tombstone =
            node_state.is_none() && record.requested_departure == Some(DepartureKind::Delete);
        if is_tombstone && record.seat_approval != SeatApproval::Revoked {
            return Err(CallRefusal::NoSuchNode { node });
        }
        Ok(())
    }

    /// Releases the retained data of a removed node, so that the reconciler erases it. With `force`
    /// this is done even if the data is still needed.
    pub(crate) fn prune(
        &mut self,
        label: &NodeId,
        force: bool,
    ) -> Result<AcceptedChangeResponse, CallError> {
        let released_data = expiry::release(
            self.cluster,
            label,
            force,
            self.effects.input_time.monotonic_now,
        )?;
        self.cluster
            .removed_node_data_retention
            .keep(released_data, self.effects);

        let node = label.clone();
        Ok(self.announce_decision(&ClusterEvent::Data(KeptDataEvent::DataReleased { node })))
    }

    /// Has the reconciler stop all managed nodes, and start none until the registry restarts.
    /// Returns the decision, which lists the nodes in the order in which they will be stopped.
    pub(crate) fn shut_down(&mut self) -> Notice {
        self.cluster.kernel.managed_nodes.shut_down(self.effects);
        self.effects.push(Effect::Replan);

        let stopping = self
            .plan()
            .actions
            .into_iter()
            .filter_map(|action| match action {
                PlanAction::Stop(label) => Some(label),
                _ => None,
            })
            .collect();

        let decision = ClusterEvent::ShuttingDown { stopping };
        self.effects.event(&decision);
        (&decision).into()
    }
}
