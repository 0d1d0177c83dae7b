//! Signing and verifying.
//!
//! [`SigningGuard`] is a second line of defence behind the core: whatever the core asks for, this key never signs two
//! different statements for one place in the protocol, and nothing new below the highest place at which it has signed.

use std::collections::BTreeMap;

use axolotl_common::{
    ChainRef, Epoch, Hash, Height, KeyPair, PublicKey, Round, Signature, VoteKind,
};

use crate::{
    log_record::LogEntry,
    message::{Proposal, SignedProposal, SignedVote, Vote},
    mutant,
};

/// Rounds of one height for which own statements are remembered; for older rounds nothing is signed.
const MAX_GUARDED_ROUNDS: usize = 1_024;

/// Places in which a validator makes one statement per round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Proposal,
    Prevote,
    Precommit,
}

impl From<VoteKind> for Place {
    fn from(kind: VoteKind) -> Self {
        match kind {
            VoteKind::Prevote => Self::Prevote,
            VoteKind::Precommit => Self::Precommit,
        }
    }
}

/// Orders the statements of one key.
type Position = (Epoch, Height, Round, Place);

fn of_vote(vote: &Vote) -> Position {
    (vote.epoch, vote.height, vote.round, vote.kind.into())
}

fn of_proposal(proposal: &Proposal) -> Position {
    (
        proposal.epoch,
        proposal.height,
        proposal.round,
        Place::Proposal,
    )
}

/// Statements that this node has signed at the present height and epoch.
#[derive(Debug, Default)]
struct SigningGuard {
    rounds: BTreeMap<Round, BTreeMap<Place, Hash>>,
}

impl SigningGuard {
    /// Records a statement; returns `false` when it contradicts an earlier one.
    fn admit(&mut self, round: Round, place: Place, message: &[u8]) -> bool {
        let lowest = self.rounds.first_key_value().map(|(round, _)| *round);
        if self.rounds.len() >= MAX_GUARDED_ROUNDS && lowest.is_some_and(|lowest| round < lowest) {
            return false;
        }
        let digest = Hash::sha256(message);
        let places = self.rounds.entry(round).or_default();
        let good = *places.entry(place).or_insert(digest) == digest;
        if self.rounds.len() > MAX_GUARDED_ROUNDS {
            self.rounds.pop_first();
        }
        good
    }

    fn has(&self, round: Round, place: Place) -> bool {
        self.rounds
            .get(&round)
            .is_some_and(|places| places.contains_key(&place))
    }

    fn knows(&self, round: Round, place: Place, message: &[u8]) -> bool {
        self.rounds
            .get(&round)
            .and_then(|places| places.get(&place))
            .is_some_and(|digest| *digest == Hash::sha256(message))
    }
}

/// A statement with which this node would contradict itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("would sign a second {what} at height {height}, round {round}")]
pub struct Contradiction {
    what: &'static str,
    height: u64,
    round: Round,
}

/// The key of this node, and what it has signed.
#[derive(Debug)]
pub(crate) struct Signer {
    chain: ChainRef,
    key: KeyPair,
    me: PublicKey,
    guard: SigningGuard,
    /// The highest statement of this key, in this process or in its log.
    highest: Option<Position>,
}

impl Signer {
    pub(crate) fn new(chain: ChainRef, key: KeyPair) -> Self {
        let me = key.public();
        Self {
            chain,
            key,
            me,
            guard: SigningGuard::default(),
            highest: None,
        }
    }

    pub(crate) fn me(&self) -> PublicKey {
        self.me
    }

    /// Drops the statements of the previous height.
    pub(crate) fn next_height(&mut self) {
        self.guard = SigningGuard::default();
    }

    /// Records a statement of this node from the log.
    pub(crate) fn restore_vote(&mut self, vote: &Vote) -> bool {
        let message = vote.sign_bytes(&self.chain);
        self.guard.admit(vote.round, vote.kind.into(), &message)
    }

    /// Records a statement of this node from the log.
    pub(crate) fn restore_proposal(&mut self, proposal: &Proposal) -> bool {
        let message = proposal.sign_bytes(&self.chain);
        self.guard.admit(proposal.round, Place::Proposal, &message)
    }

