//! The client with which every command calls a registry.
//!
//! Reads and other idempotent calls fail over between the registry's replicas. Most commands are
//! not idempotent, so a read first selects a working replica, and the command is sent to that
//! replica exactly once.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use alloy_primitives::bytes::Bytes;
use anyhow::{Context, anyhow};
use axolotl_common::registry_api::{NodeStatus, Problem, StatusResponse};
use axolotl_service::{
    control_socket::SocketPath,
    http_client::{self, RenewableClient, TlsTrust, is_loopback},
    registry_urls::{NO_REPLICA_ADVICE, RegistrySendError, RegistryUrls, ReplicaRetryPolicy},
    url_secrets::RedactedUrl,
};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::timeout;

use crate::{http::describe_error, options::RegistryClientToken};

/// Default address of a registry.
pub const DEFAULT_REGISTRY_URL: &str = "http://127.0.0.1:9090";
/// The placeholder URL of requests that go through the registry's Unix control socket.
const SOCKET_URL: &str = "http://localhost";
/// The default timeout for the headers of a response. It applies again to reading a whole body.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long each replica has to answer the read that selects a replica for a command.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Advice after a command whose outcome is unknown.
const UNKNOWN_OUTCOME_ADVICE: &str =
    "The command may have taken effect; check `axolotl status` before you repeat it";

/// A successful response of the registry.
pub struct RegistryResponse {
    /// The URL of the replica that responded.
    pub replica_url: String,
    /// The time on the registry's clock, if the response has a `Date` header.
    pub registry_time: Option<SystemTime>,
    /// The body of the response.
    pub body: Vec<u8>,
}

impl RegistryResponse {
    /// Parses the body.
    pub fn json<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        serde_json::from_slice(&self.body).with_context(|| {
            let url = &self.replica_url;
            format!("the server at {url} is not an Axolotl registry; check --registry")
        })
    }
}

/// A client of a registry or its replicas, with the caller's credentials.
///
/// Every error says what to do. An error response from the registry is a [`RegistryRefusal`].
#[derive(Clone, Debug)]
pub struct RegistryClient {
    http: RenewableClient,
    urls: RegistryUrls,
    token: Option<RegistryClientToken>,
    control_socket: Option<Arc<SocketPath>>,
    timeout: Duration,
}

impl RegistryClient {
    /// Returns a client of these URLs.
    pub fn new(
        urls: RegistryUrls,
        trust: TlsTrust,
        token: Option<RegistryClientToken>,
    ) -> anyhow::Result<Self> {
        let trust = trust.for_registry();
        let build = move || http_client::trusting(trust.clone()).no_proxy().build();
        Ok(Self {
            http: RenewableClient::new(build)?,
            urls,
            token,
            control_socket: None,
            timeout: DEFAULT_TIMEOUT,
        })
    }

    /// Returns a client of the registry's Unix control socket. The registry treats a caller on that
    /// socket as an operator.
    pub fn on_socket(socket: SocketPath) -> anyhow::Result<Self> {
        let path = socket.path().to_owned();
        let build = move || {
            http_client::builder()
                .no_proxy()
                .unix_socket(path.as_path())
                .build()
        };
        Ok(Self {
            http: RenewableClient::new(build)?,
            urls: SOCKET_URL.parse()?,
            token: None,
            control_socket: Some(socket.into()),
            timeout: DEFAULT_TIMEOUT,
        })
    }

    /// Sets the timeout, which applies to each replica.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns a client of each replica, without failover.
    pub fn replicas(&self) -> impl Iterator<Item = Self> {
        self.urls
            .all()
            .iter()
            .filter_map(|url| url.reveal().parse().ok())
            .map(|urls| Self {
                urls,
                ..self.clone()
            })
    }

    /// Returns the registry's URLs.
    pub fn urls(&self) -> &RegistryUrls {
        &self.urls
    }

    /// Returns whether calls go through the control socket.
    pub fn is_on_socket(&self) -> bool {
        self.control_socket.is_some()
    }

    /// Fetches and parses the registry's status (`GET /status`).
    pub async fn status(&self) -> anyhow::Result<StatusResponse> {
        read_status(self.fetch("/status").await?.json()?)
    }

