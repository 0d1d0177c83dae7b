//! One run: prepares senders and transactions, submits them, waits for finality, and reports.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use axolotl_client::{
    http::rpc_client,
    json_rpc::{JsonRpcClient, JsonRpcEndpoint},
    options::{advise, check_url},
    output::{self, UsageError},
    registry::{self, rpc_url_of},
};
use axolotl_common::registry_api::{NodeState, StatusResponse};
use axolotl_service::{http_client::TlsTrust, url_secrets};
use tokio::{sync::watch, task::JoinSet};

use super::{
    FindGateway, LoadArgs,
    limit::SignatureLimit,
    load::{BenchTargetNode, OpenLoopSchedule, RunningLoad, StopSignal, stopped},
    plan::TransactionPlan,
    processes::{self, ProcessSampler},
    reads::BenchReadLoad,
    report::{BenchRunReport, SubmissionPace},
    sockets::raise_open_file_limit,
    subscribers::{BlockArrivals, Subscribers},
    treasury::Treasury,
    watch as chain,
    workload::{DeployedWorkload, Workload},
};

/// Most transactions of one run: they are signed and kept in memory beforehand, about 1 KiB each.
const MAX_TRANSACTIONS: usize = 2_000_000;
/// Most transactions of a run in which each creates a contract: these take about 4 KiB each.
const MAX_CREATIONS: usize = 500_000;
/// Most accounts of one run.
const MAX_SENDERS: usize = 10_000;
/// A lower bound on the time to finality. It limits how many transactions a closed loop can use,
/// and so how many must be signed beforehand.
const MIN_TIME_TO_FINALITY: Duration = Duration::from_millis(5);
/// Timeout of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the registry's answer.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);
/// An idle system is polled rarely: answering would be most of its work.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a run that is ended early waits for what it has sent.
const INTERRUPTED_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The system that is measured.
pub(super) struct SystemUnderTest {
    endpoints: Vec<JsonRpcEndpoint>,
    node_clients: Vec<JsonRpcClient>,
    chain_id: u64,
    /// Registry, gateway and nodes that run on this machine, and the bench.
    process_names_and_pids: Vec<(String, u32)>,
    pub(super) signature_limit: SignatureLimit,
    treasury: Treasury,
    deployed_workload: DeployedWorkload,
}

/// Returns the JSON-RPC addresses of the healthy, approved nodes, as this machine reaches them.
fn healthy_rpc_urls(status: &StatusResponse) -> anyhow::Result<Vec<String>> {
    let urls: Vec<String> = status
        .nodes
        .values()
        .filter(|node| node.is_approved_for_seat && node.state == NodeState::Healthy)
        .map(|node| rpc_url_of(node).to_owned())
        .collect();
    ensure!(
        !urls.is_empty(),
        "the registry knows no healthy node; see `axolotl status`"
    );
    Ok(urls)
}

async fn common_chain_id(nodes: &[JsonRpcClient]) -> anyhow::Result<u64> {
    let mut ids = Vec::with_capacity(nodes.len());
    for node in nodes {
        ids.push(node.chain_id().await.map_err(advise)?);
    }
    let first = *ids
        .first()
        .context("no node to use; specify one with --rpc")?;
    if let Some(index) = ids.iter().position(|id| *id != first) {
        bail!(
            "{} is of chain {first}, {} of chain {}; name nodes of one chain",
            nodes[0].redacted_url(),
            nodes[index].redacted_url(),
            ids[index]
        );
    }
    Ok(first)
}

