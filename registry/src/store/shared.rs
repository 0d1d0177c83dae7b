//! The backend for replicas: the tables in etcd, mirrored in memory.
//!
//! | key under the prefix | value |
//! |---|---|
//! | `head` | [`Head`]. Every transaction replaces it, so its revision is that of the last write |
//! | `tables/TABLE/KEY/N` | chunk `N` of a value |
//! | `journal/TABLE/KEY/N` | `+` and a chunk, or `-`: a change of a batch that is too large for one transaction |
//!
//! A large batch is staged in the journal, committed by a flag in the head, and then applied. A
//! reader that finds the flag overlays the journal, and the next writer finishes applying it.

mod layout;
mod writer;

use std::collections::BTreeMap;

use axolotl_registry_core::kernel::failover::{Revision, StorePosition};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use self::layout::{Changes, JOURNAL, TABLES, Tables};
pub use self::writer::EtcdTermWriter;
use super::{
    StoreError,
    backend::{Backend, Durability, Entries, StoreTable, StoreWriteBatch},
    check_format, decode,
};
use crate::{
    etcd::{Etcd, EtcdOperation, KeyValue, LeaseId},
    service::wall_ms,
};

/// Key of the [`Head`].
pub(crate) const HEAD: &str = "head";

/// What standbys need to know of the store, without loading it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    #[serde(rename = "created_ms")]
    created_at_unix_ms: u64,
    #[serde(rename = "format")]
    layout_version: Option<u32>,
    has_chain: bool,
    /// Whether the journal is committed.
    #[serde(rename = "journal")]
    is_journal_committed: bool,
    /// Number of batches that changed something.
    #[serde(rename = "changes")]
    pub change_batch_count: u64,
    /// The writer's lease and the last write before this one, by which a writer recognises its
    /// write after a timeout.
    #[serde(rename = "after")]
    writer_lease_and_previous_revision: (LeaseId, Revision),
}

impl Head {
    /// Returns the head and the revision of the last write, or defaults if there is no store.
    pub(crate) fn read(found: &[KeyValue]) -> Result<(Self, Revision), StoreError> {
        match found.first() {
            Some(head) => Ok((decode(HEAD, &head.value)?, head.mod_revision)),
            None => Ok((Self::default(), 0)),
        }
    }

    /// Fails unless the store can be used.
    pub fn check(&self, etcd: &Etcd) -> Result<(), StoreError> {
        check_format(self.layout_version, etcd.to_string())
    }

    pub(crate) fn position(&self, cluster: u64, last_write: Revision) -> StorePosition {
        StorePosition {
            etcd_cluster_id: cluster,
            store_created_unix_ms: self.created_at_unix_ms,
            last_write_revision: last_write,
            has_genesis: self.has_chain,
        }
    }
}

/// The tables as loaded at one revision, plus this process's writes since then.
#[derive(Debug)]
pub struct SharedTables {
    etcd: Etcd,
    head: Head,
    position: StorePosition,
    in_memory_tables: Tables,
    /// Committed changes that are only in the journal.
    unapplied_changes: Changes,
    writer: Option<EtcdTermWriter>,
    /// Whether each batch starts a new history.
    each_batch_starts_new_history: bool,
    /// Transactions left before a test interrupts the writer.
    #[cfg(test)]
    transactions_until_injected_failure: Option<u64>,
}

