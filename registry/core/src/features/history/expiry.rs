//! Decides when the data of removed nodes is erased. It is kept for a while, in case it is needed.
//!
//! A replaced validator may be the missing survivor of a lost quorum, the evidence of a conflict,
//! or one of the few nodes that hold the older blocks. Removing a node therefore removes only its
//! process or container. Two steps follow later:
//!
//! | step | condition |
//! |---|---|
//! | its key is destroyed, so that it can neither vote nor be stolen | a quorum lives, the epoch in force has finalised a block, and neither a recovery nor a conflict is open |
//! | its data is removed | the same, and enough other living nodes with the right to vote hold the blocks that it holds, one of them an archive if it was one; if it ever voted, also `KEEP_REPLACED` has passed, or [its disk](super::room) is short of space |
//!
//! When a seat is vacant and its new node does not fit on the disk, data without a key is erased as
//! soon as one running node holds its blocks, even during a recovery. To free space, the data of
//! one node is erased at a time.
//!
//! An operator may have the data erased early, and may override the other conditions too. A step
//! that was ordered is finished whatever has happened since, because a previous registry that was
//! paused may still make its call to the runtime.
//!
//! A node holds the blocks of another node when its head is as high and its oldest block as low,
//! without gaps. The oldest block matters because a node that joined by state sync fetches the
//! older blocks later. A node that may prune the blocks for its size budget does not count.

use axolotl_common::{
    BlockRanges, NodeId, PublicKey,
    registry_api::{NodeState, RemovedNodeDataStatus},
};

use super::{
    copies::{self, BlockHolder},
    full_copies,
    retention::RetainedEntry,
    room::{self, DiskPressure},
    serving,
    types::{KeptData, KeptStep, Release, RetentionReason},
};
use crate::{
    Now,
    cluster::Cluster,
    kernel::{
        membership::chain::TrackedChain,
        nodes::{Node, liveness::LivenessVerdicts},
        observe::observed_instances::has_conflict,
        state::KernelState,
    },
    mutant,
    types::{
        call::CallError,
        effect::EffectCollector,
        instance::RuntimeCommand,
        plan::{Plan, PlanAction},
        reason::RemovalReason,
        refusal::CallRefusal,
        text::rfc3339,
    },
};

/// The kept data of a removed node, as the planner sees it.
#[derive(Clone, Debug)]
pub(crate) struct KeptInstance {
    /// Label under which the node ran.
    pub(crate) label: NodeId,
    /// The step that is due.
    pub(crate) due_step: Option<KeptStep>,
    /// The data is kept at least until this time.
    pub(crate) keep_until: Now,
}

/// Returns the record to store for a node whose instance is being removed while its data stays.
pub(crate) fn data_of(state: &KernelState, managed: &NodeId, now: Now, wall_ms: u64) -> KeptData {
    let node = state.nodes.node_run_by(managed);
    let voted = node.is_some_and(|node| state.membership.has_named(&node.record.public_key));
    let reported = node
        .map(|node| node.volatile.last_reported_head)
        .unwrap_or_default();
    let beat = node.and_then(|node| node.volatile.last_heartbeat.as_ref());

    // A node that never reported to this registry process may hold every block, even if it never
    // voted: the previous process may have exited between stopping the node and recording its data.
    let is_head_unknown = node.is_some()
        && (voted || beat.is_none())
        && reported <= state.membership.origin().height();
    let removal_reason = state
        .managed_nodes
        .managed()
        .get(managed)
        .and_then(|instance| instance.record.removal_reason);

    KeptData {
        node: managed.clone(),
        was_validator: voted,
        contradicts_authority_record: removal_reason == Some(RemovalReason::Conflict),
        head_height: if is_head_unknown {
            state.head(now)
        } else {
            reported
        },
        // Without a heartbeat, assume that the node holds every block.
        oldest_held_height: beat
            .map(|(_, beat)| beat.oldest_held_block)
            .unwrap_or_default(),
        removed_at_unix_ms: wall_ms,
        is_key_destroyed: false,
        was_archive_node: node
            .is_some_and(|node| node.record.is_archive_node && !node.has_lost_data()),
        operator_release_state: Release::None,
        ordered_step: None,
        file_system_id: node.and_then(|node| node.volatile.file_system_id),
    }
}

