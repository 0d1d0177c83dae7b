//! Translates each write of the core into one atomic batch.

use axolotl_common::recovery::RegistryStart;
use axolotl_registry_core::{
    stored::{StoreWrite, StoreWriteRefusal},
    types::{node::NodeRecord, recovery_state::RecoveryBallotState},
};

use super::{
    BALLOT_STATE_KEY, EPOCH_END_PREFIX, Store, StoreError, admin_events,
    backend::{StoreTable, StoreWriteBatch},
    decode, records,
};

/// Returns the changes that a write makes to the store.
pub(super) fn batch_for(write: &StoreWrite, store: &Store) -> Result<StoreWriteBatch, StoreError> {
    let mut batch = StoreWriteBatch::default();
    let ensure_absent = |table, key: &[u8], name| match store.backend.get(table, key)? {
        Some(_) => Err(StoreError::from(StoreWriteRefusal::WrittenOnce(name))),
        None => Ok(()),
    };
    match write {
        StoreWrite::Start(start) => batch.put(StoreTable::Starts, start_key(start.start()), start),
        StoreWrite::Authority(key) => {
            ensure_absent(StoreTable::Meta, b"authority", "authority")?;
            batch.put_meta("authority", key);
        }
        StoreWrite::Genesis(genesis) => {
            ensure_absent(StoreTable::Meta, b"genesis", "genesis")?;
            batch.put_meta("genesis", genesis);
        }
        StoreWrite::ForeignGenesis(hash) => batch.put_meta("foreign_genesis", hash),
        StoreWrite::Shutdown(shutdown) => batch.put_meta("shutdown", shutdown),
        StoreWrite::Nodes(records) => {
            for record in records {
                batch.put(StoreTable::Nodes, record.label.as_str(), record);
            }
        }
        StoreWrite::ManagedNodes(records) => {
            for record in records {
                batch.put(StoreTable::Managed, record.label.as_str(), record);
            }
        }
        StoreWrite::RelabelNode { old_label, record } => {
            batch.remove(StoreTable::Nodes, old_label.as_str());
            batch.put(StoreTable::Nodes, record.label.as_str(), record);
        }
        StoreWrite::ExpireNode(label) => batch.remove(StoreTable::Nodes, label.as_str()),
        StoreWrite::ForgetNode {
            managed_node_label: managed,
            node,
        } => {
            batch.remove(StoreTable::Managed, managed.as_str());
            if let Some(node) = node {
                batch.remove(StoreTable::Nodes, node.as_str());
            }
        }
        StoreWrite::RetainedData(data) => batch.put(StoreTable::Kept, data.node.as_str(), data),
        StoreWrite::DataErased(node) => batch.remove(StoreTable::Kept, node.as_str()),
        StoreWrite::Equivocation(found) => {
            batch.put(
                StoreTable::Equivocations,
                found.evidence.validator().0,
                found,
            );
        }
        StoreWrite::LostVotesSwap(swap) => batch.put_meta("swap", swap),
        StoreWrite::HighestNumber(number) => batch.put_meta("highest_number", number),
        StoreWrite::JoinToken(id) => batch.put_meta("join_token", id),
        StoreWrite::Token(token) => batch.put(StoreTable::Tokens, token.id.to_string(), token),
        StoreWrite::RevokeToken(id) => batch.remove(StoreTable::Tokens, id.to_string()),
        StoreWrite::ValidatorTarget(target) => batch.put_meta("target", target),
        StoreWrite::SeenReleases(seen) => batch.put_meta("seen_releases", seen),
        StoreWrite::HistoryFloor(floor) => batch.put_meta("floor", floor),
        StoreWrite::AcceptedLoss(loss) => batch.put_meta("accepted_loss", loss),
        StoreWrite::Observers(requested) => batch.put_meta("observers", requested),
        StoreWrite::Endorsements(all) => batch.put_meta("endorsements", all),
        StoreWrite::AuditTrail(change) => admin_events::write(&mut batch, change),
        StoreWrite::EpochEnd(end) => {
            batch.put_meta(&format!("{EPOCH_END_PREFIX}{}", end.certificate.epoch), end);
        }
        StoreWrite::HighestCertificate(highest) => batch.put_meta("certified", highest),
        StoreWrite::Backup(backup) => batch.put_meta("backup", backup),
        StoreWrite::Upgrade(upgrade) => batch.put_meta("upgrade", upgrade),
        StoreWrite::Maintenance(Some(reservation)) => batch.put_meta("maintenance", reservation),
        StoreWrite::Maintenance(None) => batch.remove(StoreTable::Meta, "maintenance"),
        StoreWrite::Epoch(epoch) => batch.put_meta("epoch", epoch),
        StoreWrite::Record { signed, epoch } => {
            ensure_absent(
                StoreTable::Records,
                &records::key(signed.record.number),
                "records",
            )?;
            records::put(&mut batch, signed);
            batch.put_meta("epoch", epoch);
        }
        StoreWrite::LearnedRecord { signed, epoch } => {
            records::put(&mut batch, signed);
            batch.put_meta("epoch", epoch);
        }
        StoreWrite::RecoveryRecord {
            ballot,
            signed,
            epoch,
        } => {
            let ballot_state: RecoveryBallotState =
                store.get_meta(BALLOT_STATE_KEY)?.unwrap_or_default();
            if ballot_state.newest() != Some(*ballot) {
                return Err(StoreWriteRefusal::OldBallot(*ballot).into());
            }
            ensure_absent(
                StoreTable::Records,
                &records::key(signed.record.number),
                "records",
            )?;
            records::put(&mut batch, signed);
            batch.put_meta("epoch", epoch);
            batch.put_meta(BALLOT_STATE_KEY, &ballot_state.without_intent());
        }
        StoreWrite::Signature(signed) => records::put(&mut batch, signed),
        StoreWrite::BallotState(ballot_state) => batch.put_meta(BALLOT_STATE_KEY, ballot_state),
        StoreWrite::Statement(signed) => {
            batch.put(StoreTable::Statements, signed.statement.author.0, signed);
        }
        StoreWrite::TakeOver {
            new_registry_starts: starts,
            ballot_state,
        } => {
            for start in starts {
                batch.put(StoreTable::Starts, start_key(start.start()), start);
            }
            batch.put_meta(BALLOT_STATE_KEY, ballot_state);
        }
    }
    Ok(batch)
}

