//! Proves old blocks by their hashes.
//!
//! The block above names the hash of each one, and its header commits to transactions, requests and receipts. So no source is
//! trusted, and no signature is needed. Hashes do not cover certificates: see [`Certificates`].

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use alloy_primitives::{Address, B256, Bytes};
use axolotl_common::{BlockProof, Hash, Height, ValidatorSet};
use axolotl_ledger::{Block, BlockError, ChainSpec, Cores, Receipt, Transaction, Tx};

use super::{
    Replacement, StorageError,
    error::RepairFault,
    follow::{Follower, has_body},
};
use crate::epochs::is_signed;

/// One of so many certificates is verified under [`Certificates::Sampled`], which adds a few per cent to an empty block.
const SAMPLE: u64 = 256;
/// Bytes of blocks that are worth a thread.
const BYTES_PER_CORE: usize = 64 << 10;

/// Which certificates of old blocks have their signatures verified. The signers of each are checked in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Certificates {
    /// All.
    Verified,
    /// A random sample, which exposes a source that forges many. Each is verified when it is [used](crate::certificates).
    Sampled,
}

/// Verifies blocks from newer ones downwards, however old they are.
#[derive(Debug)]
pub(super) struct Ancestry {
    spec: Arc<ChainSpec>,
    /// The validators of each epoch, with the first height that they governed, ascending.
    sets: Vec<(Height, ValidatorSet)>,
    /// Heights of the blocks that begin epochs: their proofs were verified when they were followed.
    known: Vec<u64>,
    cores: Cores,
    certificates: Certificates,
    /// Whether the sender of every transaction is recovered.
    with_senders: bool,
}

/// A verified block.
#[derive(Debug)]
pub(super) struct Verified {
    /// Unless `has_senders`, only its contract creations have their real senders.
    pub(super) block: Block,
    pub(super) has_senders: bool,
    pub(super) hash: B256,
    /// The encoded block; `None` if the block log holds it already, with its receipts.
    pub(super) bytes: Option<Bytes>,
    pub(super) proof: BlockProof,
    pub(super) receipts: Option<Vec<Receipt>>,
}

impl Ancestry {
    /// Begins at the genesis, where the follower stands.
    pub(super) fn new(
        spec: Arc<ChainSpec>,
        follower: &Follower,
        certificates: Certificates,
    ) -> Self {
        let first = ValidatorSet::clone(&follower.tip().head.validators);
        Self {
            sets: vec![(spec.origin().first_block(), first)],
            spec,
            known: Vec::new(),
            cores: Cores::available(),
            certificates,
            with_senders: false,
        }
    }

    /// Sets whether every sender is recovered, as the index by address needs.
    pub(super) fn with_senders(self, with_senders: bool) -> Self {
        Self {
            with_senders,
            ..self
        }
    }

    pub(super) fn certificates(&self) -> Certificates {
        self.certificates
    }

    /// Returns the height of the last block that was noted.
    pub(super) fn last_noted(&self) -> Option<u64> {
        self.known.last().copied()
    }

    /// Notes the epoch that begins with the last block that was followed.
    pub(super) fn note(&mut self, follower: &Follower) {
        let head = &follower.tip().head;
        let governed = head.previous_validators.as_ref();
        let governed = governed.unwrap_or(&head.validators);
        let last = self.sets.last().map(|(_, set)| set.epoch());
        // The validators of a record between two blocks have decided the upper one, which carries it.
        if head.certificate.is_some() && last != Some(governed.epoch()) {
            let set = ValidatorSet::clone(governed);
            self.sets.push((head.height(), set));
        }
        let set = ValidatorSet::clone(&head.validators);
        self.sets.push((head.height().next(), set));
        self.known.push(head.header.number);
    }

