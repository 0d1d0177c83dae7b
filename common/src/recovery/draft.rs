//! The record that follows from statements, and its acknowledgements.

use std::collections::BTreeSet;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    Ballot, Finding, Obstacle, Sets, SignedStatement, StatementError, fewest_survivors, judge,
    judge_forced,
};
use crate::{
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    fault_model::FaultModel,
    ids::{ChainRef, Hash},
    membership::{EpochRecord, RecordKind, SignedRecord, ValidatorSet},
    owners::{OwnerFault, check_succession},
};

/// What a recovery or forced record hands over from the epoch that was lost.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
pub struct Handover {
    /// The ballot under which the draft was made. The record may be signed under a later one.
    pub ballot: Ballot,
    /// The statements on which the draft is based.
    pub statements: Vec<SignedStatement>,
    /// Hash of the block at the base height.
    pub base: Hash,
    /// Whether that block was only locked before, and becomes final by this record.
    pub adopted: bool,
}

/// Returns an upper bound of the bytes that the authority signs in a recovery of `n` validators without owners: the directive with
/// the record, in which each statement has two certificates and a vote of every validator.
pub fn recovery_message_bytes(n: usize) -> usize {
    const PER_VALIDATOR_IN_STATEMENT: usize = 2 * 96 + 150;
    /// The rest of its statement, its seat, and the acknowledgements of an old and a new holder.
    const PER_VALIDATOR: usize = 860;
    n * (n * PER_VALIDATOR_IN_STATEMENT + PER_VALIDATOR) + 512
}

/// A node's signed acknowledgement that it has staged a draft durably.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
pub struct Acknowledgement {
    /// The node.
    pub member: PublicKey,
    /// The ballot of the directive that the node followed.
    pub ballot: Ballot,
    /// The node's signature over chain, ballot and hash of the draft.
    pub signature: Signature,
}

impl Acknowledgement {
    fn signed_bytes(chain: &ChainRef, ballot: &Ballot, draft: &Hash) -> Vec<u8> {
        sign_bytes(domain::ACKNOWLEDGEMENT, &(chain, ballot, draft))
    }

    /// Signs that the draft with this hash ([`EpochRecord::hash`]) is staged.
    pub fn new(chain: &ChainRef, ballot: Ballot, draft: &Hash, key: &KeyPair) -> Self {
        Self {
            member: key.public(),
            ballot,
            signature: key.sign(&Self::signed_bytes(chain, &ballot, draft)),
        }
    }

    /// Returns whether the signature is the member's.
    pub fn verify(&self, chain: &ChainRef, draft: &Hash) -> bool {
        let bytes = Self::signed_bytes(chain, &self.ballot, draft);
        self.member.verify(&bytes, &self.signature)
    }
}

/// Why a draft or a record is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DraftError {
    /// The record is not a recovery record.
    #[error("not a recovery record: no handover")]
    NoHandover,
    /// A statement in the draft is invalid.
    #[error("invalid statement: {0}")]
    Statement(#[from] StatementError),
    /// The statements do not permit a recovery.
    #[error("{0}")]
    Obstacle(#[from] Obstacle),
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

impl DraftError {
    /// Stable name, for programs and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoHandover => "no_handover",
            Self::Statement(_) => "statement",
            Self::Obstacle(why) => why.code(),
            Self::Contradiction(_) => "contradiction",
            Self::Owners(_) => "owners",
            Self::Acknowledgements(_) => "acknowledgements",
        }
    }

    /// See [`Void::accuses_authority`](super::Void::accuses_authority).
    pub(super) fn accuses_authority(&self) -> bool {
        match self {
            // This node may lack an epoch.
            Self::Statement(StatementError::UnknownEpoch(_))
            | Self::Obstacle(Obstacle::UnknownEpoch(_)) => false,
            _ => true,
        }
    }
}

/// Fault of the acknowledgements of a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgementFault {
    /// The acknowledgements are of several ballots, or of a ballot below the draft's.
    #[error("the acknowledgements are from different ballots")]
    Ballots,
    /// An acknowledgement is not its member's.
    #[error("invalid acknowledgement from {0}")]
    Signature(PublicKey),
    /// See [`check_witnesses`].
    #[error("staged by {have} validators of the adopted block ({needed} required)")]
    Witnesses {
        /// Those that have staged the draft.
        have: usize,
        /// Those that must.
        needed: usize,
    },
    /// Too few nodes have staged the draft.
    #[error(
        "staged by {of_new} of the new set ({enough_new} required) and {of_old} of the old set ({enough_old} required)"
    )]
    TooFew {
        /// Members of the new set that have staged the draft.
        of_new: usize,
        /// Members of the new set that must.
        enough_new: usize,
        /// Members of the old set that have staged the draft.
        of_old: usize,
        /// Members of the old set that must.
        enough_old: usize,
    },
}

