//! Which blocks this node keeps: by its settings, and by its promise to be a full copy, which overrides them.
//!
//! The promise is a record in the data directory. Other nodes prune because of it, so nothing revokes it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use anyhow::Context;
use axolotl_chain::MIN_RETAINED_BLOCKS;
use axolotl_common::{
    Height, Origin, PublicKey,
    registry_api::{BlockRetentionReport, DataBudget},
};
use axolotl_storage::DataDir;
use tokio::sync::mpsc;

use crate::{config::Retention, metrics::data_bytes};

/// Name of the record whose existence is the promise.
const FULL_COPY_RECORD: &str = "full-copy";
/// Requests that wait while the node prunes. Further ones are dropped, and the registry repeats them.
const QUEUE: usize = 2;

/// A directive about this node's blocks.
#[derive(Debug)]
pub(crate) enum HistoryRequest {
    /// Become a full copy.
    Keep,
    /// Prune below a height, since these full copies hold the blocks.
    Prune {
        below: Height,
        copies: Vec<PublicKey>,
    },
}

/// The retention in force.
#[derive(Debug)]
pub(crate) struct History {
    configured: Retention,
    data: Arc<DataDir>,
    is_full_copy: AtomicBool,
    /// Size of the data directory when it was last measured, bytes.
    used: AtomicU64,
    requests: mpsc::Sender<HistoryRequest>,
}

impl History {
    /// Reads the promise. Also returns the queue of requests, for the one task that promises and prunes.
    pub(crate) fn open(
        configured: Retention,
        data: Arc<DataDir>,
    ) -> (Self, mpsc::Receiver<HistoryRequest>) {
        // An unreadable record is a promise too.
        let is_full_copy = !matches!(data.record(FULL_COPY_RECORD), Ok(None));
        if is_full_copy && configured != Retention::All {
            tracing::info!("this node is a full copy: it ignores DATA_BUDGET and HISTORY_BLOCKS");
        }
        let (requests, received) = mpsc::channel(QUEUE);
        let history = Self {
            configured,
            used: AtomicU64::new(data_bytes(data.path())),
            data,
            is_full_copy: is_full_copy.into(),
            requests,
        };
        (history, received)
    }

    /// Queues a request without waiting: directives of a recovery may follow it.
    pub(crate) fn request(&self, request: HistoryRequest) {
        if let Err(error) = self.requests.try_send(request) {
            tracing::debug!(%error, "dropped a directive about old blocks");
        }
    }

    /// Whether the node has promised to keep every block.
    pub(crate) fn is_full_copy(&self) -> bool {
        self.is_full_copy.load(Ordering::Acquire)
    }

    /// Makes the promise, durably before it is reported. Must not run beside pruning.
    pub(crate) fn promise(&self) -> anyhow::Result<()> {
        if !self.is_full_copy() {
            let written = self.data.write_record(FULL_COPY_RECORD, &[]);
            written.context("cannot store the designation as a full copy")?;
            self.is_full_copy.store(true, Ordering::Release);
            tracing::info!("designated as a full copy: this node keeps every block from now on");
        }
        Ok(())
    }

    /// Returns what the node retains.
    pub(crate) fn retention(&self) -> Retention {
        match self.is_full_copy() {
            true => Retention::All,
            false => self.configured,
        }
    }

    /// Measures the data directory, if there is a budget.
    pub(crate) fn measure(&self) {
        if self.budget().is_some() {
            self.used
                .store(data_bytes(self.data.path()), Ordering::Relaxed);
        }
    }

    /// Returns the configured budget and its use, as last measured.
    pub(crate) fn budget(&self) -> Option<DataBudget> {
        match self.configured {
            Retention::Bytes(limit_bytes) => Some(DataBudget {
                limit_bytes,
                used_bytes: self.used.load(Ordering::Relaxed),
            }),
            Retention::All | Retention::Blocks(_) => None,
        }
    }

    /// Returns the lowest block that the node is to hold. Under a budget it backfills only while there is room.
    pub(crate) fn floor(&self, origin: Origin, head: Height) -> Height {
        let keep = match self.retention() {
            Retention::Bytes(_)
                if self
                    .budget()
                    .is_some_and(|budget| budget.is_nearly_used_up()) =>
            {
                MIN_RETAINED_BLOCKS
            }
            retention => retention.retained_blocks(),
        };
        Height(head.0.saturating_sub(keep)).max(origin.first_block())
    }

    /// Returns the report for a heartbeat. The oldest block must be read afterwards: pruning that preceded the promise is
    /// visible then.
    pub(crate) fn report(&self, damaged: bool) -> Option<BlockRetentionReport> {
        let is_limited = matches!(self.retention(), Retention::Blocks(_));
        (!is_limited).then(|| BlockRetentionReport {
            data_size_budget: self.budget(),
            keeps_every_block: self.is_full_copy(),
            has_damaged_blocks: damaged,
        })
    }
}

#[cfg(test)]
mod tests;
