//! Directives of the registry to its nodes, and their results.

use std::fmt;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{
    authority::Appointment,
    crypto::{KeyPair, PublicKey, Signature, domain, sign_bytes},
    ids::{Epoch, Height, NodeId},
    membership::{EpochRecord, SignedRecord},
    recovery::{Acknowledgement, Ballot, RegistryStart, SignedStatement, Statement},
    short_form::{Signable, Subject},
};

/// A directive of the registry to a node, on the node's control stream.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Directive {
    /// The nodes that may be admitted, with their addresses (`…/p2p/…`). The list is complete and replaces the
    /// previous one; it is sent when a stream is opened and whenever it changes.
    Peers {
        /// Every registered node, at most [`MAX_LISTED_PEERS`].
        peers: Vec<PeerEntry>,
    },
    /// Report the record that succeeded this epoch on the node's chain: the registry's store lacks it.
    Successor {
        /// The epoch.
        epoch: Epoch,
    },
    /// Shut down for good: the registry will not start it again.
    Stop {
        /// Reason for the shutdown.
        reason: StopReason,
    },
    /// A planned record, to be carried in one of the next blocks.
    EpochRecord {
        /// The record, signed.
        record: SignedRecord,
    },
    /// Send a heartbeat now: the registry checks whether a quorum is alive.
    Probe,
    /// Introduction of this start of the registry; the first directive on every stream. A node that has met a start
    /// which is not in the list accepts no directive of this registry, except addresses in [`Directive::Peers`] of
    /// nodes that it already admits.
    Meet {
        /// All starts of the store, oldest first; the last one is the current one.
        starts: Vec<RegistryStart>,
        /// An operator requested a take-over: the node forgets the starts that it has met, and accepts this one.
        #[serde(default)]
        take_over: bool,
    },
    /// Report the statement that the node would make if it were sealed. The node promises nothing.
    SealPreview {
        /// Ballot of the attempt.
        ballot: Ballot,
        /// All epochs up to this one are to be sealed.
        epoch: Epoch,
    },
    /// Seal every epoch up to this one, durably, and report the node's state. A seal cannot be undone.
    Seal {
        /// Ballot of the attempt; the node accepts no directive of a lower ballot any more.
        ballot: Ballot,
        /// All epochs up to this one are sealed.
        epoch: Epoch,
        /// An operator accepted a loss ([`RecordKind::Forced`](crate::membership::RecordKind)): the chain may have to
        /// continue without a quorum's knowledge.
        #[serde(default)]
        forced: bool,
    },
    /// Execute the adopted block, store it durably with the draft, and acknowledge.
    Stage {
        /// Ballot of the attempt.
        ballot: Ballot,
        /// The record, without acknowledgements and the authority's signature.
        draft: Box<EpochRecord>,
        /// Nodes that hold the adopted block.
        holders: Vec<PublicKey>,
    },
    /// Become a full copy: promise durably to keep every block, and fetch those that are missing. No directive undoes this.
    KeepHistory,
    /// Prune blocks to meet the size budget, once. A full copy ignores this.
    Prune {
        /// Blocks at and above this height stay.
        below: Height,
        /// Full copies that hold all blocks below it. The node prunes only while it is connected to each of them.
        copies: Vec<PublicKey>,
    },
    /// Refuse these peers, whatever else admits them, unless they are validators. The list replaces the previous one.
    Bar {
        /// Their keys, at most [`MAX_LISTED_PEERS`].
        keys: Vec<PublicKey>,
    },
}

/// Why a node must shut down for good.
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
#[serde(rename_all = "snake_case")]
pub enum StopReason {
    /// The operator drained or deleted the node.
    TakenOut,
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TakenOut => "the operator took this node out of the network",
        })
    }
}

/// One entry of [`Directive::Peers`].
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
pub struct PeerEntry {
    /// Key of the peer.
    pub public_key: PublicKey,
    /// Full libp2p addresses.
    pub multiaddrs: Vec<String>,
}

/// Most entries of [`Directive::Peers`]: as many nodes as a registry keeps on record, and as many peers as a node
/// admits. A node ignores further entries.
pub const MAX_LISTED_PEERS: usize = 1_024;
/// Most addresses of one [`PeerEntry`]: as many as a registration may name. A node ignores further addresses.
pub const MAX_PEER_ADDRESSES: usize = 8;
/// Longest address of a [`PeerEntry`], bytes: 256 of a registration and 57 of `/p2p/…`, rounded up. A node ignores
/// longer addresses.
pub const MAX_PEER_ADDRESS_BYTES: usize = 320;
/// Longest signed directive with a list of peers, bytes of JSON: all entries and addresses at their bounds, quoted,
/// and 128 bytes for the rest of each entry.
pub const MAX_PEERS_DIRECTIVE_BYTES: usize =
    MAX_LISTED_PEERS * (MAX_PEER_ADDRESSES * (MAX_PEER_ADDRESS_BYTES + 3) + 128) + (4 << 10);

