//! The position of a recovery or forced record, or of its draft, on a chain. This is the only definition: the node's
//! chain uses it, and so does the simulator.
//!
//! A record is checked in this order:
//!
//! 1. The authority signed it ([`place_record`] only).
//! 2. It is a recovery or forced record after the epoch in force, whose members form a set.
//! 3. It succeeds the epoch that the chain up to the base gives, including a planned record in the adopted block,
//!    which is executed for that.
//! 4. It follows from its statements.
//! 5. Enough nodes staged it, and the holders of the offline keys and the owners accepted a loss of data ([`place_record`] only).
//! 6. Its base is the end of this chain.
//!
//! The record of a [restart](super::restart) rests on no statements and was staged by nobody; it has rules of its own in the
//! place of 4 and 5.
//!
//! The base comes last: a record that contradicts this chain ends the process ([`Conflict`]), and the authority's key
//! alone, which may be stolen, must not suffice for that.
//!
//! Nothing here changes a chain. The caller makes the result durable, in the right order.

mod fault;

use std::sync::Arc;

pub use self::fault::{BlockFault, Conflict, MalformedRecord, Misplaced, PlaceError, Void};
use super::{
    Ballot, DraftError, Finding, Handover, RestartFault, Sets, check_acknowledgements, check_draft,
    check_restart, check_witnesses, old_validator, with_set,
};
use crate::{
    authority::Authorities,
    ids::{ChainRef, Epoch, Hash, Height},
    membership::{
        EpochRecord, MAX_DRAFT_BYTES, MAX_EPOCH_STEP, MAX_RECORD_BYTES, RecordKind, SignedRecord,
        ValidatorSet, check_members,
    },
    mutant,
    owners::{check_consent, check_succession},
};

/// Bytes of a record's EIP-7685 request besides its borsh form: the type.
const REQUEST_TYPE_BYTES: usize = 1;

/// The facts about a chain on which the placing of a record depends.
#[derive(Clone, Copy)]
pub struct ChainView<'a> {
    /// The chain.
    pub chain: &'a ChainRef,
    /// The keys that may sign its records.
    pub authorities: &'a Authorities,
    /// Height of the last block.
    pub head: Height,
    /// Hash of the last block.
    pub head_hash: Hash,
    /// The validators of the next block.
    pub validators: &'a Arc<ValidatorSet>,
    /// The validators whose epoch ended at the head, if an epoch did.
    pub previous: Option<&'a ValidatorSet>,
    /// The sets of the chain's epochs, the one in force among them.
    pub sets: &'a Sets,
    /// Hash of the final block at a height below the head.
    pub block_at: &'a dyn Fn(Height) -> Option<Hash>,
}

impl ChainView<'_> {
    /// Returns whether the epoch of this record is in force, or was before.
    pub fn has_seen(&self, record: &EpochRecord) -> bool {
        let known = self.sets.get(&record.number);
        known.is_some_and(|set| set.record_hash() == record.hash(self.chain))
    }
}

/// The part of the ledger that placing a record needs.
pub trait ExecuteAdopted: CheckDraft {
    /// An executed block.
    type Executed;
    /// Failure of the store, which does not depend on the record.
    type Error;

    /// Returns the hash of an encoded block, read without executing it.
    ///
    /// # Errors
    /// When the bytes are not a block of this chain.
    fn hash(&self, block: &[u8]) -> Result<Hash, BlockFault>;

    /// Executes a block on top of the head to its end, without a time limit: a quorum stands behind it.
    ///
    /// # Errors
    /// When the block is not valid there, or the store failed.
    fn execute(&self, block: &[u8]) -> Result<Adopted<Self::Executed>, PlaceError<Self::Error>>;
}

/// The checks of a record's signatures.
pub trait CheckDraft {
    /// Calls [`check_draft`]. The simulator, whose many nodes check the same drafts, caches the results.
    ///
    /// # Errors
    /// See [`check_draft`].
    fn check_draft(
        &self,
        chain: &ChainRef,
        draft: &EpochRecord,
        sets: &Sets,
    ) -> Result<Finding, DraftError> {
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
    ) -> Result<(), DraftError> {
        check_acknowledgements(chain, signed, old)
    }
}

