//! Planned records that wait for a block.
//!
//! A node receives a record from the registry or from a peer, and keeps it in memory until a block carries it or
//! another one in its place, or it expires. The registry, and every node that holds the record, send it again, so that
//! nothing is lost with a restart.
//!
//! Several records may wait: only one of them can succeed the epoch in force, but a change that must wait for its time
//! must not keep a failed validator's seat from another node, nor must a flood of records signed with a stolen key.
//! Approvals are collected here: copies of one record differ in them.

use std::sync::Arc;

use axolotl_common::{
    Appointment, Approval, Authorities, ChainRef, Epoch, Fork, ForkSchedule, Height,
    ParamsSchedule, SignedRecord, ValidatorSet,
    membership::{MAX_RECORD_BYTES, PlannedFault, RecordKind, check_proposed},
    owners::check_succession,
    params::FixedParams,
    proposal::Motion,
};

use crate::{input::Now, mutant};

/// Most records that wait: one that takes force now, one that waits for its time, and as many that replace them.
const MAX_WAITING: usize = 4;

/// The state against which a record is checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Standing<'a> {
    /// The chain.
    pub(crate) chain: &'a ChainRef,
    /// The keys that may sign its records.
    pub(crate) authorities: &'a Authorities,
    /// Validators of the next block.
    pub(crate) validators: &'a ValidatorSet,
    /// Height of that block.
    pub(crate) height: Height,
    /// The forks that the chain follows and activates, up to the block below.
    pub(crate) forks: ForkSchedule,
    /// The newest fork that the genesis names.
    pub(crate) genesis_fork: Fork,
    /// The parameters that the chain follows and has scheduled, up to the block below.
    pub(crate) params: &'a ParamsSchedule,
    /// What bounds them.
    pub(crate) fixed_params: &'a FixedParams,
}

/// Result of offering a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    /// The record waits for a block now.
    New,
    /// The record was waiting for a block, and has more approvals now.
    Approved,
    /// The record was waiting for a block before.
    Known,
    /// The record is that of the epoch in force.
    InForce,
}

/// Why a planned record is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotKept {
    /// The record is too large: the peer that passed it on is at fault.
    #[error("a record of {0} bytes, at most {MAX_RECORD_BYTES} allowed")]
    Size(usize),
    /// The record is not signed by the authority: the peer that passed it on is at fault.
    #[error("the record is not signed by the authority of this chain")]
    Signature,
    /// No block on top of this chain may carry the record.
    #[error("request: {0}")]
    Void(PlannedFault),
    /// As many records wait as there is room for, and this one is of no more use than they are.
    #[error(
        "{MAX_WAITING} records are waiting for a block; the record of epoch {0} will be offered again later"
    )]
    Full(Epoch),
    /// A later proposal waits.
    #[error("the proposal of epoch {0} is superseded by a later one")]
    Superseded(Epoch),
}

impl NotKept {
    /// Stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Size(_) => "record_size",
            Self::Signature => "record_signature",
            Self::Void(fault) => fault.code(),
            Self::Full(_) => "pending_full",
            Self::Superseded(_) => "params_superseded",
        }
    }

    /// Returns whether the peer that passed the record on is at fault.
    pub fn is_peer_fault(&self) -> bool {
        matches!(self, Self::Size(_) | Self::Signature)
    }
}

/// Why a record no longer waits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Dropped {
    /// The epoch of the record is in force.
    #[error("it is in force")]
    InForce,
    /// No block above the head may carry the record.
    #[error("request: {0}")]
    Void(PlannedFault),
}

/// A record that waits.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    /// The record, with all approvals that are known here.
    pub(crate) signed: Arc<SignedRecord>,
    /// When this node first received the record.
    pub(crate) since: Now,
}

/// Returns the generation of a record's authority, then its number: a replaced key keeps no place by high numbers.
fn rank(signed: &SignedRecord) -> (u64, Epoch) {
    (
        Appointment::generation_of(signed.appointment.as_deref()),
        signed.record.number,
    )
}

/// Returns whether both records are proposals, and the first withdraws the second.
fn supersedes(validators: &ValidatorSet, later: &SignedRecord, earlier: &SignedRecord) -> bool {
    let is_proposal = |signed: &SignedRecord| Motion::of(validators, &signed.record).is_some();
    rank(later) > rank(earlier)
        && later.record.succeeds == earlier.record.succeeds
        && is_proposal(later)
        && is_proposal(earlier)
        && !mutant!(WithdrawalIgnored)
}

/// The records that wait, in ascending order of their numbers.
#[derive(Debug, Default)]
pub(crate) struct PendingRecords {
    waiting: Vec<Waiting>,
}

impl PendingRecords {
    /// Returns the records that wait, in ascending order of their numbers.
    pub(crate) fn all(&self) -> &[Waiting] {
        &self.waiting
    }

    /// Returns the record with the highest number.
    pub(crate) fn newest(&self) -> Option<&SignedRecord> {
        self.waiting.last().map(|waiting| &*waiting.signed)
    }

    /// Returns since when a record has been known here.
    pub(crate) fn known_since(&self, signed: &SignedRecord) -> Option<Now> {
        let same = |waiting: &&Waiting| waiting.signed.record == signed.record;
        self.waiting.iter().find(same).map(|waiting| waiting.since)
    }

