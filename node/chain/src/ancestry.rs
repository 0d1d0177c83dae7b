//! Verifies old blocks by following parent hashes down from a block that is known to be final.
//!
//! Each header names the hash of its parent, and commits to its own transactions, requests and
//! receipts. So the source of old blocks need not be trusted, and no signature is needed to prove
//! them. A block's hash does not cover its certificate, though: see [`CertificateVerification`].

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use alloy_primitives::{Address, B256, Bytes};
use axolotl_common::{FinalityProof, Hash, Height, ValidatorSet};
use axolotl_ledger::{Block, BlockError, ChainSpec, Cores, Receipt, Transaction, Tx};

use super::{
    StorageError, UnverifiedBlock,
    error::RepairFault,
    follow::{EpochTransitionVerifier, body_matches_header},
};
use crate::epochs::is_signed_by_authority;

/// Under [`CertificateVerification::Sampled`], one in this many certificates has its signatures
/// verified. That adds a few per cent to the cost of an empty block.
const CERTIFICATE_SAMPLE_STRIDE: u64 = 256;
/// Bytes of blocks to verify that justify one more thread.
const BYTES_PER_CORE: usize = 64 << 10;

/// Selects the certificates of old blocks whose signatures are verified. In either mode, the
/// signers of every certificate must be a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CertificateVerification {
    /// Every certificate.
    All,
    /// A random sample, which exposes a source that forges many certificates. The others are
    /// verified when they are [used](crate::certificates).
    Sampled,
}

/// The lowest of a run of verified blocks. The next older block must be its parent.
#[derive(Clone, Copy, Debug)]
pub(super) struct LowestVerifiedBlock {
    pub(super) height: Height,
    pub(super) parent_hash: B256,
}

/// Verifies blocks from newer to older ones, across any number of epochs.
#[derive(Debug)]
pub(super) struct AncestryVerifier {
    spec: Arc<ChainSpec>,
    /// The validators of each epoch, with the first height that they governed, in ascending order.
    validator_sets_by_start_height: Vec<(Height, ValidatorSet)>,
    /// Heights of the blocks that begin epochs. The [`EpochTransitionVerifier`] has verified their proofs.
    epoch_start_heights: Vec<u64>,
    cores: Cores,
    certificates_to_verify: CertificateVerification,
    /// Whether the sender of every transaction is recovered from its signature.
    should_recover_all_senders: bool,
}

/// An old block that is proven to belong to this chain.
#[derive(Debug)]
pub(super) struct VerifiedOldBlock {
    pub(super) block: Block,
    /// Whether every transaction has its real sender. Otherwise only contract creations do.
    pub(super) are_all_senders_recovered: bool,
    pub(super) hash: B256,
    /// The encoded block, to be written to the block log. `None` if the log already holds the block
    /// with its receipts.
    pub(super) encoded_block_to_store: Option<Bytes>,
    pub(super) proof: FinalityProof,
    /// `None` if the source did not have the receipts.
    pub(super) receipts: Option<Vec<Receipt>>,
}

impl AncestryVerifier {
    /// Creates a verifier that knows only the first epoch. `follower` must be at the genesis.
    pub(super) fn new(
        spec: Arc<ChainSpec>,
        follower: &EpochTransitionVerifier,
        certificates: CertificateVerification,
    ) -> Self {
        let genesis_validators = ValidatorSet::clone(&follower.tip().head.next_block_validators);
        Self {
            validator_sets_by_start_height: vec![(spec.origin().first_block(), genesis_validators)],
            spec,
            epoch_start_heights: Vec::new(),
            cores: Cores::available(),
            certificates_to_verify: certificates,
            should_recover_all_senders: false,
        }
    }

    /// Sets whether the sender of every transaction is recovered, which the address index needs.
    pub(super) fn with_senders(self, with_senders: bool) -> Self {
        Self {
            should_recover_all_senders: with_senders,
            ..self
        }
    }

    pub(super) fn certificates(&self) -> CertificateVerification {
        self.certificates_to_verify
    }

