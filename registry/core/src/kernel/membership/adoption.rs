//! Builds the store of a registry that continues an existing chain, from the records that survive.
//!
//! Adoption, an appointment and a restart of the chain all use [`adoption_writes`], and so does the
//! simulator. The registry learns from the validators whatever records did not survive.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{ChainRef, Hash, Member, PublicKey, SignedRecord, membership::RecordKind};

use crate::{
    MAX_NODE_NUMBER,
    types::{
        node::NodeRecord,
        recovery_state::{RecoveryBallotState, StoreProvenance},
        rights::SeatApproval,
        stored::{StoreContents, StoreWrite, StoredEpochState, StoredGenesis},
    },
};

/// What survives of a chain. The caller must have verified the newest record.
#[derive(Clone, Debug)]
pub struct SurvivingChain {
    /// The chain that the records belong to.
    pub chain: ChainRef,
    /// The key with which the registry will sign.
    pub authority_key: PublicKey,
    pub genesis: StoredGenesis,
    /// Records since the genesis. The last one is in force, and only its predecessors are stored.
    pub records: Vec<SignedRecord>,
}

/// Returns the writes that make `stored` the store of this chain. `stored` must be empty, or belong
/// to the same chain.
///
/// The writes can be interrupted anywhere: another call returns those that are missing, and none
/// once the store has reached the newest record.
pub fn adoption_writes(stored: &StoreContents, surviving: SurvivingChain) -> Vec<StoreWrite> {
    let lineage = lineage_of_last(&surviving.chain, surviving.records);
    let first = &surviving.genesis.genesis_epoch_record.record;
    let newest = lineage.last().map_or(first, |signed| &signed.record);

    let is_new_store = stored.genesis.is_none();
    let stored_epoch = stored.epoch_state.epoch_in_force;
    if !is_new_store && stored_epoch >= newest.number {
        return Vec::new();
    }

    // The validators must be known before they register, or the registry would start others.
    let mut writes = Vec::new();
    if is_new_store || newest.kind == RecordKind::Restart {
        writes.extend(replaced_validators(stored, &newest.members));
        let members = newest.members.iter().zip(1..);
        let nodes = members.map(|(member, position)| NodeRecord::of_member(member, position));
        writes.push(StoreWrite::Nodes(nodes.collect()));
    }

    // A former validator's machine may return, so no new node may get its label.
    let records = lineage.iter().map(|signed| &signed.record).chain([first]);
    let highest_number = records
        .flat_map(|record| &record.members)
        .filter_map(|member| member.node_id.number())
        .filter(|number| *number < MAX_NODE_NUMBER)
        .fold(stored.highest_node_number, u64::max);
    writes.push(StoreWrite::HighestNumber(highest_number));

    if is_new_store {
        if stored.authority_key.is_none() {
            writes.push(StoreWrite::Authority(surviving.authority_key));
        }
        writes.push(StoreWrite::BallotState(RecoveryBallotState {
            store_provenance: StoreProvenance::Adopted,
            ..RecoveryBallotState::default()
        }));
        writes.push(StoreWrite::Genesis(Box::new(surviving.genesis)));
    }

    // Put each record into force as it is written. A registry that started on a store with records
    // above its epoch would take them for its own void ones, and would never catch up.
    for signed in lineage {
        let number = signed.record.number;
        let stored_record = stored.epoch_records.get(&number).map(|old| &old.record);
        if number <= stored_epoch && stored_record == Some(&signed.record) {
            continue;
        }

        writes.push(StoreWrite::LearnedRecord {
            signed: Box::new(signed),
            epoch: StoredEpochState {
                epoch_in_force: number.max(stored_epoch),
                pending_epoch: None,
            },
        });
    }
    writes
}

/// Returns the last record and those of its predecessors that are among `records`, oldest first.
fn lineage_of_last(chain: &ChainRef, mut records: Vec<SignedRecord>) -> Vec<SignedRecord> {
    let mut next = records.pop();

    // A record may stand with several blocks. Only the first copy's signatures have been verified.
    let mut earlier: BTreeMap<Hash, SignedRecord> = BTreeMap::new();
    for signed in records {
        earlier.entry(signed.record.hash(chain)).or_insert(signed);
    }

    let mut lineage = Vec::new();
    while let Some(signed) = next {
        next = earlier.remove(&signed.record.predecessor_hash);
        lineage.push(signed);
    }
    lineage.reverse();
    lineage
}

/// Returns the writes that forget the store's validators in favour of `successors`. A revoked one
/// keeps its record, which is what bars it.
fn replaced_validators(stored: &StoreContents, successors: &[Member]) -> Vec<StoreWrite> {
    let first = stored.genesis.iter().map(|old| &old.genesis_epoch_record);
    let in_force = stored.epoch_records.get(&stored.epoch_state.epoch_in_force);
    let replaced_keys: BTreeSet<PublicKey> = first
        .chain(in_force)
        .flat_map(|signed| &signed.record.members)
        .map(|member| member.public_key)
        .collect();

    let is_forgotten = |node: &&NodeRecord| {
        let loses_label = successors.iter().any(|new| new.node_id == node.label);
        let is_replaced = replaced_keys.contains(&node.public_key);
        loses_label || (is_replaced && node.seat_approval != SeatApproval::Revoked)
    };
    let forget = |node: &NodeRecord| StoreWrite::ForgetNode {
        managed_node_label: node.instance_label.as_ref().unwrap_or(&node.label).clone(),
        node: Some(node.label.clone()),
    };
    stored
        .nodes
        .values()
        .filter(is_forgotten)
        .map(forget)
        .collect()
}
