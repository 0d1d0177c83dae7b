//! The composition root: assembles the node, and shuts it down.
//!
//! ```text
//! data directory ─▶ key, volume, incarnation
//!       │
//!       ├─▶ genesis: on disk, from GENESIS_FILE, or from the registry (which forms it once)
//!       ├─▶ chain: block log, state store, replay
//!       ├─▶ network ──▶ engine, chain sync, transactions   (events, one task)
//!       ├─▶ admission: who may connect                      (epoch + signed lists + configuration)
//!       └─▶ JSON-RPC, heartbeats, control stream
//! ```
//!
//! A critical task that ends ends the process. SIGTERM and SIGINT: unready, pass on the lead and what clients
//! sent, stop voting, flush, leave the marker of a clean exit; at most 8 s.

mod admission;
mod events;
mod genesis;
mod rpc_node;
mod server_runtime;
mod state;

use std::{
    io::ErrorKind,
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail};
use axolotl_chain::Chain;
use axolotl_common::ProcessId;
use axolotl_consensus::agent::Unfitness;
use axolotl_ledger::ChainSpec;
use axolotl_metrics::{Catalog, spans::Spans};
use axolotl_network::{Network, NetworkConfig};
use axolotl_rpc::{RpcContext, RpcMetrics};
use axolotl_service::{control_socket, http_server, password, signals, watchdog::Watchdog};
use axolotl_storage::{ConsensusLog, DataDir, data_dir::CONFLICT_RECORD, record_log::OpenReport};
use axolotl_txpool::{JournalOptions, TxPool, TxPoolLimits};
use futures::future::BoxFuture;
use prometheus_client::registry::Registry as MetricsRegistry;
use tokio::{net::TcpListener, runtime::Handle, sync::watch};
use tokio_util::sync::CancellationToken;

use self::rpc_node::RpcNode;
use crate::{
    admin::{self, Readiness, Starting},
    backfill,
    catch_up::Pace,
    config::Config,
    history::History,
    metrics::Metrics,
    node::Node,
    pool_sync, prune,
    registry_link::{
        Identity, ObeyedAuthority, RegistryLink, directives::last_directive, drain,
        peers::PeerList, reports::Report,
    },
    release,
    resources::ResourceMeter,
    scrub,
    tasks::Tasks,
    traces, vote_paths,
};
use axolotl_engine::{
    engine::{Engine, EngineMetrics, EngineParts, HANDOVER_TIMEOUT, StatusBook},
    sync::{self, Copier, SyncHandle, Trust},
    transactions::{self, Readmission},
};

/// Longest time that an orderly shutdown may take.
const SHUTDOWN_MAX: Duration = Duration::from_secs(8);

/// Time for which the end of a task waits for an earlier error of the engine.
const REASON_WAIT: Duration = Duration::from_millis(500);

/// Runs a node until it is stopped.
///
/// # Errors
/// When the node cannot start or continue; the message names the cause and the remedy.
pub fn run(config: Config) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async {
        let shutdown = CancellationToken::new();
        stop_on_signals(shutdown.clone())?;
        let outcome = start(config, shutdown.clone()).await;
        shutdown.cancel();
        outcome
    })
}

fn stop_on_signals(shutdown: CancellationToken) -> anyhow::Result<()> {
    let requested = signals::stop_requested().context("cannot install signal handlers")?;
    tokio::spawn(async move {
        requested.await;
        tracing::info!("shutdown requested");
        shutdown.cancel();
    });
    Ok(())
}

/// Notifies systemd while the consensus thread responds and the locks behind the node's status can be taken.
fn watchdog(node: Arc<OnceLock<Arc<Node>>>) -> Watchdog {
    Watchdog::start(move || {
        let started = node.get().cloned();
        async move {
            let node = started?;
            node.engine.ping().await;
            Some(node.status())
        }
    })
}

/// Returns the error for an address that cannot be listened on.
fn taken(
    what: &'static str,
    address: std::net::SocketAddr,
    flag: &'static str,
) -> impl FnOnce(std::io::Error) -> anyhow::Error {
    move |error| {
        let advice = match error.kind() {
            ErrorKind::AddrNotAvailable => {
                "BIND_ADDR is not an address of this machine; 0.0.0.0 listens on all interfaces"
                    .into()
            }
            ErrorKind::PermissionDenied => {
                format!("Choose another {flag}: this user may not listen on it")
            }
            _ => format!("is another node running? Choose another {flag}"),
        };
        anyhow::anyhow!("{what} cannot listen on {address}: {error}; {advice}")
    }
}

