//! A stand-in for the registry, whose answers a test decides.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::ensure;
use axolotl_common::{
    Epoch, FrontierProofs, Height, KeyPair, Member, NodeId, PublicKey,
    genesis::{DEV_CHAIN_ID, dev_genesis},
    registry_api::{
        ControlAnswer, DiscoverResponse, DiscoveredNode, HealthResponse, Heartbeat, NodeState,
        Problem, RegisterRequest, RegisterResponse, Role, SignedDirective, SignedStopOrNoVoteOrder,
        hold_sign_bytes, problem, refusal_sign_bytes,
    },
    signed_request::{RequestSignature, RequestSignatureError},
    tokens::{HEADER_TOKEN, TokenDerivationKey, TokenPossessionProof},
};
use axum::{
    Json, Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinHandle};

use crate::{
    chain::GENESIS_TIME,
    harness::{Start, until},
};

/// What the stand-in thinks and has seen.
#[derive(Default)]
pub(crate) struct Mind {
    /// How far its clock is ahead.
    pub(crate) ahead_ms: i64,
    /// It asks for a token of this key.
    pub(crate) token: Option<TokenDerivationKey>,
    /// Refuses every node as one of another chain.
    pub(crate) other_chain: bool,
    /// Who signs that another process has the key of each node that comes.
    pub(crate) other_process: Option<KeyPair>,
    /// Who signs that each node is an old copy.
    pub(crate) holder: Option<KeyPair>,
    /// What every answer shows of the frontier.
    pub(crate) proofs: FrontierProofs,
    /// Hands out this genesis instead of one with the caller as its only validator.
    pub(crate) genesis: Option<Value>,
    pub(crate) registered: usize,
    /// Addresses of the last registration.
    pub(crate) addresses: Vec<String>,
    pub(crate) beats: usize,
    /// Nodes that `/discover` lists, by key and address.
    pub(crate) discovered: Vec<(PublicKey, String)>,
    /// How often it was asked for them.
    pub(crate) discoveries: usize,
    /// What each control stream brings, which then ends.
    pub(crate) orders: Vec<SignedDirective>,
    /// What became of orders.
    pub(crate) answers: Vec<ControlAnswer>,
}

/// A stand-in for the registry: signatures and clocks are checked as the real one does.
pub(crate) struct Registry {
    pub(crate) mind: Arc<Mutex<Mind>>,
    port: u16,
    task: JoinHandle<()>,
}

type Shared = State<Arc<Mutex<Mind>>>;

impl Registry {
    /// Starts it on a port, or on one that the system chooses.
    pub(crate) async fn start(port: u16, mind: Mind) -> anyhow::Result<Self> {
        let mind = Arc::new(Mutex::new(mind));
        let router = Router::new()
            .route("/register", post(register))
            .route("/health", post(heartbeat))
            .route("/discover", get(discover))
            .route("/control", get(control))
            .route("/control/answers", post(answers))
            .with_state(Arc::clone(&mind));
        let listener = TcpListener::bind(("127.0.0.1", port)).await?;
        let port = listener.local_addr()?.port();
        let task = tokio::spawn(async move {
            let _ = axum::serve(listener, router).await;
        });
        Ok(Self { mind, port, task })
    }

