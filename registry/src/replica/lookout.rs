//! Asks the nodes whether blocks have stopped while no replica is active: machines that cost etcd its quorum often hold validators.

use std::{path::PathBuf, time::Duration};

use axolotl_common::{
    NodeId, Zone,
    registry_api::{ChainHalt, NodeSelfStatus, Notice, Role, StatusResponse},
};
use axolotl_registry_core::types::remedy::HaltRemedy;
use axolotl_service::{
    http_client::{is_loopback, read_body},
    rpc_access::TokenFile,
};
use futures::future::join_all;
use reqwest::Url;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    fs,
    sync::watch,
    time::{Instant, sleep},
};

use super::Leadership;

const INTERVAL: Duration = Duration::from_secs(1);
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
        let trusted = status
            .nodes
            .into_values()
            .filter(|node| node.is_approved_for_seat || node.role == Role::Validator);
        let nodes = trusted.map(|node| KnownNode {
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

    /// Returns the remedy, by the peers that one node reaches. `own` is this replica, whose machine is not off.
    fn remedy(&self, witness: &NodeSelfStatus, own: &Url) -> HaltRemedy {
        let reached = Vec::from_iter(
            witness
                .reachable_peers
                .iter()
                .chain([&witness.public_key])
                .map(|key| key.peer_id()),
        );
        let (up, down): (Vec<_>, Vec<_>) = self
            .nodes
            .iter()
            .partition(|node| reached.contains(&node.peer_id));
        let is_here = |node: &&&KnownNode| {
            node.url
                .parse::<Url>()
                .is_ok_and(|url| url.host() == own.host())
        };
        let is_off = |zone: &Zone| {
            up.iter()
                .chain(down.iter().filter(is_here))
                .all(|node| node.zone.as_ref() != Some(zone))
        };
        let silent = down
            .iter()
            .filter(|node| node.is_validator)
            .map(|node| (node.label.clone(), node.zone.clone().filter(is_off)));
        let running = up.iter().filter(|node| node.is_validator).count();
        HaltRemedy::for_silent(silent.collect(), self.quorum.saturating_sub(running))
    }
}

/// A replica's watch on the chain.
pub struct Lookout {
    /// Calls replicas and nodes.
    pub http: reqwest::Client,
    /// The URL of this replica.
    pub own: Url,
    /// The read token, if there is one.
    pub token: Option<TokenFile>,
    /// Caches the nodes, for a replica that returns alone after a power cut.
    pub cache: PathBuf,
    /// Who is active.
    pub leadership: watch::Receiver<Leadership>,
    /// A halt that was found without an active replica, until blocks resume.
    pub halt: watch::Sender<Option<ChainHalt>>,
}

impl Lookout {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let cached = fs::read(&self.cache).await.unwrap_or_default();
        let (mut known, mut due): (KnownNodes, _) = (
            serde_json::from_slice(&cached).unwrap_or_default(),
            Instant::now(),
        );
        loop {
            sleep(INTERVAL).await;
            let leadership = self.leadership.borrow().clone();
            let active = match leadership {
                Leadership::Own => self.own.clone(),
                Leadership::Other(url, _) => url,
                Leadership::Vacant => continue,
                Leadership::Unknown(_) => {
                    self.ask_nodes(&known).await;
                    continue;
                }
            };
            if Instant::now() >= due
                && let Some(status) = self.status::<StatusResponse>(&active, true).await
            {
                due = Instant::now() + REFRESH_INTERVAL;
                self.halt.send_modify(|halt| {
                    halt.take_if(|halt| {
                        status.consensus_possible && status.height != halt.last_block_height
                    });
                });
                let listed = KnownNodes::of(status);
                if listed != known {
                    known = listed;
                    let text =
                        serde_json::to_vec(&known).expect("strings and numbers are always JSON");
                    if let Err(error) = fs::write(&self.cache, text).await {
                        tracing::warn!(%error, "cannot write {}", self.cache.display());
                    }
                }
            }
        }
    }

    async fn ask_nodes(&self, known: &KnownNodes) {
        let answers = join_all(known.nodes.iter().map(|node| self.ask_node(node))).await;
        let newest = answers
            .into_iter()
            .flatten()
            .max_by_key(|status| (status.epoch, status.height, status.chain_halt.is_some()));
        let Some(witness) = newest else {
            return;
        };
        self.halt
            .send_modify(|halt| match witness.chain_halt.clone() {
                Some(found) => {
                    *halt = Some(ChainHalt {
                        advice: Some(Notice::from(&known.remedy(&witness, &self.own))),
                        ..*found
                    });
                }
                // A node that has just restarted does not know yet.
                None => drop(halt.take_if(|halt| witness.height > halt.last_block_height)),
            });
    }

    async fn ask_node(&self, node: &KnownNode) -> Option<NodeSelfStatus> {
        let url = Url::parse(&node.url).ok()?;
        // Nodes serve their status without TLS, so the token stays on this machine.
        let is_local = url.host() == self.own.host() || is_loopback(&node.url);
        let status: NodeSelfStatus = self.status(&url, is_local).await?;
        (status.peer_id == node.peer_id).then_some(status)
    }

    async fn status<T: DeserializeOwned>(&self, server: &Url, with_token: bool) -> Option<T> {
        let mut request = self
            .http
            .get(server.join("status").ok()?)
            .timeout(CALL_TIMEOUT);
        if let Some(token) = self
            .token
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
