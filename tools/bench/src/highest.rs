//! `axolotl bench --find-max`: runs the steps of the search for the highest sustained rate. With
//! `--overload`, it then runs a few steps above that rate.

use std::{
    fmt::Write as _,
    time::{Duration, Instant},
};

use anyhow::ensure;
use axolotl_client::{
    output::{self, UsageError},
    table,
};
use serde::Serialize;

use super::{
    CtrlCHandler, FindGateway, LoadArgs,
    latency::LatencyPercentilesMs,
    plot::{Chart, ChartLine, Tick},
    report::{BenchRunReport, SubmissionPace},
    run::SystemUnderTest,
    search::{HighestRateSearch, RateTrialOutcome},
};

/// A rate is sustained when this share of all transactions is final within `--max-p99`.
const SUSTAINED_SHARE: f64 = 0.99;
/// If a smaller share than this is final in time, the system is overloaded and the rate is not
/// tried again.
const OVERLOADED_SHARE: f64 = 0.9;
/// The fraction of the [signature limit](crate::SignatureLimit) at which the search starts.
const FIRST_RATE_FRACTION: f64 = 1.0 / 8.0;
/// The fewest transactions in a step of the search. Ten of them may be late, so a single stall of
/// the machine does not decide the step.
const MIN_TRANSACTIONS_PER_STEP: f64 = 1_000.0;

/// Multiples of the highest rate that are offered with `--overload`.
const OVERLOAD_FACTORS: [f64; 3] = [1.5, 2.0, 3.0];

/// One run of the search for the highest rate.
#[derive(Clone, Debug, Serialize)]
pub struct RateTrial {
    /// Transactions per second.
    #[serde(rename = "rate")]
    pub offered_per_s: f64,
    /// Share of the transactions that was final within `--max-p99`.
    #[serde(rename = "in_time")]
    pub share_final_in_time: f64,
    /// Goodput: transactions that became final per second.
    pub finalised_per_s: f64,
    /// Accepted transactions that were not final after the run, whatever became of them.
    #[serde(rename = "unfinished")]
    pub unfinalised_count: usize,
    /// Latencies until the transactions were final, milliseconds.
    #[serde(rename = "final_ms")]
    pub finality_latency_ms: Option<LatencyPercentilesMs>,
    /// Largest resident set of a node on this machine, MB (10^6 bytes).
    pub node_rss_mb_max: Option<f64>,
}

/// The highest rate that a system sustains, and how it was found.
#[derive(Clone, Debug, Serialize)]
pub struct HighestRateReport {
    /// Transactions per second; `None` if no rate was sustained.
    #[serde(rename = "rate")]
    pub highest_transactions_per_s: Option<f64>,
    /// The time within which 99 % had to be final, milliseconds.
    #[serde(rename = "max_p99_ms")]
    pub allowed_p99_finality_ms: f64,
    /// The rate divided by the signature limit.
    #[serde(rename = "of_signature_limit")]
    pub share_of_signature_limit: Option<f64>,
    /// All runs, in their order.
    #[serde(rename = "steps")]
    pub trials: Vec<RateTrial>,
    /// With `--overload`, the goodput at three times the highest rate, divided by the largest
    /// goodput of all runs.
    #[serde(rename = "kept_under_overload")]
    pub goodput_share_under_overload: Option<f64>,
    /// The report of the last run at the highest rate.
    #[serde(rename = "report")]
    pub run_at_highest_rate: Option<BenchRunReport>,
}

