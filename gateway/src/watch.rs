//! Follows registry and nodes, keeps the pin on disk, and reports warnings. A server is polled unless its [`Feed`] is live.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use axolotl_common::Hash;
use axolotl_service::{registry_urls::RegistryUrls, tls::Expiry, url_secrets};
use futures::future::{OptionFuture, join, join_all};
use tokio::{sync::Notify, task::spawn_blocking, time::sleep};

use crate::{
    client::{CachedList, Probe, STATUS_TIMEOUT},
    config::Config,
    feed::Feed,
    floor::KnownFloor,
    gateway::Gateway,
    history::monitor,
    nodes::{Node, NodeEndpoints},
    pin::Pin,
    relay::Relay,
    roster,
    sent::{CUT_OFF_TIME, GOSSIP_TIME},
    warning_log::WarningLog,
    warnings::Warning,
};

/// Interval at which registry and nodes are asked.
const INTERVAL: Duration = Duration::from_millis(500);
/// The same while no node can be called, or none has been ready yet: clients wait, and a chain that starts is there within a second.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// After this time without any node the longer interval holds again.
const HURRY: Duration = Duration::from_secs(30);

/// The gateway's background task.
pub(crate) struct Watch {
    gateway: Gateway,
    registry: Option<RegistryUrls>,
    token_file: Option<PathBuf>,
    data_dir: Option<PathBuf>,
    certificate: Expiry,
    /// Nodes from the configuration.
    named: Vec<NodeEndpoints>,
    /// Nodes from the registry; they stay while it is down.
    listed: Vec<NodeEndpoints>,
    cached: CachedList,
    floor: KnownFloor,
    /// At most one for each node that is ready.
    feeds: Vec<(Arc<Node>, Feed)>,
    /// While it is live, the cached list holds.
    registry_feed: Option<Feed>,
    feed_ended: Arc<Notify>,
    saved: Option<Pin>,
    /// Nodes that the registry does not count as healthy either: it reports those.
    down: Vec<String>,
    log: WarningLog,
}

/// Returns the name of an entry of `GATEWAY_NODES`, which anybody can read in `/status`. URLs that differ only in their
/// secret parts are numbered, because names must be unique.
fn name_of_configured(urls: &[String], index: usize) -> String {
    let name = url_secrets::shown(&urls[index]);
    let has_same_name = |url: &&String| url_secrets::shown(url) == name;
    match urls[..index].iter().filter(has_same_name).count() {
        0 => name,
        earlier => format!("{name} ({})", earlier + 1),
    }
}

impl Watch {
    pub(crate) fn new(
        gateway: Gateway,
        config: &Config,
        saved: Option<Pin>,
        certificate: Expiry,
    ) -> Self {
        let named = config
            .nodes
            .iter()
            .enumerate()
            .map(|(index, url)| NodeEndpoints {
                name: name_of_configured(&config.nodes, index),
                urls: vec![url.to_owned()],
                peer_id: None,
                is_observer: false,
            });
        let named: Vec<NodeEndpoints> = named.collect();
        let listed = config.registry.as_ref().and(saved.as_ref());

        let floor = saved.as_ref().map(|pin| pin.floor.clone());
        let mut floor = floor.unwrap_or_default();
        if config.registry.is_none() {
            floor.restrict_to(&named);
        }
        gateway.relay.nodes.set_floor(floor.get());

        Self {
            gateway,
            registry: config.registry.clone(),
            token_file: config.read_token_file.clone(),
            data_dir: config.data_dir.clone(),
            certificate,
            named,
            listed: listed.map(|pin| pin.nodes.clone()).unwrap_or_default(),
            cached: None,
            floor,
            feeds: Vec::new(),
            registry_feed: None,
            feed_ended: Arc::default(),
            saved,
            down: Vec::new(),
            log: WarningLog::new(),
        }
    }

