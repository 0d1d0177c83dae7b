//! Judges what `doctor` has observed.

use std::collections::BTreeSet;

use axolotl_common::{
    PublicKey,
    registry_api::{
        ChainView, HealthCondition, NodeState, NodeStatus, StatusCheckStrictness, VotingFaultCode,
    },
};
use axolotl_service::registry_urls::NO_REPLICA_ADVICE;
use serde::Serialize;

use super::observe::{DiskFacts, Listener, Observations, PortFacts, RegistryFacts, Unseen};
use crate::status::too_few;

/// With less free disk than this a node stops soon.
const DISK_FAIL_BYTES: u64 = 100 << 20;
/// With less free disk than this a warning is given.
const DISK_WARN_BYTES: u64 = 1 << 30;
/// The registry refuses signatures whose clock differs by this much.
const CLOCK_FAIL_MS: i64 = 30_000;
/// Synchronised clocks differ by less than this.
const CLOCK_WARN_MS: i64 = 2_000;

/// Result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckResult {
    /// The check found no fault.
    Ok,
    /// The check found something unusual; the exit code stays 0.
    Warn,
    /// The check found a fault; the exit code is 1.
    Fail,
}

/// One line of the output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Name of the check.
    pub check: &'static str,
    /// Result of the check.
    pub verdict: CheckResult,
    /// Observation behind the result.
    pub found: String,
    /// Suggested action.
    pub advice: Option<String>,
}

fn ok(check: &'static str, found: impl Into<String>) -> Finding {
    finding(check, CheckResult::Ok, found, None)
}

fn warn(check: &'static str, found: impl Into<String>, advice: &str) -> Finding {
    finding(check, CheckResult::Warn, found, Some(advice))
}

fn fail(check: &'static str, found: impl Into<String>, advice: &str) -> Finding {
    finding(check, CheckResult::Fail, found, Some(advice))
}

fn finding(
    check: &'static str,
    verdict: CheckResult,
    found: impl Into<String>,
    advice: Option<&str>,
) -> Finding {
    Finding {
        check,
        verdict,
        found: found.into(),
        advice: advice.map(str::to_owned),
    }
}

/// Returns one finding for each check, always in this order. `health` appears only for a member or
/// follower, and `access` only as a warning.
pub fn judge(facts: &Observations) -> Vec<Finding> {
    let registry = facts.registry.as_ref();
    let own = facts.node.as_ref().map(|(own, _)| own);
    let damaged = own.map_or(0, |own| own.damaged_blocks);
    let view = own.and_then(|own| own.view.as_deref());
    let is_follower = view.is_some_and(|view| view.is_follower);

    let mut findings = vec![
        registry.map_or_else(|| judge_registry_of_node(view), judge_registry),
        registry.map_or_else(
            || ok("dns", "no name is needed"),
            |registry| judge_dns(registry, &facts.ports.rpc.1),
        ),
        judge_ports(&facts.ports, is_follower),
        judge_disk(&facts.disk, damaged),
        registry.map_or_else(|| ok("clock", "no registry to compare with"), judge_clock),
        if is_follower {
            ok("peers", "a follower needs none")
        } else {
            judge_peers(facts)
        },
        judge_vote(facts),
        judge_genesis(facts),
        judge_version(facts),
    ];

    findings.extend(facts.own_conditions.as_deref().map(judge_conditions));
    if let Some(warning) = &facts.republishing {
        findings.push(finding("access", CheckResult::Warn, warning, None));
    }
    findings
}

/// Returns the findings for a home whose chain is stopped. Only its disk can be checked, and may be the cause.
pub(super) fn judge_stopped(error: &anyhow::Error, disk: &DiskFacts) -> [Finding; 2] {
    [
        finding("registry", CheckResult::Fail, format!("{error:#}"), None),
        judge_disk(disk, 0),
    ]
}

