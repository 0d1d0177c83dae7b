//! Fenced etcd transactions for one term, the period in which a replica is the active one.

use std::{sync::mpsc, time::Duration};

use axolotl_registry_core::kernel::failover::{
    EtcdWriteGuard, ReplicaLeadershipPeriod, Revision, StorePosition,
};
use tokio::{runtime::Handle, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{HEAD, Head};
use crate::{
    etcd::{Etcd, EtcdCondition, EtcdOperation, EtcdTransaction, LeaseId, TransactionResult},
    replica::{election::LEADER, witness::WitnessFile},
    service::wall_ms,
    store::{StoreError, encode},
};

/// Pause before a transaction is sent again, while etcd elects a leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The right to write, for as long as the leader key created at `term_start_revision` exists.
#[derive(Debug)]
pub struct EtcdTermWriter {
    /// The revision at which the term started.
    pub term_start_revision: Revision,
    /// The lease that holds the leader key.
    pub lease: LeaseId,
    /// Cancelled when the term is over. Any failure of a write cancels it.
    pub term_ended: CancellationToken,
    /// Records each write before it is acknowledged. `None` for the operator's commands.
    pub witness: Option<WitnessFile>,
    /// Runs the calls, so that the synchronous store can be used from any thread but this runtime's
    /// workers.
    pub tokio_runtime: Handle,
}

impl EtcdTermWriter {
    /// Commits operations together with the head, unless the term is over. Returns the store's new
    /// position.
    pub(super) fn commit(
        &self,
        etcd: &Etcd,
        last_write: Revision,
        head: Head,
        mut ops: Vec<EtcdOperation>,
    ) -> Result<StorePosition, StoreError> {
        let end_term_on_error = self.term_ended.clone().drop_guard();
        let requested_at_ms = wall_ms();

        let head = Head {
            writer_lease_and_previous_revision: (self.lease, last_write),
            ..head
        };
        ops.push(EtcdOperation::put(HEAD, encode(&head)));
        let result = self.send(etcd, last_write, ops)?;
        let revision = if result.succeeded {
            result.revision
        } else {
            // An earlier attempt that timed out may have been committed, in which case the guards
            // refuse the retry. The stored head shows whether that happened.
            match Head::read(&result.read_results.concat())? {
                (found, revision) if found == head => revision,
                _ => return Err(StoreError::Deposed),
            }
        };

        let position = head.position(result.cluster_id, revision);
        if let Some(witness) = &self.witness {
            witness.observe(position, requested_at_ms)?;
        }
        end_term_on_error.disarm();
        Ok(position)
    }

    /// Fails unless a write would be committed now.
    pub(super) fn confirm(&self, etcd: &Etcd, last_write: Revision) -> Result<(), StoreError> {
        let end_term_on_error = self.term_ended.clone().drop_guard();
        if !self.send(etcd, last_write, Vec::new())?.succeeded {
            return Err(StoreError::Deposed);
        }
        end_term_on_error.disarm();
        Ok(())
    }

    /// Sends a transaction until etcd decides on it or the term ends. The guards let at most one
    /// attempt commit.
    fn send(
        &self,
        etcd: &Etcd,
        last_write: Revision,
        ops: Vec<EtcdOperation>,
    ) -> Result<TransactionResult, StoreError> {
        let compare = |guard| match guard {
            EtcdWriteGuard::LeaderKeyCreatedAt(revision) => {
                EtcdCondition::CreatedAt(LEADER, revision)
            }
            EtcdWriteGuard::LeaderLease(lease) => EtcdCondition::LeasedBy(LEADER, lease),
            EtcdWriteGuard::LastWriteAt(revision) => EtcdCondition::ModifiedAt(HEAD, revision),
        };
        let guards = ReplicaLeadershipPeriod {
            leader_key_revision: self.term_start_revision,
            lease_id: self.lease,
            last_write_revision: last_write,
        }
        .guards();
        let transaction = EtcdTransaction {
            compare: guards.into_iter().map(compare).collect(),
            success: ops,
            failure: vec![EtcdOperation::get(HEAD)],
        };

        let etcd = etcd.clone();
        let ended = self.term_ended.clone();
        let attempts = async move {
            loop {
                match etcd.transact(&transaction).await {
                    Err(error) if error.is_retryable() => sleep(RETRY_INTERVAL).await,
                    decided => return decided,
                }
            }
        };

        let (sender, receiver) = mpsc::sync_channel(1);
        self.tokio_runtime.spawn(async move {
            if let Some(decided) = ended.run_until_cancelled(attempts).await {
                // Cannot fail, because the receiver waits below.
                let _ = sender.send(decided);
            }
        });
        Ok(receiver.recv().map_err(|_| StoreError::Deposed)??)
    }
}
