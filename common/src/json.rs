//! JSON from other machines.
//!
//! Parsed JSON may take many times the memory of its text: each `0,` becomes a value of 32 bytes in a list that doubles
//! whenever it is full, and each `{"":0}` a node of a tree with room for eleven fields. So the memory is estimated before a
//! text is parsed, and a text that would take more than any honest one is refused.
//!
//! So is a text with one of `serde_json`'s own keys. A [`Value`] parses the string under such a key as JSON again, with a
//! fresh limit on depth, which would hide any number of values from the estimate and overflow the stack.

use std::{collections::BTreeSet, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Value, value::RawValue};

/// Most memory for each byte of text, bytes. An account of a genesis takes up to fourteen; messages take two to six.
const DENSITY: usize = 16;
/// Memory that any text may take, bytes.
const FREE_BYTES: usize = 1 << 20;
/// Memory for a value in a list or an object, bytes: with its name, and its share of room that is not used yet.
const VALUE_BYTES: usize = 112;
/// Memory for an object, bytes. A list counts as one, too: serde reads a struct from either.
const OBJECT_BYTES: usize = 640;
/// Longest text of free-form data, bytes: a list of all nodes that a registry may know, with their labels.
const MAX_DATA_BYTES: usize = 64 << 10;
/// Prefix of the keys that `serde_json` reserves.
const RESERVED_PREFIX: &str = "$serde_json::private::";

/// Parses a text.
///
/// # Errors
/// When it would take too much memory, has a reserved key, is no JSON, or no `T`.
pub fn from_slice<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, serde_json::Error> {
    if estimate(text)? > FREE_BYTES + DENSITY * text.len() {
        let why = format!("too many values for {} bytes", text.len());
        return Err(serde_json::Error::custom(why));
    }
    serde_json::from_slice(text)
}

/// Parses a text of any density, such as a genesis with many empty objects. The caller bounds its length.
///
/// # Errors
/// When it has a reserved key, or is no JSON.
pub fn dense_value(text: &[u8]) -> Result<Value, serde_json::Error> {
    estimate(text)?;
    serde_json::from_slice(text)
}

/// Returns the path of the first key that an object has twice. A [`Value`] would silently keep the last.
///
/// # Errors
/// When the text is no JSON.
pub fn repeated_key(text: &str) -> Result<Option<String>, serde_json::Error> {
    serde_json::from_str(text).map(|RepeatedKey(path)| path)
}

/// Reads any value, and keeps only the result of [`repeated_key`]. It is its own visitor.
#[derive(Default)]
struct RepeatedKey(Option<String>);

impl<'de> Deserialize<'de> for RepeatedKey {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_any(Self::default())
    }
}

impl<'de> Visitor<'de> for RepeatedKey {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let mut seen = BTreeSet::new();
        while let Some((key, Self(inner))) = map.next_entry::<String, Self>()? {
            let inner = inner.map(|path| format!("{key}.{path}"));
            self.0 = self.0.or(seen.replace(key)).or(inner);
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(Self(inner)) = items.next_element()? {
            self.0 = self.0.or(inner);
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

/// Reads free-form data, whose memory no type bounds, if it is at most [`MAX_DATA_BYTES`] long.
pub(crate) fn data<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Value>, D::Error> {
    let Some(text) = Option::<Box<RawValue>>::deserialize(d)? else {
        return Ok(None);
    };
    if text.get().len() > MAX_DATA_BYTES {
        return Err(D::Error::custom("the data of a notice is too long"));
    }
    serde_json::from_str(text.get()).map_err(D::Error::custom)
}

/// Returns the memory that the values of a text take, bytes, beside the content of its strings. For text that is no JSON it
/// is right up to the place where the parser stops.
///
/// # Errors
/// When the text has a key that `serde_json` reserves.
pub fn estimate(text: &[u8]) -> Result<usize, serde_json::Error> {
    let (mut bytes, mut in_text, mut escaped) = (VALUE_BYTES, false, false);
    let mut last_string = None;
    for (at, byte) in text.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_text => escaped = true,
            b'"' if in_text => in_text = false,
            _ if in_text => {}
            b'"' => (in_text, last_string) = (true, Some(at)),
            b',' => bytes += VALUE_BYTES,
            b'{' | b'[' => bytes += VALUE_BYTES + OBJECT_BYTES,
            b':' if last_string
                .take()
                .is_some_and(|start| is_reserved(&text[start..at])) =>
            {
                let why = format!("keys that begin with {RESERVED_PREFIX} are reserved");
                return Err(serde_json::Error::custom(why));
            }
            _ => {}
        }
    }
    Ok(bytes)
}

/// Returns whether a key, in its quotation marks and perhaps with escapes, is reserved.
fn is_reserved(key: &[u8]) -> bool {
    matches!(key, [_, b'$' | b'\\', ..])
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
    fn values_are_counted_outside_of_texts() {
        for (text, values, objects) in [
            ("0", 1, 0),
            ("[0,1]", 3, 1),
            (r#"{"a,[{":",,[{\",","b":[{}]}"#, 5, 3),
        ] {
            let expected = values * VALUE_BYTES + objects * OBJECT_BYTES;
            assert_eq!(estimate(text.as_bytes()).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn dense_texts_are_refused_and_honest_ones_are_not() {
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
    fn no_string_is_parsed_as_json_again() {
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
    fn free_form_data_is_bounded() {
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
