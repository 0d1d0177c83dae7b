//! The parts that talk to peers: network, consensus engine, transaction gossip and chain sync.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::{KeyPair, LastObeyedAuthority};
use axolotl_engine::{
    engine::{Engine, EngineError, EngineParts, PeerStatusData, SharedPeerStatusData},
    sync::{
        self, BlockApplier, ChainDataSources, StateSyncTrust, StateSyncer, SyncHandle, SyncRole,
    },
    transactions::{self, TransactionGossip, TxJournalReadmission},
};
use axolotl_network::{Network, NetworkConfig};
use tokio::sync::watch;
use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    events,
    listeners::Listeners,
    meters::NodeInstrumentation,
    storage::{RecoveredState, Storage},
};
use crate::{
    admin::Readiness, config::Config, registry_link::ObeyedAuthority, release, tasks::Tasks,
};

/// How long to wait, after a task has failed, for an engine error that may have caused the failure.
const ENGINE_ERROR_TIMEOUT: Duration = Duration::from_millis(500);

/// Handles to the parts that talk to peers, and the tasks of those parts.
pub(super) struct PeerComponents {
    pub(super) network: Network,
    pub(super) engine: Engine,
    pub(super) transaction_gossip: TransactionGossip,
    pub(super) sync: SyncHandle,
    pub(super) block_applier: Arc<dyn BlockApplier>,
    pub(super) chain_data_sources: ChainDataSources,
    pub(super) state_sync_trust: StateSyncTrust,
    pub(super) instrumentation: NodeInstrumentation,
    engine_exit: oneshot::Receiver<Result<(), EngineError>>,
    /// Stops the engine when dropped. The shutdown request does not stop the engine, which still
    /// has to hand over the leadership.
    engine_stop_guard: DropGuard,
    tasks: Tasks,
}

impl PeerComponents {
    pub(super) async fn start(
        config: &Config,
        listeners: &Listeners,
        storage: &Storage,
        recovered: RecoveredState,
        shutdown: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let Storage {
            data_dir: data,
            chain,
            ..
        } = storage;
        let mut tasks = Tasks::default();

        let peer_status_data = SharedPeerStatusData::new(
            PeerStatusData::at_startup(&recovered.previous_run, chain).into(),
        );
        let mut metrics = prometheus_client::registry::Registry::default();
        let status = events::status_source(chain.clone(), Arc::clone(&peer_status_data));

        let (key, (network, network_events, network_task)) = if listeners.follower.is_some() {
            ensure!(
                !chain
                    .head()
                    .next_block_validators
                    .contains(&data.key().public()),
                "FOLLOW is set, but DATA_DIR={} is that of a validator; give the follower its own",
                config.data_dir.display()
            );
            let (network, task) = axolotl_network::detached(data.key().public(), &mut metrics);
            // A follower's engine gets a throwaway key. No epoch record can give that key a seat,
            // so the engine never signs.
            (KeyPair::generate(), (network, None, task))
        } else {
            let (network, events, task) =
                Network::start(network_config(listeners, storage), status, &mut metrics)
                    .await
                    .context(
                        "cannot start the network; is another node running? Choose another PORT",
                    )?;
            (data.key().clone(), (network, Some(events), task))
        };
        tasks.spawn(async { network_task.await.context("the network failed") });

        let meters = NodeInstrumentation::new(config, storage, metrics);
        for peer in &config.bootstrap_peers {
            network.dial(peer).await?;
        }

        let parts = EngineParts {
            key,
            chain: chain.clone(),
            txpool: storage.txpool.clone(),
            consensus_log: recovered.consensus_log,
            network: network.clone(),
            data_dir_start_count: data.incarnation(),
            previous_run: recovered.previous_run,
            volume: data.volume_id(),
            peer_status_data,
            data_dir: Arc::clone(data),
            last_obeyed_authority: storage.authority.as_ref().map_or_else(
                || watch::channel(LastObeyedAuthority::default()).1,
                ObeyedAuthority::watch,
            ),
            metrics: meters.engine.clone(),
        };
        let stop_engine = CancellationToken::new();
        let (engine, engine_exit) = Engine::start(parts, stop_engine.clone())?;

        let transactions = start_gossip(
            listeners,
            storage,
            &network,
            &meters,
            recovered.tx_readmission,
            &mut tasks,
        );

        let trust = StateSyncTrust::new(config.trusted_block, listeners.registry.is_some());
        let role = if listeners.follower.is_some() {
            let retained_blocks = config.block_retention.retained_blocks();
            SyncRole::Follower { retained_blocks }
        } else {
            SyncRole::Peer
        };
        let state_syncer = StateSyncer {
            chain: chain.clone(),
            engine: engine.clone(),
            mode: config.sync_mode,
            role,
            trust: trust.clone(),
        };
        let sources = ChainDataSources::new(network.clone());
        let synced_chain = Arc::new(events::SyncChainAdapter {
            chain: chain.clone(),
            engine: engine.clone(),
            trusted_block: config
                .trusted_block
                .filter(|_| listeners.follower.is_some()),
        });
        let sync = start_sync(
            sources.clone(),
            Arc::clone(&synced_chain),
            state_syncer,
            shutdown.clone(),
            &mut tasks,
        );

        let dispatcher = events::EventDispatcher {
            engine: engine.clone(),
            transaction_gossip: transactions.clone(),
            sync: sync.clone(),
            network: network.clone(),
            locked_block_permits: Arc::new(Semaphore::new(events::MAX_LOCKED_BLOCK_REQUESTS)),
        };
        if let Some(events) = network_events {
            tasks.spawn(dispatcher.run(events));
        }

        Ok(Self {
            network,
            engine,
            transaction_gossip: transactions,
            sync,
            block_applier: synced_chain,
            chain_data_sources: sources,
            state_sync_trust: trust,
            instrumentation: meters,
            engine_exit,
            engine_stop_guard: stop_engine.drop_guard(),
            tasks,
        })
    }

