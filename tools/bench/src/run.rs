//! One run: prepares senders and transactions, hands them in, waits until all is final, and reports.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use axolotl_client::{
    http::rpc_client,
    json_rpc::{Endpoint, JsonRpc},
    options::{advise, check_url},
    output::{self, Usage},
    registry::{self, url_of},
};
use axolotl_common::registry_api::{NodeState, StatusResponse};
use axolotl_service::{http_client::Trust, url_secrets};
use tokio::{sync::watch, task::JoinSet};

use super::{
    FindGateway, LoadArgs,
    limit::SignatureLimit,
    load::{Load, Schedule, Stop, Target, stopped},
    plan::Plan,
    processes::{self, Sampler},
    reads::Reads,
    report::{Pace, Report},
    sockets::raise_open_files,
    subscribers::{Arrivals, Subscribers},
    treasury::Treasury,
    watch as chain,
    workload::{Scene, Workload},
};

/// Most transactions of one run: they are signed and kept in memory beforehand, about 1 KiB each.
const MAX_TRANSACTIONS: usize = 2_000_000;
/// The same where each creates a contract: about 4 KiB each.
const MAX_CREATIONS: usize = 500_000;
/// Most accounts of one run.
const MAX_SENDERS: usize = 10_000;
/// Time in which no transaction becomes final: a closed loop needs no more than one in this time for each in flight.
const FASTEST: Duration = Duration::from_millis(5);
/// Timeout of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the registry's answer.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);
/// An idle system is polled rarely: answering would be most of its work.
const IDLE_POLL: Duration = Duration::from_millis(500);
/// How long a run that is ended early waits for what it has sent.
const INTERRUPTED_DRAIN: Duration = Duration::from_secs(2);

/// The system that is measured.
pub(super) struct System {
    endpoints: Vec<Endpoint>,
    nodes: Vec<JsonRpc>,
    chain_id: u64,
    /// Registry, gateway and nodes that run on this machine, and the bench.
    processes: Vec<(String, u32)>,
    pub(super) limit: SignatureLimit,
    treasury: Treasury,
    scene: Scene,
}

/// Returns the JSON-RPC addresses of the healthy, approved nodes, as this machine reaches them.
fn healthy_rpc_urls(status: &StatusResponse) -> anyhow::Result<Vec<String>> {
    let urls: Vec<String> = status
        .nodes
        .values()
        .filter(|node| node.is_approved_for_seat && node.state == NodeState::Healthy)
        .map(|node| url_of(node).to_owned())
        .collect();
    ensure!(
        !urls.is_empty(),
        "the registry knows no healthy node; see `axolotl status`"
    );
    Ok(urls)
}

async fn common_chain_id(nodes: &[JsonRpc]) -> anyhow::Result<u64> {
    let mut ids = Vec::with_capacity(nodes.len());
    for node in nodes {
        ids.push(node.chain_id().await.map_err(advise)?);
    }
    let first = *ids
        .first()
        .context("no node to use; specify one with --rpc")?;
    if let Some(place) = ids.iter().position(|id| *id != first) {
        bail!(
            "{} is of chain {first}, {} of chain {}; name nodes of one chain",
            nodes[0].name(),
            nodes[place].name(),
            ids[place]
        );
    }
    Ok(first)
}

