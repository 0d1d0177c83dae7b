//! JSON Web Tokens of an outside issuer, such as a company's sign-in service, with the claims that
//! Besu reads: `exp` and `permissions`.
//!
//! As with a token file, only the key file's current content counts. While the file is unreadable,
//! no token is accepted.

mod keys;
mod provider;
#[cfg(test)]
mod tests;

use std::{
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use jsonwebtoken::{Validation, errors::ErrorKind};
use parking_lot::{Mutex, RwLock};
use serde::Deserialize;
use serde_json::Value;

use self::keys::IssuerKey;
pub use self::keys::KeyFileFault;
use super::{
    AccessGrant, AccessRefusal, AllowedMethods, Unauthorized, expiry_of, grant::JwtClaimedRights,
    reloading, unix_seconds,
};
use crate::refusals::KeyedLogThrottle;

/// The longest token that is accepted. A token that lists a few hundred groups fits.
const MAX_TOKEN_BYTES: usize = 16 << 10;
/// How far the issuer's clock may be ahead of ours, in seconds. Without this allowance, a fresh
/// token could be refused as not yet valid.
const MAX_CLOCK_LEAD_S: f64 = 60.0;
/// The most characters of a subject that are logged. This is the limit of OpenID Connect.
const MAX_SUBJECT_CHARS: usize = 255;
/// Accepted tokens are logged at most once in this period for each pair of subject and address.
const USE_LOG_PERIOD: Duration = Duration::from_hours(1);
/// The most accepted tokens that are logged in one [`USE_LOG_PERIOD`].
const MAX_USE_LOG_LINES: usize = 10_000;

/// The values that the claims `iss` and `aud` must have. A claim is not checked if none is given.
#[derive(Clone, Debug, Default)]
pub struct ExpectedClaims {
    /// `iss`.
    pub issuer: Option<String>,
    /// One of the entries of `aud`.
    pub audience: Option<String>,
}

impl ExpectedClaims {
    /// Returns whether any claim is to be checked.
    pub fn is_any_set(&self) -> bool {
        self.issuer.is_some() || self.audience.is_some()
    }
}

/// The claims that this module checks, rather than the library. They stay untyped here, so that a
/// refusal can name the claim that is malformed.
#[derive(Deserialize)]
struct Claims {
    #[serde(default)]
    exp: Value,
    #[serde(default)]
    nbf: Value,
    #[serde(default)]
    sub: Value,
    #[serde(default)]
    permissions: Value,
}

#[derive(Debug)]
struct JwtIssuerInner {
    /// `None` if the keys cannot be reloaded, as with a pipe.
    key_file_path: Option<PathBuf>,
    initial_key_file_content: String,
    expected_claims: ExpectedClaims,
    /// Each key with a grant that all of its tokens share. Revoking that grant revokes the tokens.
    keys_with_grants: RwLock<Vec<(IssuerKey, AccessGrant)>>,
    use_log_throttle: Mutex<KeyedLogThrottle<(String, Option<IpAddr>)>>,
}

/// An issuer whose tokens are accepted. Clones share its keys.
#[derive(Clone, Debug)]
pub struct JwtIssuer(Arc<JwtIssuerInner>);

impl JwtIssuer {
    /// Reads the file with an issuer's public keys.
    ///
    /// # Errors
    /// When the file has no usable key, or is a JSON Web Key Set and `expected` lacks a value.
    pub fn open(path: &Path, expected: ExpectedClaims) -> Result<Self, KeyFileFault> {
        Self::new(
            reloading::reloadable(path)?,
            reloading::read(path)?,
            expected,
        )
    }

    /// Returns an issuer with the keys in `content`, which never change.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn with_keys(content: &str, expected: ExpectedClaims) -> Result<Self, KeyFileFault> {
        Self::new(None, content.to_owned(), expected)
    }

    fn new(
        path: Option<PathBuf>,
        content: String,
        expected: ExpectedClaims,
    ) -> Result<Self, KeyFileFault> {
        provider::install();
        let issuer = Self(Arc::new(JwtIssuerInner {
            key_file_path: path,
            initial_key_file_content: content.clone(),
            expected_claims: expected,
            keys_with_grants: RwLock::default(),
            use_log_throttle: Mutex::new(KeyedLogThrottle::new(USE_LOG_PERIOD, MAX_USE_LOG_LINES)),
        }));
        issuer.apply(Ok(content))?;
        Ok(issuer)
    }

    /// Applies each change of the key file. Never returns.
    pub(super) async fn keep_current(self) {
        let Some(path) = &self.0.key_file_path else {
            return std::future::pending().await;
        };

        let file = path.display();
        let apply = |content| match self.apply(content) {
            Ok(()) => tracing::info!(%file, "reloaded the issuer's keys"),
            Err(fault) => {
                tracing::warn!(%file, "the issuer's key file: {fault}; its tokens are refused, and a restart would fail");
            }
        };
        reloading::follow(path, &self.0.initial_key_file_content, apply).await;
    }

    fn parse_keys(&self, content: &str) -> Result<Vec<IssuerKey>, KeyFileFault> {
        let keys = keys::parse(content)?;
        let ExpectedClaims { issuer, audience } = &self.0.expected_claims;
        let checks_both_claims = issuer.is_some() && audience.is_some();
        if keys::is_key_set(content) && !checks_both_claims {
            return Err(KeyFileFault::SetWithoutAudience);
        }
        Ok(keys)
    }

    /// Replaces the keys with those in `content`, or with none if `content` has a fault. Tokens
    /// whose key is gone are revoked, which ends their streams.
    fn apply(&self, content: io::Result<String>) -> Result<(), KeyFileFault> {
        let parsed = content
            .map_err(KeyFileFault::from)
            .and_then(|content| self.parse_keys(&content));

        let mut current = self.0.keys_with_grants.write();
        let mut previous = std::mem::take(&mut *current);
        for key in parsed.iter().flatten() {
            // An unchanged key keeps its grant, so that the streams of its tokens stay open.
            let grant = match previous.iter().position(|(old, _)| old.is_same_as(key)) {
                Some(position) => previous.swap_remove(position).1,
                None => AccessGrant::of_entry(None),
            };
            grant.set_methods(Some(AllowedMethods::default()));
            current.push((key.clone(), grant));
        }

        for (_, revoked) in previous {
            revoked.set_methods(None);
        }
        parsed.map(drop)
    }

    /// Returns the rights of a token.
    pub(super) fn grant(&self, token: &str, now: SystemTime) -> Result<AccessGrant, AccessRefusal> {
        let (claims, key_grant) = self.verify(token)?;
        let subject = claims
            .sub
            .as_str()
            .map(|subject| subject.chars().take(MAX_SUBJECT_CHARS).collect());

        match claimed_rights(&claims, now) {
            Ok(rights) => Ok(key_grant.limited_by(JwtClaimedRights { subject, ..rights })),
            Err(reason) => Err(AccessRefusal {
                reason,
                jwt_subject: subject,
            }),
        }
    }

    /// Checks signature, issuer and audience. Returns the claims, and the signing key's grant.
    fn verify(&self, token: &str) -> Result<(Claims, AccessGrant), Unauthorized> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(Unauthorized::Wrong);
        }
        let header = jsonwebtoken::decode_header(token).map_err(|_| Unauthorized::Wrong)?;

        let keys = self.0.keys_with_grants.read();
        if keys.is_empty() {
            return Err(Unauthorized::NoIssuerKeys);
        }

        // The key decides the algorithm, not the token: a key is skipped if the token names another
        // algorithm, or another key ID.
        let candidates = keys.iter().filter(|(key, _)| {
            let has_other_id = key.id.is_some() && header.kid.is_some() && key.id != header.kid;
            key.algorithm == header.alg && !has_other_id
        });
        for (key, grant) in candidates {
            let error = match jsonwebtoken::decode(token, &key.decoding_key, &self.validation(key))
            {
                Ok(decoded) => return Ok((decoded.claims, grant.clone())),
                Err(error) => error,
            };
            if let Some(claim) = claim_at_fault(error.kind()) {
                return Err(Unauthorized::Claim(claim));
            }
        }
        Err(Unauthorized::Wrong)
    }

    fn validation(&self, key: &IssuerKey) -> Validation {
        let ExpectedClaims { issuer, audience } = &self.0.expected_claims;
        let mut validation = Validation::new(key.algorithm);

        // `claimed_rights` checks the times, against the `now` that it is given.
        validation.validate_exp = false;
        validation.required_spec_claims.clear();

        // The library accepts a token that lacks `iss` or `aud`, unless the claim is also required.
        if let Some(issuer) = issuer {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".to_owned());
        }
        validation.validate_aud = audience.is_some();
        if let Some(audience) = audience {
            validation.set_audience(&[audience]);
            validation.required_spec_claims.insert("aud".to_owned());
        }
        validation
    }

    /// Logs that a subject calls from an address, unless the same pair was logged recently.
    pub(super) fn log_use(&self, subject: &str, address: Option<IpAddr>) {
        let key = (subject.to_owned(), address);
        if self
            .0
            .use_log_throttle
            .lock()
            .pass(key, Instant::now())
            .is_some()
        {
            let address = address.map(tracing::field::display);
            tracing::info!(jwt_subject = ?subject, address, "accepted a JSON Web Token");
        }
    }
}

