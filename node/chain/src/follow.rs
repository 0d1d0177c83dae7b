//! Follows the epochs of a chain by the blocks that begin them, without the blocks in between.
//!
//! Each epoch begins with a record: in a block, or between two blocks, and then the upper one carries it. The validators of
//! an epoch prove the block that ends it. So the blocks with records, from the genesis on, say who may prove any block of
//! the chain.

use std::{convert::Infallible, sync::Arc};

use alloy_consensus::Header;
use alloy_primitives::B256;
use axolotl_common::{
    BlockProof, Epoch, Hash, Height, SignedRecord,
    certificate::CertificateError,
    membership::{PlannedFault, check_planned},
    recovery::{
        BlockFault, ChainView, CheckDraft, ExecuteAdopted, ExecutedAdoptedBlock, RecordRejection,
        RecordValidationError, validate_record,
    },
};
use axolotl_ledger::{
    Block, BlockError, ChainSpec,
    block::{has_record, requests_hash},
    peek_header, read_planned,
};

use super::{
    Head, RawBlock, Timelines,
    epochs::{Tip, set_of},
};

/// Why a block does not follow from those before it: the fault of the peer that gave it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FollowFault {
    /// The bytes are not a block.
    #[error(transparent)]
    Undecodable(Arc<BlockError>),
    /// The block is not above the last one, or not of the same chain.
    #[error("block {0} does not follow the blocks before it")]
    OutOfOrder(Height),
    /// The header commits to other transactions or requests.
    #[error("the body of block {0} does not match its header")]
    OtherBody(Height),
    /// The header commits to other receipts.
    #[error("the receipts of block {0} do not match its header")]
    OtherReceipts(Height),
    /// The proof is of another block.
    #[error("the proof of block {0} is for another block")]
    OtherProof(Height),
    /// The certificate is invalid.
    #[error("certificate of block {height}: {why}")]
    Certificate {
        /// Height of the block.
        height: Height,
        /// Cause.
        why: CertificateError,
    },
    /// The planned record that the block carries cannot begin an epoch there.
    #[error("the record in block {height}: {why}")]
    Planned {
        /// Height of the block.
        height: Height,
        /// Cause.
        why: Box<PlannedFault>,
    },
    /// A record that stands between blocks has no place there.
    #[error("a record ahead of block {height}, or adopting it: {why}")]
    Record {
        /// Height of the block.
        height: Height,
        /// Cause.
        why: Box<RecordRejection>,
    },
}

impl From<BlockError> for FollowFault {
    fn from(error: BlockError) -> Self {
        Self::Undecodable(Arc::new(error))
    }
}

/// Knows who may prove the next block.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    spec: Arc<ChainSpec>,
    tip: Tip,
    /// The last block that was followed; `None` at the genesis.
    last: Option<RawBlock>,
    timelines: Timelines,
}

impl Follower {
    /// Starts at the genesis.
    pub(crate) fn new(spec: Arc<ChainSpec>) -> Self {
        let tip = Tip::genesis(&spec);
        Self {
            spec,
            tip,
            last: None,
            timelines: Timelines::default(),
        }
    }

    pub(crate) fn spec(&self) -> &ChainSpec {
        &self.spec
    }

    pub(crate) fn timelines(&self) -> &Timelines {
        &self.timelines
    }

    /// Returns the tip above the last block that was followed.
    pub(crate) fn tip(&self) -> &Tip {
        &self.tip
    }

    /// Takes a block above the last one. Every block between them must begin no epoch. After an error nothing has
    /// changed.
    ///
    /// # Errors
    /// See [`FollowFault`].
    pub(crate) fn follow(&mut self, raw: &RawBlock) -> Result<Block, FollowFault> {
        let block = Block::decode(&raw.block, self.spec.chain.id, &|_| None);
        self.follow_decoded(raw, block?)
    }

    /// As [`Self::follow`], for a caller that has decoded the block.
    pub(crate) fn follow_decoded(
        &mut self,
        raw: &RawBlock,
        block: Block,
    ) -> Result<Block, FollowFault> {
        if block.transactions_root() != block.header.transactions_root {
            return Err(FollowFault::OtherBody(Height(block.header.number)));
        }
        self.follow_header(raw, block)
    }