/// A block that a record adopts, executed.
#[derive(Clone, Debug)]
pub struct Adopted<T> {
    /// Result of the execution.
    pub executed: T,
    /// The set of the planned record that the block carries, if there is one.
    pub carries: Option<ValidatorSet>,
}

/// Position of a record.
#[derive(Clone, Debug)]
pub struct Placed<T> {
    /// The adopted block, executed, if it is above the head.
    pub adopted: Option<T>,
    /// The set that the record succeeds.
    pub succeeded: Arc<ValidatorSet>,
}

/// Finds the position of a signed record, with all checks; `None` when its epoch is in force, or was before. `block`
/// is the adopted block, if it is available.
///
/// # Errors
/// The first fault found.
pub fn place_record<L: ExecuteAdopted>(
    view: &ChainView<'_>,
    signed: &SignedRecord,
    block: Option<&[u8]>,
    ledger: &L,
) -> Result<Option<Placed<L::Executed>>, PlaceError<L::Error>> {
    check_signed(view, signed)?;
    if view.has_seen(&signed.record) {
        return Ok(None);
    }
    place(view, (&signed.record, Some(signed)), block, ledger).map(Some)
}

/// Finds the position of a draft that is to be staged under `ballot`. `staged` is the ballot of the draft that is
/// already staged; a draft of an equal or a higher ballot replaces it.
///
/// # Errors
/// The first fault found.
pub fn place_draft<L: ExecuteAdopted>(
    view: &ChainView<'_>,
    (ballot, staged): (Ballot, Option<Ballot>),
    draft: &EpochRecord,
    block: Option<&[u8]>,
    ledger: &L,
) -> Result<Placed<L::Executed>, PlaceError<L::Error>> {
    if let Some(staged) = staged.filter(|staged| *staged > ballot) {
        return Err(Void::Ballot(staged).into());
    }
    let size = draft.size();
    if size > MAX_DRAFT_BYTES {
        return Err(Void::Size(size).into());
    }
    if view.has_seen(draft) {
        return Err(Void::InForce.into());
    }
    place(view, (draft, None), block, ledger)
}

/// Returns whether a record proves that the epoch in force has ended: it passes every check that needs no block. A stolen authority
/// key alone cannot make such a record.
pub fn ends_epoch(view: &ChainView<'_>, signed: &SignedRecord) -> bool {
    let (record, ended) = (&signed.record, view.validators);
    let step = record.number.0.saturating_sub(ended.epoch().0);
    let is_founded = || match record.kind {
        RecordKind::Restart => {
            check_restart(view.chain, view.authorities, signed).is_ok()
                && is_answered_for(view, signed)
        }
        _ => check_founded(
            view,
            (record, Some(signed)),
            (ended, view.sets),
            &WithoutBlocks,
        )
        .is_ok(),
    };
    record.succeeds == ended.record_hash()
        && (1..=MAX_EPOCH_STEP).contains(&step)
        && record.expiry_height.is_none()
        && check_members(record).is_ok()
        && check_signed(view, signed).is_ok()
        && (is_founded() || mutant!(SignatureEndsEpoch))
}

/// The ledger of a check that reads no block.
struct WithoutBlocks;

impl CheckDraft for WithoutBlocks {}

/// Whether owners or offline keys stand behind a valid restart. The authority's signature alone may be a thief's.
fn is_answered_for(view: &ChainView<'_>, signed: &SignedRecord) -> bool {
    match view.validators.ownership() {
        Some(_) => {
            signed.record.ownership.is_some()
                && check_consent(view.chain, view.validators, signed).is_ok()
        }
        None => view.authorities.offline.is_some(),
    }
}

/// Checks the parts of a signed record that do not depend on the chain.
fn check_signed(view: &ChainView<'_>, signed: &SignedRecord) -> Result<(), MalformedRecord> {
    let record = &signed.record;
    if !record.kind.stands_alone() || record.handover.is_none() {
        return Err(MalformedRecord::Kind(record.kind.clone()));
    }
    let size = REQUEST_TYPE_BYTES + signed.size();
    if size > MAX_RECORD_BYTES {
        return Err(MalformedRecord::Size(size));
    }
    match view.authorities.signer_among(view.chain, view.sets, signed) {
        Some(_) => Ok(()),
        // Its own owners are authentic, and those before them may be forgotten.
        None if record.charter().is_some() && view.has_seen(record) => Ok(()),
        None => Err(MalformedRecord::Signature),
    }
}