/// Returns whether a restore would suffer from missing this write, which is about to be made.
/// Certificates, backup reports and disk measurements do not count: even an idle chain keeps
/// producing them, and they are produced again after a restore.
pub(super) fn matters_to_restore(write: &StoreWrite, store: &Store) -> bool {
    let differs_beyond_measurements = |new: &NodeRecord| {
        let bytes = store
            .backend
            .get(StoreTable::Nodes, new.label.as_str().as_bytes());
        let old = bytes
            .ok()
            .flatten()
            .and_then(|bytes| decode::<NodeRecord>("nodes", &bytes).ok());
        old.is_none_or(|old| {
            let old_with_new_measurements = NodeRecord {
                disk_growth: new.disk_growth,
                full_history_data_bytes: new.full_history_data_bytes,
                ..old
            };
            old_with_new_measurements != *new
        })
    };
    match write {
        StoreWrite::Backup(_) | StoreWrite::HighestCertificate(_) | StoreWrite::EpochEnd(_) => {
            false
        }
        StoreWrite::Nodes(records) => records.iter().any(differs_beyond_measurements),
        StoreWrite::AuditTrail(change) => change.needs_registry_backup,
        _ => true,
    }
}

/// Returns the key of a registry start. Keys sort by start number.
pub(super) fn start_key(start: RegistryStart) -> Vec<u8> {
    [&start.start_number.to_be_bytes()[..], &start.id.0[..]].concat()
}
