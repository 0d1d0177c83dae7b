//! The schedules of forks and parameters: what a block follows, and what its record writes.

use alloy_consensus::Header;
use alloy_primitives::{Address, Bytes, U256, keccak256};
use axolotl_common::{
    ApprovableDecision, ChainParams, Fork, ForkSchedule, Height, ParamsSchedule, SignedRecord,
    membership::{PlannedRecordFault, RecordKind},
    params::{AccountAddress, AdministratorChanges, GenesisOnlyParams, ParamsFault, ParamsUpdate},
};

use super::ExecutionError;
use crate::{
    block::decode_record,
    forks::{self, FORKS_ADDRESS, fork_schedule},
    genesis::ChainSpec,
    params::{self, params_schedule},
    permissions::{
        PERMISSIONS_ADDRESS, REPLACEABLE_SLOT, Role, administrators_are_replaceable,
        permissions_code,
    },
    rules::Rules,
    state::{FlatState, StateDiff, StateError, account_key, slot_key},
};

/// All that the execution of one block follows.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockRules {
    /// Ethereum's rules.
    pub(super) fork: Rules,
    /// The chain's own parameters.
    pub(super) params: ChainParams,
}

impl BlockRules {
    /// Returns those of the block with this header; `state` is the one below it, or its own.
    pub(super) fn of(
        spec: &ChainSpec,
        header: &Header,
        state: &dyn FlatState,
    ) -> Result<Self, ExecutionError> {
        Schedules::read(spec, state)?.rules_of(spec, header)
    }
}

/// The schedules in a state.
pub(super) struct Schedules {
    forks: ForkSchedule,
    pub(super) params: ParamsSchedule,
    /// Whether a record may replace administrators.
    is_replaceable: bool,
}

impl Schedules {
    pub(super) fn read(spec: &ChainSpec, state: &dyn FlatState) -> Result<Self, StateError> {
        let params = params_schedule(spec, state)?;
        Ok(Self {
            forks: fork_schedule(state)?,
            is_replaceable: params.newest().requires_account_roles
                && administrators_are_replaceable(state)?,
            params,
        })
    }

    pub(super) fn rules_of(
        &self,
        spec: &ChainSpec,
        header: &Header,
    ) -> Result<BlockRules, ExecutionError> {
        Ok(BlockRules {
            fork: spec.rules_of(header, &self.forks)?,
            params: self.params.at(Height(header.number)),
        })
    }

    /// Returns what the record among the requests of the block at `height` writes into the state.
    ///
    /// # Errors
    /// When no block at this height may carry that record.
    pub(super) fn writes(
        &self,
        spec: &ChainSpec,
        height: u64,
        requests: &[Bytes],
    ) -> Result<Vec<SystemWrite>, PlannedRecordFault> {
        let Some(signed) = requests.iter().find_map(|request| decode_record(request)) else {
            return Ok(Vec::new());
        };
        let height = Height(height);
        Ok(match &signed.record.kind {
            &RecordKind::Fork(change) => {
                let above =
                    self.forks
                        .with_change(change, height, Fork::of_genesis(&spec.genesis))?;
                vec![SystemWrite::schedule(vec![forks::to_slot(&above)])]
            }
            RecordKind::Params(change) => {
                let above = self.params.with_change(
                    change,
                    height,
                    &GenesisOnlyParams::from(&spec.genesis),
                )?;
                let values = change.request().map(|request| &request.new_values);
                // Owners have approved any parameter record that is valid.
                let is_approved = values
                    .is_some_and(|values| values.administrator_changes.is_some())
                    && (signed.record.ownership.is_some() || has_offline_approval(spec, &signed));
                if change.replaces_administrators(&self.params.at(height)) {
                    if !is_approved {
                        return Err(ParamsFault::PermissionsOn.into());
                    }
                    if !self.is_replaceable {
                        return Err(ParamsFault::NotOptedIn.into());
                    }
                }
                let contract = values
                    .and_then(ParamsUpdate::administrator_changes)
                    .map(|roles| SystemWrite::roles(&roles, is_approved));
                let schedule = SystemWrite::schedule(params::to_slots(&above).collect());
                [schedule].into_iter().chain(contract).collect()
            }
            _ => Vec::new(),
        })
    }
}

fn has_offline_approval(spec: &ChainSpec, signed: &SignedRecord) -> bool {
    let hash = signed.record.hash(&spec.chain);
    spec.authorities.offline_keys_approve(
        &spec.chain,
        &ApprovableDecision::Record { hash },
        &signed.approvals,
    ) == Some(true)
}

/// What a block writes, after its last transaction, to an account that nobody has the key of.
pub(super) struct SystemWrite {
    address: Address,
    code: Option<Bytes>,
    slots: Vec<(U256, U256)>,
}

impl SystemWrite {
    fn schedule(slots: Vec<(U256, U256)>) -> Self {
        Self {
            address: FORKS_ADDRESS,
            code: None,
            slots,
        }
    }

    fn roles(roles: &AdministratorChanges, is_replaceable: bool) -> Self {
        let slot = |account: &AccountAddress, role: Role| {
            (U256::from_be_slice(&account.0), U256::from(role as u8))
        };
        let granted = roles
            .grant
            .iter()
            .map(|account| slot(account, Role::Administrator));
        let revoked = roles
            .revoke
            .iter()
            .map(|account| slot(account, Role::Nobody));
        let mark = is_replaceable.then_some((REPLACEABLE_SLOT, U256::from(1)));
        Self {
            address: PERMISSIONS_ADDRESS,
            code: Some(permissions_code()),
            slots: granted.chain(revoked).chain(mark).collect(),
        }
    }

    /// Returns the account, then each slot that gets a value.
    pub(super) fn keys(&self) -> impl Iterator<Item = (Address, Option<U256>)> {
        let set = self.slots.iter().filter(|(_, value)| !value.is_zero());
        [None]
            .into_iter()
            .chain(set.map(|(slot, _)| Some(*slot)))
            .map(|slot| (self.address, slot))
    }

    /// Adds this to what a block changes. `state` is the one before the block.
    pub(super) fn apply(
        self,
        state: &dyn FlatState,
        diff: &mut StateDiff,
    ) -> Result<(), StateError> {
        let key = account_key(&self.address);
        let before = match diff.accounts.get(&key) {
            // A transaction of this block changed it.
            Some(changed) => *changed,
            None => state.account(&key)?,
        };
        let mut account = before.unwrap_or_default();
        // An account with neither code nor nonce has no storage (EIP-161).
        account.nonce = account.nonce.max(1);
        if let Some(code) = self.code {
            account.code_hash = keccak256(&code);
            diff.code.insert(account.code_hash, code);
        }
        diff.accounts.insert(key, Some(account));
        for (slot, value) in self.slots {
            let slot = slot_key(&slot);
            let is_in_diff = diff
                .storage
                .get(&key)
                .is_some_and(|slots| slots.contains_key(&slot));
            if is_in_diff || state.storage(&key, &slot)? != value {
                diff.storage.entry(key).or_default().insert(slot, value);
            }
        }
        Ok(())
    }
}
