//! Signs planned records, and follows the epochs that nodes report.

use axolotl_common::{
    Approval, Epoch, Hash, Member, PublicKey, SignedRecord, owners::check_succession,
    registry_api::Directive,
};

use crate::{
    kernel::{
        membership::{
            Source,
            disruption::Budget,
            proposals::{ProposalOutcome, TrackedProposal},
        },
        observe::{budget, fences, roster::Roster, snapshot},
        settings::CoreSettings,
        state::KernelState,
    },
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, Output},
        plan::SeatChange,
    },
};

/// Whether the engine's budget fits a record with these members. If not, the record waits for it.
pub(crate) fn is_protected(state: &mut KernelState, members: &[Member], out: &mut Output) -> bool {
    let applied = match state.disruption.applied().cloned() {
        Some(applied) => applied,
        // The engine takes a budget, and has none yet.
        None if state.rules.takes_lease => Budget::default(),
        None => return true,
    };
    state.disruption.hold(members);
    let wanted = budget::budget(state);
    let fits = applied.min_available >= wanted.min_available
        && applied.validators.is_disjoint(&wanted.others);
    match fits {
        true => state.disruption.give_up(),
        // The task that keeps the budget listens to this.
        false => out.push(Effect::NotifyStreams),
    }
    fits
}

/// Signs planned records, and tracks them until they are in force or void.
pub(crate) struct Records<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut Output,
}

impl Records<'_> {
    /// Checks whether the pending record has come into force or become void, and whether the store lacks an epoch.
    pub(crate) fn follow_epochs(&mut self) {
        let reports = fences::reports(self.state, self.out.at.now);
        let is_settled = self.state.membership.follow(&reports, self.out);
        if !is_settled {
            self.catch_up();
        }
        self.fetch_approvals(is_settled);
    }

    /// Asks for the final copy of a proposal: its block may have come before a heartbeat reported the last approval.
    fn fetch_approvals(&mut self, is_new_epoch: bool) {
        let Some(chain) = self
            .state
            .membership
            .chain()
            .filter(|chain| chain.is_governed())
        else {
            return;
        };
        let found = chain
            .proposals()
            .filter(|proposal| proposal.fate == ProposalOutcome::InForce)
            .find(|proposal| {
                proposal.lacks_owners()
                    || (is_new_epoch && proposal.epoch() == chain.validators.epoch())
            });
        if let Some(epoch) = found.map(|proposal| proposal.old.epoch()) {
            self.ask_successor(Some(epoch));
        }
    }

    /// Takes the approvals of the open proposal from a validator's heartbeat.
    pub(crate) fn approved(&mut self, reporter: &PublicKey, record: Hash, approvals: &[Approval]) {
        let Some(chain) = self
            .state
            .membership
            .chain()
            .filter(|chain| chain.validators.contains(reporter))
        else {
            return;
        };
        let open = chain
            .open_proposal()
            .filter(|open| open.signed.record.hash(&chain.document.chain()) == record);
        if let Some(epoch) = open.map(|open| open.epoch()) {
            self.state
                .membership
                .add_approvals(epoch, approvals, self.out);
        }
    }

    /// Asks the validators for the next epoch, if they are beyond the one in force here.
    fn catch_up(&mut self) {
        if fences::outdated(self.state, self.out.at.now).is_some() {
            self.ask_successor(None);
        }
    }

    /// Asks the validators for the record that succeeded an epoch, by default the one in force here.
    fn ask_successor(&mut self, epoch: Option<Epoch>) {
        let now = self.out.at.now;
        let Some(set) = self.state.membership.ask_successor(now) else {
            return;
        };
        let epoch = epoch.unwrap_or(set.epoch());
        for member in set.members() {
            if let Some(label) = self.state.nodes.labels().get(&member.public_key).cloned() {
                self.state
                    .nodes
                    .order(&label, Directive::Successor { epoch });
            }
        }
        self.out.push(Effect::NotifyStreams);
    }

    /// Handles a validator's answer to that question.
    pub(crate) fn succeeded(&mut self, key: PublicKey, signed: SignedRecord) {
        if self.state.membership.has_or_gets_seat(&key) {
            self.state
                .membership
                .add_approvals(signed.record.number, &signed.approvals, self.out);
        }
        if self.state.membership.learn(key, signed, self.out) {
            self.catch_up();
        }
    }

    /// Signs a record with these members, unless the pending one names them. See
    /// [`Chain::sign_rules`](crate::kernel::membership::chain::Chain::sign_rules) for one that changes forks or parameters.
    pub(crate) fn propose(&mut self, members: Vec<Member>, why: SeatChange) {
        let now = self.out.at.now;
        // Earlier actions of the plan may have taken longer than the lease lasts.
        if self.state.lapsed(now).is_some() {
            return;
        }
        let head = self.state.head(now);
        let Some(chain) = self.state.membership.chain() else {
            return;
        };
        let signed = match why.rules() {
            // A follow-up must not supersede what the operator has signed since the plan was made.
            Some(_) if chain.pending.is_some() => None,
            Some(kind) => chain.sign_rules(kind, head, self.settings),
            None if let SeatChange::Reissued { voided } = why => {
                let (state, observed) = (&*self.state, &snapshot::observe(self.state, now, None));
                // The operator may have withdrawn it since the plan was made.
                let voided = chain.proposal(voided).filter(TrackedProposal::is_alive);
                let again = voided.and_then(|voided| {
                    Roster {
                        state,
                        chain,
                        observed,
                    }
                    .again(&voided)
                    .ok()
                });
                again.and_then(|(members, owned)| {
                    chain.sign_next(members, Some(Box::new(owned)), head, self.settings)
                })
            }
            None => {
                let ownership = self
                    .state
                    .endorsements
                    .successor(&chain.validators, &members);
                chain.sign_next(members, ownership, head, self.settings)
            }
        };
        let Some(signed) = signed else {
            return;
        };
        // An owner may have revoked the newcomer since the plan was made.
        if let Err(fault) =
            check_succession(&chain.document.chain(), &chain.validators, &signed.record)
        {
            tracing::warn!(%fault, "a planned change of the validators is dropped");
            return;
        }
        let epoch = signed.record.number;
        self.state.membership.add(signed, Source::Planner, self.out);
        self.out.event(&ClusterEvent::EpochSigned { epoch, why });
    }
}