impl SystemUnderTest {
    /// Finds the nodes, measures the signature limit and creates the contracts of the workload.
    ///
    /// # Errors
    /// When the system cannot be reached, or nobody can pay for the run; the message says what to do.
    pub(super) async fn prepare(args: &LoadArgs, gateway_at: FindGateway) -> anyhow::Result<Self> {
        for url in &args.rpc_urls {
            check_url("--rpc", url)?;
        }

        let named_registry = || {
            args.registry.client(
                args.registry
                    .named()
                    .unwrap_or(registry::DEFAULT_REGISTRY_URL),
                None,
            )
        };
        let status = async {
            args.discovered_registry
                .clone()
                .map_or_else(named_registry, Ok)?
                .with_timeout(REGISTRY_TIMEOUT)
                .status()
                .await
        }
        .await;
        let urls = match (&args.rpc_urls[..], &status) {
            ([], Ok(status)) => healthy_rpc_urls(status)?,
            ([], Err(error)) => bail!("{error:#}\nOr specify the nodes: --rpc URL,URL,…"),
            (given_urls, _) => given_urls.to_vec(),
        };

        let token = args.token.read()?;
        let endpoint = |url| JsonRpcEndpoint {
            url,
            token: token.clone(),
        };
        let endpoints: Vec<JsonRpcEndpoint> = urls.into_iter().map(endpoint).collect();
        let client = |endpoint: &JsonRpcEndpoint| {
            rpc_client(
                &endpoint.url,
                TlsTrust::System,
                token.as_ref(),
                CALL_TIMEOUT,
            )
        };
        let nodes: Vec<JsonRpcClient> = endpoints.iter().map(client).collect::<Result<_, _>>()?;
        let chain_id = common_chain_id(&nodes).await?;

        let mut processes = processes::of_nodes(status.as_ref().ok());
        let limit = SignatureLimit::measure(processes.len()).await?;
        processes.extend(processes::registry_of(&processes));
        processes.extend(processes::gateway_among(&args.rpc_urls, gateway_at));
        processes.push((processes::BENCH.to_owned(), std::process::id()));

        let progress = output::spinner(&format!("chain {chain_id}: preparing the workload"));
        let key_file = args.funder_key_file.as_deref();
        let mut treasury = Treasury::open(&nodes[0], chain_id, key_file).await?;
        let send = async |actions| treasury.send(actions).await;
        let deployed_workload =
            DeployedWorkload::deploy(args.workload, args.recipient_count.get(), send).await?;
        progress.finish_and_clear();
        Ok(Self {
            endpoints,
            node_clients: nodes,
            chain_id,
            process_names_and_pids: processes,
            signature_limit: limit,
            treasury,
            deployed_workload,
        })
    }

