//! The client with which every command calls a registry.
//!
//! A read, or a call that may be repeated, fails over between replicas. Most commands are not idempotent: a read picks a replica
//! that works, and the command is sent there exactly once.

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
    http_client::{self, Trust, is_loopback},
    registry_urls::{NO_REPLICA_ADVICE, RegistryUrls, Retry, SendError},
    url_secrets::PrivateUrl,
};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::timeout;

use crate::{http::cause, options::ClientToken};

/// Default address of a registry.
pub const DEFAULT_REGISTRY_URL: &str = "http://127.0.0.1:9090";
/// Stands for the control socket in requests.
const SOCKET_URL: &str = "http://localhost";
/// Default time for the head of a response, and again for a body that is read whole.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time that each replica of a list has to show that it works.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Advice after a command whose outcome is unknown.
const UNKNOWN_OUTCOME: &str =
    "The command may have taken effect; check `axolotl status` before you repeat it";

/// A successful response of the registry.
pub struct Fetched {
    /// The URL of the replica that responded.
    pub url: String,
    /// The time on the registry's clock, if the response has it.
    pub date: Option<SystemTime>,
    /// Its body.
    pub body: Vec<u8>,
}

impl Fetched {
    /// Parses the body.
    pub fn json<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        serde_json::from_slice(&self.body).with_context(|| {
            let url = &self.url;
            format!("the server at {url} is not an Axolotl registry; check --registry")
        })
    }
}

/// A registry or its replicas, and the caller's credentials. Every error says what to do; a [`RegistryRefusal`] is the registry's own.
#[derive(Clone, Debug)]
pub struct RegistryClient {
    http: Client,
    urls: RegistryUrls,
    token: Option<ClientToken>,
    socket: Option<Arc<SocketPath>>,
    timeout: Duration,
}

impl RegistryClient {
    /// Returns a client of these URLs.
    pub fn new(
        urls: RegistryUrls,
        trust: Trust,
        token: Option<ClientToken>,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            http: http_client::trusting(trust.for_registry())
                .no_proxy()
                .build()?,
            urls,
            token,
            socket: None,
            timeout: TIMEOUT,
        })
    }

    /// Returns a client of a control socket, which makes the caller an operator.
    pub fn on_socket(socket: SocketPath) -> anyhow::Result<Self> {
        Ok(Self {
            http: http_client::builder()
                .no_proxy()
                .unix_socket(socket.path())
                .build()?,
            urls: SOCKET_URL.parse()?,
            token: None,
            socket: Some(socket.into()),
            timeout: TIMEOUT,
        })
    }

    /// Sets the timeout, which applies to each replica.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns a client of each replica, without failover.
    pub fn replicas(&self) -> impl Iterator<Item = Self> {
        let urls = self
            .urls
            .all()
            .iter()
            .filter_map(|url| url.reveal().parse().ok());
        urls.map(|urls| Self {
            urls,
            ..self.clone()
        })
    }

    /// Returns the registry's URLs.
    pub fn urls(&self) -> &RegistryUrls {
        &self.urls
    }

    /// Whether calls go through the control socket.
    pub fn is_on_socket(&self) -> bool {
        self.socket.is_some()
    }

    /// Returns `GET /status`.
    pub async fn status(&self) -> anyhow::Result<StatusResponse> {
        read_status(self.fetch("/status").await?.json()?)
    }

    /// Reads and parses a document.
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        self.fetch(path).await?.json()
    }

    /// Reads a whole response.
    pub async fn fetch(&self, path: &str) -> anyhow::Result<Fetched> {
        self.whole(self.get(path).await?).await
    }

    /// Returns a response before its body has arrived, for which there is no time limit.
    pub async fn get(&self, path: &str) -> anyhow::Result<Response> {
        self.send(Method::GET, path, None, Retry::OtherUrls).await
    }

    /// As [`Self::get`], for a call that may be repeated.
    pub async fn post(&self, path: &str, body: &impl Serialize) -> anyhow::Result<Response> {
        self.send(
            Method::POST,
            path,
            Some(serde_json::to_value(body)?),
            Retry::OtherUrls,
        )
        .await
    }

    /// Sends bytes, in a call that may be repeated.
    pub async fn put(&self, path: &str, bytes: Bytes) -> anyhow::Result<Response> {
        self.send_with(
            Method::PUT,
            path,
            |request| request.body(bytes.clone()),
            Retry::OtherUrls,
        )
        .await
    }

    /// Sends a command exactly once.
    pub async fn command(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> anyhow::Result<Fetched> {
        if self.urls.is_list() {
            let probed = self
                .clone()
                .with_timeout(PROBE_TIMEOUT)
                .get("/status")
                .await;
            probed
                .map(drop)
                .or_else(|error| error.downcast::<RegistryRefusal>().map(drop))?;
        }
        let response = self.send(method, path, body, Retry::Never).await?;
        self.whole(response)
            .await
            .map_err(|error| anyhow!("{error:#}\n{UNKNOWN_OUTCOME}"))
    }

    /// Reads the body of a response.
    pub async fn whole(&self, response: Response) -> anyhow::Result<Fetched> {
        let url = self.urls.current().to_string();
        let date = response
            .headers()
            .get("date")
            .and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        let truncated = || format!("the response from {url} was truncated");
        let body = timeout(self.timeout, response.bytes())
            .await
            .with_context(truncated)?;
        Ok(Fetched {
            body: body.with_context(truncated)?.into(),
            url,
            date,
        })
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
        retry: Retry,
    ) -> anyhow::Result<Response> {
        let fill = |request: RequestBuilder| match &body {
            Some(body) => request.json(body),
            None => request,
        };
        self.send_with(method, path, fill, retry).await
    }

    async fn send_with(
        &self,
        method: Method,
        path: &str,
        fill: impl Fn(RequestBuilder) -> RequestBuilder,
        retry: Retry,
    ) -> anyhow::Result<Response> {
        let request = |url: &str| {
            let mut request = self.http.request(method.clone(), format!("{url}{path}"));
            if let Some(token) = &self.token {
                request = request.bearer_auth(token.current().reveal());
            }
            fill(request)
        };
        let first = self.urls.current();
        let sent = self.urls.send(retry, self.timeout, request).await;
        let (url, response) = sent.map_err(|error| unanswered(first, &error, &method, retry))?;
        let code = response.status();
        if code.is_success() {
            return Ok(response);
        }
        let problem = self
            .whole(response)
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
            is_of_command: retry == Retry::Never,
        }
        .into())
    }
}