/// Judges what a member's or follower's own nodes report.
pub(super) fn judge_conditions(conditions: &[HealthCondition]) -> Finding {
    let messages = Vec::from_iter(conditions.iter().map(|one| one.message.as_str()));
    let found = messages.join("; ");
    let advice = "See `axolotl status`, and docs/member-monitoring.md";

    if conditions.is_empty() {
        ok("health", "no node reports a fault")
    } else if conditions
        .iter()
        .any(|one| one.fails(StatusCheckStrictness::Check))
    {
        fail("health", found, advice)
    } else {
        warn("health", found, advice)
    }
}

/// Reports a registry that `doctor` has not asked itself.
fn judge_registry_of_node(view: Option<&ChainView>) -> Finding {
    match view.filter(|view| view.owner.is_some()) {
        None => ok("registry", "none is used"),
        Some(view) if view.registry.is_some() => ok("registry", "the node reaches it"),
        Some(_) => warn(
            "registry",
            "the node does not reach it",
            "See the line of the health",
        ),
    }
}

fn judge_registry(registry: &RegistryFacts) -> Finding {
    let url = &registry.url;
    let status = match &registry.status {
        Ok(status) => status,
        Err(why) => {
            let advice = if why.is_unauthorized() {
                "Pass its read token with --read-token-file"
            } else if registry.replica_faults.is_empty() {
                "Start the registry, or set REGISTRY_URL; for a standalone node, use --without-registry"
            } else {
                &NO_REPLICA_ADVICE.replace('\n', " ")
            };
            let all = [why].into_iter().chain(&registry.replica_faults);
            return fail("registry", causes(all), advice);
        }
    };
    let counts = format!(
        "{url} answers: {} of {} nodes healthy",
        status.healthy_nodes, status.total_nodes
    );
    let counts = match registry.replica_faults.is_empty() {
        true => counts,
        false => format!("{counts}; {}", causes(&registry.replica_faults)),
    };
    if let Some(forming) = &status.genesis_waits_for {
        let found = format!("{counts}; the chain is forming: {forming}");
        return warn(
            "registry",
            found,
            "Wait for the nodes that are missing, or start them",
        );
    }
    if !status.consensus_possible {
        let found = format!("{counts}, {} (quorum {})", too_few(status), status.quorum);
        return fail(
            "registry",
            found,
            "See `axolotl status`; start nodes that are down",
        );
    }
    let warnings: Vec<&str> = crate::status::warnings(status)
        .map(|w| w.message.as_str())
        .collect();
    if !warnings.is_empty() {
        let found = format!("{counts}; it warns: {}", warnings.join("; "));
        return warn("registry", found, "See `axolotl status`");
    }
    if !registry.replica_faults.is_empty() {
        let advice = "Start the missing replicas, or correct REGISTRY_URL";
        return warn("registry", counts, advice);
    }
    ok("registry", counts)
}

/// Joins the first line of each error, which says what happened; `doctor` gives its own advice.
fn causes<'a>(errors: impl IntoIterator<Item = &'a Unseen>) -> String {
    let texts: Vec<String> = errors.into_iter().map(ToString::to_string).collect();
    let lines: Vec<&str> = texts
        .iter()
        .filter_map(|text| text.lines().next())
        .collect();
    lines.join("; ")
}

fn judge_dns(registry: &RegistryFacts, rpc: &Listener) -> Finding {
    let host = registry.url.trim_start_matches("http://");
    let host = host.trim_start_matches("https://");
    match &registry.resolved {
        Err(why) => {
            let found = format!("the name in {host} is not known: {why}");
            let advice = "Is this machine (or container) in the registry's network? In Docker: network \
                          axolotl_blockchain";
            fail("dns", found, advice)
        }
        Ok(_)
            if !registry.unresolved_nodes.is_empty() && matches!(rpc, Listener::Gateway { .. }) =>
        {
            ok(
                "dns",
                "the nodes are known by name inside of their own network, and clients use the gateway",
            )
        }
        Ok(_) if !registry.unresolved_nodes.is_empty() => {
            let found = format!(
                "this machine does not know the names {}",
                registry.unresolved_nodes.join(", ")
            );
            let advice =
                "Normal outside of the nodes' own network; inside, those containers are gone";
            warn("dns", found, advice)
        }
        Ok(_) if !registry.is_name => ok("dns", "the registry is named by its address"),
        Ok(addresses) => {
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            ok("dns", format!("{host} is {}", addresses.join(", ")))
        }
    }
}

