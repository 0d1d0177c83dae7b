//! Builds the status of a recovery: its phase, the counts of validators, what it waits for, and
//! what an operator might do. Every step clears the status and sets it again.

use axolotl_common::{
    PublicKey, ValidatorSet,
    recovery::{min_survivors, safety_margin},
    registry_api::{RecoveryPhase, RecoveryStatus},
};

use super::{
    ClusterView, NodeView,
    machine::Recovery,
    report::{Advice, Lack, Objection, Summary},
};
use crate::types::recovery_state::RecoveryIntent;

impl Recovery {
    /// Returns whether a member of `set` counts as a survivor: it is reachable, or the store holds
    /// its statement that it has sealed the epoch.
    pub(super) fn is_present(
        &self,
        cluster: &ClusterView<'_>,
        set: &ValidatorSet,
        key: &PublicKey,
    ) -> bool {
        let statement = self.memory.statements.get(key);
        cluster.nodes.get(key).is_some_and(NodeView::is_reachable)
            || statement.is_some_and(|signed| signed.statement.sealed >= set.epoch())
    }

    /// Returns how many members of `set` count as survivors.
    pub(super) fn present(&self, cluster: &ClusterView<'_>, set: &ValidatorSet) -> usize {
        set.members()
            .iter()
            .filter(|member| self.is_present(cluster, set, &member.public_key))
            .count()
    }

    /// Sets the status, with the counts of the epoch in force and without advice.
    pub(super) fn show(
        &mut self,
        cluster: &ClusterView<'_>,
        phase: RecoveryPhase,
        summary: &Summary,
    ) {
        let Some(set) = cluster.epochs.governing() else {
            return;
        };

        let survivors = self.present(cluster, set);
        let intent = self.memory.ledger.intent;
        self.shown = Some(RecoveryStatus {
            phase,
            epoch: set.epoch(),
            ballot: intent.map(|intent| intent.ballot.to_string()),
            validators: set.len(),
            quorum: set.quorum(),
            survivors,
            needed: min_survivors(set),
            margin: safety_margin(survivors, set),
            summary: summary.into(),
            advice: None,
            steps: Vec::new(),
        });
    }

    /// Adds advice to the status, if this step has set one.
    pub(super) fn advise(&mut self, advice: Advice) {
        if let Some(status) = &mut self.shown {
            status.advice = Some((&advice).into());
        }
    }

    /// Shows that this store may be outdated, so that the recovery waits for a takeover or for the
    /// newest store.
    pub(super) fn show_stranger(&mut self, cluster: &ClusterView<'_>, reason: &Summary) {
        self.show(cluster, RecoveryPhase::Waiting, reason);

        // A takeover needs the answers of a quorum. With fewer, validators must return first.
        let can_take_over = self
            .shown
            .as_ref()
            .is_some_and(|status| status.survivors >= status.quorum);
        let advice = if can_take_over {
            Advice::OneRegistry
        } else {
            Advice::BringBack {
                platform: cluster.platform,
            }
        };
        self.advise(advice);
    }

    /// Shows that the recovery waits for validators to return.
    pub(super) fn show_missing(&mut self, cluster: &ClusterView<'_>, reason: &Summary) {
        self.show(cluster, RecoveryPhase::Waiting, reason);
        self.advise(Advice::BringBack {
            platform: cluster.platform,
        });
    }

    /// Shows unfit validators as the cause of the halt and advises a restore, if there are too few
    /// survivors and the usual remedies fall short. Returns whether it has set the status.
    pub(super) fn show_unfit(&mut self, cluster: &ClusterView<'_>, set: &ValidatorSet) -> bool {
        if cluster.unfit.is_empty() {
            return false;
        }
        let Some(Summary::TooFew { missing, absent }) = self.too_few(cluster, set) else {
            return false;
        };

        let certified = cluster.frontier.map(|frontier| frontier.height);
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

        let nodes = cluster.unfit.clone();
        let summary = Summary::UnfitDisks { nodes, certified };
        self.show(cluster, RecoveryPhase::Waiting, &summary);
        self.advise(Advice::Restore {
            platform: cluster.platform,
        });
        true
    }

    /// Shows why an attempt does not proceed. `phase` is shown only if the blocker can resolve
    /// without an operator; otherwise the recovery is shown as waiting, with advice.
    pub(super) fn show_lack(
        &mut self,
        cluster: &ClusterView<'_>,
        intent: &RecoveryIntent,
        set: &ValidatorSet,
        phase: RecoveryPhase,
        blocker: Lack,
    ) {
        self.lacks_blocks = matches!(blocker, Lack::FinalBlocks { .. });
        if blocker.is_grave() || self.lacks_blocks {
            let summary = Summary::Lacking {
                lack: blocker,
                vetoes: Vec::new(),
            };
            self.show(cluster, RecoveryPhase::Waiting, &summary);
            self.advise(if self.lacks_blocks {
                Advice::Restore {
                    platform: cluster.platform,
                }
            } else {
                Advice::KeepEvidence
            });
            return;
        }

        if !intent.forced && self.show_unfit(cluster, set) {
            return;
        }

        // The operator has already accepted that a forced recovery has too few survivors, so that
        // shortage must not hide a shortage of replacements.
        let lacks_replacements = matches!(blocker, Lack::Replacements { .. } | Lack::Voting { .. });
        if let Some(shortage) = self.too_few(cluster, set)
            && !(intent.forced && lacks_replacements)
        {
            self.show_missing(cluster, &shortage);
            return;
        }

        let summary = Summary::Lacking {
            lack: blocker,
            vetoes: self.current_vetoes(intent, set),
        };
        if lacks_replacements && !cluster.expects_nodes {
            self.show(cluster, RecoveryPhase::Waiting, &summary);
            self.advise(Advice::AddNodes);
        } else {
            self.show(cluster, phase, &summary);
        }
    }

    /// Returns the members that vetoed the seal in their preview for the intent's ballot.
    fn current_vetoes(&self, intent: &RecoveryIntent, set: &ValidatorSet) -> Vec<Objection> {
        let vetoes = set.members().iter().filter_map(|member| {
            let (_, preview) = self.answers.of(&member.public_key)?.survey.as_ref()?;
            if preview.statement.ballot != intent.ballot {
                return None;
            }
            Some(Objection {
                why: preview.veto.clone()?,
                node: member.node_id.clone(),
            })
        });
        vetoes.collect()
    }
}
