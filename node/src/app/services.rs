//! The services that run on top of consensus: JSON-RPC, the link to the registry, and the
//! maintenance of the node's data.

use std::{sync::Arc, time::SystemTime};

use anyhow::Context;
use axolotl_engine::engine::HANDOVER_TIMEOUT;
use axolotl_rpc::RpcContext;
use tokio::{net::TcpListener, sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{
    admission::{self, Admission},
    consensus::Consensus,
    events,
    listeners::Listeners,
    rpc_node::RpcNode,
    server_runtime, state,
    storage::Storage,
};
use crate::{
    backfill,
    catch_up::Pace,
    config::Config,
    follow, hang,
    health::Health,
    history::History,
    node::Node,
    pool_sync, progress, prune,
    registry_link::{
        RegistryLink, full_disk, outlook::RegistryOutlook, peers::PeerList, reports::Report,
    },
    repair,
    resources::ResourceMeter,
    scrub,
    tasks::Tasks,
    traces, vote_paths,
};

/// The running services.
pub(super) struct Services {
    pub(super) tasks: Tasks,
    node: Arc<Node>,
    health: Health,
    /// Cancelled when JSON-RPC has answered its last call.
    rpc_finished: CancellationToken,
}

impl Services {
    pub(super) fn start(
        config: &Config,
        listeners: &Listeners,
        storage: &Storage,
        consensus: &Consensus,
        rpc: TcpListener,
        started_at: SystemTime,
        shutdown: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let Storage { data, chain, .. } = storage;
        let (history, history_requests) = History::open(config.retention, Arc::clone(data));
        let node = Arc::new(assemble_node(
            config, listeners, storage, consensus, history,
        ));
        let node = || Arc::clone(&node);

        let registry = listeners.registry.as_ref();
        let health = Health {
            node: node(),
            readiness: listeners.readiness.subscribe(),
            registry: registry.map(|registry| RegistryOutlook::new(registry, chain.clone())),
        };
        listeners.publish(health.clone(), Arc::clone(&consensus.meters.exported));

        let mut services = Self {
            tasks: Tasks::default(),
            node: node(),
            health,
            rpc_finished: CancellationToken::new(),
        };
        let readiness = &listeners.readiness;
        let rpc_address = rpc.local_addr()?;

        // A follower gets its blocks from upstreams. Every other node joins the peer network.
        match listeners.follower.clone() {
            Some(follower) => {
                let parts = follow::Parts {
                    chain: chain.clone(),
                    data: Arc::clone(data),
                    sync: services.node.sync.clone(),
                    sources: services.node.sources.clone(),
                    applier: Arc::clone(&consensus.applier),
                };
                services.tasks.spawn(follow::run(follower, parts));
            }
            None => {
                services.join_network(
                    config,
                    storage,
                    listeners.registry.clone(),
                    shutdown.clone(),
                )?;
                services.tasks.spawn(pool_sync::run(
                    node(),
                    consensus.transactions.clone(),
                    readiness.subscribe(),
                ));
                services.tasks.spawn(vote_paths::run(node()));
            }
        }
        services.serve_rpc(config, storage, consensus, rpc, shutdown.clone());

        let tasks = &mut services.tasks;
        if let Some(settings) = &config.traces {
            tasks.spawn(traces::run(
                &settings.endpoint,
                consensus.meters.spans.clone(),
                node(),
                started_at,
                readiness.subscribe(),
            )?);
        }
        tasks.spawn(hang::run(node()));
        tasks.spawn(progress::run(chain.clone(), node().progress.clone()));

        tasks.spawn(backfill::run(node(), config.backfill_rate));
        tasks.spawn(state::build_missing(
            node(),
            Arc::clone(data),
            listeners.registry.clone(),
        ));
        tasks.spawn(state::warm_up(node()));
        tasks.spawn(prune::run(node(), history_requests));

        tasks.spawn(repair::run(
            chain.clone(),
            consensus.sources.clone(),
            data.consensus_dir(),
        ));
        tasks.spawn(repair::restore_receipts(
            chain.clone(),
            consensus.sources.clone(),
        ));
        tasks.spawn(scrub::run(
            chain.clone(),
            data.clone(),
            config.scrub_interval,
        ));
        tasks.spawn(scrub::watch_store(chain.clone()));

        tasks.spawn(events::update_readiness(node(), readiness.clone()));
        tracing::info!(node = %storage.label, rpc = %rpc_address, height = chain.head().header.number, "node is up");
        Ok(services)
    }

    /// Starts admitting peers, and starts reporting to the registry, whose answers list the peers.
    fn join_network(
        &mut self,
        config: &Config,
        storage: &Storage,
        registry: Option<RegistryLink>,
        shutdown: CancellationToken,
    ) -> anyhow::Result<()> {
        let data = Arc::clone(&storage.data);
        let orders = match &registry {
            Some(registry) => registry.directive_context(storage.authority.as_ref(), &data)?,
            None => None,
        };
        let peers = Arc::new(PeerList::open(Arc::clone(&data), orders.as_ref()));

        self.tasks.spawn(admission::run(Admission {
            chain: storage.chain.clone(),
            network: self.node.network.clone(),
            sync: self.node.sync.clone(),
            registered: peers.subscribe(),
            configured_peers: admission::configured_peers(config)?,
        }));

        if let Some(outlook) = self.health.registry.clone() {
            self.tasks.spawn(outlook.run());
        }
        if let Some(registry) = registry {
            self.tasks.spawn(registry.report(Report {
                node: Arc::clone(&self.node),
                peers,
                orders,
                consensus_timeout: config.consensus_timeout,
                data,
                shutdown,
            }));
        }
        Ok(())
    }

    fn serve_rpc(
        &mut self,
        config: &Config,
        storage: &Storage,
        consensus: &Consensus,
        listener: TcpListener,
        shutdown: CancellationToken,
    ) {
        let is_development = storage
            .chain
            .spec()
            .genesis
            .axolotl()
            .has_development_defaults;
        let context = RpcContext {
            chain: storage.chain.clone(),
            txpool: storage.txpool.clone(),
            node: Arc::new(RpcNode {
                health: self.health.clone(),
                node: Arc::clone(&self.node),
                transactions: consensus.transactions.clone(),
                authority: storage.authority.clone(),
                serves_followers: config.serves_followers.unwrap_or(is_development),
            }),
            limits: config.rpc_limits.clone(),
            origins: config.rpc_origins.clone(),
            access: config.rpc_access.clone(),
            metrics: consensus.meters.rpc.clone(),
        };
        let metrics = consensus.meters.gateway.clone();
        let front = follow::front(config, self.node.follower.clone(), &storage.chain, metrics);
        let tls = config.rpc_tls.clone();

        // A follower serves nothing until it reaches the trusted block, because the blocks below
        // that one may still turn out to be false.
        let trusted = config.follow.as_ref().and(config.trusted_block);
        let trusted_height = trusted.map(|trusted| trusted.height).unwrap_or_default();
        let mut heads = storage.chain.subscribe();

        let finished_guard = self.rpc_finished.clone().drop_guard();
        self.tasks.spawn(async move {
            let trusted_height_reached = async {
                heads
                    .wait_for(|head| head.height() >= trusted_height)
                    .await
                    .is_ok()
            };
            shutdown.run_until_cancelled(trusted_height_reached).await;

            let serve =
                |listener| axolotl_rpc::serve_behind(front, listener, tls, context, shutdown);
            let server =
                server_runtime::run("json-rpc", server_runtime::rpc_threads(), listener, serve);
            let outcome = server.await.context("JSON-RPC failed");
            drop(finished_guard);
            outcome
        });
    }

    /// Waits until JSON-RPC has answered its last call, and the transactions of this node's clients
    /// are in blocks. Gives up after [`HANDOVER_TIMEOUT`].
    pub(super) async fn drain(&self) {
        let settled = async {
            self.rpc_finished.cancelled().await;
            self.node.clients_settled().await;
        };
        if timeout(HANDOVER_TIMEOUT, settled).await.is_err() {
            tracing::info!(
                "some client transactions are not in a block yet; leaving them to the other nodes"
            );
        }
    }

    pub(super) async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }

    /// See [`full_disk::send_last_heartbeat`].
    pub(super) async fn send_last_heartbeat(&self) {
        full_disk::send_last_heartbeat(&self.node).await;
    }
}

