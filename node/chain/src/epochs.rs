//! The tip of the chain and the epoch that governs the next block.
//!
//! An epoch begins above a block: above the one that carries its planned record, or above the base of
//! its recovery or forced record. Such a record must be in the first block of its epoch; until then it is
//! *due*.

use std::sync::Arc;

use alloy_primitives::B256;
use axolotl_common::{
    BlockProof, EpochRecord, SignedRecord, ValidatorSet,
    recovery::{ValidatorSets, voters_of_adopted_block, with_set_added},
};
use axolotl_ledger::{Block, ChainSpec, DueRecord, Governance, block::builder_of};
use axolotl_storage::schema::Checkpoint;

use super::{FatalFault, Head, StorageError};

/// The end of the chain, with the epochs up to there.
#[derive(Clone, Debug)]
pub(super) struct Tip {
    pub(super) head: Arc<Head>,
    /// The newest [`MAX_KNOWN_EPOCHS`](axolotl_common::recovery::MAX_KNOWN_EPOCHS) sets; the last one governs the
    /// next block.
    pub(super) sets: Arc<ValidatorSets>,
}

impl Head {
    /// Returns the validators, and the record that is due, for the next block.
    pub(super) fn governance<'a>(
        &'a self,
        spec: &ChainSpec,
        sets: &'a ValidatorSets,
    ) -> Governance<'a> {
        let succeeded = self.previous_validators.as_deref();
        Governance {
            validators: &self.validators,
            due: self
                .due
                .as_deref()
                .zip(succeeded)
                .map(|(signed, succeeded)| DueRecord {
                    signed,
                    succeeded,
                    adopting: voters_of_adopted_block(&spec.chain, sets, &signed.record),
                }),
        }
    }

    /// Returns the position on the chain. Two heads of one height differ in the epoch that governs the
    /// next block.
    pub(super) fn place(&self) -> (u64, axolotl_common::Epoch) {
        (self.header.number, self.validators.epoch())
    }
}

/// The set of a planned record that a block puts into force.
pub(super) fn planned(spec: &ChainSpec, block: &Block) -> Option<ValidatorSet> {
    let signed = block.record()?;
    let is_planned = signed.record.kind.is_planned();
    is_planned.then(|| set_of(spec, &signed.record))
}

pub(super) fn set_of(spec: &ChainSpec, record: &EpochRecord) -> ValidatorSet {
    ValidatorSet::new(&spec.chain, record, spec.genesis.axolotl().quorum)
}

/// Returns the generation that a final record proves for good: the one that it anchors, or else that of its signer.
fn generation_of(spec: &ChainSpec, signed: &SignedRecord) -> u64 {
    if let Some(charter) = signed.record.charter() {
        return charter.generation();
    }
    let signer = spec.authorities.signer(&spec.chain, None, signed);
    signer.map_or(0, |authority| authority.generation)
}

/// Returns whether an authority signed the record that adopts a block of `governing`. The owners in the record count too, if it is
/// among the `known` epochs.
pub(super) fn is_signed<'a>(
    spec: &ChainSpec,
    governing: &'a ValidatorSet,
    mut known: impl Iterator<Item = &'a ValidatorSet>,
    signed: &SignedRecord,
) -> bool {
    let hash = signed.record.hash(&spec.chain);
    let mut sets = [governing]
        .into_iter()
        .chain(known.find(|set| set.record_hash() == hash));
    sets.any(|set| {
        spec.authorities
            .signer(&spec.chain, set.ownership(), signed)
            .is_some()
    })
}

impl Tip {
    /// Returns the tip after `block` is appended to this one.
    pub(super) fn above(
        &self,
        spec: &ChainSpec,
        block: &Block,
        hash: B256,
        proof: &BlockProof,
    ) -> Self {
        let carried = block
            .record()
            .map_or(0, |signed| generation_of(spec, &signed));
        let head = Head {
            header: block.header.clone(),
            hash,
            certificate: proof.certificate().cloned(),
            validators: Arc::clone(&self.head.validators),
            previous_validators: None,
            due: None,
            last_builder: builder_of(&block.header),
            generation: self.head.generation.max(carried),
        };
        let mut next = Self {
            head: Arc::new(head),
            sets: Arc::clone(&self.sets),
        };
        if let Some(set) = planned(spec, block) {
            next = next.governed_by(set, None);
        }
        if let Some(signed) = proof.record() {
            next = next.under(spec, Arc::new(signed.clone()));
        }
        next
    }

