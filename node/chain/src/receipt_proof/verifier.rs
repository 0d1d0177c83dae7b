//! Checks a proof against what the caller trusts. The rules of epochs are those of [`Follower`].
//!
//! An ordinary header does not commit to the genesis, so invented validators can sign a genuine trusted block. That block
//! vouches only for its ancestors. One of them vouches for the genesis if it is the genesis block, or carries a record: each
//! record names its predecessor by a hash that covers the genesis hash.

use std::{collections::BTreeMap, sync::Arc};

use alloy_consensus::{Header, ReceiptEnvelope, Transaction as _};
use alloy_eips::eip2718::Decodable2718;
use alloy_primitives::{B256, Bytes};
use axolotl_common::{BlockProof, Epoch, Hash, Height, Member, NodeId, ValidatorSet};
use axolotl_ledger::{
    ChainSpec, Transaction,
    block::{has_record, mix_hash},
};

use super::{
    Assumption, Finality, Inclusion, LightBlock, ProofError, ProvenChange, ReceiptProof,
    VerifiedReceipt, paths::proven,
};
use crate::{TrustedBlock, epochs::set_of, follow::Follower};

/// Verifies a proof against a genesis hash, a trusted block, or both.
///
/// # Errors
/// The first fault found.
pub fn verify(
    proof: &ReceiptProof,
    genesis: Option<Hash>,
    trusted: Option<TrustedBlock>,
) -> Result<VerifiedReceipt, ProofError> {
    if genesis.is_none() && trusted.is_none() {
        return Err(ProofError::NoTrust);
    }
    let (Some(claimed), Some(inclusion), None) = (&proof.genesis, &proof.inclusion, proof.next)
    else {
        return Err(ProofError::malformed("a page is missing"));
    };
    let document = claimed
        .document
        .document()
        .ok_or_else(|| ProofError::malformed("invalid genesis"))?;
    if genesis.is_some_and(|hash| hash != document.hash()) {
        return Err(ProofError::OtherGenesis(document.hash()));
    }
    let spec =
        ChainSpec::with_state_root(document, claimed.state_root).map_err(ProofError::malformed)?;
    let height = inclusion.height;
    let mut walk = Walk::new(Arc::clone(&spec));
    let mut found = None;
    for block in &proof.blocks {
        let (header, by) = walk.follow(block)?;
        if header.number == height.0 {
            found = walk.finality(&by).map(|finality| (header, finality));
        }
    }
    let (header, finality) = found.ok_or(ProofError::NotIncluded(height))?;

    let (mut knows_genesis, mut is_ancestor, mut keys) =
        (genesis.is_some(), false, Assumption::FormerKeys);
    let mut knows_epochs = false;
    if let Some(trusted) = trusted {
        let ancestors = walk.lowest_ancestor(trusted, &proof.headers)?..=trusted.height;
        is_ancestor = ancestors.contains(&height);
        knows_epochs = walk
            .blocks
            .range(ancestors)
            .any(|(_, block)| block.carries.is_some());
        knows_genesis |= knows_epochs;
        if !is_ancestor {
            let block = walk
                .blocks
                .get(&trusted.height)
                .ok_or(ProofError::TrustedBlockMissing(trusted.height))?;
            if !knows_genesis {
                return Err(ProofError::Unanchored(trusted.height));
            }
            let epoch = finality.epoch;
            let has_left = walk
                .changes
                .iter()
                .any(|change| change.epoch > epoch && !change.left.is_empty());
            if block.carries == Some(epoch) && !finality.adopted && !has_left {
                keys = Assumption::ValidatorsRemain { epoch };
            }
        }
    }
    let assumptions = match is_ancestor {
        true if knows_genesis && !knows_epochs => vec![Assumption::Signers],
        true => Vec::new(),
        false => finality
            .changes
            .iter()
            .filter_map(ProvenChange::assumption)
            .chain([keys])
            .collect(),
    };

    let (tx, receipt, gas_used) =
        included(&spec, &header, inclusion).ok_or(ProofError::NotIncluded(height))?;
    Ok(VerifiedReceipt {
        transaction: tx.hash(),
        from: tx.sender(),
        to: tx.envelope().to(),
        value: tx.value(),
        success: receipt.status(),
        gas_used,
        contract_address: (tx.is_create() && receipt.status())
            .then(|| tx.sender().create(tx.nonce())),
        logs: receipt.logs().to_vec(),
        height,
        block_hash: header.hash_slow(),
        index: inclusion.index,
        timestamp: header.timestamp,
        is_ancestor,
        finality: knows_genesis.then_some(finality),
        assumptions,
    })
}

/// Returns the transaction, the receipt and the gas used that the paths prove.
fn included(
    spec: &ChainSpec,
    header: &Header,
    inclusion: &Inclusion,
) -> Option<(Transaction, ReceiptEnvelope, u64)> {
    let index = inclusion.index as usize;
    let receipt_at = |index: usize, path: &[Bytes]| {
        ReceiptEnvelope::decode_2718_exact(proven(header.receipts_root, index, path)?).ok()
    };
    let tx = Transaction::decode(
        proven(header.transactions_root, index, &inclusion.transaction)?,
        spec.chain.id,
    )
    .ok()?;
    let receipt = receipt_at(index, &inclusion.receipt)?;
    let gas_before = match index.checked_sub(1) {
        Some(previous) => receipt_at(previous, &inclusion.previous_receipt)?.cumulative_gas_used(),
        None => 0,
    };
    let gas_used = receipt.cumulative_gas_used().checked_sub(gas_before)?;
    Some((tx, receipt, gas_used))
}

