//! State sync: downloads a peer's state, so that a node that is far behind need not execute every
//! block.
//!
//! A peer serves the state of one of its checkpoints. The block at that checkpoint is the *served
//! block*. An *attempt* with one peer has these steps:
//!
//! 1. Ask the peer for its served block.
//! 2. Prove that block by following the *epoch blocks*, each of which starts an epoch, from the
//!    genesis on.
//! 3. Download the state in *parts*, and verify each against the state root of the served block.
//! 4. Make the engine adopt the state, which makes the served block the head.
//!
//! The whole state comes from one peer, because peers have checkpoints at different heights. If the
//! peer lies, stalls or disconnects, the next peer is asked, from the beginning. After a restart,
//! the download resumes if the same peer still serves the same state.

mod session;

use std::{
    cmp::Reverse,
    convert::Infallible,
    fmt,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_chain::{
    Chain, EpochWalkDryRun, RawBlock, SnapshotAnswer, SnapshotRequest, StateSyncDownload,
    StateSyncEpochWalk, StateSyncFault, StateSyncPriority, TrustedBlockDescendant,
    UnfinishedStateSync, serve_snapshot,
};
use axolotl_common::{Epoch, Height, Origin, PublicKey};
use axolotl_ledger::{
    read_header,
    snapshot::{Progress, StatePartCheck, VerifiedStatePart},
};
use axolotl_network::{
    PeerFault,
    limits::MAX_SYNC_BLOCKS,
    speed::{MinSpeed, TransferTooSlow},
};
use borsh::BorshDeserialize;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::session::StateSyncSession;
use super::{ChainDataSources, SourceError, trust::StateSyncTrust};
use crate::engine::Engine;

/// Limit on the parts that are being requested or verified, each on its own thread. A peer serves
/// no more requests at once, and four cores verify parts faster than the store writes them.
const MAX_PARTS_IN_FLIGHT: usize = 4;
/// Time for which a restarted node waits for the peer of its interrupted download to connect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval at which a peer is reminded of its served block while no part arrives. The peer drops
/// a state a minute after the last request, and parts can take longer on a slow line.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Decides when a node uses state sync instead of executing the blocks that it lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncMode {
    /// Use state sync if it is faster, or if peers have pruned the missing blocks.
    #[default]
    Auto,
    /// Never use state sync: execute every block since the genesis.
    Full,
    /// Use state sync whenever the node is more than a few blocks behind.
    Snapshot,
}

/// Lag at which a node without blocks uses state sync in [`SyncMode::Auto`]. This many nearly empty
/// blocks take at most a second to execute.
const NEW_NODE_LAG_BLOCKS: u64 = 1_000;
/// Lag at which a node that has blocks uses state sync in [`SyncMode::Auto`]: ten to twenty seconds
/// of execution. It is higher because such a node has a state, and lacks only the changes to it.
const EXISTING_NODE_LAG_BLOCKS: u64 = 20_000;

impl SyncMode {
    /// Returns whether a node at height `tip` is far enough behind `target` to use state sync.
    pub(super) fn prefers_state_sync(self, origin: Origin, tip: u64, target: u64) -> bool {
        let min_lag = match self {
            Self::Full => return false,
            Self::Auto if tip == origin.height().0 => NEW_NODE_LAG_BLOCKS,
            Self::Auto => EXISTING_NODE_LAG_BLOCKS,
            Self::Snapshot => super::machine::IMMEDIATE_FETCH_LAG_BLOCKS,
        };
        target.saturating_sub(tip) >= min_lag
    }
}

/// The kind of node that syncs, as far as it decides which states the node may adopt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncRole {
    /// A validator or an observer. The full copies of its network let it backfill what it skips.
    Peer,
    /// A follower, to which no upstream promises any old block.
    ///
    /// State sync replaces the indexes, so a node's earlier blocks are out of reach until backfill
    /// has fetched all that were skipped. An upstream may prune those at any moment. So after its
    /// first sync, a follower adopts only a state at which it would have pruned its blocks anyway.
    Follower {
        /// Number of blocks below the head that the follower keeps. `u64::MAX` if it keeps all.
        retained_blocks: u64,
    },
}