/// A record; the second part is missing while it is a draft.
type Subject<'a> = (&'a EpochRecord, Option<&'a SignedRecord>);

/// Finds the position of a record, executes the adopted block, and checks everything except the authority's signature.
fn place<L: ExecuteAdopted>(
    view: &ChainView<'_>,
    subject: Subject<'_>,
    block: Option<&[u8]>,
    ledger: &L,
) -> Result<Placed<L::Executed>, PlaceError<L::Error>> {
    let record = subject.0;
    let handover = match record.handover.as_deref() {
        Some(handover) if record.kind.stands_alone() => handover,
        _ => return Err(Void::Kind.into()),
    };
    let (number, in_force) = (record.number, view.validators.epoch());
    if number <= in_force {
        return Err(Void::Number { number, in_force }.into());
    }
    if number.0 - in_force.0 > MAX_EPOCH_STEP && !mutant!(NumbersJump) {
        return Err(Void::Jump { number, in_force }.into());
    }
    if record.expiry_height.is_some() {
        return Err(Void::Expiry.into());
    }
    check_members(record).map_err(Void::from)?;
    if record.kind == RecordKind::Restart {
        // Nobody stages a restart.
        let signed = subject.1.ok_or(Void::Kind)?;
        return Ok(Placed {
            adopted: None,
            succeeded: place_restart(view, signed, handover)?,
        });
    }
    let (base, head) = (record.base_height, view.head);
    let adopted = if base <= head {
        check_base(view, subject, handover, ledger)?;
        None
    } else {
        let block = block.filter(|_| base == head.next() && handover.adopted);
        let block = block.ok_or(Misplaced::Behind { base, head })?;
        let (found, named) = (ledger.hash(block)?, handover.base);
        if found != named {
            return Err(BlockFault::Hash { found, named }.into());
        }
        Some(ledger.execute(block)?)
    };
    // A node that has the adopted block by votes is one epoch ahead, if the block carried a record.
    let governing = match &adopted {
        None if handover.adopted => view.previous,
        _ => None,
    };
    let governing = governing.unwrap_or(view.validators).epoch();
    let (executed, carried) = match adopted {
        Some(Adopted { executed, carries }) => {
            check_locks(handover, carries.as_ref().map(ValidatorSet::epoch))?;
            (Some(executed), carries)
        }
        None => (None, None),
    };
    let extended = carried.clone().map(|set| with_set(view.sets, set));
    let sets = extended.as_ref().unwrap_or(view.sets);
    let succeeded = carried.map_or_else(|| Arc::clone(view.validators), Arc::new);
    if record.succeeds != succeeded.record_hash() || number <= succeeded.epoch() {
        let epoch = succeeded.epoch();
        return Err(Void::Predecessor { epoch, base }.into());
    }
    let finding = check_founded(view, subject, (&succeeded, sets), ledger)?;
    if let Some(finding) = finding.filter(|finding| finding.governing != governing) {
        return Err(Void::Governing {
            stated: finding.governing,
            height: finding.head.next(),
            governing,
        }
        .into());
    }
    Ok(Placed {
        adopted: executed,
        succeeded,
    })
}

