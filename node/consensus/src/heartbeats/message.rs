//! The heartbeat of a validator, and its wire format.

use axolotl_common::{
    ChainRef, Epoch, Height, KeyPair, PublicKey, Signature,
    crypto::{domain, sign_bytes},
    membership::MAX_MEMBERS,
};
use borsh::{BorshDeserialize, BorshSerialize};

/// First byte of a heartbeat; borsh follows. Earlier releases ignore it as a message of a newer version.
const TAG: u8 = 14;
/// Longest heartbeat: the key of every validator, and 126 bytes of other fields.
const MAX_BYTES: usize = 32 * MAX_MEMBERS + 126;

/// What a validator reports to the others while a height lasts.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct PeerHeartbeat {
    /// Epoch of the height.
    pub epoch: Epoch,
    /// The height that the validator is deciding.
    pub height: Height,
    /// The author.
    pub validator: PublicKey,
    /// Rises with each heartbeat, also across restarts.
    pub sequence: u64,
    /// Whether the validator may vote; a sealed one may not.
    pub votes: bool,
    /// Whether the validator knows a reason not to skip empty blocks.
    pub wants_blocks: bool,
    /// The validators that the author has seen exit.
    pub exited: Vec<PublicKey>,
}

impl PeerHeartbeat {
    /// Signs the heartbeat.
    pub fn sign(self, chain: &ChainRef, key: &KeyPair) -> SignedHeartbeat {
        SignedHeartbeat {
            signature: key.sign(&self.sign_bytes(chain)),
            heartbeat: self,
        }
    }

    fn sign_bytes(&self, chain: &ChainRef) -> Vec<u8> {
        sign_bytes(domain::HEARTBEAT, &(chain, self))
    }
}

/// A heartbeat with its author's signature.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct SignedHeartbeat {
    /// The heartbeat.
    pub heartbeat: PeerHeartbeat,
    /// Signature of [`PeerHeartbeat::validator`].
    pub signature: Signature,
}

impl SignedHeartbeat {
    /// Returns the wire format.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![TAG];
        self.serialize(&mut bytes)
            .expect("writing to a Vec does not fail");
        bytes
    }

    /// Reads the wire format; `None` for any other message. The signature is not checked.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let body = bytes.strip_prefix(&[TAG])?;
        borsh::from_slice(Some(body).filter(|body| body.len() <= MAX_BYTES)?).ok()
    }

    pub(super) fn verify(&self, chain: &ChainRef) -> bool {
        let signed = self.heartbeat.sign_bytes(chain);
        self.heartbeat.validator.verify(&signed, &self.signature)
    }
}
