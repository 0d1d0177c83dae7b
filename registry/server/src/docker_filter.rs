//! `axolotl registry docker-filter`: a proxy between a registry and the Docker engine's socket.
//!
//! Access to that socket is equivalent to root on its machine. The filter lets a registry do only
//! what its work requires: create, start, stop and remove the containers of its own network, which
//! can mount nothing but volumes of that network. The module `rules` defines which calls pass.
//!
//! An attacker who takes over the registry can still run any image on the machine, but only in a
//! container that is as isolated as any other.

mod rules;

use std::sync::Arc;

use anyhow::Context;
use axolotl_registry_docker::NETWORK_LABEL;
use axolotl_service::{control_socket, http_client};
use axum::{
    Json, Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use reqwest::{Client, Method};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use self::rules::{DockerCallDenial, DockerCallRequirement, DockerObjectKind};
use crate::config::DockerFilterArgs;

/// Largest body of a call, bytes: many times that of a container with a long environment.
const MAX_BODY_BYTES: usize = 1 << 20;
/// Limit on calls that are handled at once. A registry makes only a few at a time.
const MAX_CONCURRENT_CALLS: usize = 32;

/// Why a call gets no answer from the engine.
#[derive(Debug, thiserror::Error)]
enum DockerCallFailure {
    /// The registry needs no such call.
    #[error(transparent)]
    Denied(#[from] DockerCallDenial),
    /// The body cannot be read.
    #[error("docker-filter: the body is too large, or no JSON object")]
    Body,
    /// More calls are in progress than a registry makes.
    #[error("docker-filter: too many calls at once")]
    Busy,
    /// The engine does not answer.
    #[error("docker-filter: the engine does not answer: {0}")]
    Engine(#[from] reqwest::Error),
}

impl IntoResponse for DockerCallFailure {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::Denied(_) => StatusCode::FORBIDDEN,
            Self::Body => StatusCode::BAD_REQUEST,
            Self::Busy => StatusCode::TOO_MANY_REQUESTS,
            Self::Engine(_) => StatusCode::BAD_GATEWAY,
        };
        tracing::warn!("{self}");
        // The form in which the engine reports errors.
        (status, Json(json!({ "message": self.to_string() }))).into_response()
    }
}

/// The engine, and the network whose containers may be touched.
struct DockerApiFilter {
    engine_client: Client,
    allowed_docker_network: String,
    call_permits: Semaphore,
}

/// Serves the filter until it fails.
///
/// # Errors
/// When a socket cannot be used.
pub async fn run(args: &DockerFilterArgs) -> anyhow::Result<()> {
    let name = || args.listen_socket.display().to_string();
    let listener = control_socket::listen(&args.listen_socket).with_context(name)?;
    let filter = DockerApiFilter {
        engine_client: http_client::builder()
            .no_proxy()
            .unix_socket(args.docker_engine_socket.as_path())
            .build()?,
        allowed_docker_network: args.docker_network.clone(),
        call_permits: Semaphore::new(MAX_CONCURRENT_CALLS),
    };
    tracing::info!(
        network = filter.allowed_docker_network,
        "{} passes on to {} what a registry needs",
        name(),
        args.docker_engine_socket.display()
    );
    let router = Router::new()
        .fallback(check_and_forward)
        .with_state(Arc::new(filter));
    axum::serve(listener, router).await?;
    Ok(())
}

/// Checks a call against the rules, and forwards it to the engine if they allow it.
async fn check_and_forward(
    State(filter): State<Arc<DockerApiFilter>>,
    request: Request,
) -> Result<Response, DockerCallFailure> {
    let _permit = filter
        .call_permits
        .try_acquire()
        .map_err(|_| DockerCallFailure::Busy)?;
    let (head, body) = request.into_parts();
    let mut body = to_bytes(body, MAX_BODY_BYTES)
        .await
        .map_err(|_| DockerCallFailure::Body)?;

    let path = head.uri.path();
    let network = &filter.allowed_docker_network;
    match rules::requirement(&head.method, path)? {
        DockerCallRequirement::Nothing => {}
        DockerCallRequirement::OwnContainer(name) => {
            let found = filter.inspect(&format!("/containers/{name}/json")).await?;
            let labels = found.as_ref().map(|found| &found["Config"]["Labels"]);
            // If the container does not exist, forward the call, so that the engine reports it.
            if labels.is_some_and(|labels| labels[NETWORK_LABEL] != **network) {
                return Err(DockerCallDenial::Foreign {
                    name: name.to_owned(),
                }
                .into());
            }
        }
        DockerCallRequirement::OwnVolume(name) => filter.check_volume(name).await?,
        DockerCallRequirement::Body(kind) => {
            let value: Value =
                serde_json::from_slice(&body).map_err(|_| DockerCallFailure::Body)?;
            let value = value.as_object().ok_or(DockerCallFailure::Body)?;
            let volumes = match kind {
                DockerObjectKind::Container => rules::container(value, network)?,
                DockerObjectKind::Volume => rules::volume(value, network)?,
                DockerObjectKind::Network => rules::network(value, network)?,
            };
            for volume in volumes {
                filter.check_volume(&volume).await?;
            }

            // Serialise the body again, so that the engine reads exactly what was checked. The
            // original could contain a field twice.
            body = serde_json::to_vec(value)
                .map_err(|_| DockerCallFailure::Body)?
                .into();
        }
    }

    let target = head
        .uri
        .path_and_query()
        .map_or(path, |target| target.as_str());
    let mut call = filter
        .engine_client
        .request(head.method, url(target))
        .body(body);
    if let Some(kind) = head.headers.get(header::CONTENT_TYPE) {
        call = call.header(header::CONTENT_TYPE, kind);
    }
    let answer = call.send().await?;

    let mut response = Response::new(Body::empty());
    *response.status_mut() = answer.status();
    for (name, value) in answer.headers() {
        // Drop the hop-by-hop headers: each connection decides how the body is sent.
        if ![header::TRANSFER_ENCODING, header::CONNECTION].contains(name) {
            response.headers_mut().append(name, value.clone());
        }
    }
    *response.body_mut() = Body::from_stream(answer.bytes_stream());
    Ok(response)
}

/// Returns the address of a call; the host's name means nothing on a Unix socket.
fn url(path: &str) -> String {
    format!("http://docker{path}")
}

impl DockerApiFilter {
    /// Fetches the object at `path` from the engine. Returns `None` if it does not exist.
    async fn inspect(&self, path: &str) -> Result<Option<Value>, DockerCallFailure> {
        let answer = self
            .engine_client
            .request(Method::GET, url(path))
            .send()
            .await?;
        if answer.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Ok(Some(answer.error_for_status()?.json().await?))
    }

    /// Refuses a volume unless it has the network's label, or a container of the network mounts it.
    /// The latter admits the volumes of a Compose file.
    async fn check_volume(&self, name: &str) -> Result<(), DockerCallFailure> {
        let found = self.inspect(&format!("/volumes/{name}")).await?;
        if found.is_some_and(|found| found["Labels"][NETWORK_LABEL] == *self.allowed_docker_network)
        {
            return Ok(());
        }

        let label = format!("{NETWORK_LABEL}={}", self.allowed_docker_network);
        let filters = json!({ "label": [label], "volume": [name] }).to_string();
        let query = reqwest::Url::parse_with_params(
            &url("/containers/json"),
            [("all", "true"), ("filters", filters.as_str())],
        )
        .map_err(|_| DockerCallFailure::Body)?;
        let mounting_containers: Vec<Value> =
            self.engine_client.get(query).send().await?.json().await?;

        if mounting_containers.is_empty() {
            return Err(DockerCallDenial::Foreign {
                name: name.to_owned(),
            }
            .into());
        }
        Ok(())
    }
}
