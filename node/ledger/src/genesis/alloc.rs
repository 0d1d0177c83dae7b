//! The accounts of a genesis document: all at once, or one after the other where they are many.

use std::collections::BTreeMap;

use alloy_eips::eip2935::{HISTORY_STORAGE_ADDRESS, HISTORY_STORAGE_CODE};
use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use serde_json::{Map, Value};

use super::{
    Faults, FieldFault, GenesisError, address_of_text, bytes_of, number_of, u64_of, word_of,
    word_of_text,
};
use crate::{
    forks::FORKS_ADDRESS,
    permissions::{PERMISSIONS_ADDRESS, permissions_code},
    state::{Account, StateDiff, account_key, slot_key},
};

/// An account of `alloc` without its storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllocAccount {
    /// Its address.
    pub address: Address,
    /// The account; its storage root is that of no storage.
    pub account: Account,
    /// Its code, or nothing.
    pub code: Bytes,
}

/// Returns the history contract of EIP-2935, which every genesis has.
pub fn history_account() -> AllocAccount {
    AllocAccount {
        address: HISTORY_STORAGE_ADDRESS,
        account: Account {
            nonce: 1,
            code_hash: keccak256(&HISTORY_STORAGE_CODE),
            ..Account::default()
        },
        code: HISTORY_STORAGE_CODE.clone(),
    }
}

/// Reads the name of an entry of `alloc`.
///
/// # Errors
/// When it is no address.
pub fn read_address(name: &str) -> Result<Address, FieldFault> {
    address_of_text(name)
}

/// Reads an entry of `alloc` but for its storage.
///
/// # Errors
/// When fields are missing or wrong; all of them are named.
pub fn read_account(name: &str, entry: &Map<String, Value>) -> Result<AllocAccount, GenesisError> {
    let mut faults = Faults::default();
    let path = format!("alloc.{name}");
    let read = faults
        .checked(&path, address_of_text(name))
        .map(|address| account_of(address, entry, &path, &mut faults));
    faults.end()?;
    Ok(read.expect("a wrong address is a fault"))
}

/// Reads an entry of an account's storage: the key and the value of the slot; `None` for zero, which is not stored.
///
/// # Errors
/// When name or value are no slot or hash.
pub fn read_slot(name: &str, value: &Value) -> Result<Option<(B256, U256)>, FieldFault> {
    let slot = word_of_text(name)?;
    let value: U256 = word_of(value)?.into();
    Ok((!value.is_zero()).then(|| (slot_key(&slot.into()), value)))
}

/// Reads `alloc` into accounts, storage and code.
pub(super) fn read(root: &Value, faults: &mut Faults) -> StateDiff {
    let mut diff = StateDiff::default();
    let mut supply = U256::ZERO;
    let Some(alloc) = root.get("alloc") else {
        faults.add("alloc", FieldFault::Missing);
        return diff;
    };
    let Some(alloc) = alloc.as_object() else {
        faults.add("alloc", FieldFault::NoObject);
        return diff;
    };
    for (name, entry) in alloc {
        let path = format!("alloc.{name}");
        let Some(address) = faults.checked(&path, address_of_text(name)) else {
            continue;
        };
        let Some(entry) = entry.as_object() else {
            faults.add(path, FieldFault::NoObject);
            continue;
        };
        let key = account_key(&address);
        if diff.accounts.contains_key(&key) {
            faults.add(path, FieldFault::Twice);
            continue;
        }
        let AllocAccount { account, code, .. } = account_of(address, entry, &path, faults);
        if !code.is_empty() {
            diff.code.insert(account.code_hash, code);
        }
        let slots = slots_of(entry, &path, faults);
        if !slots.is_empty() {
            if account.nonce == 0 && !account.has_code() {
                faults.add(format!("{path}.storage"), FieldFault::StorageAlone);
            }
            diff.storage.insert(key, slots);
        }
        match supply.checked_add(account.balance) {
            Some(sum) => supply = sum,
            None => faults.add(path, FieldFault::Supply),
        }
        diff.accounts.insert(key, Some(account));
    }
    let history = history_account();
    diff.accounts
        .entry(account_key(&history.address))
        .or_insert_with(|| {
            diff.code.insert(history.account.code_hash, history.code);
            Some(history.account)
        });
    diff
}

/// Reads one account without its storage.
fn account_of(
    address: Address,
    entry: &Map<String, Value>,
    path: &str,
    faults: &mut Faults,
) -> AllocAccount {
    let mut account = Account::default();
    let mut code = Bytes::new();
    let at = |field: &str| format!("{path}.{field}");
    let given = |field: &str| entry.get(field).filter(|value| !value.is_null());
    match given("balance") {
        None => faults.add(at("balance"), FieldFault::Missing),
        Some(value) => {
            let balance = faults.checked(&at("balance"), number_of(value));
            account.balance = balance.unwrap_or_default();
        }
    }
    if let Some(value) = given("nonce") {
        let nonce = faults.checked(&at("nonce"), u64_of(value));
        account.nonce = nonce.unwrap_or_default();
    }
    if let Some(value) = given("code") {
        let read = faults.checked(&at("code"), bytes_of(value));
        code = read.unwrap_or_default();
        if !code.is_empty() {
            account.code_hash = keccak256(&code);
        }
    }
    if address == HISTORY_STORAGE_ADDRESS && account.code_hash != keccak256(&HISTORY_STORAGE_CODE) {
        faults.add(at("code"), FieldFault::HistoryCode);
    }
    if address == PERMISSIONS_ADDRESS && code != permissions_code() {
        faults.add(at("code"), FieldFault::PermissionsCode);
    }
    if address == FORKS_ADDRESS {
        faults.add(path, FieldFault::Reserved);
    }
    AllocAccount {
        address,
        account,
        code,
    }
}

/// Reads the storage of one account.
fn slots_of(entry: &Map<String, Value>, path: &str, faults: &mut Faults) -> BTreeMap<B256, U256> {
    let mut slots = BTreeMap::new();
    let Some(storage) = entry.get("storage").filter(|value| !value.is_null()) else {
        return slots;
    };
    let Some(storage) = storage.as_object() else {
        faults.add(format!("{path}.storage"), FieldFault::NoObject);
        return slots;
    };
    for (name, value) in storage {
        let place = format!("{path}.storage.{name}");
        if let Some(Some((slot, value))) = faults.checked(&place, read_slot(name, value))
            && slots.insert(slot, value).is_some()
        {
            faults.add_unless_legacy(place, FieldFault::Twice);
        }
    }
    slots
}
