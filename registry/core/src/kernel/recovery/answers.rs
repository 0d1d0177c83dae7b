//! Nodes' answers since the start of this process.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Epoch, EpochRecord, NodeId, PublicKey, SignedRecord, ValidatorSet,
    membership::leaves_room_for_recovery,
    recovery::{
        Acknowledgement, Ballot, Handover, RegistryStart, SignedStatement, Statement,
        StatementError,
    },
    registry_api::{Notice, RecoveryAnswer, SealPreview, StagedDraft},
};

use super::{
    Epochs, MAX_ANSWERING,
    reported::{Position, is_oversized},
};
use crate::{Now, mutant, types::recovery_state::DurableRecoveryState};

/// The last answer of one node to each question.
#[derive(Clone, Debug, Default)]
pub(super) struct Said {
    /// The newest start that the node has met.
    pub(super) met: Option<RegistryStart>,
    /// Generation of the authority under which the node met it.
    pub(super) generation: u64,
    /// The highest ballot that the node answered.
    pub(super) promised: Option<Ballot>,
    /// The node is sealed up to this epoch.
    pub(super) sealed: Option<Epoch>,
    /// Number of the draft that the node has staged.
    pub(super) staged_number: Option<Epoch>,
    /// That draft, if the node was known as a validator when it answered.
    pub(super) staged: Option<StagedDraft>,
    /// The statement that the node would make, and when it reported that.
    pub(super) survey: Option<(Now, SealPreview)>,
    /// Where the node stood at its last survey or statement.
    pub(super) position: Option<Position>,
    /// Number of a record that the node reports, and that this store can neither find nor verify.
    pub(super) unverified: Option<Epoch>,
    /// Number of a reported record whose signer unknown owners may have appointed.
    pub(super) of_other_owners: Option<Epoch>,
    /// Why the node did not carry out the last directive.
    pub(super) refusal: Option<Notice>,
}

/// A fault in a node's answer. The faulty part is ignored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnswerFault {
    /// The acknowledgement is of another node.
    #[error("the acknowledgement belongs to another node")]
    ForeignAcknowledgement,
    /// The statement is of another node.
    #[error("the statement belongs to another node")]
    ForeignStatement,
    /// Neither a certificate nor a record of this authority makes its last block final.
    #[error("it does not prove that its last block is final")]
    NotFinal,
    /// No record could have a number above the sealed epoch; nodes refuse to seal so far ahead.
    #[error("it claims a seal too far above the current epoch")]
    SealJump,
    /// The statement is invalid.
    #[error(transparent)]
    Statement(#[from] StatementError),
    /// The record is not signed by this authority.
    #[error("record {epoch} is not signed by this authority")]
    Authority {
        /// Epoch of the record.
        epoch: Epoch,
    },
}

impl AnswerFault {
    /// Returns a stable name, for logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::ForeignAcknowledgement => "foreign_acknowledgement",
            Self::ForeignStatement => "foreign_statement",
            Self::NotFinal => "not_final",
            Self::SealJump => "seal_jump",
            Self::Statement(_) => "statement",
            Self::Authority { .. } => "authority",
        }
    }
}

/// Answers of all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Answers {
    said: BTreeMap<PublicKey, Said>,
    /// Statements that are not durable yet.
    unsaved: BTreeMap<PublicKey, SignedStatement>,
    /// The acknowledgement of each node's newest ballot.
    acknowledged: BTreeMap<PublicKey, Acknowledgement>,
    /// The newest record that the store lacks.
    learned: Option<SignedRecord>,
}

