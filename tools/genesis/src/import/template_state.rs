//! Reads accounts back from a template, for `axolotl genesis verify`.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::Path,
};

use alloy_primitives::{Address, B256, U256};
use indicatif::ProgressBar;
use serde_json::{Value, json};

use super::{
    InputFile,
    accounts::{AccountCollector, OldStateEntry},
    in_file, reader,
};

/// A value of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StateKey {
    Balance(Address),
    Nonce(Address),
    Code(Address),
    Slot(Address, B256),
}

/// Some values of a template's state.
pub(crate) struct TemplateState(BTreeMap<StateKey, Value>);

impl TemplateState {
    /// Reads the values that are `wanted`. The whole state may not fit in memory.
    pub(crate) fn read(
        template: &Path,
        wanted: &BTreeSet<StateKey>,
        progress: &ProgressBar,
    ) -> anyhow::Result<Self> {
        let mut values = BTreeMap::new();
        let mut keep = |key: StateKey, value: &dyn Fn() -> Value| {
            if wanted.contains(&key) {
                values.insert(key, value());
            }
        };

        for_each_entry(template, progress, |entry| match entry {
            OldStateEntry::Account(account) => {
                let address = account.address;
                keep(StateKey::Balance(address), &|| json!(account.balance));
                keep(StateKey::Nonce(address), &|| {
                    json!(U256::from(account.nonce))
                });
                keep(StateKey::Code(address), &|| json!(account.code));
            }
            OldStateEntry::Slot(address, slot, value) => {
                keep(StateKey::Slot(address, slot), &|| json!(value));
            }
        })?;
        Ok(Self(values))
    }

    /// Returns a wanted value as JSON-RPC would.
    pub(crate) fn get(&self, key: StateKey) -> Value {
        match (self.0.get(&key), key) {
            (Some(value), _) => value.clone(),
            (None, StateKey::Code(_)) => json!("0x"),
            (None, _) => json!(U256::ZERO),
        }
    }
}

/// Visits each account of a template, and then each of its slots.
pub(crate) fn for_each_key(
    template: &Path,
    progress: &ProgressBar,
    mut visit: impl FnMut(Address, Option<B256>),
) -> anyhow::Result<()> {
    for_each_entry(template, progress, |entry| match entry {
        OldStateEntry::Account(account) => visit(account.address, None),
        OldStateEntry::Slot(address, slot, _) => visit(address, Some(slot)),
    })
}

fn for_each_entry(
    template: &Path,
    progress: &ProgressBar,
    mut visit: impl FnMut(OldStateEntry),
) -> anyhow::Result<()> {
    let mut input = InputFile::open(template)?;
    let mut accounts = AccountCollector::new(&env::temp_dir());
    reader::read_genesis(input.text(progress), &mut accounts, false)
        .map_err(|error| in_file(error, Some(&input.name)))?;

    accounts.for_each(|entry| {
        visit(entry);
        Ok(())
    })
}
