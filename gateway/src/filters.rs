//! Filters that clients poll.
//!
//! For logs and blocks the gateway keeps how far the client has read, and reads the rest from any node at each poll, so
//! that nothing is missed or repeated when a node fails. Pending transactions are no part of the chain: such a filter
//! lives at one node, and is made again at another when that fails.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use axolotl_common::{
    crypto::random_bytes,
    head_mark::{HeadMark, MAX_HEIGHT},
    json,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use serde_json::{Map, Value, json};

use crate::{
    call::{Call, FilterCall},
    gateway::{Gateway, request},
    nodes::Node,
    relay::{BLOCK_NOT_HELD, Route},
    reply::{Refused, Reply},
};

/// Most filters, as at a node; beyond it the client with the most bytes loses the one that it has not polled for longest.
const MAX_FILTERS: usize = 1_000;
/// Bytes of all filters.
const MAX_FILTERS_BYTES: usize = 16 << 20;
/// A filter that was not polled for this long is removed.
const FILTER_IDLE: Duration = Duration::from_secs(300);
/// Most blocks of which one poll reports the logs: the range that a node searches.
const MAX_LOG_BLOCKS: u64 = 10_000;
/// Most blocks that one poll reports; the rest comes with the next.
const MAX_BLOCKS: u64 = 1_000;
/// Blocks that are asked for at one time.
const BLOCKS_AT_ONCE: usize = 16;

/// What a node says about a filter that it does not have.
const NOT_FOUND: &str = "filter not found";

/// Address of a client.
pub(crate) type Client = Option<IpAddr>;

/// What a filter reports.
#[derive(Debug)]
enum Reports {
    /// Logs of this query, up to this block.
    Logs {
        query: Map<String, Value>,
        last: u64,
    },
    /// Hashes of blocks.
    Blocks,
    /// Hashes of pending transactions, by the filter of a node.
    Transactions { node: Arc<Node>, id: Value },
}

/// A filter.
#[derive(Debug)]
struct Filter {
    reports: Reports,
    /// First block that was not reported.
    next: u64,
}

#[derive(Debug)]
struct Entry {
    client: Client,
    bytes: usize,
    used: Instant,
    /// Locked while a poll is answered, so that two polls do not report the same.
    filter: Arc<tokio::sync::Mutex<Filter>>,
}

/// All filters, by the number that their clients know.
#[derive(Debug, Default)]
pub(crate) struct Filters(HashMap<u128, Entry>);

impl Filters {
    fn install(&mut self, now: Instant, client: Client, filter: Filter) -> u128 {
        self.expire(now);
        let query = match &filter.reports {
            Reports::Logs { query, .. } => {
                let text = json!(query).to_string();
                // It is kept as a tree.
                text.len() + json::estimate(text.as_bytes()).unwrap_or(MAX_FILTERS_BYTES)
            }
            Reports::Blocks | Reports::Transactions { .. } => 0,
        };
        let entry = Entry {
            client,
            bytes: size_of::<Entry>() + size_of::<Filter>() + query,
            used: now,
            filter: Arc::new(tokio::sync::Mutex::new(filter)),
        };
        let id = u128::from_be_bytes(random_bytes());
        self.0.insert(id, entry);
        while self.0.len() > MAX_FILTERS || self.bytes().values().sum::<usize>() > MAX_FILTERS_BYTES
        {
            self.remove_one();
        }
        id
    }

    fn bytes(&self) -> HashMap<Client, usize> {
        let mut bytes = HashMap::new();
        for entry in self.0.values() {
            *bytes.entry(entry.client).or_default() += entry.bytes;
        }
        bytes
    }

    fn remove_one(&mut self) {
        let largest = self.bytes().into_iter().max_by_key(|(_, bytes)| *bytes);
        let Some((client, _)) = largest else { return };
        let of_client = self.0.iter().filter(|(_, entry)| entry.client == client);
        let oldest = of_client.min_by_key(|(_, entry)| entry.used);
        if let Some(id) = oldest.map(|(id, _)| *id) {
            self.0.remove(&id);
        }
    }

    fn get(&mut self, now: Instant, id: u128) -> Option<Arc<tokio::sync::Mutex<Filter>>> {
        self.expire(now);
        let entry = self.0.get_mut(&id)?;
        entry.used = now;
        Some(Arc::clone(&entry.filter))
    }

    fn expire(&mut self, now: Instant) {
        let is_used = |entry: &Entry| now.saturating_duration_since(entry.used) < FILTER_IDLE;
        self.0.retain(|_, entry| is_used(entry));
    }
}

pub(crate) fn quantity(value: &Value) -> Option<u64> {
    u64::from_str_radix(value.as_str()?.strip_prefix("0x")?, 16).ok()
}

