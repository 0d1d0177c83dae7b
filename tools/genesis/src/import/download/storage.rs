//! The storage of one contract by `debug_storageRangeAt`.
//!
//! That method serves the state before a transaction, and a frozen chain has none after its head. So it is asked for the state
//! before the head, and the slots that the head wrote are found in its trace.

use std::{collections::BTreeMap, io::Write};

use alloy_primitives::{Address, B256, U64, U256};
use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::json;

use super::{pages::Unsupported, traces};
use crate::import::{
    accounts::StateFault,
    heights::OldHead,
    old_node::{HeadFault, OldNode, PageSize},
};

const METHOD: &str = "debug_storageRangeAt";
/// Slots of a page: 0.9 MB, and far below a node's 30 s even if each takes a disk read.
const PAGE_SLOTS: usize = 4_096;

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

/// Values at the head of the slots that it wrote.
type LastWrites = BTreeMap<Address, BTreeMap<B256, U256>>;

pub(super) struct StorageReader<'a> {
    node: &'a OldNode,
    head: OldHead,
    size: PageSize,
    /// Read with the first contract.
    last_writes: Option<LastWrites>,
}

impl<'a> StorageReader<'a> {
    pub(super) fn new(node: &'a OldNode, head: OldHead) -> Self {
        Self {
            node,
            head,
            size: PageSize::new(PAGE_SLOTS),
            last_writes: None,
        }
    }

    /// Writes the storage at the head as a JSON object.
    pub(super) fn write(&mut self, address: Address, out: &mut dyn Write) -> anyhow::Result<()> {
        let last_writes = match &mut self.last_writes {
            Some(writes) => writes,
            none => none.insert(last_writes(self.node, self.head.number)?),
        };
        let newer = last_writes.get(&address).cloned().unwrap_or_default();
        let mut comma = "";
        out.write_all(b"{")?;
        let mut write = |slot: B256, value: U256| {
            let before = std::mem::replace(&mut comma, ",");
            write!(out, r#"{before}"{slot}":"{value:#x}""#)
        };
        let mut next = Some(B256::ZERO);
        while let Some(start) = next {
            let params = |slots| json!([self.head.hash, 0, address, start, slots]);
            let range: Range = self.node.page(METHOD, &mut self.size, params)?;
            for Slot { key, value } in range.storage.into_values() {
                let slot = key.ok_or(StateFault::NoPreimage)?;
                if !newer.contains_key(&slot) {
                    write(slot, value)?;
                }
            }
            next = range.next_key;
            ensure!(next.is_none_or(|next| next > start), Unsupported);
        }
        for (slot, value) in newer {
            write(slot, value)?;
        }
        Ok(out.write_all(b"}")?)
    }
}

fn last_writes(node: &OldNode, head: u64) -> anyhow::Result<LastWrites> {
    let block = node.blocks(head..=head).next();
    let keys = traces::of_block(node, block.context(HeadFault::Missing(head))??)?;
    let slots = || keys.iter().filter_map(|key| Some((key.address, key.slot?)));
    let params = slots().map(|(address, slot)| json!([address, slot, U64::from(head)]));
    let mut writes = LastWrites::new();
    for (value, (address, slot)) in node.batch("eth_getStorageAt", params).zip(slots()) {
        writes.entry(address).or_default().insert(slot, value?);
    }
    Ok(writes)
}
