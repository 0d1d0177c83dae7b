//! `axolotl bench`: measures the throughput and latency of a running system.
//!
//! Transactions are signed beforehand, by accounts that the run creates and funds from the
//! development accounts (or from `--funder-key-file`). A transaction counts as final when one node
//! shows a block that contains it, which is when its receipt exists.
//!
//! In an **open loop** (`--rate`), transaction `i` is due at `start + i / rate`, however slow the
//! answers are. Its latency is measured from that moment, so a system cannot hide a stall. In a
//! **closed loop** (`--in-flight`), the next transaction is sent when an earlier one is final.
//!
//! ```text
//! treasury ─▶ workload (contracts) ─▶ plan (signed) ─▶ load ─▶ nodes
//!                                                       │        │
//!                                     report ◀── book ◀─┴─ watch ◀┘
//! ```
//!
//! The bench shares the machine with the nodes that it measures, so the report includes its own CPU
//! time. Each run also measures the *signature limit*: the rate that the machine would reach if the
//! nodes did nothing but check signatures.

mod book;
mod contracts;
pub mod disk;
pub mod fill;
mod highest;
mod latency;
mod limit;
mod load;
mod plan;
mod plot;
mod processes;
mod reads;
mod report;
mod run;
mod search;
mod sockets;
mod subscribers;
mod treasury;
mod watch;
mod workload;

use std::{num::NonZeroUsize, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use axolotl_client::{
    options::{self, OutputArgs, RegistryArgs, RpcTokenArgs},
    output::{self, UsageError},
    registry::RegistryClient,
};
use axolotl_service::user_file::value::list;
use clap::{Args, Subcommand};
use serde::Serialize;

pub use self::{
    highest::{HighestRateReport, RateTrial, find_max},
    latency::LatencyPercentilesMs,
    limit::SignatureLimit,
    processes::{FindGateway, ProcessResourceUsage},
    reads::ReadReport,
    report::{BenchRunReport, SubmissionPace},
    subscribers::SubscriberReport,
    watch::UnfinishedTransactions,
    workload::Workload,
};
use self::{
    load::StopSignal,
    plot::Chart,
    run::{SystemUnderTest, transaction_count},
};

/// Arguments of `axolotl bench`.
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BenchArgs {
    /// Something else than a load.
    #[command(subcommand)]
    pub command: Option<BenchCommand>,
    #[command(flatten)]
    load: LoadArgs,
}

/// What is done instead of measuring.
#[derive(Subcommand, Clone, Debug)]
pub enum BenchCommand {
    /// Generate data directories with many blocks, accounts and storage slots, to measure how cost scales.
    #[command(
        after_help = "Example, a chain of four validators that is eleven days old:
  axolotl bench fill --blocks 1000000 --accounts 500000 --keys chain/node1 chain/node2 chain/node3 chain/node4
  axolotl node --data-dir chain/node1 …                 # each with the others as --bootstrap-peers"
    )]
    Fill(fill::FillArgs),
    /// Show the disk usage of a stopped node, by log and table.
    #[command(after_help = "Example:\n  axolotl bench disk /var/lib/axolotl")]
    Disk(disk::DiskArgs),
}

