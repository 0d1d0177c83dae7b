//! `axolotl_sync`: serves followers what a peer would get over libp2p.
//!
//! New blocks go to all followers at once. Old blocks and state go to a few at a time, and more slowly while the chain has work.

pub mod protocol;

use std::{
    fs::File,
    io::{self, ErrorKind, Read, Seek, SeekFrom},
    path::Path,
    sync::Arc,
    time::Duration,
};

use axolotl_chain::{Head, RawBlock, ServedBlock, StateSyncPriority, StorageError, serve_snapshot};
use axolotl_common::{Epoch, Height, SignedRecord, membership::RecordKind};
use axolotl_jsonrpc::reasons::{BLOCK_NOT_HELD, FOLLOWERS_NOT_SERVED};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use self::protocol::{
    Announcement, GenesisPart, MAX_BLOCKS, MAX_NEW_BLOCKS, MAX_TIMELINE_RECORDS, SyncRequest,
    decode, encode,
};
use super::{
    Answer, RpcError, RpcLimits, call::RpcCall, fair_semaphore::FairSemaphore, params::Params,
};

/// Longest wait for a new block. It ends before the call's deadline by [`ANSWER_TIME`].
const HEAD_TIMEOUT: Duration = Duration::from_secs(4);
const ANSWER_TIME: Duration = Duration::from_millis(500);
/// Most followers that wait for a block. They also leave half of the connections to clients.
const MAX_WAITING: usize = 512;
/// Requests for old blocks or state that are served at a time.
const MAX_BULK: usize = 2;
/// While transactions wait, the place of such a request stays empty for this many times its work, but not for long.
const BUSY_PAUSE_FACTOR: u32 = 3;
const MAX_BUSY_PAUSE: Duration = Duration::from_millis(500);
/// Bytes that an answer is filled up to; its first block or receipts are sent whatever their size.
const ANSWER_BYTES: usize = 2 << 20;
/// Longest request: one for 64 codes by their hashes, in Base64.
const MAX_REQUEST_BYTES: usize = 8 << 10;

/// What all followers share.
pub(super) struct Followers {
    waiting: Semaphore,
    bulk: Arc<FairSemaphore>,
    /// The restart and forced records, as of the recovery with this number. Reading them costs more with each recovery.
    timeline: Mutex<(Epoch, Arc<[SignedRecord]>)>,
}

impl Followers {
    pub(super) fn new(limits: &RpcLimits) -> Self {
        Self {
            waiting: Semaphore::new(MAX_WAITING.min(limits.max_connections / 2)),
            bulk: FairSemaphore::new(MAX_BULK),
            timeline: Mutex::default(),
        }
    }
}

/// Answers one request.
pub(super) async fn answer(rpc: &RpcCall, params: &Params<'_>) -> Answer {
    if !rpc.context.node.serves_followers() {
        let text = "this node does not serve followers; set SERVE_FOLLOWERS=true on it";
        return Err(RpcError::server(text.into()).because(FOLLOWERS_NOT_SERVED));
    }
    params.at_most(2)?;
    let request = Some(params.required::<&str>(0)?).filter(|text| text.len() <= MAX_REQUEST_BYTES);
    let request = request.and_then(decode).ok_or_else(|| {
        RpcError::invalid_params("invalid argument 0: not a request that this release knows".into())
    })?;
    if let SyncRequest::Head {
        height,
        epoch,
        wants_blocks,
    } = request
    {
        if wants_blocks {
            await_head(rpc, height, epoch).await;
        }
        return rpc.read(move |rpc| reply(rpc, request)).await;
    }
    let (place, began) = (
        rpc.followers.bulk.take(rpc.caller.client).await,
        Instant::now(),
    );
    let answer = rpc.read(move |rpc| reply(rpc, request)).await;
    if rpc.context.txpool.stats().executable > 0 {
        let pause = MAX_BUSY_PAUSE.min(began.elapsed() * BUSY_PAUSE_FACTOR);
        // There is one such task for each place.
        tokio::spawn(async move {
            sleep(pause).await;
            drop(place);
        });
    }
    answer
}

/// Waits until the head is beyond the follower's, but not for long.
async fn await_head(rpc: &RpcCall, height: Height, epoch: Epoch) {
    // Beyond the limit, followers poll.
    let Ok(_place) = rpc.followers.waiting.try_acquire() else {
        return;
    };
    let mut heads = rpc.chain().subscribe();
    let is_newer = |head: &Arc<Head>| head.height() > height || head.validators.epoch() > epoch;
    let time = HEAD_TIMEOUT.min(rpc.call_deadline.left().saturating_sub(ANSWER_TIME));
    let newer = async { heads.wait_for(is_newer).await.is_ok() };
    rpc.closing.run_until_cancelled(timeout(time, newer)).await;
}

