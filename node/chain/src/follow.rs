//! Follows the epochs of a chain like a light client: by the blocks that begin them, without the
//! blocks in between.
//!
//! Each epoch begins with a record. A planned record is carried in a block. Other records take
//! effect between two blocks, and then the upper block carries them; such a record may also *adopt*
//! the lower block, and is then that block's proof. A block *begins an epoch* if it carries a
//! record or was adopted by one.
//!
//! The validators of an epoch prove the block that ends it. So these blocks, from the genesis on,
//! determine which validators may prove any block of the chain.

use std::{convert::Infallible, sync::Arc};

use alloy_consensus::Header;
use alloy_primitives::B256;
use axolotl_common::{
    ChainParams, Epoch, FinalityProof, Hash, Height, ParamsSchedule, SignedRecord,
    certificate::CertificateError,
    membership::{PlannedRecordFault, check_planned},
    owners::check_motion_expiry,
    recovery::{
        AdoptedBlockExecution, AdoptedBlockFault, ChainView, DraftSignatureChecks,
        ExecutedAdoptedBlock, RecordRejection, RecordValidationError, validate_record,
    },
};
use axolotl_ledger::{
    Block, BlockError, ChainSpec,
    block::{has_record, requests_hash},
    peek_header, read_planned_record,
};

use super::{
    Head, RawBlock, TimelineAncestry,
    epochs::{Tip, validator_set_of},
};

/// Why a block does not follow from those before it. The peer that sent the block is at fault.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EpochTransitionFault {
    /// The bytes are not a block.
    #[error(transparent)]
    Undecodable(Arc<BlockError>),
    /// The block is not above the last one, or belongs to another chain.
    #[error("block {0} does not follow the blocks before it")]
    OutOfOrder(Height),
    /// The header commits to other transactions or requests.
    #[error("the body of block {0} does not match its header")]
    BodyMismatch(Height),
    /// The header commits to other receipts.
    #[error("the receipts of block {0} do not match its header")]
    ReceiptsMismatch(Height),
    /// The proof is for another block.
    #[error("the proof of block {0} is for another block")]
    ProofMismatch(Height),
    /// The certificate is invalid.
    #[error("certificate of block {height}: {why}")]
    Certificate {
        height: Height,
        why: CertificateError,
    },
    /// The planned record that the block carries cannot begin an epoch there.
    #[error("the record in block {height}: {why}")]
    Planned {
        height: Height,
        why: Box<PlannedRecordFault>,
    },
    /// A record that takes effect between blocks is invalid at this point of the chain.
    #[error("a record ahead of block {height}, or adopting it: {why}")]
    Record {
        height: Height,
        why: Box<RecordRejection>,
    },
}

impl From<BlockError> for EpochTransitionFault {
    fn from(error: BlockError) -> Self {
        Self::Undecodable(Arc::new(error))
    }
}

/// Verifies blocks in ascending order, and tracks which validators may prove the next one.
#[derive(Clone, Debug)]
pub(crate) struct EpochTransitionVerifier {
    spec: Arc<ChainSpec>,
    tip: Tip,
    /// The last block that was followed; `None` at the genesis.
    last_verified_block: Option<RawBlock>,
    timelines: TimelineAncestry,
    /// The parameters that the records so far have set.
    params: ParamsSchedule,
}

impl EpochTransitionVerifier {
    /// Starts at the genesis.
    pub(crate) fn new(spec: Arc<ChainSpec>) -> Self {
        let tip = Tip::genesis(&spec);
        Self {
            params: spec.initial_params.into(),
            spec,
            tip,
            last_verified_block: None,
            timelines: TimelineAncestry::default(),
        }
    }

    pub(crate) fn spec(&self) -> &ChainSpec {
        &self.spec
    }

    pub(crate) fn timelines(&self) -> &TimelineAncestry {
        &self.timelines
    }

    /// Returns the parameters of the block above the last one that was followed.
    pub(crate) fn next_params(&self) -> ChainParams {
        self.params.at(self.tip.head.height().next())
    }

