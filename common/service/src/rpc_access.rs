//! Who may call JSON-RPC, and which methods: what a node and the gateway have in common. Without settings everybody may
//! call everything.
//!
//! A caller sends a secret as a bearer token or a Basic password, with each request over HTTP and with the one that opens
//! a WebSocket. Three kinds are accepted, beside each other where several are set:
//!
//! - a token of a file;
//! - a JSON Web Token (RFC 7519) signed with HMAC-SHA256 within the last minute, as clients of geth's and Besu's Engine API
//!   make them;
//! - a JSON Web Token of an [outside issuer](JwtIssuer).
//!
//! A call must be allowed by the server's list of methods, and by that of its token.
//!
//! Admin and read tokens use the same [`TokenFile`].

mod grant;
mod issuer;
mod methods;
mod metrics;
mod reading;
mod reloading;
mod republishing;
mod token_file;
mod token_list;

use std::{
    fmt,
    future::pending,
    net::IpAddr,
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axum::http::{HeaderMap, HeaderValue, header};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, Mac as _};
use serde::{Deserialize, de::DeserializeOwned};
use sha2::Sha256;
use tokio::time::Instant;
use zeroize::Zeroizing;

use self::grant::ClaimedRights;
pub use self::{
    grant::Grant,
    issuer::{ExpectedClaims, JwtIssuer, KeyFileFault},
    methods::{AllowedMethods, NoMethods, UnknownMethod},
    metrics::TokenMetrics,
    republishing::{Exposure, Republishing},
    token_file::{TokenFile, TokenHolder, read_client_token, read_plain_token, unknown_methods},
    token_list::{AdminScope, TokenFileFault, TokenFormat, TokenLineFault},
};
use crate::{
    basic_auth, bearer,
    origins::Origins,
    refusals::{Refusals, Requester},
};

/// Length of the secret that signs JSON Web Tokens, bytes, as the Engine API has it.
const JWT_SECRET_BYTES: usize = 32;
/// Largest difference between the time of a JSON Web Token and this clock, seconds, as the Engine API has it.
const MAX_JWT_AGE_S: f64 = 60.0;

/// Why a request is not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unauthorized {
    /// The request shows no secret.
    #[error(
        "unauthorized: no token; send the header `Authorization: Bearer TOKEN`, or put it into the URL: https://NAME:TOKEN@HOST"
    )]
    Missing,
    /// The password may be one that the browser cached for another page.
    #[error(
        "unauthorized: Basic authentication from this web page needs its origin in RPC_CORS; `*` and `local` do not count"
    )]
    OriginNotListed,
    /// The secret is neither a current token nor a JSON Web Token with a right signature.
    #[error("unauthorized: wrong token, or signed with another key or algorithm")]
    Wrong,
    /// The claims of the JSON Web Token lack the time at which it was made.
    #[error("unauthorized: the JSON Web Token has no claim `iat`")]
    NoTime,
    /// The JSON Web Token was made too long ago, or expired, or its time is yet to come.
    #[error(
        "unauthorized: the JSON Web Token was not issued within the last 60 seconds; create one per \
         request, and check for clock skew"
    )]
    Stale,
    /// The issuer's token has expired.
    #[error("unauthorized: the JSON Web Token has expired")]
    Expired,
    /// The issuer's token lacks a claim, or the claim's value is not accepted.
    #[error(
        "unauthorized: the JSON Web Token's claim `{0}` is missing, or its value is not accepted"
    )]
    Claim(&'static str),
    /// The file with the issuer's keys has become unreadable or invalid.
    #[error("unauthorized: the server cannot read its issuer's keys; its log has the cause")]
    NoIssuerKeys,
}

/// A reason, and whom it concerns.
#[derive(Debug)]
struct Refusal {
    why: Unauthorized,
    /// The subject of a token whose signature is valid.
    jwt_subject: Option<String>,
}

impl From<Unauthorized> for Refusal {
    fn from(why: Unauthorized) -> Self {
        Self {
            why,
            jwt_subject: None,
        }
    }
}