impl Answers {
    /// Handles an answer of `key`, whose signature on the request is valid. The claims are checked, and
    /// invalid ones are ignored. Returns the faults, for the log.
    pub(super) fn take(
        &mut self,
        epochs: &Epochs<'_>,
        key: PublicKey,
        answer: RecoveryAnswer,
        refusal: Option<Notice>,
        now: Now,
    ) -> Vec<AnswerFault> {
        let mut faults = Vec::new();
        // Only a validator's report is worth the time that a padded record takes to check.
        let record = answer
            .record
            .filter(|record| !is_oversized(record) || is_member(epochs, &key));
        let of_other_owners = record
            .as_ref()
            .filter(|signed| may_have_other_owners(epochs, signed))
            .map(|signed| signed.record.number);
        let unverified = record.and_then(|record| self.learn(epochs, *record, &mut faults));
        // A member of a record that the store still lacks counts from the answer that brings the record.
        let is_named = self.unstored(epochs).any(|signed| {
            let mut members = signed.record.members.iter();
            members.any(|member| member.public_key == key)
        });
        if let Some(acknowledgement) = answer.acknowledgement {
            if acknowledgement.member == key
                && (self.acknowledged.contains_key(&key) || self.acknowledged.len() < MAX_ANSWERING)
            {
                self.acknowledged.insert(key, acknowledgement);
            } else {
                faults.push(AnswerFault::ForeignAcknowledgement);
            }
        }
        if !self.said.contains_key(&key) && self.said.len() >= MAX_ANSWERING {
            return faults;
        }
        let said = self.said.entry(key).or_default();
        // A node that becomes a member later has met this start as a learner.
        said.met = answer.newest_registry_start.or(said.met);
        said.generation = said.generation.max(answer.generation);
        said.promised = said.promised.max(answer.promised);
        said.sealed = said.sealed.max(answer.sealed);
        said.unverified = said.unverified.max(unverified);
        said.of_other_owners = said.of_other_owners.max(of_other_owners);
        said.refusal = refusal;
        let number = answer.staged.as_ref().map(|staged| staged.draft.number);
        said.staged_number = number.or(said.staged_number);
        if !is_named && !is_member(epochs, &key) {
            return faults;
        }
        said.staged = answer.staged.or_else(|| said.staged.take());
        let mut locked = answer.locked;
        if let Some(survey) = answer.seal_preview {
            match checked(epochs, &survey.statement, key) {
                Ok(()) => {
                    said.position = Some(epochs.position(&survey.statement, locked.take()));
                    said.survey = Some((now, *survey));
                }
                Err(fault) => faults.push(fault),
            }
        }
        if let Some(signed) = answer.statement {
            let signature = signed.check(&epochs.chain, epochs.sets);
            let held = signature.map_err(AnswerFault::from);
            match held.and_then(|()| checked(epochs, &signed.statement, key)) {
                Ok(()) => {
                    said.position = Some(epochs.position(&signed.statement, locked));
                    self.unsaved.insert(key, *signed);
                }
                Err(fault) => faults.push(fault),
            }
        }
        faults
    }

    /// Returns the records that may be on their way into the store: the learned one, and those in the locks of validators.
    fn unstored(&self, epochs: &Epochs<'_>) -> impl Iterator<Item = &SignedRecord> {
        let members = epochs
            .governing()
            .into_iter()
            .flat_map(ValidatorSet::members);
        let positions = members.filter_map(|member| self.of(&member.public_key)?.position.as_ref());
        let locked = positions.filter_map(|position| position.locked.as_deref());
        locked.chain(&self.learned)
    }

    /// Forgets nodes that are not on record any more.
    pub(super) fn retain(&mut self, keep: impl Fn(&PublicKey) -> bool) {
        self.said.retain(|key, _| keep(key));
        self.unsaved.retain(|key, _| keep(key));
        self.acknowledged.retain(|key, _| keep(key));
    }

    /// Keeps a reported record that the store lacks. Returns its number instead if the store cannot verify it.
    fn learn(
        &mut self,
        epochs: &Epochs<'_>,
        signed: SignedRecord,
        faults: &mut Vec<AnswerFault>,
    ) -> Option<Epoch> {
        let number = signed.record.number;
        if number <= epochs.in_force || epochs.set_of(signed.record.hash(&epochs.chain)).is_some() {
            return None;
        }
        if epochs
            .authorities
            .signer_among(&epochs.chain, epochs.sets, &signed)
            .is_none()
        {
            if !may_have_other_owners(epochs, &signed) {
                faults.push(AnswerFault::Authority { epoch: number });
            }
            return None;
        }
        if epochs.sets.contains_key(&number) || !(epochs.proves(&signed) || mutant!(ReportBelieved))
        {
            return Some(number);
        }
        let kept = self.learned.as_ref().map(|kept| kept.record.number);
        if kept < Some(number) {
            self.learned = Some(signed);
        }
        None
    }

    /// Returns the number of a record above the epoch in force that a node reports and the store cannot verify.
    pub(super) fn unverified(&self, key: &PublicKey, in_force: Epoch) -> Option<Epoch> {
        self.of(key)?.unverified.filter(|number| *number > in_force)
    }

