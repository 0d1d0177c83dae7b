//! The tokens of a running server, which follow their file.
//!
//! Only what the file says now counts: an invalid line grants nothing, nor does a file that cannot be read. Keeping the
//! previous tokens, as is done for certificates, would keep one that the same edit was meant to revoke.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

use axum::http::HeaderMap;
use parking_lot::RwLock;

use super::{
    Grant, TokenMetrics, UnknownMethod,
    reloading::{self, read_regular},
    token_list::{AdminScope, TokenFileFault, TokenFormat, TokenList},
};
use crate::bearer::{self, BearerToken};

/// Returns the token that a client with this file sends.
///
/// # Errors
/// When the file cannot be read or has no valid line.
pub fn read_client_token(path: &Path) -> Result<BearerToken, TokenFileFault> {
    read_outgoing(path, TokenFormat::Methods)
}

/// Returns the token that a client with this file of admin or read tokens sends: the first that is not limited, or else
/// the first.
///
/// # Errors
/// When the file cannot be read or has no valid line.
pub fn read_plain_token(path: &Path) -> Result<BearerToken, TokenFileFault> {
    read_outgoing(path, TokenFormat::Admin)
}

fn read_outgoing(path: &Path, format: TokenFormat) -> Result<BearerToken, TokenFileFault> {
    let list = TokenList::parse_at_start(&reloading::read(path)?, format);
    let secret = list.outgoing().map(|token| token.secret.clone());
    secret.ok_or(list.fault.unwrap_or(TokenFileFault::Empty))
}

/// Returns the entries of a file that match no method. Leaves a pipe unread, and faults to [`TokenFile::open`].
pub fn unknown_methods(path: &Path, exists: fn(&str) -> bool) -> Vec<UnknownMethod> {
    TokenList::parse(
        &read_regular(path).unwrap_or_default(),
        TokenFormat::Methods,
    )
    .unknown_methods(exists)
}

/// Whose a token is, and what it allows.
#[derive(Clone, Debug)]
pub struct TokenHolder {
    /// The name in its line.
    pub name: String,
    /// The job to which an admin token is limited.
    pub scope: Option<AdminScope>,
    /// Its rights, which end when the line is deleted, or gets another name or scope.
    pub grant: Grant,
}

struct Entry {
    secret: BearerToken,
    holder: TokenHolder,
}

#[derive(Default)]
struct Current {
    entries: Vec<Entry>,
    outgoing: Option<BearerToken>,
}

struct Inner {
    /// `None` for what can be read only once, such as a pipe.
    path: Option<PathBuf>,
    /// The content at the start.
    first: String,
    format: TokenFormat,
    current: RwLock<Current>,
    metrics: TokenMetrics,
}

/// The tokens of a file; clones share them. Never printed.
#[derive(Clone)]
pub struct TokenFile(Arc<Inner>);

impl fmt::Debug for TokenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenFile(…)")
    }
}

impl FromStr for TokenFile {
    type Err = TokenFileFault;

    /// Returns tokens that never change.
    fn from_str(content: &str) -> Result<Self, TokenFileFault> {
        Self::new(None, content.to_owned(), TokenFormat::Methods)
    }
}

impl TokenFile {
    /// Reads a file of JSON-RPC tokens.
    ///
    /// # Errors
    /// When it cannot be read, has no token, or has an invalid line.
    pub fn open(path: &Path) -> Result<Self, TokenFileFault> {
        Self::open_as(path, TokenFormat::Methods)
    }