impl Unauthorized {
    /// Stable name, for clients and tools.
    pub fn code(self) -> &'static str {
        match self {
            Self::Missing => "token_missing",
            Self::OriginNotListed => "origin_not_listed",
            Self::Wrong => "token_wrong",
            Self::NoTime => "jwt_without_time",
            Self::Stale | Self::Expired => "jwt_stale",
            Self::Claim(_) => "jwt_claim",
            Self::NoIssuerKeys => "jwt_keys_unusable",
        }
    }
}

/// Adds the challenges of a 401 response. Browsers and wget send the password of a URL only after a Basic challenge.
pub fn challenge(response: &mut HeaderMap) {
    for scheme in ["Bearer", r#"Basic realm="JSON-RPC""#] {
        response.append(header::WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
    }
}

/// What callers must show, and what they may call.
#[derive(Clone, Debug, Default)]
pub struct RpcAccess {
    /// Tokens that are shown as they are.
    pub token: Option<TokenFile>,
    /// The secret of JSON Web Tokens.
    pub jwt: Option<JwtSecret>,
    /// The outside issuer of JSON Web Tokens.
    pub issuer: Option<JwtIssuer>,
    /// Methods that may be called.
    pub methods: AllowedMethods,
    /// Where refused requests and denied calls are noted.
    pub refusals: Refusals,
}

impl RpcAccess {
    /// Returns whether callers need no secret.
    pub fn is_open(&self) -> bool {
        self.token.is_none() && self.jwt.is_none() && self.issuer.is_none()
    }

    /// Checks the secret of a request, and returns its rights. A server that browsers reach calls [`Self::admit_from`].
    ///
    /// # Errors
    /// When the request must not be answered.
    pub fn admit(&self, headers: &HeaderMap, now: SystemTime) -> Result<Grant, Unauthorized> {
        self.check(headers, now).map_err(|refusal| refusal.why)
    }

    /// As [`Self::admit`], but refuses a password that a browser may have added by itself for a page that is not listed.
    /// Refusals are noted with `address`.
    ///
    /// # Errors
    /// When the request must not be answered.
    pub fn admit_from(
        &self,
        origins: &Origins,
        headers: &HeaderMap,
        address: Option<IpAddr>,
        now: SystemTime,
    ) -> Result<Grant, Unauthorized> {
        let may_be_cached_password = !self.is_open()
            && !origins.allow_basic(headers)
            && basic_auth::password(headers).is_some();
        let checked = if may_be_cached_password {
            Err(Unauthorized::OriginNotListed.into())
        } else {
            self.check(headers, now)
        };

        let grant = checked.map_err(|Refusal { why, jwt_subject }| {
            let requester = Requester {
                jwt_subject: jwt_subject.as_deref(),
                ..Requester::at(address)
            };
            self.refusals.note(why.code(), requester);
            why
        })?;

        if let Some((issuer, subject)) = self.issuer.as_ref().zip(grant.jwt_subject()) {
            issuer.log_use(subject, address);
        }
        Ok(grant.used_from(address, &self.refusals))
    }

    fn check(&self, headers: &HeaderMap, now: SystemTime) -> Result<Grant, Refusal> {
        if self.is_open() {
            return Ok(Grant::default());
        }
        if let Some(token) = bearer::shown(headers) {
            return self.grant(token, now);
        }

        let password = basic_auth::password(headers).ok_or(Unauthorized::Missing)?;
        // MetaMask sends the password of a URL without decoding it.
        self.grant(&password, now).or_else(|_| {
            let decoded = basic_auth::percent_decoded(&password);
            self.grant(&String::from_utf8_lossy(&decoded), now)
        })
    }

    fn grant(&self, secret: &str, now: SystemTime) -> Result<Grant, Refusal> {
        if let Some(grant) = self.token.as_ref().and_then(|file| file.grant(secret)) {
            return Ok(grant);
        }

        let by_shared_secret = match &self.jwt {
            Some(jwt) => jwt.check(secret, now),
            None => Err(Unauthorized::Wrong),
        };
        match (by_shared_secret, &self.issuer) {
            (Err(Unauthorized::Wrong), Some(issuer)) => issuer.grant(secret, now),
            (verdict, _) => Ok(verdict?),
        }
    }

    /// Applies each edit of the token file and of the issuer's keys, and warns of entries for which no method `exists`.
    /// Never ends.
    pub async fn keep_current(self, exists: fn(&str) -> bool) {
        let tokens = async {
            match self.token {
                Some(tokens) => tokens.keep_current(exists).await,
                None => pending().await,
            }
        };
        let keys = async {
            if let Some(issuer) = self.issuer {
                issuer.keep_current().await;
            }
        };
        tokio::join!(tokens, keys);
    }

    /// Returns whether an admitted caller may call a method now.
    pub fn allows(&self, grant: &Grant, method: &str) -> bool {
        self.methods.allow(method) && grant.allows(method)
    }
}

/// Why a text is no secret of JSON Web Tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {JWT_SECRET_BYTES} bytes in hexadecimal; `openssl rand -hex 32` generates them")]
pub struct NoJwtSecret;

/// The secret that signs JSON Web Tokens. Never printed.
#[derive(Clone)]
pub struct JwtSecret(Zeroizing<[u8; JWT_SECRET_BYTES]>);

impl fmt::Debug for JwtSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JwtSecret(…)")
    }
}

