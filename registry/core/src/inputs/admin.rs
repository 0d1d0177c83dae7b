//! Calls of operators: scaling, single nodes, upgrades, maintenance, tokens and recovery.
//!
//! Calls that change the chain's rules or owners are in [`super::governance`].

use axolotl_common::{
    NodeId,
    recovery::StartId,
    registry_api::{
        BeginMaintenance, EndMaintenance, Notice, PlanResponse, RecoverRequest, UpgradeRequest,
    },
    tokens::TokenId,
};

use super::Core;
use crate::{
    features::{maintenance::requests, upgrades::types::UpgradeChange},
    types::{
        admin_call::AdminCall,
        call::CallError,
        cluster_event::ClusterEvent,
        effect::{InputOutcome, Moment},
        instance::Instance,
        node::DepartureKind,
        refusal::CallRefusal,
        rights::{SeatApproval, ValidatorToken},
    },
};

/// The calls of operators. [`Core::admin`] returns this handle.
#[derive(Debug)]
pub struct AdminInputs<'a> {
    pub(super) core: &'a mut Core,
}

impl AdminInputs<'_> {
    /// Records an administrative call, before it is handled.
    pub fn record_call(&mut self, at: Moment, call: AdminCall) -> InputOutcome<()> {
        self.core
            .turn(at, |_, out| out.event(&ClusterEvent::AdminCall(call)))
    }

    /// `POST /scale`: sets the desired number of validators.
    pub fn scale(
        &mut self,
        at: Moment,
        target: usize,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core
            .turn(at, |core, out| core.operator(out).scale(target))
    }

    /// `POST /scale`: sets the minimum number of observers.
    pub fn scale_observers(
        &mut self,
        at: Moment,
        requested: usize,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core.turn(at, |core, out| {
            core.operator(out).scale_observers(requested)
        })
    }

    /// Decides whether a node may become a validator. Forms the genesis if it waited for this
    /// decision.
    pub fn set_standing(
        &mut self,
        at: Moment,
        label: &NodeId,
        standing: SeatApproval,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core.turn(at, |core, out| {
            let decided = core.operator(out).set_approval(label, standing)?;
            core.registrar(out).form_genesis_if_ready()?;
            Ok(decided)
        })
    }

    /// `POST /nodes/{id}/start`.
    pub fn start_node(
        &mut self,
        at: Moment,
        label: &NodeId,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core
            .turn(at, |core, out| core.operator(out).start(label))
    }

    /// Returns the decision to kill a node on request, and its instance.
    pub fn kill(
        &mut self,
        at: Moment,
        label: &NodeId,
    ) -> InputOutcome<Result<(PlanResponse, Instance), CallError>> {
        self.core
            .turn(at, |core, out| core.operator(out).kill(label))
    }

    /// Removes a node from the validators and then stops it.
    pub fn leave(
        &mut self,
        at: Moment,
        label: &NodeId,
        how: DepartureKind,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core.turn(at, |core, out| {
            core.operator(out).drain_or_delete(label, how)
        })
    }

    /// `POST /nodes/{id}/prune`: releases the data of a removed node.
    pub fn prune(
        &mut self,
        at: Moment,
        label: &NodeId,
        force: bool,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core
            .turn(at, |core, out| core.operator(out).prune(label, force))
    }

    /// `POST /upgrade`: gives every node another release, one after the other. `release` is the
    /// requested one, as the runtime starts it.
    pub fn upgrade(
        &mut self,
        at: Moment,
        request: &UpgradeRequest,
        release: String,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core
            .turn(at, |core, out| core.operator(out).upgrade(request, release))
    }

    /// `POST /upgrade/pause`, `/upgrade/resume` and `/upgrade/abort`.
    pub fn change_upgrade(
        &mut self,
        at: Moment,
        change: UpgradeChange,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core
            .turn(at, |core, out| core.operator(out).change_upgrade(change))
    }

    /// `POST /maintenance/begin`.
    pub fn begin_maintenance(
        &mut self,
        at: Moment,
        request: &BeginMaintenance,
    ) -> InputOutcome<Result<PlanResponse, CallError>> {
        self.core.turn(at, |core, out| {
            let decided = match core.views().zone_check(at.now) {
                Some(check) => requests::begin(&check, request, at.wall_ms)?,
                None => return Err(CallRefusal::StillForming.into()),
            };
            Ok(core.operator(out).apply_maintenance(decided))
        })
    }

    /// `POST /maintenance/end`.
    pub fn end_maintenance(
        &mut self,
        at: Moment,
        request: &EndMaintenance,
    ) -> InputOutcome<PlanResponse> {
        self.core.turn(at, |core, out| {
            let decided = requests::end(&core.cluster, request);
            core.operator(out).apply_maintenance(decided)
        })
    }

    /// Replaces the token with which any node may connect.
    pub fn rotate_join_token(&mut self, at: Moment, fresh: TokenId) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            core.cluster.kernel.tokens.rotate_join_token(fresh, out);
        })
    }

    /// Issues a token for one validator.
    pub fn issue_token(
        &mut self,
        at: Moment,
        token: ValidatorToken,
    ) -> InputOutcome<Result<(), CallError>> {
        self.core
            .turn(at, |core, out| core.cluster.kernel.tokens.issue(token, out))
    }

    /// Revokes a token for a validator.
    pub fn revoke_token(
        &mut self,
        at: Moment,
        id: &TokenId,
    ) -> InputOutcome<Result<(), CallError>> {
        self.core
            .turn(at, |core, out| core.cluster.kernel.tokens.revoke(id, out))
    }

    /// `POST /shutdown`: stops managed nodes in order and starts none any more. Returns the
    /// decision.
    pub fn shut_down(&mut self, at: Moment) -> InputOutcome<Notice> {
        self.core
            .turn(at, |core, out| core.operator(out).shut_down())
    }

    /// `POST /recover`. Returns the decision. `fresh` names a new start, should one be needed.
    pub fn grant_recovery(
        &mut self,
        at: Moment,
        request: &RecoverRequest,
        fresh: StartId,
    ) -> InputOutcome<Result<Notice, CallError>> {
        self.core.turn(at, |core, out| {
            core.healing(out).on_operator_decision(request, fresh)
        })
    }
}
