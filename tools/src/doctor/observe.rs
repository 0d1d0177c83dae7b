//! Collects the facts for `doctor`.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use axolotl_client::{
    http::{ask_here, client_of},
    json_rpc::{JsonRpc, RpcError},
    options::asked_at,
    registry,
};
use axolotl_common::{
    Hash,
    genesis::GenesisDocument,
    registry_api::{HealthCondition, NodeSelfStatus, StatusResponse},
};
use axolotl_files::read_if_there;
use axolotl_genesis::read_served;
use axolotl_service::{bearer::BearerToken, http_client::Trust, rpc_access::read_plain_token};
use axolotl_storage::{DataDir, data_dir::MAX_GENESIS_BYTES};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::DoctorArgs;
use crate::nodes::{self, Membership};

/// All facts that are judged.
#[derive(Clone, Debug)]
pub struct Observations {
    /// The registry's answer; `None` when the node runs without one.
    pub registry: Option<RegistryFacts>,
    /// The node's ports.
    pub ports: PortFacts,
    /// The node's status and its epoch; `None` when the node does not answer.
    pub node: Option<(NodeSelfStatus, Members)>,
    /// The disk.
    pub disk: DiskFacts,
    /// Hash of the genesis in the data directory, if a directory is named and holds one.
    pub stored_genesis: Option<Result<Hash, Unseen>>,
    /// Where the chain is not the one of the template that is named, if one is.
    pub template: Option<Result<Vec<String>, Unseen>>,
    /// The warning of a follower or gateway at these ports that republishes a private chain.
    pub republishing: Option<String>,
    /// What a member's or follower's own nodes report. `None` where the registry's status is read instead.
    pub own_conditions: Option<Vec<HealthCondition>>,
}

/// Why a fact is unknown.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0:#}")]
pub struct Unseen(Arc<anyhow::Error>);

impl Unseen {
    pub(super) fn new(error: impl Into<anyhow::Error>) -> Self {
        Self(Arc::new(error.into()))
    }

    pub(super) fn is_unauthorized(&self) -> bool {
        let refusal = self.0.downcast_ref::<registry::RegistryRefusal>();
        refusal.is_some_and(|refusal| refusal.code == reqwest::StatusCode::UNAUTHORIZED)
    }
}

/// The validators, and the size of their quorum.
#[derive(Clone, Debug)]
pub struct Members {
    /// Votes that finalise a block.
    pub quorum: usize,
    /// Keys of the validators.
    pub keys: Vec<axolotl_common::PublicKey>,
}

/// Facts about the registry.
#[derive(Clone, Debug)]
pub struct RegistryFacts {
    /// Address of the registry.
    pub url: String,
    /// Status that the registry returned.
    pub status: Result<Box<StatusResponse>, Unseen>,
    /// How far this machine's clock is ahead of the registry's, milliseconds.
    pub ahead_ms: Option<i64>,
    /// Addresses to which the registry's name resolves, or the reason why it does not.
    pub resolved: Result<Vec<IpAddr>, Unseen>,
    /// Whether the registry is given by a name, not by an address.
    pub is_name: bool,
    /// Host names of nodes that this machine cannot resolve.
    pub unresolved_nodes: Vec<String>,
    /// Why other replicas in the list gave no status.
    pub replica_faults: Vec<Unseen>,
}

/// Listeners on the node's ports.
#[derive(Clone, Debug)]
pub struct PortFacts {
    /// Read-only HTTP: the port and its listener.
    pub http: (u16, Listener),
    /// JSON-RPC: the port and its listener.
    pub rpc: (u16, Listener),
    /// libp2p: the port and its listener.
    pub p2p: (u16, Listener),
}

/// Kind of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listener {
    /// The node.
    Node,
    /// A gateway, at the port where clients look for JSON-RPC: this machine may have several nodes, or none.
    Gateway {
        /// Whether a node answers behind it.
        is_ready: bool,
    },
    /// Nothing listens.
    Nobody,
    /// Another program.
    Other {
        /// Behaviour of the program, for people.
        detail: String,
    },
}

