//! Reads a foreign genesis or a state dump as a stream. Only one account, without its storage, is
//! in memory at a time.
//!
//! | Source | Form |
//! |---|---|
//! | `geth dump` | a line `{"root": …}`, then a line for each account, whose `address` follows its `storage` |
//! | `axolotl snapshot dump` | the same, with its block as `head` in the first line |
//! | `geth dump --iterative=false`, `debug_accountRange` | `{"root": …, "accounts": {ADDRESS: …}}`, with `next` if another such page follows |
//! | `anvil --dump-state` | `{"accounts": {ADDRESS: …}}` between blocks and transactions, without a root |
//! | Foundry's `vm.dumpState` | `{ADDRESS: …}` |

use std::{
    fmt,
    io::{Cursor, Read},
    mem,
    rc::Rc,
};

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use anyhow::Context;
use axolotl_common::json;
use axolotl_ledger::{
    FieldFault,
    genesis::{number_of, read_address, word_of_text},
};
use axolotl_service::user_file::value::hex_digits;
use axolotl_storage::genesis_file::meter::{
    EntrySizeMeter, MeteredReader, next_name, without_position,
};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, Visitor};
use serde_json::{Map, Value, de::IoRead, value::RawValue};

use super::{
    accounts::{AccountCollector, OldAccount, StateImportFault},
    format::FOREIGN_STATE,
};

/// The most characters of a file that an error message quotes.
const MAX_QUOTED_CHARS: usize = 200;
/// The prefix with which geth lists an account when it knows only the hash of the address.
pub(super) const HASHED_ADDRESS: &str = "pre(";
/// Hexadecimal digits of an address.
const ADDRESS_DIGITS: usize = 40;
/// The first bytes of gzip data: raw, and hex-encoded as `anvil_dumpState` returns it.
const GZIP_PREFIXES: [&[u8]; 3] = [b"\x1f\x8b", b"0x1f8b", b"\"0x1f8b"];
/// Fields of an account that are read, in lower case.
const ACCOUNT_FIELDS: [&str; 8] = [
    "address", "balance", "code", "codehash", "key", "next", "nonce", "root",
];

/// Returns the fields of a genesis, with `true` as a placeholder for the value of `alloc`.
///
/// The accounts go to `accounts`. If a dump replaces them, only their code is inspected. If the
/// file has two `alloc` fields, the one that the old client ignores gets the value `false`.
pub(super) fn read_genesis(
    file: impl Read,
    accounts: &mut AccountCollector,
    has_dump: bool,
) -> anyhow::Result<Map<String, Value>> {
    let (mut pass, mut text) = FileReadPass::open(file, accounts)?;
    pass.should_keep_accounts = !has_dump;
    let parsed = ObjectVisitor(&mut pass, FileKind::Genesis).deserialize(&mut text);
    let mut fields = parsed
        .and_then(|fields| text.end().map(|()| fields))
        .map_err(|error| pass.explain(&error))?;

    if let Some(wrapped) = pass.nested_genesis_accounts
        && choose_alloc(&mut fields) == AllocLocation::Wrapped
    {
        *pass.accounts = wrapped;
    }
    Ok(fields)
}

/// The position of an `alloc` field in a genesis file.
#[derive(PartialEq)]
enum AllocLocation {
    Top,
    /// In the object `genesis`, as with Polygon Edge and Besu's generator.
    Wrapped,
}

/// Returns which `alloc` the old client reads in a file with a `genesis` object, and sets the other
/// `alloc` to `false`.
fn choose_alloc(fields: &mut Map<String, Value>) -> AllocLocation {
    fn field<'a>(fields: &'a mut Map<String, Value>, wanted: &str) -> Option<&'a mut Value> {
        fields
            .iter_mut()
            .find_map(|(name, value)| name.eq_ignore_ascii_case(wanted).then_some(value))
    }

    let has_geth_layout = field(fields, "config").is_some() && field(fields, "alloc").is_some();
    let (location, other_object) = if has_geth_layout {
        let wrapped = field(fields, "genesis").and_then(Value::as_object_mut);
        (AllocLocation::Top, wrapped)
    } else {
        (AllocLocation::Wrapped, Some(fields))
    };

    if let Some(ignored_alloc) = other_object.and_then(|object| field(object, "alloc")) {
        *ignored_alloc = Value::Bool(false);
    }
    location
}

