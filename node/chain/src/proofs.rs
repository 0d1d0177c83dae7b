//! Proofs of accounts and slots against the state root of a block (`eth_getProof`, EIP-1186).
//!
//! The tries of the newest blocks are at hand. Those of an older block are computed: the tries of the last checkpoint with
//! the leaves that were others at that block.

use std::sync::Arc;

use alloy_primitives::{Address, Bytes, U256};
use axolotl_common::Height;
use axolotl_ledger::{
    Account, FlatState, Overlay, StateDiff, StateError,
    state::{account_key, prove_account, prove_slot, slot_key},
    update_root,
};
use axolotl_storage::state_store::{Base, Changed};

use super::{Chain, StateUnavailable, layers::StateAt};

/// Most accounts and slots that may have changed between the last checkpoint and a block whose tries are computed. One
/// takes some 30 µs (the ledger's bench `state_root`), all of them less than the time of a call.
const MAX_CHANGES: usize = 100_000;

/// An account with the proof of what it holds, and of some of its slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountProof {
    /// The account; [`Account::default`] when there is none, which the proof shows.
    pub account: Account,
    /// Nodes from the state root to the account, the root first.
    pub proof: Vec<Bytes>,
    /// The slots that were asked for, in that order.
    pub slots: Vec<SlotProof>,
}

/// A slot with the proof of its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotProof {
    /// The slot.
    pub slot: U256,
    /// Its value; zero when it was never set, which the proof shows.
    pub value: U256,
    /// Nodes from the account's storage root to the slot, the root first; none for an account without storage.
    pub proof: Vec<Bytes>,
}

fn prove(
    state: &dyn FlatState,
    address: &Address,
    slots: &[U256],
) -> Result<AccountProof, StateError> {
    let key = account_key(address);
    let slot = |slot: &U256| {
        let name = slot_key(slot);
        Ok(SlotProof {
            slot: *slot,
            value: state.storage(&key, &name)?,
            proof: prove_slot(state, &key, &name)?,
        })
    };
    Ok(AccountProof {
        account: state.account(&key)?.unwrap_or_default(),
        proof: prove_account(state, &key)?,
        slots: slots.iter().map(slot).collect::<Result<_, StateError>>()?,
    })
}

impl AccountProof {
    /// Proves an account and some of its slots against the state root of a block.
    ///
    /// # Errors
    /// When the state of the block is not available, or its tries would take too long to compute.
    pub fn new(
        chain: &Chain,
        height: Height,
        address: &Address,
        slots: &[U256],
    ) -> Result<Self, StateUnavailable> {
        chain.state(height)?;
        let state = chain.inner.state_at(height.0);
        state.with_tries(|state| prove(state, address, slots))
    }
}

impl StateAt {
    /// Calls `f` with this state and its tries.
    pub(super) fn with_tries<T>(
        &self,
        f: impl Fn(&dyn FlatState) -> Result<T, StateError>,
    ) -> Result<T, StateUnavailable> {
        if self.has_branches() {
            let done = f(self);
            // Newer blocks may have displaced them meanwhile.
            if done.is_ok() || self.has_branches() {
                return Ok(done?);
            }
        }
        let (base, diff) = self.diff_from_checkpoint(MAX_CHANGES)?;
        Ok(f(&Overlay::new(&*base, &diff))?)
    }

    /// Returns the last checkpoint, and the leaves and branches in which this state differs from it.
    pub(super) fn diff_from_checkpoint(
        &self,
        max_changes: usize,
    ) -> Result<(Arc<Base>, StateDiff), StateUnavailable> {
        let changed = self
            .layers
            .changed_since_checkpoint(self.height, max_changes)?;
        let Some((base, changes)) = changed else {
            let height = Height(self.height);
            return Err(StateUnavailable::Unprovable { height });
        };
        let mut diff = StateDiff::default();
        for changed in &changes {
            self.add_leaves(&mut diff, changed)?;
        }
        update_root(&*base, &mut diff)?;
        Ok((base, diff))
    }

    /// Adds the accounts and slots with these keys as they are in this state.
    fn add_leaves(&self, diff: &mut StateDiff, changed: &Changed) -> Result<(), StateError> {
        for account in &changed.accounts {
            if !diff.accounts.contains_key(account) {
                diff.accounts.insert(*account, self.account(account)?);
            }
        }
        for (account, slot) in &changed.slots {
            let known = diff.storage.entry(*account).or_default();
            if !known.contains_key(slot) {
                known.insert(*slot, self.storage(account, slot)?);
            }
        }
        Ok(())
    }
}