/// Runs state sync for one chain.
#[derive(Clone)]
pub struct StateSyncer {
    /// The chain that receives the state.
    pub chain: Chain,
    /// The chain's writer, which adopts the downloaded state.
    pub engine: Engine,
    /// Decides when state sync is used.
    pub mode: SyncMode,
    /// Decides which states may be adopted.
    pub role: SyncRole,
    /// The newest known epoch and the operator's trusted block, which a peer's state must match.
    pub trust: StateSyncTrust,
}

/// The reason why an attempt at state sync with one peer has failed.
#[derive(Debug)]
enum StateSyncAttemptError {
    /// A request failed. If the peer was at fault, the network has already charged it.
    Request(SourceError),
    /// The peer does not serve this state, or no longer does.
    NotServed,
    /// The peer serves no state above this node's head.
    NotAhead,
    /// Adopting the peer's state would cost this follower blocks that it is to keep.
    WithinRetention,
    /// The served block and the operator's trusted block, which has this height, are not of one
    /// chain.
    NotDescendedFromTrustedBlock(Height),
    /// The served block is below the operator's trusted block, which has this height.
    BelowTrustedBlock(Height),
    /// The peer's chain has another genesis block, or the registry gave this node a wrong one.
    OtherGenesis,
    /// This node is shutting down.
    ShuttingDown,
    /// The peer sends the state too slowly.
    PeerTooSlow(TransferTooSlow),
    /// An answer does not decode, or is of the wrong kind.
    MalformedAnswer,
    /// An answer failed verification, or this node's disk failed.
    VerificationOrStorage(StateSyncFault),
    /// A task of the attempt has panicked.
    Panic(JoinError),
}

impl fmt::Display for StateSyncAttemptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(error) => error.fmt(f),
            Self::NotServed => f.write_str("it does not serve this state"),
            Self::NotAhead => f.write_str("it serves no newer state than this node has"),
            Self::WithinRetention => f.write_str(
                "its state is not HISTORY_BLOCKS ahead yet, so this node would lose blocks that it keeps",
            ),
            Self::NotDescendedFromTrustedBlock(height) => write!(
                f,
                "its chain does not include block {height} as specified by TRUSTED_BLOCK"
            ),
            Self::BelowTrustedBlock(height) => write!(
                f,
                "its state is older than block {height}, which TRUSTED_BLOCK specifies"
            ),
            Self::OtherGenesis => {
                f.write_str("its first block does not follow the genesis that this node knows")
            }
            Self::ShuttingDown => f.write_str("this node is shutting down"),
            Self::PeerTooSlow(error) => error.fmt(f),
            Self::MalformedAnswer => f.write_str("its response is malformed"),
            Self::VerificationOrStorage(error) => error.fmt(f),
            Self::Panic(error) => error.fmt(f),
        }
    }
}

impl From<StateSyncFault> for StateSyncAttemptError {
    fn from(fault: StateSyncFault) -> Self {
        Self::VerificationOrStorage(fault)
    }
}

impl From<TransferTooSlow> for StateSyncAttemptError {
    fn from(error: TransferTooSlow) -> Self {
        Self::PeerTooSlow(error)
    }
}

impl From<JoinError> for StateSyncAttemptError {
    fn from(error: JoinError) -> Self {
        Self::Panic(error)
    }
}

impl StateSyncAttemptError {
    /// Returns whether the peer gave a wrong answer, for which it is charged.
    fn is_wrong_answer(&self) -> bool {
        match self {
            Self::VerificationOrStorage(fault) => fault.is_peer_fault(),
            Self::MalformedAnswer | Self::NotDescendedFromTrustedBlock(_) => true,
            _ => false,
        }
    }