/// Reads the accounts of a dump, and returns its state root if it has one.
pub(super) fn read_dump(
    file: impl Read,
    accounts: &mut AccountCollector,
) -> anyhow::Result<Option<B256>> {
    let (mut pass, mut text) = FileReadPass::open(file, accounts)?;
    let mut page = pass.read_page(&mut text)?;
    let root = page.get("root").and_then(Value::as_str).map(word_of_text);
    let root = root
        .transpose()
        .context("`root`")?
        .filter(|root| !root.is_zero());

    // The accounts are in one object, or in several pages. Pages need a root, as do the lines
    // below, because only the root shows whether some are missing.
    if page.contains_key("accounts") {
        while page.get("next").is_some_and(|next| !next.is_null()) {
            if root.is_none() || !pass.has_more(&mut text)? {
                return Err(StateImportFault::Paged.into());
            }
            page = pass.read_page(&mut text)?;
        }
        text.end().map_err(|error| pass.explain(&error))?;
        return Ok(root);
    }

    // Otherwise the first object must be a header line, followed by one line for each account.
    let is_header_line = root.is_some() && page.keys().all(|name| name == "root" || name == "head");
    if !is_header_line {
        return Err(StateImportFault::NoDump.into());
    }
    while pass.has_more(&mut text)? {
        let parsed = AccountVisitor(&mut pass, None).deserialize(&mut text);
        parsed.map_err(|error| pass.explain(&error))?;
    }
    Ok(root)
}

type JsonStream<R> = serde_json::Deserializer<IoRead<MeteredReader<R>>>;

/// The state of one pass over a file, which all the visitors share.
struct FileReadPass<'a> {
    /// Limits the bytes of each entry, such as an account or a slot.
    entry_size_meter: Rc<EntrySizeMeter>,
    accounts: &'a mut AccountCollector,
    should_keep_accounts: bool,
    /// The accounts in the object `genesis`, if there is one.
    nested_genesis_accounts: Option<AccountCollector>,
    /// Why a visitor stopped the parser, if the cause is the content and not the JSON syntax.
    content_fault: Option<StateImportFault>,
}

impl<'a> FileReadPass<'a> {
    fn open<R: Read>(
        mut file: R,
        accounts: &'a mut AccountCollector,
    ) -> anyhow::Result<(Self, JsonStream<impl Read + use<R>>)> {
        let mut first_bytes = Vec::new();
        file.by_ref().take(8).read_to_end(&mut first_bytes)?;
        if first_bytes.is_empty() {
            return Err(StateImportFault::Empty.into());
        }
        if GZIP_PREFIXES
            .iter()
            .any(|gzip| first_bytes.starts_with(gzip))
        {
            return Err(StateImportFault::Compressed.into());
        }
        // GoQuorum prints the value of a flag before the JSON object. Skip that value.
        if first_bytes.starts_with(b"false {") {
            first_bytes.drain(..b"false".len());
        }

        let (meter, metered) = EntrySizeMeter::wrap(Cursor::new(first_bytes).chain(file));
        let pass = Self {
            entry_size_meter: meter,
            accounts,
            should_keep_accounts: true,
            nested_genesis_accounts: None,
            content_fault: None,
        };
        Ok((pass, serde_json::Deserializer::from_reader(metered)))
    }

    /// Reads an object of a dump, which may be the result of a JSON-RPC call.
    fn read_page(
        &mut self,
        text: &mut JsonStream<impl Read>,
    ) -> anyhow::Result<Map<String, Value>> {
        let parsed = ObjectVisitor(self, FileKind::Dump).deserialize(text);
        let mut page = parsed.map_err(|error| self.explain(&error))?;
        Ok(match page.remove("result") {
            Some(Value::Object(result)) => result,
            _ => page,
        })
    }

