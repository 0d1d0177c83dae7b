//! Ballots, the fencing tokens of a recovery.
//!
//! A *start* is one run of the registry process. A *ballot* identifies one attempt at a recovery
//! within a start.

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

/// Limit on how far a counter of starts, attempts or directives may exceed the last known value.
///
/// An honest registry skips far fewer numbers. Without the limit, a thief of the authority key
/// could use the largest number, and the real registry could never exceed it.
pub const MAX_COUNTER_STEP: u64 = 1 << 20;

/// Returns the highest start counter that nodes accept from authorities below this generation.
pub fn max_counter_before_generation(generation: u64) -> u64 {
    generation.saturating_mul(MAX_COUNTER_STEP)
}

/// One run of the registry process. The registry's store lists all of its starts. A node that has
/// seen a start rejects any registry whose list lacks it, because that store is out of date.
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
    /// Grows by one with each start from the same store. A takeover raises it above all known
    /// counters.
    #[serde(rename = "counter")]
    pub start_number: u64,
    /// Distinguishes starts that have the same counter because their store was copied.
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
    #[serde(rename = "start")]
    pub opening_registry_run: RegistryStart,
    /// Number of the attempt within that start, from 1.
    #[serde(rename = "attempt")]
    pub attempt_number: u64,
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{}",
            self.opening_registry_run.start_number, self.attempt_number
        )
    }
}
