//! Advances the subscriptions of one connection, and writes their notifications.

use std::{sync::Arc, time::Duration};

use axolotl_service::http_server::websocket::{CloseCode, End, Stop};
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
    feed::Feed,
    notification::Notifier,
    source::{EventError, EventSource},
    subscriptions::{Subscriber, Subscription, Topic},
};

/// Pause before a block that could not be read is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Interval of the check for `syncing`. A server that is cut off gets no block that would cause one.
const SYNC_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive refusals after which the connection is closed: a busy node has 5 s.
const MAX_REFUSALS: u32 = 20;
/// Notifications of transactions before answers get their turn.
const MAX_TRANSACTIONS_AT_ONCE: usize = 256;

/// Why there may be something to publish.
pub(super) enum Wakeup<T> {
    Blocks,
    Transaction(Result<T, RecvError>),
}

/// The running subscriptions of a connection.
pub(super) struct Publisher<'a, S: EventSource> {
    source: &'a S,
    subscriber: &'a Subscriber,
    feed: &'a Feed,
    budget: &'a Arc<AnswerBudget>,
    max_lag: u64,
    subscriptions: Vec<Subscription>,
    /// Held only while needed, like `transactions`: the gateway polls nodes for them.
    heads: Option<BoxStream<'static, ()>>,
    transactions: Option<Receiver<S::Transaction>>,
    /// The highest head so far.
    head: u64,
    /// When blocks are read next, regardless of new heads.
    due: Option<Instant>,
    refusals: u32,
    was_syncing: bool,
    sync_checked_at: Instant,
}

fn is_of_pool(subscription: &Subscription) -> bool {
    matches!(subscription.topic, Topic::Transactions { .. })
}

fn is_of_sync(subscription: &Subscription) -> bool {
    matches!(subscription.topic, Topic::Syncing)
}

async fn write(parts: &[Bytes], out: &mut (impl AsyncWrite + Unpin)) -> Result<(), Stop> {
    for part in parts {
        out.write_all(part).await?;
    }
    Ok(())
}

impl<'a, S: EventSource> Publisher<'a, S> {
    pub(super) fn new(
        source: &'a S,
        subscriber: &'a Subscriber,
        feed: &'a Feed,
        budget: &'a Arc<AnswerBudget>,
        max_lag: u64,
    ) -> Self {
        Self {
            source,
            subscriber,
            feed,
            budget,
            max_lag,
            subscriptions: Vec::new(),
            heads: None,
            transactions: None,
            head: 0,
            due: None,
            refusals: 0,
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
            self.was_syncing &= !is_of_sync(&new);
            self.subscriptions.push(new);
            // Blocks may have come since the call, or the client resumes from an earlier one.
            self.due = Some(Instant::now());
        }
        self.subscriptions.retain(|s| self.subscriber.has(s.id));
        if self.subscriptions.iter().all(is_of_pool) {
            (self.heads, self.due, self.head) = (None, None, 0);
        } else if self.heads.is_none() {
            self.heads = Some(self.source.head_changes().fuse().boxed());
        }
        if !self.subscriptions.iter().any(is_of_pool) {
            self.transactions = None;
        } else if self.transactions.is_none() {
            self.transactions = Some(self.source.transactions().await);
        }
    }

    /// Waits for something to publish. Cancel-safe.
    pub(super) async fn wait(&mut self) -> Wakeup<S::Transaction> {
        let reports_sync = self.subscriptions.iter().any(is_of_sync);
        let next_sync_check = self.sync_checked_at + SYNC_CHECK_INTERVAL;

        let blocks = async {
            let Some(due) = self.due else {
                return self.heads.as_mut()?.next().await;
            };
            sleep_until(due).await;
            Some(())
        };
        let transaction = async { Some(self.transactions.as_mut()?.recv().await) };
        tokio::select! {
            Some(()) = blocks => Wakeup::Blocks,
            Some(next) = transaction => Wakeup::Transaction(next),
            () = sleep_until(next_sync_check), if reports_sync => Wakeup::Blocks,
            else => std::future::pending().await,
        }
    }

