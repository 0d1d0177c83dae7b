//! Asks each upstream for its head. The primary's answer waits for the next blocks, and brings them.

use std::{sync::Arc, time::Duration};

use axolotl_chain::Chain;
use axolotl_engine::sync::{BlockApplier, ChainDataSources, SyncHandle, UpstreamOffer};
use axolotl_network::speed::MinSpeed;
use axolotl_rpc::followers::protocol::{
    Announcement, MAX_NEW_BLOCKS, MAX_TIMELINE_RECORDS, SyncRequest,
};
use axolotl_storage::DataDir;
use futures::future::try_join_all;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until},
};

use super::{
    Follower,
    endpoint::{Endpoint, Trouble},
    source::{UpstreamSource, sync_block},
};

/// Time for the primary's answer, which waits up to 4 s. One with blocks may take longer, while it
/// keeps arriving.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(10);
const STANDBY_TIMEOUT: Duration = Duration::from_secs(3);
/// Least interval between requests that brought no block: to the primary, and to any other upstream.
const PRIMARY_INTERVAL: Duration = Duration::from_millis(250);
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of the node that get what upstreams announce.
pub(crate) struct Parts {
    pub(crate) chain: Chain,
    pub(crate) data: Arc<DataDir>,
    pub(crate) sync: SyncHandle,
    pub(crate) sources: ChainDataSources,
    pub(crate) applier: Arc<dyn BlockApplier>,
}

/// Runs until the node ends.
pub(crate) async fn run(follower: Arc<Follower>, node: Parts) -> anyhow::Result<()> {
    let node = Arc::new(node);
    let watch = |index| Watch {
        source: Arc::new(UpstreamSource::new(Arc::clone(&follower), index)),
        follower: &follower,
        index,
        node: &node,
    };
    let watches = (0..follower.upstreams.len()).map(|index| watch(index).run());
    try_join_all(watches).await.map(drop)
}

/// The task of one upstream.
struct Watch<'a> {
    follower: &'a Arc<Follower>,
    index: usize,
    source: Arc<UpstreamSource>,
    node: &'a Arc<Parts>,
}

