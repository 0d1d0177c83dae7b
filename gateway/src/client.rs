//! Single HTTP calls to nodes and the registry. The gateway is *pinned* to one genesis hash, and
//! ignores the answers of nodes that have another.

use std::{
    path::Path,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use axolotl_common::{
    Epoch, Hash, Height, Origin,
    genesis::is_development_chain,
    head_mark::{HEAD_HEADER, HeadMark},
    head_proof::{HeadProof, HeadProofQuery},
    json,
    registry_api::NodeList,
};
use axolotl_jsonrpc::{GATEWAY_HEADER, error::ErrorKind, merged::MERGED_HEADER};
use axolotl_service::{
    http_client::{self, RenewableClient, ServerTlsFault, TlsTrust, read_body},
    prefer::{MINIMAL, PREFER_HEADER},
    registry_urls::{RegistrySendError, RegistryUrls, ReplicaRetryPolicy},
    request_id::{REQUEST_ID_HEADER, RequestId},
    rpc_access::{TokenFile, TokenFileFault, read_plain_token},
};
use axolotl_shares::{ClientPath, FORWARDED_FOR};
use bytes::Bytes;
use reqwest::{
    RequestBuilder, Response, StatusCode,
    header::{ACCEPT, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH},
};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::sync::Notify;

use crate::{
    call::request,
    feed::{FEED_TIMEOUT, FEED_TYPE, ServerFeed},
    nodes::Node,
    reply::{NoAnswerReason, Reply},
};

/// Connections to one node that are kept open while nobody uses them.
const MAX_IDLE_CONNECTIONS: usize = 64;
/// The gateway closes an idle connection after this time, before the node would (30 s).
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest time for one answer: a little more than a node gives a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(35);
/// Replaces [`ANSWER_TIMEOUT`] for a follower, whose answer streams at the speed of the follower's
/// connection. The server's write timeout ends any transfer that is too slow to finish in this
/// time.
const SYNC_ANSWER_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// A node that does not return its status within this time gets no calls. Together with the polling
/// interval, a hung node is detected after 1.5 s.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// A probe's timeout is excused if the node has answered a call within this time. The next probe
/// starts at once, so a hung node is still detected after 1.5 s.
const ANSWER_TTL: Duration = Duration::from_millis(500);
/// Largest status response. A registry's has about 2 KB for each of up to 1,024 nodes.
const MAX_STATUS_BYTES: usize = 4 << 20;
/// Timeout for one page of a [`HeadProof`], whose records the node may have to read from disk.
const PROOF_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest page of a [`HeadProof`]: the end of a genesis, and up to 2 MiB of records as JSON.
const MAX_PROOF_BYTES: usize = 16 << 20;

/// The fields of a node's status that the gateway uses. A node's minimal status has no others.
#[derive(Deserialize)]
struct NodeStatus {
    peer_id: String,
    chain_id: Option<u64>,
    #[serde(default)]
    development_mode: bool,
    genesis_hash: Option<Hash>,
    height: Height,
    epoch: Epoch,
    syncing: bool,
    #[serde(default)]
    oldest_block: Height,
    #[serde(rename = "origin", default)]
    genesis_height: Origin,
    #[serde(rename = "ready")]
    is_ready_for_transactions: bool,
    #[serde(default)]
    abandoned: bool,
}

#[derive(Deserialize)]
struct StatusResponse {
    result: NodeStatus,
}

#[derive(Deserialize)]
struct HeadProofResponse {
    result: Option<HeadProof>,
    error: Option<ErrorCode>,
}

#[derive(Deserialize)]
struct ErrorCode {
    code: i64,
}

/// Why there is no status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error("READ_TOKEN_FILE cannot be read: {0}")]
    TokenFile(#[from] TokenFileFault),
    #[error("it requires a token")]
    Unauthorized,
    #[error("{}", http_client::root_cause(.0))]
    Http(#[from] reqwest::Error),
    #[error(transparent)]
    Send(#[from] RegistrySendError),
    #[error("{url} returned {status}")]
    Failed { url: String, status: StatusCode },
    #[error("it answers HTTP {0}")]
    ServerError(StatusCode),
    #[error("its response exceeds {0} bytes")]
    TooLarge(usize),
    #[error("it does not know the request for a proof of its head")]
    GivesNoProofs,
    #[error("it does not prove its head at present")]
    NoProof,
    #[error("its response is not a valid status: {0}")]
    Json(#[from] serde_json::Error),
}

impl StatusError {
    /// Returns the cause in terms of the gateway's settings. `token` is the name of the setting for
    /// the server's token file.
    pub(crate) fn explain(&self, token: &str) -> String {
        match self {
            Self::Unauthorized => format!("it requires a token; set {token} to a file with it"),
            Self::Http(error) | Self::Send(RegistrySendError::Http(error)) if ServerTlsFault::from_error_chain(error) == Some(ServerTlsFault::OtherCa) => {
                "its TLS certificate is from a CA that is not trusted here; put the registry's current ca.pem and the CA of the \
                 nodes' certificates into CA_FILE, and restart the gateway".to_owned()
            }
            other => other.to_string(),
        }
    }
}

/// Asks a node for its status, and for its number of *lanes*: how many batches of merged reads it
/// executes at one time.
async fn fetch_status(request: RequestBuilder) -> Result<(NodeStatus, usize), StatusError> {
    let request = request.header(MERGED_HEADER, "1").timeout(STATUS_TIMEOUT);
    let response = request.header(PREFER_HEADER, MINIMAL).send().await?;

    let lanes: Option<usize> = response
        .headers()
        .get(MERGED_HEADER)
        .and_then(|value| value.to_str().ok()?.parse().ok());
    let answer: StatusResponse = read_status(response, MAX_STATUS_BYTES).await?;
    Ok((answer.result, lanes.unwrap_or(0)))
}

/// Returns whether a node has just answered a call at this address.
fn has_just_answered(node: &Node, address: &str) -> bool {
    node.address().as_deref() == Some(address)
        && node
            .answered_at()
            .is_some_and(|answered_at| answered_at.elapsed() < ANSWER_TTL)
}

/// Returns the text of a batch.
pub(crate) fn batch_of(calls: &[Bytes]) -> Bytes {
    let members = calls.join(&b',');
    Bytes::from([b"[", &members[..], b"]"].concat())
}

/// Returns the outcome of each call of a batch, and the error code if the batch was refused as a
/// whole.
pub(crate) async fn unbatch(
    outcome: Result<Reply, NoAnswerReason>,
    calls: &[Bytes],
) -> (Vec<Result<Reply, NoAnswerReason>>, Option<i64>) {
    let reply = match outcome {
        Ok(reply) => reply.prefetch().await,
        Err(silence) => return (calls.iter().map(|_| Err(silence.clone())).collect(), None),
    };
    if let Some(replies) = reply.split().filter(|all| all.len() == calls.len()) {
        return (replies.into_iter().map(Ok).collect(), None);
    }

    // The reply has no member for each call, so every call gets the failure of the whole batch.
    let failed = |_| reply.failure_for_member().ok_or(NoAnswerReason::Unreadable);
    let code = reply.refusal().map(|refusal| refusal.code);
    (calls.iter().map(failed).collect(), code)
}

/// Reads the status of the registry or a node.
async fn read_status<T: DeserializeOwned>(
    response: Response,
    max_bytes: usize,
) -> Result<T, StatusError> {
    if response.status() == StatusCode::UNAUTHORIZED {
        return Err(StatusError::Unauthorized);
    }
    if response.status().is_server_error() {
        return Err(StatusError::ServerError(response.status()));
    }

    let body = read_body(response, max_bytes).await?;
    Ok(json::from_slice(
        &body.ok_or(StatusError::TooLarge(max_bytes))?,
    )?)
}

/// The registry's last node list with its entity tag.
pub(crate) type CachedList = Option<(HeaderValue, NodeList)>;

/// The result of asking a node for its status.
pub(crate) enum NodeProbeResult {
    /// The node can be called at this address.
    Synced {
        address: String,
        head: HeadMark,
        is_ready: bool,
    },
    /// The status request timed out, but the node answers calls.
    Busy,
    /// The node has this genesis hash, not the pinned one.
    OtherChain(Hash),
    /// None of the node's addresses gave a status. This is the error of the last address.
    Failed(StatusError),
    /// The node is syncing, or its peer ID is not the one that the registry lists.
    Unavailable,
}

/// The kind of a request to a node, which determines its headers and its timeout.
enum NodeRequestKind {
    /// An ordinary request.
    Plain,
    /// Reads of several clients in one batch.
    MergedReads,
    /// Calls on behalf of this client.
    ForClient(ClientPath),
    /// A follower's request for blocks or state.
    Sync,
}

/// The HTTP client, and the chain that it is bound to.
#[derive(Debug)]
pub(crate) struct GatewayHttpClient {
    /// The template of each node's own client.
    node_http: RenewableClient,
    /// A separate client for the registry, so that no node can impersonate the registry.
    registry_http: RenewableClient,
    node_token: Option<TokenFile>,
    /// Set from disk, or by the first node that answers.
    genesis_hash: OnceLock<Hash>,
    chain_id: OnceLock<u64>,
    is_development_chain: OnceLock<bool>,
    genesis_height: OnceLock<Origin>,
}

impl GatewayHttpClient {
    pub(crate) fn new(
        trust: TlsTrust,
        node_token: Option<TokenFile>,
        genesis: Option<Hash>,
    ) -> reqwest::Result<Self> {
        let build_client = |trust: TlsTrust| {
            RenewableClient::new(move || {
                http_client::trusting(trust.clone())
                    .no_proxy()
                    .tcp_nodelay(true)
                    .timeout(ANSWER_TIMEOUT)
                    .pool_idle_timeout(IDLE_TIMEOUT)
                    .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
                    .build()
            })
        };
        Ok(Self {
            node_http: build_client(trust.clone())?,
            registry_http: build_client(trust.for_registry())?,
            node_token,
            genesis_hash: genesis.map(OnceLock::from).unwrap_or_default(),
            chain_id: OnceLock::new(),
            is_development_chain: OnceLock::new(),
            genesis_height: OnceLock::new(),
        })
    }

    /// Returns the pinned genesis hash.
    pub(crate) fn genesis(&self) -> Option<Hash> {
        self.genesis_hash.get().copied()
    }

    /// Returns the id of the chain; 0 until a node has answered.
    pub(crate) fn chain_id(&self) -> u64 {
        self.chain_id.get().copied().unwrap_or(0)
    }

    /// Returns whether a node has shown that this is a development chain.
    pub(crate) fn is_development(&self) -> bool {
        self.is_development_chain.get() == Some(&true)
    }

    /// Returns whether a node has shown which kind of chain this is.
    pub(crate) fn knows_chain(&self) -> bool {
        self.is_development_chain.get().is_some()
    }

    /// Returns the height at which the chain begins, once a node has answered.
    pub(crate) fn origin(&self) -> Option<Origin> {
        self.genesis_height.get().copied()
    }

    /// Records the ID and origin of a chain whose node is not probed for them.
    pub(crate) fn set_chain(&self, chain_id: u64, origin: Origin) {
        self.chain_id.get_or_init(|| chain_id);
        self.genesis_height.get_or_init(|| origin);
    }

    fn post(&self, node: &Node, address: &str, body: Bytes) -> RequestBuilder {
        let request = node
            .http
            .get_or_init(|| self.node_http.with_own_connections())
            .current()
            .post(address)
            .header(CONTENT_TYPE, "application/json")
            .header(GATEWAY_HEADER, "1")
            .body(body);
        match self.node_token.as_ref().and_then(TokenFile::outgoing) {
            Some(token) => request.bearer_auth(token.reveal()),
            None => request,
        }
    }

    /// Calls one node, which answers once its head has reached `seen`.
    pub(crate) fn call(
        &self,
        node: &Arc<Node>,
        body: &Bytes,
        seen: &HeadMark,
        id: Option<&RequestId>,
    ) -> impl Future<Output = Result<Reply, NoAnswerReason>> {
        self.exchange(node, body, seen, id, NodeRequestKind::Plain)
    }

    /// As [`Self::call`], in the name of one client.
    pub(crate) fn call_for(
        &self,
        client: ClientPath,
        node: &Arc<Node>,
        body: &Bytes,
        seen: &HeadMark,
        id: Option<&RequestId>,
    ) -> impl Future<Output = Result<Reply, NoAnswerReason>> {
        self.exchange(node, body, seen, id, NodeRequestKind::ForClient(client))
    }

    /// As [`Self::call`], for a follower's request, whose answer may take long to pass through.
    pub(crate) async fn call_sync(
        &self,
        node: &Arc<Node>,
        body: &Bytes,
        seen: &HeadMark,
        id: Option<&RequestId>,
    ) -> Result<Reply, NoAnswerReason> {
        self.exchange(node, body, seen, id, NodeRequestKind::Sync)
            .await
    }

    async fn exchange(
        &self,
        node: &Arc<Node>,
        body: &Bytes,
        seen: &HeadMark,
        id: Option<&RequestId>,
        purpose: NodeRequestKind,
    ) -> Result<Reply, NoAnswerReason> {
        let address = node.address().ok_or(NoAnswerReason::Lost)?;
        let _call_in_flight = node.begin_call();

        let mut request = self
            .post(node, &address, body.clone())
            .header(HEAD_HEADER, seen.to_string());
        if let Some(id) = id {
            request = request.header(REQUEST_ID_HEADER, id.as_str());
        }
        if matches!(purpose, NodeRequestKind::MergedReads) {
            request = request.header(MERGED_HEADER, "1");
        }
        if matches!(purpose, NodeRequestKind::Sync) {
            request = request.timeout(SYNC_ANSWER_TIMEOUT);
        }

        let client = match purpose {
            NodeRequestKind::ForClient(client) => client,
            NodeRequestKind::Plain | NodeRequestKind::MergedReads | NodeRequestKind::Sync => {
                ClientPath::default().unnamed_clients()
            }
        };
        let request = request.header(FORWARDED_FOR, client.to_header());

        let answer = async { Reply::read(request.send().await?).await };
        let reply = tokio::select! {
            biased;
            reply = answer => reply.map_err(Arc::new)?,
            // The watch task detects a hung node. Give up then, so that the call can fail over.
            () = node.lost() => return Err(NoAnswerReason::Lost),
        };

        if let Some((head, genesis)) = reply.head_when_answered.zip(self.genesis())
            && !head.is_of_chain(&genesis)
        {
            return Err(NoAnswerReason::OtherChain);
        }

        if reply.status.is_success() {
            *node.answered_at() = Some(Instant::now());
        }
        Ok(reply)
    }

    /// Sends calls that have IDs and small answers in one request, as [`Self::call`] does. Returns
    /// the outcome of each call.
    pub(crate) async fn call_all(
        &self,
        node: &Arc<Node>,
        calls: &[Bytes],
        seen: &HeadMark,
        id: Option<&RequestId>,
    ) -> Vec<Result<Reply, NoAnswerReason>> {
        if calls.len() > 1 {
            match unbatch(self.call(node, &batch_of(calls), seen, id).await, calls).await {
                // The node has a lower limit on batches, and has executed nothing. Send it the
                // calls one by one.
                (_, Some(code)) if code == ErrorKind::InvalidRequest as i64 => {}
                (outcomes, _) => return outcomes,
            }
        }

        let mut outcomes = Vec::with_capacity(calls.len());
        for call in calls {
            outcomes.push(self.call(node, call, seen, id).await);
        }
        outcomes
    }

    /// As [`Self::call_all`] for merged reads, some of which the node may defer.
    pub(crate) async fn call_merged(
        &self,
        node: &Arc<Node>,
        calls: &[Bytes],
        seen: &HeadMark,
        id: Option<&RequestId>,
    ) -> Vec<Result<Reply, NoAnswerReason>> {
        let outcome = self
            .exchange(
                node,
                &batch_of(calls),
                seen,
                id,
                NodeRequestKind::MergedReads,
            )
            .await;
        let (outcomes, _) = unbatch(outcome, calls).await;
        outcomes
    }

    /// Asks a node for its status. If the node is not ready, its connections are retired, because
    /// its name may have moved to a working one.
    pub(crate) async fn probe(&self, node: &Node) -> NodeProbeResult {
        let outcome = self.probe_addresses(node).await;

        let is_working = matches!(
            outcome,
            NodeProbeResult::Synced { is_ready: true, .. } | NodeProbeResult::Busy
        );
        if !is_working && let Some(http) = node.http.get() {
            http.retire_connections();
        }
        outcome
    }

    async fn probe_addresses(&self, node: &Node) -> NodeProbeResult {
        let mut outcome = NodeProbeResult::Unavailable;
        for address in &node.endpoints.urls {
            let body = request("1", "axolotl_status", &serde_json::json!([]));
            let (status, lanes) = match fetch_status(self.post(node, address, body)).await {
                Ok(answer) => answer,
                Err(StatusError::Http(error))
                    if error.is_timeout() && has_just_answered(node, address) =>
                {
                    return NodeProbeResult::Busy;
                }
                Err(error) => {
                    outcome = NodeProbeResult::Failed(error);
                    continue;
                }
            };

            // The port may have been taken over by another node, or by this gateway.
            let expected_peer_id = node.endpoints.peer_id.as_ref();
            if expected_peer_id.is_some_and(|peer_id| *peer_id != status.peer_id) {
                continue;
            }

            // An abandoned follower also reports that it is syncing.
            node.set_abandoned(status.abandoned);
            if status.syncing {
                return NodeProbeResult::Unavailable;
            }
            let Some(genesis) = status.genesis_hash else {
                return NodeProbeResult::Unavailable;
            };

            // The first node that answers pins the chain, unless the hash was loaded from disk.
            let pinned_genesis = *self.genesis_hash.get_or_init(|| genesis);
            if pinned_genesis != genesis {
                return NodeProbeResult::OtherChain(genesis);
            }

            if let Some(id) = status.chain_id {
                self.chain_id.get_or_init(|| id);
                self.is_development_chain
                    .get_or_init(|| is_development_chain(Some(id), status.development_mode));
            }
            self.genesis_height.get_or_init(|| status.genesis_height);

            node.read_lanes.set_open(lanes);
            node.set_oldest_height(status.oldest_block, status.genesis_height);
            return NodeProbeResult::Synced {
                address: address.clone(),
                head: HeadMark::new(&genesis, status.epoch, status.height),
                is_ready: status.is_ready_for_transactions,
            };
        }

        node.set_abandoned(false);
        outcome
    }

    /// Asks a callable node for one page of the proof of its head.
    pub(crate) async fn head_proof(
        &self,
        node: &Node,
        query: HeadProofQuery,
    ) -> Result<HeadProof, StatusError> {
        let address = node.address().ok_or(StatusError::NoProof)?;
        let body = request("1", "axolotl_status", &serde_json::json!([query]));
        let request = self.post(node, &address, body).timeout(PROOF_TIMEOUT);

        let exchange = async { read_status(request.send().await?, MAX_PROOF_BYTES).await };
        let answer: HeadProofResponse = tokio::select! {
            answer = exchange => answer?,
            () = node.lost() => return Err(StatusError::NoProof),
        };

        match answer.error {
            Some(error) if error.code == ErrorKind::InvalidParams as i64 => {
                Err(StatusError::GivesNoProofs)
            }
            _ => answer.result.ok_or(StatusError::NoProof),
        }
    }

    /// Opens the status feed of a callable node. The feed records the node's head, and ends as soon
    /// as the node is not ready.
    pub(crate) fn node_feed(&self, node: &Arc<Node>, ended: Arc<Notify>) -> Option<ServerFeed> {
        let address = node.address()?;
        let genesis = self.genesis()?;

        let body = request("1", "axolotl_status", &serde_json::json!([]));
        let request = self
            .post(node, &address, body)
            .header(PREFER_HEADER, MINIMAL);
        let response = request
            .header(ACCEPT, FEED_TYPE)
            .timeout(FEED_TIMEOUT)
            .send();

        let node = Arc::clone(node);
        let accept_line = move |line: &[u8]| {
            let Ok(status): Result<NodeStatus, _> = json::from_slice(line) else {
                return false;
            };

            let expected_peer_id = node.endpoints.peer_id.as_ref();
            let is_same_node = expected_peer_id.is_none_or(|peer_id| *peer_id == status.peer_id)
                && status.genesis_hash == Some(genesis);
            let is_usable = is_same_node && status.is_ready_for_transactions && !status.syncing;
            if is_usable {
                node.set_oldest_height(status.oldest_block, status.genesis_height);
                node.report_head(HeadMark::new(&genesis, status.epoch, status.height));
            }
            is_usable
        };
        Some(ServerFeed::open(
            async { response.await.ok() },
            accept_line,
            ended,
        ))
    }

    /// Opens the feed of the registry, which ends when the list with this tag is outdated.
    pub(crate) fn registry_feed(
        &self,
        urls: &RegistryUrls,
        token_file: Option<&Path>,
        tag: HeaderValue,
        ended: Arc<Notify>,
    ) -> Option<ServerFeed> {
        let token = token_file.map(read_plain_token).transpose().ok()?;
        let http = self.registry_http.clone();
        let current_http = http.current();
        let urls = urls.clone();

        let request = move |url: &str| {
            let request = current_http
                .get(format!("{url}/status"))
                .header(PREFER_HEADER, MINIMAL)
                .header(IF_NONE_MATCH, tag.clone())
                .header(ACCEPT, FEED_TYPE)
                .timeout(FEED_TIMEOUT);
            match &token {
                Some(token) => request.bearer_auth(token.reveal()),
                None => request,
            }
        };
        let response = async move {
            let sent = urls
                .send(&http, ReplicaRetryPolicy::Never, STATUS_TIMEOUT, request)
                .await;
            sent.ok().map(|(_, response)| response)
        };
        Some(ServerFeed::open(response, |_| false, ended))
    }

    /// Asks one replica of the registry for its status. After a failure, the next poll asks the
    /// next replica. Trying all replicas at once would delay the probes of the nodes, which may
    /// have failed with the same machine.
    pub(crate) async fn registry_status(
        &self,
        urls: &RegistryUrls,
        token_file: Option<&Path>,
        needs_full_status: bool,
        cached: &mut CachedList,
    ) -> Result<NodeList, StatusError> {
        // Read the token each time: a registry that starts alongside the gateway may not have
        // created the file yet.
        let token = token_file.map(read_plain_token).transpose()?;

        let request = |url: &str| {
            let request = self.registry_http.current().get(format!("{url}/status"));
            let mut request = request.timeout(STATUS_TIMEOUT);
            if !needs_full_status {
                request = request.header(PREFER_HEADER, MINIMAL);
            }
            if let Some((tag, _)) = &*cached {
                request = request.header(IF_NONE_MATCH, tag.clone());
            }
            match &token {
                Some(token) => request.bearer_auth(token.reveal()),
                None => request,
            }
        };

        let (url, response) = urls
            .send(
                &self.registry_http,
                ReplicaRetryPolicy::Never,
                STATUS_TIMEOUT,
                request,
            )
            .await?;
        let url = url.to_string();
        let status = response.status();
        if status.is_server_error() {
            return Err(StatusError::Failed { url, status });
        }
        if status == StatusCode::NOT_MODIFIED
            && let Some((_, list)) = &*cached
        {
            return Ok(list.clone());
        }

        let tag = response.headers().get(ETAG).cloned();
        let list: NodeList = read_status(response, MAX_STATUS_BYTES).await?;
        *cached = tag.map(|tag| (tag, list.clone()));
        Ok(list)
    }
}
