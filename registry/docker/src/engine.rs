//! The connection to the Docker engine: one client, a timeout on every call, errors that say what
//! to do.

use std::{
    collections::HashMap, error::Error as _, future::Future, io, os::unix::fs::MetadataExt,
    path::PathBuf, time::Duration,
};

use axolotl_registry_runtime::RuntimeFault;
use bollard::{
    API_DEFAULT_VERSION, Docker,
    errors::Error,
    models::{ImageInspect, Volume},
    query_parameters::{InspectImageOptions, ListVolumesOptions, RemoveVolumeOptions},
};
use parking_lot::Mutex;
use strum::IntoStaticStr;
use tokio::time::timeout;

/// Timeout of an ordinary call.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of the client itself: above every timeout that is set here.
const CLIENT_TIMEOUT_S: u64 = 60;
/// Prefix of the address of a local engine.
const UNIX_SCHEME: &str = "unix://";
/// Prefix of the address of an engine that is reached through the program `ssh`.
const SSH_SCHEME: &str = "ssh://";

/// Why a call to the engine failed.
#[derive(Debug, thiserror::Error, IntoStaticStr)]
#[strum(serialize_all = "snake_case", prefix = "engine_")]
pub(super) enum EngineError {
    /// The engine's socket does not exist.
    #[error(
        "there is no {path}: start the Docker engine, and if this registry is a container, mount the engine's \
         socket into it; DOCKER_HOST names another one"
    )]
    NoSocket {
        /// Expected path of the socket.
        path: String,
    },
    /// This process may not use the socket.
    #[error("this process may not use {path}{}", remedy(.group))]
    NotPermitted {
        path: String,
        /// The group that may use the socket, if known.
        group: Option<u32>,
    },
    /// Nothing answers at the address.
    #[error("no Docker engine is reachable at {host} ({cause}); start it, or set DOCKER_HOST")]
    NoAnswer {
        host: String,
        /// The system's explanation, for people.
        cause: String,
    },
    /// The engine ended the stream of events.
    #[error("the Docker engine closed its event stream; reconnecting")]
    EventsClosed,
    /// The engine did not answer in time.
    #[error("the Docker engine at {host} did not respond within {} s; is it overloaded?", limit.as_secs())]
    Silent {
        host: String,
        /// The timeout that passed.
        limit: Duration,
    },
    /// The engine refused the call.
    #[error("{message}")]
    Refused {
        status: u16,
        /// The engine's message.
        message: String,
    },
    /// The image of the nodes does not exist.
    #[error(
        "there is no image {image}; build it with `axolotl build-images` (in a checkout, \
         ./scripts/build-images.sh), or set another in DOCKER_IMAGE"
    )]
    NoImage { image: String },
    /// The image that an upgrade pinned was deleted.
    #[error(
        "the image {image}, which an upgrade selected, is gone; build or load it again, or run `axolotl registry \
         upgrade start` with another"
    )]
    ReleaseGone {
        /// Tag or id of the image.
        image: String,
    },
    /// The image that an upgrade pinned was deleted, and its tag names an older one.
    #[error(
        "{tag} is now an older build than the one that an upgrade selected, which is gone; load that again, or \
         downgrade with `axolotl upgrade {tag}`"
    )]
    OlderImage { tag: String },
    /// The volume for the next lease exists already.
    #[error(
        "volume {volume} was created by another client; run only one registry for each network"
    )]
    LeaseTaken { volume: String },
    /// Containers of others have both names that a node's container could have.
    #[error(
        "containers named {own} and {long} exist outside network {network}; remove or rename one of \
         them"
    )]
    NamesTaken {
        /// The short name.
        own: String,
        long: String,
        /// The registry's network.
        network: String,
    },
    /// The answer of the engine could not be understood.
    #[error("invalid response from the Docker engine: {0}")]
    Strange(Error),
}

/// Returns advice on getting access to the engine's socket, which belongs to `group`.
fn remedy(group: &Option<u32>) -> String {
    group.map_or_else(String::new, |gid| {
        format!(
            ", which belongs to group {gid}; join that group, or give the container `--group-add {gid}`"
        )
    })
}

impl EngineError {
    /// Returns whether the connection is broken.
    fn is_disconnected(&self) -> bool {
        matches!(
            self,
            Self::NoSocket { .. } | Self::NotPermitted { .. } | Self::NoAnswer { .. }
        )
    }

    /// Returns whether the container, image, network or volume does not exist.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// Returns whether a name is taken, or something is in use.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Self::Refused { status: 409, .. })
    }

    /// Returns whether a port to be published is already in use.
    pub(super) fn is_port_taken(&self) -> bool {
        let taken = ["port is already allocated", "address already in use"];
        matches!(self, Self::Refused { message, .. } if taken.iter().any(|words| message.contains(words)))
    }

    /// Returns whether the call timed out, in which case the engine may still carry it out.
    pub(super) fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Silent { .. })
    }
}

impl From<EngineError> for RuntimeFault {
    fn from(error: EngineError) -> Self {
        Self::Engine {
            code: (&error).into(),
            detail: error.to_string(),
        }
    }
}

/// The engine, connected when needed: it may stop and restart at any time.
pub(super) struct DockerEngineClient {
    address: String,
    /// Directory with the certificates for TLS, if TLS is used.
    tls_certificate_dir: Option<PathBuf>,
    client: Mutex<Option<Docker>>,
}

