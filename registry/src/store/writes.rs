//! Makes each write of the core durable: all of it, or nothing.

use axolotl_common::{SignedRecord, recovery::RegistryStart};
use axolotl_registry_core::{
    stored::{StoredEpoch, Write, WriteRefusal},
    types::ledger::Ledger,
};
use serde::Serialize;
use sled::{
    Transactional, Tree,
    transaction::{ConflictableTransactionError, TransactionError, TransactionalTree},
};

use super::{LEDGER, Store, StoreError, decode, encode};

type Abort = ConflictableTransactionError<StoreError>;

impl Store {
    /// Makes a write durable. `axolotl_registry_core::stored::Stored::write` defines its meaning.
    ///
    /// # Errors
    /// When the store fails or refuses the write.
    pub fn write(&mut self, write: &Write) -> Result<(), StoreError> {
        self.begin_write()?;
        match write {
            Write::Start(start) => {
                self.put_all(&self.starts, [(start_key(start.start()), start)])?;
            }
            Write::Authority(key) => self.put_meta_once("authority", key)?,
            Write::Genesis(genesis) => self.put_meta_once("genesis", genesis)?,
            Write::ForeignGenesis(hash) => self.put_meta("foreign_genesis", hash)?,
            Write::Shutdown(shutdown) => self.put_meta("shutdown", shutdown)?,
            Write::Nodes(records) => {
                let records = records.iter().map(|r| (r.label.as_str(), r));
                self.put_all(&self.nodes, records)?;
            }
            Write::Managed(records) => {
                let records = records.iter().map(|r| (r.label.as_str(), r));
                self.put_all(&self.managed, records)?;
            }
            Write::Forget { managed, node } => {
                let trees = (&self.managed, &self.nodes);
                self.transacted(trees.transaction(|(managed_nodes, nodes)| {
                    managed_nodes.remove(managed.as_str())?;
                    if let Some(node) = node {
                        nodes.remove(node.as_str())?;
                    }
                    Ok::<(), Abort>(())
                }))?;
            }
            Write::Keep(data) => self.put_all(&self.kept, [(data.node.as_str(), data)])?,
            Write::Erased(node) => {
                let removed = self.kept.remove(node.as_str());
                removed.map_err(|e| self.db_error(e))?;
            }
            Write::Equivocation(found) => {
                let key = found.evidence.validator().0;
                self.put_all(&self.equivocations, [(key, found)])?;
            }
            Write::Swap(swap) => self.put_meta("swap", swap)?,
            Write::HighestNumber(number) => self.put_meta("highest_number", number)?,
            Write::JoinToken(id) => self.put_meta("join_token", id)?,
            Write::Token(token) => self.put_all(&self.tokens, [(token.id.to_string(), token)])?,
            Write::RevokeToken(id) => {
                let removed = self.tokens.remove(id.to_string());
                removed.map_err(|e| self.db_error(e))?;
            }
            Write::Target(target) => self.put_meta("target", target)?,
            Write::Observers(requested) => self.put_meta("observers", requested)?,
            Write::Upgrade(upgrade) => self.put_meta("upgrade", upgrade)?,
            Write::Epoch(epoch) => self.put_meta("epoch", epoch)?,
            Write::Record { signed, epoch } => {
                let trees = (&self.meta, &self.records);
                self.transacted(
                    trees.transaction(|(meta, records)| put_record(meta, records, signed, epoch)),
                )?;
            }
            Write::Learned { signed, epoch } => {
                let trees = (&self.meta, &self.records);
                let number = signed.record.number.0.to_be_bytes();
                self.transacted(trees.transaction(|(meta, records)| {
                    records.insert(&number[..], encode(signed))?;
                    meta.insert("epoch", encode(epoch))?;
                    Ok::<(), Abort>(())
                }))?;
            }
            Write::RecoveryRecord {
                ballot,
                signed,
                epoch,
            } => {
                let trees = (&self.meta, &self.records);
                self.transacted(trees.transaction(|(meta, records)| {
                    let stored = meta.get(LEDGER)?;
                    let ledger = stored.map(|bytes| decode::<Ledger>("meta", &bytes));
                    let ledger = ledger.transpose().map_err(Abort::Abort)?;
                    let ledger = ledger.unwrap_or_default();
                    if ledger.newest() != Some(*ballot) {
                        return Err(refused(WriteRefusal::OldBallot(*ballot)));
                    }
                    put_record(meta, records, signed, epoch)?;
                    meta.insert(LEDGER, encode(&ledger.closed()))?;
                    Ok(())
                }))?;
            }
            Write::Signature(signed) => {
                let number = signed.record.number.0.to_be_bytes();
                self.put_all(&self.records, [(number, signed)])?;
            }
            Write::Ledger(ledger) => self.put_meta(LEDGER, ledger)?,
            Write::Statement(signed) => {
                self.put_all(&self.statements, [(signed.statement.author.0, signed)])?;
            }
            Write::TakeOver { starts, ledger } => {
                let trees = (&self.meta, &self.starts);
                self.transacted(trees.transaction(|(meta, tree)| {
                    for start in starts {
                        tree.insert(start_key(start.start()), encode(start))?;
                    }
                    meta.insert(LEDGER, encode(ledger))?;
                    Ok::<(), Abort>(())
                }))?;
            }
        }
        self.sync()
    }

    fn put_meta_once<T: Serialize>(&self, name: &'static str, value: &T) -> Result<(), StoreError> {
        self.meta
            .compare_and_swap(name, None::<&[u8]>, Some(encode(value)))
            .map_err(|e| self.db_error(e))?
            .map_err(|_| WriteRefusal::WrittenOnce(name))?;
        Ok(())
    }

    pub(super) fn put_all<K: AsRef<[u8]>, T: Serialize>(
        &self,
        tree: &Tree,
        values: impl IntoIterator<Item = (K, T)>,
    ) -> Result<(), StoreError> {
        let mut batch = sled::Batch::default();
        for (key, value) in values {
            batch.insert(key.as_ref(), encode(&value));
        }
        tree.apply_batch(batch).map_err(|e| self.db_error(e))
    }

    pub(super) fn transacted(
        &self,
        result: Result<(), TransactionError<StoreError>>,
    ) -> Result<(), StoreError> {
        result.map_err(|error| match error {
            TransactionError::Abort(error) => error,
            TransactionError::Storage(source) => self.db_error(source),
        })
    }
}

/// Returns the key of a start; keys have the order of the counters.
fn start_key(start: RegistryStart) -> Vec<u8> {
    [&start.counter.to_be_bytes()[..], &start.id.0[..]].concat()
}

fn refused(refusal: WriteRefusal) -> Abort {
    Abort::Abort(refusal.into())
}

/// Writes a record under its number, unless there is one, and the resulting state of the epochs.
fn put_record(
    meta: &TransactionalTree,
    records: &TransactionalTree,
    signed: &SignedRecord,
    epoch: &StoredEpoch,
) -> Result<(), Abort> {
    let number = signed.record.number.0.to_be_bytes();
    if records.get(number)?.is_some() {
        return Err(refused(WriteRefusal::WrittenOnce("records")));
    }
    records.insert(&number[..], encode(signed))?;
    meta.insert("epoch", encode(epoch))?;
    Ok(())
}