    /// Returns whether sync should avoid the peer for a while. A peer that merely serves no state
    /// is not avoided, because it may still serve blocks.
    fn deserves_backoff(&self) -> bool {
        self.is_wrong_answer() || matches!(self, Self::Request(_) | Self::PeerTooSlow(_))
    }
}

/// The result of trying state sync with a list of peers.
#[derive(Debug, Default)]
pub(crate) struct StateSyncOutcome {
    /// The new height of the chain. `None` if no peer delivered a state.
    pub(crate) new_tip: Option<Height>,
    /// Peers that gave a wrong answer, did not answer, or were too slow.
    pub(crate) failed_peers: Vec<PublicKey>,
    /// The speed to demand next time, if it was lowered because a peer was too slow.
    pub(crate) lowered_min_speed: Option<MinSpeed>,
}

impl StateSyncer {
    /// Tries the peers in turn until one delivers its state, and makes the served block the head.
    /// Only a state above `retention_horizon` is accepted. If `shutdown` is cancelled, saves what
    /// has been downloaded and returns.
    pub(super) async fn run(
        self,
        sources: ChainDataSources,
        peers: Vec<PublicKey>,
        retention_horizon: Height,
        mut min_speed: MinSpeed,
        progress: watch::Sender<Option<Progress>>,
        shutdown: CancellationToken,
    ) -> StateSyncOutcome {
        // Look for a download that a restart has interrupted, so that its peer is preferred.
        let chain = self.chain.clone();
        let lookup = tokio::task::spawn_blocking(move || chain.state_sync().unfinished());
        let unfinished = lookup.await.ok().flatten();

        let ordered_peers = shutdown
            .run_until_cancelled(peers_to_try(&sources, peers, unfinished.as_ref()))
            .await
            .unwrap_or_default();

        let mut outcome = StateSyncOutcome::default();
        for peer in ordered_peers {
            let session = StateSyncSession::new(sources.clone(), peer, min_speed);
            tracing::info!(peer = %session.source, "this node is far behind: starting state sync");

            let started_at = Instant::now();
            let result = self
                .attempt(
                    &session,
                    unfinished,
                    retention_horizon,
                    &progress,
                    &shutdown,
                )
                .await;
            let downloaded = progress.send_replace(None).unwrap_or_default();

            match result {
                Ok(height) => {
                    let seconds = started_at.elapsed().as_secs_f64();
                    tracing::info!(
                        peer = %session.source,
                        %height,
                        accounts = downloaded.received_accounts,
                        slots = downloaded.received_slots,
                        seconds,
                        "state sync from the peer finished"
                    );
                    outcome.new_tip = Some(height);
                    return outcome;
                }
                Err(StateSyncAttemptError::ShuttingDown) => return outcome,
                Err(failure) => {
                    tracing::warn!(
                        peer = %session.source,
                        "state sync from a peer failed: {failure}"
                    );
                    if failure.is_wrong_answer() {
                        session.source.charge(PeerFault::InvalidBlock);
                    }
                    if failure.deserves_backoff() {
                        outcome.failed_peers.push(peer);
                    }

                    // The cause may be this node's own line, over which no peer would be faster.
                    if matches!(failure, StateSyncAttemptError::PeerTooSlow(_)) {
                        min_speed = min_speed.lowered();
                        outcome.lowered_min_speed = Some(min_speed);
                    }
                }
            }
        }
        outcome
    }

