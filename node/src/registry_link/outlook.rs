//! What the registry says about this node's owner, and whether it answers at all.
//!
//! A consortium member has no token for the registry. Its nodes sign their calls instead, so they
//! read the status on its behalf. Nothing here affects consensus: a registry that lies can only
//! mislead an operator.

use std::{sync::Arc, time::Duration};

use axolotl_chain::Chain;
use axolotl_common::{owners::OwnerName, registry_api::RegistryView};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{RegistryClient, RegistryLink};

/// Shortest interval between two readings of the status.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// How much the interval grows with each seat. The registry then answers about four status calls a
/// second, however many members there are.
const INTERVAL_PER_SEAT: Duration = Duration::from_millis(500);

/// The latest news from the registry.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestRegistryStatus {
    /// The registry's view, unless the last reading has failed.
    pub(crate) view: Option<RegistryView>,
    /// The owner in the last view. A spare still knows its owner after the registry is gone.
    pub(crate) last_owner: Option<OwnerName>,
    /// Why the last heartbeat or reading has failed.
    pub(crate) last_failure: Option<String>,
}

/// Polls the registry's status and keeps the latest [`LatestRegistryStatus`], which clones share.
#[derive(Clone)]
pub(crate) struct RegistryStatusPoller {
    client: RegistryClient,
    chain: Chain,
    latest_status: Arc<Mutex<LatestRegistryStatus>>,
}

impl RegistryStatusPoller {
    pub(crate) fn new(registry: &RegistryLink, chain: Chain) -> Self {
        Self {
            client: registry.client.clone(),
            chain,
            latest_status: Arc::default(),
        }
    }

    pub(crate) fn latest(&self) -> LatestRegistryStatus {
        let mut news = self.latest_status.lock().clone();
        news.last_failure = self.client.presence_failure().or(news.last_failure);

        // Without a view, nothing shows that a spare could take over. Report a failure then, so
        // that no check passes.
        if news.view.is_none() && self.has_owners() {
            let unanswered = || "the registry has not answered yet".to_owned();
            news.last_failure.get_or_insert_with(unanswered);
        }
        news
    }

    /// Returns whether the chain has owners. If it has none, the status need not be polled, because
    /// the operator of the nodes reads the registry directly.
    fn has_owners(&self) -> bool {
        self.chain.head().has_owners()
    }

    /// Polls the registry's status until the future is dropped.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        loop {
            if self.has_owners() {
                self.read_status().await;
            }

            let seats = u32::try_from(self.chain.head().next_block_validators.len())?;
            sleep(MIN_INTERVAL.max(INTERVAL_PER_SEAT * seats)).await;
        }
    }

    async fn read_status(&self) {
        let status = self.client.status().await;
        let view = status.map(|status| RegistryView::of(&status, &self.client.public_key()));

        let mut news = self.latest_status.lock();
        if let Ok(view) = &view {
            news.last_owner.clone_from(&view.reporting_node_owner);
        }
        news.last_failure = view.as_ref().err().map(ToString::to_string);
        news.view = view.ok();
    }
}
