//! Advances the subscriptions of one connection, and writes their notifications.

use std::{sync::Arc, time::Duration};

use axolotl_common::head_mark::HeadMark;
use axolotl_service::http_server::websocket::{CloseCode, WebSocketCloseReason, WriterStopReason};
use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use serde_json::json;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    sync::broadcast::{Receiver, error::RecvError},
    time::{Instant, sleep_until},
};

use crate::{
    answers::{AnswerBudget, AnswerBuffer},
    feed::NotificationFeed,
    notification::NotificationEncoder,
    source::{EventError, EventSource},
    subscriptions::{Subscriber, Subscription, SubscriptionTopic},
};

/// Pause before a block that could not be read is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which `syncing` subscriptions check the sync state. They need a timer, because a
/// server that is cut off gets no new block that would trigger the check.
const SYNC_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive refusals after which the connection is closed. This gives a busy node 5 s.
const MAX_REFUSALS: u32 = 20;
/// Number of transaction notifications in a row after which answers get their turn.
const MAX_TRANSACTIONS_AT_ONCE: usize = 256;

/// Why there may be something to publish.
pub(super) enum PublisherWakeup<T> {
    Blocks,
    Transaction(Result<T, RecvError>),
}

/// The running subscriptions of a connection.
pub(super) struct SubscriptionPublisher<'a, S: EventSource> {
    source: &'a S,
    subscriber: &'a Subscriber,
    feed: &'a NotificationFeed,
    notification_budget: &'a Arc<AnswerBudget>,
    max_lag_blocks: u64,
    subscriptions: Vec<Subscription>,
    /// Held only while a subscription needs it, like `pool_transactions`, because the gateway polls
    /// nodes for both.
    head_changes: Option<BoxStream<'static, ()>>,
    pool_transactions: Option<Receiver<S::Transaction>>,
    /// The head at the last check.
    last_seen_head: HeadMark,
    /// When blocks are read next, regardless of new heads.
    next_block_read_at: Option<Instant>,
    consecutive_refusals: u32,
    was_syncing: bool,
    sync_checked_at: Instant,
}

fn is_pool_subscription(subscription: &Subscription) -> bool {
    matches!(subscription.topic, SubscriptionTopic::Transactions { .. })
}

fn is_sync_subscription(subscription: &Subscription) -> bool {
    matches!(subscription.topic, SubscriptionTopic::Syncing)
}

async fn write(
    parts: &[Bytes],
    out: &mut (impl AsyncWrite + Unpin),
) -> Result<(), WriterStopReason> {
    for part in parts {
        out.write_all(part).await?;
    }
    Ok(())
}

impl<'a, S: EventSource> SubscriptionPublisher<'a, S> {
    pub(super) fn new(
        source: &'a S,
        subscriber: &'a Subscriber,
        feed: &'a NotificationFeed,
        budget: &'a Arc<AnswerBudget>,
        max_lag: u64,
    ) -> Self {
        Self {
            source,
            subscriber,
            feed,
            notification_budget: budget,
            max_lag_blocks: max_lag,
            subscriptions: Vec::new(),
            head_changes: None,
            pool_transactions: None,
            last_seen_head: HeadMark::default(),
            next_block_read_at: None,
            consecutive_refusals: 0,
            was_syncing: false,
            sync_checked_at: Instant::now(),
        }
    }

