//! Single calls to the registry, signed with the node's key. Each has a timeout of [`CALL_TIMEOUT`] per replica.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::hex;
use axolotl_common::{
    KeyPair, NodeId, ProcessId, PublicKey,
    genesis::{GenesisDocument, GenesisError},
    json,
    registry_api::{
        AcceptedChangeResponse, ConsensusFailure, ControlAnswer, DiscoverResponse, FrontierRequest,
        FrontierResponse, HealthResponse, Heartbeat, MAX_HISTORY_ANSWER_BYTES, MembershipResponse,
        Notice, Problem, RegisterRequest, RegisterResponse, StatusResponse, control_path, problem,
    },
    signed_request::RequestSignature,
    tokens::{HEADER_TOKEN, ParseTokenError, Token},
};
use axolotl_network::speed::{ByteCounter, MinSpeed};
use axolotl_service::{
    http_client::{Trust, read_body_counting, root_cause, trusting},
    registry_urls::{InvalidUrl, RegistryUrls, Retry, SendError},
    request_id::REQUEST_ID_HEADER,
    url_secrets::PrivateUrl,
    user_file,
};
use axolotl_storage::genesis_file::GenesisSummary;
use axum::body::Bytes;
use reqwest::{Method, RequestBuilder, Response, StatusCode, header};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::{Mutex, watch};
use zeroize::Zeroizing;

/// A call, connecting included, must be answered in this time.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for the head and for the body of a relayed answer, which may have megabytes.
const READER_TIMEOUT: Duration = Duration::from_secs(12);
/// Largest answer that is read, bytes: a genesis document with many accounts.
pub const MAX_ANSWER_BYTES: usize = 16 << 20;

/// File beside the join token with the CA that the registry will have after a change of its authority key.
const NEXT_CA_FILE: &str = "next-ca.pem";

/// Why a call to the registry failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The registry answered, and refused.
    #[error("the registry refused the request ({}): {}", .0.status, .0.detail)]
    Refused(Box<Problem>),
    /// No answer.
    #[error("the registry cannot be reached: {detail}")]
    Unreachable {
        /// Error of the HTTP client.
        detail: String,
    },
    /// No replica served the call, and some responded: with 503, which a refusal may be too.
    #[error("the registry cannot be reached: {detail}")]
    Unavailable {
        /// The fault of each replica.
        detail: String,
    },
    /// No whole answer in time.
    #[error("the registry cannot be reached: request timed out")]
    Late,
    /// An answer that cannot be read.
    #[error("invalid response from the registry: {detail}")]
    Unreadable {
        /// Error of the decoder.
        detail: String,
    },
    /// An answer that is too long.
    #[error("invalid response from the registry: larger than {0} bytes")]
    TooLong(usize),
}

impl CallError {
    pub(super) fn unreadable(error: &impl std::fmt::Display) -> Self {
        Self::Unreadable {
            detail: error.to_string(),
        }
    }

    /// Returns whether the same call may succeed later without anything being changed at this node.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Unavailable { .. }
            | Self::Late
            | Self::Unreadable { .. }
            | Self::TooLong(_) => true,
            // 401: a clock that is being set, a token file that is being written.
            Self::Refused(problem) => {
                problem.status >= 500
                    || matches!(problem.status, 401 | 403 | 404 | 408 | 429)
                    || problem.type_uri == problem::REPLAY
            }
        }
    }

    /// Returns whether something responded, so that another call is worth its timeout.
    pub(super) fn is_response(&self) -> bool {
        !matches!(self, Self::Unreachable { .. } | Self::Late)
    }

    /// Returns what stays the same while calls fail for one reason. The text of a refusal may contain the time.
    pub(super) fn cause(&self) -> String {
        match self {
            Self::Refused(problem) => {
                format!("{} {} {}", problem.status, problem.type_uri, problem.code)
            }
            other => other.to_string(),
        }
    }

    /// Returns whether another key has the requested label, and has not failed yet.
    pub fn label_taken(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.type_uri == problem::LABEL_TAKEN)
    }

    /// Returns whether the registry does not know this node (any more): it must register.
    pub fn unknown_node(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.type_uri == problem::UNKNOWN_NODE)
    }
}

impl From<SendError> for CallError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Http(error) => unreachable(&error),
            SendError::Late => Self::Late,
            SendError::NoReplica(ref faults) if faults.iter().any(|one| one.status.is_some()) => {
                Self::Unavailable {
                    detail: error.to_string(),
                }
            }
            SendError::Dns(_) | SendError::NoReplica(_) => Self::Unreachable {
                detail: error.to_string(),
            },
        }
    }
}

/// Why there is no client.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// Not an address of a registry.
    #[error("REGISTRY_URL: {0}")]
    Url(#[from] InvalidUrl),
    /// The HTTP client cannot be set up.
    #[error("the HTTP client cannot be set up: {0}")]
    Setup(Arc<reqwest::Error>),
}

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
enum TokenFault {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error(transparent)]
    Content(#[from] ParseTokenError),
}

