//! Builds the pages of a proof. No state is kept between pages, so each may come from another node.

use std::collections::BTreeSet;

use alloy_eips::eip2718::Encodable2718;
use axolotl_common::{Height, genesis::GenesisExcerpt};
use axolotl_ledger::{BlockError, block::has_record, peek_header};
use serde::{Deserialize, Serialize};

use super::{
    ClaimedGenesis, LightBlock, ReceiptInclusionProof, ReceiptProof, VERSION, paths::build_paths,
};
use crate::{Chain, RawBlock, StorageError, StoredBlock};

/// Limit on the blocks and headers in a page: under 2 MB of JSON with four validators.
const MAX_PAGE_ITEMS: usize = 512;
/// A page ends once its blocks have this many bytes. Even with the largest logs that a block can
/// have, the page then fits the default limit of a response.
const MAX_PAGE_BLOCK_BYTES: usize = 2 << 20;
/// A page also ends once this many bytes were read for it, because reading a header means reading
/// its whole block.
const MAX_PAGE_READ_BYTES: usize = 16 << 20;
/// Limit on the headers in a proof: a third of [`MAX_PROOF_BYTES`](super::MAX_PROOF_BYTES), and
/// about a day of an idle chain.
const MAX_HEADERS: u64 = 16_384;

/// Selects a page of a proof.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProofQuery {
    /// Height of the block that the verifier will trust.
    #[serde(rename = "trustedBlock")]
    pub trusted_block_height: Option<Height>,
    /// Height up to which the caller already has the proof's blocks. `None` selects the first page.
    #[serde(rename = "after")]
    pub blocks_known_up_to: Option<Height>,
    /// Height down to which the caller already has the proof's headers.
    #[serde(rename = "below")]
    pub headers_known_down_to: Option<Height>,
}