    /// Fetches and parses the JSON document at `path`.
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.fetch(path).await?.json()
    }

    /// Sends a GET request, and reads the whole response.
    pub async fn fetch(&self, path: &str) -> anyhow::Result<RegistryResponse> {
        self.read_body(self.get(path).await?).await
    }

    /// Sends a GET request, and returns as soon as the headers of the response have arrived. No
    /// timeout applies to reading the body.
    pub async fn get(&self, path: &str) -> anyhow::Result<Response> {
        self.send(Method::GET, path, None, ReplicaRetryPolicy::OtherUrls)
            .await
    }

    /// Sends a POST request with a JSON body, and returns like [`Self::get`]. The call must be
    /// idempotent, because it may be repeated on another replica.
    pub async fn post(&self, path: &str, body: &impl Serialize) -> anyhow::Result<Response> {
        let json = serde_json::to_value(body)?;
        self.send(
            Method::POST,
            path,
            Some(json),
            ReplicaRetryPolicy::OtherUrls,
        )
        .await
    }

    /// Sends a PUT request with `bytes` as its body. The call must be idempotent, because it may be
    /// repeated on another replica.
    pub async fn put(&self, path: &str, bytes: Bytes) -> anyhow::Result<Response> {
        self.send_with(
            Method::PUT,
            path,
            |request| request.body(bytes.clone()),
            ReplicaRetryPolicy::OtherUrls,
        )
        .await
    }

    /// Sends a command exactly once.
    pub async fn command(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> anyhow::Result<RegistryResponse> {
        if self.urls.is_list() {
            // The command cannot fail over, so select a working replica with a read first. A
            // refusal of the read also shows that the replica works.
            let probe_result = self
                .clone()
                .with_timeout(PROBE_TIMEOUT)
                .get("/status")
                .await;
            probe_result
                .map(drop)
                .or_else(|error| error.downcast::<RegistryRefusal>().map(drop))?;
        }

        let response = self
            .send(method, path, body, ReplicaRetryPolicy::Never)
            .await?;
        self.read_body(response)
            .await
            .map_err(|error| anyhow!("{error:#}\n{UNKNOWN_OUTCOME_ADVICE}"))
    }

    /// Reads the body of a response.
    pub async fn read_body(&self, response: Response) -> anyhow::Result<RegistryResponse> {
        let url = self.urls.current().to_string();
        let date = response
            .headers()
            .get("date")
            .and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());

        // The read can fail in two ways: by the timeout, and by an error of the connection.
        let truncated = || format!("the response from {url} was truncated");
        let body = timeout(self.timeout, response.bytes())
            .await
            .with_context(truncated)?
            .with_context(truncated)?;

        Ok(RegistryResponse {
            body: body.into(),
            replica_url: url,
            registry_time: date,
        })
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        retry: ReplicaRetryPolicy,
    ) -> anyhow::Result<Response> {
        let add_body = |request: RequestBuilder| match &body {
            Some(body) => request.json(body),
            None => request,
        };
        self.send_with(method, path, add_body, retry).await
    }

    /// Sends a request with the caller's token. A response whose status is not a success becomes a
    /// [`RegistryRefusal`].
    async fn send_with(
        &self,
        method: Method,
        path: &str,
        add_body: impl Fn(RequestBuilder) -> RequestBuilder,
        retry: ReplicaRetryPolicy,
    ) -> anyhow::Result<Response> {
        let build_request = |url: &str| {
            let http = self.http.current();
            let mut request = http.request(method.clone(), format!("{url}{path}"));
            if let Some(token) = &self.token {
                request = request.bearer_auth(token.current().reveal());
            }
            add_body(request)
        };

        let first_url = self.urls.current();
        let (url, response) = self
            .urls
            .send(&self.http, retry, self.timeout, build_request)
            .await
            .map_err(|error| explain_no_response(first_url, &error, &method, retry))?;

        let code = response.status();
        if code.is_success() {
            return Ok(response);
        }

        // A registry explains an error in a JSON problem document. Without one, the server may not
        // be a registry at all.
        let problem = self
            .read_body(response)
            .await
            .and_then(|body| body.json::<Problem>())
            .ok();
        let (reason, detail) = problem
            .map(|problem| (problem.code, problem.detail))
            .unzip();

        Err(RegistryRefusal {
            url: url.to_string(),
            code,
            reason,
            detail: detail.unwrap_or_else(|| {
                "is it a registry? Check --registry, or look into its log".to_owned()
            }),
            is_of_command: retry == ReplicaRetryPolicy::Never,
        }
        .into())
    }
}

