//! `axolotl_sync`: serves followers what a peer would get over libp2p.
//!
//! New blocks go to all followers at once. Old blocks and state (*bulk* requests) go to a few
//! followers at a time, and more slowly while transactions wait in the txpool.

pub mod protocol;

use std::{
    fs::File,
    io::{self, ErrorKind, Read, Seek, SeekFrom},
    path::Path,
    sync::Arc,
    time::Duration,
};

use axolotl_chain::{
    Head, RawBlock, ServedBlock, StateSyncPriority, StorageError, measure_cpu_time, serve_snapshot,
};
use axolotl_common::{Epoch, Height, SignedRecord, membership::RecordKind};
use axolotl_jsonrpc::reasons::{BLOCK_NOT_HELD, FOLLOWERS_NOT_SERVED};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use self::protocol::{
    Announcement, GenesisPart, MAX_BLOCKS, MAX_NEW_BLOCKS, MAX_TIMELINE_RECORDS, SyncRequest,
    decode, encode,
};
use super::{
    Answer, RpcError, RpcLimits, call::RpcCall, fair_semaphore::FairSemaphore, params::Params,
};

/// The longest wait for a new block.
const HEAD_TIMEOUT: Duration = Duration::from_secs(4);
/// The wait for a new block ends this long before the call's deadline, to leave time to answer.
const TIME_RESERVED_FOR_ANSWER: Duration = Duration::from_millis(500);
/// The most followers that wait for a block at once. They also never take more than half of the
/// connections, so that clients keep the rest.
const MAX_WAITING_FOLLOWERS: usize = 512;
/// The most requests for old blocks or state that are served at once.
const MAX_BULK_REQUESTS: usize = 2;
/// While transactions wait, a bulk request keeps its permit after it is answered, for this many
/// times its CPU time, but at most for [`MAX_BUSY_PAUSE`].
const BUSY_PAUSE_FACTOR: u32 = 3;
const MAX_BUSY_PAUSE: Duration = Duration::from_millis(500);
/// An answer is filled up to this size. Its first block, or first list of receipts, is sent even if
/// it is larger.
const TARGET_ANSWER_BYTES: usize = 2 << 20;
/// The size limit of a request. The largest one asks for 64 contract codes by hash, in Base64.
const MAX_REQUEST_BYTES: usize = 8 << 10;

/// The state that the requests of all followers share.
pub(super) struct FollowerServingState {
    head_wait_permits: Semaphore,
    bulk_permits: Arc<FairSemaphore>,
    /// The restart and forced records, and the number of the newest recovery when they were read.
    /// They are cached because reading them costs more with each recovery.
    cached_timeline_records: Mutex<(Epoch, Arc<[SignedRecord]>)>,
}

impl FollowerServingState {
    pub(super) fn new(limits: &RpcLimits) -> Self {
        let max_waiting = MAX_WAITING_FOLLOWERS.min(limits.max_connections / 2);
        Self {
            head_wait_permits: Semaphore::new(max_waiting),
            bulk_permits: FairSemaphore::new(MAX_BULK_REQUESTS),
            cached_timeline_records: Mutex::default(),
        }
    }
}