/// A request before it is signed.
struct Call<'a> {
    method: Method,
    path: &'a str,
    body: Option<Bytes>,
    /// A token whose possession the request proves.
    token: Option<Token>,
    retry: Retry,
}

impl<'a> Call<'a> {
    fn get(path: &'a str) -> Self {
        Self {
            method: Method::GET,
            path,
            body: None,
            token: None,
            retry: Retry::OtherUrls,
        }
    }

    fn post(path: &'a str, body: &impl Serialize) -> Result<Self, CallError> {
        let body = serde_json::to_vec(body).map_err(|e| CallError::unreadable(&e))?;
        Ok(Self {
            method: Method::POST,
            body: Some(body.into()),
            ..Self::get(path)
        })
    }
}

struct Inner {
    http: reqwest::Client,
    /// The registry that calls go to. It changes with the node's settings file.
    urls: watch::Sender<RegistryUrls>,
    key: KeyPair,
    join_token_file: Option<PathBuf>,
    /// Counter of the last signed call. Held while a signed call is under way, because the
    /// registry takes counters only in order.
    counter: Mutex<u64>,
    /// Why the last registration or heartbeat has failed, until a heartbeat is accepted.
    presence_failure: parking_lot::Mutex<Option<String>>,
}

/// Calls one registry in the name of one key. Clones are cheap, and share the counter and the choice of replica.
#[derive(Clone)]
pub struct RegistryClient(Arc<Inner>);

fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

fn unreachable(error: &reqwest::Error) -> CallError {
    let mut text = root_cause(error);
    if let Some(url) = error.url() {
        text = format!("{}: {text}", url.origin().ascii_serialization());
    }
    CallError::Unreachable { detail: text }
}

/// Returns the token in a file, if one is named.
fn token_in(file: Option<&Path>) -> Result<Option<Token>, TokenFault> {
    let Some(file) = file else {
        return Ok(None);
    };
    let line = Zeroizing::new(user_file::read(file)?);
    Ok(Some(Token::from_file_content(&line)?))
}

/// Returns trust in the CA that a join token names, and in any that is announced beside it.
fn trust_in(token_file: &Path) -> Option<Trust> {
    let ca = token_in(Some(token_file)).ok()??.ca()?;
    let current = Trust::Registry(Arc::new(move || Some(ca)));
    let next = token_file.with_file_name(NEXT_CA_FILE);
    match next.exists().then(|| Trust::from_file(&next, |_| None)) {
        Some(Ok(next)) => return Some(Trust::Either(Arc::new([current, next.for_registry()]))),
        Some(Err(fault)) => tracing::warn!("the registry's next CA is not trusted: {fault}"),
        None => {}
    }
    Some(current)
}

