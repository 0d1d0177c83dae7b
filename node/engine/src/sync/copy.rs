//! Copies the state of a peer, so that a node that is far behind need not execute every block.
//!
//! One peer serves one copy: each peer's checkpoints stand at other heights. When a peer lies, stalls or goes away, the next one
//! is asked, from the beginning. After a restart the copy continues where it was, if the same peer still serves that state.

mod session;

use std::{
    cmp::Reverse,
    fmt,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_chain::{
    Chain, CopyFault, EpochSurvey, EpochWalk, Lineage, RawBlock, Requester, SnapshotAnswer,
    SnapshotRequest, StateCopy, UnfinishedCopy, serve_snapshot,
};
use axolotl_common::{Epoch, Height, Origin, PublicKey};
use axolotl_ledger::snapshot::{PartCheck, Progress, VerifiedPart};
use axolotl_network::{Fault, limits::MAX_SYNC_BLOCKS};
use borsh::BorshDeserialize;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use self::session::Session;
use super::{SourceError, Sources, trust::Trust};
use crate::engine::Engine;

/// Parts that are asked for or verified at a time, each on its own thread. A peer serves no more at once, and four cores verify
/// faster than the store writes.
const OPEN_PARTS: usize = 4;
/// Time for which a node that was restarted waits for the peer whose state it was copying.
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);

/// Least speed of a peer, bytes a second: a tenth of what a slow line at home sends. A state of a gigabyte takes hours at this
/// speed, while others wait to give it in minutes.
const MIN_SPEED: u64 = 64 << 10;
/// Time over which the speed is measured: longer than any single answer takes, and than a busy peer declines requests.
const SPEED_PERIOD: Duration = Duration::from_secs(30);

/// When a node copies the state instead of executing the blocks that it lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncMode {
    /// When that is faster, or when the blocks are not there any more.
    #[default]
    Auto,
    /// Never: every block since the genesis is executed.
    Full,
    /// Whenever it is more than a few blocks behind.
    Snapshot,
}

/// Light blocks that a node without any executes in a second or less; further behind, it copies the state.
const FRESH_LAG: u64 = 1_000;
/// The same for a node with a state of its own, which only lacks what changed: ten to twenty seconds of execution.
const LAG: u64 = 20_000;

impl SyncMode {
    /// Returns whether a node at `tip` copies the state of a chain that stands at `target`.
    pub(super) fn copies(self, origin: Origin, tip: u64, target: u64) -> bool {
        let least = match self {
            Self::Full => return false,
            Self::Auto if tip == origin.height().0 => FRESH_LAG,
            Self::Auto => LAG,
            Self::Snapshot => super::state::LAG_AT_ONCE,
        };
        target.saturating_sub(tip) >= least
    }
}

/// Copies the state for one chain.
#[derive(Clone)]
pub struct Copier {
    /// The chain.
    pub chain: Chain,
    /// Its writer.
    pub engine: Engine,
    /// When a state is copied.
    pub mode: SyncMode,
    /// What is known of the chain from others than the peers.
    pub trust: Trust,
}

/// Why a peer gives no state.
#[derive(Debug)]
enum Failure {
    /// The request failed; the network charged the peer if that was its fault.
    Request(SourceError),
    /// The peer does not serve this state, or not any more.
    NotServed,
    /// The peer serves no state above this node's own head.
    NotAhead,
    /// The blocks between the one that the operator trusts and the one whose state is served are not those of one chain.
    Untrusted(Height),
    /// The state is of a block below the one that the operator trusts.
    BelowTrusted(Height),
    /// The chain of the peer has another block 0, or the registry gave this node a wrong one.
    OtherGenesis,
    /// This node is to end.
    Stopped,
    /// The peer sends the state too slowly.
    Slow,
    /// The answer cannot be used.
    Unreadable,
    /// The answer is wrong, or this node's disk failed.
    Copy(CopyFault),
    /// A thread panicked.
    Panic(JoinError),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(error) => error.fmt(f),
            Self::NotServed => f.write_str("it does not serve this state"),
            Self::NotAhead => f.write_str("it serves no newer state than this node has"),
            Self::Untrusted(height) => write!(
                f,
                "its chain does not include block {height} as specified by TRUSTED_BLOCK"
            ),
            Self::BelowTrusted(height) => write!(
                f,
                "its state is older than block {height}, which TRUSTED_BLOCK specifies"
            ),
            Self::OtherGenesis => {
                f.write_str("its first block does not follow the genesis that this node knows")
            }
            Self::Stopped => f.write_str("this node is shutting down"),
            Self::Slow => write!(f, "it sends less than {} KiB/s", MIN_SPEED >> 10),
            Self::Unreadable => f.write_str("its response is malformed"),
            Self::Copy(error) => error.fmt(f),
            Self::Panic(error) => error.fmt(f),
        }
    }
}

