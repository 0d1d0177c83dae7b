//! Evidence of equivocation: a validator signed two conflicting messages for the same step of the
//! same round.
//!
//! An honest validator never does so, whatever it receives and however often it restarts. So anyone
//! can verify the evidence, without trusting the node that presents it.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    certificate::VoteKind,
    crypto::PublicKey,
    ids::{ChainRef, Height, Round},
    votes::{SignedProposal, SignedVote},
};

/// Two signed messages of one validator that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[schema(as = Evidence)]
pub enum EquivocationEvidence {
    /// Two votes of one kind in one round.
    Votes {
        /// One vote.
        first: SignedVote,
        /// The other one.
        second: SignedVote,
    },
    /// Two proposals in one round.
    Proposals {
        /// One proposal.
        first: SignedProposal,
        /// The other one.
        second: SignedProposal,
    },
}

impl EquivocationEvidence {
    /// Returns the validator that contradicted itself.
    pub fn validator(&self) -> &PublicKey {
        match self {
            Self::Votes { first, .. } => &first.vote.validator,
            Self::Proposals { first, .. } => &first.proposal.proposer,
        }
    }

    /// Returns the height of both messages.
    pub fn height(&self) -> Height {
        match self {
            Self::Votes { first, .. } => first.vote.height,
            Self::Proposals { first, .. } => first.proposal.height,
        }
    }

    fn round(&self) -> Round {
        match self {
            Self::Votes { first, .. } => first.vote.round,
            Self::Proposals { first, .. } => first.proposal.round,
        }
    }

    /// Returns whether the two messages differ, and one validator signed both for the same step of
    /// the same round.
    pub fn verify(&self, chain: &ChainRef) -> bool {
        match self {
            Self::Votes { first, second } => {
                let is_same_voter = first.vote.validator == second.vote.validator;
                let is_same_step = first.vote.position() == second.vote.position();
                let are_conflicting = is_same_voter && is_same_step && first.vote != second.vote;
                are_conflicting && first.verify(chain) && second.verify(chain)
            }
            Self::Proposals { first, second } => {
                let one = &first.proposal;
                let other = &second.proposal;
                let is_same_round = one.epoch == other.epoch
                    && one.height == other.height
                    && one.round == other.round;
                let are_conflicting =
                    one.proposer == other.proposer && is_same_round && one != other;
                are_conflicting && first.verify(chain) && second.verify(chain)
            }
        }
    }
}

impl fmt::Display for EquivocationEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self {
            Self::Votes { first, .. } if first.vote.kind == VoteKind::Prevote => "prevotes",
            Self::Votes { .. } => "precommits",
            Self::Proposals { .. } => "proposals",
        };
        let height = self.height();
        let round = self.round();
        write!(
            f,
            "it signed two different {what} at height {height}, round {round}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        crypto::KeyPair,
        ids::{ChainId, Epoch, Hash},
        votes::{Proposal, Vote},
    };

    const CHAIN: ChainRef = ChainRef {
        id: ChainId(7),
        genesis_hash: Hash([9; 32]),
    };

    fn key() -> KeyPair {
        KeyPair::from_seed(&[1; 32])
    }

    fn vote(change: impl FnOnce(&mut Vote)) -> SignedVote {
        let mut vote = Vote {
            epoch: Epoch(1),
            height: Height(5),
            round: Round(0),
            kind: VoteKind::Precommit,
            block_hash: Some(Hash([1; 32])),
            validator: key().public(),
        };
        change(&mut vote);
        let signature = key().sign(&vote.sign_bytes(&CHAIN));
        SignedVote { vote, signature }
    }

    fn proposal(change: impl FnOnce(&mut Proposal)) -> SignedProposal {
        let mut proposal = Proposal {
            epoch: Epoch(1),
            height: Height(5),
            round: Round(0),
            block_hash: Hash([1; 32]),
            valid_round: None,
            proposer: key().public(),
        };
        change(&mut proposal);
        let signature = key().sign(&proposal.sign_bytes(&CHAIN));
        SignedProposal {
            proposal,
            signature,
        }
    }

    #[test]
    fn two_votes_prove_equivocation_only_if_they_differ_in_the_same_round_and_step() {
        type Change = fn(&mut Vote);
        let table: [(&str, Change, bool); 8] = [
            ("the same vote", |_| {}, false),
            (
                "another block",
                |vote| vote.block_hash = Some(Hash([2; 32])),
                true,
            ),
            ("nil", |vote| vote.block_hash = None, true),
            ("a prevote", |vote| vote.kind = VoteKind::Prevote, false),
            ("another round", |vote| vote.round = Round(1), false),
            ("another height", |vote| vote.height = Height(6), false),
            ("another epoch", |vote| vote.epoch = Epoch(2), false),
            // Signed by this key, in the name of another one.
            (
                "another voter",
                |vote| vote.validator = PublicKey([3; 32]),
                false,
            ),
        ];
        for (what, change, proves) in table {
            let evidence = EquivocationEvidence::Votes {
                first: vote(|_| {}),
                second: vote(change),
            };
            assert_eq!(evidence.verify(&CHAIN), proves, "{what}");
        }
        let other = ChainRef {
            id: ChainId(8),
            ..CHAIN
        };
        let mut evidence = EquivocationEvidence::Votes {
            first: vote(|_| {}),
            second: vote(|vote| vote.block_hash = None),
        };
        assert!(!evidence.verify(&other), "of another chain");
        if let EquivocationEvidence::Votes { second, .. } = &mut evidence {
            second.vote.block_hash = Some(Hash([4; 32]));
        }
        assert!(!evidence.verify(&CHAIN), "forged");
    }

    #[test]
    fn two_proposals_prove_equivocation_only_if_they_differ_in_the_same_round() {
        type Change = fn(&mut Proposal);
        let table: [(&str, Change, bool); 4] = [
            ("the same proposal", |_| {}, false),
            (
                "another block",
                |made| made.block_hash = Hash([2; 32]),
                true,
            ),
            ("another round", |made| made.round = Round(1), false),
            ("another height", |made| made.height = Height(6), false),
        ];
        for (what, change, proves) in table {
            let evidence = EquivocationEvidence::Proposals {
                first: proposal(|_| {}),
                second: proposal(change),
            };
            assert_eq!(evidence.verify(&CHAIN), proves, "{what}");
            assert_eq!(evidence.validator(), &key().public());
            let text = serde_json::to_string(&evidence).unwrap();
            assert_eq!(
                serde_json::from_str::<EquivocationEvidence>(&text).unwrap(),
                evidence
            );
        }
    }
}
