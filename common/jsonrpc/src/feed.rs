//! Encoded notifications of the newest blocks, shared by all connections.
//!
//! Subscriptions to the same events have the same id, so a notification is the same bytes for each of them. The first
//! connection that needs a block encodes it; the others wait and write the same memory.

use std::{collections::BTreeMap, sync::Arc};

use axolotl_common::head_mark::HeadMark;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::{
    answers::{AnswerBudget, AnswerBuffer},
    error::ErrorKind,
    notification::Notifier,
    source::{EventError, EventSource},
    subscriptions::{Subscription, Topic},
};

/// Blocks whose notifications are kept: connections that keep up read the newest, others have them read again.
const KEPT_BLOCKS: u64 = 8;
/// Bytes of notifications that are kept; beyond it the oldest go.
const KEPT_BYTES: usize = 8 << 20;
/// Entries that are kept. Most filters find nothing in a block, and such an entry has no bytes.
const KEPT_ENTRIES: usize = 16_384;

type Frames = Arc<[Bytes]>;

#[derive(Debug, Default)]
struct Entry {
    frames: Arc<OnceCell<Frames>>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Kept {
    /// The head for which all this holds.
    head: HeadMark,
    /// By height and subscription.
    entries: BTreeMap<(u64, u128), Entry>,
    bytes: usize,
}

impl Kept {
    /// Counts an entry, and drops the oldest ones beyond the bounds.
    fn count(&mut self, key: (u64, u128), bytes: usize) {
        if let Some(entry) = self.entries.get_mut(&key) {
            // A block that took the place of a lost one may have shorter notifications.
            self.bytes = self.bytes - entry.bytes + bytes;
            entry.bytes = bytes;
        }
        let newest = self.entries.last_key_value();
        let newest = newest.map_or(0, |((height, _), _)| *height);
        while let Some(((height, _), _)) = self.entries.first_key_value() {
            let is_old = height + KEPT_BLOCKS <= newest;
            if !is_old && self.bytes <= KEPT_BYTES && self.entries.len() <= KEPT_ENTRIES {
                break;
            }
            if let Some((_, dropped)) = self.entries.pop_first() {
                self.bytes -= dropped.bytes;
            }
        }
    }
}

/// The cache of notifications.
#[derive(Default)]
pub(crate) struct Feed(Mutex<Kept>);

impl Feed {
    /// Returns the notifications of a subscription about its next block.
    pub(crate) async fn frames(
        &self,
        source: &impl EventSource,
        subscription: &Subscription,
        budget: &Arc<AnswerBudget>,
    ) -> Result<Frames, EventError> {
        let key = (subscription.next, subscription.id);
        let encode = || encode(source, subscription, budget);
        let is_shared = subscription.after_log.is_none();
        let frames = match is_shared {
            true => self
                .cell(source, key)
                .get_or_try_init(encode)
                .await
                .cloned(),
            false => encode().await,
        };
        let mut kept = self.0.lock();
        match &frames {
            Ok(frames) if is_shared => kept.count(key, frames.iter().map(Bytes::len).sum()),
            // The cache may hold the memory that is missing.
            Err(EventError::Refused(error)) if error.kind == ErrorKind::Limit => {
                *kept = Kept::default();
            }
            _ => {}
        }
        frames
    }

    fn cell(&self, source: &impl EventSource, key: (u64, u128)) -> Arc<OnceCell<Frames>> {
        let mut kept = self.0.lock();
        let head = source.head();
        // After an accepted data loss, a new epoch has other blocks at the same heights.
        if !head.extends(&kept.head) {
            *kept = Kept::default();
        }
        kept.head = head;
        Arc::clone(&kept.entries.entry(key).or_default().frames)
    }
}

async fn encode(
    source: &impl EventSource,
    subscription: &Subscription,
    budget: &Arc<AnswerBudget>,
) -> Result<Frames, EventError> {
    let (height, after) = (subscription.next, subscription.after_log);
    let out = Notifier::new(subscription.id, AnswerBuffer::shared(budget));
    let out = match &subscription.topic {
        Topic::NewHeads => source.notify_header(height, out).await?,
        Topic::Logs(query) => {
            source
                .notify_logs(Arc::clone(query), height, after, out)
                .await?
        }
        Topic::Transactions { .. } | Topic::Syncing => out,
    };
    Ok(out.into_parts().into())
}

#[cfg(test)]
mod tests;