/// Explains a request that got no response.
fn unanswered(url: &PrivateUrl, error: &SendError, method: &Method, retry: Retry) -> anyhow::Error {
    let (cause, may_have_arrived) = match error {
        SendError::Http(error) => (cause(error), !error.is_connect()),
        SendError::Dns(_) => (error.to_string(), false),
        SendError::Late => (error.to_string(), true),
        SendError::NoReplica(_) => {
            return anyhow!("no registry replica is available: {error}\n{NO_REPLICA_ADVICE}");
        }
    };
    match retry {
        _ if method.is_safe() || !may_have_arrived => {
            let advice = if is_loopback(url.reveal()) {
                "Start a chain with `axolotl up` or ./scripts/start-auto-scaling.sh, or specify another registry with --registry or \
                 REGISTRY_URL."
            } else {
                "Check --registry or REGISTRY_URL, and that the registry is running. If its machine is lost, see docs/disasters.md."
            };
            anyhow!("no registry is reachable at {url}: {cause}\n{advice}")
        }
        Retry::Never => anyhow!("no response from {url}: {cause}\n{UNKNOWN_OUTCOME}"),
        Retry::OtherUrls => anyhow!(
            "no response from {url}: {cause}\nThe command may have taken effect; it is safe to repeat it."
        ),
    }
}

/// Parses `GET /status`.
///
/// # Errors
/// When the JSON is not the status of a registry of this version.
pub fn read_status(value: Value) -> anyhow::Result<StatusResponse> {
    serde_json::from_value(value)
        .context("cannot parse the registry's status; is it the same version as this binary?")
}

/// Returns the JSON-RPC address as this machine reaches it, if the registry knows it.
pub fn url_of(node: &NodeStatus) -> &str {
    node.public_rpc_url.as_deref().unwrap_or(&node.rpc_url)
}

/// The registry answered with an error.
#[derive(Debug, thiserror::Error)]
pub struct RegistryRefusal {
    /// The URL of the replica that answered.
    pub url: String,
    /// The status.
    pub code: StatusCode,
    /// The code of its problem document, if it sent one.
    pub reason: Option<String>,
    /// Its explanation.
    pub detail: String,
    /// Whether the call was a command.
    pub is_of_command: bool,
}

impl fmt::Display for RegistryRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            url, code, detail, ..
        } = self;
        if !(self.is_of_command || url == SOCKET_URL) || self.reason.is_none() {
            write!(f, "the registry at {url} returned {code}: ")?;
        }
        f.write_str(detail)?;
        // A standby may have forwarded the command before the active replica failed.
        if self.is_of_command && code.is_server_error() {
            write!(f, "\n{UNKNOWN_OUTCOME}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_registry_is_restored_rather_than_started_again() {
        let text = |url| {
            unanswered(
                &PrivateUrl::parse(url).unwrap(),
                &SendError::Late,
                &Method::GET,
                Retry::Never,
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