async fn start(config: Config, shutdown: CancellationToken) -> anyhow::Result<()> {
    let began = SystemTime::now();
    let mut data = {
        // Not kept for longer than it takes to read the key.
        let password = password::of_keys(config.key_password_file.as_deref())?;
        let password = password.as_ref().map(|password| password.as_str());
        DataDir::open_with(&config.data_dir, password)?
    };
    let key = data.key().clone();
    tracing::info!(
        peer_id = %key.public().peer_id(), volume = %data.volume_id(), incarnation = data.incarnation(),
        version = env!("CARGO_PKG_VERSION"), "node starting"
    );
    // The end of any of these ends the process.
    let mut critical = Tasks::default();

    // Probes are answered from the first moment on.
    let (readiness, ready) = watch::channel(Readiness::Starting(Starting::JustStarted));
    let status: Arc<OnceLock<Arc<Node>>> = Arc::new(OnceLock::new());
    let _watchdog = watchdog(Arc::clone(&status));
    let http = http_server::bind(config.http).map_err(taken(
        "the node's HTTP server",
        config.http,
        "HTTP_PORT",
    ))?;
    let rpc_listener =
        http_server::bind(config.rpc).map_err(taken("JSON-RPC", config.rpc, "RPC_PORT"))?;
    // The network uses this port later. A conflict is reported now, before the registry counts on
    // this node. For PORT=0 the system chooses here, because the port is advertised before the
    // network starts.
    let p2p = TcpListener::bind(config.p2p)
        .await
        .map_err(taken("libp2p", config.p2p, "PORT"))?
        .local_addr()?;
    let http_address = http.local_addr()?;
    tracing::info!(address = %http_address, "HTTP server is listening");
    let rpc_address = rpc_listener.local_addr()?;
    let metrics: Arc<OnceLock<Arc<Metrics>>> = Arc::new(OnceLock::new());
    let own = {
        let (node, metrics) = (Arc::clone(&status), Arc::clone(&metrics));
        let source: admin::StatusSource = Arc::new(move || node.get().map(|node| node.status()));
        let sampled = Arc::clone(&status);
        let text: admin::MetricsSource = Arc::new(move || {
            let sample = sampled.get().map(|node| node.sample());
            metrics
                .get()
                .map_or_else(String::new, |metrics| metrics.text(sample.as_ref()))
        });
        let (ready, shutdown) = (ready.clone(), shutdown.clone());
        let read_token = config.read_token.clone();
        // Its user reads without a token.
        let own = admin::router(ready.clone(), Arc::clone(&source), Arc::clone(&text), None);
        critical.spawn(async move {
            let routes = admin::router(ready, source, text, read_token);
            let serve = |listener| Ok(admin::server().serve(listener, routes, shutdown));
            let server = server_runtime::run("http", 1, http, serve);
            server.await.context("the node's HTTP server failed")
        });
        own
    };

    let me = Identity {
        key: key.clone(),
        volume_id: data.volume_id(),
        incarnation: data.incarnation(),
        process: ProcessId::generate(),
        http_url: format!("http://{}:{}", config.advertise_host, http_address.port()),
        rpc_url: format!(
            "{}://{}:{}",
            if config.rpc_tls.is_some() {
                "https"
            } else {
                "http"
            },
            config.advertise_host,
            rpc_address.port()
        ),
        address: multiaddr(&config.advertise_host, p2p.port()),
    };
    let registry = match &config.registry {
        Some(settings) => Some(RegistryLink::new(settings, &config, me.clone())?),
        None => None,
    };
    let own = own.merge(drain::route(registry.as_ref(), Arc::clone(&status)));
    let control = control_socket::serve(data.path().to_owned(), own, shutdown.clone());
    critical.spawn(async {
        control.await;
        Ok(())
    });

    let Some(genesis::Obtained {
        head,
        label,
        loading,
    }) = genesis::obtain(&config, &mut data, registry.as_ref(), &readiness, &shutdown).await?
    else {
        return finish(&data);
    };
    let data = Arc::new(data);
    let spec = ChainSpec::with_state_root(head.document, head.state_root)?;
    genesis::warn_about(&spec, head.funds.has_dev_accounts);
    let replaying = Starting::ReplayingBlocks { done: 0, total: 0 };
    readiness.send_replace(Readiness::Starting(replaying));
    let opened = state::open_chain(&config, &spec, &data, loading, &readiness, &shutdown).await?;
    let Some(chain) = opened else {
        return finish(&data);
    };
    genesis::check_trusted(&chain, config.trusted_block)?;
    let (log, report) = ConsensusLog::open(&data.consensus_dir())?;
    let unfit = fitness(&data, &report)?;
    if let Some(reason) = &unfit {
        tracing::error!(%reason, code = reason.code(), "this node follows the chain without voting; wipe its data directory to let it rejoin");
    }
    readiness.send_replace(Readiness::Starting(Starting::ReadingJournal));
    let (txpool, readmission) = open_pool(&config, &data, &chain).await?;

    let generation = last_directive(&data)?.generation;
    let authority = ObeyedAuthority::of(&spec.genesis, generation)
        .map(|authority| authority.following(chain.subscribe()));
    if let Some(registry) = &registry {
        let genesis = &spec.genesis;
        let progress = (&readiness, &shutdown);
        let alone = registry.await_own_key(&label, genesis, authority.as_ref(), progress);
        let alone = alone.await;
        if !matches!(alone, Ok(true)) {
            stop(critical, None, chain, txpool).await;
            alone?;
            return finish(&data);
        }
    }
    let mut metrics_registry = MetricsRegistry::default();
    let book = StatusBook::default();
    let (network, network_events, network_task) = Network::start(
        NetworkConfig {
            key: key.clone(),
            chain: spec.chain,
            listen: p2p,
            advertise: vec![me.address.clone()],
            // Gossip cannot change its bound while it runs; consensus applies the limit of each height.
            max_block_bytes: axolotl_ledger::params::bytes(spec.block_bytes_ceiling()),
            book: Some(data.peers_path()),
            agent: release::agent(),
        },
        events::status_source(chain.clone(), Arc::clone(&book)),
        &mut metrics_registry,
    )
    .await
    .context("cannot start the network; is another node running? Choose another PORT")?;
    critical.spawn(async move { network_task.await.context("the network failed") });
    let spans = match &config.traces {
        Some(traces) => Spans::new(traces.share),
        None => Spans::default(),
    };
    let engine_metrics = EngineMetrics::default().traced_by(spans.clone());
    let rpc_metrics = RpcMetrics::default().traced_by(spans.clone());
    {
        let mut catalog = Catalog::new(&mut metrics_registry);
        txpool.counters().declare(&mut catalog);
        chain.metrics().declare(&mut catalog);
        engine_metrics.declare(&mut catalog);
        rpc_metrics.declare(&mut catalog);
        spans.declare(&mut catalog);
        if let Some(tls) = &config.rpc_tls {
            tls.expiry().declare(&mut catalog);
        }
    }
    drop(metrics.set(Metrics::new(metrics_registry, data.path().to_owned())));
    for peer in &config.bootstrap_peers {
        network.dial(peer).await?;
    }

    let (finality, reads) = (
        engine_metrics.finality().clone(),
        rpc_metrics.reads().clone(),
    );
    let commits = engine_metrics.commits().clone();
    // Consensus goes on until the lead is passed on, when the rest already stops.
    let deciding = CancellationToken::new();
    let (engine, engine_end) = Engine::start(
        EngineParts {
            key: key.clone(),
            chain: chain.clone(),
            txpool: txpool.clone(),
            log,
            network: network.clone(),
            incarnation: data.incarnation(),
            unfit,
            volume: data.volume_id(),
            book,
            data: Arc::clone(&data),
            generation: authority
                .as_ref()
                .map_or_else(Arc::default, ObeyedAuthority::watch),
            metrics: engine_metrics,
        },
        deciding.clone(),
    )?;
    let deciding = deciding.drop_guard();
    let (transactions, transaction_tasks) = transactions::new(
        chain.clone(),
        txpool.clone(),
        network.clone(),
        spans.clone(),
    );
    let caught_up = {
        let mut readiness = readiness.subscribe();
        async move {
            let ready = readiness
                .wait_for(|readiness| *readiness == Readiness::Ready)
                .await;
            if ready.is_err() {
                tracing::debug!("the node ended before it had caught up");
            }
        }
    };
    critical.spawn(async move {
        transaction_tasks.run(readmission, caught_up).await;
        Ok(())
    });
    let synced = Arc::new(events::SyncedChain {
        chain: chain.clone(),
        engine: engine.clone(),
    });
    let trust = Trust::new(config.trusted_block, registry.is_some());
    let copier = Copier {
        chain: chain.clone(),
        engine: engine.clone(),
        mode: config.sync,
        trust: trust.clone(),
    };
    let (sync, sync_task) = sync::start(
        network.clone(),
        synced.clone(),
        synced,
        Some(copier),
        shutdown.clone(),
    );
    critical.spawn(async move { Ok(sync_task.await.context("sync failed")??) });
    critical.spawn(events::follow(chain.clone(), engine.clone(), sync.clone()));

    let (history, history_requests) = History::open(config.retention, Arc::clone(&data));
    let node = Arc::new(Node {
        label: watch::Sender::new(label.clone()),
        volume_id: data.volume_id(),
        incarnation: data.incarnation(),
        key: key.public(),
        chain: chain.clone(),
        txpool: txpool.clone(),
        network: network.clone(),
        engine: engine.clone(),
        sync: sync.clone(),
        trust,
        history,
        keeps_all_state: config.lookups.is_archive(),
        data: Arc::clone(&data),
        pace: Pace::default(),
        pool_epoch: watch::Sender::default(),
        resources: ResourceMeter::new(data.path().to_owned(), finality, reads),
        commits,
    });
    drop(status.set(Arc::clone(&node)));
    if let Some(settings) = &config.traces {
        let (node, ready) = (Arc::clone(&node), ready.clone());
        critical.spawn(traces::run(&settings.endpoint, spans, node, began, ready)?);
    }

    let dispatch = events::Dispatch {
        engine: engine.clone(),
        transactions: transactions.clone(),
        sync,
        network: network.clone(),
        serving: Arc::new(tokio::sync::Semaphore::new(events::LOCKED_SERVED_MAX)),
    };
    critical.spawn(dispatch.run(network_events));
    critical.spawn(pool_sync::run(
        Arc::clone(&node),
        transactions.clone(),
        readiness.subscribe(),
    ));
    let orders = match &registry {
        Some(registry) => registry.directive_context(authority.as_ref(), &data)?,
        None => None,
    };
    let peers = Arc::new(PeerList::open(Arc::clone(&data), orders.as_ref()));
    critical.spawn(admission::run(admission::Admission {
        chain: chain.clone(),
        network: network.clone(),
        registered: peers.subscribe(),
        configured: admission::configured(&config)?,
    }));
    let link = registry.clone();
    // Cancelled when every call of a client is answered.
    let answered = CancellationToken::new();
    if let Some(registry) = registry {
        critical.spawn(registry.report(Report {
            node: Arc::clone(&node),
            peers,
            orders,
            consensus_timeout: config.consensus_timeout,
            data: Arc::clone(&data),
            shutdown: shutdown.clone(),
        }));
    }
    {
        let context = RpcContext {
            chain: chain.clone(),
            txpool,
            node: Arc::new(RpcNode {
                node: Arc::clone(&node),
                transactions,
                authority,
            }),
            limits: config.rpc_limits.clone(),
            origins: config.rpc_origins.clone(),
            access: config.rpc_access.clone(),
            metrics: rpc_metrics,
        };
        let (tls, shutdown) = (config.rpc_tls.clone(), shutdown.clone());
        let serve = |listener| axolotl_rpc::serve(listener, tls, context, shutdown);
        let threads = Handle::current().metrics().num_workers();
        let server = server_runtime::run("json-rpc", threads, rpc_listener, serve);
        let serving = answered.clone().drop_guard();
        critical.spawn(async {
            let outcome = server.await.context("JSON-RPC failed");
            drop(serving);
            outcome
        });
    }
    critical.spawn(vote_paths::run(Arc::clone(&node)));
    critical.spawn(backfill::run(Arc::clone(&node)));
    critical.spawn(state::build_missing(
        Arc::clone(&node),
        Arc::clone(&data),
        link,
    ));
    critical.spawn(prune::run(Arc::clone(&node), history_requests));
    let scrub = scrub::run(chain.clone(), network, data.clone(), config.scrub_interval);
    critical.spawn(scrub);
    critical.spawn(scrub::watch_store(chain.clone()));
    critical.spawn(events::readiness(Arc::clone(&node), readiness.clone()));
    tracing::info!(node = %label, rpc = %rpc_address, height = chain.head().header.number, "node is up");

    let mut engine_end = std::pin::pin!(wait_for(engine_end));
    let outcome = tokio::select! {
        biased;
        () = shutdown.cancelled() => Ok(()),
        ended = &mut engine_end => ended,
        Some(ended) = critical.join_next() => {
            let error = match ended {
                Ok(Ok(())) => anyhow::anyhow!("a task of the node exited unexpectedly"),
                Ok(Err(error)) => error,
                Err(error) => error.into(),
            };
            // Tasks that depend on the engine end with it: then the engine's error is the one to
            // report.
            match tokio::time::timeout(REASON_WAIT, engine_end).await {
                Ok(Err(reason)) => Err(reason),
                _ => Err(error),
            }
        },
    };
    readiness.send_replace(Readiness::Stopping);
    shutdown.cancel();
    if outcome.is_ok() {
        let settled = async {
            answered.cancelled().await;
            node.clients_settled().await;
        };
        let settled = tokio::time::timeout(HANDOVER_TIMEOUT, settled);
        let ((), settled) = tokio::join!(node.engine.hand_over(), settled);
        if settled.is_err() {
            tracing::info!(
                "some client transactions are not in a block yet; leaving them to the other nodes"
            );
        }
    }
    drop(deciding);
    stop(critical, Some(&node.sync), chain, node.txpool.clone()).await;
    outcome?;
    finish(&data)
}