/// A follower, with notes on what it has passed.
struct Walk {
    follower: Follower,
    blocks: BTreeMap<Height, Passed>,
    changes: Vec<ProvenChange>,
}

struct Passed {
    hash: B256,
    /// The epoch whose record the header commits to.
    carries: Option<Epoch>,
}

impl Walk {
    fn new(spec: Arc<ChainSpec>) -> Self {
        // A builder chooses `extraData`, and could pass its block off as that of an invented genesis.
        let carries = (!is_built(&spec.genesis_block.header)).then_some(Epoch(0));
        let genesis = Passed {
            hash: spec.genesis_hash_block(),
            carries,
        };
        Self {
            blocks: BTreeMap::from([(spec.origin().height(), genesis)]),
            follower: Follower::new(spec),
            changes: Vec::new(),
        }
    }

    /// Verifies the next block.
    fn follow(&mut self, light: &LightBlock) -> Result<(Header, BlockProof), ProofError> {
        let (raw, block) = light.decode()?;
        let mut old = Arc::clone(&self.follower.tip().head.validators);
        let block = self
            .follower
            .follow_header(&raw, block)
            .map_err(ProofError::NotFinal)?;
        let (spec, height, carried) = (self.follower.spec(), raw.proof.height(), block.record());
        let view = self.follower.tip().view(spec, &|_| None);
        if has_record(&block.header)
            && !carried
                .as_ref()
                .is_some_and(|signed| view.has_applied(&signed.record))
        {
            return Err(ProofError::StrayRecord(height));
        }
        for signed in raw
            .records
            .iter()
            .map(|signed| &**signed)
            .chain(&carried)
            .chain(raw.proof.record())
        {
            let record = &signed.record;
            // The first block after a recovery repeats its record.
            if record.number > old.epoch() {
                let new = set_of(spec, record);
                self.changes.push(ProvenChange {
                    epoch: record.number,
                    height: if record.kind.is_planned() {
                        height
                    } else {
                        record.base_height
                    },
                    kind: record.kind.clone(),
                    joined: only_in(&new, &old),
                    left: only_in(&old, &new),
                });
                old = Arc::new(new);
            }
        }
        let carries = carried.map(|signed| signed.record.number);
        self.blocks.insert(
            height,
            Passed {
                hash: block.hash(),
                carries,
            },
        );
        Ok((block.header, raw.proof))
    }

    /// Describes the proof of the last block. The follower refuses one with any invalid precommit or acknowledgement.
    fn finality(&self, proof: &BlockProof) -> Option<Finality> {
        let (epoch, keys): (_, Vec<_>) = match proof {
            BlockProof::Certificate(certificate) => (
                certificate.epoch,
                certificate.signatures.iter().map(|(key, _)| key).collect(),
            ),
            BlockProof::Record(signed) => (
                signed.record.number,
                signed
                    .acknowledgements
                    .iter()
                    .map(|one| &one.member)
                    .collect(),
            ),
        };
        let (chain, set) = (
            self.follower.spec().chain,
            self.follower.tip().sets.get(&epoch)?,
        );
        let has_signed = |member: &&Member| keys.contains(&&member.public_key);
        Some(Finality {
            chain_id: chain.id.0,
            genesis_hash: chain.genesis,
            epoch,
            validators: set.len(),
            signers: set.members().iter().filter(has_signed).cloned().collect(),
            adopted: proof.record().is_some(),
            changes: self
                .changes
                .iter()
                .filter(|change| change.epoch <= epoch)
                .cloned()
                .collect(),
        })
    }

    /// Follows parent hashes down from the trusted block, and returns the height that they reach. On the way, the blocks that were
    /// passed must be these ancestors, and include each one with a record.
    fn lowest_ancestor(
        &self,
        trusted: TrustedBlock,
        headers: &[Bytes],
    ) -> Result<Height, ProofError> {
        let TrustedBlock {
            mut height,
            mut hash,
        } = trusted;
        let is_passed = |height: Height, hash: B256| match self.blocks.get(&height) {
            Some(block) if block.hash != hash => Err(ProofError::OtherBlock(height)),
            block => Ok(block.is_some()),
        };
        for bytes in headers {
            let header: Header = alloy_rlp::decode_exact(bytes).map_err(ProofError::malformed)?;
            // The proof may have been made for another trusted block.
            if header.number != height.0 {
                continue;
            }
            let is_omitted = !is_passed(height, hash)? && has_record(&header);
            // Below a genesis block lies another chain.
            if header.hash_slow() != hash || is_omitted || !is_built(&header) {
                return Err(ProofError::OtherBlock(height));
            }
            (height, hash) = (Height(height.0 - 1), header.parent_hash);
        }
        is_passed(height, hash)?;
        Ok(height)
    }
}

/// Returns whether a header is that of a validator's block, as opposed to a genesis block.
fn is_built(header: &Header) -> bool {
    header.number > 0 && header.mix_hash == mix_hash(&header.parent_hash, header.number)
}

fn only_in(set: &ValidatorSet, other: &ValidatorSet) -> Vec<NodeId> {
    let members = set
        .occupants()
        .filter(|member| !other.contains(&member.public_key));
    members.map(|member| member.node_id.clone()).collect()
}
