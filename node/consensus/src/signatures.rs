//! Signs this node's votes and proposals, and verifies those of others.
//!
//! A *statement* is a proposal, a prevote or a precommit. Its *position* is its epoch, height,
//! round and kind.
//!
//! The [`ConsensusSigner`] and its [`DoubleSignGuard`] are a second line of defence against double
//! signing. Whatever the consensus core asks for, the key never signs two different statements for
//! one position, and signs nothing new at or below the highest position at which it has signed.

use std::collections::BTreeMap;

use axolotl_common::{
    ChainRef, Epoch, Hash, Height, KeyPair, PublicKey, Round, Signature, VoteKind,
};

use crate::{
    log_record::LogEntry,
    message::{Proposal, SignedProposal, SignedVote, Vote},
    mutant,
};

/// For how many rounds of one height the guard remembers this node's statements. Nothing is signed
/// for a round that it has forgotten.
const MAX_GUARDED_ROUNDS: usize = 1_024;

/// The kinds of statement, in the order in which a round produces them. A validator signs at most
/// one of each kind in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SignedMessageKind {
    Proposal,
    Prevote,
    Precommit,
}

impl From<VoteKind> for SignedMessageKind {
    fn from(kind: VoteKind) -> Self {
        match kind {
            VoteKind::Prevote => Self::Prevote,
            VoteKind::Precommit => Self::Precommit,
        }
    }
}

/// The position of a statement. The order of the fields makes the derived ordering the one in which
/// a correct validator signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SigningPosition {
    epoch: Epoch,
    height: Height,
    round: Round,
    kind: SignedMessageKind,
}

impl SigningPosition {
    fn of_vote(vote: &Vote) -> Self {
        Self {
            epoch: vote.epoch,
            height: vote.height,
            round: vote.round,
            kind: vote.kind.into(),
        }
    }

    fn of_proposal(proposal: &Proposal) -> Self {
        Self::of_proposal_in(proposal.epoch, proposal.height, proposal.round)
    }

    fn of_proposal_in(epoch: Epoch, height: Height, round: Round) -> Self {
        Self {
            epoch,
            height,
            round,
            kind: SignedMessageKind::Proposal,
        }
    }
}

/// The statements that this node has signed at the current height and epoch.
#[derive(Debug, Default)]
struct DoubleSignGuard {
    /// The SHA-256 digest of each signed message, by round and kind.
    digests_by_round: BTreeMap<Round, BTreeMap<SignedMessageKind, Hash>>,
}

impl DoubleSignGuard {
    /// Records a vote or proposal that is about to be signed. Returns `false` if it contradicts an
    /// earlier one, or if its round is so old that the earlier ones have been forgotten.
    fn admit(&mut self, round: Round, kind: SignedMessageKind, message: &[u8]) -> bool {
        let is_full = self.digests_by_round.len() >= MAX_GUARDED_ROUNDS;
        let lowest_round = self
            .digests_by_round
            .first_key_value()
            .map(|(round, _)| *round);
        if is_full && lowest_round.is_some_and(|lowest| round < lowest) {
            return false;
        }

        // Remember only the first message of each kind in a round. A later one must be identical.
        let digest = Hash::sha256(message);
        let digests_of_round = self.digests_by_round.entry(round).or_default();
        let first_digest = *digests_of_round.entry(kind).or_insert(digest);

        if self.digests_by_round.len() > MAX_GUARDED_ROUNDS {
            self.digests_by_round.pop_first();
        }

        first_digest == digest
    }

    /// Returns the digest of the statement that this node has signed for this round and kind.
    fn signed_digest(&self, round: Round, kind: SignedMessageKind) -> Option<&Hash> {
        self.digests_by_round.get(&round)?.get(&kind)
    }
}

/// The error for a statement that would contradict one that this node has already signed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("would sign a second {message_kind} at height {height}, round {round}")]
pub struct DoubleSignError {
    /// Either "proposal" or "vote".
    message_kind: &'static str,
    height: u64,
    round: Round,
}

/// This node's key, together with the record of what it has signed.
#[derive(Debug)]
pub(crate) struct ConsensusSigner {
    chain: ChainRef,
    key: KeyPair,
    own_key: PublicKey,
    double_sign_guard: DoubleSignGuard,
    /// The highest position at which this key has signed, in this process or according to the log.
    highest_signed: Option<SigningPosition>,
}