    /// Returns whether another top-level value follows, and starts a new entry of the meter for it.
    fn has_more(&mut self, text: &mut JsonStream<impl Read>) -> anyhow::Result<bool> {
        self.entry_size_meter.next_entry();
        match text.end() {
            Ok(()) => Ok(false),
            // `end` reports trailing input as a syntax error.
            Err(error) if error.is_syntax() => Ok(true),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Reads the account that is listed under `name`.
    fn read_listed_account<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        map: &mut A,
    ) -> Result<(), A::Error> {
        let digits = hex_digits(name).unwrap_or(name);
        let is_short = (1..ADDRESS_DIGITS).contains(&digits.len());
        let address = if name.starts_with(HASHED_ADDRESS) {
            Err(StateImportFault::NoPreimage)
        } else if is_short {
            read_address(&format!("{digits:0>ADDRESS_DIGITS$}")).map_err(in_field(name))
        } else {
            read_address(name).map_err(in_field(name))
        };
        let address = self.check::<_, A::Error>(address)?;

        if is_short && self.should_keep_accounts {
            self.accounts.note_short_address(name);
        }
        map.next_value_seed(AccountVisitor(self, Some(address)))?;
        self.entry_size_meter.next_entry();
        Ok(())
    }

    /// Turns a fault into a serde error, which stops the parser, and keeps the fault for
    /// [`Self::explain`].
    fn check<T, E: Error>(&mut self, result: Result<T, StateImportFault>) -> Result<T, E> {
        result.map_err(|fault| {
            self.content_fault = Some(fault);
            E::custom("refused")
        })
    }

    /// Runs `add` on the accounts, if they are kept.
    fn add<E: Error>(
        &mut self,
        add: impl FnOnce(&mut AccountCollector) -> Result<(), StateImportFault>,
    ) -> Result<(), E> {
        if !self.should_keep_accounts {
            return Ok(());
        }
        let added = add(self.accounts);
        self.check(added)
    }

    /// Turns an error of the parser into the fault behind it, with the line number.
    fn explain(&mut self, error: &serde_json::Error) -> anyhow::Error {
        let fault = match self.content_fault.take() {
            Some(fault) => fault,
            None if self.entry_size_meter.is_exceeded() => StateImportFault::LongEntry,
            None if error.is_eof() => StateImportFault::Truncated,
            None => StateImportFault::NotJson {
                detail: quoted(&without_position(error)),
            },
        };
        let line = if error.line() == 0 {
            self.entry_size_meter.line()
        } else {
            error.line()
        };
        anyhow::Error::new(fault).context(format!("line {line}"))
    }
}

/// Returns the beginning of a text from a file, with `?` for all but printable ASCII characters.
pub(super) fn quoted(text: &str) -> String {
    text.chars()
        .take(MAX_QUOTED_CHARS)
        .map(|c| {
            if c.is_ascii_graphic() || c == ' ' {
                c
            } else {
                '?'
            }
        })
        .collect()
}

/// Lets visitors of objects be used as seeds.
macro_rules! seeds {
    ($($visitor:ident),*) => {$(
        impl<'de> DeserializeSeed<'de> for $visitor<'_, '_> {
            type Value = <Self as Visitor<'de>>::Value;

            fn deserialize<D: Deserializer<'de>>(self, text: D) -> Result<Self::Value, D::Error> {
                text.deserialize_any(self)
            }
        }
    )*};
}
seeds!(ObjectVisitor, AllocVisitor, AccountVisitor, StorageVisitor);

#[derive(Clone, Copy)]
enum FileKind {
    Genesis,
    Dump,
}

/// Visits the first object of a file, or an object that it wraps. The fields that are kept in
/// memory share the size limit of one entry.
struct ObjectVisitor<'a, 'b>(&'a mut FileReadPass<'b>, FileKind);

