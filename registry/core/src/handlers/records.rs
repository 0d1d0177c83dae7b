//! Signs planned records, and follows the epochs that nodes report.

use axolotl_common::{
    Member, PublicKey, SignedRecord, owners::check_succession, registry_api::Directive,
};

use crate::{
    membership::{Source, disruption::Budget},
    observe::{budget, fences, rule_changes},
    state::State,
    types::{
        effect::{Effect, Output},
        occurrence::Occurrence,
        plan::SeatChange,
        refusal::Refusal,
        settings::Settings,
    },
};

/// Whether the engine's budget fits a record with these members. If not, the record waits for it.
pub(crate) fn is_protected(state: &mut State, members: &[Member], out: &mut Output) -> bool {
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
    pub(crate) state: &'a mut State,
    pub(crate) settings: &'a Settings,
    pub(crate) out: &'a mut Output,
}

impl Records<'_> {
    /// Checks whether the pending record has come into force or become void, and whether the store lacks an epoch.
    pub(crate) fn follow_epochs(&mut self) {
        let reports = fences::reports(self.state, self.out.at.now);
        if !self.state.membership.follow(&reports, self.out) {
            self.catch_up();
        }
    }

    /// Asks the validators for the next epoch, if they are beyond the one in force here.
    fn catch_up(&mut self) {
        let now = self.out.at.now;
        if fences::outdated(self.state, now).is_none() {
            return;
        }
        let Some(set) = self.state.membership.ask_successor(now) else {
            return;
        };
        let epoch = set.epoch();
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
        if self.state.membership.learn(key, signed, self.out) {
            self.catch_up();
        }
    }

    /// Signs a record with these members, unless the pending one names them. See
    /// [`Chain::sign_rules`](crate::membership::chain::Chain::sign_rules) for one that changes forks or parameters.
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
            Some(kind) => chain.sign_rules(kind, head, self.settings),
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
        self.out.event(&Occurrence::EpochSigned { epoch, why });
    }

    /// Signs a record that changes forks or parameters. The caller reports the decision.
    pub(crate) fn change_rules(&mut self, why: SeatChange) -> Result<Occurrence, Refusal> {
        let now = self.out.at.now;
        rule_changes::check(self.state, &why, now)?;
        let chain = self.state.membership.chain();
        let chain = chain.filter(|_| self.state.recovering.is_none());
        let sign = |kind| chain?.sign_rules(kind, self.state.head(now), self.settings);
        let signed = why
            .rules()
            .and_then(sign)
            .ok_or(Refusal::ValidatorsChange)?;
        let epoch = signed.record.number;
        self.state.membership.add(signed, Source::Planner, self.out);
        Ok(Occurrence::EpochSigned { epoch, why })
    }
}