fn reply(rpc: &RpcCall, request: SyncRequest) -> Answer {
    let (chain, node) = (rpc.chain(), &rpc.context.node);
    let most = |count: u32| count.min(MAX_BLOCKS) as usize;
    rpc.json(&match request {
        SyncRequest::Head {
            height,
            epoch,
            wants_blocks,
        } => encode(&announce(rpc, height, epoch, wants_blocks)?),
        SyncRequest::Blocks(first, count) => {
            encode(&served(chain.raw_blocks(first, most(count), ANSWER_BYTES))?)
        }
        SyncRequest::OldBlocks(first, count) => encode(&served(chain.unverified_blocks(
            first,
            most(count),
            ANSWER_BYTES,
        ))?),
        SyncRequest::Receipts(first, count) => encode(&receipts(rpc, first, most(count))?),
        SyncRequest::State(request) => encode(
            &serve_snapshot(chain, &request, StateSyncPriority::Other)
                .map_err(RpcError::internal)?,
        ),
        SyncRequest::Genesis(offset) => {
            let part = node.genesis_path().map(|path| genesis_part(&path, offset));
            encode(&part.transpose().map_err(RpcError::internal)?.flatten())
        }
        SyncRequest::GenesisSummary => encode(&node.genesis_summary()),
    })
}

fn announce(
    rpc: &RpcCall,
    height: Height,
    epoch: Epoch,
    wants_blocks: bool,
) -> Result<Announcement, RpcError> {
    let (chain, head) = (rpc.chain(), rpc.chain().head());
    let (own, abandoning) = (
        timeline(rpc).map_err(RpcError::internal)?,
        rpc.context.node.abandoning_record(),
    );
    let concerns = |signed: &&SignedRecord| {
        signed.record.number > epoch && signed.record.base_height <= height
    };
    let timeline = own.iter().chain(abandoning.as_deref()).filter(concerns);
    let blocks = match head.height().0.saturating_sub(height.0) {
        count @ 1..=MAX_NEW_BLOCKS if wants_blocks => {
            served(chain.raw_blocks(height.next(), count as usize, ANSWER_BYTES))
                .unwrap_or_default()
        }
        _ => Vec::new(),
    };
    Ok(Announcement {
        genesis: chain.spec().chain.genesis_hash,
        height: head.height(),
        epoch: head.validators.epoch(),
        oldest: chain.oldest_block(),
        timeline: timeline.take(MAX_TIMELINE_RECORDS).cloned().collect(),
        blocks,
    })
}

/// Returns the records that may have dropped final blocks, the oldest first.
fn timeline(rpc: &RpcCall) -> Result<Arc<[SignedRecord]>, StorageError> {
    let newest = rpc.chain().recovery().newest_record();
    let newest = newest.map_or(Epoch(0), |signed| signed.record.number);
    let mut known = rpc.followers.timeline.lock();
    if known.0 != newest {
        let mut records = rpc.chain().recovery().records_since(Height(0))?;
        records.retain(|signed| {
            matches!(signed.record.kind, RecordKind::Restart | RecordKind::Forced)
        });
        *known = (newest, records.into());
    }
    Ok(Arc::clone(&known.1))
}

/// The error by which a gateway knows to ask another node.
fn not_held() -> RpcError {
    RpcError::server("this node does not hold that block".into()).because(BLOCK_NOT_HELD)
}

fn served(read: Result<Vec<RawBlock>, StorageError>) -> Result<Vec<ServedBlock>, RpcError> {
    let blocks = read.inspect_err(
        |error| tracing::warn!(%error, "cannot read the blocks that a follower requested"),
    );
    let blocks = blocks
        .ok()
        .filter(|blocks| !blocks.is_empty())
        .ok_or_else(not_held)?;
    Ok(blocks.into_iter().map(ServedBlock::from).collect())
}

fn receipts(rpc: &RpcCall, first: Height, count: usize) -> Result<Vec<Vec<u8>>, RpcError> {
    let heights = (first.0..=u64::MAX).take(count).map(Height);
    let (mut found, mut bytes) = (Vec::new(), 0);
    for receipts in heights.map_while(|height| rpc.chain().raw_receipts(height).ok().flatten()) {
        bytes += receipts.len();
        if bytes > ANSWER_BYTES && !found.is_empty() {
            break;
        }
        found.push(receipts.into());
    }
    Some(found)
        .filter(|found| !found.is_empty())
        .ok_or_else(not_held)
}

/// Returns `None` on a node that joined with the summary of the genesis.
fn genesis_part(path: &Path, offset: u64) -> io::Result<Option<GenesisPart>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let (length, mut bytes) = (file.metadata()?.len(), Vec::new());
    file.seek(SeekFrom::Start(offset.min(length)))?;
    file.take(ANSWER_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(Some(GenesisPart { length, bytes }))
}
