//! Tokens, with which a node proves to a registry what it may do.
//!
//! A token is a line `<id>.<secret>` or `<id>.<secret>.<hash>` in a file that the node reads. The hash names the CA by which
//! the node recognises its registry over TLS. The secret never leaves the machine: a registration
//! carries a [`TokenProof`], an HMAC-SHA256 (RFC 2104) of the request's signature under the secret, which fits no other
//! request. The registry derives each secret from its authority key and the token's id; it stores only one that it imported
//! ([`Token::from_shared_secret`]).

use std::{fmt, ops::RangeInclusive, str::FromStr};

use hmac::{Hmac, Mac};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::{
    crypto::{KeyPair, domain, random_bytes, sign_bytes},
    ids::NodeId,
    signed_request::RequestSignature,
};

/// Header with a [`TokenProof`], required for keys that the registry does not know.
pub const HEADER_TOKEN: &str = "x-axolotl-token";

/// Lengths of a shared secret.
pub const SHARED_SECRET_LENGTHS: RangeInclusive<usize> = 16..=512;

const INSTANCE: &str = "instance-";
const ISSUED: &str = "token-";

/// Names a token. Not secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TokenId {
    /// The token of an instance that the registry's runtime runs, by the instance's label.
    Instance(NodeId),
    /// A token that the registry issued, by a random number.
    Issued([u8; 8]),
}

impl TokenId {
    /// Returns a random id for a token to be issued.
    pub fn generate() -> Self {
        Self::Issued(random_bytes())
    }
}

/// Why a text is no token, no id of one, and no proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseTokenError {
    /// The id is malformed.
    #[error("expected an id of the form {ISSUED}<16 hexadecimal digits> or {INSTANCE}<label>")]
    Id,
    /// The secret or the HMAC is missing or malformed.
    #[error("expected one line of the form <id>.<64 hexadecimal digits>[.<64 hexadecimal digits>]")]
    Form,
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Instance(label) => write!(f, "{INSTANCE}{label}"),
            Self::Issued(number) => write!(f, "{ISSUED}{}", hex::encode(number)),
        }
    }
}

impl FromStr for TokenId {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        if let Some(label) = text.strip_prefix(INSTANCE) {
            return label
                .parse()
                .map(Self::Instance)
                .map_err(|_| ParseTokenError::Id);
        }
        let digits = text.strip_prefix(ISSUED).ok_or(ParseTokenError::Id)?;
        let mut number = [0; 8];
        hex::decode_to_slice(digits, &mut number).map_err(|_| ParseTokenError::Id)?;
        Ok(Self::Issued(number))
    }
}

impl Serialize for TokenId {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TokenId {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = <String as Deserialize>::deserialize(d)?;
        text.parse().map_err(de::Error::custom)
    }
}

impl utoipa::PartialSchema for TokenId {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
        utoipa::openapi::ObjectBuilder::new()
            .schema_type(utoipa::openapi::schema::Type::String)
            .pattern(Some(
                "^(token-[0-9a-fA-F]{16}|instance-[a-z][a-z0-9-]{0,31})$",
            ))
            .into()
    }
}

impl utoipa::ToSchema for TokenId {}

/// SHA-256 of the public key of a registry's CA, as `SubjectPublicKeyInfo` (RFC 5280, section 4.1).
pub type CaHash = [u8; 32];

fn digits(text: &str) -> Result<[u8; 32], ParseTokenError> {
    let mut bytes = [0; 32];
    hex::decode_to_slice(text, &mut bytes).map_err(|_| ParseTokenError::Form)?;
    Ok(bytes)
}

/// Returns the hash of the CA that a join token names.
pub fn ca_hash_in(text: &str) -> Option<CaHash> {
    text.trim().parse::<Token>().ok()?.ca
}

/// Reads `<id>.<64 hexadecimal digits>`.
fn parse(text: &str) -> Result<(TokenId, [u8; 32]), ParseTokenError> {
    let (id, rest) = text.split_once('.').ok_or(ParseTokenError::Form)?;
    let bytes = digits(rest)?;
    Ok((id.parse()?, bytes))
}

fn hmac(key: &[u8], message: &[u8]) -> Hmac<Sha256> {
    let mut hmac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    hmac.update(message);
    hmac
}

/// A token with its secret, which is wiped from memory on drop and never printed by `Debug`.
#[derive(Clone)]
pub struct Token {
    id: TokenId,
    secret: Zeroizing<[u8; 32]>,
    ca: Option<CaHash>,
}

