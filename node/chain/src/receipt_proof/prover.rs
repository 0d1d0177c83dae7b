//! Makes the pages of a proof. No state is kept between pages, so each may come from another node.

use std::collections::BTreeSet;

use alloy_eips::eip2718::Encodable2718;
use axolotl_common::{Height, genesis::GenesisExcerpt};
use axolotl_ledger::{BlockError, block::has_record, peek_header};
use serde::{Deserialize, Serialize};

use super::{ClaimedGenesis, Inclusion, LightBlock, ReceiptProof, VERSION, paths::paths};
use crate::{Chain, RawBlock, StorageError, StoredBlock};

/// Most blocks and headers in a page: under 2 MB of JSON with four validators.
const PAGE_ITEMS: usize = 512;
/// A page ends once its blocks have so many bytes. With a block's largest logs it then fits the default limit of a response.
const PAGE_BYTES: usize = 2 << 20;
/// It also ends after reading so many bytes, since a header is read with its whole block.
const PAGE_READ_BYTES: usize = 16 << 20;
/// Most headers in a proof: a third of [`MAX_PROOF_BYTES`](super::MAX_PROOF_BYTES), and about a day of an idle chain.
const MAX_HEADERS: u64 = 16_384;

/// Selects a page of a proof.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProofQuery {
    /// The block that the verifier will trust.
    pub trusted_block: Option<Height>,
    /// The caller has the first page, and the blocks up to this height.
    pub after: Option<Height>,
    /// The caller has the headers down to this height.
    pub below: Option<Height>,
}

/// Why this node cannot make a proof.
#[derive(Debug, thiserror::Error)]
pub enum Unprovable {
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

/// Returns a page of the proof for the transaction at a place that [`ChainIndexes::transaction`](crate::ChainIndexes::transaction) returned.
///
/// # Errors
/// See [`Unprovable`].
pub fn prove(
    chain: &Chain,
    (height, index): (Height, usize),
    query: ProofQuery,
) -> Result<ReceiptProof, Unprovable> {
    let (spec, origin, head) = (chain.spec(), chain.origin().height(), chain.head().height());
    let mut page = ReceiptProof {
        version: VERSION,
        genesis: None,
        inclusion: None,
        blocks: Vec::new(),
        headers: Vec::new(),
        next: None,
    };
    if query.after.is_none() {
        let stored = chain
            .block(height)?
            .filter(|stored| index < stored.receipts.len())
            .ok_or(Unprovable::NotHeld(height))?;
        page.inclusion = Some(inclusion(&stored, index));
        let excerpt = spec
            .excerpt
            .clone()
            .or_else(|| GenesisExcerpt::of(&spec.genesis, None));
        page.genesis = Some(ClaimedGenesis {
            document: excerpt.ok_or(Unprovable::NoGenesis)?,
            state_root: spec.genesis_block.header.state_root,
        });
    }

    let epochs = chain.epochs().epoch_blocks_below(head.next())?;
    let trusted = query.trusted_block.unwrap_or(origin);
    if !(origin..=head).contains(&trusted) {
        return Err(Unprovable::NotHeld(trusted));
    }
    // If the trusted block began the receipt's epoch, later epochs show whether a validator has left.
    let began_epoch =
        query.trusted_block == Some(*epochs.iter().rfind(|at| **at < height).unwrap_or(&origin));
    let last = if began_epoch {
        head
    } else {
        height.max(trusted)
    };
    let after = query.after.unwrap_or(origin).max(origin);
    let blocks: BTreeSet<Height> = epochs
        .iter()
        .copied()
        .chain([height, trusted])
        .filter(|at| after < *at && *at <= last)
        .collect();
    let lowest = lowest_linked(chain, &epochs, height, trusted)?;
    let below = query
        .below
        .map_or(trusted.next(), |below| below.min(trusted.next()));
    let headers = (lowest.next().0..below.0)
        .rev()
        .map(|at| Item::Header(Height(at)));

    let mut next = ProofQuery {
        after: Some(after),
        ..query
    };
    let (mut sent, mut read) = (0, 0);
    for (count, item) in blocks
        .into_iter()
        .map(Item::Block)
        .chain(headers)
        .enumerate()
    {
        if count == PAGE_ITEMS || sent >= PAGE_BYTES || read >= PAGE_READ_BYTES {
            page.next = Some(next);
            break;
        }
        let (Item::Block(at) | Item::Header(at)) = item;
        let raw = held(chain, at)?;
        read += raw.size();
        match item {
            Item::Block(_) => {
                let block = LightBlock::encode(&raw)?;
                sent += block.size();
                page.blocks.push(block);
                next.after = Some(at);
            }
            Item::Header(_) => {
                page.headers
                    .push(alloy_rlp::encode(peek_header(&raw.block)?).into());
                next.below = Some(at);
            }
        }
    }
    Ok(page)
}

/// An entry of a page.
enum Item {
    Block(Height),
    Header(Height),
}

fn held(chain: &Chain, height: Height) -> Result<RawBlock, Unprovable> {
    chain
        .raw_blocks(height, 1, 1)?
        .pop()
        .ok_or(Unprovable::NotHeld(height))
}

fn inclusion(stored: &StoredBlock, index: usize) -> Inclusion {
    let [transaction] = paths(&stored.block.transactions, |tx| tx.raw().clone(), [index]);
    let [previous, receipt] = paths(
        &stored.receipts,
        |receipt| receipt.envelope().encoded_2718(),
        [index.saturating_sub(1), index],
    );
    Inclusion {
        height: Height(stored.block.header.number),
        index: index as u32,
        transaction,
        receipt,
        previous_receipt: if index == 0 { Vec::new() } else { previous },
    }
}

/// Returns the lowest block that headers are to link to the trusted one. Two are of use: the receipt's, and the nearest one
/// that commits to the genesis.
fn lowest_linked(
    chain: &Chain,
    epochs: &[Height],
    receipt: Height,
    trusted: Height,
) -> Result<Height, Unprovable> {
    let mut earlier = epochs.iter().rev().copied().filter(|at| *at <= trusted);
    let anchor = match earlier.next() {
        // An adopted block need not carry a record. The one after it does, so one step back is enough.
        Some(at) if !has_record(&peek_header(&held(chain, at)?.block)?) => earlier.next(),
        nearest => nearest,
    };
    let anchor = anchor.unwrap_or(chain.origin().height());
    let is_within = |at: Height, most: u64| {
        at <= trusted && trusted.0 - at.0 <= most && at.next() >= chain.oldest_block()
    };
    let (lowest, most) = match is_within(receipt, MAX_HEADERS) {
        // The anchor then only adds the signers, which is worth one more page.
        true => (
            receipt,
            MAX_HEADERS.min(trusted.0 - receipt.0 + PAGE_ITEMS as u64),
        ),
        false => (trusted, MAX_HEADERS),
    };
    Ok(if is_within(anchor, most) {
        lowest.min(anchor)
    } else {
        lowest
    })
}
