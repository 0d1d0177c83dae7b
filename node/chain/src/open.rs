//! Opening a chain: checkpoint, block log, replay.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Instant,
};

use alloy_primitives::B256;
use axolotl_common::{BlockProof, Hash, Height, Origin};
use axolotl_ledger::{
    Block, BlockError, ChainSpec, Cores, ExecutionError, Transaction, Unlimited, failures,
    state::stored_root,
};
use axolotl_storage::{
    Access,
    block_log::{
        BLOCK_LOG_OPTIONS, BlockLog, BlockLogError, BlockLogReport, BlockRecord, RecordFault,
        raw_transactions,
    },
    genesis_file::load_genesis,
    record_log::LogOptions,
    replaced_state::{Replaced, is_legacy},
    state_store::{Base, Pending, StateStore, StoreError},
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::{
    GenesisState, Inner, Replay, StorageError, StorageOptions, StoredBlock,
    cache::BlockCache,
    checkpoint::Checkpointer,
    copy::finish_adoption,
    epochs::Tip,
    error::{FatalFault, ReplayFault, Unusable},
    format::follow_format,
    inner::{MAX_NOTED, damaged},
    layers::{Layers, StateAt},
    metrics::ChainMetrics,
    oldest,
    records::{RecordStore, Staging, reached},
};

/// Why opening ended.
enum Failure {
    /// The state store is unusable, but can be rebuilt from the block log.
    Rebuild(Unusable),
    Final(StorageError),
}

impl Failure {
    /// Returns the error where the store was built again already.
    fn last(self) -> StorageError {
        match self {
            Self::Final(error) => error,
            Self::Rebuild(why) => StorageError::fatal(FatalFault::Rebuilt(why)),
        }
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Final(error)
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        if error.is_damage() {
            Self::Rebuild(Unusable::Damaged(error))
        } else {
            Self::Final(error.into())
        }
    }
}

/// The state store in the data directory.
pub(super) const STATE_FILE: &str = "state.redb";
/// Name of a store that read-only access builds. No such file exists.
const OVERLAY_ONLY: &str = "state.overlay";

pub(super) fn open(
    dir: &Path,
    spec: Arc<ChainSpec>,
    genesis: &GenesisState,
    mut options: StorageOptions,
    progress: &mut dyn FnMut(Replay),
) -> Result<Inner, StorageError> {
    options.access.create_dir(dir)?;
    let mut path = finish_adoption(dir, &options)?;
    if is_legacy(&path)? {
        tracing::info!("migrating the state store by replaying the block log");
        path = vacate(path, Replaced::Legacy, options.access)?;
    }
    if Replaced::Legacy.path(&path).exists() {
        // No state sync: the peers are migrating too.
        options.awaits_state_from = None;
    }
    let inner = match try_open(dir, &path, &spec, genesis, options, progress) {
        Ok(inner) => inner,
        Err(Failure::Final(error)) => return Err(error),
        Err(Failure::Rebuild(why)) => {
            let kept = Replaced::Unusable.path(&path);
            tracing::warn!(reason = %why, kept_until_rebuilt = %kept.display(), "the state store is unusable; rebuilding it");
            let path = vacate(path, Replaced::Unusable, options.access)?;
            try_open(dir, &path, &spec, genesis, options, progress).map_err(Failure::last)?
        }
    };
    inner.discard_replaced_state()?;
    Ok(inner)
}

/// Sets a store aside, and returns the path for its successor.
fn vacate(store: PathBuf, why: Replaced, access: Access) -> Result<PathBuf, StorageError> {
    match access {
        Access::ReadWrite => Ok(why.set_aside(&store).map(|()| store)?),
        Access::ReadOnly => Ok(store.with_file_name(OVERLAY_ONLY)),
    }
}

/// Opens an inspected chain again, with a state that is rebuilt from the genesis.
pub(super) fn rebuilt(inner: &Inner, genesis: &GenesisState) -> Result<Inner, StorageError> {
    let Inner {
        dir, spec, options, ..
    } = inner;
    try_open(
        dir,
        &dir.join(OVERLAY_ONLY),
        spec,
        genesis,
        *options,
        &mut |_| {},
    )
    .map_err(Failure::last)
}

pub(super) fn open_store(path: &Path, options: &StorageOptions) -> Result<StateStore, StoreError> {
    StateStore::open_as(
        options.access,
        path,
        options.store_cache_bytes,
        options.state_history,
    )
}

fn try_open(
    dir: &Path,
    path: &Path,
    spec: &Arc<ChainSpec>,
    genesis: &GenesisState,
    options: StorageOptions,
    progress: &mut dyn FnMut(Replay),
) -> Result<Inner, Failure> {
    let store = open_store(path, &options)?
        .with_origin(spec.origin())
        .with_addresses(options.address_index)?;
    let damage = store.found_damage();
    let opened = open_over(store, dir, spec, genesis, options, progress);
    // Whatever failed after damage was found failed for that reason.
    opened.map_err(|failure| match damage.get() {
        Some(damage) => Failure::Rebuild(Unusable::DamagedBlock(*damage)),
        None => failure,
    })
}

fn open_over(
    store: StateStore,
    dir: &Path,
    spec: &Arc<ChainSpec>,
    genesis: &GenesisState,
    options: StorageOptions,
    progress: &mut dyn FnMut(Replay),
) -> Result<Inner, Failure> {
    let (stored, base) = store.base()?;
    let is_new = stored.is_none();
    // The document may have been another one.
    if is_new && store.copy_progress()?.is_some() {
        return Err(Failure::Rebuild(Unusable::Unfinished));
    }
    let checkpoint = stored.unwrap_or_else(|| Tip::genesis(spec).checkpoint(spec, 0));
    let expected = spec.genesis_hash_block();
    if checkpoint.genesis != expected {
        return Err(Failure::Final(StorageError::OtherChain {
            found: checkpoint.genesis.to_string(),
            expected: expected.to_string(),
        }));
    }
    let height = Height(checkpoint.height());
    let log_options = LogOptions {
        segment_bytes: options.segment_bytes,
        access: options.access,
        ..BLOCK_LOG_OPTIONS
    };
    let (blocks, report) = BlockLog::open(
        &dir.join("blocks"),
        log_options,
        spec.origin(),
        height,
        checkpoint.log_position,
    )
    .map_err(StorageError::from)?;
    log_findings(&report);

    let lacks_state = is_new && awaits_state(genesis, &options, spec.origin(), &blocks);
    let base = if is_new && !lacks_state {
        // While a view is held, the file cannot reuse the pages that it shows.
        drop(base);
        write_genesis(&store, &options.access.scratch_dir(dir), spec, genesis)?
    } else {
        base
    };
    let layers = Arc::new(Layers::new(store, base, options.trie_cache_bytes));
    let state = StateAt {
        layers: Arc::clone(&layers),
        height: height.0,
    };
    let root = stored_root(&state).map_err(StorageError::from)?;
    if !lacks_state && root != checkpoint.header.state_root {
        return Err(Failure::Rebuild(Unusable::Root {
            height,
            found: root,
            expected: checkpoint.header.state_root,
        }));
    }
    if report.recounted {
        oldest::settle(&blocks, &layers, height)?;
    }
    let (proof, lost) = read_tail(&blocks, height)?;
    let tip = Tip::at(&checkpoint, proof)?;
    let inner = Inner {
        spec: Arc::clone(spec),
        dir: dir.to_owned(),
        options,
        layers,
        lacks_state: AtomicBool::new(lacks_state),
        logged: (blocks.top(), checkpoint.log_position),
        reached: reached(dir)?,
        damage_found: Mutex::new((!lost.is_empty()).then(Instant::now)),
        is_state_complete: AtomicBool::new(false),
        blocks: Arc::new(blocks),
        tip_lock: RwLock::default(),
        head: watch::Sender::new(Arc::clone(&tip.head)),
        tip: RwLock::new(tip),
        cores: Cores::available(),
        cache: Mutex::new(BlockCache::new(options.block_cache_bytes)),
        params: Mutex::default(),
        compact_refused_at: Mutex::default(),
        served: Mutex::default(),
        oldest_moves: Mutex::default(),
        checkpointer: Mutex::new(Checkpointer::new(height.0)),
        records: Mutex::new(RecordStore::open(&dir.join("epochs"), options.access)?),
        staging: Mutex::new(Staging::open(&dir.join("staged"), options.access)?),
        damaged: watch::Sender::new(lost),
        failed: OnceLock::new(),
        metrics: ChainMetrics::default(),
        genesis: Arc::new(genesis_block(spec)),
    };
    follow_format(&inner)?;
    if lacks_state {
        tracing::info!("no local state yet; joining by state sync");
    } else {
        replay(&inner, progress)?;
    }
    drop_staged(&inner)?;
    Ok(inner)
}

/// Logs what was found in the block log.
fn log_findings(report: &BlockLogReport) {
    if let Some(cut) = &report.cut {
        tracing::warn!(
            path = %cut.path.display(), position = cut.position, bytes = cut.bytes,
            "truncated an incomplete record at the end of the block log"
        );
    }
    for stretch in &report.damage {
        tracing::error!(
            path = %stretch.path.display(), position = stretch.position, bytes = stretch.bytes,
            "the block log is damaged; fetching the missing blocks from peers"
        );
    }
    for (first, last) in &report.missing {
        tracing::error!(%first, %last, "these blocks are unreadable in the block log");
    }
}

/// Whether a chain without a state waits for that of a peer.
fn awaits_state(
    genesis: &GenesisState,
    options: &StorageOptions,
    origin: Origin,
    blocks: &BlockLog,
) -> bool {
    let has_accounts = match genesis {
        GenesisState::Diff(_) => true,
        GenesisState::File(path) => path.exists(),
    };
    let takes_long = |from: u64| {
        origin.blocks_up_to(blocks.top()) >= from || !origin.is_history_complete(blocks.oldest())
    };
    !has_accounts || options.awaits_state_from.is_some_and(takes_long)
}

/// Writes the state of block 0 to a new store.
fn write_genesis(
    store: &StateStore,
    scratch: &Path,
    spec: &ChainSpec,
    genesis: &GenesisState,
) -> Result<Base, Failure> {
    let mut pending = Pending::default();
    match genesis {
        GenesisState::Diff(diff) => pending.add(diff.clone()),
        GenesisState::File(path) => {
            tracing::info!(path = %path.display(), "writing the genesis accounts to the state store");
            let root = load_genesis(path, scratch, store).map_err(StorageError::fatal)?;
            if root != spec.genesis_block.header.state_root {
                let path = path.clone();
                return Err(StorageError::fatal(FatalFault::OtherAccounts { path }).into());
            }
        }
    }
    let Height(height) = spec.origin().height();
    pending.index(spec.genesis_hash_block(), height, &[], &BTreeSet::new());
    store.commit(&pending, &Tip::genesis(spec).checkpoint(spec, 0))?;
    Ok(store.base()?.1)
}

/// Builds the state that no peer gave: see [`Chain::build_state`](super::Chain::build_state).
pub(super) fn build_state(inner: &Inner, genesis: &GenesisState) -> Result<(), StorageError> {
    if !inner.lacks_state() {
        return Ok(());
    }
    let store = inner.layers.store();
    let base = write_genesis(&store, &inner.dir, &inner.spec, genesis).map_err(Failure::last)?;
    inner.layers.refresh(base);
    inner.has_state();
    // Blocks that begin epochs may have come since the log was opened.
    inner.blocks.sync()?;
    replay(inner, &mut |_| {})?;
    inner.publish()
}

fn genesis_block(spec: &ChainSpec) -> StoredBlock {
    StoredBlock {
        block: spec.genesis_block.clone(),
        hash: spec.genesis_hash_block(),
        receipts: Vec::new(),
        proof: None,
        receipts_lost: false,
    }
}

/// Returns the proof of the checkpoint's block, or else the heights of the lost tail that ends there.
fn read_tail(
    blocks: &BlockLog,
    checkpoint: Height,
) -> Result<(Option<BlockProof>, BTreeSet<Height>), StorageError> {
    let mut lost = BTreeSet::new();
    for height in (0..=checkpoint.0).rev().take(MAX_NOTED).map(Height) {
        match blocks
            .read(height)
            .map(|record| record.map(|record| record.proof()).transpose())
        {
            Ok(Ok(proof)) => return Ok((proof.filter(|_| lost.is_empty()), lost)),
            Ok(Err(_)) | Err(BlockLogError::Damaged { .. }) => lost.insert(height),
            Err(error) => return Err(error.into()),
        };
    }
    Ok((None, lost))
}

/// Executes the blocks after the checkpoint again, up to the first that cannot be read.
fn replay(inner: &Inner, progress: &mut dyn FnMut(Replay)) -> Result<(), StorageError> {
    let first = inner.tip().head.height().next();
    let total = inner.logged.0.0.saturating_sub(first.0 - 1);
    let mut height = first;
    take_up_records(inner)?;
    while height <= inner.logged.0 {
        progress(Replay {
            done: height.0 - first.0,
            total,
        });
        let stored = match inner.blocks.read(height).map_err(StorageError::from) {
            Ok(Some(record)) => decode(&inner.spec, &record),
            Ok(None) => {
                let oldest = inner.blocks.oldest();
                tracing::error!(
                    %height, %oldest,
                    "the state store was lost and older blocks were pruned: fetching all blocks from peers that have them; if \
                     none does, set SYNC=auto to take their state, or see `axolotl restore --dry-run`"
                );
                break;
            }
            Err(error) => Err(error),
        };
        let stored = match stored {
            Ok(stored) => stored,
            Err(error @ StorageError::Damaged { .. }) => {
                tracing::error!(
                    %height, %error, logged = %inner.logged.0,
                    "replay stopped before this block; fetching it from peers, and not voting until the previous height is reached"
                );
                break;
            }
            Err(error) => return Err(error),
        };
        let failed = |why: ReplayFault| StorageError::Replay { height, why };
        restore_record(inner, &stored.block)?;
        let tip_moves = inner.tip_lock.write();
        let executed = inner
            .execute(stored.block, &Unlimited)
            .map_err(|error| match error {
                ExecutionError::State(error) => error.into(),
                ExecutionError::Invalid(why) => failed(why.into()),
                ExecutionError::UnknownFork(why) => StorageError::fatal(why),
                ExecutionError::Interrupted => StorageError::fatal(FatalFault::Interrupted),
            })?;
        if executed.hash != stored.hash {
            return Err(failed(ReplayFault::OtherBlock(executed.hash)));
        }
        let proof = stored.proof.ok_or_else(|| failed(ReplayFault::NoProof))?;
        // A crash may have come between the last block's record and that of its failures.
        let is_torn = height == inner.logged.0
            && failures::are_missing(&stored.receipts)
            && inner.blocks.failures(height)?.is_none();
        // A block without receipts was written when the epochs were followed for a copy of the state.
        if stored.receipts_lost || is_torn {
            inner.log(&executed, &proof)?;
            inner.blocks.sync()?;
        }
        if let Some(signed) = proof.record() {
            inner.records.lock().put_if_absent(signed)?;
        }
        inner.apply(executed, proof)?;
        drop(tip_moves);
        // The log was synced when it was opened.
        take_up_records(inner)?;
        follow_format(inner)?;
        let size = inner.layers.size();
        if size.bytes >= inner.checkpoints().overlay_bytes()
            || size.blocks >= inner.options.checkpoint_blocks
        {
            inner.checkpoints().write_now()?;
        }
        height = height.next();
    }
    progress(Replay {
        done: height.0 - first.0,
        total,
    });
    Ok(())
}

/// Continues a replay that had stopped at a damaged block: see [`Chain::resume_replay`](super::Chain::resume_replay).
pub(super) fn resume_replay(inner: &Inner) -> Result<bool, StorageError> {
    let tip = inner.tip().head;
    if tip.height() >= inner.logged.0 || inner.lacks_state() {
        return Ok(false);
    }
    // After an accepted loss, the rest of the log may belong to an abandoned timeline.
    let next = inner.blocks.read(tip.height().next()).ok().flatten();
    if next.is_some_and(|next| {
        next.header()
            .is_ok_and(|header| header.parent_hash == tip.hash)
    }) {
        replay(inner, &mut |_| {})?;
        drop_staged(inner)?;
    }
    Ok(inner.tip().head.height() > tip.height())
}

/// Activates the stored records whose base is the tip, and publishes the tip.
fn take_up_records(inner: &Inner) -> Result<(), StorageError> {
    let mut tip = inner.tip();
    for signed in inner.records.lock().at(tip.head.height(), usize::MAX)? {
        if tip.awaits(&signed.record) {
            tip = tip.under(&inner.spec, signed);
        }
    }
    inner.head.send_replace(Arc::clone(&tip.head));
    inner.set_tip(tip);
    Ok(())
}

/// Takes a record that the store has lost from the first block of its epoch, which carries it.
fn restore_record(inner: &Inner, block: &Block) -> Result<(), StorageError> {
    let tip = inner.tip();
    match block.record() {
        Some(signed)
            if signed.record.kind.takes_effect_between_blocks() && tip.awaits(&signed.record) =>
        {
            inner.records.lock().put_if_absent(&signed)?;
            inner.set_tip(tip.under(&inner.spec, Arc::new(signed)));
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Removes what was staged for an epoch that is in force or was passed over.
pub(super) fn drop_staged(inner: &Inner) -> Result<(), StorageError> {
    let in_force = inner.tip().head.validators.epoch();
    let mut staging = inner.staging.lock();
    match staging.get() {
        Some(staged) if staged.draft.number <= in_force => staging.clear(),
        _ => Ok(()),
    }
}

/// Decodes a record; the stored senders spare the recovery of each signature.
pub(super) fn decode(spec: &ChainSpec, record: &BlockRecord) -> Result<StoredBlock, StorageError> {
    let failed = |why: RecordFault| damaged(record, why);
    let block = decode_block(spec, record).map_err(failed)?;
    let receipts = record.receipts().map_err(failed)?;
    let hash = block.hash();
    let proof = proof_of(record, block.header.number, hash).map_err(failed)?;
    Ok(StoredBlock {
        receipts_lost: receipts.is_none() && !block.transactions.is_empty(),
        block,
        hash,
        receipts: receipts.unwrap_or_default(),
        proof: Some(proof),
    })
}

fn decode_block(spec: &ChainSpec, record: &BlockRecord) -> Result<Block, RecordFault> {
    let senders = record.senders();
    if senders.is_empty() {
        return Ok(Block::decode(record.block(), spec.chain.id, &|_| None)?);
    }
    let mut transactions = Vec::with_capacity(senders.len());
    for (raw, sender) in transactions_in(record)?.into_iter().zip(senders) {
        transactions.push(Arc::new(Transaction::from_stored(raw, sender)?));
    }
    Ok(Block::decode_with(record.block(), |_| Ok(transactions))?)
}

/// Returns the encoded transactions of a record, which must hold a sender for each or for none.
pub(super) fn transactions_in(record: &BlockRecord) -> Result<Vec<&[u8]>, RecordFault> {
    let raw = raw_transactions(record.block()).map_err(BlockError::from)?;
    if ![0, raw.len()].contains(&record.raw_senders().len()) {
        return Err(RecordFault::Senders);
    }
    Ok(raw)
}

/// Returns the proof in a record, which must be that of the block with this number and hash.
pub(super) fn proof_of(
    record: &BlockRecord,
    number: u64,
    hash: B256,
) -> Result<BlockProof, RecordFault> {
    let proof = record.proof()?;
    if number != record.height().0 || proof.block() != Some(Hash(hash.0)) {
        return Err(RecordFault::Mixed);
    }
    Ok(proof)
}