    /// Returns the tip after the last block that was followed.
    pub(crate) fn tip(&self) -> &Tip {
        &self.tip
    }

    /// Verifies a block above the last one, and advances to it. Blocks may be skipped, unless they
    /// begin an epoch. After an error nothing has changed.
    ///
    /// # Errors
    /// See [`EpochTransitionFault`].
    pub(crate) fn follow(&mut self, raw: &RawBlock) -> Result<Block, EpochTransitionFault> {
        let block = Block::decode(&raw.encoded_block, self.spec.chain.id, &|_| None)?;
        self.follow_decoded(raw, block)
    }

    /// Follows a block like [`Self::follow`], for a caller that has already decoded it.
    pub(crate) fn follow_decoded(
        &mut self,
        raw: &RawBlock,
        block: Block,
    ) -> Result<Block, EpochTransitionFault> {
        if block.transactions_root() != block.header.transactions_root {
            return Err(EpochTransitionFault::BodyMismatch(Height(
                block.header.number,
            )));
        }
        self.follow_header(raw, block)
    }

    /// Follows a block like [`Self::follow_decoded`], but ignores its transactions.
    pub(crate) fn follow_header(
        &mut self,
        raw: &RawBlock,
        block: Block,
    ) -> Result<Block, EpochTransitionFault> {
        let spec = &self.spec;
        let height = Height(block.header.number);
        if block.header.requests_hash != Some(requests_hash(&block.requests)) {
            return Err(EpochTransitionFault::BodyMismatch(height));
        }

        // Update copies of `self.tip` and `self.timelines`, so that a rejected block leaves the
        // follower unchanged.
        let mut timelines = self.timelines.clone();
        let mut parent_tip = self
            .tip
            .at_parent_of(&block.header)
            .ok_or(EpochTransitionFault::OutOfOrder(height))?;

        // First apply the epoch records that took effect between the parent and this block, because
        // they determine which validators may certify the block.
        for signed in &raw.epoch_records {
            if self.record_takes_effect(&parent_tip, signed, None, height)? {
                parent_tip = parent_tip.after_record(spec, Arc::clone(signed));
                timelines.note_record(&spec.chain, &signed.record);
            }
        }

        // Verify that the block is final. The proof is either a commit certificate from the
        // validators of its epoch, or an epoch record that declares the block final.
        let hash = block.hash();
        if raw.proof.block() != Some(Hash(hash.0)) || raw.proof.height() != height {
            return Err(EpochTransitionFault::ProofMismatch(height));
        }
        let validators = &parent_tip.head.next_block_validators;
        match &raw.proof {
            FinalityProof::Certificate(certificate) => certificate
                .verify(&spec.chain, validators)
                .map_err(|why| EpochTransitionFault::Certificate { height, why })?,
            FinalityProof::Record(signed) => {
                if !self.record_takes_effect(
                    &parent_tip,
                    signed,
                    Some(&raw.encoded_block),
                    height,
                )? {
                    return Err(EpochTransitionFault::ProofMismatch(height));
                }
                timelines.note_record(&spec.chain, &signed.record);
            }
        }

        // Verify a planned (ordinary) epoch record in the block, even though the block is proven
        // final. An attacker who holds a quorum of an old epoch's validator keys can certify any
        // block, but cannot forge the signature of the chain's authority on the record.
        if let Some(signed) = block.record()
            && signed.record.kind.is_planned()
        {
            check_planned(&spec.chain, &spec.authorities, validators, height, &signed)
                .and_then(|()| Ok(check_motion_expiry(&signed.record, block.header.timestamp)?))
                .map_err(|why| EpochTransitionFault::Planned {
                    height,
                    why: Box::new(why),
                })?;

            if let Some(change) = signed.record.kind.params() {
                self.params = self
                    .params
                    .as_of(height)
                    .with_change_unchecked(change, height);
            }
        }

        self.tip = parent_tip.after_block(spec, &block, hash, &raw.proof);
        self.last_verified_block = Some(raw.clone());
        self.timelines = timelines;
        Ok(block)
    }

