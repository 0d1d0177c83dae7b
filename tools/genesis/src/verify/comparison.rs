//! Makes the same calls to the old node and to the new chain, and notes where the answers differ.

use std::{collections::BTreeSet, fmt, mem};

use alloy_eips::eip2935::HISTORY_STORAGE_ADDRESS;
use alloy_primitives::{Address, B256, U64, U256};
use anyhow::ensure;
use axolotl_ledger::{
    forks::FORKS_ADDRESS, permissions::PERMISSIONS_ADDRESS, standard_contracts::Selection,
};
use axolotl_old_chain::is_private;
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    LastBlock,
    sample::{self, Sample},
};
use crate::import::{
    begin,
    old_node::{OldNode, is_unsupported},
};

/// Without a copy, so many blocks for each sample are searched for transactions.
const SEARCHED_BLOCKS: usize = 100;

/// Transactions of a block that are compared: its first, its last, and one between them.
const TRANSACTIONS_PER_BLOCK: usize = 3;

/// Blocks on each side of a log in which the logs of its contract are compared.
const LOG_RANGE_BLOCKS: u64 = 10;

/// Slots that are compared of each contract. Solidity keeps plain variables there.
const FIRST_SLOTS: u8 = 4;

/// Longest answer in a difference, characters.
const QUOTE_CHARS: usize = 200;

/// How much was compared.
#[derive(Debug, Default, Serialize)]
pub(super) struct Compared {
    accounts: usize,
    slots: usize,
    blocks: usize,
    receipts: usize,
    log_queries: usize,
}

impl fmt::Display for Compared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} accounts, {} slots, {} blocks, {} receipts, {} log queries",
            self.accounts, self.slots, self.blocks, self.receipts, self.log_queries
        )
    }
}

/// A call that the chains answer differently.
#[derive(Debug, Serialize)]
pub(super) struct Difference {
    method: &'static str,
    params: Value,
    /// JSON pointer of the first value that differs; empty for the whole answer.
    at: String,
    old: String,
    new: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            method,
            params,
            at,
            old,
            new,
        } = self;
        writeln!(f, "{method} {params} {at}\n  old: {old}\n  new: {new}")
    }
}

/// One comparison of the two chains.
pub(super) struct Comparison<'a> {
    old: &'a OldNode,
    new: &'a OldNode,
    last: u64,
    samples: usize,
    progress: &'a ProgressBar,
    /// Accounts and slots of the template.
    accounts: Sample<Address>,
    slots: Sample<(Address, B256)>,
    /// Accounts of the compared transactions. They show an account that the template lacks.
    parties: Sample<Address>,
    pub(super) compared: Compared,
    pub(super) differences: Vec<Difference>,
    pub(super) warnings: Vec<String>,
}

impl<'a> Comparison<'a> {
    /// Checks that the new chain continues the old node's, and has missed no transaction of it.
    pub(super) fn new(
        old: &'a OldNode,
        new: &'a OldNode,
        last: LastBlock,
        samples: usize,
        progress: &'a ProgressBar,
    ) -> anyhow::Result<Self> {
        ensure!(
            old.has(last.number, last.hash)?,
            "the old node lacks block {} ({}), which the new chain continues; check --from-rpc and --rpc",
            last.number,
            last.hash
        );
        let is_rehearsal = old.chain_id != new.chain_id;
        if !is_rehearsal {
            old.check_frozen(last.number, last.hash, progress)?;
        }

        Ok(Self {
            old,
            new,
            last: last.number,
            samples,
            progress,
            accounts: Sample::new(samples),
            slots: Sample::new(samples),
            parties: Sample::new(samples),
            compared: Compared::default(),
            differences: Vec::new(),
            warnings: Vec::new(),
        })
    }

    /// Offers an account of the template, or one of its slots, to the samples.
    pub(super) fn offer_key(&mut self, address: Address, slot: Option<B256>) {
        match slot {
            _ if is_written_by_import(address) => {}
            None => self.accounts.offer(address.as_slice(), address),
            Some(slot) => self
                .slots
                .offer(&[&address[..], &slot[..]].concat(), (address, slot)),
        }
    }

