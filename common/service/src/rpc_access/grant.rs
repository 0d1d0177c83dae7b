//! What the token of an admitted caller allows, as its file changes.

use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;

use super::AllowedMethods;

/// The current rights of a token; clones share them. The default, for open ports and JSON Web Tokens, limits nothing.
#[derive(Clone, Debug, Default)]
pub struct Grant(Option<Arc<Rights>>);

#[derive(Debug)]
struct Rights {
    /// `None` once the token is revoked.
    methods: watch::Sender<Option<AllowedMethods>>,
    allowed: Counter,
    denied: Counter,
}

impl Grant {
    /// Returns a grant that allows nothing yet.
    pub(super) fn new([allowed, denied]: [Counter; 2]) -> Self {
        let methods = watch::Sender::new(None);
        Self(Some(Arc::new(Rights {
            methods,
            allowed,
            denied,
        })))
    }

    /// Changes the methods; `None` revokes the token.
    pub(super) fn set(&self, methods: Option<AllowedMethods>) {
        if let Some(rights) = &self.0 {
            rights.methods.send_replace(methods);
        }
    }

    fn holds(&self, test: impl FnOnce(&AllowedMethods) -> bool) -> bool {
        let Some(rights) = &self.0 else {
            return true;
        };
        let methods = rights.methods.borrow();
        methods.as_ref().is_some_and(test)
    }

    /// Returns whether the token allows a method. [`super::RpcAccess::allows`] adds the server's own list.
    pub fn allows(&self, method: &str) -> bool {
        self.holds(|methods| methods.allow(method))
    }

    /// Returns whether the token allows every method.
    pub fn allows_all(&self) -> bool {
        self.holds(AllowedMethods::is_all)
    }

    /// Counts a call.
    pub fn count(&self, is_allowed: bool) {
        if let Some(rights) = &self.0 {
            let counter = if is_allowed {
                &rights.allowed
            } else {
                &rights.denied
            };
            counter.inc();
        }
    }

    /// Waits until the token is revoked, or does not allow the method `needed`.
    pub async fn withdrawn(&self, needed: Option<&str>) {
        let Some(rights) = &self.0 else {
            return std::future::pending().await;
        };
        let mut changes = rights.methods.subscribe();
        while self.holds(|methods| needed.is_none_or(|method| methods.allow(method))) {
            // Cannot fail: `rights` holds the sender.
            let _ = changes.changed().await;
        }
    }
}
