//! Ed25519 keys and signatures. A node has one key, which serves as both its validator key and its
//! libp2p identity.

use borsh::BorshSerialize;
use ed25519_dalek::{Signer, SigningKey, VerifyingKey};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::ids::{ParseIdError, hex_bytes};

hex_bytes! {
    /// An Ed25519 public key (RFC 8032).
    PublicKey, 32, "public key"
}

hex_bytes! {
    /// The first bytes of a public key. Identifies one of a few known keys where the whole key
    /// would not fit.
    KeyPrefix, 8, "start of a public key"
}

hex_bytes! {
    /// An Ed25519 signature (RFC 8032).
    Signature, 64, "signature"
}

impl Signature {
    /// Placeholder for a signature that is still to be made. It verifies under no key, because its
    /// first half is a point of small order.
    pub const MISSING: Self = Self([0; 64]);

    /// Returns whether this is the placeholder [`Self::MISSING`].
    pub fn is_missing(&self) -> bool {
        *self == Self::MISSING
    }
}

/// The bytes before the key in a libp2p peer id: an identity multihash (code 0, length 36) over the
/// protobuf form of an Ed25519 public key (libp2p specs, "Peer Ids and Keys").
const PEER_ID_PREFIX: [u8; 6] = [0x00, 0x24, 0x08, 0x01, 0x12, 0x20];

/// Size of the signature cache: enough for several heights of the votes of 128 validators, in half
/// a megabyte.
const SIGNATURE_CACHE_SLOTS: usize = 2_048;
/// Size limit of a message whose signature is cached. It exceeds the size of a vote or a directive.
const MAX_CACHED_MESSAGE_BYTES: usize = 1_024;

/// A direct-mapped cache of valid signatures. A new signature evicts the one in its slot.
///
/// The cache saves verifying one vote several times: when it first arrives, when it is repeated,
/// and inside certificates. A hit requires the same key, signature and message, so an attacker who
/// fills the cache can make verification slower, but never wrong.
static SIGNATURE_CACHE: Mutex<[Option<VerifiedSignature>; SIGNATURE_CACHE_SLOTS]> =
    Mutex::new([const { None }; SIGNATURE_CACHE_SLOTS]);

/// A signature that is known to be valid for this key and message.
struct VerifiedSignature {
    key: [u8; 32],
    signature: [u8; 64],
    message: Box<[u8]>,
}

impl VerifiedSignature {
    /// Returns the cache slot of a signature. Its first bytes are pseudorandom, so they need no
    /// hashing.
    fn slot(signature: &[u8; 64]) -> usize {
        usize::from(u16::from_le_bytes([signature[0], signature[1]])) % SIGNATURE_CACHE_SLOTS
    }

    fn is_cached(key: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
        let cache = SIGNATURE_CACHE.lock();
        cache[Self::slot(signature)].as_ref().is_some_and(|cached| {
            cached.signature == *signature && cached.key == *key && *cached.message == *message
        })
    }

    /// Caches a signature, which the caller must have verified or made itself.
    fn add_to_cache(key: &[u8; 32], message: &[u8], signature: &[u8; 64]) {
        if message.len() > MAX_CACHED_MESSAGE_BYTES {
            return;
        }

        let entry = Self {
            key: *key,
            signature: *signature,
            message: message.into(),
        };
        let mut cache = SIGNATURE_CACHE.lock();
        cache[Self::slot(signature)] = Some(entry);
    }
}

impl PublicKey {
    /// Returns whether `signature` is a valid signature of this key over `message`, and caches it
    /// if so.
    ///
    /// Verification is strict: small-order keys and non-canonical signatures are refused, so that
    /// all nodes reach the same result.
    pub fn verify(&self, message: &[u8], signature: &Signature) -> bool {
        if VerifiedSignature::is_cached(&self.0, message, &signature.0) {
            return true;
        }

        let is_valid = VerifyingKey::from_bytes(&self.0).is_ok_and(|key| {
            let signature = ed25519_dalek::Signature::from_bytes(&signature.0);
            key.verify_strict(message, &signature).is_ok()
        });
        if is_valid {
            VerifiedSignature::add_to_cache(&self.0, message, &signature.0);
        }
        is_valid
    }

    /// Returns the first bytes of this key.
    pub fn prefix(&self) -> KeyPrefix {
        let mut prefix = [0; 8];
        prefix.copy_from_slice(&self.0[..8]);
        KeyPrefix(prefix)
    }

    /// Returns the libp2p peer id of this key, in base58.
    pub fn peer_id(&self) -> String {
        let mut bytes = PEER_ID_PREFIX.to_vec();
        bytes.extend_from_slice(&self.0);
        bs58::encode(bytes).into_string()
    }

    /// Extracts the key from a libp2p peer id.
    ///
    /// # Errors
    /// When the text is not the base58 form of an Ed25519 peer id.
    pub fn from_peer_id(text: &str) -> Result<Self, ParseIdError> {
        let bytes = bs58::decode(text)
            .into_vec()
            .map_err(|_| ParseIdError::PeerId)?;
        let key = bytes
            .strip_prefix(&PEER_ID_PREFIX)
            .ok_or(ParseIdError::PeerId)?;
        key.try_into().map(Self).map_err(|_| ParseIdError::PeerId)
    }
}

/// A secret Ed25519 key. It is wiped from memory on drop and never printed.
#[derive(Clone)]
pub struct KeyPair(SigningKey);

impl KeyPair {
    /// Generates a random key.
    pub fn generate() -> Self {
        Self::from_seed(&Zeroizing::new(random_bytes()))
    }