/// The disk below a directory.
#[derive(Clone, Debug)]
pub struct DiskFacts {
    /// The directory.
    pub path: PathBuf,
    /// Whether it was named as a data directory.
    pub is_data_dir: bool,
    /// Free bytes, or the reason why they are unknown.
    pub free_bytes: Result<u64, Unseen>,
    /// Whether this user may write to the directory.
    pub writable: bool,
}

/// Collects all facts.
///
/// # Errors
/// When the HTTP client cannot be set up, or the token of JSON-RPC cannot be read.
pub async fn observe(
    args: &DoctorArgs,
    asked: Option<&registry::RegistryClient>,
    home: Option<&Path>,
) -> anyhow::Result<Observations> {
    let host = asked_at(args.bind_addr);
    let at = |port: u16| SocketAddr::new(host, port);
    let token = args.rpc_token.read()?;
    let client = client_of(Trust::Everybody, token.as_ref(), args.timeout)?;
    let (registry, http, p2p, answer, template, republishing) = tokio::join!(
        async { look_at_replicas(asked?, args.timeout).await },
        http_listener(format!("http://{}/livez", at(args.http_port)), args.timeout),
        tokio::time::timeout(args.timeout, TcpStream::connect(at(args.port))),
        rpc_answer(client, at(args.rpc_port)),
        template(args, asked),
        republishing(args, host),
    );
    let (rpc, node) = answer?;
    let p2p = match p2p {
        Ok(Ok(_)) => Listener::Node,
        Ok(Err(_)) | Err(_) => Listener::Nobody,
    };
    Ok(Observations {
        registry,
        ports: PortFacts {
            http: (args.http_port, http?),
            rpc: (args.rpc_port, rpc),
            p2p: (args.port, p2p),
        },
        node,
        disk: disk(args.data_dir.as_deref(), home),
        stored_genesis: args.data_dir.as_deref().and_then(stored_genesis),
        template,
        republishing,
        own_conditions: None,
    })
}

/// Asks the running process, because `doctor` cannot see the flags that it was started with. A follower has its status at the
/// HTTP port, and a gateway at that of JSON-RPC.
async fn republishing(args: &DoctorArgs, host: IpAddr) -> Option<String> {
    let token_file = args.registry.read_token_file.as_deref();
    let read_token = token_file.and_then(|file| read_plain_token(file).ok());

    let ask = async |port, token: Option<&BearerToken>| {
        let client = client_of(Trust::Everybody, token, args.timeout).ok()?;
        let (_, answer) = ask_here(&client, SocketAddr::new(host, port), "/status").await;
        let status: Value = answer.ok()?.json().await.ok()?;
        status["republishing"].as_str().map(str::to_owned)
    };

    let (of_follower, of_gateway) = tokio::join!(
        ask(args.http_port, read_token.as_ref()),
        ask(args.rpc_port, None)
    );
    of_follower.or(of_gateway)
}

/// Returns who listens at the port of JSON-RPC, and what the node answers there.
async fn rpc_answer(
    client: reqwest::Client,
    at: SocketAddr,
) -> anyhow::Result<(Listener, Option<(NodeSelfStatus, Members)>)> {
    let probe = "/readyz";
    let (url, answer) = ask_here(&client, at, probe).await;
    let node = JsonRpc::over(client, url.trim_end_matches(probe))?;
    // First, because a call to a gateway without nodes outlasts the timeout of this answer.
    let gateway = match answer {
        Ok(answer) => gateway(answer).await,
        Err(_) => None,
    };
    let (listener, node) = node_answer(&node).await;
    let listener = gateway.map_or(listener, |is_ready| Listener::Gateway { is_ready });
    Ok((listener, node))
}

/// Returns whether a gateway reaches a node, if one answered the probe: a node's JSON-RPC port has no such path.
async fn gateway(answer: reqwest::Response) -> Option<bool> {
    let is_ready = answer.status().is_success();
    let text = answer.text().await.ok()?;
    matches!(text.trim(), "ok" | "no node is available").then_some(is_ready)
}

