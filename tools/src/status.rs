//! `axolotl status`: shows the state of the network, as the registry sees it, and of its gateway.
//! A member or follower sees it through its own nodes instead.

pub(crate) mod gateway;
mod maintenance;
mod member;
pub(crate) mod member_survey;
mod readiness;
mod without_registry;

use std::{
    process::ExitCode,
    time::{Duration, SystemTime},
};

use axolotl_client::{
    options::{self, OutputArgs},
    output::{self, Colour, ColourArgs},
    registry::{self, url_of},
    table::{self, Cell, plain},
};
use axolotl_common::registry_api::{
    NodeResourceUsage, NodeState, NodeStatus, Notice, Role, SpareStatus, StatusCheckStrictness,
    StatusResponse,
};
use axolotl_registry_core::features::health::conditions::{self, ChainFault, QuorumMargin};
use axolotl_settings::Sources;
use clap::Args;

use self::gateway::GatewayStatus;
use crate::locate::{ChainArgs, Purpose, rpc_trust};
use crate::operate::proposals;

/// Arguments of `axolotl status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArgs {
    #[command(flatten)]
    chain: ChainArgs,
    /// Gateway to check [default: the registry's GATEWAY_URL, or its GATEWAY_PORT if it runs on this machine].
    #[arg(long, value_name = "URL")]
    gateway: Option<String>,
    /// For a member or follower: ask this node of your own at its HTTP_PORT, and no registry. Repeat it for each node.
    #[arg(long, value_name = "URL", value_delimiter = ',', conflicts_with_all = ["docker", "data_dir"])]
    node: Vec<String>,
    /// Exit with 1 if a critical condition holds, the gateway is not ready, a node or spare is missing, or a maintenance has expired.
    /// Nodes of a zone under maintenance may be absent.
    #[arg(long)]
    check: bool,
    /// With --check: also exit with 1 if the chain is not ready for the next failure, as when a seat, an etcd member or a backup is
    /// missing. docs/codes.md lists the conditions.
    #[arg(long, requires = "check")]
    strict: bool,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    colour: ColourArgs,
    /// Also show each node's resource usage and time to finality.
    #[arg(long)]
    wide: bool,
    /// Request timeout.
    #[arg(long, default_value = "5s", value_parser = options::time, value_name = "TIME")]
    pub timeout: Duration,
}

impl StatusArgs {
    /// Returns the check that was asked for.
    fn strictness(&self) -> Option<StatusCheckStrictness> {
        let strictness = if self.strict {
            StatusCheckStrictness::Strict
        } else {
            StatusCheckStrictness::Check
        };
        self.check.then_some(strictness)
    }
}

/// Prints the status. Without `--check`, the exit code is 0 whenever the registry, or a member's node, answered.
///
/// # Errors
/// When the registry cannot be asked; the message says what to do.
pub async fn run(args: StatusArgs, sources: &Sources) -> anyhow::Result<ExitCode> {
    if let Some(url) = &args.gateway {
        options::check_url("--gateway", url)?;
    }
    for url in &args.node {
        options::check_url("--node", url)?;
    }
    if let Some(code) = Box::pin(member::run_if_named(&args, sources)).await? {
        return Ok(code);
    }

    let target = args.chain.find(sources, Purpose::Read)?;
    let registry = args
        .chain
        .reader(&target, sources)
        .map_err(|error| without_registry::with_full_disk(error, &target))?
        .with_timeout(args.timeout);
    let mut value = match registry.read("/status").await {
        Ok(value) => value,
        Err(error) => {
            return match Box::pin(member::run_instead_of(&target, &args, sources)).await? {
                Some(code) => Ok(code),
                None => Err(without_registry::explain(error, &target, &args, sources).await),
            };
        }
    };
    note_supervisor(&mut value)?;
    let trust = rpc_trust(&target, sources);
    let gateway = match &args.gateway {
        Some(url) => Some(GatewayStatus::at(url, trust, args.timeout).await?),
        None => GatewayStatus::of(&registry, sources.is_in_compose, trust, args.timeout).await?,
    };
    let mut faults = Vec::new();
    if let Some(check) = args.strictness() {
        faults = readiness::faults(
            &registry::read_status(value.clone())?,
            gateway.as_ref(),
            check,
        );
    }
    if args.output.json {
        if let Some(fields) = value.as_object_mut() {
            fields.insert("gateway".to_owned(), serde_json::to_value(&gateway)?);
            if args.check {
                fields.insert("failed_checks".to_owned(), serde_json::to_value(&faults)?);
            }
        }
        output::print_json(&value)?;
    } else {
        let status = registry::read_status(value.clone())?;
        let mut text = render(
            &status,
            gateway.as_ref(),
            SystemTime::now(),
            args.colour.on(),
        );
        if args.wide && !status.nodes.is_empty() {
            text.push('\n');
            text.push_str(&resources(&status, args.colour.on()));
        }
        output::print(&text)?;
    }
    Ok(conclude(&faults))
}

