//! Forks that records activate: the schedule is storage of an account that nobody has the key of.
//!
//! A block whose record has the kind [`RecordKind::Fork`] writes the new [`ForkSchedule`] there, after its last transaction.
//! Before a block is executed, the state below says which fork it follows. So a replay, a checkpoint, a copied state, a
//! snapshot file and the base of a recovery have the schedule, and `eth_getProof` proves it.
//!
//! ```text
//! slot 0 of FORKS_ADDRESS, from the lowest 64 bits: height of the activation | its fork | fork before it | 0
//! ```

use alloy_consensus::Header;
use alloy_primitives::{Address, Bytes, U256, address};
use axolotl_common::{
    Fork, ForkActivation, ForkSchedule, Height,
    membership::{PlannedFault, RecordKind},
};

use crate::{
    block::decode_record,
    execution::RequestFault,
    genesis::ChainSpec,
    rules::Rules,
    state::{Account, FlatState, StateDiff, StateError, account_key, slot_key},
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
        next: (next != 0).then_some(ForkActivation {
            fork: Fork(next),
            height: Height(height),
        }),
    }
}

fn to_slot(schedule: &ForkSchedule) -> U256 {
    let next = schedule.next;
    let (height, fork) = next.map_or((0, 0), |next| (next.height.0, next.fork.0));
    U256::from_limbs([height, fork, schedule.in_force.0, 0])
}

/// Returns the forks that records have activated up to this state.
///
/// # Errors
/// When the store fails.
pub fn fork_schedule(state: &dyn FlatState) -> Result<ForkSchedule, StateError> {
    let slot = state.storage(&account_key(&FORKS_ADDRESS), &slot_key(&SLOT))?;
    Ok(of_slot(slot))
}

/// Returns the schedule above the block at `height`, if one of its requests changes it.
///
/// # Errors
/// When no block at this height may carry that change.
pub(crate) fn schedule_above(
    spec: &ChainSpec,
    schedule: &ForkSchedule,
    height: u64,
    requests: &[Bytes],
) -> Result<Option<ForkSchedule>, RequestFault> {
    let mut records = requests.iter().filter_map(|request| decode_record(request));
    let Some(RecordKind::Fork(change)) = records.next().map(|signed| signed.record.kind) else {
        return Ok(None);
    };
    let of_genesis = Fork::of_genesis(&spec.genesis);
    let above = schedule.with(change, Height(height), of_genesis);
    Ok(Some(above.map_err(PlannedFault::from)?))
}

/// Adds a schedule to what a block changes. `state` is the one before the block.
pub(crate) fn write_schedule(
    schedule: &ForkSchedule,
    state: &dyn FlatState,
    diff: &mut StateDiff,
) -> Result<(), StateError> {
    let key = account_key(&FORKS_ADDRESS);
    let before = match diff.accounts.get(&key) {
        // Somebody sent it ether in this block.
        Some(changed) => *changed,
        None => state.account(&key)?,
    };
    let account = Account {
        // An account with neither code nor nonce has no storage (EIP-161).
        nonce: 1,
        ..before.unwrap_or_default()
    };
    diff.accounts.insert(key, Some(account));
    let slots = diff.storage.entry(key).or_default();
    slots.insert(slot_key(&SLOT), to_slot(schedule));
    Ok(())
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
