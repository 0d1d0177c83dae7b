//! From the seal to the record: collects statements, makes the draft, and has it staged and acknowledged.

use axolotl_common::{
    EpochRecord, Member, PublicKey, ValidatorSet,
    membership::RecordKind,
    recovery::{Acknowledgement, Statement, check_draft, min_survivors},
    registry_api::{Directive, RecoveryPhase},
};

use super::{
    ASK_AGAIN, CALL_TIMEOUT, ClusterView, RecoveryStep, RecoveryWrite, STAGING_GRACE,
    draft::{self, Reached},
    machine::{Asked, Draft, Recovery},
    report::{Lack, Objection, Summary},
};
use crate::{
    Now, mutant,
    types::{
        milestone::{Milestone, Opening, Staging},
        recovery_state::RecoveryIntent,
    },
};

impl Recovery {
    /// Handles an intent for which somebody may have sealed: all members receive a directive to seal, and
    /// once enough have sealed, the draft is staged.
    pub(super) fn seal(
        &mut self,
        seen: &ClusterView<'_>,
        intent: RecoveryIntent,
        now: Now,
    ) -> RecoveryStep {
        if let Some(signed) = self.answers.unsaved(&self.memory) {
            let author = signed.statement.author;
            let node = seen.nodes.get(&author).map(|facts| facts.label().clone());
            let milestone = Milestone::NodeSealed {
                node,
                key: author,
                epoch: signed.statement.sealed,
                height: signed.statement.head,
            };
            return RecoveryStep::Write {
                change: RecoveryWrite::Statement(Box::new(signed)),
                milestone,
            };
        }
        let sealing_since = *self.sealing_since.get_or_insert(now);
        if self.draft.is_some() && self.check_no_unknown_record(seen, &intent).is_ok() {
            return self.stage(seen, intent, now);
        }
        let (reached, steady) = self.targets(seen, &intent, now);
        let spoke = |key: &PublicKey| {
            let signed = self.memory.statements.get(key);
            signed.is_some_and(|signed| signed.statement.ballot == intent.ballot)
        };
        let any = self.memory.statements.values();
        let any = any.map(|s| s.statement.sealed).max() >= Some(seen.epochs.in_force);
        let asked = if any || intent.forced {
            &reached
        } else {
            &steady
        };
        let mut silent: Reached = asked.iter().copied().filter(|key| !spoke(key)).collect();
        let waited = now.saturating_sub(sealing_since) >= CALL_TIMEOUT;
        if silent.is_empty() || waited {
            match self.make_draft(seen, &intent, &reached, now) {
                Ok(draft) => {
                    self.draft = Some(draft);
                    return self.stage(seen, intent, now);
                }
                Err(lack) => {
                    if matches!(lack, Lack::FinalBlocks { .. }) {
                        // They may fetch those blocks, and then state more.
                        silent.clone_from(asked);
                    }
                    if let Some(set) = seen.epochs.governing() {
                        self.show_lack(seen, &intent, set, RecoveryPhase::Sealing, lack);
                    }
                }
            }
        } else {
            let missing = silent.len();
            let waits = Summary::SealsMissing { missing };
            self.show(seen, RecoveryPhase::Sealing, &waits);
        }
        let order = Directive::Seal {
            ballot: intent.ballot,
            epoch: intent.epoch,
            forced: intent.forced,
        };
        let asked = Asked::Seal(intent.ballot);
        Self::send(self.ask(silent.iter(), asked, ASK_AGAIN, now, &order))
    }