/// Returns the claim that the library has refused in a token with a valid signature.
fn claim_at_fault(error: &ErrorKind) -> Option<&'static str> {
    match error {
        ErrorKind::InvalidIssuer => Some("iss"),
        ErrorKind::InvalidAudience => Some("aud"),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            ["iss", "aud"].into_iter().find(|name| name == claim)
        }
        _ => None,
    }
}

/// Checks the claims `exp`, `nbf` and `permissions`, and returns the rights that they state.
fn claimed_rights(claims: &Claims, now: SystemTime) -> Result<JwtClaimedRights, Unauthorized> {
    let expires_at = claims.exp.as_f64().ok_or(Unauthorized::Claim("exp"))?;
    if expires_at <= unix_seconds(now) {
        return Err(Unauthorized::Expired);
    }

    let is_reached = |not_before: f64| not_before <= unix_seconds(now) + MAX_CLOCK_LEAD_S;
    if !claims.nbf.is_null() && !claims.nbf.as_f64().is_some_and(is_reached) {
        return Err(Unauthorized::Claim("nbf"));
    }

    let permissions = claims.permissions.as_array().into_iter().flatten();
    let methods = AllowedMethods::of_permissions(permissions.filter_map(Value::as_str));
    Ok(JwtClaimedRights {
        methods: methods.ok_or(Unauthorized::Claim("permissions"))?,
        expires_at: expiry_of(expires_at, now),
        subject: None,
    })
}
