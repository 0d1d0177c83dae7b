//! The flags of `axolotl genesis` that say who may send transactions and create contracts.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::{Address, B256};
use anyhow::ensure;
use axolotl_client::{options::WalletArgs, output::UsageError};
use axolotl_ledger::{
    AccountRole,
    permissions::{PERMISSIONS_ADDRESS, REPLACEABLE_SLOT, permissions_code},
};
use clap::Args;
use serde_json::{Map, Value, json};

/// Arguments about permissions.
#[derive(Args, Clone, Debug, Default)]
pub struct PermissionArgs {
    /// Account that grants and revokes permission to send transactions and create contracts; may be repeated. Without
    /// one, the chain is open until `axolotl params set permissions=ADDRESS`. Specify two, and store their keys
    /// separately.
    #[arg(long = "administrator", value_name = "ADDRESS")]
    administrators: Vec<String>,
    /// Account allowed to send transactions; may be repeated. By default anyone can send.
    #[arg(long = "sender", value_name = "ADDRESS", requires = "administrators")]
    senders: Vec<String>,
    /// Account allowed to create contracts and send transactions; may be repeated. By default every allowed sender can
    /// create contracts.
    #[arg(long = "deployer", value_name = "ADDRESS", requires = "administrators")]
    deployers: Vec<String>,
}

impl PermissionArgs {
    /// Adds the contract that holds the roles to `alloc`, and turns permissions on in the `axolotl`
    /// object of a genesis.
    ///
    /// # Errors
    /// When an address is invalid, or `alloc` already has the contract.
    pub(super) fn add_to(
        &self,
        alloc: &mut Map<String, Value>,
        axolotl: &mut Value,
        wallet: &WalletArgs,
    ) -> anyhow::Result<()> {
        if self.administrators.is_empty() {
            // Roles that come with the accounts of another genesis stay in force.
            if alloc.contains_key(&PERMISSIONS_ADDRESS.to_string().to_lowercase()) {
                axolotl["permissions"] = true.into();
            }
            return Ok(());
        }

        let contract = self.members(wallet)?.contract(axolotl);
        let address = PERMISSIONS_ADDRESS.to_string().to_lowercase();
        ensure!(
            alloc.insert(address, contract).is_none(),
            UsageError(format!(
                "--administrator: {PERMISSIONS_ADDRESS} is already in --alloc or --predeploy; remove it there"
            ))
        );
        axolotl["permissions"] = true.into();
        Ok(())
    }

    /// Returns the accounts that the flags name.
    ///
    /// # Errors
    /// When an address is invalid.
    pub(super) fn members(&self, wallet: &WalletArgs) -> anyhow::Result<RoleMembers> {
        let read = |account: &String| {
            let account = wallet.address(account)?;
            ensure!(
                !account.is_zero(),
                UsageError(
                    "the zero address cannot send transactions; specify another account".to_owned()
                )
            );
            Ok(account)
        };
        let read_all = |accounts: &[String]| {
            accounts
                .iter()
                .map(read)
                .collect::<anyhow::Result<BTreeSet<_>>>()
        };
        let read_if_given = |accounts: &[String]| {
            (!accounts.is_empty())
                .then(|| read_all(accounts))
                .transpose()
        };

        Ok(RoleMembers {
            administrators: read_all(&self.administrators)?,
            sender_allow_list: read_if_given(&self.senders)?,
            deployer_allow_list: read_if_given(&self.deployers)?,
        })
    }
}

/// The accounts with a role. None of them is the zero address, which stands for every account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RoleMembers {
    pub(super) administrators: BTreeSet<Address>,
    /// Without a list anyone can send.
    pub(super) sender_allow_list: Option<BTreeSet<Address>>,
    /// Without a list every sender can create contracts.
    pub(super) deployer_allow_list: Option<BTreeSet<Address>>,
}

impl RoleMembers {
    /// Adds the accounts of `others` to the list of each role.
    pub(super) fn extend(&mut self, others: Self) {
        self.administrators.extend(others.administrators);
        for (own, added) in [
            (&mut self.sender_allow_list, others.sender_allow_list),
            (&mut self.deployer_allow_list, others.deployer_allow_list),
        ] {
            if let Some(added) = added {
                own.get_or_insert_default().extend(added);
            }
        }
    }

    /// Returns the entry of `alloc` for the contract that holds the roles.
    ///
    /// If the `axolotl` object has owners or offline keys, a slot of the contract records that they
    /// may replace the administrators.
    pub(super) fn contract(&self, axolotl: &Value) -> Value {
        let is_governed = ["owners", "offlineKeys"]
            .iter()
            .any(|field| axolotl.get(field).is_some());
        let replaceable_slot = is_governed.then(|| {
            (
                B256::from(REPLACEABLE_SLOT).to_string(),
                json!(B256::with_last_byte(1)),
            )
        });
        let role_slot = |(account, role): (Address, AccountRole)| {
            let value = B256::with_last_byte(role as u8);
            (account.into_word().to_string(), json!(value))
        };
        let storage: Map<String, Value> = self
            .roles()
            .into_iter()
            .map(role_slot)
            .chain(replaceable_slot)
            .collect();

        json!({
            "balance": "0x0",
            "nonce": "0x1",
            "code": permissions_code(),
            "storage": storage,
        })
    }

    /// Returns the role of each account. The role of the zero address applies to every account.
    pub(super) fn roles(&self) -> BTreeMap<Address, AccountRole> {
        let role_of_senders = match self.deployer_allow_list {
            None => AccountRole::Deployer,
            Some(_) => AccountRole::Sender,
        };
        let everybody = BTreeSet::from([Address::ZERO]);

        // The roles are in ascending order, so an account on several lists gets the highest.
        let mut roles = BTreeMap::new();
        for (accounts, role) in [
            (
                self.sender_allow_list.as_ref().or(Some(&everybody)),
                role_of_senders,
            ),
            (self.deployer_allow_list.as_ref(), AccountRole::Deployer),
            (Some(&self.administrators), AccountRole::Administrator),
        ] {
            roles.extend(
                accounts
                    .into_iter()
                    .flatten()
                    .map(|account| (*account, role)),
            );
        }
        roles
    }
}

#[cfg(test)]
mod tests;