impl ConsensusSigner {
    pub(crate) fn new(chain: ChainRef, key: KeyPair) -> Self {
        let public_key = key.public();
        Self {
            chain,
            key,
            own_key: public_key,
            double_sign_guard: DoubleSignGuard::default(),
            highest_signed: None,
        }
    }

    /// Returns this node's public key.
    pub(crate) fn public_key(&self) -> PublicKey {
        self.own_key
    }

    /// Forgets the statements of the previous height. The highest signed position is kept, so that
    /// nothing more can be signed below it.
    pub(crate) fn reset_for_new_height(&mut self) {
        self.double_sign_guard = DoubleSignGuard::default();
    }

    /// Records one of this node's votes while the log of the current height is replayed. Returns
    /// `false` if the guard refuses it, which means that the log contradicts itself.
    pub(crate) fn restore_vote(&mut self, vote: &Vote) -> bool {
        let message = vote.sign_bytes(&self.chain);
        self.double_sign_guard
            .admit(vote.round, vote.kind.into(), &message)
    }

    /// Records one of this node's proposals, as [`Self::restore_vote`] does a vote.
    pub(crate) fn restore_proposal(&mut self, proposal: &Proposal) -> bool {
        let message = proposal.sign_bytes(&self.chain);
        self.double_sign_guard
            .admit(proposal.round, SignedMessageKind::Proposal, &message)
    }

    /// Returns whether this node remembers signing exactly this vote at the current height.
    pub(crate) fn has_signed_vote(&self, vote: &Vote) -> bool {
        let message = vote.sign_bytes(&self.chain);
        self.double_sign_guard
            .signed_digest(vote.round, vote.kind.into())
            .is_some_and(|digest| *digest == Hash::sha256(&message))
    }

    /// Raises the highest signed position to that of a log entry, if this node signed the entry.
    /// The entry may be of any height.
    pub(crate) fn note_logged(&mut self, entry: &LogEntry) {
        let position = match entry {
            LogEntry::Vote(signed) if signed.vote.validator == self.own_key => {
                SigningPosition::of_vote(&signed.vote)
            }
            LogEntry::Proposal(signed) if signed.proposal.proposer == self.own_key => {
                SigningPosition::of_proposal(&signed.proposal)
            }
            _ => return,
        };
        self.raise_highest_signed(position);
    }

    /// Refuses any new proposal in round 0 of this height, as if the key had already signed one.
    /// A damaged log may have lost such a proposal, and the amnesia check finds only lost votes.
    pub(crate) fn forbid_round_zero_proposal(&mut self, (epoch, height): (Epoch, Height)) {
        self.raise_highest_signed(SigningPosition::of_proposal_in(epoch, height, Round(0)));
    }

    fn raise_highest_signed(&mut self, position: SigningPosition) {
        self.highest_signed = self.highest_signed.max(Some(position));
    }

    /// Returns whether it is too late to sign a proposal for this round.
    pub(crate) fn is_too_late_to_propose(
        &self,
        epoch: Epoch,
        height: Height,
        round: Round,
    ) -> bool {
        self.is_too_late(SigningPosition::of_proposal_in(epoch, height, round))
    }

    /// Returns whether the key has already reached this position, and the guard has no statement
    /// there with which to compare a new one. Signing could then contradict a forgotten statement.
    fn is_too_late(&self, position: SigningPosition) -> bool {
        let is_above_all_signed = Some(position) > self.highest_signed;
        if is_above_all_signed || mutant!(SignedBelowLog) {
            return false;
        }

        self.double_sign_guard
            .signed_digest(position.round, position.kind)
            .is_none()
    }

    /// Signs a statement, or returns `None` if it is too late for its position. Every vote and
    /// proposal is signed here, so that none bypasses the guard.
    fn sign(
        &mut self,
        position: SigningPosition,
        message: &[u8],
    ) -> Result<Option<Signature>, DoubleSignError> {
        if self.is_too_late(position) {
            return Ok(None);
        }

        if !self
            .double_sign_guard
            .admit(position.round, position.kind, message)
        {
            let statement_name = match position.kind {
                SignedMessageKind::Proposal => "proposal",
                SignedMessageKind::Prevote | SignedMessageKind::Precommit => "vote",
            };
            return Err(DoubleSignError {
                message_kind: statement_name,
                height: position.height.0,
                round: position.round,
            });
        }

        self.raise_highest_signed(position);
        Ok(Some(self.key.sign(message)))
    }

