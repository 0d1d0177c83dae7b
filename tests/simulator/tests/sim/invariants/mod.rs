//! Invariants of every run, one file each.

mod acknowledged;
mod agreement;
mod certificates;
mod double_sign;
mod epochs;
mod one_set;
mod records;
mod seals;
mod validity;

use std::collections::BTreeSet;

use axolotl_common::{Epoch, EpochRecord, Height};
use axolotl_consensus::{HeightStart, Message, SignedVote};

use super::ledger::{Chain, Stored};

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    pub(crate) invariant: &'static str,
    pub(crate) what: String,
}

/// What is left on all disks together.
pub(crate) struct Traces {
    /// The votes in the validators' consensus logs.
    pub(crate) votes: Vec<SignedVote>,
    /// The highest block of which there is a copy, or a checkpoint.
    pub(crate) height: Height,
}

/// Events that the invariants observe. Only events of honest nodes are included.
pub(crate) trait Invariant {
    fn name(&self) -> &'static str;

    /// A node sends a message.
    fn sent(&mut self, _node: usize, _message: &Message) -> Result<(), String> {
        Ok(())
    }

    /// A node starts a height.
    fn begins(&mut self, _node: usize, _start: &HeightStart) -> Result<(), String> {
        Ok(())
    }

    /// A node made a block durable on top of `below`.
    fn stored(&mut self, _node: usize, _below: &Chain, _block: &Stored) -> Result<(), String> {
        Ok(())
    }

    /// A node has sealed, durably.
    fn sealed(&mut self, _node: usize, _epoch: Epoch) -> Result<(), String> {
        Ok(())
    }

    /// A registry has stored a record.
    fn signed(&mut self, _record: &EpochRecord) -> Result<(), String> {
        Ok(())
    }

    /// Disks have lost data, and no process remembers it. Nobody can be held to what has left no trace.
    fn erased(&mut self, _left: &Traces) {}

    /// The run is over.
    fn end(&mut self, _chains: &[(usize, &Chain)]) -> Result<(), String> {
        Ok(())
    }
}

/// All invariants.
pub(crate) struct Invariants(Vec<Box<dyn Invariant>>);

impl Invariants {
    pub(crate) fn new(recovers: bool) -> Self {
        Self(vec![
            Box::new(agreement::Agreement::default()),
            Box::new(validity::Validity),
            Box::new(certificates::Certificates),
            Box::new(double_sign::DoubleSign::default()),
            Box::new(acknowledged::Acknowledged::default()),
            Box::new(epochs::Epochs::default()),
            Box::new(one_set::OneSet::new(recovers)),
            Box::new(records::Records::default()),
            Box::new(seals::Seals::default()),
        ])
    }

    /// Returns all but some, where an operator's decision breaks those by construction, or a mutant breaks them
    /// first.
    pub(crate) fn without(names: &[&str], recovers: bool) -> Self {
        let Self(mut all) = Self::new(recovers);
        all.retain(|invariant| !names.contains(&invariant.name()));
        Self(all)
    }

    fn each(
        &mut self,
        mut check: impl FnMut(&mut dyn Invariant) -> Result<(), String>,
    ) -> Result<(), Violation> {
        for invariant in &mut self.0 {
            check(invariant.as_mut()).map_err(|what| Violation {
                invariant: invariant.name(),
                what,
            })?;
        }
        Ok(())
    }

    pub(crate) fn sent(&mut self, node: usize, message: &Message) -> Result<(), Violation> {
        self.each(|invariant| invariant.sent(node, message))
    }

    pub(crate) fn begins(&mut self, node: usize, start: &HeightStart) -> Result<(), Violation> {
        self.each(|invariant| invariant.begins(node, start))
    }

    pub(crate) fn stored(
        &mut self,
        node: usize,
        below: &Chain,
        block: &Stored,
    ) -> Result<(), Violation> {
        self.each(|invariant| invariant.stored(node, below, block))
    }

    pub(crate) fn sealed(&mut self, node: usize, epoch: Epoch) -> Result<(), Violation> {
        self.each(|invariant| invariant.sealed(node, epoch))
    }

    pub(crate) fn signed(&mut self, record: &EpochRecord) -> Result<(), Violation> {
        self.each(|invariant| invariant.signed(record))
    }

    pub(crate) fn erased(&mut self, left: &Traces) {
        self.0
            .iter_mut()
            .for_each(|invariant| invariant.erased(left));
    }

    pub(crate) fn submitted(transactions: &BTreeSet<u64>, block: &Stored) -> Result<(), Violation> {
        match block
            .block
            .transactions
            .iter()
            .find(|t| !transactions.contains(t))
        {
            Some(unknown) => Err(Violation {
                invariant: "validity",
                what: format!("nobody submitted transaction {unknown}"),
            }),
            None => Ok(()),
        }
    }

    pub(crate) fn end(&mut self, chains: &[(usize, &Chain)]) -> Result<(), Violation> {
        self.each(|invariant| invariant.end(chains))
    }
}
