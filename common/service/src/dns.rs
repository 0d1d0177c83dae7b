//! Name lookups of the HTTP client.
//!
//! glibc waits 5 s for a silent name server before it asks the next one, which is longer than most of our calls may take. So:
//!
//! 1. The system's resolver is asked first, and its lookup outlives the call that started it.
//! 2. If it is slow, all name servers are asked at once.
//! 3. If none of them responds either, the last known addresses are used. A name that no longer exists has none.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    sync::{Arc, LazyLock},
    thread,
    time::Duration,
};

use hickory_resolver::{TokioResolver, config::LookupIpStrategy, net::NetError};
use parking_lot::Mutex;
use reqwest::{
    Url,
    dns::{Addrs, Name, Resolve, Resolving},
};
use tokio::{sync::watch, time::timeout};

/// Time for each of the first two steps. Both fit into the shortest timeout of a call, one second.
const STEP_TIMEOUT: Duration = Duration::from_millis(250);
/// Name servers that are asked at once: as many as resolv.conf(5) allows.
const MAX_NAME_SERVERS: usize = 3;
/// Names that are remembered: twice the nodes that a registry knows. Beyond that, those without a lookup under way are forgotten.
const MAX_NAMES: usize = 2_048;

/// Shared by all clients of the process, some of which live for one call.
static NAMES: LazyLock<Mutex<HashMap<String, Entry>>> = LazyLock::new(Mutex::default);

/// Why a name has no address.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LookupError {
    /// The resolver gave up, or the name does not exist.
    #[error("DNS lookup of {name} failed: {error}")]
    Failed {
        /// The host name.
        name: String,
        /// The resolver's error.
        error: Arc<io::Error>,
    },
    /// The call timed out while it waited for the resolver.
    #[error("DNS lookup of {name} timed out; check the name servers in /etc/resolv.conf")]
    Unanswered {
        /// The host name.
        name: String,
    },
}

type Lookup = Result<Vec<IpAddr>, Arc<io::Error>>;

#[derive(Default)]
struct Entry {
    known: Vec<IpAddr>,
    /// The system's lookup that is under way.
    pending: Option<watch::Receiver<Option<Lookup>>>,
}

/// Returns the lookup that a call to this URL is waiting for, to explain its timeout.
pub fn unanswered(url: &str) -> Option<LookupError> {
    let name = Url::parse(url).ok()?.domain()?.to_owned();
    let waits = NAMES
        .lock()
        .get(&name)
        .is_some_and(|entry| entry.pending.is_some() && entry.known.is_empty());
    waits.then_some(LookupError::Unanswered { name })
}

/// Returns the addresses of a host.
///
/// # Errors
/// When the name does not exist, or cannot be resolved and never was.
pub async fn lookup(name: &str) -> Result<Vec<IpAddr>, LookupError> {
    let failed = |error| LookupError::Failed {
        name: name.to_owned(),
        error,
    };
    let pending = ask_system(name).map_err(|error| failed(error.into()))?;
    let known = || {
        NAMES
            .lock()
            .get(name)
            .map(|entry| entry.known.clone())
            .filter(|known| !known.is_empty())
    };
    // The system's error does not say whether the name is gone or the name servers are.
    if let Ok(found) = timeout(STEP_TIMEOUT, result_of(pending.clone())).await
        && (found.is_ok() || known().is_none())
    {
        return found.map_err(failed);
    }
    match timeout(STEP_TIMEOUT, Box::pin(ask_name_servers(name))).await {
        Ok(Ok(found)) => remember(name, found),
        Ok(Err(error)) if error.is_no_records_found() => remember(name, Vec::new()),
        Ok(Err(_)) | Err(_) => {}
    }
    match known() {
        Some(known) => Ok(known),
        None => result_of(pending).await.map_err(failed),
    }
}

fn remember(name: &str, addresses: Vec<IpAddr>) {
    NAMES.lock().entry(name.to_owned()).or_default().known = addresses;
}

/// Starts a lookup, or joins the one under way. It gets its own thread, since the disk must not wait behind it in Tokio's pool.
fn ask_system(name: &str) -> io::Result<watch::Receiver<Option<Lookup>>> {
    let mut all = NAMES.lock();
    if all.len() >= MAX_NAMES {
        all.retain(|_, entry| entry.pending.is_some());
    }
    let entry = all.entry(name.to_owned()).or_default();
    if let Some(pending) = &entry.pending {
        return Ok(pending.clone());
    }
    let ((done, pending), name) = (watch::channel(None), name.to_owned());
    thread::Builder::new().name("dns".into()).spawn(move || {
        let found = (name.as_str(), 0).to_socket_addrs().map_err(Arc::new);
        let found: Lookup = found.map(|all| all.map(|address| address.ip()).collect());
        if let Ok(found) = &found {
            remember(&name, found.clone());
        }
        NAMES.lock().entry(name).or_default().pending = None;
        done.send_replace(Some(found));
    })?;
    Ok(entry.pending.insert(pending).clone())
}

async fn result_of(mut pending: watch::Receiver<Option<Lookup>>) -> Lookup {
    let found = pending.wait_for(Option::is_some).await.ok();
    found
        .and_then(|found| found.clone())
        .expect("the thread sends before it ends")
}

async fn ask_name_servers(name: &str) -> Result<Vec<IpAddr>, NetError> {
    let mut builder = TokioResolver::builder_tokio()?;
    let options = builder.options_mut();
    options.num_concurrent_reqs = MAX_NAME_SERVERS;
    options.ip_strategy = LookupIpStrategy::Ipv4thenIpv6;
    options.cache_size = 0;
    Ok(builder.build()?.lookup_ip(name).await?.iter().collect())
}

/// [`lookup`] for reqwest.
pub(crate) struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = lookup(name.as_str()).await?.into_iter();
            Ok(Box::new(found.map(|ip| SocketAddr::new(ip, 0))) as Addrs)
        })
    }
}
