//! Directives, the signed instructions that the registry sends to a node, and the node's answers.
//!
//! Several directives are steps of a [recovery](crate::recovery), which replaces the validators
//! after the quorum is lost.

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
    recovery::{Ballot, DraftAcknowledgement, RegistryStart, SealStatement, SignedSealStatement},
    short_form::{SignableMessage, SignedMessageSubject},
};

/// An instruction from the registry to a node, sent on the node's control stream.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Directive {
    /// The nodes that may be admitted as peers, with their addresses (`…/p2p/…`). The list is
    /// complete and replaces the previous one. It is sent when a stream is opened and whenever it
    /// changes.
    Peers {
        /// Every registered node, at most [`MAX_LISTED_PEERS`].
        peers: Vec<PeerEntry>,
    },
    /// Report the record that succeeded an epoch on the node's chain, because the registry's store
    /// lacks that record.
    Successor {
        /// The epoch whose successor is requested.
        epoch: Epoch,
    },
    /// Shut down permanently. The registry will not start the node again.
    Stop {
        /// Reason for the shutdown.
        reason: StopReason,
    },
    /// Include a planned epoch record in one of the next blocks.
    EpochRecord {
        /// The signed record.
        record: SignedRecord,
    },
    /// Send a heartbeat now, because the registry is checking whether a quorum is alive.
    Probe,
    /// Introduces the current start of the registry. This is the first directive on every stream.
    ///
    /// If the node has met a start that is not in the list, the registry's store is outdated or
    /// belongs to a second registry. The node then accepts none of its directives, except that it
    /// takes the addresses of already admitted nodes from [`Directive::Peers`].
    Meet {
        /// Every start of a registry on this store, oldest first. The last is the current one.
        #[serde(rename = "starts")]
        registry_start_history: Vec<RegistryStart>,
        /// Whether an operator requested a takeover. The node then forgets the starts that it has
        /// met, and accepts this one.
        #[serde(default)]
        take_over: bool,
    },
    /// Report the statement that the node would make if it were sealed. This binds the node to
    /// nothing.
    SealPreview {
        /// Ballot of the recovery attempt.
        ballot: Ballot,
        /// All epochs up to this one are to be sealed.
        epoch: Epoch,
    },
    /// Durably stop voting in every epoch up to `epoch`, and report the node's state in a signed
    /// statement. A seal cannot be undone.
    Seal {
        /// Ballot of the recovery attempt. From now on the node refuses directives of lower
        /// ballots.
        ballot: Ballot,
        /// All epochs up to this one are sealed.
        epoch: Epoch,
        /// Whether an operator accepted data loss
        /// ([`RecordKind::Forced`](crate::membership::RecordKind)). The chain may then continue
        /// with too few survivors to know every final block.
        #[serde(rename = "forced", default)]
        is_data_loss_accepted: bool,
    },
    /// Execute the block that the recovery adopts, store it durably together with the draft, and
    /// acknowledge the draft.
    Stage {
        /// Ballot of the recovery attempt.
        ballot: Ballot,
        /// The recovery record, still without acknowledgements and the authority's signature.
        draft: Box<EpochRecord>,
        /// Nodes from which the adopted block can be fetched.
        #[serde(rename = "holders")]
        adopted_block_holders: Vec<PublicKey>,
    },
    /// Become a full copy: promise durably to keep every block, and fetch the missing blocks. No
    /// directive undoes this.
    KeepHistory,
    /// Prune blocks once, to meet the size budget. A full copy ignores this directive.
    Prune {
        /// Only blocks below this height may be pruned.
        below: Height,
        /// Full copies that hold all blocks below that height. The node prunes only while it is
        /// connected to each of them.
        #[serde(rename = "copies")]
        full_copy_holders: Vec<PublicKey>,
    },
    /// Refuse these peers even if they are otherwise admitted, unless they are validators. The list
    /// replaces the previous one.
    Bar {
        /// Keys of the peers, at most [`MAX_LISTED_PEERS`].
        keys: Vec<PublicKey>,
    },
}

