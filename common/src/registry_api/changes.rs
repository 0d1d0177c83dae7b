//! A node's description of the epoch records that wait to be included in a block.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{
    authority::OfflineKeys,
    crypto::PublicKey,
    forks::ForkChange,
    genesis::ConsensusTiming,
    ids::{Epoch, Hash, NodeId},
    membership::{EpochRecord, Member, RecordKind, SignedRecord, ValidatorSet},
    owners::{OwnerName, OwnerSeatShare, Ownership, deciding_owners},
    params::{ParamsChange, ParamsSchedule},
    quorum::QuorumRule,
};

/// One seat in the epoch record of a chain with owners.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SeatReport {
    /// Owner of the seat.
    pub owner: OwnerName,
    /// Label of the validator in the seat. The registry chooses labels, not the owner.
    pub node_id: NodeId,
    /// Key of the validator in the seat.
    pub public_key: PublicKey,
}

/// A planned epoch record that waits to be included in a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ChangeReport)]
pub struct PendingRecordReport {
    /// The epoch that the record begins.
    pub epoch: Epoch,
    /// The hash to which approvals refer: that of the record's motion, or else of the record.
    #[serde(rename = "record")]
    pub record_hash: Hash,
    /// Nodes that gain a seat.
    #[serde(rename = "gains")]
    pub nodes_gaining_seat: Vec<NodeId>,
    /// Validators that lose their seat.
    #[serde(rename = "loses")]
    pub nodes_losing_seat: Vec<NodeId>,
    /// What the record changes about the forks of the chain, if anything.
    #[serde(rename = "fork", default, skip_serializing_if = "Option::is_none")]
    pub fork_change: Option<ForkChange>,
    /// The owners once the record is in force; absent on a chain without owners.
    #[serde(rename = "owners", default, skip_serializing_if = "Vec::is_empty")]
    pub resulting_owners: Vec<OwnerSeatShare>,
    /// The seats once the record is in force; absent on a chain without owners.
    #[serde(rename = "seats", default, skip_serializing_if = "Vec::is_empty")]
    pub resulting_seats: Vec<SeatReport>,
    /// Whether the record gives the chain its first owners.
    #[serde(
        rename = "first_owners",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub introduces_owners: bool,
    /// The owners whose approvals count for the record; absent if it needs no approval of owners.
    #[serde(rename = "deciders", default, skip_serializing_if = "Vec::is_empty")]
    pub owners_entitled_to_approve: Vec<OwnerSeatShare>,
    /// What the record changes about the parameters of the chain, if anything.
    #[serde(rename = "params", default, skip_serializing_if = "Option::is_none")]
    pub params_change: Option<ParamsChange>,
    /// Number of approvals of the record that the node holds.
    #[serde(rename = "approvals")]
    pub approval_count: usize,
    /// Why the node does not vote for the change yet; absent once it does.
    #[serde(rename = "waits_for", default, skip_serializing_if = "Option::is_none")]
    pub reason_not_voting_yet: Option<Notice>,
    /// The record itself, with what is needed to review it offline. Present only in the answer to
    /// `axolotl_status` with the parameter `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    #[serde(rename = "review")]
    pub offline_review_data: Option<Box<OfflineRecordReviewData>>,
}

/// Everything that an approver needs to judge a record and compute its hash, even offline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineRecordReviewData {
    pub chain_id: u64,
    /// Hash of the genesis document.
    pub genesis_hash: Hash,
    /// The record, with its approvals so far.
    #[serde(rename = "signed")]
    pub signed_record: SignedRecord,
    /// The record that `signed_record` is to succeed.
    #[serde(rename = "predecessor")]
    pub predecessor_record: EpochRecord,
    /// The chain parameters before the record takes effect.
    #[serde(rename = "params")]
    pub params_before_record: ParamsSchedule,
    /// The chain's quorum rule.
    pub quorum_rule: QuorumRule,
    /// The chain's timeouts.
    #[serde(rename = "timing")]
    pub consensus_timing: ConsensusTiming,
    /// The chain's offline keys.
    pub offline_keys: Option<OfflineKeys>,
}

impl PendingRecordReport {
    /// Describes the record `signed`, which is to succeed the epoch of `validators`.
    pub fn new(
        signed: &SignedRecord,
        hash: Hash,
        validators: &ValidatorSet,
        waits_for: Option<Notice>,
    ) -> Self {
        let record = &signed.record;
        let old_members = validators.members();
        let new_members = &record.members[..];

        // A record with owners lists its seats in the order of its members.
        let seats = record
            .ownership
            .iter()
            .flat_map(|ownership| &ownership.seats)
            .zip(new_members)
            .map(|(seat, member)| SeatReport {
                owner: seat.owner.clone(),
                node_id: member.node_id.clone(),
                public_key: member.public_key,
            });

        let fork = match record.kind {
            RecordKind::Fork(change) => Some(change),
            _ => None,
        };

        Self {
            epoch: record.number,
            record_hash: hash,
            nodes_gaining_seat: labels_missing_from(new_members, old_members),
            nodes_losing_seat: labels_missing_from(old_members, new_members),
            fork_change: fork,
            resulting_owners: shares_of(record.ownership.as_deref()),
            resulting_seats: seats.collect(),
            introduces_owners: record.ownership.is_some() && validators.ownership().is_none(),
            owners_entitled_to_approve: shares_of(deciding_owners(validators, record)),
            params_change: record.kind.params().cloned(),
            approval_count: signed.approvals.len(),
            reason_not_voting_yet: waits_for,
            offline_review_data: None,
        }
    }
}

/// Returns the labels of those `members` that are not among `others`.
fn labels_missing_from(members: &[Member], others: &[Member]) -> Vec<NodeId> {
    members
        .iter()
        .filter(|member| !others.contains(member))
        .map(|member| member.node_id.clone())
        .collect()
}

fn shares_of(ownership: Option<&Ownership>) -> Vec<OwnerSeatShare> {
    ownership.map_or_default(Ownership::shares)
}