impl RegistryClient {
    /// A client of the registry at `urls`, a value of `REGISTRY_URL`. The token is read from its
    /// file at each registration, and at each handshake for the CA that it names: it may be written after the node has started.
    /// Without a token, each handshake reads `SSL_CERT_FILE`, since another registry has another CA.
    ///
    /// # Errors
    /// When an entry is not an HTTP URL.
    pub fn new(
        urls: &str,
        key: KeyPair,
        join_token_file: Option<PathBuf>,
    ) -> Result<Self, ClientError> {
        let urls = watch::Sender::new(urls.parse()?);
        let file = join_token_file.clone();
        let trust = Trust::System.reloaded_by(move || match &file {
            Some(file) => trust_in(file),
            None => Trust::system_bundle_now(),
        });
        let http = trusting(trust)
            .connect_timeout(CALL_TIMEOUT)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("axolotl/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|e| ClientError::Setup(Arc::new(e)))?;
        Ok(Self(Arc::new(Inner {
            http,
            urls,
            key,
            join_token_file,
            counter: Mutex::new(0),
            presence_failure: parking_lot::Mutex::default(),
        })))
    }

    /// Returns the key that signs the calls.
    pub fn public_key(&self) -> PublicKey {
        self.0.key.public()
    }

    /// Returns the URLs of the registry.
    pub fn urls(&self) -> RegistryUrls {
        self.0.urls.borrow().clone()
    }

    /// Sends all further calls to another registry.
    pub(super) fn switch_to(&self, urls: RegistryUrls) {
        self.0.urls.send_replace(urls);
    }

    /// Resolves once calls go to another replica than `url`, or to another registry.
    pub(super) async fn switched_from(&self, url: &PrivateUrl) {
        let mut registries = self.0.urls.subscribe();
        loop {
            let urls = registries.borrow_and_update().clone();
            tokio::select! {
                () = urls.switched_from(url) => return,
                // Cannot fail: `self` holds the sender.
                _ = registries.changed() => {}
            }
        }
    }

    /// Builds a request to one replica. Each attempt has its own signature: an earlier one may have been counted.
    fn request(&self, url: &str, call: &Call<'_>, counter: &mut u64) -> RequestBuilder {
        let now_ms = wall_ms();
        *counter = (*counter + 1).max(now_ms);
        let Call { method, path, .. } = call;
        let body = call.body.as_deref().unwrap_or_default();
        let key = &self.0.key;
        let signature = RequestSignature::new(key, method.as_str(), path, body, now_ms, *counter);
        let mut request = self.0.http.request(method.clone(), format!("{url}{path}"));
        for (name, value) in signature.headers() {
            request = request.header(name, value);
        }
        if let Some(token) = &call.token {
            request = request.header(HEADER_TOKEN, token.prove(&signature).to_string());
        }
        if let Some(body) = &call.body {
            request = request
                .header(header::CONTENT_TYPE, "application/json")
                .body(body.clone());
        }
        request
    }

    /// Sends a call that the registry counts. Returns the replica's URL and the response, once its head has arrived.
    async fn send_counted(&self, call: Call<'_>) -> Result<(PrivateUrl, Response), CallError> {
        let mut counter = self.0.counter.lock().await;
        let urls = self.urls();
        let request = |url: &str| self.request(url, &call, &mut counter);
        let sent = urls.send(call.retry, CALL_TIMEOUT, request).await;
        drop(counter);
        let (url, response) = sent?;
        Ok((url.clone(), refused(response).await?))
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CallError> {
        read(self.open(path).await?).await
    }

    /// Reads, and returns when the head of the answer has arrived. The call is signed, because a registry may let only nodes
    /// and the holders of a token read; it is not counted there, and so waits for no other call.
    pub(super) async fn open(&self, path: &str) -> Result<Response, CallError> {
        let call = Call::get(path);
        let request = |url: &str| self.request(url, &call, &mut 0);
        let (_, response) = self.urls().send(call.retry, CALL_TIMEOUT, request).await?;
        refused(response).await
    }

    /// Passes a request to a reader of stored history, and returns its answer. Not counted, like [`Self::open`].
    pub(super) async fn ask_reader(
        &self,
        reader: ProcessId,
        request: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let path = format!("/history/readers/{reader}?request={}", hex::encode(request));
        let call = Call::get(&path);
        let request = |url: &str| self.request(url, &call, &mut 0);
        let (_, response) = self
            .urls()
            .send(call.retry, READER_TIMEOUT, request)
            .await?;
        body(
            refused(response).await?,
            MAX_HISTORY_ANSWER_BYTES,
            READER_TIMEOUT,
        )
        .await
    }

    async fn post<T: DeserializeOwned>(&self, call: Call<'_>) -> Result<T, CallError> {
        let (_, response) = self.send_counted(call).await?;
        read(response).await
    }

    /// Announces the node.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn register(&self, request: &RegisterRequest) -> Result<RegisterResponse, CallError> {
        let (token, fault) = match token_in(self.0.join_token_file.as_deref()) {
            Ok(token) => (token, None),
            Err(fault) => (None, Some(fault)),
        };
        let call = Call::post("/register", request)?;
        let mut answer = self.post(Call { token, ..call }).await;
        // Only a key that the registry does not know needs the token: the fault is reported only
        // then.
        if let (Err(CallError::Refused(problem)), Some(fault)) = (&mut answer, fault)
            && problem.type_uri == problem::JOIN_TOKEN
        {
            let file = self.0.join_token_file.as_deref().unwrap_or(Path::new(""));
            problem.detail = format!(
                "{}; JOIN_TOKEN_FILE={}: {fault}",
                problem.detail,
                file.display()
            );
        }

        if let Err(error) = &answer {
            *self.0.presence_failure.lock() = Some(error.to_string());
        }
        answer
    }

    /// Sends a heartbeat.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn heartbeat(&self, beat: &Heartbeat) -> Result<HealthResponse, CallError> {
        let answer = self.post(Call::post("/health", beat)?).await;
        *self.0.presence_failure.lock() = answer.as_ref().err().map(ToString::to_string);
        answer
    }

    /// Returns why the registry does not get this node's heartbeats.
    pub(super) fn presence_failure(&self) -> Option<String> {
        self.0.presence_failure.lock().clone()
    }

    /// Returns the state of the whole network.
    pub(super) async fn status(&self) -> Result<StatusResponse, CallError> {
        self.get("/status").await
    }

