//! The tip of the chain and the epoch that governs the next block.
//!
//! An epoch begins above a block: above the one that carries its planned record, or above the base
//! of its recovery or forced record. The first block of the epoch must then carry that recovery or
//! forced record. Until that block exists, the record is *due*.
//!
//! Each appointment of a new authority key starts a higher *generation*. The tip tracks the highest
//! generation that the chain's records prove.

use std::sync::Arc;

use alloy_primitives::B256;
use axolotl_common::{
    EpochRecord, FinalityProof, SignedRecord, ValidatorSet,
    recovery::{ValidatorSets, voters_of_adopted_block, with_set_added},
};
use axolotl_ledger::{Block, BlockMembership, ChainSpec, DueEpochRecord, block::builder_of};
use axolotl_storage::schema::Checkpoint;

use super::{FatalFault, Head, StorageError};

/// The last applied block, with the validator sets of the epochs up to it.
#[derive(Clone, Debug)]
pub(super) struct Tip {
    pub(super) head: Arc<Head>,
    /// The newest [`MAX_KNOWN_EPOCHS`](axolotl_common::recovery::MAX_KNOWN_EPOCHS) sets. The last
    /// one governs the next block.
    pub(super) validator_sets: Arc<ValidatorSets>,
}

impl Head {
    /// Returns the validators of the next block, and the record that it must carry, if any.
    pub(super) fn governance<'a>(
        &'a self,
        spec: &ChainSpec,
        validator_sets: &'a ValidatorSets,
    ) -> BlockMembership<'a> {
        let due_record = match (
            self.record_awaiting_next_block.as_deref(),
            self.ended_epoch_validators.as_deref(),
        ) {
            (Some(signed), Some(succeeded)) => Some(DueEpochRecord {
                signed_record: signed,
                preceding_validator_set: succeeded,
                validators_of_adopted_block: voters_of_adopted_block(
                    &spec.chain,
                    validator_sets,
                    &signed.record,
                ),
            }),
            _ => None,
        };

        BlockMembership {
            validators: &self.next_block_validators,
            record_due_in_block: due_record,
        }
    }

    /// Returns the height, and the epoch that governs the next block. Together they order the heads
    /// of a chain: a recovery or forced record changes the epoch without adding a block.
    pub(super) fn height_and_epoch(&self) -> (u64, axolotl_common::Epoch) {
        (self.header.number, self.next_block_validators.epoch())
    }
}

/// Returns the validator set of the planned record that a block carries, if it carries one.
pub(super) fn planned_validator_set(spec: &ChainSpec, block: &Block) -> Option<ValidatorSet> {
    let signed = block.record()?;
    let is_planned = signed.record.kind.is_planned();
    is_planned.then(|| validator_set_of(spec, &signed.record))
}

/// Returns the validator set that a record defines.
pub(super) fn validator_set_of(spec: &ChainSpec, record: &EpochRecord) -> ValidatorSet {
    ValidatorSet::new(&spec.chain, record, spec.genesis.axolotl().quorum_rule)
}

/// Returns the authority generation that a final record proves permanently: the one that the record
/// anchors on the chain, or else that of the record's signer.
fn proven_generation(spec: &ChainSpec, signed: &SignedRecord) -> u64 {
    if let Some(charter) = signed.record.charter() {
        return charter.generation();
    }
    let signer = spec.authorities.signer(&spec.chain, None, signed);
    signer.map_or(0, |authority| authority.generation)
}

/// Returns whether a valid authority signed a record that adopts a block of `governing_set`.
///
/// The authority may have been appointed by the owners of that set. If the record's own epoch is
/// among `known_sets`, the owners that the record names count too.
pub(super) fn is_signed_by_authority<'a>(
    spec: &ChainSpec,
    governing_set: &'a ValidatorSet,
    mut known_sets: impl Iterator<Item = &'a ValidatorSet>,
    signed: &SignedRecord,
) -> bool {
    let record_hash = signed.record.hash(&spec.chain);
    let set_of_record = known_sets.find(|set| set.record_hash() == record_hash);

    let is_authorized_by = |set: &ValidatorSet| {
        spec.authorities
            .signer(&spec.chain, set.ownership(), signed)
            .is_some()
    };
    is_authorized_by(governing_set) || set_of_record.is_some_and(is_authorized_by)
}

impl Tip {
    /// Returns the tip after `block` is appended to this one.
    pub(super) fn after_block(
        &self,
        spec: &ChainSpec,
        block: &Block,
        hash: B256,
        proof: &FinalityProof,
    ) -> Self {
        let carried_generation = block
            .record()
            .map_or(0, |signed| proven_generation(spec, &signed));
        let head = Head {
            header: block.header.clone(),
            hash,
            certificate: proof.certificate().cloned(),
            next_block_validators: Arc::clone(&self.head.next_block_validators),
            ended_epoch_validators: None,
            record_awaiting_next_block: None,
            block_builder: builder_of(&block.header),
            highest_authority_generation: self
                .head
                .highest_authority_generation
                .max(carried_generation),
        };
        let mut new_tip = Self {
            head: Arc::new(head),
            validator_sets: Arc::clone(&self.validator_sets),
        };

        // One block can begin two epochs, in this order: first by a planned (ordinary) epoch record
        // in its body, and then by a recovery or forced record that serves as its finality proof.
        if let Some(set) = planned_validator_set(spec, block) {
            new_tip = new_tip.governed_by(set, None);
        }
        if let Some(signed) = proof.record() {
            new_tip = new_tip.after_record(spec, Arc::new(signed.clone()));
        }
        new_tip
    }

