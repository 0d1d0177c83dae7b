//! Who may send transactions, and who may create contracts.
//!
//! If the genesis (`axolotl.permissions`) or an epoch record turns permissions on, a contract at
//! [`PERMISSIONS_ADDRESS`] holds a [`AccountRole`] for each account, in the slot whose number is the
//! account's address. The ledger reads that storage and never calls the contract. This costs one or
//! two reads per transaction, and none on chains without permissions. The roles are part of the
//! state, so replays, state sync and restored snapshots need no special handling.
//!
//! - The *sender* is the account that signed the transaction. Accounts that authorize code
//!   (EIP-7702) need no role: their authorizations take effect only in a transaction of somebody
//!   who has one.
//! - The *deployer* is the sender as well, whichever contract executes `CREATE` or `CREATE2` in its
//!   transaction. Otherwise a factory would let everybody deploy.
//!
//! The role of the zero address is the minimum role of every account.
//!
//! # The contract
//!
//! ```text
//! roleOf(address account) view returns (uint256)      the slot of the account
//! setRole(address account, uint256 role)              emits RoleSet(address indexed account, uint256 role)
//!
//! setRole requires, in this order:
//!   slot[CALLER] == 3                                 "caller is no administrator"
//!   slot[ORIGIN] != 0                                 "sender has no role of its own"
//!   account < 2^160, role <= 3                        "invalid call"
//!   account != CALLER, account != ORIGIN              "own role cannot be changed"
//! ```
//!
//! After each change, there is still an administrator, and an account that can send a transaction
//! to that administrator. So no change can lock everybody out.
//!
//! # Replacing administrators
//!
//! An epoch record that owners or offline keys approve may replace the administrators if
//! [`REPLACEABLE_SLOT`] is set. The contract cannot write that slot. If the slot is not set, an
//! administrator opts in by giving the administrator role to the contract's own address. The first
//! such record then sets the slot.

use alloy_primitives::{Address, B256, Bytes, U256, address, hex};
use axolotl_common::ChainParams;

use crate::{
    state::{FlatState, StateDiff, StateError, account_key, slot_key},
    transaction::TransactionError,
};

/// Address of the contract that holds the roles; its last bytes are "Perm".
pub const PERMISSIONS_ADDRESS: Address = address!("000000000000000000000000000000005065726d");

/// The slot that is set if epoch records may replace administrators. It is 2^160, the first slot
/// that belongs to no address.
pub const REPLACEABLE_SLOT: U256 = U256::from_limbs([0, 0, 1 << 32, 0]);

/// Code of the contract, as [the page above](self) describes it.
const CODE: &str = concat!(
    "3461001f575f3560e01c8063a5d7827e14610047576374277a6314610052575b7f696e76616c69642063616c6c000000",
    "0000000000000000000000000000000000600c610127565b600435545f5260205ff35b6003335414156100b357325415",
    "6100db576004358060a01c61001f5780331461010357803214610103576024356003811161001f578082555f527f7855",
    "7646b1d8efa2cd49740d66df5aca39eb610ca8ca0e1ccac08979b6b2c46e60205fa2005b7f63616c6c6572206973206e",
    "6f2061646d696e6973747261746f72000000000000601a610127565b7f73656e64657220686173206e6f20726f6c6520",
    "6f6620697473206f776e000000601d610127565b7f6f776e20726f6c652063616e6e6f74206265206368616e67656400",
    "0000000000601a5b6308c379a060e01b5f52602060045260245260445260645ffd",
);

/// What an account may do. Each role includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum AccountRole {
    /// Nothing: its transactions are refused.
    Nobody = 0,
    /// Send transactions that create no contract.
    Sender = 1,
    /// Create contracts, too. Every account has this role on a chain without permissions.
    #[default]
    Deployer = 2,
    /// Change the roles of others, too.
    Administrator = 3,
}

impl AccountRole {
    /// Returns the role that a slot of the contract holds.
    fn of_slot(value: U256) -> Self {
        match value.saturating_to::<u8>() {
            1 => Self::Sender,
            2 => Self::Deployer,
            3 => Self::Administrator,
            // Zero, or an undefined value from the genesis.
            _ => Self::Nobody,
        }
    }

    /// Returns the role of an account; `storage` reads a slot of the contract.
    ///
    /// # Errors
    /// When the store fails.
    pub(crate) fn read(
        account: Address,
        mut storage: impl FnMut(U256) -> Result<U256, StateError>,
    ) -> Result<Self, StateError> {
        let own_role = Self::of_slot(storage(U256::from_be_slice(account.as_slice()))?);
        if own_role >= Self::Deployer {
            return Ok(own_role);
        }

        // The zero address holds the minimum role of all accounts, but it cannot make them
        // administrators.
        let minimum_role = Self::of_slot(storage(U256::ZERO)?).min(Self::Deployer);
        Ok(own_role.max(minimum_role))
    }

    /// Returns the role of an account in a state; [`AccountRole::default`] on a chain without permissions.
    ///
    /// # Errors
    /// When the store fails.
    pub fn of(
        params: &ChainParams,
        state: &dyn FlatState,
        account: Address,
    ) -> Result<Self, StateError> {
        if !params.requires_account_roles {
            return Ok(Self::default());
        }
        let contract = account_key(&PERMISSIONS_ADDRESS);
        Self::read(account, |slot| state.storage(&contract, &slot_key(&slot)))
    }

    /// Checks whether a sender with this role may have its transaction in a block.
    ///
    /// # Errors
    /// When the role does not allow sending, or `creates` is set and the role does not allow
    /// deploying.
    pub fn check(self, sender: Address, creates: bool) -> Result<(), TransactionError> {
        match self {
            Self::Nobody => Err(TransactionError::SenderNotPermitted { sender }),
            Self::Sender if creates => Err(TransactionError::DeployerNotPermitted { sender }),
            _ => Ok(()),
        }
    }
}

/// Returns whether a record may replace the administrators in a state.
///
/// # Errors
/// When the store fails.
pub fn administrators_are_replaceable(state: &dyn FlatState) -> Result<bool, StateError> {
    let read = |slot| state.storage(&account_key(&PERMISSIONS_ADDRESS), &slot_key(&slot));
    let contract_role =
        AccountRole::of_slot(read(U256::from_be_slice(PERMISSIONS_ADDRESS.as_slice()))?);
    Ok(contract_role == AccountRole::Administrator || !read(REPLACEABLE_SLOT)?.is_zero())
}

/// Returns the code of the contract.
pub fn permissions_code() -> Bytes {
    hex::decode(CODE).expect("a constant in hexadecimal").into()
}

/// Returns whether a slot, given by its hashed key, makes an account an administrator. The zero
/// address never counts as an administrator.
pub fn is_administrator(slot: &B256, value: U256) -> bool {
    AccountRole::of_slot(value) == AccountRole::Administrator && *slot != slot_key(&U256::ZERO)
}

/// Returns whether the state of block 0 names an administrator.
pub(crate) fn has_administrator(genesis: &StateDiff) -> bool {
    let slots = genesis.storage.get(&account_key(&PERMISSIONS_ADDRESS));
    slots.is_some_and(|slots| {
        slots
            .iter()
            .any(|(slot, value)| is_administrator(slot, *value))
    })
}
