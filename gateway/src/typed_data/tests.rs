use serde_json::{Value, json};

use super::*;
use crate::call::{RequestCalls, request};

/// Returns structs `T0`, `T1`, … of which each holds the next one in these members.
fn nested(depth: usize, members: &[&str], dimensions: usize) -> Value {
    let mut types = json!({ format!("T{depth}"): [] });
    for number in 0..depth {
        let next = format!("T{}{}", number + 1, "[]".repeat(dimensions));
        let member = |name| json!({ "name": name, "type": next });
        types[format!("T{number}")] = members.iter().map(member).collect();
    }
    types
}

fn hash(types: &Value) -> Result<B256, String> {
    let data = json!({ "types": types, "primaryType": "T0", "message": { "a": [] } });
    let params = json!([Address::ZERO, data.to_string()]);
    let RequestCalls::One(call) =
        RequestCalls::read(&request("1", "eth_signTypedData_v4", &params))
    else {
        panic!("not one call")
    };
    read(&call)
        .map(|(_, hash)| hash)
        .map_err(|refused| refused.message)
}

#[test]
fn the_deepest_type_within_the_limits_is_hashed() {
    // The library allows 80 levels, and each struct in an array takes two.
    hash(&nested(39, &["a"], 1)).unwrap();

    let refusal = hash(&nested(MAX_MEMBERS / 2, &["a"], 1)).unwrap_err();
    assert!(refusal.contains("recursion limit of 80"), "{refusal}");
}

#[test]
fn types_that_would_exhaust_memory_or_stack_are_refused() {
    for (types, expected) in [
        (nested(40, &["a", "b"], 0), TypedDataError::TooManyMembers),
        (
            nested(MAX_MEMBERS / 2 + 1, &["a"], 1),
            TypedDataError::TooManyMembers,
        ),
        (
            json!({ "T0": [{ "name": "a", "type": "T0[]" }] }),
            TypedDataError::TooManyMembers,
        ),
        (nested(20_000, &["a"], 0), TypedDataError::TooManyValues),
        (
            nested(1, &["a"], MAX_NAME_BYTES / 2),
            TypedDataError::LongName,
        ),
        (nested(1, &["a", "a"], 1), TypedDataError::DuplicateMember),
    ] {
        assert_eq!(hash(&types), Err(Refused::invalid(expected).message));
    }

    // The library's parser refuses this one, before the types can be measured.
    hash(&nested(1, &["a"], 1_000_000)).unwrap_err();
}
