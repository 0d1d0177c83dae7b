//! Makes the same calls to the old node and to the new chain, and notes where the answers differ.

use std::{collections::BTreeSet, fmt, mem, path::Path};

use alloy_eips::eip2935::HISTORY_STORAGE_ADDRESS;
use alloy_primitives::{Address, B256, U64, U256};
use anyhow::{Context, ensure};
use axolotl_ledger::{
    forks::FORKS_ADDRESS, permissions::PERMISSIONS_ADDRESS,
    standard_contracts::StandardContractSelection,
};
use axolotl_old_chain::is_private;
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    LastOldBlock,
    sample::{self, RandomSample},
};
use crate::import::{
    begin_progress_step,
    old_node::{OldNode, is_unsupported},
    template_state::{StateKey, TemplateState},
};

/// How many blocks per sample are searched for transactions, if there is no copy of the history.
const SEARCHED_BLOCKS_PER_SAMPLE: usize = 100;

/// Transactions of a block that are compared: its first, its last, and one between them.
const TRANSACTIONS_PER_BLOCK: usize = 3;

/// Blocks on each side of a log in which the logs of its contract are compared.
const LOG_RANGE_BLOCKS: u64 = 10;

/// How many of each contract's first slots are compared. Solidity keeps plain variables there.
const FIRST_SLOTS: u8 = 4;

/// The most characters of an answer that a difference quotes.
const MAX_QUOTED_CHARS: usize = 200;

/// How much was compared.
#[derive(Debug, Default, Serialize)]
pub(super) struct ComparedCounts {
    accounts: usize,
    slots: usize,
    blocks: usize,
    receipts: usize,
    log_queries: usize,
}

impl fmt::Display for ComparedCounts {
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
pub(super) struct RpcAnswerDifference {
    method: &'static str,
    params: Value,
    /// JSON pointer of the first value that differs; empty for the whole answer.
    #[serde(rename = "at")]
    first_difference_json_pointer: String,
    #[serde(rename = "old")]
    old_chain_value: String,
    #[serde(rename = "new")]
    new_chain_value: String,
}

impl fmt::Display for RpcAnswerDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            method,
            params,
            first_difference_json_pointer: at,
            old_chain_value: old,
            new_chain_value: new,
        } = self;
        writeln!(f, "{method} {params} {at}\n  old: {old}\n  new: {new}")
    }
}

/// One comparison of the two chains.
pub(super) struct ChainComparison<'a> {
    old_chain_node: &'a OldNode,
    new_chain_node: &'a OldNode,
    last_old_height: u64,
    sample_size: usize,
    progress: &'a ProgressBar,
    template_accounts: RandomSample<Address>,
    template_slots: RandomSample<(Address, B256)>,
    /// Accounts of the compared transactions. They can reveal an account that the template lacks.
    transaction_parties: RandomSample<Address>,
    pub(super) compared_counts: ComparedCounts,
    pub(super) differences: Vec<RpcAnswerDifference>,
    pub(super) warnings: Vec<String>,
}

impl<'a> ChainComparison<'a> {
    /// Checks that the new chain continues the old node's chain, and has missed none of its
    /// transactions.
    pub(super) fn new(
        old: &'a OldNode,
        new: &'a OldNode,
        last: LastOldBlock,
        samples: usize,
        progress: &'a ProgressBar,
    ) -> anyhow::Result<Self> {
        ensure!(
            old.has_block(last.number, last.hash)?,
            "the old node lacks block {} ({}), which the new chain continues; check --from-rpc and --rpc",
            last.number,
            last.hash
        );

        // A rehearsal is a trial import under another chain ID, while the old chain keeps running.
        let is_rehearsal = old.chain_id != new.chain_id;
        if !is_rehearsal {
            old.check_frozen(last.number, last.hash, progress)?;
        }

        Ok(Self {
            old_chain_node: old,
            new_chain_node: new,
            last_old_height: last.number,
            sample_size: samples,
            progress,
            template_accounts: RandomSample::new(samples),
            template_slots: RandomSample::new(samples),
            transaction_parties: RandomSample::new(samples),
            compared_counts: ComparedCounts::default(),
            differences: Vec::new(),
            warnings: Vec::new(),
        })
    }