/// Arguments of a load.
#[derive(Args, Clone, Debug)]
pub struct LoadArgs {
    /// What each transaction does: transfer, transfer-random, erc20, erc20-hot, swap or create; docs/benchmarks.md describes them.
    #[arg(
        long,
        value_enum,
        default_value_t = Workload::Transfer,
        value_name = "NAME",
        hide_possible_values = true
    )]
    pub workload: Workload,
    /// Transactions and reads per second, sent on a fixed schedule (open loop); 0 measures the idle system [default:
    /// 100].
    #[arg(
        id = "rate",
        long = "rate",
        value_name = "N",
        conflicts_with = "in_flight"
    )]
    pub requests_per_s: Option<f64>,
    /// Transactions in flight, the next one sent when one is final (closed loop).
    #[arg(long = "in-flight", value_parser = options::parse_positive, value_name = "N")]
    #[arg(id = "in_flight")]
    pub transactions_in_flight: Option<NonZeroUsize>,
    /// Fraction of reads among all requests, from 0 to 0.99.
    #[arg(
        id = "reads",
        long = "reads",
        default_value_t = 0.0,
        value_name = "SHARE"
    )]
    pub read_fraction: f64,
    /// How long to submit transactions.
    #[arg(long, default_value = "10s", value_parser = options::parse_duration, value_name = "TIME")]
    pub duration: Duration,
    /// Find the highest rate with a p99 time to finality within --max-p99, using runs of --duration that start at --rate.
    #[arg(id = "find_max", long = "find-max", conflicts_with = "in_flight")]
    pub should_find_highest_rate: bool,
    /// The p99 time to finality that --find-max allows.
    #[arg(long = "max-p99", default_value = "200ms", value_parser = options::parse_duration, value_name = "TIME", requires = "find_max")]
    #[arg(id = "max_p99")]
    pub allowed_p99_finality_latency: Duration,
    /// After --find-max, offer 1.5, 2 and 3 times the highest rate, to measure throughput under overload.
    #[arg(id = "overload", long = "overload", requires = "find_max")]
    pub should_measure_overload: bool,
    /// Number of senders in an open loop; by default half the rate, from 10 to 1000.
    #[arg(long = "senders", value_parser = options::parse_positive, value_name = "N", conflicts_with = "in_flight")]
    #[arg(id = "senders")]
    pub sender_count: Option<NonZeroUsize>,
    /// Number of recipients of the workloads erc20 and transfer-random.
    #[arg(long = "holders", default_value = "10000", value_parser = options::parse_positive, value_name = "N")]
    #[arg(id = "holders")]
    pub recipient_count: NonZeroUsize,
    /// Transactions per HTTP request; they are due at the same time.
    #[arg(long = "batch", default_value = "1", value_parser = options::parse_positive, value_name = "N")]
    #[arg(id = "batch")]
    pub transactions_per_request: NonZeroUsize,
    /// Most concurrent requests with transactions to one address; at this limit an open loop falls behind its schedule.
    #[arg(long = "connections", default_value = "256", value_parser = options::parse_positive, value_name = "N")]
    #[arg(id = "connections")]
    pub max_concurrent_requests_per_node: NonZeroUsize,
    /// Send transactions and reads over WebSocket rather than by HTTP requests.
    #[arg(long)]
    pub websocket: bool,
    /// WebSocket clients that subscribe to all logs and new heads meanwhile; each must receive everything once, in order.
    #[arg(long = "subscribers", value_parser = options::parse_positive, value_name = "N")]
    #[arg(id = "subscribers")]
    pub subscriber_count: Option<NonZeroUsize>,
    /// Plot the latencies to this SVG file; with --find-max, also the goodput.
    #[arg(id = "plot", long = "plot", value_name = "FILE")]
    pub plot_output_file: Option<PathBuf>,
    /// JSON-RPC addresses to use instead of the registry's healthy nodes; may be repeated.
    #[arg(id = "rpc", long = "rpc", value_delimiter = ',', value_name = "URL")]
    pub rpc_urls: Vec<String>,
    #[command(flatten)]
    token: RpcTokenArgs,
    #[command(flatten)]
    registry: RegistryArgs,
    /// The registry of the chain that was found, if the nodes are not named.
    #[arg(skip)]
    discovered_registry: Option<RegistryClient>,
    /// File with the secret key (hexadecimal) of the account that funds the senders, for chains
    /// without the development accounts.
    #[arg(long, value_name = "FILE")]
    pub funder_key_file: Option<PathBuf>,
    /// Polling interval when a node has no new block.
    #[arg(long, default_value = "2ms", value_parser = options::parse_duration, value_name = "TIME")]
    pub poll_interval: Duration,
    /// How long to wait for finality after the last transaction is submitted.
    #[arg(long = "drain", default_value = "30s", value_parser = options::parse_duration, value_name = "TIME")]
    #[arg(id = "drain")]
    pub final_drain_timeout: Duration,
    #[command(flatten)]
    output: OutputArgs,
}

/// Transactions per second if `--rate` is not given.
const DEFAULT_RATE: f64 = 100.0;
/// Largest share of reads: a run without a transaction has nothing to read about.
const MAX_READ_SHARE: f64 = 0.99;
/// Exit code of a program that was ended by Ctrl-C, as shells count it.
const EXIT_INTERRUPTED: i32 = 130;

/// Handles Ctrl-C. The first press ends the load early, and the results so far are reported. The
/// second press exits the program.
struct CtrlCHandler {
    stop_sender: tokio::sync::watch::Sender<bool>,
    is_listening: bool,
}