/// Prints why the check has failed, if it has, and returns the exit code.
fn conclude(faults: &[Notice]) -> ExitCode {
    for fault in faults {
        output::note(&format!("check failed: {fault}"));
    }
    if faults.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Adds what only this machine can see: nothing would restart the registry.
fn note_supervisor(status: &mut serde_json::Value) -> anyhow::Result<()> {
    let known = registry::read_status(status.clone()).ok();
    if let Some(home) = known.as_ref().and_then(crate::local::unsupervised_home)
        && let Some(serde_json::Value::Array(blocked)) = status.pointer_mut("/readiness/blocked")
    {
        let text = format!(
            "the supervisor is gone, so a crashed registry would stay down; run `axolotl up --detach --home {home}`"
        );
        let why = Notice::new("no_supervisor", text);
        blocked.push(serde_json::to_value(&why)?);
        if let Some(serde_json::Value::Array(all)) = status.get_mut("conditions") {
            all.push(serde_json::to_value(conditions::raise(
                &ChainFault::HealingBlocked { why },
            ))?);
        }
    }
    Ok(())
}

/// Returns how many spares are ready, if any are desired.
pub(crate) fn spares_ready(status: &StatusResponse) -> Option<String> {
    let SpareStatus {
        desired_count: target,
        ready_count: ready,
    } = status.spares;
    (target > 0).then(|| format!("{ready} of {target} spares ready"))
}

/// Returns the colour of a state.
fn colour_of(state: NodeState) -> Colour {
    match state {
        NodeState::Healthy => Colour::Green,
        NodeState::Starting | NodeState::Syncing | NodeState::Draining => Colour::Yellow,
        NodeState::Stopped => Colour::Faint,
        NodeState::Unreachable | NodeState::Failed | NodeState::Unfit | NodeState::Sealed => {
            Colour::Red
        }
    }
}

const HEADINGS: [&str; 9] = [
    "NODE", "STATE", "ROLE", "HEIGHT", "PEERS", "POOL", "SEEN", "RPC", "RUNS AS",
];

/// Returns the status as text at time `now`.
pub(crate) fn render(
    status: &StatusResponse,
    gateway: Option<&GatewayStatus>,
    now: SystemTime,
    colours: bool,
) -> String {
    let mut text = String::new();
    let line = |text: &mut String, line: &str| {
        text.push_str(line.trim_end());
        text.push('\n');
    };
    if let Some(halt) = &status.healing_readiness.chain_halt {
        line(
            &mut text,
            &Colour::Red.paint(&format!("No new blocks: {halt}"), colours),
        );
    }
    match (&status.genesis_waits_for, status.chain_id) {
        (Some(forming), _) => line(&mut text, &format!("The chain is forming: {forming}")),
        (None, Some(id)) => {
            let leader = status
                .leader
                .as_ref()
                .map_or("nobody".to_owned(), ToString::to_string);
            line(
                &mut text,
                &format!(
                    "Chain {id}, height {}, epoch {}, leader {leader}",
                    status.height, status.epoch
                ),
            );
        }
        (None, None) => line(&mut text, "No chain yet"),
    }
    line(
        &mut text,
        &format!(
            "{} of {} nodes healthy; target {} (from {} to {})",
            status.healthy_nodes,
            status.total_nodes
                + status
                    .nodes
                    .values()
                    .filter(|node| node.state == NodeState::Failed)
                    .count(),
            status.target_nodes,
            status.min_nodes,
            status.max_nodes
        ),
    );
    if let Some(margin) =
        QuorumMargin::of(status).filter(|margin| margin.validators < status.target_nodes)
    {
        let words = format!(
            "{} of {} seats filled",
            margin.validators, status.target_nodes
        );
        line(&mut text, &Colour::Yellow.paint(&words, colours));
    }
    if let Some(spares) = spares_ready(status) {
        let colour = match status.spares.ready_count < status.spares.desired_count {
            true => Colour::Yellow,
            false => Colour::Plain,
        };
        line(&mut text, &colour.paint(&spares, colours));
    }
    if let Some(active) = status
        .registry_replicas
        .iter()
        .find(|replica| replica.active)
    {
        let (url, standbys) = (&active.url, status.registry_replicas.len() - 1);
        line(
            &mut text,
            &format!("active registry: {url}; standbys: {standbys}"),
        );
    }
    let observers = &status.observers;
    if observers.healthy_count > 0 || observers.desired_count > 0 {
        let (healthy, target) = (observers.healthy_count, observers.desired_count);
        let reads = observers.reads_per_second;
        let words = format!("{healthy} of {target} observers run; {reads} reads/s in all");
        line(&mut text, &words);
    }
    if status.chain_id.is_some() {
        let (colour, words) = if status.consensus_possible {
            (Colour::Green, "blocks can be finalised".to_owned())
        } else {
            (Colour::Red, too_few(status))
        };
        let words = colour.paint(&words, colours);
        line(&mut text, &format!("Quorum {}: {words}", status.quorum));
    }
    let (colour, words) = match gateway {
        Some(gateway) if gateway.is_ready() => (Colour::Plain, gateway.to_string()),
        Some(gateway) => (Colour::Red, gateway.to_string()),
        None => (
            Colour::Faint,
            "Gateway: not checked; name it with --gateway".to_owned(),
        ),
    };
    line(&mut text, &colour.paint(&words, colours));
    for words in readiness::lines(status, colours) {
        line(&mut text, &words);
    }
    if let Some(model) = status.fault_model {
        line(&mut text, &format!("Fault model: {model}"));
    }
    for owner in &status.owners {
        let nodes = in_order(status).into_iter();
        let own = nodes.filter(|node| node.owner.as_ref() == Some(&owner.name));
        let labels: Vec<&str> = own.map(|node| node.id.as_str()).collect();
        let (name, seats, spares) = (&owner.name, owner.seat_count, owner.spare_count);
        let nodes = if labels.is_empty() {
            "none".to_owned()
        } else {
            labels.join(", ")
        };
        let all = status.target_nodes;
        line(
            &mut text,
            &format!(
                "Owner {name}: {seats} of {all} seats; spares ready: {spares}; nodes: {nodes}"
            ),
        );
    }
    if let Some(recovery) = status
        .recovery
        .as_ref()
        .filter(|_| !status.awaits_heartbeats())
    {
        let words = format!("{}: {}", recovery.phase.as_str(), recovery.summary);
        let words = Colour::Yellow.paint(&words, colours);
        line(&mut text, &format!("Recovery: {words}"));
        if let Some(advice) = &recovery.advice {
            match status
                .healing_readiness
                .chain_halt
                .as_ref()
                .and_then(|halt| halt.advice.as_ref())
            {
                Some(first) if first.code == advice.code => {}
                Some(_) => line(&mut text, &format!("What to do otherwise: {advice}")),
                None => line(&mut text, &format!("What to do: {advice}")),
            }
        }
    }
    if let Some(reserved) = &status.maintenance {
        let summary = Colour::Yellow.paint(&maintenance::describe(reserved), colours);
        line(&mut text, &format!("Maintenance: {summary}"));
    }
    if let Some(upgrade) = status
        .upgrade
        .as_ref()
        .filter(|u| u.phase.is_shown_in_status())
    {
        line(&mut text, &format!("Upgrade {upgrade}"));
    }
    if let Some(backup) = &status.backup {
        let (age, summary) = (seen(&backup.time, now), &backup.summary);
        let kind = if summary.state_only {
            "state only, "
        } else {
            ""
        };
        line(
            &mut text,
            &format!("Last backup: {age}, {kind}up to block {}", summary.height),
        );
    }
    if let Some(archive) = &status.backup_archive {
        let verified =
            archive
                .last_verified_block
                .as_ref()
                .map_or("not verified yet".to_owned(), |block| {
                    format!(
                        "verified {}, up to block {}",
                        seen(&block.verification_started_at, now),
                        block.height
                    )
                });
        let progress = match archive.newest_restorable_height {
            Some(height) => format!(
                "up to block {height}, {} s behind; {verified}",
                archive.lag_seconds
            ),
            None => "no block is known to be restorable".to_owned(),
        };
        line(&mut text, &format!("Continuous backup: {progress}"));
        let healthy = status.nodes.values().filter(|node| node.is_healthy);
        let held = healthy.map(|node| node.oldest_block).min();
        if let Some((archived, held)) = archive.oldest_block.zip(held)
            && archived > held.max(status.genesis_height.first_block())
        {
            line(
                &mut text,
                &format!("Archived history: from block {archived}; older blocks are being copied"),
            );
        }
    }
    if let Some(next) = status.forks.and_then(|forks| forks.next_activation) {
        line(&mut text, &format!("Next fork: {next}"));
    }
    if let Some(params) = &status.params {
        if let Some(next) = &params.scheduled_params {
            let values = next.params.changes_from(&params.in_force);
            line(
                &mut text,
                &format!(
                    "Parameters from height {}: {values}",
                    next.activation_height
                ),
            );
        }
        // A registry of an earlier release lists no proposals.
        if let Some(pending) = params
            .pending_record
            .as_ref()
            .filter(|_| status.governance_proposals.is_empty())
        {
            line(&mut text, &format!("Parameter change: {pending}"));
        }
    }
    for words in proposals::lines(&status.governance_proposals) {
        line(&mut text, &words);
    }
    for words in disks(status) {
        line(&mut text, &words);
    }
    for warning in warnings(status) {
        let words = Colour::Yellow.paint(&warning.message, colours);
        line(&mut text, &format!("Warning: {words}"));
    }
    for warning in gateway.iter().flat_map(|gateway| &gateway.warnings) {
        let words = Colour::Yellow.paint(&warning.message, colours);
        line(&mut text, &format!("Gateway warning: {words}"));
    }
    if status.nodes.is_empty() {
        return text;
    }
    text.push('\n');
    let nodes = in_order(status);
    let rows: Vec<[Cell; 9]> = nodes.iter().map(|node| row(node, now)).collect();
    text.push_str(&table::render(HEADINGS, &rows, colours));
    for node in nodes {
        if let Some(symptom) = &node.voting_fault {
            let words = format!("{}: {}: {}", node.id, symptom.code, symptom.description);
            line(&mut text, &Colour::Red.paint(&words, colours));
        }
        if let Some(step) = &node.catch_up_progress {
            line(&mut text, &format!("{} {step}", node.id));
        }
        if let Some(faults) = &node.block_proposal_faults {
            let words = format!("{}: {faults}", node.id);
            line(&mut text, &Colour::Yellow.paint(&words, colours));
        }
        if let Some(detail) = &node.state_explanation {
            line(&mut text, &format!("{}: {detail}", node.id));
        }
    }
    for kept in &status.removed_nodes_kept_data {
        let held = kept.retention_reason.as_ref();
        let held = held.map(|why| format!("; {why}")).unwrap_or_default();
        let words = format!(
            "The data of {} is kept until {}{held}",
            kept.node, kept.retained_until
        );
        line(&mut text, &words);
    }
    text
}

/// Returns the warnings that are conditions, and so ask for action.
pub(crate) fn warnings(status: &StatusResponse) -> impl Iterator<Item = &Notice> {
    let conditions = conditions::of(status);
    status
        .warnings
        .iter()
        .filter(move |warning| conditions.iter().any(|one| one.notice() == **warning))
}

/// Returns a line about the disk that is full first, and one about the full copies, where there are any.
fn disks(status: &StatusResponse) -> impl Iterator<Item = String> {
    let nodes = in_order(status);
    let approved = nodes.iter().filter(|node| node.is_approved_for_seat);
    let first = approved
        .filter_map(|node| Some((node.disk_full_in_s?, &node.id)))
        .min();
    let first =
        first.map(|(seconds, node)| format!("First disk full in {} ({node})", time_left(seconds)));
    let copies = nodes.iter().filter(|node| {
        node.keeps_every_block && !matches!(node.state, NodeState::Failed | NodeState::Stopped)
    });
    let copies: Vec<&str> = copies.map(|node| node.id.as_str()).collect();
    let copies = (!copies.is_empty()).then(|| format!("Full copies: {}", copies.join(", ")));
    first.into_iter().chain(copies)
}

/// Formats the time until a disk is full.
fn time_left(seconds: u64) -> String {
    match seconds / 86_400 {
        0 | 1 => format!("{} h", seconds / 3_600),
        days @ 2..1_000 => format!("{days} days"),
        _ => "1000+ days".to_owned(),
    }
}

/// Returns the nodes in the order of their numbers.
pub(crate) fn in_order(status: &StatusResponse) -> Vec<&NodeStatus> {
    let mut nodes: Vec<&NodeStatus> = status.nodes.values().collect();
    nodes.sort_by_key(|node| (node.id.number().unwrap_or(u64::MAX), node.id.clone()));
    nodes
}

/// Returns a table of what the nodes use. Finality is the time from a proposal to its commit, over the last minute; reads are
/// those of clients, since the heartbeat before.
fn resources(status: &StatusResponse, colours: bool) -> String {
    const UNKNOWN: &str = "-";
    let headings = [
        "NODE",
        "CPU",
        "MEMORY",
        "DISK FREE",
        "OF",
        "FULL IN",
        "FINALITY P50",
        "P99",
        "READS/S",
        "READ P99",
    ];
    let row = |node: &&NodeStatus| {
        let found = node.resources;
        let text = |show: fn(&NodeResourceUsage) -> String| {
            plain(found.as_ref().map_or_else(|| UNKNOWN.to_owned(), show))
        };
        let finality = found.and_then(|found| found.finality_latency);
        let reads = found.and_then(|found| found.read_load);
        let time = |ms: Option<u32>| plain(ms.map_or(UNKNOWN.to_owned(), |ms| format!("{ms} ms")));
        [
            plain(node.id.to_string()),
            text(|found| format!("{} %", found.cpu_percent)),
            text(|found| format!("{} MB", found.memory_bytes / 1_000_000)),
            text(|found| format!("{} GB", found.disk_free_bytes / 1_000_000_000)),
            text(|found| format!("{} GB", found.disk_total_bytes / 1_000_000_000)),
            plain(node.disk_full_in_s.map_or(UNKNOWN.to_owned(), time_left)),
            time(finality.map(|finality| finality.p50_ms)),
            time(finality.map(|finality| finality.p99_ms)),
            plain(reads.map_or(UNKNOWN.to_owned(), |reads| {
                reads.calls_per_second.to_string()
            })),
            time(reads.map(|reads| reads.p99_ms)),
        ]
    };
    let rows: Vec<[Cell; 10]> = in_order(status).iter().map(row).collect();
    table::render(headings, &rows, colours)
}

/// Returns how many validators are healthy, when that is too few: all nodes may be healthy, for learners are
/// nodes too.
pub(super) fn too_few(status: &StatusResponse) -> String {
    if status.awaits_heartbeats() {
        return "unknown; the registry has just started, and is waiting for heartbeats".to_owned();
    }
    let all = status.nodes.values();
    let validators: Vec<_> = all.filter(|node| node.role == Role::Validator).collect();
    let healthy = validators
        .iter()
        .filter(|node| node.state == NodeState::Healthy && node.voting_fault.is_none());
    if healthy.clone().count() >= status.quorum && status.healing_readiness.chain_halt.is_some() {
        return "enough validators run, but no blocks are finalised".to_owned();
    }
    format!(
        "{} of {} validators healthy, too few to finalise blocks",
        healthy.count(),
        validators.len()
    )
}

fn row(node: &NodeStatus, now: SystemTime) -> [Cell; 9] {
    let role = if node.is_leader {
        "leader"
    } else {
        role(node.role)
    };
    let runs_as = match &node.runtime {
        Some(runtime) => runtime.to_string(),
        None if node.is_managed_by_registry => "does not run".to_owned(),
        None => "external".to_owned(),
    };
    [
        plain(node.id.to_string()),
        state_cell(node),
        plain(role.to_owned()),
        plain(if node.height.0 == 0 && node.state_reason_code.is_some() {
            "-".to_owned()
        } else {
            node.height.to_string()
        }),
        plain(node.peer_count.to_string()),
        plain(match node.tx_pool_queued {
            0 => node.tx_pool_size.to_string(),
            queued => format!(
                "{} (+{queued} queued)",
                node.tx_pool_size.saturating_sub(queued)
            ),
        }),
        plain(seen(&node.last_seen, now)),
        plain(url_of(node).to_owned()),
        (runs_as, Colour::Faint),
    ]
}

/// Returns the state, or the fault of a node that reports in time.
pub(super) fn state_cell(node: &NodeStatus) -> Cell {
    match &node.voting_fault {
        Some(symptom) if node.state == NodeState::Healthy => {
            (symptom.code.to_string(), Colour::Red)
        }
        _ => (state(node.state).to_owned(), colour_of(node.state)),
    }
}

pub(super) fn role(role: Role) -> &'static str {
    match role {
        Role::Validator => "validator",
        Role::Learner => "learner",
        Role::Standby => "standby",
        Role::Observer => "observer",
    }
}

