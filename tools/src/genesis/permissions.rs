//! Who may send transactions and create contracts, as flags of `axolotl genesis` say it.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256};
use anyhow::ensure;
use axolotl_ledger::{
    Role,
    permissions::{PERMISSIONS_ADDRESS, permissions_code},
};
use clap::Args;
use serde_json::{Map, Value, json};

use crate::{options::WalletArgs, output::Usage};

/// Arguments about permissions.
#[derive(Args, Clone, Debug, Default)]
pub struct PermissionArgs {
    /// Account that grants and revokes permission to send transactions and create contracts; may be repeated. Without
    /// one, the chain is permanently permissionless. Specify two, and store their keys separately.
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
    /// Adds the contract that holds the roles to `alloc`, and turns them on in the `axolotl` object of a genesis.
    ///
    /// # Errors
    /// When an address is wrong, or the contract is there already.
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
        let storage: Map<String, Value> = self
            .roles(wallet)?
            .into_iter()
            .map(|(account, role)| {
                let value = B256::with_last_byte(role as u8);
                (account.into_word().to_string(), json!(value))
            })
            .collect();
        let contract = json!({
            "balance": "0x0",
            "nonce": "0x1",
            "code": permissions_code(),
            "storage": storage,
        });
        let address = PERMISSIONS_ADDRESS.to_string().to_lowercase();
        ensure!(
            alloc.insert(address, contract).is_none(),
            Usage(format!(
                "--administrator: {PERMISSIONS_ADDRESS} is already in --alloc or --predeploy; remove it there"
            ))
        );
        axolotl["permissions"] = true.into();
        Ok(())
    }

    /// Returns the role of each account; that of the zero address is everybody's.
    fn roles(&self, wallet: &WalletArgs) -> anyhow::Result<BTreeMap<Address, Role>> {
        let of_senders = match self.deployers.is_empty() {
            true => Role::Deployer,
            false => Role::Sender,
        };
        let mut roles = BTreeMap::new();
        if self.senders.is_empty() {
            roles.insert(Address::ZERO, of_senders);
        }
        for (accounts, role) in [
            (&self.senders, of_senders),
            (&self.deployers, Role::Deployer),
            (&self.administrators, Role::Administrator),
        ] {
            for account in accounts {
                let account = wallet.address(account)?;
                ensure!(
                    !account.is_zero(),
                    Usage(
                        "the zero address cannot send transactions; specify another account"
                            .to_owned()
                    )
                );
                roles.insert(account, role);
            }
        }
        Ok(roles)
    }
}

#[cfg(test)]
mod tests;