impl Token {
    /// Returns the token that stands for a shared secret: free text, which release 6eadb4c used as its join token. Text in the
    /// form of a token is none, so that a damaged token is reported as such.
    pub fn from_shared_secret(text: &str) -> Option<Self> {
        let has_id = text
            .split_once('.')
            .is_some_and(|(id, _)| id.parse::<TokenId>().is_ok());
        let fits = SHARED_SECRET_LENGTHS.contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        if has_id || !fits {
            return None;
        }
        let derive = |part: &[u8]| -> [u8; 32] {
            hmac(text.as_bytes(), part).finalize().into_bytes().into()
        };
        Some(Self {
            id: TokenId::Issued(*derive(b"id").first_chunk()?),
            secret: Zeroizing::new(derive(b"secret")),
            ca: None,
        })
    }

    /// Reads a token or a shared secret.
    ///
    /// # Errors
    /// When the text is neither.
    pub fn from_file_content(text: &str) -> Result<Self, ParseTokenError> {
        let text = text.trim();
        Self::from_shared_secret(text).map_or_else(|| text.parse(), Ok)
    }

    /// Returns the id.
    pub fn id(&self) -> &TokenId {
        &self.id
    }

    /// Returns the hash of the registry's CA, if the token names it.
    pub fn ca(&self) -> Option<CaHash> {
        self.ca
    }

    /// Returns the token as the line that its file holds.
    pub fn reveal(&self) -> Zeroizing<String> {
        let secret = Zeroizing::new(hex::encode(self.secret.as_slice()));
        let ca = self.ca.map(|ca| format!(".{}", hex::encode(ca)));
        Zeroizing::new(format!("{}.{}{}", self.id, *secret, ca.unwrap_or_default()))
    }

    fn hmac(&self, request: &RequestSignature) -> Hmac<Sha256> {
        let message = sign_bytes(domain::TOKEN, &(request.key, request.signature));
        hmac(self.secret.as_slice(), &message)
    }

    /// Proves to the registry that the signer of `request` has this token.
    pub fn prove(&self, request: &RequestSignature) -> TokenProof {
        TokenProof {
            id: self.id.clone(),
            hmac: self.hmac(request).finalize().into_bytes().into(),
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", self.id)
    }
}

impl FromStr for Token {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        // The id has no point.
        let (text, ca) = match text.match_indices('.').nth(1) {
            Some((at, _)) => (&text[..at], Some(digits(&text[at + 1..])?)),
            None => (text, None),
        };
        let (id, secret) = parse(text)?;
        let secret = Zeroizing::new(secret);
        Ok(Self { id, secret, ca })
    }
}

/// Proof that the signer of one request has a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenProof {
    /// The token.
    pub id: TokenId,
    hmac: [u8; 32],
}

impl fmt::Display for TokenProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id, hex::encode(self.hmac))
    }
}

impl FromStr for TokenProof {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        let (id, hmac) = parse(text)?;
        Ok(Self { id, hmac })
    }
}

/// The key from which a registry derives the secrets of all its tokens.
#[derive(Clone)]
pub struct TokenKey {
    key: Zeroizing<[u8; 32]>,
    /// What every token names.
    ca: Option<CaHash>,
    /// The one token whose secret is not derived.
    imported: Option<Token>,
}

impl TokenKey {
    /// Derives the key from the authority's: a registry that lost its store accepts the tokens of its instances.
    ///
    /// The key is the hash of a signature, which for Ed25519 depends on nothing but key and message (RFC 8032).
    pub fn derive(authority: &KeyPair) -> Self {
        let signature = Zeroizing::new(authority.sign(domain::TOKEN_KEY).0);
        Self::from_signature(&signature)
    }

    /// Returns the key that derives from the authority's signature over [`domain::TOKEN_KEY`].
    pub fn from_signature(signature: &[u8; 64]) -> Self {
        Self {
            key: Zeroizing::new(Sha256::digest(signature).into()),
            ca: None,
            imported: None,
        }
    }

    /// Returns the key for tokens that name the registry's CA.
    #[must_use]
    pub fn with_ca(self, ca: CaHash) -> Self {
        let ca = Some(ca);
        Self { ca, ..self }
    }

    /// Returns the key that also knows a token made from a shared secret.
    #[must_use]
    pub fn with_imported(self, imported: Option<Token>) -> Self {
        Self { imported, ..self }
    }

