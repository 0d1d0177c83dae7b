//! Name lookups of the HTTP client.
//!
//! glibc waits 5 s for a silent name server before it asks the next one, which is longer than the
//! timeout of most of our calls. A lookup therefore has three steps:
//!
//! 1. Ask the system's resolver. Its lookup outlives the call that started it.
//! 2. If the system's resolver is slow, ask all name servers at once.
//! 3. If no name server responds either, use the last known addresses. A name that has ceased to
//!    exist has no such addresses.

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

/// Timeout of each of the first two steps of a lookup. Together they fit into the shortest timeout
/// of a call, one second.
const STEP_TIMEOUT: Duration = Duration::from_millis(250);
/// Name servers that are asked at once: as many as resolv.conf(5) allows.
const MAX_NAME_SERVERS: usize = 3;
/// Maximum number of cached names: twice the number of nodes that a registry knows. When the cache
/// is full, all names without a pending lookup are dropped.
const MAX_NAMES: usize = 2_048;

/// The cache of host names. All clients of the process share it, because some clients live for only
/// one call.
static NAMES: LazyLock<Mutex<HashMap<String, DnsCacheEntry>>> = LazyLock::new(Mutex::default);

/// Why a name has no address.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DnsLookupError {
    /// The resolver gave up, or the name does not exist.
    #[error("DNS lookup of {name} failed: {error}")]
    Failed {
        name: String,
        /// The resolver's error.
        error: Arc<io::Error>,
    },
    /// The call timed out while it waited for the resolver.
    #[error("DNS lookup of {name} timed out; check the name servers in /etc/resolv.conf")]
    Unanswered { name: String },
}

type Lookup = Result<Vec<IpAddr>, Arc<io::Error>>;

#[derive(Default)]
struct DnsCacheEntry {
    last_known_addresses: Vec<IpAddr>,
    /// Receives the result of the system resolver's lookup, while one is running.
    pending_lookup: Option<watch::Receiver<Option<Lookup>>>,
}

/// Returns an error that explains the timeout of a call to `url`, if the lookup of its host is
/// still pending and no earlier address is known.
pub fn pending_lookup_error(url: &str) -> Option<DnsLookupError> {
    let name = Url::parse(url).ok()?.domain()?.to_owned();
    let is_waiting = NAMES.lock().get(&name).is_some_and(|entry| {
        entry.pending_lookup.is_some() && entry.last_known_addresses.is_empty()
    });
    is_waiting.then_some(DnsLookupError::Unanswered { name })
}

/// Returns the addresses of a host.
///
/// # Errors
/// When the name does not exist, or cannot be resolved and has no last known address.
pub async fn lookup(name: &str) -> Result<Vec<IpAddr>, DnsLookupError> {
    let lookup_failed = |error| DnsLookupError::Failed {
        name: name.to_owned(),
        error,
    };
    let last_known_addresses = || {
        NAMES
            .lock()
            .get(name)
            .map(|entry| entry.last_known_addresses.clone())
            .filter(|addresses| !addresses.is_empty())
    };

    // Ask the system's resolver. Its error does not say whether the name is gone or the name
    // servers are down, so the error is final only if there is no address to fall back on.
    let pending = ask_system(name).map_err(|error| lookup_failed(error.into()))?;
    if let Ok(result) = timeout(STEP_TIMEOUT, wait_for_result(pending.clone())).await
        && (result.is_ok() || last_known_addresses().is_none())
    {
        return result.map_err(lookup_failed);
    }

    // Ask all name servers at once. Without a clear answer, the cache stays as it is.
    match timeout(STEP_TIMEOUT, Box::pin(ask_name_servers(name))).await {
        Ok(Ok(addresses)) => remember(name, addresses),
        Ok(Err(error)) if error.is_no_records_found() => remember(name, Vec::new()),
        Ok(Err(_)) | Err(_) => {}
    }

    match last_known_addresses() {
        Some(addresses) => Ok(addresses),
        None => wait_for_result(pending).await.map_err(lookup_failed),
    }
}

fn remember(name: &str, addresses: Vec<IpAddr>) {
    NAMES
        .lock()
        .entry(name.to_owned())
        .or_default()
        .last_known_addresses = addresses;
}

/// Starts a lookup with the system's resolver, or joins the pending lookup of the same name. Each
/// lookup gets its own thread, so that disk I/O does not queue behind it in Tokio's blocking pool.
fn ask_system(name: &str) -> io::Result<watch::Receiver<Option<Lookup>>> {
    let mut names = NAMES.lock();
    if names.len() >= MAX_NAMES {
        names.retain(|_, entry| entry.pending_lookup.is_some());
    }

    let entry = names.entry(name.to_owned()).or_default();
    if let Some(pending) = &entry.pending_lookup {
        return Ok(pending.clone());
    }

    let (result_sender, pending) = watch::channel(None);
    let name = name.to_owned();
    thread::Builder::new().name("dns".into()).spawn(move || {
        let result: Lookup = (name.as_str(), 0)
            .to_socket_addrs()
            .map_err(Arc::new)
            .map(|addresses| addresses.map(|address| address.ip()).collect());
        if let Ok(addresses) = &result {
            remember(&name, addresses.clone());
        }

        NAMES.lock().entry(name).or_default().pending_lookup = None;
        result_sender.send_replace(Some(result));
    })?;
    Ok(entry.pending_lookup.insert(pending).clone())
}

async fn wait_for_result(mut pending: watch::Receiver<Option<Lookup>>) -> Lookup {
    let result = pending.wait_for(Option::is_some).await.ok();
    result
        .and_then(|result| result.clone())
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

/// Makes reqwest resolve names with [`lookup`].
pub(crate) struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = lookup(name.as_str()).await?.into_iter();
            Ok(Box::new(addresses.map(|ip| SocketAddr::new(ip, 0))) as Addrs)
        })
    }
}