/// Finds the highest rate at which 99 of 100 transactions are final within `--max-p99`.
///
/// # Errors
/// As [`run`].
pub async fn find_max(
    args: &LoadArgs,
    gateway_at: FindGateway,
) -> anyhow::Result<HighestRateReport> {
    args.pace()?;
    ensure!(
        args.requests_per_s != Some(0.0),
        UsageError("--find-max starts at --rate: it must be above 0".to_owned())
    );

    let mut system = SystemUnderTest::prepare(args, gateway_at).await?;
    let limit = system.signature_limit.transactions_per_s_per_node;
    let mut search = HighestRateSearch::new(
        args.requests_per_s
            .unwrap_or(limit * FIRST_RATE_FRACTION)
            .round(),
    );
    let max_p99_ms = args.allowed_p99_finality_latency.as_secs_f64() * 1e3;
    let mut interrupt = CtrlCHandler::new();

    let mut steps = Vec::new();
    let mut highest_rate_report = None;
    let started = Instant::now();
    while let Some(rate) = search.next_rate() {
        let duration = Duration::from_secs_f64(MIN_TRANSACTIONS_PER_STEP / rate).max(args.duration);
        let report = system
            .run(args, SubmissionPace::Rate(rate), duration, &mut interrupt)
            .await?;
        if report.interrupted {
            break;
        }

        let step = RateTrial::new(rate, &report, max_p99_ms);
        let in_time = step.share_final_in_time;
        search.record(match in_time {
            share if share >= SUSTAINED_SHARE => RateTrialOutcome::Sustained,
            share if share >= OVERLOADED_SHARE => RateTrialOutcome::Missed,
            _ => RateTrialOutcome::Overloaded,
        });
        steps.push(step);
        if search.highest() == Some(rate) {
            highest_rate_report = Some(report);
        }

        let time_per_step = started.elapsed() / u32::try_from(steps.len()).unwrap_or(u32::MAX);
        let time_left = time_per_step * u32::try_from(search.steps_left()).unwrap_or(u32::MAX);
        output::note(&format!(
            "step {}: {rate:.0} per second, {:.1} % final within {max_p99_ms:.0} ms; about {} s left",
            steps.len(),
            in_time * 100.0,
            time_left.as_secs()
        ));
    }

    let rate = search.highest();
    let mut kept_under_overload = None;
    // Skip the overload runs if the search was interrupted.
    let sustained = rate.filter(|_| args.should_measure_overload && search.next_rate().is_none());
    for rate in sustained
        .iter()
        .flat_map(|rate| OVERLOAD_FACTORS.map(|times| (rate * times).round()))
    {
        let report = system
            .run(
                args,
                SubmissionPace::Rate(rate),
                args.duration,
                &mut interrupt,
            )
            .await?;
        if report.interrupted {
            kept_under_overload = None;
            break;
        }

        steps.push(RateTrial::new(rate, &report, max_p99_ms));
        let max_goodput = steps
            .iter()
            .map(|step| step.finalised_per_s)
            .fold(f64::MIN_POSITIVE, f64::max);
        kept_under_overload = Some(report.finalised_per_s / max_goodput);
        output::note(&format!(
            "overload: {rate:.0} per second offered, {:.0} final",
            report.finalised_per_s
        ));
    }

    Ok(HighestRateReport {
        highest_transactions_per_s: rate,
        allowed_p99_finality_ms: max_p99_ms,
        goodput_share_under_overload: kept_under_overload,
        share_of_signature_limit: rate.map(|rate| rate / limit),
        trials: steps,
        run_at_highest_rate: highest_rate_report,
    })
}

impl RateTrial {
    fn new(rate: f64, report: &BenchRunReport, max_p99_ms: f64) -> Self {
        let nodes = report.processes.iter().filter(|process| process.is_node());
        Self {
            offered_per_s: rate,
            share_final_in_time: report.in_time(max_p99_ms),
            finalised_per_s: report.finalised_per_s,
            unfinalised_count: report.unfinished.count(),
            finality_latency_ms: report.finality_latency_ms,
            node_rss_mb_max: nodes.map(|node| node.rss_mb_max).reduce(f64::max),
        }
    }
}

