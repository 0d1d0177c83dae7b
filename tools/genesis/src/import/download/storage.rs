//! Downloads the storage of one contract with `debug_storageRangeAt`.
//!
//! That method serves the state before a given transaction, and a frozen chain has no transaction
//! after its head. So this module asks for the state before the head block, and finds the slots
//! that the head block wrote in the block's trace.

use std::{collections::BTreeMap, io::Write};

use alloy_primitives::{Address, B256, U64, U256};
use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::json;

use super::{pages::StateListingUnsupported, traces};
use crate::import::{
    accounts::StateImportFault,
    heights::OldHead,
    old_node::{AdaptivePageSize, OldHeadFault, OldNode},
};

const METHOD: &str = "debug_storageRangeAt";
/// The most slots in a page. Such a page has 0.9 MB, and takes far less than a node's timeout of
/// 30 s even if each slot needs a disk read.
const PAGE_SLOTS: usize = 4_096;

/// One page of a contract's storage.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Range {
    /// By the hash of the slot.
    storage: BTreeMap<B256, Slot>,
    next_key: Option<B256>,
}

#[derive(Deserialize)]
struct Slot {
    /// `None` without its preimage.
    key: Option<B256>,
    value: U256,
}

/// The slots that the head block wrote, with their values after that block.
type HeadWrites = BTreeMap<Address, BTreeMap<B256, U256>>;

pub(super) struct StorageReader<'a> {
    node: &'a OldNode,
    head: OldHead,
    page_size: AdaptivePageSize,
    /// Fetched when the first contract is written.
    head_writes: Option<HeadWrites>,
}

impl<'a> StorageReader<'a> {
    pub(super) fn new(node: &'a OldNode, head: OldHead) -> Self {
        Self {
            node,
            head,
            page_size: AdaptivePageSize::new(PAGE_SLOTS),
            head_writes: None,
        }
    }

    /// Writes the storage at the head as a JSON object.
    pub(super) fn write(&mut self, address: Address, out: &mut dyn Write) -> anyhow::Result<()> {
        let head_writes = match &mut self.head_writes {
            Some(writes) => writes,
            none => none.insert(head_writes(self.node, self.head.number)?),
        };
        let written_by_head = head_writes.get(&address).cloned().unwrap_or_default();

        let mut comma = "";
        out.write_all(b"{")?;
        let mut write = |slot: B256, value: U256| {
            let before = std::mem::replace(&mut comma, ",");
            write!(out, r#"{before}"{slot}":"{value:#x}""#)
        };

        // Write the slots that the head block left unchanged, and then the ones that it wrote.
        let mut next = Some(B256::ZERO);
        while let Some(start) = next {
            let params = |slots| json!([self.head.hash, 0, address, start, slots]);
            let range: Range = self.node.page(METHOD, &mut self.page_size, params)?;
            for Slot { key, value } in range.storage.into_values() {
                let slot = key.ok_or(StateImportFault::NoPreimage)?;
                if !written_by_head.contains_key(&slot) {
                    write(slot, value)?;
                }
            }
            next = range.next_key;
            ensure!(
                next.is_none_or(|next| next > start),
                StateListingUnsupported
            );
        }
        for (slot, value) in written_by_head {
            write(slot, value)?;
        }
        Ok(out.write_all(b"}")?)
    }
}

fn head_writes(node: &OldNode, head: u64) -> anyhow::Result<HeadWrites> {
    let block = node.blocks(head..=head).next();
    let keys = traces::of_block(node, block.context(OldHeadFault::Missing(head))??)?;
    let slots = || keys.iter().filter_map(|key| Some((key.address, key.slot?)));
    let params = slots().map(|(address, slot)| json!([address, slot, U64::from(head)]));

    let mut writes = HeadWrites::new();
    for (value, (address, slot)) in node.batch("eth_getStorageAt", params).zip(slots()) {
        writes.entry(address).or_default().insert(slot, value?);
    }
    Ok(writes)
}
