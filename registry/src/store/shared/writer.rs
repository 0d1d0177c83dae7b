//! Fenced transactions of one term.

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
    /// The start of the term.
    pub since: Revision,
    /// The lease that holds the leader key.
    pub lease: LeaseId,
    /// Cancelled when the term is over. Any failure of a write cancels it.
    pub ended: CancellationToken,
    /// Records each write before it is acknowledged; commands of the operator have none.
    pub witness: Option<WitnessFile>,
    /// Runs the calls, so that the synchronous store can be used from any thread but this runtime's workers.
    pub runtime: Handle,
}

impl Writer {
    /// Commits operations together with the head, unless the term is over. Returns the store's new position.
    pub(super) fn commit(
        &self,
        etcd: &Etcd,
        last_write: Revision,
        head: Head,
        mut ops: Vec<Op>,
    ) -> Result<StorePosition, StoreError> {
        let failure = self.ended.clone().drop_guard();
        let (after, asked_ms) = ((self.lease, last_write), wall_ms());
        let head = Head { after, ..head };
        ops.push(Op::put(HEAD, encode(&head)));
        let result = self.send(etcd, last_write, ops)?;
        let revision = if result.succeeded {
            result.revision
        } else {
            // An attempt that timed out may have been committed, and then the guards refuse its repetition.
            match Head::read(&result.found.concat())? {
                (found, revision) if found == head => revision,
                _ => return Err(StoreError::Deposed),
            }
        };
        let position = head.position(result.cluster, revision);
        if let Some(witness) = &self.witness {
            witness.observe(position, asked_ms)?;
        }
        failure.disarm();
        Ok(position)
    }

    /// Fails unless a write would be committed now.
    pub(super) fn confirm(&self, etcd: &Etcd, last_write: Revision) -> Result<(), StoreError> {
        let failure = self.ended.clone().drop_guard();
        if !self.send(etcd, last_write, Vec::new())?.succeeded {
            return Err(StoreError::Deposed);
        }
        failure.disarm();
        Ok(())
    }

    /// Sends a transaction until etcd decides on it or the term ends. The guards let at most one attempt commit.
    fn send(
        &self,
        etcd: &Etcd,
        last_write: Revision,
        ops: Vec<Op>,
    ) -> Result<TransactionResult, StoreError> {
        let (since, lease_id) = (self.since, self.lease);
        let compare = |guard| match guard {
            EtcdWriteGuard::LeaderKeyCreatedAt(revision) => Compare::CreatedAt(LEADER, revision),
            EtcdWriteGuard::LeaderLease(lease) => Compare::LeasedBy(LEADER, lease),
            EtcdWriteGuard::LastWriteAt(revision) => Compare::ModifiedAt(HEAD, revision),
        };
        let guards = ReplicaLeadershipPeriod {
            leader_key_revision: since,
            lease_id,
            last_write_revision: last_write,
        }
        .guards();
        let transaction = Transaction {
            compare: guards.into_iter().map(compare).collect(),
            success: ops,
            failure: vec![Op::get(HEAD)],
        };
        let (etcd, ended) = (etcd.clone(), self.ended.clone());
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
                // The receiver waits below.
                let _ = sender.send(decided);
            }
        });
        Ok(receiver.recv().map_err(|_| StoreError::Deposed)??)
    }
}
