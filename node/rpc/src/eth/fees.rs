//! Gas prices and fee suggestions.

use alloy_primitives::{B256, U256};
use alloy_rpc_types_eth::FeeHistory;
use axolotl_chain::{Head, StoredBlock};
use axolotl_ledger::{CallRequest, next_base_fee};

use crate::{
    Answer, Rpc,
    call::RpcCall,
    error::RpcError,
    params::{BlockParam, BoundedVec, Count, NumberOrTag, Params},
    state::{View, unknown_block},
};

/// Most blocks in one answer of `eth_feeHistory` (execution-apis).
const MAX_HISTORY_BLOCKS: u64 = 1_024;
/// Most percentiles that may be asked for.
const MAX_PERCENTILES: usize = 100;
/// Blocks from which a tip is suggested.
const SAMPLE_BLOCKS: u64 = 20;
/// When the chain is busy, this percentile of the paid tips is suggested.
const SAMPLE_PERCENTILE: usize = 60;
/// Suggested while blocks have room: there are no competing tips. On a gas-free chain no tip is ever suggested, since
/// an account may have no balance.
const LEAST_TIP: u128 = 1;
/// Never suggest more, wei per gas: 500 gwei, as geth.
const HIGHEST_TIP: u128 = 500_000_000_000;
/// Base fee per blob gas while no blobs exist (EIP-4844, `MIN_BASE_FEE_PER_BLOB_GAS`).
const BLOB_BASE_FEE: u128 = 1;

/// The tip suggested at one head.
#[derive(Debug, Default)]
pub(crate) struct TipCache {
    head: B256,
    tip: Option<u128>,
}

/// Base fee of the block after `head`, wei per gas.
pub(crate) fn next_fee(rpc: &Rpc, head: &Head) -> u64 {
    next_base_fee(&head.header, &rpc.chain().params_above(head))
}

/// Base fee of the block after the one at `height`, which is at or below the head.
fn fee_above(rpc: &Rpc, height: u64) -> Result<u64, RpcError> {
    let head = rpc.chain().head();
    if height >= head.header.number {
        return Ok(next_fee(rpc, &head));
    }
    let above = rpc.final_block(height + 1)?;
    Ok(above.block.header.base_fee_per_gas.unwrap_or_default())
}

/// Lets a call run at the next block's base fee if its price covers only that one. Prices are quoted for the next block, so while
/// the fee falls they are below the fee of the block that they were quoted at.
pub(crate) fn honour_quote(
    rpc: &Rpc,
    view: &mut View,
    request: &CallRequest,
) -> Result<(), RpcError> {
    let own = view.header.base_fee_per_gas.unwrap_or_default();
    if !covers(request, own) {
        let next = fee_above(rpc, view.height)?;
        if covers(request, next) {
            view.header.base_fee_per_gas = Some(next);
        }
    }
    Ok(())
}

/// Whether a call may run at this base fee. One without a price pays none.
pub(crate) fn covers(request: &CallRequest, base_fee: u64) -> bool {
    let price = request
        .gas_price
        .or(request.max_fee_per_gas)
        .unwrap_or_default();
    price == 0 || price >= base_fee.into()
}

/// `eth_gasPrice`: what a transaction without fee fields should offer.
pub(crate) fn gas_price(rpc: &RpcCall) -> Answer {
    let head = rpc.chain().head();
    let price = u128::from(next_fee(rpc, &head)) + suggested_tip(rpc)?;
    rpc.json(&U256::from(price))
}

/// `eth_maxPriorityFeePerGas`.
pub(crate) fn priority_fee(rpc: &RpcCall) -> Answer {
    rpc.json(&U256::from(suggested_tip(rpc)?))
}

/// `eth_baseFee`: that of the next block.
pub(crate) fn base_fee(rpc: &RpcCall) -> Answer {
    rpc.json(&U256::from(next_fee(rpc, &rpc.chain().head())))
}

/// `eth_blobBaseFee`.
pub(crate) fn blob_base_fee(rpc: &RpcCall) -> Answer {
    rpc.json(&U256::from(BLOB_BASE_FEE))
}

/// A tip that gets a transaction into the next blocks.
pub(crate) fn suggested_tip(rpc: &Rpc) -> Result<u128, RpcError> {
    if rpc.chain().next_params().base_fee_floor == 0 {
        return Ok(0);
    }
    let head = rpc.chain().head();
    let outbidding = rpc
        .context
        .txpool
        .tip_to_beat(next_fee(rpc, &head))
        .map_or(0, |tip| tip.saturating_add(1));
    Ok(usual_tip(rpc, &head)?.max(outbidding).min(HIGHEST_TIP))
}

/// The tip that recent blocks suggest.
fn usual_tip(rpc: &Rpc, head: &Head) -> Result<u128, RpcError> {
    let cached = {
        let cache = rpc.tips.lock();
        cache.tip.filter(|_| cache.head == head.hash)
    };
    if let Some(tip) = cached {
        return Ok(tip);
    }
    let newest = head.header.number;
    let (mut used, mut room, mut tips) = (0_u128, 0_u128, Vec::new());
    let oldest = newest.saturating_sub(SAMPLE_BLOCKS - 1);
    for height in oldest.max(lowest_held(rpc))..=newest {
        let Some(stored) = rpc.block_at(height)? else {
            continue;
        };
        used += u128::from(stored.block.header.gas_used);
        room += u128::from(stored.block.header.gas_limit);
        tips.extend(rewards(&stored).into_iter().map(|(tip, _)| tip));
    }
    tips.sort_unstable();
    let tip = if used * 2 < room || tips.is_empty() {
        LEAST_TIP
    } else {
        tips[(tips.len() - 1) * SAMPLE_PERCENTILE / 100].max(LEAST_TIP)
    };
    let mut cache = rpc.tips.lock();
    *cache = TipCache {
        head: head.hash,
        tip: Some(tip),
    };
    Ok(tip)
}