    /// Returns whether this node knows that it signed this vote.
    pub(crate) fn signed_vote(&self, vote: &Vote) -> bool {
        let message = vote.sign_bytes(&self.chain);
        self.guard.knows(vote.round, vote.kind.into(), &message)
    }

    /// Notes an entry of the log, of any height.
    pub(crate) fn note_logged(&mut self, entry: &LogEntry) {
        let position = match entry {
            LogEntry::Vote(signed) if signed.vote.validator == self.me => of_vote(&signed.vote),
            LogEntry::Proposal(signed) if signed.proposal.proposer == self.me => {
                of_proposal(&signed.proposal)
            }
            _ => return,
        };
        self.highest = self.highest.max(Some(position));
    }

    /// Assumes that this key has proposed in the first round of a height.
    pub(crate) fn forgo_first_proposal(&mut self, (epoch, height): (Epoch, Height)) {
        self.highest = self
            .highest
            .max(Some((epoch, height, Round(0), Place::Proposal)));
    }

    /// Whether a proposal for this round would be refused.
    pub(crate) fn is_late_to_propose(&self, epoch: Epoch, height: Height, round: Round) -> bool {
        self.is_late((epoch, height, round, Place::Proposal))
    }

    fn is_late(&self, position @ (.., round, place): Position) -> bool {
        Some(position) <= self.highest && !self.guard.has(round, place) && !mutant!(SignedBelowLog)
    }

    /// The only place that signs. Returns `None` for a statement that comes too late.
    fn sign(
        &mut self,
        position: Position,
        message: &[u8],
    ) -> Result<Option<Signature>, Contradiction> {
        let (_, height, round, place) = position;
        if self.is_late(position) {
            return Ok(None);
        }
        if !self.guard.admit(round, place, message) {
            let what = if place == Place::Proposal {
                "proposal"
            } else {
                "vote"
            };
            return Err(Contradiction {
                what,
                height: height.0,
                round,
            });
        }
        self.highest = self.highest.max(Some(position));
        Ok(Some(self.key.sign(message)))
    }

    pub(crate) fn sign_vote(&mut self, vote: Vote) -> Result<Option<SignedVote>, Contradiction> {
        let signature = self.sign(of_vote(&vote), &vote.sign_bytes(&self.chain))?;
        Ok(signature.map(|signature| SignedVote { vote, signature }))
    }

    pub(crate) fn sign_proposal(
        &mut self,
        proposal: Proposal,
    ) -> Result<Option<SignedProposal>, Contradiction> {
        let signature = self.sign(of_proposal(&proposal), &proposal.sign_bytes(&self.chain))?;
        Ok(signature.map(|signature| SignedProposal {
            proposal,
            signature,
        }))
    }

    pub(crate) fn verify_vote(&self, vote: &SignedVote) -> bool {
        let message = vote.vote.sign_bytes(&self.chain);
        vote.vote.validator.verify(&message, &vote.signature)
    }

    pub(crate) fn verify_proposal(&self, proposal: &SignedProposal) -> bool {
        let message = proposal.proposal.sign_bytes(&self.chain);
        let proposer = &proposal.proposal.proposer;
        proposer.verify(&message, &proposal.signature)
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
            block,
            validator: key(1).public(),
        }
    }

    #[test]
    fn nothing_is_signed_twice_differently() {
        let mut signer = Signer::new(chain(), key(1));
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
        assert!(signer.signed_vote(&vote(0, a)) && !signer.signed_vote(&vote(0, b)));
        signer.next_height();
        assert!(signer.restore_vote(&vote(0, b)));
        assert!(signer.sign_vote(vote(0, a)).is_err(), "the log said b");
    }

    #[test]
    fn the_guard_is_bounded() {
        let mut signer = Signer::new(chain(), key(1));
        for round in 0..2 * u32::try_from(MAX_GUARDED_ROUNDS).unwrap() {
            assert!(signer.sign_vote(vote(round, None)).unwrap().is_some());
        }
        assert_eq!(signer.guard.rounds.len(), MAX_GUARDED_ROUNDS);
        assert_eq!(
            signer.sign_vote(vote(3, None)),
            Ok(None),
            "a forgotten round"
        );
    }

    #[test]
    fn nothing_new_is_signed_at_or_below_the_log() {
        let logged = Signer::new(chain(), key(1))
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
            let mut signer = Signer::new(chain(), key(1));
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