fn state(state: NodeState) -> &'static str {
    match state {
        NodeState::Starting => "starting",
        NodeState::Syncing => "syncing",
        NodeState::Healthy => "healthy",
        NodeState::Unreachable => "unreachable",
        NodeState::Failed => "failed",
        NodeState::Unfit => "unfit",
        NodeState::Sealed => "sealed",
        NodeState::Draining => "draining",
        NodeState::Stopped => "stopped",
    }
}

/// Formats how long ago an RFC 3339 time was, in whole units.
fn seen(time: &str, now: SystemTime) -> String {
    // The registry reports 1970 for a node that it has never heard.
    let Some(time) = humantime::parse_rfc3339_weak(time)
        .ok()
        .filter(|time| *time > SystemTime::UNIX_EPOCH)
    else {
        return "not seen".to_owned();
    };
    let seconds = now.duration_since(time).unwrap_or_default().as_secs();
    match seconds {
        0..60 => format!("{seconds} s ago"),
        60..3_600 => format!("{} min ago", seconds / 60),
        3_600..86_400 => format!("{} h ago", seconds / 3_600),
        _ => format!("{} days ago", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axolotl_common::{
        NodeId,
        registry_api::{RecoveryStatus, RemovedNodeDataStatus},
    };
    use serde_json::{Value, json};

    fn node(number: u64, leader: bool) -> Value {
        json!({"id": format!("node{number}"), "address": "127.0.0.1", "port": 50_050 + number,
            "is_leader": leader, "is_healthy": true, "last_seen": "2026-01-01T00:00:00Z",
            "height": 128, "tx_pool_size": 0, "peer_id": "12D3KooW", "addresses": [],
            "http_url": "http://127.0.0.1:8080", "rpc_url": "http://127.0.0.1:8545",
            "public_rpc_url": null, "role": "validator", "approved": true, "state": "healthy", "voting": true, "peers": 3,
            "incarnation": 1, "version": "0.1.0", "managed": true,
            "runtime": {"kind": "process", "pid": 1_000 + number}})
    }

    fn status() -> StatusResponse {
        let value = json!({"total_nodes": 2, "healthy_nodes": 2, "min_nodes": 2, "max_nodes": 10,
            "target_nodes": 4, "consensus_possible": true, "scale_threshold": 2, "quorum": 3,
            "epoch": 0, "height": 128, "leader": "node2", "recovery": null,
            "registration": "token", "genesis_hash": null, "chain_id": 7777, "forming": null,
            "warnings": [], "plan": [], "decisions": [], "nodes": {"node10": node(10, false), "node2": node(2, true)}});
        registry::read_status(value).unwrap()
    }

    fn now() -> SystemTime {
        humantime::parse_rfc3339_weak("2026-01-01T00:02:05Z").unwrap()
    }

    #[test]
    fn a_node_that_never_reported_was_never_seen() {
        assert_eq!(seen("1970-01-01T00:00:00Z", SystemTime::now()), "not seen");
    }

    #[test]
    fn the_table_is_aligned_and_in_the_order_of_numbers() {
        let text = render(&status(), None, now(), false);
        let expected = "\
Chain 7777, height 128, epoch 0, leader node2
2 of 2 nodes healthy; target 4 (from 2 to 10)
2 of 4 seats filled
Quorum 3: blocks can be finalised
Gateway: not checked; name it with --gateway

NODE    STATE    ROLE       HEIGHT  PEERS  POOL  SEEN       RPC                    RUNS AS
node2   healthy  leader     128     3      0     2 min ago  http://127.0.0.1:8545  pid 1002
node10  healthy  validator  128     3      0     2 min ago  http://127.0.0.1:8545  pid 1010
";
        assert_eq!(text, expected);
    }

    #[test]
    fn the_use_of_the_machines_is_shown_where_it_is_known() {
        let mut status = status();
        let busy = status.nodes.get_mut(&NodeId::numbered(2)).unwrap();
        let found = json!({"cpu_percent": 130, "memory_bytes": 210_000_000_u64, "disk_free_bytes": 8_000_000_000_u64,
            "disk_total_bytes": 64_000_000_000_u64, "finality": {"p50_ms": 41, "p99_ms": 230},
            "reads": {"per_second": 50, "p50_ms": 2, "p99_ms": 8}});
        busy.disk_full_in_s = Some(12 * 86_400 + 5);
        busy.resources = serde_json::from_value(found).unwrap();
        let expected = "\
NODE    CPU    MEMORY  DISK FREE  OF     FULL IN  FINALITY P50  P99     READS/S  READ P99
node2   130 %  210 MB  8 GB       64 GB  12 days  41 ms         230 ms  50       8 ms
node10  -      -       -          -      -        -             -       -        -
";
        assert_eq!(resources(&status, false), expected);
    }

    #[test]
    fn the_disk_that_is_full_first_and_the_full_copies_are_shown() {
        for (seconds, shown) in [
            (30 * 3_600, "30 h"),
            (9 * 86_400, "9 days"),
            (1 << 40, "1000+ days"),
        ] {
            let mut status = status();
            for (node, seconds) in status.nodes.values_mut().zip([seconds, 2 * seconds]) {
                (
                    node.disk_full_in_s,
                    node.keeps_every_block,
                    node.is_approved_for_seat,
                ) = (Some(seconds), true, true);
            }
            let first = status.nodes.keys().next().unwrap();
            let text = render(&status, None, now(), false);
            let lines =
                format!("\nFirst disk full in {shown} ({first})\nFull copies: node2, node10\n");
            assert!(text.contains(&lines), "{text}");
            status.nodes.get_mut(&NodeId::numbered(2)).unwrap().state = NodeState::Failed;
            assert_eq!(disks(&status).last().unwrap(), "Full copies: node10");
        }
    }

    #[test]
    fn a_member_whose_votes_do_not_arrive_is_shown() {
        let mut silent = node(3, false);
        silent["voting"] = json!(false);
        silent["symptom"] = json!({"code": "not_voting", "text": "no vote of it reached node2 for 9 s",
            "height": 120, "age_ms": 9_000, "reporters": ["node2"]});
        let mut status = status();
        let silent: NodeStatus = serde_json::from_value(silent).unwrap();
        status.nodes.insert(silent.id.clone(), silent);
        let text = render(&status, None, now(), false);
        assert!(text.contains("\nnode3   not voting  validator"), "{text}");
        let line = "\nnode3: not voting: no vote of it reached node2 for 9 s\n";
        assert!(text.contains(line), "{text}");
        status.consensus_possible = false;
        let text = render(&status, None, now(), false);
        assert!(text.contains("2 of 3 validators healthy"), "{text}");
    }

    #[test]
    fn data_that_is_kept_is_shown_with_its_end_and_what_needs_it() {
        let mut status = status();
        let held = Notice::new("open_recovery", "a lost quorum is being recovered");
        for (number, held_by) in [(3, None), (5, Some(held))] {
            status.removed_nodes_kept_data.push(RemovedNodeDataStatus {
                node: NodeId::numbered(number),
                retained_until: "2026-01-02T00:00:00Z".to_owned(),
                retention_reason: held_by,
            });
        }
        let text = render(&status, None, now(), false);
        let expected = "The data of node3 is kept until 2026-01-02T00:00:00Z\n\
             The data of node5 is kept until 2026-01-02T00:00:00Z; a lost quorum is being recovered\n";
        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn spares_are_shown_and_do_not_count_towards_the_target() {
        let mut status = status();
        status.target_nodes = 2;
        status.nodes.get_mut(&NodeId::numbered(10)).unwrap().role = Role::Standby;
        assert!(conditions::has_target_nodes(&status, |_| false));
        (status.spares.ready_count, status.spares.desired_count) = (1, 2);
        assert!(!conditions::has_target_nodes(&status, |_| false));
        status.target_nodes = 1;
        assert!(conditions::has_target_nodes(&status, |_| false));
        let text = render(&status, None, now(), false);
        assert!(text.contains("\n1 of 2 spares ready\n"), "{text}");
    }

    #[test]
    fn a_maintenance_excuses_only_its_own_nodes() {
        let mut status = status();
        (
            status.target_nodes,
            status.spares.desired_count,
            status.healthy_nodes,
        ) = (1, 1, 0);
        for node in status.nodes.values_mut() {
            node.is_healthy = false;
        }
        status.nodes.get_mut(&NodeId::numbered(10)).unwrap().role = Role::Standby;
        for (phase, nodes, has_quorum, faults) in [
            ("ready", json!(["node2", "node10"]), true, [0, 1]),
            ("ready", json!(["node2"]), true, [1, 2]),
            ("ready", json!(["node10"]), true, [1, 2]),
            ("preparing", json!(["node2", "node10"]), false, [1, 2]),
            ("expired", json!([]), true, [3, 3]),
        ] {
            let shown = json!({"zone": "a", "phase": phase, "until": "2026-01-01T01:00:00Z", "nodes": nodes});
            status.maintenance = serde_json::from_value(shown).unwrap();
            status.consensus_possible = has_quorum;
            let found = [StatusCheckStrictness::Check, StatusCheckStrictness::Strict]
                .map(|check| readiness::faults(&status, None, check).len());
            assert_eq!(found, faults, "{phase} {nodes}");
            assert!(render(&status, None, now(), false).contains("\nMaintenance: zone a "));
        }
    }

    #[test]
    fn certificates_and_backups_fail_the_strict_check_only() {
        for code in [
            "certificate_expiring",
            "backup_lagging",
            "backup_failed",
            "backup_overdue",
        ] {
            let mut status = status();
            (status.target_nodes, status.warnings) = (2, vec![Notice::new(code, "text")]);
            assert_eq!(
                readiness::faults(&status, None, StatusCheckStrictness::Check),
                []
            );
            assert_eq!(
                readiness::faults(&status, None, StatusCheckStrictness::Strict),
                status.warnings
            );
        }
    }

    #[test]
    fn the_loss_of_each_zone_is_judged() {
        let mut status = status();
        let zones = json!({"tolerated": 0, "zones": [
            {"zone": "a", "validators": ["node1", "node4"], "left": 2, "loss": "recovery"},
            {"zone": null, "validators": ["node2"], "left": 3, "loss": "replacement"}]});
        status.zones = serde_json::from_value(zones).unwrap();
        let text = render(&status, None, now(), false);
        let expected = "\nZone a: node1, node4; if it fails, the quorum is lost until it is recovered\n\
             Zone unknown: node2; if it fails, the chain stays available\n";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn colours_change_no_column() {
        let mut status = status();
        let warning = Notice::new("clock", "the clock of node2 is off");
        status.warnings.push(warning);
        status.recovery = Some(RecoveryStatus {
            summary: Notice::new("quorum_missing", "a quorum is missing"),
            ..RecoveryStatus::default()
        });
        let plain = render(&status, None, now(), false);
        let mut painted = render(&status, None, now(), true);
        assert!(!plain.contains('\x1b') && painted.contains('\x1b'));
        for code in ["0", "2", "31", "32", "33"] {
            painted = painted.replace(&format!("\x1b[{code}m"), "");
        }
        let trimmed: Vec<&str> = painted.lines().map(str::trim_end).collect();
        assert_eq!(trimmed, plain.lines().collect::<Vec<_>>());
    }

    #[test]
    fn a_forming_chain_says_who_is_awaited() {
        let mut status = status();
        status.genesis_waits_for = Some(Notice::new("nodes_awaited", "waiting for 2 more nodes"));
        let text = render(&status, None, now(), false);
        assert!(
            text.starts_with("The chain is forming: waiting for 2 more nodes\n"),
            "{text}"
        );
    }
}
