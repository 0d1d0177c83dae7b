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
    meters::Meters,
    storage::{Recovered, Storage},
};
use crate::{
    admin::Readiness, config::Config, registry_link::ObeyedAuthority, release, tasks::Tasks,
};

/// Time for which the end of a task waits for an earlier error of the engine.
const REASON_WAIT: Duration = Duration::from_millis(500);

/// Handles of those parts, and their tasks.
pub(super) struct Consensus {
    pub(super) network: Network,
    pub(super) engine: Engine,
    pub(super) transactions: TransactionGossip,
    pub(super) sync: SyncHandle,
    pub(super) applier: Arc<dyn BlockApplier>,
    pub(super) sources: ChainDataSources,
    pub(super) trust: StateSyncTrust,
    pub(super) meters: Meters,
    engine_end: oneshot::Receiver<Result<(), EngineError>>,
    /// Stops the engine, which outlives the request to shut down: it still has to hand over the lead.
    voting: DropGuard,
    tasks: Tasks,
}

impl Consensus {
    pub(super) async fn start(
        config: &Config,
        listeners: &Listeners,
        storage: &Storage,
        recovered: Recovered,
        shutdown: &CancellationToken,
    ) -> anyhow::Result<Self> {
        let Storage { data, chain, .. } = storage;
        let mut tasks = Tasks::default();
        let book = SharedPeerStatusData::new(
            PeerStatusData::at_startup(&recovered.previous, chain).into(),
        );
        let mut metrics = prometheus_client::registry::Registry::default();
        let status = events::status_source(chain.clone(), Arc::clone(&book));
        let (key, (network, network_events, network_task)) = if listeners.follower.is_some() {
            ensure!(
                !chain.head().validators.contains(&data.key().public()),
                "FOLLOW is set, but DATA_DIR={} is that of a validator; give the follower its own",
                config.data_dir.display()
            );
            let (network, task) = axolotl_network::detached(data.key().public(), &mut metrics);
            // No record can give this key a seat, so the engine never signs.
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
        let meters = Meters::new(config, storage, metrics);
        for peer in &config.bootstrap_peers {
            network.dial(peer).await?;
        }

        let parts = EngineParts {
            key,
            chain: chain.clone(),
            txpool: storage.txpool.clone(),
            consensus_log: recovered.log,
            network: network.clone(),
            incarnation: data.incarnation(),
            previous_run: recovered.previous,
            volume: data.volume_id(),
            peer_status_data: book,
            data_dir: Arc::clone(data),
            last_obeyed_authority: storage.authority.as_ref().map_or_else(
                || watch::channel(LastObeyedAuthority::default()).1,
                ObeyedAuthority::watch,
            ),
            metrics: meters.engine.clone(),
        };
        let voting = CancellationToken::new();
        let (engine, engine_end) = Engine::start(parts, voting.clone())?;
        let transactions = start_gossip(
            listeners,
            storage,
            &network,
            &meters,
            recovered.readmission,
            &mut tasks,
        );

        let trust = StateSyncTrust::new(config.trusted_block, listeners.registry.is_some());
        let role = if listeners.follower.is_some() {
            let retained_blocks = config.retention.retained_blocks();
            SyncRole::Follower { retained_blocks }
        } else {
            SyncRole::Peer
        };
        let copier = StateSyncer {
            chain: chain.clone(),
            engine: engine.clone(),
            mode: config.sync,
            role,
            trust: trust.clone(),
        };
        let sources = ChainDataSources::new(network.clone());
        let synced = Arc::new(events::SyncedChain {
            chain: chain.clone(),
            engine: engine.clone(),
            trusted: config
                .trusted_block
                .filter(|_| listeners.follower.is_some()),
        });
        let sync = start_sync(
            sources.clone(),
            Arc::clone(&synced),
            copier,
            shutdown.clone(),
            &mut tasks,
        );
        let dispatch = events::Dispatch {
            engine: engine.clone(),
            transactions: transactions.clone(),
            sync: sync.clone(),
            network: network.clone(),
            serving: Arc::new(Semaphore::new(events::LOCKED_SERVED_MAX)),
        };
        if let Some(events) = network_events {
            tasks.spawn(dispatch.run(events));
        }
        Ok(Self {
            network,
            engine,
            transactions,
            sync,
            applier: synced,
            sources,
            trust,
            meters,
            engine_end,
            voting: voting.drop_guard(),
            tasks,
        })
    }

    /// Waits until the engine or a task ends.
    pub(super) async fn ended(&mut self) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            ended = engine_outcome(&mut self.engine_end) => ended,
            error = self.tasks.failure() => Err(error),
        }
    }

    /// Replaces a task's error by the engine's, if that has failed: tasks that depend on the engine end with it.
    pub(super) async fn root_cause(&mut self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        if outcome.is_err() && !self.engine_end.is_terminated() {
            timeout(REASON_WAIT, engine_outcome(&mut self.engine_end))
                .await
                .unwrap_or(Ok(()))?;
        }
        outcome
    }

    /// Stops voting, lets chain sync finish its write, and ends the tasks.
    pub(super) async fn stop(mut self) {
        drop(self.voting);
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
        key: storage.data.key().clone(),
        chain: spec.chain,
        listen: listeners.p2p,
        advertise: listeners.multiaddrs.clone(),
        // Gossip cannot change its bound while it runs; consensus applies the limit of each height.
        max_block_bytes: axolotl_ledger::params::bytes(spec.block_bytes_ceiling()),
        book: Some(storage.data.peers_path()),
        agent: release::agent(),
    }
}

fn start_gossip(
    listeners: &Listeners,
    storage: &Storage,
    network: &Network,
    meters: &Meters,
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
            .wait_for(|now| *now == Readiness::Ready)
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
    synced: Arc<events::SyncedChain>,
    copier: StateSyncer,
    shutdown: CancellationToken,
    tasks: &mut Tasks,
) -> SyncHandle {
    let (chain, engine) = (copier.chain.clone(), copier.engine.clone());
    let (sync, task) = sync::start(sources, synced.clone(), synced, Some(copier), shutdown);
    tasks.spawn(async { Ok(task.await.context("sync failed")??) });
    tasks.spawn(events::follow(chain, engine, sync.clone()));
    sync
}