fn assemble_node(
    config: &Config,
    listeners: &Listeners,
    storage: &Storage,
    consensus: &Consensus,
    history: History,
) -> Node {
    let data = &storage.data;
    let meters = &consensus.meters;

    Node {
        label: watch::Sender::new(storage.label.clone()),
        volume_id: data.volume_id(),
        incarnation: data.incarnation(),
        key: data.key().public(),
        chain: storage.chain.clone(),
        txpool: storage.txpool.clone(),
        network: consensus.network.clone(),
        engine: consensus.engine.clone(),
        sync: consensus.sync.clone(),
        sources: consensus.sources.clone(),
        trust: consensus.trust.clone(),
        history,
        keeps_all_state: config.lookups.is_archive(),
        data: Arc::clone(data),
        pace: Pace::default(),
        prompt: Arc::default(),
        progress: watch::Sender::default(),
        certificate: config
            .rpc_tls
            .as_ref()
            .map(|tls| tls.expiry().clone())
            .unwrap_or_default(),
        pool_epoch: watch::Sender::default(),
        resources: ResourceMeter::new(
            data.path().to_owned(),
            meters.engine.finality().clone(),
            meters.rpc.reads().clone(),
        ),
        commits: meters.engine.commits().clone(),
        follower: listeners.follower.clone(),
    }
}