    /// Returns the height of the highest known block that begins an epoch.
    pub(super) fn last_epoch_block(&self) -> Option<u64> {
        self.epoch_start_heights.last().copied()
    }

    /// Adds the epoch that begins with the block that `follower` has just verified.
    pub(super) fn add_epoch(&mut self, follower: &EpochTransitionVerifier) {
        let head = &follower.tip().head;

        // A recovery or forced record changes the validator set between two blocks, so the block
        // that carries it is already decided by the new set. If that set is not listed yet, add it
        // from this block's height, or the block's certificate would be checked against the old
        // set.
        let deciding_validators = head
            .ended_epoch_validators
            .as_ref()
            .unwrap_or(&head.next_block_validators);
        let last_listed_epoch = self
            .validator_sets_by_start_height
            .last()
            .map(|(_, set)| set.epoch());
        if head.certificate.is_some() && last_listed_epoch != Some(deciding_validators.epoch()) {
            self.validator_sets_by_start_height
                .push((head.height(), ValidatorSet::clone(deciding_validators)));
        }

        let next_validators = ValidatorSet::clone(&head.next_block_validators);
        self.validator_sets_by_start_height
            .push((head.height().next(), next_validators));
        self.epoch_start_heights.push(head.header.number);
    }

    /// Verifies `blocks`, which are in ascending order and end with the parent of `lowest`. Returns
    /// the verified blocks, newest first, and the new lowest block.
    ///
    /// `local_proof` returns the proof that this node has stored for a height, if any.
    ///
    /// # Errors
    /// [`StorageError::Repair`] if a block does not belong to this chain, or its proof is invalid.
    pub(super) fn verify(
        &self,
        mut lowest: LowestVerifiedBlock,
        blocks: &[UnverifiedBlock],
        local_proof: &(dyn Fn(Height) -> Option<FinalityProof> + Sync),
    ) -> Result<(Vec<VerifiedOldBlock>, LowestVerifiedBlock), StorageError> {
        let top = lowest.height;
        let descending_heights = (1..).map(|depth| Height(top.0.saturating_sub(depth)));
        let newest_first: Vec<_> = descending_heights.zip(blocks.iter().rev()).collect();

        // Choose at random which certificates get their signatures verified, so that the sender of
        // the blocks cannot know which ones it could safely forge. The stride shrinks for a short
        // batch, so that at least one certificate of every batch is verified.
        let stride = CERTIFICATE_SAMPLE_STRIDE.min(blocks.len().max(1) as u64);
        let sampled_remainder = RandomState::new().hash_one(top) % stride;

        // Check the blocks in parallel, each independently of its neighbours.
        let total_bytes = blocks
            .iter()
            .map(|received| received.encoded_block.len())
            .sum();
        let cores = self.cores.for_work(total_bytes, BYTES_PER_CORE);
        let outcomes = cores.map(&newest_first, |(height, received)| {
            let verify_signatures = self.certificates_to_verify == CertificateVerification::All
                || height.0 % stride == sampled_remainder;
            let block = decode_final_block(
                &self.spec,
                &received.encoded_block,
                self.should_recover_all_senders,
            )?;
            let hash = block.hash();
            let checked = self.check_block(
                *height,
                block,
                hash,
                received,
                local_proof,
                verify_signatures,
            );
            Ok::<_, RepairFault>((hash, checked))
        });

        // Walk down from the lowest verified block, and require each block's hash to equal the
        // parent hash in the block above it. That proves that the block belongs to this chain.
        let mut verified_blocks = Vec::with_capacity(blocks.len());
        for outcome in outcomes {
            let height = Height(lowest.height.0.saturating_sub(1));
            let refused = |why: RepairFault| StorageError::Repair { height, why };

            let (hash, checked) = outcome.map_err(refused)?;
            if hash != lowest.parent_hash {
                return Err(refused(RepairFault::OtherBlock(hash)));
            }
            let verified = checked.map_err(refused)?;

            lowest = LowestVerifiedBlock {
                height,
                parent_hash: verified.block.header.parent_hash,
            };
            verified_blocks.push(verified);
        }
        Ok((verified_blocks, lowest))
    }