    pub(super) fn is_active(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Starts these subscriptions, and drops those that the client has ended.
    pub(super) async fn update(&mut self, opened: Vec<Subscription>) {
        for new in opened {
            // A message may end a subscription and open it again, with the same id.
            self.subscriptions.retain(|old| old.id != new.id);

            // A new `syncing` subscription must learn of a sync that is already in progress.
            if is_sync_subscription(&new) {
                self.was_syncing = false;
            }
            self.subscriptions.push(new);

            // Read at once: blocks may have arrived since the call, or the client may resume from
            // an earlier block.
            self.next_block_read_at = Some(Instant::now());
        }
        self.subscriptions
            .retain(|subscription| self.subscriber.has(subscription.id));

        // Follow the head and the pool only while a subscription needs them.
        if self.subscriptions.iter().all(is_pool_subscription) {
            self.head_changes = None;
            self.next_block_read_at = None;
            self.last_seen_head = HeadMark::default();
        } else if self.head_changes.is_none() {
            self.head_changes = Some(self.source.head_changes().fuse().boxed());
        }

        if !self.subscriptions.iter().any(is_pool_subscription) {
            self.pool_transactions = None;
        } else if self.pool_transactions.is_none() {
            self.pool_transactions = Some(self.source.transactions().await);
        }
    }

    /// Waits for something to publish. Cancel-safe.
    pub(super) async fn wait(&mut self) -> PublisherWakeup<S::Transaction> {
        let reports_sync = self.subscriptions.iter().any(is_sync_subscription);
        let next_sync_check = self.sync_checked_at + SYNC_CHECK_INTERVAL;

        let blocks = async {
            let Some(next_read_at) = self.next_block_read_at else {
                return self.head_changes.as_mut()?.next().await;
            };
            sleep_until(next_read_at).await;
            Some(())
        };
        let transaction = async { Some(self.pool_transactions.as_mut()?.recv().await) };
        tokio::select! {
            Some(()) = blocks => PublisherWakeup::Blocks,
            Some(next) = transaction => PublisherWakeup::Transaction(next),
            () = sleep_until(next_sync_check), if reports_sync => PublisherWakeup::Blocks,
            else => std::future::pending().await,
        }
    }

    /// Writes the notifications that are due after a wakeup.
    pub(super) async fn publish(
        &mut self,
        wakeup: PublisherWakeup<S::Transaction>,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), WriterStopReason> {
        // Drop the subscriptions that the client has ended in the meantime.
        self.update(Vec::new()).await;

        match wakeup {
            PublisherWakeup::Blocks => {
                self.publish_sync(out).await?;
                self.publish_blocks(out).await
            }
            PublisherWakeup::Transaction(first) => self.publish_transactions(first, out).await,
        }
    }

    /// Returns the lowest block up to the head that a subscription still has to report.
    ///
    /// Ends the connection if the head has moved back, or if the client lags too far.
    fn next_block(&mut self) -> Result<Option<u64>, WebSocketCloseReason> {
        let mark = self.source.head();
        let head = mark.height();
        let previous = std::mem::replace(&mut self.last_seen_head, mark);
        if head < previous.height() {
            // Only a new epoch drops final blocks. Otherwise a gateway has given up a head that it
            // could not confirm, and an indexer must not roll back for that.
            return Err(if mark.epoch() > previous.epoch() {
                let reason = format!("blocks were lost: the chain continues from block {head}");
                WebSocketCloseReason::new(CloseCode::Restart, reason)
            } else {
                let reason = format!("the nodes do not confirm the blocks above {head}");
                WebSocketCloseReason::new(CloseCode::Again, reason)
            });
        }

        let next_height = self
            .subscriptions
            .iter()
            .filter(|subscription| subscription.topic.reads_blocks())
            .map(|subscription| subscription.next_height)
            .min()
            .filter(|height| *height <= head);

        let lag = head - next_height.unwrap_or(head);
        let max_lag = self.max_lag_blocks;
        if lag > max_lag {
            let reason = format!("too slow: {lag} blocks behind, {max_lag} are allowed");
            return Err(WebSocketCloseReason::new(CloseCode::Policy, reason));
        }
        Ok(next_height)
    }

    /// Reports blocks in order of height, until every subscription has reached the head.
    async fn publish_blocks(
        &mut self,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), WriterStopReason> {
        self.next_block_read_at = None;

        while let Some(height) = self.next_block()? {
            for subscription in &mut self.subscriptions {
                if !subscription.topic.reads_blocks() || subscription.next_height != height {
                    continue;
                }

                // The client may have unsubscribed while earlier notifications were written.
                if self.subscriber.has(subscription.id) {
                    match self
                        .feed
                        .frames(self.source, subscription, self.notification_budget)
                        .await
                    {
                        Ok(frames) => write(&frames, out).await?,
                        Err(error) => return self.retry_later(error),
                    }
                }

                self.consecutive_refusals = 0;
                subscription.next_height = height + 1;
                subscription.last_delivered_log_index = None;
            }
            out.flush().await?;
        }
        Ok(())
    }

    /// Schedules another attempt to read a block, or ends the connection after too many refusals.
    fn retry_later(&mut self, error: EventError) -> Result<(), WriterStopReason> {
        if let EventError::Refused(error) = error {
            self.consecutive_refusals += 1;
            if self.consecutive_refusals > MAX_REFUSALS {
                return Err(error.into());
            }
        }

        self.next_block_read_at = Some(Instant::now() + RETRY_INTERVAL);
        Ok(())
    }

    /// Reports that a sync started or ended.
    async fn publish_sync(
        &mut self,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), WriterStopReason> {
        if !self.subscriptions.iter().any(is_sync_subscription) {
            return Ok(());
        }

        self.sync_checked_at = Instant::now();
        let progress = self.source.sync_progress();
        let is_syncing = progress.is_some();
        if is_syncing == self.was_syncing {
            return Ok(());
        }
        self.was_syncing = is_syncing;

        let state = progress.map_or(
            json!(false),
            |status| json!({ "syncing": true, "status": status }),
        );
        for subscription in &self.subscriptions {
            if is_sync_subscription(subscription) {
                let mut frames = NotificationEncoder::new(
                    subscription.id,
                    AnswerBuffer::reply(self.notification_budget),
                );
                frames.push(&state)?;
                write(&frames.into_parts(), out).await?;
            }
        }
        Ok(())
    }

    /// Reports the transaction `next`, and further transactions that are already queued.
    async fn publish_transactions(
        &mut self,
        mut next: Result<S::Transaction, RecvError>,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), WriterStopReason> {
        let mut notification_count = 0;
        loop {
            let tx = next.map_err(|error| match error {
                RecvError::Lagged(missed) => {
                    let reason = format!("too slow: {missed} pending transactions were missed");
                    WebSocketCloseReason::new(CloseCode::Policy, reason).into()
                }
                RecvError::Closed => WriterStopReason::Broken,
            })?;

            for subscription in &self.subscriptions {
                if let SubscriptionTopic::Transactions { full } = subscription.topic {
                    let mut frames = NotificationEncoder::new(
                        subscription.id,
                        AnswerBuffer::reply(self.notification_budget),
                    );
                    S::notify_transaction(&tx, full, &mut frames)?;
                    write(&frames.into_parts(), out).await?;
                    notification_count += 1;
                }
            }

            next = match &mut self.pool_transactions {
                Some(receiver)
                    if notification_count < MAX_TRANSACTIONS_AT_ONCE && !receiver.is_empty() =>
                {
                    receiver.recv().await
                }
                _ => return Ok(()),
            };
        }
    }
}
