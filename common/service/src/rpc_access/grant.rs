//! What the credential of an admitted caller allows, until it is revoked or expires.

use std::{future::pending, net::IpAddr, sync::Arc};

use prometheus_client::metrics::counter::Counter;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::AllowedMethods;
use crate::refusals::{RefusalRecorder, Requester};

/// The refusal code for a call that a list of methods does not allow.
const METHOD_NOT_ALLOWED: &str = "method_not_allowed";

/// The current rights of a caller. The default limits nothing; servers that need no secret use it.
#[derive(Clone, Debug, Default)]
pub struct AccessGrant {
    /// The token in a file, or the key that signed a JSON Web Token. Clones share it.
    credential: Option<Arc<RevocableCredential>>,
    jwt_rights: Option<Arc<JwtClaimedRights>>,
    /// Where denied calls are reported, and the caller's address.
    refusal_recorder_and_caller: Option<(RefusalRecorder, Option<IpAddr>)>,
}

/// The current state of a token in a token file, or of a key in an issuer's key file.
#[derive(Debug)]
struct RevocableCredential {
    /// `None` once the entry is revoked.
    methods_unless_revoked: watch::Sender<Option<AllowedMethods>>,
    /// `None` for an issuer's key.
    token_counters: Option<TokenCallCounters>,
}

/// The name of a token, with the counters of its calls.
#[derive(Debug)]
pub(super) struct TokenCallCounters {
    pub(super) name: String,
    pub(super) allowed_calls: Counter,
    pub(super) denied_calls: Counter,
}

/// The limits that a JSON Web Token states.
#[derive(Debug, Default)]
pub(super) struct JwtClaimedRights {
    pub(super) methods: AllowedMethods,
    pub(super) expires_at: Option<Instant>,
    pub(super) subject: Option<String>,
}

impl AccessGrant {
    /// Returns the grant of an entry in a file, which allows nothing yet.
    pub(super) fn of_entry(token: Option<TokenCallCounters>) -> Self {
        let methods = watch::Sender::new(None);
        Self {
            credential: Some(Arc::new(RevocableCredential {
                methods_unless_revoked: methods,
                token_counters: token,
            })),
            ..Self::default()
        }
    }

    /// Returns the grant, limited further by the claims of a JSON Web Token.
    pub(super) fn limited_by(self, claims: JwtClaimedRights) -> Self {
        Self {
            jwt_rights: Some(Arc::new(claims)),
            ..self
        }
    }

    /// Returns the grant for one request, whose denied calls are reported to `refusals`.
    pub(super) fn used_from(self, address: Option<IpAddr>, refusals: &RefusalRecorder) -> Self {
        Self {
            refusal_recorder_and_caller: Some((refusals.clone(), address)),
            ..self
        }
    }

    /// Changes the methods of the file entry, for all clones of this grant. `None` revokes it.
    pub(super) fn set_methods(&self, methods: Option<AllowedMethods>) {
        if let Some(entry) = &self.credential {
            entry.methods_unless_revoked.send_replace(methods);
        }
    }

    pub(super) fn jwt_subject(&self) -> Option<&str> {
        self.jwt_rights.as_ref()?.subject.as_deref()
    }

    fn expiry(&self) -> Option<Instant> {
        self.jwt_rights.as_ref()?.expires_at
    }

    /// Returns whether the credential is still valid, and each of its method lists passes `test`.
    fn is_valid_and(&self, test: impl Fn(&AllowedMethods) -> bool) -> bool {
        let entry_passes = |entry: &RevocableCredential| {
            entry
                .methods_unless_revoked
                .borrow()
                .as_ref()
                .is_some_and(&test)
        };
        let claims_pass = |claims: &JwtClaimedRights| test(&claims.methods);

        self.credential.as_deref().is_none_or(entry_passes)
            && self.jwt_rights.as_deref().is_none_or(claims_pass)
            && self.expiry().is_none_or(|expiry| Instant::now() < expiry)
    }

    /// Returns whether the credential allows a method. [`super::RpcAccess::allows`] also checks the
    /// server's own list.
    pub fn allows(&self, method: &str) -> bool {
        self.is_valid_and(|methods| methods.allows(method))
    }

    /// Returns whether the credential allows every method.
    pub fn allows_all(&self) -> bool {
        self.is_valid_and(AllowedMethods::is_all)
    }

    /// Counts a call, and reports it as a refusal if it is denied.
    pub fn count(&self, is_allowed: bool) {
        let token = self
            .credential
            .as_ref()
            .and_then(|entry| entry.token_counters.as_ref());
        if let Some(token) = token {
            let counter = if is_allowed {
                &token.allowed_calls
            } else {
                &token.denied_calls
            };
            counter.inc();
        }

        if !is_allowed && let Some((refusals, address)) = &self.refusal_recorder_and_caller {
            let requester = Requester {
                address: *address,
                token_name: token.map(|token| token.name.as_str()),
                jwt_subject: self.jwt_subject(),
            };
            refusals.record(METHOD_NOT_ALLOWED, requester);
        }
    }

    /// Waits until the credential is revoked, expires, or does not allow the method `needed`.
    pub async fn withdrawn(&self, needed: Option<&str>) {
        let mut edits = self
            .credential
            .as_ref()
            .map(|entry| entry.methods_unless_revoked.subscribe());

        while self.is_valid_and(|methods| needed.is_none_or(|method| methods.allows(method))) {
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
