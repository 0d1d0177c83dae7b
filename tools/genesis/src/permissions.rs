//! Who may send transactions and create contracts, as flags of `axolotl genesis` say it.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::{Address, B256};
use anyhow::ensure;
use axolotl_client::{options::WalletArgs, output::Usage};
use axolotl_ledger::{
    Role,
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
        let contract = self.members(wallet)?.contract(axolotl);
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

    /// Returns the accounts that the flags name.
    ///
    /// # Errors
    /// When an address is wrong.
    pub(super) fn members(&self, wallet: &WalletArgs) -> anyhow::Result<Members> {
        let read = |account: &String| {
            let account = wallet.address(account)?;
            ensure!(
                !account.is_zero(),
                Usage(
                    "the zero address cannot send transactions; specify another account".to_owned()
                )
            );
            Ok(account)
        };
        let all = |accounts: &[String]| {
            accounts
                .iter()
                .map(read)
                .collect::<anyhow::Result<BTreeSet<_>>>()
        };
        let list = |accounts: &[String]| (!accounts.is_empty()).then(|| all(accounts)).transpose();
        Ok(Members {
            administrators: all(&self.administrators)?,
            senders: list(&self.senders)?,
            deployers: list(&self.deployers)?,
        })
    }
}

/// The accounts with a role. None of them is the zero address, whose role is everybody's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Members {
    pub(super) administrators: BTreeSet<Address>,
    /// Without a list anyone can send.
    pub(super) senders: Option<BTreeSet<Address>>,
    /// Without a list every sender can create contracts.
    pub(super) deployers: Option<BTreeSet<Address>>,
}

impl Members {
    /// Adds the accounts of others.
    pub(super) fn extend(&mut self, others: Self) {
        self.administrators.extend(others.administrators);
        for (own, added) in [
            (&mut self.senders, others.senders),
            (&mut self.deployers, others.deployers),
        ] {
            if let Some(added) = added {
                own.get_or_insert_default().extend(added);
            }
        }
    }

    /// Returns the entry of `alloc` for the contract that holds the roles.
    /// Owners or offline keys in the `axolotl` object may replace the administrators.
    pub(super) fn contract(&self, axolotl: &Value) -> Value {
        let is_governed = ["owners", "offlineKeys"]
            .iter()
            .any(|field| axolotl.get(field).is_some());
        let mark = is_governed.then(|| {
            (
                B256::from(REPLACEABLE_SLOT).to_string(),
                json!(B256::with_last_byte(1)),
            )
        });
        let slot = |(account, role): (Address, Role)| {
            let value = B256::with_last_byte(role as u8);
            (account.into_word().to_string(), json!(value))
        };
        json!({
            "balance": "0x0",
            "nonce": "0x1",
            "code": permissions_code(),
            "storage": self.roles().into_iter().map(slot).chain(mark).collect::<Map<_, _>>(),
        })
    }

    /// Returns the role of each account; that of the zero address is everybody's.
    pub(super) fn roles(&self) -> BTreeMap<Address, Role> {
        let of_senders = match self.deployers {
            None => Role::Deployer,
            Some(_) => Role::Sender,
        };
        let everybody = BTreeSet::from([Address::ZERO]);
        let mut roles = BTreeMap::new();
        for (accounts, role) in [
            (self.senders.as_ref().or(Some(&everybody)), of_senders),
            (self.deployers.as_ref(), Role::Deployer),
            (Some(&self.administrators), Role::Administrator),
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
