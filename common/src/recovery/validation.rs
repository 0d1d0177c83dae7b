//! Validates a recovery, forced or restart record, or a draft, against a node's chain. Both the
//! node and the simulator use this implementation.
//!
//! Such a record ends an epoch at its *base* block. The validator set that it succeeds is its
//! *predecessor*. A record is valid if:
//!
//! 1. The authority signed it ([`validate_record`] only).
//! 2. It is of one of those kinds, its number is above the epoch in force, and its members form a
//!    validator set.
//! 3. Its predecessor is the set that is in force after the base. An adopted block may carry a
//!    planned record that changes this set, so the block is executed first.
//! 4. It follows from its statements.
//! 5. Enough nodes staged it and, if it is forced, the holders of the offline keys and the owners
//!    accepted data loss ([`validate_record`] only).
//! 6. Its base is the head of this chain, or an adopted block directly above the head.
//!
//! The record of a [restart](super::restart) has no statements and is not staged. It has its own
//! rules instead of 4 and 5.
//!
//! A record that contradicts this chain ([`RecordBaseConflict`]) is reported only if all other rules hold. It
//! ends the process, and a stolen authority key alone must not be able to cause that. A base that
//! the chain has not reached is reported earlier, which does not show that the record is valid.
//!
//! Nothing here changes a chain. The caller makes the result durable, in the right order.

mod fault;

use std::sync::Arc;

pub use self::fault::{
    AdoptedBlockFault, InvalidRecord, MalformedRecord, RecordBaseConflict, RecordRejection,
    RecordValidationError,
};
use super::{
    Ballot, ChainRestartFault, EpochHandover, RecoveryAssessment, RecoveryDraftError,
    ValidatorSets, check_acknowledgements, check_draft, check_governing_acknowledgements,
    check_restart, find_reused_validator, with_set_added,
};
use crate::{
    authority::GenesisAuthorities,
    ids::{ChainRef, Epoch, Hash, Height},
    membership::{
        EpochRecord, MAX_DRAFT_BYTES, MAX_EPOCH_STEP, MAX_RECORD_BYTES, RecordKind, SignedRecord,
        ValidatorSet, check_members,
    },
    mutant,
    owners::{check_consent, check_succession},
    sim_assert,
};

/// Length of the type prefix that an EIP-7685 request adds to the borsh encoding of a record.
const REQUEST_TYPE_BYTES: usize = 1;

/// The state of a node's chain against which a record is validated.
#[derive(Clone, Copy)]
pub struct ChainView<'a> {
    /// The identity of the chain.
    pub chain: &'a ChainRef,
    /// The keys that may sign the chain's records.
    pub authorities: &'a GenesisAuthorities,
    /// Height of the last block.
    pub head_height: Height,
    /// Hash of the last block.
    pub head_hash: Hash,
    /// The validators of the next block.
    pub validators: &'a Arc<ValidatorSet>,
    /// The validators whose epoch ended at the head, if an epoch did.
    pub previous_validators: Option<&'a ValidatorSet>,
    /// The validator sets of the chain's recent epochs, including the one in force.
    pub recent_validator_sets: &'a ValidatorSets,
    /// Returns the hash of the final block at a height below the head, if it is available.
    pub block_hash_at: &'a dyn Fn(Height) -> Option<Hash>,
}

impl ChainView<'_> {
    /// Returns whether the epoch of this record is in force, or was before.
    pub fn has_applied(&self, record: &EpochRecord) -> bool {
        let known_set = self.recent_validator_sets.get(&record.number);
        known_set.is_some_and(|set| set.record_hash() == record.hash(self.chain))
    }
}

/// The ledger operations that validation needs for a record that adopts a block.
pub trait AdoptedBlockExecution: DraftSignatureChecks {
    /// An executed block.
    type Executed;
    /// Failure of the store, which does not depend on the record.
    type Error;

    /// Returns the hash of an encoded block, read without executing it.
    ///
    /// # Errors
    /// When the bytes are not a block of this chain.
    fn hash(&self, block: &[u8]) -> Result<Hash, AdoptedBlockFault>;

