//! Copies the decisions of operators and owners from a lost store into the store of a restarted chain.
//!
//! Nodes, instances and ballots stay behind: they describe the lost site, and would fence the new registry.

use std::path::Path;

use anyhow::{Context, ensure};
use axolotl_common::NodeId;
use axolotl_registry::store::{self, Store};
use axolotl_registry_core::{
    features::history::types::{AcceptedLoss, StoredFloor},
    stored::{StoreContents, StoreWrite, StoredValidatorTarget},
    types::{node::NodeRecord, rights::SeatApproval},
};

/// Copies the number of observers, tokens, endorsements, revocations and bars from `old` into the store that
/// [`adopt_restart`](super::adopt_restart) made; with `keeps_target`, also the number of validators that an operator requested.
///
/// The call can be repeated. Once a registry has run on the new store it changes nothing, since that would undo later decisions.
///
/// # Errors
/// When the store cannot be written, or belongs to another chain.
pub fn carry_over(data_dir: &Path, old: &StoreContents, keeps_target: bool) -> anyhow::Result<()> {
    let mut store = Store::open(&store::directory(data_dir))?;
    let new = store.load()?;
    let place = data_dir.display();
    let genesis = new.genesis.as_ref();
    let genesis = genesis.with_context(|| format!("the store in {place} has adopted no chain"))?;
    if let Some(lost) = &old.genesis {
        ensure!(
            lost.read()?.hash() == genesis.read()?.hash(),
            "the store in {place} belongs to another chain than the backup; choose an empty directory"
        );
    }
    if new.registry_starts.is_empty() {
        for write in writes(old, &new, keeps_target) {
            store.write(&write)?;
        }
    }
    Ok(())
}

/// Sets the floor of the store that a restore made: `loss` are the blocks that its plan does not
/// have, whatever the lost store had accepted. The registry then reports all others as missing
/// until they are back. Call it after [`carry_over`].
///
/// # Errors
/// When the store cannot be written.
pub fn accept_loss(data_dir: &Path, loss: AcceptedLoss) -> anyhow::Result<()> {
    let mut store = Store::open(&store::directory(data_dir))?;
    Ok(store.write(&StoreWrite::AcceptedLoss(loss))?)
}

fn writes(old: &StoreContents, new: &StoreContents, keeps_target: bool) -> Vec<StoreWrite> {
    // A node that survived keeps its label, so no new node may get it.
    let mut highest = highest_number(old).max(highest_number(new));
    let mut writes = vec![
        StoreWrite::Nodes(tombstones(old, new, &mut highest)),
        StoreWrite::HighestNumber(highest),
        StoreWrite::Observers(old.requested_observers),
        StoreWrite::AcceptedLoss(old.accepted_block_loss.clone()),
        StoreWrite::Endorsements(old.endorsements.clone()),
    ];
    if let Some(requested) = old.validator_target.filter(|_| keeps_target) {
        writes.push(StoreWrite::ValidatorTarget(StoredValidatorTarget {
            configured_validators_at_request: StoredValidatorTarget::NEXT_SETTING,
            ..requested
        }));
    }
    let floor = old
        .block_retention_floor
        .as_ref()
        .map(StoredFloor::after_restart);
    writes.extend(floor.map(StoreWrite::HistoryFloor));
    writes.extend(old.join_token.clone().map(StoreWrite::JoinToken));
    let unused = old
        .validator_tokens
        .values()
        .filter(|token| token.used_by.is_none());
    writes.extend(unused.cloned().map(StoreWrite::Token));
    let proven = old.equivocations.values().cloned();
    writes.extend(proven.map(Box::new).map(StoreWrite::Equivocation));
    writes
}

/// Returns the highest number that a store has given to a node.
fn highest_number(stored: &StoreContents) -> u64 {
    let nodes = stored.nodes.values().map(|node| node.node_number);
    let managed = stored.managed_nodes.values().map(|node| node.node_number);
    nodes
        .chain(managed)
        .fold(stored.highest_node_number, u64::max)
}

/// Returns the records that keep revoked and expelled keys out. One whose label a new validator has gets the next number.
fn tombstones(old: &StoreContents, new: &StoreContents, highest: &mut u64) -> Vec<NodeRecord> {
    let mut records = Vec::new();
    for lost in old.nodes.values() {
        let is_same = |node: &NodeRecord| node.public_key == lost.public_key;
        if lost.approval != SeatApproval::Revoked || new.nodes.values().any(is_same) {
            continue;
        }
        let mut member = lost.as_member();
        let collides =
            |node: &NodeRecord| node.label == lost.label || node.node_number == lost.node_number;
        if new.nodes.values().any(collides) {
            *highest += 1;
            member.node_id = NodeId::numbered(*highest);
        }
        records.push(NodeRecord {
            instance_label: None,
            approval: lost.approval,
            requested_departure: lost.requested_departure,
            admitted_by_endorsement: lost.admitted_by_endorsement,
            ..NodeRecord::of_member(&member, lost.node_number)
        });
    }
    records
}
