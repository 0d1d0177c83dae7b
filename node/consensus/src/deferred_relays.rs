//! Relays that wait for a disagreement.
//!
//! A message on the direct topic claims to have reached every peer. A copy is of use only if its author lied: it sent
//! something else to others, or nothing. Both show as a disagreement, that is a statement for nil, for another block or of a
//! later round. Until one is seen, the proposal of a height and the votes that overtake it are kept instead of relayed.
//!
//! A validator that a proposer leaves out may never get to vote, and so to disagree, on a fast chain. Proposals are
//! therefore deferred only while every validator votes ([`Driver::may_send_directly`]).

use std::{collections::BTreeMap, mem};

use axolotl_common::{Hash, Height, Round};

use crate::{
    driver::Driver,
    message::{Message, Payload},
};

/// Decided heights whose proposal is kept: a validator that got another block may say so after the quorum has moved on.
const DECIDED_HEIGHTS: u64 = 2;

/// What the statements of one height have shown so far.
#[derive(Debug)]
struct Seen {
    /// The block that all of them name; `None` after a disagreement.
    block: Option<Hash>,
    /// At most one message of each kind and author.
    deferred: Vec<Message>,
}

/// The deferred messages of the heights that the driver admits, and of the last decided ones.
#[derive(Debug, Default)]
pub struct DeferredRelays {
    heights: BTreeMap<Height, Seen>,
}

impl DeferredRelays {
    /// Records a message that this node sends, has admitted, or has received for a decided height. Returns the messages
    /// to relay now.
    ///
    /// One of a decided height need not be authentic: all that a forgery causes is one relay of what was deferred.
    pub fn observe(&mut self, driver: &Driver, message: &Message) -> Vec<Message> {
        let present = driver.height().unwrap_or_default();
        self.heights
            .retain(|height, _| height.0.saturating_add(DECIDED_HEIGHTS) >= present.0);
        let (height, block) = (message.height(), first_round_block(message));
        if height >= present {
            let deferred = Vec::new();
            self.heights
                .entry(height)
                .or_insert(Seen { block, deferred });
        }
        let seen = self.heights.get_mut(&height);
        let Some(seen) = seen.filter(|seen| seen.block != block) else {
            return Vec::new();
        };
        seen.block = None;
        let mut due = mem::take(&mut seen.deferred);
        due.retain(|kept| match kept.payload {
            Payload::Vote(_) => height >= present && !driver.is_expected(kept),
            _ => true,
        });
        due
    }

    /// Keeps an admitted message of the direct topic that was just observed. Returns `false` if it must be relayed now.
    pub fn defer(&mut self, driver: &Driver, message: &Message) -> bool {
        let Some(seen) = self.heights.get_mut(&message.height()) else {
            return false;
        };
        // An author repeats a message when its height is stuck.
        let place = (message.kind(), message.author());
        let mut kept = seen.deferred.iter();
        let is_repeated = kept.any(|kept| (kept.kind(), kept.author()) == place);
        let waits = seen.block.is_some() && !is_repeated && driver.may_send_directly(message);
        if waits {
            seen.deferred.push(message.clone());
        }
        waits
    }
}

/// Returns the block that a statement of round 0 supports.
fn first_round_block(message: &Message) -> Option<Hash> {
    let block = match &message.payload {
        Payload::Vote(vote) => vote.vote.block,
        Payload::Proposal { proposal, .. } => Some(proposal.proposal.block),
        Payload::Polka(polka) => Some(polka.block),
        Payload::Decided(certificate) => Some(certificate.block),
        Payload::Round(_) => None,
    };
    block.filter(|_| message.round() == Round(0))
}
