//! What the credential of an admitted caller allows, until it is revoked or expires.

use std::{future::pending, net::IpAddr, sync::Arc};

use prometheus_client::metrics::counter::Counter;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::AllowedMethods;
use crate::refusals::{Refusals, Requester};

/// The reason of a call that a list of methods refuses.
const METHOD_NOT_ALLOWED: &str = "method_not_allowed";

/// The current rights of a caller. The default, for open ports, limits nothing.
#[derive(Clone, Debug, Default)]
pub struct Grant {
    /// The token in a file, or the key that signed a JSON Web Token. Clones share it.
    entry: Option<Arc<FileEntry>>,
    claims: Option<Arc<ClaimedRights>>,
    /// Where denied calls are noted, and the caller's address.
    refusals: Option<(Refusals, Option<IpAddr>)>,
}

#[derive(Debug)]
struct FileEntry {
    /// `None` once the entry is revoked.
    methods: watch::Sender<Option<AllowedMethods>>,
    token: Option<CountedToken>,
}

#[derive(Debug)]
pub(super) struct CountedToken {
    pub(super) name: String,
    pub(super) allowed: Counter,
    pub(super) denied: Counter,
}

/// The limits that a JSON Web Token states.
#[derive(Debug, Default)]
pub(super) struct ClaimedRights {
    pub(super) methods: AllowedMethods,
    pub(super) expiry: Option<Instant>,
    pub(super) subject: Option<String>,
}

impl Grant {
    /// Returns the grant of an entry in a file, which allows nothing yet.
    pub(super) fn of_entry(token: Option<CountedToken>) -> Self {
        let methods = watch::Sender::new(None);
        Self {
            entry: Some(Arc::new(FileEntry { methods, token })),
            ..Self::default()
        }
    }

    /// Returns the grant, limited further by the claims of a JSON Web Token.
    pub(super) fn limited_by(self, claims: ClaimedRights) -> Self {
        Self {
            claims: Some(Arc::new(claims)),
            ..self
        }
    }

    /// Returns the grant for one request, whose denied calls are noted in `refusals`.
    pub(super) fn used_from(self, address: Option<IpAddr>, refusals: &Refusals) -> Self {
        Self {
            refusals: Some((refusals.clone(), address)),
            ..self
        }
    }

    /// Changes the methods of the entry; `None` revokes it.
    pub(super) fn set(&self, methods: Option<AllowedMethods>) {
        if let Some(entry) = &self.entry {
            entry.methods.send_replace(methods);
        }
    }

    pub(super) fn jwt_subject(&self) -> Option<&str> {
        self.claims.as_ref()?.subject.as_deref()
    }

    fn expiry(&self) -> Option<Instant> {
        self.claims.as_ref()?.expiry
    }

    /// Returns whether the credential is still valid, and each of its lists passes `test`.
    fn holds(&self, test: impl Fn(&AllowedMethods) -> bool) -> bool {
        let by_entry = |entry: &FileEntry| entry.methods.borrow().as_ref().is_some_and(&test);
        let by_claims = |claims: &ClaimedRights| test(&claims.methods);

        self.entry.as_deref().is_none_or(by_entry)
            && self.claims.as_deref().is_none_or(by_claims)
            && self.expiry().is_none_or(|expiry| Instant::now() < expiry)
    }

    /// Returns whether the credential allows a method. [`super::RpcAccess::allows`] adds the server's own list.
    pub fn allows(&self, method: &str) -> bool {
        self.holds(|methods| methods.allow(method))
    }

    /// Returns whether the credential allows every method.
    pub fn allows_all(&self) -> bool {
        self.holds(AllowedMethods::is_all)
    }

    /// Counts a call, and notes it as a refusal if it is denied.
    pub fn count(&self, is_allowed: bool) {
        let token = self.entry.as_ref().and_then(|entry| entry.token.as_ref());
        if let Some(token) = token {
            let counter = if is_allowed {
                &token.allowed
            } else {
                &token.denied
            };
            counter.inc();
        }

        if !is_allowed && let Some((refusals, address)) = &self.refusals {
            let requester = Requester {
                address: *address,
                token_name: token.map(|token| token.name.as_str()),
                jwt_subject: self.jwt_subject(),
            };
            refusals.note(METHOD_NOT_ALLOWED, requester);
        }
    }

    /// Waits until the credential is revoked, expires, or does not allow the method `needed`.
    pub async fn withdrawn(&self, needed: Option<&str>) {
        let mut edits = self.entry.as_ref().map(|entry| entry.methods.subscribe());

        while self.holds(|methods| needed.is_none_or(|method| methods.allow(method))) {
            let edited = async {
                match &mut edits {
                    // Cannot fail: the entry holds the sender.
                    Some(edits) => drop(edits.changed().await),
                    None => pending().await,
                }
            };
            // Boxed, so that a connection without an expiry carries no timer.
            let expired = async {
                match self.expiry() {
                    Some(expiry) => Box::pin(sleep_until(expiry)).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                () = edited => {}
                () = expired => {}
            }
        }
    }
}
