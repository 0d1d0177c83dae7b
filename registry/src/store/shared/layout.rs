//! Maps tables to etcd's keys, within its default limits: 1.5 MiB and 128 operations in a
//! transaction. Pure.

use std::collections::BTreeMap;

use crate::{
    etcd::{EtcdOperation, KeyValue},
    store::{
        StoreError,
        backend::{StoreTable, StoreWriteBatch},
    },
};

pub(super) const TABLES: &str = "tables/";
pub(super) const JOURNAL: &str = "journal/";
/// Longest chunk of a value. A recovery record or a genesis has several.
const CHUNK_BYTES: usize = 256 << 10;
/// Limits of a transaction, with room for the head and the keys.
const MAX_TRANSACTION_BYTES: usize = 1 << 20;
const MAX_TRANSACTION_OPS: usize = 120;

/// New chunks by their path, `TABLE/KEY/N`; `None` removes one.
pub(super) type Changes = BTreeMap<String, Option<Vec<u8>>>;

/// Values by table and key.
pub(super) type Tables = BTreeMap<StoreTable, BTreeMap<Vec<u8>, Vec<u8>>>;

/// Returns the path of a chunk. Labels and names stay readable in `etcdctl`; other keys are
/// hexadecimal after a `#`.
fn path(table: StoreTable, key: &[u8], chunk: usize) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
    let key = if key.iter().all(is_plain) {
        String::from_utf8_lossy(key).into_owned()
    } else {
        format!("#{}", hex::encode(key))
    };
    format!("{}/{key}/{chunk:04}", table.name())
}

fn parse(path: &str) -> Option<(StoreTable, Vec<u8>)> {
    let (table, rest) = path.split_once('/')?;
    let (key, _) = rest.split_once('/')?;
    let key = match key.strip_prefix('#') {
        Some(digits) => hex::decode(digits).ok()?,
        None => key.into(),
    };
    Some((table.parse().ok()?, key))
}

/// Returns the chunk changes for a batch. `stored_len` returns the length of a key's current value.
/// Values are JSON, so they are never empty.
pub(super) fn changes(
    batch: &StoreWriteBatch,
    stored_len: impl Fn(StoreTable, &[u8]) -> Option<usize>,
) -> Changes {
    let mut changes = Changes::new();
    for ((table, key), value) in &batch.0 {
        let old_chunks = stored_len(*table, key).unwrap_or(0).div_ceil(CHUNK_BYTES);
        changes.extend((0..old_chunks).map(|index| (path(*table, key, index), None)));
        let chunks = value.as_deref().unwrap_or_default().chunks(CHUNK_BYTES);
        for (index, chunk) in chunks.enumerate() {
            changes.insert(path(*table, key, index), Some(chunk.to_vec()));
        }
    }
    changes
}

/// Returns the operations that apply changes to the tables.
pub(super) fn applying(changes: &Changes) -> impl Iterator<Item = EtcdOperation> {
    changes.iter().map(|(path, chunk)| match chunk {
        Some(chunk) => EtcdOperation::put(format!("{TABLES}{path}"), chunk.clone()),
        None => EtcdOperation::Delete {
            key: format!("{TABLES}{path}"),
        },
    })
}

/// Returns the operations that write changes to the journal.
pub(super) fn staging(changes: &Changes) -> impl Iterator<Item = EtcdOperation> {
    changes.iter().map(|(path, chunk)| {
        let value = match chunk {
            Some(chunk) => [b"+", chunk.as_slice()].concat(),
            None => b"-".to_vec(),
        };
        EtcdOperation::put(format!("{JOURNAL}{path}"), value)
    })
}

/// Returns the changes in a journal, whose keys are paths.
pub(super) fn unstage(journal: Vec<KeyValue>) -> Changes {
    let change = |KeyValue { key, value, .. }| (key, value.strip_prefix(b"+").map(<[u8]>::to_vec));
    journal.into_iter().map(change).collect()
}

/// Splits operations into as few transactions as etcd accepts.
pub(super) fn transactions(ops: impl Iterator<Item = EtcdOperation>) -> Vec<Vec<EtcdOperation>> {
    let mut transactions: Vec<Vec<EtcdOperation>> = Vec::new();
    let mut last_transaction_bytes = 0;
    for op in ops {
        last_transaction_bytes += op.value_len();
        match transactions.last_mut() {
            Some(last)
                if last.len() < MAX_TRANSACTION_OPS
                    && last_transaction_bytes <= MAX_TRANSACTION_BYTES =>
            {
                last.push(op);
            }
            _ => {
                last_transaction_bytes = op.value_len();
                transactions.push(vec![op]);
            }
        }
    }
    transactions
}

/// Assembles the tables from their chunks, whose keys are paths, with the changes of a committed
/// journal applied on top.
pub(super) fn assemble(chunks: Vec<KeyValue>, journal: &Changes) -> Result<Tables, StoreError> {
    let mut chunks: Changes = chunks
        .into_iter()
        .map(|kv| (kv.key, Some(kv.value)))
        .collect();
    chunks.extend(journal.clone());

    let mut tables = Tables::new();
    for (path, chunk) in chunks {
        let Some(chunk) = chunk else { continue };
        let (table, key) = parse(&path).ok_or(StoreError::UnknownEntry { tree: path })?;
        let value = tables.entry(table).or_default().entry(key).or_default();
        value.extend(chunk);
    }
    Ok(tables)
}
