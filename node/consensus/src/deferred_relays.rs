//! Defers the relaying of messages until validators disagree.
//!
//! An author uses the *direct topic* of gossip when it can reach every peer itself. Relaying such a
//! message only helps if the author is Byzantine, and sent other peers something else or nothing.
//! Both cases show up as a *disagreement*: a message for nil, for another block, or of a round
//! after the first. Until this node sees one, it stores the proposal of a height, and the votes
//! that arrive before that proposal, instead of relaying them.
//!
//! On a fast chain, a validator that the proposer leaves out may never get to vote, and so never
//! disagree. Proposals are therefore deferred only while every validator is voting
//! ([`Driver::may_send_directly`]).

use std::{collections::BTreeMap, mem};

use axolotl_common::{Hash, Height, Round};

use crate::{
    driver::Driver,
    message::{Message, Payload},
};

/// Number of decided heights whose proposal stays stored. A validator that was sent another block
/// may vote for it after the quorum has moved on.
const RETAINED_DECIDED_HEIGHTS: u64 = 2;

/// Whether the messages of one height agree so far, and those of them that were not relayed.
#[derive(Debug)]
struct RelayDeferralState {
    /// The block that every message has supported in round 0; `None` after a disagreement.
    unanimous_block_hash: Option<Hash>,
    /// At most one message of each kind and author.
    deferred_messages: Vec<Message>,
}

/// The deferred messages of the heights that the driver admits, and of the last decided ones.
#[derive(Debug, Default)]
pub struct DeferredRelays {
    by_height: BTreeMap<Height, RelayDeferralState>,
}

impl DeferredRelays {
    /// Records a message that this node sends, has admitted, or has received for a decided height.
    /// Relaying is deferred while all messages of a height support the same block in round 0. If
    /// this message does not, returns the deferred messages that must now be relayed.
    ///
    /// A message for a decided height need not be authenticated: a forgery can only cause the
    /// deferred messages to be relayed once.
    pub fn observe(&mut self, driver: &Driver, message: &Message) -> Vec<Message> {
        let current_height = driver.height().unwrap_or_default();
        self.by_height.retain(|height, _| {
            height.0.saturating_add(RETAINED_DECIDED_HEIGHTS) >= current_height.0
        });

        let height = message.height();
        let is_undecided = height >= current_height;
        let supported_block = first_round_block(message);

        // The first message of a height sets the block that later ones are compared with.
        if is_undecided {
            self.by_height.entry(height).or_insert(RelayDeferralState {
                unanimous_block_hash: supported_block,
                deferred_messages: Vec::new(),
            });
        }

        let Some(agreement) = self.by_height.get_mut(&height) else {
            return Vec::new();
        };
        if agreement.unanimous_block_hash == supported_block {
            return Vec::new();
        }

        agreement.unanimous_block_hash = None;
        let mut to_relay = mem::take(&mut agreement.deferred_messages);

        // Votes need no relay once their height is decided, or if they support the only block that
        // was proposed.
        to_relay.retain(|deferred| match deferred.payload {
            Payload::Vote(_) => is_undecided && !driver.is_vote_for_sole_proposal(deferred),
            _ => true,
        });
        to_relay
    }

    /// Defers the relaying of an admitted message that its author sent directly to each validator,
    /// and that [`Self::observe`] has just seen. Returns `false` if it must be relayed now instead.
    pub fn defer(&mut self, driver: &Driver, message: &Message) -> bool {
        let Some(agreement) = self.by_height.get_mut(&message.height()) else {
            return false;
        };
        let all_messages_agree = agreement.unanimous_block_hash.is_some();

        // An author only repeats a message when its height is stuck, so relay a repetition at once.
        let is_repetition = agreement.deferred_messages.iter().any(|deferred| {
            deferred.kind() == message.kind() && deferred.author() == message.author()
        });

        let may_defer = all_messages_agree && !is_repetition && driver.may_send_directly(message);
        if may_defer {
            agreement.deferred_messages.push(message.clone());
        }
        may_defer
    }
}

/// Returns the block that a message supports, if the message is of round 0.
fn first_round_block(message: &Message) -> Option<Hash> {
    if message.round() != Round(0) {
        return None;
    }

    match &message.payload {
        Payload::Vote(vote) => vote.vote.block_hash,
        Payload::Proposal { proposal, .. } => Some(proposal.proposal.block_hash),
        Payload::Polka(polka) => Some(polka.block_hash),
        Payload::Decided(certificate) => Some(certificate.block_hash),
        Payload::Round(_) => None,
    }
}
