//! Verifies a proof against a genesis hash or a trusted block. [`EpochTransitionVerifier`] checks its epochs.
//!
//! An ordinary header does not commit to the genesis, so the validators of an invented genesis can
//! sign a genuine trusted block. A trusted block therefore vouches only for its ancestors. It also
//! vouches for the genesis if one of those ancestors is the genesis block or carries a record: each
//! record names its predecessor by a hash that covers the genesis hash.

use std::{collections::BTreeMap, sync::Arc};

use alloy_consensus::{Header, ReceiptEnvelope, Transaction as _};
use alloy_eips::eip2718::Decodable2718;
use alloy_primitives::{B256, Bytes};
use axolotl_common::{Epoch, FinalityProof, Hash, Height, Member, NodeId, ValidatorSet};
use axolotl_ledger::{
    ChainSpec, Transaction,
    block::{has_record, mix_hash},
};

use super::{
    ClaimedGenesis, FinalityEvidence, LightBlock, ProofError, ProvenEpochChange,
    ReceiptInclusionProof, ReceiptProof, TrustAssumption, VerifiedReceipt, paths::verify_path,
};
use crate::{TrustedBlock, epochs::validator_set_of, follow::EpochTransitionVerifier};

/// Verifies a proof against a genesis hash, a trusted block, or both.
///
/// # Errors
/// The first fault found.
pub fn verify(
    proof: &ReceiptProof,
    genesis_hash: Option<Hash>,
    trusted_block: Option<TrustedBlock>,
) -> Result<VerifiedReceipt, ProofError> {
    if genesis_hash.is_none() && trusted_block.is_none() {
        return Err(ProofError::NoTrust);
    }
    let (Some(stated_genesis), Some(inclusion), None) =
        (&proof.genesis, &proof.inclusion, proof.next_page_query)
    else {
        return Err(ProofError::malformed("a page is missing"));
    };
    let spec = check_genesis(stated_genesis, genesis_hash)?;

    // Verify the proof's blocks in order, tracking the validator set from the genesis that the
    // proof claims. The receipt's block must be one of these blocks.
    let height = inclusion.height;
    let mut walk = ReceiptProofWalk::new(Arc::clone(&spec));
    let mut receipt_block = None;
    for light_block in &proof.blocks {
        let (header, block_proof) = walk.follow(light_block)?;
        if header.number == height.0 {
            receipt_block = walk
                .finality(&block_proof)
                .map(|finality| (header, finality));
        }
    }
    let (header, finality) = receipt_block.ok_or(ProofError::NotIncluded(height))?;

    // Parent hashes from the caller's trusted block can prove two things: the receipt's block, if
    // it is an ancestor, and the genesis, if an ancestor commits to it through an epoch record.
    let mut is_genesis_authentic = genesis_hash.is_some();
    let mut is_ancestor = false;
    let mut has_ancestor_with_record = false;
    let mut key_assumption = TrustAssumption::FormerKeys;
    if let Some(trusted) = trusted_block {
        let ancestors = walk.lowest_ancestor(trusted, &proof.ancestor_headers)?..=trusted.height;
        is_ancestor = ancestors.contains(&height);
        has_ancestor_with_record = walk
            .blocks
            .range(ancestors)
            .any(|(_, block)| block.epoch_of_record_in_header.is_some());
        is_genesis_authentic |= has_ancestor_with_record;

        // If parent hashes do not prove the receipt's block, only validator signatures do. Anybody
        // can invent a chain and sign its blocks, so require that the proof's chain includes the
        // trusted block and starts at an authenticated genesis.
        if !is_ancestor {
            let Some(followed_block) = walk.blocks.get(&trusted.height) else {
                return Err(ProofError::TrustedBlockMissing(trusted.height));
            };
            if !is_genesis_authentic {
                return Err(ProofError::Unanchored(trusted.height));
            }

            // Normally the caller must assume that no former validator misused its key. If the
            // trusted block's epoch record lists the very validators that signed the receipt's
            // block, a weaker assumption is enough: that none of them has left the set since.
            let epoch = finality.epoch;
            let names_signers = followed_block.epoch_of_record_in_header == Some(epoch)
                && !finality.was_adopted_by_recovery;
            if names_signers && !walk.has_validator_left_after(epoch) {
                key_assumption = TrustAssumption::ValidatorsRemain { epoch };
            }
        }
    }

    let mut assumptions = Vec::new();
    if !is_ancestor {
        assumptions.extend(
            finality
                .epoch_changes
                .iter()
                .filter_map(ProvenEpochChange::assumption),
        );
        assumptions.push(key_assumption);
    } else if is_genesis_authentic && !has_ancestor_with_record {
        // Parent hashes prove the receipt, but not the reported list of signers. That list rests on
        // signatures alone, which former validators could have made later.
        assumptions.push(TrustAssumption::Signers);
    }

    let IncludedReceipt {
        tx,
        receipt,
        gas_used,
    } = verify_inclusion(&spec, &header, inclusion).ok_or(ProofError::NotIncluded(height))?;
    let has_created_contract = tx.is_create() && receipt.status();

    Ok(VerifiedReceipt {
        transaction_hash: tx.hash(),
        from: tx.sender(),
        to: tx.envelope().to(),
        value: tx.value(),
        success: receipt.status(),
        gas_used,
        contract_address: has_created_contract.then(|| tx.sender().create(tx.nonce())),
        logs: receipt.logs().to_vec(),
        height,
        block_hash: header.hash_slow(),
        transaction_index: inclusion.transaction_index,
        timestamp: header.timestamp,
        is_ancestor_of_trusted_block: is_ancestor,
        finality_evidence: is_genesis_authentic.then_some(finality),
        trust_assumptions: assumptions,
    })
}