fn judge_ports(ports: &PortFacts, is_follower: bool) -> Finding {
    let mut named = vec![
        ("HTTP", "HTTP_PORT", &ports.http),
        ("JSON-RPC", "RPC_PORT", &ports.rpc),
    ];
    if !is_follower {
        named.push(("libp2p", "PORT", &ports.p2p));
    }

    for (name, variable, (port, listener)) in &named {
        if let Listener::Other { detail } = listener {
            let found = format!("port {port} ({name}) belongs to another program: {detail}");
            let advice = format!("Stop that program, or set {variable} to the node's own port");
            return fail("ports", found, &advice);
        }
    }
    if let (port, Listener::Gateway { is_ready }) = &ports.rpc {
        return match is_ready {
            true => ok(
                "ports",
                format!(
                    "clients find the chain at port {port}, a gateway's; nodes have ports of their own"
                ),
            ),
            false => fail(
                "ports",
                format!("the gateway at port {port} reaches no node"),
                "See `axolotl status`; start nodes that are down",
            ),
        };
    }
    let list = |wanted: &Listener| {
        let of = named
            .iter()
            .filter(|(_, _, (_, listener))| listener == wanted);
        let of: Vec<String> = of
            .map(|(name, _, (port, _))| format!("{port} ({name})"))
            .collect();
        of.join(", ")
    };
    let silent = list(&Listener::Nobody);
    if silent.is_empty() {
        return ok(
            "ports",
            format!("the node listens on {}", list(&Listener::Node)),
        );
    }
    let found = format!("nothing listens on {silent}");
    if ports.rpc.1 == Listener::Node {
        let advice =
            "Normal for a container that publishes JSON-RPC only; else set HTTP_PORT and PORT";
        return warn("ports", found, advice);
    }
    let advice = "Start the node, or set HTTP_PORT, RPC_PORT and PORT to its ports";
    fail("ports", found, advice)
}

const UNFIT_ADVICE: &str = "Keep the data directory, which may hold the last blocks. If blocks continue and the node stays unfit, \
    start it with a new one. If the chain is halted, follow `axolotl status`";

fn judge_disk(disk: &DiskFacts, damaged_blocks: usize) -> Finding {
    let path = disk.path.display();
    let free = match &disk.free_bytes {
        Ok(free) => *free,
        Err(why) => {
            let advice = "Set DATA_DIR to the node's directory, or start the node: it creates one";
            return warn("disk", format!("{path} cannot be inspected: {why}"), advice);
        }
    };
    let found = format!("{} free in {path}", megabytes(free));
    if disk.is_data_dir && !disk.writable {
        let found = format!("{path} is not writable for this user");
        return fail(
            "disk",
            found,
            "Run as the node's user, or give it the directory (chown)",
        );
    }
    if free < DISK_FAIL_BYTES {
        return fail(
            "disk",
            found,
            "Free some space: a node stops when its disk is full",
        );
    }
    if free < DISK_WARN_BYTES {
        return warn("disk", found, "Free some space soon");
    }
    if damaged_blocks > 0 {
        let found = format!("{found}; {damaged_blocks} stored blocks are damaged");
        let advice = "The node fetches them from its peers automatically. Check the disk: it is corrupting data";
        return fail("disk", found, advice);
    }
    ok("disk", found)
}

fn megabytes(bytes: u64) -> String {
    match bytes >> 20 {
        mib @ 0..10_240 => format!("{mib} MiB"),
        mib => format!("{} GiB", mib >> 10),
    }
}

fn judge_clock(registry: &RegistryFacts) -> Finding {
    let Some(ahead) = registry.ahead_ms else {
        let found = "not known: the registry sent no time";
        return warn("clock", found, "See the line of the registry");
    };
    let way = if ahead > 0 { "ahead of" } else { "behind" };
    let found = format!(
        "{:.1} s {way} the registry's",
        ahead.unsigned_abs() as f64 / 1_000.0
    );
    let advice = "Set both clocks by NTP: the registry refuses calls that are 30 s off";
    match ahead.abs() {
        CLOCK_FAIL_MS.. => fail("clock", found, advice),
        CLOCK_WARN_MS.. => warn("clock", found, advice),
        _ => ok("clock", "in sync with the registry's"),
    }
}