/// Checks that the record of a restart has its place on the head. Returns the set that it succeeds.
fn place_restart(
    view: &ChainView<'_>,
    signed: &SignedRecord,
    handover: &Handover,
) -> Result<Arc<ValidatorSet>, Misplaced> {
    let record = &signed.record;
    check_restart(view.chain, view.authorities, signed).map_err(Void::from)?;
    let (base, head) = (record.base_height, view.head);
    if base > head {
        return Err(Misplaced::Behind { base, head });
    }
    if let Some(conflict) = conflict(view, base, handover) {
        let mut known = view.sets.values();
        let is_of_chain = known.any(|set| set.record_hash() == record.succeeds);
        return Err(match is_answered_for(view, signed) && is_of_chain {
            true => conflict.into(),
            false => Void::from(RestartFault::ChainGoesOn).into(),
        });
    }
    if record.succeeds != view.validators.record_hash() {
        let epoch = view.validators.epoch();
        return Err(Void::Predecessor { epoch, base }.into());
    }
    check_succession(view.chain, view.validators, record)
        .and_then(|()| check_consent(view.chain, view.validators, signed))
        .map_err(|fault| Void::from(RestartFault::from(fault)))?;
    match old_validator(&record.members, view.sets) {
        Some(old) => Err(Void::from(RestartFault::OldValidator(old.node_id.clone())).into()),
        None => Ok(Arc::clone(view.validators)),
    }
}

/// Checks that a record follows from its statements, and that enough nodes staged it if it is no draft any more.
fn check_founded<L: CheckDraft>(
    view: &ChainView<'_>,
    (record, signed): Subject<'_>,
    (succeeded, sets): (&ValidatorSet, &Sets),
    ledger: &L,
) -> Result<Option<Finding>, Void> {
    if mutant!(ForcedUnfounded) && record.kind == RecordKind::Forced {
        return Ok(None);
    }
    let finding = ledger.check_draft(view.chain, record, sets)?;
    if let Some(signed) = signed {
        ledger.check_acknowledgements(view.chain, signed, succeeded)?;
        let epoch = finding.governing;
        if let Some(governing) = sets.get(&epoch) {
            check_witnesses(view.chain, signed, governing)?;
        }
        let consents = |lost| view.authorities.consent_to(view.chain, signed, lost);
        if !sets.get(&epoch).is_some_and(consents) {
            return Err(Void::NotAccepted { epoch });
        }
    }
    Ok(Some(finding))
}

/// Checks that a base which is not above the head is the head. If it is not, the rest of the record is checked first.
fn check_base<L: ExecuteAdopted>(
    view: &ChainView<'_>,
    subject: Subject<'_>,
    handover: &Handover,
    ledger: &L,
) -> Result<(), Misplaced> {
    let (record, base) = (subject.0, subject.0.base_height);
    let Some(conflict) = conflict(view, base, handover) else {
        return Ok(());
    };
    if !mutant!(ConflictFirst) {
        let mut known = view.sets.values();
        let succeeded = known.find(|set| set.record_hash() == record.succeeds);
        let epoch = view.validators.epoch();
        let succeeded = succeeded.filter(|_| !mutant!(ConflictIgnored));
        // One validator can found a forced record on an epoch from before the owners, who never consented to it.
        let is_owned = |set: &ValidatorSet| set.ownership().is_some();
        let succeeded = succeeded.filter(|set| is_owned(set) || !is_owned(view.validators));
        let succeeded = succeeded.ok_or(Void::Predecessor { epoch, base })?;
        check_founded(view, subject, (succeeded, view.sets), ledger)?;
    }
    Err(conflict.into())
}

/// Returns the contradiction between this chain and a base that is not above its head, if there is one. A head above the
/// base is one by itself, also where the block at the base is not at hand: the record ends the chain there.
fn conflict(view: &ChainView<'_>, base: Height, handover: &Handover) -> Option<Conflict> {
    let (head, named) = (view.head, handover.base);
    let own = match base == head {
        true => Some(view.head_hash),
        false => (view.block_at)(base),
    };
    match own {
        Some(own) if own == named && base == head => None,
        Some(found) if found != named => Some(Conflict::Fork {
            height: base,
            named,
            found,
        }),
        _ => Some(Conflict::Above { base, head }),
    }
}

/// Checks that the adopted block carries the planned record that the statements name.
fn check_locks(handover: &Handover, found: Option<Epoch>) -> Result<(), BlockFault> {
    let locks = handover.statements.iter();
    let locks = locks.filter_map(|signed| signed.statement.lock.as_ref());
    let mut of_base = locks.filter(|lock| lock.block() == handover.base);
    match of_base.find(|lock| lock.carries != found) {
        None => Ok(()),
        Some(lock) => Err(BlockFault::Carries {
            found,
            stated: lock.carries,
        }),
    }
}
