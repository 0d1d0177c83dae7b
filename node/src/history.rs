//! Which blocks this node keeps. Its settings decide, unless it has promised to be a *full copy*,
//! which keeps every block.
//!
//! The promise is a record in the data directory. It can never be revoked, because other nodes rely
//! on it when they prune.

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

use crate::{config::BlockRetention, metrics::data_bytes};

/// Name of the record whose existence is the promise.
const FULL_COPY_RECORD: &str = "full-copy";
/// How many requests may wait while the node prunes. Further ones are dropped, and the registry
/// repeats them.
const MAX_QUEUED_REQUESTS: usize = 2;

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
pub(crate) struct HistoryRetention {
    configured_retention: BlockRetention,
    data_dir: Arc<DataDir>,
    is_full_history_copy: AtomicBool,
    /// The size of the data directory when it was last measured.
    data_dir_bytes: AtomicU64,
    requests: mpsc::Sender<HistoryRequest>,
}

impl HistoryRetention {
    /// Reads whether the node is a full copy. Also returns the queue of requests, for the single
    /// task that makes the promise and prunes.
    pub(crate) fn open(
        configured: BlockRetention,
        data: Arc<DataDir>,
    ) -> (Self, mpsc::Receiver<HistoryRequest>) {
        // An unreadable record counts as a promise too, because other nodes may rely on it.
        let is_full_copy = !matches!(data.record(FULL_COPY_RECORD), Ok(None));
        if is_full_copy && configured != BlockRetention::All {
            tracing::info!("this node is a full copy: it ignores DATA_BUDGET and HISTORY_BLOCKS");
        }

        let (requests, request_receiver) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let history = Self {
            configured_retention: configured,
            data_dir_bytes: AtomicU64::new(data_bytes(data.path())),
            data_dir: data,
            is_full_history_copy: is_full_copy.into(),
            requests,
        };
        (history, request_receiver)
    }

    /// Queues a request without waiting, so that it cannot delay the directives of a recovery.
    pub(crate) fn request(&self, request: HistoryRequest) {
        if let Err(error) = self.requests.try_send(request) {
            tracing::debug!(%error, "dropped a directive about old blocks");
        }
    }

    /// Returns whether the node has promised to keep every block.
    pub(crate) fn is_full_copy(&self) -> bool {
        self.is_full_history_copy.load(Ordering::Acquire)
    }

    /// Promises to be a full copy. The promise is durable before it is reported. Must not run
    /// concurrently with pruning.
    pub(crate) fn promise(&self) -> anyhow::Result<()> {
        if !self.is_full_copy() {
            self.data_dir
                .write_record(FULL_COPY_RECORD, &[])
                .context("cannot store the designation as a full copy")?;
            self.is_full_history_copy.store(true, Ordering::Release);
            tracing::info!("designated as a full copy: this node keeps every block from now on");
        }
        Ok(())
    }

    /// Returns what the node retains.
    pub(crate) fn retention(&self) -> BlockRetention {
        if self.is_full_copy() {
            BlockRetention::All
        } else {
            self.configured_retention
        }
    }

    /// Measures the data directory, if there is a budget.
    pub(crate) fn measure(&self) {
        if self.budget().is_some() {
            self.data_dir_bytes
                .store(data_bytes(self.data_dir.path()), Ordering::Relaxed);
        }
    }

    /// Returns the configured budget and its use, as last measured.
    pub(crate) fn budget(&self) -> Option<DataBudget> {
        match self.configured_retention {
            BlockRetention::Bytes(limit_bytes) => Some(DataBudget {
                limit_bytes,
                used_bytes: self.data_dir_bytes.load(Ordering::Relaxed),
            }),
            BlockRetention::All | BlockRetention::Blocks(_) => None,
        }
    }

    /// Returns the lowest block that the node should hold. With a data budget, the node backfills
    /// only while the budget has room.
    pub(crate) fn floor(&self, origin: Origin, head: Height) -> Height {
        let is_nearly_full = self
            .budget()
            .is_some_and(|budget| budget.is_nearly_used_up());
        let retained_blocks = match self.retention() {
            BlockRetention::Bytes(_) if is_nearly_full => MIN_RETAINED_BLOCKS,
            retention => retention.retained_blocks(),
        };
        Height(head.0.saturating_sub(retained_blocks)).max(origin.first_block())
    }

    /// Returns the report for a heartbeat. Read the node's oldest block only after this call, so
    /// that it reflects any pruning that preceded the promise.
    pub(crate) fn report(&self, has_damaged_blocks: bool) -> Option<BlockRetentionReport> {
        let has_block_limit = matches!(self.retention(), BlockRetention::Blocks(_));
        (!has_block_limit).then(|| BlockRetentionReport {
            data_size_budget: self.budget(),
            keeps_every_block: self.is_full_copy(),
            has_damaged_blocks,
        })
    }
}

#[cfg(test)]
mod tests;