impl HighestRateReport {
    /// Returns the result as text for people.
    pub fn text(&self) -> String {
        let row = |step: &RateTrial| {
            let latency = |value_of: fn(&LatencyPercentilesMs) -> f64| {
                let found = step.finality_latency_ms.as_ref().map(value_of);
                table::plain(found.map_or("-".to_owned(), |ms| format!("{ms:.1}")))
            };
            [
                table::plain(format!("{:.0}", step.offered_per_s)),
                table::plain(format!("{:.1}", step.finalised_per_s)),
                table::plain(format!("{:.1} %", step.share_final_in_time * 100.0)),
                latency(|percentiles| percentiles.p50),
                latency(|percentiles| percentiles.p99),
                table::plain(step.unfinalised_count.to_string()),
            ]
        };
        let rows: Vec<_> = self.trials.iter().map(row).collect();
        let headings = [
            "OFFERED/S",
            "FINAL/S",
            "IN TIME",
            "P50, MS",
            "P99, MS",
            "NOT FINAL",
        ];
        let mut steps = table::render(headings, &rows, false);
        if let Some(kept) = self.goodput_share_under_overload {
            let _ = writeln!(
                steps,
                "\nOffered three times the highest rate, the chain keeps {:.0} % of its largest goodput",
                kept * 100.0
            );
        }

        let limit = self.allowed_p99_finality_ms;
        match (
            self.highest_transactions_per_s,
            self.share_of_signature_limit,
            &self.run_at_highest_rate,
        ) {
            (Some(rate), Some(ratio), Some(report)) => format!(
                "Highest rate with 99 % final within {limit:.0} ms: {rate:.0} per second, {ratio:.2} of the signature limit\n\n\
                 {steps}\nAt that rate:\n{}",
                report.text()
            ),
            _ => {
                format!("No rate was found at which 99 % are final within {limit:.0} ms\n\n{steps}")
            }
        }
    }

    /// Returns goodput and latency over the rate, as charts.
    pub(super) fn charts(&self) -> Vec<Chart> {
        let mut steps: Vec<&RateTrial> = self.trials.iter().collect();
        steps.sort_by(|a, b| a.offered_per_s.total_cmp(&b.offered_per_s));

        // Skip ticks that are close together, because their labels would overlap.
        let min_tick_gap = steps.last().map_or(1.0, |step| step.offered_per_s / 12.0);
        let mut ticks: Vec<Tick> = vec![(0.0, "0".to_owned())];
        for step in &steps {
            let has_room = ticks
                .last()
                .is_none_or(|(last, _)| step.offered_per_s - last >= min_tick_gap);
            if has_room {
                ticks.push((step.offered_per_s, format!("{:.0}", step.offered_per_s)));
            }
        }

        let latency_line = |name: &str, value_of: fn(&LatencyPercentilesMs) -> f64| ChartLine {
            name: name.to_owned(),
            points: steps
                .iter()
                .filter_map(|step| {
                    Some((
                        step.offered_per_s,
                        value_of(step.finality_latency_ms.as_ref()?),
                    ))
                })
                .collect(),
        };
        let rate_line = |name: &str, value_of: fn(&RateTrial) -> f64| ChartLine {
            name: name.to_owned(),
            points: steps
                .iter()
                .map(|step| (step.offered_per_s, value_of(step)))
                .collect(),
        };
        let chart = |title: &str, y_label: &str, lines| Chart {
            title: title.to_owned(),
            x_label: "transactions offered per second".to_owned(),
            x_ticks: ticks.clone(),
            y_label: y_label.to_owned(),
            lines,
        };

        let rates = vec![
            rate_line("offered", |step| step.offered_per_s),
            rate_line("final", |step| step.finalised_per_s),
        ];
        let latencies = vec![
            latency_line("p50", |percentiles| percentiles.p50),
            latency_line("p99", |percentiles| percentiles.p99),
            latency_line("longest", |percentiles| percentiles.max),
        ];
        vec![
            chart(
                "Final transactions, by the rate offered",
                "per second",
                rates,
            ),
            chart("Latency until final, by the rate offered", "ms", latencies),
        ]
    }
}
