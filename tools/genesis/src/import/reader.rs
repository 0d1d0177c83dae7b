//! Reads a foreign genesis or a state dump as a stream. Only one account without its storage is in memory at a time.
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
use axolotl_storage::genesis_file::meter::{Meter, Metered, next_name, without_position};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, Visitor};
use serde_json::{Map, Value, de::IoRead, value::RawValue};

use super::{
    accounts::{Accounts, OldAccount, StateFault},
    format::FOREIGN_STATE,
};

/// Longest part of a file that a message quotes, characters.
const QUOTED_CHARS: usize = 200;
/// How geth begins the name of an account that it knows by its hash only.
pub(super) const HASHED_ADDRESS: &str = "pre(";
/// Hexadecimal digits of an address.
const ADDRESS_DIGITS: usize = 40;
/// Beginnings of gzip data: as it is, and as `anvil_dumpState` returns it.
const GZIP: [&[u8]; 3] = [b"\x1f\x8b", b"0x1f8b", b"\"0x1f8b"];
/// Fields of an account that are read, in lower case.
const FIELDS: [&str; 8] = [
    "address", "balance", "code", "codehash", "key", "next", "nonce", "root",
];

/// Returns the fields of a genesis, with `true` for `alloc`. Its accounts go to `accounts`; where a dump replaces them, only their
/// code is inspected. Of two `alloc`, the one that the old client ignores has `false`.
pub(super) fn genesis(
    file: impl Read,
    accounts: &mut Accounts,
    has_dump: bool,
) -> anyhow::Result<Map<String, Value>> {
    let (mut pass, mut text) = Pass::open(file, accounts)?;
    pass.keeps_accounts = !has_dump;
    let read = Object(&mut pass, Kind::Genesis).deserialize(&mut text);
    let mut fields = read
        .and_then(|fields| text.end().map(|()| fields))
        .map_err(|error| pass.explain(&error))?;
    if let Some(wrapped) = pass.wrapped
        && choose_alloc(&mut fields) == AllocLocation::Wrapped
    {
        *pass.accounts = wrapped;
    }
    Ok(fields)
}

/// Where an `alloc` is.
#[derive(PartialEq)]
enum AllocLocation {
    Top,
    /// In the object `genesis`, as with Polygon Edge and Besu's generator.
    Wrapped,
}

/// Returns which `alloc` the old client reads in a file with a `genesis` object, and marks the other one.
fn choose_alloc(fields: &mut Map<String, Value>) -> AllocLocation {
    fn field<'a>(fields: &'a mut Map<String, Value>, wanted: &str) -> Option<&'a mut Value> {
        let mut all = fields.iter_mut();
        all.find_map(|(name, value)| name.eq_ignore_ascii_case(wanted).then_some(value))
    }
    let is_geths = field(fields, "config").is_some() && field(fields, "alloc").is_some();
    let (place, other) = match is_geths {
        true => (
            AllocLocation::Top,
            field(fields, "genesis").and_then(Value::as_object_mut),
        ),
        false => (AllocLocation::Wrapped, Some(fields)),
    };
    if let Some(ignored) = other.and_then(|other| field(other, "alloc")) {
        *ignored = Value::Bool(false);
    }
    place
}

/// Reads the accounts of a dump, and returns its state root if it has one.
pub(super) fn dump(file: impl Read, accounts: &mut Accounts) -> anyhow::Result<Option<B256>> {
    let (mut pass, mut text) = Pass::open(file, accounts)?;
    let mut head = pass.page(&mut text)?;
    let root = head.get("root").and_then(Value::as_str).map(word_of_text);
    let root = root
        .transpose()
        .context("`root`")?
        .filter(|root| !root.is_zero());
    // Only the root shows whether lines or pages are missing.
    if head.contains_key("accounts") {
        while head.get("next").is_some_and(|next| !next.is_null()) {
            if root.is_none() || !pass.has_more(&mut text)? {
                return Err(StateFault::Paged.into());
            }
            head = pass.page(&mut text)?;
        }
        text.end().map_err(|error| pass.explain(&error))?;
        return Ok(root);
    }
    if root.is_none() || head.keys().any(|name| name != "root" && name != "head") {
        return Err(StateFault::NoDump.into());
    }
    while pass.has_more(&mut text)? {
        let read = Account(&mut pass, None).deserialize(&mut text);
        read.map_err(|error| pass.explain(&error))?;
    }
    Ok(root)
}

type Text<R> = serde_json::Deserializer<IoRead<Metered<R>>>;

struct Pass<'a> {
    meter: Rc<Meter>,
    accounts: &'a mut Accounts,
    keeps_accounts: bool,
    /// The accounts in the object `genesis`, if there is one.
    wrapped: Option<Accounts>,
    /// What ended the parser, if the text itself is JSON.
    fault: Option<StateFault>,
}