/// Most bytes of [`SignedDirective::owner_changes`] in borsh, of which JSON takes up to four times as many: some hundred changes of
/// a small consortium.
pub const MAX_OWNER_CHANGES_BYTES: usize = 320 << 10;
/// Highest number that a node may report for its last directive: so far below overflow that no registry reaches it
/// from there.
pub const MAX_DIRECTIVE_NUMBER: u64 = 1 << 62;

/// Returns path and query with which a node opens its control stream. `after` is the number of the last directive
/// that the node accepted: the registry's copy of the store may be older, and directives with lower numbers would be
/// ignored. The signature includes the query.
pub fn control_path(after: u64) -> String {
    format!("/control?after={after}")
}

/// A directive with its number and the authority's signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedDirective {
    /// Chain id; 0 before the genesis is formed.
    pub chain_id: u64,
    /// Addressee.
    pub to: PublicKey,
    /// Durable and increasing; a node accepts only numbers above that of the last directive.
    pub number: u64,
    /// The directive.
    pub directive: Directive,
    /// The authority's signature.
    pub signature: Signature,
    /// The appointment of the authority that signed, unless that is the one in the genesis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub appointment: Option<Box<Appointment>>,
    /// With a list of peers: the changes of the owners that a syncing node needs to verify the appointment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owner_changes: Vec<SignedRecord>,
}

impl SignedDirective {
    /// Returns what the authority signs, in either form.
    pub fn signable(&self) -> Signable {
        Signable {
            subject: Subject::Directive(self.chain_id),
            number: self.number,
            long: self.sign_bytes(),
        }
    }

    /// Returns a message of this size with which a signer is tested. No directive has its kind, so its signature is of no use.
    pub fn probe_bytes(size: usize) -> Vec<u8> {
        let header = (0_u64, PublicKey([0; 32]), 0_u64, u8::MAX);
        let mut bytes = sign_bytes(domain::DIRECTIVE, &header);
        bytes.resize(size.max(bytes.len()), 0);
        bytes
    }

    /// Returns the long form of what the authority signs.
    pub fn sign_bytes(&self) -> Vec<u8> {
        let content = (self.chain_id, &self.to, self.number, &self.directive);
        sign_bytes(domain::DIRECTIVE, &content)
    }

    /// Returns a directive that is still to be signed.
    pub fn unsigned(chain_id: u64, to: PublicKey, number: u64, directive: Directive) -> Self {
        Self {
            chain_id,
            to,
            number,
            directive,
            signature: Signature::MISSING,
            appointment: None,
            owner_changes: Vec::new(),
        }
    }

    /// Signs a directive.
    pub fn new(
        authority: &KeyPair,
        chain_id: u64,
        to: PublicKey,
        number: u64,
        directive: Directive,
    ) -> Self {
        let unsigned = Self::unsigned(chain_id, to, number, directive);
        Self {
            signature: authority.sign(&unsigned.sign_bytes()),
            ..unsigned
        }
    }

    /// Returns whether the signature is the authority's.
    pub fn verify(&self, authority: &PublicKey) -> bool {
        self.signable().verify(authority, &self.signature).is_some()
    }
}

/// `POST /control/answers`, signed by the node's key: the result of a directive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ControlAnswer {
    /// Label; must be the label of the signing key.
    pub node_id: NodeId,
    /// Number of the directive.
    pub number: u64,
    /// Why the directive was not carried out; absent when it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Notice>,
    /// State of the node in a recovery, where the directive was about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Box<RecoveryAnswer>>,
}

/// State of a node in a recovery: the facts that a registry may lack, and the answer to the directive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryAnswer {
    /// The newest start of a registry that the node has met.
    pub met: Option<RegistryStart>,
    /// Generation of the authority under which the node met that start.
    #[serde(default)]
    pub generation: u64,
    /// The highest ballot that the node has answered.
    pub promised: Option<Ballot>,
    /// The node is sealed in all epochs up to this one.
    pub sealed: Option<Epoch>,
    /// The staged draft, with the ballot of the directive under which the node staged it.
    pub staged: Option<StagedDraft>,
    /// The record of the newest epoch that the node knows, when that epoch is newer than the directive's.
    pub record: Option<Box<SignedRecord>>,
    /// Answer to [`Directive::Successor`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Box<SignedRecord>>,
    /// Answer to [`Directive::SealPreview`]: the statement that the node would make.
    pub survey: Option<Box<SealPreview>>,
    /// Answer to [`Directive::Seal`]: the node's statement.
    pub statement: Option<Box<SignedStatement>>,
    /// With `survey` or `statement`: the planned record in the block that the node is locked on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locked: Option<Box<SignedRecord>>,
    /// Answer to [`Directive::Stage`]: the node has staged the draft.
    pub acknowledgement: Option<Acknowledgement>,
}

/// A draft that a node has staged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StagedDraft {
    /// The ballot under which the node staged the draft.
    pub ballot: Ballot,
    /// The draft.
    pub draft: Box<EpochRecord>,
}

/// The statement that a node would make, and whether the node would seal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SealPreview {
    /// The answer to [`Directive::Seal`], unsigned.
    pub statement: Statement,
    /// Why the node would not seal now: the chain is alive as far as the node sees.
    pub veto: Option<Notice>,
}

#[cfg(test)]
mod tests;