/// Answers one `axolotl_sync` call.
pub(super) async fn answer(rpc: &RpcCall, params: &Params<'_>) -> Answer {
    if !rpc.context.node.serves_followers() {
        let text = "this node does not serve followers; set SERVE_FOLLOWERS=true on it";
        return Err(RpcError::server(text.into()).because(FOLLOWERS_NOT_SERVED));
    }

    params.at_most(2)?;
    let encoded = Some(params.required::<&str>(0)?).filter(|text| text.len() <= MAX_REQUEST_BYTES);
    let request = encoded.and_then(decode).ok_or_else(|| {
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

    let permit = rpc
        .follower_serving
        .bulk_permits
        .acquire(rpc.caller.client)
        .await;
    let (answer, cpu_time) = rpc
        .read(move |rpc| Ok(measure_cpu_time(|| reply(rpc, request))))
        .await?;

    // While the chain has work, slow down bulk requests by keeping the permit a little longer.
    let is_chain_busy = rpc.context.txpool.stats().executable_count > 0;
    if is_chain_busy {
        let pause = MAX_BUSY_PAUSE.min(cpu_time * BUSY_PAUSE_FACTOR);
        // Each of these tasks holds a permit, which bounds their number.
        tokio::spawn(async move {
            sleep(pause).await;
            drop(permit);
        });
    }
    answer
}

/// Waits until this node's head is beyond the follower's, for at most [`HEAD_TIMEOUT`].
async fn await_head(rpc: &RpcCall, height: Height, epoch: Epoch) {
    // If too many followers are waiting already, answer at once: this follower then polls.
    let Ok(_permit) = rpc.follower_serving.head_wait_permits.try_acquire() else {
        return;
    };

    let mut heads = rpc.chain().subscribe();
    let is_newer =
        |head: &Arc<Head>| head.height() > height || head.next_block_validators.epoch() > epoch;
    let time_left = rpc.call_deadline.remaining();
    let max_wait = HEAD_TIMEOUT.min(time_left.saturating_sub(TIME_RESERVED_FOR_ANSWER));
    let newer_head = async { heads.wait_for(is_newer).await.is_ok() };
    rpc.shutdown
        .run_until_cancelled(timeout(max_wait, newer_head))
        .await;
}

/// Reads and encodes what a follower has requested. Blocks the thread.
fn reply(rpc: &RpcCall, request: SyncRequest) -> Answer {
    let chain = rpc.chain();
    let node = &rpc.context.node;
    let capped = |count: u32| count.min(MAX_BLOCKS) as usize;

    let encoded = match request {
        SyncRequest::Head {
            height,
            epoch,
            wants_blocks,
        } => encode(&announcement(rpc, height, epoch, wants_blocks)?),
        SyncRequest::Blocks(first, count) => {
            let blocks = chain.raw_blocks(first, capped(count), TARGET_ANSWER_BYTES);
            encode(&served_blocks(blocks)?)
        }
        SyncRequest::OldBlocks(first, count) => {
            let blocks = chain.unverified_blocks(first, capped(count), TARGET_ANSWER_BYTES);
            encode(&served_blocks(blocks)?)
        }
        SyncRequest::Receipts(first, count) => encode(&receipts(rpc, first, capped(count))?),
        SyncRequest::State(request) => {
            let state = serve_snapshot(chain, &request, StateSyncPriority::Other)
                .map_err(RpcError::internal)?;
            encode(&state)
        }
        SyncRequest::Genesis(offset) => {
            let part = node.genesis_path().map(|path| genesis_part(&path, offset));
            encode(&part.transpose().map_err(RpcError::internal)?.flatten())
        }
        SyncRequest::GenesisSummary => encode(&node.genesis_summary()),
    };
    rpc.json(&encoded)
}

/// Describes this node's chain to a follower whose head is at `height`, and whose next block is in
/// `epoch`.
fn announcement(
    rpc: &RpcCall,
    height: Height,
    epoch: Epoch,
    wants_blocks: bool,
) -> Result<Announcement, RpcError> {
    let chain = rpc.chain();
    let head = chain.head();

    let own_records = timeline(rpc).map_err(RpcError::internal)?;
    let abandoning_record = rpc.context.node.abandoning_record();
    let concerns_follower = |signed: &&SignedRecord| {
        signed.record.number > epoch && signed.record.starts_after_height <= height
    };
    let timeline = own_records
        .iter()
        .chain(abandoning_record.as_deref())
        .filter(concerns_follower);

    // A follower that lacks more than `MAX_NEW_BLOCKS` gets no blocks here, and syncs instead.
    let blocks = match head.height().0.saturating_sub(height.0) {
        count @ 1..=MAX_NEW_BLOCKS if wants_blocks => {
            let blocks = chain.raw_blocks(height.next(), count as usize, TARGET_ANSWER_BYTES);
            served_blocks(blocks).unwrap_or_default()
        }
        _ => Vec::new(),
    };

    Ok(Announcement {
        genesis_hash: chain.spec().chain.genesis_hash,
        head_height: head.height(),
        epoch: head.next_block_validators.epoch(),
        oldest_height: chain.oldest_block(),
        timeline_records: timeline.take(MAX_TIMELINE_RECORDS).cloned().collect(),
        blocks,
    })
}

/// Returns the records that may have dropped final blocks, the oldest first.
fn timeline(rpc: &RpcCall) -> Result<Arc<[SignedRecord]>, StorageError> {
    let newest = rpc.chain().recovery().newest_record();
    let newest = newest.map_or(Epoch(0), |signed| signed.record.number);

    let mut cached = rpc.follower_serving.cached_timeline_records.lock();
    if cached.0 != newest {
        let mut records = rpc.chain().recovery().records_since(Height(0))?;
        records.retain(|signed| {
            matches!(signed.record.kind, RecordKind::Restart | RecordKind::Forced)
        });
        *cached = (newest, records.into());
    }
    Ok(Arc::clone(&cached.1))
}

/// Returns the error that makes a gateway ask another node.
fn not_held() -> RpcError {
    RpcError::server("this node does not hold that block".into()).because(BLOCK_NOT_HELD)
}

/// Converts blocks to their wire form. A failed or empty read becomes [`not_held`].
fn served_blocks(read: Result<Vec<RawBlock>, StorageError>) -> Result<Vec<ServedBlock>, RpcError> {
    let blocks = read.inspect_err(
        |error| tracing::warn!(%error, "cannot read the blocks that a follower requested"),
    );
    let blocks = blocks
        .ok()
        .filter(|blocks| !blocks.is_empty())
        .ok_or_else(not_held)?;
    Ok(blocks.into_iter().map(ServedBlock::from).collect())
}

/// Returns the encoded receipts of up to `count` consecutive blocks, as far as they fit an answer.
fn receipts(rpc: &RpcCall, first: Height, count: usize) -> Result<Vec<Vec<u8>>, RpcError> {
    let heights = (first.0..=u64::MAX).take(count).map(Height);
    let mut found = Vec::new();
    let mut bytes = 0;
    for receipts in heights.map_while(|height| rpc.chain().raw_receipts(height).ok().flatten()) {
        bytes += receipts.len();
        if bytes > TARGET_ANSWER_BYTES && !found.is_empty() {
            break;
        }
        found.push(receipts.into());
    }

    if found.is_empty() {
        return Err(not_held());
    }
    Ok(found)
}

/// Reads the genesis document from `offset` on. Returns `None` if the file does not exist, as on a
/// node that joined with only the summary of the genesis.
fn genesis_part(path: &Path, offset: u64) -> io::Result<Option<GenesisPart>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let length = file.metadata()?.len();

    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(offset.min(length)))?;
    file.take(TARGET_ANSWER_BYTES as u64)
        .read_to_end(&mut bytes)?;
    Ok(Some(GenesisPart {
        total_bytes: length,
        bytes,
    }))
}