/// Why a node must shut down permanently.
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

/// Limit on the entries of [`Directive::Peers`] and of [`Directive::Bar`]. It is also the number of
/// peers that a node admits. A node ignores further entries.
pub const MAX_LISTED_PEERS: usize = 1_024;
/// Limit on the addresses of one [`PeerEntry`], the same as for a registration. A node ignores
/// further addresses.
pub const MAX_PEER_ADDRESSES: usize = 8;
/// Size limit of an address in a [`PeerEntry`]: 256 bytes for the registered address and 57 for
/// `/p2p/…`, rounded up. A node ignores longer addresses.
pub const MAX_PEER_ADDRESS_BYTES: usize = 320;
/// Size limit of a signed [`Directive::Peers`] in JSON. Each address takes 3 more bytes for its
/// quotes and comma, the rest of an entry 128 bytes, and the rest of the directive 4 KiB.
pub const MAX_PEERS_DIRECTIVE_BYTES: usize =
    MAX_LISTED_PEERS * (MAX_PEER_ADDRESSES * (MAX_PEER_ADDRESS_BYTES + 3) + 128) + (4 << 10);

/// Size limit of [`SignedDirective::owner_change_records`] in borsh: enough for a few hundred changes of a
/// small consortium. JSON takes up to four times as many bytes.
pub const MAX_OWNER_CHANGES_BYTES: usize = 320 << 10;
/// The highest number that a node may report for its last directive. The registry continues to
/// count from the reported number, and this limit keeps that count far from overflow.
pub const MAX_DIRECTIVE_NUMBER: u64 = 1 << 62;

/// Returns the path and query with which a node opens its control stream. The request's signature
/// covers both.
///
/// `after` is the number of the last directive that the node accepted. The registry needs it
/// because its store may be an older copy, and the node would ignore directives with lower numbers.
pub fn control_path(after: u64) -> String {
    format!("/control?after={after}")
}

/// A directive with its number and the authority's signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedDirective {
    /// Chain id; 0 before the genesis is formed.
    pub chain_id: u64,
    /// Key of the node to which the directive is addressed.
    #[serde(rename = "to")]
    pub recipient_key: PublicKey,
    /// Sequence number, which also grows across restarts. A node accepts a directive only if its
    /// number is above that of the last one.
    #[serde(rename = "number")]
    pub sequence_number: u64,
    /// The directive.
    pub directive: Directive,
    /// The authority's signature.
    pub signature: Signature,
    /// The appointment of the authority key that signed, unless the genesis names that key.
    #[serde(
        rename = "appointment",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub signer_appointment: Option<Box<Appointment>>,
    /// Sent with a list of peers: the records that changed the owners, which a syncing node needs
    /// to verify the appointment.
    #[serde(
        rename = "owner_changes",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub owner_change_records: Vec<SignedRecord>,
}

impl SignedDirective {
    /// Returns what the authority signs, in its long or its [short form](crate::short_form).
    pub fn signable(&self) -> SignableMessage {
        SignableMessage {
            subject: SignedMessageSubject::Directive(self.chain_id),
            epoch_or_directive_number: self.sequence_number,
            full_signing_payload: self.sign_bytes(),
        }
    }

    /// Returns a message of at least `size` bytes, to test whether an external signer accepts
    /// messages of that size. Its kind is that of no directive, so its signature cannot be misused.
    pub fn probe_bytes(size: usize) -> Vec<u8> {
        // Imitate the start of a signed directive: chain id, addressee, number and enum tag. No
        // directive has the tag `u8::MAX`.
        let header = (0_u64, PublicKey([0; 32]), 0_u64, u8::MAX);
        let mut bytes = sign_bytes(domain::DIRECTIVE, &header);
        bytes.resize(size.max(bytes.len()), 0);
        bytes
    }