impl CtrlCHandler {
    /// Creates a handler that does not listen yet. Until a load runs there is nothing to report, so
    /// Ctrl-C may end the program as usual.
    fn new() -> Self {
        let (stop, _) = tokio::sync::watch::channel(false);
        Self {
            stop_sender: stop,
            is_listening: false,
        }
    }

    /// Starts listening for Ctrl-C on the first call, and returns the signal that the first press
    /// sets.
    fn listen(&mut self) -> StopSignal {
        if !self.is_listening {
            self.is_listening = true;
            let stop = self.stop_sender.clone();
            tokio::spawn(async move {
                if tokio::signal::ctrl_c().await.is_ok() {
                    stop.send_replace(true);
                    output::note(
                        "stopping with the results so far; press Ctrl-C again to exit immediately",
                    );
                }
                if tokio::signal::ctrl_c().await.is_ok() {
                    std::process::exit(EXIT_INTERRUPTED);
                }
            });
        }
        self.stop_sender.subscribe()
    }
}

/// Runs the bench and prints its report. The exit code is 1 when a transaction that a node accepted
/// did not become final, a checked receipt was missing or failed, or a subscriber missed something.
///
/// # Errors
/// When the system cannot be reached or the senders cannot be funded; the message says what to do.
pub async fn run(
    args: BenchArgs,
    gateway_at: FindGateway,
    locate: &dyn Fn(&RegistryArgs) -> anyhow::Result<RegistryClient>,
) -> anyhow::Result<ExitCode> {
    match &args.command {
        Some(BenchCommand::Fill(args)) => return fill::run(args),
        Some(BenchCommand::Disk(args)) => return disk::run(args),
        None => {}
    }

    let mut args = args.load;
    args.rpc_urls = Vec::from_iter(list(&args.rpc_urls.join(",")).map(str::to_owned));
    args.discovered_registry = args
        .rpc_urls
        .is_empty()
        .then(|| locate(&args.registry))
        .transpose()?;

    let is_clean = if args.should_find_highest_rate {
        let highest = find_max(&args, gateway_at).await?;
        print(&args, &highest, &highest.text())?;
        write_plot(&args, &highest.charts())?;
        highest
            .run_at_highest_rate
            .as_ref()
            .is_some_and(BenchRunReport::is_clean)
    } else {
        let report = measure(&args, gateway_at).await?;
        print(&args, &report, &report.text())?;
        write_plot(&args, &[report.chart()])?;
        report.is_clean()
    };
    Ok(if is_clean {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn print(args: &LoadArgs, report: &impl Serialize, text: &str) -> anyhow::Result<()> {
    if args.output.json {
        output::print_json(report)
    } else {
        output::print(text)
    }
}

fn write_plot(args: &LoadArgs, charts: &[Chart]) -> anyhow::Result<()> {
    let Some(path) = &args.plot_output_file else {
        return Ok(());
    };
    std::fs::write(path, plot::document(charts))
        .with_context(|| format!("--plot {}: cannot be written", path.display()))
}

impl LoadArgs {
    /// Validates `--reads` and `--rate`, and returns the pace at which transactions are submitted.
    fn pace(&self) -> Result<SubmissionPace, UsageError> {
        if !(0.0..=MAX_READ_SHARE).contains(&self.read_fraction) {
            let reads = self.read_fraction;
            return Err(UsageError(format!(
                "--reads {reads}: expected a share from 0 to {MAX_READ_SHARE}"
            )));
        }

        if let Some(count) = self.transactions_in_flight {
            return Ok(SubmissionPace::InFlight(count.get()));
        }

        let rate = self.requests_per_s.unwrap_or(DEFAULT_RATE);
        if !rate.is_finite() || rate < 0.0 {
            return Err(UsageError(format!(
                "--rate {rate}: expected a number from 0"
            )));
        }
        Ok(SubmissionPace::Rate(rate))
    }
}

/// Runs a workload once and returns its report.
///
/// # Errors
/// As [`run`].
pub async fn measure(args: &LoadArgs, gateway_at: FindGateway) -> anyhow::Result<BenchRunReport> {
    let pace = args.pace()?;
    if let SubmissionPace::Rate(_) = pace {
        // Reject an invalid transaction count before anything is sent. A closed loop's count
        // depends on the signature limit, which has not been measured yet.
        transaction_count(args, pace, args.duration, f64::INFINITY)?;
    }

    let mut system = SystemUnderTest::prepare(args, gateway_at).await?;
    let interrupt = &mut CtrlCHandler::new();
    system.run(args, pace, args.duration, interrupt).await
}