impl<'de> Visitor<'de> for ObjectVisitor<'_, '_> {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_str<E: Error>(self, hex: &str) -> Result<Self::Value, E> {
        let is_gzip = GZIP_PREFIXES
            .iter()
            .any(|gzip| hex.as_bytes().starts_with(gzip));
        if is_gzip {
            self.0.check(Err(StateImportFault::Compressed))
        } else {
            Err(E::custom("expected an object, not a string"))
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let Self(pass, kind) = self;
        let meter = Rc::clone(&pass.entry_size_meter);
        let mut fields = Map::new();
        while let Some(name) = next_name(&mut map, &fields)? {
            let value = match (kind, name.to_ascii_lowercase().as_str(), name.as_str()) {
                (FileKind::Genesis, "alloc", _) | (FileKind::Dump, _, "accounts") => {
                    meter.without_counting(|| map.next_value_seed(AllocVisitor(pass)))?;
                    Value::Bool(true)
                }
                (FileKind::Genesis, "genesis", _) => {
                    // Collect these accounts separately: which `alloc` counts is known only once
                    // the whole file is read.
                    let empty = pass.accounts.empty_sibling();
                    let top_level_accounts = mem::replace(pass.accounts, empty);
                    let wrapped = map.next_value_seed(ObjectVisitor(pass, kind))?;
                    pass.nested_genesis_accounts =
                        Some(mem::replace(pass.accounts, top_level_accounts));
                    Value::Object(wrapped)
                }
                (FileKind::Dump, _, "result") => {
                    Value::Object(map.next_value_seed(ObjectVisitor(pass, kind))?)
                }
                // Foundry lists the accounts at the top level.
                (FileKind::Dump, ..) if read_address(&name).is_ok() => {
                    pass.read_listed_account(&name, &mut map)?;
                    fields.insert("accounts".to_owned(), Value::Bool(true));
                    continue;
                }
                (FileKind::Genesis, lower, _) if FOREIGN_STATE.contains(&lower) => {
                    meter.without_counting(|| map.next_value::<IgnoredAny>())?;
                    Value::Bool(true)
                }
                (FileKind::Genesis, ..) | (FileKind::Dump, _, "root" | "next") => {
                    next_value(&mut map, &name)?
                }
                (FileKind::Dump, ..) => {
                    meter.without_counting(|| map.next_value::<IgnoredAny>())?;
                    Value::Null
                }
            };
            fields.insert(name, value);
        }
        Ok(fields)
    }
}

/// Reads the value of the field `name`, and refuses it if an object in it repeats a key.
fn next_value<'de, A: MapAccess<'de>>(map: &mut A, name: &str) -> Result<Value, A::Error> {
    let raw: Box<RawValue> = map.next_value()?;
    let to_serde_error = |error| A::Error::custom(without_position(&error));
    if let Some(path) = json::repeated_key(raw.get()).map_err(to_serde_error)? {
        return Err(A::Error::custom(format_args!(
            "the field `{name}.{path}` appears twice"
        )));
    }
    json::from_slice(raw.get().as_bytes()).map_err(to_serde_error)
}

/// Visits an object of accounts by address.
struct AllocVisitor<'a, 'b>(&'a mut FileReadPass<'b>);

impl<'de> Visitor<'de> for AllocVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of accounts by address")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        self.0.entry_size_meter.next_entry();
        while let Some(name) = map.next_key::<String>()? {
            self.0.read_listed_account(&name, &mut map)?;
        }
        Ok(())
    }
}

/// Returns a function that attributes a fault to `field`.
fn in_field(field: &str) -> impl Fn(FieldFault) -> StateImportFault {
    move |why| StateImportFault::Field {
        field: quoted(field),
        why: Box::new(why),
    }
}

/// Visits one account. The address is the key under which the account is listed, if any.
struct AccountVisitor<'a, 'b>(&'a mut FileReadPass<'b>, Option<Address>);

