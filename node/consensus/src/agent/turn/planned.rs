//! Planned records: which ones wait for a block, with whose approvals.

use axolotl_common::{Approval, Decision, Hash, Member, PublicKey, SignedRecord};

use super::Turn;
use crate::{
    agent::{AgentEffect, DirectiveDone, DirectiveError, Judgement, Ticket},
    pending::{Kept, NotKept, PendingRecords, Standing, Waiting},
    seats::{Outlook, SeatView},
};

impl Turn<'_> {
    /// Returns the records that wait, the state against which they are checked, and that by which this node would vote
    /// for them.
    pub(super) fn planned<T>(
        &mut self,
        look: impl FnOnce(&mut PendingRecords, &Standing<'_>, &SeatView<'_>) -> T,
    ) -> T {
        let (driver, now) = (&*self.driver, self.now);
        let (chain, validators) = (self.chain, &*self.situation.validators);
        let standing = Standing {
            chain,
            authorities: &self.config.seats.authorities,
            validators,
            height: self.situation.head.height.next(),
            forks: self.situation.forks,
            genesis_fork: self.config.seats.genesis_fork,
            params: &self.situation.params,
            fixed_params: &self.config.seats.fixed_params,
        };
        let outlook = Outlook::from(self.situation);
        let view = SeatView {
            chain,
            rules: &self.config.seats,
            generation: outlook.generation,
            validators,
            is_silent: &|key| driver.is_silent(now, key),
            is_live: &|key| outlook.is_live(driver, now, validators, key),
            fixed_administrators: outlook.fixed_administrators,
            short_signatures: outlook.short_signatures,
        };
        look(self.pending, &standing, &view)
    }

    /// Handles a planned record from the registry.
    pub(super) fn offer(&mut self, record: &SignedRecord) -> Result<DirectiveDone, DirectiveError> {
        let number = record.record.number;
        Ok(match self.take_planned(record)? {
            Kept::New => DirectiveDone::Pending(number),
            Kept::Approved | Kept::Known => {
                self.send_planned();
                DirectiveDone::StillPending(number)
            }
            Kept::InForce => DirectiveDone::InForce(number),
        })
    }

    fn take_planned(&mut self, record: &SignedRecord) -> Result<Kept, NotKept> {
        let now = self.now;
        let accepted = self.accepted(record);
        let record = accepted.as_ref().unwrap_or(record);
        let kept = self.planned(|pending, standing, view| {
            let is_useful = |waiting: &Waiting| {
                let known = now.saturating_sub(waiting.since);
                view.judge(&waiting.signed, known).is_ok()
            };
            pending.offer(standing, record, now, is_useful)
        });
        if kept == Ok(Kept::New) {
            tracing::info!(epoch = %record.record.number, "a planned record is waiting for a block");
            self.send_planned();
        }
        kept
    }

    /// Returns a record with this node's approval, if it gives the node a seat, or its vote back after a seal: nobody
    /// votes for the record before. A node whose data has vanished approves its own replacement instead, which then needs no
    /// change delay. `None` for other records, and those that have the approval.
    fn accepted(&self, record: &SignedRecord) -> Option<SignedRecord> {
        let (identity, volume) = (&self.config.identity, self.driver.volume());
        let me = identity.public();
        let names_me = |members: &[Member]| {
            let mut members = members.iter();
            members.any(|member| (member.public_key, member.volume_id) == (me, volume))
        };
        let in_force = &self.situation.validators;
        let ended = in_force.epoch()..record.record.number;
        let lifts_seal = self
            .driver
            .sealed()
            .is_some_and(|sealed| ended.contains(&sealed));
        let gains =
            names_me(&record.record.members) && (lifts_seal || !names_me(in_force.members()));
        let is_new = !record.approvals.iter().any(|approval| approval.key == me);
        let knows_forks = self.situation.forks.newest() <= self.config.seats.newest_fork;
        let is_fit = self.situation.unfit.is_none() && !self.driver.is_unfit() && knows_forks;
        let approves = match self.situation.data_lost {
            true => names_me(in_force.members()) && !names_me(&record.record.members),
            false => gains && is_fit,
        };
        (approves && is_new && self.is_authentic(record)).then(|| {
            let hash = record.record.hash(self.chain);
            let mut accepted = record.clone();
            let decision = Decision::Record { hash };
            let approval = Approval::new(self.chain, &decision, identity);
            accepted.approvals.push(approval);
            accepted
        })
    }

    /// Adds approvals to a record that waits.
    pub(super) fn approved(&mut self, record: Hash, approvals: &[Approval]) {
        let chain = self.chain;
        let is_meant = |signed: &SignedRecord| signed.record.hash(chain) == record;
        let approved =
            self.planned(|pending, standing, _| pending.approve(standing, is_meant, approvals));
        if approved.is_some() {
            tracing::info!(%record, "a planned record gained approvals");
            self.send_planned();
        }
    }

    pub(super) fn gossiped_planned(
        &mut self,
        from: PublicKey,
        record: &SignedRecord,
        token: Ticket,
    ) {
        let judgement = match self.take_planned(record) {
            Ok(Kept::New | Kept::Approved) => Judgement::Accept,
            // Peers to which the record was new have forwarded it, and this node sends its own copies.
            Ok(Kept::Known | Kept::InForce) => Judgement::Ignore,
            Err(why) if why.is_peer_fault() => {
                tracing::warn!(%from, %why, "a gossiped record is invalid");
                Judgement::Reject
            }
            Err(why) => {
                tracing::debug!(%from, %why, "a gossiped record is of no use here");
                Judgement::Ignore
            }
        };
        self.ask(AgentEffect::Judge { token, judgement });
    }

    pub(super) fn review_pending(&mut self) {
        for (epoch, why) in self.planned(|pending, standing, _| pending.on_head(standing)) {
            tracing::info!(%epoch, reason = %why, "a record is no longer waiting for a block");
        }
    }
}
