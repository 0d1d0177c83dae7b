//! Builds the status of a recovery: its phase, the counts of validators, what it waits for, and
//! what an operator might do. Every step clears the status and sets it again.

use axolotl_common::{
    PublicKey, ValidatorSet,
    recovery::{min_survivors, safety_margin},
    registry_api::{RecoveryPhase, RecoveryStatus},
};

use super::{
    RecoveryClusterView, RecoveryNodeView,
    machine::Recovery,
    missing_owners,
    report::{NodeObjection, RecoveryAdvice, RecoveryBlocker, RecoverySummary},
};
use crate::types::recovery_state::RecoveryIntent;

impl Recovery {
    /// Returns whether a member of `set` counts as a survivor: it is reachable, or the store holds
    /// its statement that it has sealed the epoch.
    pub(super) fn is_survivor(
        &self,
        cluster: &RecoveryClusterView<'_>,
        set: &ValidatorSet,
        key: &PublicKey,
    ) -> bool {
        let statement = self.durable_state.seal_statements.get(key);
        cluster
            .nodes
            .get(key)
            .is_some_and(RecoveryNodeView::is_reachable)
            || statement.is_some_and(|signed| signed.statement.sealed_epoch >= set.epoch())
    }

    /// Returns how many members of `set` count as survivors.
    pub(super) fn count_survivors(
        &self,
        cluster: &RecoveryClusterView<'_>,
        set: &ValidatorSet,
    ) -> usize {
        set.members()
            .iter()
            .filter(|member| self.is_survivor(cluster, set, &member.public_key))
            .count()
    }

    /// Sets the status, with the counts of the epoch in force and without advice.
    pub(super) fn set_status(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        phase: RecoveryPhase,
        summary: &RecoverySummary,
    ) {
        let Some(set) = cluster.epochs.set_in_force() else {
            return;
        };

        let survivors = self.count_survivors(cluster, set);
        let intent = self.durable_state.ballot_state.current_attempt;
        self.status = Some(RecoveryStatus {
            phase,
            epoch_without_quorum: set.epoch(),
            ballot: intent.map(|intent| intent.ballot.to_string()),
            validator_count: set.len(),
            quorum: set.quorum(),
            survivor_count: survivors,
            required_survivors: min_survivors(set),
            tolerated_lying_survivors: safety_margin(survivors, set),
            summary: summary.into(),
            advice: None,
            steps: Vec::new(),
        });
    }

    /// Adds advice to the status, if this step has set one.
    pub(super) fn advise(&mut self, advice: RecoveryAdvice) {
        if let Some(status) = &mut self.status {
            status.advice = Some((&advice).into());
        }
    }

    /// Shows that this store may be outdated, so that the recovery waits for a takeover or for the
    /// newest store.
    pub(super) fn show_doubtful_store(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        reason: &RecoverySummary,
    ) {
        self.set_status(cluster, RecoveryPhase::Waiting, reason);

        // A takeover needs the answers of a quorum. With fewer, validators must return first.
        let can_take_over = self
            .status
            .as_ref()
            .is_some_and(|status| status.survivor_count >= status.quorum);
        let advice = if can_take_over {
            RecoveryAdvice::OneRegistry
        } else {
            RecoveryAdvice::BringBack {
                platform: cluster.platform,
            }
        };
        self.advise(advice);
    }

    /// Shows that the recovery waits for validators to return.
    pub(super) fn show_missing_survivors(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        reason: &RecoverySummary,
    ) {
        self.set_status(cluster, RecoveryPhase::Waiting, reason);
        let advice = RecoveryAdvice::BringBack {
            platform: cluster.platform,
        };
        self.advise(missing_owners(cluster).map_or(advice, RecoveryAdvice::OwnersMissing));
    }

