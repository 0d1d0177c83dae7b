//! A broadcast whose producer runs only while somebody subscribes.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::{broadcast, watch},
    time::timeout,
};

/// A subscriber is answered after this even if the producer's source is still down.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// The channel, and the state of its one producer.
pub struct OnDemand<T> {
    items: broadcast::Sender<T>,
    is_ready: watch::Sender<bool>,
    is_running: Mutex<bool>,
}

impl<T: Clone> OnDemand<T> {
    /// Returns a channel in which `capacity` items wait for a slow subscriber.
    pub fn new(capacity: usize) -> Self {
        Self {
            items: broadcast::Sender::new(capacity),
            is_ready: watch::Sender::new(false),
            is_running: Mutex::default(),
        }
    }

    /// Returns the items from now on, once the producer is ready. Calls `start` if none runs.
    pub async fn subscribe(&self, start: impl FnOnce()) -> broadcast::Receiver<T> {
        let items = self.items.subscribe();
        if !std::mem::replace(&mut *self.is_running.lock(), true) {
            start();
        }
        let mut is_ready = self.is_ready.subscribe();
        let _ = timeout(READY_TIMEOUT, is_ready.wait_for(|is_ready| *is_ready)).await;
        items
    }

    /// Returns whether the producer has to go on. After `false` it must exit, because the next subscriber starts another.
    pub fn is_wanted(&self) -> bool {
        let mut is_running = self.is_running.lock();
        *is_running = self.items.receiver_count() > 0;
        if !*is_running {
            self.set_ready(false);
        }
        *is_running
    }

    /// Reports whether the producer would see a new item.
    pub fn set_ready(&self, is_ready: bool) {
        self.is_ready.send_replace(is_ready);
    }

    /// Passes an item on; returns whether anybody subscribes.
    pub fn send(&self, item: T) -> bool {
        self.items.send(item).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn subscribers_share_one_producer_until_the_last_one_leaves() {
        let (feed, starts) = (OnDemand::new(1), Cell::new(0));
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