async fn wait_for(
    end: tokio::sync::oneshot::Receiver<Result<(), axolotl_engine::engine::EngineError>>,
) -> anyhow::Result<()> {
    match end.await {
        Ok(outcome) => outcome.context("consensus cannot continue"),
        Err(_) => bail!("the engine thread exited"),
    }
}

/// Ends tasks, then writes a checkpoint so that the next start has nothing to replay.
async fn stop(mut critical: Tasks, sync: Option<&SyncHandle>, chain: Chain, txpool: TxPool) {
    let orderly = async {
        if let Some(sync) = sync {
            sync.ended().await;
        }
        critical.shutdown().await;
        let close = move || {
            if let Err(error) = txpool.flush() {
                tracing::warn!(%error, "the transaction journal lacks the most recent transactions");
            }
            chain.close()
        };
        match tokio::task::spawn_blocking(close).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "no checkpoint was written; the next start replays blocks");
            }
            Err(error) => {
                tracing::warn!(%error, "no checkpoint was written; the next start replays blocks");
            }
        }
    };
    let most = SHUTDOWN_MAX.saturating_sub(HANDOVER_TIMEOUT);
    if tokio::time::timeout(most, orderly).await.is_err() {
        tracing::warn!("graceful shutdown timed out; the next start replays blocks");
    }
}

