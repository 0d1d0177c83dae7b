//! Changes of the accounts that administer permissions.

use std::fmt;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{AccountAddress, ParamsFault};

/// Most accounts that one record names: more than approvers will compare digit by digit.
pub const MAX_ADMINISTRATORS: usize = 64;

/// Accounts that become administrators, or lose their role. Any others keep theirs.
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
pub struct Administrators {
    /// They become administrators. At least one, so that one always remains.
    pub grant: Vec<AccountAddress>,
    /// They lose their role.
    pub revoke: Vec<AccountAddress>,
}

impl Administrators {
    pub(super) fn check(&self) -> Result<(), ParamsFault> {
        let named = [&self.grant[..], &self.revoke].concat();
        if self.grant.is_empty() || named.contains(&AccountAddress::ZERO) {
            return Err(ParamsFault::NoAdministrator);
        }
        let is_repeated = |(place, account)| named[..place].contains(account);
        if named.len() > MAX_ADMINISTRATORS || named.iter().enumerate().any(is_repeated) {
            return Err(ParamsFault::AdministratorList);
        }
        Ok(())
    }
}

/// Formats as the command line takes it: `0xNEW,-0xOLD`.
impl fmt::Display for Administrators {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let granted = self.grant.iter().map(ToString::to_string);
        let revoked = self.revoke.iter().map(|account| format!("-{account}"));
        f.write_str(&granted.chain(revoked).collect::<Vec<_>>().join(","))
    }
}