    /// Returns the tip after a recovery or forced record takes effect on this one.
    pub(super) fn after_record(&self, spec: &ChainSpec, signed: Arc<SignedRecord>) -> Self {
        let generation = proven_generation(spec, &signed);
        let new_tip = self.governed_by(validator_set_of(spec, &signed.record), Some(signed));
        new_tip.with_min_generation(generation)
    }

    /// Returns this tip with its authority generation raised to at least the given one.
    pub(super) fn with_min_generation(mut self, generation: u64) -> Self {
        if generation > self.head.highest_authority_generation {
            Arc::make_mut(&mut self.head).highest_authority_generation = generation;
        }
        self
    }

    /// Returns a tip at the same block, above which the epoch of `set` begins.
    fn governed_by(&self, set: ValidatorSet, due_record: Option<Arc<SignedRecord>>) -> Self {
        let head = Head {
            next_block_validators: Arc::new(set.clone()),
            ended_epoch_validators: Some(Arc::clone(&self.head.next_block_validators)),
            record_awaiting_next_block: due_record,
            ..(*self.head).clone()
        };
        Self {
            head: Arc::new(head),
            validator_sets: Arc::new(with_set_added(&self.validator_sets, set)),
        }
    }

    /// Returns whether a record, which must be verified already, takes effect directly on this tip.
    pub(super) fn is_next_record(&self, record: &EpochRecord) -> bool {
        let validators = &self.head.next_block_validators;
        record.starts_after_height == self.head.height()
            && record.number > validators.epoch()
            && record.predecessor_hash == validators.record_hash()
    }

    /// Returns whether the chain up to this tip may have passed through `other`, judging by the
    /// epochs alone: the epoch of `other` must be one of this chain's. An earlier epoch is
    /// assumed to match if this tip does not hold its validator set, as happens with old ones.
    pub(super) fn may_descend_from(&self, other: &Self) -> bool {
        let other_set = &other.head.next_block_validators;
        let has_reached_epoch = self.head.next_block_validators.epoch() >= other_set.epoch();
        let agrees_on_epoch = self
            .validator_sets
            .get(&other_set.epoch())
            .is_none_or(|set| set.record_hash() == other_set.record_hash());
        has_reached_epoch && agrees_on_epoch
    }

    /// Returns the tip at the genesis block.
    pub(super) fn genesis(spec: &ChainSpec) -> Self {
        let set = validator_set_of(spec, &spec.genesis.first_epoch_record());
        let head = Head {
            header: spec.genesis_block.header.clone(),
            hash: spec.genesis_block_hash(),
            certificate: None,
            next_block_validators: Arc::new(set.clone()),
            ended_epoch_validators: None,
            record_awaiting_next_block: None,
            block_builder: None,
            highest_authority_generation: 0,
        };
        Self {
            head: Arc::new(head),
            validator_sets: Arc::new(ValidatorSets::from([(set.epoch(), set)])),
        }
    }

    /// Returns the checkpoint at this tip.
    pub(super) fn checkpoint(&self, spec: &ChainSpec, log_position: u64) -> Checkpoint {
        let head = &self.head;
        Checkpoint {
            genesis_hash: spec.genesis_block_hash(),
            block_hash: head.hash,
            header: head.header.clone(),
            block_log_end: log_position,
            validator_sets: (*self.validator_sets).clone(),
            newest_epoch_starts_at_next_block: head.ended_epoch_validators.is_some(),
            record_due_in_next_block: head.record_awaiting_next_block.as_deref().cloned(),
            highest_authority_generation: head.highest_authority_generation,
        }
    }

    /// Returns the tip at a checkpoint. `proof` is that of the checkpoint's block, if readable.
    pub(super) fn from_checkpoint(
        checkpoint: &Checkpoint,
        proof: Option<FinalityProof>,
    ) -> Result<Self, StorageError> {
        let mut sets_newest_first = checkpoint.validator_sets.values().rev();
        let validators = sets_newest_first
            .next()
            .ok_or_else(|| StorageError::fatal(FatalFault::NoValidators))?;

        // `previous_validators` is set only at an epoch boundary. `checkpoint.begins` says whether
        // a new epoch begins right after the checkpoint's block.
        let previous_validators = sets_newest_first
            .next()
            .filter(|_| checkpoint.newest_epoch_starts_at_next_block);
        let is_genesis = checkpoint.block_hash == checkpoint.genesis_hash;

        let head = Head {
            header: checkpoint.header.clone(),
            hash: checkpoint.block_hash,
            certificate: proof.and_then(|proof| proof.certificate().cloned()),
            next_block_validators: Arc::new(validators.clone()),
            ended_epoch_validators: previous_validators.cloned().map(Arc::new),
            record_awaiting_next_block: checkpoint.record_due_in_next_block.clone().map(Arc::new),
            block_builder: builder_of(&checkpoint.header).filter(|_| !is_genesis),
            highest_authority_generation: checkpoint.highest_authority_generation,
        };
        Ok(Self {
            head: Arc::new(head),
            validator_sets: Arc::new(checkpoint.validator_sets.clone()),
        })
    }
}