    /// Returns whether a record is a proposal, and a later one waits.
    pub(crate) fn supersedes(&self, validators: &ValidatorSet, signed: &SignedRecord) -> bool {
        self.waiting
            .iter()
            .any(|later| supersedes(validators, &later.signed, signed))
    }

    /// Offers a record from the registry or from a peer. When there is no room, a record for which this node would not
    /// vote (`is_useful`) gives way, the one with the lowest [`rank`] first.
    pub(crate) fn offer(
        &mut self,
        standing: &Standing<'_>,
        signed: &SignedRecord,
        now: Now,
        is_useful: impl Fn(&Waiting) -> bool,
    ) -> Result<Kept, NotKept> {
        let number = signed.record.number;
        let size = signed.size();
        // As an EIP-7685 request it has one more byte, for the type.
        if size >= MAX_RECORD_BYTES {
            return Err(NotKept::Size(size + 1));
        }
        // Two records of one number may wait: a thief of the authority's key must not be able to block the registry's.
        let mut waiting = self.waiting.iter_mut().map(|waiting| &mut waiting.signed);
        if let Some(known) = waiting.find(|known| known.record == signed.record) {
            return Ok(match standing.approve(known, &signed.approvals) {
                true => Kept::Approved,
                false => Kept::Known,
            });
        }
        if !signed.may_have_other_owners(standing.validators) && !standing.is_signed(signed) {
            return Err(NotKept::Signature);
        }
        if signed.record.hash(standing.chain) == standing.validators.record_hash() {
            return Ok(Kept::InForce);
        }
        standing.check(signed).map_err(NotKept::Void)?;
        check_succession(standing.chain, standing.validators, &signed.record)
            .map_err(|fault| NotKept::Void(fault.into()))?;
        let mut kept = Arc::new(SignedRecord {
            approvals: Vec::new(),
            acknowledgements: Vec::new(),
            ..signed.clone()
        });
        standing.approve(&mut kept, &signed.approvals);
        let new = Waiting {
            signed: kept,
            since: now,
        };
        // Only the last proposal waits: an operator can correct or withdraw one before its time has come.
        if self.supersedes(standing.validators, signed) {
            return Err(NotKept::Superseded(number));
        }
        self.waiting
            .retain(|earlier| !supersedes(standing.validators, signed, &earlier.signed));
        if self.waiting.len() >= MAX_WAITING {
            let useless = self
                .waiting
                .iter()
                .enumerate()
                .filter(|(_, other)| !is_useful(other));
            match useless.min_by_key(|(_, other)| rank(&other.signed)) {
                Some((place, lowest)) if is_useful(&new) || rank(&lowest.signed) < rank(signed) => {
                    self.waiting.remove(place);
                }
                _ => return Err(NotKept::Full(number)),
            }
        }
        self.waiting.push(new);
        self.waiting
            .sort_by_key(|waiting| waiting.signed.record.number);
        Ok(Kept::New)
    }

    /// Adds approvals to the record with this hash. Returns the record, if it has more approvals now.
    pub(crate) fn approve(
        &mut self,
        standing: &Standing<'_>,
        is_meant: impl Fn(&SignedRecord) -> bool,
        approvals: &[Approval],
    ) -> Option<Arc<SignedRecord>> {
        let mut waiting = self.waiting.iter_mut();
        let known = &mut waiting.find(|waiting| is_meant(&waiting.signed))?.signed;
        standing
            .approve(known, approvals)
            .then(|| Arc::clone(known))
    }

    /// Drops the records that no block above the new head may carry: one is in force, or they have expired. Returns
    /// their epochs with the reasons.
    pub(crate) fn on_head(&mut self, standing: &Standing<'_>) -> Vec<(Epoch, Dropped)> {
        let mut dropped = Vec::new();
        self.waiting.retain(|waiting| {
            let Err(fault) = standing.check(&waiting.signed) else {
                return true;
            };
            let number = waiting.signed.record.number;
            let why = match standing.validators.epoch() == number {
                true => Dropped::InForce,
                false => Dropped::Void(fault),
            };
            dropped.push((number, why));
            false
        });
        dropped
    }
}

impl Standing<'_> {
    fn is_signed(&self, signed: &SignedRecord) -> bool {
        self.authorities
            .signer(self.chain, self.validators.ownership(), signed)
            .is_some()
    }

    /// Adds valid approvals that the record lacks: of members that gain or lose a seat, of holders of offline keys, and of owners.
    /// Returns whether there are any.
    fn approve(&self, signed: &mut Arc<SignedRecord>, approvals: &[Approval]) -> bool {
        let news = self
            .authorities
            .new_approvals(self.chain, self.validators, signed, approvals);
        if news.is_empty() {
            return false;
        }
        Arc::make_mut(signed).approvals.extend(news);
        true
    }

    fn check(&self, signed: &SignedRecord) -> Result<(), PlannedFault> {
        check_proposed(
            self.chain,
            self.authorities,
            self.validators,
            self.height,
            signed,
        )?;
        // A record that no block may carry must not stand in front of those that a block may.
        if let RecordKind::Fork(change) = signed.record.kind {
            self.forks.with(change, self.height, self.genesis_fork)?;
        }
        if let Some(change) = signed.record.kind.params() {
            self.params.with(change, self.height, self.fixed_params)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