    /// Shows unfit validators as the cause of the halt and advises a restore, if there are too few
    /// survivors and the usual remedies fall short. Returns whether it has set the status.
    pub(super) fn try_show_unfit_disks(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        set: &ValidatorSet,
    ) -> bool {
        if cluster.validators_unfit_to_vote.is_empty() {
            return false;
        }
        let Some(RecoverySummary::TooFew {
            additional_survivors_needed: missing,
            potential_survivors: absent,
        }) = self.survivor_shortage(cluster, set)
        else {
            return false;
        };

        let certified = cluster.chain_frontier.map(|frontier| frontier.height);
        let highest_reachable_head = set
            .members()
            .iter()
            .filter_map(|member| cluster.nodes.get(&member.public_key))
            .filter(|node| node.is_reachable())
            .map(|node| node.height)
            .max();

        // The usual remedies are to start the absent validators, or to force a recovery. A forced
        // recovery needs one survivor, and loses the blocks above that survivor's head, although a
        // backup may have them.
        let too_few_can_return = absent.len() < missing;
        let has_no_survivor = highest_reachable_head.is_none();
        let forcing_loses_blocks = highest_reachable_head < certified;
        if !(too_few_can_return || has_no_survivor || forcing_loses_blocks) {
            return false;
        }

        let nodes = cluster.validators_unfit_to_vote.clone();
        let summary = RecoverySummary::UnfitDisks {
            nodes,
            highest_certified_height: certified,
        };
        self.set_status(cluster, RecoveryPhase::Waiting, &summary);
        self.advise(RecoveryAdvice::Restore {
            platform: cluster.platform,
        });
        true
    }

    /// Shows why an attempt does not proceed. `phase` is shown only if the blocker can resolve
    /// without an operator; otherwise the recovery is shown as waiting, with advice.
    pub(super) fn show_blocker(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        intent: &RecoveryIntent,
        set: &ValidatorSet,
        phase: RecoveryPhase,
        blocker: RecoveryBlocker,
    ) {
        self.survivors_lack_final_block = matches!(blocker, RecoveryBlocker::FinalBlocks { .. });
        if blocker.needs_investigation() || self.survivors_lack_final_block {
            let summary = RecoverySummary::Lacking {
                blocker,
                seal_refusals: Vec::new(),
            };
            self.set_status(cluster, RecoveryPhase::Waiting, &summary);
            self.advise(if self.survivors_lack_final_block {
                RecoveryAdvice::Restore {
                    platform: cluster.platform,
                }
            } else {
                RecoveryAdvice::KeepEvidence
            });
            return;
        }

        if !intent.accepts_block_loss && self.try_show_unfit_disks(cluster, set) {
            return;
        }

        // A shortage of survivors is normally shown first. In a forced recovery the operator has
        // already accepted it, so it must not hide a shortage of replacements.
        let lacks_replacements = matches!(
            blocker,
            RecoveryBlocker::Replacements { .. } | RecoveryBlocker::Voting { .. }
        );
        if let Some(shortage) = self.survivor_shortage(cluster, set)
            && !(intent.accepts_block_loss && lacks_replacements)
        {
            self.show_missing_survivors(cluster, &shortage);
            return;
        }

        let summary = RecoverySummary::Lacking {
            blocker,
            seal_refusals: self.current_vetoes(intent, set),
        };
        if lacks_replacements && let Some(missing) = missing_owners(cluster) {
            self.set_status(cluster, RecoveryPhase::Waiting, &summary);
            self.advise(RecoveryAdvice::OwnersMissing(missing));
        } else if lacks_replacements && !cluster.expects_more_ready_replacements {
            self.set_status(cluster, RecoveryPhase::Waiting, &summary);
            self.advise(RecoveryAdvice::AddNodes);
        } else {
            self.set_status(cluster, phase, &summary);
        }
    }

    /// Returns the members that vetoed the seal in their preview for the intent's ballot.
    fn current_vetoes(&self, intent: &RecoveryIntent, set: &ValidatorSet) -> Vec<NodeObjection> {
        let vetoes = set.members().iter().filter_map(|member| {
            let (_, preview) = self.answers.of(&member.public_key)?.seal_preview.as_ref()?;
            if preview.statement.ballot != intent.ballot {
                return None;
            }
            Some(NodeObjection {
                reason: preview.seal_refusal_reason.clone()?,
                node: member.node_id.clone(),
            })
        });
        vetoes.collect()
    }
}