    /// Offers an account of the template, or one of its slots, to the samples.
    pub(super) fn offer_key(&mut self, address: Address, slot: Option<B256>) {
        if is_written_by_import(address) {
            return;
        }

        match slot {
            None => self.template_accounts.offer(address.as_slice(), address),
            Some(slot) => self
                .template_slots
                .offer(&[&address[..], &slot[..]].concat(), (address, slot)),
        }
    }

    /// Compares blocks, transactions, receipts and logs. `busy_heights` are blocks with
    /// transactions, if they are known from a copy of the history.
    pub(super) fn compare_history(
        &mut self,
        busy_heights: Option<RandomSample<u64>>,
    ) -> anyhow::Result<()> {
        let first = self.old_chain_node.origin()?;
        let busy_heights = match busy_heights {
            Some(known) => known,
            None => self.search_busy_heights(first)?,
        };
        let mut heights = BTreeSet::from([first, self.last_old_height]);
        heights.extend(sample::heights(
            first,
            self.last_old_height,
            self.sample_size,
        ));
        heights.extend(busy_heights.into_items().filter(|height| *height >= first));

        begin_progress_step(self.progress, "comparing blocks", heights.len() as u64);
        for height in heights {
            self.compare_block(first, height)?;
            self.progress.inc(1);
        }

        if self.compared_counts.receipts == 0 {
            self.warnings.push(
                "no sampled block has a transaction, so no receipt or log was compared; add --history, or raise --samples"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Draws a sample of the blocks with transactions, by asking the old node about random heights.
    fn search_busy_heights(&self, first: u64) -> anyhow::Result<RandomSample<u64>> {
        let heights = sample::heights(
            first,
            self.last_old_height,
            self.sample_size * SEARCHED_BLOCKS_PER_SAMPLE,
        );
        begin_progress_step(
            self.progress,
            "looking for transactions",
            heights.len() as u64,
        );
        let params = heights.iter().map(|height| json!([U64::from(*height)]));
        let counts = self
            .old_chain_node
            .batch::<U64>("eth_getBlockTransactionCountByNumber", params);

        let mut busy = RandomSample::new(self.sample_size);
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
        self.compared_counts.blocks += 1;

        // Skip private transactions: the node of a party to one shows its private receipt, which
        // is not migrated.
        let transactions = block["transactions"].as_array().into_iter().flatten();
        let public: Vec<&Value> = transactions.filter(|tx| !is_private(tx)).collect();
        let stride = (public.len().saturating_sub(1) / (TRANSACTIONS_PER_BLOCK - 1)).max(1);

        let mut emitter = None;
        for transaction in public.into_iter().step_by(stride) {
            let hash = &transaction["hash"];
            self.compare("eth_getTransactionByHash", json!([hash]))?;
            let receipt = self.compare("eth_getTransactionReceipt", json!([hash]))?;
            self.compared_counts.receipts += 1;

            let first_log_address = &receipt["logs"][0]["address"];
            emitter = emitter.or(Address::deserialize(first_log_address).ok());
            let parties = [
                &transaction["from"],
                &transaction["to"],
                &receipt["contractAddress"],
                first_log_address,
            ];
            for address in parties
                .into_iter()
                .filter_map(|party| Address::deserialize(party).ok())
            {
                self.transaction_parties.offer(address.as_slice(), address);
            }
        }

        if let Some(address) = emitter {
            let from = U64::from(height.saturating_sub(LOG_RANGE_BLOCKS).max(first));
            let to = U64::from((height + LOG_RANGE_BLOCKS).min(self.last_old_height));
            self.compare(
                "eth_getLogs",
                json!([{ "fromBlock": from, "toBlock": to, "address": address }]),
            )?;
            self.compared_counts.log_queries += 1;
        }
        Ok(())
    }

    /// Compares accounts and slots after the last old block with those of the new genesis. Once the
    /// new chain has dropped that state, they are read from `template`.
    ///
    /// # Errors
    /// When no account can be compared.
    pub(super) fn compare_state(&mut self, template: Option<&Path>) -> anyhow::Result<()> {
        let last = self.last_old_height;
        ensure!(
            self.old_chain_node.has_state(last)?,
            "no account can be compared, because the old node no longer has the state of block {last}; name a node that has it, \
             or omit --from-rpc to verify only a copy"
        );

        let take_items = |sample: &mut RandomSample<Address>| {
            mem::replace(sample, RandomSample::new(0)).into_items()
        };
        let accounts: BTreeSet<_> = take_items(&mut self.template_accounts)
            .chain(take_items(&mut self.transaction_parties))
            .filter(|address| !is_written_by_import(*address))
            .collect();
        let mut slots: BTreeSet<_> = mem::replace(&mut self.template_slots, RandomSample::new(0))
            .into_items()
            .collect();

        ensure!(
            !accounts.is_empty(),
            "no account can be compared, because no sample names one; add --genesis with the imported template"
        );

        let first_slots = |address: Address| {
            (0..FIRST_SLOTS).map(move |slot| (address, B256::with_last_byte(slot)))
        };
        let from_file = if self.new_chain_node.has_state(last + 1)? {
            None
        } else {
            let of_accounts = accounts.iter().flat_map(|&address| {
                [
                    StateKey::Balance(address),
                    StateKey::Nonce(address),
                    StateKey::Code(address),
                ]
            });
            let of_slots = accounts
                .iter()
                .copied()
                .flat_map(first_slots)
                .chain(slots.iter().copied())
                .map(|(address, slot)| StateKey::Slot(address, slot));
            Some(self.read_genesis_state(template, &of_accounts.chain(of_slots).collect())?)
        };
        let from_file = from_file.as_ref();

        begin_progress_step(self.progress, "comparing accounts", accounts.len() as u64);
        for address in accounts {
            self.compare_value(StateKey::Balance(address), from_file)?;
            self.compare_value(StateKey::Nonce(address), from_file)?;
            let has_code = self.compare_value(StateKey::Code(address), from_file)? != "0x";
            if has_code {
                slots.extend(first_slots(address));
            }
            self.compared_counts.accounts += 1;
            self.progress.inc(1);
        }

        begin_progress_step(self.progress, "comparing slots", slots.len() as u64);
        for (address, slot) in slots {
            self.compare_value(StateKey::Slot(address, slot), from_file)?;
            self.compared_counts.slots += 1;
            self.progress.inc(1);
        }
        Ok(())
    }

    /// Reads values of the new chain's genesis from a file, which must have the genesis block's
    /// state root. Otherwise a correct file could pass for a chain that was made from a wrong one.
    fn read_genesis_state(
        &self,
        template: Option<&Path>,
        wanted: &BTreeSet<StateKey>,
    ) -> anyhow::Result<TemplateState> {
        let template = template.context(
            "no account can be compared, because the new chain no longer has the state of its genesis; add --genesis with the \
             imported template",
        )?;

        let params = json!([U64::from(self.last_old_height + 1), false]);
        let genesis: Value = self.new_chain_node.get("eth_getBlockByNumber", &params)?;
        let spec = crate::read_template(template)?.provisional_spec;
        ensure!(
            genesis["stateRoot"] == json!(spec.genesis_block.header.state_root),
            "{} does not have the accounts of the new chain's genesis; pass the genesis.json of one of its nodes as --genesis",
            template.display()
        );
        TemplateState::read(template, wanted, self.progress)
    }

    /// Makes a call about the old blocks to both chains, and returns the old node's answer.
    fn compare(&mut self, method: &'static str, params: Value) -> anyhow::Result<Value> {
        let old: Value = self.old_chain_node.get(method, &params)?;
        let new = self.ask_new(method, &params)?;
        self.record_if_different(method, params, &old, &new);
        Ok(old)
    }

    /// Compares a value after the last old block with that of the new genesis, and returns the old
    /// node's answer.
    fn compare_value(
        &mut self,
        key: StateKey,
        from_file: Option<&TemplateState>,
    ) -> anyhow::Result<Value> {
        let (method, arguments) = match key {
            StateKey::Balance(address) => ("eth_getBalance", vec![json!(address)]),
            StateKey::Nonce(address) => ("eth_getTransactionCount", vec![json!(address)]),
            StateKey::Code(address) => ("eth_getCode", vec![json!(address)]),
            StateKey::Slot(address, slot) => {
                ("eth_getStorageAt", vec![json!(address), json!(slot)])
            }
        };
        let params_at =
            |height: u64| Value::from([arguments.as_slice(), &[json!(U64::from(height))]].concat());
        let old: Value = self
            .old_chain_node
            .get(method, &params_at(self.last_old_height))?;
        let new = match from_file {
            Some(state) => state.get(key),
            None => self.ask_new(method, &params_at(self.last_old_height + 1))?,
        };

        // Clients differ in the leading zeros of numbers and slots.
        let number = |value: &Value| {
            U256::deserialize(value)
                .ok()
                .filter(|_| method != "eth_getCode")
        };
        let is_same_number = number(&old).is_some() && number(&old) == number(&new);
        if !is_same_number {
            self.record_if_different(method, params_at(self.last_old_height), &old, &new);
        }
        Ok(old)
    }

    /// Returns the new chain's answer, or the text of its refusal: clients would get that too.
    fn ask_new(&self, method: &'static str, params: &Value) -> anyhow::Result<Value> {
        match self.new_chain_node.get(method, params) {
            Err(error) if is_unsupported(&error) => {
                Ok(format!("error: {}", error.root_cause()).into())
            }
            answer => answer,
        }
    }

    /// Records a difference if the two answers are not equal.
    fn record_if_different(
        &mut self,
        method: &'static str,
        params: Value,
        old: &Value,
        new: &Value,
    ) {
        let Some((at, old, new)) = first_difference(old, new) else {
            return;
        };
        let quote = |value: &Value| value.to_string().chars().take(MAX_QUOTED_CHARS).collect();
        self.differences.push(RpcAnswerDifference {
            method,
            params,
            first_difference_json_pointer: at.escape_debug().to_string(),
            old_chain_value: quote(old),
            new_chain_value: quote(new),
        });
    }
}

/// Returns whether the import changes this account on purpose. The import's report names such
/// changes.
fn is_written_by_import(address: Address) -> bool {
    [HISTORY_STORAGE_ADDRESS, FORKS_ADDRESS, PERMISSIONS_ADDRESS].contains(&address)
        || StandardContractSelection::All
            .contracts()
            .iter()
            .any(|contract| contract.address == address)
}

/// Returns the JSON pointer of the first value that differs, and that value of both documents.
fn first_difference<'v>(old: &'v Value, new: &'v Value) -> Option<(String, &'v Value, &'v Value)> {
    let below = |name: &dyn fmt::Display, old: &'v Value, new: &'v Value| {
        let (at, old, new) = first_difference(old, new)?;
        Some((format!("/{name}{at}"), old, new))
    };

    let inner = match (old, new) {
        _ if old == new => return None,
        (Value::Object(old_fields), Value::Object(new_fields)) => old_fields
            .keys()
            .chain(new_fields.keys())
            .find_map(|name| below(name, &old[name], &new[name])),
        (Value::Array(old_items), Value::Array(new_items)) => {
            (0..old_items.len().max(new_items.len()))
                .find_map(|index| below(&index, &old[index], &new[index]))
        }
        _ => None,
    };
    inner.or(Some((String::new(), old, new)))
}
