//! Changes of the validators that wait, as a node reports them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{
    forks::ForkChange,
    ids::{Epoch, Hash, NodeId},
    membership::{Member, RecordKind, SignedRecord, ValidatorSet},
    params::ParamsChange,
};

/// A planned record that waits for a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeReport {
    /// The epoch that it begins.
    pub epoch: Epoch,
    /// Hash of the record: what approvals are about.
    pub record: Hash,
    /// Nodes that gain a seat.
    pub gains: Vec<NodeId>,
    /// Validators that lose their seat.
    pub loses: Vec<NodeId>,
    /// What the record changes about the forks of the chain, if anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fork: Option<ForkChange>,
    /// What the record changes about the parameters of the chain, if anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub params: Option<ParamsChange>,
    /// Number of approvals that the node holds.
    pub approvals: usize,
    /// Why the node does not vote for the change yet; absent once it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Notice>,
}

impl ChangeReport {
    /// Describes a record that is to succeed the epoch of these validators.
    pub fn new(
        signed: &SignedRecord,
        hash: Hash,
        validators: &ValidatorSet,
        waits_for: Option<Notice>,
    ) -> Self {
        let (old, new) = (validators.members(), &signed.record.members[..]);
        let without = |members: &[Member], others: &[Member]| {
            let is_new = |member: &&Member| !others.contains(member);
            let members = members.iter().filter(is_new);
            members.map(|member| member.node_id.clone()).collect()
        };
        Self {
            epoch: signed.record.number,
            record: hash,
            gains: without(new, old),
            loses: without(old, new),
            fork: match signed.record.kind {
                RecordKind::Fork(change) => Some(change),
                _ => None,
            },
            params: signed.record.kind.params().cloned(),
            approvals: signed.approvals.len(),
            waits_for,
        }
    }
}