impl From<CopyFault> for Failure {
    fn from(fault: CopyFault) -> Self {
        Self::Copy(fault)
    }
}

impl From<JoinError> for Failure {
    fn from(error: JoinError) -> Self {
        Self::Panic(error)
    }
}

impl Failure {
    /// Returns whether the peer gave a wrong answer.
    fn is_wrong(&self) -> bool {
        match self {
            Self::Copy(fault) => fault.is_peer_fault(),
            Self::Unreadable | Self::Untrusted(_) => true,
            _ => false,
        }
    }

    /// Returns whether other peers are the better choice for a while. One that serves no state may still have the blocks.
    fn is_strike(&self) -> bool {
        self.is_wrong() || matches!(self, Self::Request(_) | Self::Slow)
    }
}

/// The result of a copy.
#[derive(Debug, Default)]
pub(crate) struct Copied {
    /// The new height; `None` when no peer gave a state.
    pub(crate) tip: Option<Height>,
    /// Peers that failed.
    pub(crate) failed: Vec<PublicKey>,
}

impl Copier {
    /// Copies the state from the first of these peers that gives it, and makes its block the head. When `stop` is
    /// cancelled, what has arrived is saved.
    pub(super) async fn run(
        self,
        sources: Sources,
        peers: Vec<PublicKey>,
        progress: watch::Sender<Option<Progress>>,
        stop: CancellationToken,
    ) -> Copied {
        let mut result = Copied::default();
        let chain = self.chain.clone();
        let unfinished = tokio::task::spawn_blocking(move || chain.state_sync().unfinished_copy());
        let unfinished = unfinished.await.ok().flatten();
        let prepared = self.choose(&sources, peers, unfinished.as_ref());
        let peers = stop.run_until_cancelled(prepared).await;
        for peer in peers.unwrap_or_default() {
            let session = Session::new(sources.clone(), peer);
            tracing::info!(peer = %session.source, "this node is far behind: starting state sync");
            let begun = Instant::now();
            let outcome = self.copy(&session, unfinished, &progress, &stop).await;
            let copied = progress.send_replace(None).unwrap_or_default();
            match outcome {
                Ok(height) => {
                    let (accounts, slots) = (copied.accounts, copied.slots);
                    let seconds = begun.elapsed().as_secs_f64();
                    tracing::info!(peer = %session.source, %height, accounts, slots, seconds, "state sync from the peer finished");
                    result.tip = Some(height);
                    return result;
                }
                Err(Failure::Stopped) => return result,
                Err(failure) => {
                    tracing::warn!(peer = %session.source, "state sync from a peer failed: {failure}");
                    if failure.is_wrong() {
                        session.source.charge(Fault::InvalidBlock);
                    }
                    if failure.is_strike() {
                        result.failed.push(peer);
                    }
                }
            }
        }
        result
    }

    /// Returns the peers in the order in which they are asked. The one whose state was being copied may connect a moment after
    /// the others.
    async fn choose(
        &self,
        sources: &Sources,
        mut peers: Vec<PublicKey>,
        unfinished: Option<&UnfinishedCopy>,
    ) -> Vec<PublicKey> {
        let former = unfinished.and_then(|copy| copy.peer);
        if let Some(former) = former.filter(|former| !peers.contains(former))
            && timeout(RETURN_TIMEOUT, sources.wait_for(former)).await == Ok(true)
        {
            peers.push(former);
        }
        in_order(peers, &|key| sources.epoch_of(key), former)
    }

    async fn copy(
        &self,
        session: &Session,
        unfinished: Option<UnfinishedCopy>,
        progress: &watch::Sender<Option<Progress>>,
        stop: &CancellationToken,
    ) -> Result<Height, Failure> {
        let former = unfinished.filter(|copy| copy.peer.is_none_or(|peer| peer == session.peer));
        let opened = self.open(session, former.map(|copy| copy.height));
        let opened = stop.run_until_cancelled(opened).await;
        let copy = opened.ok_or(Failure::Stopped)??;
        let copy = fetch(copy, session, progress, stop).await?;
        let engine = self.engine.clone();
        let adopted = tokio::task::spawn_blocking(move || engine.adopt(copy)).await?;
        adopted.ok_or(Failure::NotServed)
    }