/// Returns the height from which on the node holds every block. After a restore or a state sync, that is close to the head.
fn lowest_held(rpc: &Rpc) -> u64 {
    let oldest = rpc.chain().oldest_block();
    match rpc.chain().origin().is_history_complete(oldest) {
        true => rpc.origin_height(),
        false => oldest.0,
    }
}

/// Tip and gas of each transaction of a block.
fn rewards(stored: &StoredBlock) -> Vec<(u128, u64)> {
    let base_fee = stored.block.header.base_fee_per_gas.unwrap_or_default();
    let pairs = stored.block.transactions.iter().zip(&stored.receipts);
    pairs
        .map(|(tx, receipt)| (tx.effective_tip(base_fee).unwrap_or(0), receipt.gas_used))
        .collect()
}

/// A request for the history of fees.
pub(crate) struct History {
    count: u64,
    newest: BlockParam,
    percentiles: Option<Vec<f64>>,
}

impl History {
    /// Reads the parameters of `eth_feeHistory`.
    pub(crate) fn read(params: &Params<'_>) -> Result<Self, RpcError> {
        params.at_most(3)?;
        let Count(count) = params.required(0)?;
        let NumberOrTag(newest) = params.required(1)?;
        let percentiles: Option<BoundedVec<f64, MAX_PERCENTILES>> = params.optional(2)?;
        let percentiles = percentiles
            .map(|list| list.0)
            .filter(|list| !list.is_empty());
        for (i, p) in percentiles.iter().flatten().enumerate() {
            if !(0.0..=100.0).contains(p) {
                return Err(RpcError::server(format!("invalid reward percentile: {p}")));
            }
            let before = percentiles.as_ref().and_then(|l| l.get(i.checked_sub(1)?));
            if let Some(before) = before
                && p < before
            {
                return Err(RpcError::server(format!(
                    "invalid reward percentile: #{}:{before} > #{i}:{p}",
                    i - 1
                )));
            }
        }
        Ok(Self {
            count: count.min(MAX_HISTORY_BLOCKS),
            newest,
            percentiles,
        })
    }

    /// `eth_feeHistory`: base fees of N blocks and of the one that comes next.
    pub(crate) fn answer(&self, rpc: &RpcCall) -> Answer {
        let head = rpc.head_height();
        let newest = match self.newest {
            BlockParam::Number(number) if number > head => {
                return Err(RpcError::server(format!(
                    "request beyond head block: requested {number}, head {head}"
                )));
            }
            block => rpc.height(block)?.ok_or_else(|| unknown_block(block))?,
        };
        // The answer names its oldest block, so a shorter range misleads nobody.
        let count = self.count.min(newest + 1 - lowest_held(rpc).min(newest));
        let mut history = FeeHistory::default();
        if count == 0 {
            return rpc.json(&history);
        }
        history.oldest_block = newest + 1 - count;
        let mut reward = Vec::new();
        for height in history.oldest_block..=newest {
            rpc.call_deadline.check()?;
            let stored = rpc.block_at(height)?.ok_or_else(|| {
                RpcError::internal(format!("block {height} is missing from the store"))
            })?;
            let header = &stored.block.header;
            let base_fee = header.base_fee_per_gas.unwrap_or_default();
            history.base_fee_per_gas.push(base_fee.into());
            let ratio = header.gas_used as f64 / header.gas_limit.max(1) as f64;
            history.gas_used_ratio.push(ratio);
            history.base_fee_per_blob_gas.push(BLOB_BASE_FEE);
            history.blob_gas_used_ratio.push(0.0);
            if let Some(percentiles) = &self.percentiles {
                reward.push(at_percentiles(rewards(&stored), percentiles));
            }
        }
        history
            .base_fee_per_gas
            .push(fee_above(rpc, newest)?.into());
        history.base_fee_per_blob_gas.push(BLOB_BASE_FEE);
        history.reward = self.percentiles.as_ref().map(|_| reward);
        rpc.json(&history)
    }
}

/// Tips at ascending percentiles of the gas used, as geth computes them; zeros for an empty block.
fn at_percentiles(mut rewards: Vec<(u128, u64)>, percentiles: &[f64]) -> Vec<u128> {
    rewards.sort_unstable();
    let total: u64 = rewards.iter().map(|(_, gas)| gas).sum();
    let (mut index, mut reached) = (0, rewards.first().map_or(0, |(_, gas)| *gas));
    let mut tips = Vec::with_capacity(percentiles.len());
    for percentile in percentiles {
        let threshold = (total as f64 * percentile / 100.0) as u64;
        while reached < threshold && index + 1 < rewards.len() {
            index += 1;
            reached += rewards[index].1;
        }
        tips.push(rewards.get(index).map_or(0, |(tip, _)| *tip));
    }
    tips
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_weigh_by_gas() {
        let rewards = vec![(30, 50_000), (10, 21_000), (20, 29_000)];
        assert_eq!(
            at_percentiles(rewards, &[0.0, 21.0, 22.0, 50.0, 51.0, 100.0]),
            [10, 10, 20, 20, 30, 30]
        );
        assert_eq!(at_percentiles(Vec::new(), &[10.0, 90.0]), [0, 0]);
    }
}
