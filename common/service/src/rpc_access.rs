//! Who may call JSON-RPC, and which methods: what a node and the gateway have in common. Without settings everybody may
//! call everything.
//!
//! A caller sends a secret as a bearer token or a Basic password, with each request over HTTP and with the one that opens
//! a WebSocket. Two kinds are accepted, beside each other where both are set: a token of a file, and a JSON Web Token (RFC
//! 7519) signed with HMAC-SHA256 within the last minute, as clients of geth's and Besu's Engine API make them.
//!
//! A call must be allowed by the server's list of methods, and by that of its token.
//!
//! Admin and read tokens use the same [`TokenFile`].

mod grant;
mod methods;
mod metrics;
mod republishing;
mod token_file;
mod token_list;

use std::{
    fmt,
    str::FromStr,
    time::{SystemTime, UNIX_EPOCH},
};

use axum::http::{HeaderMap, HeaderValue, header};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, Mac as _};
use serde::{Deserialize, de::DeserializeOwned};
use sha2::Sha256;
use zeroize::Zeroizing;

pub use self::{
    grant::Grant,
    methods::{AllowedMethods, NoMethods, UnknownMethod},
    metrics::TokenMetrics,
    republishing::{Exposure, Republishing},
    token_file::{TokenFile, read_client_token, read_plain_token, unknown_methods},
    token_list::{TokenFileFault, TokenLineFault},
};
use crate::{basic_auth, bearer, origins::Origins};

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
    #[error("unauthorized: wrong token, or signed with another secret or not by HS256")]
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
}

impl Unauthorized {
    /// Stable name, for clients and tools.
    pub fn code(self) -> &'static str {
        match self {
            Self::Missing => "token_missing",
            Self::OriginNotListed => "origin_not_listed",
            Self::Wrong => "token_wrong",
            Self::NoTime => "jwt_without_time",
            Self::Stale => "jwt_stale",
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
    /// Methods that may be called.
    pub methods: AllowedMethods,
}

impl RpcAccess {
    fn is_open(&self) -> bool {
        self.token.is_none() && self.jwt.is_none()
    }

    /// Checks the secret of a request, and returns its rights. A server that browsers reach calls [`Self::admit_from`].
    ///
    /// # Errors
    /// When the request must not be answered.
    pub fn admit(&self, headers: &HeaderMap, now: SystemTime) -> Result<Grant, Unauthorized> {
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

    /// As [`Self::admit`], but refuses a password that a browser may have added by itself for a page that is not listed.
    ///
    /// # Errors
    /// When the request must not be answered.
    pub fn admit_from(
        &self,
        origins: &Origins,
        headers: &HeaderMap,
        now: SystemTime,
    ) -> Result<Grant, Unauthorized> {
        if !self.is_open()
            && !origins.allow_basic(headers)
            && basic_auth::password(headers).is_some()
        {
            return Err(Unauthorized::OriginNotListed);
        }
        self.admit(headers, now)
    }

    fn grant(&self, secret: &str, now: SystemTime) -> Result<Grant, Unauthorized> {
        if let Some(grant) = self.token.as_ref().and_then(|file| file.grant(secret)) {
            return Ok(grant);
        }
        let jwt = self.jwt.as_ref().ok_or(Unauthorized::Wrong)?;
        jwt.check(secret, now).map(|()| Grant::default())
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
    fn check(&self, token: &str, now: SystemTime) -> Result<(), Unauthorized> {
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
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = now.as_secs_f64();
        let is_new = (now - made).abs() <= MAX_JWT_AGE_S;
        match is_new && claims.exp.is_none_or(|end| now < end) {
            true => Ok(()),
            false => Err(Unauthorized::Stale),
        }
    }
}

/// Reads a part of a JSON Web Token.
fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests;