/// Explains a request that got no response.
fn explain_no_response(
    url: &RedactedUrl,
    error: &RegistrySendError,
    method: &Method,
    retry: ReplicaRetryPolicy,
) -> anyhow::Error {
    let (cause, may_have_arrived) = match error {
        RegistrySendError::Http(error) => (describe_error(error), !error.is_connect()),
        RegistrySendError::Dns(_) => (error.to_string(), false),
        RegistrySendError::Late => (error.to_string(), true),
        RegistrySendError::NoReplica(_) => {
            return anyhow!("no registry replica is available: {error}\n{NO_REPLICA_ADVICE}");
        }
    };

    let had_no_effect = method.is_safe() || !may_have_arrived;
    if had_no_effect {
        let advice = if is_loopback(url.reveal()) {
            "Start a chain with `axolotl up` or ./scripts/start-auto-scaling.sh, or specify another registry with --registry or \
             REGISTRY_URL."
        } else {
            "Check --registry or REGISTRY_URL, and that the registry is running. If its machine is lost, see docs/disasters.md."
        };
        return anyhow!("no registry is reachable at {url}: {cause}\n{advice}");
    }

    match retry {
        ReplicaRetryPolicy::Never => {
            anyhow!("no response from {url}: {cause}\n{UNKNOWN_OUTCOME_ADVICE}")
        }
        ReplicaRetryPolicy::OtherUrls => anyhow!(
            "no response from {url}: {cause}\nThe command may have taken effect; it is safe to repeat it."
        ),
    }
}

/// Parses the response to `GET /status`.
///
/// # Errors
/// When the JSON is not the status of a registry of this version.
pub fn read_status(value: Value) -> anyhow::Result<StatusResponse> {
    serde_json::from_value(value)
        .context("cannot parse the registry's status; is it the same version as this binary?")
}

/// Returns the JSON-RPC URL at which this machine reaches a node: the node's public URL if the
/// registry knows one, and otherwise its `rpc_url`.
pub fn rpc_url_of(node: &NodeStatus) -> &str {
    node.public_rpc_url.as_deref().unwrap_or(&node.rpc_url)
}

/// The registry answered with an error.
#[derive(Debug, thiserror::Error)]
pub struct RegistryRefusal {
    /// The URL of the replica that answered.
    pub url: String,
    /// The HTTP status.
    pub code: StatusCode,
    /// The code in the registry's problem document (its JSON error body), if it sent one.
    pub reason: Option<String>,
    /// The registry's explanation, or general advice if it sent no problem document.
    pub detail: String,
    /// Whether the call was a command, which is sent only once.
    pub is_of_command: bool,
}

impl fmt::Display for RegistryRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            url, code, detail, ..
        } = self;

        let has_problem_document = self.reason.is_some();
        let is_detail_enough = has_problem_document && (self.is_of_command || url == SOCKET_URL);
        if !is_detail_enough {
            write!(f, "the registry at {url} returned {code}: ")?;
        }
        f.write_str(detail)?;

        // A server error does not prove that the command had no effect: a standby replica may have
        // forwarded the command before the active replica failed.
        if self.is_of_command && code.is_server_error() {
            write!(f, "\n{UNKNOWN_OUTCOME_ADVICE}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_registry_suggests_a_new_chain_only_if_local() {
        let text = |url| {
            explain_no_response(
                &RedactedUrl::parse(url).unwrap(),
                &RegistrySendError::Late,
                &Method::GET,
                ReplicaRetryPolicy::Never,
            )
            .to_string()
        };
        for local in ["http://127.0.0.1:9090", SOCKET_URL] {
            assert!(text(local).contains("axolotl up"), "{}", text(local));
        }
        let remote = text("https://10.0.0.9:9443");
        assert!(remote.contains("docs/disasters.md"), "{remote}");
        assert!(!remote.contains("axolotl up"), "{remote}");
    }
}
