//! Verifies a copied state, and older blocks, and keeps nothing of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use alloy_primitives::{B256, Bytes};
use axolotl_common::{BlockProof, Hash, Height, SignedRecord};
use axolotl_ledger::{
    ChainSpec, read_planned,
    snapshot::{Download, Part, PartRequest, Progress},
};

use super::{TakeOlder, TakeState, Walk};
use crate::{
    CopyFault, RawBlock, Replacement, StorageError,
    ancestry::{Ancestry, Certificates},
    follow::Follower,
    inner::receipts_of,
};

/// What the blocks of a snapshot prove about its epochs.
pub(super) struct Proven {
    /// The records of all epochs after the genesis, in their order.
    pub(super) records: Vec<SignedRecord>,
    /// Stands at the snapshot's block.
    pub(super) follower: Follower,
}

impl Proven {
    pub(super) fn new(spec: &Arc<ChainSpec>) -> Self {
        Self {
            records: Vec::new(),
            follower: Follower::new(spec.clone()),
        }
    }
}

/// Verifies the blocks that begin epochs.
pub(super) struct EpochCheck<'a> {
    spec: Arc<ChainSpec>,
    follower: Follower,
    /// `None` where the older blocks are left to the reader of the file.
    ancestry: Option<Ancestry>,
    /// The records that came with the blocks, by their hashes.
    seen: BTreeMap<Hash, SignedRecord>,
    proven: &'a mut Proven,
}

impl<'a> EpochCheck<'a> {
    /// Begins at the genesis. `proven` is filled once the blocks are verified.
    pub(super) fn new(spec: Arc<ChainSpec>, proven: &'a mut Proven) -> Self {
        let follower = Follower::new(spec.clone());
        Self {
            ancestry: Some(Ancestry::new(
                spec.clone(),
                &follower,
                Certificates::Verified,
            )),
            spec,
            follower,
            seen: BTreeMap::new(),
            proven,
        }
    }

    /// Accepts the older blocks unverified.
    pub(super) fn skipping_older(self) -> Self {
        let ancestry = None;
        Self { ancestry, ..self }
    }

    /// Notes the records of a verified block. The first one of a hash was verified with its signatures.
    fn note(&mut self, block: &RawBlock) {
        let adopting = match &block.proof {
            BlockProof::Record(signed) => Some(SignedRecord::clone(signed)),
            BlockProof::Certificate(_) => None,
        };
        let between = block
            .records
            .iter()
            .map(|signed| SignedRecord::clone(signed));
        for signed in between.chain(adopting).chain(read_planned(&block.block)) {
            let hash = signed.record.hash(&self.spec.chain);
            self.seen.entry(hash).or_insert(signed);
        }
    }

    /// Follows the records down from the epoch in force.
    fn order_records(&mut self) {
        let mut wanted = self.follower.tip().head.validators.record_hash();
        while let Some(signed) = self.seen.remove(&wanted) {
            wanted = signed.record.succeeds;
            self.proven.records.push(signed);
        }
        self.proven.records.reverse();
    }
}

impl Walk for EpochCheck<'_> {
    type State = StateCheck;

    fn height(&self) -> Height {
        self.follower.tip().head.height()
    }

    fn follow(&mut self, block: &RawBlock) -> Result<(), CopyFault> {
        self.follower.follow(block)?;
        self.note(block);
        if let Some(ancestry) = &mut self.ancestry {
            ancestry.note(&self.follower);
        }
        Ok(())
    }

    fn copy(mut self, head: &RawBlock, receipts: Option<&Bytes>) -> Result<StateCheck, CopyFault> {
        let (block, verified) = self.follower.end_at(head)?;
        self.note(&verified);
        self.order_records();
        self.proven.follower = self.follower;
        receipts_of(&block, receipts)?;
        Ok(StateCheck {
            oldest: (Height(block.header.number), block.header.parent_hash),
            download: Download::new(block.header.state_root),
            ancestry: self.ancestry,
            codes: BTreeSet::new(),
        })
    }
}

/// Verifies the parts of a state.
pub(super) struct StateCheck {
    download: Download,
    /// Hashes of the codes that were taken: a copying node asks for each once. As many as the state has, which the
    /// validators vouch for.
    codes: BTreeSet<B256>,
    ancestry: Option<Ancestry>,
    oldest: (Height, B256),
}

impl TakeState for StateCheck {
    type Older = OlderCheck;

    fn next_request(&mut self) -> Option<PartRequest> {
        self.download.next_request()
    }

    fn take(&mut self, request: &PartRequest, part: Part) -> Result<(), CopyFault> {
        let codes = &self.codes;
        let has_code = |hash: &B256| codes.contains(hash);
        let diff = self.download.take(request, part, &has_code)?;
        self.codes.extend(diff.code.into_keys());
        Ok(())
    }

    fn progress(&self) -> Progress {
        self.download.progress()
    }

    fn finish(self) -> Result<OlderCheck, CopyFault> {
        Ok(OlderCheck {
            ancestry: self.ancestry,
            oldest: self.oldest,
        })
    }
}

/// Verifies older blocks.
pub(super) struct OlderCheck {
    ancestry: Option<Ancestry>,
    /// Lowest block that was verified, and the hash of the one below it.
    oldest: (Height, B256),
}

impl TakeOlder for OlderCheck {
    fn add(&mut self, blocks: &[Replacement]) -> Result<(), StorageError> {
        if let Some(ancestry) = &self.ancestry {
            (_, self.oldest) = ancestry.verify(self.oldest, blocks, &|_| None)?;
        }
        Ok(())
    }
}