/// Returns how many validators have neither failed nor stopped.
fn living_validators(state: &KernelState, verdicts: &LivenessVerdicts) -> usize {
    let lives = |key: &PublicKey| {
        let verdict = state
            .nodes
            .labels()
            .get(key)
            .and_then(|label| verdicts.get(label));
        verdict
            .is_some_and(|verdict| !matches!(verdict.state, NodeState::Failed | NodeState::Stopped))
    };

    let members = state.validators_in_force().iter();
    members.filter(|member| lives(&member.public_key)).count()
}

/// Returns whether too few validators are alive to form a quorum.
fn lacks_quorum(state: &KernelState, verdicts: &LivenessVerdicts) -> bool {
    let chain = state.membership.chain();
    chain.is_some_and(|chain| {
        living_validators(state, verdicts) < chain.validators_in_force.quorum()
    })
}

/// Returns a reason to keep the data of every removed node: a lost quorum or a running recovery, an
/// epoch that has not finalised a block yet, or an open conflict.
pub(super) fn reason_to_keep_all(
    cluster: &Cluster,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Option<RetentionReason> {
    if cluster.kernel.recovery_in_progress.is_some() || lacks_quorum(&cluster.kernel, verdicts) {
        return Some(RetentionReason::OpenRecovery);
    }

    let membership = &cluster.kernel.membership;
    let head = cluster.kernel.head(now);
    let (_, head_at_epoch_start) = membership.epoch_first_seen();
    let awaits_first_block = |chain: &TrackedChain| chain.awaits_first_block(head);
    if head <= head_at_epoch_start || membership.chain().is_some_and(awaits_first_block) {
        return Some(RetentionReason::FirstBlock);
    }

    open_conflict(cluster)
}

/// Returns an open conflict: a removed or current node whose chain contradicts an epoch record.
fn open_conflict(cluster: &Cluster) -> Option<RetentionReason> {
    let removed_nodes = cluster
        .removed_node_data_retention
        .all()
        .values()
        .filter(|kept| kept.stored.contradicts_authority_record)
        .map(|kept| &kept.stored.node);
    let current_nodes = cluster
        .kernel
        .nodes
        .all()
        .keys()
        .filter(|label| has_conflict(&cluster.kernel, label));

    let node = removed_nodes.chain(current_nodes).next()?.clone();
    Some(RetentionReason::OpenConflict { node })
}

/// Returns the running nodes that hold every block of a removed node, and will not prune them.
fn lasting_holders_of<'a>(cluster: &'a Cluster, data: &KeptData, now: Now) -> Vec<&'a Node> {
    let state = &cluster.kernel;
    let restoration = &cluster.block_restoration;

    // Nobody has to fetch the genesis block.
    let oldest = data
        .oldest_held_height
        .max(state.membership.origin().first_block());
    let mut blocks = BlockRanges::of(oldest, data.head_height);

    // Do not wait for copies of blocks whose loss was accepted, unless a reader has found them in
    // this data. No node will ever hold them.
    if let Some(found) = restoration.found_in(&data.node) {
        blocks = blocks.without(&restoration.accepted().without(found));
    }
    if mutant!(LastCopyErased) {
        blocks = BlockRanges::default();
    }

    let counts = |holder: &&BlockHolder<'_>| {
        // The report of an unapproved node proves nothing, and the node may leave at any time.
        let lasts =
            state.may_validate(&holder.node.record) && !full_copies::may_prune(state, holder.node);
        lasts && holder.heartbeat.height >= data.head_height && !holder.heartbeat.is_syncing
    };
    let holders = copies::holders(state, now);
    let lasting = copies::of(holders.iter().filter(counts));
    lasting.holders_of_all(&blocks).copied().collect()
}

/// Returns a reason to keep a removed node's data, if these holders cannot take its place.
fn holder_shortage(
    state: &KernelState,
    data: &KeptData,
    holders: &[&Node],
    needed: usize,
) -> Option<RetentionReason> {
    if data.was_archive_node && !holders.iter().any(|node| node.record.is_archive_node) {
        return Some(RetentionReason::LastArchive);
    }

    let have = holders.len();
    let is_few = data.head_height > state.membership.origin().height()
        && have < needed
        && !mutant!(HistoryErased);
    is_few.then_some(RetentionReason::FewCopies { have, needed })
}

