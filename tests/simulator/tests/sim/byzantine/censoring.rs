use axolotl_common::{
    EquivocationEvidence, Height, PublicKey, Round, Signature, VoteKind,
    registry_api::{Heartbeat, VoteReport},
};
use axolotl_consensus::{
    Message,
    message::{SignedVote, Vote},
};

use super::{Actor, Cast, Outgoing};

/// The node that it censors.
pub(crate) const VICTIM: usize = 2;

/// Sends nothing to one node, passes on nothing of it, and accuses it before the registry.
#[derive(Debug)]
pub(crate) struct Censoring;

impl Actor for Censoring {
    fn says(&mut self, cast: &mut Cast<'_>, message: Message) -> Outgoing {
        let mut others = cast.peers.clone();
        others.remove(&VICTIM);
        vec![(others, message)]
    }
}

/// Changes a heartbeat of the liar: the victim is silent, and signed two votes in one place.
pub(crate) fn accuse(beat: &mut Heartbeat, victim: PublicKey) {
    beat.received_votes
        .retain(|report| report.validator != victim);
    beat.received_votes.push(VoteReport {
        validator: victim,
        last_vote_height: Height(0),
        last_vote_age_ms: 60_000,
        votes_missing_for_ms: Some(60_000),
    });
    let vote = |kind, round| SignedVote {
        vote: Vote {
            epoch: beat.epoch,
            height: Height(1),
            round: Round(round),
            kind,
            block_hash: None,
            validator: victim,
        },
        signature: Signature([7; 64]),
    };
    beat.equivocation_evidence = vec![EquivocationEvidence::Votes {
        first: vote(VoteKind::Prevote, 0),
        second: vote(VoteKind::Prevote, 1),
    }];
}
