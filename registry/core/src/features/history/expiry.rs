//! Data of removed nodes: it is kept for a while, since it may be what is needed.
//!
//! A validator that was replaced may be the missing survivor of a lost quorum, the evidence of a conflict, or one of
//! few nodes that hold the older blocks. So removing a node removes its process or container only.
//!
//! | step | condition |
//! |---|---|
//! | its key is destroyed, so that it can neither vote nor be stolen | a quorum lives, the epoch in force has finalised a block, and neither a recovery nor a conflict is open |
//! | its data is removed | the same, and enough other living nodes with the right to vote hold the blocks that it holds, one of them an archive if it was one; if it ever voted, also `KEEP_REPLACED` has passed, or [its disk](super::room) is short of space |
//!
//! When a seat is vacant and its successor does not fit, data without a key yields as soon as one running node holds its blocks, also
//! during a recovery. Data goes for room one node at a time.
//!
//! An operator may have the data removed before its time, and against the other conditions too. A step that was ordered is finished
//! whatever has happened since: the call of a paused predecessor cannot be stopped.
//!
//! A node holds the blocks of another one when its head is as high, and its oldest block as low, without gaps: one that took over the state
//! of a peer fetches the older blocks later. A node that may prune them for its size budget does not count.

use axolotl_common::{
    BlockRanges, NodeId, PublicKey,
    registry_api::{NodeState, RemovedNodeDataStatus},
};

use super::{
    copies::{self, Holder},
    expiry, full_copies,
    retention::Kept,
    room::{self, Pressure},
    serving,
    types::{KeptData, KeptFor, KeptStep, Release},
};
use crate::{
    Now,
    cluster::Cluster,
    kernel::{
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

/// Data of a removed node.
#[derive(Clone, Debug)]
pub(crate) struct KeptInstance {
    /// Label under which the node ran.
    pub(crate) label: NodeId,
    /// The step that is due.
    pub(crate) step: Option<KeptStep>,
    /// The data is kept at least until this time.
    pub(crate) until: Now,
}

/// Returns what is to be known of a node whose instance is removed now, while its data stays.
pub(crate) fn data_of(state: &KernelState, managed: &NodeId, now: Now, wall_ms: u64) -> KeptData {
    let node = state.nodes.node_run_by(managed);
    let voted = node.is_some_and(|node| state.membership.has_named(&node.record.public_key));
    let reported = node
        .map(|node| node.volatile.last_reported_head)
        .unwrap_or_default();
    let beat = node.and_then(|node| node.volatile.last_heartbeat.as_ref());
    // A node that this process never heard may hold every block, also if it never voted: the last process may have ended
    // between stopping the node and noting what is left of it.
    let is_unheard = node.is_some()
        && (voted || beat.is_none())
        && reported <= state.membership.origin().height();
    let why = state
        .fleet
        .managed()
        .get(managed)
        .and_then(|m| m.record.removal_reason);
    KeptData {
        node: managed.clone(),
        voted,
        conflict: why == Some(RemovalReason::Conflict),
        head: match is_unheard {
            true => state.head(now),
            false => reported,
        },
        // Without a report it may hold all of them.
        oldest: beat.map(|(_, beat)| beat.oldest_block).unwrap_or_default(),
        removed_ms: wall_ms,
        key_destroyed: false,
        archive: node.is_some_and(|node| node.record.is_archive_node && !node.has_lost_data()),
        release: Release::None,
        ordered: None,
        disk: node.and_then(|node| node.volatile.disk_id),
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
    let members = state
        .membership
        .chain()
        .into_iter()
        .flat_map(|chain| chain.validators.members());
    members.filter(|member| lives(&member.public_key)).count()
}

/// Whether the validators that live make no quorum.
fn lacks_quorum(state: &KernelState, verdicts: &LivenessVerdicts) -> bool {
    let chain = state.membership.chain();
    chain.is_some_and(|chain| living_validators(state, verdicts) < chain.validators.quorum())
}

/// Returns what is open and may need the data of any node.
fn open_matter(cluster: &Cluster, verdicts: &LivenessVerdicts, now: Now) -> Option<KeptFor> {
    if cluster.kernel.recovery_in_progress.is_some() || lacks_quorum(&cluster.kernel, verdicts) {
        return Some(KeptFor::OpenRecovery);
    }
    let head = cluster.kernel.head(now);
    let awaits =
        |chain: &crate::kernel::membership::chain::TrackedChain| chain.awaits_first_block(head);
    if head <= cluster.kernel.membership.epoch_first_seen().1
        || cluster.kernel.membership.chain().is_some_and(awaits)
    {
        return Some(KeptFor::FirstBlock);
    }
    conflict(cluster)
}

/// Returns the conflict that is open, if there is one.
fn conflict(cluster: &Cluster) -> Option<KeptFor> {
    let kept = cluster
        .retention
        .all()
        .values()
        .filter(|kept| kept.data.conflict);
    let kept = kept.map(|kept| &kept.data.node);
    let living = cluster
        .kernel
        .nodes
        .all()
        .keys()
        .filter(|label| has_conflict(&cluster.kernel, label));
    let node = kept.chain(living).next()?.clone();
    Some(KeptFor::OpenConflict { node })
}

/// Returns the running nodes that hold every block of removed data, and will not prune it.
fn holders_of<'a>(cluster: &'a Cluster, data: &KeptData, now: Now) -> Vec<&'a Node> {
    let (state, restoration) = (&cluster.kernel, &cluster.restoration);
    // Nobody has to fetch the genesis block.
    let oldest = data.oldest.max(state.membership.origin().first_block());
    let mut blocks = BlockRanges::of(oldest, data.head);
    // Blocks that are lost, and that a reader has not found here either, will never have a copy.
    if let Some(found) = restoration.found_in(&data.node) {
        blocks = blocks.without(&restoration.accepted().without(found));
    }
    if mutant!(LastCopyErased) {
        blocks = BlockRanges::default();
    }

    let counts = |holder: &&Holder<'_>| {
        // What a stranger says proves nothing, and it may leave at any time.
        let lasts =
            state.may_validate(&holder.node.record) && !full_copies::may_prune(state, holder.node);
        lasts && holder.beat.height >= data.head && !holder.beat.syncing
    };
    let holders = copies::holders(state, now);
    let lasting = copies::of(holders.iter().filter(counts));
    lasting.holders_of_all(&blocks).copied().collect()
}

