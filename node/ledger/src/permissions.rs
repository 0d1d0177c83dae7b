//! Who may send transactions, and who may create contracts.
//!
//! Where the genesis (`axolotl.permissions`) or a record says so, a contract at [`PERMISSIONS_ADDRESS`] holds a [`Role`] for each account
//! in the slot with the account's number. The rule reads that storage, and never calls the contract: one or two reads for
//! each transaction, and none on other chains. The list is a part of the state, so a replay, a copied state and a restored
//! snapshot have it without further care.
//!
//! - The *sender* is the account that signed the transaction. Accounts that authorize code (EIP-7702) need no role: their
//!   authorizations take effect only in a transaction of somebody who has one.
//! - The *deployer* is the sender as well, whichever contract executes `CREATE` or `CREATE2` in its transaction. Otherwise a
//!   factory would let everybody deploy.
//!
//! The role of the zero address is what every account has at least.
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
//! After each change, an administrator is left, and an account that can send to it: nobody can lock everybody out.
//!
//! # Replacing administrators
//!
//! A record of owners or offline keys may replace administrators where [`REPLACEABLE_SLOT`] is set, which the contract cannot
//! write. Elsewhere an administrator opts in by giving the contract's own address that role; the first such record then sets the slot.

use alloy_primitives::{Address, B256, Bytes, U256, address, hex};
use axolotl_common::ChainParams;

use crate::{
    state::{FlatState, StateDiff, StateError, account_key, slot_key},
    transaction::TransactionError,
};

/// Address of the contract that holds the roles; its last bytes are "Perm".
pub const PERMISSIONS_ADDRESS: Address = address!("000000000000000000000000000000005065726d");

/// The first slot above those of accounts.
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
pub enum Role {
    /// Nothing: its transactions are refused.
    Nobody = 0,
    /// Send transactions that create no contract.
    Sender = 1,
    /// Create contracts, too. What everybody may do on a chain without lists.
    #[default]
    Deployer = 2,
    /// Change the roles of others, too.
    Administrator = 3,
}

impl Role {
    /// The role that a slot of the contract holds.
    fn of_slot(value: U256) -> Self {
        match value.saturating_to::<u8>() {
            1 => Self::Sender,
            2 => Self::Deployer,
            3 => Self::Administrator,
            // Zero, or what a genesis made up.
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
        let own = Self::of_slot(storage(U256::from_be_slice(account.as_slice()))?);
        if own >= Self::Deployer {
            return Ok(own);
        }
        // Only a listed account is an administrator.
        let of_all = Self::of_slot(storage(U256::ZERO)?).min(Self::Deployer);
        Ok(own.max(of_all))
    }

    /// Returns the role of an account in a state; [`Role::default`] on a chain without lists.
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
    /// When it may not.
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
    let own_role = Role::of_slot(read(U256::from_be_slice(PERMISSIONS_ADDRESS.as_slice()))?);
    Ok(own_role == Role::Administrator || !read(REPLACEABLE_SLOT)?.is_zero())
}

/// Returns the code of the contract.
pub fn permissions_code() -> Bytes {
    hex::decode(CODE).expect("a constant in hexadecimal").into()
}

/// Returns whether a slot, by its key in the state, makes an account an administrator. The zero address is none.
pub fn is_administrator(slot: &B256, value: U256) -> bool {
    Role::of_slot(value) == Role::Administrator && *slot != slot_key(&U256::ZERO)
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