    /// Verifies blocks that end right below `oldest`, a height with the hash of the block below it, in the order of their
    /// heights. Returns them, the newest first, with what `oldest` is then. `own` returns the proof that this node has of a block.
    ///
    /// # Errors
    /// [`StorageError::Repair`] when one of them is not the block of this chain, or not proven.
    pub(super) fn verify(
        &self,
        oldest: (Height, B256),
        blocks: &[Replacement],
        own: &(dyn Fn(Height) -> Option<BlockProof> + Sync),
    ) -> Result<(Vec<Verified>, (Height, B256)), StorageError> {
        let (mut height, mut hash) = oldest;
        let heights = (1..).map(|below| Height(height.0.saturating_sub(below)));
        let placed: Vec<_> = heights.zip(blocks.iter().rev()).collect();
        let bytes = blocks.iter().map(|given| given.block.len()).sum();
        // The source must not know which certificates are verified. A short batch has one too.
        let stride = SAMPLE.min(blocks.len().max(1) as u64);
        let sampled = RandomState::new().hash_one(height) % stride;
        let checked = self
            .cores
            .for_work(bytes, BYTES_PER_CORE)
            .map(&placed, |(height, given)| {
                let in_full =
                    self.certificates == Certificates::Verified || height.0 % stride == sampled;
                let block = decode(&self.spec, &given.block, self.with_senders)?;
                let hash = block.hash();
                Ok::<_, RepairFault>((
                    hash,
                    self.check(*height, (block, hash), given, own, in_full),
                ))
            });
        let mut verified = Vec::with_capacity(blocks.len());
        for checked in checked {
            height = Height(height.0.saturating_sub(1));
            let linked = checked.and_then(|(found, one)| match found == hash {
                true => one,
                false => Err(RepairFault::OtherBlock(found)),
            });
            let one = linked.map_err(|why| StorageError::Repair { height, why })?;
            hash = one.block.header.parent_hash;
            verified.push(one);
        }
        Ok((verified, (height, hash)))
    }

    /// Checks everything about a block but its link to the one above.
    fn check(
        &self,
        height: Height,
        (block, hash): (Block, B256),
        given: &Replacement,
        own: &dyn Fn(Height) -> Option<BlockProof>,
        in_full: bool,
    ) -> Result<Verified, RepairFault> {
        if block.header.number != height.0 {
            return Err(RepairFault::OtherBlock(hash));
        }
        if !has_body(&block) {
            return Err(RepairFault::OtherBody);
        }
        let is_known = self.known.binary_search(&height.0).is_ok();
        let own = is_known.then(|| own(height)).flatten();
        let is_verified = own.is_some();
        let proof = own.unwrap_or_else(|| given.proof.clone());
        if proof.block() != Some(Hash(hash.0)) || proof.height() != height {
            return Err(RepairFault::OtherProof);
        }
        if !is_verified {
            self.check_proof(&proof, is_known, in_full)?;
        }
        Ok(Verified {
            receipts: given.receipts_of(&block)?,
            has_senders: self.with_senders,
            block,
            hash,
            bytes: Some(given.block.clone()),
            proof,
        })
    }

    /// Checks the proof of a block whose hash is known.
    fn check_proof(
        &self,
        proof: &BlockProof,
        begins_epoch: bool,
        in_full: bool,
    ) -> Result<(), RepairFault> {
        let (spec, height) = (&self.spec, proof.height());
        let after = self.sets.partition_point(|(first, _)| *first <= height);
        let set = after.checked_sub(1).and_then(|at| self.sets.get(at));
        let (_, set) = set.ok_or(RepairFault::OtherProof)?;
        let known = self.sets.iter().map(|(_, set)| set);
        match proof {
            BlockProof::Certificate(certificate) if in_full || begins_epoch => {
                Ok(certificate.verify(&spec.chain, set)?)
            }
            BlockProof::Certificate(certificate) => Ok(certificate.check_signers(set)?),
            // Its place was checked when the epochs were followed.
            BlockProof::Record(signed) if begins_epoch && is_signed(spec, set, known, signed) => {
                Ok(())
            }
            BlockProof::Record(_) => Err(RepairFault::OtherProof),
        }
    }
}

/// Decodes a final block. Without `with_senders`, only the senders that its receipts depend on are recovered.
pub(super) fn decode(
    spec: &ChainSpec,
    bytes: &[u8],
    with_senders: bool,
) -> Result<Block, BlockError> {
    let decode = |raw: &[u8]| {
        if !with_senders {
            let tx = Transaction::from_stored(raw, Address::ZERO)?;
            // The receipt of a creation holds an address that follows from the sender.
            if !tx.is_create() {
                return Ok(tx);
            }
        }
        Transaction::decode(raw, spec.chain.id)
    };
    let at = |(index, raw): (usize, &&[u8])| {
        let tx = decode(raw).map(Tx::new);
        tx.map_err(|source| BlockError::Transaction { index, source })
    };
    Block::decode_with(bytes, |raws| raws.iter().enumerate().map(at).collect())
}
