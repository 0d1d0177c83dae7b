//! Gas fees of the tool's transactions.

use super::{
    accounts::Fees,
    json_rpc::{JsonRpc, RpcError},
};

/// The base fee may double before a transaction waits: six full blocks at the steepest rise of
/// EIP-1559.
const BASE_FEE_HEADROOM: u128 = 2;

/// Returns the fees for a transaction that is sent now.
///
/// # Errors
/// When the node cannot be asked.
pub async fn suggest(node: &JsonRpc) -> Result<Fees, RpcError> {
    let base_fee = node.next_base_fee().await?;
    let tip = node.priority_fee().await?;
    Ok(Fees {
        max_fee: base_fee
            .saturating_mul(BASE_FEE_HEADROOM)
            .saturating_add(tip),
        tip,
    })
}