/// Compares the registry's genesis with the template that is named.
async fn template(
    args: &DoctorArgs,
    registry: Option<&registry::RegistryClient>,
) -> Option<Result<Vec<String>, Unseen>> {
    let file = args
        .genesis_template_file
        .as_ref()
        .filter(|file| !file.as_os_str().is_empty())?;
    let registry = registry?;
    let compare = async {
        // The Compose file of release c010081 mounts /dev/null where no template is named.
        if std::fs::metadata(file).is_ok_and(|found| found.len() == 0) {
            return Ok(Vec::new());
        }
        let template = axolotl_genesis::read_template(file)?;
        let get = async |path| registry.fetch(path).await;
        let summary = get("/genesis/summary").await;
        let chain = match summary.and_then(|summary| read_served(&summary.body)) {
            Ok(chain) => chain,
            Err(_) => read_served(&get("/genesis").await?.body)?,
        };
        let differences = template.differences(&chain);
        anyhow::Ok(differences.iter().map(ToString::to_string).collect())
    };
    Some(compare.await.map_err(Unseen::new))
}

/// Asks all replicas, since failover would hide a dead or mistyped one. Returns the facts of the first that gave a status.
async fn look_at_replicas(
    registry: &registry::RegistryClient,
    timeout: Duration,
) -> Option<RegistryFacts> {
    let looks = registry
        .replicas()
        .map(|replica| look_at_registry(replica, timeout));
    let mut replicas = join_all(looks).await;
    replicas.sort_by_key(|replica| replica.status.is_err());
    let mut replicas = replicas.into_iter();
    let mut facts = replicas.next()?;
    facts.replica_faults = replicas.filter_map(|other| other.status.err()).collect();
    Some(facts)
}

async fn look_at_registry(registry: registry::RegistryClient, timeout: Duration) -> RegistryFacts {
    let url = registry.urls().current();
    let host = url.reveal_parts().host_str().unwrap_or_default();
    let bare = host.trim_matches(['[', ']']);
    let is_name = bare.parse::<IpAddr>().is_err();
    let resolved = resolve(bare, timeout).await;
    let asked = SystemTime::now();
    let answer = registry.fetch("/status").await;
    // The answer was written about half-way between request and response.
    let half = asked.elapsed().unwrap_or_default() / 2;
    let (status, ahead_ms) = match answer {
        Err(error) => (Err(Unseen::new(error)), None),
        Ok(fetched) => {
            let ahead = fetched.date.map(|date| ahead_ms(asked + half, date));
            let status = fetched.json().and_then(registry::read_status).map(Box::new);
            (status.map_err(Unseen::new), ahead)
        }
    };
    let mut unresolved_nodes = Vec::new();
    if let Ok(status) = &status {
        let names: BTreeSet<&str> = status
            .nodes
            .values()
            .flat_map(|node| &node.p2p_addresses)
            .filter_map(|address| address.strip_prefix("/dns4/")?.split('/').next())
            .collect();
        for name in names {
            if resolve(name, timeout).await.is_err() {
                unresolved_nodes.push(name.to_owned());
            }
        }
    }
    RegistryFacts {
        url: url.to_string(),
        status,
        ahead_ms,
        resolved,
        is_name,
        unresolved_nodes,
        replica_faults: Vec::new(),
    }
}

/// By how much `here` is ahead of `there`, which is given in whole seconds: anything within its second counts
/// as equal.
fn ahead_ms(here: SystemTime, there: SystemTime) -> i64 {
    let until = there + Duration::from_secs(1);
    let ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
    match (here.duration_since(until), there.duration_since(here)) {
        (Ok(ahead), _) => ms(ahead),
        (_, Ok(behind)) => -ms(behind),
        _ => 0,
    }
}

