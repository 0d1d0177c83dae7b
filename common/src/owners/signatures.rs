//! Endorsements and revocations: the two statements that an owner signs about its nodes.
//!
//! Neither is bound to an epoch. An endorsement must already be available when a validator fails,
//! whichever epoch that is in. A revocation is permanent, so replaying it changes nothing.

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    ids::{ChainRef, VolumeId},
    membership::Member,
};

/// An owner's permission for a node to take one of its seats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Endorsement {
    /// The owner key.
    #[serde(rename = "owner")]
    pub owner_key: PublicKey,
    /// Key of the node.
    #[serde(rename = "node")]
    pub node_key: PublicKey,
    /// ID of the node's data directory.
    #[serde(rename = "volume")]
    pub volume_id: VolumeId,
    /// The owner's signature over chain, node and volume.
    pub signature: Signature,
}

impl Endorsement {
    /// Returns the bytes that the owner signs.
    pub fn signed_bytes(chain: &ChainRef, node: &PublicKey, volume: &VolumeId) -> Vec<u8> {
        sign_bytes(domain::ENDORSEMENT, &(chain, node, volume))
    }

    /// Endorses a node.
    pub fn new(chain: &ChainRef, node: &Member, owner: &KeyPair) -> Self {
        let node_key = node.public_key;
        let volume = node.volume_id;
        Self {
            owner_key: owner.public(),
            node_key,
            volume_id: volume,
            signature: owner.sign(&Self::signed_bytes(chain, &node_key, &volume)),
        }
    }

    /// Returns whether the signature is the owner's, for this chain.
    pub fn verify(&self, chain: &ChainRef) -> bool {
        let bytes = Self::signed_bytes(chain, &self.node_key, &self.volume_id);
        self.owner_key.verify(&bytes, &self.signature)
    }
}

/// An owner's permanent withdrawal of every endorsement of a node key.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    ToSchema,
)]
pub struct Revocation {
    /// The owner key.
    #[serde(rename = "owner")]
    pub owner_key: PublicKey,
    /// Key of the node.
    #[serde(rename = "node")]
    pub node_key: PublicKey,
    /// The owner's signature over chain and node.
    pub signature: Signature,
}

impl Revocation {
    /// Returns the bytes that the owner signs.
    pub fn signed_bytes(chain: &ChainRef, node: &PublicKey) -> Vec<u8> {
        sign_bytes(domain::REVOCATION, &(chain, node))
    }

    /// Revokes a node.
    pub fn new(chain: &ChainRef, node: PublicKey, owner: &KeyPair) -> Self {
        Self {
            owner_key: owner.public(),
            node_key: node,
            signature: owner.sign(&Self::signed_bytes(chain, &node)),
        }
    }

    /// Returns whether the signature is the owner's, for this chain.
    pub fn verify(&self, chain: &ChainRef) -> bool {
        let bytes = Self::signed_bytes(chain, &self.node_key);
        self.owner_key.verify(&bytes, &self.signature)
    }
}
