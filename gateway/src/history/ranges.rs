//! Joins the logs or traces of both chains in order. If either part fails, so does the call.

use alloy_primitives::U64;
use axolotl_common::head_mark::HeadMark;
use axolotl_jsonrpc::{
    answers::AnswerBuffer,
    error::{ErrorKind, RpcError},
    log_query::{too_many_bytes, too_many_logs},
    params::{BlockParam, Count},
    source::EventError,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    answer::{self, Limits, RawResult},
    old_node::Session,
    plan::{SplitRange, forwarded_params},
};
use crate::{
    call::{Call, request},
    relay::{Relay, Route},
    reply::{Refused, Reply},
    warnings::HistoryFault,
};

/// The paging of `trace_filter`: how many items to skip, and how many to return.
#[derive(Clone, Copy, Default)]
struct Page {
    after: u64,
    count: Option<u64>,
}

impl Page {
    fn read(call: &Call) -> Result<Self, RpcError> {
        #[derive(Deserialize)]
        struct Members {
            after: Option<Count>,
            count: Option<Count>,
        }
        let Members { after, count } = call.positional()?.object(0)?;
        Ok(Self {
            after: after.map_or(0, |after| after.0),
            count: count.map(|count| count.0),
        })
    }
}

/// The joined list so far.
struct JoinedList {
    out: AnswerBuffer,
    len: usize,
    max_len: usize,
    /// The items of this block are exempt from `max_len`, as at a node, because the client cannot
    /// ask for a smaller range.
    first_block: u64,
}

impl JoinedList {
    fn extend(&mut self, items: &[(u64, &str)]) -> Result<(), RpcError> {
        for (height, item) in items {
            if self.len >= self.max_len && *height > self.first_block {
                return Err(too_many_logs(self.max_len));
            }
            if self.len > 0 {
                self.out.push(b",")?;
            }
            self.out.push(item.as_bytes())?;
            self.len += 1;
        }
        Ok(())
    }
}

/// A call of `eth_getLogs` or `trace_filter` that begins below the origin.
pub(super) struct Search<'a> {
    pub(super) old: Session<'a>,
    pub(super) limits: &'a Limits,
    pub(super) relay: &'a Relay,
    pub(super) call: &'a Call,
    pub(super) seen: &'a HeadMark,
    pub(super) range: SplitRange,
}

impl Search<'_> {
    pub(super) async fn answer(&self) -> Result<Reply, Refused> {
        let (from, to) = self.range.old;
        let can_narrow = from < to || self.range.new.is_some();
        match self.join().await {
            Err(why) if can_narrow && why.code == ErrorKind::ResponseTooLarge as i64 => {
                Err(too_many_bytes(self.limits.max_bytes).into())
            }
            outcome => outcome,
        }
    }

    async fn join(&self) -> Result<Reply, Refused> {
        let (page, max_len) = match &*self.call.method {
            "trace_filter" => (Page::read(self.call)?, usize::MAX),
            _ => (Page::default(), self.limits.max_logs),
        };
        let mut list = JoinedList {
            out: self.limits.begin(self.call)?,
            len: 0,
            max_len,
            first_block: self.range.old.0,
        };
        list.out.push(b"[")?;

        let old_result = self.search_old(page).await?;
        list.extend(&self.in_range(&old_result)?)?;
        // Free the memory of the first result before the second one is read.
        drop(old_result);

        let remaining_count = page
            .count
            .map(|count| count.saturating_sub(list.len as u64));
        let is_page_full = remaining_count == Some(0);
        if let Some((from, to)) = self.range.new
            && !is_page_full
        {
            // If the old chain has returned no item, some of the items to skip may be in this
            // chain.
            let after = if list.len == 0 && page.after > 0 {
                self.left_to_skip(page.after).await?
            } else {
                0
            };
            let new_page = Page {
                after,
                count: remaining_count,
            };
            let new_result = self.search_new(from, to, new_page).await?;
            list.extend(&new_result.items().ok_or_else(unreadable)?)?;
        }

        list.out.push(b"]")?;
        Ok(answer::finish(list.out).await?)
    }

    /// Returns how many of the first `after` items are in this chain.
    async fn left_to_skip(&self, after: u64) -> Result<u64, Refused> {
        let skipped = self
            .search_old(Page {
                after: 0,
                count: Some(after),
            })
            .await?;
        Ok(after.saturating_sub(self.in_range(&skipped)?.len() as u64))
    }

    /// Returns the old node's items, without any from blocks that it was not asked for.
    fn in_range<'r>(&self, result: &'r RawResult) -> Result<Vec<(u64, &'r str)>, HistoryFault> {
        let (from, to) = self.range.old;
        let mut items = result.items().ok_or(HistoryFault::Unreadable)?;
        items.retain(|(height, _)| (from..=to).contains(height));
        Ok(items)
    }

    async fn search_old(&self, page: Page) -> Result<RawResult, Refused> {
        let (from, to) = self.range.old;
        let params = self.params(from, BlockParam::Number(to), page)?;
        self.old.call(&self.call.method, &params).await?
    }

    async fn search_new(
        &self,
        from: u64,
        to: BlockParam,
        page: Page,
    ) -> Result<RawResult, Refused> {
        let call = request("1", &self.call.method, &self.params(from, to, page)?);
        let reply = self
            .relay
            .relay(&call, &Route::Read, self.seen)
            .await
            .successful()?;
        match reply
            .read_to_end(&self.limits.memory, self.limits.max_bytes)
            .await
        {
            Ok(answer) => RawResult::read(&answer).ok_or_else(unreadable)?,
            Err(EventError::Refused(limit)) => Err(limit.into()),
            Err(EventError::Unavailable) => Err(unreadable()),
        }
    }

    fn params(&self, from: u64, to: BlockParam, page: Page) -> Result<Value, Refused> {
        let mut params = forwarded_params(self.call)?;

        // Indexing cannot panic: `Plan::of` has already parsed this parameter as an object.
        let filter = &mut params[0];
        filter["fromBlock"] = json!(U64::from(from));
        filter["toBlock"] = match to {
            BlockParam::Number(to) => json!(U64::from(to)),
            _ => json!("latest"),
        };

        if page.after > 0 {
            filter["after"] = json!(page.after);
        }
        if let Some(count) = page.count {
            filter["count"] = json!(count);
        }
        Ok(params)
    }
}

fn unreadable() -> Refused {
    Refused::failed("a node sent an incomplete or invalid answer; try again")
}
