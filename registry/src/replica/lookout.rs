//! Detects a halt of the chain while no replica is active, by asking the nodes directly.
//!
//! The two often coincide, because machines whose loss costs etcd its quorum often run validators.
//!
//! The lookout calls nodes without TLS, so the read token goes only to those on this machine. The
//! others are judged by their open `/haltz`, which shows a halt but not its cause.

use std::{path::PathBuf, time::Duration};

use axolotl_common::{
    NodeId, Zone,
    registry_api::{ChainHalt, HaltProbe, NodeSelfStatus, Notice, Role, StatusResponse},
};
use axolotl_registry_core::types::remedy::HaltRemedy;
use axolotl_service::{
    http_client::{is_loopback, read_body},
    rpc_access::TokenFile,
};
use futures::future::{join, join_all};
use reqwest::Url;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    fs,
    sync::watch,
    time::{Instant, sleep},
};

use super::Leadership;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the active replica is asked for the nodes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_STATUS_BYTES: usize = 4 << 20;

/// The trusted nodes, as the active replica last listed them.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct KnownNodes {
    quorum: usize,
    nodes: Vec<KnownNode>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KnownNode {
    label: NodeId,
    peer_id: String,
    url: String,
    zone: Option<Zone>,
    is_validator: bool,
}

impl KnownNodes {
    fn of(status: StatusResponse) -> Self {
        let trusted_nodes = status
            .nodes
            .into_values()
            .filter(|node| node.is_approved_for_seat || node.role == Role::Validator);
        let nodes = trusted_nodes.map(|node| KnownNode {
            label: node.id,
            peer_id: node.peer_id,
            url: node.http_url,
            zone: node.zone,
            is_validator: node.role == Role::Validator,
        });
        Self {
            quorum: status.quorum,
            nodes: nodes.collect(),
        }
    }

    /// Updates `halt` from the nodes' statuses, and from the probes of nodes that gave no status.
    fn update_halt(
        &self,
        halt: &mut Option<ChainHalt>,
        statuses: &[NodeSelfStatus],
        probes: &[HaltProbe],
        own_url: &Url,
    ) {
        // A node that is cut off reports a halt too, and probes have no height to expose that. A
        // ready node reaches a quorum, so the ready ones overrule it.
        let is_ready_node_stalled = statuses
            .iter()
            .map(HaltProbe::from)
            .chain(probes.iter().cloned())
            .any(|node| node.is_ready && node.chain_halt.is_some());
        if probes.iter().any(|probe| probe.is_ready) && !is_ready_node_stalled {
            *halt = None;
            return;
        }

        let reporter = statuses
            .iter()
            .max_by_key(|status| (status.epoch, status.height, status.chain_halt.is_some()));
        if let Some(reporter) = reporter
            && let Some(reported_halt) = reporter.chain_halt.as_deref()
        {
            *halt = Some(ChainHalt {
                advice: Some(Notice::from(&self.remedy(reporter, own_url))),
                ..*reported_halt
            });
            return;
        }

        // A node that has just restarted has not noticed the halt yet, so only a higher block
        // clears the halt.
        let probed_halt = probes
            .iter()
            .filter_map(|probe| probe.chain_halt.clone())
            .max_by_key(|probed| probed.last_block_height);
        let is_overtaken = |halt: &ChainHalt| {
            reporter.is_some_and(|reporter| reporter.height > halt.last_block_height)
        };
        *halt = probed_halt
            .filter(|probed| !is_overtaken(probed))
            .or(halt.take().filter(|known| !is_overtaken(known)));
    }

    /// Returns the remedy for a halt, judged by the peers that the node `reporter` can reach.
    /// `own_url` is the URL of this replica.
    fn remedy(&self, reporter: &NodeSelfStatus, own_url: &Url) -> HaltRemedy {
        let reachable_peer_ids: Vec<_> = reporter
            .reachable_peers
            .iter()
            .chain([&reporter.public_key])
            .map(|key| key.peer_id())
            .collect();
        let (reachable, unreachable): (Vec<_>, Vec<_>) = self
            .nodes
            .iter()
            .partition(|node| reachable_peer_ids.contains(&node.peer_id));

        // A zone counts as down if none of its nodes is reachable, unless the zone includes this
        // replica's machine, which is evidently running.
        let is_on_this_machine = |node: &&&KnownNode| {
            node.url
                .parse::<Url>()
                .is_ok_and(|url| url.host() == own_url.host())
        };
        let is_zone_down = |zone: &Zone| {
            reachable
                .iter()
                .chain(unreachable.iter().filter(is_on_this_machine))
                .all(|node| node.zone.as_ref() != Some(zone))
        };

        let silent_validators = unreachable
            .iter()
            .filter(|node| node.is_validator)
            .map(|node| (node.label.clone(), node.zone.clone().filter(is_zone_down)));
        let running_validators = reachable.iter().filter(|node| node.is_validator).count();
        let missing_for_quorum = self.quorum.saturating_sub(running_validators);
        HaltRemedy::for_silent(silent_validators.collect(), missing_for_quorum)
    }
}

