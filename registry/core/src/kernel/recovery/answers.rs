//! Checks and remembers what nodes have answered to directives since this process started.
//!
//! Any node may lie. Statements and records are verified before they are kept, and a faulty part of
//! an answer is ignored.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Epoch, EpochRecord, NodeId, PublicKey, SignedRecord, ValidatorSet,
    membership::leaves_room_for_recovery,
    recovery::{
        Ballot, DraftAcknowledgement, EpochHandover, RegistryStart, SealStatement,
        SealStatementError, SignedSealStatement,
    },
    registry_api::{Notice, RecoveryAnswer, SealPreview, StagedRecoveryDraft},
};

use super::{
    KnownEpochs,
    reported::{ReportedHeadAndLock, is_oversized},
};
use crate::{Now, mutant, types::recovery_state::DurableRecoveryState};

/// What one node has answered, merged over all its answers.
#[derive(Clone, Debug, Default)]
pub(super) struct RecoveryAnswersOfNode {
    /// The newest registry start that the node has accepted.
    pub(super) accepted_registry_start: Option<RegistryStart>,
    /// Generation of the authority key under which the node accepted that start.
    pub(super) accepted_authority_generation: u64,
    /// The highest ballot that the node has answered. The node rejects lower ones.
    pub(super) promised_ballot: Option<Ballot>,
    /// The highest epoch that the node has sealed.
    pub(super) sealed_epoch: Option<Epoch>,
    /// Epoch number of the draft that the node has staged.
    pub(super) staged_draft_epoch: Option<Epoch>,
    /// The draft itself, kept only if a record named the node as a validator when it answered.
    pub(super) staged_draft: Option<StagedRecoveryDraft>,
    /// When the node last previewed its statement, and that preview.
    pub(super) seal_preview: Option<(Now, SealPreview)>,
    /// The node's head and lock, from its last preview or statement.
    pub(super) reported_head_and_lock: Option<ReportedHeadAndLock>,
    /// Number of a record that the node reports, and that this store can neither find nor verify.
    pub(super) unverified_record_epoch: Option<Epoch>,
    /// Number of a reported record whose signer may have been appointed by owners that this store
    /// does not know.
    pub(super) unknown_signer_record_epoch: Option<Epoch>,
    /// Why the node did not carry out the last directive.
    pub(super) last_directive_refusal: Option<Notice>,
}

/// A fault in a node's answer. The faulty part is ignored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryAnswerFault {
    /// The acknowledgement names another node than the sender.
    #[error("the acknowledgement belongs to another node")]
    ForeignAcknowledgement,
    /// The statement names another node than the sender.
    #[error("the statement belongs to another node")]
    ForeignStatement,
    /// Neither a certificate nor a record in the store makes the statement's head final.
    #[error("it does not prove that its last block is final")]
    HeadNotFinal,
    /// The sealed epoch is so high that no record could have a number above it. Honest nodes refuse
    /// to seal so far ahead.
    #[error("it claims a seal too far above the current epoch")]
    SealTooFarAhead,
    /// The statement is invalid.
    #[error(transparent)]
    Statement(#[from] SealStatementError),
    /// The reported record is not signed by an authority of this chain.
    #[error("record {record_epoch} is not signed by this authority")]
    UnknownAuthority { record_epoch: Epoch },
}

impl RecoveryAnswerFault {
    /// Returns a stable name, for logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::ForeignAcknowledgement => "foreign_acknowledgement",
            Self::ForeignStatement => "foreign_statement",
            Self::HeadNotFinal => "not_final",
            Self::SealTooFarAhead => "seal_jump",
            Self::Statement(_) => "statement",
            Self::UnknownAuthority { .. } => "authority",
        }
    }
}

/// The answers of all nodes. Only registered nodes can answer, and [`Self::retain`] forgets those
/// that are gone. A limit of its own would let stopped nodes shut out the survivors.
#[derive(Clone, Debug, Default)]
pub(super) struct CollectedRecoveryAnswers {
    by_node: BTreeMap<PublicKey, RecoveryAnswersOfNode>,
    /// Verified statements that are not durable yet, by author.
    unsaved_seal_statements: BTreeMap<PublicKey, SignedSealStatement>,
    /// The last acknowledgement of each node. Its signature is verified when it is counted.
    draft_acknowledgements: BTreeMap<PublicKey, DraftAcknowledgement>,
    /// The newest verified record that a node reported and the store lacks.
    newly_learned_epoch_record: Option<SignedRecord>,
}

