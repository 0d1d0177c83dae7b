//! Checks of a draft, and of the acknowledgements that allow the registry to sign it.
//!
//! A *draft* is a recovery or forced record that is not signed yet. A node *stages* a draft by
//! storing it durably, together with the block that it adopts, and then acknowledges it.

use std::collections::BTreeSet;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    Ballot, RecoveryAssessment, RecoveryObstacle, SealStatementError, SignedSealStatement,
    ValidatorSets, assess_statements, assess_statements_forced, min_survivors,
};
use crate::{
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    fault_model::FaultModel,
    ids::{ChainRef, Hash},
    membership::{EpochRecord, RecordKind, SignedRecord, ValidatorSet},
    owners::{OwnerFault, check_succession},
};

/// The part of a recovery, forced or restart record that names the last block of the old epoch (the
/// base), with the statements that justify this choice.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
#[schema(as = Handover)]
pub struct EpochHandover {
    /// The ballot under which the draft was made. The record may be signed under a later one.
    pub ballot: Ballot,
    /// The statements on which the draft is based.
    #[serde(rename = "statements")]
    pub seal_statements: Vec<SignedSealStatement>,
    /// Hash of the block at the base height.
    #[serde(rename = "base")]
    pub base_block_hash: Hash,
    /// Whether the base block was only locked before, and becomes final through this record.
    #[serde(rename = "adopted")]
    pub finalizes_locked_base_block: bool,
}

/// Returns an upper bound on the longest message that the authority signs in a recovery of `n`
/// validators without owners. That message is the directive which carries the record.
pub fn max_recovery_message_bytes(n: usize) -> usize {
    /// Each statement holds, for every validator, its signature in two certificates and one vote.
    const PER_VALIDATOR_IN_STATEMENT: usize = 2 * 96 + 150;
    /// The rest of a validator's statement, its seat, and the acknowledgements of the seat's old
    /// and new holder.
    const PER_VALIDATOR: usize = 860;

    n * (n * PER_VALIDATOR_IN_STATEMENT + PER_VALIDATOR) + 512
}

/// A node's signed acknowledgement that it has staged a draft durably.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
#[schema(as = Acknowledgement)]
pub struct DraftAcknowledgement {
    /// The key of the node that staged the draft.
    #[serde(rename = "member")]
    pub member_key: PublicKey,
    /// The ballot of the directive that the node followed.
    pub ballot: Ballot,
    /// The node's signature over chain, ballot and hash of the draft.
    pub signature: Signature,
}

impl DraftAcknowledgement {
    fn signed_bytes(chain: &ChainRef, ballot: &Ballot, draft: &Hash) -> Vec<u8> {
        sign_bytes(domain::ACKNOWLEDGEMENT, &(chain, ballot, draft))
    }

    /// Signs that the draft with this hash ([`EpochRecord::hash`]) is staged.
    pub fn new(chain: &ChainRef, ballot: Ballot, draft: &Hash, key: &KeyPair) -> Self {
        Self {
            member_key: key.public(),
            ballot,
            signature: key.sign(&Self::signed_bytes(chain, &ballot, draft)),
        }
    }

    /// Returns whether the signature is the member's.
    pub fn verify(&self, chain: &ChainRef, draft: &Hash) -> bool {
        let bytes = Self::signed_bytes(chain, &self.ballot, draft);
        self.member_key.verify(&bytes, &self.signature)
    }
}

/// Why a draft or a record is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryDraftError {
    /// The record is not a recovery record.
    #[error("not a recovery record: no handover")]
    NoHandover,
    /// A statement in the draft is invalid.
    #[error("invalid statement: {0}")]
    Statement(#[from] SealStatementError),
    /// The statements do not permit a recovery.
    #[error("{0}")]
    Obstacle(#[from] RecoveryObstacle),
    /// The draft differs from what follows from its statements.
    #[error("{0}")]
    Contradiction(&'static str),
    /// The owners of the seats do not allow the new validators.
    #[error(transparent)]
    Owners(#[from] OwnerFault),
    /// The acknowledgements are not sufficient.
    #[error(transparent)]
    Acknowledgements(#[from] AcknowledgementFault),
}

impl RecoveryDraftError {
    /// Returns a stable name, for programs and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoHandover => "no_handover",
            Self::Statement(_) => "statement",
            Self::Obstacle(obstacle) => obstacle.code(),
            Self::Contradiction(_) => "contradiction",
            Self::Owners(_) => "owners",
            Self::Acknowledgements(_) => "acknowledgements",
        }
    }

    /// Returns whether an honest registry never signs a record with this fault.
    pub(super) fn accuses_authority(&self) -> bool {
        match self {
            // An unknown epoch may only mean that this node is behind, so the record may be valid.
            Self::Statement(SealStatementError::UnknownEpoch(_))
            | Self::Obstacle(RecoveryObstacle::UnknownEpoch(_)) => false,
            _ => true,
        }
    }
}

/// Why a record's acknowledgements are not sufficient.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgementFault {
    /// The acknowledgements are of several ballots, or of a ballot below the draft's.
    #[error("the acknowledgements are from different ballots")]
    MixedBallots,
    /// An acknowledgement has an invalid signature.
    #[error("invalid acknowledgement from {0}")]
    Signature(PublicKey),
    /// Too few validators of the governing epoch staged the draft; see
    /// [`check_governing_acknowledgements`].
    #[error("staged by {acknowledged} validators of the adopted block ({required} required)")]
    TooFewOfGoverningSet {
        /// Validators of that epoch that have staged the draft.
        acknowledged: usize,
        /// How many of them are required.
        required: usize,
    },
    /// Too few nodes have staged the draft.
    #[error(
        "staged by {acknowledged_in_new_set} of the new set ({required_in_new_set} required) and {acknowledged_in_old_set} of the old set ({required_in_old_set} required)"
    )]
    TooFew {
        /// Members of the new set that have staged the draft.
        acknowledged_in_new_set: usize,
        /// How many members of the new set are required.
        required_in_new_set: usize,
        /// Members of the old set that have staged the draft.
        acknowledged_in_old_set: usize,
        /// How many members of the old set are required.
        required_in_old_set: usize,
    },
}