    /// Reads a file of read tokens, whose lines list no methods.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_plain(path: &Path) -> Result<Self, TokenFileFault> {
        Self::open_as(path, TokenFormat::Plain)
    }

    /// Reads a file of any kind of tokens.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_as(path: &Path, format: TokenFormat) -> Result<Self, TokenFileFault> {
        Self::new(reloading::reloadable(path)?, reloading::read(path)?, format)
    }

    fn new(
        path: Option<PathBuf>,
        first: String,
        format: TokenFormat,
    ) -> Result<Self, TokenFileFault> {
        let file = Self(Arc::new(Inner {
            path,
            first: first.clone(),
            format,
            current: RwLock::default(),
            metrics: TokenMetrics::default(),
        }));
        file.apply(Ok(first))?;
        Ok(file)
    }

    /// Returns the rights of a secret. An admin token with a scope has none here: only [`Self::holder_shown`] finds it.
    pub fn grant(&self, shown: &str) -> Option<Grant> {
        self.find(shown, |holder| {
            holder.scope.is_none().then(|| holder.grant.clone())
        })?
    }

    /// Returns the holder of the bearer token that a request shows, if it is one of these. The caller must check its scope.
    pub fn holder_shown(&self, headers: &HeaderMap) -> Option<TokenHolder> {
        self.find(bearer::shown(headers)?, TokenHolder::clone)
    }

    /// Returns the rights of the bearer token that a request shows, if it is one of these.
    pub fn grant_shown(&self, headers: &HeaderMap) -> Option<Grant> {
        self.grant(bearer::shown(headers)?)
    }

    /// Returns whether a request shows one of these tokens as its bearer token.
    pub fn is_shown(&self, headers: &HeaderMap) -> bool {
        self.grant_shown(headers).is_some()
    }

    /// Compares a secret with every token, each in constant time.
    fn find<T>(&self, shown: &str, part: impl Fn(&TokenHolder) -> T) -> Option<T> {
        let current = self.0.current.read();
        let mut found = None;
        for entry in &current.entries {
            if entry.secret.matches(shown) {
                found = Some(part(&entry.holder));
            }
        }
        found
    }

    /// Returns the token to send to a server that has this file.
    pub fn outgoing(&self) -> Option<BearerToken> {
        let current = self.0.current.read();
        current.outgoing.clone()
    }

    /// Returns every secret that is accepted now.
    pub fn secrets(&self) -> Vec<BearerToken> {
        let current = self.0.current.read();
        current
            .entries
            .iter()
            .map(|entry| entry.secret.clone())
            .collect()
    }

    /// Returns the metrics, which the caller registers.
    pub fn metrics(&self) -> &TokenMetrics {
        &self.0.metrics
    }

    /// Applies each change of a file that lists no methods; never ends.
    pub async fn follow(self) {
        self.keep_current(|_| true).await;
    }

    /// Applies each change of the file, and warns of entries for which no method `exists`; never ends.
    pub async fn keep_current(self, exists: fn(&str) -> bool) {
        let warn = |content: &str| {
            let file = self.0.path.as_deref().and_then(Path::to_str);
            for unknown in TokenList::parse(content, self.0.format).unknown_methods(exists) {
                tracing::warn!(file, "the token file {unknown}");
            }
        };
        let Some(path) = &self.0.path else {
            // A regular file was checked with the settings.
            warn(&self.0.first);
            return std::future::pending().await;
        };

        let file = path.display();
        let apply = |content: io::Result<String>| {
            warn(content.as_deref().unwrap_or_default());
            match self.apply(content) {
                Ok(()) => tracing::info!(%file, "reloaded the tokens"),
                Err(fault) => {
                    tracing::warn!(%file, "token file: {fault}; every token without a valid line is revoked, and a restart would fail");
                }
            }
        };
        reloading::follow(path, &self.0.first, apply).await;
    }

    /// Replaces the tokens by the valid lines of `content`, even if it has a fault, which is returned.
    fn apply(&self, content: io::Result<String>) -> Result<(), TokenFileFault> {
        let list = match content {
            Ok(content) if content.trim() == self.0.first.trim() => {
                TokenList::parse_at_start(&content, self.0.format)
            }
            // A `#` that an edit put before the only secret revokes it.
            Ok(content) => TokenList::parse(&content, self.0.format),
            Err(error) => TokenList {
                tokens: Vec::new(),
                fault: Some(error.into()),
            },
        };
        let metrics = &self.0.metrics;
        let mut current = self.0.current.write();
        current.outgoing = list.outgoing().map(|token| token.secret.clone());
        let mut previous = std::mem::take(&mut current.entries);
        for token in list.tokens {
            let (name, secret, scope) = (token.name, token.secret, token.scope);
            let is_same = |old: &Entry| {
                old.holder.name == name
                    && old.holder.scope == scope
                    && old.secret.matches(secret.reveal())
            };
            let grant = match previous.iter().position(is_same) {
                Some(at) => previous.swap_remove(at).holder.grant,
                None => Grant::of_entry(Some(metrics.counted(&name))),
            };
            grant.set(Some(token.methods));

            let holder = TokenHolder { name, scope, grant };
            current.entries.push(Entry { secret, holder });
        }

        for revoked in previous.into_iter().map(|entry| entry.holder) {
            revoked.grant.set(None);
            let has_name = |entry: &Entry| entry.holder.name == revoked.name;
            if !current.entries.iter().any(has_name) {
                metrics.remove(&revoked.name);
            }
        }
        metrics.valid.set(i64::from(list.fault.is_none()));
        list.fault.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests;
