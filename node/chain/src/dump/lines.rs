//! The text format of `geth dump`: one JSON object per line.
//!
//! The first line has the state root and, unlike geth's, identifies the block. A line for each
//! account follows, in the order of the accounts' hashed addresses.
//!
//! An account may have millions of slots, so its line is written piece by piece instead of being
//! built in memory. No value needs escaping.

use std::io::{BufWriter, Write};

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, hex, keccak256};
use axolotl_ledger::{
    Account, FlatState,
    state::{StateRootBuilder, StorageRootBuilder},
};
use axolotl_storage::preimages::SortedPreimages;

use super::{DumpError, StateDumpCounts};

/// Writes a state, and checks the output against the state root in `header`. Calls `report` with
/// the number of accounts and slots that are written so far.
pub(super) fn write(
    state: &dyn FlatState,
    header: &Header,
    preimages: SortedPreimages,
    out: &mut dyn Write,
    report: &mut dyn FnMut(u64),
) -> Result<StateDumpCounts, DumpError> {
    let mut writer = DumpLineWriter {
        state,
        preimages,
        out: BufWriter::new(out),
        written_counts: StateDumpCounts::default(),
        report_progress: report,
    };

    let expected = header.state_root;
    writeln!(
        writer.out,
        r#"{{"root":"{expected}","head":{{"number":{},"hash":"{}","timestamp":{}}}}}"#,
        header.number,
        header.hash_slow(),
        header.timestamp
    )?;

    // `preimages` lists the address of every account that ever existed, so skip the accounts that
    // have since been deleted from the state.
    let mut state_root = StateRootBuilder::default();
    while let Some((key, address)) = writer.preimages.next_account()? {
        if let Some(account) = state.account(&key)? {
            let written_account = writer.write_account(key, address, account)?;
            state_root.push(key, written_account);
        }
    }

    let found = state_root.finish();
    if found != expected {
        return Err(DumpError::RootMismatch { found, expected });
    }
    writer.out.flush()?;
    Ok(writer.written_counts)
}

/// Writes the lines of accounts, and counts what it has written.
struct DumpLineWriter<'a, W> {
    state: &'a dyn FlatState,
    preimages: SortedPreimages,
    out: W,
    written_counts: StateDumpCounts,
    report_progress: &'a mut dyn FnMut(u64),
}

impl<W: Write> DumpLineWriter<'_, W> {
    /// Writes the line of an account. Returns the account with its code hash and storage root
    /// recomputed from the output, so that an omission changes the state root.
    fn write_account(
        &mut self,
        key: B256,
        address: Address,
        mut account: Account,
    ) -> Result<Account, DumpError> {
        write!(
            self.out,
            r#"{{"balance":"{}","nonce":{},"root":"{}","codeHash":"{}""#,
            account.balance, account.nonce, account.storage_root, account.code_hash
        )?;

        if account.has_code() {
            let code = self.state.code(&account.code_hash)?.unwrap_or_default();
            write!(self.out, r#","code":"{code}""#)?;
            account.code_hash = keccak256(&code);
        }
        account.storage_root = self.write_storage(&key)?;
        writeln!(self.out, r#","address":"{address:#x}","key":"{key}"}}"#)?;

        self.written_counts.accounts += 1;
        self.report_progress();
        Ok(account)
    }

    /// Writes an account's field `storage`, unless it is empty. Returns the storage root.
    fn write_storage(&mut self, account_key: &B256) -> Result<B256, DumpError> {
        let mut storage_root = StorageRootBuilder::default();
        let mut has_opened_field = false;

        while let Some((key, slot)) = self.preimages.next_slot(account_key)? {
            // `preimages` lists every slot that was ever written, so skip those that are now zero.
            let value = self.state.storage(account_key, &key)?;
            if value.is_zero() {
                continue;
            }

            let prefix = if has_opened_field {
                ","
            } else {
                r#","storage":{"#
            };
            has_opened_field = true;
            let digits = hex::encode(value.to_be_bytes_trimmed_vec());
            write!(self.out, r#"{prefix}"{slot}":"{digits}""#)?;

            storage_root.push(key, value);
            self.written_counts.storage_slots += 1;
            self.report_progress();
        }

        if has_opened_field {
            self.out.write_all(b"}")?;
        }
        Ok(storage_root.finish())
    }

    fn report_progress(&mut self) {
        (self.report_progress)(self.written_counts.accounts + self.written_counts.storage_slots);
    }
}