    /// Follows the final block of a walk, such as the block whose state a peer serves. If that
    /// block begins an epoch, it may be the one that was followed last.
    ///
    /// Also applies the records that take effect above the block, and ignores invalid ones.
    /// Returns the decoded block, and the raw block with the proof and records to be stored.
    ///
    /// # Errors
    /// See [`EpochTransitionFault`].
    pub(crate) fn end_at(
        &mut self,
        raw: &RawBlock,
    ) -> Result<(Block, RawBlock), EpochTransitionFault> {
        let height = raw.proof.height();
        let (records_above, records_below): (Vec<_>, Vec<_>) = raw
            .epoch_records
            .iter()
            .cloned()
            .partition(|signed| signed.record.starts_after_height == height);

        let already_followed = self
            .last_verified_block
            .clone()
            .filter(|last| last.proof.height() == height);
        let (block, mut verified) = match already_followed {
            // This block was already verified, so keep the proof from that time. The proof in `raw`
            // is unchecked and may be forged.
            Some(followed) => {
                if followed.encoded_block != raw.encoded_block {
                    return Err(EpochTransitionFault::OutOfOrder(height));
                }
                let block = Block::decode(&followed.encoded_block, self.spec.chain.id, &|_| None)?;
                (block, followed)
            }
            None => {
                let without_records_above = RawBlock {
                    epoch_records: records_below,
                    ..raw.clone()
                };
                let block = self.follow(&without_records_above)?;
                (block, without_records_above)
            }
        };

        for signed in records_above {
            let takes_effect = self.record_takes_effect(&self.tip, &signed, None, height);
            if matches!(takes_effect, Ok(true)) {
                self.tip = self.tip.after_record(&self.spec, Arc::clone(&signed));
                self.timelines.note_record(&self.spec.chain, &signed.record);
                verified.epoch_records.push(signed);
            }
        }
        Ok((block, verified))
    }

    /// Validates a record that takes effect above `tip`, or above the next block if it adopts that
    /// block. Returns `false` if the record's epoch has already been in force.
    fn record_takes_effect(
        &self,
        tip: &Tip,
        signed: &SignedRecord,
        adopted_block: Option<&[u8]>,
        height: Height,
    ) -> Result<bool, EpochTransitionFault> {
        let view = tip.view(&self.spec, &|_| None);
        match validate_record(
            &view,
            signed,
            adopted_block,
            &NoAdoptedBlockExecution(&self.spec),
        ) {
            Ok(new_epoch) => Ok(new_epoch.is_some()),
            Err(RecordValidationError::Rejected(why)) => {
                let why = Box::new(why);
                Err(EpochTransitionFault::Record { height, why })
            }
            Err(RecordValidationError::Storage(never)) => match never {},
        }
    }
}

/// Follows the epochs up to a block without storing anything. State sync does this first, so that
/// it writes a peer's blocks only after all of them are proven.
#[derive(Debug)]
pub struct EpochWalkDryRun {
    epoch_verifier: EpochTransitionVerifier,
    /// Hashes of the verified blocks that begin epochs.
    epoch_start_block_hashes: Vec<B256>,
}

impl EpochWalkDryRun {
    /// Starts at the genesis.
    pub fn new(spec: Arc<ChainSpec>) -> Self {
        Self {
            epoch_verifier: EpochTransitionVerifier::new(spec),
            epoch_start_block_hashes: Vec::new(),
        }
    }

    /// Returns the height of the last block that was followed.
    pub fn height(&self) -> Height {
        self.epoch_verifier.tip().head.height()
    }

    /// Verifies the next block that begins an epoch.
    ///
    /// # Errors
    /// If the block does not follow from those before it.
    pub fn follow(&mut self, raw: &RawBlock) -> Result<(), EpochTransitionFault> {
        let block = self.epoch_verifier.follow(raw)?;
        self.epoch_start_block_hashes.push(block.hash());
        Ok(())
    }