/// Writes the marker that distinguishes a clean exit from a crash.
fn finish(data: &DataDir) -> anyhow::Result<()> {
    data.mark_stopped()?;
    tracing::info!("stopped");
    Ok(())
}

/// Opens the pool, and adds the transactions of its journal, on the blocking pool: senders are
/// recovered.
async fn open_pool(
    config: &Config,
    data: &DataDir,
    chain: &Chain,
) -> anyhow::Result<(TxPool, Readmission)> {
    let limits = TxPoolLimits {
        max_count: config.mempool_max_transactions,
        max_per_sender: config.mempool_max_per_sender,
        ..TxPoolLimits::default()
    };
    let (path, chain) = (data.pool_journal_path(), chain.clone());
    let opened = tokio::task::spawn_blocking(move || {
        let spec = Arc::clone(chain.spec());
        let (txpool, recovered) = TxPool::open(spec, limits, &path, JournalOptions::default());
        let readmission = Readmission::begin(&chain, &txpool, recovered);
        (txpool, readmission)
    });
    opened.await.context("the pool cannot be opened")
}

/// The libp2p address of a host name or an IP address.
fn multiaddr(host: &str, port: u16) -> String {
    match host.parse() {
        Ok(std::net::IpAddr::V4(ip)) => format!("/ip4/{ip}/tcp/{port}"),
        Ok(std::net::IpAddr::V6(ip)) => format!("/ip6/{ip}/tcp/{port}"),
        Err(_) => format!("/dns4/{host}/tcp/{port}"),
    }
}

/// Why this node must not vote in any epoch: its log is not the one that belongs to its key, or lost
/// records, or its chain contradicts a record of the authority. Whether an epoch names this volume is for
/// consensus to see, epoch by epoch.
fn fitness(data: &DataDir, report: &OpenReport) -> anyhow::Result<Option<Unfitness>> {
    Ok(if !data.log_matches_volume() {
        Some(Unfitness::MissingLog)
    } else if !report.damage.is_empty() {
        Some(Unfitness::DamagedLog)
    } else {
        let conflict = data.record(CONFLICT_RECORD)?;
        conflict.map(|why| Unfitness::Conflict {
            detail: String::from_utf8_lossy(&why).into_owned(),
        })
    })
}
