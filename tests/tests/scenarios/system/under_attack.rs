//! Hostile transactions: whatever one of them does, honest transfers go on being final, and it is included
//! or set aside. Floods of requests hold up no transfer either.

use std::{
    fmt::Write as _,
    time::{Duration, Instant},
};

use anyhow::ensure;
use axolotl_common::limits::TRANSACTION_GAS_CAP;
use axolotl_test_ledger::hostile::{self, Row};
use axolotl_tests::{
    Cluster, checks,
    hostile::{Chain, Honest, Hostile, Outcome, Rules},
    soak,
    strangers::{Strangers, large_filter},
    wait,
};

/// Deadline for a hostile transaction to be included or set aside, and for an honest one to be final.
const DEADLINE: Duration = Duration::from_mins(1);
/// Ninety-nine of a hundred honest transfers are final within this.
const FINAL: Duration = Duration::from_secs(10);
/// Half of them are final within this during a flood; decision 29 has what was measured.
const FLOODED_P50: Duration = Duration::from_millis(500);
/// Most memory of a node, bytes.
const MEMORY: u64 = 300_000_000;
/// Slots of each of the ten contracts with large storage; four nodes on two cores read a genesis with a
/// million of them for a minute, so a short run has fewer.
fn slots() -> u64 {
    if soak() { 100_000 } else { 5_000 }
}
/// Senders at once.
const AT_ONCE: usize = 10;
/// Gas of a block, and of a transaction, of a chain of an earlier release.
const OLDER_GAS: u64 = 300_000_000;
/// Rows that are sent one at a time also in a short run: one of each kind of work.
const ALONE: [&str; 6] = [
    "modexp 32 bytes",
    "KECCAK256 of 4 KiB",
    "BLS12-381 pairing",
    "SSTORE of fresh slots",
    "cold SLOAD in ten large contracts",
    "one slot in each of ten large contracts",
];

fn alone(rows: &[Row]) -> Vec<Row> {
    let wanted = |row: &&Row| soak() || ALONE.contains(&row.name);
    rows.iter().filter(wanted).cloned().collect()
}

/// Sends these rows at once, with honest transfers beside them; gives a line for each.
async fn attack(chain: &mut Chain, rows: &[Row], deadline: Duration) -> anyhow::Result<String> {
    let nodes = chain.nodes().to_vec();
    let hostile: Vec<Hostile> = rows
        .iter()
        .map(|row| chain.sign(row))
        .collect::<anyhow::Result<_>>()?;
    let honest = Honest::start(&nodes, deadline).await?;
    let begun = Instant::now();
    for transaction in &hostile {
        transaction.send(&nodes).await?;
    }
    let mut report = String::new();
    for transaction in &hostile {
        let left = deadline.saturating_sub(begun.elapsed());
        let what = match transaction.outcome(&nodes, left).await? {
            Outcome::Included(gas) => format!("included, {gas} gas"),
            Outcome::SetAside { message } => message,
        };
        let seconds = begun.elapsed().as_secs_f64();
        writeln!(report, "{:45} {seconds:6.2} s  {what}", transaction.name)?;
    }
    let latencies = honest.stop().await?;
    let (p50, p99) = (latencies.percentile(50), latencies.percentile(99));
    let peak = chain.peak()?;
    writeln!(
        report,
        "    {} honest transfers: final after p50 {} ms, p99 {} ms; memory {} MB",
        latencies.count(),
        p50.as_millis(),
        p99.as_millis(),
        peak / 1_000_000
    )?;
    print!("{report}");
    ensure!(p99 <= FINAL, "honest transfers took {p99:?}:\n{report}");
    ensure!(peak <= MEMORY, "a node takes {peak} bytes:\n{report}");
    Ok(report)
}