    /// Verifies the block whose state is served. Returns the newest epoch that proves it, and the
    /// hashes of the blocks that began epochs up to there.
    ///
    /// # Errors
    /// If the block does not follow from those before it.
    pub fn end_at(mut self, raw: &RawBlock) -> Result<(Epoch, Vec<B256>), EpochTransitionFault> {
        let (_, verified) = self.epoch_verifier.end_at(raw)?;
        let epoch =
            verified.vouching_epoch_given(&self.epoch_verifier.tip().head.next_block_validators);
        Ok((epoch, self.epoch_start_block_hashes))
    }
}

/// Returns whether a block carries an epoch record, or was adopted by one. Joining nodes follow the
/// epochs by these blocks.
pub(crate) fn begins_epoch(header: &Header, proof: &FinalityProof) -> bool {
    has_record(header) || proof.record().is_some()
}

/// Returns whether a block's transactions and requests are those that its header commits to.
pub(crate) fn body_matches_header(block: &Block) -> bool {
    let header = &block.header;
    block.transactions_root() == header.transactions_root
        && header.requests_hash == Some(requests_hash(&block.requests))
}

/// Lets a record be validated without executing the block that it adopts. The validators who staged
/// the record executed that block, and the record names them. The [`EpochTransitionVerifier`] has already
/// compared the block's body with its header.
struct NoAdoptedBlockExecution<'a>(&'a ChainSpec);

impl DraftSignatureChecks for NoAdoptedBlockExecution<'_> {}

impl AdoptedBlockExecution for NoAdoptedBlockExecution<'_> {
    type Executed = ();
    type Error = Infallible;

    fn hash(&self, block: &[u8]) -> Result<Hash, AdoptedBlockFault> {
        let header = peek_header(block).map_err(undecodable)?;
        Ok(Hash(header.hash_slow().0))
    }

    fn execute(
        &self,
        block: &[u8],
    ) -> Result<ExecutedAdoptedBlock<()>, RecordValidationError<Infallible>> {
        Ok(ExecutedAdoptedBlock {
            execution_result: (),
            validators_of_record_in_block: read_planned_record(block)
                .map(|signed| validator_set_of(self.0, &signed.record)),
        })
    }
}

/// Converts the error from decoding a block into the fault that record validation reports.
pub(crate) fn undecodable(error: BlockError) -> AdoptedBlockFault {
    AdoptedBlockFault::Undecodable {
        detail: error.to_string(),
    }
}

impl Tip {
    /// Returns the tip at the parent of `header`, assuming that no skipped block began an epoch.
    /// Returns `None` if the parent is below this tip, or is another block at its height.
    fn at_parent_of(&self, header: &Header) -> Option<Self> {
        let parent_height = header.number.checked_sub(1)?;
        if parent_height < self.head.header.number {
            return None;
        }
        if parent_height == self.head.header.number {
            return (header.parent_hash == self.head.hash).then(|| self.clone());
        }

        // The follower skipped the parent block, so build a placeholder head from the parent's
        // height and hash, which are all that `header` reveals about it.
        let head = Head {
            header: Header {
                number: parent_height,
                ..Header::default()
            },
            hash: header.parent_hash,
            certificate: None,
            next_block_validators: Arc::clone(&self.head.next_block_validators),
            ended_epoch_validators: None,
            record_awaiting_next_block: None,
            block_builder: None,
            highest_authority_generation: self.head.highest_authority_generation,
        };
        Some(Self {
            head: Arc::new(head),
            validator_sets: Arc::clone(&self.validator_sets),
        })
    }

    /// Returns the view of the chain up to this tip against which records are validated.
    pub(super) fn view<'a>(
        &'a self,
        spec: &'a ChainSpec,
        block_hash_at: &'a dyn Fn(Height) -> Option<Hash>,
    ) -> ChainView<'a> {
        let head = &self.head;
        ChainView {
            chain: &spec.chain,
            authorities: &spec.authorities,
            head_height: head.height(),
            head_hash: Hash(head.hash.0),
            validators: &head.next_block_validators,
            previous_validators: head.ended_epoch_validators.as_deref(),
            recent_validator_sets: &self.validator_sets,
            block_hash_at,
        }
    }
}