    /// Waits until the engine or a task ends.
    pub(super) async fn ended(&mut self) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            ended = engine_outcome(&mut self.engine_exit) => ended,
            error = self.tasks.failure() => Err(error),
        }
    }

    /// Returns the engine's error in place of a task's error, if the engine has failed too. Tasks
    /// that depend on the engine end with it, so their errors would hide the cause.
    pub(super) async fn root_cause(&mut self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        if outcome.is_err() && !self.engine_exit.is_terminated() {
            timeout(ENGINE_ERROR_TIMEOUT, engine_outcome(&mut self.engine_exit))
                .await
                .unwrap_or(Ok(()))?;
        }
        outcome
    }

    /// Stops voting, lets chain sync finish its write, and ends the tasks.
    pub(super) async fn stop(mut self) {
        drop(self.engine_stop_guard);
        self.sync.wait_until_stopped().await;
        self.tasks.shutdown().await;
    }
}

async fn engine_outcome(
    end: &mut oneshot::Receiver<Result<(), EngineError>>,
) -> anyhow::Result<()> {
    end.await
        .ok()
        .context("the engine thread exited")?
        .context("consensus cannot continue")
}

fn network_config(listeners: &Listeners, storage: &Storage) -> NetworkConfig {
    let spec = storage.chain.spec();
    NetworkConfig {
        key: storage.data_dir.key().clone(),
        chain: spec.chain,
        listen_address: listeners.p2p_listen_address,
        advertised_addresses: listeners.advertised_multiaddrs.clone(),
        // Gossip cannot change its size limit while it runs, so it gets the highest possible one.
        // Consensus applies the actual limit of each height.
        max_block_bytes: axolotl_ledger::params::saturating_usize(spec.block_bytes_ceiling()),
        peer_book_path: Some(storage.data_dir.peers_path()),
        agent_version: release::agent(),
    }
}

fn start_gossip(
    listeners: &Listeners,
    storage: &Storage,
    network: &Network,
    meters: &NodeInstrumentation,
    readmission: TxJournalReadmission,
    tasks: &mut Tasks,
) -> TransactionGossip {
    let (transactions, gossip) = transactions::new(
        storage.chain.clone(),
        storage.txpool.clone(),
        network.clone(),
        meters.spans.clone(),
    );

    let mut readiness = listeners.readiness.subscribe();
    let caught_up = async move {
        if readiness
            .wait_for(|current| *current == Readiness::Ready)
            .await
            .is_err()
        {
            tracing::debug!("the node ended before it had caught up");
        }
    };
    tasks.spawn(async {
        gossip.run(readmission, caught_up).await;
        Ok(())
    });
    transactions
}

fn start_sync(
    sources: ChainDataSources,
    synced_chain: Arc<events::SyncChainAdapter>,
    state_syncer: StateSyncer,
    shutdown: CancellationToken,
    tasks: &mut Tasks,
) -> SyncHandle {
    let chain = state_syncer.chain.clone();
    let engine = state_syncer.engine.clone();

    let (sync, task) = sync::start(
        sources,
        synced_chain.clone(),
        synced_chain,
        Some(state_syncer),
        shutdown,
    );
    tasks.spawn(async { Ok(task.await.context("sync failed")??) });
    tasks.spawn(events::report_heights_to_sync(chain, engine, sync.clone()));
    sync
}