impl System {
    /// Finds the nodes, measures the signature limit and creates the contracts of the workload.
    ///
    /// # Errors
    /// When the system cannot be reached, or nobody can pay for the run; the message says what to do.
    pub(super) async fn prepare(args: &LoadArgs, gateway_at: FindGateway) -> anyhow::Result<Self> {
        for url in &args.rpc {
            check_url("--rpc", url)?;
        }
        let named = || {
            args.registry.client(
                args.registry
                    .named()
                    .unwrap_or(registry::DEFAULT_REGISTRY_URL),
                None,
            )
        };
        let status = async {
            args.found
                .clone()
                .map_or_else(named, Ok)?
                .with_timeout(REGISTRY_TIMEOUT)
                .status()
                .await
        }
        .await;
        let urls = match (&args.rpc[..], &status) {
            ([], Ok(status)) => healthy_rpc_urls(status)?,
            ([], Err(error)) => bail!("{error:#}\nOr specify the nodes: --rpc URL,URL,…"),
            (named, _) => named.to_vec(),
        };
        let token = args.token.read()?;
        let endpoint = |url| Endpoint {
            url,
            token: token.clone(),
        };
        let endpoints: Vec<Endpoint> = urls.into_iter().map(endpoint).collect();
        let client = |endpoint: &Endpoint| {
            rpc_client(&endpoint.url, Trust::System, token.as_ref(), CALL_TIMEOUT)
        };
        let nodes: Vec<JsonRpc> = endpoints.iter().map(client).collect::<Result<_, _>>()?;
        let chain_id = common_chain_id(&nodes).await?;

        let mut processes = processes::of_nodes(status.as_ref().ok());
        let limit = SignatureLimit::measure(processes.len()).await?;
        processes.extend(processes::registry_of(&processes));
        processes.extend(processes::gateway_among(&args.rpc, gateway_at));
        processes.push((processes::BENCH.to_owned(), std::process::id()));

        let progress = output::spinner(&format!("chain {chain_id}: preparing the workload"));
        let key_file = args.funder_key_file.as_deref();
        let mut treasury = Treasury::open(&nodes[0], chain_id, key_file).await?;
        let send = async |actions| treasury.send(actions).await;
        let scene = Scene::set(args.workload, args.holders.get(), send).await?;
        progress.finish_and_clear();
        Ok(Self {
            endpoints,
            nodes,
            chain_id,
            processes,
            limit,
            treasury,
            scene,
        })
    }

