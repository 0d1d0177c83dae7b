//! The addresses and slots that the old state may hold. A superfluous key costs only a read.

use std::{iter, path::Path};

use alloy_eips::{
    eip2935::{HISTORY_SERVE_WINDOW, HISTORY_STORAGE_ADDRESS},
    eip4788::BEACON_ROOTS_ADDRESS,
    eip7002::WITHDRAWAL_REQUEST_PREDEPLOY_ADDRESS,
    eip7251::CONSOLIDATION_REQUEST_PREDEPLOY_ADDRESS,
};
use alloy_primitives::{Address, B256, U256};
use axolotl_common::{Epoch, Origin, membership::RecordKind, registry_api::PastEpochChange};
use axolotl_files::FileError;
use axolotl_ledger::{
    forks::FORKS_ADDRESS,
    genesis::read_address,
    permissions::{PERMISSIONS_ADDRESS, REPLACEABLE_SLOT},
};
use axolotl_storage::sorter::ExternalSorter;
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::import::{
    InputFile,
    accounts::{AccountCollector, OldStateEntry},
    in_file,
    old_node::OldNode,
    own, reader,
};

/// The slots of the beacon roots contract, which has two ring buffers (EIP-4788).
const BEACON_ROOT_SLOTS: u64 = 2 * 8191;
/// Excess, count, head and tail of a request queue (EIP-7002, EIP-7251).
const QUEUE_SLOTS: u64 = 4;

/// An account, or one of its slots. An account sorts before its slots, also when encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Key {
    pub(super) address: Address,
    pub(super) slot: Option<B256>,
}

impl Key {
    pub(super) const BYTES: usize = 20 + 1 + 32;

    /// Returns the keys of an account and of these slots.
    pub(super) fn all(
        address: Address,
        slots: impl IntoIterator<Item = B256>,
    ) -> impl Iterator<Item = Self> {
        iter::once(None)
            .chain(slots.into_iter().map(Some))
            .map(move |slot| Self { address, slot })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        [
            self.address.as_slice(),
            &[self.slot.is_some().into()],
            self.slot.unwrap_or_default().as_slice(),
        ]
        .concat()
    }

    /// Reads [`Self::BYTES`] bytes.
    pub(super) fn decode(record: &[u8]) -> Self {
        Self {
            address: Address::from_slice(&record[..20]),
            slot: (record[20] != 0).then(|| B256::from_slice(&record[21..])),
        }
    }
}

/// Collects keys on disk. They may be added in any order, and more than once.
pub(super) struct StateKeyCollector {
    sorter: ExternalSorter,
    /// Includes duplicates.
    added_count: u64,
}

impl StateKeyCollector {
    pub(super) fn new(scratch: &Path) -> Self {
        Self {
            sorter: ExternalSorter::new(scratch),
            added_count: 0,
        }
    }

    pub(super) fn add(&mut self, key: Key) -> Result<(), FileError> {
        self.added_count += 1;
        self.sorter.push(&key.encode(), &[])
    }

    fn add_account(
        &mut self,
        address: Address,
        slots: impl IntoIterator<Item = B256>,
    ) -> Result<(), FileError> {
        Key::all(address, slots).try_for_each(|key| self.add(key))
    }

    /// Adds the keys that neither blocks nor traces reveal up to block `head`: those of the system
    /// contracts and of the genesis. Returns the origin of the old chain.
    pub(super) fn add_untraced(
        &mut self,
        node: &OldNode,
        genesis: Option<InputFile<'_>>,
        head: u64,
        scratch: &Path,
        progress: &ProgressBar,
    ) -> anyhow::Result<Origin> {
        for (address, slots) in [
            (
                HISTORY_STORAGE_ADDRESS,
                head.min(HISTORY_SERVE_WINDOW as u64),
            ),
            (BEACON_ROOTS_ADDRESS, BEACON_ROOT_SLOTS),
            (WITHDRAWAL_REQUEST_PREDEPLOY_ADDRESS, QUEUE_SLOTS),
            (CONSOLIDATION_REQUEST_PREDEPLOY_ADDRESS, QUEUE_SLOTS),
            (FORKS_ADDRESS, own::SCHEDULE_SLOTS.into()),
        ] {
            self.add_account(address, (0..slots).map(|slot| B256::from(U256::from(slot))))?;
        }

        let Some(mut genesis) = genesis else {
            return Ok(Origin::ZERO);
        };
        let mut accounts = AccountCollector::new(scratch);
        let document = reader::read_genesis(genesis.text(progress), &mut accounts, false)
            .map_err(|error| in_file(error, Some(&genesis.name)))?;
        accounts.for_each(|entry| {
            let (address, slot) = match entry {
                OldStateEntry::Account(account) => (account.address, None),
                OldStateEntry::Slot(address, slot, _) => (address, Some(slot)),
            };
            Ok(self.add(Key { address, slot })?)
        })?;

        if own::is_axolotl_genesis(&document) {
            self.add_administrators(node)?;
        }
        let document = Value::Object(document);
        self.add_addresses_in(&document)?;
        Ok(Origin::of_document(&document).unwrap_or_default())
    }

    /// Adds every address among the settings, because a setting may name a beneficiary of block
    /// rewards that is not the block's `miner`.
    fn add_addresses_in(&mut self, settings: &Value) -> Result<(), FileError> {
        match settings {
            Value::String(text) => {
                read_address(text.trim()).map_or(Ok(()), |address| self.add_account(address, []))
            }
            Value::Array(items) => items
                .iter()
                .try_for_each(|item| self.add_addresses_in(item)),
            Value::Object(fields) => fields
                .values()
                .try_for_each(|field| self.add_addresses_in(field)),
            _ => Ok(()),
        }
    }

    /// Adds the slots of the roles that the epoch records of an Axolotl chain granted.
    fn add_administrators(&mut self, node: &OldNode) -> anyhow::Result<()> {
        self.add_account(PERMISSIONS_ADDRESS, [B256::from(REPLACEABLE_SLOT)])?;

        let mut after = Epoch(0);
        loop {
            let page: Vec<PastEpochChange> =
                node.get("axolotl_getEpochRecords", &json!([after]))?;
            for past in &page {
                if let RecordKind::Params(change) = &past.signed_record.record.kind
                    && let Some(roles) = change
                        .request()
                        .and_then(|request| request.new_values.administrator_changes())
                {
                    let slots = roles
                        .accounts_to_grant
                        .iter()
                        .map(|account| Address::new(account.0).into_word());
                    self.add_account(PERMISSIONS_ADDRESS, slots)?;
                }
            }

            match page.last() {
                Some(last) if last.epoch > after => after = last.epoch,
                _ => return Ok(()),
            }
        }
    }

    /// Returns the keys above `last` in order, each once.
    pub(super) fn sorted_after(
        self,
        mut last: Option<Key>,
        progress: &ProgressBar,
    ) -> Result<impl Iterator<Item = Result<Key, FileError>>, FileError> {
        progress.set_length(self.added_count);
        let mut sorted = self.sorter.sorted()?;
        let records = iter::from_fn(move || sorted.next().transpose()).inspect(|_| progress.inc(1));
        let keys = records.map(|record| record.map(|(key, _)| Key::decode(&key)));

        // The keys are sorted, so one comparison skips both duplicates and keys up to `last`.
        Ok(keys.filter(move |key| {
            let Ok(key) = key else { return true };
            let is_new = Some(*key) > last;
            last = last.max(Some(*key));
            is_new
        }))
    }
}
