//! What the node supports: its fork schedule (EIP-7910) and the history that it keeps.

use alloy_eips::{
    eip2124::ForkHash,
    eip2935::HISTORY_STORAGE_ADDRESS,
    eip7840::BlobParams,
    eip7910::{EthConfig, EthForkConfig, SystemContract},
};
use alloy_primitives::{B256, Bytes, U64};
use axolotl_common::{Height, ParamsSchedule};
use axolotl_ledger::{Rules, precompiles};
use serde::{Deserialize, Serialize};

use crate::{Answer, Rpc, call::RpcCall, error::RpcError};

/// The rules from `fork` on, or from block 0 on.
fn fork(rpc: &Rpc, rules: Rules) -> EthForkConfig {
    let spec = rpc.chain().spec();
    let genesis_time = spec.genesis_block.header.timestamp;
    // Forks at block 0 are not part of the id (EIP-6122).
    let later = spec
        .osaka_time
        .filter(|time| rules == Rules::Osaka && *time > genesis_time);
    let mut fork_hash = ForkHash::from(spec.genesis_hash_block());
    if let Some(time) = later {
        fork_hash += time;
    }
    let config = spec.genesis.value().get("config");
    let schedule = config.and_then(|config| config.get("blobSchedule"));
    let blobs = schedule.and_then(|all| all.get(rules.name().to_lowercase()));
    let blobs = blobs.and_then(|blobs| BlobParams::deserialize(blobs).ok());
    EthForkConfig {
        activation_time: later.unwrap_or_default(),
        blob_schedule: blobs.unwrap_or_else(BlobParams::prague),
        chain_id: spec.chain_id(),
        fork_id: Bytes::copy_from_slice(&fork_hash.0),
        precompiles: precompiles(rules),
        system_contracts: [(SystemContract::HistoryStorage, HISTORY_STORAGE_ADDRESS)].into(),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    #[serde(flatten)]
    forks: EthConfig,
    /// Absent until a record has changed the parameters of the genesis, or scheduled that.
    #[serde(skip_serializing_if = "Option::is_none")]
    axolotl_params: Option<ParamsSchedule>,
}

/// `eth_config` (EIP-7910).
pub(crate) fn config(rpc: &RpcCall) -> Answer {
    let forks = rpc.chain().forks().unwrap_or_default();
    // A node that does not know the fork has stopped before it.
    let now = Rules::of_fork(forks.in_force).unwrap_or(Rules::Osaka);
    let is_to_come = now < Rules::Osaka && rpc.chain().spec().osaka_time.is_some();
    let next = is_to_come.then(|| fork(rpc, Rules::Osaka));
    let params = rpc.chain().params().map_err(RpcError::internal)?;
    let params = params.as_of(rpc.chain().head().height().next());
    let first = ParamsSchedule::from(rpc.chain().spec().genesis_params());
    rpc.json(&Config {
        forks: EthConfig {
            current: fork(rpc, now),
            last: next.clone(),
            next,
        },
        axolotl_params: (params != first).then_some(params),
    })
}

#[derive(Serialize)]
struct Capabilities {
    head: HeadId,
    state: Kept,
    tx: Kept,
    logs: Kept,
    receipts: Kept,
    blocks: Kept,
    stateproofs: Kept,
}

#[derive(Serialize)]
struct HeadId {
    number: U64,
    hash: B256,
}

/// From which block on something is there.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
struct Kept {
    disabled: bool,
    oldest_block: U64,
    #[serde(skip_serializing_if = "Option::is_none")]
    delete_strategy: Option<Window>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(tag = "type", rename = "window", rename_all = "camelCase")]
struct Window {
    retention_blocks: U64,
}

/// `eth_capabilities`: how far back blocks and states are kept.
pub(crate) fn capabilities(rpc: &RpcCall) -> Answer {
    let head = rpc.chain().head();
    let number = head.header.number;
    let origin = rpc.chain().origin();
    let since = |oldest: Height| Kept {
        disabled: false,
        oldest_block: U64::from(oldest.0),
        delete_strategy: (oldest > origin.height()).then(|| Window {
            retention_blocks: U64::from(number.saturating_sub(oldest.0) + 1),
        }),
    };
    // The genesis is always there, so a log that starts right above it is complete.
    let blocks = since(match rpc.chain().oldest_block() {
        oldest if origin.is_history_complete(oldest) => origin.height(),
        oldest => oldest,
    });
    let state = since(rpc.chain().oldest_state());
    rpc.json(&Capabilities {
        head: HeadId {
            number: U64::from(number),
            hash: head.hash,
        },
        state,
        tx: blocks,
        logs: blocks,
        receipts: blocks,
        blocks,
        stateproofs: state,
    })
}
