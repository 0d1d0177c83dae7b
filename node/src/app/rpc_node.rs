//! Implements [`NodeHandle`], through which the JSON-RPC server reaches the rest of the node.

use std::{path::PathBuf, sync::Arc};

use axolotl_common::{
    Appointment, Approval, Hash, Height, PublicKey, SignedRecord, abandonment::Abandonment,
    registry_api::NodeSelfStatus,
};
use axolotl_engine::transactions::TransactionGossip;
use axolotl_ledger::Tx;
use axolotl_rpc::{NodeHandle, Upstream};

use crate::{
    follow::UpstreamForwarder, health::NodeHealthSources, node::Node,
    registry_link::ObeyedAuthority,
};

/// This node, as JSON-RPC uses it.
pub(super) struct RpcNode {
    pub(super) node: Arc<Node>,
    pub(super) health: NodeHealthSources,
    pub(super) transaction_gossip: TransactionGossip,
    pub(super) authority: Option<ObeyedAuthority>,
    pub(super) serves_followers: bool,
    pub(super) is_old_history_waived: bool,
}

impl NodeHandle for RpcNode {
    fn announce(&self, tx: Tx) {
        self.transaction_gossip.gossip(tx);
    }

    fn status(&self) -> NodeSelfStatus {
        self.node.status()
    }

    fn full_status(&self) -> NodeSelfStatus {
        self.health.full_status()
    }

    fn is_current(&self) -> bool {
        self.node.readiness().has_caught_up()
    }

    fn highest_known(&self) -> Height {
        self.node.highest_known()
    }

    fn lacks_history(&self) -> bool {
        self.node.lacks_history()
    }

    fn is_old_history_waived(&self) -> bool {
        self.is_old_history_waived
    }

    fn waiting_records(&self) -> Vec<Arc<SignedRecord>> {
        self.node
            .pending_records()
            .into_iter()
            .map(|change| change.signed_record)
            .collect()
    }

    fn approve(&self, record: Hash, approvals: Vec<Approval>) -> bool {
        self.node.engine.add_approvals(record, &approvals)
    }

    fn authority(&self, appointment: Option<&Appointment>) -> Option<PublicKey> {
        Some(self.authority.as_ref()?.appointed(appointment)?.key)
    }

    fn serves_followers(&self) -> bool {
        self.serves_followers
    }

    fn genesis_path(&self) -> Option<PathBuf> {
        Some(self.node.data_dir.genesis_path())
    }

    fn genesis_summary(&self) -> Option<Vec<u8>> {
        let summary = self.node.data_dir.genesis_head().ok()??.summary()?;
        serde_json::to_vec(&summary).ok()
    }

    fn upstream(&self) -> Option<Arc<dyn Upstream>> {
        Some(Arc::new(UpstreamForwarder::new(
            self.node.follower.clone()?,
        )))
    }

    fn abandonment(&self) -> Option<Abandonment> {
        self.node.abandonment()
    }

    fn abandoning_record(&self) -> Option<Arc<SignedRecord>> {
        self.node
            .follower
            .as_ref()?
            .timeline_abandonment
            .record()
            .cloned()
    }
}