/// Checks that the draft of a recovery or forced record follows from its statements:
///
/// - There are enough survivors. A forced record needs only one.
/// - The base and the preceding record are those that the statements determine.
/// - The new set is as large as the old one, and every old member in it has sealed.
/// - Every seat stays with its owner.
///
/// The caller must check that the base is on its own chain.
///
/// # Errors
/// The first fault found.
pub fn check_draft(
    chain: &ChainRef,
    draft: &EpochRecord,
    sets: &ValidatorSets,
) -> Result<RecoveryAssessment, RecoveryDraftError> {
    use RecoveryDraftError::Contradiction;

    let handover = draft
        .lost_epoch_handover
        .as_deref()
        .ok_or(RecoveryDraftError::NoHandover)?;
    let is_recovery = matches!(draft.kind, RecordKind::Recovery | RecordKind::Forced);
    if !is_recovery || draft.expiry_height.is_some() {
        return Err(RecoveryDraftError::NoHandover);
    }

    for signed in &handover.seal_statements {
        signed.check(chain, sets)?;
        if signed.statement.ballot > handover.ballot {
            return Err(Contradiction(
                "a statement is from a later ballot than the draft",
            ));
        }
    }

    // The statements are the surviving validators' reports of their heads and locks. Derive the
    // recovery from them as the registry did, and compare the draft with the result.
    let statements: Vec<_> = handover
        .seal_statements
        .iter()
        .map(|signed| &signed.statement)
        .collect();
    let assessment = if draft.kind == RecordKind::Forced {
        assess_statements_forced(&statements, sets)?
    } else {
        assess_statements(&statements, sets)?
    };

    let old_epoch = assessment.predecessor_epoch();
    let old_set = sets
        .get(&old_epoch)
        .ok_or(RecoveryObstacle::UnknownEpoch(old_epoch))?;
    if draft.predecessor_hash != old_set.record_hash() || draft.number <= old_epoch {
        return Err(Contradiction("it does not succeed the epoch that was lost"));
    }

    let draft_base = (draft.starts_after_height, handover.base_block_hash);
    if draft_base != assessment.base()
        || handover.finalizes_locked_base_block != assessment.lock_on_adopted_block.is_some()
    {
        return Err(Contradiction("its base does not match its statements"));
    }

    let new_keys: BTreeSet<&PublicKey> = draft
        .members
        .iter()
        .map(|member| &member.public_key)
        .collect();
    let has_duplicate_keys = new_keys.len() != draft.members.len();
    if draft.members.len() != old_set.len() || has_duplicate_keys {
        return Err(Contradiction(
            "the new validator set differs in size from the old one",
        ));
    }

    // An old member that has not sealed (promised to stop voting in the old epoch) could vote in
    // both the old and the new epoch.
    let has_sealed = |key: &PublicKey| {
        statements
            .iter()
            .any(|statement| statement.sealed_epoch >= old_epoch && statement.author == *key)
    };
    let keeps_unsealed_member = new_keys
        .iter()
        .any(|key| old_set.contains(key) && !has_sealed(key));
    if keeps_unsealed_member {
        return Err(Contradiction(
            "the new validator set includes an old member that has not sealed",
        ));
    }

    check_succession(chain, old_set, draft)?;
    Ok(assessment)
}