fn judge_peers(facts: &Observations) -> Finding {
    let (own, members) = match &facts.node {
        Some(answer) => answer,
        None => return unknown("peers", facts),
    };
    let n = members.keys.len();
    let reaches = |key: &PublicKey| *key == own.public_key || own.reachable_peers.contains(key);
    let reached = members.keys.iter().filter(|key| reaches(key)).count();
    let found = format!(
        "{} connected; {reached} of {n} validators answer, quorum {}",
        own.peer_count, members.quorum
    );
    if reached < members.quorum {
        let advice = "No block can be finalised from here: look whether the others run, and whether \
                      their libp2p ports can be reached (firewall, ADVERTISE_ADDR, BOOTSTRAP_PEERS)";
        return fail("peers", found, advice);
    }
    if own.syncing {
        let found = format!(
            "{found}; the node is fetching blocks (height {})",
            own.height
        );
        return warn("peers", found, "Wait until it has caught up");
    }
    if reached < n {
        return warn("peers", found, "See `axolotl nodes` for who is missing");
    }
    ok("peers", found)
}

/// Judges whether the node votes, where it should; nodes that must not vote, here or elsewhere, are reported.
fn judge_vote(facts: &Observations) -> Finding {
    let status = facts.registry.as_ref().map(|registry| &registry.status);
    let own = facts.node.as_ref().map(|(own, _)| own);
    // A gateway may have asked any node, on any machine.
    let node = match (&facts.ports.rpc.1, own.and_then(|own| own.node_id.as_ref())) {
        (Listener::Gateway { .. }, Some(label)) => format!("{label}, behind the gateway,"),
        _ => "this node".to_owned(),
    };
    if let Some(why) = own.and_then(|own| own.unfit_reason.as_ref()) {
        let found = format!("{node} is unfit, it follows without voting: {why}");
        return fail("vote", found, UNFIT_ADVICE);
    }
    if let Some(Ok(status)) = status {
        let unfit = status
            .nodes
            .values()
            .filter(|node| node.state == NodeState::Unfit)
            .map(|node| match &node.state_explanation {
                Some(why) => format!("{} ({why})", node.id),
                None => node.id.to_string(),
            });
        let unfit: Vec<String> = unfit.collect();
        if !unfit.is_empty() {
            let found = format!("unfit to vote: {}", unfit.join(", "));
            return warn("vote", found, UNFIT_ADVICE);
        }
        let equivocates = |node: &&NodeStatus| {
            let symptom = node.voting_fault.as_ref();
            symptom.is_some_and(|symptom| symptom.code == VotingFaultCode::Equivocating)
        };
        if let Some(node) = status.nodes.values().find(equivocates) {
            let found = format!("{} signed two conflicting messages", node.id);
            let advice = "Its key is stolen or runs twice: stop it and every copy of its data directory; let it rejoin with a new one";
            return warn("vote", found, advice);
        }
        let silent = status.nodes.values().filter_map(|node| {
            let symptom = node.voting_fault.as_ref()?;
            Some(format!(
                "{} is {} ({})",
                node.id, symptom.code, symptom.description
            ))
        });
        let silent: Vec<String> = silent.collect();
        if !silent.is_empty() {
            let advice = "The node reconnects automatically; if this persists, check its log and the network between it \
                 and the listed peers";
            return warn("vote", silent.join("; "), advice);
        }
        // Single blocks that came too late are caused by load; an invalid one is never an accident.
        let lying = status.nodes.values().filter_map(|node| {
            let faults = node.block_proposal_faults.as_ref()?;
            (faults.invalid_blocks > 0).then(|| format!("{} {faults}", node.id))
        });
        let lying: Vec<String> = lying.collect();
        if !lying.is_empty() {
            let advice = "Compare the binary versions on these machines and check their logs; \
                 replace the node whose blocks several others report";
            return warn("vote", lying.join("; "), advice);
        }
    }
    match own {
        None => unknown("vote", facts),
        Some(own) if own.voting => ok("vote", format!("{node} votes in epoch {}", own.epoch)),
        Some(own) if own.is_validator => warn(
            "vote",
            format!("{node} is a validator and does not vote yet"),
            "Wait a few seconds while it recovers its earlier votes from its peers; then check its log",
        ),
        Some(own) => ok(
            "vote",
            format!(
                "{node} is not a validator in epoch {}; it follows the chain",
                own.epoch
            ),
        ),
    }
}

