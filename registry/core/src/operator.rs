//! Dispatches the calls of operators to the kernel and the features.

use axolotl_common::{
    NodeId,
    genesis::DEV_CHAIN_ID,
    registry_api::{Coded, NodeState, Notice, PlanResponse, UpgradeRequest},
};

use crate::{
    cluster::Cluster,
    features::{
        history::{expiry, handover, types::DataStep},
        maintenance::requests::Decided,
        scaling,
        upgrades::{steps::Upgrader, types::UpgradeChange},
    },
    kernel::{
        fleet::{
            START_GRACE,
            lifecycle::{Managed, Starter},
        },
        observe::{access, fences, snapshot},
        planner::{self, observed::Seat},
        recovery::Recovery,
    },
    planning,
    types::{
        call::CallError,
        cluster_event::ClusterEvent,
        effect::{Effect, Output},
        instance::Instance,
        node::{Leaving, NodeRecord},
        owner_refusal::OwnerRefusal,
        plan::{Action, Plan},
        reason::Fence,
        refusal::CallRefusal,
        rights::Standing,
        stored::StoredTarget,
    },
};

/// Handles calls of operators.
pub(crate) struct Operator<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) recovery: &'a Recovery,
    pub(crate) out: &'a mut Output,
}

impl Operator<'_> {
    fn plan(&mut self) -> Plan {
        let now = self.out.at.now;
        let fence = fences::fence(&self.cluster.kernel, self.recovery, now);
        planning::plan(self.cluster, now, fence)
    }

    /// Returns the answer to an operator's call: the decision, and the work in progress.
    pub(crate) fn plan_response(&mut self, decided: &ClusterEvent) -> PlanResponse {
        self.out.event(decided);
        self.out.push(Effect::Replan);
        self.response(decided)
    }

    /// Carries out what was decided about a maintenance, and asks for the heartbeats that it will wait for.
    pub(crate) fn maintain(&mut self, (event, reservation): Decided) -> PlanResponse {
        let decided = ClusterEvent::Maintenance(event);
        let Some(reservation) = reservation else {
            return self.response(&decided);
        };
        self.cluster.maintenance.request(reservation, self.out);
        self.cluster.publish_feature_requests();
        self.cluster.kernel.nodes.probe(self.out);
        self.plan_response(&decided)
    }

    fn response(&mut self, decided: &ClusterEvent) -> PlanResponse {
        let plan = self.plan();
        let chain = self.cluster.kernel.membership.chain();
        PlanResponse {
            code: decided.code().to_owned(),
            data: decided.data(),
            message: decided.to_string(),
            target_nodes: self.cluster.kernel.membership.target(),
            voting_nodes: chain.map_or(0, |chain| chain.validators.len()),
            plan: plan.shown(),
        }
    }

    /// Sets the desired number of validators.
    pub(crate) fn scale(&mut self, target: usize) -> Result<PlanResponse, CallError> {
        let Some(chain) = self.cluster.kernel.membership.chain() else {
            return Err(CallRefusal::StillForming.into());
        };
        if chain.validators.ownership().is_some() {
            return Err(CallRefusal::from(OwnerRefusal::Owned).into());
        }
        let rules = &self.cluster.kernel.rules;
        let (min, max, setting) = (rules.min_nodes, rules.max_nodes, rules.target_nodes);
        if !(min..=max).contains(&target) {
            return Err(CallRefusal::Limits { target, min, max }.into());
        }
        let n = chain.validators.len();
        let delay_s = chain.document.axolotl().change_delay().as_secs();
        self.cluster
            .kernel
            .membership
            .set_target(StoredTarget { target, setting }, self.out);
        let observed = snapshot::observe(&self.cluster.kernel, self.out.at.now, None);
        let down = |seat: &&Seat| !seat.condition.votes();
        let failed = observed.seats.iter().filter(down);
        Ok(self.plan_response(&ClusterEvent::Scaled {
            have: n,
            wanted: target,
            delay_s,
            failed: failed.map(|seat| seat.member.node_id.clone()).collect(),
        }))
    }

    fn upgrader(&mut self) -> Upgrader<'_> {
        Upgrader {
            cluster: self.cluster,
            out: self.out,
        }
    }

    /// Gives every node another release, one after the other.
    pub(crate) fn upgrade(
        &mut self,
        request: &UpgradeRequest,
        release: String,
    ) -> Result<PlanResponse, CallError> {
        let event = self.upgrader().begin(request, release)?;
        // A value of the setting that still waits must not undo the operator's choice later.
        self.cluster.upgrades.declared.settle(self.out);
        Ok(self.plan_response(&ClusterEvent::Upgrade(event)))
    }

    /// Pauses, resumes or aborts the upgrade.
    pub(crate) fn change_upgrade(
        &mut self,
        change: UpgradeChange,
    ) -> Result<PlanResponse, CallError> {
        let event = self.upgrader().change(change)?;
        Ok(self.plan_response(&ClusterEvent::Upgrade(event)))
    }

    /// Sets the number of observers that run at least.
    pub(crate) fn scale_observers(&mut self, requested: usize) -> Result<PlanResponse, CallError> {
        let decided = scaling::request_observers(self.cluster, requested, self.out)?;
        Ok(self.plan_response(&ClusterEvent::Observers(decided)))
    }

    /// Removes a node from the validators, and then stops it.
    pub(crate) fn leave(
        &mut self,
        label: &NodeId,
        how: Leaving,
    ) -> Result<PlanResponse, CallError> {
        let observed = snapshot::observe(&self.cluster.kernel, self.out.at.now, None);
        let Some(node) = self.cluster.kernel.nodes.all().get(label) else {
            let node = label.clone();
            return Err(CallRefusal::NoSuchNode { node }.into());
        };
        if self.cluster.kernel.membership.chain().is_none() {
            return Err(CallRefusal::StillForming.into());
        }
        if let Err(lack) = planner::may_leave(&observed, label) {
            let label = label.clone();
            return Err(CallRefusal::Quorum { label, lack }.into());
        }
        let is_member = self
            .cluster
            .kernel
            .membership
            .has_or_gets_seat(&node.record.public_key);
        let is_removed = node.record.leaving == Some(Leaving::Delete)
            && self.cluster.kernel.has_lost_admission(&node.record);
        let record = NodeRecord {
            // A drain must not lift a bar, nor admit a removed node again.
            leaving: Some(
                if is_removed || access::is_barred(&self.cluster.kernel, &node.record.public_key) {
                    Leaving::Delete
                } else {
                    how
                },
            ),
            ..node.record.clone()
        };
        let key = record.public_key;
        self.cluster.kernel.nodes.put(record, self.out);
        if how == Leaving::Delete {
            self.cluster.floor.release(|node| *node == key, self.out);
        }
        self.out.push(Effect::NotifyStreams);
        let verdicts = self.cluster.kernel.verdicts(self.out.at.now);
        let unique_state = handover::unique_state(&self.cluster.kernel, label, &verdicts);
        Ok(self.plan_response(&ClusterEvent::Leaving {
            node: label.clone(),
            how,
            votes: is_member,
            unique_state,
        }))
    }

    /// Returns the managed node of a label; `None` for a node that others run.
    fn managed(&self, label: &NodeId) -> Result<Option<&Managed>, CallRefusal> {
        let fleet = &self.cluster.kernel.fleet;
        match (
            self.cluster.kernel.nodes.all().get(label),
            fleet.managed().get(label),
        ) {
            (Some(node), _) => Ok(fleet.managed_of(&node.record)),
            (None, Some(unregistered)) => Ok(Some(unregistered)),
            (None, None) => Err(CallRefusal::NoSuchNode {
                node: label.clone(),
            }),
        }
    }

    /// Starts a node that was stopped or drained, or that waits out its back-off.
    pub(crate) fn start(&mut self, label: &NodeId) -> Result<PlanResponse, CallError> {
        let (node, now) = (label.clone(), self.out.at.now);
        let is_startable =
            |managed: &&Managed| matches!(managed.starter(), Starter::Registry | Starter::Operator);
        let Some(managed) = self.managed(label)?.filter(is_startable) else {
            return Err(CallRefusal::NotStartable { node }.into());
        };
        if managed.is_running() {
            return Err(CallRefusal::AlreadyRunning { node }.into());
        }
        let fence = match self.cluster.kernel.provenance.is_unconfirmed() {
            true => self.cluster.kernel.lapsed(now),
            false => fences::fence(&self.cluster.kernel, self.recovery, now),
        };
        if let Some(why) = fence.or(self
            .cluster
            .kernel
            .fleet
            .is_shut_down()
            .then_some(Fence::ShuttingDown))
        {
            return Err(CallRefusal::StartFenced { why }.into());
        }
        let instance = managed.record.label.clone();
        let record = self
            .cluster
            .kernel
            .nodes
            .all()
            .get(label)
            .map(|node| &node.record);
        if let Some(record) = record.filter(|record| record.leaving.is_some()) {
            let record = NodeRecord {
                leaving: None,
                ..record.clone()
            };
            self.cluster.kernel.nodes.put(record, self.out);
        }
        self.cluster.kernel.fleet.revive(&instance, self.out);
        self.cluster.kernel.fleet.hands_off(now, START_GRACE);
        Ok(self.plan_response(&ClusterEvent::StartRequested { node }))
    }

    /// Returns the instance of a node that is to be killed, so that somebody sees the network heal: on development chains
    /// only.
    pub(crate) fn kill(&mut self, label: &NodeId) -> Result<(PlanResponse, Instance), CallError> {
        let node = label.clone();
        let Some(chain) = self.cluster.kernel.membership.chain() else {
            return Err(CallRefusal::StillForming.into());
        };
        let chain_id = chain.document.chain().id;
        if chain_id.0 != DEV_CHAIN_ID {
            return Err(CallRefusal::RealChain { chain_id, node }.into());
        }
        let running = self.managed(label)?.and_then(Managed::running_instance);
        let Some(instance) = running.cloned() else {
            return Err(CallRefusal::NotRunning { node }.into());
        };
        let answer = self.plan_response(&ClusterEvent::KillRequested { node });
        Ok((answer, instance))
    }

    /// Decides whether a node may become a validator.
    pub(crate) fn decide(
        &mut self,
        label: &NodeId,
        standing: Standing,
    ) -> Result<PlanResponse, CallError> {
        let Some(node) = self.cluster.kernel.nodes.all().get(label) else {
            let node = label.clone();
            return Err(CallRefusal::NoSuchNode { node }.into());
        };
        let key = &node.record.public_key;
        if standing == Standing::Approved
            && self
                .cluster
                .kernel
                .conduct
                .equivocations()
                .contains_key(key)
        {
            let node = label.clone();
            return Err(CallRefusal::Equivocated { node }.into());
        }
        if standing == Standing::Approved && access::is_expelled(&self.cluster.kernel, key) {
            return Err(CallRefusal::Barred.into());
        }
        let is_member = self.cluster.kernel.membership.has_or_gets_seat(key);
        if is_member && standing == Standing::Revoked {
            let node = label.clone();
            return Err(CallRefusal::HasSeat { node }.into());
        }
        let mut leaving = node.record.leaving;
        if standing == Standing::Approved {
            self.check_is_current(&node.record)?;
            // This cancels a drain that is under way. After that, starting the node brings it back.
            leaving.take_if(|_| is_member);
        }
        let record = NodeRecord {
            standing,
            leaving,
            ..node.record.clone()
        };
        self.cluster.kernel.nodes.put(record, self.out);
        // Others are given the addresses of nodes that may vote.
        self.out.push(Effect::NotifyStreams);
        let node = label.clone();
        Ok(self.plan_response(&match standing {
            Standing::Revoked => ClusterEvent::Revoked { node },
            _ => ClusterEvent::Approved { node },
        }))
    }

    /// Fails if the operator cannot mean this key: it is down, and was removed or has a successor under another label.
    fn check_is_current(&self, record: &NodeRecord) -> Result<(), CallRefusal> {
        let node = record.label.clone();
        let health = self
            .cluster
            .kernel
            .verdicts(self.out.at.now)
            .get(&node)
            .map(|verdict| verdict.state);
        if matches!(
            health,
            Some(NodeState::Healthy | NodeState::Syncing | NodeState::Unreachable)
        ) {
            return Ok(());
        }
        match self
            .cluster
            .kernel
            .nodes
            .namesakes(record)
            .max_by_key(|later| later.number)
        {
            Some(later) => Err(CallRefusal::EarlierKey {
                node,
                now: later.label.clone(),
            }),
            // Approving a barred node lifts the bar.
            None if health.is_none()
                && record.leaving == Some(Leaving::Delete)
                && record.standing != Standing::Revoked =>
            {
                Err(CallRefusal::NoSuchNode { node })
            }
            None => Ok(()),
        }
    }

    /// Releases the data of a removed node.
    pub(crate) fn prune(&mut self, label: &NodeId, force: bool) -> Result<PlanResponse, CallError> {
        let data = expiry::release(self.cluster, label, force, self.out.at.now)?;
        self.cluster.retention.keep(data, self.out);
        let node = label.clone();
        Ok(self.plan_response(&ClusterEvent::Data(DataStep::DataReleased { node })))
    }

    /// Stops all managed nodes in order, and starts none any more. Returns the decision.
    pub(crate) fn shut_down(&mut self) -> Notice {
        self.cluster.kernel.fleet.shut_down(self.out);
        self.out.push(Effect::Replan);
        let actions = self.plan().actions;
        let stopping = actions.into_iter().filter_map(|action| match action {
            Action::Stop(label) => Some(label),
            _ => None,
        });
        let stopping = stopping.collect();
        let decided = ClusterEvent::ShuttingDown { stopping };
        self.out.event(&decided);
        (&decided).into()
    }
}
