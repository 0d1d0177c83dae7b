//! Records lost votes and equivocations, from the reports of validators.
//!
//! Nodes show the two signatures in their heartbeats, and the registry checks them: nobody is accused on a node's
//! word. An honest validator never equivocates, so its key is stolen, runs twice, or lies. Another node takes its seat
//! at once, and the key never gets one again; a new data directory has a new key.

use axolotl_common::{Evidence, NodeId, PublicKey, registry_api::NodeState};

use crate::{
    MAX_NODES_KNOWN, Now,
    kernel::{
        membership::{
            conduct::{LastSwap, SWAP_INTERVAL},
            votes::{Reporter, Silence, judge},
        },
        nodes::liveness::Verdicts,
        state::KernelState,
    },
    mutant,
    types::{
        effect::Output,
        node::{Equivocation, Swap},
        plan::SeatChange,
    },
};

/// Most keys whose equivocation is remembered: as many as nodes. Each of them was a validator.
const MAX_EQUIVOCATIONS: usize = MAX_NODES_KNOWN;

/// Handles the evidence in a node's heartbeat.
pub(crate) fn accuse(
    state: &mut KernelState,
    reporter: &NodeId,
    evidence: Vec<Evidence>,
    out: &mut Output,
) {
    let Some(chain) = state.membership.chain().map(|chain| chain.document.chain()) else {
        return;
    };
    for evidence in evidence {
        let key = *evidence.validator();
        let is_known = state.conduct.equivocations().contains_key(&key);
        let label = state.nodes.labels().get(&key).cloned();
        let label = label.filter(|_| !is_known && state.membership.has_named(&key));
        let Some(node) = label.filter(|_| state.conduct.equivocations().len() < MAX_EQUIVOCATIONS)
        else {
            continue;
        };
        if !evidence.verify(&chain) && !mutant!(EvidenceUnchecked) {
            tracing::warn!(%reporter, %node, "ignoring invalid evidence from {reporter} against {node}");
            // No honest node does. The rest would only cost time.
            return;
        }
        let equivocation = Equivocation {
            evidence,
            reporter: reporter.clone(),
        };
        state.conduct.equivocated(node, equivocation, out);
    }
}

/// A change of a member's silence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SilenceChange {
    /// Label of the member.
    pub label: NodeId,
    /// Set when the member's votes ceased to arrive; `None` when they arrive again.
    pub silence: Option<Silence>,
}

/// Judges again whose votes do not arrive, and returns what changed. A member that is not heard any more,
/// or that is no member any more, is left out: other events report that.
pub(crate) fn review_votes(
    state: &mut KernelState,
    now: Now,
    verdicts: &Verdicts,
) -> Vec<SilenceChange> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };
    let set = &chain.validators;
    let state_of = |key: &PublicKey| Some(verdicts.get(state.nodes.labels().get(key)?)?.state);
    let mut reporters = Vec::new();
    for member in set.members() {
        let Some(node) = state.nodes.by_key(&member.public_key) else {
            continue;
        };
        let Some((at, beat)) = &node.live.beat else {
            continue;
        };
        let fresh = state.rules.is_news(*at, now) && beat.epoch == set.epoch() && !beat.syncing;
        if fresh && state_of(&member.public_key) == Some(NodeState::Healthy) {
            reporters.push(Reporter {
                label: &node.record.label,
                key: member.public_key,
                leads: state.conduct.leader() == Some(&node.record.label),
                head: beat.height,
                at: *at,
                votes: &beat.votes,
            });
        }
    }
    let reports_in_time = |key: &PublicKey| {
        matches!(
            state_of(key),
            Some(NodeState::Healthy | NodeState::Syncing | NodeState::Unreachable)
        )
    };
    let mut silences = judge(set, &reporters, state.conduct.silences(), now);
    silences.retain(|key, _| reports_in_time(key));
    let mut changes = Vec::new();
    for (key, silence) in &silences {
        if !state.conduct.silences().contains_key(key)
            && let Some(label) = state.nodes.labels().get(key)
        {
            changes.push(SilenceChange {
                label: label.clone(),
                silence: Some(silence.clone()),
            });
        }
    }
    for key in state.conduct.silences().keys() {
        let stays = set.contains(key) && reports_in_time(key);
        if stays
            && !silences.contains_key(key)
            && let Some(label) = state.nodes.labels().get(key)
        {
            changes.push(SilenceChange {
                label: label.clone(),
                silence: None,
            });
        }
    }
    state.conduct.set_silences(silences);
    changes
}

/// Records that a validator is replaced although it is alive, before the change is signed.
pub(crate) fn note_swap(state: &mut KernelState, change: &SeatChange, out: &mut Output) {
    let SeatChange::Replaced { node, by } = change else {
        return;
    };
    let record = |label: &NodeId| Some(&state.nodes.all().get(label)?.record);
    let (Some(replaced), Some(successor)) = (record(node), record(by)) else {
        return;
    };
    if !state.conduct.silences().contains_key(&replaced.public_key) {
        return;
    }
    let swap = Swap {
        replaced: replaced.public_key,
        incarnation: replaced.incarnation,
        successor: successor.public_key,
        at_ms: out.at.wall_ms,
    };

    let until = out.at.now + SWAP_INTERVAL;
    state.conduct.swapped(LastSwap { swap, until }, out);
}
