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
    meter::{Meter, next_name, without_position},
};
use crate::{preimages::Preimages, sorter::Sorter};

/// What a document holds.
pub(super) struct Parsed {
    /// The fields of the document; `alloc` is null.
    pub(super) fields: Map<String, Value>,
    /// Accounts, code and slots by their keys in the state.
    pub(super) accounts: Sorter,
    /// Text of the accounts by name, if it was asked for.
    pub(super) texts: Option<Sorter>,
    /// Addresses and slots, if they were asked for.
    pub(super) preimages: Option<Preimages>,
    pub(super) funds: Funds,
    /// Whether the permissions contract is among the accounts.
    pub(super) has_roles: bool,
    /// The standard contracts whose addresses have code.
    pub(super) standard_contracts: Vec<StandardContract>,
    /// Path of the first field of an account that the ledger does not read.
    pub(super) unknown_field: Option<String>,
}

/// Reads a document.
pub(super) fn parse(
    file: impl Read,
    accounts: Sorter,
    texts: Option<Sorter>,
) -> Result<Parsed, GenesisFileFault> {
    parse_with(file, accounts, texts, None)
}

/// As [`parse`], and adds addresses and slots to `preimages`.
pub(super) fn parse_with(
    file: impl Read,
    accounts: Sorter,
    texts: Option<Sorter>,
    preimages: Option<Preimages>,
) -> Result<Parsed, GenesisFileFault> {
    let (meter, metered) = Meter::on(file);
    let mut pass = Pass {
        meter: Rc::clone(&meter),
        accounts,
        texts,
        preimages,
        funds: Funds::default(),
        history: history_account(),
        has_history: false,
        permissions: account_key(&PERMISSIONS_ADDRESS),
        has_roles: false,
        standard_contracts: Vec::new(),
        has_administrator: false,
        unknown_field: None,
        dev_accounts: DEV_ACCOUNTS.iter().filter_map(|a| a.parse().ok()).collect(),
        failed: None,
    };
    let mut text = serde_json::Deserializer::from_reader(metered);
    let read = text.deserialize_map(Document(&mut pass));
    let fields = read
        .and_then(|fields| text.end().map(|()| fields))
        .map_err(|error| fault(error, pass.failed.take(), &meter))?;
    if !fields.contains_key("alloc") {
        let field = "alloc".to_owned();
        return Err(GenesisFileFault::field(field, FieldFault::Missing));
    }
    let has_permissions = fields.get("axolotl").and_then(|own| own.get("permissions"));
    if has_permissions == Some(&Value::Bool(true)) && !pass.has_administrator {
        let field = "alloc".to_owned();
        return Err(GenesisFileFault::field(field, FieldFault::NoAdministrator));
    }
    if !pass.has_history {
        accounts::add(&mut pass.accounts, &pass.history)?;
        if let Some(preimages) = &mut pass.preimages {
            preimages.add(&pass.history.address, None)?;
        }
    }
    Ok(Parsed {
        fields,
        accounts: pass.accounts,
        texts: pass.texts,
        preimages: pass.preimages,
        funds: pass.funds,
        has_roles: pass.has_roles,
        standard_contracts: pass.standard_contracts,
        unknown_field: pass.unknown_field,
    })
}

