//! Searches for logs, bounded in blocks, results and time.

use std::{
    ops::ControlFlow,
    time::{Duration, Instant},
};

use alloy_rpc_types_eth::Log;
use axolotl_chain::LogTerm;
use axolotl_common::Height;
use axolotl_jsonrpc::log_query::{Blocks, LogQuery};

use crate::{
    Answer,
    call::RpcCall,
    convert,
    error::RpcError,
    eth::blocks::{need_receipts, receipts_lost},
    params::BlockParam,
    state::unreadable,
};

/// Part of a call's time that is reserved for writing the logs that were found, so that a filter's
/// client receives them.
const WRITE_TIME: Duration = Duration::from_secs(1);
/// Blocks that are looked up in the index of logs at once: half a megabyte of heights at most.
const INDEX_STEP: u64 = 1 << 16;
/// No log is shorter in an answer, bytes.
const MIN_LOG_BYTES: usize = 300;
/// Data of the logs in one answer, bytes.
const MAX_DATA_BYTES: usize = 8 << 20;

/// `eth_getLogs`, `eth_getFilterLogs`.
pub(crate) fn answer(rpc: &RpcCall, query: &LogQuery) -> Answer {
    let head = rpc.head_height();
    let (from, to) = match query.blocks() {
        Blocks::One(hash) => {
            let height = rpc
                .height(BlockParam::Hash(hash))?
                .ok_or_else(|| rpc.not_found("unknown block".into()))?;
            (height, height)
        }
        Blocks::Range(from, to) => {
            let number = |block| match block {
                BlockParam::Number(number) => number,
                _ => head,
            };
            let (from, to) = (number(from), number(to));
            let wrong = |text: &str| Err(RpcError::invalid_params(text.into()));
            if from > to && matches!(query.blocks(), Blocks::Range(_, BlockParam::Number(_))) {
                return wrong("invalid block range params");
            }
            if from.max(to) > head {
                return wrong("block range extends beyond current head block");
            }
            (from, to)
        }
    };
    let most = rpc.limits().max_log_blocks;
    if to - from >= most && terms(query).is_empty() {
        // Clients such as graph-node ask for half as many blocks when they read one of these.
        return Err(RpcError::limit(format!(
            "exceed maximum block range: {most}; block range too large; with an address or a topic there is \
                 no limit"
        )));
    }
    need_blocks(rpc, from, to)?;
    let found = search(rpc, query, from, to)?;
    match found.stopped {
        None => rpc.json(&found.logs),
        Some(why) => Err(why),
    }
}

/// Searches blocks `from` to `to`, both inclusive, until a bound is reached; returns an error when
/// the client is gone.
pub(crate) fn search(
    rpc: &RpcCall,
    query: &LogQuery,
    from: u64,
    to: u64,
) -> Result<Found, RpcError> {
    let most = rpc.limits().max_logs;
    let mut found = Found {
        logs: Vec::new(),
        next: from,
        stopped: None,
    };
    let (terms, mut bytes) = (terms(query), 0);
    while found.next <= to {
        let end = to.min(found.next.saturating_add(INDEX_STEP - 1));
        let heights = rpc.chain().blocks_with_logs(&terms, found.next..=end);
        for Height(height) in heights.map_err(RpcError::internal)? {
            rpc.call_deadline.check()?;
            found.next = height;
            if Instant::now() + WRITE_TIME >= rpc.call_deadline.instant() {
                found.stopped = Some(RpcError::timeout(
                    "query timeout exceeded: block range too large; ask for fewer blocks".into(),
                ));
                return Ok(found);
            }
            let Some(block) = rpc.reader_at(height)? else {
                continue;
            };
            if block.receipts_lost() {
                return Err(receipts_lost(height));
            }
            let before = found.logs.len();
            let exceeded = block.visit_logs(
                |log| query.matches(log),
                |place, log| {
                    bytes += log.data.data.len();
                    // The first block is exempt, since no smaller range exists.
                    if height > from && (found.logs.len() >= most || bytes > MAX_DATA_BYTES) {
                        return ControlFlow::Break(SearchLimit::Results);
                    }
                    if found.logs.len() > rpc.limits().max_response_bytes / MIN_LOG_BYTES {
                        return ControlFlow::Break(SearchLimit::Response);
                    }
                    found.logs.push(convert::log(&block, place, log));
                    ControlFlow::Continue(())
                },
            );
            match exceeded.map_err(unreadable)? {
                None => {}
                Some(SearchLimit::Response) => return Err(RpcError::response_too_large()),
                Some(SearchLimit::Results) => {
                    found.logs.truncate(before);
                    // Ponder narrows its range on the first phrase, graph-node on the second.
                    found.stopped = Some(RpcError::limit(format!(
                        "query returned more than {most} results; block range too large"
                    )));
                    return Ok(found);
                }
            }
        }
        found.next = end + 1;
        rpc.call_deadline.check()?;
    }
    Ok(found)
}

/// What the index of logs is asked for: the addresses, and the topics at each position.
fn terms(query: &LogQuery) -> Vec<Vec<LogTerm>> {
    let addresses = query.addresses().iter().map(LogTerm::address).collect();
    let topics = (0..).zip(query.topics());
    let topics = topics.map(|(position, topics)| {
        let terms = topics.iter().map(|topic| LogTerm::topic(position, topic));
        terms.collect()
    });
    let groups = std::iter::once(addresses).chain(topics);
    groups.filter(|group: &Vec<_>| !group.is_empty()).collect()
}

/// Refuses a search of blocks that this node lacks. The index lacks them too, so that the answer would be incomplete
/// without a sign of it.
fn need_blocks(rpc: &RpcCall, from: u64, to: u64) -> Result<(), RpcError> {
    // Block 0 has no logs.
    let from = from.max(1);
    let Height(oldest) = rpc.chain().oldest_block();
    if from > to || from > oldest || oldest <= 1 {
        return Ok(());
    }
    // A single one may be there: blocks that change the validators stay.
    if from < oldest && from < to {
        return Err(rpc.not_held(from));
    }
    // A node that has copied its state gets the receipts of such blocks later.
    match rpc.block_at(from)? {
        Some(stored) => need_receipts(&stored),
        None => Ok(()),
    }
}

/// The limit that a search reached within a block.
enum SearchLimit {
    /// The number of logs or their data: a smaller range fits.
    Results,
    /// The size of a response.
    Response,
}

/// The result of a search.
pub(crate) struct Found {
    /// Logs of whole blocks, in order.
    pub(crate) logs: Vec<Log>,
    /// First block that was not searched to its end.
    pub(crate) next: u64,
    /// Why the search ended early.
    pub(crate) stopped: Option<RpcError>,
}