impl FromStr for JwtSecret {
    type Err = NoJwtSecret;

    /// Reads the content of the secret's file, as geth and Besu write it.
    fn from_str(text: &str) -> Result<Self, NoJwtSecret> {
        let text = text.trim();
        let digits = text.strip_prefix("0x").unwrap_or(text);
        let mut secret = Zeroizing::new([0_u8; JWT_SECRET_BYTES]);
        hex::decode_to_slice(digits, &mut secret[..]).map_err(|_| NoJwtSecret)?;
        Ok(Self(secret))
    }
}

/// The header of a JSON Web Token.
#[derive(Deserialize)]
struct JwtHeader {
    alg: String,
}

/// The claims that count.
#[derive(Deserialize)]
struct JwtClaims {
    /// When the token was made, seconds since 1970.
    iat: Option<f64>,
    /// When it ends, seconds since 1970.
    exp: Option<f64>,
}

impl JwtSecret {
    fn check(&self, token: &str, now: SystemTime) -> Result<Grant, Unauthorized> {
        let (signed, signature) = token.rsplit_once('.').ok_or(Unauthorized::Wrong)?;
        let (header, claims) = signed.split_once('.').ok_or(Unauthorized::Wrong)?;
        let signature = URL_SAFE_NO_PAD.decode(signature);
        let signature = signature.map_err(|_| Unauthorized::Wrong)?;
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.0[..]).expect("HMAC takes keys of any length");
        mac.update(signed.as_bytes());
        // Takes the same time for every wrong signature.
        mac.verify_slice(&signature)
            .map_err(|_| Unauthorized::Wrong)?;
        let header: JwtHeader = part(header).ok_or(Unauthorized::Wrong)?;
        if header.alg != "HS256" {
            return Err(Unauthorized::Wrong);
        }
        let claims: JwtClaims = part(claims).ok_or(Unauthorized::Wrong)?;
        let made = claims.iat.ok_or(Unauthorized::NoTime)?;
        let is_new = (unix_seconds(now) - made).abs() <= MAX_JWT_AGE_S;
        if !is_new || claims.exp.is_some_and(|end| end <= unix_seconds(now)) {
            return Err(Unauthorized::Stale);
        }

        Ok(Grant::default().limited_by(ClaimedRights {
            expiry: claims.exp.and_then(|end| expiry_of(end, now)),
            ..ClaimedRights::default()
        }))
    }
}

fn unix_seconds(time: SystemTime) -> f64 {
    let since_1970 = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since_1970.as_secs_f64()
}

/// Returns the instant of a claim `exp` that lies after `now`; `None` if no clock reaches it.
fn expiry_of(expires_at: f64, now: SystemTime) -> Option<Instant> {
    let lifetime = Duration::try_from_secs_f64(expires_at - unix_seconds(now)).ok()?;
    Instant::now().checked_add(lifetime)
}

/// Reads a part of a JSON Web Token.
fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests;
