//! The queue of events for the node, bounded in number and bytes.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use alloy_primitives::Bytes;
use tokio::sync::mpsc;

use super::{
    NetworkEvent,
    limits::{
        EVENT_QUEUE, MAX_QUEUED_CONSENSUS_BYTES, MAX_QUEUED_RECORD_BYTES,
        MAX_QUEUED_TRANSACTION_BYTES,
    },
    metrics::NetworkMetrics,
};

/// The total size of the queued events, for each kind of event that has a byte limit.
#[derive(Debug, Default)]
struct QueuedSizes {
    consensus_bytes: AtomicUsize,
    transaction_bytes: AtomicUsize,
    record_bytes: AtomicUsize,
}

/// Events for the node, bounded in number and bytes.
#[derive(Debug)]
pub struct NetworkEvents {
    receiver: mpsc::Receiver<NetworkEvent>,
    queued_sizes: Arc<QueuedSizes>,
}

impl NetworkEvents {
    /// Waits for the next event. Returns `None` when the network has ended.
    pub async fn recv(&mut self) -> Option<NetworkEvent> {
        let event = self.receiver.recv().await?;
        self.release_bytes_of(&event);
        Some(event)
    }

    /// Returns the next event, if one is queued.
    pub fn try_recv(&mut self) -> Option<NetworkEvent> {
        let event = self.receiver.try_recv().ok()?;
        self.release_bytes_of(&event);
        Some(event)
    }

    /// Subtracts the size of an event that has left the queue from the total of its kind.
    fn release_bytes_of(&self, event: &NetworkEvent) {
        match event {
            NetworkEvent::Consensus { bytes, .. } => {
                let queued_bytes = &self.queued_sizes.consensus_bytes;
                queued_bytes.fetch_sub(bytes.len(), Ordering::Relaxed);
            }
            NetworkEvent::Record { bytes, .. } => {
                let queued_bytes = &self.queued_sizes.record_bytes;
                queued_bytes.fetch_sub(bytes.len(), Ordering::Relaxed);
            }
            NetworkEvent::Transactions { transactions, .. } => {
                let queued_bytes = &self.queued_sizes.transaction_bytes;
                queued_bytes.fetch_sub(total_bytes(transactions), Ordering::Relaxed);
            }
            _ => {}
        }
    }
}

fn total_bytes(transactions: &[Bytes]) -> usize {
    transactions.iter().map(|tx| tx.len()).sum()
}

/// The sending side of [`NetworkEvents`]. It never waits.
pub(crate) struct EventSender {
    sender: mpsc::Sender<NetworkEvent>,
    queued_sizes: Arc<QueuedSizes>,
    metrics: NetworkMetrics,
}

impl EventSender {
    /// Queues an event for the node, or drops and counts it. Returns whether it was queued.
    pub(crate) fn offer(&self, event: NetworkEvent) -> bool {
        // `reserved_slots` is how many slots of the queue an event of this kind must leave free, so
        // that it cannot displace more important events, such as consensus messages.
        let (kind, event_bytes, queued_bytes, max_queued_bytes, reserved_slots) = match &event {
            NetworkEvent::Consensus { bytes, .. } => (
                "consensus",
                bytes.len(),
                Some(&self.queued_sizes.consensus_bytes),
                MAX_QUEUED_CONSENSUS_BYTES,
                0,
            ),
            NetworkEvent::Transactions { transactions, .. } => (
                "transactions",
                total_bytes(transactions),
                Some(&self.queued_sizes.transaction_bytes),
                MAX_QUEUED_TRANSACTION_BYTES,
                EVENT_QUEUE / 2,
            ),
            NetworkEvent::Record { bytes, .. } => (
                "records",
                bytes.len(),
                Some(&self.queued_sizes.record_bytes),
                MAX_QUEUED_RECORD_BYTES,
                EVENT_QUEUE / 2,
            ),
            NetworkEvent::StatusOf { .. } => ("status", 0, None, 0, EVENT_QUEUE / 4),
            NetworkEvent::BlocksWanted { .. } => ("blocks_wanted", 0, None, 0, EVENT_QUEUE / 4),
            NetworkEvent::LockedWanted { .. } => ("locked_wanted", 0, None, 0, EVENT_QUEUE / 4),
            NetworkEvent::ReceiptsWanted { .. } => ("receipts_wanted", 0, None, 0, EVENT_QUEUE / 4),
            NetworkEvent::SnapshotWanted { .. } => ("snapshot_wanted", 0, None, 0, EVENT_QUEUE / 4),
            NetworkEvent::PoolWanted { .. } => ("pool_wanted", 0, None, 0, EVENT_QUEUE / 4),
            NetworkEvent::Connected(_) => ("connected", 0, None, 0, 0),
            NetworkEvent::Disconnected(_) => ("disconnected", 0, None, 0, 0),
        };

        let exceeds_byte_limit = queued_bytes
            .is_some_and(|total| total.load(Ordering::Relaxed) + event_bytes > max_queued_bytes);
        if exceeds_byte_limit || self.sender.capacity() <= reserved_slots {
            self.metrics.dropped(kind);
            if kind == "consensus" {
                tracing::warn!("dropping consensus messages: the node is not keeping up");
            }
            return false;
        }

        if let Some(total) = queued_bytes {
            total.fetch_add(event_bytes, Ordering::Relaxed);
        }

        // The queue has room and this is its only sender, so sending fails only if the channel is
        // closed because the node is shutting down.
        let is_queued = self.sender.try_send(event).is_ok();
        if is_queued {
            self.metrics.received(kind);
        }
        is_queued
    }
}

/// Creates the queue of events, and returns its two ends.
pub(crate) fn event_channel(metrics: NetworkMetrics) -> (EventSender, NetworkEvents) {
    let (sender, receiver) = mpsc::channel(EVENT_QUEUE);
    let queued_sizes = Arc::new(QueuedSizes::default());

    let events = NetworkEvents {
        receiver,
        queued_sizes: queued_sizes.clone(),
    };
    let event_sender = EventSender {
        sender,
        queued_sizes,
        metrics,
    };
    (event_sender, events)
}

#[cfg(test)]
mod tests;
