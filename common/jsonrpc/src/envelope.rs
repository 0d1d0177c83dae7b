//! The JSON-RPC 2.0 envelope: parses bodies without building a tree.
//!
//! A body is first scanned for depth and number of entries, which costs no memory; then calls are
//! cut out as slices of the body, so that the client's bytes are never copied.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::error::RpcError;

/// Limit on the nesting of arrays and objects in a body. The deepest legitimate request, an access
/// list in a batch, has seven levels.
pub const MAX_DEPTH: usize = 32;
/// Limit on the JSON text of an `id`, which the answer echoes.
const MAX_ID_BYTES: usize = 1_024;
/// Limit on the part of a method's name that an error echoes.
const MAX_METHOD_BYTES: usize = 64;

/// Contents of a body.
pub enum SingleOrBatch<'a> {
    /// One call.
    Single(&'a RawValue),
    /// A list of calls, not empty.
    Batch(Vec<&'a RawValue>),
}

/// Splits a body into calls.
pub fn parse(body: &[u8], max_batch: usize) -> Result<SingleOrBatch<'_>, RpcError> {
    let shape = scan(body);
    if shape.nesting_depth > MAX_DEPTH {
        return Err(RpcError::invalid_request(format!(
            "invalid request: nested deeper than {MAX_DEPTH} levels"
        )));
    }
    if shape.is_array && shape.top_level_commas >= max_batch {
        return Err(RpcError::invalid_request(format!(
            "batch too large: at most {max_batch} calls"
        )));
    }

    let parse_error = |e: serde_json::Error| RpcError::unparsable(&e);
    if !shape.is_array {
        return serde_json::from_slice(body)
            .map(SingleOrBatch::Single)
            .map_err(parse_error);
    }

    let calls: Vec<&RawValue> = serde_json::from_slice(body).map_err(parse_error)?;
    if calls.is_empty() {
        return Err(RpcError::invalid_request("empty batch".into()));
    }
    Ok(SingleOrBatch::Batch(calls))
}

/// Outline of a JSON text.
#[derive(Debug, Default, PartialEq, Eq)]
struct JsonOutline {
    /// Levels of arrays and objects.
    nesting_depth: usize,
    /// Whether the outermost value is an array.
    is_array: bool,
    /// Commas directly inside the outermost value.
    top_level_commas: usize,
}

/// Reads the outline of a text that may or may not be JSON.
fn scan(body: &[u8]) -> JsonOutline {
    let mut shape = JsonOutline::default();
    let mut level = 0_usize;
    let mut is_in_string = false;
    let mut is_escaped = false;

    for byte in body {
        if is_in_string {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => is_in_string = false,
                _ => {}
            }
            continue;
        }

        match byte {
            b'"' => is_in_string = true,
            b'[' | b'{' => {
                if level == 0 && shape.nesting_depth == 0 {
                    shape.is_array = *byte == b'[';
                }
                level += 1;
                shape.nesting_depth = shape.nesting_depth.max(level);
            }
            b']' | b'}' => level = level.saturating_sub(1),
            b',' if level == 1 => shape.top_level_commas += 1,
            _ => {}
        }
    }
    shape
}

/// One call, as far as it could be read.
pub struct ParsedRpcCall<'a> {
    /// Its id; `None` marks a notification, which gets no answer.
    pub id: Option<&'a str>,
    /// Method and parameters, or what is wrong with the call.
    pub method_and_params: Result<(Cow<'a, str>, Option<&'a RawValue>), RpcError>,
}

#[derive(Deserialize)]
struct RawCall<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    jsonrpc: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    id: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    method: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    params: Option<&'a RawValue>,
}

/// Deserializes a member as `Some` even if it is `null`, so that `None` means that it is absent.
pub fn present<'de: 'a, 'a, D: Deserializer<'de>>(d: D) -> Result<Option<&'a RawValue>, D::Error> {
    <&'a RawValue>::deserialize(d).map(Some)
}

