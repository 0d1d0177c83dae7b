//! HTTP by a Unix socket in the data directory of a running process: only its owner may use it, who needs no token.
//!
//! The process says what it answers there. `PUT /log-level` is answered everywhere: its body is a filter such as
//! `info,axolotl_engine=debug`, and what is logged changes until the next start.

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
const SOCKET: &str = "control.sock";
/// Connections that wait to be accepted: far more than the commands of a person, or a registry, open at once.
const BACKLOG: u32 = 128;
/// Path of the call that changes what is logged.
pub const LOG_LEVEL: &str = "/log-level";
/// Name of a caller of the socket in logs and events.
pub const LOCAL_ACTOR: &str = "local";

/// Path at which a node says which blocks it holds.
pub const HOLDINGS: &str = "/holdings";
/// Longest path in the address of a Unix socket.
const MAX_ADDRESS_BYTES: usize = 107;

/// The address of a socket. One with a long path is reached through a descriptor of its directory, for as long as this lives.
#[derive(Debug)]
pub struct SocketPath {
    path: PathBuf,
    _directory: Option<File>,
}

impl SocketPath {
    fn new(path: &Path) -> io::Result<Self> {
        let is_long = path.as_os_str().len() > MAX_ADDRESS_BYTES;
        let Some((directory, name)) = path.parent().zip(path.file_name()).filter(|_| is_long)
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

    /// Returns a path that fits into an address.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// The process at the other end of the socket, as the kernel reports it. Requests carry it as [`ConnectInfo`].
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketPeer {
    /// Its user.
    pub uid: Option<u32>,
    /// Its process ID.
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
/// When none runs there, or this user may not use its socket.
pub fn find(data_dir: &Path) -> io::Result<SocketPath> {
    let socket = SocketPath::new(&data_dir.join(SOCKET))?;
    UnixStream::connect(socket.path()).map(|_| socket)
}

/// Serves the socket until `ending` is cancelled. The caller has the data directory for itself, so a socket that is there
/// belongs to a process that has ended.
pub async fn serve(data_dir: PathBuf, routes: Router, ending: CancellationToken) {
    let path = data_dir.join(SOCKET);
    let listener = match listen(&path) {
        Ok(listener) => listener,
        Err(error) => {
            // A file system without sockets.
            tracing::warn!(path = %path.display(), %error, "this process cannot be called by a socket while it runs");
            return ending.cancelled().await;
        }
    };
    let routes = routes
        .route(LOG_LEVEL, put(set_filter))
        .into_make_service_with_connect_info::<SocketPeer>();
    let serving =
        axum::serve(listener, routes).with_graceful_shutdown(ending.clone().cancelled_owned());
    let late = async {
        ending.cancelled().await;
        sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        ended = serving.into_future() => {
            if let Err(error) = ended {
                tracing::warn!(%error, "the control socket failed");
            }
        }
        () = late => {}
    }
    // A socket that stays is replaced at the next start.
    let _ = fs::remove_file(&path);
}

/// Listens at a path, for this user alone. A socket that is there is left from an earlier process, and replaced.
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
    // Nobody can connect before it listens, whatever the umask lets others do until here.
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)
}

async fn set_filter(
    ConnectInfo(peer): ConnectInfo<SocketPeer>,
    filter: String,
) -> Result<(), (StatusCode, String)> {
    let filter = filter.trim();
    let set = telemetry::set_filter(filter);
    set.map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;
    tracing::warn!(
        filter,
        actor = LOCAL_ACTOR,
        uid = peer.uid,
        "what is logged was changed until the next start"
    );
    Ok(())
}
