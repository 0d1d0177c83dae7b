//! Filters that clients install and poll with `eth_getFilterChanges`.

mod table;

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::U128;
use axolotl_common::crypto::random_bytes;
use parking_lot::Mutex;

use self::table::FilterTable;
use crate::{
    error::RpcError,
    log_query::LogQuery,
    methods::FilterCall,
    params::{Params, Price},
    source::BlockSource,
};

/// Limit on the blocks or transactions in one answer. The rest comes with the next poll.
pub const MAX_CHANGES: usize = 1_000;
/// Limit on the installed filters of all clients together.
const MAX_FILTERS: usize = 1_000;
/// Limit on the memory of all filters: enough for a few dozen of the largest. A typical filter
/// takes a few hundred bytes.
const MAX_FILTERS_BYTES: usize = 16 << 20;
/// A filter that was not polled for this long is removed, as in geth.
const FILTER_TTL: Duration = Duration::from_mins(5);

/// An installed filter. `next_height` is the first block that it has not reported.
enum Filter<P> {
    Logs {
        query: Arc<LogQuery>,
        next_height: u64,
    },
    Blocks {
        next_height: u64,
    },
    Transactions {
        cursor: P,
        full: bool,
    },
}

impl<P> Filter<P> {
    fn memory_bytes(&self) -> usize {
        match self {
            Self::Logs { query, .. } => size_of::<Self>() + query.memory_bytes(),
            _ => size_of::<Self>(),
        }
    }

    /// Returns the events since the last poll. After an error the next poll starts at the same
    /// block.
    async fn poll<S: BlockSource<PoolCursor = P>>(
        &mut self,
        source: &S,
    ) -> Result<S::Output, S::Error> {
        match self {
            Self::Logs { query, next_height } => {
                let last_height = query.last_to_report(source.latest().await?);
                if *next_height > last_height {
                    // There are no new blocks, so answer with an empty list.
                    return source.encode(&[(); 0]);
                }

                let (logs, next_page_start) = source
                    .logs_page(Arc::clone(query), *next_height..=last_height)
                    .await?;
                *next_height = next_page_start;
                Ok(logs)
            }
            Self::Blocks { next_height } => {
                let head = source.latest().await?;
                let last_height = head.min(*next_height + MAX_CHANGES as u64 - 1);
                let hashes = source.block_hashes(*next_height..=last_height).await?;

                let output = source.encode(&hashes)?;
                *next_height += hashes.len() as u64;
                Ok(output)
            }
            Self::Transactions { cursor, full } => source.poll_pool(cursor, *full).await,
        }
    }
}

/// A filter that is locked during a poll, so that concurrent polls do not report the same events.
type Installed<P> = Arc<tokio::sync::Mutex<Filter<P>>>;

/// The filters of a server whose [`BlockSource::PoolCursor`] is `P`.
pub struct Filters<P>(Mutex<FilterTable<Installed<P>>>);

impl<P> Default for Filters<P> {
    fn default() -> Self {
        Self(Mutex::new(FilterTable::new(
            MAX_FILTERS,
            MAX_FILTERS_BYTES,
            FILTER_TTL,
        )))
    }
}

impl<P> Filters<P> {
    /// Answers a call about a filter.
    ///
    /// # Errors
    /// When the parameters are invalid, the filter is unknown, or the source fails.
    pub async fn answer<S: BlockSource<PoolCursor = P>>(
        &self,
        source: &S,
        client: Option<IpAddr>,
        call: FilterCall,
        params: &Params<'_>,
    ) -> Result<S::Output, S::Error> {
        let max_params = if call == FilterCall::NewBlocks { 0 } else { 1 };
        params.at_most(max_params)?;

        let install = |filter| source.encode(&U128::from(self.install(client, filter)));
        match call {
            FilterCall::NewLogs => {
                let query = Arc::new(LogQuery::read(params)?);
                let next_height = query.first_to_report(source.latest().await?);
                install(Filter::Logs { query, next_height })
            }
            FilterCall::NewBlocks => {
                let next_height = source.latest().await? + 1;
                install(Filter::Blocks { next_height })
            }
            FilterCall::NewTransactions => {
                let full = params.optional(0)?.unwrap_or(false);
                let cursor = source.open_pool(full).await?;
                install(Filter::Transactions { cursor, full })
            }
            FilterCall::Changes => self.get(params)?.lock().await.poll(source).await,
            FilterCall::AllLogs => {
                let query = match &*self.get(params)?.lock().await {
                    Filter::Logs { query, .. } => Arc::clone(query),
                    _ => return Err(not_found().into()),
                };
                source.logs(query).await
            }
            FilterCall::Uninstall => {
                let Price(id) = params.required(0)?;
                source.encode(&self.0.lock().remove(Instant::now(), id))
            }
        }
    }

    /// Installs a filter, and returns its random id.
    fn install(&self, client: Option<IpAddr>, filter: Filter<P>) -> u128 {
        let id = u128::from_be_bytes(random_bytes());
        let bytes = filter.memory_bytes();
        self.0
            .lock()
            .install(Instant::now(), id, client, Arc::new(filter.into()), bytes);
        id
    }

    /// Returns the filter whose id is the first parameter.
    fn get(&self, params: &Params<'_>) -> Result<Installed<P>, RpcError> {
        // `Price` parses any 128-bit quantity, which is also the form of an id.
        let Price(id) = params.required(0)?;
        self.0.lock().get(Instant::now(), id).ok_or_else(not_found)
    }
}

fn not_found() -> RpcError {
    RpcError::server("filter not found".into())
}