    /// Runs until the gateway shuts down.
    pub(crate) async fn run(mut self) {
        self.follow().await;
        let history = self.gateway.history.clone();
        let of_history = history.map(|history| monitor::spawn(history, self.gateway.relay.clone()));
        let mut alone_since = Some(Instant::now());
        loop {
            let started = Instant::now();
            let mut warnings = self.poll().await;
            self.floor.follow_nodes(&self.gateway.relay).await;
            self.gateway.relay.nodes.set_floor(self.floor.get());
            self.open_feeds();
            warnings.extend(self.save().await.err());
            warnings.extend(
                self.certificate
                    .due(SystemTime::now())
                    .map(Warning::of_certificate),
            );
            if let Some(of_history) = &of_history {
                warnings.extend_from_slice(&of_history.borrow());
            }
            warnings.extend(self.lacks_current_node().then_some(Warning::NoCurrentNode));
            self.report(warnings);

            let nodes = &self.gateway.relay.nodes;
            nodes.review(Instant::now());
            let is_starting = !nodes.all().iter().any(|node| node.was_ready());
            let is_alone = nodes.count() == 0 || is_starting;
            alone_since = is_alone.then(|| alone_since.unwrap_or_else(Instant::now));
            let pause = match alone_since {
                // A busy node may have hung since its last answer.
                _ if started.elapsed() >= STATUS_TIMEOUT => Duration::ZERO,
                Some(since) if since.elapsed() < HURRY => SHORT_INTERVAL,
                _ => INTERVAL,
            };
            tokio::select! {
                biased;
                () = self.gateway.closing.cancelled() => return,
                () = self.feed_ended.notified() => {}
                () = sleep(pause) => {}
            }
        }
    }

    async fn poll(&mut self) -> Vec<Warning> {
        let relay = &self.gateway.relay;
        // Read first: a registry that answers just before its genesis is not one that lost it.
        let pinned = relay.client.genesis();
        let nodes = relay.nodes.all();
        let is_fed = |node: &Arc<Node>| {
            let is_its_feed = |(of, feed): &(_, Feed)| Arc::ptr_eq(of, node) && feed.is_live();
            // A failed call makes it unready.
            node.is_ready() && self.feeds.iter().any(is_its_feed)
        };
        let unfed = nodes.iter().filter(|node| !is_fed(node));
        let probes = join_all(unfed.map(|node| probe(relay, node)));
        let is_live = self.registry_feed.as_ref().is_some_and(Feed::is_live);
        let fed = self.cached.as_ref().filter(|_| is_live);
        let fed = fed.map(|(_, list)| list.clone());
        let status = self
            .registry
            .as_ref()
            .filter(|_| fed.is_none())
            .map(|urls| {
                relay
                    .client
                    .registry_status(urls, self.token_file.as_deref(), &mut self.cached)
            });
        let (mut warnings, status) = join(probes, OptionFuture::from(status)).await;
        match status.or(fed.map(Ok)) {
            None => {}
            Some(Ok(status)) => {
                self.open_registry_feed(pinned);
                let relay = &self.gateway.relay;
                if pinned.is_none() || pinned == status.genesis_hash {
                    self.floor.follow_registry(status.block_retention_floor);
                    relay.nodes.set_floor(self.floor.get());
                }

                let down = status.nodes.values().filter(|node| !node.is_healthy);
                self.down = down.map(|node| node.id.to_string()).collect();
                let callable = relay.nodes.callable();
                let answers =
                    |place: &NodeEndpoints| callable.iter().any(|node| node.place == *place);
                warnings.push(roster::update(&mut self.listed, pinned, &status, answers));
                self.follow().await;
            }
            Some(Err(error)) => {
                let cause = error.explain("READ_TOKEN_FILE");
                warnings.push(Some(Warning::RegistryUnreachable { cause }));
            }
        }
        let is_news = |warning: &Warning| !matches!(warning, Warning::NodeUnreachable { node, .. } if self.down.contains(node));
        warnings.into_iter().flatten().filter(is_news).collect()
    }

    fn lacks_current_node(&self) -> bool {
        let nodes = &self.gateway.relay.nodes;

        // The registry reports on nodes that have not come up yet. A warning about them would
        // accompany every slow start of a chain.
        let has_come_up = |node: &Arc<Node>| node.was_ready() || node.address().is_some();
        let awaits_start = self.named.is_empty() && !nodes.all().iter().any(has_come_up);

        !awaits_start && !nodes.has_current()
    }

