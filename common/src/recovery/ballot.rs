//! Starts of the registry, and the attempts of a recovery.

use std::fmt;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::hex_bytes;

hex_bytes! {
    /// Identifies one start of the registry; random.
    StartId, 16, "start id"
}

impl StartId {
    /// Generates a random id.
    pub fn generate() -> Self {
        Self(crate::crypto::random_bytes())
    }
}

/// Most by which a counter of starts, of attempts or of directives may exceed the last known one: far more than a
/// registry ever skips. Without this bound, a thief of the authority's key could name the largest number, and the
/// registry would have none above it.
pub const MAX_COUNTER_STEP: u64 = 1 << 20;

/// Returns the highest counter of a start that nodes accept of the authorities before this generation.
pub fn counters_before(generation: u64) -> u64 {
    generation.saturating_mul(MAX_COUNTER_STEP)
}

/// One start of the registry. The registry's store lists all of them; a node that has met a start accepts no registry
/// whose list lacks it.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    ToSchema,
)]
pub struct RegistryStart {
    /// Grows by one with each start of one store; after a take-over it is above all known counters.
    pub counter: u64,
    /// Distinguishes starts of copies of one store.
    pub id: StartId,
}

/// Identifies one attempt of a recovery. Ordered by counter, id and attempt.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    BorshSerialize,
    BorshDeserialize,
    Serialize,
    Deserialize,
    ToSchema,
)]
pub struct Ballot {
    /// The start of the registry that opened the ballot.
    pub start: RegistryStart,
    /// Number of the attempt within that start, from 1.
    pub attempt: u64,
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.start.counter, self.attempt)
    }
}
