//! Translates each write of the core into one atomic batch.

use axolotl_common::{SignedRecord, recovery::RegistryStart};
use axolotl_registry_core::{
    stored::{Write, WriteRefusal},
    types::{node::NodeRecord, recovery_state::BallotState},
};

use super::{
    EPOCH_END, LEDGER, Store, StoreError,
    backend::{Batch, Table},
    decode,
};

/// Returns the changes that a write makes to the store.
pub(super) fn batch_for(write: &Write, store: &Store) -> Result<Batch, StoreError> {
    let mut batch = Batch::default();
    let once = |table, key: &[u8], name| match store.backend.get(table, key)? {
        Some(_) => Err(StoreError::from(WriteRefusal::WrittenOnce(name))),
        None => Ok(()),
    };
    match write {
        Write::Start(start) => batch.put(Table::Starts, start_key(start.start()), start),
        Write::Authority(key) => {
            once(Table::Meta, b"authority", "authority")?;
            batch.put_meta("authority", key);
        }
        Write::Genesis(genesis) => {
            once(Table::Meta, b"genesis", "genesis")?;
            batch.put_meta("genesis", genesis);
        }
        Write::ForeignGenesis(hash) => batch.put_meta("foreign_genesis", hash),
        Write::Shutdown(shutdown) => batch.put_meta("shutdown", shutdown),
        Write::Nodes(records) => {
            for record in records {
                batch.put(Table::Nodes, record.label.as_str(), record);
            }
        }
        Write::Managed(records) => {
            for record in records {
                batch.put(Table::Managed, record.label.as_str(), record);
            }
        }
        Write::Forget { managed, node } => {
            batch.remove(Table::Managed, managed.as_str());
            if let Some(node) = node {
                batch.remove(Table::Nodes, node.as_str());
            }
        }
        Write::Keep(data) => batch.put(Table::Kept, data.node.as_str(), data),
        Write::Erased(node) => batch.remove(Table::Kept, node.as_str()),
        Write::Equivocation(found) => {
            batch.put(Table::Equivocations, found.evidence.validator().0, found);
        }
        Write::Swap(swap) => batch.put_meta("swap", swap),
        Write::HighestNumber(number) => batch.put_meta("highest_number", number),
        Write::JoinToken(id) => batch.put_meta("join_token", id),
        Write::Token(token) => batch.put(Table::Tokens, token.id.to_string(), token),
        Write::RevokeToken(id) => batch.remove(Table::Tokens, id.to_string()),
        Write::Target(target) => batch.put_meta("target", target),
        Write::SeenReleases(seen) => batch.put_meta("seen_releases", seen),
        Write::Floor(floor) => batch.put_meta("floor", floor),
        Write::AcceptedLoss(loss) => batch.put_meta("accepted_loss", loss),
        Write::Observers(requested) => batch.put_meta("observers", requested),
        Write::Endorsements(all) => batch.put_meta("endorsements", all),
        Write::EpochEnd(end) => {
            batch.put_meta(&format!("{EPOCH_END}{}", end.certificate.epoch), end);
        }
        Write::Certified(highest) => batch.put_meta("certified", highest),
        Write::Backup(backup) => batch.put_meta("backup", backup),
        Write::Upgrade(upgrade) => batch.put_meta("upgrade", upgrade),
        Write::Maintenance(Some(reservation)) => batch.put_meta("maintenance", reservation),
        Write::Maintenance(None) => batch.remove(Table::Meta, "maintenance"),
        Write::Epoch(epoch) => batch.put_meta("epoch", epoch),
        Write::Record { signed, epoch } => {
            once(Table::Records, &record_key(signed), "records")?;
            batch.put(Table::Records, record_key(signed), signed);
            batch.put_meta("epoch", epoch);
        }
        Write::Learned { signed, epoch } => {
            batch.put(Table::Records, record_key(signed), signed);
            batch.put_meta("epoch", epoch);
        }
        Write::RecoveryRecord {
            ballot,
            signed,
            epoch,
        } => {
            let ledger: BallotState = store.get_meta(LEDGER)?.unwrap_or_default();
            if ledger.newest() != Some(*ballot) {
                return Err(WriteRefusal::OldBallot(*ballot).into());
            }
            once(Table::Records, &record_key(signed), "records")?;
            batch.put(Table::Records, record_key(signed), signed);
            batch.put_meta("epoch", epoch);
            batch.put_meta(LEDGER, &ledger.closed());
        }
        Write::Signature(signed) => batch.put(Table::Records, record_key(signed), signed),
        Write::Ledger(ledger) => batch.put_meta(LEDGER, ledger),
        Write::Statement(signed) => {
            batch.put(Table::Statements, signed.statement.author.0, signed);
        }
        Write::TakeOver { starts, ledger } => {
            for start in starts {
                batch.put(Table::Starts, start_key(start.start()), start);
            }
            batch.put_meta(LEDGER, ledger);
        }
    }
    Ok(batch)
}

/// Whether a restore would miss a write that is about to be made. Certificates, reports of backups and measurements of disks go
/// on for ever on an idle chain, and are made again.
pub(super) fn matters_to_restore(write: &Write, store: &Store) -> bool {
    let is_news = |new: &NodeRecord| {
        let bytes = store
            .backend
            .get(Table::Nodes, new.label.as_str().as_bytes());
        let old = bytes
            .ok()
            .flatten()
            .and_then(|bytes| decode::<NodeRecord>("nodes", &bytes).ok());
        old.is_none_or(|old| {
            let measured = NodeRecord {
                growth: new.growth,
                full_copy_bytes: new.full_copy_bytes,
                ..old
            };
            measured != *new
        })
    };
    match write {
        Write::Backup(_) | Write::Certified(_) | Write::EpochEnd(_) => false,
        Write::Nodes(records) => records.iter().any(is_news),
        _ => true,
    }
}

/// Returns the key of a start; keys have the order of the counters.
pub(super) fn start_key(start: RegistryStart) -> Vec<u8> {
    [&start.counter.to_be_bytes()[..], &start.id.0[..]].concat()
}

fn record_key(signed: &SignedRecord) -> [u8; 8] {
    signed.record.number.0.to_be_bytes()
}