    /// Runs the workload once.
    ///
    /// # Errors
    /// When the arguments allow no such run, a node fails, or the senders cannot be funded.
    pub(super) async fn run(
        &mut self,
        args: &LoadArgs,
        pace: SubmissionPace,
        duration: Duration,
        interrupt: &mut super::CtrlCHandler,
    ) -> anyhow::Result<BenchRunReport> {
        let batch_size = args.transactions_per_request.get();
        let count = transaction_count(
            args,
            pace,
            duration,
            self.signature_limit.transactions_per_s_per_node,
        )?;
        let senders = sender_count(args, pace, count)?;
        let progress = output::spinner("");
        let show = |text: String| progress.set_message(text);
        let plan = TransactionPlan::prepare(
            &mut self.treasury,
            &self.deployed_workload,
            senders,
            count,
            &show,
        )
        .await?;
        progress.finish_and_clear();

        raise_open_file_limit();
        let target = |endpoint: &JsonRpcEndpoint| {
            if args.websocket {
                Ok(BenchTargetNode::websocket(endpoint, CALL_TIMEOUT))
            } else {
                BenchTargetNode::new(endpoint, CALL_TIMEOUT)
            }
        };
        let targets = self
            .endpoints
            .iter()
            .map(target)
            .collect::<Result<_, _>>()?;
        let load = Arc::new(RunningLoad::new(
            targets,
            plan,
            batch_size,
            args.max_concurrent_requests_per_node.get(),
        ));
        let reads = Arc::new(BenchReadLoad::new(self.deployed_workload.clone()));

        // Start the subscribers, the block watcher and the sampler before the load.
        let arrivals = Arc::new(BlockArrivals::default());
        let subscribers = match args.subscriber_count {
            Some(count) => {
                let connecting = Subscribers::connect(
                    &self.endpoints,
                    count.get(),
                    &self.node_clients[0],
                    &arrivals,
                );
                Some(connecting.await?)
            }
            None => None,
        };
        let first_height = self.node_clients[0].block_number().await? + 1;
        arrivals.start_at(first_height);
        let (end_watching, watching) = watch::channel(false);
        let poll_interval = if count == 0 {
            IDLE_POLL_INTERVAL
        } else {
            args.poll_interval
        };
        let watcher = tokio::spawn(chain::follow(
            self.node_clients[0].clone(),
            Arc::clone(&load),
            Arc::clone(&arrivals),
            first_height,
            poll_interval,
            watching,
        ));
        let mut sampler = ProcessSampler::start(self.process_names_and_pids.clone());

        let stop = interrupt.listen();
        let started_at = Instant::now();
        let generator = LoadGenerator {
            load: Arc::clone(&load),
            reads: Arc::clone(&reads),
            reads_share: args.read_fraction,
            pace,
            batch_size,
            transaction_count: count,
            started_at,
            duration,
        };
        let mut generator = tokio::spawn(generator.run(stop.clone()));

        let bar = output::bar(count as u64);
        let mut tick = tokio::time::interval(processes::SAMPLE_INTERVAL);
        // Wait for the load to end, and then for every accepted transaction to become final.
        let mut ended: Option<LoadEnd> = None;
        loop {
            tokio::select! {
                max_lateness = &mut generator, if ended.is_none() => {
                    ended = Some(LoadEnd {
                        ended_at: Instant::now(),
                        max_schedule_lag: max_lateness.context("the sender task exited early")?,
                        finalised_count: load.book().finalised_count,
                    });
                }
                _ = tick.tick() => {
                    sampler.sample();
                    bar.set_position(load.book().finalised_count as u64);
                    bar.set_message(progress_line(&load, started_at));
                    if ended.is_some() {
                        load.close_gaps().await;
                    }
                }
                () = load.book_changed.notified(), if ended.is_some() => {}
            }

            let drain_timeout = if *stop.borrow() {
                INTERRUPTED_DRAIN_TIMEOUT.min(args.final_drain_timeout)
            } else {
                args.final_drain_timeout
            };
            let is_over = |ended: &LoadEnd| {
                load.book().is_settled() || ended.ended_at.elapsed() >= drain_timeout
            };
            if ended.as_ref().is_some_and(is_over) {
                break;
            }
        }

        let ended = ended.context("the load has not ended")?;
        let finalised = load.book().finalised_count;
        let processes = sampler.finish(finalised);
        end_watching.send_replace(true);
        let blocks = watcher
            .await
            .context("the task that follows the chain exited early")?;
        bar.finish_and_clear();

        let subscribers = match subscribers {
            Some(subscribers) => Some(subscribers.finish(&self.node_clients[0], &arrivals).await?),
            None => None,
        };
        let progress = output::spinner("checking receipts");
        let unfinished = chain::trace(&self.node_clients, &load).await;
        let receipts = chain::check_receipts(&self.node_clients, &load).await;
        progress.finish_and_clear();

        let interrupted = *stop.borrow();
        let book = load.book();
        let seconds = (ended.ended_at - started_at)
            .as_secs_f64()
            .max(f64::MIN_POSITIVE);
        let finalised_per_s = ended.finalised_count as f64 / seconds;
        Ok(BenchRunReport {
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
            offered_count: book.offered_count,
            accepted: book.accepted_count,
            finalised: book.finalised_count,
            unfinished,
            offered_per_s: book.offered_count as f64 / seconds,
            finalised_per_s,
            mgas_per_s: finalised_per_s * blocks.gas_per_transaction() / 1e6,
            signature_limit: self.signature_limit,
            share_of_signature_limit: finalised_per_s
                / self.signature_limit.transactions_per_s_per_node,
            acceptance_latency_ms: book.accept_latencies.percentiles(),
            finality_latency_ms: book.finality_latencies.percentiles(),
            any_outcome_latency_ms: book.outcome_latencies.percentiles(),
            reads: reads.report(),
            subscribers,
            blocks: blocks.block_count,
            transactions_in_block_max: blocks.max_run_transactions_per_block,
            max_schedule_lag_ms: ended.max_schedule_lag.as_secs_f64() * 1e3,
            receipts_checked: receipts.checked,
            receipts_missing_or_failed: receipts.missing_or_failed,
            refusals: book.refusals.by_reason(),
            processes,
            acceptance_and_finality_latencies: [
                book.accept_latencies.clone(),
                book.finality_latencies.clone(),
            ],
        })
    }
}