    /// Where it is.
    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Changes its mind.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Mind)) {
        change(&mut self.mind.lock());
    }

    /// Waits until it has heard this many heartbeats in all.
    pub(crate) async fn hears(&self, beats: usize) -> anyhow::Result<()> {
        until(&format!("{beats} heartbeats"), async || {
            let heard = self.mind.lock().beats;
            ensure!(heard >= beats, "{heard}");
            Ok(())
        })
        .await
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn refusal(status: StatusCode, kind: &str, detail: String) -> Response {
    let body = Problem {
        type_uri: kind.to_owned(),
        title: String::new(),
        status: status.as_u16(),
        code: String::new(),
        data: None,
        detail,
        signed_stop_order: None,
    };
    (status, Json(body)).into_response()
}

/// Who called, if the call is signed and the clocks agree.
fn caller(
    mind: &Mind,
    method: &str,
    uri: &Uri,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<RequestSignature, Box<Response>> {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH);
    let wall = i64::try_from(wall.unwrap_or_default().as_millis()).unwrap_or(0);
    let now = u64::try_from(wall + mind.ahead_ms).unwrap_or(0);
    let path = uri.path_and_query().map_or("", |path| path.as_str());
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let checked = RequestSignature::from_headers(header).and_then(|signature| {
        signature.verify(method, path, body, now)?;
        Ok(signature)
    });
    checked.map_err(|error| {
        let kind = match error {
            RequestSignatureError::Clock { .. } => problem::CLOCK,
            _ => "about:blank",
        };
        Box::new(refusal(StatusCode::UNAUTHORIZED, kind, error.to_string()))
    })
}

async fn register(State(mind): Shared, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
    let mut mind = mind.lock();
    let signature = match caller(&mind, "POST", &uri, &headers, &body) {
        Ok(signature) => signature,
        Err(refusal) => return *refusal,
    };
    let proof = headers.get(HEADER_TOKEN).and_then(|v| v.to_str().ok());
    let proof: Option<TokenPossessionProof> = proof.and_then(|proof| proof.parse().ok());
    let fits =
        |key: &TokenDerivationKey| proof.as_ref().is_some_and(|p| key.accepts(p, &signature));
    if mind.token.as_ref().is_some_and(|key| !fits(key)) {
        let detail = match proof {
            None => "this key is not known here and shows no join token",
            Some(_) => "the join token is not this registry's",
        };
        return refusal(StatusCode::UNAUTHORIZED, problem::JOIN_TOKEN, detail.into());
    }
    if mind.other_chain {
        let detail = "the node belongs to another chain than this registry".to_owned();
        return refusal(StatusCode::CONFLICT, problem::OTHER_CHAIN, detail);
    }
    let request: RegisterRequest = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(error) => return refusal(StatusCode::BAD_REQUEST, "about:blank", error.to_string()),
    };
    if let Some(authority) = &mind.other_process {
        let key = &signature.key;
        let proof = SignedStopOrNoVoteOrder {
            signature: authority.sign(&refusal_sign_bytes(
                DEV_CHAIN_ID,
                key,
                &request.random_run_id,
            )),
            signer_appointment: None,
        };
        let body = Problem {
            type_uri: problem::OTHER_PROCESS.to_owned(),
            title: String::new(),
            status: StatusCode::CONFLICT.as_u16(),
            code: "runs_twice".to_owned(),
            data: None,
            detail: "the node is alive in another process".to_owned(),
            signed_stop_order: Some(Box::new(proof)),
        };
        return (StatusCode::CONFLICT, Json(body)).into_response();
    }
    mind.registered += 1;
    mind.addresses = request.p2p_addresses.clone();
    let node_id = NodeId::numbered(1);
    let member = Member {
        node_id: node_id.clone(),
        public_key: signature.key,
        volume_id: request.volume_id,
    };
    let axolotl = json!({
        "validators": [member],
        "timing": { "emptyBlockIntervalMs": 50 },
    });
    let genesis = match (&mind.genesis, serde_json::from_value(axolotl)) {
        (Some(genesis), _) => genesis.clone(),
        (None, Ok(axolotl)) => dev_genesis(&axolotl, GENESIS_TIME),
        (None, Err(error)) => {
            return refusal(StatusCode::BAD_REQUEST, "about:blank", error.to_string());
        }
    };
    Json(RegisterResponse {
        frontier_proofs: mind.proofs.clone(),
        order_not_to_vote: mind.holder.as_ref().map(|holder| {
            Box::new(SignedStopOrNoVoteOrder {
                signature: holder.sign(&hold_sign_bytes(
                    DEV_CHAIN_ID,
                    &signature.key,
                    &request.random_run_id,
                )),
                signer_appointment: None,
            })
        }),
        highest_certificate: None,
        is_registry_reading_backup: false,
        node_id,
        role: request.role,
        genesis: Some(genesis),
        genesis_hash: None,
        nodes_missing_for_genesis: 0,
        message: "welcome".to_owned(),
        authority_key: KeyPair::from_seed(&[9; 32]).public(),
        heartbeat_interval_ms: 100,
        registry_epoch: Epoch(0),
    })
    .into_response()
}

async fn heartbeat(State(mind): Shared, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
    let mut mind = mind.lock();
    if let Err(refusal) = caller(&mind, "POST", &uri, &headers, &body) {
        return *refusal;
    }
    let beat: Heartbeat = match serde_json::from_slice(&body) {
        Ok(beat) => beat,
        Err(error) => return refusal(StatusCode::BAD_REQUEST, "about:blank", error.to_string()),
    };
    if mind.other_process.is_some() {
        return refusal(StatusCode::NOT_FOUND, problem::UNKNOWN_NODE, String::new());
    }
    mind.beats += 1;
    let answer = json!({
        "node_id": beat.node_id,
        "counted": true,
        "held": mind.holder.is_some(),
        "proofs": mind.proofs,
        "state": NodeState::Healthy,
        "last_seen": "",
        "epoch": Epoch(0),
        "heartbeat_interval_ms": 100,
    });
    match serde_json::from_value::<HealthResponse>(answer) {
        Ok(answer) => Json(answer).into_response(),
        Err(error) => refusal(StatusCode::BAD_REQUEST, "about:blank", error.to_string()),
    }
}

async fn discover(State(mind): Shared) -> Response {
    let mut mind = mind.lock();
    mind.discoveries += 1;
    let entry = |(key, address): &(PublicKey, String)| DiscoveredNode {
        id: NodeId::numbered(9),
        peer_id: key.peer_id(),
        p2p_host: String::new(),
        p2p_port: 0,
        multiaddrs: vec![address.clone()],
        role: Role::Learner,
        is_leader: false,
        height: Height(0),
    };
    let nodes: Vec<DiscoveredNode> = mind.discovered.iter().map(entry).collect();
    Json(DiscoverResponse {
        count: nodes.len(),
        nodes,
        genesis_hash: None,
    })
    .into_response()
}

async fn control(State(mind): Shared, uri: Uri, headers: HeaderMap) -> Response {
    let mind = mind.lock();
    if let Err(refusal) = caller(&mind, "GET", &uri, &headers, b"") {
        return *refusal;
    }
    let line = |signed: &SignedDirective| serde_json::to_string(signed).unwrap_or_default() + "\n";
    // An empty stream would count as a failure, and be opened again later and later.
    let lines: String = mind.orders.iter().map(line).collect();
    format!("\n{lines}").into_response()
}

async fn answers(State(mind): Shared, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
    let mut mind = mind.lock();
    if let Err(refusal) = caller(&mind, "POST", &uri, &headers, &body) {
        return *refusal;
    }
    match serde_json::from_slice(&body) {
        Ok(answer) => mind.answers.push(answer),
        Err(error) => return refusal(StatusCode::BAD_REQUEST, "about:blank", error.to_string()),
    }
    Json(json!({ "message": "noted" })).into_response()
}

/// A node of this registry that has no genesis yet.
pub(crate) fn newcomer(home: &std::path::Path, url: &str) -> Start {
    Start::node(home)
        .env("DATA_DIR", home.join("data").display())
        .env("REGISTRY_URL", url)
        .env("HEARTBEAT_INTERVAL", "100ms")
}