impl Gateway {
    fn filters(&self) -> MutexGuard<'_, Filters> {
        self.filters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers a call about a filter.
    pub(crate) async fn filter(
        &self,
        kind: FilterCall,
        call: &Call,
        client: Client,
        seen: &HeadMark,
    ) -> Reply {
        let id = call.id.as_deref();
        let answered = match kind {
            FilterCall::NewLogs => self.new_log_filter(call, client, seen).await,
            FilterCall::NewBlocks => self.next_block(seen).await.map(|next| {
                let reports = Reports::Blocks;
                self.installed(id, client, Filter { reports, next })
            }),
            FilterCall::NewTransactions => self.new_transaction_filter(call, client).await,
            FilterCall::Changes | FilterCall::AllLogs | FilterCall::Uninstall => {
                self.use_filter(kind, call, seen).await
            }
        };
        answered.unwrap_or_else(|refused| Reply::refused(id, &refused))
    }

    fn installed(&self, id: Option<&str>, client: Client, filter: Filter) -> Reply {
        let number = self.filters().install(Instant::now(), client, filter);
        Reply::result(id, &json!(format!("{number:#x}")))
    }

    /// Returns the first block that no client has seen.
    pub(crate) async fn next_block(&self, seen: &HeadMark) -> Result<u64, Refused> {
        let none = json!([]);
        let head = self.ask_at("eth_blockNumber", &none, &Route::Read, seen);
        // A panic would end the gateway, and any node may answer anything.
        let head = quantity(&head.await?).filter(|head| *head <= MAX_HEIGHT);
        head.map(|head| head + 1)
            .ok_or_else(|| Refused::failed("the node's height is no number"))
    }

    /// Returns the answer of a node to a call that makes a filter for logs, and whether it made one. The filter is removed
    /// at once: the node only says whether the query is right.
    pub(crate) async fn check_query(&self, make: &Bytes, seen: &HeadMark) -> (Reply, bool) {
        let (reply, node) = self.relay_to(make, &Route::Read, seen).await;
        let (Some(made), Some(node)) = (reply.value(), node) else {
            return (reply, false);
        };
        let remove = request("1", "eth_uninstallFilter", &json!([made]));
        // A filter that stays at the node is removed there after five minutes.
        let _ = self.call(&node, &remove, &HeadMark::default()).await;
        (reply, true)
    }

    /// Makes a filter for logs. A node reads the query first: it knows what is wrong with it.
    async fn new_log_filter(
        &self,
        call: &Call,
        client: Client,
        seen: &HeadMark,
    ) -> Result<Reply, Refused> {
        let next = self.next_block(seen).await?;
        let (reply, is_right) = self.check_query(&call.text, seen).await;
        if !is_right {
            return Ok(reply);
        }
        let (query,): (Map<String, Value>,) = call.params().map_err(Refused::invalid)?;
        let bound = |name: &str| query.get(name).and_then(quantity);
        let first = bound("fromBlock").unwrap_or(0).max(next);
        let last = match query.contains_key("blockHash") {
            // A block that is there already has nothing new.
            true => 0,
            false => bound("toBlock").unwrap_or(u64::MAX),
        };
        let filter = Filter {
            reports: Reports::Logs { query, last },
            next: first,
        };
        Ok(self.installed(call.id.as_deref(), client, filter))
    }

    async fn new_transaction_filter(&self, call: &Call, client: Client) -> Result<Reply, Refused> {
        let (node, id) = self.transaction_filter(false).await?;
        let filter = Filter {
            reports: Reports::Transactions { node, id },
            next: 0,
        };
        Ok(self.installed(call.id.as_deref(), client, filter))
    }

    /// Makes a filter for pending transactions at a node: for whole ones, or for their hashes.
    pub(crate) async fn transaction_filter(
        &self,
        whole: bool,
    ) -> Result<(Arc<Node>, Value), Refused> {
        let params = json!([whole]);
        let make = request("1", "eth_newPendingTransactionFilter", &params);
        let (reply, node) = self
            .relay_to(&make, &Route::Read, &HeadMark::default())
            .await;
        match (reply.value(), node) {
            (Some(id), Some(node)) => Ok((node, id)),
            _ => Err(Refused::failed("no node made a filter")),
        }
    }

