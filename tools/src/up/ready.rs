//! Waits until a chain takes transactions, and reports what is in the way meanwhile.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::bail;
use axolotl_client::{output, registry::RegistryClient};
use axolotl_common::{
    NodeId,
    registry_api::{NodeState, RecoveryPhase, Role as NodeRole, StatusResponse},
};
use axolotl_registry_core::features::health::conditions::has_target_nodes;
use tokio::time::{sleep, timeout};

use super::{
    Startup, advice,
    services::{Services, exit_error, log_tail},
};
use crate::{
    local::{
        self,
        home::Home,
        members::{self, Member},
    },
    status::{gateway::GatewayStatus, too_few},
};

/// Interval at which a starting chain is checked.
const POLL: Duration = Duration::from_millis(25);
/// Timeout of one request.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Problems are reported only after this long: an ordinary start passes through some.
const QUIET_PERIOD: Duration = Duration::from_secs(3);
/// Time after which unfit disks end the wait.
const UNFIT_GRACE: Duration = Duration::from_secs(20);
/// Exits of services after which waiting is pointless. One may be the supervisor's cure for a hang.
const MAX_EXITS: usize = 3;
/// Longest wait for the archiver's first report. A first base snapshot may take hours.
const ARCHIVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Code of the warning that the continuous backup fails or is behind.
const BACKUP_LAGGING: &str = "backup_lagging";
/// Code of the warning that no running node holds some old blocks.
const HISTORY_MISSING: &str = "history_missing";
/// Code of the warning that a restored registry does not heal yet.
const TAKE_OVER_NEEDED: &str = "take_over_needed";

/// Waits until the chain takes transactions; returns its status and the gateway's URL.
///
/// # Errors
/// At once when only an operator can help, else after the timeout.
pub(super) async fn wait(
    home: &Home,
    args: &Startup,
    services: &mut Services,
) -> anyhow::Result<(StatusResponse, String)> {
    let started = Instant::now();
    let (mut reported, mut revived) = (BTreeSet::new(), BTreeSet::new());
    if args.is_restored() {
        reported.insert(TAKE_OVER_NEEDED.to_owned());
    }
    let (mut exited, mut shown) = (BTreeSet::new(), BTreeSet::new());
    loop {
        for service in [&mut services.gateway, &mut services.registry] {
            follow_restart(home, service, &mut exited)?;
        }
        let mut status = async {
            local::client(&services.registry)?
                .with_timeout(CALL_TIMEOUT)
                .status()
                .await
        }
        .await;
        let mut problems = Vec::new();
        if let Ok(status) = &mut status {
            // A restore delivers the old blocks next, and reports those that it lacks.
            status
                .warnings
                .retain(|warning| !args.is_restored() || warning.code != HISTORY_MISSING);
            for warning in &status.warnings {
                if let Some(remedy) = advice::for_obstacle(home, warning) {
                    bail!("{} ({}).\n{remedy}", warning.message, warning.code);
                }
            }
            // Validators with short logs clear each other as soon as all are up.
            if let Some(recovery) = status
                .recovery
                .as_ref()
                .filter(|_| !args.is_restore() && started.elapsed() >= UNFIT_GRACE)
                && let Some(advice) = recovery
                    .advice
                    .as_ref()
                    .filter(|advice| advice.code == "restore")
            {
                bail!(
                    "the chain is halted: {}.\nTo continue, {advice}:\n  axolotl down --home {home}\n  axolotl restore --home {home}",
                    recovery.summary,
                    home = home.quoted()
                );
            }
            problems = problems_of(status);
            let is_whole = match needs_take_over(status) {
                // No missing node is replaced before a takeover. New validators need none, so the warning passes.
                true => !args.is_restored(),
                false => has_target_nodes(status, |_| false),
            };
            if is_whole && status.consensus_possible {
                let address = services.gateway.address;
                let gateway = GatewayStatus::current(address, CALL_TIMEOUT).await?;
                if gateway.is_ready() {
                    warn(home, status, &gateway);
                    return Ok((status.clone(), gateway.url));
                }
                problems.push(("gateway".to_owned(), gateway.to_string()));
                let warnings = gateway.warnings.into_iter();
                problems.extend(warnings.map(|warning| (warning.code, warning.message)));
            } else if shown.insert(progress(status)) {
                args.note(&format!("  {}", progress(status)));
            }
            revive(args, &services.registry, status, &mut revived).await;
        } else {
            let text = "the registry is unreachable".to_owned();
            problems.push(("registry".to_owned(), text));
        }
        if started.elapsed() >= args.timeout {
            bail!(timeout_text(home, args, status.ok().as_ref(), &problems));
        }
        for (key, text) in problems {
            if started.elapsed() >= QUIET_PERIOD && reported.insert(key) {
                output::note(&format!("warning: {text}"));
            }
        }
        sleep(POLL).await;
    }
}