/// Checks that a draft of a recovery or forced record follows from its statements: the condition holds (a forced
/// record is signed because it does not), the base and the preceding record are the right ones, the new set is as
/// large as the old one, every old member in it has sealed, and every seat stays with its owner.
///
/// Whether the base is on this node's own chain is for the node to check.
///
/// # Errors
/// The first fault found.
pub fn check_draft(
    chain: &ChainRef,
    draft: &EpochRecord,
    sets: &Sets,
) -> Result<Finding, DraftError> {
    use DraftError::Contradiction;
    let handover = draft.handover.as_deref().ok_or(DraftError::NoHandover)?;
    let forced = draft.kind == RecordKind::Forced;
    if !(forced || draft.kind == RecordKind::Recovery) || draft.expiry_height.is_some() {
        return Err(DraftError::NoHandover);
    }
    for signed in &handover.statements {
        signed.check(chain, sets)?;
        if signed.statement.ballot > handover.ballot {
            return Err(Contradiction(
                "a statement is from a later ballot than the draft",
            ));
        }
    }
    let statements: Vec<_> = handover.statements.iter().map(|s| &s.statement).collect();
    let finding = if forced {
        judge_forced(&statements, sets)?
    } else {
        judge(&statements, sets)?
    };
    let succeeded = finding.succeeded();
    let old = sets
        .get(&succeeded)
        .ok_or(Obstacle::UnknownEpoch(succeeded))?;
    if draft.succeeds != old.record_hash() || draft.number <= succeeded {
        return Err(Contradiction("it does not succeed the epoch that was lost"));
    }
    let base = (draft.base_height, handover.base);
    if base != finding.base() || handover.adopted != finding.adopted.is_some() {
        return Err(Contradiction("its base does not match its statements"));
    }
    let keys: BTreeSet<&PublicKey> = draft.members.iter().map(|m| &m.public_key).collect();
    if draft.members.len() != old.len() || keys.len() != draft.members.len() {
        return Err(Contradiction(
            "the new validator set differs in size from the old one",
        ));
    }
    let sealed = |key: &PublicKey| {
        let mut authors = statements.iter().filter(|s| s.sealed >= succeeded);
        authors.any(|s| s.author == *key)
    };
    if draft
        .members
        .iter()
        .any(|member| old.contains(&member.public_key) && !sealed(&member.public_key))
    {
        return Err(Contradiction(
            "the new validator set includes an old member that has not sealed",
        ));
    }
    check_succession(chain, old, draft)?;
    Ok(finding)
}

/// Checks that enough nodes staged a record before it was signed: a quorum of the new set, so that after a loss in
/// the new epoch a node with the base is left, and `n - q + 1` members of the old set, so that a registry that takes
/// over from a lost one reaches a node with the draft.
///
/// # Errors
/// Returns what is missing or wrong.
pub fn check_acknowledgements(
    chain: &ChainRef,
    signed: &SignedRecord,
    old: &ValidatorSet,
) -> Result<(), DraftError> {
    let handover = signed
        .record
        .handover
        .as_deref()
        .ok_or(DraftError::NoHandover)?;
    let new = ValidatorSet::new(chain, &signed.record, old.rule());
    let draft = new.record_hash();
    let mut members = BTreeSet::new();
    for acknowledgement in &signed.acknowledgements {
        let member = &acknowledgement.member;
        if Some(acknowledgement.ballot) != signed.acknowledgements.first().map(|a| a.ballot)
            || acknowledgement.ballot < handover.ballot
        {
            return Err(AcknowledgementFault::Ballots.into());
        }
        if !acknowledgement.verify(chain, &draft) {
            return Err(AcknowledgementFault::Signature(*member).into());
        }
        members.insert(member);
    }
    let count = |set: &ValidatorSet| members.iter().filter(|key| set.contains(key)).count();
    let (of_new, of_old) = (count(&new), count(old));
    // After an operator accepted a loss, one member of the old set is enough.
    let enough_old = match signed.record.kind {
        RecordKind::Forced => 1,
        _ => fewest_survivors(old),
    };
    if of_new < new.quorum() || of_old < enough_old {
        return Err(AcknowledgementFault::TooFew {
            of_new,
            enough_new: new.quorum(),
            of_old,
            enough_old,
        }
        .into());
    }
    Ok(())
}

/// Returns the validators of the block that a record adopts, if that block carries a planned record.
pub fn adopting_set<'a>(
    chain: &ChainRef,
    sets: &'a Sets,
    record: &EpochRecord,
) -> Option<&'a ValidatorSet> {
    let handover = record
        .handover
        .as_deref()
        .filter(|handover| handover.adopted)?;
    let mut locks = handover
        .statements
        .iter()
        .filter_map(|signed| signed.statement.lock.as_ref());
    let lock = locks.find(|lock| lock.block() == handover.base && lock.carries.is_some())?;
    sets.get(&lock.proof.epoch)
        .filter(|set| lock.proof.verify(chain, set).is_ok())
}

/// Returns how many members of `set` have acknowledged a record. Only the first signature of each is checked.
pub fn witnesses(chain: &ChainRef, signed: &SignedRecord, set: &ValidatorSet) -> usize {
    let draft = signed.record.hash(chain);
    let given = set.members().iter().filter_map(|member| {
        signed
            .acknowledgements
            .iter()
            .find(|one| one.member == member.public_key)
    });
    given.filter(|one| one.verify(chain, &draft)).count()
}

/// Checks that, under `byzantine`, enough validators of an adopted block have acknowledged too. A registry could otherwise make one
/// record with that block and its planned validators, and another without.
///
/// # Errors
/// When too few have.
pub fn check_witnesses(
    chain: &ChainRef,
    signed: &SignedRecord,
    governing: &ValidatorSet,
) -> Result<(), DraftError> {
    if signed.record.kind != RecordKind::Recovery || governing.fault_model() == FaultModel::Crash {
        return Ok(());
    }
    let have = witnesses(chain, signed, governing);
    let needed = fewest_survivors(governing);
    if have < needed {
        return Err(AcknowledgementFault::Witnesses { have, needed }.into());
    }
    Ok(())
}

/// Returns whether a node under these validators that has staged a draft stages no other one for the same loss. Under `byzantine`
/// the registry may have signed the first, and kept it back for other nodes.
pub fn is_binding(validators: &ValidatorSet, staged: &EpochRecord) -> bool {
    let models = [
        Some(validators.fault_model()),
        staged.charter().map(|charter| charter.fault_model),
    ];
    models.contains(&Some(FaultModel::Byzantine)) && staged.number > validators.epoch()
}
