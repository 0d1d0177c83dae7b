//! `axolotl bench`: measures the throughput and latency of a running system.
//!
//! Transactions are signed beforehand, by accounts that the run creates and funds from the development accounts (or
//! from `--funder-key-file`). In an **open loop** (`--rate`), transaction `i` is due at `start + i / rate`, no matter how
//! slow the answers are, and its latency is measured from that moment, so that a system that stalls cannot hide it. In a
//! **closed loop** (`--in-flight`), the next transaction is sent when one is final. A transaction counts as final when
//! one node shows a block with it, which is when its receipt exists.
//!
//! ```text
//! treasury ─▶ workload (contracts) ─▶ plan (signed) ─▶ load ─▶ nodes
//!                                                       │        │
//!                                     report ◀── book ◀─┴─ watch ◀┘
//! ```
//!
//! The bench shares the machine with the nodes that it measures; its own CPU time is in the report. What the machine
//! could do at most, the signature limit, is measured in the same run.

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

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::Context;
use axolotl_client::{
    options::{self, OutputArgs, RegistryArgs, RpcTokenArgs},
    output::{self, Usage},
    registry::RegistryClient,
};
use axolotl_service::user_file::value::list;
use clap::{Args, Subcommand};
use serde::Serialize;

pub use self::{
    highest::{Highest, RateTrial, find_max},
    latency::Percentiles,
    limit::SignatureLimit,
    processes::{FindGateway, ProcessUse},
    reads::ReadReport,
    report::{Pace, Report},
    subscribers::SubscriberReport,
    watch::Unfinished,
    workload::Workload,
};
use self::{
    load::Stop,
    plot::Chart,
    run::{System, transactions_of},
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
    #[arg(long, value_name = "N", conflicts_with = "in_flight")]
    pub rate: Option<f64>,
    /// Transactions in flight, the next one sent when one is final (closed loop).
    #[arg(long, value_parser = options::count, value_name = "N")]
    pub in_flight: Option<NonZeroUsize>,
    /// Fraction of reads among all requests, from 0 to 0.99.
    #[arg(long, default_value_t = 0.0, value_name = "SHARE")]
    pub reads: f64,
    /// How long to submit transactions.
    #[arg(long, default_value = "10s", value_parser = options::time, value_name = "TIME")]
    pub duration: Duration,
    /// Find the highest rate with a p99 time to finality within --max-p99, using runs of --duration that start at --rate.
    #[arg(long, conflicts_with = "in_flight")]
    pub find_max: bool,
    /// The p99 time to finality that --find-max allows.
    #[arg(long, default_value = "200ms", value_parser = options::time, value_name = "TIME", requires = "find_max")]
    pub max_p99: Duration,
    /// After --find-max, offer 1.5, 2 and 3 times the highest rate, to measure throughput under overload.
    #[arg(long, requires = "find_max")]
    pub overload: bool,
    /// Number of senders in an open loop; by default half the rate, from 10 to 1000.
    #[arg(long, value_parser = options::count, value_name = "N", conflicts_with = "in_flight")]
    pub senders: Option<NonZeroUsize>,
    /// Number of recipients of the workloads erc20 and transfer-random.
    #[arg(long, default_value = "10000", value_parser = options::count, value_name = "N")]
    pub holders: NonZeroUsize,
    /// Transactions per HTTP request; they are due at the same time.
    #[arg(long, default_value = "1", value_parser = options::count, value_name = "N")]
    pub batch: NonZeroUsize,
    /// Most concurrent requests with transactions to one address; at this limit an open loop falls behind its schedule.
    #[arg(long, default_value = "256", value_parser = options::count, value_name = "N")]
    pub connections: NonZeroUsize,
    /// Send transactions and reads over WebSocket rather than by HTTP requests.
    #[arg(long)]
    pub websocket: bool,
    /// WebSocket clients that subscribe to all logs and new heads meanwhile; each must receive everything once, in order.
    #[arg(long, value_parser = options::count, value_name = "N")]
    pub subscribers: Option<NonZeroUsize>,
    /// Plot the latencies to this SVG file; with --find-max, also the goodput.
    #[arg(long, value_name = "FILE")]
    pub plot: Option<PathBuf>,
    /// JSON-RPC addresses to use instead of the registry's healthy nodes; may be repeated.
    #[arg(long, value_delimiter = ',', value_name = "URL")]
    pub rpc: Vec<String>,
    #[command(flatten)]
    token: RpcTokenArgs,
    #[command(flatten)]
    registry: RegistryArgs,
    /// The registry of the chain that was found, if the nodes are not named.
    #[arg(skip)]
    found: Option<RegistryClient>,
    /// File with the secret key (hexadecimal) of the account that funds the senders, for chains
    /// without the development accounts.
    #[arg(long, value_name = "FILE")]
    pub funder_key_file: Option<PathBuf>,
    /// Polling interval when a node has no new block.
    #[arg(long, default_value = "2ms", value_parser = options::time, value_name = "TIME")]
    pub poll_interval: Duration,
    /// How long to wait for finality after the last transaction is submitted.
    #[arg(long, default_value = "30s", value_parser = options::time, value_name = "TIME")]
    pub drain: Duration,
    #[command(flatten)]
    output: OutputArgs,
}

