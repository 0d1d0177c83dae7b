//! Parses untrusted JSON with bounded memory.
//!
//! Parsed JSON may take many times the memory of its text. Each `0,` becomes a value of 32 bytes in
//! a list that doubles whenever it is full, and each `{"":0}` becomes a tree node with room for
//! eleven fields. So the memory is estimated before a text is parsed, and the text is refused if it
//! would take more than any honest message of its length.
//!
//! A text is also refused if it has a key that `serde_json` reserves for itself. A [`Value`] parses
//! the string under such a key as JSON again, with a fresh limit on depth. That would hide any
//! number of values from the estimate, and could overflow the stack.

use std::{collections::BTreeSet, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

/// Memory that a text may take for each of its bytes. An account in a genesis takes up to fourteen
/// bytes per byte, and messages take two to six.
const MAX_MEMORY_PER_TEXT_BYTE: usize = 16;
/// Memory that every text may take in addition, however short it is.
const BASE_ALLOWANCE_BYTES: usize = 1 << 20;
/// Estimated memory of one value in a list or an object, including its key and its share of the
/// container's spare capacity.
const VALUE_BYTES: usize = 112;
/// Estimated memory of one object. A list counts as an object too, because serde can read a struct
/// from either.
const OBJECT_BYTES: usize = 640;
/// Size limit of the free-form data of a notice: enough to list the labels of all nodes that a
/// registry may know.
const MAX_DATA_BYTES: usize = 64 << 10;
/// Prefix of the keys that `serde_json` reserves.
const RESERVED_PREFIX: &str = "$serde_json::private::";

/// Parses untrusted JSON.
///
/// # Errors
/// When the text would take too much memory, has a reserved key, or is not the JSON of a `T`.
pub fn from_slice<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, serde_json::Error> {
    let estimated_bytes = estimate_memory(text)?;
    let allowed_bytes = BASE_ALLOWANCE_BYTES + MAX_MEMORY_PER_TEXT_BYTE * text.len();
    if estimated_bytes > allowed_bytes {
        let why = format!("too many values for {} bytes", text.len());
        return Err(serde_json::Error::custom(why));
    }
    serde_json::from_slice(text)
}

/// Parses JSON without a limit on its memory, for texts such as a genesis with many empty objects.
/// The caller must limit the length of the text.
///
/// # Errors
/// When the text has a reserved key, or is not JSON.
pub fn dense_value(text: &[u8]) -> Result<Value, serde_json::Error> {
    // This is called only because it fails on a key that `serde_json` reserves.
    estimate_memory(text)?;
    serde_json::from_slice(text)
}

/// Returns the path of the first key that occurs twice in one object. A [`Value`] would silently
/// keep only the last occurrence.
///
/// # Errors
/// When the text is not JSON.
pub fn repeated_key(text: &str) -> Result<Option<String>, serde_json::Error> {
    serde_json::from_str(text).map(|DuplicateJsonKey(path)| path)
}

/// The result of [`repeated_key`]. It deserialises from any JSON value, and serves as its own
/// visitor.
#[derive(Default)]
struct DuplicateJsonKey(Option<String>);

impl<'de> Deserialize<'de> for DuplicateJsonKey {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_any(Self::default())
    }
}

