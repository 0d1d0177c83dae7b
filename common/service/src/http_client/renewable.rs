//! A client that gives up its connections when they lead to a server that fails.
//!
//! A name is resolved only for a new connection, and a connection that is in use never becomes
//! idle. So after a DNS failover, a plain client stays with the old address for as long as anything
//! answers there, such as a proxy that responds with 502.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use reqwest::{Client, RequestBuilder, Response, StatusCode};

/// Connections are retired at most this often, so that a struggling server is not also burdened
/// with a handshake for each request.
const MIN_RETIREMENT_INTERVAL: Duration = Duration::from_secs(2);

/// An HTTP client for a long-lived process. Clones share their connections.
#[derive(Clone)]
pub struct RenewableClient(Arc<Mutex<ConnectionPool>>);

/// `reqwest` cannot close a client's connections, so the whole client is replaced.
struct ConnectionPool {
    client: Client,
    build: Arc<dyn Fn() -> reqwest::Result<Client> + Send + Sync>,
    last_retired_at: Option<Instant>,
}

impl fmt::Debug for RenewableClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RenewableClient").finish_non_exhaustive()
    }
}

impl RenewableClient {
    /// Creates a client that calls `build` now, and whenever it retires its connections.
    ///
    /// # Errors
    /// When `build` fails.
    pub fn new(
        build: impl Fn() -> reqwest::Result<Client> + Send + Sync + 'static,
    ) -> reqwest::Result<Self> {
        Ok(Self(Arc::new(Mutex::new(ConnectionPool {
            client: build()?,
            build: Arc::new(build),
            last_retired_at: None,
        }))))
    }

    /// Returns a client with the same settings, whose connections are retired separately.
    #[must_use]
    pub fn with_own_connections(&self) -> Self {
        let pool = self.0.lock();
        Self(Arc::new(Mutex::new(ConnectionPool {
            client: (pool.build)().unwrap_or_else(|_| pool.client.clone()),
            build: Arc::clone(&pool.build),
            last_retired_at: None,
        })))
    }

    /// Returns the client for one request, whose outcome the caller judges.
    pub fn current(&self) -> Client {
        self.0.lock().client.clone()
    }

    /// Sends a request that was built with [`Self::current`], and retires the connections if the
    /// server does not serve it.
    ///
    /// # Errors
    /// When there is no response.
    pub async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        let outcome = request.send().await;

        // A server that limits its rate works, and new connections would only add to its load.
        let is_served = outcome.as_ref().is_ok_and(|response| {
            let status = response.status();
            status.is_success()
                || matches!(
                    status,
                    StatusCode::NOT_MODIFIED | StatusCode::TOO_MANY_REQUESTS
                )
        });
        if !is_served {
            self.retire_connections();
        }
        outcome
    }

    /// Makes later requests resolve their host and connect again. Requests in flight continue.
    pub fn retire_connections(&self) {
        let mut pool = self.0.lock();
        let is_due = pool
            .last_retired_at
            .is_none_or(|retired_at| retired_at.elapsed() >= MIN_RETIREMENT_INTERVAL);

        if is_due && let Ok(client) = (pool.build)() {
            pool.client = client;
            pool.last_retired_at = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests;
