//! Who may call JSON-RPC, and which methods: what a node and the gateway have in common. Without settings everybody may
//! call everything.
//!
//! A caller shows a secret in the header `Authorization: Bearer …`, with each request over HTTP and with the one that opens
//! a WebSocket. Two kinds are accepted, beside each other where both are set: a token of a file, and a JSON Web Token (RFC
//! 7519) signed with HMAC-SHA256 within the last minute, as clients of geth's and Besu's Engine API make them.
//!
//! A call must be allowed by the server's list of methods, and by that of its token.

mod grant;
mod metrics;
mod token_file;
mod token_list;

use std::{
    collections::BTreeSet,
    fmt,
    str::FromStr,
    time::{SystemTime, UNIX_EPOCH},
};

use axum::http::HeaderMap;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, Mac as _};
use serde::{Deserialize, de::DeserializeOwned};
use sha2::Sha256;
use zeroize::Zeroizing;

pub use self::{
    grant::Grant,
    metrics::TokenMetrics,
    token_file::{TokenFile, read_client_token},
    token_list::{TokenFileFault, TokenLineFault},
};
use crate::bearer;

/// Length of the secret that signs JSON Web Tokens, bytes, as the Engine API has it.
const JWT_SECRET_BYTES: usize = 32;
/// Largest difference between the time of a JSON Web Token and this clock, seconds, as the Engine API has it.
const MAX_JWT_AGE_S: f64 = 60.0;

/// Why a request is not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unauthorized {
    /// The request shows no secret.
    #[error("unauthorized: no token; send the header `Authorization: Bearer TOKEN`")]
    Missing,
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
            Self::Wrong => "token_wrong",
            Self::NoTime => "jwt_without_time",
            Self::Stale => "jwt_stale",
        }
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
    /// Checks what a request shows, and returns its rights.
    ///
    /// # Errors
    /// When the request must not be answered.
    pub fn admit(&self, headers: &HeaderMap, now: SystemTime) -> Result<Grant, Unauthorized> {
        if self.token.is_none() && self.jwt.is_none() {
            return Ok(Grant::default());
        }
        let shown = bearer::shown(headers).ok_or(Unauthorized::Missing)?;
        if let Some(grant) = self.token.as_ref().and_then(|file| file.grant(shown)) {
            return Ok(grant);
        }
        let jwt = self.jwt.as_ref().ok_or(Unauthorized::Wrong)?;
        jwt.check(shown, now).map(|()| Grant::default())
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
struct Claims {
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
        let claims: Claims = part(claims).ok_or(Unauthorized::Wrong)?;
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

/// The prefixes of all methods.
const GROUPS: [&str; 11] = [
    "axolotl_",
    "debug_",
    "erigon_",
    "eth_",
    "net_",
    "ots_",
    "personal_",
    "rpc_",
    "trace_",
    "txpool_",
    "web3_",
];

/// Methods that may be called: all, or those that are named or begin with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedMethods(Option<BTreeSet<String>>);

/// Why a text names no methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected `*`, or methods and prefixes, such as eth_,net_version; methods start with {}", GROUPS.join(", "))]
pub struct NoMethods;

impl FromStr for AllowedMethods {
    type Err = NoMethods;

    fn from_str(text: &str) -> Result<Self, NoMethods> {
        if text.trim() == "*" {
            return Ok(Self(None));
        }
        let names: BTreeSet<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
        let is_name = |name: &String| {
            let is_part = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
            name.find('_').is_some_and(|at| at > 0) && name.bytes().all(is_part)
        };
        // Other clients' groups, such as `admin_`, do no harm beside ours; `ETH_` is a mistake.
        let is_ours = |name: &str| GROUPS.iter().any(|group| name.starts_with(group));
        let is_miscased = |name: &String| !is_ours(name) && is_ours(&name.to_lowercase());
        let allows_some = names.iter().any(|name| is_ours(name));
        match names.iter().all(is_name) && allows_some && !names.iter().any(is_miscased) {
            true => Ok(Self(Some(names))),
            false => Err(NoMethods),
        }
    }
}

impl AllowedMethods {
    /// Returns whether every method may be called.
    pub fn is_all(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether a method may be called.
    pub fn allow(&self, method: &str) -> bool {
        self.0.as_ref().is_none_or(|names| {
            // A prefix ends where the name of its group does.
            let group = method.find('_').map(|end| &method[..=end]);
            names.contains(method) || group.is_some_and(|group| names.contains(group))
        })
    }
}

#[cfg(test)]
mod tests;