    pub(super) async fn publish(
        &mut self,
        wakeup: Wakeup<S::Transaction>,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), Stop> {
        self.update(Vec::new()).await;
        match wakeup {
            Wakeup::Blocks => {
                self.publish_sync(out).await?;
                self.publish_blocks(out).await
            }
            Wakeup::Transaction(first) => self.publish_transactions(first, out).await,
        }
    }

    /// Returns the lowest block that a subscription still has to report.
    fn next_block(&mut self) -> Result<Option<u64>, End> {
        let head = self.source.head().height();
        if head < std::mem::replace(&mut self.head, head) {
            let reason = format!("blocks were lost: the chain continues from block {head}");
            return Err(End::new(CloseCode::Restart, reason));
        }
        let of_blocks = self.subscriptions.iter().filter(|s| s.topic.is_of_blocks());
        let next = of_blocks.map(|s| s.next).min().filter(|next| *next <= head);
        let (behind, most) = (head - next.unwrap_or(head), self.max_lag);
        if behind > most {
            let reason = format!("too slow: {behind} blocks behind, {most} are allowed");
            return Err(End::new(CloseCode::Policy, reason));
        }
        Ok(next)
    }

    async fn publish_blocks(&mut self, out: &mut (impl AsyncWrite + Unpin)) -> Result<(), Stop> {
        self.due = None;
        while let Some(next) = self.next_block()? {
            for subscription in &mut self.subscriptions {
                if !subscription.topic.is_of_blocks() || subscription.next != next {
                    continue;
                }
                if self.subscriber.has(subscription.id) {
                    match self
                        .feed
                        .frames(self.source, subscription, self.budget)
                        .await
                    {
                        Ok(frames) => write(&frames, out).await?,
                        Err(error) => return self.retry_later(error),
                    }
                }
                self.refusals = 0;
                (subscription.next, subscription.after_log) = (next + 1, None);
            }
            out.flush().await?;
        }
        Ok(())
    }

    fn retry_later(&mut self, error: EventError) -> Result<(), Stop> {
        if let EventError::Refused(error) = error {
            self.refusals += 1;
            if self.refusals > MAX_REFUSALS {
                return Err(error.into());
            }
        }
        self.due = Some(Instant::now() + RETRY_INTERVAL);
        Ok(())
    }

    /// Reports that a sync started or ended.
    async fn publish_sync(&mut self, out: &mut (impl AsyncWrite + Unpin)) -> Result<(), Stop> {
        if !self.subscriptions.iter().any(is_of_sync) {
            return Ok(());
        }
        self.sync_checked_at = Instant::now();
        let progress = self.source.sync_progress();
        if std::mem::replace(&mut self.was_syncing, progress.is_some()) == progress.is_some() {
            return Ok(());
        }
        let state = progress.map_or(
            json!(false),
            |status| json!({ "syncing": true, "status": status }),
        );
        for subscription in &self.subscriptions {
            if is_of_sync(subscription) {
                let mut frames = Notifier::new(subscription.id, AnswerBuffer::reply(self.budget));
                frames.push(&state)?;
                write(&frames.into_parts(), out).await?;
            }
        }
        Ok(())
    }

    /// Reports a transaction, and those that wait behind it.
    async fn publish_transactions(
        &mut self,
        mut next: Result<S::Transaction, RecvError>,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), Stop> {
        let mut written = 0;
        loop {
            let tx = next.map_err(|error| match error {
                RecvError::Lagged(missed) => {
                    let reason = format!("too slow: {missed} pending transactions were missed");
                    End::new(CloseCode::Policy, reason).into()
                }
                RecvError::Closed => Stop::Broken,
            })?;
            for subscription in &self.subscriptions {
                if let Topic::Transactions { full } = subscription.topic {
                    let mut frames =
                        Notifier::new(subscription.id, AnswerBuffer::reply(self.budget));
                    S::notify_transaction(&tx, full, &mut frames)?;
                    write(&frames.into_parts(), out).await?;
                    written += 1;
                }
            }
            next = match &mut self.transactions {
                Some(more) if written < MAX_TRANSACTIONS_AT_ONCE && !more.is_empty() => {
                    more.recv().await
                }
                _ => return Ok(()),
            };
        }
    }
}
