//! Votes, proposals, and the proof of a lock, as used in consensus and in a recovery.

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    certificate::{CertificateError, VoteKind, verify_quorum, vote_sign_bytes},
    crypto::{PublicKey, Signature, domain, sign_bytes},
    ids::{ChainRef, Epoch, Hash, Height, Round},
    membership::ValidatorSet,
};

/// A validator's prevote or precommit, without its signature.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    ToSchema,
)]
pub struct Vote {
    /// Epoch of the voter.
    pub epoch: Epoch,
    /// Height voted on.
    pub height: Height,
    /// Round voted in.
    pub round: Round,
    /// Prevote or precommit.
    pub kind: VoteKind,
    /// Block voted for; `None` is a vote for nil.
    #[serde(rename = "block")]
    pub block_hash: Option<Hash>,
    /// The voter.
    pub validator: PublicKey,
}

impl Vote {
    /// Returns the bytes that the validator signs.
    pub fn sign_bytes(&self, chain: &ChainRef) -> Vec<u8> {
        vote_sign_bytes(
            chain,
            self.epoch,
            self.height,
            self.round,
            self.kind,
            self.block_hash,
        )
    }

    /// Returns a key that sorts one validator's votes in the order in which it signs them. The
    /// epoch comes first, because a forced recovery may continue the chain from a lower height.
    pub fn signing_order(&self) -> (Epoch, Height, Round, VoteKind) {
        (self.epoch, self.height, self.round, self.kind)
    }

    /// Returns the step of the protocol that this vote belongs to, ordered by height. The validity
    /// of recovery records depends on this order, so it cannot change.
    pub fn position(&self) -> (Height, Epoch, Round, VoteKind) {
        (self.height, self.epoch, self.round, self.kind)
    }
}

/// A vote with its signature.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    ToSchema,
)]
pub struct SignedVote {
    /// The signed vote.
    pub vote: Vote,
    /// Signature of [`Vote::validator`] over [`Vote::sign_bytes`].
    pub signature: Signature,
}

impl SignedVote {
    /// Returns whether the signature is the voter's.
    pub fn verify(&self, chain: &ChainRef) -> bool {
        self.vote
            .validator
            .verify(&self.vote.sign_bytes(chain), &self.signature)
    }
}

/// Proposal of one block for one round.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    ToSchema,
)]
pub struct Proposal {
    /// Epoch of the proposer.
    pub epoch: Epoch,
    /// Height of the block.
    pub height: Height,
    /// Round in which the block is proposed.
    pub round: Round,
    /// Hash of the block.
    #[serde(rename = "block")]
    pub block_hash: Hash,
    /// Earlier round in which the block got a quorum of prevotes, when it is proposed again.
    pub valid_round: Option<Round>,
    /// The proposer.
    pub proposer: PublicKey,
}

impl Proposal {
    /// Returns the bytes that the proposer signs.
    pub fn sign_bytes(&self, chain: &ChainRef) -> Vec<u8> {
        sign_bytes(
            domain::PROPOSAL,
            &(
                chain,
                self.epoch,
                self.height,
                self.round,
                self.block_hash,
                self.valid_round,
            ),
        )
    }
}

/// A proposal with its signature.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    ToSchema,
)]
pub struct SignedProposal {
    /// The signed proposal.
    pub proposal: Proposal,
    /// Signature of [`Proposal::proposer`] over [`Proposal::sign_bytes`].
    pub signature: Signature,
}

impl SignedProposal {
    /// Returns whether the signature is the proposer's.
    pub fn verify(&self, chain: &ChainRef) -> bool {
        self.proposal
            .proposer
            .verify(&self.proposal.sign_bytes(chain), &self.signature)
    }
}

/// Prevotes of one round for one block by a quorum: the proof of a lock.
#[derive(
    Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, Serialize, Deserialize, ToSchema,
)]
pub struct PolkaCertificate {
    /// Epoch of the voters.
    pub epoch: Epoch,
    /// Height voted on.
    pub height: Height,
    /// Round voted in.
    pub round: Round,
    /// Block voted for.
    #[serde(rename = "block")]
    pub block_hash: Hash,
    /// Voters with their prevote signatures.
    pub signatures: Vec<(PublicKey, Signature)>,
}

impl PolkaCertificate {
    /// Checks that a quorum of `validators` prevoted this block in this round.
    ///
    /// # Errors
    /// The first fault found.
    pub fn verify(
        &self,
        chain: &ChainRef,
        validators: &ValidatorSet,
    ) -> Result<(), CertificateError> {
        verify_quorum(
            &self.signatures,
            (self.epoch, self.height, self.round, self.block_hash),
            VoteKind::Prevote,
            chain,
            validators,
        )
    }
}