    /// Returns the long form of what the authority signs.
    pub fn sign_bytes(&self) -> Vec<u8> {
        let content = (
            self.chain_id,
            &self.recipient_key,
            self.sequence_number,
            &self.directive,
        );
        sign_bytes(domain::DIRECTIVE, &content)
    }

    /// Returns a directive that is still to be signed.
    pub fn unsigned(chain_id: u64, to: PublicKey, number: u64, directive: Directive) -> Self {
        Self {
            chain_id,
            recipient_key: to,
            sequence_number: number,
            directive,
            signature: Signature::MISSING,
            signer_appointment: None,
            owner_change_records: Vec::new(),
        }
    }

    /// Creates a directive and signs it with the authority key.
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

/// Body of `POST /control/answers`: the result of a directive. The node signs the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ControlAnswer {
    /// Label of the node. It must belong to the key that signed the request.
    pub node_id: NodeId,
    /// Number of the directive that is answered.
    #[serde(rename = "number")]
    pub directive_number: u64,
    /// Why the directive was not carried out; absent when it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Notice>,
    /// The node's state in the recovery, if the directive was part of one.
    #[serde(rename = "recovery", default, skip_serializing_if = "Option::is_none")]
    pub recovery_answer: Option<Box<RecoveryAnswer>>,
}

/// A node's state in a recovery, which the registry's store may lack, and the node's answer to the
/// directive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryAnswer {
    /// The newest start of a registry that was introduced to the node by [`Directive::Meet`].
    #[serde(rename = "met")]
    pub newest_registry_start: Option<RegistryStart>,
    /// Generation of the authority key under which the node met that start.
    #[serde(rename = "generation", default)]
    pub authority_generation: u64,
    /// The highest ballot that the node has answered.
    #[serde(rename = "promised")]
    pub promised_ballot: Option<Ballot>,
    /// The node has irreversibly stopped voting in this epoch and all earlier ones.
    #[serde(rename = "sealed")]
    pub sealed_epoch: Option<Epoch>,
    /// The staged draft, with the ballot of the directive under which the node staged it.
    #[serde(rename = "staged")]
    pub staged_draft: Option<StagedRecoveryDraft>,
    /// The record of the newest epoch that the node knows, if that epoch is newer than the one in
    /// the directive.
    #[serde(rename = "record")]
    pub newer_epoch_record: Option<Box<SignedRecord>>,
    /// Answer to [`Directive::Successor`]: the requested record.
    #[serde(rename = "successor", default, skip_serializing_if = "Option::is_none")]
    pub successor_record: Option<Box<SignedRecord>>,
    /// Answer to [`Directive::SealPreview`]: the statement that the node would make.
    #[serde(rename = "survey")]
    pub seal_preview: Option<Box<SealPreview>>,
    /// Answer to [`Directive::Seal`]: the node's statement.
    #[serde(rename = "statement")]
    pub seal_statement: Option<Box<SignedSealStatement>>,
    /// Sent with `seal_preview` or `statement`: the planned record in the block that the node is
    /// locked on.
    #[serde(rename = "locked", default, skip_serializing_if = "Option::is_none")]
    pub record_in_locked_block: Option<Box<SignedRecord>>,
    /// Answer to [`Directive::Stage`]: the node has staged the draft.
    #[serde(rename = "acknowledgement")]
    pub draft_acknowledgement: Option<DraftAcknowledgement>,
}

/// The draft of a recovery record that a node has stored durably.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = StagedDraft)]
pub struct StagedRecoveryDraft {
    /// The ballot under which the node staged the draft.
    pub ballot: Ballot,
    /// The draft.
    pub draft: Box<EpochRecord>,
}

/// The statement that a node would make, and whether the node would seal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SealPreview {
    /// The answer to [`Directive::Seal`], unsigned.
    pub statement: SealStatement,
    /// Why the node would refuse to seal now: as far as it can see, the chain is still alive.
    #[serde(rename = "veto")]
    pub seal_refusal_reason: Option<Notice>,
}

#[cfg(test)]
mod tests;