/// Returns how many transactions a run needs, if the machine can check `checked_per_s` per second.
///
/// # Errors
/// A [`UsageError`] error when the run would have no transactions, or too many.
pub(super) fn transaction_count(
    args: &LoadArgs,
    pace: SubmissionPace,
    duration: Duration,
    checked_per_s: f64,
) -> Result<usize, UsageError> {
    let seconds = duration.as_secs_f64();
    let count = match pace {
        SubmissionPace::Rate(rate) => rate * (1.0 - args.read_fraction) * seconds,
        // Plan as many transactions as could possibly become final, given the shortest time to
        // finality and the signature limit.
        SubmissionPace::InFlight(count) => {
            let turns = seconds / MIN_TIME_TO_FINALITY.as_secs_f64();
            let possible = (count as f64 * turns).min(checked_per_s * seconds);
            possible.max(count as f64)
        }
    };
    let count = count.round();

    let max_count = match args.workload {
        Workload::Create => MAX_CREATIONS,
        _ => MAX_TRANSACTIONS,
    };
    if count > max_count as f64 {
        return Err(UsageError(format!(
            "{count} transactions for {pace} in {seconds} s: at most {max_count} fit in one run; make it shorter"
        )));
    }
    if count < 1.0 && pace != SubmissionPace::Rate(0.0) {
        return Err(UsageError(
            "--rate times --duration is less than one transaction; make one of them larger"
                .to_owned(),
        ));
    }
    Ok(count as usize)
}

/// How the load ended.
struct LoadEnd {
    ended_at: Instant,
    /// The longest delay of the open loop itself.
    max_schedule_lag: Duration,
    /// Transactions that were final when the load ended.
    finalised_count: usize,
}

/// Returns how many accounts send. The number is a multiple of the batch size, so that the same
/// accounts always share a request.
fn sender_count(args: &LoadArgs, pace: SubmissionPace, count: usize) -> anyhow::Result<usize> {
    let batch_size = args.transactions_per_request.get();
    let requested_senders = args.sender_count.map(|senders| senders.get());
    let senders = match pace {
        SubmissionPace::Rate(rate) => requested_senders
            .unwrap_or(((rate / 2.0) as usize).clamp(10, 1_000))
            .min(count),
        SubmissionPace::InFlight(in_flight) => in_flight,
    };
    let senders = senders.next_multiple_of(batch_size);
    ensure!(
        senders <= MAX_SENDERS,
        UsageError(format!("{senders} senders: at most {MAX_SENDERS}"))
    );
    Ok(senders)
}

/// The tasks that send and read.
struct LoadGenerator {
    load: Arc<RunningLoad>,
    reads: Arc<BenchReadLoad>,
    /// Reads among all requests, 0 to 1.
    reads_share: f64,
    pace: SubmissionPace,
    batch_size: usize,
    transaction_count: usize,
    started_at: Instant,
    duration: Duration,
}

impl LoadGenerator {
    /// Sends and reads until the end of the run. Returns the longest delay of the open loop itself.
    async fn run(self, mut stop: StopSignal) -> Duration {
        let end = self.started_at + self.duration;
        match self.pace {
            SubmissionPace::Rate(rate) => {
                let schedule = |share: f64, batch_size| OpenLoopSchedule {
                    started_at: self.started_at,
                    requests_per_s: rate * share,
                    requests_per_batch: batch_size,
                };
                let read_count = (rate * self.reads_share * self.duration.as_secs_f64()) as usize;
                let reading = Arc::clone(&self.reads).open_loop(
                    Arc::clone(&self.load),
                    schedule(self.reads_share, 1),
                    read_count,
                    stop.clone(),
                );
                let sending = Arc::clone(&self.load).open_loop(
                    schedule(1.0 - self.reads_share, self.batch_size),
                    self.transaction_count,
                    stop.clone(),
                );
                let (max_lateness, ()) = tokio::join!(sending, reading);

                // The run lasts its full duration, even if there is nothing more to send.
                tokio::select! {
                    () = tokio::time::sleep_until(end.into()) => {}
                    () = stopped(&mut stop) => {}
                }
                max_lateness
            }
            SubmissionPace::InFlight(in_flight) => {
                let reads_per_transaction = self.reads_share / (1.0 - self.reads_share);
                let mut groups = JoinSet::new();
                for group in 0..in_flight.div_ceil(self.batch_size) {
                    let reads = (Arc::clone(&self.reads), reads_per_transaction);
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
fn progress_line(load: &RunningLoad, started_at: Instant) -> String {
    let book = load.book();
    format!(
        "{:>4} s  offered {}  accepted {}  final {}",
        started_at.elapsed().as_secs(),
        book.offered_count,
        book.accepted_count,
        book.finalised_count
    )
}