    /// As [`Self::follow_decoded`], by the header and the requests alone.
    pub(crate) fn follow_header(
        &mut self,
        raw: &RawBlock,
        block: Block,
    ) -> Result<Block, FollowFault> {
        let (spec, mut timelines) = (&self.spec, self.timelines.clone());
        let height = Height(block.header.number);
        if block.header.requests_hash != Some(requests_hash(&block.requests)) {
            return Err(FollowFault::OtherBody(height));
        }
        let tip = self.tip.below(&block.header);
        let mut tip = tip.ok_or(FollowFault::OutOfOrder(height))?;
        for signed in &raw.records {
            if self.is_placed(&tip, signed, None, height)? {
                tip = tip.under(spec, Arc::clone(signed));
                timelines.note_record(&spec.chain, &signed.record);
            }
        }
        let hash = block.hash();
        if raw.proof.block() != Some(Hash(hash.0)) || raw.proof.height() != height {
            return Err(FollowFault::OtherProof(height));
        }
        match &raw.proof {
            BlockProof::Certificate(certificate) => certificate
                .verify(&spec.chain, &tip.head.validators)
                .map_err(|why| FollowFault::Certificate { height, why })?,
            BlockProof::Record(signed) => {
                if !self.is_placed(&tip, signed, Some(&raw.block), height)? {
                    return Err(FollowFault::OtherProof(height));
                }
                timelines.note_record(&spec.chain, &signed.record);
            }
        }
        // Who has a quorum of the keys of an old epoch proves any block of it, but signs no record in the authority's place.
        if let Some(signed) = block.record()
            && signed.record.kind.is_planned()
        {
            let (chain, validators) = (&spec.chain, &tip.head.validators);
            let checked = check_planned(chain, &spec.authorities, validators, height, &signed);
            checked.map_err(|why| FollowFault::Planned {
                height,
                why: Box::new(why),
            })?;
        }
        self.tip = tip.above(spec, &block, hash, &raw.proof);
        self.last = Some(raw.clone());
        self.timelines = timelines;
        Ok(block)
    }

    /// Takes the block whose state is copied: one above the last one, or the last one once more, if it begins an epoch.
    /// Returns it as it was verified: the proof that comes with it the second time may be another one. The records above it
    /// take force, too; those that cannot are left out.
    ///
    /// # Errors
    /// See [`FollowFault`].
    pub(crate) fn end_at(&mut self, raw: &RawBlock) -> Result<(Block, RawBlock), FollowFault> {
        let height = raw.proof.height();
        let records = raw.records.iter().cloned();
        let (above, ahead): (Vec<_>, Vec<_>) =
            records.partition(|signed| signed.record.base_height == height);
        let last = self.last.clone();
        let (block, mut verified) = match last.filter(|last| last.proof.height() == height) {
            Some(last) if last.block != raw.block => return Err(FollowFault::OutOfOrder(height)),
            Some(last) => {
                let block = Block::decode(&last.block, self.spec.chain.id, &|_| None)?;
                (block, last)
            }
            None => {
                let raw = RawBlock {
                    records: ahead,
                    ..raw.clone()
                };
                (self.follow(&raw)?, raw)
            }
        };
        for signed in above {
            if matches!(self.is_placed(&self.tip, &signed, None, height), Ok(true)) {
                self.tip = self.tip.under(&self.spec, Arc::clone(&signed));
                self.timelines.note_record(&self.spec.chain, &signed.record);
                verified.records.push(signed);
            }
        }
        Ok((block, verified))
    }

    /// Returns whether a record takes force above this tip, or above the block there that it adopts; `false` when its epoch
    /// was in force before.
    fn is_placed(
        &self,
        tip: &Tip,
        signed: &SignedRecord,
        adopted: Option<&[u8]>,
        height: Height,
    ) -> Result<bool, FollowFault> {
        let view = tip.view(&self.spec, &|_| None);
        match validate_record(&view, signed, adopted, &Unexecuted(&self.spec)) {
            Ok(placed) => Ok(placed.is_some()),
            Err(RecordValidationError::Rejected(why)) => {
                let why = Box::new(why);
                Err(FollowFault::Record { height, why })
            }
            Err(RecordValidationError::Storage(never)) => match never {},
        }
    }
}