#[tokio::test(flavor = "multi_thread")]
async fn honest_transfers_are_final_beside_every_hostile_transaction() -> anyhow::Result<()> {
    every_hostile_transaction(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fixed_fee_chain_tolerates_every_hostile_transaction() -> anyhow::Result<()> {
    every_hostile_transaction(true).await
}

async fn every_hostile_transaction(fixed_fee: bool) -> anyhow::Result<()> {
    let rows = hostile::rows(TRANSACTION_GAS_CAP);
    let mut chain = Chain::start(Rules {
        gas_limit: None,
        osaka: true,
        fixed_fee,
        alloc: hostile::alloc(&rows, slots()),
    })
    .await?;
    for row in alone(&rows) {
        attack(&mut chain, &[row], DEADLINE).await?;
    }
    let rest: Vec<Row> = rows
        .iter()
        .filter(|row| soak() || !ALONE.contains(&row.name))
        .cloned()
        .collect();
    for rows in rest.chunks(AT_ONCE) {
        attack(&mut chain, rows, DEADLINE).await?;
    }
    checks::same_chain(chain.nodes()).await?;
    chain.finish().await
}

/// The long form has more code than a transaction may load, so each of ten is set aside.
#[tokio::test(flavor = "multi_thread")]
async fn honest_transfers_are_final_beside_the_largest_contracts() -> anyhow::Result<()> {
    the_largest_contracts(false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fixed_fee_chain_tolerates_the_largest_contracts() -> anyhow::Result<()> {
    the_largest_contracts(true).await
}

async fn the_largest_contracts(fixed_fee: bool) -> anyhow::Result<()> {
    let contracts = if soak() { 1_200 } else { 64 };
    let rows = hostile::long_code_rows(TRANSACTION_GAS_CAP, contracts);
    let mut alloc = hostile::alloc(&rows, 1);
    alloc.extend(hostile::long_contracts(contracts));
    let mut chain = Chain::start(Rules {
        gas_limit: None,
        osaka: true,
        fixed_fee,
        alloc,
    })
    .await?;
    attack(&mut chain, &rows, DEADLINE).await?;
    attack(&mut chain, &vec![rows[0].clone(); AT_ONCE], DEADLINE).await?;
    checks::same_chain(chain.nodes()).await?;
    chain.finish().await
}

/// As for every hostile transaction, slower: no rule bounds the gas of one transaction but that of the block, and no round has time
/// for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_chain_of_an_earlier_release_tolerates_transactions_that_fill_a_block()
-> anyhow::Result<()> {
    let worst = ["modexp 32 bytes", "KECCAK256 of 4 KiB", "BLS12-381 pairing"];
    let mut rows = hostile::rows(OLDER_GAS);
    rows.retain(|row| worst.contains(&row.name));
    let mut chain = Chain::start(Rules {
        gas_limit: Some(OLDER_GAS),
        osaka: false,
        fixed_fee: false,
        alloc: hostile::alloc(&rows, 1),
    })
    .await?;
    for row in &rows {
        attack(&mut chain, std::slice::from_ref(row), DEADLINE).await?;
    }
    if soak() {
        attack(&mut chain, &rows, DEADLINE).await?;
    }
    checks::same_chain(chain.nodes()).await?;
    chain.finish().await
}

/// Two of four validators are flooded, so each block needs the vote of one of them.
#[tokio::test(flavor = "multi_thread")]
async fn floods_of_requests_hold_up_no_vote() -> anyhow::Result<()> {
    let cluster = Cluster::start(4).await?;
    let honest = [cluster.rpc("node1")?, cluster.rpc("node2")?];
    let flooded = [cluster.node("node3")?, cluster.node("node4")?];
    let call = large_filter().to_string();
    let post = format!(
        "POST / HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{call}",
        call.len()
    );
    let get = "GET /metrics HTTP/1.1\r\nhost: x\r\n\r\n";
    for (name, urls, connections, request) in [
        (
            "eth_newFilter",
            flooded.map(|node| &node.rpc_url),
            100,
            post.as_str(),
        ),
        ("/metrics", flooded.map(|node| &node.http_url), 24, get),
    ] {
        let mut strangers = Strangers::default();
        for url in urls {
            strangers
                .flood(url.trim_start_matches("http://"), connections, request)
                .await?;
        }
        let transfers = Honest::start(&honest, DEADLINE).await?;
        wait::span(Duration::from_secs(if soak() { 30 } else { 5 })).await;
        let latencies = transfers.stop().await?;
        let (p50, p99) = (latencies.percentile(50), latencies.percentile(99));
        println!(
            "MEASURED a flood of {name}: honest transfers final after p50 {p50:.1?}, p99 {p99:.1?}"
        );
        ensure!(
            !strangers.has_one_stopped(),
            "{name}: the flood lost a connection"
        );
        ensure!(p50 <= FLOODED_P50, "{name}: {p50:?}");
    }
    checks::same_chain(&honest).await?;
    cluster.finish().await
}
