//! The node behind JSON-RPC.

use std::sync::Arc;

use axolotl_common::{
    Appointment, Approval, Hash, Height, PublicKey, SignedRecord, registry_api::NodeSelfStatus,
};
use axolotl_engine::transactions::Transactions;
use axolotl_ledger::Tx;
use axolotl_rpc::NodeHandle;

use crate::{node::Node, registry_link::ObeyedAuthority};

/// This node, as JSON-RPC uses it.
pub(super) struct RpcNode {
    pub(super) node: Arc<Node>,
    pub(super) transactions: Transactions,
    pub(super) authority: Option<ObeyedAuthority>,
}

impl NodeHandle for RpcNode {
    fn announce(&self, tx: Tx) {
        self.transactions.announce(tx);
    }

    fn status(&self) -> NodeSelfStatus {
        self.node.status()
    }

    fn highest_known(&self) -> Height {
        self.node.highest_known()
    }

    fn lacks_history(&self) -> bool {
        self.node.lacks_history()
    }

    fn waiting_records(&self) -> Vec<Arc<SignedRecord>> {
        self.node
            .waiting()
            .into_iter()
            .map(|change| change.signed)
            .collect()
    }

    fn approve(&self, record: Hash, approvals: Vec<Approval>) -> bool {
        self.node.engine.approve(record, &approvals)
    }

    fn authority(&self, appointment: Option<&Appointment>) -> Option<PublicKey> {
        Some(self.authority.as_ref()?.appointed(appointment)?.key)
    }
}
