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
    journal::DownloadJournal,
    keys::{Key, StateKeyCollector},
};
use crate::import::{
    accounts::OldAccount,
    begin_progress_step,
    old_node::{OldNode, is_unsupported},
};

/// The number of keys whose values are in memory at a time.
const BATCH_KEYS: usize = 256;

/// How far the dump is written. A line may span many batches.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Cursor {
    /// The last key that was handled. The download resumes after it.
    #[serde(rename = "last")]
    last_handled_key: Option<Key>,
    /// The account whose line is not closed yet.
    #[serde(rename = "open")]
    account_with_open_line: Option<Address>,
    /// Whether the open account's line has a slot, so that the next slot needs a comma.
    #[serde(rename = "has_slots")]
    open_line_has_slots: bool,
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
        self.account_with_open_line = Some(*address);
        self.open_line_has_slots = false;

        let root = json!(storage_root);
        write!(
            out,
            r#"{{"address":"{address:#x}","nonce":{nonce},"balance":"{balance}","root":{root},"code":"{code}","storage":{{"#
        )
    }

    fn slot(&mut self, out: &mut dyn Write, slot: B256, value: U256) -> io::Result<()> {
        let comma = if self.open_line_has_slots { "," } else { "" };
        self.open_line_has_slots = true;
        write!(out, r#"{comma}"{slot}":"{value:#x}""#)
    }

    fn end_account(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.account_with_open_line.take().is_some() {
            out.write_all(b"}}\n")?;
        }
        Ok(())
    }
}

/// Writes the state at block `head`, which has this `root`, to the journal at `path`.
pub(super) fn download(
    node: &OldNode,
    head: u64,
    root: B256,
    keys: StateKeyCollector,
    path: &Path,
    progress: &ProgressBar,
) -> anyhow::Result<()> {
    let mut journal = DownloadJournal::<Cursor>::open(path)?;
    if journal.cursor().is_none() {
        writeln!(journal, "{}", json!({ "root": root }))?;
    }
    let mut cursor = journal.cursor().copied().unwrap_or_default();
    let head = U64::from(head);

    begin_progress_step(progress, "downloading accounts", 0);
    let mut keys = keys
        .sorted_after(cursor.last_handled_key, progress)?
        .peekable();
    while keys.peek().is_some() {
        let mut batch = keys
            .by_ref()
            .take(BATCH_KEYS)
            .collect::<Result<Vec<_>, _>>()?;
        cursor.last_handled_key = batch.last().copied();

        // Drop the keys of accounts that do not exist. The open account is from an earlier batch.
        let addresses = batch
            .iter()
            .filter(|key| key.slot.is_none())
            .map(|key| key.address);
        let accounts = existing_accounts(node, head, &Vec::from_iter(addresses))?;
        batch.retain(|key| {
            cursor.account_with_open_line == Some(key.address)
                || accounts.contains_key(&key.address)
        });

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
    /// Returns whether the account exists: the proof then ends in the account's leaf, which holds
    /// the end of the hashed address. The proof's other fields cannot decide this, because clients
    /// fill them differently for an absent account.
    fn includes(&self, address: Address) -> bool {
        let key_suffix = &keccak256(address)[16..];
        self.account_proof.last().is_some_and(|leaf| {
            leaf.windows(key_suffix.len())
                .any(|bytes| bytes == key_suffix)
        })
    }
}

/// Fetches the accounts at `addresses`, and returns the ones that exist at block `head`.
fn existing_accounts(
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

    // Fetch proofs for two kinds of account. A genesis, or a block before EIP-161, can leave empty
    // accounts in the trie, and only a proof distinguishes them from absent accounts. A contract's
    // proof has its storage root, which lets an error name the contract whose slots are missing.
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