impl<'a> Pass<'a> {
    fn open<R: Read>(
        mut file: R,
        accounts: &'a mut Accounts,
    ) -> anyhow::Result<(Self, Text<impl Read + use<R>>)> {
        let mut first = Vec::new();
        file.by_ref().take(8).read_to_end(&mut first)?;
        if first.is_empty() {
            return Err(StateFault::Empty.into());
        }
        if GZIP.iter().any(|gzip| first.starts_with(gzip)) {
            return Err(StateFault::Compressed.into());
        }
        // GoQuorum prints the value of a flag before its object.
        if first.starts_with(b"false {") {
            first.drain(..b"false".len());
        }
        let (meter, metered) = Meter::on(Cursor::new(first).chain(file));
        let pass = Self {
            meter,
            accounts,
            keeps_accounts: true,
            wrapped: None,
            fault: None,
        };
        Ok((pass, serde_json::Deserializer::from_reader(metered)))
    }

    /// Reads an object of a dump, which may be the result of a JSON-RPC call.
    fn page(&mut self, text: &mut Text<impl Read>) -> anyhow::Result<Map<String, Value>> {
        let read = Object(self, Kind::Dump).deserialize(text);
        let mut page = read.map_err(|error| self.explain(&error))?;
        Ok(match page.remove("result") {
            Some(Value::Object(result)) => result,
            _ => page,
        })
    }