/// Follows the epochs up to a block and keeps nothing: what a peer gives is written only when all of it is proven.
#[derive(Debug)]
pub struct EpochSurvey {
    follower: Follower,
    /// Hashes of the blocks that begin epochs.
    blocks: Vec<B256>,
}

impl EpochSurvey {
    /// Begins at the genesis.
    pub fn new(spec: Arc<ChainSpec>) -> Self {
        Self {
            follower: Follower::new(spec),
            blocks: Vec::new(),
        }
    }

    /// Height of the last block that was followed.
    pub fn height(&self) -> Height {
        self.follower.tip().head.height()
    }

    /// Takes the next block that begins an epoch.
    ///
    /// # Errors
    /// When the block does not follow.
    pub fn follow(&mut self, raw: &RawBlock) -> Result<(), FollowFault> {
        let block = self.follower.follow(raw)?;
        self.blocks.push(block.hash());
        Ok(())
    }

    /// Takes the block whose state is served. Returns the epoch that proves it, and the hashes of the blocks that begin epochs up
    /// to there.
    ///
    /// # Errors
    /// When the block does not follow.
    pub fn end_at(mut self, raw: &RawBlock) -> Result<(Epoch, Vec<B256>), FollowFault> {
        let (_, raw) = self.follower.end_at(raw)?;
        let epoch = raw.epoch_under(&self.follower.tip().head.validators);
        Ok((epoch, self.blocks))
    }
}

/// Whether a block carries the record of an epoch, or was proven by one. Nodes that join follow the epochs by these blocks.
pub(crate) fn begins_epoch(header: &Header, proof: &BlockProof) -> bool {
    has_record(header) || proof.record().is_some()
}

/// Whether the header of a block commits to its transactions and requests.
pub(crate) fn has_body(block: &Block) -> bool {
    let header = &block.header;
    block.transactions_root() == header.transactions_root
        && header.requests_hash == Some(requests_hash(&block.requests))
}

/// Reads an adopted block without executing it: those who staged it did, and the record names them. The follower has
/// compared its body with its header.
struct Unexecuted<'a>(&'a ChainSpec);

impl CheckDraft for Unexecuted<'_> {}

impl ExecuteAdopted for Unexecuted<'_> {
    type Executed = ();
    type Error = Infallible;

    fn hash(&self, block: &[u8]) -> Result<Hash, BlockFault> {
        let header = peek_header(block).map_err(undecodable)?;
        Ok(Hash(header.hash_slow().0))
    }

    fn execute(
        &self,
        block: &[u8],
    ) -> Result<ExecutedAdoptedBlock<()>, RecordValidationError<Infallible>> {
        Ok(ExecutedAdoptedBlock {
            executed: (),
            planned_set: read_planned(block).map(|signed| set_of(self.0, &signed.record)),
        })
    }
}

/// Says that bytes are not a block.
pub(crate) fn undecodable(error: BlockError) -> BlockFault {
    BlockFault::Undecodable {
        detail: error.to_string(),
    }
}

impl Tip {
    /// Returns the tip at the parent of a block, if that is this tip or a later block that began no epoch.
    fn below(&self, header: &Header) -> Option<Self> {
        let parent = header.number.checked_sub(1)?;
        if parent == self.head.header.number {
            return (header.parent_hash == self.head.hash).then(|| self.clone());
        }
        let head = Head {
            header: Header {
                number: parent,
                ..Header::default()
            },
            hash: header.parent_hash,
            certificate: None,
            validators: Arc::clone(&self.head.validators),
            previous_validators: None,
            due: None,
            last_builder: None,
            generation: self.head.generation,
        };
        (parent > self.head.header.number).then(|| Self {
            head: Arc::new(head),
            sets: Arc::clone(&self.sets),
        })
    }

    /// Shows the chain up to this tip as the placing of records sees it.
    pub(super) fn view<'a>(
        &'a self,
        spec: &'a ChainSpec,
        block_at: &'a dyn Fn(Height) -> Option<Hash>,
    ) -> ChainView<'a> {
        let head = &self.head;
        ChainView {
            chain: &spec.chain,
            authorities: &spec.authorities,
            head: head.height(),
            head_hash: Hash(head.hash.0),
            validators: &head.validators,
            previous_validators: head.previous_validators.as_deref(),
            sets: &self.sets,
            block_hash_at: block_at,
        }
    }
}
