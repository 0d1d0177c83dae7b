//! The methods that return epoch records, for the people who approve or audit them, and for
//! gateways.

use std::sync::Arc;

use axolotl_chain::{Chain, EpochChange};
use axolotl_common::{
    Epoch, EpochRecord, SignedRecord, ValidatorSet,
    genesis::GenesisExcerpt,
    head_proof::{HeadProof, HeadProofQuery},
    membership::MAX_RECORD_BYTES,
    proposal::{appointment_approvers, approvers, describe},
    registry_api::{OfflineRecordReviewData, PastEpochChange},
};
use axolotl_ledger::ChainSpec;
use serde::Serialize;

use super::{Answer, RpcError, call::RpcCall};

/// The most records in one answer. Each takes a binary search among the blocks that begin epochs.
const MAX_PAGE_RECORDS: usize = 64;

/// An entry of the history.
#[derive(Serialize)]
struct HistoryEntry {
    #[serde(flatten)]
    change: PastEpochChange,
    /// The preceding record, set only in the first entry of a page. No other call returns the
    /// validators of the genesis.
    #[serde(rename = "predecessor", skip_serializing_if = "Option::is_none")]
    preceding_record: Option<EpochRecord>,
}

/// `axolotl_getEpochRecords`: the next final records after an epoch, oldest first. An empty list
/// marks the end of the history.
pub(super) fn history(rpc: &RpcCall, after: Epoch) -> Answer {
    let entry = |(index, change): (usize, EpochChange)| HistoryEntry {
        preceding_record: (index == 0).then(|| change.predecessor_record.clone()),
        change: describe_change(rpc.chain().spec(), change),
    };
    let changes = page_after(rpc.chain(), after)?.into_iter();
    rpc.json(&Vec::from_iter(changes.enumerate().map(entry)))
}

/// `axolotl_status` with a [`HeadProofQuery`].
pub(super) async fn head_proof(rpc: &RpcCall, query: HeadProofQuery) -> Answer {
    let head = rpc.chain().head();
    let mut proof = HeadProof {
        certificate: head.certificate.clone(),
        ..HeadProof::default()
    };

    // A gateway asks twice a second, and must not wait behind traces unless it needs records.
    if query.proof_after >= Some(head.next_block_validators.epoch()) {
        return rpc.json(&proof);
    }

    rpc.heavy(move |rpc| {
        let spec = rpc.chain().spec();
        if query.proof_after.is_none() {
            let excerpt = spec.genesis_excerpt.clone();
            proof.genesis = excerpt.or_else(|| GenesisExcerpt::of(&spec.genesis, None));
        }

        let changes = page_after(rpc.chain(), query.proof_after.unwrap_or(Epoch(0)))?;
        proof.records = Vec::from_iter(changes.into_iter().map(|change| change.signed_record));
        rpc.json(&proof)
    })
    .await
}

/// Returns the next changes after an epoch, as far as they fit an answer.
fn page_after(chain: &Chain, mut after: Epoch) -> Result<Vec<EpochChange>, RpcError> {
    let mut page = Vec::new();
    let mut bytes = 0;
    while page.len() < MAX_PAGE_RECORDS
        && bytes < MAX_RECORD_BYTES
        && let Some(change) = chain
            .epochs()
            .successor(after)
            .map_err(RpcError::internal)?
    {
        after = change.signed_record.record.number;
        bytes += change.signed_record.size();
        page.push(change);
    }
    Ok(page)
}

/// Converts an epoch change to its API form, with a description and the list of its approvers.
fn describe_change(spec: &ChainSpec, change: EpochChange) -> PastEpochChange {
    let EpochChange {
        predecessor_record: predecessor,
        signed_record: signed,
        last_height_before_epoch: height,
        timestamp,
    } = change;
    let chain = &spec.chain;
    let offline_keys = spec.authorities.offline_keys.as_ref();
    let record = &signed.record;
    let old_set = ValidatorSet::new(chain, &predecessor, spec.genesis.axolotl().quorum_rule);

    // If a record changes the charter without approvals of its own, list the approvers of its
    // appointment instead.
    let mut approved_by = approvers(chain, offline_keys, &old_set, &signed);
    if let Some(appointment) = &signed.authority_appointment
        && approved_by.is_empty()
        && record.charter() != old_set.charter()
    {
        approved_by = appointment_approvers(chain, offline_keys, &old_set, appointment);
    }

    PastEpochChange {
        epoch: record.number,
        last_height_before_epoch: height,
        timestamp,
        record_hash: record.hash(chain),
        motion_hash: record.motion().map(|_| record.approval_hash(chain)),
        change_description: describe(&old_set, record),
        approved_by,
        signed_record: signed,
    }
}

/// `axolotl_status` in full: with the node's conditions, its view of the chain, and the record of
/// each pending change.
pub(super) fn status(rpc: &RpcCall) -> Answer {
    let chain = rpc.chain();
    let node = &rpc.context.node;
    let spec = chain.spec();
    let mut status = node.full_status();
    let pending_records = node.waiting_records();
    let head = chain.head();
    let params = chain
        .params()
        .map_err(RpcError::internal)?
        .as_of(head.height().next());

    let mut reviews = Vec::new();
    for signed in pending_records {
        let Some(predecessor_record) = predecessor_of(chain, &signed.record)? else {
            continue;
        };
        reviews.push(OfflineRecordReviewData {
            chain_id: spec.chain.id.0,
            genesis_hash: spec.chain.genesis_hash,
            signed_record: SignedRecord::clone(&signed),
            predecessor_record,
            params_before_record: params,
            quorum_rule: head.next_block_validators.rule(),
            consensus_timing: spec.genesis.timing(&params.params_before_scheduled_change),
            offline_keys: spec.authorities.offline_keys.clone(),
        });
    }

    // Attach the review data to each pending change. A change that has ended since the status was
    // taken has none, and is left out.
    status.pending_records.retain_mut(|change| {
        let is_of_change = |review: &&OfflineRecordReviewData| {
            review.signed_record.record.approval_hash(&spec.chain) == change.record_hash
        };
        change.offline_review_data = reviews.iter().find(is_of_change).cloned().map(Box::new);
        change.offline_review_data.is_some()
    });
    rpc.json(&status)
}

/// Returns the record that `record` succeeds, or `None` if `record` can no longer take effect.
///
/// A record must normally succeed the record in force. A motion may succeed an earlier epoch, as
/// long as the governance that it amends is still in force.
fn predecessor_of(chain: &Chain, record: &EpochRecord) -> Result<Option<EpochRecord>, RpcError> {
    let in_force = Arc::clone(&chain.head().next_block_validators);
    let is_motion_open = record
        .motion()
        .is_some_and(|motion| Some(motion.amended_governance) == in_force.governance());
    if record.predecessor_hash != in_force.record_hash() && !is_motion_open {
        return Ok(None);
    }

    let sets = chain.validator_sets();
    let is_predecessor = |set: &&ValidatorSet| set.record_hash() == record.predecessor_hash;
    let Some(epoch) = sets.values().rfind(is_predecessor).map(ValidatorSet::epoch) else {
        return Ok(None);
    };
    let Some(epoch_before) = epoch.0.checked_sub(1) else {
        return Ok(Some(chain.spec().genesis.first_epoch_record()));
    };

    let change = chain.epochs().successor(Epoch(epoch_before));
    let change = change.map_err(RpcError::internal)?;
    Ok(change.map(|change| change.signed_record.record))
}
