//! A follower: the usual node, whose blocks come from upstreams over JSON-RPC instead of from peers (decision 85).
//!
//! ```text
//! primary upstream ──long poll: head, timeline, new blocks──▶ applier (verifies, executes)
//! all upstreams ────heads──▶ sync, state sync, backfill, repair ──▶ the same applier
//! clients ──▶ the gateway's code (front) ──▶ JSON-RPC ──transactions──▶ primary upstream, or the next
//! ```
//!
//! An upstream is believed in nothing that ends up in the chain. [`roster`] decides which one is the primary, and which ones are
//! shunned; [`timeline`] finds out whether the chain has left this node's blocks.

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

use self::{endpoint::Endpoint, roster::Roster, timeline::Abandonment};
pub(crate) use self::{
    forward::Forwarding,
    front::front,
    health::readiness,
    watch::{Parts, run},
};
use crate::config::FollowSettings;

/// One upstream.
struct Upstream {
    endpoint: Endpoint,
    /// Interrupts its task when it becomes the primary, or is shunned.
    changed: Notify,
}

/// The upstreams of a follower, and what is known of them.
pub(crate) struct Follower {
    upstreams: Vec<Upstream>,
    roster: Mutex<Roster>,
    /// The clock of the roster.
    started: Instant,
    pub(crate) abandonment: Abandonment,
    trusted: Option<TrustedBlock>,
}

impl Follower {
    pub(crate) fn new(
        settings: &FollowSettings,
        trusted: Option<TrustedBlock>,
        data: &DataDir,
        shutdown: &CancellationToken,
    ) -> anyhow::Result<Arc<Self>> {
        if let Some(token) = settings.token.clone() {
            tokio::spawn(shutdown.clone().run_until_cancelled_owned(token.follow()));
        }
        let name = data.key().public().peer_id();
        let upstreams = Endpoint::all(settings, &name)?
            .into_iter()
            .map(|endpoint| Upstream {
                endpoint,
                changed: Notify::new(),
            });
        Ok(Arc::new(Self {
            upstreams: upstreams.collect(),
            roster: Mutex::new(Roster::new(settings.upstreams.len())),
            started: Instant::now(),
            abandonment: Abandonment::open(data)?,
            trusted,
        }))
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns how many upstreams answer properly.
    pub(crate) fn usable(&self) -> usize {
        self.roster.lock().usable().count()
    }
}
