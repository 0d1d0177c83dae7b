//! The public keys of an issuer: PEM blocks, or a JSON Web Key Set (RFC 7517).

use der::{AnyRef, Decode, asn1::BitStringRef};
use jsonwebtoken::{
    Algorithm, DecodingKey, DecodingKeyKind,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, JwkSet, KeyAlgorithm, PublicKeyUse},
};
use rustls::pki_types::{SubjectPublicKeyInfoDer, alg_id, pem::PemObject};

use crate::tls::fields::elements;

/// The most keys in a file. The limit bounds the work for a token without a key ID, which is tried
/// with each key.
const MAX_KEYS: usize = 32;
/// RFC 7518 demands 2,048 bits.
const MIN_RSA_MODULUS_BYTES: usize = 256;

/// Why a key file cannot be used. The messages never quote the file's content.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileFault {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file holds neither PEM public keys nor a JSON Web Key Set.
    #[error(
        "expected a JWKS, or `BEGIN PUBLIC KEY` as `openssl pkey -pubout` prints it; a certificate or private key will not do"
    )]
    Form,
    /// None of the file's keys can be used.
    #[error("it has no signing key for RS256 (2048 bits or more) or ES256 (P-256)")]
    NoUsableKey,
    /// The file has too many keys.
    #[error("it has more than {MAX_KEYS} keys")]
    TooManyKeys,
    /// The file is a key set, but the expected issuer or audience is not set. Both are needed,
    /// because a sign-in service signs the tokens of all its applications with one key set.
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
    pub(super) decoding_key: DecodingKey,
}

impl IssuerKey {
    /// Returns `None` for an RSA key that is too short.
    fn new(id: Option<String>, algorithm: Algorithm, key: DecodingKey) -> Option<Self> {
        let is_too_short =
            algorithm == Algorithm::RS256 && key_components(&key)[0].len() < MIN_RSA_MODULUS_BYTES;

        (!is_too_short).then_some(Self {
            id,
            algorithm,
            decoding_key: key,
        })
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        self.id == other.id
            && key_components(&self.decoding_key) == key_components(&other.decoding_key)
    }
}

/// Returns the modulus and exponent of an RSA key, without leading zeros. For an elliptic-curve
/// key, returns the point and an empty slice.
pub(super) fn key_components(key: &DecodingKey) -> [&[u8]; 2] {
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

/// Returns the usable keys of a file. Others are skipped, since a sign-in service lists its
/// encryption keys in the same set.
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
    let (algorithm, jwk_algorithm) = match &jwk.algorithm {
        AlgorithmParameters::RSA(_) => (Algorithm::RS256, KeyAlgorithm::RS256),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => {
            (Algorithm::ES256, KeyAlgorithm::ES256)
        }
        _ => return None,
    };

    let common = &jwk.common;
    let is_for_signatures = matches!(common.public_key_use, None | Some(PublicKeyUse::Signature));
    let names_other_algorithm = common
        .key_algorithm
        .is_some_and(|stated| stated != jwk_algorithm);
    if !is_for_signatures || names_other_algorithm {
        return None;
    }

    let key = DecodingKey::from_jwk(jwk).ok()?;
    IssuerKey::new(common.key_id.clone(), algorithm, key)
}

/// Reads a `SubjectPublicKeyInfo` (RFC 5280, section 4.1).
fn from_der(der: &[u8]) -> Option<IssuerKey> {
    let [kind, key] = elements(AnyRef::from_der(der).ok()?)?;
    let key = key.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()?;

    if kind.value() == &*alg_id::RSA_ENCRYPTION {
        let [modulus, exponent] = elements(AnyRef::from_der(key).ok()?)?;
        let key = DecodingKey::from_rsa_raw_components(modulus.value(), exponent.value());
        IssuerKey::new(None, Algorithm::RS256, key)
    } else if kind.value() == &*alg_id::ECDSA_P256 {
        IssuerKey::new(None, Algorithm::ES256, DecodingKey::from_ec_der(key))
    } else {
        None
    }
}