/// Returns why these holders are too few for removed data, if so.
fn too_few(
    state: &KernelState,
    data: &KeptData,
    holders: &[&Node],
    needed: usize,
) -> Option<KeptFor> {
    if data.archive && !holders.iter().any(|node| node.record.is_archive_node) {
        return Some(KeptFor::LastArchive);
    }
    let have = holders.len();
    let is_few =
        data.head > state.membership.origin().height() && have < needed && !mutant!(HistoryErased);
    is_few.then_some(KeptFor::FewCopies { have, needed })
}

/// Returns why too few healthy nodes hold the blocks of removed data, if so.
fn few_copies(
    cluster: &Cluster,
    data: &KeptData,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Option<KeptFor> {
    let mut holders = holders_of(cluster, data, now);
    holders.retain(|node| {
        let verdict = verdicts.get(&node.record.label);
        verdict.is_some_and(|verdict| verdict.state == NodeState::Healthy)
    });
    too_few(
        &cluster.kernel,
        data,
        &holders,
        serving::copies_needed(&cluster.kernel),
    )
}

/// Returns the data that goes before its time, because its disk needs the space.
fn yielding<'a>(
    cluster: &'a Cluster,
    verdicts: &LivenessVerdicts,
    open: Option<&KeptFor>,
    now: Now,
) -> Option<&'a NodeId> {
    let state = &cluster.kernel;
    let seats = state
        .membership
        .chain()
        .map_or(0, |chain| chain.validators.len());
    // A recovery hides a conflict behind it.
    let is_urgent = living_validators(state, verdicts) < seats && conflict(cluster).is_none();
    let rank = |kept: &'a Kept| {
        let data = &kept.data;
        let pressure = room::pressure(cluster, data, now);
        if pressure == Pressure::None || now < kept.retry_at {
            return None;
        }
        let is_free = open.is_none() && few_copies(cluster, data, verdicts, now).is_none();
        // Data with a key may be the survivor that a recovery needs.
        let is_spare = is_urgent
            && pressure == Pressure::NoRoom
            && (data.key_destroyed || !data.voted || open.is_none())
            && (too_few(state, data, &holders_of(cluster, data, now), 1).is_none()
                || mutant!(LastCopyYields));
        (is_free || is_spare).then_some((!is_free, data.removed_ms, &data.node))
    };
    let first = cluster.retention.all().values().filter_map(rank).min();
    first.map(|(.., node)| node)
}

