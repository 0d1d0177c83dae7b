//! The agent: a node's decisions about the registry's directives, and about records that its peers pass on.
//!
//! ```text
//! Meet ───▶ Persist(promises): which start of the registry is obeyed
//! SealPreview ─▶ statement, unsigned, and the veto
//! Seal ───▶ veto? ─▶ Persist(promises) ─▶ Driver::seal: Append, Flush ─▶ statement, signed
//! Stage ──▶ Stage ─ block missing? ─▶ Fetch ─▶ Stage ─▶ Persist(promises) ─▶ acknowledgement
//! record ─▶ planned: waits for a block, approved by whom it gives a seat, passed on
//!        └▶ recovery, forced: Activate ─ block missing? ─▶ Fetch ─▶ Activate ─▶ passed on
//! ```
//!
//! Pure, like the driver: events and the state of the node come in ([`AgentInput`]), effects come out in order. Each
//! answer about a recovery also reports what the node has met, promised, sealed and staged, and includes a record
//! that is newer than the directive's epoch. The registry repeats its directives.
//!
//! # Guarantees
//! 1. A promise is durable before anything is answered under it, and so is a seal. Nothing is promised to a directive
//!    that is refused.
//! 2. Nothing is sealed while the chain is alive as far as the node sees
//!    ([`veto`](axolotl_common::recovery::veto())), nor by a node that cannot state its lock.
//! 3. Of two records of one number the first one in force stays. The authority's key is reported then, and when it
//!    signed a record that does not follow from its statements.
//! 4. A node that gains a seat by a planned record approves it; the others do not vote for the record before.
//! 5. One draft or record is worked on at a time, for `TASK_TIMEOUT` at most.

mod effect;
mod input;
mod outcome;
mod relay;
mod survivor;
mod task;
#[cfg(test)]
mod tests;
mod turn;

use std::collections::BTreeMap;

use axolotl_common::{
    ChainRef, Hash, KeyPair, PublicKey, SignedRecord,
    recovery::{Handover, PromiseRefusal, Promises, RegistryStart, SealNote},
};
use bytes::Bytes;

pub(crate) use self::survivor::{SealVeto, unfitness};
pub use self::{
    effect::{AgentEffect, AuthorityFault, Judgement},
    input::{Activation, AgentInput, Notice, PeerSeen, Situation, Ticket},
    outcome::{DirectiveAnswer, DirectiveDone, DirectiveError, Repeat, Unfitness},
};
use self::{relay::Relay, task::Tasks, turn::Turn};
use crate::{
    driver::Driver, effect::Effect, input::Now, pending::PendingRecords, seats::SeatRules,
};

/// Configuration of an agent, besides the driver's [`Config`](crate::Config).
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Key of this node, also where the driver must not sign with it: signs statements and acknowledgements.
    pub identity: KeyPair,
    /// The chain's rules for changes of the validators.
    pub seats: SeatRules,
    /// Reads the planned record in an encoded block.
    pub carries: fn(&[u8]) -> Option<SignedRecord>,
}

impl AgentConfig {
    /// Returns the promises after a registry has introduced itself.
    ///
    /// # Errors
    /// Returns why the registry is refused.
    pub fn meet(
        &self,
        situation: &Situation,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<Promises, PromiseRefusal> {
        let (promises, mandate) = (situation.binding_promises(), situation.mandate);
        if self.seats.authorities.offline.is_some() {
            promises.meet_appointed(mandate, starts, take_over)
        } else if situation.validators.charter().is_some() {
            promises.meet_under(mandate, starts, take_over)
        } else {
            promises.meet(starts, take_over)
        }
    }
}

/// See the [module](self).
#[derive(Debug)]
pub(crate) struct Agent {
    config: AgentConfig,
    chain: ChainRef,
    tasks: Tasks,
    relay: Relay,
}

impl Agent {
    pub(crate) fn new(config: AgentConfig, chain: ChainRef) -> Self {
        Self {
            config,
            chain,
            tasks: Tasks::default(),
            relay: Relay::default(),
        }
    }

    /// Returns the configuration.
    pub(crate) fn config(&self) -> &AgentConfig {
        &self.config
    }

    /// Returns the chain.
    pub(crate) fn chain(&self) -> &ChainRef {
        &self.chain
    }

    /// Returns the time at which [`Notice::Wake`] is due.
    pub(crate) fn wakes_at(&self, pending: &PendingRecords) -> Now {
        match pending.newest() {
            Some(_) => self.relay.review.min(self.relay.in_force),
            None => self.relay.in_force,
        }
    }

    /// Processes one input.
    pub(crate) fn step(
        &mut self,
        driver: &mut Driver,
        pending: &mut PendingRecords,
        now: Now,
        input: AgentInput,
        seal_veto: SealVeto,
    ) -> Vec<Effect> {
        let mut turn = Turn {
            now,
            promises: input.situation.binding_promises(),
            situation: &input.situation,
            config: &self.config,
            chain: &self.chain,
            seal_veto,
            tasks: &mut self.tasks,
            relay: &mut self.relay,
            driver,
            pending,
            out: Vec::new(),
        };
        turn.take(input.notice);
        turn.out
    }
}

/// Returns the block of this hash that is in no chain yet: this node is locked on it, or has staged it.
pub(crate) fn block_at_hand(driver: &Driver, situation: &Situation, hash: Hash) -> Option<Bytes> {
    let locked = driver.lock().filter(|lock| lock.block == hash);
    let staged = || situation.staged_block(hash).cloned();
    locked.and_then(|lock| lock.bytes).or_else(staged)
}

/// Returns the validators' own signed statements that they are sealed, from drafts and records: of each author the
/// highest.
pub fn seals_in<'a>(
    handovers: impl Iterator<Item = &'a Handover>,
) -> BTreeMap<PublicKey, SealNote> {
    let mut seals: BTreeMap<PublicKey, SealNote> = BTreeMap::new();
    for signed in handovers.flat_map(|handover| &handover.statements) {
        let note = signed.seal_note();
        let known = seals.entry(signed.statement.author).or_insert(note);
        if note.epoch > known.epoch {
            *known = note;
        }
    }
    seals
}