impl DockerEngineClient {
    /// Returns the engine at an address as in `DOCKER_HOST`.
    pub(super) fn new(host: String, certificates: Option<PathBuf>) -> Self {
        Self {
            address: host,
            tls_certificate_dir: certificates,
            client: Mutex::default(),
        }
    }

    /// Returns a client for the engine's version of the API.
    pub(super) async fn client(&self) -> Result<Docker, EngineError> {
        if let Some(client) = self.client.lock().clone() {
            return Ok(client);
        }

        let client = self.connect().map_err(|e| self.explain(e))?;
        let client = self
            .with_timeout(CALL_TIMEOUT, client.negotiate_version())
            .await?;
        *self.client.lock() = Some(client.clone());
        Ok(client)
    }

    fn connect(&self) -> Result<Docker, Error> {
        let host = &self.address;
        let timeout = CLIENT_TIMEOUT_S;
        let version = API_DEFAULT_VERSION;

        if host.starts_with(UNIX_SCHEME) {
            return Docker::connect_with_unix(host, timeout, version);
        }
        if host.starts_with(SSH_SCHEME) {
            return Docker::connect_with_ssh(host, timeout, version, None);
        }
        let Some(directory) = &self.tls_certificate_dir else {
            return Docker::connect_with_http(host, timeout, version);
        };

        // rustls picks a crypto provider by itself only if exactly one is linked. An error means
        // that a provider is already installed.
        #[allow(
            deprecated,
            reason = "ring lacks post-quantum key exchange; see decision 21"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();

        let [key, certificate, authority] =
            ["key.pem", "cert.pem", "ca.pem"].map(|name| directory.join(name));
        Docker::connect_with_ssl(host, &key, &certificate, &authority, timeout, version)
    }

    /// Makes a call with the usual timeout.
    pub(super) async fn call<T, F>(
        &self,
        request: impl FnOnce(Docker) -> F,
    ) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.call_within(CALL_TIMEOUT, request).await
    }

    /// Makes a call with a timeout of its own.
    pub(super) async fn call_within<T, F>(
        &self,
        limit: Duration,
        request: impl FnOnce(Docker) -> F,
    ) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let client = self.client().await?;
        let answer = self.with_timeout(limit, request(client)).await;
        if answer.as_ref().is_err_and(EngineError::is_disconnected) {
            // Drop the client, because the engine may come back with another API version.
            *self.client.lock() = None;
        }
        answer
    }

    /// Returns the image with this name or id, if there is one.
    pub(super) async fn image(&self, name: &str) -> Result<Option<ImageInspect>, EngineError> {
        match self
            .call(|docker| async move {
                docker
                    .inspect_image(name, None::<InspectImageOptions>)
                    .await
            })
            .await
        {
            Err(error) if error.is_missing() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the volumes that have all of these labels, each given as `name` or `name=value`.
    pub(super) async fn volumes(&self, labels: Vec<String>) -> Result<Vec<Volume>, EngineError> {
        let options = ListVolumesOptions {
            filters: Some(HashMap::from([("label".to_owned(), labels)])),
        };
        let listed = self.call(|docker| async move { docker.list_volumes(Some(options)).await });
        Ok(listed.await?.volumes.unwrap_or_default())
    }

    /// Removes a volume, if it exists.
    pub(super) async fn remove_volume(&self, name: &str) -> Result<(), EngineError> {
        let options = None::<RemoveVolumeOptions>;
        match self
            .call(|docker| async move { docker.remove_volume(name, options).await })
            .await
        {
            Err(error) if error.is_missing() => Ok(()),
            removed => removed,
        }
    }

    async fn with_timeout<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, EngineError> {
        match timeout(limit, call).await {
            Ok(answer) => answer.map_err(|e| self.explain(e)),
            Err(_) => Err(EngineError::Silent {
                host: self.address.clone(),
                limit,
            }),
        }
    }

    /// Turns an error of the client into one that says what to do.
    pub(super) fn explain(&self, error: Error) -> EngineError {
        let host = &self.address;
        let cause = match error {
            Error::DockerResponseServerError {
                status_code,
                message,
            } => {
                return EngineError::Refused {
                    status: status_code,
                    message: message.trim().to_owned(),
                };
            }
            Error::SocketNotFoundError(path) => {
                return EngineError::NoSocket { path };
            }
            Error::RequestTimeoutError => {
                return EngineError::Silent {
                    host: host.clone(),
                    limit: Duration::from_secs(CLIENT_TIMEOUT_S),
                };
            }
            Error::HyperLegacyError { .. } | Error::HyperResponseError { .. } => io_cause(&error),
            Error::IOError { err } => Some((err.kind(), err.to_string())),
            other => return EngineError::Strange(other),
        };

        match cause {
            Some((io::ErrorKind::PermissionDenied, _)) => {
                let path = host.trim_prefix(UNIX_SCHEME);
                EngineError::NotPermitted {
                    path: path.to_owned(),
                    group: std::fs::metadata(path).ok().map(|socket| socket.gid()),
                }
            }
            cause => EngineError::NoAnswer {
                host: host.clone(),
                cause: cause.map_or_else(|| "the connection broke".to_owned(), |(_, why)| why),
            },
        }
    }
}

/// Returns the error of the operating system that caused an error of the client.
fn io_cause(error: &Error) -> Option<(io::ErrorKind, String)> {
    let mut cause = error.source();
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return Some((error.kind(), error.to_string()));
        }
        cause = error.source();
    }
    None
}