    /// Opens a feed for the cached list, once that is of the pinned chain: a list from before the genesis must never be late.
    fn open_registry_feed(&mut self, pinned: Option<Hash>) {
        if self.registry_feed.as_ref().is_none_or(Feed::is_spent)
            && let Some((urls, (tag, list))) = self.registry.as_ref().zip(self.cached.as_ref())
            && pinned.is_some()
            && list.genesis_hash == pinned
        {
            let (token_file, ended) = (self.token_file.as_deref(), Arc::clone(&self.feed_ended));
            let client = &self.gateway.relay.client;
            self.registry_feed = client.registry_feed(urls, token_file, tag.clone(), ended);
        }
    }

    fn open_feeds(&mut self) {
        let relay = &self.gateway.relay;
        let is_wanted = |node: &Node| node.is_ready() && node.address().is_some();
        self.feeds
            .retain(|(node, feed)| is_wanted(node) && !feed.is_spent());
        for node in relay.nodes.all().iter().filter(|node| is_wanted(node)) {
            if !self.feeds.iter().any(|(of, _)| Arc::ptr_eq(of, node))
                && let Some(feed) = relay.client.node_feed(node, Arc::clone(&self.feed_ended))
            {
                self.feeds.push((Arc::clone(node), feed));
            }
        }
    }

    async fn follow(&self) {
        let relay = &self.gateway.relay;
        let gone = relay
            .nodes
            .follow(self.named.iter().chain(&self.listed).cloned());
        for node in gone {
            relay.lose(&node, GOSSIP_TIME).await;
        }
    }

    /// Writes the pin if it changed. A full disk is no reason to stop serving.
    async fn save(&mut self) -> Result<(), Warning> {
        let genesis = self.gateway.relay.client.genesis();
        let Some((directory, genesis_hash)) = self.data_dir.clone().zip(genesis) else {
            return Ok(());
        };
        let pin = Pin {
            genesis_hash,
            nodes: self.listed.clone(),
            floor: self.floor.clone(),
        };
        if self.saved.as_ref() != Some(&pin) {
            let saved = spawn_blocking(move || pin.save(&directory).map(|()| pin)).await;
            let saved = saved.unwrap_or_else(|error| Err(error.into()));
            self.saved = Some(saved.map_err(|error| Warning::PinNotSaved(error.kind()))?);
        }
        Ok(())
    }

    fn report(&mut self, found: Vec<Warning>) {
        let warnings = self.log.update(found).to_vec();
        let count = warnings.len() as u64;
        self.gateway.warnings.send_replace(warnings);
        self.gateway.relay.metrics.warnings.set(count);
    }
}

/// Asks a node for its status, and records whether it can be called.
async fn probe(relay: &Relay, node: &Arc<Node>) -> Option<Warning> {
    match relay.client.probe(node).await {
        Probe::Synced {
            address,
            head,
            is_ready,
        } if is_ready || !node.is_ready() => {
            node.set_ready(is_ready);
            relay.nodes.found(node, &address, head);
        }
        // One that is ready no more is cut off from the others, with what it took last. It counts as lost until the next
        // probe, and serves reads from then on.
        Probe::Synced { .. } => relay.lose(node, CUT_OFF_TIME).await,
        Probe::Busy => {}
        Probe::Unavailable => relay.lose(node, GOSSIP_TIME).await,
        Probe::Failed(error) => {
            relay.lose(node, GOSSIP_TIME).await;
            let (node, cause) = (node.place.name.clone(), error.explain("RPC_TOKEN_FILE"));
            return Some(Warning::NodeUnreachable { node, cause });
        }
        Probe::OtherChain(genesis) => {
            relay.lose(node, GOSSIP_TIME).await;
            let node = node.place.name.clone();
            return Some(Warning::NodeOfOtherChain { node, genesis });
        }
    }
    None
}