    fn make_draft(
        &self,
        seen: &ClusterView<'_>,
        intent: &RecoveryIntent,
        reached: &Reached,
        now: Now,
    ) -> Result<Draft, Lack> {
        let held = |record: EpochRecord, holders| Draft {
            ballot: intent.ballot,
            hash: record.hash(&seen.epochs.chain),
            record,
            holders,
            acknowledged: 0,
            progress: now,
        };
        self.check_no_unknown_record(seen, intent)?;
        let holds = |draft: &EpochRecord| {
            let follows = check_draft(&seen.epochs.chain, draft, seen.epochs.sets);
            follows.is_ok_and(|finding| finding.predecessor_epoch() >= seen.epochs.in_force)
        };
        if !intent.forced
            && let Some(staged) = self.answers.highest_staged(holds)
            && (intent.take_over || seen.epochs.binds(&staged.draft))
            && !mutant!(StagedDraftDropped)
        {
            return Ok(held(
                (*staged.draft).clone(),
                reached.iter().copied().collect(),
            ));
        }
        // The staged draft may bind its nodes to its block, which they can serve even if the validators locked on it are lost.
        let mut signed = self.memory.statements.clone();
        let kept = self
            .answers
            .staged_block(|key| intent.forced && self.reach.contains_key(key), holds);
        if let Some(handover) = kept {
            for earlier in &handover.statements {
                let (was, own) = (&earlier.statement, signed.get(&earlier.statement.author));
                if was.lock.is_some() && own.is_none_or(|own| own.statement.head <= was.head) {
                    signed.insert(was.author, earlier.clone());
                }
            }
        }
        let statements: Vec<&Statement> = signed
            .values()
            .map(|signed| &signed.statement)
            .filter(|s| s.sealed >= seen.epochs.in_force && s.ballot <= intent.ballot)
            .collect();
        let nodes: Reached = self.reach.keys().copied().collect();
        let prospect = draft::prospect(
            seen,
            intent,
            &statements,
            &nodes,
            kept.map(|handover| handover.base),
        )?;
        let record = draft::record(seen, intent, &prospect, &signed)?;
        let holders = kept.map_or(prospect.finding.block_holders, |_| {
            reached.iter().copied().collect()
        });
        Ok(held(record, holders))
    }

    /// Checks that no validator holds a record, or after a take-over a draft, that this store cannot verify. If it is genuine, it
    /// may be in force somewhere, and a second record would fork the chain.
    pub(super) fn check_no_unknown_record(
        &self,
        seen: &ClusterView<'_>,
        intent: &RecoveryIntent,
    ) -> Result<(), Lack> {
        let epochs = &seen.epochs;
        // One liar can claim these, so they hold up nothing but a take-over, until data loss is accepted.
        let claimed = |key| {
            let said = self
                .answers
                .of(key)
                .filter(|_| intent.take_over && !intent.forced)?;
            let succeeded = said
                .staged
                .as_ref()
                .and_then(|staged| epochs.set_of(staged.draft.succeeds));
            let staged = said.staged_number.filter(|_| succeeded.is_none());
            staged
                .max(said.of_other_owners)
                .filter(|number| *number > epochs.in_force)
        };
        for member in Self::concerned(seen, intent).flat_map(ValidatorSet::members) {
            let key = &member.public_key;
            let reported = self.answers.unverified(key, epochs.in_force);
            if let Some(epoch) = reported.or_else(|| claimed(key)) {
                let node = member.node_id.clone();
                return Err(Lack::UnknownRecord { node, epoch });
            }
        }
        Ok(())
    }

