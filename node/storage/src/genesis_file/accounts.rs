//! The state of block 0 from accounts, code and slots that were sorted by their keys.

use alloy_primitives::{Address, B256, U256};
use axolotl_files::{At, FileError};
use axolotl_ledger::{
    Account, FieldFault, StateDiff,
    genesis::AllocAccount,
    state::{StateBuilder, account_key},
};

use super::GenesisFileFault;
use crate::{
    schema::{read_value, trimmed},
    sorter::{Sorted, Sorter},
};

/// Memory of an account or a slot and its share of the tries' branches, beside its content.
const ENTRY_BYTES: usize = 250;

/// What a record is; after the key of its account.
const ACCOUNT: u8 = 0;
const CODE: u8 = 1;
const SLOT: u8 = 2;

/// Adds an account without its storage.
pub(super) fn add(sorter: &mut Sorter, added: &AllocAccount) -> Result<(), FileError> {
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
    sorter: &mut Sorter,
    account: &B256,
    slot: &B256,
    value: U256,
) -> Result<(), FileError> {
    let key = [account.as_slice(), &[SLOT], slot.as_slice()].concat();
    sorter.push(&key, &trimmed(&value))
}

/// Builds the state, hands it to `write` in parts that take about `batch_bytes` of memory, and returns its root.
pub(super) fn build(
    mut records: Sorted,
    batch_bytes: usize,
    write: &mut dyn FnMut(&StateDiff) -> Result<(), GenesisFileFault>,
) -> Result<B256, GenesisFileFault> {
    let mut builder = StateBuilder::default();
    let (mut address, mut account) = (Address::ZERO, Account::default());
    let mut last = Vec::new();
    let mut bytes = 0;
    while let Some((key, value)) = records.next()? {
        let field = |name: &str| format!("alloc.{address}{name}");
        let fault = |field, why| Err(GenesisFileFault::field(field, why));
        if key == last {
            // Two spellings of one address or slot.
            let name = if key[32] == ACCOUNT { "" } else { ".storage" };
            return fault(field(name), FieldFault::Twice);
        }
        bytes += ENTRY_BYTES + value.len();
        match key[32] {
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
                let value = read_value(&value).unwrap_or_default();
                builder.slot(B256::from_slice(&key[33..]), value);
            }
        }
        last = key;
        if bytes >= batch_bytes {
            write(&builder.take())?;
            bytes = 0;
        }
    }
    let (root, rest) = builder.finish();
    write(&rest)?;
    Ok(root)
}
