//! Searches for logs, bounded by time and the size of the response, and optionally in blocks and results.
//!
//! Each log is encoded into the response as it is found, so a search holds one block beyond the budget for answers.

use std::{ops::ControlFlow, time::Duration};

use axolotl_chain::LogTerm;
use axolotl_common::Height;
use axolotl_jsonrpc::log_query::{Blocks, LogQuery, NARROW, too_many_bytes, too_many_logs};

use crate::{
    Answer,
    answers::AnswerBuffer,
    call::RpcCall,
    convert,
    error::{ErrorKind, RpcError},
    eth::blocks::{need_receipts, receipts_lost},
    params::BlockParam,
    state::unreadable,
};

/// Part of a call's time that is reserved for writing the last block's logs, so that a filter's
/// client receives what was found.
const WRITE_TIME: Duration = Duration::from_secs(1);
/// Blocks that are looked up in the index of logs at once: half a megabyte of heights at most.
const INDEX_STEP: u64 = 1 << 16;
/// A poll starts no further block once it fills one of this many shares of a response: clients poll several filters in
/// one batch.
const PAGES_PER_RESPONSE: usize = 4;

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
        return Err(RpcError::limit(format!(
            "exceed maximum block range: {most}; {NARROW} (RPC_MAX_LOG_BLOCKS); with an address or a topic there is \
                 no limit"
        )));
    }
    need_blocks(rpc, from, to)?;
    let mut search = Search::new(rpc, query, from)?;
    // Backfill writes a block before its entries in the index, so one below the oldest is read directly.
    let is_single = from.max(rpc.origin_height() + 1) >= to;
    let limit = match is_single && to < rpc.chain().oldest_block().0 {
        true => {
            search.next = to;
            search.append_block(to)?
        }
        false => search.run(to, usize::MAX)?,
    };
    match limit {
        None => search.finish(),
        Some(limit) => Err(search.refusal(limit)),
    }
}

/// `eth_getFilterChanges`: returns the logs of one or more whole blocks, and the first block after those.
pub(crate) fn page(
    rpc: &RpcCall,
    query: &LogQuery,
    from: u64,
    to: u64,
) -> Result<(AnswerBuffer, u64), RpcError> {
    rpc.check_origin(from)?;
    let mut search = Search::new(rpc, query, from)?;
    let limit = search.run(to, rpc.limits().max_response_bytes / PAGES_PER_RESPONSE)?;
    let next = search.next;
    match limit {
        Some(limit) if next == from => Err(search.refusal(limit)),
        _ => Ok((search.finish()?, next)),
    }
}

/// The limit that ended a search.
#[derive(Clone, Copy)]
enum SearchLimit {
    /// The time of a call.
    Time,
    /// The number of logs.
    Results,
    /// The size of a response.
    Response,
    /// The memory that all responses share.
    Budget,
}

/// A search in progress.
struct Search<'a> {
    rpc: &'a RpcCall,
    query: &'a LogQuery,
    from: u64,
    /// First block that was not searched to its end.
    next: u64,
    /// `[` and the logs before `next`. A comma follows each; the last one reserves the place of `]`.
    json: AnswerBuffer,
    /// Logs in `json`.
    count: usize,
}

impl<'a> Search<'a> {
    fn new(rpc: &'a RpcCall, query: &'a LogQuery, from: u64) -> Result<Self, RpcError> {
        let mut json = rpc.answer();
        json.push(b"[")?;
        Ok(Self {
            rpc,
            query,
            from,
            next: from,
            json,
            count: 0,
        })
    }