    /// Has the new validators stage the draft; once enough have, signs the record.
    fn stage(&mut self, seen: &ClusterView<'_>, intent: RecoveryIntent, now: Now) -> RecoveryStep {
        let Some(mut draft) = self.draft.clone() else {
            return RecoveryStep::Rest;
        };
        let Some(old) = seen.epochs.set_of(draft.record.succeeds) else {
            // It rests on a locked record that no reachable survivor reports any more.
            let reopen = |start| self.open(intent, start, Opening::StagingStuck);
            return self.start().map_or(RecoveryStep::Rest, reopen);
        };
        let is_revoked = |member: &Member| {
            let facts = seen.nodes.get(&member.public_key);
            facts.is_some_and(|facts| facts.revoked) && !old.contains(&member.public_key)
        };
        // After a take-over the draft may be in force somewhere: no other one may take its place.
        if let Some(start) = self.start()
            && !intent.take_over
            && !seen.epochs.binds(&draft.record)
        {
            if draft.record.members.iter().any(is_revoked) {
                return self.open(intent, start, Opening::MemberRevoked);
            }
            // The certificate may be newer than the draft.
            if let Some(handover) = &draft.record.handover
                && draft::check_base(
                    seen,
                    &intent,
                    old.epoch(),
                    (draft.record.base_height, handover.base),
                )
                .is_err()
            {
                return self.open(intent, start, Opening::StagingStuck);
            }
        }
        let mut keys: Reached = draft.record.members.iter().map(|m| m.public_key).collect();
        // Where the draft succeeds a planned record, the validators before that record stage it too. They vouch that the block
        // carries the record, and show the draft to a registry that takes over with a store that lacks the record.
        let before = seen.epochs.governing().unwrap_or(old);
        let witnesses = old.members().iter().chain(before.members());
        keys.extend(witnesses.map(|member| member.public_key));
        let mut acknowledgements: Vec<Acknowledgement> = keys
            .iter()
            .filter_map(|key| self.answers.acknowledgement(key))
            .filter(|a| a.ballot == draft.ballot && a.verify(&seen.epochs.chain, &draft.hash))
            .cloned()
            .collect();
        let acknowledged = |key: &PublicKey| acknowledgements.iter().any(|a| a.member == *key);
        if acknowledgements.len() > draft.acknowledged {
            draft.acknowledged = acknowledgements.len();
            draft.progress = now;
            self.draft = Some(draft.clone());
        }
        let count = |members: &[Member]| {
            let members = members.iter();
            members.filter(|m| acknowledged(&m.public_key)).count()
        };
        let [of_old, of_before] = [old, before].map(|set| match draft.record.kind {
            RecordKind::Forced => (count(set.members()), 1),
            _ => (count(set.members()), min_survivors(set)),
        });
        let (old_staged, old_needed) = if of_before.0 < of_before.1 {
            of_before
        } else {
            of_old
        };
        let new_validators = draft.record.members.len();
        let staging = Staging {
            epoch: draft.record.number,
            new_validators,
            new_staged: count(&draft.record.members),
            new_needed: old.rule().quorum(new_validators),
            old_staged,
            old_needed,
        };
        if staging.is_enough() {
            // The record has room for those that nodes count.
            let is_new = |key| draft.record.members.iter().any(|m| m.public_key == key);
            if draft.record.charter().is_none() {
                acknowledgements.retain(|a| old.contains(&a.member) || is_new(a.member));
            }
            return RecoveryStep::Write {
                change: RecoveryWrite::Record {
                    ballot: draft.ballot,
                    draft: Box::new(draft.record.clone()),
                    acknowledgements,
                },
                milestone: Milestone::RecordSigned(staging),
            };
        }
        let stuck = now.saturating_sub(draft.progress) >= STAGING_GRACE;
        let members: Vec<PublicKey> = keys
            .into_iter()
            .filter(|key| self.reach.contains_key(key) && !acknowledged(key))
            .collect();
        let order = Directive::Stage {
            ballot: draft.ballot,
            draft: Box::new(draft.record.clone()),
            holders: draft.holders.clone(),
        };
        let asked = Asked::Stage(draft.ballot);
        let refusals = self.refusals(seen, &members);
        let summary = Summary::Staging { staging, refusals };
        self.show(seen, RecoveryPhase::Staging, &summary);
        if let Some(start) = self.start().filter(|_| stuck) {
            return self.open(intent, start, Opening::StagingStuck);
        }
        Self::send(self.ask(members.iter(), asked, CALL_TIMEOUT, now, &order))
    }

    fn refusals(&self, seen: &ClusterView<'_>, keys: &[PublicKey]) -> Vec<Objection> {
        let refusal = |key| {
            let why = self.answers.of(key)?.refusal.clone()?;
            let node = seen.nodes.get(key)?.label().clone();
            Some(Objection { node, why })
        };
        keys.iter().filter_map(refusal).collect()
    }
}