/// Returns the specification of the chain whose genesis a proof states, after comparing that
/// genesis with `trusted_hash` if there is one.
fn check_genesis(
    stated_genesis: &ClaimedGenesis,
    trusted_hash: Option<Hash>,
) -> Result<Arc<ChainSpec>, ProofError> {
    let Some(document) = stated_genesis.document.document() else {
        return Err(ProofError::malformed("invalid genesis"));
    };
    if trusted_hash.is_some_and(|hash| hash != document.hash()) {
        return Err(ProofError::OtherGenesis(document.hash()));
    }

    ChainSpec::with_state_root(document, stated_genesis.state_root).map_err(ProofError::malformed)
}

/// A transaction and its receipt, which trie paths prove to be in a block.
struct IncludedReceipt {
    tx: Transaction,
    receipt: ReceiptEnvelope,
    /// Gas used by this transaction alone.
    gas_used: u64,
}

/// Verifies the trie paths against the roots in `header`. Returns `None` if any path is invalid.
fn verify_inclusion(
    spec: &ChainSpec,
    header: &Header,
    inclusion: &ReceiptInclusionProof,
) -> Option<IncludedReceipt> {
    let index = inclusion.transaction_index as usize;
    let encoded_tx = verify_path(
        header.transactions_root,
        index,
        &inclusion.transaction_trie_path,
    )?;
    let tx = Transaction::decode(encoded_tx, spec.chain.id).ok()?;

    let receipt_at = |index: usize, path: &[Bytes]| {
        let encoded_receipt = verify_path(header.receipts_root, index, path)?;
        ReceiptEnvelope::decode_2718_exact(encoded_receipt).ok()
    };
    let receipt = receipt_at(index, &inclusion.receipt_trie_path)?;

    let gas_before = match index.checked_sub(1) {
        Some(previous) => {
            receipt_at(previous, &inclusion.previous_receipt_trie_path)?.cumulative_gas_used()
        }
        None => 0,
    };
    let gas_used = receipt.cumulative_gas_used().checked_sub(gas_before)?;

    Some(IncludedReceipt {
        tx,
        receipt,
        gas_used,
    })
}

