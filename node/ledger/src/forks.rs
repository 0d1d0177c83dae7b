//! Stores the schedule of the forks that epoch records activate. The schedule is in the storage of
//! a system account, for which nobody has a key.
//!
//! A block that carries a fork record writes the new [`ForkSchedule`] there, after its last
//! transaction. The parent's state determines which fork a block follows. Because the schedule is
//! part of the state, a replay, a checkpoint, a copied state, a snapshot file and the base of a
//! recovery all have it, and `eth_getProof` proves it.
//!
//! ```text
//! slot 0 of FORKS_ADDRESS, in 64-bit limbs from the lowest:
//! height of the activation | its fork | fork before it | 0
//! ```

use alloy_consensus::Header;
use alloy_primitives::{Address, U256, address};
use axolotl_common::{Fork, ForkActivation, ForkSchedule, Height};

use crate::{
    genesis::ChainSpec,
    rules::EthereumFork,
    state::{FlatState, StateError, account_key, slot_key},
};

/// Address of the account whose storage holds the schedule; its last bytes are "Forks".
pub const FORKS_ADDRESS: Address = address!("000000000000000000000000000000466f726b73");
const SLOT: U256 = U256::ZERO;

/// A block follows a fork that this release does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "block {height} follows {fork}, and this release supports forks up to {}: upgrade to a newer release; the data directory \
     is intact",
    Fork::NEWEST
)]
pub struct UnknownFork {
    pub fork: Fork,
    /// The height of the block.
    pub height: Height,
}

fn from_slot(value: U256) -> ForkSchedule {
    let [height, next_fork, in_force, _] = value.into_limbs();
    if in_force == 0 {
        return ForkSchedule::default();
    }

    ForkSchedule {
        fork_before_next_activation: Fork(in_force),
        next_activation: (next_fork != 0).then_some(ForkActivation {
            fork: Fork(next_fork),
            height: Height(height),
        }),
    }
}

/// Returns the slot that holds a schedule, with its value.
pub(crate) fn to_slot(schedule: &ForkSchedule) -> (U256, U256) {
    let (height, next_fork) = schedule
        .next_activation
        .map_or((0, 0), |next| (next.height.0, next.fork.0));
    let value = U256::from_limbs([height, next_fork, schedule.fork_before_next_activation.0, 0]);
    (SLOT, value)
}

/// Returns the forks that records have activated up to this state.
///
/// # Errors
/// When the store fails.
pub fn fork_schedule(state: &dyn FlatState) -> Result<ForkSchedule, StateError> {
    let slot = state.storage(&account_key(&FORKS_ADDRESS), &slot_key(&SLOT))?;
    Ok(from_slot(slot))
}

impl ChainSpec {
    /// Returns the rules of the block with this header. `schedule` comes from its parent's state.
    ///
    /// # Errors
    /// When this release does not know the block's fork.
    pub fn rules_of(
        &self,
        header: &Header,
        schedule: &ForkSchedule,
    ) -> Result<EthereumFork, UnknownFork> {
        let height = Height(header.number);
        let fork = schedule.at(height);
        let rules_by_record = EthereumFork::of_fork(fork).ok_or(UnknownFork { fork, height })?;
        Ok(rules_by_record.max(self.initial_rules_at(header.timestamp)))
    }
}

#[cfg(test)]
mod tests;