    /// Downloads and adopts the state of one peer. Returns the new height of the chain.
    async fn attempt(
        &self,
        session: &StateSyncSession,
        unfinished: Option<UnfinishedStateSync>,
        retention_horizon: Height,
        progress: &watch::Sender<Option<Progress>>,
        shutdown: &CancellationToken,
    ) -> Result<Height, StateSyncAttemptError> {
        // Try to resume an interrupted download, unless it came from another peer.
        let resume_height = unfinished
            .filter(|download| {
                download
                    .serving_peer
                    .is_none_or(|peer| peer == session.peer)
            })
            .map(|download| download.target_height);
        let download = shutdown
            .run_until_cancelled(self.prepare_download(session, resume_height, retention_horizon))
            .await
            .ok_or(StateSyncAttemptError::ShuttingDown)??;

        let complete_state = download_parts(download, session, progress, shutdown).await?;

        let engine = self.engine.clone();
        let new_tip =
            tokio::task::spawn_blocking(move || engine.adopt_state(complete_state)).await?;
        new_tip.ok_or(StateSyncAttemptError::NotServed)
    }

    /// Asks the peer which state it serves, verifies the served block, and opens the store into
    /// which the state is downloaded.
    async fn prepare_download(
        &self,
        session: &StateSyncSession,
        resume_height: Option<Height>,
        retention_horizon: Height,
    ) -> Result<StateSyncDownload, StateSyncAttemptError> {
        let trusted_epoch = self.trust.newest_epoch().await;
        let served_block = session
            .served_block(self.chain.spec(), resume_height, trusted_epoch)
            .await?;
        let served_height = served_block.proof.height();

        // Check that the served block is final, and belongs to this node's chain.
        self.check_against_own_head(session, served_height).await?;
        if served_height <= retention_horizon {
            return Err(StateSyncAttemptError::WithinRetention);
        }
        if self.chain.lacks_state() {
            session.check_genesis(self.chain.spec()).await?;
        }
        let walk = self
            .follow_epochs(session, &served_block, trusted_epoch)
            .await?;

        // This node will not execute the served block, so fetch its receipts, and the reasons why
        // its transactions failed.
        let receipts = session.receipts(served_height).await?;
        let receipts_by_height = receipts
            .iter()
            .map(|receipts| (served_height, receipts.clone()))
            .collect();
        let failures_request = super::failures::fetch(
            &self.chain,
            &session.sources,
            &session.source,
            receipts_by_height,
        );
        let failures = session.at_min_speed(failures_request).await?;

        let open_task = tokio::task::spawn_blocking(move || {
            walk.start_download(&served_block, receipts.as_ref())
        });
        let mut download = open_task.await??;
        if let Some(encoded) = failures.get(&served_height) {
            download.add_failures(encoded);
        }

        // The epoch is now proven. Even if this attempt fails, no older epoch is accepted later.
        self.trust.note_proven_epoch(download.epoch());
        Ok(download)
    }

    /// Checks that the served block is above this node's head, and that the peer has the same block
    /// at the height of that head. Following the epoch blocks would miss a fork after the last one.
    async fn check_against_own_head(
        &self,
        session: &StateSyncSession,
        served_height: Height,
    ) -> Result<(), StateSyncAttemptError> {
        let own_head = self.chain.head();
        let own_height = own_head.height();
        if own_height >= served_height {
            return Err(StateSyncAttemptError::NotAhead);
        }

        let has_no_blocks = own_height == self.chain.origin().height();
        if has_no_blocks {
            return Ok(());
        }

        let peer_blocks = session.blocks(own_height, 1).await?;
        let Some(peer_block) = peer_blocks.first() else {
            // The peer has pruned the block, so there is nothing to compare.
            return Ok(());
        };
        if !TrustedBlockDescendant::new(own_height, own_head.hash)
            .ends_with(&peer_block.encoded_block)
        {
            return Err(StateSyncFault::ConflictingBlock(own_height).into());
        }
        Ok(())
    }

