//! A follower: an ordinary node whose blocks come from upstreams over JSON-RPC, instead of from
//! peers (decision 85).
//!
//! ```text
//! primary upstream ──long poll: head, timeline, new blocks──▶ applier (verifies, executes)
//! all upstreams ────heads──▶ sync, state sync, backfill, repair ──▶ the same applier
//! clients ──▶ the gateway's code (front) ──▶ JSON-RPC ──transactions──▶ primary upstream, or the next
//! ```
//!
//! Upstreams are not trusted: everything that ends up in the chain is verified. [`roster`] decides
//! which upstream is the primary, and which ones are banned for a while. [`timeline`] detects that
//! the chain has continued without this node's newest blocks.

mod endpoint;
mod forward;
mod front;
pub(crate) mod genesis;
mod health;
pub(crate) mod response;
mod roster;
mod source;
mod timeline;
mod watch;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_chain::TrustedBlock;
use axolotl_storage::DataDir;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::{endpoint::UpstreamClient, roster::UpstreamRoster, timeline::TimelineAbandonment};
pub(crate) use self::{
    forward::UpstreamForwarder,
    front::front,
    health::readiness,
    watch::{FollowerComponents, run},
};
use crate::config::FollowSettings;

/// One upstream.
struct Upstream {
    endpoint: UpstreamClient,
    /// Interrupts the upstream's polling task when the upstream becomes the primary, or is banned.
    promotion_or_ban_signal: Notify,
}

/// The upstreams of a follower, and what is known of them.
pub(crate) struct Follower {
    upstreams: Vec<Upstream>,
    upstream_roster: Mutex<UpstreamRoster>,
    /// The instant from which the roster's times are counted.
    started_at: Instant,
    pub(crate) timeline_abandonment: TimelineAbandonment,
    trusted_block: Option<TrustedBlock>,
}

impl Follower {
    pub(crate) fn new(
        settings: &FollowSettings,
        trusted_block: Option<TrustedBlock>,
        data: &DataDir,
        shutdown: &CancellationToken,
    ) -> anyhow::Result<Arc<Self>> {
        if let Some(token) = settings.token_file.clone() {
            tokio::spawn(shutdown.clone().run_until_cancelled_owned(token.follow()));
        }

        let peer_id = data.key().public().peer_id();
        let upstreams = UpstreamClient::all(settings, &peer_id)?
            .into_iter()
            .map(|endpoint| Upstream {
                endpoint,
                promotion_or_ban_signal: Notify::new(),
            });

        Ok(Arc::new(Self {
            upstreams: upstreams.collect(),
            upstream_roster: Mutex::new(UpstreamRoster::new(settings.upstreams.len())),
            started_at: Instant::now(),
            timeline_abandonment: TimelineAbandonment::open(data)?,
            trusted_block,
        }))
    }

    /// Returns the time on the roster's clock.
    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns how many upstreams answer properly.
    pub(crate) fn usable(&self) -> usize {
        self.upstream_roster.lock().usable().count()
    }
}