impl SharedTables {
    /// Reads the store with one linearizable transaction. It is read-only until
    /// [`Self::written_by`].
    ///
    /// Boxed, so that it is compiled here and not in the caller.
    pub fn load(etcd: &Etcd) -> BoxFuture<'_, Result<Self, StoreError>> {
        Box::pin(Self::read(etcd))
    }

    async fn read(etcd: &Etcd) -> Result<Self, StoreError> {
        let reads = [
            EtcdOperation::get(HEAD),
            EtcdOperation::list(TABLES),
            EtcdOperation::list(JOURNAL),
        ];
        let (cluster, [head, tables, journal]) = etcd.read_large(reads).await?;
        let (head, last_write) = Head::read(&head)?;
        let unapplied_changes = if head.is_journal_committed {
            layout::unstage(journal)
        } else {
            Changes::new()
        };

        Ok(Self {
            etcd: etcd.clone(),
            head,
            position: head.position(cluster, last_write),
            in_memory_tables: layout::assemble(tables, &unapplied_changes)?,
            unapplied_changes,
            writer: None,
            each_batch_starts_new_history: false,
            #[cfg(test)]
            transactions_until_injected_failure: None,
        })
    }

    /// Returns the position at which the store was loaded.
    pub fn position(&self) -> StorePosition {
        self.position
    }

    /// Makes the tables writable for a term.
    #[must_use]
    pub fn written_by(self, writer: EtcdTermWriter) -> Self {
        Self {
            writer: Some(writer),
            ..self
        }
    }

    /// Makes each batch, once it is committed, start a new history that supersedes what replicas
    /// have witnessed. The first batch must drop the lease.
    #[must_use]
    pub fn superseding(self) -> Self {
        Self {
            each_batch_starts_new_history: true,
            ..self
        }
    }

    /// Makes every transaction after this many fail.
    #[cfg(test)]
    pub(super) fn failing_after(mut self, transactions: u64) -> Self {
        self.transactions_until_injected_failure = Some(transactions);
        self
    }

    fn commit(&mut self, ops: Vec<EtcdOperation>) -> Result<(), StoreError> {
        #[cfg(test)]
        if let Some(remaining) = &mut self.transactions_until_injected_failure {
            *remaining = remaining.checked_sub(1).ok_or(StoreError::Deposed)?;
        }
        let writer = self.writer.as_ref().ok_or(StoreError::Deposed)?;
        self.position = writer.commit(
            &self.etcd,
            self.position.last_write_revision,
            self.head,
            ops,
        )?;
        Ok(())
    }

    /// Applies the committed journal, if there is one.
    fn finish_journal(&mut self) -> Result<(), StoreError> {
        if !self.head.is_journal_committed {
            return Ok(());
        }
        for ops in layout::transactions(layout::applying(&self.unapplied_changes)) {
            self.commit(ops)?;
        }

        self.head.is_journal_committed = false;
        self.unapplied_changes.clear();
        self.commit(vec![EtcdOperation::delete_all(JOURNAL)])
    }

    /// Returns the head after a batch.
    fn head_after(&self, batch: &StoreWriteBatch) -> Result<Head, StoreError> {
        let change = |name: &str| batch.0.get(&(StoreTable::Meta, name.as_bytes().to_vec()));
        let mut head = self.head;
        head.change_batch_count += u64::from(!batch.0.is_empty());
        if self.each_batch_starts_new_history {
            head.created_at_unix_ms = wall_ms().max(head.created_at_unix_ms + 1);
        }
        if let Some(format) = change("format") {
            head.layout_version = format.as_ref().map(|v| decode("meta", v)).transpose()?;
        }
        if let Some(genesis) = change("genesis") {
            head.has_chain = genesis.is_some();
        }
        Ok(head)
    }

    fn value(&self, table: StoreTable, key: &[u8]) -> Option<&Vec<u8>> {
        self.in_memory_tables.get(&table)?.get(key)
    }
}

impl Backend for SharedTables {
    fn location(&self) -> String {
        self.etcd.to_string()
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn get(&self, table: StoreTable, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.value(table, key).cloned())
    }

    fn range(&self, table: StoreTable, from: &[u8]) -> Entries<'_> {
        let entries = self.in_memory_tables.get(&table);
        let entries = entries.map(|entries| entries.range(from.to_vec()..));
        let entries = entries.into_iter().flatten();
        Box::new(entries.map(|(key, value)| Ok((key.clone(), value.clone()))))
    }

    fn len(&self, table: StoreTable) -> usize {
        self.in_memory_tables.get(&table).map_or(0, BTreeMap::len)
    }

    fn apply(&mut self, batch: StoreWriteBatch, _: Durability) -> Result<(), StoreError> {
        self.finish_journal()?;
        let head = self.head_after(&batch)?;
        let changes = layout::changes(&batch, |table, key| self.value(table, key).map(Vec::len));

        let mut direct_transactions = layout::transactions(layout::applying(&changes));
        if direct_transactions.len() <= 1 {
            self.head = head;
            self.commit(direct_transactions.pop().unwrap_or_default())?;
        } else {
            // Clear the journal first, because an earlier term may have left part of a batch in it.
            self.commit(vec![EtcdOperation::delete_all(JOURNAL)])?;
            for ops in layout::transactions(layout::staging(&changes)) {
                self.commit(ops)?;
            }

            // Setting the flag in the head commits the whole journal atomically.
            self.head = Head {
                is_journal_committed: true,
                ..head
            };
            self.unapplied_changes = changes;
            self.commit(Vec::new())?;
        }

        for ((table, key), value) in batch.0 {
            let entries = self.in_memory_tables.entry(table).or_default();
            match value {
                Some(value) => entries.insert(key, value),
                None => entries.remove(&key),
            };
        }
        self.finish_journal()
    }

    fn sync(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn confirm_writer(&self) -> Result<(), StoreError> {
        let writer = self.writer.as_ref().ok_or(StoreError::Deposed)?;
        writer.confirm(&self.etcd, self.position.last_write_revision)
    }
}
