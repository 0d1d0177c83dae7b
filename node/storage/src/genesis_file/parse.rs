//! Reads the text of a document as a stream, and hands its accounts and slots to the sorters.

use std::{fmt, io::Read, rc::Rc};

use alloy_primitives::{Address, B256};
use axolotl_common::{
    genesis::{DEV_ACCOUNTS, check_numbers},
    json,
};
use axolotl_files::FileError;
use axolotl_ledger::{
    ACCOUNT_FIELDS, FieldFault, GenesisError,
    genesis::{AllocAccount, history_account, read_account, read_address, read_slot, word_of_text},
    permissions::{PERMISSIONS_ADDRESS, is_administrator},
    standard_contracts::{self, StandardContract},
    state::account_key,
};
use serde::de::{DeserializeSeed, Deserializer as _, Error, MapAccess, Visitor};
use serde_json::{Map, Value, value::RawValue};

use super::{
    Funds, GenesisFileFault, accounts, canonical,
    meter::{EntrySizeMeter, next_name, without_position},
};
use crate::{preimages::PreimageCollector, sorter::ExternalSorter};

/// The contents of a parsed genesis document.
pub(super) struct ParsedGenesis {
    /// The fields of the document; `alloc` is null.
    pub(super) fields: Map<String, Value>,
    /// Accounts, code and slots by their keys in the state.
    pub(super) state_entries: ExternalSorter,
    /// The accounts' text by their names in `alloc`, if the caller passed a sorter for it.
    pub(super) account_texts: Option<ExternalSorter>,
    /// The unhashed addresses and slots, if the caller asked for them.
    pub(super) preimages: Option<PreimageCollector>,
    pub(super) balance_totals: Funds,
    /// Whether the permissions contract is among the accounts.
    pub(super) has_permissions_contract: bool,
    /// The standard contracts whose addresses have code.
    pub(super) standard_contracts: Vec<StandardContract>,
    /// Path of the first field of an account that the ledger does not read.
    pub(super) first_unknown_field: Option<String>,
}

/// Parses a genesis document. Adds its state to `accounts`, and its accounts' text to `texts`.
pub(super) fn parse(
    file: impl Read,
    accounts: ExternalSorter,
    texts: Option<ExternalSorter>,
) -> Result<ParsedGenesis, GenesisFileFault> {
    parse_with(file, accounts, texts, None)
}

/// Parses a document like [`parse`], and also adds its addresses and slots to `preimages`.
pub(super) fn parse_with(
    file: impl Read,
    accounts: ExternalSorter,
    texts: Option<ExternalSorter>,
    preimages: Option<PreimageCollector>,
) -> Result<ParsedGenesis, GenesisFileFault> {
    let (meter, metered) = EntrySizeMeter::wrap(file);
    let mut state = GenesisParseState {
        meter: Rc::clone(&meter),
        state_entries: accounts,
        account_texts: texts,
        preimages,
        balance_totals: Funds::default(),
        block_hash_history_account: history_account(),
        has_block_hash_history_account: false,
        permissions_account_key: account_key(&PERMISSIONS_ADDRESS),
        has_permissions_contract: false,
        standard_contracts: Vec::new(),
        has_administrator: false,
        first_unknown_field: None,
        dev_accounts: DEV_ACCOUNTS.iter().filter_map(|a| a.parse().ok()).collect(),
        disk_error: None,
    };

    let mut parser = serde_json::Deserializer::from_reader(metered);
    let fields = parser
        .deserialize_map(GenesisDocumentVisitor(&mut state))
        .and_then(|fields| parser.end().map(|()| fields))
        .map_err(|error| to_fault(error, state.disk_error.take(), &meter))?;

    if !fields.contains_key("alloc") {
        let field = "alloc".to_owned();
        return Err(GenesisFileFault::field(field, FieldFault::Missing));
    }
    let permissions = fields
        .get("axolotl")
        .and_then(|axolotl| axolotl.get("permissions"));
    let has_permissions = permissions == Some(&Value::Bool(true));
    if has_permissions && !state.has_administrator {
        let field = "alloc".to_owned();
        return Err(GenesisFileFault::field(field, FieldFault::NoAdministrator));
    }

    if !state.has_block_hash_history_account {
        accounts::add(&mut state.state_entries, &state.block_hash_history_account)?;
        if let Some(preimages) = &mut state.preimages {
            preimages.add(&state.block_hash_history_account.address, None)?;
        }
    }

    Ok(ParsedGenesis {
        fields,
        state_entries: state.state_entries,
        account_texts: state.account_texts,
        preimages: state.preimages,
        balance_totals: state.balance_totals,
        has_permissions_contract: state.has_permissions_contract,
        standard_contracts: state.standard_contracts,
        first_unknown_field: state.first_unknown_field,
    })
}