    /// Executes a block on top of the head. There is no time limit, because a quorum has already
    /// prevoted for the block.
    ///
    /// # Errors
    /// When the block is not valid there, or the store failed.
    fn execute(
        &self,
        block: &[u8],
    ) -> Result<ExecutedAdoptedBlock<Self::Executed>, RecordValidationError<Self::Error>>;
}

/// The checks that verify a record's signatures, as a trait so that their results can be cached.
pub trait DraftSignatureChecks {
    /// Calls [`check_draft`]. The simulator overrides this with a cache, because its many nodes all
    /// check the same drafts.
    ///
    /// # Errors
    /// See [`check_draft`].
    fn check_draft(
        &self,
        chain: &ChainRef,
        draft: &EpochRecord,
        sets: &ValidatorSets,
    ) -> Result<RecoveryAssessment, RecoveryDraftError> {
        check_draft(chain, draft, sets)
    }

    /// Calls [`check_acknowledgements`]; see [`Self::check_draft`].
    ///
    /// # Errors
    /// See [`check_acknowledgements`].
    fn check_acknowledgements(
        &self,
        chain: &ChainRef,
        signed: &SignedRecord,
        old: &ValidatorSet,
    ) -> Result<(), RecoveryDraftError> {
        check_acknowledgements(chain, signed, old)
    }
}

/// The outcome of executing the block that a record adopts.
#[derive(Clone, Debug)]
pub struct ExecutedAdoptedBlock<T> {
    pub execution_result: T,
    /// The validators of the planned record that the block carries, if there is one.
    pub validators_of_record_in_block: Option<ValidatorSet>,
}

/// What the caller needs in order to apply a valid record, or to stage a valid draft.
#[derive(Clone, Debug)]
pub struct ValidatedRecord<T> {
    /// The executed block that the record adopts, unless the chain already contains that block.
    pub executed_adopted_block: Option<T>,
    /// The validator set that the record succeeds.
    pub preceding_validator_set: Arc<ValidatorSet>,
}

/// Validates a signed record with all checks. Returns `None` if its epoch is in force, or was
/// before. `block` is the encoded block that the record adopts, if it is available.
///
/// # Errors
/// The first fault found.
pub fn validate_record<L: AdoptedBlockExecution>(
    view: &ChainView<'_>,
    signed: &SignedRecord,
    block: Option<&[u8]>,
    ledger: &L,
) -> Result<Option<ValidatedRecord<L::Executed>>, RecordValidationError<L::Error>> {
    check_form_and_signature(view, signed)?;
    if view.has_applied(&signed.record) {
        return Ok(None);
    }
    validate(view, RecordOrDraft::signed(signed), block, ledger).map(Some)
}

/// Validates a draft that is to be staged under `ballot`. If another draft is already staged, under
/// `staged_ballot`, only a draft of an equal or higher ballot may replace it.
///
/// # Errors
/// The first fault found.
pub fn validate_draft<L: AdoptedBlockExecution>(
    view: &ChainView<'_>,
    (ballot, staged_ballot): (Ballot, Option<Ballot>),
    draft: &EpochRecord,
    block: Option<&[u8]>,
    ledger: &L,
) -> Result<ValidatedRecord<L::Executed>, RecordValidationError<L::Error>> {
    if let Some(staged_ballot) = staged_ballot
        && staged_ballot > ballot
    {
        return Err(InvalidRecord::HigherBallotStaged(staged_ballot).into());
    }

    let size = draft.size();
    if size > MAX_DRAFT_BYTES {
        return Err(InvalidRecord::DraftTooLarge(size).into());
    }
    if view.has_applied(draft) {
        return Err(InvalidRecord::AlreadyInForce.into());
    }

    validate(view, RecordOrDraft::draft(draft), block, ledger)
}

