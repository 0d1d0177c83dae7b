//! Messages that reach a node.

use std::sync::Arc;

use axolotl_consensus::{Effect, Input, Message, MessageAdmission, order_as_one_turn};

use super::{Event, World};
use crate::sim::{
    byzantine::{ActorKind, censoring},
    fingerprint,
    invariants::Violation,
    ledger::MAX_BLOCK_BYTES,
    net::Micros,
};

/// Messages that reach a node within this time are handled in one turn: the engine takes all that wait for it.
const TURN: Micros = 200;

impl World {
    /// Handles a message that reaches a node, and those that are right behind it.
    pub(super) fn arrive(
        &mut self,
        from: usize,
        to: usize,
        bytes: &Arc<[u8]>,
        duplicate: bool,
    ) -> Result<(), Violation> {
        let mut effects = self.deliver(from, to, bytes, duplicate);
        while let Some((from, bytes, duplicate)) = self.next_of_turn(to) {
            effects.extend(self.deliver(from, to, &bytes, duplicate));
        }
        self.perform(to, order_as_one_turn(effects))
    }

    /// Takes the next event, if it is another message that reaches this node now.
    fn next_of_turn(&mut self, node: usize) -> Option<(usize, Arc<[u8]>, bool)> {
        let next = self.events.first_entry()?;
        let is_soon = next.key().0 <= self.now + TURN;
        if !is_soon || !matches!(**next.get(), Event::Deliver { to, .. } if to == node) {
            return None;
        }
        match *next.remove() {
            Event::Deliver {
                from,
                bytes,
                duplicate,
                ..
            } => Some((from, bytes, duplicate)),
            _ => None,
        }
    }

    /// Returns the effects of one message.
    fn deliver(
        &mut self,
        from: usize,
        to: usize,
        bytes: &Arc<[u8]>,
        duplicate: bool,
    ) -> Vec<Effect> {
        self.digest.add_bytes(bytes);

        let Some(running) = self.nodes[to].running.as_mut() else {
            return Vec::new();
        };
        let first = running.seen.insert(fingerprint(bytes));
        if !first && !duplicate {
            return Vec::new();
        }
        let Ok(message) = Message::decode(bytes, MAX_BLOCK_BYTES) else {
            self.log(format_args!("{to} garbage from {from}"));
            return Vec::new();
        };
        let judgement = running.validator.judge(&message);
        self.log(format_args!(
            "{to} gets {} {}/{}/{} from {from}: {judgement:?}",
            message.kind(),
            message.epoch(),
            message.height(),
            message.round()
        ));
        let censors = self.setup.plan.actors.get(&to) == Some(&ActorKind::Censoring);
        let passes = !(censors && from == censoring::VICTIM);
        if first && passes && self.net.relays && judgement == MessageAdmission::Accept {
            let others: Vec<_> = (0..self.nodes.len())
                .filter(|o| *o != to && *o != from)
                .collect();
            for other in others {
                self.send_bytes(to, other, (message.kind(), message.round()), bytes);
            }
        }
        if let MessageAdmission::Reject(why) = judgement
            && self.nodes[to].is_honest()
        {
            *self.tally.entry(format!("rejected: {why}")).or_default() += 1;
        }
        if let Some(actor) = self.nodes[to].actor.as_mut() {
            actor.hears(&message);
        }
        self.effects_of(to, Input::Message(message))
    }
}
