//! Changes of the accounts that administer permissions.

use std::fmt;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{AccountAddress, ParamsFault};

/// Limit on the accounts in one record. It exceeds what approvers will compare digit by digit.
pub const MAX_ADMINISTRATORS: usize = 64;

/// Accounts that gain or lose the administrator role. All other accounts keep their roles.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    ToSchema,
)]
#[serde(default, deny_unknown_fields)]
#[schema(as = Administrators)]
pub struct AdministratorChanges {
    /// Accounts that become administrators. At least one is required, so that the chain is never
    /// left without an administrator.
    #[serde(rename = "grant")]
    pub accounts_to_grant: Vec<AccountAddress>,
    /// Accounts that lose their role.
    #[serde(rename = "revoke")]
    pub accounts_to_revoke: Vec<AccountAddress>,
}

impl AdministratorChanges {
    /// Checks that an administrator remains, and that the accounts are distinct and not too many.
    pub(super) fn check(&self) -> Result<(), ParamsFault> {
        let accounts = [&self.accounts_to_grant[..], &self.accounts_to_revoke].concat();
        if self.accounts_to_grant.is_empty() || accounts.contains(&AccountAddress::ZERO) {
            return Err(ParamsFault::NoAdministrator);
        }

        let is_repeated = |(index, account)| accounts[..index].contains(account);
        if accounts.len() > MAX_ADMINISTRATORS || accounts.iter().enumerate().any(is_repeated) {
            return Err(ParamsFault::AdministratorList);
        }
        Ok(())
    }
}

/// Formats as the command line takes it: `0xNEW,-0xOLD`.
impl fmt::Display for AdministratorChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let granted = self.accounts_to_grant.iter().map(ToString::to_string);
        let revoked = self
            .accounts_to_revoke
            .iter()
            .map(|account| format!("-{account}"));
        f.write_str(&granted.chain(revoked).collect::<Vec<_>>().join(","))
    }
}