/// Follows the blocks of a proof, and remembers them and the changes of epoch that they show.
struct ReceiptProofWalk {
    epoch_verifier: EpochTransitionVerifier,
    /// The genesis block, and the blocks that were followed.
    blocks: BTreeMap<Height, VerifiedReceiptProofBlock>,
    epoch_changes: Vec<ProvenEpochChange>,
}

/// What is needed of a followed block to compare it with the trusted block's ancestors.
struct VerifiedReceiptProofBlock {
    hash: B256,
    /// The epoch whose record the block's header commits to.
    epoch_of_record_in_header: Option<Epoch>,
}

impl ReceiptProofWalk {
    fn new(spec: Arc<ChainSpec>) -> Self {
        // Treat the genesis block as committing to the validators of epoch 0, unless its header
        // looks like that of an ordinary block. A validator chooses the `extraData` of its blocks,
        // and could otherwise pass one of them off as the genesis block of an invented chain.
        let looks_ordinary = is_built_by_validator(&spec.genesis_block.header);
        let genesis = VerifiedReceiptProofBlock {
            hash: spec.genesis_block_hash(),
            epoch_of_record_in_header: (!looks_ordinary).then_some(Epoch(0)),
        };

        Self {
            blocks: BTreeMap::from([(spec.origin().height(), genesis)]),
            epoch_verifier: EpochTransitionVerifier::new(spec),
            epoch_changes: Vec::new(),
        }
    }

    /// Verifies the next block of the proof. Returns its header and its proof of finality.
    fn follow(&mut self, light_block: &LightBlock) -> Result<(Header, FinalityProof), ProofError> {
        let (raw, block) = light_block.decode()?;
        let height = raw.proof.height();
        let mut old_validators = Arc::clone(&self.epoch_verifier.tip().head.next_block_validators);
        let block = self
            .epoch_verifier
            .follow_header(&raw, block)
            .map_err(ProofError::NotFinal)?;

        // An epoch record in a trusted block's ancestor is later taken as proof of the genesis.
        // That is sound only if the record took effect on the chain that starts at the claimed
        // genesis, so refuse a block with any other record.
        let spec = self.epoch_verifier.spec();
        let carried_record = block.record();
        if has_record(&block.header) {
            let view = self.epoch_verifier.tip().view(spec, &|_| None);
            let has_taken_effect = carried_record
                .as_ref()
                .is_some_and(|signed| view.has_applied(&signed.record));
            if !has_taken_effect {
                return Err(ProofError::StrayRecord(height));
            }
        }

        // List the epoch records in the order in which they took effect: those between the parent
        // and this block, the one inside the block, and the recovery record that finalised the
        // block.
        let records_below = raw.epoch_records.iter().map(|signed| &**signed);
        let all_records = records_below
            .chain(&carried_record)
            .chain(raw.proof.record());
        for signed in all_records {
            // Skip a record that is already in force: the first block after a recovery repeats the
            // recovery's record.
            let record = &signed.record;
            if record.number <= old_validators.epoch() {
                continue;
            }

            let new_validators = validator_set_of(spec, record);
            let last_height_before_epoch = if record.kind.is_planned() {
                height
            } else {
                record.starts_after_height
            };
            self.epoch_changes.push(ProvenEpochChange {
                new_epoch: record.number,
                last_height_before_epoch,
                kind: record.kind.clone(),
                joined_validators: members_only_in(&new_validators, &old_validators),
                departed_validators: members_only_in(&old_validators, &new_validators),
            });
            old_validators = Arc::new(new_validators);
        }

        let followed_block = VerifiedReceiptProofBlock {
            hash: block.hash(),
            epoch_of_record_in_header: carried_record.map(|signed| signed.record.number),
        };
        self.blocks.insert(height, followed_block);
        Ok((block.header, raw.proof))
    }

