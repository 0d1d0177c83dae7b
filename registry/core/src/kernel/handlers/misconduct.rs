//! Records two kinds of misconduct that nodes report in their heartbeats.
//!
//! A validator is *silent* if it is alive, but its votes do not reach the other validators.
//!
//! A validator *equivocates* if it signs two conflicting messages. The reporter sends both
//! signatures and the registry verifies them, so no node can accuse another without proof. An
//! honest validator never equivocates: its key is stolen or runs twice, or the validator is
//! malicious. Another node takes its seat at once, and the key never gets a seat again. A new data
//! directory has a new key.

use axolotl_common::{EquivocationEvidence, NodeId, PublicKey, registry_api::NodeState};

use crate::{
    MAX_NODES_KNOWN, Now,
    kernel::{
        membership::{
            conduct::{LastUnheardValidatorReplacement, SWAP_INTERVAL},
            votes::{VoteReporter, VoteSilence, find_silent_members},
        },
        nodes::liveness::LivenessVerdicts,
        state::KernelState,
    },
    mutant,
    types::{
        effect::EffectCollector,
        node::{Equivocation, UnheardValidatorReplacement},
        plan::SeatChange,
    },
};

/// Limit on the keys whose equivocation is remembered. Each of them has been a validator.
const MAX_EQUIVOCATIONS: usize = MAX_NODES_KNOWN;

/// Verifies and records the evidence of equivocation in a node's heartbeat.
pub(crate) fn record_equivocations(
    state: &mut KernelState,
    reporter: &NodeId,
    reported_evidence: Vec<EquivocationEvidence>,
    out: &mut EffectCollector,
) {
    let Some(chain) = state
        .membership
        .chain()
        .map(|chain| chain.genesis_document.chain())
    else {
        return;
    };

    for evidence in reported_evidence {
        let key = *evidence.validator();
        let Some(node) = state.nodes.labels().get(&key).cloned() else {
            continue;
        };
        let equivocations = state.validator_conduct.equivocations();
        if equivocations.contains_key(&key)
            || !state.membership.has_named(&key)
            || equivocations.len() >= MAX_EQUIVOCATIONS
        {
            continue;
        }

        // An honest node never sends invalid evidence, so skip the rest of this reporter's list
        // instead of spending time on its signatures.
        if !evidence.verify(&chain) && !mutant!(EvidenceUnchecked) {
            tracing::warn!(%reporter, %node, "ignoring invalid evidence from {reporter} against {node}");
            return;
        }

        let equivocation = Equivocation {
            evidence,
            reporter: reporter.clone(),
        };
        state
            .validator_conduct
            .record_equivocation(node, equivocation, out);
    }
}

/// A validator whose votes have stopped arriving, or are arriving again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VoteSilenceChange {
    /// The label of the validator.
    pub label: NodeId,
    /// Set if the validator's votes have stopped arriving; `None` if they are arriving again.
    pub silence: Option<VoteSilence>,
}

/// Updates the set of validators whose votes do not arrive, and returns the changes.
///
/// A validator that is no longer alive, or has lost its seat, leaves the set without a change being
/// returned, because other events report that.
pub(crate) fn review_votes(
    state: &mut KernelState,
    now: Now,
    verdicts: &LivenessVerdicts,
) -> Vec<VoteSilenceChange> {
    let Some(chain) = state.membership.chain() else {
        return Vec::new();
    };
    let validators = &chain.validators_in_force;
    let state_of = |key: &PublicKey| Some(verdicts.get(state.nodes.labels().get(key)?)?.state);
    let is_alive = |key: &PublicKey| {
        matches!(
            state_of(key),
            Some(NodeState::Healthy | NodeState::Syncing | NodeState::Unreachable)
        )
    };

    // Only a healthy validator that follows the current epoch can say whose votes it receives.
    let mut reporters = Vec::new();
    for member in validators.members() {
        let Some(node) = state.nodes.by_key(&member.public_key) else {
            continue;
        };
        let Some((received_at, heartbeat)) = &node.volatile.last_heartbeat else {
            continue;
        };

        let is_report_current = state.rules.is_recent(*received_at, now)
            && heartbeat.epoch == validators.epoch()
            && !heartbeat.is_syncing;
        if is_report_current && state_of(&member.public_key) == Some(NodeState::Healthy) {
            reporters.push(VoteReporter {
                label: &node.record.label,
                key: member.public_key,
                is_leader: state.validator_conduct.leader() == Some(&node.record.label),
                head: heartbeat.height,
                reported_at: *received_at,
                last_received_votes: &heartbeat.received_votes,
            });
        }
    }

    let previous_silences = state.validator_conduct.silences();
    let mut silences = find_silent_members(validators, &reporters, previous_silences, now);
    silences.retain(|key, _| is_alive(key));

    let mut changes = Vec::new();
    for (key, silence) in &silences {
        let has_stopped_voting = !previous_silences.contains_key(key);
        if has_stopped_voting && let Some(label) = state.nodes.labels().get(key) {
            changes.push(VoteSilenceChange {
                label: label.clone(),
                silence: Some(silence.clone()),
            });
        }
    }
    for key in previous_silences.keys() {
        let votes_again = validators.contains(key) && is_alive(key) && !silences.contains_key(key);
        if votes_again && let Some(label) = state.nodes.labels().get(key) {
            changes.push(VoteSilenceChange {
                label: label.clone(),
                silence: None,
            });
        }
    }

    state.validator_conduct.set_silences(silences);
    changes
}

/// Records a *swap*, if `change` is one: the replacement of a validator that is alive, but whose
/// votes do not arrive. Must be called before the change is signed.
pub(crate) fn note_swap(state: &mut KernelState, change: &SeatChange, out: &mut EffectCollector) {
    let SeatChange::Replaced {
        node,
        successor: by,
    } = change
    else {
        return;
    };
    let record_of = |label: &NodeId| Some(&state.nodes.all().get(label)?.record);
    let (Some(replaced), Some(successor)) = (record_of(node), record_of(by)) else {
        return;
    };
    if !state
        .validator_conduct
        .silences()
        .contains_key(&replaced.public_key)
    {
        return;
    }

    let swap = UnheardValidatorReplacement {
        replaced_validator_key: replaced.public_key,
        replaced_node_incarnation: replaced.incarnation,
        successor_key: successor.public_key,
        decided_at_ms: out.input_time.wall_ms,
    };
    let next_swap_allowed_at = out.input_time.monotonic_now + SWAP_INTERVAL;
    state.validator_conduct.record_swap(
        LastUnheardValidatorReplacement {
            replacement: swap,
            next_replacement_allowed_at: next_swap_allowed_at,
        },
        out,
    );
}
