//! Builds the state of block 0 from accounts, code and slots that were sorted by their keys.

use alloy_primitives::{Address, B256, U256};
use axolotl_files::{At, FileError};
use axolotl_ledger::{
    Account, FieldFault, StateDiff,
    genesis::AllocAccount,
    state::{StateBuilder, account_key},
};

use super::GenesisFileFault;
use crate::{
    schema::{decode_slot_value, encode_slot_value},
    sorter::{ExternalSorter, SortedRecords},
};

/// The memory that an account or a slot takes in addition to its content, including its share of
/// the tries' branches.
const ENTRY_OVERHEAD_BYTES: usize = 250;

/// The kinds of record. The kind follows the account's key in the sort key, so an account sorts
/// directly before its code and its slots.
const ACCOUNT: u8 = 0;
const CODE: u8 = 1;
const SLOT: u8 = 2;

/// Adds an account without its storage.
pub(super) fn add(sorter: &mut ExternalSorter, added: &AllocAccount) -> Result<(), FileError> {
    let key = account_key(&added.address);
    let value = [added.address.as_slice(), &added.account.encode()].concat();
    sorter.push(&[key.as_slice(), &[ACCOUNT]].concat(), &value)?;
    if added.code.is_empty() {
        return Ok(());
    }
    sorter.push(&[key.as_slice(), &[CODE]].concat(), &added.code)
}

/// Adds a slot that is not zero.
pub(super) fn add_slot(
    sorter: &mut ExternalSorter,
    account: &B256,
    slot: &B256,
    value: U256,
) -> Result<(), FileError> {
    let key = [account.as_slice(), &[SLOT], slot.as_slice()].concat();
    sorter.push(&key, &encode_slot_value(&value))
}

/// Builds the state, hands it to `write` in parts that take about `batch_bytes` of memory, and
/// returns the state root.
pub(super) fn build(
    mut records: SortedRecords,
    batch_bytes: usize,
    write: &mut dyn FnMut(&StateDiff) -> Result<(), GenesisFileFault>,
) -> Result<B256, GenesisFileFault> {
    let mut builder = StateBuilder::default();
    // The account that was read last. Its code and slots directly follow it in `records`.
    let mut address = Address::ZERO;
    let mut account = Account::default();
    let mut previous_key = Vec::new();
    let mut pending_bytes = 0;

    while let Some((key, value)) = records.next()? {
        let field = |name: &str| format!("alloc.{address}{name}");
        let fault = |field, why| Err(GenesisFileFault::field(field, why));

        // A key is the account's key (32 bytes), the kind of record and, for a slot, its key.
        let kind = key[32];
        if key == previous_key {
            // The document has two spellings of one address or slot.
            let name = if kind == ACCOUNT { "" } else { ".storage" };
            return fault(field(name), FieldFault::Twice);
        }

        pending_bytes += ENTRY_OVERHEAD_BYTES + value.len();
        match kind {
            ACCOUNT => {
                let (owner, encoded) = value.split_at(Address::len_bytes());
                address = Address::from_slice(owner);
                account = Account::decode(encoded)
                    .map_err(std::io::Error::other)
                    .at("read a file for sorting in", records.directory())?;
                builder.account(B256::from_slice(&key[..32]), account);
            }
            CODE => builder.code(account.code_hash, value.into()),
            _ if account.nonce == 0 && !account.has_code() => {
                return fault(field(".storage"), FieldFault::StorageAlone);
            }
            _ => {
                let value = decode_slot_value(&value).unwrap_or_default();
                builder.slot(B256::from_slice(&key[33..]), value);
            }
        }
        previous_key = key;

        if pending_bytes >= batch_bytes {
            write(&builder.take())?;
            pending_bytes = 0;
        }
    }

    let (root, rest) = builder.finish();
    write(&rest)?;
    Ok(root)
}
