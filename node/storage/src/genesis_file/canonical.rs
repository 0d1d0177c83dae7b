//! The canonical form of a document: no white space, and names in ascending order. It is assembled
//! from parts that were sorted by name.
//!
//! The text of an account without storage is one part. An account with storage has a head that ends
//! where the slots begin, a part for each slot, and a tail that begins where the slots end. Commas
//! are added between the parts.

use axolotl_common::{
    Hash,
    text_hash::{HashedPrefix, TextHasher},
};
use axolotl_files::FileError;
use axolotl_ledger::FieldFault;
use serde_json::{Map, Value};

use super::GenesisFileFault;
use crate::sorter::ExternalSorter;

/// Ends the name of an account in a sort key. It sorts below every character of a name.
const NAME_END: u8 = 0;
/// The parts of an account, in the order of their text.
const HEAD: u8 = 1;
const SLOT: u8 = 2;
const TAIL: u8 = 3;

/// Adds an account. If `fields` has a storage object, [`add_slot`] has added its slots.
pub(super) fn add_account(
    texts: &mut ExternalSorter,
    name: &str,
    fields: &Map<String, Value>,
) -> Result<(), FileError> {
    if !fields.get("storage").is_some_and(Value::is_object) {
        let text = member(name, &Value::Object(fields.clone()));
        return texts.push(&sort_key(name, HEAD, ""), text.as_bytes());
    }

    // Split the fields around the slots. The head ends by opening the storage object, and the tail
    // starts by closing it.
    let mut before = Vec::new();
    let mut after = vec!["}".to_owned()];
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
    texts.push(&sort_key(name, HEAD, ""), head.as_bytes())?;
    let tail = format!("{}}}", after.join(","));
    texts.push(&sort_key(name, TAIL, ""), tail.as_bytes())
}

/// Adds a slot of an account.
pub(super) fn add_slot(
    texts: &mut ExternalSorter,
    account: &str,
    slot: &str,
    value: &Value,
) -> Result<(), FileError> {
    texts.push(
        &sort_key(account, SLOT, slot),
        member(slot, value).as_bytes(),
    )
}

fn sort_key(account: &str, part: u8, slot: &str) -> Vec<u8> {
    [account.as_bytes(), &[NAME_END, part], slot.as_bytes()].concat()
}

/// Returns the text of an object's member: `"name":value`.
fn member(name: &str, value: &Value) -> String {
    format!("{}:{value}", Value::from(name))
}

/// Returns the document without `alloc`, the hashed text up to the end of the accounts, and the
/// hash of the whole document. In `fields`, `alloc` is a placeholder for the accounts in `texts`.
pub(super) fn hash(
    mut fields: Map<String, Value>,
    mut texts: Option<ExternalSorter>,
) -> Result<(Value, HashedPrefix, Hash), GenesisFileFault> {
    let mut discard = |_: &[u8]| Ok(());
    let mut text = CanonicalJsonWriter::new(&mut discard);
    let mut accounts_prefix = text.hasher.hashed_prefix();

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
        accounts_prefix = text.hasher.hashed_prefix();
    }
    text.add(b"}")?;

    fields.remove("alloc");
    Ok((Value::Object(fields), accounts_prefix, text.hasher.finish()))
}

/// Writes the text of a document up to the end of its accounts, which come first, and returns that
/// text's hashed prefix.
pub(super) fn write_accounts(
    texts: ExternalSorter,
    out: Sink<'_>,
) -> Result<HashedPrefix, GenesisFileFault> {
    let mut text = CanonicalJsonWriter::new(out);
    text.add(br#"{"alloc":{"#)?;
    add_all(texts, &mut text)?;
    text.add(b"}")?;
    Ok(text.hasher.hashed_prefix())
}

/// Adds the accounts in the order of their names.
fn add_all(
    texts: ExternalSorter,
    text: &mut CanonicalJsonWriter<'_>,
) -> Result<(), GenesisFileFault> {
    let mut texts = texts.sorted()?;
    let mut previous_key = Vec::new();
    while let Some((key, part)) = texts.next()? {
        if key == previous_key {
            return Err(GenesisFileFault::field(field_path(&key), FieldFault::Twice));
        }
        text.add(&part)?;
        previous_key = key;
    }
    Ok(())
}

/// Returns the path of the account or slot with this key.
fn field_path(key: &[u8]) -> String {
    let mut parts = key.splitn(2, |byte| *byte == NAME_END);
    let account = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let rest = String::from_utf8_lossy(parts.next().unwrap_or_default());

    match rest.strip_prefix(char::from(SLOT)) {
        Some(slot) => format!("alloc.{account}.storage.{slot}"),
        None => format!("alloc.{account}"),
    }
}

/// A callback that receives a text part by part.
pub(super) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), FileError>;

/// Hashes parts of a text and passes them on, with commas between the members of an object.
struct CanonicalJsonWriter<'a> {
    hasher: TextHasher,
    out: Sink<'a>,
    /// Whether a comma belongs before the next member.
    needs_comma: bool,
}

impl<'a> CanonicalJsonWriter<'a> {
    fn new(out: Sink<'a>) -> Self {
        Self {
            hasher: TextHasher::default(),
            out,
            needs_comma: false,
        }
    }

    fn add(&mut self, part: &[u8]) -> Result<(), FileError> {
        if self.needs_comma && !part.starts_with(b"}") {
            self.hasher.update(b",");
            (self.out)(b",")?;
        }

        self.hasher.update(part);
        self.needs_comma = !part.ends_with(b"{");
        (self.out)(part)
    }
}
