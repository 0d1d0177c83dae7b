//! Polls each upstream for its head. The request to the primary is a long poll, whose response
//! waits for the next blocks and carries them.

use std::{sync::Arc, time::Duration};

use axolotl_chain::Chain;
use axolotl_common::abandonment::BranchPoint;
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
    endpoint::{UpstreamClient, UpstreamFailure},
    source::{UpstreamSource, sync_block},
};
use crate::branch::BranchEvidence;

/// The timeout of a long poll, which the primary holds for up to 4 s. A response with blocks may
/// take longer, as long as data keeps arriving.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a request for the head alone.
const HEAD_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum interval between requests to the primary that bring no block.
const PRIMARY_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum interval between requests to any other upstream.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// The connections to an upstream are retired if it announces no new head for this long, which is
/// three intervals of an idle chain by default. Its site may be cut off from the chain.
const STALLED_CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);

/// The parts of the node that get what upstreams announce.
pub(crate) struct FollowerComponents {
    pub(crate) chain: Chain,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) branch_evidence: Arc<BranchEvidence>,
    pub(crate) sync: SyncHandle,
    pub(crate) sources: ChainDataSources,
    pub(crate) applier: Arc<dyn BlockApplier>,
}

/// Polls all upstreams until the node stops.
pub(crate) async fn run(follower: Arc<Follower>, node: FollowerComponents) -> anyhow::Result<()> {
    let node = Arc::new(node);
    let poller = |index| UpstreamPoller {
        source: Arc::new(UpstreamSource::new(Arc::clone(&follower), index)),
        follower: &follower,
        upstream_index: index,
        components: &node,
    };
    let pollers = (0..follower.upstreams.len()).map(|index| poller(index).run());
    try_join_all(pollers).await.map(drop)
}

/// The polling task of one upstream.
struct UpstreamPoller<'a> {
    follower: &'a Arc<Follower>,
    upstream_index: usize,
    source: Arc<UpstreamSource>,
    components: &'a Arc<FollowerComponents>,
}