/// Returns why parsing failed. Disk errors and overlong entries are checked first, because the
/// parser reports them only as errors of its input.
fn to_fault(
    error: serde_json::Error,
    disk_error: Option<FileError>,
    meter: &EntrySizeMeter,
) -> GenesisFileFault {
    if let Some(disk_error) = disk_error {
        return disk_error.into();
    }

    let line = meter.line();
    if meter.is_exceeded() {
        return GenesisFileFault::LongEntry { line };
    }
    if error.is_eof() {
        return GenesisFileFault::Cut { line };
    }

    let line = if error.is_io() { line } else { error.line() };
    let detail = without_position(&error);
    GenesisFileFault::Line { line, detail }
}

/// What is collected while a document is read.
struct GenesisParseState {
    meter: Rc<EntrySizeMeter>,
    state_entries: ExternalSorter,
    account_texts: Option<ExternalSorter>,
    preimages: Option<PreimageCollector>,
    balance_totals: Funds,
    /// The account of the block hash history contract, which is added if the document lacks it.
    block_hash_history_account: AllocAccount,
    has_block_hash_history_account: bool,
    /// Key of the contract that holds the permissions.
    permissions_account_key: B256,
    has_permissions_contract: bool,
    standard_contracts: Vec<StandardContract>,
    has_administrator: bool,
    first_unknown_field: Option<String>,
    dev_accounts: Vec<Address>,
    /// The disk error that stopped the parser. A serde error could carry only its text.
    disk_error: Option<FileError>,
}

impl GenesisParseState {
    /// Begins a new entry, which resets the meter's size limit.
    fn next_entry(&self) {
        self.meter.next_entry();
    }

    /// Saves the error of a failed write, and returns a serde error that stops the parser.
    fn check_write<E: Error>(&mut self, result: Result<(), FileError>) -> Result<(), E> {
        result.map_err(|error| {
            self.disk_error = Some(error);
            E::custom("the disk failed")
        })
    }

    /// Adds an account whose slots were added before.
    fn add_account<E: Error>(&mut self, name: &str, fields: &Map<String, Value>) -> Result<(), E> {
        let parsed = read_account(name, fields).map_err(|error| E::custom(join_faults(&error)))?;
        let AllocAccount {
            address, account, ..
        } = &parsed;

        let sum = self
            .balance_totals
            .total_balance_wei
            .checked_add(account.balance);
        self.balance_totals.total_balance_wei =
            sum.ok_or_else(|| field_error::<E>(format!("alloc.{name}"), FieldFault::Supply))?;
        self.balance_totals.funded_account_count += usize::from(!account.balance.is_zero());
        self.balance_totals.has_dev_accounts |= self.dev_accounts.contains(address);

        self.has_block_hash_history_account |= *address == self.block_hash_history_account.address;
        self.has_permissions_contract |= *address == PERMISSIONS_ADDRESS;
        let standard_contract = standard_contracts::ALL
            .into_iter()
            .find(|contract| contract.address == *address);
        self.standard_contracts
            .extend(standard_contract.filter(|_| account.has_code()));

        if self.first_unknown_field.is_none() {
            self.first_unknown_field = fields
                .keys()
                .find(|field| !ACCOUNT_FIELDS.contains(&field.as_str()))
                .map(|field| format!("alloc.{name}.{field}"));
        }

        if let Some(preimages) = &mut self.preimages {
            let added = preimages.add(address, None);
            self.check_write::<E>(added)?;
        }
        let added = accounts::add(&mut self.state_entries, &parsed);
        self.check_write::<E>(added)?;
        match &mut self.account_texts {
            None => Ok(()),
            Some(texts) => {
                let added = canonical::add_account(texts, name, fields);
                self.check_write(added)
            }
        }
    }