impl CollectedRecoveryAnswers {
    /// Checks a node's answer and keeps its valid parts. Returns the faults, for the log. The
    /// caller must have verified that `key` signed the request.
    pub(super) fn on_answer(
        &mut self,
        epochs: &KnownEpochs<'_>,
        key: PublicKey,
        answer: RecoveryAnswer,
        refusal: Option<Notice>,
        now: Now,
    ) -> Vec<RecoveryAnswerFault> {
        let mut faults = Vec::new();

        // Examine the epoch record in the answer. An oversized record is slow to check, so it is
        // examined only if a validator reports it.
        let mut epoch_of_unknown_owners = None;
        let mut unverified_epoch = None;
        if let Some(signed) = answer.newer_epoch_record
            && (!is_oversized(&signed) || is_in_any_set(epochs, &key))
        {
            if may_have_unknown_owners(epochs, &signed) {
                epoch_of_unknown_owners = Some(signed.record.number);
            }
            unverified_epoch = self.examine_record(epochs, *signed, &mut faults);
        }

        // A member of a record that the store still lacks also counts as a validator. That includes
        // the record in this very answer, which is why the record was examined first.
        let is_in_unstored_record = self
            .unstored_records(epochs)
            .flat_map(|signed| &signed.record.members)
            .any(|member| member.public_key == key);

        if let Some(acknowledgement) = answer.draft_acknowledgement {
            if acknowledgement.member_key == key {
                self.draft_acknowledgements.insert(key, acknowledgement);
            } else {
                faults.push(RecoveryAnswerFault::ForeignAcknowledgement);
            }
        }

        // Keep these small fields for nodes without a seat too. Once such a node gets a seat, the
        // registry must already know whether the node obeys this run of the registry.
        let node = self.by_node.entry(key).or_default();
        node.accepted_registry_start = answer
            .newest_registry_start
            .or(node.accepted_registry_start);
        node.accepted_authority_generation = node
            .accepted_authority_generation
            .max(answer.authority_generation);
        node.promised_ballot = node.promised_ballot.max(answer.promised_ballot);
        node.sealed_epoch = node.sealed_epoch.max(answer.sealed_epoch);
        node.unverified_record_epoch = node.unverified_record_epoch.max(unverified_epoch);
        node.unknown_signer_record_epoch = node
            .unknown_signer_record_epoch
            .max(epoch_of_unknown_owners);
        node.last_directive_refusal = refusal;
        if let Some(staged) = &answer.staged_draft {
            node.staged_draft_epoch = Some(staged.draft.number);
        }

        // The large parts are kept only for validators: the stored draft of a recovery record, and
        // the statement of the node's last block and lock, or its unsigned preview.
        if !is_in_unstored_record && !is_in_any_set(epochs, &key) {
            return faults;
        }
        if let Some(staged) = answer.staged_draft {
            node.staged_draft = Some(staged);
        }

        let mut locked_record = answer.record_in_locked_block;
        if let Some(preview) = answer.seal_preview {
            match check_statement(epochs, &preview.statement, key) {
                Ok(()) => {
                    node.reported_head_and_lock =
                        Some(epochs.stated_position(&preview.statement, locked_record.take()));
                    node.seal_preview = Some((now, *preview));
                }
                Err(fault) => faults.push(fault),
            }
        }

        if let Some(signed) = answer.seal_statement {
            let validity = signed
                .check(&epochs.chain, epochs.validator_sets)
                .map_err(RecoveryAnswerFault::from)
                .and_then(|()| check_statement(epochs, &signed.statement, key));
            match validity {
                Ok(()) => {
                    node.reported_head_and_lock =
                        Some(epochs.stated_position(&signed.statement, locked_record));
                    self.unsaved_seal_statements.insert(key, *signed);
                }
                Err(fault) => faults.push(fault),
            }
        }
        faults
    }

    /// Returns the records that may be about to enter the store: those in the blocks on which
    /// validators are locked, and the verified record that a node reported.
    fn unstored_records(&self, epochs: &KnownEpochs<'_>) -> impl Iterator<Item = &SignedRecord> {
        let locked_records = epochs
            .set_in_force()
            .into_iter()
            .flat_map(ValidatorSet::members)
            .filter_map(|member| self.of(&member.public_key)?.reported_head_and_lock.as_ref())
            .filter_map(|position| position.record_in_locked_block.as_deref());
        locked_records.chain(&self.newly_learned_epoch_record)
    }

    /// Forgets the answers of all nodes for which `keep` returns false.
    pub(super) fn retain(&mut self, keep: impl Fn(&PublicKey) -> bool) {
        self.by_node.retain(|key, _| keep(key));
        self.unsaved_seal_statements.retain(|key, _| keep(key));
        self.draft_acknowledgements.retain(|key, _| keep(key));
    }