impl UpstreamPoller<'_> {
    fn endpoint(&self) -> &UpstreamClient {
        &self.follower.upstreams[self.upstream_index].endpoint
    }

    async fn run(self) -> anyhow::Result<()> {
        let standing_changed =
            &self.follower.upstreams[self.upstream_index].promotion_or_ban_signal;
        let mut last_logged_failure = Some(UpstreamFailure::NotYetAnswered);
        let mut highest_head = None;
        let mut waiting_since = Instant::now();

        loop {
            let remaining_ban = self
                .follower
                .upstream_roster
                .lock()
                .remaining_ban(self.upstream_index, self.follower.now());
            if !remaining_ban.is_zero() {
                self.publish(None, &mut last_logged_failure);
                sleep(remaining_ban).await;
            }

            let started_at = Instant::now();
            let height_before = self.components.chain.head().height();
            let is_primary = self.follower.upstream_roster.lock().primary() == self.upstream_index;
            let bytes_before = self.endpoint().received_sync_bytes.total();
            let outcome = tokio::select! {
                outcome = self.poll(is_primary) => outcome?,
                () = standing_changed.notified() => continue,
            };

            // On a slow connection, an announcement can wait behind the upstream's long responses.
            // Reporting the upstream as unavailable would abort those downloads.
            if let Err(UpstreamFailure::TooSlow(too_slow)) = &outcome {
                let bytes = self.endpoint().received_sync_bytes.total() - bytes_before;
                let is_connection_busy = MinSpeed::floor(too_slow.period).check(bytes).is_ok();
                if too_slow.is_silence() && is_connection_busy {
                    continue;
                }
            }

            let head = outcome.as_ref().map(|(announced, _)| announced.head_height);
            if head.ok() > highest_head {
                highest_head = head.ok();
                waiting_since = Instant::now();
            } else if head.is_err() || waiting_since.elapsed() >= STALLED_CONNECTION_TIMEOUT {
                self.endpoint().retire_connections();
                highest_head = head.ok();
                waiting_since = Instant::now();
            }

            self.follower.upstream_roster.lock().record_head(
                self.upstream_index,
                head.map_err(UpstreamFailure::clone),
                self.follower.now(),
            );
            self.publish(
                outcome.as_ref().ok().map(|(announced, _)| announced),
                &mut last_logged_failure,
            );
            self.review_branch(outcome.is_ok());

            // After a poll whose blocks advanced the chain, poll again at once.
            let brought_blocks = matches!(outcome, Ok((_, true)));
            if brought_blocks && self.components.chain.head().height() > height_before {
                continue;
            }

            let interval = if is_primary {
                PRIMARY_INTERVAL
            } else {
                STANDBY_INTERVAL
            };
            tokio::select! {
                () = sleep_until(started_at + interval) => {}
                () = standing_changed.notified() => {}
            }
        }
    }

    /// Makes the follower refuse clients once its upstreams all do, until one of them answers again.
    /// An upstream that goes silent ends no refusal: an abandoned site is soon switched off.
    fn review_branch(&self, has_answered: bool) {
        let FollowerComponents {
            branch_evidence,
            data_dir,
            ..
        } = &**self.components;

        if has_answered {
            branch_evidence.note_upstreams(data_dir, None);
        } else if let Some(point) = self.unanimous_branch_point() {
            branch_evidence.note_upstreams(data_dir, Some(point));
        }
    }

    /// Returns the highest branch point, if every upstream's last answer names one. So a liar beside
    /// an honest upstream can neither begin a refusal nor widen it.
    fn unanimous_branch_point(&self) -> Option<BranchPoint> {
        let roster = self.follower.upstream_roster.lock();
        let points: Option<Vec<BranchPoint>> = (0..self.follower.upstreams.len())
            .map(|index| match roster.head_of(index) {
                Err(UpstreamFailure::Refused(refusal)) => refusal.branch_point,
                _ => None,
            })
            .collect();
        points?.into_iter().max_by_key(|point| point.base)
    }

    /// Requests the head, and applies the records and blocks that come with it. Returns the
    /// announcement, and whether it carried blocks. The outer error is fatal to the node.
    async fn poll(
        &self,
        is_primary: bool,
    ) -> anyhow::Result<Result<(Announcement, bool), UpstreamFailure>> {
        if self.follower.timeline_abandonment.is_proven() {
            return Ok(Err(UpstreamFailure::OtherTimeline));
        }

        let mut announced = match self.ask(is_primary).await {
            Ok(announced) => announced,
            Err(failure) => {
                if matches!(
                    failure,
                    UpstreamFailure::TooLarge | UpstreamFailure::Malformed
                ) {
                    self.source.strike(failure.clone());
                }
                return Ok(Err(failure));
            }
        };
        self.correct_oldest_block(&mut announced).await;

        let timeline = std::mem::take(&mut announced.timeline_records);
        let blocks = std::mem::take(&mut announced.blocks);
        let has_blocks = !blocks.is_empty();
        if timeline.is_empty() && !has_blocks {
            return Ok(Ok((announced, false)));
        }

        let follower = Arc::clone(self.follower);
        let node = Arc::clone(self.components);
        let apply = move || -> anyhow::Result<Result<(), UpstreamFailure>> {
            if follower
                .timeline_abandonment
                .examine(&node.chain, &node.data_dir, timeline)?
            {
                return Ok(Err(UpstreamFailure::OtherTimeline));
            }

            let blocks = blocks.into_iter().map(sync_block).collect();
            match node.applier.apply(blocks) {
                // Report the new height before the upstream's head is published. Otherwise sync
                // would fetch these blocks again.
                Ok(height) => node.sync.report_committed(height),
                Err(error) if error.is_peer_fault() => {
                    tracing::warn!(%error, "rejected a block from an upstream");
                    return Ok(Err(UpstreamFailure::Invalid));
                }
                // The engine reports why it has stopped.
                Err(_) => {}
            }
            Ok(Ok(()))
        };

        let applied = spawn_blocking(apply).await??;
        if applied == Err(UpstreamFailure::Invalid) {
            self.source.strike(UpstreamFailure::Invalid);
        }
        Ok(applied.map(|()| (announced, has_blocks)))
    }

    /// Lowers the announced oldest block to the one that this node needs next, if the upstream
    /// delivers that block all the same. Sync would otherwise never ask for it.
    async fn correct_oldest_block(&self, announced: &mut Announcement) {
        let chain = &self.components.chain;
        let next = chain.head().height().next();

        // A node without blocks loses nothing by state sync, which is faster.
        let has_blocks = next > chain.origin().first_block();
        if has_blocks
            && next < announced.oldest_height
            && self.source.serves_older_block(next).await
        {
            announced.oldest_height = next;
        }
    }

    /// Requests the upstream's announcement, and checks its chain and its size.
    async fn ask(&self, is_primary: bool) -> Result<Announcement, UpstreamFailure> {
        let chain = &self.components.chain;
        let head = chain.head();

        // The first request must not be a long poll, or the node would be unready for seconds on an
        // idle chain.
        let last_announced = self
            .follower
            .upstream_roster
            .lock()
            .head_of(self.upstream_index)
            .ok();
        let has_answered = last_announced.is_some();

        // Do not ask for blocks that sync is fetching: they would be downloaded twice.
        let is_left_to_sync = last_announced > Some(head.height())
            && self.components.sync.status().borrow().is_syncing;
        let wants_blocks = is_primary && has_answered && !is_left_to_sync && !chain.lacks_state();

        let request = SyncRequest::Head {
            height: head.height(),
            epoch: head.next_block_validators.epoch(),
            wants_blocks,
        };
        let timeout = if wants_blocks {
            LONG_POLL_TIMEOUT
        } else {
            HEAD_REQUEST_TIMEOUT
        };
        let announced: Announcement = self.endpoint().sync(&request, timeout).await?;

        let max_blocks = if wants_blocks {
            MAX_NEW_BLOCKS as usize
        } else {
            0
        };
        let is_too_large = announced.blocks.len() > max_blocks
            || announced.timeline_records.len() > MAX_TIMELINE_RECORDS;

        if announced.genesis_hash != chain.spec().chain.genesis_hash {
            Err(UpstreamFailure::OtherChain(announced.genesis_hash))
        } else if is_too_large {
            Err(UpstreamFailure::TooLarge)
        } else {
            Ok(announced)
        }
    }

    /// Reports the upstream's head or failure to sync and to the log, and lets the roster choose
    /// the primary again.
    fn publish(
        &self,
        announced: Option<&Announcement>,
        last_logged_failure: &mut Option<UpstreamFailure>,
    ) {
        let follower = self.follower;
        let upstream = self.endpoint();
        let key = upstream.key();
        let own_head = self.components.chain.head().height();

        let mut roster = follower.upstream_roster.lock();
        let failure = roster.head_of(self.upstream_index).err().cloned();
        let new_primary = roster.review(own_head, follower.now());
        drop(roster);

        let announced = announced.filter(|_| failure.is_none());
        let offer = UpstreamOffer {
            source: Arc::clone(&self.source) as _,
            oldest_block_and_current_epoch: announced
                .map(|announced| (announced.oldest_height, announced.epoch)),
        };
        self.components.sources.set_upstream(key, offer);
        match announced {
            Some(announced) => {
                self.components.sync.report_peer_heights(
                    key,
                    announced.head_height,
                    announced.oldest_height,
                );
            }
            None => self.components.sync.report_peer_disconnected(key),
        }

        // Log only when the kind of failure changes. The upstream controls the text, and could
        // flood the log by varying it.
        let kind = |failure: &Option<UpstreamFailure>| failure.as_ref().map(std::mem::discriminant);
        if kind(&failure) != kind(last_logged_failure) {
            match &failure {
                Some(failure) => tracing::warn!(%upstream, "this upstream {failure}"),
                None => tracing::info!(%upstream, "this upstream is responding"),
            }
            *last_logged_failure = failure;
        }

        if let Some(primary) = new_primary.map(|index| &follower.upstreams[index]) {
            tracing::info!(upstream = %primary.endpoint, "failing over to this upstream");
            primary.promotion_or_ban_signal.notify_one();
        }
    }
}
