//! Asks for confirmation of a change of administrators, whose addresses may be mistyped.

use alloy_primitives::{Address, U256};
use anyhow::Context;
use axolotl_client::{
    json_rpc::JsonRpcClient,
    options::{EndpointArgs, RpcTokenArgs},
};
use axolotl_common::{params::AdministratorChanges, registry_api::StatusResponse};
use axolotl_ledger::permissions::PERMISSIONS_ADDRESS;
use axolotl_settings::{Role, SettingSources};
use serde_json::json;

use crate::{
    locate::{self, LocatedChain},
    operate::ChainOperation,
};

/// Asks the operator to confirm if the change switches permissions on, or if an address looks wrong
/// or cannot be checked.
pub(super) async fn confirm(
    operation: &ChainOperation<'_>,
    roles: &AdministratorChanges,
    sources: &SettingSources,
) -> anyhow::Result<()> {
    let status = operation.registry.status().await?;
    let mut lines = Vec::new();
    if !super::params_of(&status)?
        .params_in_force
        .requires_account_roles
    {
        lines.push(format!(
            "This switches permissions on permanently. Only the administrators ({roles}), and accounts to which they give a role, can \
             then send transactions. Without owners or offline keys, nobody else can ever replace them."
        ));
    }

    let warnings = address_warnings(&operation.chain, &status, roles, sources).await;
    lines.extend(warnings.unwrap_or_else(|error| {
        vec![format!(
            "Could not check the addresses for typos: {error:#}\nAXOLOTL_RPC and RPC_TOKEN_FILE name a node and its token."
        )]
    }));

    if lines.is_empty() {
        Ok(())
    } else {
        operation.confirm(&lines.join("\n"))
    }
}

/// Returns a client of a node or gateway of the registry's chain.
pub(super) async fn node_of(
    target: &LocatedChain,
    status: &StatusResponse,
    sources: &SettingSources,
) -> anyhow::Result<JsonRpcClient> {
    let setting = |name| sources.get(Role::Client, name).map(|value| value.text);
    let endpoint = EndpointArgs {
        rpc_url: String::new(),
        token: RpcTokenArgs {
            rpc_token_file: setting("RPC_TOKEN_FILE").map(Into::into),
        },
    };

    let node = match target {
        LocatedChain::Local(chain) if chain.gateway_address.is_some() => {
            locate::rpc_at(target, &endpoint, sources)?
        }
        _ => {
            let validator = status
                .nodes
                .values()
                .find(|node| node.is_voting)
                .map(|node| node.rpc_url.clone());
            let url = setting("AXOLOTL_RPC")
                .or(validator)
                .context("no validator is up")?;
            locate::rpc_at(&LocatedChain::Url { url }, &endpoint, sources)?
        }
    };

    anyhow::ensure!(
        Some(node.chain_id().await?) == status.chain_id,
        "{} serves another chain",
        node.redacted_url()
    );
    Ok(node)
}

/// Returns a warning for each new administrator that has never sent a transaction or cannot pay for
/// gas, and for each account that is to lose a role that it does not have.
async fn address_warnings(
    target: &LocatedChain,
    status: &StatusResponse,
    roles: &AdministratorChanges,
    sources: &SettingSources,
) -> anyhow::Result<Vec<String>> {
    let node = node_of(target, status, sources).await?;
    let has_fees = super::params_of(status)?.params_in_force.base_fee_floor > 0;

    let mut warnings = Vec::new();
    for account in roles
        .accounts_to_grant
        .iter()
        .map(|account| Address::from(account.0))
    {
        if node.nonce(account).await? == 0 {
            warnings.push(format!(
                "{account} has never sent a transaction on this chain, so it may be mistyped."
            ));
        }
        if has_fees && node.balance(account).await?.is_zero() {
            warnings.push(format!(
                "{account} has no ether to pay for gas; fund it first, or set base-fee-floor=0 too."
            ));
        }
    }

    for account in roles
        .accounts_to_revoke
        .iter()
        .map(|account| Address::from(account.0))
    {
        let role: U256 = node
            .get(
                "eth_getStorageAt",
                json!([PERMISSIONS_ADDRESS, account.into_word(), "latest"]),
            )
            .await?;
        if role.is_zero() {
            warnings.push(format!(
                "{account} has no role to lose, so it may be mistyped."
            ));
        }
    }
    Ok(warnings)
}