    /// Returns the planned record in the block that a recovery with these validators would adopt.
    pub(super) fn locked<'k>(
        &self,
        keys: impl Iterator<Item = &'k PublicKey>,
    ) -> Option<&SignedRecord> {
        let positions = keys.filter_map(|key| self.of(key)?.position.as_ref());
        let highest = positions.max_by_key(|position| (position.rank, position.locked.is_some()));
        highest?.locked.as_deref()
    }

    /// Returns a record that the store lacks.
    pub(super) fn learned(&mut self, epochs: &Epochs<'_>) -> Option<SignedRecord> {
        let learned = self.learned.take()?;
        (!epochs.sets.contains_key(&learned.record.number)).then_some(learned)
    }

    /// Returns a statement that is not durable yet and adds something new.
    pub(super) fn unsaved(&mut self, memory: &DurableRecoveryState) -> Option<SignedStatement> {
        while let Some((key, signed)) = self.unsaved.pop_first() {
            if memory.statements.get(&key) != Some(&signed) {
                return Some(signed);
            }
        }
        None
    }

    pub(super) fn of(&self, key: &PublicKey) -> Option<&Said> {
        self.said.get(key)
    }

    pub(super) fn acknowledgement(&self, key: &PublicKey) -> Option<&Acknowledgement> {
        self.acknowledged.get(key)
    }

    /// Whether a member is known to be sealed in `epoch`.
    pub(super) fn is_sealed(
        &self,
        memory: &DurableRecoveryState,
        key: &PublicKey,
        epoch: Epoch,
    ) -> bool {
        let by_word = self.of(key).and_then(|said| said.sealed);
        let stated = memory.statements.get(key).map(|s| s.statement.sealed);
        by_word >= Some(epoch) || stated >= Some(epoch)
    }

    /// Returns the members of `set` that have met `start`.
    pub(super) fn met(&self, set: &ValidatorSet, start: RegistryStart) -> BTreeSet<PublicKey> {
        let keys = set.members().iter().map(|member| member.public_key);
        keys.filter(|key| self.of(key).is_some_and(|said| said.met == Some(start)))
            .collect()
    }

    /// Returns a member of `set` that answered a ballot unknown to the store.
    pub(super) fn foreign_ballot(
        &self,
        memory: &DurableRecoveryState,
        set: &ValidatorSet,
    ) -> Option<(NodeId, Ballot)> {
        set.members().iter().find_map(|member| {
            let ballot = self.of(&member.public_key)?.promised?;
            (!memory.ledger.knows(&ballot)).then(|| (member.node_id.clone(), ballot))
        })
    }

    /// Returns the members of `set` that have met a registry start that is not in the store's list.
    pub(super) fn refusing<'a>(
        &'a self,
        memory: &'a DurableRecoveryState,
        set: &'a ValidatorSet,
    ) -> impl Iterator<Item = (&'a NodeId, RegistryStart)> {
        set.members().iter().filter_map(|member| {
            let met = self.of(&member.public_key)?.met?;
            (!memory.starts.contains(&met)).then_some((&member.node_id, met))
        })
    }

    /// Returns the starts and ballots that a validator has met or answered.
    pub(super) fn heard_of(
        &self,
        epochs: &Epochs<'_>,
    ) -> (BTreeSet<RegistryStart>, BTreeSet<Ballot>) {
        let said = || {
            let said = self.said.iter();
            let members = said.filter(|(key, _)| is_member(epochs, key));
            members.map(|(_, said)| said)
        };
        let ballots: BTreeSet<Ballot> = said().filter_map(|said| said.promised).collect();
        let met = said().filter_map(|said| said.met);
        let starts = met.chain(ballots.iter().map(|ballot| ballot.start));
        (starts.collect(), ballots)
    }

    /// Returns the handover of the valid draft with the highest adopted block, among those that the given nodes have staged.
    pub(super) fn staged_block(
        &self,
        counts: impl Fn(&PublicKey) -> bool,
        holds: impl Fn(&EpochRecord) -> bool,
    ) -> Option<&Handover> {
        let staged = self
            .said
            .iter()
            .filter(|(key, _)| counts(key))
            .filter_map(|(_, said)| said.staged.as_ref());
        let highest = staged
            .filter(|staged| holds(&staged.draft))
            .max_by_key(|staged| (staged.draft.base_height, staged.ballot))?;
        highest
            .draft
            .handover
            .as_deref()
            .filter(|handover| handover.adopted)
    }

    /// Returns the valid draft that was staged under the highest ballot. Only drafts of members are kept.
    pub(super) fn highest_staged(
        &self,
        holds: impl Fn(&EpochRecord) -> bool,
    ) -> Option<&StagedDraft> {
        let staged = self.said.values().filter_map(|said| said.staged.as_ref());
        staged
            .filter(|staged| holds(&staged.draft))
            .max_by_key(|staged| staged.ballot)
    }
}

fn may_have_other_owners(epochs: &Epochs<'_>, signed: &SignedRecord) -> bool {
    epochs.set_of(signed.record.hash(&epochs.chain)).is_none()
        && epochs
            .governing()
            .is_some_and(|set| set.ownership().is_some() && signed.may_have_other_owners(set))
}

fn is_member(epochs: &Epochs<'_>, key: &PublicKey) -> bool {
    epochs.sets.values().rev().any(|set| set.contains(key))
}

fn checked(epochs: &Epochs<'_>, statement: &Statement, key: PublicKey) -> Result<(), AnswerFault> {
    if statement.author != key {
        return Err(AnswerFault::ForeignStatement);
    }
    if !leaves_room_for_recovery(statement.sealed, epochs.in_force) {
        return Err(AnswerFault::SealJump);
    }
    let head = (statement.head, statement.head_hash);
    // Without a certificate only the genesis or a record of this authority makes a block final.
    let is_genesis = statement.head == epochs.origin.height();
    if statement.certificate.is_none() && !is_genesis && !epochs.bases.contains(&head) {
        return Err(AnswerFault::NotFinal);
    }
    Ok(statement.check(&epochs.chain, epochs.sets)?)
}