    /// Checks everything about a block, except that it is the parent of the block above it.
    fn check_block(
        &self,
        height: Height,
        block: Block,
        hash: B256,
        received: &UnverifiedBlock,
        local_proof: &dyn Fn(Height) -> Option<FinalityProof>,
        verify_signatures: bool,
    ) -> Result<VerifiedOldBlock, RepairFault> {
        if block.header.number != height.0 {
            return Err(RepairFault::OtherBlock(hash));
        }
        if !body_matches_header(&block) {
            return Err(RepairFault::OtherBody);
        }

        // If the block begins an epoch, this node may already have verified and stored its finality
        // proof. Use that stored proof rather than the unverified one that was received.
        let begins_epoch = self.epoch_start_heights.binary_search(&height.0).is_ok();
        let stored_proof = if begins_epoch {
            local_proof(height)
        } else {
            None
        };
        let is_proof_verified = stored_proof.is_some();
        let proof = stored_proof.unwrap_or_else(|| received.proof.clone());

        if proof.block() != Some(Hash(hash.0)) || proof.height() != height {
            return Err(RepairFault::OtherProof);
        }
        if !is_proof_verified {
            self.check_proof(&proof, begins_epoch, verify_signatures)?;
        }

        Ok(VerifiedOldBlock {
            receipts: received.verified_receipts(&block)?,
            are_all_senders_recovered: self.should_recover_all_senders,
            block,
            hash,
            encoded_block_to_store: Some(received.encoded_block.clone()),
            proof,
        })
    }

    /// Checks a proof against the validators of its height. The signatures for a block that begins
    /// an epoch are always verified.
    fn check_proof(
        &self,
        proof: &FinalityProof,
        begins_epoch: bool,
        verify_signatures: bool,
    ) -> Result<(), RepairFault> {
        let height = proof.height();
        let started_epochs = self
            .validator_sets_by_start_height
            .partition_point(|(first_height, _)| *first_height <= height);
        let (_, validators) = started_epochs
            .checked_sub(1)
            .and_then(|index| self.validator_sets_by_start_height.get(index))
            .ok_or(RepairFault::OtherProof)?;

        match proof {
            FinalityProof::Certificate(certificate) => {
                if verify_signatures || begins_epoch {
                    certificate.verify(&self.spec.chain, validators)?;
                } else {
                    certificate.check_signers(validators)?;
                }
            }
            FinalityProof::Record(signed) => {
                // This block is final because a signed epoch record names it, not by a commit
                // certificate. `EpochTransitionVerifier` has already established whether an epoch begins
                // here, so only the record's signature by the chain's authority is left to verify.
                let known_sets = self
                    .validator_sets_by_start_height
                    .iter()
                    .map(|(_, set)| set);
                if !begins_epoch
                    || !is_signed_by_authority(&self.spec, validators, known_sets, signed)
                {
                    return Err(RepairFault::OtherProof);
                }
            }
        }
        Ok(())
    }
}

/// Decodes a final block. Recovering senders is slow, so unless `recover_all_senders` is set, only
/// contract creations get their real sender, and other transactions the zero address.
pub(super) fn decode_final_block(
    spec: &ChainSpec,
    bytes: &[u8],
    recover_all_senders: bool,
) -> Result<Block, BlockError> {
    let decode_transaction = |raw: &[u8]| {
        if !recover_all_senders {
            let tx = Transaction::from_stored(raw, Address::ZERO)?;
            // Only a contract creation needs its real sender, from which the contract address in
            // its receipt is derived and verified.
            if !tx.is_create() {
                return Ok(tx);
            }
        }
        Transaction::decode(raw, spec.chain.id)
    };
    let decode_at_index = |(index, raw): (usize, &&[u8])| {
        decode_transaction(raw)
            .map(Tx::new)
            .map_err(|source| BlockError::Transaction { index, source })
    };

    Block::decode_with(bytes, |encoded| {
        encoded.iter().enumerate().map(decode_at_index).collect()
    })
}
