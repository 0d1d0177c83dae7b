//! HTTP over a Unix socket in the data directory of a running process. Only the socket's owner may
//! connect, so no token is needed.
//!
//! Each process supplies its own routes. In addition, every process serves `PUT /log-level`, whose
//! body is a log filter such as `info,axolotl_engine=debug`. The filter applies until the process
//! restarts.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::AsRawFd,
        unix::{fs::PermissionsExt, net::UnixStream},
    },
    path::{Path, PathBuf},
};

use axum::{
    Router,
    extract::{ConnectInfo, connect_info::Connected},
    http::StatusCode,
    routing::put,
    serve::IncomingStream,
};
use tokio::{
    net::{UnixListener, UnixSocket},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{http_server::DRAIN_TIMEOUT, telemetry};

/// Name of the socket in the data directory.
const SOCKET_FILE_NAME: &str = "control.sock";
/// Length of the accept queue: far more connections than an operator's commands, or a registry,
/// open at once.
const BACKLOG: u32 = 128;
/// Path of the route that changes the log filter.
pub const LOG_LEVEL: &str = "/log-level";
/// The name under which any caller of the socket appears in logs and events.
pub const LOCAL_ACTOR: &str = "local";

/// Path of the route at which a node reports which blocks it holds.
pub const HOLDINGS: &str = "/holdings";
/// Longest path in the address of a Unix socket.
const MAX_ADDRESS_BYTES: usize = 107;

/// The address of a Unix socket. If the socket's path is too long for an address, it is reached
/// through a file descriptor of its directory, which stays open until this value is dropped.
#[derive(Debug)]
pub struct SocketPath {
    path: PathBuf,
    _directory: Option<File>,
}

impl SocketPath {
    fn new(path: &Path) -> io::Result<Self> {
        let is_too_long = path.as_os_str().len() > MAX_ADDRESS_BYTES;
        let Some((directory, name)) = path.parent().zip(path.file_name()).filter(|_| is_too_long)
        else {
            return Ok(Self {
                path: path.to_owned(),
                _directory: None,
            });
        };

        let directory = File::open(directory)?;
        Ok(Self {
            path: Path::new(&format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name),
            _directory: Some(directory),
        })
    }

    /// Returns a path that is short enough for a socket address.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// The process at the other end of the socket, as the kernel reports it. Requests carry this value
/// as [`ConnectInfo`].
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketPeer {
    pub uid: Option<u32>,
    pub pid: Option<u32>,
}

impl Connected<IncomingStream<'_, UnixListener>> for SocketPeer {
    fn connect_info(stream: IncomingStream<'_, UnixListener>) -> Self {
        let peer = stream.io().peer_cred().ok();
        Self {
            uid: peer.map(|peer| peer.uid()),
            pid: peer.and_then(|peer| u32::try_from(peer.pid()?).ok()),
        }
    }
}

/// Returns the socket of the process that runs on a data directory.
///
/// # Errors
/// When no process runs there, or this user may not use its socket.
pub fn find(data_dir: &Path) -> io::Result<SocketPath> {
    let socket = SocketPath::new(&data_dir.join(SOCKET_FILE_NAME))?;
    UnixStream::connect(socket.path()).map(|_| socket)
}

/// Serves the socket until `shutdown` is cancelled. The caller must have exclusive use of the data
/// directory, because an existing socket is replaced as the leftover of a process that has exited.
pub async fn serve(data_dir: PathBuf, routes: Router, shutdown: CancellationToken) {
    let path = data_dir.join(SOCKET_FILE_NAME);
    let listener = match listen(&path) {
        Ok(listener) => listener,
        Err(error) => {
            // Some file systems do not support sockets. The process can run without one.
            tracing::warn!(path = %path.display(), %error, "this process cannot be called by a socket while it runs");
            return shutdown.cancelled().await;
        }
    };

    let routes = routes
        .route(LOG_LEVEL, put(set_filter))
        .into_make_service_with_connect_info::<SocketPeer>();
    let serving =
        axum::serve(listener, routes).with_graceful_shutdown(shutdown.clone().cancelled_owned());
    let drain_timed_out = async {
        shutdown.cancelled().await;
        sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        result = serving.into_future() => {
            if let Err(error) = result {
                tracing::warn!(%error, "the control socket failed");
            }
        }
        () = drain_timed_out => {}
    }

    // A failure is harmless: a leftover socket is replaced at the next start.
    let _ = fs::remove_file(&path);
}

/// Listens on a socket at `path` that only this user may connect to. An existing socket is taken to
/// be the leftover of an earlier process, and is replaced.
///
/// # Errors
/// When the path cannot be used.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    let socket = UnixSocket::new_stream()?;
    socket.bind(SocketPath::new(path)?.path())?;

    // Restrict the permissions before listening. Nobody can connect until then, so a permissive
    // umask does no harm.
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)
}

async fn set_filter(
    ConnectInfo(peer): ConnectInfo<SocketPeer>,
    filter: String,
) -> Result<(), (StatusCode, String)> {
    let filter = filter.trim();
    telemetry::set_filter(filter).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;

    tracing::warn!(
        filter,
        actor = LOCAL_ACTOR,
        uid = peer.uid,
        "what is logged was changed until the next start"
    );
    Ok(())
}
