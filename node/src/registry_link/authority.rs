//! The authority that this node obeys.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use axolotl_chain::Head;
use axolotl_common::{
    Appointment, Authorities, Authority, ChainRef, PublicKey,
    genesis::GenesisDocument,
    registry_api::{Problem, RegisterRequest},
};
use tokio::sync::watch;

use super::CallError;

/// The authority that this node obeys: that of the highest generation that it has met, in a directive or in a record
/// of its chain. Clones share the generation.
#[derive(Clone, Debug)]
pub struct ObeyedAuthority {
    chain: ChainRef,
    authorities: Authorities,
    /// Of the directives.
    generation: Arc<AtomicU64>,
    /// Of the records: a node that missed the directives, or joined later, meets the authority there. The chain keeps it
    /// durably.
    heads: Option<watch::Receiver<Arc<Head>>>,
}

impl ObeyedAuthority {
    /// Returns the authority of a chain for a node that has met this generation; `None` when the genesis names none.
    pub fn of(genesis: &GenesisDocument, generation: u64) -> Option<Self> {
        let authorities = genesis.axolotl().authorities();
        Self::new(genesis.chain(), authorities, generation)
    }

    /// See [`Self::of`].
    pub fn new(chain: ChainRef, authorities: Authorities, generation: u64) -> Option<Self> {
        authorities.first?;
        Some(Self {
            chain,
            authorities,
            generation: Arc::new(AtomicU64::new(generation)),
            heads: None,
        })
    }

    /// Obeys no authority either that the records of the chain show to be replaced.
    pub fn following(self, heads: watch::Receiver<Arc<Head>>) -> Self {
        let heads = Some(heads);
        Self { heads, ..self }
    }

    /// Returns the chain.
    pub fn chain(&self) -> &ChainRef {
        &self.chain
    }

    /// Returns the generation that this node has met.
    pub fn generation(&self) -> u64 {
        let heads = self.heads.as_ref();
        let of_records = heads.map_or(0, |heads| heads.borrow().generation);
        self.generation.load(Ordering::Relaxed).max(of_records)
    }

    /// Returns the generation of the directives as it changes.
    pub fn watch(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.generation)
    }

    /// Obeys no authority of a lower generation any more. The generation must be durable before.
    pub fn raise(&self, generation: u64) {
        self.generation.fetch_max(generation, Ordering::Relaxed);
    }

    /// Returns the authority that an appointment names, or that of the genesis without one; `None` when this node does
    /// not obey it.
    pub fn appointed(&self, appointment: Option<&Appointment>) -> Option<Authority> {
        if appointment.is_some_and(Appointment::is_padded) {
            return None;
        }
        let authority = self.authorities.appointed(&self.chain, appointment)?;
        (authority.generation >= self.generation()).then_some(authority)
    }

    /// Returns whether the offline keys protect this node from the authority: it is a validator, and the genesis names some.
    pub(super) fn cannot_stop(&self, node: &PublicKey) -> bool {
        let heads = self.heads.as_ref();
        heads.is_some_and(|heads| !self.authorities.may_stop(node, &heads.borrow().validators))
    }

    /// Returns whether `error` is the authority's signed refusal of the process that registers with `request`.
    pub(super) fn refuses(
        &self,
        caller: PublicKey,
        request: &RegisterRequest,
        error: &CallError,
    ) -> bool {
        let CallError::Refused(problem) = error else {
            return false;
        };
        let problem: &Problem = problem;
        let proof = problem.proof.as_deref();
        let authority = self.appointed(proof.and_then(|proof| proof.appointment.as_deref()));
        authority.is_some_and(|authority| {
            problem.refuses_process(&authority.key, self.chain.id.0, &caller, &request.process)
        })
    }
}
