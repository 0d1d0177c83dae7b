//! Single calls to the registry, signed with the node's key. Each has a timeout of [`CALL_TIMEOUT`].

use std::{
    io,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axolotl_common::{
    KeyPair, NodeId, PublicKey,
    genesis::{GenesisDocument, GenesisError},
    json,
    registry_api::{
        ConsensusFailure, ControlAnswer, DiscoverResponse, HealthResponse, Heartbeat,
        MembershipResponse, Notice, PlanResponse, Problem, RegisterRequest, RegisterResponse,
        control_path, problem,
    },
    signed_request::RequestSignature,
    tokens::{HEADER_TOKEN, ParseTokenError, Token},
};
use axolotl_service::{
    http_client::{ServerFault, Trust, read_body, trusting},
    request_id::REQUEST_ID_HEADER,
    user_file,
};
use axolotl_storage::genesis_file::GenesisSummary;
use reqwest::{Method, Response, StatusCode, Url, header};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Mutex;
use zeroize::Zeroizing;

/// A call, connecting included, must be answered in this time.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest answer that is read, bytes: a genesis document with many accounts.
pub const MAX_ANSWER_BYTES: usize = 16 << 20;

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
            Self::Unreachable { .. } | Self::Late | Self::Unreadable { .. } | Self::TooLong(_) => {
                true
            }
            // 401: a clock that is being set, a token file that is being written.
            Self::Refused(problem) => {
                problem.status >= 500
                    || matches!(problem.status, 401 | 403 | 404 | 408 | 429)
                    || problem.kind == problem::REPLAY
            }
        }
    }

    /// Returns whether the registry does not know this node (any more): it must register.
    pub fn unknown_node(&self) -> bool {
        matches!(self, Self::Refused(problem) if problem.kind == problem::UNKNOWN_NODE)
    }
}

/// Why there is no client.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// Not an address of a registry.
    #[error("REGISTRY_URL={url:?}: {why}")]
    Url {
        /// The given text.
        url: String,
        /// Cause.
        why: UrlFault,
    },
    /// The HTTP client cannot be set up.
    #[error("the HTTP client cannot be set up: {0}")]
    Setup(Arc<reqwest::Error>),
}

/// A fault of the address of a registry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlFault {
    /// The text is not a URL.
    #[error(transparent)]
    Unreadable(<Url as FromStr>::Err),
    /// The URL has another scheme than `http` and `https`, or no host.
    #[error("expected http://host:port or https://host:port")]
    Kind,
}

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
enum TokenFault {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error(transparent)]
    Content(#[from] ParseTokenError),
}

struct Inner {
    http: reqwest::Client,
    base: Url,
    key: KeyPair,
    join_token_file: Option<PathBuf>,
    /// Counter of the last signed call. Held while a signed call is under way, because the
    /// registry takes counters only in order.
    counter: Mutex<u64>,
}

/// Calls one registry in the name of one key. Clones are cheap and share the counter.
#[derive(Clone)]
pub struct RegistryClient(Arc<Inner>);

fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

fn unreachable(error: &reqwest::Error) -> CallError {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        text = cause.to_string();
        source = cause.source();
    }
    if let Some(fault) = ServerFault::behind(error) {
        text = fault.to_string();
    }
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