    /// Keeps a reported record if the store lacks it and can verify it. Returns the record's number
    /// if an authority has signed it, but the store cannot verify it.
    fn examine_record(
        &mut self,
        epochs: &KnownEpochs<'_>,
        signed: SignedRecord,
        faults: &mut Vec<RecoveryAnswerFault>,
    ) -> Option<Epoch> {
        let number = signed.record.number;
        if number <= epochs.epoch_in_force || is_in_store(epochs, &signed) {
            return None;
        }

        let signer = epochs
            .authorities
            .signer_among(&epochs.chain, epochs.validator_sets, &signed);
        if signer.is_none() {
            // No known authority signed the record. That is not the node's fault if owners whom
            // this store does not know yet may have authorised the signing key.
            if !may_have_unknown_owners(epochs, &signed) {
                faults.push(RecoveryAnswerFault::UnknownAuthority {
                    record_epoch: number,
                });
            }
            return None;
        }

        let is_number_taken = epochs.validator_sets.contains_key(&number);
        if is_number_taken || !(epochs.is_proven_by_validators(&signed) || mutant!(ReportBelieved))
        {
            return Some(number);
        }

        let is_newest = self
            .newly_learned_epoch_record
            .as_ref()
            .is_none_or(|earlier| earlier.record.number < number);
        if is_newest {
            self.newly_learned_epoch_record = Some(signed);
        }
        None
    }

    /// Returns the number of a record above the epoch in force that the node reports, and that the
    /// store cannot verify.
    pub(super) fn unverified_epoch(&self, key: &PublicKey, in_force: Epoch) -> Option<Epoch> {
        self.of(key)?
            .unverified_record_epoch
            .filter(|number| *number > in_force)
    }

    /// Returns the planned record in the block that a recovery with these validators would make
    /// final: the block of the latest lock at the highest head.
    pub(super) fn locked_record<'k>(
        &self,
        validators: impl Iterator<Item = &'k PublicKey>,
    ) -> Option<&SignedRecord> {
        // Among validators with the same head and lock, prefer one that has sent the record.
        let highest_position = validators
            .filter_map(|key| self.of(key)?.reported_head_and_lock.as_ref())
            .max_by_key(|position| {
                (
                    position.head_and_lock_round,
                    position.record_in_locked_block.is_some(),
                )
            })?;
        highest_position.record_in_locked_block.as_deref()
    }

    /// Removes the verified record that a node reported, and returns it if the store still has no
    /// record with its number.
    pub(super) fn take_learned_record(&mut self, epochs: &KnownEpochs<'_>) -> Option<SignedRecord> {
        let signed = self.newly_learned_epoch_record.take()?;
        (!epochs.validator_sets.contains_key(&signed.record.number)).then_some(signed)
    }

    /// Removes and returns the next statement that must be stored. Drops those already stored.
    pub(super) fn take_unsaved_statement(
        &mut self,
        durable: &DurableRecoveryState,
    ) -> Option<SignedSealStatement> {
        while let Some((key, signed)) = self.unsaved_seal_statements.pop_first() {
            if durable.seal_statements.get(&key) != Some(&signed) {
                return Some(signed);
            }
        }
        None
    }

    /// Returns what a node has answered.
    pub(super) fn of(&self, key: &PublicKey) -> Option<&RecoveryAnswersOfNode> {
        self.by_node.get(key)
    }

    /// Returns a node's last acknowledgement, which is not verified yet.
    pub(super) fn acknowledgement(&self, key: &PublicKey) -> Option<&DraftAcknowledgement> {
        self.draft_acknowledgements.get(key)
    }

    /// Returns whether a node has sealed `epoch`, by its answers or by its stored statement.
    pub(super) fn is_sealed(
        &self,
        durable: &DurableRecoveryState,
        key: &PublicKey,
        epoch: Epoch,
    ) -> bool {
        let answered_seal = self.of(key).and_then(|node| node.sealed_epoch);
        let stored_statement = durable.seal_statements.get(key);
        let stored_seal = stored_statement.map(|signed| signed.statement.sealed_epoch);
        answered_seal >= Some(epoch) || stored_seal >= Some(epoch)
    }

    /// Returns the members of `set` that have accepted `start`.
    pub(super) fn members_accepting(
        &self,
        set: &ValidatorSet,
        start: RegistryStart,
    ) -> BTreeSet<PublicKey> {
        set.members()
            .iter()
            .map(|member| member.public_key)
            .filter(|key| {
                self.of(key)
                    .is_some_and(|node| node.accepted_registry_start == Some(start))
            })
            .collect()
    }

    /// Returns a member of `set` that has answered a ballot unknown to the store, and that ballot.
    pub(super) fn unknown_ballot(
        &self,
        durable: &DurableRecoveryState,
        set: &ValidatorSet,
    ) -> Option<(NodeId, Ballot)> {
        set.members().iter().find_map(|member| {
            let ballot = self.of(&member.public_key)?.promised_ballot?;
            (!durable.ballot_state.knows(&ballot)).then(|| (member.node_id.clone(), ballot))
        })
    }

    /// Returns the members of `set` that refuse this registry because they have accepted a start
    /// that the store does not list, each with that start.
    pub(super) fn refusing_members<'a>(
        &'a self,
        durable: &'a DurableRecoveryState,
        set: &'a ValidatorSet,
    ) -> impl Iterator<Item = (&'a NodeId, RegistryStart)> {
        set.members().iter().filter_map(|member| {
            let accepted_start = self.of(&member.public_key)?.accepted_registry_start?;
            (!durable.registry_starts.contains(&accepted_start))
                .then_some((&member.node_id, accepted_start))
        })
    }

    /// Returns the starts that validators have accepted and the ballots that they have answered.
    /// The starts include those of the ballots.
    pub(super) fn reported_starts_and_ballots(
        &self,
        epochs: &KnownEpochs<'_>,
    ) -> (BTreeSet<RegistryStart>, BTreeSet<Ballot>) {
        let mut starts = BTreeSet::new();
        let mut ballots = BTreeSet::new();
        for (key, node) in &self.by_node {
            if !is_in_any_set(epochs, key) {
                continue;
            }
            starts.extend(node.accepted_registry_start);
            if let Some(ballot) = node.promised_ballot {
                starts.insert(ballot.opening_registry_run);
                ballots.insert(ballot);
            }
        }
        (starts, ballots)
    }

    /// Finds the valid draft with the highest base among those that the selected nodes have staged.
    /// Returns its handover, if that adopts a locked block.
    pub(super) fn handover_of_staged_block(
        &self,
        is_selected: impl Fn(&PublicKey) -> bool,
        is_valid: impl Fn(&EpochRecord) -> bool,
    ) -> Option<&EpochHandover> {
        let highest = self
            .by_node
            .iter()
            .filter(|(key, _)| is_selected(key))
            .filter_map(|(_, node)| node.staged_draft.as_ref())
            .filter(|staged| is_valid(&staged.draft))
            .max_by_key(|staged| (staged.draft.starts_after_height, staged.ballot))?;

        let handover = highest.draft.lost_epoch_handover.as_deref()?;
        handover.finalizes_locked_base_block.then_some(handover)
    }

    /// Returns the valid draft that a validator has staged under the highest ballot.
    pub(super) fn newest_staged_draft(
        &self,
        is_valid: impl Fn(&EpochRecord) -> bool,
    ) -> Option<&StagedRecoveryDraft> {
        self.by_node
            .values()
            .filter_map(|node| node.staged_draft.as_ref())
            .filter(|staged| is_valid(&staged.draft))
            .max_by_key(|staged| staged.ballot)
    }
}