/// Returns whether a record proves that the epoch in force has ended, because it passes every check
/// that needs no block. A stolen authority key alone cannot make such a record.
pub fn proves_epoch_ended(view: &ChainView<'_>, signed: &SignedRecord) -> bool {
    let record = &signed.record;
    let epoch_step = record.number.0.saturating_sub(view.validators.epoch().0);

    let is_next_record = record.predecessor_hash == view.validators.record_hash()
        && (1..=MAX_EPOCH_STEP).contains(&epoch_step);
    let is_well_formed = || {
        record.expiry_height.is_none()
            && check_members(record).is_ok()
            && check_form_and_signature(view, signed).is_ok()
    };

    is_next_record
        && is_well_formed()
        && (has_support_beyond_authority(view, signed) || mutant!(SignatureEndsEpoch))
}

/// Returns whether others than the authority support a record that succeeds the epoch in force:
/// owners or offline keys for a restart, and sealed validators for a recovery.
fn has_support_beyond_authority(view: &ChainView<'_>, signed: &SignedRecord) -> bool {
    if signed.record.kind == RecordKind::Restart {
        return check_restart(view.chain, view.authorities, signed).is_ok()
            && is_restart_approved_by_people(view, signed);
    }

    let subject = RecordOrDraft::signed(signed);
    check_justification(
        view,
        subject,
        view.validators,
        view.recent_validator_sets,
        &UncachedSignatureChecks,
    )
    .is_ok()
}

/// Provides the default [`DraftSignatureChecks`] to callers that have no ledger.
struct UncachedSignatureChecks;

impl DraftSignatureChecks for UncachedSignatureChecks {}

/// Returns whether owners or holders of offline keys approved a restart, and not just the
/// authority, whose key may be stolen. The record must have passed [`check_restart`].
fn is_restart_approved_by_people(view: &ChainView<'_>, signed: &SignedRecord) -> bool {
    if view.validators.ownership().is_some() {
        signed.record.ownership.is_some()
            && check_consent(view.chain, view.validators, signed).is_ok()
    } else {
        // If the chain has offline keys, `check_restart` has verified their approval.
        view.authorities.offline_keys.is_some()
    }
}

/// Checks the kind and the size of a record, and the authority's signature.
fn check_form_and_signature(
    view: &ChainView<'_>,
    signed: &SignedRecord,
) -> Result<(), MalformedRecord> {
    let record = &signed.record;
    if !record.kind.takes_effect_between_blocks() || record.lost_epoch_handover.is_none() {
        return Err(MalformedRecord::Kind(record.kind.clone()));
    }

    let size = REQUEST_TYPE_BYTES + signed.size();
    if size > MAX_RECORD_BYTES {
        return Err(MalformedRecord::Size(size));
    }

    let signer = view
        .authorities
        .signer_among(view.chain, view.recent_validator_sets, signed);
    if signer.is_some() {
        return Ok(());
    }

    // On a chain with a charter, the owners of the preceding epoch appoint the signer. This node
    // may have forgotten that epoch, and then finds no signer even for a genuine record. So accept
    // a record that the node has already applied.
    if record.charter().is_some() && view.has_applied(record) {
        return Ok(());
    }
    Err(MalformedRecord::Signature)
}

/// The subject of a validation: a signed record, or a draft.
#[derive(Clone, Copy)]
struct RecordOrDraft<'a> {
    record: &'a EpochRecord,
    /// The same record with its signatures; `None` for a draft.
    signed_record: Option<&'a SignedRecord>,
}

impl<'a> RecordOrDraft<'a> {
    fn signed(signed: &'a SignedRecord) -> Self {
        Self {
            record: &signed.record,
            signed_record: Some(signed),
        }
    }

    fn draft(record: &'a EpochRecord) -> Self {
        Self {
            record,
            signed_record: None,
        }
    }
}