    /// Compares blocks, transactions, receipts and logs. `busy_heights` are blocks with
    /// transactions, if a copy has shown them.
    pub(super) fn compare_history(
        &mut self,
        busy_heights: Option<Sample<u64>>,
    ) -> anyhow::Result<()> {
        let first = self.old.origin()?;
        let busy_heights = match busy_heights {
            Some(known) => known,
            None => self.search_busy_heights(first)?,
        };
        let mut heights = BTreeSet::from([first, self.last]);
        heights.extend(sample::heights(first, self.last, self.samples));
        heights.extend(busy_heights.into_items().filter(|height| *height >= first));

        begin(self.progress, "comparing blocks", heights.len() as u64);
        for height in heights {
            self.compare_block(first, height)?;
            self.progress.inc(1);
        }

        if self.compared.receipts == 0 {
            self.warnings.push(
                "no sampled block has a transaction, so no receipt or log was compared; add --history, or raise --samples"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn search_busy_heights(&self, first: u64) -> anyhow::Result<Sample<u64>> {
        let heights = sample::heights(first, self.last, self.samples * SEARCHED_BLOCKS);
        begin(
            self.progress,
            "looking for transactions",
            heights.len() as u64,
        );
        let params = heights.iter().map(|height| json!([U64::from(*height)]));
        let counts = self
            .old
            .batch::<U64>("eth_getBlockTransactionCountByNumber", params);

        let mut busy = Sample::new(self.samples);
        for (height, count) in heights.iter().zip(counts) {
            if !count?.is_zero() {
                busy.offer(&height.to_be_bytes(), *height);
            }
            self.progress.inc(1);
        }
        Ok(busy)
    }

    fn compare_block(&mut self, first: u64, height: u64) -> anyhow::Result<()> {
        let block = self.compare("eth_getBlockByNumber", json!([U64::from(height), true]))?;
        self.compare("eth_getBlockByHash", json!([block["hash"], false]))?;
        self.compared.blocks += 1;

        // A party's node shows the private receipt, which stays behind.
        let transactions = block["transactions"].as_array().into_iter().flatten();
        let public: Vec<&Value> = transactions.filter(|tx| !is_private(tx)).collect();
        let stride = (public.len().saturating_sub(1) / (TRANSACTIONS_PER_BLOCK - 1)).max(1);

        let mut emitter = None;
        for transaction in public.into_iter().step_by(stride) {
            let hash = &transaction["hash"];
            self.compare("eth_getTransactionByHash", json!([hash]))?;
            let receipt = self.compare("eth_getTransactionReceipt", json!([hash]))?;
            self.compared.receipts += 1;

            let of_log = &receipt["logs"][0]["address"];
            emitter = emitter.or(Address::deserialize(of_log).ok());
            let parties = [
                &transaction["from"],
                &transaction["to"],
                &receipt["contractAddress"],
                of_log,
            ];
            for address in parties
                .into_iter()
                .filter_map(|party| Address::deserialize(party).ok())
            {
                self.parties.offer(address.as_slice(), address);
            }
        }

        if let Some(address) = emitter {
            let from = U64::from(height.saturating_sub(LOG_RANGE_BLOCKS).max(first));
            let to = U64::from((height + LOG_RANGE_BLOCKS).min(self.last));
            self.compare(
                "eth_getLogs",
                json!([{ "fromBlock": from, "toBlock": to, "address": address }]),
            )?;
            self.compared.log_queries += 1;
        }
        Ok(())
    }

    /// Compares accounts and slots after the last old block with those of the new genesis.
    pub(super) fn compare_state(&mut self) -> anyhow::Result<()> {
        let chains = [
            ("the old node", self.old, self.last),
            ("the new chain", self.new, self.last + 1),
        ];
        for (name, node, height) in chains {
            if !node.has_state(height)? {
                self.warnings.push(format!(
                    "no account or slot was compared, because {name} no longer has the state of block {height}"
                ));
                return Ok(());
            }
        }

        let drained =
            |sample: &mut Sample<Address>| mem::replace(sample, Sample::new(0)).into_items();
        let accounts = drained(&mut self.accounts).chain(drained(&mut self.parties));
        let accounts: BTreeSet<_> = accounts
            .filter(|address| !is_written_by_import(*address))
            .collect();
        let mut slots: BTreeSet<_> = mem::replace(&mut self.slots, Sample::new(0))
            .into_items()
            .collect();

        begin(self.progress, "comparing accounts", accounts.len() as u64);
        for address in accounts {
            self.compare_value("eth_getBalance", &[json!(address)])?;
            self.compare_value("eth_getTransactionCount", &[json!(address)])?;
            if self.compare_value("eth_getCode", &[json!(address)])? != "0x" {
                slots.extend((0..FIRST_SLOTS).map(|slot| (address, B256::with_last_byte(slot))));
            }
            self.compared.accounts += 1;
            self.progress.inc(1);
        }

        begin(self.progress, "comparing slots", slots.len() as u64);
        for (address, slot) in slots {
            self.compare_value("eth_getStorageAt", &[json!(address), json!(slot)])?;
            self.compared.slots += 1;
            self.progress.inc(1);
        }
        Ok(())
    }

    /// Makes a call about the old blocks to both chains, and returns the old node's answer.
    fn compare(&mut self, method: &'static str, params: Value) -> anyhow::Result<Value> {
        let old: Value = self.old.get(method, &params)?;
        let new = self.ask_new(method, &params)?;
        self.note(method, params, &old, &new);
        Ok(old)
    }

    /// As [`Self::compare`] for a call about the state, to whose parameters it adds each chain's block.
    fn compare_value(&mut self, method: &'static str, key: &[Value]) -> anyhow::Result<Value> {
        let at = |height: u64| Value::from([key, &[json!(U64::from(height))]].concat());
        let old: Value = self.old.get(method, &at(self.last))?;
        let new = self.ask_new(method, &at(self.last + 1))?;

        // Clients differ in the leading zeros of numbers and slots.
        let number = |value: &Value| {
            U256::deserialize(value)
                .ok()
                .filter(|_| method != "eth_getCode")
        };
        if number(&old).is_none() || number(&old) != number(&new) {
            self.note(method, at(self.last), &old, &new);
        }
        Ok(old)
    }

    /// Returns the new chain's answer, or the text of its refusal: clients would get that too.
    fn ask_new(&self, method: &'static str, params: &Value) -> anyhow::Result<Value> {
        match self.new.get(method, params) {
            Err(error) if is_unsupported(&error) => {
                Ok(format!("error: {}", error.root_cause()).into())
            }
            answer => answer,
        }
    }

    fn note(&mut self, method: &'static str, params: Value, old: &Value, new: &Value) {
        let Some((at, old, new)) = first_difference(old, new) else {
            return;
        };
        let quote = |value: &Value| value.to_string().chars().take(QUOTE_CHARS).collect();
        self.differences.push(Difference {
            method,
            params,
            at: at.escape_debug().to_string(),
            old: quote(old),
            new: quote(new),
        });
    }
}

/// Returns whether the import gives an account other values than it had, which its report names.
fn is_written_by_import(address: Address) -> bool {
    let mut standard = Selection::All.contracts().iter();
    [HISTORY_STORAGE_ADDRESS, FORKS_ADDRESS, PERMISSIONS_ADDRESS].contains(&address)
        || standard.any(|contract| contract.address == address)
}

/// Returns the JSON pointer of the first value that differs, and that value of both documents.
fn first_difference<'v>(old: &'v Value, new: &'v Value) -> Option<(String, &'v Value, &'v Value)> {
    let below = |name: &dyn fmt::Display, old: &'v Value, new: &'v Value| {
        let (at, old, new) = first_difference(old, new)?;
        Some((format!("/{name}{at}"), old, new))
    };

    let inner = match (old, new) {
        _ if old == new => return None,
        (Value::Object(ours), Value::Object(theirs)) => {
            let mut names = ours.keys().chain(theirs.keys());
            names.find_map(|name| below(name, &old[name], &new[name]))
        }
        (Value::Array(ours), Value::Array(theirs)) => (0..ours.len().max(theirs.len()))
            .find_map(|index| below(&index, &old[index], &new[index])),
        _ => None,
    };
    inner.or(Some((String::new(), old, new)))
}