/// Checks that enough nodes acknowledged a recovery record, that is, confirmed that they had stored
/// its draft before it was signed:
///
/// - A quorum of the new set, so that a node with the base survives a loss in the new epoch too.
/// - [`min_survivors`] of the old set, so that a registry which takes over from a lost one
///   reaches a node that holds the draft.
///
/// # Errors
/// When an acknowledgement is invalid, or there are too few.
pub fn check_acknowledgements(
    chain: &ChainRef,
    signed: &SignedRecord,
    old_set: &ValidatorSet,
) -> Result<(), RecoveryDraftError> {
    let handover = signed
        .record
        .lost_epoch_handover
        .as_deref()
        .ok_or(RecoveryDraftError::NoHandover)?;
    let new_set = ValidatorSet::new(chain, &signed.record, old_set.rule());
    let draft_hash = new_set.record_hash();

    // All acknowledgements must name the same ballot, the number of a recovery attempt. It may be
    // higher than the draft's, because a later attempt can complete an earlier attempt's draft.
    let common_ballot = signed
        .draft_acknowledgements
        .first()
        .map(|first| first.ballot);
    let mut signers = BTreeSet::new();
    for acknowledgement in &signed.draft_acknowledgements {
        let ballot = acknowledgement.ballot;
        if Some(ballot) != common_ballot || ballot < handover.ballot {
            return Err(AcknowledgementFault::MixedBallots.into());
        }
        if !acknowledgement.verify(chain, &draft_hash) {
            return Err(AcknowledgementFault::Signature(acknowledgement.member_key).into());
        }
        signers.insert(&acknowledgement.member_key);
    }

    let signers_in = |set: &ValidatorSet| signers.iter().filter(|key| set.contains(key)).count();
    let new_signers = signers_in(&new_set);
    let old_signers = signers_in(old_set);

    // After an operator has accepted data loss, one member of the old set is enough.
    let required_old_signers = match signed.record.kind {
        RecordKind::Forced => 1,
        _ => min_survivors(old_set),
    };
    if new_signers < new_set.quorum() || old_signers < required_old_signers {
        return Err(AcknowledgementFault::TooFew {
            acknowledged_in_new_set: new_signers,
            required_in_new_set: new_set.quorum(),
            acknowledged_in_old_set: old_signers,
            required_in_old_set: required_old_signers,
        }
        .into());
    }
    Ok(())
}

/// Returns the validator set that voted on the block which a recovery `record` adopts (makes
/// final), if that block carries a change of the validators. Only then do the voters differ from
/// the set that `record` succeeds.
pub fn voters_of_adopted_block<'a>(
    chain: &ChainRef,
    sets: &'a ValidatorSets,
    record: &EpochRecord,
) -> Option<&'a ValidatorSet> {
    let handover = record.lost_epoch_handover.as_deref()?;
    if !handover.finalizes_locked_base_block {
        return None;
    }

    let lock = handover
        .seal_statements
        .iter()
        .filter_map(|signed| signed.statement.lock.as_ref())
        .find(|lock| {
            lock.block() == handover.base_block_hash && lock.locked_block_record_epoch.is_some()
        })?;

    // The statements may not have been verified yet, so the lock's epoch could be invented. Trust
    // it only if a quorum of that epoch signed the lock's prevotes.
    let set = sets.get(&lock.proof_of_lock.epoch)?;
    lock.proof_of_lock.verify(chain, set).is_ok().then_some(set)
}

/// Returns how many members of `set` have acknowledged a record. Only the first acknowledgement of
/// each member is verified.
pub fn count_acknowledgements(
    chain: &ChainRef,
    signed: &SignedRecord,
    set: &ValidatorSet,
) -> usize {
    let draft_hash = signed.record.hash(chain);
    let first_acknowledgements = set.members().iter().filter_map(|member| {
        signed
            .draft_acknowledgements
            .iter()
            .find(|acknowledgement| acknowledgement.member_key == member.public_key)
    });
    first_acknowledgements
        .filter(|acknowledgement| acknowledgement.verify(chain, &draft_hash))
        .count()
}

/// Checks that, under the `byzantine` fault model, enough members of the governing set have
/// acknowledged a recovery record.
///
/// If the adopted block carries a planned record, [`check_acknowledgements`] counts only the
/// planned and the new validators. Without this further check, a registry could complete two
/// records: one that adopts the block, and one that does not.
///
/// # Errors
/// When too few members have acknowledged the record.
pub fn check_governing_acknowledgements(
    chain: &ChainRef,
    signed: &SignedRecord,
    governing: &ValidatorSet,
) -> Result<(), RecoveryDraftError> {
    if signed.record.kind != RecordKind::Recovery || governing.fault_model() == FaultModel::Crash {
        return Ok(());
    }

    let have = count_acknowledgements(chain, signed, governing);
    let needed = min_survivors(governing);
    if have < needed {
        return Err(AcknowledgementFault::TooFewOfGoverningSet {
            acknowledged: have,
            required: needed,
        }
        .into());
    }
    Ok(())
}

/// Returns whether a staged draft forbids the node to stage another one for the same lost epoch.
///
/// That is so under the `byzantine` fault model, because the registry may have signed the first
/// draft, and shown the record only to other nodes. `validators` is the set in force at this node.
pub fn is_staged_draft_binding(validators: &ValidatorSet, staged: &EpochRecord) -> bool {
    let staged_fault_model = staged.charter().map(|charter| charter.fault_model);
    let is_byzantine = validators.fault_model() == FaultModel::Byzantine
        || staged_fault_model == Some(FaultModel::Byzantine);
    is_byzantine && staged.number > validators.epoch()
}