/// Returns why reading ended. Failures of the disk and long entries reach the parser as errors of its input.
fn fault(error: serde_json::Error, failed: Option<FileError>, meter: &Meter) -> GenesisFileFault {
    if let Some(failed) = failed {
        return failed.into();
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
struct Pass {
    meter: Rc<Meter>,
    accounts: Sorter,
    texts: Option<Sorter>,
    preimages: Option<Preimages>,
    funds: Funds,
    /// The account that is added where the document lacks it.
    history: AllocAccount,
    has_history: bool,
    /// Key of the contract that holds the permissions.
    permissions: B256,
    has_roles: bool,
    standard_contracts: Vec<StandardContract>,
    has_administrator: bool,
    unknown_field: Option<String>,
    dev_accounts: Vec<Address>,
    /// Failure of the disk.
    failed: Option<FileError>,
}

impl Pass {
    /// Begins an entry.
    fn next_entry(&self) {
        self.meter.next_entry();
    }

    /// Keeps a failure of the disk, which ends the parser.
    fn written<E: Error>(&mut self, result: Result<(), FileError>) -> Result<(), E> {
        result.map_err(|error| {
            self.failed = Some(error);
            E::custom("the disk failed")
        })
    }

    /// Adds an account whose slots were added before.
    fn add_account<E: Error>(&mut self, name: &str, fields: &Map<String, Value>) -> Result<(), E> {
        let read = read_account(name, fields).map_err(|error| E::custom(listed(&error)))?;
        let AllocAccount {
            address, account, ..
        } = &read;
        let sum = self.funds.wei.checked_add(account.balance);
        self.funds.wei = sum.ok_or_else(|| at::<E>(format!("alloc.{name}"), FieldFault::Supply))?;
        self.funds.accounts += usize::from(!account.balance.is_zero());
        self.funds.has_dev_accounts |= self.dev_accounts.contains(address);
        self.has_history |= *address == self.history.address;
        self.has_roles |= *address == PERMISSIONS_ADDRESS;
        let standard = standard_contracts::ALL
            .into_iter()
            .find(|known| known.address == *address);
        self.standard_contracts
            .extend(standard.filter(|_| account.has_code()));
        if self.unknown_field.is_none() {
            let mut names = fields.keys();
            let unknown = names.find(|field| !ACCOUNT_FIELDS.contains(&field.as_str()));
            self.unknown_field = unknown.map(|field| format!("alloc.{name}.{field}"));
        }
        if let Some(preimages) = &mut self.preimages {
            let added = preimages.add(address, None);
            self.written::<E>(added)?;
        }
        let added = accounts::add(&mut self.accounts, &read);
        self.written::<E>(added)?;
        match &mut self.texts {
            None => Ok(()),
            Some(texts) => {
                let added = canonical::add_account(texts, name, fields);
                self.written(added)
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
        let read = read_slot(slot, value);
        let read = read.map_err(|why| at::<E>(format!("alloc.{name}.storage.{slot}"), why))?;
        if let Some(preimages) = &mut self.preimages
            && let Ok(slot) = word_of_text(slot)
        {
            let added = preimages.add_slot(key, slot.into());
            self.written::<E>(added)?;
        }
        if let Some((slot, value)) = read {
            self.has_administrator |= *key == self.permissions && is_administrator(&slot, value);
            let added = accounts::add_slot(&mut self.accounts, key, &slot, value);
            self.written::<E>(added)?;
        }
        match &mut self.texts {
            None => Ok(()),
            Some(texts) => {
                let added = canonical::add_slot(texts, name, slot, value);
                self.written(added)
            }
        }
    }
}

/// The error for a field.
fn at<E: Error>(field: impl fmt::Display, why: FieldFault) -> E {
    E::custom(format_args!("{field}: {why}"))
}

fn listed(error: &GenesisError) -> String {
    let faults = error.0.iter();
    let faults = faults.map(|fault| format!("{}: {}", fault.field, fault.why));
    faults.collect::<Vec<_>>().join("; ")
}

/// Reads the value of a field into memory.
fn next_value<'de, A: MapAccess<'de>>(map: &mut A) -> Result<Value, A::Error> {
    let text: Box<RawValue> = map.next_value()?;
    let value = json::dense_value(text.get().as_bytes());
    let value = value.map_err(|error| A::Error::custom(without_position(&error)))?;
    check_numbers(&value).map_err(A::Error::custom)?;
    Ok(value)
}

/// The whole document.
struct Document<'a>(&'a mut Pass);

impl<'de> Visitor<'de> for Document<'_> {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a genesis document")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Map::new();
        while let Some(name) = next_name(&mut map, &fields)? {
            self.0.next_entry();
            let value = if name == "alloc" {
                map.next_value_seed(Alloc(self.0))?;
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

/// The object of all accounts.
struct Alloc<'a>(&'a mut Pass);

impl<'de> DeserializeSeed<'de> for Alloc<'_> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'de>>(self, text: D) -> Result<(), D::Error> {
        text.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Alloc<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the accounts in `alloc`, an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            self.0.next_entry();
            let address = read_address(&name);
            let address = address.map_err(|why| at::<A::Error>(format!("alloc.{name}"), why))?;
            map.next_value_seed(Account {
                pass: self.0,
                name: &name,
                key: account_key(&address),
            })?;
            self.0.next_entry();
        }
        Ok(())
    }
}

/// One account.
struct Account<'a> {
    pass: &'a mut Pass,
    name: &'a str,
    key: B256,
}

impl<'de> DeserializeSeed<'de> for Account<'_> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'de>>(self, text: D) -> Result<(), D::Error> {
        text.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Account<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the account {}, an object", self.name)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut fields = Map::new();
        while let Some(field) = next_name(&mut map, &fields)? {
            let value = if field == "storage" {
                let meter = Rc::clone(&self.pass.meter);
                meter.apart(|| {
                    map.next_value_seed(Storage {
                        pass: self.pass,
                        name: self.name,
                        key: &self.key,
                    })
                })?
            } else {
                next_value(&mut map)?
            };
            fields.insert(field, value);
        }
        self.pass.add_account(self.name, &fields)
    }
}

/// The storage of an account. An empty object stands for it afterwards.
struct Storage<'a> {
    pass: &'a mut Pass,
    name: &'a str,
    key: &'a B256,
}

impl<'de> DeserializeSeed<'de> for Storage<'_> {
    type Value = Value;

    fn deserialize<D: serde::Deserializer<'de>>(self, text: D) -> Result<Value, D::Error> {
        text.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Storage<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the storage of {}, an object", self.name)
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        self.pass.next_entry();
        while let Some(slot) = map.next_key::<String>()? {
            let value = next_value(&mut map)?;
            self.pass.add_slot((self.name, self.key), &slot, &value)?;
            self.pass.next_entry();
        }
        Ok(Value::Object(Map::new()))
    }
}