    /// Finds out which state the peer serves, verifies its block, and opens the store of the copy.
    async fn open(&self, session: &Session, former: Option<Height>) -> Result<StateCopy, Failure> {
        let trusted = self.trust.epoch().await;
        let head = session.head(self.chain.spec(), former, trusted).await?;
        let height = head.proof.height();
        self.check_own(session, height).await?;
        if self.chain.lacks_state() {
            session.check_genesis(self.chain.spec()).await?;
        }
        let walk = self.walk(session, &head, trusted).await?;
        let receipts = session.receipts(height).await?;
        let of_head = receipts
            .iter()
            .map(|receipts| (height, receipts.clone()))
            .collect();
        let failures =
            super::failures::fetch(&self.chain, &session.sources, &session.source, of_head)
                .await
                .map_err(Failure::Request)?;
        let copy = tokio::task::spawn_blocking(move || walk.copy(&head, receipts.as_ref()));
        let mut copy = copy.await??;
        if let Some(encoded) = failures.get(&height) {
            copy.add_failures(encoded);
        }
        self.trust.shown(copy.epoch());
        Ok(copy)
    }

    /// Checks that the peer has this node's last block, too: no block that begins an epoch need stand above a fork.
    async fn check_own(&self, session: &Session, served: Height) -> Result<(), Failure> {
        let own = self.chain.head();
        let height = own.height();
        if height >= served {
            return Err(Failure::NotAhead);
        }
        if height == self.chain.origin().height() {
            return Ok(());
        }
        let blocks = session.blocks(height, 1).await?;
        match blocks.first() {
            Some(found) if !Lineage::new(height, own.hash).ends_with(&found.block) => {
                Err(CopyFault::OtherChain(height).into())
            }
            // A peer that has dropped the block cannot show it.
            _ => Ok(()),
        }
    }

    /// Checks that the block whose state is served stands above the one that the operator trusts, by all blocks between them.
    async fn check_trusted(&self, session: &Session, head: &RawBlock) -> Result<(), Failure> {
        // A chain that has passed the block is a later anchor, and the blocks since then may be pruned, or millions.
        let own = self.chain.head().height();
        let Some(trusted) = self.trust.block().filter(|trusted| own <= trusted.height) else {
            return Ok(());
        };
        let served = head.proof.height();
        if served < trusted.height {
            return Err(Failure::BelowTrusted(trusted.height));
        }
        let mut lineage = Lineage::new(trusted.height, trusted.hash);
        let mut speed = Speed::of(session);
        while lineage.height() < served {
            speed.check(session)?;
            let (next, left) = (lineage.height().next(), served.0 - lineage.height().0);
            let count = left.min(MAX_SYNC_BLOCKS as u64);
            let blocks = session.blocks(next, count as u32).await?;
            if blocks.is_empty() {
                return Err(Failure::NotServed);
            }
            let followed = tokio::task::spawn_blocking(move || {
                let mut blocks = blocks.iter();
                let follow = blocks.all(|block| lineage.follow(&block.block));
                follow.then_some(lineage)
            });
            lineage = followed.await?.ok_or(Failure::Untrusted(trusted.height))?;
            // The peer stops serving a state that nobody asks for.
            session.ask(&SnapshotRequest::Head(Some(served))).await?;
        }
        match lineage.ends_with(&head.block) {
            true => Ok(()),
            false => Err(Failure::Untrusted(trusted.height)),
        }
    }

    /// Follows the epochs up to the block whose state is served. First nothing is written: blocks that only old keys have signed
    /// would stay in the log, and the node would not vote before it stood above them.
    async fn walk(
        &self,
        session: &Session,
        head: &RawBlock,
        trusted: Epoch,
    ) -> Result<EpochWalk, Failure> {
        let (served, raw) = (head.proof.height(), head.clone());
        // A peer could serve every block of the chain here, one by one.
        let mut speed = Speed::of(session);
        let mut survey = EpochSurvey::new(self.chain.spec().clone());
        while let Some(blocks) = session.epochs(served, survey.height()).await? {
            speed.check(session)?;
            let followed = tokio::task::spawn_blocking(move || {
                let mut blocks = blocks.iter();
                blocks.try_for_each(|block| survey.follow(block))?;
                Ok::<_, CopyFault>(survey)
            });
            survey = followed.await??;
        }
        let ended = tokio::task::spawn_blocking(move || survey.end_at(&raw));
        let (found, blocks) = ended.await?.map_err(CopyFault::from)?;
        if found < trusted {
            let height = served;
            return Err(Failure::Copy(CopyFault::OldEpoch {
                height,
                found,
                trusted,
            }));
        }
        // Only now is the served height proven. Before, a peer could send unsigned headers without end.
        self.check_trusted(session, head).await?;
        let mut walk = EpochWalk::new(self.chain.clone()).through(blocks);
        while let Some(blocks) = session.epochs(served, walk.height()).await? {
            speed.check(session)?;
            let followed = tokio::task::spawn_blocking(move || {
                let mut blocks = blocks.iter();
                blocks.try_for_each(|block| walk.follow(block))?;
                Ok::<_, CopyFault>(walk)
            });
            walk = followed.await??;
        }
        Ok(walk.of_peer(session.peer, trusted))
    }
}

