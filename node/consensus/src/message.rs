//! Messages between validators, and their wire format.
//!
//! An encoded message is a version byte followed by borsh. The chain and the epoch are part of the
//! signed bytes ([`Vote::sign_bytes`] and [`Proposal::sign_bytes`]). The chain itself is not
//! transmitted, because the gossip topic already names it.
//!
//! Every message that a node sends has a new [`Message::gossip_dedup_nonce`] number. Gossipsub drops bytes that
//! it has seen before, so without this number a repeated vote would never reach its receivers.

use std::fmt;

use axolotl_common::{
    CommitCertificate, Epoch, Hash, Height, PublicKey, Round, Signature, VoteKind,
    membership::MAX_MEMBERS,
};
pub use axolotl_common::{
    limits::MAX_MESSAGE_OVERHEAD,
    votes::{PolkaCertificate, Proposal, SignedProposal, SignedVote, Vote},
};
use borsh::{
    BorshDeserialize, BorshSerialize,
    io::{Read, Write},
};
use bytes::Bytes;

/// First byte of every message.
pub const WIRE_VERSION: u8 = 1;
/// Number of first bytes above [`WIRE_VERSION`] that are reserved for newer releases. Any other
/// first byte is invalid. The highest two are in use, for heartbeats and for the engine's previews.
const RESERVED_VERSIONS: u8 = 14;

/// What a [`RoundCertificate`] proves, and what its receiver does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
#[borsh(use_discriminant = true)]
#[repr(u8)]
pub enum RoundCertificateKind {
    /// More validators than can be Byzantine have voted in the certificate's round, so the receiver
    /// skips to that round.
    Skip = 0,
    /// A quorum has precommitted in the certificate's round, for any values, so the receiver enters
    /// the next round after its precommit timeout.
    Precommit = 1,
}

/// One vote of a [`RoundCertificate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct RoundSignature {
    /// Prevote or precommit.
    pub kind: VoteKind,
    /// The block that was voted for; `None` for nil.
    pub block_hash: Option<Hash>,
    pub validator: PublicKey,
    pub signature: Signature,
}

/// Votes that allow a node in an earlier round to catch up with the voters.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct RoundCertificate {
    /// Epoch of the voters.
    pub epoch: Epoch,
    /// Height voted on.
    pub height: Height,
    /// Round voted in.
    pub round: Round,
    /// What the certificate proves.
    pub kind: RoundCertificateKind,
    /// The votes, one per voter.
    pub signatures: Vec<RoundSignature>,
}

impl RoundCertificate {
    /// Returns the vote behind one of the certificate's signatures.
    pub fn vote(&self, signature: &RoundSignature) -> SignedVote {
        SignedVote {
            vote: Vote {
                epoch: self.epoch,
                height: self.height,
                round: self.round,
                kind: signature.kind,
                block_hash: signature.block_hash,
                validator: signature.validator,
            },
            signature: signature.signature,
        }
    }
}

/// Contents of a message.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
#[borsh(use_discriminant = false)]
pub enum Payload {
    /// A vote.
    Vote(SignedVote),
    /// A proposal with the bytes of its block.
    Proposal {
        /// The signed proposal.
        proposal: SignedProposal,
        /// The encoded block.
        #[borsh(serialize_with = "write_bytes", deserialize_with = "read_bytes")]
        block: Bytes,
    },
    /// A proof-of-lock, also called a polka: a quorum of prevotes for one block.
    Polka(PolkaCertificate),
    /// The votes that made the sender enter its round.
    Round(RoundCertificate),
    /// The commit certificate of a block, sent in answer to a node that still votes at that height.
    Decided(CommitCertificate),
}

fn write_bytes<W: Write>(bytes: &Bytes, writer: &mut W) -> Result<(), borsh::io::Error> {
    bytes.as_ref().serialize(writer)
}

fn read_bytes<R: Read>(reader: &mut R) -> Result<Bytes, borsh::io::Error> {
    Vec::deserialize_reader(reader).map(Bytes::from)
}

/// Kind of a message, for logs and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MessageKind {
    /// A [`Payload::Vote`] with a prevote.
    Prevote,
    /// A [`Payload::Vote`] with a precommit.
    Precommit,
    /// [`Payload::Proposal`].
    Proposal,
    /// [`Payload::Polka`].
    Polka,
    /// [`Payload::Round`].
    Round,
    /// [`Payload::Decided`].
    Decided,
}

impl MessageKind {
    /// Returns the label in metrics.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Prevote => "prevote",
            Self::Precommit => "precommit",
            Self::Proposal => "proposal",
            Self::Polka => "polka",
            Self::Round => "round",
            Self::Decided => "decided",
        }
    }
}

impl fmt::Display for MessageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

/// A message between validators. Nodes that forward it do not need to interpret it.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Message {
    /// The copy number, which keeps gossip from dropping a repetition as a duplicate. It differs
    /// between any two messages that one node sends, also across restarts, and is not signed.
    pub gossip_dedup_nonce: u64,
    /// The vote, proposal or certificate.
    pub payload: Payload,
}

/// Why a message or a log record could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are longer than any message may be.
    #[error("{length} bytes, at most {limit} are allowed")]
    TooLong {
        /// The actual length, in bytes.
        length: usize,
        /// The maximum length, in bytes.
        limit: usize,
    },
    /// The first byte is missing, or is not the supported version.
    #[error("not of version {expected}")]
    Version {
        /// The supported version.
        expected: u8,
    },
    /// The bytes are not the borsh encoding of a message.
    #[error("malformed: {detail}")]
    Malformed {
        /// The decoder's error message.
        detail: String,
    },
    /// The named field is outside its bounds.
    #[error("{0} is out of bounds")]
    OutOfBounds(&'static str),
}