    /// Checks that the served block and the operator's trusted block are of one chain, by fetching
    /// all blocks between the two and following their parent hashes.
    ///
    /// Only a follower accepts a state below the trusted block. It then executes the blocks up to
    /// that one, refuses any other at its height, and answers no client before. A peer has no such
    /// checks.
    async fn check_against_trusted_block(
        &self,
        session: &StateSyncSession,
        served_block: &RawBlock,
    ) -> Result<(), StateSyncAttemptError> {
        let own_height = self.chain.head().height();
        let Some(trusted) = self.trust.trusted_block() else {
            return Ok(());
        };

        // Once this node's chain has passed the trusted block, its own head is the better
        // reference. The blocks since the trusted block may be pruned, or may number millions.
        if own_height > trusted.height {
            return Ok(());
        }

        let served_height = served_block.proof.height();
        let is_below_trusted = served_height < trusted.height;
        if is_below_trusted && self.role == SyncRole::Peer {
            return Err(StateSyncAttemptError::BelowTrustedBlock(trusted.height));
        }

        let served_header = read_header(&served_block.encoded_block)
            .map_err(|_| StateSyncAttemptError::MalformedAnswer)?;
        let at_served = TrustedBlockDescendant::new(served_height, served_header.hash_slow());
        let at_trusted = TrustedBlockDescendant::new(trusted.height, trusted.hash);
        let (mut lineage, descendant) = if is_below_trusted {
            (at_served, at_trusted)
        } else {
            (at_trusted, at_served)
        };

        let mut speed = PeerSpeedMonitor::start(session);
        while lineage.height() < descendant.height() {
            speed.check(session)?;

            let next_height = lineage.height().next();
            let remaining_blocks = descendant.height().0 - lineage.height().0;
            let count = remaining_blocks.min(MAX_SYNC_BLOCKS as u64);
            let blocks = session.blocks(next_height, count as u32).await?;
            if blocks.is_empty() {
                return Err(StateSyncAttemptError::NotServed);
            }

            let extended = tokio::task::spawn_blocking(move || {
                let is_unbroken = blocks
                    .iter()
                    .all(|block| lineage.follow(&block.encoded_block));
                is_unbroken.then_some(lineage)
            });
            lineage =
                extended
                    .await?
                    .ok_or(StateSyncAttemptError::NotDescendedFromTrustedBlock(
                        trusted.height,
                    ))?;

            // Keep the state available: a peer stops serving a state that is no longer requested.
            let keep_alive = SnapshotRequest::Head(Some(served_height));
            session.request(&keep_alive).await?;
        }

        if lineage != descendant {
            return Err(StateSyncAttemptError::NotDescendedFromTrustedBlock(
                trusted.height,
            ));
        }
        Ok(())
    }

    /// Proves the served block by following the epoch blocks up to it, and stores the epoch blocks.
    ///
    /// The epoch blocks are fetched twice, and the first pass writes nothing. Otherwise blocks that
    /// were forged with the keys of an old epoch would stay in the log, and this node would not
    /// vote until its chain had passed them.
    async fn follow_epochs(
        &self,
        session: &StateSyncSession,
        served_block: &RawBlock,
        trusted_epoch: Epoch,
    ) -> Result<StateSyncEpochWalk, StateSyncAttemptError> {
        let served_height = served_block.proof.height();
        let last_block = served_block.clone();

        // Watch the speed here too: a peer could stall by sending every block of the chain, one at
        // a time.
        let mut speed = PeerSpeedMonitor::start(session);

        // First pass: verify the epoch blocks, and then the served block.
        let mut survey = EpochWalkDryRun::new(self.chain.spec().clone());
        while let Some(blocks) = session.epoch_blocks(served_height, survey.height()).await? {
            speed.check(session)?;
            let verify_task = tokio::task::spawn_blocking(move || {
                for block in &blocks {
                    survey.follow(block)?;
                }
                Ok::<_, StateSyncFault>(survey)
            });
            survey = verify_task.await??;
        }
        let verify_task = tokio::task::spawn_blocking(move || survey.end_at(&last_block));
        let (proven_epoch, epoch_block_hashes) =
            verify_task.await?.map_err(StateSyncFault::from)?;

        if proven_epoch < trusted_epoch {
            return Err(StateSyncAttemptError::VerificationOrStorage(
                StateSyncFault::OldEpoch {
                    height: served_height,
                    block_epoch: proven_epoch,
                    newest_known_epoch: trusted_epoch,
                },
            ));
        }

        // This check fetches blocks up to the served height, so that height must be proven first.
        // Otherwise a peer could send unsigned headers without end.
        self.check_against_trusted_block(session, served_block)
            .await?;

        // Second pass: store the epoch blocks, accepting only those that the first pass has seen.
        let mut walk =
            StateSyncEpochWalk::new(self.chain.clone()).with_expected_blocks(epoch_block_hashes);
        while let Some(blocks) = session.epoch_blocks(served_height, walk.height()).await? {
            speed.check(session)?;
            let store_task = tokio::task::spawn_blocking(move || {
                for block in &blocks {
                    walk.follow(block)?;
                }
                Ok::<_, StateSyncFault>(walk)
            });
            walk = store_task.await??;
        }
        Ok(walk.with_peer(session.peer, trusted_epoch))
    }
}