    /// Returns the token with this id.
    pub fn token(&self, id: TokenId) -> Token {
        if let Some(imported) = self.imported.as_ref().filter(|token| token.id == id) {
            return Token {
                ca: self.ca,
                ..imported.clone()
            };
        }
        let secret = hmac(self.key.as_slice(), id.to_string().as_bytes());
        Token {
            secret: Zeroizing::new(secret.finalize().into_bytes().into()),
            id,
            ca: self.ca,
        }
    }

    /// Returns the secret by which replicas recognise one another. No token has it: an id contains no space.
    pub fn replica_secret(&self) -> String {
        hex::encode(
            hmac(self.key.as_slice(), b"replica secret")
                .finalize()
                .into_bytes(),
        )
    }

    /// Returns whether the signer of `request` has the token that `proof` names. Takes the same time for every wrong
    /// proof.
    pub fn accepts(&self, proof: &TokenProof, request: &RequestSignature) -> bool {
        let expected = self.token(proof.id.clone()).hmac(request);
        expected.verify_slice(&proof.hmac).is_ok()
    }
}

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(signer: u8, counter: u64) -> RequestSignature {
        let key = KeyPair::from_seed(&[signer; 32]);
        RequestSignature::new(&key, "POST", "/register", b"{}", 1_000, counter)
    }

    #[test]
    fn a_proof_holds_for_one_token_and_one_request() {
        let registry = TokenKey::derive(&KeyPair::from_seed(&[9; 32]));
        let id = TokenId::Instance(NodeId::numbered(5));
        let line = registry.token(id.clone()).reveal();
        let token: Token = line.parse().unwrap();
        assert_eq!(*token.id(), id);
        let proof = token.prove(&request(1, 7));
        let sent: TokenProof = proof.to_string().parse().unwrap();
        assert!(registry.accepts(&sent, &request(1, 7)));
        assert!(!registry.accepts(&sent, &request(1, 8)), "replayed");
        assert!(!registry.accepts(&sent, &request(2, 7)), "another signer");
        let renamed = TokenProof {
            id: TokenId::Instance(NodeId::numbered(6)),
            ..sent.clone()
        };
        assert!(!registry.accepts(&renamed, &request(1, 7)));
        let other = TokenKey::derive(&KeyPair::from_seed(&[8; 32]));
        assert!(!other.accepts(&sent, &request(1, 7)));
    }

    #[test]
    fn a_token_may_name_the_registrys_ca() {
        let registry = TokenKey::derive(&KeyPair::from_seed(&[9; 32]));
        let id = TokenId::Issued([1; 8]);
        let token = registry.token(id.clone());
        assert_eq!(ca_hash_in(&token.reveal()), None);
        let named = registry.with_ca([7; 32]).token(id).reveal();
        assert_eq!(*named, format!("{}.{}", *token.reveal(), "07".repeat(32)));
        let read: Token = named.parse().unwrap();
        assert_eq!((read.id(), read.ca()), (token.id(), Some([7; 32])));
        assert_eq!(read.prove(&request(1, 7)), token.prove(&request(1, 7)));
        assert_eq!(ca_hash_in(&format!("{}\n", *named)), Some([7; 32]));
    }

    #[test]
    fn secrets_are_neither_sent_nor_printed() {
        let registry = TokenKey::derive(&KeyPair::from_seed(&[9; 32]));
        let token = registry.token(TokenId::Issued([1; 8]));
        let line = token.reveal();
        let (_, secret) = line.split_once('.').unwrap();
        let sent = token.prove(&request(1, 7)).to_string();
        for text in [sent, format!("{token:?}"), format!("{registry:?}")] {
            assert!(!text.contains(&secret[..8]), "{text}");
        }
    }

    #[test]
    fn other_texts_are_no_tokens() {
        let digits = "0".repeat(64);
        for bad in [
            String::new(),
            digits.clone(),
            format!("token-01.{digits}"),
            format!("node5.{digits}"),
            format!("instance-.{digits}"),
            format!("instance-node5.{digits}0"),
            format!("instance-node5.{digits}."),
            format!("instance-node5.{digits}.{digits}0"),
            format!("instance-node5.{digits}.{digits}.{digits}"),
        ] {
            assert!(bad.parse::<Token>().is_err(), "{bad:?} was accepted");
        }
    }
}