    /// Begins the next value at the top level, if there is one.
    fn has_more(&mut self, text: &mut Text<impl Read>) -> anyhow::Result<bool> {
        self.meter.next_entry();
        match text.end() {
            Ok(()) => Ok(false),
            Err(more) if more.is_syntax() => Ok(true),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Reads the account that is listed under `name`.
    fn listed<'de, A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        let digits = hex_digits(name).unwrap_or(name);
        let is_short = (1..ADDRESS_DIGITS).contains(&digits.len());
        let address = match name.starts_with(HASHED_ADDRESS) {
            true => Err(StateFault::NoPreimage),
            false if is_short => {
                read_address(&format!("{digits:0>ADDRESS_DIGITS$}")).map_err(at(name))
            }
            false => read_address(name).map_err(at(name)),
        };
        let address = self.check::<_, A::Error>(address)?;
        if is_short && self.keeps_accounts {
            self.accounts.note_short_address(name);
        }
        map.next_value_seed(Account(self, Some(address)))?;
        self.meter.next_entry();
        Ok(())
    }

    /// Ends the parser if there is a fault.
    fn check<T, E: Error>(&mut self, result: Result<T, StateFault>) -> Result<T, E> {
        result.map_err(|fault| {
            self.fault = Some(fault);
            E::custom("refused")
        })
    }

    /// Runs `add` on the accounts, if they are kept.
    fn add<E: Error>(
        &mut self,
        add: impl FnOnce(&mut Accounts) -> Result<(), StateFault>,
    ) -> Result<(), E> {
        if !self.keeps_accounts {
            return Ok(());
        }
        let added = add(self.accounts);
        self.check(added)
    }

    fn explain(&mut self, error: &serde_json::Error) -> anyhow::Error {
        let fault = match self.fault.take() {
            Some(fault) => fault,
            None if self.meter.is_exceeded() => StateFault::LongEntry,
            None if error.is_eof() => StateFault::Truncated,
            None => StateFault::NotJson {
                detail: quoted(&without_position(error)),
            },
        };
        let line = if error.line() == 0 {
            self.meter.line()
        } else {
            error.line()
        };
        anyhow::Error::new(fault).context(format!("line {line}"))
    }
}

/// Returns the beginning of a text from a file, without control characters.
pub(super) fn quoted(text: &str) -> String {
    let shown = text.chars().take(QUOTED_CHARS);
    shown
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
seeds!(Object, Alloc, Account, Storage);

#[derive(Clone, Copy)]
enum Kind {
    Genesis,
    Dump,
}

/// The first object of a file, or the one that it wraps. All its fields share the room of one entry.
struct Object<'a, 'b>(&'a mut Pass<'b>, Kind);

impl<'de> Visitor<'de> for Object<'_, '_> {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_str<E: Error>(self, hex: &str) -> Result<Self::Value, E> {
        let is_gzip = GZIP.iter().any(|gzip| hex.as_bytes().starts_with(gzip));
        match is_gzip {
            true => self.0.check(Err(StateFault::Compressed)),
            false => Err(E::custom("expected an object, not a string")),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let Self(pass, kind) = self;
        let meter = Rc::clone(&pass.meter);
        let mut fields = Map::new();
        while let Some(name) = next_name(&mut map, &fields)? {
            let value = match (kind, name.to_ascii_lowercase().as_str(), name.as_str()) {
                (Kind::Genesis, "alloc", _) | (Kind::Dump, _, "accounts") => {
                    meter.apart(|| map.next_value_seed(Alloc(pass)))?;
                    Value::Bool(true)
                }
                (Kind::Genesis, "genesis", _) => {
                    let empty = pass.accounts.another();
                    let top = mem::replace(pass.accounts, empty);
                    let wrapped = map.next_value_seed(Object(pass, kind))?;
                    pass.wrapped = Some(mem::replace(pass.accounts, top));
                    Value::Object(wrapped)
                }
                (Kind::Dump, _, "result") => {
                    Value::Object(map.next_value_seed(Object(pass, kind))?)
                }
                (Kind::Dump, ..) if read_address(&name).is_ok() => {
                    pass.listed(&name, &mut map)?;
                    fields.insert("accounts".to_owned(), Value::Bool(true));
                    continue;
                }
                (Kind::Genesis, lower, _) if FOREIGN_STATE.contains(&lower) => {
                    meter.apart(|| map.next_value::<IgnoredAny>())?;
                    Value::Bool(true)
                }
                (Kind::Genesis, ..) | (Kind::Dump, _, "root" | "next") => {
                    next_value(&mut map, &name)?
                }
                (Kind::Dump, ..) => {
                    meter.apart(|| map.next_value::<IgnoredAny>())?;
                    Value::Null
                }
            };
            fields.insert(name, value);
        }
        Ok(fields)
    }
}

fn next_value<'de, A: MapAccess<'de>>(map: &mut A, name: &str) -> Result<Value, A::Error> {
    let raw: Box<RawValue> = map.next_value()?;
    let wrong = |error| A::Error::custom(without_position(&error));
    if let Some(path) = json::repeated_key(raw.get()).map_err(wrong)? {
        return Err(A::Error::custom(format_args!(
            "the field `{name}.{path}` appears twice"
        )));
    }
    json::from_slice(raw.get().as_bytes()).map_err(wrong)
}

/// Accounts by address.
struct Alloc<'a, 'b>(&'a mut Pass<'b>);

impl<'de> Visitor<'de> for Alloc<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of accounts by address")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        self.0.meter.next_entry();
        while let Some(name) = map.next_key::<String>()? {
            self.0.listed(&name, &mut map)?;
        }
        Ok(())
    }
}

fn at(field: &str) -> impl Fn(FieldFault) -> StateFault {
    move |why| StateFault::Field {
        field: quoted(field),
        why: Box::new(why),
    }
}

/// One account, with the address under which it is listed.
struct Account<'a, 'b>(&'a mut Pass<'b>, Option<Address>);

impl<'de> Visitor<'de> for Account<'_, '_> {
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
                let meter = Rc::clone(&pass.meter);
                meter.apart(|| map.next_value_seed(Storage(pass)))?;
                Value::Null
            } else if FIELDS.contains(&lower.as_str()) {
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
        // A dump that was put together from traces may lack the permissioning contracts, which no transaction calls.
        if !pass.keeps_accounts
            && let Ok(account) = account_of(address, &fields)
        {
            pass.accounts
                .contracts
                .inspect(account.address, &account.code);
        }
        pass.add(|accounts| {
            let account = account_of(address, &fields)?;
            let nonce = fields.get("nonce").and_then(Value::as_str);
            if account.nonce > 9 && nonce.and_then(hex_digits).is_none() {
                accounts.decimal_nonce = Some(account.address);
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

fn account_of(
    listed: Option<Address>,
    fields: &Map<String, Value>,
) -> Result<OldAccount, StateFault> {
    let given = |name: &str| fields.get(name).and_then(Value::as_str);
    if given("next").is_some() {
        return Err(StateFault::Paged);
    }
    let hash = |name: &str| given(name).map(word_of_text).transpose().map_err(at(name));
    let number = |name: &str| {
        let value = fields.get(name).filter(|value| !value.is_null());
        value.map_or(Ok(U256::ZERO), number_of).map_err(at(name))
    };
    let named = given("address")
        .map(read_address)
        .transpose()
        .map_err(at("address"))?;
    let key = hash("key")?;
    // GoQuorum and older releases of geth write the zero address, or none, both for that address and for an unknown one.
    let address = listed.or(named).unwrap_or(Address::ZERO);
    if key.is_some_and(|key| key != keccak256(address)) {
        return Err(StateFault::NoPreimage);
    }
    let code = given("code").unwrap_or_default();
    let code = hex::decode(hex_digits(code).unwrap_or(code));
    let code = Bytes::from(code.map_err(|_| at("code")(FieldFault::NoBytes))?);
    if hash("codehash")?.is_some_and(|hash| hash != keccak256(&code)) {
        return Err(StateFault::Code(address));
    }
    Ok(OldAccount {
        address,
        nonce: u64::try_from(number("nonce")?).map_err(|_| at("nonce")(FieldFault::TooLarge))?,
        balance: number("balance")?,
        storage_root: hash("root")?,
        code,
    })
}

/// The storage of the account that is being read.
struct Storage<'a, 'b>(&'a mut Pass<'b>);

impl<'de> Visitor<'de> for Storage<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of values by slot")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        self.0.meter.next_entry();
        while let Some((slot, value)) = map.next_entry::<String, String>()? {
            let read =
                |hex: &str| word_of_text(hex).map_err(|why| at(&format!("storage.{slot}"))(why));
            self.0
                .add::<A::Error>(|accounts| accounts.add_slot(read(&slot)?, read(&value)?))?;
            self.0.meter.next_entry();
        }
        Ok(())
    }
}