/// Returns the peers to ask for their state, in order. The peer of an interrupted download is
/// added if it connects in time: after a restart, it may connect a moment later than the others.
async fn peers_to_try(
    sources: &ChainDataSources,
    mut peers: Vec<PublicKey>,
    unfinished: Option<&UnfinishedStateSync>,
) -> Vec<PublicKey> {
    let previous_peer = unfinished.and_then(|download| download.serving_peer);
    if let Some(previous_peer) = previous_peer
        && !peers.contains(&previous_peer)
        && timeout(
            RECONNECT_TIMEOUT,
            sources.wait_until_connected(previous_peer),
        )
        .await
            == Ok(true)
    {
        peers.push(previous_peer);
    }

    sort_by_preference(peers, &|key| sources.reported_epoch(key), previous_peer)
}

/// Sorts peers by the epoch that they report, newest first. Within an epoch, the peer of an
/// interrupted download comes first. A peer that lies about its epoch is exposed by its first
/// blocks.
fn sort_by_preference(
    mut peers: Vec<PublicKey>,
    reported_epoch: &dyn Fn(&PublicKey) -> Epoch,
    previous_peer: Option<PublicKey>,
) -> Vec<PublicKey> {
    peers.sort_by_cached_key(|key| (Reverse(reported_epoch(key)), Some(*key) != previous_peer));
    peers
}

/// Detects a peer that sends too little over many requests, each of which is answered in time.
#[derive(Debug)]
struct PeerSpeedMonitor {
    min_speed: MinSpeed,
    /// When the current period started.
    period_started_at: Instant,
    /// Bytes that the session had received when the current period started.
    bytes_before_period: u64,
}

impl PeerSpeedMonitor {
    /// Starts the first period.
    fn start(session: &StateSyncSession) -> Self {
        Self {
            min_speed: session.min_speed,
            period_started_at: Instant::now(),
            bytes_before_period: session.received_bytes(),
        }
    }

    /// Fails if the peer is too slow.
    fn check(&mut self, session: &StateSyncSession) -> Result<(), TransferTooSlow> {
        self.check_at(Instant::now(), session.received_bytes())
    }

    /// Fails if a period has ended in which the peer sent too little. If a period has ended, starts
    /// the next one. `total_bytes` is all that the session has received.
    fn check_at(&mut self, now: Instant, total_bytes: u64) -> Result<(), TransferTooSlow> {
        if now.saturating_duration_since(self.period_started_at) < self.min_speed.period() {
            return Ok(());
        }

        let bytes_in_period = total_bytes - self.bytes_before_period;
        self.period_started_at = now;
        self.bytes_before_period = total_bytes;
        self.min_speed.check(bytes_in_period)
    }
}