/// Returns a reason to keep a removed node's data, if too few healthy nodes hold its blocks.
fn few_copies(
    cluster: &Cluster,
    data: &KeptData,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Option<RetentionReason> {
    let mut holders = lasting_holders_of(cluster, data, now);
    holders.retain(|node| {
        let verdict = verdicts.get(&node.record.label);
        verdict.is_some_and(|verdict| verdict.state == NodeState::Healthy)
    });

    let needed = serving::copies_needed(&cluster.kernel);
    holder_shortage(&cluster.kernel, data, &holders, needed)
}

/// Returns the removed node whose data is erased early, because its disk needs the space.
fn next_to_evict<'a>(
    cluster: &'a Cluster,
    verdicts: &LivenessVerdicts,
    keep_all: Option<&RetentionReason>,
    now: Now,
) -> Option<&'a NodeId> {
    let state = &cluster.kernel;
    let seats = state
        .membership
        .chain()
        .map_or(0, |chain| chain.validators_in_force.len());

    // Check for a conflict separately: during a recovery, `keep_all` names only the recovery.
    let is_urgent = living_validators(state, verdicts) < seats && open_conflict(cluster).is_none();

    // Data that nothing needs is erased first, and among equals the data that was removed earliest.
    let rank = |kept: &'a RetainedEntry| {
        let data = &kept.stored;
        let pressure = room::pressure(cluster, data, now);
        if pressure == DiskPressure::None || now < kept.retry_at {
            return None;
        }

        let is_unneeded = keep_all.is_none() && few_copies(cluster, data, verdicts, now).is_none();

        // Data with a validator's key may be the survivor that a recovery needs.
        let may_be_needed_survivor =
            data.was_validator && !data.is_key_destroyed && keep_all.is_some();
        let must_make_room = is_urgent
            && pressure == DiskPressure::NoRoom
            && !may_be_needed_survivor
            && (holder_shortage(state, data, &lasting_holders_of(cluster, data, now), 1).is_none()
                || mutant!(LastCopyYields));

        (is_unneeded || must_make_room).then_some((
            !is_unneeded,
            data.removed_at_unix_ms,
            &data.node,
        ))
    };
    cluster
        .removed_node_data_retention
        .all()
        .values()
        .filter_map(rank)
        .min()
        .map(|(.., node)| node)
}

