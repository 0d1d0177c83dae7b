//! Reads the accounts of a genesis document: all at once, or one by one if there are too many for
//! memory.

use std::collections::BTreeMap;

use alloy_eips::eip2935::{HISTORY_STORAGE_ADDRESS, HISTORY_STORAGE_CODE};
use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use serde_json::{Map, Value};

use super::{
    FieldFault, GenesisError, GenesisFaultCollector, address_of_text, bytes_of, number_of, u64_of,
    word_of, word_of_text,
};
use crate::{
    forks::FORKS_ADDRESS,
    permissions::{PERMISSIONS_ADDRESS, permissions_code},
    state::{Account, StateDiff, account_key, slot_key},
};

/// An account of `alloc` without its storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllocAccount {
    pub address: Address,
    /// The account, with the storage root of an empty trie.
    pub account: Account,
    /// Its code, which may be empty.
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

/// Parses the key of an `alloc` entry as an address.
///
/// # Errors
/// When the key is not an address.
pub fn read_address(name: &str) -> Result<Address, FieldFault> {
    address_of_text(name)
}

/// Reads an entry of `alloc`, except for its storage.
///
/// # Errors
/// When fields are missing or wrong; the error lists all of them.
pub fn read_account(name: &str, entry: &Map<String, Value>) -> Result<AllocAccount, GenesisError> {
    let mut faults = GenesisFaultCollector::default();
    let path = format!("alloc.{name}");
    let account = faults
        .checked(&path, address_of_text(name))
        .map(|address| read_account_fields(address, entry, &path, &mut faults));
    faults.into_result()?;
    Ok(account.expect("a wrong address is a fault"))
}

/// Reads an entry of an account's storage, and returns the slot's hashed key and its value. Returns
/// `None` for a zero value, which is not stored.
///
/// # Errors
/// When the name or the value is not a hexadecimal string of up to 32 bytes.
pub fn read_slot(name: &str, value: &Value) -> Result<Option<(B256, U256)>, FieldFault> {
    let slot = word_of_text(name)?;
    let value: U256 = word_of(value)?.into();
    Ok((!value.is_zero()).then(|| (slot_key(&slot.into()), value)))
}

/// Reads `alloc` into accounts, storage and code.
pub(super) fn read(root: &Value, faults: &mut GenesisFaultCollector) -> StateDiff {
    let mut diff = StateDiff::default();
    let mut total_supply = U256::ZERO;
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

        let AllocAccount { account, code, .. } = read_account_fields(address, entry, &path, faults);
        if !code.is_empty() {
            diff.code.insert(account.code_hash, code);
        }

        let slots = read_storage(entry, &path, faults);
        if !slots.is_empty() {
            if account.nonce == 0 && !account.has_code() {
                faults.add(format!("{path}.storage"), FieldFault::StorageAlone);
            }
            diff.storage.insert(key, slots);
        }

        match total_supply.checked_add(account.balance) {
            Some(sum) => total_supply = sum,
            None => faults.add(path, FieldFault::Supply),
        }
        diff.accounts.insert(key, Some(account));
    }

    // Add the EIP-2935 history contract, unless the document has it.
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
fn read_account_fields(
    address: Address,
    entry: &Map<String, Value>,
    path: &str,
    faults: &mut GenesisFaultCollector,
) -> AllocAccount {
    let mut account = Account::default();
    let mut code = Bytes::new();
    let path_of = |field: &str| format!("{path}.{field}");
    let non_null = |field: &str| entry.get(field).filter(|value| !value.is_null());

    match non_null("balance") {
        None => faults.add(path_of("balance"), FieldFault::Missing),
        Some(value) => {
            let balance = faults.checked(&path_of("balance"), number_of(value));
            account.balance = balance.unwrap_or_default();
        }
    }
    if let Some(value) = non_null("nonce") {
        let nonce = faults.checked(&path_of("nonce"), u64_of(value));
        account.nonce = nonce.unwrap_or_default();
    }
    if let Some(value) = non_null("code") {
        let parsed = faults.checked(&path_of("code"), bytes_of(value));
        code = parsed.unwrap_or_default();
        if !code.is_empty() {
            account.code_hash = keccak256(&code);
        }
    }

    // System addresses must hold the code that the protocol expects, or stay unused.
    if address == HISTORY_STORAGE_ADDRESS && account.code_hash != keccak256(&HISTORY_STORAGE_CODE) {
        faults.add(path_of("code"), FieldFault::HistoryCode);
    }
    if address == PERMISSIONS_ADDRESS && code != permissions_code() {
        faults.add(path_of("code"), FieldFault::PermissionsCode);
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
fn read_storage(
    entry: &Map<String, Value>,
    path: &str,
    faults: &mut GenesisFaultCollector,
) -> BTreeMap<B256, U256> {
    let mut slots = BTreeMap::new();
    let Some(storage) = entry.get("storage").filter(|value| !value.is_null()) else {
        return slots;
    };
    let Some(storage) = storage.as_object() else {
        faults.add(format!("{path}.storage"), FieldFault::NoObject);
        return slots;
    };

    for (name, value) in storage {
        let slot_path = format!("{path}.storage.{name}");
        if let Some(Some((slot, value))) = faults.checked(&slot_path, read_slot(name, value))
            && slots.insert(slot, value).is_some()
        {
            faults.add_unless_legacy(slot_path, FieldFault::Twice);
        }
    }
    slots
}
