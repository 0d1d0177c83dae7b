//! Reads a genesis of release 0.1 in memory, as that release did. This is the fallback for what the
//! streaming parser refuses: repeated keys, two spellings of a slot, floating-point numbers and
//! long entries.

use std::{fmt, io::BufReader, path::Path, sync::Arc};

use alloy_primitives::B256;
use axolotl_common::{
    genesis::{DEV_ACCOUNTS, GenesisDocument, is_legacy},
    json,
};
use axolotl_files::{FileError, read_if_exists};
use axolotl_ledger::{
    ChainSpec, StateDiff,
    genesis::{history_account, read_address, word_of_text},
    state::account_key,
};
use serde::de::{Deserializer as _, IgnoredAny, MapAccess, Visitor};
use serde_json::{Value, value::RawValue};

use super::{Funds, GenesisFileFault, GenesisHead, PROGRESS, Stamp, open, read_with};
use crate::{
    data_dir::MAX_GENESIS_BYTES, preimages::PreimageCollector, sorter::ExternalSorter,
    state_store::StateStore,
};

/// A genesis of release 0.1 with its state.
pub(super) struct LegacyGenesis {
    spec: Arc<ChainSpec>,
    state: StateDiff,
    file_stamp: Stamp,
}

/// Reads a document that the streaming parser refused with `fault`. Returns that fault unless
/// release 0.1 accepted the document.
pub(super) fn read(
    path: &Path,
    fault: GenesisFileFault,
) -> Result<LegacyGenesis, GenesisFileFault> {
    match fault {
        GenesisFileFault::Line { .. }
        | GenesisFileFault::LongEntry { .. }
        | GenesisFileFault::Field { .. }
            if may_be_legacy(path) =>
        {
            read_in_memory(path).ok_or(fault)
        }
        _ => Err(fault),
    }
}

/// Reads a document of release 0.1 that the streaming parser refuses. Returns `None` for any other
/// document. Call this before loading the state: loading does not sort the text, so it would miss a
/// repeated slot whose last value is zero.
pub(super) fn read_if_stream_refuses(
    path: &Path,
    scratch: &Path,
) -> Result<Option<LegacyGenesis>, GenesisFileFault> {
    if !may_be_legacy(path) {
        return Ok(None);
    }

    match read_with(path, &|| ExternalSorter::new(scratch)) {
        Ok(_) => Ok(None),
        Err(fault) => read(path, fault).map(Some),
    }
}

/// Returns whether a document has the size and the `axolotl` object of release 0.1, without holding
/// its accounts in memory.
fn may_be_legacy(path: &Path) -> bool {
    let read_axolotl_field = || {
        let mut parser = serde_json::Deserializer::from_reader(BufReader::new(open(path).ok()?));
        let field = parser.deserialize_map(LastAxolotlFieldVisitor).ok()??;
        json::from_slice::<Value>(field.get().as_bytes()).ok()
    };

    Stamp::of(path).is_ok_and(|stamp| stamp.file_size_bytes <= MAX_GENESIS_BYTES)
        && read_axolotl_field().is_some_and(|axolotl| is_legacy(&axolotl))
}

/// Finds the last `axolotl` field of a document. A derived `Deserialize` would refuse a document
/// that repeats the field.
struct LastAxolotlFieldVisitor;

impl<'de> Visitor<'de> for LastAxolotlFieldVisitor {
    type Value = Option<Box<RawValue>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a genesis document")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut last = None;
        while let Some(name) = map.next_key::<String>()? {
            if name == "axolotl" {
                last = Some(map.next_value()?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(last)
    }
}

/// Parses the whole document in memory. Returns `None` on any error.
fn read_in_memory(path: &Path) -> Option<LegacyGenesis> {
    let stamp = Stamp::of(path).ok()?;
    let text = read_if_exists(path, MAX_GENESIS_BYTES).ok()??;
    let document = GenesisDocument::parse(&text).ok()?;
    let (spec, state) = ChainSpec::of_existing_chain(document).ok()?;
    Some(LegacyGenesis {
        spec,
        state,
        file_stamp: stamp,
    })
}

/// Returns the members of an object.
fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

impl LegacyGenesis {
    /// Returns the genesis without its accounts.
    pub(super) fn head(&self) -> Result<GenesisHead, GenesisFileFault> {
        let full_document = &self.spec.genesis;
        let accounts = &self.state.accounts;
        let balances = || accounts.values().flatten().map(|account| account.balance);
        let funds = Funds {
            funded_account_count: balances().filter(|wei| !wei.is_zero()).count(),
            total_balance_wei: balances().sum(),
            has_dev_accounts: DEV_ACCOUNTS.into_iter().any(|name| {
                read_address(name)
                    .is_ok_and(|address| accounts.contains_key(&account_key(&address)))
            }),
        };

        let fields = members(full_document.value())
            .filter(|(name, _)| name.as_str() != "alloc")
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        Ok(GenesisHead {
            document: GenesisDocument::without_alloc(Value::Object(fields), full_document.hash())?,
            state_root: self.spec.genesis_block.header.state_root,
            balance_totals: funds,
            hashed_text_prefix: None,
            file_stamp: self.file_stamp,
        })
    }

    /// Writes the state to `store`, and returns the state root.
    pub(super) fn store(&self, store: &StateStore) -> Result<B256, GenesisFileFault> {
        store.add_copied(std::slice::from_ref(&self.state), PROGRESS)?;
        Ok(self.spec.genesis_block.header.state_root)
    }

    /// Returns the addresses and slots of the document.
    pub(super) fn preimages(&self, scratch: &Path) -> Result<PreimageCollector, FileError> {
        let mut preimages = PreimageCollector::new(scratch);
        preimages.add(&history_account().address, None)?;
        for (name, account) in members(&self.spec.genesis.value()["alloc"]) {
            let address = read_address(name).expect("the ledger has read the address");
            preimages.add(&address, None)?;
            for (slot, _) in members(&account["storage"]) {
                let slot = word_of_text(slot).expect("the ledger has read the slot");
                preimages.add_slot(&account_key(&address), slot.into())?;
            }
        }
        Ok(preimages)
    }
}
