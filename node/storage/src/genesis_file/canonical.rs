//! The canonical form of a document, from parts that were sorted by name: no white space, names in ascending order.
//!
//! The text of an account without storage is one part. One with storage has a part that ends where the slots begin, one
//! for each slot, and one that begins where they end. Commas are added between parts.

use axolotl_common::{
    Hash,
    text_hash::{HashedPrefix, TextHasher},
};
use axolotl_files::FileError;
use axolotl_ledger::FieldFault;
use serde_json::{Map, Value};

use super::GenesisFileFault;
use crate::sorter::Sorter;

/// Ends the name of an account in a key, below every character of a name.
const END: u8 = 0;
/// Order of the parts of an account.
const HEAD: u8 = 1;
const SLOT: u8 = 2;
const TAIL: u8 = 3;

/// Adds an account; the slots were added by [`add_slot`] where `fields` has a storage object.
pub(super) fn add_account(
    texts: &mut Sorter,
    name: &str,
    fields: &Map<String, Value>,
) -> Result<(), FileError> {
    if !fields.get("storage").is_some_and(Value::is_object) {
        let text = member(name, &Value::Object(fields.clone()));
        return texts.push(&key(name, HEAD, ""), text.as_bytes());
    }
    let (mut before, mut after) = (Vec::new(), vec!["}".to_owned()]);
    let mut sorted: Vec<(&String, &Value)> = fields.iter().collect();
    sorted.sort_unstable_by_key(|(field, _)| *field);
    for (field, value) in sorted {
        match field.as_str().cmp("storage") {
            std::cmp::Ordering::Less => before.push(member(field, value)),
            std::cmp::Ordering::Equal => before.push(r#""storage":{"#.to_owned()),
            std::cmp::Ordering::Greater => after.push(member(field, value)),
        }
    }
    let head = format!("{}:{{{}", Value::from(name), before.join(","));
    texts.push(&key(name, HEAD, ""), head.as_bytes())?;
    let tail = format!("{}}}", after.join(","));
    texts.push(&key(name, TAIL, ""), tail.as_bytes())
}

/// Adds a slot of an account.
pub(super) fn add_slot(
    texts: &mut Sorter,
    account: &str,
    slot: &str,
    value: &Value,
) -> Result<(), FileError> {
    texts.push(&key(account, SLOT, slot), member(slot, value).as_bytes())
}

fn key(account: &str, part: u8, slot: &str) -> Vec<u8> {
    [account.as_bytes(), &[END, part], slot.as_bytes()].concat()
}

/// A field of an object with its name.
fn member(name: &str, value: &Value) -> String {
    format!("{}:{value}", Value::from(name))
}

/// Returns the document without `alloc`, the text up to the end of the accounts, and the hash of the whole. In `fields`, `alloc`
/// stands for the accounts in `texts`.
pub(super) fn hash(
    mut fields: Map<String, Value>,
    mut texts: Option<Sorter>,
) -> Result<(Value, HashedPrefix, Hash), GenesisFileFault> {
    let mut nowhere = |_: &[u8]| Ok(());
    let mut text = Text::new(&mut nowhere);
    let mut accounts = text.hasher.hashed_prefix();
    text.add(b"{")?;
    let mut sorted: Vec<(&String, &Value)> = fields.iter().collect();
    sorted.sort_unstable_by_key(|(field, _)| *field);
    for (field, value) in sorted {
        if field != "alloc" {
            text.add(member(field, value).as_bytes())?;
            continue;
        }
        text.add(br#""alloc":{"#)?;
        if let Some(texts) = texts.take() {
            add_all(texts, &mut text)?;
        }
        text.add(b"}")?;
        accounts = text.hasher.hashed_prefix();
    }
    text.add(b"}")?;
    fields.remove("alloc");
    Ok((Value::Object(fields), accounts, text.hasher.finish()))
}

/// Writes the text of a document up to the end of its accounts, which come first, and returns it as a beginning.
pub(super) fn write_accounts(
    texts: Sorter,
    out: Sink<'_>,
) -> Result<HashedPrefix, GenesisFileFault> {
    let mut text = Text::new(out);
    text.add(br#"{"alloc":{"#)?;
    add_all(texts, &mut text)?;
    text.add(b"}")?;
    Ok(text.hasher.hashed_prefix())
}

/// Adds the accounts in the order of their names.
fn add_all(texts: Sorter, text: &mut Text<'_>) -> Result<(), GenesisFileFault> {
    let mut texts = texts.sorted()?;
    let mut last = Vec::new();
    while let Some((key, part)) = texts.next()? {
        if key == last {
            return Err(GenesisFileFault::field(field_of(&key), FieldFault::Twice));
        }
        text.add(&part)?;
        last = key;
    }
    Ok(())
}

/// Returns the path of the account or slot with this key.
fn field_of(key: &[u8]) -> String {
    let mut parts = key.splitn(2, |byte| *byte == END);
    let mut part = || String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned();
    let (account, rest) = (part(), part());
    match rest.strip_prefix(char::from(SLOT)) {
        Some(slot) => format!("alloc.{account}.storage.{slot}"),
        None => format!("alloc.{account}"),
    }
}

/// Takes the parts of a text.
pub(super) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), FileError>;

/// Hashes parts of a text and passes them on, with commas between the members of an object.
struct Text<'a> {
    hasher: TextHasher,
    out: Sink<'a>,
    /// Whether a comma belongs before the next member.
    has_member: bool,
}

impl<'a> Text<'a> {
    fn new(out: Sink<'a>) -> Self {
        Self {
            hasher: TextHasher::default(),
            out,
            has_member: false,
        }
    }

    fn add(&mut self, part: &[u8]) -> Result<(), FileError> {
        if self.has_member && !part.starts_with(b"}") {
            self.hasher.update(b",");
            (self.out)(b",")?;
        }
        self.hasher.update(part);
        self.has_member = !part.ends_with(b"{");
        (self.out)(part)
    }
}