/// Checks everything except the authority's signature, and executes the adopted block if the chain
/// does not contain it yet.
fn validate<L: AdoptedBlockExecution>(
    view: &ChainView<'_>,
    subject: RecordOrDraft<'_>,
    block: Option<&[u8]>,
    ledger: &L,
) -> Result<ValidatedRecord<L::Executed>, RecordValidationError<L::Error>> {
    let record = subject.record;
    let handover = match record.lost_epoch_handover.as_deref() {
        Some(handover) if record.kind.takes_effect_between_blocks() => handover,
        _ => return Err(InvalidRecord::WrongKind.into()),
    };
    check_epoch_number(record.number, view.validators.epoch())?;
    if record.expiry_height.is_some() {
        return Err(InvalidRecord::HasExpiry.into());
    }
    check_members(record).map_err(InvalidRecord::from)?;

    if record.kind == RecordKind::Restart {
        // Only recoveries have unsigned drafts. A restart of the chain must be a signed record.
        let signed = subject.signed_record.ok_or(InvalidRecord::WrongKind)?;
        return Ok(ValidatedRecord {
            executed_adopted_block: None,
            preceding_validator_set: validate_restart(view, signed, handover)?,
        });
    }

    // The record takes effect above its base block. That must be either the head, or the next
    // block, which the recovery adopts (makes final) and which must therefore be executed first.
    let base = record.starts_after_height;
    let (executed_block, planned_set) = if base <= view.head_height {
        check_base_is_head(view, subject, handover, ledger)?;
        (None, None)
    } else {
        let adopted = execute_adopted_block(view, base, handover, block, ledger)?;
        (
            Some(adopted.execution_result),
            adopted.validators_of_record_in_block,
        )
    };

    // If the adopted block itself changes the validators, the record succeeds those new validators.
    // The chain does not know them yet, so they are added to a copy of its sets.
    let extended_sets = planned_set
        .clone()
        .map(|set| with_set_added(view.recent_validator_sets, set));
    let sets = extended_sets.as_ref().unwrap_or(view.recent_validator_sets);
    let predecessor = planned_set.map_or_else(|| Arc::clone(view.validators), Arc::new);
    if record.predecessor_hash != predecessor.record_hash() || record.number <= predecessor.epoch()
    {
        let epoch = predecessor.epoch();
        return Err(InvalidRecord::WrongPredecessor {
            expected_predecessor: epoch,
            record_base_height: base,
        }
        .into());
    }

    let assessment = check_justification(view, subject, &predecessor, sets, ledger)?;

    // The survivors' statements must name the epoch that votes on the block above their head. That
    // is normally the epoch in force. It is the previous epoch if this node has already finalised
    // the adopted block, and that block ended an epoch.
    let is_adopted_block_final = handover.finalizes_locked_base_block && executed_block.is_none();
    let governing = match view.previous_validators {
        Some(previous_validators) if is_adopted_block_final => previous_validators.epoch(),
        _ => view.validators.epoch(),
    };
    if let Some(assessment) = assessment
        && assessment.epoch_of_next_block != governing
    {
        return Err(InvalidRecord::WrongGoverningEpoch {
            stated_epoch: assessment.epoch_of_next_block,
            height: assessment.head_height.next(),
            actual_epoch: governing,
        }
        .into());
    }

    Ok(ValidatedRecord {
        executed_adopted_block: executed_block,
        preceding_validator_set: predecessor,
    })
}

/// Checks that a record's number is above the epoch in force, by at most [`MAX_EPOCH_STEP`].
fn check_epoch_number(number: Epoch, in_force: Epoch) -> Result<(), InvalidRecord> {
    if number <= in_force {
        return Err(InvalidRecord::NumberTooLow {
            record_epoch: number,
            current_epoch: in_force,
        });
    }
    if number.0 - in_force.0 > MAX_EPOCH_STEP && !mutant!(NumbersJump) {
        return Err(InvalidRecord::NumberTooHigh {
            record_epoch: number,
            current_epoch: in_force,
        });
    }
    Ok(())
}

