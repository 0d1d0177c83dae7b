//! Traces: the way of a transaction through all nodes, and the replacement of a validator, as one trace each.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, ensure};
use axolotl_common::{NodeId, registry_api::StatusResponse};
use axolotl_tests::{
    Cluster, Options,
    cluster::START,
    collector::Collector,
    load,
    processes::{self, Signal},
    wait,
};

/// Nodes send their spans once a second.
const SENT: Duration = Duration::from_secs(30);
/// What registry and node report of a replacement.
const REPLACEMENT: [(&str, &str); 6] = [
    ("node5", "catch-up"),
    ("node5", "registration"),
    ("node5", "seat"),
    ("registry", "epoch"),
    ("registry", "join"),
    ("registry", "runtime"),
];

/// Stops a validator. Registry and new node report each step under one trace.
async fn replace_one(cluster: &mut Cluster, collector: &Collector) -> anyhow::Result<()> {
    let status: StatusResponse = cluster.get("/status").await?;
    let genesis = status.genesis_hash.context("there is no genesis")?;
    let trace = NodeId::numbered(5).join_trace(&genesis).to_string();
    cluster.refresh().await?;
    processes::signal(cluster.pid("node3")?, Signal::TERM)?;
    wait::until("spans of a replacement", START + SENT, async || {
        let spans = collector.trace(&trace[2..34]);
        let found = spans.iter().map(|span| (&*span.node, &*span.name));
        ensure!(
            found.collect::<BTreeSet<_>>() == BTreeSet::from(REPLACEMENT),
            "{spans:#?}"
        );
        let first = &trace[34..50];
        let is_below = |id: &Option<String>| id.as_deref() == Some(first);
        let joined = spans.iter().all(|span| match span.name == "join" {
            true => span.id == first && span.parent.is_none(),
            false => is_below(&span.parent),
        });
        ensure!(joined, "{spans:#?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_and_a_replacement_are_one_trace_each() -> anyhow::Result<()> {
    let collector = Collector::start().await?;
    // The registry passes both on to its nodes.
    let setting = "OTEL_EXPORTER_OTLP_ENDPOINT".to_owned();
    let sampler = "OTEL_TRACES_SAMPLER_ARG";
    let mut cluster = Cluster::prepare(Options {
        registry_env: vec![
            (setting, collector.url().to_owned()),
            (sampler.to_owned(), "1".to_owned()),
        ],
        ..Options::default()
    })?;
    cluster.start_registry()?;
    cluster.wait_healthy(4, START).await?;
    cluster.wait_rpc(4, START).await?;
    ensure!(cluster.node_processes()["node1"].variable(sampler) == Some("1"));

    let sent = load::transact(&cluster.rpc("node2")?, 0, START).await?;
    let trace = sent.hash.to_string()[2..34].to_owned();
    let call = sent.hash.to_string()[34..50].to_owned();
    let spans = wait::until("spans of all nodes", SENT, async || {
        let spans = collector.trace(&trace);
        let committed = spans.iter().filter(|span| span.name == "commit");
        let nodes: BTreeSet<&str> = committed.map(|span| span.node.as_str()).collect();
        let called = spans.iter().any(|span| span.name == "rpc");
        ensure!(nodes.len() == 4 && called, "{spans:#?}");
        Ok(spans)
    })
    .await?;
    for span in &spans {
        if span.name == "rpc" {
            ensure!(span.node == "node2" && span.id == call, "{span:?}");
            ensure!(span.parent.is_none(), "{span:?}");
        } else {
            ensure!(span.parent.as_ref() == Some(&call), "{span:?}");
        }
    }
    let builders = spans.iter().filter(|span| span.name == "proposal");
    ensure!(
        builders.count() == 1,
        "one node built the block: {spans:#?}"
    );
    let executed = spans.iter().any(|span| span.name == "execution");
    ensure!(executed, "others executed it: {spans:#?}");
    replace_one(&mut cluster, &collector).await?;
    cluster.finish().await
}
