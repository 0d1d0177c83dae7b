//! Axolotl's own methods, and those of `net` and `web3`.

use std::collections::BTreeMap;

use alloy_primitives::{U64, keccak256};
use axolotl_common::{
    Approval, Epoch, Hash, Member, QuorumRule, authority::MAX_OFFLINE_KEYS,
    registry_api::NodeSelfStatus,
};
use axolotl_jsonrpc::source;
use axolotl_ledger::block::miner_of;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    Answer, RpcError, RpcServerState,
    call::RpcCall,
    params::{BlockParam, Data, Params},
};

/// `web3_clientVersion`, in the form that clients parse.
pub(super) fn client_version(rpc: &RpcCall) -> Answer {
    let os = std::env::consts::OS;
    let arch = std::env::consts::ARCH;
    let version = env!("CARGO_PKG_VERSION");
    rpc.json(&format!("Axolotl/v{version}/{os}-{arch}"))
}

/// `web3_sha3`: Keccak-256.
pub(super) fn sha3(rpc: &RpcCall, params: &Params<'_>) -> Answer {
    params.at_most(1)?;
    let Data(data) = params.required(0)?;
    rpc.json(&keccak256(data))
}

/// `net_peerCount`.
pub(super) fn peer_count(rpc: &RpcCall) -> Answer {
    rpc.json(&U64::from(rpc.context.node.status().peer_count))
}

/// `eth_coinbase`: the account that receives the tips of blocks that this node builds.
pub(super) fn coinbase(rpc: &RpcCall) -> Answer {
    let key = rpc.context.node.status().public_key;
    rpc.json(&miner_of(&rpc.chain().next_params(), &key))
}

/// `eth_syncing`: `false`, or the progress of the sync.
pub(super) fn syncing(rpc: &RpcCall) -> Answer {
    rpc.json(&sync_progress(rpc).unwrap_or(Value::Bool(false)))
}

/// Returns the sync progress if the node is behind. A node that is cut off counts as behind too, or
/// its clients would mistake old balances for current ones.
pub(super) fn sync_progress(rpc: &RpcServerState) -> Option<Value> {
    let node = &rpc.context.node;
    if node.is_current() {
        return None;
    }

    let current = rpc.head_height();
    let highest = node.highest_known().0.max(current);
    Some(source::sync_progress(rpc.origin_height(), current, highest))
}

/// `axolotl_status`: the node's own view of itself, as on its HTTP port.
pub(super) fn status(rpc: &RpcCall) -> Answer {
    let status = rpc.context.node.status();
    if !rpc.caller.wants_short_answers {
        return rpc.json(&status);
    }

    let mut minimal = minimal_status(&status);
    if rpc.context.node.abandonment().is_some() {
        minimal["abandoned"] = true.into();
    }
    rpc.json(&minimal)
}

/// Returns only the fields of a status that a gateway reads.
pub(super) fn minimal_status(status: &NodeSelfStatus) -> Value {
    let mut minimal = json!({
        "peer_id": status.peer_id,
        "chain_id": status.chain_id,
        "genesis_hash": status.genesis_hash,
        "height": status.height,
        "epoch": status.epoch,
        "syncing": status.syncing,
        "oldest_block": status.oldest_block,
        "ready": status.is_ready_for_transactions,
    });
    if !status.genesis_height.is_zero() {
        minimal["origin"] = json!(status.genesis_height);
    }
    if status.is_marked_for_development {
        minimal["development_mode"] = true.into();
    }
    minimal
}

/// `axolotl_getCommitCertificate`: the votes that make a block final.
///
/// The result is `null` for block 0, for unknown blocks, and for a block that a recovery or forced
/// record adopted. In that last case, the next block carries the record.
pub(super) fn commit_certificate(rpc: &RpcCall, block: BlockParam) -> Answer {
    let certificate = match rpc.height(block)? {
        Some(height) => rpc.certificate_at(height)?,
        None => None,
    };
    rpc.json(&certificate)
}

/// The validators of the epoch that decides the next block.
#[derive(Serialize)]
struct Membership<'a> {
    epoch: Epoch,
    record_hash: Hash,
    quorum_rule: QuorumRule,
    #[serde(rename = "quorum")]
    quorum_size: usize,
    validators: &'a [Member],
}

/// `axolotl_getMembership`.
pub(super) fn membership(rpc: &RpcCall) -> Answer {
    let head = rpc.chain().head();
    let set = &head.next_block_validators;
    rpc.json(&Membership {
        epoch: set.epoch(),
        record_hash: set.record_hash(),
        quorum_rule: set.rule(),
        quorum_size: set.quorum(),
        validators: set.members(),
    })
}

/// `axolotl_approveChange`: passes approvals of a planned record on to the validators.
///
/// The result is `true` if the node took the approvals; each validator decides which of them count.
/// Anybody may call this method, because only the signatures matter.
pub(super) fn approve_change(rpc: &RpcCall, params: &Params<'_>) -> Answer {
    params.at_most(2)?;
    let record: Hash = params.required(0)?;
    let approvals: Vec<Approval> = params.required(1)?;
    if approvals.len() > MAX_OFFLINE_KEYS {
        return Err(RpcError::invalid_params(format!(
            "{} approvals, at most {MAX_OFFLINE_KEYS} in one call",
            approvals.len()
        )));
    }

    rpc.json(&rpc.context.node.approve(record, approvals))
}

/// `rpc_modules`.
pub(super) fn modules(rpc: &RpcCall) -> Answer {
    let version = Value::from("1.0");
    let names = [
        "axolotl", "debug", "erigon", "eth", "net", "ots", "rpc", "trace", "txpool", "web3",
    ];
    let modules = BTreeMap::from(names.map(|name| (name, &version)));
    rpc.json(&modules)
}