    /// Adds a slot of an account.
    fn add_slot<E: Error>(
        &mut self,
        (name, key): (&str, &B256),
        slot: &str,
        value: &Value,
    ) -> Result<(), E> {
        let parsed = read_slot(slot, value)
            .map_err(|why| field_error::<E>(format!("alloc.{name}.storage.{slot}"), why))?;

        if let Some(preimages) = &mut self.preimages
            && let Ok(slot) = word_of_text(slot)
        {
            let added = preimages.add_slot(key, slot.into());
            self.check_write::<E>(added)?;
        }

        if let Some((slot, value)) = parsed {
            self.has_administrator |=
                *key == self.permissions_account_key && is_administrator(&slot, value);
            let added = accounts::add_slot(&mut self.state_entries, key, &slot, value);
            self.check_write::<E>(added)?;
        }
        match &mut self.account_texts {
            None => Ok(()),
            Some(texts) => {
                let added = canonical::add_slot(texts, name, slot, value);
                self.check_write(added)
            }
        }
    }
}

/// Returns a serde error that names the faulty field.
fn field_error<E: Error>(field: impl fmt::Display, why: FieldFault) -> E {
    E::custom(format_args!("{field}: {why}"))
}

/// Returns all faults of `error` in one line.
fn join_faults(error: &GenesisError) -> String {
    error
        .0
        .iter()
        .map(|fault| format!("{}: {}", fault.field, fault.why))
        .collect::<Vec<_>>()
        .join("; ")
}

/// Reads the value of a field into memory.
fn next_value<'de, A: MapAccess<'de>>(map: &mut A) -> Result<Value, A::Error> {
    let text: Box<RawValue> = map.next_value()?;
    let value = json::dense_value(text.get().as_bytes())
        .map_err(|error| A::Error::custom(without_position(&error)))?;
    check_numbers(&value).map_err(A::Error::custom)?;
    Ok(value)
}

/// Visits the whole document.
struct GenesisDocumentVisitor<'a>(&'a mut GenesisParseState);

impl<'de> Visitor<'de> for GenesisDocumentVisitor<'_> {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a genesis document")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Map::new();
        while let Some(name) = next_name(&mut map, &fields)? {
            self.0.next_entry();
            let value = if name == "alloc" {
                map.next_value_seed(GenesisAllocVisitor(self.0))?;
                Value::Null
            } else {
                next_value(&mut map)?
            };
            fields.insert(name, value);
            self.0.next_entry();
        }
        Ok(fields)
    }
}

/// Visits `alloc`, the object that holds all accounts.
struct GenesisAllocVisitor<'a>(&'a mut GenesisParseState);

impl<'de> DeserializeSeed<'de> for GenesisAllocVisitor<'_> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for GenesisAllocVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the accounts in `alloc`, an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            self.0.next_entry();
            let address = read_address(&name)
                .map_err(|why| field_error::<A::Error>(format!("alloc.{name}"), why))?;
            map.next_value_seed(GenesisAccountVisitor {
                parse_state: self.0,
                address_text: &name,
                hashed_address: account_key(&address),
            })?;
            self.0.next_entry();
        }
        Ok(())
    }
}

/// Visits one account.
struct GenesisAccountVisitor<'a> {
    parse_state: &'a mut GenesisParseState,
    address_text: &'a str,
    hashed_address: B256,
}

impl<'de> DeserializeSeed<'de> for GenesisAccountVisitor<'_> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for GenesisAccountVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the account {}, an object", self.address_text)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut fields = Map::new();
        while let Some(field) = next_name(&mut map, &fields)? {
            let value = if field == "storage" {
                // Storage may be of any size, so each slot is metered as an entry of its own.
                let meter = Rc::clone(&self.parse_state.meter);
                meter.without_counting(|| {
                    map.next_value_seed(GenesisStorageVisitor {
                        parse_state: self.parse_state,
                        address_text: self.address_text,
                        hashed_address: &self.hashed_address,
                    })
                })?
            } else {
                next_value(&mut map)?
            };
            fields.insert(field, value);
        }
        self.parse_state.add_account(self.address_text, &fields)
    }
}

/// Visits the storage of an account. The slots go to the sorters, so the result is only an empty
/// object as a placeholder.
struct GenesisStorageVisitor<'a> {
    parse_state: &'a mut GenesisParseState,
    address_text: &'a str,
    hashed_address: &'a B256,
}

impl<'de> DeserializeSeed<'de> for GenesisStorageVisitor<'_> {
    type Value = Value;

    fn deserialize<D: serde::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for GenesisStorageVisitor<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the storage of {}, an object", self.address_text)
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        self.parse_state.next_entry();
        while let Some(slot) = map.next_key::<String>()? {
            let value = next_value(&mut map)?;
            self.parse_state
                .add_slot((self.address_text, self.hashed_address), &slot, &value)?;
            self.parse_state.next_entry();
        }
        Ok(Value::Object(Map::new()))
    }
}
