//! Pages of the state (`debug_accountRange`, `debug_storageRangeAt`).
//!
//! The state is keyed by hashes, and the node keeps no preimages: accounts and slots appear under
//! the hash of their address or key, as in a geth without preimages.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, Bytes, hex};
use axolotl_ledger::{
    StateOverlay, TraceMemory,
    state::{account_key, accounts_page, slots_page},
};
use serde::Serialize;

use super::{raw, traces};
use crate::{
    Answer,
    call::RpcCall,
    error::RpcError,
    params::{AddressParam, BlockParam, Data, FeeHistoryBlockCount, Params},
};

/// The most accounts in an answer (geth's bound).
const MAX_ACCOUNTS: usize = 256;
/// The most slots in an answer.
const MAX_SLOTS: u64 = 1_024;

/// Returns the key at which a page starts: the given bytes, cut or padded with zeros to 32.
fn start_key(Data(bytes): &Data) -> B256 {
    let mut key = B256::ZERO;
    let length = bytes.len().min(32);
    key[..length].copy_from_slice(&bytes[..length]);
    key
}

/// A `debug_accountRange` request.
pub(crate) struct AccountRangeRequest {
    block: BlockParam,
    start_key: B256,
    max_accounts: usize,
    includes_code: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AccountEntry {
    balance: String,
    nonce: u64,
    root: B256,
    code_hash: B256,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<Bytes>,
    key: B256,
}

#[derive(Serialize)]
struct AccountPage {
    root: String,
    accounts: BTreeMap<String, AccountEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<B256>,
}

impl AccountRangeRequest {
    /// Parses the parameters: the block, the first key, the number of accounts, and three flags
    /// that leave out code, storage, and accounts whose address is unknown.
    pub(crate) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(6)?;
        let key_prefix: Option<Data> = params.optional(1)?;

        let requested_count: i64 = params.optional(2)?.unwrap_or_default();
        let max_accounts = usize::try_from(requested_count)
            .ok()
            .filter(|count| (1..=MAX_ACCOUNTS).contains(count))
            .unwrap_or(MAX_ACCOUNTS);

        // The last two flags are validated but ignored: the answer never includes storage, and no
        // account's address is known.
        for flag_index in [4, 5] {
            params.optional::<bool>(flag_index)?;
        }

        Ok(Self {
            block: params.required(0)?,
            start_key: key_prefix.as_ref().map(start_key).unwrap_or_default(),
            max_accounts,
            includes_code: !params.optional(3)?.unwrap_or(false),
        })
    }

    /// Returns the page of accounts.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        let view = rpc.view(self.block)?;
        let state_error = |error| rpc.state_failed(&view, error);
        let (found, next) = accounts_page(view.state.as_ref(), self.start_key, self.max_accounts)
            .map_err(state_error)?;

        let mut accounts = BTreeMap::new();
        let memory = rpc.memory();
        for (key, account) in found {
            let mut code = None;
            if self.includes_code && account.has_code() {
                code = view.state.code(&account.code_hash).map_err(state_error)?;
                let length = code.as_ref().map_or(0, |code| code.len());
                if !memory.take(length) {
                    return Err(memory.refusal());
                }
            }

            let entry = AccountEntry {
                balance: account.balance.to_string(),
                nonce: account.nonce,
                root: account.storage_root,
                code_hash: account.code_hash,
                code,
                key,
            };
            accounts.insert(format!("pre({key})"), entry);
        }

        rpc.json(&AccountPage {
            root: hex::encode(view.header.state_root),
            accounts,
            next,
        })
    }
}

/// A `debug_storageRangeAt` request.
pub(crate) struct StorageRangeRequest {
    block: BlockParam,
    /// The storage is read as it was just before the block's transaction at this index.
    transaction_index: usize,
    address: Address,
    start_key: B256,
    max_slots: usize,
}

#[derive(Serialize)]
struct SlotEntry {
    /// Always `None`, because the node keeps only the hashes of keys.
    key: Option<B256>,
    value: B256,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SlotPage {
    storage: BTreeMap<B256, SlotEntry>,
    next_key: Option<B256>,
}

impl StorageRangeRequest {
    /// Parses the parameters: the block, the number of its transactions that have run, the account,
    /// the first key, and the number of slots.
    pub(crate) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(5)?;
        let FeeHistoryBlockCount(index) = params.required(1)?;
        let FeeHistoryBlockCount(count) = params.required(4)?;
        let AddressParam(address) = params.required(2)?;
        Ok(Self {
            block: params.required(0)?,
            transaction_index: usize::try_from(index).unwrap_or(usize::MAX),
            address,
            start_key: start_key(&params.required(3)?),
            max_slots: usize::try_from(count.min(MAX_SLOTS)).unwrap_or_default(),
        })
    }

    /// Returns the page of slots.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        let stored = raw::block(rpc, self.block)?;
        let before = traces::BlockPreState::load(rpc, &stored, None)?;
        let diff = before.diff_after(rpc, self.transaction_index)?;
        let state = StateOverlay::new(before.parent_state.state.as_ref(), &diff);

        let account = account_key(&self.address);
        let (found, next_key) = slots_page(&state, &account, self.start_key, self.max_slots)
            .map_err(|error| rpc.state_failed(&before.parent_state, error))?;

        let slots = found.into_iter().map(|(slot, value)| {
            let value = value.into();
            (slot, SlotEntry { key: None, value })
        });
        rpc.json(&SlotPage {
            storage: slots.collect(),
            next_key,
        })
    }
}