impl<'de> Visitor<'de> for AccountVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an account, an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self(pass, address) = self;
        let mut fields = Map::new();
        while let Some(name) = map.next_key::<String>()? {
            let lower = name.to_ascii_lowercase();
            let value = if lower == "storage" {
                let meter = Rc::clone(&pass.entry_size_meter);
                meter.without_counting(|| map.next_value_seed(StorageVisitor(pass)))?;
                Value::Null
            } else if ACCOUNT_FIELDS.contains(&lower.as_str()) {
                scalar(&map.next_value::<Box<RawValue>>()?)
            } else {
                map.next_value::<IgnoredAny>()?;
                pass.add::<A::Error>(|accounts| {
                    accounts.note_dropped(quoted(&name));
                    Ok(())
                })?;
                continue;
            };
            if fields.insert(lower, value).is_some() {
                return Err(A::Error::custom(format_args!(
                    "the field `{name}` appears twice"
                )));
            }
        }

        // Inspect the code even if a dump replaces this account. A dump that was assembled from
        // traces may lack the permissioning contracts, because no transaction calls them.
        if !pass.should_keep_accounts
            && let Ok(account) = account_of(address, &fields)
        {
            pass.accounts
                .affected_contracts
                .inspect(account.address, &account.code);
        }

        pass.add(|accounts| {
            let account = account_of(address, &fields)?;
            let nonce = fields.get("nonce").and_then(Value::as_str);
            // Up to 9, a nonce is the same in decimal and in hexadecimal.
            if account.nonce > 9 && nonce.and_then(hex_digits).is_none() {
                accounts.account_with_ambiguous_nonce = Some(account.address);
            }
            accounts.add(&account)
        })
    }
}

/// Returns a string or a number as text, which keeps all digits of a large number.
fn scalar(raw: &RawValue) -> Value {
    match raw.get() {
        "null" => Value::Null,
        other => Value::String(serde_json::from_str(other).unwrap_or_else(|_| other.to_owned())),
    }
}

/// Builds an account from its fields, and checks address and code against the hashes among them.
fn account_of(
    listed_address: Option<Address>,
    fields: &Map<String, Value>,
) -> Result<OldAccount, StateImportFault> {
    let text_field = |name: &str| fields.get(name).and_then(Value::as_str);
    if text_field("next").is_some() {
        return Err(StateImportFault::Paged);
    }

    let hash = |name: &str| {
        text_field(name)
            .map(word_of_text)
            .transpose()
            .map_err(in_field(name))
    };
    let number = |name: &str| {
        let value = fields.get(name).filter(|value| !value.is_null());
        value
            .map_or(Ok(U256::ZERO), number_of)
            .map_err(in_field(name))
    };

    let address_field = text_field("address")
        .map(read_address)
        .transpose()
        .map_err(in_field("address"))?;
    let key = hash("key")?;
    // GoQuorum and older releases of geth write the zero address, or none, both for the real zero
    // address and for an unknown address. Only `key`, the address's hash, distinguishes the two.
    let address = listed_address.or(address_field).unwrap_or(Address::ZERO);
    if key.is_some_and(|key| key != keccak256(address)) {
        return Err(StateImportFault::NoPreimage);
    }

    let code = text_field("code").unwrap_or_default();
    let code = hex::decode(hex_digits(code).unwrap_or(code));
    let code = Bytes::from(code.map_err(|_| in_field("code")(FieldFault::NoBytes))?);
    if hash("codehash")?.is_some_and(|hash| hash != keccak256(&code)) {
        return Err(StateImportFault::Code(address));
    }

    Ok(OldAccount {
        address,
        nonce: u64::try_from(number("nonce")?)
            .map_err(|_| in_field("nonce")(FieldFault::TooLarge))?,
        balance: number("balance")?,
        storage_root: hash("root")?,
        code,
    })
}

/// Visits the storage of the account that is being read.
struct StorageVisitor<'a, 'b>(&'a mut FileReadPass<'b>);

impl<'de> Visitor<'de> for StorageVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of values by slot")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        self.0.entry_size_meter.next_entry();
        while let Some((slot, value)) = map.next_entry::<String, String>()? {
            let read = |hex: &str| {
                word_of_text(hex).map_err(|why| in_field(&format!("storage.{slot}"))(why))
            };
            self.0
                .add::<A::Error>(|accounts| accounts.add_slot(read(&slot)?, read(&value)?))?;
            self.0.entry_size_meter.next_entry();
        }
        Ok(())
    }
}