async fn resolve(host: &str, timeout: Duration) -> Result<Vec<IpAddr>, Unseen> {
    let found = tokio::time::timeout(timeout, axolotl_service::dns::lookup(host)).await;
    let addresses: Vec<IpAddr> = match found {
        Err(_) => {
            let limit = humantime::format_duration(timeout);
            return Err(Unseen::new(anyhow::anyhow!("no response within {limit}")));
        }
        Ok(Err(error)) => return Err(Unseen::new(error)),
        Ok(Ok(addresses)) => addresses,
    };
    if addresses.is_empty() {
        return Err(Unseen::new(anyhow::anyhow!("it has no address")));
    }
    Ok(addresses)
}

async fn http_listener(url: String, timeout: Duration) -> anyhow::Result<Listener> {
    let response = match axolotl_client::http::http_client(timeout)?
        .get(url)
        .send()
        .await
    {
        Ok(response) => response,
        Err(error) if error.is_connect() => return Ok(Listener::Nobody),
        Err(error) => {
            let detail = axolotl_client::http::cause(&error);
            return Ok(Listener::Other { detail });
        }
    };
    let code = response.status();
    let body = response.text().await.unwrap_or_default();
    if code.is_success() && body.trim() == "ok" {
        return Ok(Listener::Node);
    }
    Ok(Listener::Other {
        detail: format!("/livez returned {code}"),
    })
}

async fn node_answer(node: &JsonRpc) -> (Listener, Option<(NodeSelfStatus, Members)>) {
    match node.chain_id().await {
        Ok(_) => {}
        Err(RpcError::Unreachable { why, is_silent, .. }) => {
            // A port where nothing listens, or a program that does not speak HTTP.
            let listener = match is_silent {
                true => Listener::Nobody,
                false => Listener::Other { detail: why },
            };
            return (listener, None);
        }
        Err(error) => {
            let detail = error.to_string();
            return (Listener::Other { detail }, None);
        }
    }
    match nodes::view(node).await {
        Ok((status, Membership { quorum, validators })) => {
            // Only this form has the conditions. Early releases refuse it.
            let with_conditions = node.get("axolotl_status", json!([true])).await;
            let status = with_conditions.unwrap_or(status);

            let keys = validators
                .into_iter()
                .map(|member| member.public_key)
                .collect();
            (Listener::Node, Some((status, Members { quorum, keys })))
        }
        Err(_) => {
            let detail = "a node of another kind: it knows no axolotl_status".to_owned();
            (Listener::Other { detail }, None)
        }
    }
}

pub(super) fn disk(data_dir: Option<&Path>, home: Option<&Path>) -> DiskFacts {
    let path = data_dir.or(home).unwrap_or(Path::new("."));
    let free_bytes = rustix::fs::statvfs(path)
        .map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
        .map_err(|error| Unseen::new(std::io::Error::from(error)));
    DiskFacts {
        path: std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
        is_data_dir: data_dir.is_some(),
        free_bytes,
        writable: rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok(),
    }
}

fn stored_genesis(data_dir: &Path) -> Option<Result<Hash, Unseen>> {
    let path = data_dir.join("genesis.json");
    let written = || DataDir::genesis_hash_in(data_dir).map_err(Unseen::new);
    if std::fs::metadata(&path).is_ok_and(|found| found.len() > MAX_GENESIS_BYTES) {
        // The node compares the two when it reads the document, which takes minutes.
        return written().transpose();
    }
    match read_if_there(&path, MAX_GENESIS_BYTES) {
        // A node that joined a chain with a large genesis may have the hash only.
        Ok(None) => written().transpose(),
        Ok(Some(text)) => Some(
            GenesisDocument::parse(&text)
                .map(|document| document.hash())
                .map_err(|error| Unseen::new(anyhow::anyhow!("{}: {error}", path.display()))),
        ),
        Err(error) => Some(Err(Unseen::new(error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_within_the_second_is_level() {
        let there = SystemTime::UNIX_EPOCH + Duration::from_secs(100);
        for (here_ms, expected) in [
            (100_000, 0),
            (100_999, 0),
            (101_000, 0),
            (103_500, 2_500),
            (97_000, -3_000),
        ] {
            let here = SystemTime::UNIX_EPOCH + Duration::from_millis(here_ms);
            assert_eq!(ahead_ms(here, there), expected, "{here_ms}");
        }
    }
}
