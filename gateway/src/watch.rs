//! Finds out which nodes there are, and which of them can be called.
//!
//! The registry lists the nodes; while it is away the last list counts. Only approved ones are called: anybody with the
//! join token could register an address, collect the nodes' token there and forge answers.
//!
//! Each node is asked for its own status: one that
//! does not answer in time, fetches blocks, or is not the node that the registry means is not called. Transactions go to
//! those that are ready.

use std::{
    fs, io,
    sync::Arc,
    time::{Duration, Instant},
};

use axolotl_common::{
    Epoch, Hash, Height, head_mark::HeadMark, json, registry_api::StatusResponse,
};
use axolotl_service::{http_client::read_body, telemetry::LogThrottle};
use futures::future::{join, join_all};
use reqwest::{RequestBuilder, StatusCode};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    gateway::{Gateway, request},
    nodes::{Node, Place},
    relay::{CUT_OFF_TIME, GOSSIP_TIME},
};

/// Interval at which registry and nodes are asked.
const INTERVAL: Duration = Duration::from_millis(500);
/// The same while no node can be called: clients wait, and a chain that starts is there within a second.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// After this time without any node the longer interval holds again.
const HURRY: Duration = Duration::from_secs(30);
/// A node that does not answer within this is not called: together with the interval, a node that hangs is noticed after
/// 1.5 s.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Largest status, bytes: that of a registry has some 2 KB for each of 1,024 nodes.
const MAX_STATUS_BYTES: usize = 4 << 20;

/// The parts of a node's status that count here.
#[derive(Deserialize)]
struct NodeStatus {
    peer_id: String,
    chain_id: Option<u64>,
    genesis_hash: Option<Hash>,
    height: Height,
    epoch: Epoch,
    syncing: bool,
    #[serde(default)]
    oldest_block: Height,
    /// Earlier releases do not say it.
    #[serde(default = "yes")]
    ready: bool,
}

fn yes() -> bool {
    true
}

#[derive(Deserialize)]
struct Answer {
    result: NodeStatus,
}

/// Watches registry and nodes until `stop`.
pub(crate) async fn run(gateway: Gateway, stop: CancellationToken) {
    let named = gateway.named_nodes.iter().map(|url| Place {
        name: url.clone(),
        urls: vec![url.clone()],
        peer_id: None,
        is_observer: false,
    });
    let named: Vec<Place> = named.collect();
    gateway.nodes.follow(named.iter().cloned());
    let mut alone_since = Some(Instant::now());
    let mut warnings = LogThrottle::default();
    loop {
        let nodes = gateway.nodes.all();
        let looks = join_all(nodes.iter().map(|node| look(&gateway, node)));
        let (_, listed) = join(looks, listed(&gateway)).await;
        match listed {
            Ok(None) => {}
            Ok(Some(listed)) => {
                for gone in gateway.nodes.follow(named.iter().cloned().chain(listed)) {
                    gateway.lose(&gone, GOSSIP_TIME).await;
                }
            }
            // Usual while the registry starts.
            Err(StatusError::Http(error)) => {
                tracing::debug!(%error, "the registry does not answer");
            }
            Err(error) => warnings.log(
                || tracing::warn!(%error, "the registry lists no nodes; the last list counts"),
            ),
        }
        gateway.nodes.review(Instant::now());
        let is_alone = gateway.nodes.count() == 0;
        alone_since = is_alone.then(|| alone_since.unwrap_or_else(Instant::now));
        let pause = match alone_since {
            Some(since) if since.elapsed() < HURRY => SHORT_INTERVAL,
            _ => INTERVAL,
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = sleep(pause) => {}
        }
    }
}

/// Why there is no status.
#[derive(Debug, thiserror::Error)]
enum StatusError {
    #[error("READ_TOKEN_FILE cannot be read: {0}")]
    TokenFile(#[from] io::Error),
    #[error("it asks for a token; name the file of its read token in READ_TOKEN_FILE")]
    Unauthorized,
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error("its answer has more than {MAX_STATUS_BYTES} bytes")]
    TooLarge,
    #[error("its answer is no status: {0}")]
    Json(#[from] serde_json::Error),
}

/// Asks the registry or a node for its status.
async fn status<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, StatusError> {
    let response = request.timeout(TIMEOUT).send().await?;
    if response.status() == StatusCode::UNAUTHORIZED {
        return Err(StatusError::Unauthorized);
    }
    let body = read_body(response, MAX_STATUS_BYTES).await?;
    Ok(json::from_slice(&body.ok_or(StatusError::TooLarge)?)?)
}

/// Returns the approved nodes that the registry lists, if there is a registry.
async fn listed(gateway: &Gateway) -> Result<Option<Vec<Place>>, StatusError> {
    let Some(registry) = &gateway.registry else {
        return Ok(None);
    };
    let mut request = gateway.http.get(format!("{registry}/status"));
    // Read each time: a registry that starts beside the gateway may not have made the file yet.
    if let Some(file) = &gateway.read_token_file {
        request = request.bearer_auth(fs::read_to_string(file)?.trim());
    }
    let nodes = status::<StatusResponse>(request).await?.nodes.into_values();
    let callable = nodes.filter(|node| node.approved && !node.rpc_url.is_empty());
    let places = callable.map(|node| {
        let mut urls = vec![node.rpc_url];
        // Where the gateway is outside of the nodes' own network.
        urls.extend(node.public_rpc_url);
        urls.dedup();
        Place {
            name: node.id.to_string(),
            urls,
            peer_id: Some(node.peer_id),
            is_observer: node.role == axolotl_common::registry_api::Role::Observer,
        }
    });
    Ok(Some(places.collect()))
}

/// What a node that can be called says of itself.
pub(crate) struct Seen {
    address: String,
    head: HeadMark,
    is_ready: bool,
}

/// Asks a node for its status, and records whether it can be called.
async fn look(gateway: &Gateway, node: &Arc<Node>) {
    match probe(gateway, node).await {
        Some(seen) if seen.is_ready || !node.is_ready() => {
            node.set_ready(seen.is_ready);
            gateway.nodes.found(node, &seen.address, seen.head);
        }
        // One that is ready no more is cut off from the others, with what it took last. It counts as lost until the next
        // look, and serves reads from then on.
        Some(_) => gateway.lose(node, CUT_OFF_TIME).await,
        None => gateway.lose(node, GOSSIP_TIME).await,
    }
}

/// Returns what a node says of itself, if it can be called.
pub(crate) async fn probe(gateway: &Gateway, node: &Node) -> Option<Seen> {
    for address in &node.place.urls {
        let body = request("1", "axolotl_status", &serde_json::json!([]));
        let Ok(Answer { result: status }) = status(gateway.post(address).body(body)).await else {
            continue;
        };
        // Its port belongs to another node now, or to this gateway.
        if node
            .place
            .peer_id
            .as_ref()
            .is_some_and(|peer_id| *peer_id != status.peer_id)
        {
            continue;
        }
        let (Some(genesis), false) = (status.genesis_hash, status.syncing) else {
            return None;
        };
        if let Some(id) = status.chain_id {
            gateway.set_chain_id(id);
        }
        node.set_oldest(status.oldest_block);
        let head = HeadMark::new(&genesis, status.epoch, status.height);
        return Some(Seen {
            address: address.clone(),
            head,
            is_ready: status.ready,
        });
    }
    None
}