    /// Runs the workload once.
    ///
    /// # Errors
    /// When the arguments allow no such run, a node fails, or the senders cannot be funded.
    pub(super) async fn run(
        &mut self,
        args: &LoadArgs,
        pace: Pace,
        duration: Duration,
        interrupt: &mut super::Interrupt,
    ) -> anyhow::Result<Report> {
        let batch = args.batch.get();
        let count = transactions_of(args, pace, duration, self.limit.transactions_per_s)?;
        let senders = senders_of(args, pace, count)?;
        let progress = output::spinner("");
        let show = |text: String| progress.set_message(text);
        let plan = Plan::prepare(&mut self.treasury, &self.scene, senders, count, &show).await?;
        progress.finish_and_clear();

        raise_open_files();
        let target = |endpoint: &Endpoint| match args.websocket {
            true => Ok(Target::websocket(endpoint, CALL_TIMEOUT)),
            false => Target::new(endpoint, CALL_TIMEOUT),
        };
        let targets = self
            .endpoints
            .iter()
            .map(target)
            .collect::<Result<_, _>>()?;
        let load = Arc::new(Load::new(targets, plan, batch, args.connections.get()));
        let reads = Arc::new(Reads::new(self.scene.clone()));
        let arrivals = Arc::new(Arrivals::default());
        let subscribers = match args.subscribers {
            Some(count) => {
                let connecting =
                    Subscribers::connect(&self.endpoints, count.get(), &self.nodes[0], &arrivals);
                Some(connecting.await?)
            }
            None => None,
        };
        let first_height = self.nodes[0].block_number().await? + 1;
        arrivals.start_at(first_height);
        let (end_watching, watching) = watch::channel(false);
        let poll = if count == 0 {
            IDLE_POLL
        } else {
            args.poll_interval
        };
        let watcher = tokio::spawn(chain::follow(
            self.nodes[0].clone(),
            Arc::clone(&load),
            Arc::clone(&arrivals),
            first_height,
            poll,
            watching,
        ));
        let mut sampler = Sampler::start(self.processes.clone());

        let stop = interrupt.listen();
        let started = Instant::now();
        let offering = Offering {
            load: Arc::clone(&load),
            reads: Arc::clone(&reads),
            reads_share: args.reads,
            pace,
            batch,
            count,
            started,
            duration,
        };
        let mut offering = tokio::spawn(offering.run(stop.clone()));
        let bar = output::bar(count as u64);
        let mut tick = tokio::time::interval(processes::SAMPLE_INTERVAL);
        // The load itself, then its end: everything accepted is to become final.
        let mut ended: Option<Ended> = None;
        loop {
            tokio::select! {
                lateness = &mut offering, if ended.is_none() => {
                    ended = Some(Ended {
                        at: Instant::now(),
                        lateness: lateness.context("the sender task exited early")?,
                        finalised: load.book().finalised,
                    });
                }
                _ = tick.tick() => {
                    sampler.sample();
                    bar.set_position(load.book().finalised as u64);
                    bar.set_message(progress_of(&load, started));
                    if ended.is_some() {
                        load.close_gaps().await;
                    }
                }
                () = load.changed.notified(), if ended.is_some() => {}
            }
            let drain = if *stop.borrow() {
                INTERRUPTED_DRAIN.min(args.drain)
            } else {
                args.drain
            };
            let is_over = |ended: &Ended| load.book().is_settled() || ended.at.elapsed() >= drain;
            if ended.as_ref().is_some_and(is_over) {
                break;
            }
        }
        let ended = ended.context("the load has not ended")?;
        let finalised = load.book().finalised;
        let processes = sampler.finish(finalised);
        end_watching.send_replace(true);
        let blocks = watcher
            .await
            .context("the task that follows the chain exited early")?;
        bar.finish_and_clear();

        let subscribers = match subscribers {
            Some(subscribers) => Some(subscribers.finish(&self.nodes[0], &arrivals).await?),
            None => None,
        };
        let progress = output::spinner("checking receipts");
        let unfinished = chain::trace(&self.nodes, &load).await;
        let receipts = chain::check_receipts(&self.nodes, &load).await;
        progress.finish_and_clear();
        let interrupted = *stop.borrow();
        let book = load.book();
        let seconds = (ended.at - started).as_secs_f64().max(f64::MIN_POSITIVE);
        let finalised_per_s = ended.finalised as f64 / seconds;
        Ok(Report {
            version: env!("CARGO_PKG_VERSION"),
            chain_id: self.chain_id,
            rpc_urls: self
                .endpoints
                .iter()
                .map(|node| url_secrets::shown(&node.url))
                .collect(),
            workload: args.workload,
            pace,
            duration_s: seconds,
            interrupted,
            senders,
            offered: book.offered,
            accepted: book.accepted,
            finalised: book.finalised,
            unfinished,
            offered_per_s: book.offered as f64 / seconds,
            finalised_per_s,
            mgas_per_s: finalised_per_s * blocks.gas_per_transaction() / 1e6,
            signature_limit: self.limit,
            of_signature_limit: finalised_per_s / self.limit.transactions_per_s,
            accepted_ms: book.until_accepted.percentiles(),
            final_ms: book.until_final.percentiles(),
            outcome_ms: book.until_outcome.percentiles(),
            reads: reads.report(),
            subscribers,
            blocks: blocks.count,
            transactions_in_block_max: blocks.transactions_max,
            late_ms_max: ended.lateness.as_secs_f64() * 1e3,
            receipts_checked: receipts.checked,
            receipts_bad: receipts.bad,
            refusals: book.refusals.by_reason(),
            processes,
            latencies: [book.until_accepted.clone(), book.until_final.clone()],
        })
    }
}

