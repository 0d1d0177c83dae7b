//! Calls of operators: the number of validators, the removal of nodes, and the shutdown.

use axolotl_common::{
    NodeId,
    genesis::DEV_CHAIN_ID,
    registry_api::{Coded, Notice, PlanResponse, UpgradeRequest},
    tokens::TokenId,
};

use crate::{
    CallError,
    effect::{Effect, Output},
    instance::Instance,
    kept::DataStep,
    lifecycle::Lifecycle,
    observed::Seat,
    occurrence::Occurrence,
    plan::{Action, Plan},
    planner,
    recovery::Recovery,
    registration::Refusal,
    rights::{MAX_TOKENS, Standing, ValidatorToken},
    state::{Leaving, NodeRecord, State},
    stored::{StoredTarget, Write},
    upgrade::{UpgradeChange, steps::Upgrader},
};

/// Handles calls of operators.
pub(crate) struct Operator<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) recovery: &'a Recovery,
    pub(crate) out: &'a mut Output,
}

impl Operator<'_> {
    fn plan(&mut self) -> Plan {
        let now = self.out.at.now;
        let fence = self.state.fence(self.recovery, now);
        self.state.plan(now, fence)
    }

    /// Returns the answer to an operator's call: the decision, and the work in progress.
    pub(crate) fn plan_response(&mut self, decided: &Occurrence) -> PlanResponse {
        self.out.event(decided);
        self.out.push(Effect::Replan);
        let plan = self.plan();
        let chain = self.state.chain.as_ref();
        PlanResponse {
            code: decided.code().to_owned(),
            data: decided.data(),
            message: decided.to_string(),
            target_nodes: self.state.target,
            voting_nodes: chain.map_or(0, |chain| chain.validators.len()),
            plan: plan.shown(),
        }
    }

    /// Sets the desired number of validators.
    pub(crate) fn scale(&mut self, target: usize) -> Result<PlanResponse, CallError> {
        let Some(chain) = &self.state.chain else {
            return Err(Refusal::StillForming.into());
        };
        let rules = &self.state.rules;
        let (min, max, setting) = (rules.min_nodes, rules.max_nodes, rules.target_nodes);
        if !(min..=max).contains(&target) {
            return Err(Refusal::Limits { target, min, max }.into());
        }
        let n = chain.validators.len();
        let delay_s = chain.document.axolotl().change_delay().as_secs();
        self.out
            .persist(Write::Target(StoredTarget { target, setting }));
        self.state.target = target;
        let observed = self.state.observe(self.out.at.now, None);
        let down = |seat: &&Seat| !seat.condition.votes();
        let failed = observed.seats.iter().filter(down);
        Ok(self.plan_response(&Occurrence::Scaled {
            have: n,
            wanted: target,
            delay_s,
            failed: failed.map(|seat| seat.member.node_id.clone()).collect(),
        }))
    }

    fn upgrader(&mut self) -> Upgrader<'_> {
        Upgrader {
            state: self.state,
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
        Ok(self.plan_response(&Occurrence::Upgrade(event)))
    }

    /// Pauses, resumes or aborts the upgrade.
    pub(crate) fn change_upgrade(
        &mut self,
        change: UpgradeChange,
    ) -> Result<PlanResponse, CallError> {
        let event = self.upgrader().change(change)?;
        Ok(self.plan_response(&Occurrence::Upgrade(event)))
    }

    /// Sets the number of observers that run at least.
    pub(crate) fn scale_observers(&mut self, requested: usize) -> Result<PlanResponse, CallError> {
        let decided = self.state.request_observers(requested, self.out)?;
        Ok(self.plan_response(&Occurrence::Observers(decided)))
    }

    /// Removes a node from the validators, and then stops it.
    pub(crate) fn leave(
        &mut self,
        label: &NodeId,
        how: Leaving,
    ) -> Result<PlanResponse, CallError> {
        let observed = self.state.observe(self.out.at.now, None);
        let Some(node) = self.state.nodes.get(label) else {
            let node = label.clone();
            return Err(Refusal::NoSuchNode { node }.into());
        };
        if self.state.chain.is_none() {
            return Err(Refusal::StillForming.into());
        }
        if let Err(lack) = planner::may_leave(&observed, label) {
            let label = label.clone();
            return Err(Refusal::Quorum { label, lack }.into());
        }
        let is_member = self.state.has_or_gets_seat(&node.record.public_key);
        let record = NodeRecord {
            leaving: Some(how),
            ..node.record.clone()
        };
        self.out.persist(Write::Nodes(vec![record.clone()]));
        self.state.apply_record(record, None);
        Ok(self.plan_response(&Occurrence::Leaving {
            node: label.clone(),
            how,
            votes: is_member,
        }))
    }

    /// Returns the instance of a node that is to be killed, so that somebody sees the network heal: on development chains
    /// only.
    pub(crate) fn kill(&mut self, label: &NodeId) -> Result<(PlanResponse, Instance), CallError> {
        let node = label.clone();
        let Some(chain) = &self.state.chain else {
            return Err(Refusal::StillForming.into());
        };
        let chain_id = chain.document.chain().id;
        if chain_id.0 != DEV_CHAIN_ID {
            return Err(Refusal::RealChain { chain_id, node }.into());
        }
        let managed = match self.state.nodes.get(label) {
            Some(known) => self.state.managed_of(&known.record),
            // It did not register yet.
            None => self.state.managed.get(label),
        };
        let Some(managed) = managed else {
            return Err(match self.state.nodes.contains_key(label) {
                true => Refusal::NotRunning { node },
                false => Refusal::NoSuchNode { node },
            }
            .into());
        };
        let running = managed.running.and(managed.record.instance.clone());
        let Some(instance) = running else {
            return Err(Refusal::NotRunning { node }.into());
        };
        let answer = self.plan_response(&Occurrence::KillRequested { node });
        Ok((answer, instance))
    }

    /// Decides whether a node may become a validator.
    pub(crate) fn decide(
        &mut self,
        label: &NodeId,
        standing: Standing,
    ) -> Result<PlanResponse, CallError> {
        let Some(node) = self.state.nodes.get(label) else {
            let node = label.clone();
            return Err(Refusal::NoSuchNode { node }.into());
        };
        let key = &node.record.public_key;
        if standing == Standing::Approved && self.state.equivocations.contains_key(key) {
            let node = label.clone();
            return Err(Refusal::Equivocated { node }.into());
        }
        let is_member = self.state.has_or_gets_seat(key);
        if is_member && standing == Standing::Revoked {
            let node = label.clone();
            return Err(Refusal::HasSeat { node }.into());
        }
        let record = NodeRecord {
            standing,
            ..node.record.clone()
        };
        self.out.persist(Write::Nodes(vec![record.clone()]));
        self.state.apply_record(record, None);
        // Others are given the addresses of nodes that may vote.
        self.out.push(Effect::NotifyStreams);
        let node = label.clone();
        Ok(self.plan_response(&match standing {
            Standing::Revoked => Occurrence::Revoked { node },
            _ => Occurrence::Approved { node },
        }))
    }

    /// Releases the data of a removed node.
    pub(crate) fn prune(&mut self, label: &NodeId, force: bool) -> Result<PlanResponse, CallError> {
        let data = self.state.release(label, force, self.out.at.now)?;
        Lifecycle {
            state: self.state,
            out: self.out,
        }
        .keep(data);
        let node = label.clone();
        Ok(self.plan_response(&Occurrence::Data(DataStep::DataReleased { node })))
    }

    /// Replaces the token with which any node may connect.
    pub(crate) fn rotate_join_token(&mut self, fresh: TokenId) {
        self.out.persist(Write::JoinToken(fresh.clone()));
        self.state.join_token = Some(fresh);
        self.out.event(&Occurrence::JoinTokenReplaced);
    }

    /// Issues a token for one validator. Forgets those that expired.
    pub(crate) fn issue_token(&mut self, token: ValidatorToken) -> Result<(), CallError> {
        let wall_ms = self.out.at.wall_ms;
        let tokens = self.state.tokens.values();
        let expired = tokens.filter(|token| token.has_expired(wall_ms));
        let expired: Vec<TokenId> = expired.map(|token| token.id.clone()).collect();
        for id in expired {
            self.state.tokens.remove(&id);
            self.out.persist(Write::RevokeToken(id));
        }
        let unused = self.state.tokens.values();
        if unused.filter(|token| token.used_by.is_none()).count() >= MAX_TOKENS {
            return Err(Refusal::TooManyTokens.into());
        }
        self.out.persist(Write::Token(token.clone()));
        let id = token.id.clone();
        self.state.tokens.insert(id.clone(), token);
        self.out.event(&Occurrence::TokenIssued { id });
        Ok(())
    }

    /// Revokes a token for a validator. A node that used it keeps its right.
    pub(crate) fn revoke_token(&mut self, id: &TokenId) -> Result<(), CallError> {
        if self.state.tokens.remove(id).is_none() {
            return Err(Refusal::NoSuchToken { id: id.clone() }.into());
        }
        self.out.persist(Write::RevokeToken(id.clone()));
        self.out.event(&Occurrence::TokenRevoked { id: id.clone() });
        Ok(())
    }

    /// Stops all managed nodes in order, and starts none any more. Returns the decision.
    pub(crate) fn shut_down(&mut self) -> Notice {
        if !self.state.shutdown {
            self.out.persist(Write::Shutdown(true));
            self.state.shutdown_stored = true;
            self.state.shutdown = true;
        }
        self.out.push(Effect::Replan);
        let actions = self.plan().actions;
        let stopping = actions.into_iter().filter_map(|action| match action {
            Action::Stop(label) => Some(label),
            _ => None,
        });
        let stopping = stopping.collect();
        let decided = Occurrence::ShuttingDown { stopping };
        self.out.event(&decided);
        (&decided).into()
    }
}