/// Executes the base of a record that is above the head, and checks that block against the
/// handover. Unless the base is an adopted block directly above the head, the node must sync first.
fn execute_adopted_block<L: AdoptedBlockExecution>(
    view: &ChainView<'_>,
    base: Height,
    handover: &EpochHandover,
    block: Option<&[u8]>,
    ledger: &L,
) -> Result<ExecutedAdoptedBlock<L::Executed>, RecordValidationError<L::Error>> {
    let head = view.head_height;
    let block = match block {
        Some(block) if base == head.next() && handover.finalizes_locked_base_block => block,
        _ => {
            return Err(RecordRejection::ChainBehind {
                record_base_height: base,
                local_head_height: head,
            }
            .into());
        }
    };

    let block_hash = ledger.hash(block)?;
    if block_hash != handover.base_block_hash {
        return Err(AdoptedBlockFault::Hash {
            found: block_hash,
            expected: handover.base_block_hash,
        }
        .into());
    }

    let adopted = ledger.execute(block)?;
    let planned_epoch = adopted
        .validators_of_record_in_block
        .as_ref()
        .map(ValidatorSet::epoch);
    check_stated_planned_epoch(handover, planned_epoch)?;
    Ok(adopted)
}

/// Checks that a restart may take effect at the head. Returns the validator set that it succeeds.
fn validate_restart(
    view: &ChainView<'_>,
    signed: &SignedRecord,
    handover: &EpochHandover,
) -> Result<Arc<ValidatorSet>, RecordRejection> {
    let record = &signed.record;
    sim_assert!(
        record.kind == RecordKind::Restart,
        "only a restart is exempt from statements"
    );
    check_restart(view.chain, view.authorities, signed).map_err(InvalidRecord::from)?;

    let base = record.starts_after_height;
    let head = view.head_height;
    if base > head {
        return Err(RecordRejection::ChainBehind {
            record_base_height: base,
            local_head_height: head,
        });
    }

    // The restart contradicts this node's chain, and reporting that conflict stops the node. A
    // stolen authority key alone must not cause that. So report it only if owners or offline keys
    // approved the restart, and it succeeds an epoch of this chain.
    if let Some(conflict) = find_conflict(view, base, handover) {
        let has_known_predecessor = find_predecessor(view, record).is_some();
        if is_restart_approved_by_people(view, signed) && has_known_predecessor {
            return Err(conflict.into());
        }
        return Err(InvalidRecord::from(ChainRestartFault::ChainHasContinued).into());
    }

    if record.predecessor_hash != view.validators.record_hash() {
        let epoch = view.validators.epoch();
        return Err(InvalidRecord::WrongPredecessor {
            expected_predecessor: epoch,
            record_base_height: base,
        }
        .into());
    }

    check_succession(view.chain, view.validators, record)
        .and_then(|()| check_consent(view.chain, view.validators, signed))
        .map_err(|fault| InvalidRecord::from(ChainRestartFault::from(fault)))?;

    // A reused key or volume could vote on both the old and the restarted chain.
    if let Some(member) = find_reused_validator(&record.members, view.recent_validator_sets) {
        return Err(
            InvalidRecord::from(ChainRestartFault::OldValidator(member.node_id.clone())).into(),
        );
    }
    Ok(Arc::clone(view.validators))
}

/// Checks that a record or draft follows from its statements. A signed record must also have enough
/// acknowledgements and, if it is forced, the consent to data loss.
///
/// Returns the assessment of the statements, which is `None` only in mutation tests.
fn check_justification<L: DraftSignatureChecks>(
    view: &ChainView<'_>,
    subject: RecordOrDraft<'_>,
    predecessor: &ValidatorSet,
    sets: &ValidatorSets,
    ledger: &L,
) -> Result<Option<RecoveryAssessment>, InvalidRecord> {
    if mutant!(ForcedUnfounded) && subject.record.kind == RecordKind::Forced {
        return Ok(None);
    }

    let assessment = ledger.check_draft(view.chain, subject.record, sets)?;
    let Some(signed) = subject.signed_record else {
        return Ok(Some(assessment));
    };

    ledger.check_acknowledgements(view.chain, signed, predecessor)?;

    // The remaining checks concern the set that lost its quorum. That set is not `predecessor` if
    // the recovery makes a block final which itself changes the validators.
    let lost_epoch = assessment.epoch_of_next_block;
    let Some(lost_set) = sets.get(&lost_epoch) else {
        return Err(InvalidRecord::DataLossNotAccepted { lost_epoch });
    };
    check_governing_acknowledgements(view.chain, signed, lost_set)?;
    if !view
        .authorities
        .has_data_loss_consent(view.chain, signed, lost_set)
    {
        return Err(InvalidRecord::DataLossNotAccepted { lost_epoch });
    }

    Ok(Some(assessment))
}