/// Returns how many transactions a run needs, on a machine that can check so many per second.
///
/// # Errors
/// A [`Usage`] error when they are none, or too many for one run.
pub(super) fn transactions_of(
    args: &LoadArgs,
    pace: Pace,
    duration: Duration,
    checked_per_s: f64,
) -> Result<usize, Usage> {
    let seconds = duration.as_secs_f64();
    let count = match pace {
        Pace::Rate(rate) => rate * (1.0 - args.reads) * seconds,
        // As many as could become final, by the time that each takes and by the signatures.
        Pace::InFlight(count) => {
            let turns = seconds / FASTEST.as_secs_f64();
            let possible = (count as f64 * turns).min(checked_per_s * seconds);
            possible.max(count as f64)
        }
    };
    let count = count.round();
    let most = match args.workload {
        Workload::Create => MAX_CREATIONS,
        _ => MAX_TRANSACTIONS,
    };
    if count > most as f64 {
        return Err(Usage(format!(
            "{count} transactions for {pace} in {seconds} s: at most {most} fit in one run; make it shorter"
        )));
    }
    if count < 1.0 && pace != Pace::Rate(0.0) {
        return Err(Usage(
            "--rate times --duration is less than one transaction; make one of them larger"
                .to_owned(),
        ));
    }
    Ok(count as usize)
}

/// How the load ended.
struct Ended {
    at: Instant,
    /// The longest delay of the open loop itself.
    lateness: Duration,
    /// Transactions that were final then.
    finalised: usize,
}

/// Returns how many accounts send: a multiple of the transactions in one request, so that the same ones always send
/// together.
fn senders_of(args: &LoadArgs, pace: Pace, count: usize) -> anyhow::Result<usize> {
    let (batch, named) = (args.batch.get(), args.senders.map(|senders| senders.get()));
    let senders = match pace {
        Pace::Rate(rate) => named
            .unwrap_or(((rate / 2.0) as usize).clamp(10, 1_000))
            .min(count),
        Pace::InFlight(in_flight) => in_flight,
    };
    let senders = senders.next_multiple_of(batch);
    ensure!(
        senders <= MAX_SENDERS,
        Usage(format!("{senders} senders: at most {MAX_SENDERS}"))
    );
    Ok(senders)
}

/// The tasks that send and read.
struct Offering {
    load: Arc<Load>,
    reads: Arc<Reads>,
    /// Reads among all requests, 0 to 1.
    reads_share: f64,
    pace: Pace,
    batch: usize,
    count: usize,
    started: Instant,
    duration: Duration,
}

impl Offering {
    /// Sends and reads until the end of the run. Returns the longest delay of the open loop itself.
    async fn run(self, mut stop: Stop) -> Duration {
        let end = self.started + self.duration;
        match self.pace {
            Pace::Rate(rate) => {
                let schedule = |share: f64, batch| Schedule {
                    started: self.started,
                    rate: rate * share,
                    batch,
                };
                let count = (rate * self.reads_share * self.duration.as_secs_f64()) as usize;
                let reading = Arc::clone(&self.reads).open_loop(
                    Arc::clone(&self.load),
                    schedule(self.reads_share, 1),
                    count,
                    stop.clone(),
                );
                let sending = Arc::clone(&self.load).open_loop(
                    schedule(1.0 - self.reads_share, self.batch),
                    self.count,
                    stop.clone(),
                );
                let (lateness, ()) = tokio::join!(sending, reading);
                tokio::select! {
                    () = tokio::time::sleep_until(end.into()) => {}
                    () = stopped(&mut stop) => {}
                }
                lateness
            }
            Pace::InFlight(in_flight) => {
                let reads_each = self.reads_share / (1.0 - self.reads_share);
                let mut groups = JoinSet::new();
                for group in 0..in_flight.div_ceil(self.batch) {
                    let reads = (Arc::clone(&self.reads), reads_each);
                    let load = Arc::clone(&self.load);
                    groups.spawn(load.closed_loop(group, end, reads, stop.clone()));
                }
                groups.join_all().await;
                Duration::ZERO
            }
        }
    }
}

/// Returns one line about the progress of a run.
fn progress_of(load: &Load, started: Instant) -> String {
    let book = load.book();
    format!(
        "{:>4} s  offered {}  accepted {}  final {}",
        started.elapsed().as_secs(),
        book.offered,
        book.accepted,
        book.finalised
    )
}