    /// Derives the key of a 32-byte seed (RFC 8032, section 5.1.5).
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(SigningKey::from_bytes(seed))
    }

    /// Returns the seed, for the key file.
    pub fn seed(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_bytes())
    }

    /// Returns the public key.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key().to_bytes())
    }

    /// Signs a message, which must start with one of the [`domain`] prefixes.
    pub fn sign(&self, message: &[u8]) -> Signature {
        let signature = self.0.sign(message).to_bytes();
        VerifiedSignature::add_to_cache(self.0.verifying_key().as_bytes(), message, &signature);
        Signature(signature)
    }
}

impl std::fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "KeyPair({})", self.public())
    }
}

/// Prefixes of all signed bytes, so that a signature made for one purpose never serves another.
pub mod domain {
    /// Prevotes and precommits.
    pub const VOTE: &[u8] = b"axolotl/vote/1\0";
    /// Proposals.
    pub const PROPOSAL: &[u8] = b"axolotl/proposal/1\0";
    /// Heartbeats between validators.
    pub const HEARTBEAT: &[u8] = b"axolotl/heartbeat/1\0";
    /// Epoch records.
    pub const RECORD: &[u8] = b"axolotl/record/1\0";
    /// The hash of a [motion](crate::owners::Motion).
    pub const MOTION: &[u8] = b"axolotl/motion/1\0";
    /// The [short form](crate::short_form) of records and directives.
    pub const SHORT: &[u8] = b"axolotl/short/1\0";
    /// Requests of a node to the registry.
    pub const REQUEST: &[u8] = b"axolotl/request/1\0";
    /// Directives of the registry to a node.
    pub const DIRECTIVE: &[u8] = b"axolotl/directive/1\0";
    /// The registry's notice to a process that another process uses its key.
    pub const OTHER_PROCESS: &[u8] = b"axolotl/other-process/1\0";
    /// The authority's order that a starting validator must not vote, because its data is an old
    /// copy.
    pub const HOLD: &[u8] = b"axolotl/hold/1\0";
    /// The authority's permission to read a snapshot from a node.
    pub const SNAPSHOT: &[u8] = b"axolotl/snapshot/1\0";
    /// The statement of a sealed validator.
    pub const STATEMENT: &[u8] = b"axolotl/statement/1\0";
    /// A validator's seal note, which states only that the validator is sealed.
    pub const SEAL: &[u8] = b"axolotl/seal/1\0";
    /// The proof that the signer of a request has a token.
    pub const TOKEN: &[u8] = b"axolotl/token/1\0";
    /// The message from whose signature the authority derives the key of all tokens. That signature
    /// never leaves the registry.
    pub const TOKEN_KEY: &[u8] = b"axolotl/token-key/1\0";
    /// The message from whose signature the authority derives the key of its CA. That signature
    /// never leaves the registry.
    pub const CA_KEY: &[u8] = b"axolotl/ca-key/1\0";
    /// A validator's acknowledgement that it has staged the draft of a recovery record.
    pub const ACKNOWLEDGEMENT: &[u8] = b"axolotl/acknowledgement/1\0";
    /// Decisions about who may change the validators.
    pub const APPROVAL: &[u8] = b"axolotl/approval/1\0";
    /// An owner's endorsement of a node.
    pub const ENDORSEMENT: &[u8] = b"axolotl/endorsement/1\0";
    /// An owner's revocation of a node.
    pub const REVOCATION: &[u8] = b"axolotl/revocation/1\0";
}

/// Returns the bytes that are signed for `value`: the domain, then the borsh encoding.
pub fn sign_bytes(domain: &[u8], value: &impl BorshSerialize) -> Vec<u8> {
    // The capacity suffices for a vote, so that encoding a vote allocates only once.
    let mut bytes = Vec::with_capacity(256);
    bytes.extend_from_slice(domain);
    value
        .serialize(&mut bytes)
        .expect("writing to a Vec does not fail");
    bytes
}

/// Returns random bytes from the operating system.
///
/// # Panics
/// When the operating system provides no randomness, since no key may be generated without it.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system has no randomness");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_placeholder_signature_never_verifies() {
        for seed in 0..8 {
            let key = KeyPair::from_seed(&[seed; 32]).public();
            assert!(!key.verify(b"message", &Signature::MISSING));
        }
    }

    #[test]
    fn a_key_round_trips_through_its_peer_id_and_invalid_peer_ids_are_refused() {
        let key = KeyPair::from_seed(&[7; 32]).public();
        let peer_id = key.peer_id();
        assert!(peer_id.starts_with("12D3KooW"), "{peer_id}");
        assert_eq!(PublicKey::from_peer_id(&peer_id), Ok(key));
        for bad in [
            "",
            "Qm0",
            "12D3KooW",
            "QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N",
        ] {
            assert!(
                PublicKey::from_peer_id(bad).is_err(),
                "{bad:?} was accepted"
            );
        }
    }

    #[test]
    fn a_signature_verifies_only_for_its_message_and_key_even_when_cached() {
        let (one, two) = (KeyPair::from_seed(&[1; 32]), KeyPair::from_seed(&[2; 32]));
        let signature = one.sign(b"message");
        // Remembered since it was made, then verified, then remembered again.
        assert!(one.public().verify(b"message", &signature));
        *SIGNATURE_CACHE.lock() = [const { None }; SIGNATURE_CACHE_SLOTS];
        assert!(one.public().verify(b"message", &signature));
        assert!(one.public().verify(b"message", &signature));
        assert!(!one.public().verify(b"massage", &signature));
        assert!(!two.public().verify(b"message", &signature));
        assert!(!PublicKey([0; 32]).verify(b"message", &signature));
    }

    #[test]
    fn debug_output_omits_the_secret_key() {
        let key = KeyPair::from_seed(&[1; 32]);
        assert!(!format!("{key:?}").contains(&hex::encode(&key.seed()[..4])));
    }
}
