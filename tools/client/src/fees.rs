//! Gas fees of the tool's transactions.

use super::{
    accounts::Fees,
    json_rpc::{JsonRpc, RpcError},
};

/// The factor by which the base fee may rise before a transaction has to wait. Doubling takes six
/// full blocks at the steepest rise that EIP-1559 allows.
const BASE_FEE_HEADROOM: u128 = 2;

/// Returns the fees for a transaction that is sent now.
///
/// # Errors
/// When a call to the node fails.
pub async fn suggest(node: &JsonRpc) -> Result<Fees, RpcError> {
    let base_fee = node.next_base_fee().await?;
    let tip = node.priority_fee().await?;

    let max_fee = base_fee
        .saturating_mul(BASE_FEE_HEADROOM)
        .saturating_add(tip);
    Ok(Fees { max_fee, tip })
}