    /// Signs a vote, or returns `None` if it is too late for its position.
    pub(crate) fn sign_vote(&mut self, vote: Vote) -> Result<Option<SignedVote>, DoubleSignError> {
        let message = vote.sign_bytes(&self.chain);
        let signature = self.sign(SigningPosition::of_vote(&vote), &message)?;
        Ok(signature.map(|signature| SignedVote { vote, signature }))
    }

    /// Signs a proposal, or returns `None` if it is too late for its position.
    pub(crate) fn sign_proposal(
        &mut self,
        proposal: Proposal,
    ) -> Result<Option<SignedProposal>, DoubleSignError> {
        let message = proposal.sign_bytes(&self.chain);
        let signature = self.sign(SigningPosition::of_proposal(&proposal), &message)?;
        Ok(signature.map(|signature| SignedProposal {
            proposal,
            signature,
        }))
    }

    /// Returns whether the vote is signed by the key that it names. Does not check membership.
    pub(crate) fn verify_vote(&self, signed: &SignedVote) -> bool {
        let message = signed.vote.sign_bytes(&self.chain);
        signed.vote.validator.verify(&message, &signed.signature)
    }

    /// Returns whether the proposal is signed by the key that it names. Does not check that this
    /// key is the round's proposer.
    pub(crate) fn verify_proposal(&self, signed: &SignedProposal) -> bool {
        let message = signed.proposal.sign_bytes(&self.chain);
        signed.proposal.proposer.verify(&message, &signed.signature)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{chain, key};

    fn vote(round: u32, block: Option<Hash>) -> Vote {
        Vote {
            epoch: Epoch(0),
            height: Height(5),
            round: Round(round),
            kind: VoteKind::Prevote,
            block_hash: block,
            validator: key(1).public(),
        }
    }

    #[test]
    fn a_conflicting_second_vote_in_one_round_is_refused() {
        let mut signer = ConsensusSigner::new(chain(), key(1));
        let (a, b) = (Some(Hash([1; 32])), Some(Hash([2; 32])));
        let first = signer.sign_vote(vote(0, a)).unwrap();
        assert_eq!(
            signer.sign_vote(vote(0, a)).unwrap(),
            first,
            "the same again"
        );
        assert!(signer.sign_vote(vote(0, b)).is_err(), "another block");
        assert!(signer.sign_vote(vote(0, None)).is_err(), "nil");
        assert!(
            signer.sign_vote(vote(1, b)).unwrap().is_some(),
            "another round"
        );
        assert!(signer.has_signed_vote(&vote(0, a)) && !signer.has_signed_vote(&vote(0, b)));
        signer.reset_for_new_height();
        assert!(signer.restore_vote(&vote(0, b)));
        assert!(signer.sign_vote(vote(0, a)).is_err(), "the log said b");
    }

    #[test]
    fn the_signer_forgets_its_oldest_rounds_and_then_refuses_to_sign_in_them() {
        let mut signer = ConsensusSigner::new(chain(), key(1));
        for round in 0..2 * u32::try_from(MAX_GUARDED_ROUNDS).unwrap() {
            assert!(signer.sign_vote(vote(round, None)).unwrap().is_some());
        }
        assert_eq!(
            signer.double_sign_guard.digests_by_round.len(),
            MAX_GUARDED_ROUNDS
        );
        assert_eq!(
            signer.sign_vote(vote(3, None)),
            Ok(None),
            "a forgotten round"
        );
    }

    #[test]
    fn no_new_vote_is_signed_at_or_below_the_highest_logged_vote() {
        let logged = ConsensusSigner::new(chain(), key(1))
            .sign_vote(vote(2, None))
            .unwrap()
            .unwrap();
        for (epoch, height, round, is_signed) in [
            (0, 4, 9, false),
            (0, 5, 1, false),
            (0, 5, 2, false),
            (0, 5, 3, true),
            (1, 2, 0, true),
        ] {
            let mut signer = ConsensusSigner::new(chain(), key(1));
            signer.note_logged(&LogEntry::Vote(logged));
            let next = Vote {
                epoch: Epoch(epoch),
                height: Height(height),
                ..vote(round, Some(Hash([1; 32])))
            };
            assert_eq!(
                signer.sign_vote(next).unwrap().is_some(),
                is_signed,
                "{next:?}"
            );
        }
    }
}
