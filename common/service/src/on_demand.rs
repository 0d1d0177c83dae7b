//! A broadcast whose producer runs only while somebody subscribes.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::{broadcast, watch},
    time::timeout,
};

/// The longest time that a new subscriber waits for the producer to become ready. After that, the
/// subscription succeeds even if the producer's source is still down.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// A broadcast channel, and the state of its single producer.
pub struct OnDemandBroadcast<T> {
    item_sender: broadcast::Sender<T>,
    is_ready: watch::Sender<bool>,
    is_producer_running: Mutex<bool>,
}

impl<T: Clone> OnDemandBroadcast<T> {
    /// Returns a channel that buffers up to `capacity` items for a slow subscriber.
    pub fn new(capacity: usize) -> Self {
        Self {
            item_sender: broadcast::Sender::new(capacity),
            is_ready: watch::Sender::new(false),
            is_producer_running: Mutex::default(),
        }
    }

    /// Subscribes to all future items, and waits briefly for the producer to be ready. Calls
    /// `start` if no producer is running.
    pub async fn subscribe(&self, start: impl FnOnce()) -> broadcast::Receiver<T> {
        let items = self.item_sender.subscribe();

        let was_running = std::mem::replace(&mut *self.is_producer_running.lock(), true);
        if !was_running {
            start();
        }

        let mut is_ready = self.is_ready.subscribe();
        let _ = timeout(READY_TIMEOUT, is_ready.wait_for(|is_ready| *is_ready)).await;
        items
    }

    /// Returns whether the producer must keep running. After `false` the producer must exit,
    /// because the next subscriber starts a new one.
    pub fn is_wanted(&self) -> bool {
        let mut is_running = self.is_producer_running.lock();
        *is_running = self.item_sender.receiver_count() > 0;
        if !*is_running {
            self.set_ready(false);
        }
        *is_running
    }

    /// Records whether the producer is ready, meaning that it would see a new item at its source.
    pub fn set_ready(&self, is_ready: bool) {
        self.is_ready.send_replace(is_ready);
    }

    /// Broadcasts an item. Returns whether there is any subscriber.
    pub fn send(&self, item: T) -> bool {
        self.item_sender.send(item).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn subscribers_share_one_producer_until_the_last_one_leaves() {
        let (feed, starts) = (OnDemandBroadcast::new(1), Cell::new(0));
        let start = || {
            starts.set(starts.get() + 1);
            feed.set_ready(true);
        };
        let (first, mut second) = (feed.subscribe(start).await, feed.subscribe(start).await);
        drop(first);
        assert!(feed.is_wanted() && feed.send(7));
        assert_eq!((second.try_recv(), starts.get()), (Ok(7), 1));

        drop(second);
        assert!(!feed.is_wanted() && !*feed.is_ready.borrow());
        let _third = feed.subscribe(start).await;
        assert_eq!(starts.get(), 2);
    }
}