impl<'de> Visitor<'de> for DuplicateJsonKey {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let mut seen_keys = BTreeSet::new();
        while let Some((key, Self(nested_path))) = map.next_entry::<String, Self>()? {
            let repeated_in_value = nested_path.map(|path| format!("{key}.{path}"));
            let repeated_here = seen_keys.replace(key);
            self.0 = self.0.or(repeated_here).or(repeated_in_value);
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(Self(repeated_in_item)) = items.next_element()? {
            self.0 = self.0.or(repeated_in_item);
        }
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}

/// Deserialises free-form data, for `#[serde(deserialize_with)]`. No type bounds the memory of such
/// data, so its text is limited to [`MAX_DATA_BYTES`].
pub(crate) fn data<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Value>, D::Error> {
    let Some(text) = Option::<Box<RawValue>>::deserialize(d)? else {
        return Ok(None);
    };
    if text.get().len() > MAX_DATA_BYTES {
        return Err(D::Error::custom("the data of a notice is too long"));
    }
    serde_json::from_str(text.get()).map_err(D::Error::custom)
}

/// Estimates how many bytes of memory a text takes once parsed, apart from the contents of its
/// strings. If the text is not JSON, the estimate holds for the part that a parser would read.
///
/// # Errors
/// When the text has a key that `serde_json` reserves.
pub fn estimate_memory(text: &[u8]) -> Result<usize, serde_json::Error> {
    let mut memory_bytes = VALUE_BYTES;
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut last_string_start = None;

    for (offset, byte) in text.iter().enumerate() {
        match byte {
            // Inside a string, only look for its end.
            _ if is_escaped => is_escaped = false,
            b'\\' if is_in_string => is_escaped = true,
            b'"' if is_in_string => is_in_string = false,
            _ if is_in_string => {}

            b'"' => {
                is_in_string = true;
                last_string_start = Some(offset);
            }
            b',' => memory_bytes += VALUE_BYTES,
            b'{' | b'[' => memory_bytes += VALUE_BYTES + OBJECT_BYTES,
            b':' => {
                // The string before a colon is a key.
                let key = last_string_start.take().map(|start| &text[start..offset]);
                if key.is_some_and(is_reserved) {
                    let why = format!("keys that begin with {RESERVED_PREFIX} are reserved");
                    return Err(serde_json::Error::custom(why));
                }
            }
            _ => {}
        }
    }
    Ok(memory_bytes)
}

/// Returns whether `serde_json` reserves a key, which is given with its quotes and escapes.
fn is_reserved(key: &[u8]) -> bool {
    // Avoid decoding every key: a reserved one starts with `$`, which may be written as an escape.
    let may_be_reserved = matches!(key, [_, b'$' | b'\\', ..]);
    may_be_reserved
        && serde_json::from_slice::<String>(key).is_ok_and(|key| key.starts_with(RESERVED_PREFIX))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A list of so many equal values.
    fn list(value: &str, count: usize) -> Vec<u8> {
        format!("[{}0]", format!("{value},").repeat(count)).into_bytes()
    }

    #[test]
    fn the_memory_estimate_ignores_punctuation_inside_strings() {
        for (text, values, objects) in [
            ("0", 1, 0),
            ("[0,1]", 3, 1),
            (r#"{"a,[{":",,[{\",","b":[{}]}"#, 5, 3),
        ] {
            let expected = values * VALUE_BYTES + objects * OBJECT_BYTES;
            assert_eq!(
                estimate_memory(text.as_bytes()).unwrap(),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn json_with_too_many_values_per_byte_is_refused_but_realistic_vote_and_account_lists_parse() {
        let parse = |text: &[u8]| from_slice::<Value>(text).map(drop);
        assert!(parse(&list("0", 4_000)).is_ok(), "it is short");
        for dense in ["0", "{}", r#"{"":0}"#, r#"{"a":{"b":0}}"#] {
            let refused = parse(&list(dense, 100_000)).unwrap_err().to_string();
            assert!(refused.contains("values"), "{dense}: {refused}");
        }
        let vote = json!({ "vote": { "height": 7, "block": "0".repeat(66) }, "signature": "0".repeat(130) });
        assert!(parse(&list(&vote.to_string(), 100_000)).is_ok());
        let account = |n: u32| format!(r#""{n:040x}":{{"balance":"0"}}"#);
        let accounts: Vec<String> = (0..100_000).map(account).collect();
        assert!(parse(format!("{{{}}}", accounts.join(",")).as_bytes()).is_ok());
    }

    #[test]
    fn keys_that_serde_json_reserves_are_refused_even_when_escaped() {
        for text in [
            r#"{"$serde_json::private::RawValue":"[0]"}"#,
            r#"{"\u0024serde_json::\u0070rivate::RawValue" : "[0]"}"#,
        ] {
            assert_eq!(serde_json::from_str::<Value>(text).unwrap(), json!([0]));
            assert!(from_slice::<Value>(text.as_bytes()).is_err(), "{text}");
        }
        assert!(from_slice::<Value>(br#"{"$ref":"$serde_json::private::RawValue","a":0}"#).is_ok());
    }

    #[test]
    fn free_form_data_above_the_size_limit_is_refused() {
        #[derive(Debug, Deserialize)]
        struct Report {
            #[serde(default, deserialize_with = "data")]
            data: Option<Value>,
        }
        let read = |data: Value| {
            let report = json!({ "data": data });
            let text = report.to_string();
            // From a text, and from a value that was parsed before.
            let (first, second) = (
                serde_json::from_str::<Report>(&text),
                serde_json::from_value::<Report>(report),
            );
            assert_eq!(first.is_ok(), second.is_ok());
            first.map(|report| report.data).ok()
        };
        assert_eq!(
            read(json!({ "have": [1, null] })),
            Some(Some(json!({ "have": [1, null] })))
        );
        assert_eq!(read(Value::Null), Some(None));
        assert_eq!(serde_json::from_str::<Report>("{}").unwrap().data, None);
        assert_eq!(read(vec![0; MAX_DATA_BYTES].into()), None);
    }
}
