//! Migrates format 1, of release 0.1. Format 2 was never released.
//!
//! Only `nodes` and `managed` differ. They change in one transaction with the version, so a crash
//! leaves either format intact.

use axolotl_registry_core::{
    instance::StoredManagedNode,
    reason::{DeliberateStop, RemovalReason},
    types::node::NodeRecord,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

use super::{
    FORMAT, Store, StoreError,
    backend::{StoreTable, StoreWriteBatch},
    decode, encode,
};

/// The format that is migrated.
pub(super) const FIRST_FORMAT: u32 = 1;

type Fields = Map<String, Value>;

/// Migrates a store of [`FIRST_FORMAT`]. Writes nothing unless every record converts.
pub(super) fn migrate(store: &mut Store) -> Result<(), StoreError> {
    let managed = store.backend.range(StoreTable::Managed, &[]);
    let managed: Vec<_> = managed.collect::<Result<_, _>>()?;
    let is_managed = |label: &str| managed.iter().any(|(key, _)| key == label.as_bytes());

    let mut batch = StoreWriteBatch::default();
    convert_table::<NodeRecord>(store, StoreTable::Nodes, &mut batch, |fields| {
        convert_node(fields, is_managed);
    })?;
    convert_table::<StoredManagedNode>(store, StoreTable::Managed, &mut batch, convert_managed)?;
    batch.put_meta("format", &FORMAT);
    store.commit(batch)?;
    tracing::info!(from = FIRST_FORMAT, to = FORMAT, "migrated the store");
    Ok(())
}

fn convert_table<T: Serialize + DeserializeOwned>(
    store: &Store,
    table: StoreTable,
    batch: &mut StoreWriteBatch,
    convert: impl Fn(&mut Fields),
) -> Result<(), StoreError> {
    for entry in store.backend.range(table, &[]) {
        let (key, value) = entry?;
        let mut fields = decode(table.name(), &value)?;
        convert(&mut fields);
        let record: T = decode(table.name(), &encode(&fields))?;
        batch.put(table, key, &record);
    }
    Ok(())
}

/// Converts a node record. A node that is neither managed nor named by an epoch stays unapproved,
/// because it has only presented the join token.
fn convert_node(fields: &mut Fields, is_managed: impl Fn(&str) -> bool) {
    let text = |name| fields.get(name).and_then(Value::as_str);
    // Format 1 named the instance only where it differed from the node's label.
    let instance = text("runs_as").or(text("label"));
    let instance = json!(instance.filter(|label| is_managed(label)));
    fields.insert("instance".to_owned(), instance);
    convert_text(fields, "leaving", str::to_lowercase);
}

/// Converts the record of a managed node, whose reasons format 1 stored as sentences.
fn convert_managed(fields: &mut Fields) {
    convert_text(fields, "stopped", parse_stop_reason);
    convert_text(fields, "removing", parse_removal_reason);
}

fn convert_text<T: Serialize>(fields: &mut Fields, name: &str, convert: fn(&str) -> T) {
    if let Some(value) = fields.get(name).and_then(Value::as_str).map(convert) {
        fields.insert(name.to_owned(), json!(value));
    }
}

fn parse_stop_reason(stored: &str) -> DeliberateStop {
    match stored {
        "drained by the operator" => DeliberateStop::Drained,
        "it was removed by hand" => DeliberateStop::Removed,
        "stopped on purpose while the registry was away" => DeliberateStop::WhileRegistryDown,
        _ => DeliberateStop::ByHand,
    }
}

fn parse_removal_reason(stored: &str) -> RemovalReason {
    match stored.split_once(": ").unwrap_or((stored, "")) {
        ("it is not needed", _) => RemovalReason::Surplus,
        ("deleted by the operator", _) => RemovalReason::Deleted,
        ("it does not vote, and it was stopped", how) => {
            RemovalReason::Stopped(parse_stop_reason(how))
        }
        // The failure detector's free text.
        _ => RemovalReason::Silent,
    }
}

#[cfg(test)]
mod tests;
