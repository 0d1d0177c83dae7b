//! `axolotl-registry docker-filter`: stands between a registry and the socket of the Docker engine.
//!
//! The socket is as good as root on its machine. Through the filter a registry can do with it what its work takes: make, start, stop
//! and remove containers of its own network, which get nothing of the machine but volumes of that network. `rules` says what passes.
//! Somebody who takes over the registry can still run any image that is there, in a container as isolated as any other.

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

use self::rules::{Denied, Made, Needs};
use crate::config::DockerFilterArgs;

/// Largest body of a call, bytes: many times that of a container with a long environment.
const MAX_BODY_BYTES: usize = 1 << 20;
/// Most calls that are judged at once: a registry makes a few at a time.
const CALLS_AT_ONCE: usize = 32;

/// Why a call gets no answer of the engine.
#[derive(Debug, thiserror::Error)]
enum Refused {
    /// The registry needs no such call.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The body cannot be read.
    #[error("docker-filter: the body is too large, or no JSON object")]
    Body,
    /// More calls are being judged than a registry makes.
    #[error("docker-filter: too many calls at once")]
    Busy,
    /// The engine does not answer.
    #[error("docker-filter: the engine does not answer: {0}")]
    Engine(#[from] reqwest::Error),
}

impl IntoResponse for Refused {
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
struct Filter {
    engine: Client,
    network: String,
    places: Semaphore,
}

/// Serves the filter until it fails.
///
/// # Errors
/// When a socket cannot be used.
pub async fn run(args: &DockerFilterArgs) -> anyhow::Result<()> {
    let name = || args.listen.display().to_string();
    let listener = control_socket::listen(&args.listen).with_context(name)?;
    let filter = Filter {
        engine: http_client::builder()
            .no_proxy()
            .unix_socket(args.engine.as_path())
            .build()?,
        network: args.docker_network.clone(),
        places: Semaphore::new(CALLS_AT_ONCE),
    };
    tracing::info!(
        network = filter.network,
        "{} passes on to {} what a registry needs",
        name(),
        args.engine.display()
    );
    let router = Router::new().fallback(pass).with_state(Arc::new(filter));
    axum::serve(listener, router).await?;
    Ok(())
}

/// Judges a call, and passes it on.
async fn pass(State(filter): State<Arc<Filter>>, request: Request) -> Result<Response, Refused> {
    let _place = filter.places.try_acquire().map_err(|_| Refused::Busy)?;
    let (head, body) = request.into_parts();
    let body = to_bytes(body, MAX_BODY_BYTES).await;
    let mut body = body.map_err(|_| Refused::Body)?;
    let (path, network) = (head.uri.path(), &filter.network);
    match rules::needs(&head.method, path)? {
        Needs::Nothing => {}
        Needs::OwnContainer(name) => {
            let found = filter.ask(&format!("/containers/{name}/json")).await?;
            let labels = found.as_ref().map(|found| &found["Config"]["Labels"]);
            // The engine says itself that there is none.
            if labels.is_some_and(|labels| labels[NETWORK_LABEL] != **network) {
                return Err(Denied::Foreign {
                    name: name.to_owned(),
                }
                .into());
            }
        }
        Needs::OwnVolume(name) => filter.check_volume(name).await?,
        Needs::Body(made) => {
            let value: Value = serde_json::from_slice(&body).map_err(|_| Refused::Body)?;
            let value = value.as_object().ok_or(Refused::Body)?;
            let volumes = match made {
                Made::Container => rules::container(value, network)?,
                Made::Volume => rules::volume(value, network)?,
                Made::Network => rules::network(value, network)?,
            };
            for volume in volumes {
                filter.check_volume(&volume).await?;
            }
            // The engine reads what was judged: with each field once.
            body = serde_json::to_vec(value).map_err(|_| Refused::Body)?.into();
        }
    }
    let wanted = head
        .uri
        .path_and_query()
        .map_or(path, |wanted| wanted.as_str());
    let mut call = filter.engine.request(head.method, url(wanted)).body(body);
    if let Some(kind) = head.headers.get(header::CONTENT_TYPE) {
        call = call.header(header::CONTENT_TYPE, kind);
    }
    let answer = call.send().await?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = answer.status();
    for (name, value) in answer.headers() {
        // How the body is sent is for each connection to decide.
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

impl Filter {
    /// Asks the engine; `None` when there is no such thing.
    async fn ask(&self, path: &str) -> Result<Option<Value>, Refused> {
        let answer = self.engine.request(Method::GET, url(path)).send().await?;
        if answer.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Ok(Some(answer.error_for_status()?.json().await?))
    }

    /// Refuses a volume that is neither labelled as one of the network nor mounted by a container of it, as those of a compose file
    /// are.
    async fn check_volume(&self, name: &str) -> Result<(), Refused> {
        let found = self.ask(&format!("/volumes/{name}")).await?;
        if found.is_some_and(|found| found["Labels"][NETWORK_LABEL] == *self.network) {
            return Ok(());
        }
        let label = format!("{NETWORK_LABEL}={}", self.network);
        let filters = json!({ "label": [label], "volume": [name] }).to_string();
        let query = reqwest::Url::parse_with_params(
            &url("/containers/json"),
            [("all", "true"), ("filters", filters.as_str())],
        );
        let query = query.map_err(|_| Refused::Body)?;
        let mounting: Vec<Value> = self.engine.get(query).send().await?.json().await?;
        match mounting.is_empty() {
            true => Err(Denied::Foreign {
                name: name.to_owned(),
            }
            .into()),
            false => Ok(()),
        }
    }
}