/// Checks that the record's base, the block above which it takes effect, is the head block. The
/// base must not be above the head.
///
/// Any other base is a [`RecordBaseConflict`], which stops the node. So the conflict is reported
/// only if the record is justified, and otherwise the record is just invalid.
fn check_base_is_head<L: AdoptedBlockExecution>(
    view: &ChainView<'_>,
    subject: RecordOrDraft<'_>,
    handover: &EpochHandover,
    ledger: &L,
) -> Result<(), RecordRejection> {
    let base = subject.record.starts_after_height;
    let Some(conflict) = find_conflict(view, base, handover) else {
        return Ok(());
    };
    if mutant!(ConflictFirst) {
        return Err(conflict.into());
    }

    // Before the chain had owners, one validator's statement was enough to force a recovery. A
    // record that succeeds such an early epoch has no consent of today's owners, and must not stop
    // this node. So it is refused as invalid, like a record whose predecessor is unknown.
    let predates_owners =
        |set: &ValidatorSet| set.ownership().is_none() && view.validators.ownership().is_some();
    let predecessor = match find_predecessor(view, subject.record) {
        Some(set) if !predates_owners(set) && !mutant!(ConflictIgnored) => set,
        _ => {
            let epoch = view.validators.epoch();
            return Err(InvalidRecord::WrongPredecessor {
                expected_predecessor: epoch,
                record_base_height: base,
            }
            .into());
        }
    };

    check_justification(
        view,
        subject,
        predecessor,
        view.recent_validator_sets,
        ledger,
    )?;
    Err(conflict.into())
}

/// Returns the validator set that a record succeeds, if it is of a recent epoch of this chain.
fn find_predecessor<'a>(view: &ChainView<'a>, record: &EpochRecord) -> Option<&'a ValidatorSet> {
    view.recent_validator_sets
        .values()
        .find(|set| set.record_hash() == record.predecessor_hash)
}

/// Returns how this chain contradicts a base at or below its head, if it does.
fn find_conflict(
    view: &ChainView<'_>,
    base: Height,
    handover: &EpochHandover,
) -> Option<RecordBaseConflict> {
    let head = view.head_height;
    sim_assert!(
        base <= head,
        "only a base that the chain has reached can be a conflict"
    );

    let own_hash = if base == head {
        Some(view.head_hash)
    } else {
        (view.block_hash_at)(base)
    };
    if let Some(own_hash) = own_hash
        && own_hash != handover.base_block_hash
    {
        return Some(RecordBaseConflict::Fork {
            height: base,
            record_base_hash: handover.base_block_hash,
            local_block_hash: own_hash,
        });
    }

    // The record ends the epoch at its base. So any final block above the base contradicts the
    // record, even if the block at the base is not available for comparison.
    (base != head).then_some(RecordBaseConflict::BlocksAboveBase {
        record_base_height: base,
        local_head_height: head,
    })
}

/// Checks that every lock on the adopted block states the planned record that the block really
/// carries. `planned_epoch` is the number of that record, if there is one.
fn check_stated_planned_epoch(
    handover: &EpochHandover,
    planned_epoch: Option<Epoch>,
) -> Result<(), AdoptedBlockFault> {
    let wrong_lock = handover
        .seal_statements
        .iter()
        .filter_map(|signed| signed.statement.lock.as_ref())
        .find(|lock| {
            lock.block() == handover.base_block_hash
                && lock.locked_block_record_epoch != planned_epoch
        });

    match wrong_lock {
        None => Ok(()),
        Some(lock) => Err(AdoptedBlockFault::WrongPlannedRecord {
            carried_epoch: planned_epoch,
            stated_epoch: lock.locked_block_record_epoch,
        }),
    }
}
