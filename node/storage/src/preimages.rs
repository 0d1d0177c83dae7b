//! Addresses and slots, sorted on disk by their hashes, which are the keys of the state.

use std::path::Path;

use alloy_primitives::{Address, B256, U256};
use axolotl_files::FileError;
use axolotl_ledger::state::{account_key, slot_key};

use crate::sorter::{ExternalSorter, Record, SortedRecords};

/// Collects addresses and slots, the preimages of the state's hashed keys. They may be added in any
/// order, and more than once.
#[derive(Debug)]
pub struct PreimageCollector(ExternalSorter);

impl PreimageCollector {
    pub(crate) fn new(directory: &Path) -> Self {
        Self(ExternalSorter::new(directory))
    }

    /// Adds an account, or one of its slots.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn add(&mut self, address: &Address, slot: Option<U256>) -> Result<(), FileError> {
        let account = account_key(address);
        match slot {
            None => self.0.push(account.as_slice(), address.as_slice()),
            Some(slot) => self.add_slot(&account, slot),
        }
    }

    /// Adds a slot of the account with this key.
    pub(crate) fn add_slot(&mut self, account: &B256, slot: U256) -> Result<(), FileError> {
        let key = [account.0, slot_key(&slot).0].concat();
        self.0.push(&key, &slot.to_be_bytes::<32>())
    }

    /// Returns what was added, in the order of the keys.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn sorted(self) -> Result<SortedPreimages, FileError> {
        let mut rest = self.0.sorted()?;
        let peeked = rest.next()?;
        Ok(SortedPreimages { peeked, rest })
    }
}

/// Yields accounts in key order, each followed by its slots in key order, without duplicates.
pub struct SortedPreimages {
    peeked: Option<Record>,
    rest: SortedRecords,
}

impl SortedPreimages {
    /// Returns the key and address of the next account. Skips any unread slots of the previous one.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn next_account(&mut self) -> Result<Option<(B256, Address)>, FileError> {
        while let Some((key, address)) = self.take_with_prefix(&[])? {
            // A slot has a longer key: its account's key followed by its own.
            if key.len() == B256::len_bytes() {
                return Ok(Some((
                    B256::from_slice(&key),
                    Address::from_slice(&address),
                )));
            }
        }
        Ok(None)
    }

    /// Returns the key and number of the next slot of `account`, which must be the account that
    /// [`Self::next_account`] returned last.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn next_slot(&mut self, account: &B256) -> Result<Option<(B256, B256)>, FileError> {
        let next = self.take_with_prefix(account.as_slice())?;
        Ok(next.map(|(key, slot)| (B256::from_slice(&key[32..]), B256::from_slice(&slot))))
    }

    /// Returns the next record if its key starts with `prefix`, and skips its duplicates.
    fn take_with_prefix(&mut self, prefix: &[u8]) -> Result<Option<Record>, FileError> {
        let taken = self.peeked.take_if(|(key, _)| key.starts_with(prefix));
        if taken.is_some() {
            self.peeked = self.rest.next()?;
            while self.peeked == taken {
                self.peeked = self.rest.next()?;
            }
        }
        Ok(taken)
    }
}