fn is_in_store(epochs: &KnownEpochs<'_>, signed: &SignedRecord) -> bool {
    epochs
        .set_of_record(signed.record.hash(&epochs.chain))
        .is_some()
}

/// Returns whether the store lacks this record, and may not know the owners who appointed its
/// signer.
fn may_have_unknown_owners(epochs: &KnownEpochs<'_>, signed: &SignedRecord) -> bool {
    !is_in_store(epochs, signed)
        && epochs
            .set_in_force()
            .is_some_and(|set| set.ownership().is_some() && signed.may_have_other_owners(set))
}

/// Returns whether any record in the store names this key as a validator.
fn is_in_any_set(epochs: &KnownEpochs<'_>, key: &PublicKey) -> bool {
    epochs
        .validator_sets
        .values()
        .rev()
        .any(|set| set.contains(key))
}

/// Checks the content of a statement or a preview that `sender` has sent.
fn check_statement(
    epochs: &KnownEpochs<'_>,
    statement: &SealStatement,
    sender: PublicKey,
) -> Result<(), RecoveryAnswerFault> {
    if statement.author != sender {
        return Err(RecoveryAnswerFault::ForeignStatement);
    }
    if !leaves_room_for_recovery(statement.sealed_epoch, epochs.epoch_in_force) {
        return Err(RecoveryAnswerFault::SealTooFarAhead);
    }

    // The reported head must be final. Only two kinds of block are final without a certificate: the
    // genesis block, and a block from which a stored recovery continued the chain.
    let head = (statement.head_height, statement.head_hash);
    let is_genesis = statement.head_height == epochs.genesis_height.height();
    if statement.head_certificate.is_none()
        && !is_genesis
        && !epochs.blocks_finalized_by_recovery.contains(&head)
    {
        return Err(RecoveryAnswerFault::HeadNotFinal);
    }

    Ok(statement.check(&epochs.chain, epochs.validator_sets)?)
}