    /// Returns the tip after a recovery or forced record takes effect on this one.
    pub(super) fn under(&self, spec: &ChainSpec, signed: Arc<SignedRecord>) -> Self {
        let generation = generation_of(spec, &signed);
        let next = self.governed_by(set_of(spec, &signed.record), Some(signed));
        next.knowing(generation)
    }

    /// Returns this tip with a generation that was met elsewhere, unless its own is higher.
    pub(super) fn knowing(mut self, generation: u64) -> Self {
        if generation > self.head.generation {
            Arc::make_mut(&mut self.head).generation = generation;
        }
        self
    }

    fn governed_by(&self, set: ValidatorSet, due: Option<Arc<SignedRecord>>) -> Self {
        let head = Head {
            validators: Arc::new(set.clone()),
            previous_validators: Some(Arc::clone(&self.head.validators)),
            due,
            ..(*self.head).clone()
        };
        Self {
            head: Arc::new(head),
            sets: Arc::new(with_set_added(&self.sets, set)),
        }
    }

    /// Returns whether a record, already checked, takes effect on this tip.
    pub(super) fn awaits(&self, record: &EpochRecord) -> bool {
        let validators = &self.head.validators;
        record.base_height == self.head.height()
            && record.number > validators.epoch()
            && record.succeeds == validators.record_hash()
    }

    /// Returns whether the chain up to here may have gone through another tip: its epoch is that one's, or was before. Epochs
    /// that are too old to be known count as passed.
    pub(super) fn has_passed(&self, other: &Self) -> bool {
        let validators = &other.head.validators;
        let known = self.sets.get(&validators.epoch());
        let is_same = known.is_none_or(|set| set.record_hash() == validators.record_hash());
        self.head.validators.epoch() >= validators.epoch() && is_same
    }

    /// Returns the tip at block 0.
    pub(super) fn genesis(spec: &ChainSpec) -> Self {
        let set = set_of(spec, &spec.genesis.first_epoch_record());
        let head = Head {
            header: spec.genesis_block.header.clone(),
            hash: spec.genesis_hash_block(),
            certificate: None,
            validators: Arc::new(set.clone()),
            previous_validators: None,
            due: None,
            last_builder: None,
            generation: 0,
        };
        Self {
            head: Arc::new(head),
            sets: Arc::new(ValidatorSets::from([(set.epoch(), set)])),
        }
    }

    /// Returns the checkpoint at this tip.
    pub(super) fn checkpoint(&self, spec: &ChainSpec, log_position: u64) -> Checkpoint {
        let head = &self.head;
        Checkpoint {
            genesis: spec.genesis_hash_block(),
            hash: head.hash,
            header: head.header.clone(),
            log_position,
            sets: (*self.sets).clone(),
            begins: head.previous_validators.is_some(),
            due: head.due.as_deref().cloned(),
            generation: head.generation,
        }
    }

    /// The tip at a checkpoint.
    pub(super) fn at(
        checkpoint: &Checkpoint,
        proof: Option<BlockProof>,
    ) -> Result<Self, StorageError> {
        let mut newest = checkpoint.sets.values().rev();
        let validators = newest
            .next()
            .ok_or_else(|| StorageError::fatal(FatalFault::NoValidators))?;
        let previous = newest.next().filter(|_| checkpoint.begins);
        let head = Head {
            header: checkpoint.header.clone(),
            hash: checkpoint.hash,
            certificate: proof.and_then(|proof| proof.certificate().cloned()),
            validators: Arc::new(validators.clone()),
            previous_validators: previous.cloned().map(Arc::new),
            due: checkpoint.due.clone().map(Arc::new),
            last_builder: builder_of(&checkpoint.header)
                .filter(|_| checkpoint.hash != checkpoint.genesis),
            generation: checkpoint.generation,
        };
        Ok(Self {
            head: Arc::new(head),
            sets: Arc::new(checkpoint.sets.clone()),
        })
    }
}