/// Returns the data that is kept, with the next step where one is due.
pub(crate) fn kept_instances(
    cluster: &Cluster,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Vec<KeptInstance> {
    if cluster.removed_node_data_retention.all().is_empty() {
        return Vec::new();
    }

    let keep_all = reason_to_keep_all(cluster, verdicts, now).filter(|_| !mutant!(KeptInVain));
    let evicted_node = next_to_evict(cluster, verdicts, keep_all.as_ref(), now);

    let with_due_step = |kept: &RetainedEntry| {
        let data = &kept.stored;
        let has_expired = now >= kept.keep_until
            && keep_all.is_none()
            && few_copies(cluster, data, verdicts, now).is_none();

        let step = if now < kept.retry_at {
            None
        } else if data.is_doomed() || has_expired || evicted_node == Some(&data.node) {
            Some(KeptStep::Erase)
        } else if data.was_validator && !data.is_key_destroyed && keep_all.is_none() {
            Some(KeptStep::DestroyKey)
        } else {
            data.ordered_step
        };
        KeptInstance {
            label: data.node.clone(),
            due_step: step,
            keep_until: kept.keep_until.max(kept.retry_at),
        }
    };
    cluster
        .removed_node_data_retention
        .all()
        .values()
        .map(with_due_step)
        .collect()
}

/// Returns whether a step is still due: earlier actions of the plan may have taken a while.
pub(crate) fn is_due(cluster: &Cluster, label: &NodeId, step: KeptStep, now: Now) -> bool {
    let verdicts = cluster.kernel.liveness_verdicts(now);
    kept_instances(cluster, &verdicts, now)
        .iter()
        .any(|kept| kept.label == *label && kept.due_step == Some(step))
}

/// Returns the data that is kept, as `/status` shows it.
pub(crate) fn kept_data_status(cluster: &Cluster, now: Now) -> Vec<RemovedNodeDataStatus> {
    if cluster.removed_node_data_retention.all().is_empty() {
        return Vec::new();
    }

    let verdicts = cluster.kernel.liveness_verdicts(now);
    let keep_all = reason_to_keep_all(cluster, &verdicts, now);

    let shown = |kept: &RetainedEntry| {
        let data = &kept.stored;
        let lifetime = data.lifetime(cluster.kernel.rules.replaced_validator_data_ttl);
        let retention_reason = keep_all
            .clone()
            .or_else(|| few_copies(cluster, data, &verdicts, now))
            .filter(|_| data.ordered_step != Some(KeptStep::Erase));
        RemovedNodeDataStatus {
            node: data.node.clone(),
            retained_until: rfc3339(data.removed_at_unix_ms + lifetime.as_millis() as u64),
            retention_reason: retention_reason.as_ref().map(Into::into),
        }
    };
    cluster
        .removed_node_data_retention
        .all()
        .values()
        .map(shown)
        .collect()
}

/// Returns the record of a removed node's data, marked as released by an operator.
///
/// # Errors
/// When nothing is kept of the node, or the data is needed and `force` is not set.
pub(crate) fn release(
    cluster: &Cluster,
    node: &NodeId,
    force: bool,
    now: Now,
) -> Result<KeptData, CallError> {
    let Some(kept) = cluster.removed_node_data_retention.all().get(node) else {
        return Err(CallRefusal::NothingKept { node: node.clone() }.into());
    };

    // A node's own conflict does not keep the operator from releasing its data.
    let is_own_conflict = |why: &RetentionReason| matches!(why, RetentionReason::OpenConflict { node: conflicting } if conflicting == node);
    let verdicts = cluster.kernel.liveness_verdicts(now);
    let why = reason_to_keep_all(cluster, &verdicts, now)
        .filter(|why| !is_own_conflict(why))
        .or_else(|| few_copies(cluster, &kept.stored, &verdicts, now));
    if let Some(why) = why.filter(|_| !force) {
        let node = node.clone();
        return Err(CallRefusal::DataNeeded { node, why }.into());
    }

    let release = if force || kept.stored.contradicts_authority_record {
        Release::Forced
    } else {
        Release::Time
    };
    Ok(KeptData {
        operator_release_state: release,
        ..kept.stored.clone()
    })
}

/// Plans the steps that are due for kept data.
pub(crate) fn plan(all: &[KeptInstance], now: Now, plan: &mut Plan) {
    for kept in all {
        let label = kept.label.clone();
        match kept.due_step {
            Some(KeptStep::DestroyKey) => plan.actions.push(PlanAction::DestroyKey(label)),
            Some(KeptStep::Erase) => plan.actions.push(PlanAction::Erase(label)),
            None if kept.keep_until > now => plan.replan_by(kept.keep_until),
            None => {}
        }
    }
}

/// Stores the intent to take a step with the data of a removed node, if that step is still due.
pub(crate) fn dispose(
    cluster: &mut Cluster,
    label: NodeId,
    step: KeptStep,
    out: &mut EffectCollector,
) -> Option<RuntimeCommand> {
    if !is_due(cluster, &label, step, out.input_time.monotonic_now) {
        return None;
    }

    cluster
        .removed_node_data_retention
        .order(&label, Some(step), out);
    Some(match step {
        KeptStep::DestroyKey => RuntimeCommand::DestroyKey(label),
        KeptStep::Erase => RuntimeCommand::Erase(label),
    })
}

/// Keeps the data of an instance that the runtime has removed. Data that is already kept stays as
/// it is, so that a repeated removal does not undo what was decided about it.
pub(crate) fn keep(cluster: &mut Cluster, label: &NodeId, out: &mut EffectCollector) {
    if !cluster
        .removed_node_data_retention
        .all()
        .contains_key(label)
        && cluster.kernel.managed_nodes.managed().contains_key(label)
    {
        let data = data_of(
            &cluster.kernel,
            label,
            out.input_time.monotonic_now,
            out.input_time.wall_ms,
        );
        cluster.removed_node_data_retention.keep(data, out);
    }
}
