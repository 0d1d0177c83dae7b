//! Gas fees of the tool's transactions.

use super::{
    accounts::Eip1559Fees,
    json_rpc::{JsonRpcClient, RpcError},
};

/// The factor by which the base fee may rise before a transaction has to wait. Doubling takes six
/// full blocks at the steepest rise that EIP-1559 allows.
const BASE_FEE_HEADROOM: u128 = 2;

/// Returns the fees for a transaction that is sent now.
///
/// # Errors
/// When a call to the node fails.
pub async fn suggest(node: &JsonRpcClient) -> Result<Eip1559Fees, RpcError> {
    let base_fee = node.next_base_fee().await?;
    let tip = node.priority_fee().await?;

    let max_fee = base_fee
        .saturating_mul(BASE_FEE_HEADROOM)
        .saturating_add(tip);
    Ok(Eip1559Fees {
        max_fee_per_gas: max_fee,
        max_priority_fee_per_gas: tip,
    })
}