/// Transactions per second when none are named.
const DEFAULT_RATE: f64 = 100.0;
/// Largest share of reads: a run without a transaction has nothing to read about.
const MAX_READS: f64 = 0.99;
/// Exit code of a program that was ended by Ctrl-C, as shells count it.
const EXIT_INTERRUPTED: i32 = 130;

/// Ctrl-C: once, the load ends early, and what it has measured is reported; twice, the program ends.
struct Interrupt {
    stop: tokio::sync::watch::Sender<bool>,
    listens: bool,
}

impl Interrupt {
    /// Returns one that does not listen yet: until a load runs there is nothing to report, and Ctrl-C ends the program.
    fn new() -> Self {
        let (stop, _) = tokio::sync::watch::channel(false);
        let listens = false;
        Self { stop, listens }
    }

    /// Listens from now on.
    fn listen(&mut self) -> Stop {
        if !std::mem::replace(&mut self.listens, true) {
            let stop = self.stop.clone();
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
        self.stop.subscribe()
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
    args.rpc = Vec::from_iter(list(&args.rpc.join(",")).map(str::to_owned));
    args.found = args
        .rpc
        .is_empty()
        .then(|| locate(&args.registry))
        .transpose()?;
    let is_clean = if args.find_max {
        let highest = find_max(&args, gateway_at).await?;
        print(&args, &highest, &highest.text())?;
        write_plot(&args, &highest.charts())?;
        highest.report.as_ref().is_some_and(Report::is_clean)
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
    let write = |path: &Path| {
        std::fs::write(path, plot::document(charts))
            .with_context(|| format!("--plot {}: cannot be written", path.display()))
    };
    args.plot.as_deref().map_or(Ok(()), write)
}

impl LoadArgs {
    /// Returns how transactions are handed in.
    fn pace(&self) -> Result<Pace, Usage> {
        if !(0.0..=MAX_READS).contains(&self.reads) {
            let reads = self.reads;
            return Err(Usage(format!(
                "--reads {reads}: expected a share from 0 to {MAX_READS}"
            )));
        }
        let rate = match (self.in_flight, self.rate) {
            (Some(count), _) => return Ok(Pace::InFlight(count.get())),
            (None, rate) => rate.unwrap_or(DEFAULT_RATE),
        };
        if !rate.is_finite() || rate < 0.0 {
            return Err(Usage(format!("--rate {rate}: expected a number from 0")));
        }
        Ok(Pace::Rate(rate))
    }
}

/// Runs a workload once and returns its report.
///
/// # Errors
/// As [`run`].
pub async fn measure(args: &LoadArgs, gateway_at: FindGateway) -> anyhow::Result<Report> {
    let pace = args.pace()?;
    if let Pace::Rate(_) = pace {
        // Found before anything is sent; that of a closed loop depends on the machine.
        transactions_of(args, pace, args.duration, f64::INFINITY)?;
    }
    let mut system = System::prepare(args, gateway_at).await?;
    let interrupt = &mut Interrupt::new();
    system.run(args, pace, args.duration, interrupt).await
}