/// Returns peers in the order in which they are asked for their state: those of the newest epoch first, among them the one
/// whose state was being copied. An epoch that a peer only claims is found out with its first blocks.
fn in_order(
    mut peers: Vec<PublicKey>,
    epoch: &dyn Fn(&PublicKey) -> Epoch,
    former: Option<PublicKey>,
) -> Vec<PublicKey> {
    peers.sort_by_cached_key(|key| (Reverse(epoch(key)), Some(*key) != former));
    peers
}

/// Measures how fast a peer sends.
#[derive(Debug)]
struct Speed {
    since: Instant,
    /// Bytes that had arrived by then.
    before: u64,
}

impl Speed {
    /// Starts to measure.
    fn of(session: &Session) -> Self {
        Self {
            since: Instant::now(),
            before: session.received(),
        }
    }

    /// Fails if the peer is too slow.
    fn check(&mut self, session: &Session) -> Result<(), Failure> {
        match self.is_too_low(Instant::now(), session.received()) {
            true => Err(Failure::Slow),
            false => Ok(()),
        }
    }

    /// Returns whether the peer is too slow; `received` is what has arrived since the copy began.
    fn is_too_low(&mut self, now: Instant, received: u64) -> bool {
        if now.saturating_duration_since(self.since) < SPEED_PERIOD {
            return false;
        }
        let arrived = received - self.before;
        (self.since, self.before) = (now, received);
        arrived < MIN_SPEED * SPEED_PERIOD.as_secs()
    }
}

/// Fetches and writes all parts of a state. What has arrived is saved when `stop` is cancelled.
async fn fetch(
    mut copy: StateCopy,
    session: &Session,
    progress: &watch::Sender<Option<Progress>>,
    stop: &CancellationToken,
) -> Result<StateCopy, Failure> {
    let head = copy.height();
    let mut speed = Speed::of(session);
    let mut open = JoinSet::new();
    loop {
        while open.len() < OPEN_PARTS
            && let Some(check) = copy.next_check()
        {
            open.spawn(fetch_part(session.clone(), head, check));
        }
        let Some(ended) = stop.run_until_cancelled(open.join_next()).await else {
            save(copy).await?;
            return Err(Failure::Stopped);
        };
        let Some(ended) = ended else {
            break;
        };
        let part = match ended? {
            Ok(part) => part,
            Err(failure) => {
                // What has arrived is kept for the next attempt.
                save(copy).await?;
                return Err(failure);
            }
        };
        let taken = tokio::task::spawn_blocking(move || {
            copy.accept(part)?;
            Ok::<_, CopyFault>(copy)
        });
        copy = taken.await??;
        progress.send_replace(Some(copy.progress()));
        if speed.check(session).is_err() && !copy.is_complete() {
            // Where no other peer gives a state, this one goes on later.
            save(copy).await?;
            return Err(Failure::Slow);
        }
    }
    Ok(copy)
}

/// Asks for one part of the state at `head`, and verifies it on a blocking thread.
async fn fetch_part(
    session: Session,
    head: Height,
    check: PartCheck,
) -> Result<VerifiedPart, Failure> {
    let part = check.request().clone();
    let SnapshotAnswer::Part(part) = session.ask(&SnapshotRequest::Part { head, part }).await?
    else {
        return Err(Failure::Unreadable);
    };
    let verified = tokio::task::spawn_blocking(move || check.verify(part));
    Ok(verified.await?.map_err(CopyFault::from)?)
}

async fn save(mut copy: StateCopy) -> Result<(), Failure> {
    let saved = tokio::task::spawn_blocking(move || copy.save());
    Ok(saved.await?.map_err(CopyFault::from)?)
}

/// Answers a peer that copies this node's state, from bytes to bytes; `None` when it has to ask elsewhere.
pub fn serve(chain: &Chain, request: &[u8], requester: Requester) -> Option<Bytes> {
    let request = SnapshotRequest::try_from_slice(request).ok()?;
    match serve_snapshot(chain, &request, requester) {
        Ok(answer) => {
            let answer = borsh::to_vec(&answer?).expect("writing to a Vec does not fail");
            Some(answer.into())
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read the state that a peer requested");
            None
        }
    }
}

#[cfg(test)]
mod tests;
