//! Migrates format 1, of release 6eadb4c. Format 2 was never released.
//!
//! Only `nodes` and `managed` differ. They change in one transaction with the version, so a crash leaves either format intact.

use axolotl_registry_core::{
    instance::ManagedRecord,
    reason::{Removal, Stop},
    types::node::NodeRecord,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use sled::{Batch, Transactional, Tree};

use super::{FORMAT, Store, StoreError, decode, encode};

/// The format that is migrated.
pub(super) const FIRST_FORMAT: u32 = 1;

type Fields = Map<String, Value>;

/// Migrates a store of [`FIRST_FORMAT`]. Writes nothing unless every record converts.
pub(super) fn migrate(store: &Store) -> Result<(), StoreError> {
    let labels: sled::Result<Vec<_>> = store.managed.iter().keys().collect();
    let labels = labels.map_err(|e| store.db_error(e))?;
    let is_managed = |label: &str| labels.iter().any(|key| key == label.as_bytes());
    let nodes = converted::<NodeRecord>(store, "nodes", &store.nodes, |fields| {
        convert_node(fields, is_managed);
    })?;
    let managed = converted::<ManagedRecord>(store, "managed", &store.managed, convert_managed)?;
    let trees = (&store.meta, &store.nodes, &store.managed);
    store.transacted(trees.transaction(|(meta, nodes_tree, managed_tree)| {
        nodes_tree.apply_batch(&nodes)?;
        managed_tree.apply_batch(&managed)?;
        meta.insert("format", encode(&FORMAT))?;
        Ok(())
    }))?;
    store.sync()?;
    tracing::info!(from = FIRST_FORMAT, to = FORMAT, "migrated the store");
    Ok(())
}

fn converted<T: Serialize + DeserializeOwned>(
    store: &Store,
    name: &'static str,
    tree: &Tree,
    convert: impl Fn(&mut Fields),
) -> Result<Batch, StoreError> {
    let mut batch = Batch::default();
    for entry in tree {
        let (key, value) = entry.map_err(|e| store.db_error(e))?;
        let mut fields = decode(name, &value)?;
        convert(&mut fields);
        let record: T = decode(name, &encode(&fields))?;
        batch.insert(key, encode(&record));
    }
    Ok(batch)
}

/// A node that is neither managed nor named by an epoch stays unapproved: it only showed the join token.
fn convert_node(fields: &mut Fields, is_managed: impl Fn(&str) -> bool) {
    let text = |name| fields.get(name).and_then(Value::as_str);
    // Format 1 named the instance only where it differed from the node's label.
    let instance = text("runs_as").or(text("label"));
    let instance = json!(instance.filter(|label| is_managed(label)));
    fields.insert("instance".to_owned(), instance);
    convert_text(fields, "leaving", str::to_lowercase);
}

/// Format 1 stored reasons as sentences.
fn convert_managed(fields: &mut Fields) {
    convert_text(fields, "stopped", stop);
    convert_text(fields, "removing", removal);
}

fn convert_text<T: Serialize>(fields: &mut Fields, name: &str, convert: fn(&str) -> T) {
    if let Some(value) = fields.get(name).and_then(Value::as_str).map(convert) {
        fields.insert(name.to_owned(), json!(value));
    }
}

fn stop(stored: &str) -> Stop {
    match stored {
        "drained by the operator" => Stop::Drained,
        "it was removed by hand" => Stop::Removed,
        "stopped on purpose while the registry was away" => Stop::WhileAway,
        _ => Stop::ByHand,
    }
}

fn removal(stored: &str) -> Removal {
    match stored.split_once(": ").unwrap_or((stored, "")) {
        ("it is not needed", _) => Removal::Surplus,
        ("deleted by the operator", _) => Removal::Deleted,
        ("it does not vote, and it was stopped", how) => Removal::Stopped(stop(how)),
        // The failure detector's free text.
        _ => Removal::Silent,
    }
}

#[cfg(test)]
mod tests;