/// Why this node cannot make a proof.
#[derive(Debug, thiserror::Error)]
pub enum ReceiptUnprovable {
    /// The node lacks a block, or its receipts.
    #[error("block {0} is not available on this node; ask another one")]
    NotHeld(Height),
    /// The node lacks the text of its genesis.
    #[error("this node cannot read its genesis document; ask another one")]
    NoGenesis,
    /// A stored block is malformed.
    #[error(transparent)]
    Block(#[from] BlockError),
    /// A read failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Returns a page of the proof for the transaction at `index` in the block at `height`.
/// [`ChainIndexes::transaction`](crate::ChainIndexes::transaction) finds both by its hash.
///
/// # Errors
/// See [`ReceiptUnprovable`].
pub fn prove(
    chain: &Chain,
    (height, index): (Height, usize),
    query: ProofQuery,
) -> Result<ReceiptProof, ReceiptUnprovable> {
    let origin = chain.origin().height();
    let head = chain.head().height();
    let mut page = ReceiptProof {
        version: VERSION,
        genesis: None,
        inclusion: None,
        blocks: Vec::new(),
        ancestor_headers: Vec::new(),
        next_page_query: None,
    };

    let is_first_page = query.blocks_known_up_to.is_none();
    if is_first_page {
        let stored = chain
            .block(height)?
            .filter(|stored| index < stored.receipts.len())
            .ok_or(ReceiptUnprovable::NotHeld(height))?;
        page.inclusion = Some(prove_inclusion(&stored, index));
        page.genesis = Some(genesis_of(chain)?);
    }

    let epoch_blocks = chain.epochs().epoch_blocks_below(head.next())?;
    let trusted_height = query.trusted_block_height.unwrap_or(origin);
    if !(origin..=head).contains(&trusted_height) {
        return Err(ReceiptUnprovable::NotHeld(trusted_height));
    }

    // If the block that the verifier trusts began the receipt's epoch, extend the proof up to the
    // head. The later epoch changes show whether any validator of the receipt's epoch has left the
    // set since, and so might misuse its old key.
    let receipt_epoch_start = epoch_blocks
        .iter()
        .copied()
        .rfind(|epoch_block| *epoch_block < height)
        .unwrap_or(origin);
    let highest_block = if query.trusted_block_height == Some(receipt_epoch_start) {
        head
    } else {
        height.max(trusted_height)
    };

    // Select the blocks that earlier pages of this proof have not delivered.
    let blocks_after = query.blocks_known_up_to.unwrap_or(origin).max(origin);
    let block_heights: BTreeSet<Height> = epoch_blocks
        .iter()
        .copied()
        .chain([height, trusted_height])
        .filter(|candidate| blocks_after < *candidate && *candidate <= highest_block)
        .collect();

    // Select the headers, from the trusted block downwards, that earlier pages have not delivered.
    // The header of `lowest_linked` is not needed, because its child's header has its hash.
    let lowest_linked = lowest_block_to_link(chain, &epoch_blocks, height, trusted_height)?;
    let headers_below = match query.headers_known_down_to {
        Some(below) => below.min(trusted_height.next()),
        None => trusted_height.next(),
    };
    let header_heights = (lowest_linked.next().0..headers_below.0).rev().map(Height);

    let items = block_heights
        .into_iter()
        .map(RequiredProofItem::Block)
        .chain(header_heights.map(RequiredProofItem::Header));
    let next_query = ProofQuery {
        blocks_known_up_to: Some(blocks_after),
        ..query
    };
    fill_page(chain, &mut page, items, next_query)?;
    Ok(page)
}

/// A block or a header that a proof must include, by its height.
enum RequiredProofItem {
    Block(Height),
    Header(Height),
}

/// Adds `items` to `page` until it is full. If items remain, the page gets `next_query`, advanced
/// past the items that were added.
fn fill_page(
    chain: &Chain,
    page: &mut ReceiptProof,
    items: impl Iterator<Item = RequiredProofItem>,
    mut next_query: ProofQuery,
) -> Result<(), ReceiptUnprovable> {
    let mut block_bytes = 0;
    let mut read_bytes = 0;

    for (item_count, item) in items.enumerate() {
        let is_full = item_count == MAX_PAGE_ITEMS
            || block_bytes >= MAX_PAGE_BLOCK_BYTES
            || read_bytes >= MAX_PAGE_READ_BYTES;
        if is_full {
            page.next_page_query = Some(next_query);
            break;
        }

        let (RequiredProofItem::Block(height) | RequiredProofItem::Header(height)) = item;
        let raw = read_block(chain, height)?;
        read_bytes += raw.size();

        match item {
            RequiredProofItem::Block(_) => {
                let block = LightBlock::encode(&raw)?;
                block_bytes += block.size();
                page.blocks.push(block);
                next_query.blocks_known_up_to = Some(height);
            }
            RequiredProofItem::Header(_) => {
                let header = peek_header(&raw.encoded_block)?;
                page.ancestor_headers.push(alloy_rlp::encode(header).into());
                next_query.headers_known_down_to = Some(height);
            }
        }
    }
    Ok(())
}

fn read_block(chain: &Chain, height: Height) -> Result<RawBlock, ReceiptUnprovable> {
    chain
        .raw_blocks(height, 1, 1)?
        .pop()
        .ok_or(ReceiptUnprovable::NotHeld(height))
}

/// Returns the chain's genesis without its accounts.
fn genesis_of(chain: &Chain) -> Result<ClaimedGenesis, ReceiptUnprovable> {
    let spec = chain.spec();
    let excerpt = spec
        .genesis_excerpt
        .clone()
        .or_else(|| GenesisExcerpt::of(&spec.genesis, None));
    Ok(ClaimedGenesis {
        document: excerpt.ok_or(ReceiptUnprovable::NoGenesis)?,
        state_root: spec.genesis_block.header.state_root,
    })
}

/// Returns the trie paths to the transaction at `index`, its receipt and the previous receipt.
fn prove_inclusion(stored: &StoredBlock, index: usize) -> ReceiptInclusionProof {
    let [transaction] = build_paths(&stored.block.transactions, |tx| tx.raw().clone(), [index]);
    let [previous, receipt] = build_paths(
        &stored.receipts,
        |receipt| receipt.envelope().encoded_2718(),
        [index.saturating_sub(1), index],
    );

    ReceiptInclusionProof {
        height: Height(stored.block.header.number),
        transaction_index: index as u32,
        transaction_trie_path: transaction,
        receipt_trie_path: receipt,
        previous_receipt_trie_path: if index == 0 { Vec::new() } else { previous },
    }
}

/// Returns the lowest block that the proof's headers link to the trusted block. That is the trusted
/// block itself if no useful ancestor is within reach.
///
/// Two ancestors are useful to a verifier: the receipt's block, and the *anchor*, which is the
/// nearest block that commits to the genesis by carrying a record or being the genesis block.
fn lowest_block_to_link(
    chain: &Chain,
    epoch_blocks: &[Height],
    receipt_height: Height,
    trusted_height: Height,
) -> Result<Height, ReceiptUnprovable> {
    let mut candidates = epoch_blocks
        .iter()
        .rev()
        .copied()
        .filter(|height| *height <= trusted_height);
    let mut block_with_record = candidates.next();

    // A block that a recovery finalised is listed in `epoch_blocks`, but may contain no epoch
    // record itself. Its child always contains one. So the list never has two blocks without a
    // record in a row, and one step back is enough.
    if let Some(nearest) = block_with_record {
        let header = peek_header(&read_block(chain, nearest)?.encoded_block)?;
        if !has_record(&header) {
            block_with_record = candidates.next();
        }
    }
    let anchor = block_with_record.unwrap_or(chain.origin().height());

    let can_link = |height: Height, max_headers: u64| {
        height <= trusted_height
            && trusted_height.0 - height.0 <= max_headers
            && height.next() >= chain.oldest_block()
    };

    let mut lowest = trusted_height;
    let mut max_headers_to_anchor = MAX_HEADERS;
    if can_link(receipt_height, MAX_HEADERS) {
        lowest = receipt_height;
        // Headers down to the receipt's block already prove the receipt. Continuing to `anchor`
        // only adds proof of who signed the block, which is worth at most one more page of headers.
        let headers_to_receipt = trusted_height.0 - receipt_height.0;
        max_headers_to_anchor = MAX_HEADERS.min(headers_to_receipt + MAX_PAGE_ITEMS as u64);
    }
    if can_link(anchor, max_headers_to_anchor) {
        lowest = lowest.min(anchor);
    }
    Ok(lowest)
}