impl DecodeError {
    pub(crate) fn malformed(error: borsh::io::Error) -> Self {
        Self::Malformed {
            detail: error.to_string(),
        }
    }
}

impl Message {
    /// Returns the wire format.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![WIRE_VERSION];
        self.serialize(&mut bytes)
            .expect("writing to a Vec does not fail");
        bytes
    }

    /// Reads the wire format. Checks the format and the bounds of fields, but no signature.
    ///
    /// # Errors
    /// Fails if the bytes are not exactly one message within its bounds.
    pub fn decode(bytes: &[u8], max_block_bytes: usize) -> Result<Self, DecodeError> {
        let limit = max_block_bytes.saturating_add(MAX_MESSAGE_OVERHEAD);
        if bytes.len() > limit {
            return Err(DecodeError::TooLong {
                length: bytes.len(),
                limit,
            });
        }

        let body = strip_version(bytes, WIRE_VERSION)?;
        let message: Self = borsh::from_slice(body).map_err(DecodeError::malformed)?;
        message.check_bounds(max_block_bytes)?;
        Ok(message)
    }

    /// Returns whether undecodable bytes start with a version that is reserved for newer releases.
    /// The sender of such a message must not be penalised.
    pub fn is_of_newer_release(bytes: &[u8]) -> bool {
        let reserved = WIRE_VERSION + 1..=WIRE_VERSION + RESERVED_VERSIONS;
        bytes
            .first()
            .is_some_and(|version| reserved.contains(version))
    }

    /// Checks the size of the block, the valid round of a proposal, and the number of signatures.
    fn check_bounds(&self, max_block_bytes: usize) -> Result<(), DecodeError> {
        let signature_count = match &self.payload {
            Payload::Vote(_) => 1,
            Payload::Proposal { proposal, block } => {
                if block.len() > max_block_bytes {
                    return Err(DecodeError::OutOfBounds("length of the block"));
                }

                // A proposal can only refer to prevotes of an earlier round.
                let valid_round = proposal.proposal.valid_round;
                if valid_round.is_some_and(|valid| valid >= proposal.proposal.round) {
                    return Err(DecodeError::OutOfBounds("valid round of the proposal"));
                }
                1
            }
            Payload::Polka(certificate) => certificate.signatures.len(),
            Payload::Round(certificate) => certificate.signatures.len(),
            Payload::Decided(certificate) => certificate.signatures.len(),
        };

        if signature_count > MAX_MEMBERS {
            return Err(DecodeError::OutOfBounds("number of signatures"));
        }
        Ok(())
    }

    /// Returns the epoch that the message names.
    pub fn epoch(&self) -> Epoch {
        match &self.payload {
            Payload::Vote(vote) => vote.vote.epoch,
            Payload::Proposal { proposal, .. } => proposal.proposal.epoch,
            Payload::Polka(certificate) => certificate.epoch,
            Payload::Round(certificate) => certificate.epoch,
            Payload::Decided(certificate) => certificate.epoch,
        }
    }

    /// Returns the height that the message is about.
    pub fn height(&self) -> Height {
        match &self.payload {
            Payload::Vote(vote) => vote.vote.height,
            Payload::Proposal { proposal, .. } => proposal.proposal.height,
            Payload::Polka(certificate) => certificate.height,
            Payload::Round(certificate) => certificate.height,
            Payload::Decided(certificate) => certificate.height,
        }
    }

    /// Returns the round that the message is about.
    pub fn round(&self) -> Round {
        match &self.payload {
            Payload::Vote(vote) => vote.vote.round,
            Payload::Proposal { proposal, .. } => proposal.proposal.round,
            Payload::Polka(certificate) => certificate.round,
            Payload::Round(certificate) => certificate.round,
            Payload::Decided(certificate) => certificate.round,
        }
    }

    /// Returns the kind, for logs and metrics.
    pub fn kind(&self) -> MessageKind {
        match &self.payload {
            Payload::Vote(vote) => match vote.vote.kind {
                VoteKind::Prevote => MessageKind::Prevote,
                VoteKind::Precommit => MessageKind::Precommit,
            },
            Payload::Proposal { .. } => MessageKind::Proposal,
            Payload::Polka(_) => MessageKind::Polka,
            Payload::Round(_) => MessageKind::Round,
            Payload::Decided(_) => MessageKind::Decided,
        }
    }

    /// Returns the signer of a vote or proposal. A certificate has many signers, and no author.
    pub fn author(&self) -> Option<&PublicKey> {
        match &self.payload {
            Payload::Vote(vote) => Some(&vote.vote.validator),
            Payload::Proposal { proposal, .. } => Some(&proposal.proposal.proposer),
            Payload::Polka(_) | Payload::Round(_) | Payload::Decided(_) => None,
        }
    }
}

/// Returns the bytes after the first one, if the first one is the expected version.
pub(crate) fn strip_version(bytes: &[u8], expected: u8) -> Result<&[u8], DecodeError> {
    match bytes.split_first() {
        Some((version, body)) if *version == expected => Ok(body),
        _ => Err(DecodeError::Version { expected }),
    }
}