    /// Searches up to and including block `to`, until it has more than `enough_bytes` or reaches a limit.
    fn run(&mut self, to: u64, enough_bytes: usize) -> Result<Option<SearchLimit>, RpcError> {
        let (rpc, terms) = (self.rpc, terms(self.query));
        while self.next <= to {
            if rpc.call_deadline.is_over() {
                return Ok(Some(SearchLimit::Time));
            }
            let end = to.min(self.next.saturating_add(INDEX_STEP - 1));
            let heights = rpc
                .chain()
                .indexes()
                .blocks_with_logs(&terms, self.next..=end);
            for Height(height) in heights.map_err(RpcError::internal)? {
                self.next = height;
                if self.json.len() > enough_bytes {
                    return Ok(None);
                }
                if rpc.call_deadline.left() <= WRITE_TIME {
                    return Ok(Some(SearchLimit::Time));
                }
                if let Some(limit) = self.append_block(height)? {
                    return Ok(Some(limit));
                }
            }
            self.next = end + 1;
        }
        Ok(None)
    }

    /// Appends all matching logs of a block, or none if they exceed a limit.
    fn append_block(&mut self, height: u64) -> Result<Option<SearchLimit>, RpcError> {
        let Some(block) = self.rpc.reader_at(height)? else {
            return Ok(None);
        };
        if block.receipts_lost() {
            return Err(receipts_lost(height));
        }
        let (bytes, count) = (self.json.len(), self.count);
        let exceeded = block.visit_logs(
            |log| self.query.matches(log),
            |place, log| {
                // The first block is exempt, since no smaller range exists.
                if height > self.from && self.count >= self.rpc.limits().max_logs {
                    return ControlFlow::Break(Ok(SearchLimit::Results));
                }
                self.count += 1;
                let written = self.json.push_json(&convert::log(&block, place, log));
                let Err(error) = written.and_then(|()| self.json.push(b",")) else {
                    return ControlFlow::Continue(());
                };
                ControlFlow::Break(match error.kind {
                    ErrorKind::Timeout => Ok(SearchLimit::Time),
                    ErrorKind::ResponseTooLarge => Ok(SearchLimit::Response),
                    ErrorKind::Limit => Ok(SearchLimit::Budget),
                    _ => Err(error),
                })
            },
        );
        let exceeded = exceeded.map_err(unreadable)?.transpose()?;
        if exceeded.is_some() {
            self.json.truncate(bytes);
            self.count = count;
        }
        Ok(exceeded)
    }

    /// Returns the list of logs.
    fn finish(mut self) -> Answer {
        if self.count > 0 {
            self.json.truncate(self.json.len() - 1);
        }
        self.json.push(b"]")?;
        Ok(self.json)
    }

    /// Returns the error that names a limit. Earlier releases of graph-node narrow their range on code -32005 alone.
    fn refusal(&self, limit: SearchLimit) -> RpcError {
        let limits = self.rpc.limits();
        let mib = limits.max_response_bytes >> 20;
        let busy = "limit exceeded: the node is sending too many large answers";
        // A batch begins with `[`.
        let is_first_call = self.rpc.batch_bytes <= 1;
        match limit {
            SearchLimit::Time => RpcError::timeout(format!(
                "query timeout exceeded: {NARROW} (RPC_TIMEOUT); ask for fewer blocks"
            )),
            SearchLimit::Results => too_many_logs(limits.max_logs),
            SearchLimit::Response if self.next == self.from && is_first_call => RpcError::new(
                ErrorKind::ResponseTooLarge,
                format!(
                    "response too large: the logs of block {} do not fit the {mib} MiB limit (RPC_MAX_ANSWER_MIB); \
                     ask for fewer addresses or topics",
                    self.next
                ),
            ),
            SearchLimit::Response => too_many_bytes(limits.max_response_bytes),
            SearchLimit::Budget if self.next == self.from => {
                RpcError::limit(format!("{busy}; try again"))
            }
            // Concurrent searches of wide ranges exhaust the budget before any of them fills a response.
            SearchLimit::Budget => RpcError::limit(format!("{busy}; {NARROW} for now; try again")),
        }
    }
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
    rpc.check_origin(from)?;
    let origin = rpc.chain().origin();
    // The genesis block has no logs.
    let from = from.max(origin.first_block().0);
    let Height(oldest) = rpc.chain().oldest_block();
    if from > to || from > oldest || origin.is_history_complete(Height(oldest)) {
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
