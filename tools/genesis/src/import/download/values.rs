//! Reads the values of keys at one block, and writes them as the lines of `geth dump`.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::Path,
};

use alloy_primitives::{Address, B256, Bytes, U64, U256, keccak256};
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    journal::Journal,
    keys::{Key, Keys},
};
use crate::import::{
    accounts::OldAccount,
    begin,
    old_node::{OldNode, is_unsupported},
};

/// Keys whose values are in memory at a time.
const BATCH_KEYS: usize = 256;

/// How far the dump is written. A line may span many batches.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Cursor {
    last: Option<Key>,
    /// The account whose line is not closed yet.
    open: Option<Address>,
    has_slots: bool,
}

impl Cursor {
    fn begin_account(&mut self, out: &mut dyn Write, account: &OldAccount) -> io::Result<()> {
        self.end_account(out)?;
        let OldAccount {
            address,
            nonce,
            balance,
            storage_root,
            code,
        } = account;
        (self.open, self.has_slots) = (Some(*address), false);
        let root = json!(storage_root);
        write!(
            out,
            r#"{{"address":"{address:#x}","nonce":{nonce},"balance":"{balance}","root":{root},"code":"{code}","storage":{{"#
        )
    }

    fn slot(&mut self, out: &mut dyn Write, slot: B256, value: U256) -> io::Result<()> {
        let comma = if self.has_slots { "," } else { "" };
        self.has_slots = true;
        write!(out, r#"{comma}"{slot}":"{value:#x}""#)
    }

    fn end_account(&mut self, out: &mut dyn Write) -> io::Result<()> {
        self.open.take().map_or(Ok(()), |_| out.write_all(b"}}\n"))
    }
}

/// Writes the state at block `head`, which has this `root`, to the journal at `path`.
pub(super) fn download(
    node: &OldNode,
    head: u64,
    root: B256,
    keys: Keys,
    path: &Path,
    progress: &ProgressBar,
) -> anyhow::Result<()> {
    let mut journal = Journal::<Cursor>::open(path)?;
    if journal.cursor().is_none() {
        writeln!(journal, "{}", json!({ "root": root }))?;
    }
    let (mut cursor, head) = (
        journal.cursor().copied().unwrap_or_default(),
        U64::from(head),
    );
    begin(progress, "downloading accounts", 0);
    let mut keys = keys.sorted_after(cursor.last, progress)?.peekable();
    while keys.peek().is_some() {
        let mut batch = keys
            .by_ref()
            .take(BATCH_KEYS)
            .collect::<Result<Vec<_>, _>>()?;
        cursor.last = batch.last().copied();
        let addresses = batch
            .iter()
            .filter(|key| key.slot.is_none())
            .map(|key| key.address);
        let accounts = accounts(node, head, &Vec::from_iter(addresses))?;
        batch.retain(|key| cursor.open == Some(key.address) || accounts.contains_key(&key.address));
        let params = batch
            .iter()
            .filter_map(|key| Some(json!([key.address, key.slot?, head])));
        let mut values = node.batch::<U256>("eth_getStorageAt", Vec::from_iter(params));
        for key in batch {
            let Some(slot) = key.slot else {
                cursor.begin_account(&mut journal, &accounts[&key.address])?;
                continue;
            };
            let value = values.next().expect("a batch has a result for each call")?;
            if !value.is_zero() {
                cursor.slot(&mut journal, slot, value)?;
            }
        }
        journal.commit(cursor)?;
    }
    cursor.end_account(&mut journal)?;
    Ok(journal.commit(cursor)?)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Proof {
    account_proof: Vec<Bytes>,
    storage_hash: B256,
}

impl Proof {
    /// Returns whether the proof ends in the account's leaf, which holds the rest of its key. Clients differ in what the other
    /// fields say of an absent account.
    fn includes(&self, address: Address) -> bool {
        let rest = &keccak256(address)[16..];
        self.account_proof
            .last()
            .is_some_and(|leaf| leaf.windows(rest.len()).any(|bytes| bytes == rest))
    }
}

/// Returns those of the accounts that exist.
fn accounts(
    node: &OldNode,
    head: U64,
    addresses: &[Address],
) -> anyhow::Result<BTreeMap<Address, OldAccount>> {
    let params = || addresses.iter().map(|address| json!([address, head]));
    let fields = node
        .batch::<U64>("eth_getTransactionCount", params())
        .zip(node.batch::<U256>("eth_getBalance", params()))
        .zip(node.batch::<Bytes>("eth_getCode", params()));
    let mut accounts = Vec::new();
    for (((nonce, balance), code), &address) in fields.zip(addresses) {
        accounts.push(OldAccount {
            address,
            nonce: nonce?.to(),
            balance: balance?,
            storage_root: None,
            code: code?,
        });
    }
    // A genesis, or a block before EIP-161, can leave empty accounts in the trie, and only a proof tells them from absent
    // ones. A contract's proof has its storage root, by which an error can name the contract that lacks slots.
    let is_empty = |account: &OldAccount| {
        account.nonce == 0 && account.balance.is_zero() && account.code.is_empty()
    };
    let proven = Vec::from_iter(
        accounts
            .iter_mut()
            .filter(|account| is_empty(account) || !account.code.is_empty()),
    );
    let params: Vec<_> = proven
        .iter()
        .map(|account| json!([account.address, [], head]))
        .collect();
    for (proof, account) in node.batch::<Proof>("eth_getProof", params).zip(proven) {
        account.storage_root = match proof {
            Ok(proof) => proof
                .includes(account.address)
                .then_some(proof.storage_hash),
            Err(error) if is_unsupported(&error) => None,
            Err(error) => return Err(error),
        };
    }
    accounts.retain(|account| !is_empty(account) || account.storage_root.is_some());
    Ok(accounts
        .into_iter()
        .map(|account| (account.address, account))
        .collect())
}