impl<'a> ParsedRpcCall<'a> {
    /// Reads one call.
    pub fn read(raw: &'a RawValue) -> Self {
        let invalid = || RpcError::invalid_request("invalid request".into());

        // Check for an object first, because serde would also accept a list of the members.
        let call = if raw.get().starts_with('{') {
            serde_json::from_str::<RawCall<'a>>(raw.get()).ok()
        } else {
            None
        };
        let Some(call) = call else {
            return Self {
                id: Some("null"),
                method_and_params: Err(invalid()),
            };
        };

        // An id is a string, a number or `null`: not an array, an object, `true` or `false`.
        let id = call.id.map(RawValue::get);
        let has_invalid_id =
            id.is_some_and(|id| id.starts_with(['[', '{', 't', 'f']) || id.len() > MAX_ID_BYTES);
        if has_invalid_id {
            return Self {
                id: Some("null"),
                method_and_params: Err(invalid()),
            };
        }

        let method = call
            .method
            .and_then(|method| serde_json::from_str::<Text<'a>>(method.get()).ok());
        let content = match (call.jsonrpc.map(RawValue::get), method) {
            (Some("\"2.0\""), Some(Text(method))) => Ok((method, call.params)),
            _ => Err(invalid()),
        };

        // An invalid call is answered even without an id, as the specification requires.
        let id = id.or(content.is_err().then_some("null"));
        Self {
            id,
            method_and_params: content,
        }
    }
}

/// A JSON string that borrows from the body unless it contains escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// Returns the error for an unknown method, with its name cut to [`MAX_METHOD_BYTES`].
pub fn unknown_method(name: &str) -> RpcError {
    let end = name.floor_char_boundary(MAX_METHOD_BYTES);
    RpcError::method_not_found(&name[..end])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    fn read(text: &str) -> (Option<String>, Result<String, i64>) {
        let raw = RawValue::from_string(text.to_owned()).unwrap();
        let call = ParsedRpcCall::read(&raw);
        (
            call.id.map(str::to_owned),
            call.method_and_params
                .map(|(method, _)| method.into_owned())
                .map_err(|e| e.code()),
        )
    }

    #[test]
    fn calls_are_read_as_geth_reads_them() {
        let some = |id: &str| Some(id.to_owned());
        let table = [
            (
                r#"{"jsonrpc":"2.0","id":1,"method":"a"}"#,
                some("1"),
                Ok("a".to_owned()),
            ),
            (
                r#"{"jsonrpc":"2.0","id":"x","method":"a","params":[1]}"#,
                some("\"x\""),
                Ok("a".into()),
            ),
            (
                r#"{"jsonrpc":"2.0","id":null,"method":"a\u0062"}"#,
                some("null"),
                Ok("ab".into()),
            ),
            (r#"{"jsonrpc":"2.0","method":"a"}"#, None, Ok("a".into())),
            (r#"{"id":1,"method":"a"}"#, some("1"), Err(-32600)),
            (
                r#"{"jsonrpc":"1.0","id":1,"method":"a"}"#,
                some("1"),
                Err(-32600),
            ),
            (
                r#"{"jsonrpc":"2.0","id":1,"method":5}"#,
                some("1"),
                Err(-32600),
            ),
            (r#"{"jsonrpc":"2.0","id":1}"#, some("1"), Err(-32600)),
            (r#"{"jsonrpc":"2.0"}"#, some("null"), Err(-32600)),
            (
                r#"{"jsonrpc":"2.0","id":{},"method":"a"}"#,
                some("null"),
                Err(-32600),
            ),
            ("1", some("null"), Err(-32600)),
            ("null", some("null"), Err(-32600)),
            ("[]", some("null"), Err(-32600)),
        ];
        for (text, id, content) in table {
            assert_eq!(read(text), (id, content), "{text}");
        }
    }

    #[test]
    fn scanning_a_request_body_finds_its_nesting_depth_and_batch_size_without_parsing() {
        assert_eq!(
            scan(b"{\"a\":[1,2,[3]],\"b\":\"[[[[\\\"[\"}").nesting_depth,
            3
        );
        let batch = scan(b" [ {\"x\":[1,2,3]}, {}, 3 ]");
        assert_eq!(
            batch,
            JsonOutline {
                nesting_depth: 3,
                is_array: true,
                top_level_commas: 2
            }
        );
        assert!(!scan(b"nothing [").is_array || scan(b"nothing [").nesting_depth == 1);
    }

    #[test]
    fn malformed_or_too_deeply_nested_bodies_and_empty_or_oversized_batches_are_refused() {
        let code = |body: &str| match parse(body.as_bytes(), 3) {
            Ok(SingleOrBatch::Single(_)) => 1,
            Ok(SingleOrBatch::Batch(calls)) => 100 + calls.len() as i64,
            Err(error) => error.code(),
        };
        assert_eq!(code("{}"), 1);
        assert_eq!(code("[1,2,3]"), 103);
        assert_eq!(code("[1,2,3,4]"), -32600);
        assert_eq!(code("[]"), -32600);
        assert_eq!(code(""), -32700);
        assert_eq!(code("{\"a\":"), -32700);
        assert_eq!(code("{} {}"), -32700);
        assert_eq!(code("[1,2"), -32700);
        let nested = |n: usize| format!("{}{}", "[".repeat(n), "]".repeat(n));
        assert_eq!(code(&nested(MAX_DEPTH)), 101);
        assert_eq!(code(&nested(MAX_DEPTH + 1)), -32600);
        assert_eq!(code(&nested(1_000_000)), -32600);
        assert_eq!(parse(b"\"\xff\"", 3).err().unwrap().kind, ErrorKind::Parse);
    }
}
