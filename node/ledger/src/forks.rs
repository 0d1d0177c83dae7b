//! Forks that records activate: the schedule is storage of an account that nobody has the key of.
//!
//! A block that carries a fork record writes the new [`ForkSchedule`] there, after its last transaction.
//! Before a block is executed, the state below says which fork it follows. So a replay, a checkpoint, a copied state, a
//! snapshot file and the base of a recovery have the schedule, and `eth_getProof` proves it.
//!
//! ```text
//! slot 0 of FORKS_ADDRESS, from the lowest 64 bits: height of the activation | its fork | fork before it | 0
//! ```

use alloy_consensus::Header;
use alloy_primitives::{Address, U256, address};
use axolotl_common::{Fork, ForkActivation, ForkSchedule, Height};

use crate::{
    genesis::ChainSpec,
    rules::Rules,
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
    /// The fork.
    pub fork: Fork,
    /// The block.
    pub height: Height,
}

fn of_slot(value: U256) -> ForkSchedule {
    let [height, next, in_force, _] = value.into_limbs();
    if in_force == 0 {
        return ForkSchedule::default();
    }
    ForkSchedule {
        in_force: Fork(in_force),
        next_activation: (next != 0).then_some(ForkActivation {
            fork: Fork(next),
            height: Height(height),
        }),
    }
}

/// Returns the slot that holds a schedule, with its value.
pub(crate) fn to_slot(schedule: &ForkSchedule) -> (U256, U256) {
    let next = schedule.next_activation;
    let (height, fork) = next.map_or((0, 0), |next| (next.height.0, next.fork.0));
    (
        SLOT,
        U256::from_limbs([height, fork, schedule.in_force.0, 0]),
    )
}

/// Returns the forks that records have activated up to this state.
///
/// # Errors
/// When the store fails.
pub fn fork_schedule(state: &dyn FlatState) -> Result<ForkSchedule, StateError> {
    let slot = state.storage(&account_key(&FORKS_ADDRESS), &slot_key(&SLOT))?;
    Ok(of_slot(slot))
}

impl ChainSpec {
    /// Returns the rules of the block with this header; `schedule` is that of the state below it.
    ///
    /// # Errors
    /// When this release does not know them.
    pub fn rules_of(&self, header: &Header, schedule: &ForkSchedule) -> Result<Rules, UnknownFork> {
        let height = Height(header.number);
        let fork = schedule.at(height);
        let by_record = Rules::of_fork(fork).ok_or(UnknownFork { fork, height })?;
        Ok(by_record.max(self.rules_at(header.timestamp)))
    }
}

#[cfg(test)]
mod tests;
