//! The heartbeat of a validator, and its wire format.

use axolotl_common::{
    ChainRef, Epoch, Height, KeyPair, PublicKey, Signature,
    crypto::{domain, sign_bytes},
    membership::MAX_MEMBERS,
};
use borsh::{BorshDeserialize, BorshSerialize};

/// First byte of an encoded heartbeat, before the borsh encoding. Releases without heartbeats read
/// this byte as the version of a newer message format, and ignore the message.
const WIRE_TAG: u8 = 14;
/// Size of the longest heartbeat: the key of every validator, and 126 bytes of other fields.
const MAX_ENCODED_BYTES: usize = 32 * MAX_MEMBERS + 126;

/// What a validator reports to the other validators while a height is undecided.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct PeerHeartbeat {
    /// The epoch in which the author is deciding the height.
    pub epoch: Epoch,
    /// The height that the author is deciding.
    pub height: Height,
    pub validator: PublicKey,
    /// Increases with each heartbeat of the author, also across restarts, to expose replays.
    pub sequence: u64,
    /// Whether the author may vote. A sealed validator, for example, may not.
    pub is_able_to_vote: bool,
    /// Whether the author asks for frequent empty blocks, because something waits for votes or for
    /// further heights.
    pub wants_fast_empty_blocks: bool,
    /// The validators that the author has seen exit.
    pub validators_seen_exiting: Vec<PublicKey>,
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
    pub heartbeat: PeerHeartbeat,
    /// Signature of [`PeerHeartbeat::validator`].
    pub signature: Signature,
}

impl SignedHeartbeat {
    /// Returns the wire format.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![WIRE_TAG];
        self.serialize(&mut bytes)
            .expect("writing to a Vec does not fail");
        bytes
    }

    /// Reads the wire format, or returns `None` for any other message. Checks no signature.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let body = bytes.strip_prefix(&[WIRE_TAG])?;
        if body.len() > MAX_ENCODED_BYTES {
            return None;
        }
        borsh::from_slice(body).ok()
    }

    /// Returns whether the signature is that of the heartbeat's author, for this chain.
    pub(super) fn verify(&self, chain: &ChainRef) -> bool {
        let message = self.heartbeat.sign_bytes(chain);
        self.heartbeat.validator.verify(&message, &self.signature)
    }
}
