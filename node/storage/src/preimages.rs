//! Addresses and slots, sorted on disk by their hashes, which are the keys of the state.

use std::path::Path;

use alloy_primitives::{Address, B256, U256};
use axolotl_files::FileError;
use axolotl_ledger::state::{account_key, slot_key};

use crate::sorter::{Record, Sorted, Sorter};

/// Takes addresses and slots in any order, and any number of times.
#[derive(Debug)]
pub struct Preimages(Sorter);

impl Preimages {
    pub(crate) fn new(directory: &Path) -> Self {
        Self(Sorter::new(directory))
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
        let next = rest.next()?;
        Ok(SortedPreimages { next, rest })
    }
}

/// Accounts in the order of their keys, each followed by its slots in the order of theirs; none twice.
pub struct SortedPreimages {
    next: Option<Record>,
    rest: Sorted,
}

impl SortedPreimages {
    /// Returns key and address of the next account. Skips the slots that were not read.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn next_account(&mut self) -> Result<Option<(B256, Address)>, FileError> {
        while let Some((key, address)) = self.next_under(&[])? {
            if key.len() == B256::len_bytes() {
                return Ok(Some((
                    B256::from_slice(&key),
                    Address::from_slice(&address),
                )));
            }
        }
        Ok(None)
    }

    /// Returns key and number of the next slot of `account`, which [`Self::next_account`] returned last.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn next_slot(&mut self, account: &B256) -> Result<Option<(B256, B256)>, FileError> {
        let next = self.next_under(account.as_slice())?;
        Ok(next.map(|(key, slot)| (B256::from_slice(&key[32..]), B256::from_slice(&slot))))
    }

    /// Takes the next record and its repetitions, if its key has this prefix.
    fn next_under(&mut self, prefix: &[u8]) -> Result<Option<Record>, FileError> {
        let taken = self.next.take_if(|(key, _)| key.starts_with(prefix));
        if taken.is_some() {
            self.next = self.rest.next()?;
            while self.next == taken {
                self.next = self.rest.next()?;
            }
        }
        Ok(taken)
    }
}