/// Replaces a service that exited by its successor, once the supervisor has started one.
fn follow_restart(
    home: &Home,
    service: &mut Member,
    exited: &mut BTreeSet<u32>,
) -> anyhow::Result<()> {
    if service.is_alive() {
        return Ok(());
    }
    if exited.insert(service.pid) {
        let error = exit_error(home, service.role, 0);
        if exited.len() >= MAX_EXITS {
            return Err(error);
        }
        output::note(&format!("warning: {error}"));
    }
    if let Some(successor) = members::find(home, service.role) {
        *service = successor;
    }
    Ok(())
}

/// Has the registry start the stopped validators of a halted chain, each one once.
async fn revive(
    args: &Startup,
    registry: &Member,
    status: &StatusResponse,
    revived: &mut BTreeSet<NodeId>,
) {
    for node in status.nodes.values().filter(|_| !status.consensus_possible) {
        let is_stopped = node.role == NodeRole::Validator && node.state == NodeState::Stopped;
        if is_stopped && node.is_managed_by_registry && revived.insert(node.id.clone()) {
            match local::command(registry, &format!("/nodes/{}/start", node.id)).await {
                Ok(()) => args.note(&format!("Starting {}, which was stopped …", node.id)),
                Err(error) => output::note(&format!("warning: starting {}: {error:#}", node.id)),
            }
        }
    }
}

pub(crate) fn needs_take_over(status: &StatusResponse) -> bool {
    let mut warnings = status.warnings.iter();
    warnings.any(|warning| warning.code == TAKE_OVER_NEEDED)
}

/// Prints the warnings of a chain that is ready.
fn warn(home: &Home, status: &StatusResponse, gateway: &GatewayStatus) {
    for warning in status.warnings.iter().chain(&gateway.warnings) {
        output::note(&format!("warning: {}", warning.message));
    }
    if needs_take_over(status) {
        output::note(&advice::take_over(home));
    }
}

/// Waits briefly for the archiver's first block or failure, and prints a failure. The warnings of `shown` are already printed.
pub(super) async fn await_archiver(registry: &RegistryClient, shown: &StatusResponse) {
    let failure = async {
        let mut archive = shown.backup_archive.clone()?;
        while archive.newest_restorable_height.is_none() && archive.failure.is_none() {
            sleep(POLL).await;
            if let Ok(status) = registry.status().await {
                archive = status.backup_archive?;
            }
        }
        archive.failure
    };
    let mut warnings = shown.warnings.iter();
    if warnings.all(|warning| warning.code != BACKUP_LAGGING)
        && let Ok(Some(cause)) = timeout(ARCHIVER_TIMEOUT, failure).await
    {
        output::note(&format!(
            "warning: the continuous backup is failing: {cause}"
        ));
    }
}

/// Returns one line on how far the chain is.
pub(super) fn progress(status: &StatusResponse) -> String {
    let (healthy, total) = (status.healthy_nodes, status.total_nodes);
    match &status.genesis_waits_for {
        Some(forming) => format!("{healthy} of {total} nodes healthy; {forming}"),
        None => format!("{healthy} of {total} nodes healthy"),
    }
}

/// Returns what the registry reports as wrong. Each text has a key that stays the same while its figures change.
pub(super) fn problems_of(status: &StatusResponse) -> Vec<(String, String)> {
    let recovery = status.recovery.iter();
    let waiting = recovery.filter(|recovery| recovery.phase == RecoveryPhase::Waiting);
    let notices = status.warnings.iter();
    let notices = notices.chain(waiting.map(|recovery| &recovery.summary));
    let notices = notices.map(|notice| (notice.code.clone(), notice.message.clone()));
    let nodes = status.nodes.values().filter(|node| !node.is_healthy);
    let nodes = nodes.filter_map(|node| {
        let text = format!("{}: {}", node.id, node.state_explanation.as_ref()?);
        Some((node.id.to_string(), text))
    });
    nodes.chain(notices).collect()
}

fn timeout_text(
    home: &Home,
    args: &Startup,
    status: Option<&StatusResponse>,
    problems: &[(String, String)],
) -> String {
    let timeout = humantime::format_duration(args.timeout);
    let mut lines = vec![format!("not ready after {timeout}:")];
    lines.extend(status.map(|status| format!("  {}", progress(status))));
    lines.extend(problems.iter().map(|(_, text)| format!("  {text}")));
    let mut nodes = status.iter().flat_map(|status| status.nodes.values());
    if let Some(failed) =
        nodes.find(|node| node.is_managed_by_registry && node.state == NodeState::Failed)
    {
        lines.push(log_tail(
            &home.join(&format!("nodes/{}/log/node.log", failed.id)),
            0,
        ));
    }
    lines.push(format!(
        "The processes keep running, and log to {}. Run `axolotl up` again to keep waiting, or `axolotl down` to stop them.",
        home.path().display()
    ));
    if let Some(halted) =
        status.filter(|status| status.chain_id.is_some() && !status.consensus_possible)
    {
        lines.push(format!("The chain is halted: {}.", too_few(halted)));
        lines.push(advice::lost_quorum(home));
    }
    lines.join("\n")
}
