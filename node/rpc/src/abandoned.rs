//! What a node still answers once its branch was [abandoned](axolotl_common::abandonment).
//!
//! Methods are refused unless they are listed here, so that a new method cannot leak a lost block.
//! Snapshots and block streams are not affected: they may be the way to the last copy.

use axolotl_common::Height;

use super::{RpcError, RpcServerState};

/// Returns whether a method describes the node, and shows nothing of its blocks as final.
fn is_about_node(method: &str) -> bool {
    matches!(
        method,
        "axolotl_getEpochRecords"
            | "axolotl_getMembership"
            | "axolotl_status"
            | "eth_chainId"
            | "eth_syncing"
            | "eth_uninstallFilter"
            | "eth_unsubscribe"
            | "net_listening"
            | "net_peerCount"
            | "net_version"
            | "rpc_modules"
            | "web3_clientVersion"
    )
}

/// Returns whether a method passes each block that it reads to [`RpcServerState::check_branch`].
fn checks_its_blocks(method: &str) -> bool {
    matches!(
        method,
        "axolotl_getCommitCertificate"
            | "eth_call"
            | "eth_getBalance"
            | "eth_getBlockByHash"
            | "eth_getBlockByNumber"
            | "eth_getBlockReceipts"
            | "eth_getCode"
            | "eth_getHeaderByHash"
            | "eth_getHeaderByNumber"
            | "eth_getLogs"
            | "eth_getStorageAt"
            | "eth_getTransactionByHash"
            | "eth_getTransactionReceipt"
    )
}

impl RpcServerState {
    /// Refuses if the branch was abandoned.
    pub(super) fn check_not_abandoned(&self) -> Result<(), RpcError> {
        let abandonment = self.context.node.abandonment();
        abandonment.map(RpcError::abandoned).map_or(Ok(()), Err)
    }

    /// Refuses a height above the branch point.
    pub(super) fn check_branch(&self, height: u64) -> Result<(), RpcError> {
        match self.context.node.abandonment() {
            Some(why) if why.covers(Height(height)) && height > self.origin_height() => {
                Err(RpcError::abandoned(why))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a method that an abandoned branch cannot answer.
    pub(super) fn check_method_on_branch(&self, method: &str) -> Result<(), RpcError> {
        let Err(refusal) = self.check_not_abandoned() else {
            return Ok(());
        };

        // The followers of a follower get the record that proves the abandonment by this method.
        let passes_proof_on =
            method == "axolotl_sync" && self.context.node.abandoning_record().is_some();

        if is_about_node(method) || checks_its_blocks(method) || passes_proof_on {
            Ok(())
        } else {
            Err(refusal)
        }
    }
}
