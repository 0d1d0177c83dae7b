//! The text of `geth dump`: a line with the state root and, unlike geth's, the block; then a line for each account, in the order of their keys.
//!
//! A line may have millions of slots, so it is written piece by piece. No value needs escaping.

use std::io::{BufWriter, Write};

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, hex, keccak256};
use axolotl_ledger::{
    Account, FlatState,
    state::{AccountsRoot, StorageRoot},
};
use axolotl_storage::preimages::SortedPreimages;

use super::{DumpContents, DumpError};

/// Writes a state, and checks what was written against the root in `header`. Reports the number of accounts and slots.
pub(super) fn write(
    state: &dyn FlatState,
    header: &Header,
    preimages: SortedPreimages,
    out: &mut dyn Write,
    report: &mut dyn FnMut(u64),
) -> Result<DumpContents, DumpError> {
    let mut lines = Lines {
        state,
        preimages,
        out: BufWriter::new(out),
        contents: DumpContents::default(),
        report,
    };
    let expected = header.state_root;
    writeln!(
        lines.out,
        r#"{{"root":"{expected}","head":{{"number":{},"hash":"{}","timestamp":{}}}}}"#,
        header.number,
        header.hash_slow(),
        header.timestamp
    )?;
    let mut root = AccountsRoot::default();
    while let Some((key, address)) = lines.preimages.next_account()? {
        if let Some(account) = state.account(&key)? {
            root.push(key, lines.account(key, address, account)?);
        }
    }
    let found = root.finish();
    if found != expected {
        return Err(DumpError::Root { found, expected });
    }
    lines.out.flush()?;
    Ok(lines.contents)
}

struct Lines<'a, W> {
    state: &'a dyn FlatState,
    preimages: SortedPreimages,
    out: W,
    contents: DumpContents,
    report: &'a mut dyn FnMut(u64),
}

impl<W: Write> Lines<'_, W> {
    /// Writes an account, and returns it with the hashes of the code and storage that were written.
    fn account(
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
        account.storage_root = self.storage(&key)?;
        writeln!(self.out, r#","address":"{address:#x}","key":"{key}"}}"#)?;
        self.contents.accounts += 1;
        self.report_progress();
        Ok(account)
    }

    /// Writes the field `storage`, unless it is empty, and returns its root.
    fn storage(&mut self, account: &B256) -> Result<B256, DumpError> {
        let mut root = StorageRoot::default();
        let mut is_open = false;
        while let Some((key, slot)) = self.preimages.next_slot(account)? {
            let value = self.state.storage(account, &key)?;
            if value.is_zero() {
                continue;
            }
            let before = if is_open { "," } else { r#","storage":{"# };
            is_open = true;
            let digits = hex::encode(value.to_be_bytes_trimmed_vec());
            write!(self.out, r#"{before}"{slot}":"{digits}""#)?;
            root.push(key, value);
            self.contents.slots += 1;
            self.report_progress();
        }
        if is_open {
            self.out.write_all(b"}")?;
        }
        Ok(root.finish())
    }

    fn report_progress(&mut self) {
        (self.report)(self.contents.accounts + self.contents.slots);
    }
}