impl RegistryClient {
    /// A client of the registry at `url` (`http://host:port` or `https://host:port`). The token is read from its
    /// file at each registration, and at each handshake for the CA that it names: it may be written after the node has started.
    ///
    /// # Errors
    /// When the text is not a URL with one of these schemes and a host.
    pub fn new(
        url: &str,
        key: KeyPair,
        join_token_file: Option<PathBuf>,
    ) -> Result<Self, ClientError> {
        let fault = |why: UrlFault| ClientError::Url {
            url: url.to_owned(),
            why,
        };
        let base = Url::parse(url).map_err(|e| fault(UrlFault::Unreadable(e)))?;
        if !["http", "https"].contains(&base.scheme()) || base.host_str().is_none() {
            return Err(fault(UrlFault::Kind));
        }
        let file = join_token_file.clone();
        let ca = move || token_in(file.as_deref()).ok()??.ca();
        let http = trusting(Trust::Registry(Arc::new(ca)))
            .connect_timeout(CALL_TIMEOUT)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("axolotl/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|e| ClientError::Setup(Arc::new(e)))?;
        Ok(Self(Arc::new(Inner {
            http,
            base,
            key,
            join_token_file,
            counter: Mutex::new(0),
        })))
    }

    /// Returns the key that signs the calls.
    pub fn public_key(&self) -> PublicKey {
        self.0.key.public()
    }

    /// Returns the URL of the registry.
    pub fn url(&self) -> &Url {
        &self.0.base
    }

    fn endpoint(&self, path: &str) -> Result<Url, CallError> {
        let joined = self.0.base.join(path);
        joined.map_err(|e| CallError::Unreachable {
            detail: e.to_string(),
        })
    }

    fn sign(
        &self,
        counter: &mut u64,
        method: &Method,
        path: &str,
        body: &[u8],
    ) -> RequestSignature {
        let now_ms = wall_ms();
        *counter = (*counter + 1).max(now_ms);
        let (key, method) = (&self.0.key, method.as_str());
        RequestSignature::new(key, method, path, body, now_ms, *counter)
    }

    /// Sends a signed request and returns when its head was answered.
    async fn send_signed(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
        token: Option<Token>,
    ) -> Result<Response, CallError> {
        let mut counter = self.0.counter.lock().await;
        let signed_body = body.as_deref().unwrap_or_default();
        let signature = self.sign(&mut counter, &method, path, signed_body);
        let mut request = self.0.http.request(method, self.endpoint(path)?);
        for (name, value) in signature.headers() {
            request = request.header(name, value);
        }
        if let Some(token) = token {
            request = request.header(HEADER_TOKEN, token.prove(&signature).to_string());
        }
        if let Some(body) = body {
            request = request
                .header(header::CONTENT_TYPE, "application/json")
                .body(body);
        }
        let answer = tokio::time::timeout(CALL_TIMEOUT, request.send()).await;
        drop(counter);
        let response = answer
            .map_err(|_| CallError::Late)?
            .map_err(|e| unreachable(&e))?;
        refused(response).await
    }

    /// Reads. The call is signed, because a registry may let only nodes and the holders of a token read; it is not
    /// counted there, and so waits for no other call.
    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CallError> {
        let answer = tokio::time::timeout(CALL_TIMEOUT, self.open(path)).await;
        read(answer.map_err(|_| CallError::Late)??).await
    }

    /// Reads an answer whose body the caller takes, and returns when its head has arrived.
    pub(super) async fn open(&self, path: &str) -> Result<Response, CallError> {
        let mut request = self.0.http.get(self.endpoint(path)?);
        let signature = self.sign(&mut *self.0.counter.lock().await, &Method::GET, path, b"");
        for (name, value) in signature.headers() {
            request = request.header(name, value);
        }
        let response = request.send().await.map_err(|e| unreachable(&e))?;
        refused(response).await
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        token: Option<Token>,
    ) -> Result<T, CallError> {
        let body = serde_json::to_vec(body).map_err(|e| CallError::unreadable(&e))?;
        let response = self
            .send_signed(Method::POST, path, Some(body), token)
            .await?;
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
        let mut answer = self.post("/register", request, token).await;
        // Only a key that the registry does not know needs the token: the fault is reported only
        // then.
        if let (Err(CallError::Refused(problem)), Some(fault)) = (&mut answer, fault)
            && problem.kind == problem::JOIN_TOKEN
        {
            let file = self.0.join_token_file.as_deref().unwrap_or(Path::new(""));
            problem.detail = format!(
                "{}; JOIN_TOKEN_FILE={}: {fault}",
                problem.detail,
                file.display()
            );
        }
        answer
    }

    /// Sends a heartbeat.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn heartbeat(&self, beat: &Heartbeat) -> Result<HealthResponse, CallError> {
        self.post("/health", beat, None).await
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
            Err(CallError::Refused(p)) if p.kind == problem::FORMING => Ok(None),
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
        let answer = self.post("/consensus-failure", report, None).await;
        answer.map(|accepted: Notice| accepted.message)
    }

    /// Asks the registry to take this node out of the validators, and then to stop it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn drain(&self, own: &NodeId) -> Result<PlanResponse, CallError> {
        let path = format!("/nodes/{own}/drain");
        self.post(&path, &serde_json::json!({}), None).await
    }

    /// Answers a directive.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn answer(&self, answer: &ControlAnswer) -> Result<(), CallError> {
        let accepted = self.post("/control/answers", answer, None).await;
        accepted.map(|_: Notice| ())
    }

    /// Opens the control stream, for directives with numbers above `after`.
    pub(super) async fn open_control(&self, after: u64) -> Result<Response, CallError> {
        let path = control_path(after);
        self.send_signed(Method::GET, &path, None, None).await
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
    let body = tokio::time::timeout(CALL_TIMEOUT, body(response, 64 << 10)).await;
    let problem = body
        .ok()
        .and_then(Result::ok)
        .and_then(|body| json::from_slice::<Problem>(&body).ok());
    let mut problem = problem.unwrap_or_else(|| blank_problem(status));
    if let Some(id) = id.filter(|_| status == StatusCode::INTERNAL_SERVER_ERROR) {
        problem.detail = format!("{} (request {id})", problem.detail);
    }
    Err(CallError::Refused(Box::new(problem)))
}

fn blank_problem(status: StatusCode) -> Problem {
    Problem {
        kind: "about:blank".to_owned(),
        title: status.canonical_reason().unwrap_or("Error").to_owned(),
        status: status.as_u16(),
        code: String::new(),
        data: None,
        detail: format!("status {status} without a problem document"),
        proof: None,
    }
}

async fn body(response: Response, max_bytes: usize) -> Result<Vec<u8>, CallError> {
    let body = read_body(response, max_bytes).await;
    body.map_err(|e| unreachable(&e))?
        .ok_or(CallError::TooLong(max_bytes))
}

async fn read<T: DeserializeOwned>(response: Response) -> Result<T, CallError> {
    let body = tokio::time::timeout(CALL_TIMEOUT, body(response, MAX_ANSWER_BYTES)).await;
    let body = body.map_err(|_| CallError::Late)??;
    json::from_slice(&body).map_err(|e| CallError::unreadable(&e))
}

#[cfg(test)]
mod tests;
