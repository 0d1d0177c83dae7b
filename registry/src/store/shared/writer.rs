//! Fenced etcd transactions for one term, the period in which a replica is the active one.

use std::{sync::mpsc, time::Duration};

use axolotl_registry_core::kernel::failover::{
    EtcdWriteGuard, ReplicaLeadershipPeriod, Revision, StorePosition,
};
use tokio::{runtime::Handle, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{HEAD, Head};
use crate::{
    etcd::{Compare, Etcd, LeaseId, Op, Transaction, TransactionResult},
    replica::{election::LEADER, witness::WitnessFile},
    service::wall_ms,
    store::{StoreError, encode},
};

/// Pause before a transaction is sent again, while etcd elects a leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The right to write, for as long as the leader key created at `since` exists.
#[derive(Debug)]
pub struct Writer {
    /// The revision at which the term started.
    pub since: Revision,
    /// The lease that holds the leader key.
    pub lease: LeaseId,
    /// Cancelled when the term is over. Any failure of a write cancels it.
    pub ended: CancellationToken,
    /// Records each write before it is acknowledged. `None` for the operator's commands.
    pub witness: Option<WitnessFile>,
    /// Runs the calls, so that the synchronous store can be used from any thread but this runtime's
    /// workers.
    pub runtime: Handle,
}

impl Writer {
    /// Commits operations together with the head, unless the term is over. Returns the store's new
    /// position.
    pub(super) fn commit(
        &self,
        etcd: &Etcd,
        last_write: Revision,
        head: Head,
        mut ops: Vec<Op>,
    ) -> Result<StorePosition, StoreError> {
        let end_term_on_error = self.ended.clone().drop_guard();
        let requested_at_ms = wall_ms();

        let head = Head {
            after: (self.lease, last_write),
            ..head
        };
        ops.push(Op::put(HEAD, encode(&head)));
        let result = self.send(etcd, last_write, ops)?;
        let revision = if result.succeeded {
            result.revision
        } else {
            // An earlier attempt that timed out may have been committed, in which case the guards
            // refuse the retry. The stored head shows whether that happened.
            match Head::read(&result.found.concat())? {
                (found, revision) if found == head => revision,
                _ => return Err(StoreError::Deposed),
            }
        };

        let position = head.position(result.cluster, revision);
        if let Some(witness) = &self.witness {
            witness.observe(position, requested_at_ms)?;
        }
        end_term_on_error.disarm();
        Ok(position)
    }

    /// Fails unless a write would be committed now.
    pub(super) fn confirm(&self, etcd: &Etcd, last_write: Revision) -> Result<(), StoreError> {
        let end_term_on_error = self.ended.clone().drop_guard();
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
        ops: Vec<Op>,
    ) -> Result<TransactionResult, StoreError> {
        let compare = |guard| match guard {
            EtcdWriteGuard::LeaderKeyCreatedAt(revision) => Compare::CreatedAt(LEADER, revision),
            EtcdWriteGuard::LeaderLease(lease) => Compare::LeasedBy(LEADER, lease),
            EtcdWriteGuard::LastWriteAt(revision) => Compare::ModifiedAt(HEAD, revision),
        };
        let guards = ReplicaLeadershipPeriod {
            leader_key_revision: self.since,
            lease_id: self.lease,
            last_write_revision: last_write,
        }
        .guards();
        let transaction = Transaction {
            compare: guards.into_iter().map(compare).collect(),
            success: ops,
            failure: vec![Op::get(HEAD)],
        };

        let etcd = etcd.clone();
        let ended = self.ended.clone();
        let attempts = async move {
            loop {
                match etcd.transact(&transaction).await {
                    Err(error) if error.is_retryable() => sleep(RETRY_INTERVAL).await,
                    decided => return decided,
                }
            }
        };

        let (sender, receiver) = mpsc::sync_channel(1);
        self.runtime.spawn(async move {
            if let Some(decided) = ended.run_until_cancelled(attempts).await {
                // Cannot fail, because the receiver waits below.
                let _ = sender.send(decided);
            }
        });
        Ok(receiver.recv().map_err(|_| StoreError::Deposed)??)
    }
}
