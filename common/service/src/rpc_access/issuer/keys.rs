//! The public keys of an issuer: PEM blocks, or a JSON Web Key Set (RFC 7517).

use der::{AnyRef, Decode, asn1::BitStringRef};
use jsonwebtoken::{
    Algorithm, DecodingKey, DecodingKeyKind,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, JwkSet, KeyAlgorithm, PublicKeyUse},
};
use rustls::pki_types::{SubjectPublicKeyInfoDer, alg_id, pem::PemObject};

/// Most keys of a file: a token without a key ID is tried with each.
const MAX_KEYS: usize = 32;
/// RFC 7518 demands 2,048 bits.
const MIN_RSA_MODULUS_BYTES: usize = 256;

/// Why a file gives no keys. Never quotes the file.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileFault {
    /// It cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// It is neither kind of file.
    #[error(
        "expected a JWKS, or `BEGIN PUBLIC KEY` as `openssl pkey -pubout` prints it; a certificate or private key will not do"
    )]
    Form,
    /// None of its keys can be used.
    #[error("it has no signing key for RS256 (2048 bits or more) or ES256 (P-256)")]
    NoUsableKey,
    /// It is too long.
    #[error("it has more than {MAX_KEYS} keys")]
    TooManyKeys,
    /// A sign-in service signs the tokens of all its applications with the keys of one set.
    #[error(
        "a JWKS needs JWT_ISSUER and JWT_AUDIENCE, or the tokens of the issuer's other applications would be accepted"
    )]
    SetWithoutAudience,
}

/// One key that signs tokens.
#[derive(Clone, Debug)]
pub(super) struct IssuerKey {
    pub(super) id: Option<String>,
    pub(super) algorithm: Algorithm,
    pub(super) key: DecodingKey,
}

impl IssuerKey {
    fn new(id: Option<String>, algorithm: Algorithm, key: DecodingKey) -> Option<Self> {
        let is_too_short =
            algorithm == Algorithm::RS256 && numbers_of(&key)[0].len() < MIN_RSA_MODULUS_BYTES;
        (!is_too_short).then_some(Self { id, algorithm, key })
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        self.id == other.id && numbers_of(&self.key) == numbers_of(&other.key)
    }
}

/// Returns the modulus and exponent of an RSA key, without leading zeros, or else the point of an
/// elliptic key and nothing.
pub(super) fn numbers_of(key: &DecodingKey) -> [&[u8]; 2] {
    match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, e } => [n, e].map(|number| {
            let zero_count = number.iter().take_while(|byte| **byte == 0).count();
            &number[zero_count..]
        }),
        DecodingKeyKind::SecretOrDer(point) => [point, &[]],
    }
}

/// Returns whether a file is meant as a JSON Web Key Set.
pub(super) fn is_key_set(content: &str) -> bool {
    content.trim_start().starts_with('{')
}

/// Returns the usable keys of a file. Others are skipped, since a sign-in service lists its keys for
/// encryption in the same set.
pub(super) fn parse(content: &str) -> Result<Vec<IssuerKey>, KeyFileFault> {
    let keys: Vec<IssuerKey> = if is_key_set(content) {
        let set: JwkSet = serde_json::from_str(content).map_err(|_| KeyFileFault::Form)?;
        set.keys.iter().filter_map(from_jwk).collect()
    } else {
        let blocks: Vec<_> = SubjectPublicKeyInfoDer::pem_slice_iter(content.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| KeyFileFault::Form)?;
        if blocks.is_empty() {
            return Err(KeyFileFault::Form);
        }
        blocks.iter().filter_map(|block| from_der(block)).collect()
    };

    match keys.len() {
        0 => Err(KeyFileFault::NoUsableKey),
        1..=MAX_KEYS => Ok(keys),
        _ => Err(KeyFileFault::TooManyKeys),
    }
}

fn from_jwk(jwk: &Jwk) -> Option<IssuerKey> {
    let (algorithm, name) = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => (Algorithm::RS256, KeyAlgorithm::RS256),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
            (Algorithm::ES256, KeyAlgorithm::ES256)
        }
        _ => return None,
    };

    let stated = &jwk.common;
    let is_for_signatures = matches!(stated.public_key_use, None | Some(PublicKeyUse::Signature));
    if !is_for_signatures || stated.key_algorithm.is_some_and(|stated| stated != name) {
        return None;
    }
    let key = DecodingKey::from_jwk(jwk).ok()?;
    IssuerKey::new(stated.key_id.clone(), algorithm, key)
}

/// Reads a `SubjectPublicKeyInfo` (RFC 5280, section 4.1).
fn from_der(der: &[u8]) -> Option<IssuerKey> {
    let [kind, key] = <[AnyRef<'_>; 2]>::from_der(der).ok()?;
    let key = key.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()?;

    if kind.value() == &*alg_id::RSA_ENCRYPTION {
        let [modulus, exponent] = <[AnyRef<'_>; 2]>::from_der(key).ok()?;
        let key = DecodingKey::from_rsa_raw_components(modulus.value(), exponent.value());
        IssuerKey::new(None, Algorithm::RS256, key)
    } else if kind.value() == &*alg_id::ECDSA_P256 {
        IssuerKey::new(None, Algorithm::ES256, DecodingKey::from_ec_der(key))
    } else {
        None
    }
}