    /// Describes the proof of the block that was followed last. Every signer in it is genuine,
    /// because the follower refuses a proof with any invalid precommit or acknowledgement.
    fn finality(&self, proof: &FinalityProof) -> Option<FinalityEvidence> {
        let (epoch, signer_keys): (_, Vec<_>) = match proof {
            FinalityProof::Certificate(certificate) => {
                let keys = certificate.signatures.iter().map(|(key, _)| key);
                (certificate.epoch, keys.collect())
            }
            FinalityProof::Record(signed) => {
                let keys = signed
                    .draft_acknowledgements
                    .iter()
                    .map(|ack| &ack.member_key);
                (signed.record.number, keys.collect())
            }
        };

        let validators = self.epoch_verifier.tip().validator_sets.get(&epoch)?;
        let has_signed = |member: &&Member| signer_keys.contains(&&member.public_key);
        let signers = validators.members().iter().filter(has_signed);
        let changes = self
            .epoch_changes
            .iter()
            .filter(|change| change.new_epoch <= epoch);

        let chain = self.epoch_verifier.spec().chain;
        Some(FinalityEvidence {
            chain_id: chain.id.0,
            genesis_hash: chain.genesis_hash,
            epoch,
            validator_count: validators.len(),
            signers: signers.cloned().collect(),
            was_adopted_by_recovery: proof.record().is_some(),
            epoch_changes: changes.cloned().collect(),
        })
    }

    /// Returns whether the proof shows a validator losing its seat in an epoch after `epoch`.
    fn has_validator_left_after(&self, epoch: Epoch) -> bool {
        self.epoch_changes
            .iter()
            .any(|change| change.new_epoch > epoch && !change.departed_validators.is_empty())
    }

    /// Follows parent hashes down from the trusted block, and returns the height that they reach.
    ///
    /// In that range, every followed block must be the trusted block or its ancestor, and every
    /// header with a record must belong to a followed block.
    fn lowest_ancestor(
        &self,
        trusted: TrustedBlock,
        headers: &[Bytes],
    ) -> Result<Height, ProofError> {
        let mut height = trusted.height;
        let mut hash = trusted.hash;

        for encoded in headers {
            let header: Header = alloy_rlp::decode_exact(encoded).map_err(ProofError::malformed)?;
            // Skip headers at other heights: the proof may have been built for a different trusted
            // block than the caller's.
            if header.number != height.0 {
                continue;
            }

            self.check_no_conflict(height, hash)?;
            let is_record_omitted = has_record(&header) && !self.blocks.contains_key(&height);
            if header.hash_slow() != hash || is_record_omitted {
                return Err(ProofError::OtherBlock(height));
            }
            // Do not descend past a genesis block, because its parent belongs to another chain.
            if !is_built_by_validator(&header) {
                return Err(ProofError::OtherBlock(height));
            }

            height = Height(height.0 - 1);
            hash = header.parent_hash;
        }

        self.check_no_conflict(height, hash)?;
        Ok(height)
    }

    /// Checks that the followed block at `height`, if there is one, has the hash `ancestor_hash`.
    fn check_no_conflict(&self, height: Height, ancestor_hash: B256) -> Result<(), ProofError> {
        match self.blocks.get(&height) {
            Some(block) if block.hash != ancestor_hash => Err(ProofError::OtherBlock(height)),
            _ => Ok(()),
        }
    }
}

/// Returns whether a header has the form of a validator's block, as opposed to a genesis block.
fn is_built_by_validator(header: &Header) -> bool {
    header.number > 0 && header.mix_hash == mix_hash(&header.parent_hash, header.number)
}

/// Returns the validators that have a seat in `set` but not in `other`.
fn members_only_in(set: &ValidatorSet, other: &ValidatorSet) -> Vec<NodeId> {
    set.occupants()
        .filter(|member| !other.contains(&member.public_key))
        .map(|member| member.node_id.clone())
        .collect()
}