/// Returns the data that is kept, with the next step where one is due.
pub(crate) fn kept_places(
    cluster: &Cluster,
    verdicts: &LivenessVerdicts,
    now: Now,
) -> Vec<KeptInstance> {
    if cluster.retention.all().is_empty() {
        return Vec::new();
    }
    let open = open_matter(cluster, verdicts, now);
    let open = open.filter(|_| !mutant!(KeptInVain));
    let yielding = yielding(cluster, verdicts, open.as_ref(), now);
    let place = |kept: &Kept| {
        let data = &kept.data;
        let has_expired = now >= kept.until
            && open.is_none()
            && few_copies(cluster, data, verdicts, now).is_none();
        let step = if now < kept.retry_at {
            None
        } else if data.is_doomed() || has_expired || yielding == Some(&data.node) {
            Some(KeptStep::Erase)
        } else if data.voted && !data.key_destroyed && open.is_none() {
            Some(KeptStep::DestroyKey)
        } else {
            data.ordered
        };
        KeptInstance {
            label: data.node.clone(),
            step,
            until: kept.until.max(kept.retry_at),
        }
    };
    cluster.retention.all().values().map(place).collect()
}

/// Whether a step is still due: earlier actions of the plan may have taken a while.
pub(crate) fn is_due(cluster: &Cluster, label: &NodeId, step: KeptStep, now: Now) -> bool {
    let places = kept_places(cluster, &cluster.kernel.liveness_verdicts(now), now);
    let mut places = places.iter();
    places.any(|place| place.label == *label && place.step == Some(step))
}

/// Returns the data that is kept, as `/status` shows it.
pub(crate) fn kept_shown(cluster: &Cluster, now: Now) -> Vec<RemovedNodeDataStatus> {
    if cluster.retention.all().is_empty() {
        return Vec::new();
    }
    let verdicts = cluster.kernel.liveness_verdicts(now);
    let open = open_matter(cluster, &verdicts, now);
    let shown = |kept: &Kept| {
        let data = &kept.data;
        let lifetime = data.lifetime(cluster.kernel.rules.replaced_validator_data_ttl);
        let held_by = open.clone();
        let held_by = held_by.or_else(|| few_copies(cluster, data, &verdicts, now));
        let held_by = held_by.filter(|_| data.ordered != Some(KeptStep::Erase));
        RemovedNodeDataStatus {
            node: data.node.clone(),
            retained_until: rfc3339(data.removed_ms + lifetime.as_millis() as u64),
            retention_reason: held_by.as_ref().map(Into::into),
        }
    };
    cluster.retention.all().values().map(shown).collect()
}

/// Returns the data of a removed node as an operator releases it.
///
/// # Errors
/// When nothing is kept of the node, or the data is needed and `force` is not set.
pub(crate) fn release(
    cluster: &Cluster,
    node: &NodeId,
    force: bool,
    now: Now,
) -> Result<KeptData, CallError> {
    let Some(kept) = cluster.retention.all().get(node) else {
        return Err(CallRefusal::NothingKept { node: node.clone() }.into());
    };
    let of_this = |why: &KeptFor| matches!(why, KeptFor::OpenConflict { node: n } if n == node);
    let verdicts = cluster.kernel.liveness_verdicts(now);
    let open = open_matter(cluster, &verdicts, now);
    let open = open.filter(|why| !of_this(why));
    let why = open.or_else(|| few_copies(cluster, &kept.data, &verdicts, now));
    if let Some(why) = why.filter(|_| !force) {
        let node = node.clone();
        return Err(CallRefusal::DataNeeded { node, why }.into());
    }
    let release = match force || kept.data.conflict {
        true => Release::Forced,
        false => Release::Time,
    };
    Ok(KeptData {
        release,
        ..kept.data.clone()
    })
}

/// Plans the steps that are due for kept data.
pub(crate) fn plan(all: &[KeptInstance], now: Now, plan: &mut Plan) {
    for kept in all {
        let label = kept.label.clone();
        match kept.step {
            Some(KeptStep::DestroyKey) => plan.actions.push(PlanAction::DestroyKey(label)),
            Some(KeptStep::Erase) => plan.actions.push(PlanAction::Erase(label)),
            None if kept.until > now => plan.replan_by(kept.until),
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
    if !expiry::is_due(cluster, &label, step, out.input_time.now) {
        return None;
    }
    cluster.retention.order(&label, Some(step), out);
    Some(match step {
        KeptStep::DestroyKey => RuntimeCommand::DestroyKey(label),
        KeptStep::Erase => RuntimeCommand::Erase(label),
    })
}

/// Keeps the data of an instance that the runtime has removed. A repeated removal must not undo what was decided about it.
pub(crate) fn keep(cluster: &mut Cluster, label: &NodeId, out: &mut EffectCollector) {
    if !cluster.retention.all().contains_key(label)
        && cluster.kernel.fleet.managed().contains_key(label)
    {
        let data = data_of(
            &cluster.kernel,
            label,
            out.input_time.now,
            out.input_time.wall_ms,
        );
        cluster.retention.keep(data, out);
    }
}
