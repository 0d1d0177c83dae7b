//! Asks for confirmation before a contract gets to decide who may send transactions.

use alloy_primitives::{Address, Bytes};
use anyhow::ensure;
use axolotl_common::params::AccountAddress;
use axolotl_settings::SettingSources;
use serde_json::json;

use super::administrators::node_of;
use crate::operate::ChainOperation;

/// Asks the operator to confirm `contract`. Fails if the address has no code, because it would then
/// refuse every sender.
pub(super) async fn confirm(
    operation: &ChainOperation<'_>,
    contract: AccountAddress,
    sources: &SettingSources,
) -> anyhow::Result<()> {
    let contract = Address::from(contract.0);
    let status = operation.registry.status().await?;
    let fetch_code = async {
        let node = node_of(&operation.chain, &status, sources).await?;
        let code: Bytes = node.get("eth_getCode", json!([contract, "latest"])).await?;
        anyhow::Ok(code)
    };

    let mut question = format!(
        "Only administrators, and transactions that {contract} allows, can then be in a block. \
         `account-rules=none` undoes that."
    );
    match fetch_code.await {
        Ok(code) => ensure!(
            !code.is_empty(),
            "account-rules: {contract} has no code, so it would refuse every sender; deploy the contract first, or \
             check the address"
        ),
        Err(error) => question.push_str(&format!(
            "\nCould not check that it is a contract: {error:#}\nAXOLOTL_RPC and RPC_TOKEN_FILE name a node and its token."
        )),
    }
    operation.confirm(&question)
}