    /// Asks for the frontier after a registration or heartbeat has failed with `error`. Without it,
    /// a refused validator on an old disk would sign where the chain has moved on.
    ///
    /// Returns `None` if the registry is unreachable, is of release 0.6, or knows no seat of this key.
    pub(super) async fn frontier_after(
        &self,
        error: &CallError,
        request: FrontierRequest,
    ) -> Option<FrontierResponse> {
        if !error.is_response() {
            return None;
        }

        let answer = async { self.post(Call::post("/frontier", &request)?).await };
        answer
            .await
            .inspect_err(|error| tracing::debug!(%error, "the registry shows no frontier"))
            .ok()
    }

    /// Returns the nodes that the registry considers alive.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn discover(&self) -> Result<DiscoverResponse, CallError> {
        self.get("/discover").await
    }

    /// The genesis document; `None` while it is forming.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn genesis(&self) -> Result<Option<GenesisDocument>, CallError> {
        match self.get::<serde_json::Value>("/genesis").await {
            Ok(value) => GenesisDocument::from_value(value)
                .map(Some)
                .map_err(|e: GenesisError| CallError::unreadable(&e)),
            Err(CallError::Refused(p)) if p.type_uri == problem::FORMING => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the genesis without its accounts, where it has many; unchecked.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn genesis_summary(&self) -> Result<GenesisSummary, CallError> {
        self.get("/genesis/summary").await
    }

    /// Every epoch record.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn membership(&self) -> Result<MembershipResponse, CallError> {
        self.get("/membership").await
    }

    /// Reports that no block is decided; returns the registry's reaction.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn report_failure(&self, report: &ConsensusFailure) -> Result<String, CallError> {
        let answer = self.post(Call::post("/consensus-failure", report)?).await;
        answer.map(|accepted: Notice| accepted.message)
    }

    /// Reports that this node exits because its disk is full.
    pub(super) async fn report_full_disk(&self) -> Result<(), CallError> {
        let call = Call::post("/disk-full", &serde_json::json!({}))?;
        self.send_counted(call).await.map(drop)
    }

    /// Asks the registry to take this node out of the validators, and then to stop it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn drain(&self, own: &NodeId) -> Result<AcceptedChangeResponse, CallError> {
        let path = format!("/nodes/{own}/drain");
        let mut call = Call::post(&path, &serde_json::json!({}))?;
        // An operator's command: after an unknown outcome, the operator decides.
        call.retry = Retry::Never;
        self.post(call).await
    }

    /// Answers a directive.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn answer(&self, answer: &ControlAnswer) -> Result<(), CallError> {
        let accepted = self.post(Call::post("/control/answers", answer)?).await;
        accepted.map(|_: Notice| ())
    }

    /// Opens the control stream, for directives with numbers above `after`. Returns the replica's URL too.
    pub(super) async fn open_control(
        &self,
        after: u64,
    ) -> Result<(PrivateUrl, Response), CallError> {
        let path = control_path(after);
        self.send_counted(Call::get(&path)).await
    }
}

/// Turns an answer that is no success into its problem. Where the registry itself failed, the problem names the request, under
/// whose id the registry's log has the cause.
async fn refused(response: Response) -> Result<Response, CallError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let id = response.headers().get(REQUEST_ID_HEADER);
    let id = id.and_then(|id| id.to_str().ok()).map(str::to_owned);
    let body = body(response, 64 << 10, CALL_TIMEOUT).await;
    let problem = body
        .ok()
        .and_then(|body| json::from_slice::<Problem>(&body).ok());
    let mut problem = problem.unwrap_or_else(|| blank_problem(status));
    if let Some(id) = id.filter(|_| status == StatusCode::INTERNAL_SERVER_ERROR) {
        problem.detail = format!("{} (request {id})", problem.detail);
    }
    Err(CallError::Refused(Box::new(problem)))
}

fn blank_problem(status: StatusCode) -> Problem {
    Problem {
        type_uri: "about:blank".to_owned(),
        title: status.canonical_reason().unwrap_or("Error").to_owned(),
        status: status.as_u16(),
        code: String::new(),
        data: None,
        detail: format!("status {status} without a problem document"),
        signed_stop_order: None,
    }
}

/// Reads a body. A short one must arrive within `period`. A long one, such as a genesis, must keep
/// the floor of speed in each period.
async fn body(
    response: Response,
    max_bytes: usize,
    period: Duration,
) -> Result<Vec<u8>, CallError> {
    let received = ByteCounter::default();
    let transfer = read_body_counting(response, max_bytes, |bytes| received.add(bytes));
    let body = MinSpeed::floor(period)
        .download(&"the registry", &received, transfer)
        .await
        .map_err(|_| CallError::Late)?;
    body.map_err(|e| unreachable(&e))?
        .ok_or(CallError::TooLong(max_bytes))
}

async fn read<T: DeserializeOwned>(response: Response) -> Result<T, CallError> {
    let body = body(response, MAX_ANSWER_BYTES, CALL_TIMEOUT).await?;
    json::from_slice(&body).map_err(|e| CallError::unreadable(&e))
}

#[cfg(test)]
mod tests;