impl Watch<'_> {
    fn endpoint(&self) -> &Endpoint {
        &self.follower.upstreams[self.index].endpoint
    }

    async fn run(self) -> anyhow::Result<()> {
        let (changed, mut logged) = (
            &self.follower.upstreams[self.index].changed,
            Some(Trouble::Unheard),
        );
        loop {
            let shunned = self
                .follower
                .roster
                .lock()
                .shunned_for(self.index, self.follower.now());
            if !shunned.is_zero() {
                self.publish(None, &mut logged);
                sleep(shunned).await;
            }
            let (began, before) = (Instant::now(), self.node.chain.head().height());
            let is_primary = self.follower.roster.lock().primary() == self.index;
            let bytes_before = self.endpoint().received_bytes.total();
            let outcome = tokio::select! {
                outcome = self.poll(is_primary) => outcome?,
                () = changed.notified() => continue,
            };

            // On a slow line, an announcement can wait behind the upstream's long answers. Calling
            // the upstream unavailable would abort those.
            if let Err(Trouble::TooSlow(too_slow)) = &outcome {
                let bytes = self.endpoint().received_bytes.total() - bytes_before;
                let is_line_busy = MinSpeed::floor(too_slow.period).check(bytes).is_ok();
                if too_slow.is_silence() && is_line_busy {
                    continue;
                }
            }

            let head = outcome.as_ref().map(|(announced, _)| announced.height);
            self.follower.roster.lock().note(
                self.index,
                head.map_err(Trouble::clone),
                self.follower.now(),
            );
            self.publish(
                outcome.as_ref().ok().map(|(announced, _)| announced),
                &mut logged,
            );
            let interval = match outcome {
                Ok((_, true)) if self.node.chain.head().height() > before => continue,
                _ if is_primary => PRIMARY_INTERVAL,
                _ => STANDBY_INTERVAL,
            };
            tokio::select! {
                () = sleep_until(began + interval) => {}
                () = changed.notified() => {}
            }
        }
    }

    /// Asks for the head, and applies what comes with it. Returns the announcement, and whether it had blocks. The outer error
    /// ends the node.
    async fn poll(
        &self,
        is_primary: bool,
    ) -> anyhow::Result<Result<(Announcement, bool), Trouble>> {
        if self.follower.abandonment.is_proven() {
            return Ok(Err(Trouble::OtherTimeline));
        }
        let mut announced = match self.ask(is_primary).await {
            Ok(announced) => announced,
            Err(trouble) => {
                if matches!(trouble, Trouble::TooLarge | Trouble::Malformed) {
                    self.source.strike(trouble.clone());
                }
                return Ok(Err(trouble));
            }
        };
        self.correct_oldest_block(&mut announced).await;
        let (timeline, blocks) = (
            std::mem::take(&mut announced.timeline),
            std::mem::take(&mut announced.blocks),
        );
        let has_blocks = !blocks.is_empty();
        if timeline.is_empty() && !has_blocks {
            return Ok(Ok((announced, false)));
        }
        let (follower, node) = (Arc::clone(self.follower), Arc::clone(self.node));
        let take = move || -> anyhow::Result<Result<(), Trouble>> {
            if follower
                .abandonment
                .examine(&node.chain, &node.data, timeline)?
            {
                return Ok(Err(Trouble::OtherTimeline));
            }
            match node
                .applier
                .apply(blocks.into_iter().map(sync_block).collect())
            {
                // Before the claim, or sync would fetch these blocks again.
                Ok(height) => node.sync.report_committed(height),
                Err(error) if error.is_peer_fault() => {
                    tracing::warn!(%error, "rejected a block from an upstream");
                    return Ok(Err(Trouble::Invalid));
                }
                // The engine reports why it has stopped.
                Err(_) => {}
            }
            Ok(Ok(()))
        };
        let taken = spawn_blocking(take).await??;
        if taken == Err(Trouble::Invalid) {
            self.source.strike(Trouble::Invalid);
        }
        Ok(taken.map(|()| (announced, has_blocks)))
    }

    /// Lowers the announced oldest block to the one that this node needs next, if the upstream
    /// delivers that block all the same. Sync would otherwise never ask for it.
    async fn correct_oldest_block(&self, announced: &mut Announcement) {
        let chain = &self.node.chain;
        let next = chain.head().height().next();

        // A node without blocks loses nothing by state sync, which is faster.
        let has_blocks = next > chain.origin().first_block();
        if has_blocks && next < announced.oldest && self.source.serves_older_block(next).await {
            announced.oldest = next;
        }
    }

    async fn ask(&self, is_primary: bool) -> Result<Announcement, Trouble> {
        let (chain, head) = (&self.node.chain, self.node.chain.head());
        // The first answer must not wait, or the node would be unready for seconds on an idle chain.
        let last_announced = self.follower.roster.lock().head_of(self.index).ok();
        let is_heard = last_announced.is_some();

        // Blocks that sync is fetching would cross the line twice.
        let is_left_to_sync =
            last_announced > Some(head.height()) && self.node.sync.status().borrow().is_syncing;
        let wants_blocks = is_primary && is_heard && !is_left_to_sync && !chain.lacks_state();
        let request = SyncRequest::Head {
            height: head.height(),
            epoch: head.validators.epoch(),
            wants_blocks,
        };
        let time = if wants_blocks {
            PRIMARY_TIMEOUT
        } else {
            STANDBY_TIMEOUT
        };
        let announced: Announcement = self.endpoint().sync(&request, time).await?;
        let most_blocks = if wants_blocks {
            MAX_NEW_BLOCKS as usize
        } else {
            0
        };
        if announced.genesis != chain.spec().chain.genesis_hash {
            Err(Trouble::OtherChain(announced.genesis))
        } else if announced.blocks.len() > most_blocks
            || announced.timeline.len() > MAX_TIMELINE_RECORDS
        {
            Err(Trouble::TooLarge)
        } else {
            Ok(announced)
        }
    }

    /// Passes the upstream's standing on to sync and to the log, and reviews who is the primary.
    fn publish(&self, announced: Option<&Announcement>, logged: &mut Option<Trouble>) {
        let (follower, upstream, key) = (self.follower, self.endpoint(), self.endpoint().key());
        let own = self.node.chain.head().height();
        let mut roster = follower.roster.lock();
        let (trouble, primary) = (
            roster.head_of(self.index).err().cloned(),
            roster.review(own, follower.now()),
        );
        drop(roster);
        let announced = announced.filter(|_| trouble.is_none());
        let offer = UpstreamOffer {
            source: Arc::clone(&self.source) as _,
            oldest_block_and_current_epoch: announced
                .map(|announced| (announced.oldest, announced.epoch)),
        };
        self.node.sources.set_upstream(key, offer);
        match announced {
            Some(announced) => {
                self.node
                    .sync
                    .report_peer_heights(key, announced.height, announced.oldest);
            }
            None => self.node.sync.report_peer_disconnected(key),
        }
        // The kind decides, since an upstream chooses the text.
        let kind = |trouble: &Option<Trouble>| trouble.as_ref().map(std::mem::discriminant);
        if kind(&trouble) != kind(logged) {
            match &trouble {
                Some(trouble) => tracing::warn!(%upstream, "this upstream {trouble}"),
                None => tracing::info!(%upstream, "this upstream is responding"),
            }
            *logged = trouble;
        }
        if let Some(primary) = primary.map(|index| &follower.upstreams[index]) {
            tracing::info!(upstream = %primary.endpoint, "failing over to this upstream");
            primary.changed.notify_one();
        }
    }
}