/// The task by which a replica detects a halt of the chain while etcd is unavailable.
pub struct HaltLookout {
    /// Calls replicas and nodes.
    pub http: reqwest::Client,
    /// The URL of this replica.
    pub own_url: Url,
    /// The read token, if there is one.
    pub read_token: Option<TokenFile>,
    /// The file that caches the list of nodes, for a replica that restarts alone after a power cut.
    pub node_cache_file: PathBuf,
    /// Which replica is active.
    pub leadership: watch::Receiver<Leadership>,
    /// A halt that was found without an active replica, until blocks resume.
    pub detected_chain_halt: watch::Sender<Option<ChainHalt>>,
}

impl HaltLookout {
    /// Runs until the future is dropped. Keeps the list of nodes current while a replica is active,
    /// and polls those nodes while etcd is unavailable.
    pub async fn run(self) {
        let cached = fs::read(&self.node_cache_file).await.unwrap_or_default();
        let mut known_nodes: KnownNodes = serde_json::from_slice(&cached).unwrap_or_default();
        let mut next_refresh_at = Instant::now();

        loop {
            sleep(POLL_INTERVAL).await;

            let leadership = self.leadership.borrow().clone();
            let active_url = match leadership {
                Leadership::Own => self.own_url.clone(),
                Leadership::Other(url, _) => url,
                Leadership::Vacant => continue,
                Leadership::Unknown(_) => {
                    self.ask_nodes(&known_nodes).await;
                    continue;
                }
            };

            if Instant::now() >= next_refresh_at
                && let Some(status) = self
                    .fetch::<StatusResponse>(&active_url, "status", true)
                    .await
            {
                next_refresh_at = Instant::now() + REFRESH_INTERVAL;

                // Clear the halt once the chain has moved on.
                self.detected_chain_halt.send_modify(|halt| {
                    halt.take_if(|halt| {
                        status.is_consensus_possible && status.height != halt.last_block_height
                    });
                });

                let listed_nodes = KnownNodes::of(status);
                if listed_nodes != known_nodes {
                    known_nodes = listed_nodes;
                    let json = serde_json::to_vec(&known_nodes)
                        .expect("strings and numbers are always JSON");
                    let written = axolotl_files::create_private_file(&self.node_cache_file)
                        .and_then(|mut file| std::io::Write::write_all(&mut file, &json));
                    if let Err(error) = written {
                        tracing::warn!(%error, "cannot write {}", self.node_cache_file.display());
                    }
                }
            }
        }
    }

    /// Polls all nodes, and updates the halt from their answers.
    async fn ask_nodes(&self, known_nodes: &KnownNodes) {
        let answers = join_all(known_nodes.nodes.iter().map(|node| self.ask_node(node))).await;

        let (mut statuses, mut probes) = (Vec::new(), Vec::new());
        for (status, probe) in answers.into_iter().flatten() {
            match status {
                Some(status) => statuses.push(status),
                None => probes.extend(probe),
            }
        }

        self.detected_chain_halt
            .send_modify(|halt| known_nodes.update_halt(halt, &statuses, &probes, &self.own_url));
    }

    /// Returns a node's status and probe. Each is `None` if there is no answer, or another node
    /// answers at the URL.
    async fn ask_node(
        &self,
        node: &KnownNode,
    ) -> Option<(Option<NodeSelfStatus>, Option<HaltProbe>)> {
        let url = Url::parse(&node.url).ok()?;
        let is_local = url.host() == self.own_url.host() || is_loopback(&node.url);

        let (status, probe) = join(
            self.fetch::<NodeSelfStatus>(&url, "status", is_local),
            self.fetch::<HaltProbe>(&url, "haltz", false),
        )
        .await;
        Some((
            status.filter(|status| status.peer_id == node.peer_id),
            probe.filter(|probe| probe.peer_id == node.peer_id),
        ))
    }

    async fn fetch<T: DeserializeOwned>(
        &self,
        server: &Url,
        path: &str,
        with_token: bool,
    ) -> Option<T> {
        let mut request = self.http.get(server.join(path).ok()?).timeout(CALL_TIMEOUT);
        if let Some(token) = self
            .read_token
            .as_ref()
            .filter(|_| with_token)
            .and_then(TokenFile::outgoing)
        {
            request = request.bearer_auth(token.reveal());
        }

        let body = read_body(request.send().await.ok()?, MAX_STATUS_BYTES)
            .await
            .ok()?;
        serde_json::from_slice(&body?).ok()
    }
}

#[cfg(test)]
mod tests;