    async fn use_filter(
        &self,
        kind: FilterCall,
        call: &Call,
        seen: &HeadMark,
    ) -> Result<Reply, Refused> {
        let id = call.id.as_deref();
        let number = call.params::<(String,)>().ok();
        let number =
            number.and_then(|(number,)| u128::from_str_radix(number.strip_prefix("0x")?, 16).ok());
        let Some(number) = number else {
            return Err(Refused::invalid("expected the number of a filter"));
        };
        if kind == FilterCall::Uninstall {
            let removed = self.filters().0.remove(&number).is_some();
            return Ok(Reply::result(id, &json!(removed)));
        }
        let filter = self.filters().get(Instant::now(), number);
        let filter = filter.ok_or_else(|| Refused::failed(NOT_FOUND))?;
        let mut filter = filter.lock().await;
        if kind == FilterCall::AllLogs {
            let Reports::Logs { query, .. } = &filter.reports else {
                return Err(Refused::failed(NOT_FOUND));
            };
            let all = request(id.unwrap_or("null"), "eth_getLogs", &json!([query]));
            return Ok(self.relay(&all, &Route::Read, seen).await);
        }
        self.changes(&mut filter, id, seen).await
    }

    /// Answers with what is new since the last poll.
    async fn changes(
        &self,
        filter: &mut Filter,
        id: Option<&str>,
        seen: &HeadMark,
    ) -> Result<Reply, Refused> {
        let Filter { reports, next } = filter;
        match reports {
            Reports::Transactions { node, id: filter } => {
                let poll = request(
                    id.unwrap_or("null"),
                    "eth_getFilterChanges",
                    &json!([filter]),
                );
                if let Ok(reply) = self.call(node, &poll, &HeadMark::default()).await
                    && reply.refusal().is_none()
                {
                    return Ok(reply);
                }
                (*node, *filter) = self.transaction_filter(false).await?;
                Ok(Reply::result(id, &json!([])))
            }
            Reports::Blocks => {
                let end = self.next_block(seen).await?.min(*next + MAX_BLOCKS);
                let hashes = futures::stream::iter(*next..end).map(|height| async move {
                    let params = json!([format!("{height:#x}"), false]);
                    let block = self.ask("eth_getBlockByNumber", &params).await?;
                    Ok::<_, Refused>(block["hash"].clone())
                });
                let hashes: Vec<Value> = hashes.buffered(BLOCKS_AT_ONCE).try_collect().await?;
                *next = end.max(*next);
                Ok(Reply::result(id, &json!(hashes)))
            }
            Reports::Logs { query, last } => {
                let head = self.next_block(seen).await? - 1;
                let mut to = head.min(*last).min(next.saturating_add(MAX_LOG_BLOCKS - 1));
                if *next > to {
                    return Ok(Reply::result(id, &json!([])));
                }
                let mut query = query.clone();
                query.insert("fromBlock".to_owned(), json!(format!("{next:#x}")));
                loop {
                    query.insert("toBlock".to_owned(), json!(format!("{to:#x}")));
                    let search = request(id.unwrap_or("null"), "eth_getLogs", &json!([query]));
                    let reply = self.relay(&search, &Route::Read, &self.nodes.shown()).await;
                    let refusal = reply.refusal();
                    if refusal
                        .as_ref()
                        .is_some_and(|why| why.reason() == BLOCK_NOT_HELD)
                    {
                        // The next poll asks for the same blocks: a node may have fetched them by then.
                        return Ok(reply);
                    }
                    if refusal.is_some() && to > *next {
                        // Too many logs: the rest comes with the next poll.
                        to = *next + (to - *next) / 2;
                        continue;
                    }
                    if reply.status.is_success() {
                        // Where a single block has too many, its client is informed, and continues after it.
                        *next = to + 1;
                    }
                    return Ok(reply);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_counts_by_its_memory_and_not_by_its_text() {
        let mut filters = Filters::default();
        for _ in 0..20 {
            let query = Map::from_iter([("x".to_owned(), vec![json!({ "": 0 }); 2_000].into())]);
            let reports = Reports::Logs { query, last: 0 };
            filters.install(Instant::now(), None, Filter { reports, next: 1 });
        }
        assert_eq!(filters.0.len(), 9, "of 1.7 MB each");
    }

    #[test]
    fn the_largest_client_loses_filters_first() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let filter = || Filter {
            reports: Reports::Blocks,
            next: 1,
        };
        let (honest, greedy) = (Some([10, 0, 0, 1].into()), Some([10, 0, 0, 2].into()));
        let mut filters = Filters::default();
        let kept = filters.install(at(0), honest, filter());
        let first = filters.install(at(1), greedy, filter());
        for _ in 0..MAX_FILTERS {
            filters.install(at(2), greedy, filter());
        }
        assert_eq!(filters.0.len(), MAX_FILTERS);
        assert!(filters.get(at(3), first).is_none() && filters.get(at(3), kept).is_some());
        assert!(filters.get(at(302), kept).is_some(), "a use keeps it");
        assert_eq!(filters.0.len(), 1, "others were not polled");
        assert!(filters.get(at(603), kept).is_none());
    }
}
