//! Changes of the validators that wait, as a node reports them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{
    authority::OfflineKeys,
    crypto::PublicKey,
    forks::ForkChange,
    genesis::Timing,
    ids::{Epoch, Hash, NodeId},
    membership::{EpochRecord, Member, RecordKind, SignedRecord, ValidatorSet},
    owners::{OwnerName, Ownership, Share, deciders},
    params::{ParamsChange, ParamsSchedule},
    quorum::QuorumRule,
};

/// A seat of a record with owners.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SeatReport {
    /// Its owner.
    pub owner: OwnerName,
    /// Label of its member, which the authority chooses.
    pub node_id: NodeId,
    /// Key of its member.
    pub public_key: PublicKey,
}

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
    /// The owners once the record is in force; absent on a chain without owners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<Share>,
    /// The seats once the record is in force; absent on a chain without owners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seats: Vec<SeatReport>,
    /// Whether the record gives the chain its first owners.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub first_owners: bool,
    /// The owners who decide about the record; absent if it needs no approval of owners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deciders: Vec<Share>,
    /// What the record changes about the parameters of the chain, if anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub params: Option<ParamsChange>,
    /// Number of approvals that the node holds.
    pub approvals: usize,
    /// Why the node does not vote for the change yet; absent once it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Notice>,
    /// The record itself; only in the answer to `axolotl_status` with the parameter `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub review: Option<Box<Review>>,
}

/// All that an approver needs to judge a record and compute its hash, also offline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Review {
    /// Chain id.
    pub chain_id: u64,
    /// Hash of the genesis document.
    pub genesis_hash: Hash,
    /// The record, with its approvals so far.
    pub signed: SignedRecord,
    /// The record that it succeeds.
    pub predecessor: EpochRecord,
    /// The parameters before it.
    pub params: ParamsSchedule,
    /// The chain's quorum rule.
    pub quorum_rule: QuorumRule,
    /// The chain's timeouts.
    pub timing: Timing,
    /// The chain's offline keys.
    pub offline_keys: Option<OfflineKeys>,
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
        let shares = |owners: Option<&Ownership>| owners.map(Ownership::shares).unwrap_or_default();
        let seats = signed
            .record
            .ownership
            .iter()
            .flat_map(|owned| &owned.seats);
        let seats = seats.zip(new).map(|(seat, member)| SeatReport {
            owner: seat.owner.clone(),
            node_id: member.node_id.clone(),
            public_key: member.public_key,
        });
        Self {
            epoch: signed.record.number,
            record: hash,
            gains: without(new, old),
            loses: without(old, new),
            fork: match signed.record.kind {
                RecordKind::Fork(change) => Some(change),
                _ => None,
            },
            owners: shares(signed.record.ownership.as_deref()),
            seats: seats.collect(),
            first_owners: signed.record.ownership.is_some() && validators.ownership().is_none(),
            deciders: shares(deciders(validators, &signed.record)),
            params: signed.record.kind.params().cloned(),
            approvals: signed.approvals.len(),
            waits_for,
            review: None,
        }
    }
}