/// Fetches, verifies and stores all missing parts of a state.
///
/// If the peer fails or `shutdown` is cancelled, the parts that have arrived are saved, so that a
/// later attempt can resume the download.
async fn download_parts(
    mut download: StateSyncDownload,
    session: &StateSyncSession,
    progress: &watch::Sender<Option<Progress>>,
    shutdown: &CancellationToken,
) -> Result<StateSyncDownload, StateSyncAttemptError> {
    let served_height = download.height();
    let mut speed = PeerSpeedMonitor::start(session);
    let mut parts_in_flight = JoinSet::new();

    loop {
        while parts_in_flight.len() < MAX_PARTS_IN_FLIGHT
            && let Some(check) = download.next_check()
        {
            parts_in_flight.spawn(fetch_part(session.clone(), served_height, check));
        }

        let next_part = async {
            tokio::select! {
                joined = parts_in_flight.join_next() => joined,
                never = keep_state_served(session, served_height) => match never {},
            }
        };
        let Some(next_joined) = shutdown.run_until_cancelled(next_part).await else {
            save_download(download).await?;
            return Err(StateSyncAttemptError::ShuttingDown);
        };
        let Some(joined) = next_joined else {
            // No part is in flight and none is left to request, so the state is complete.
            break;
        };
        let part = match joined? {
            Ok(part) => part,
            Err(failure) => {
                save_download(download).await?;
                return Err(failure);
            }
        };

        let store_task = tokio::task::spawn_blocking(move || {
            download.accept(part)?;
            Ok::<_, StateSyncFault>(download)
        });
        download = store_task.await??;
        progress.send_replace(Some(download.progress()));

        // Give up on a slow peer, but save the download. It is resumed later if no other peer
        // serves a state.
        if let Err(too_slow) = speed.check(session)
            && !download.is_complete()
        {
            save_download(download).await?;
            return Err(too_slow.into());
        }
    }
    Ok(download)
}

/// Keeps the peer from dropping the state at `served_height`, by a request whose answer is empty.
async fn keep_state_served(session: &StateSyncSession, served_height: Height) -> Infallible {
    loop {
        sleep(KEEP_ALIVE_INTERVAL).await;

        // If the peer has failed, the requests for parts report that.
        let _ = session.epoch_blocks(served_height, served_height).await;
    }
}

/// Requests one part of the state at `served_height`, and verifies it on a blocking thread.
async fn fetch_part(
    session: StateSyncSession,
    served_height: Height,
    check: StatePartCheck,
) -> Result<VerifiedStatePart, StateSyncAttemptError> {
    let request = SnapshotRequest::Part {
        target_height: served_height,
        part: check.request().clone(),
    };
    let SnapshotAnswer::Part(part) = session.request(&request).await? else {
        return Err(StateSyncAttemptError::MalformedAnswer);
    };

    let verify_task = tokio::task::spawn_blocking(move || check.verify(part));
    Ok(verify_task.await?.map_err(StateSyncFault::from)?)
}

/// Makes the parts that have arrived durable, and closes the download.
async fn save_download(mut download: StateSyncDownload) -> Result<(), StateSyncAttemptError> {
    let save_task = tokio::task::spawn_blocking(move || download.save());
    Ok(save_task.await?.map_err(StateSyncFault::from)?)
}

/// Returns the encoded answer to a peer's encoded state sync request, or `None` if the peer has to
/// ask elsewhere.
pub fn serve(chain: &Chain, request: &[u8], requester: StateSyncPriority) -> Option<Bytes> {
    let request = SnapshotRequest::try_from_slice(request).ok()?;
    match serve_snapshot(chain, &request, requester) {
        Ok(Some(answer)) => {
            let encoded = borsh::to_vec(&answer).expect("writing to a Vec does not fail");
            Some(encoded.into())
        }
        Ok(None) => None,
        Err(error) => {
            tracing::warn!(%error, "cannot read the state that a peer requested");
            None
        }
    }
}

#[cfg(test)]
mod tests;