/// Reports a check that needs a node's status, which is missing.
fn unknown(check: &'static str, facts: &Observations) -> Finding {
    let (found, advice) = match facts.ports.rpc.1 {
        Listener::Gateway { is_ready: true } => (
            "unknown: the gateway is ready, but returned no node's status",
            "If it requires a token, pass --rpc-token-file, or the chain's settings as --config",
        ),
        _ => ("unknown: no node is reachable", "See the line of the ports"),
    };
    warn(check, found, advice)
}

fn judge_genesis(facts: &Observations) -> Finding {
    let other = "This data directory belongs to another chain: use another one";
    let mut named = Vec::new();
    match &facts.node {
        Some((own, _)) => named.extend(own.genesis_hash.map(|hash| ("the node", hash))),
        None if facts.stored_genesis.is_none() => return unknown("genesis", facts),
        None => {}
    }
    match &facts.stored_genesis {
        Some(Ok(hash)) => named.push(("the data directory", *hash)),
        Some(Err(why)) => {
            return fail(
                "genesis",
                why.to_string(),
                "Restore the file, or keep the directory and give the node a new one",
            );
        }
        None => {}
    }
    if let Some(Ok(status)) = facts.registry.as_ref().map(|registry| &registry.status) {
        named.extend(status.genesis_hash.map(|hash| ("the registry", hash)));
    }
    match &facts.template {
        Some(Ok(differences)) if !differences.is_empty() => {
            let found = format!(
                "the chain was created from a different template: {}",
                differences.join("; ")
            );
            let advice =
                "Specify the chain's original template, or start a new chain in another directory";
            return fail("genesis", found, advice);
        }
        Some(Err(why)) => {
            let found = format!("the template cannot be compared: {why}");
            return warn(
                "genesis",
                found,
                "See GENESIS_TEMPLATE_FILE, and the line of the registry",
            );
        }
        _ => {}
    }
    let Some(((first, hash), rest)) = named.split_first() else {
        return warn("genesis", "none yet", "Wait until the chain is formed");
    };
    if let Some((who, differs)) = rest.iter().find(|(_, other)| other != hash) {
        return fail(
            "genesis",
            format!("{first} has {hash}, {who} has {differs}"),
            other,
        );
    }
    let who: Vec<&str> = named.iter().map(|(who, _)| *who).collect();
    ok("genesis", format!("{hash} ({})", who.join(", ")))
}

fn judge_version(facts: &Observations) -> Finding {
    let mine = env!("CARGO_PKG_VERSION");
    let mut versions = BTreeSet::new();
    let mut seen = Vec::new();
    if let Some((own, _)) = &facts.node {
        versions.insert(own.software_version.clone());
        seen.push(format!("the node {}", own.software_version));
    }
    if let Some(Ok(status)) = facts.registry.as_ref().map(|registry| &registry.status) {
        for node in status.nodes.values().filter(|node| node.is_healthy) {
            versions.insert(node.software_version.clone());
            if node.software_version != mine {
                seen.push(format!("{} {}", node.id, node.software_version));
            }
        }
    }
    if versions.is_empty() {
        return unknown("version", facts);
    }
    if versions.iter().all(|version| version == mine) {
        return ok("version", format!("{mine} everywhere"));
    }
    let found = format!("this program is {mine}, {}", seen.join(", "));
    warn(
        "version",
        found,
        "Bring all to the newest, one node after the other",
    )
}

#[cfg(test)]
mod tests;
