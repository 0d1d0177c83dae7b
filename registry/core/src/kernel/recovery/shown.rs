//! The part of a recovery that is shown: phase, arithmetic, what is missing, and what an operator might do.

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

/// The shown part, without the events.
pub type Shown = RecoveryStatus;

impl Recovery {
    /// Whether a member of a set can be reached, or has sealed and made its statement.
    pub(super) fn is_present(
        &self,
        seen: &ClusterView<'_>,
        set: &ValidatorSet,
        key: &PublicKey,
    ) -> bool {
        let stated = self.memory.statements.get(key);
        seen.nodes.get(key).is_some_and(NodeView::is_reachable)
            || stated.is_some_and(|signed| signed.statement.sealed >= set.epoch())
    }

    pub(super) fn present(&self, seen: &ClusterView<'_>, set: &ValidatorSet) -> usize {
        let keys = set.members().iter().map(|member| &member.public_key);
        keys.filter(|key| self.is_present(seen, set, key)).count()
    }

    /// Shows a phase of the epoch in force.
    pub(super) fn show(&mut self, seen: &ClusterView<'_>, phase: RecoveryPhase, summary: &Summary) {
        let Some(set) = seen.epochs.governing() else {
            return;
        };
        let survivors = self.present(seen, set);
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

    pub(super) fn advise(&mut self, advice: Advice) {
        if let Some(shown) = &mut self.shown {
            shown.advice = Some((&advice).into());
        }
    }

    /// Shows that the recovery waits for an operator's decision, or for the right store.
    pub(super) fn show_stranger(&mut self, seen: &ClusterView<'_>, why: &Summary) {
        self.show(seen, RecoveryPhase::Waiting, why);
        // A take-over needs the answers of a quorum.
        let is_possible = self
            .shown
            .as_ref()
            .is_some_and(|shown| shown.survivors >= shown.quorum);
        self.advise(match is_possible {
            true => Advice::OneRegistry,
            false => Advice::BringBack {
                platform: seen.platform,
            },
        });
    }

    /// Shows that the recovery waits for members.
    pub(super) fn show_missing(&mut self, seen: &ClusterView<'_>, why: &Summary) {
        self.show(seen, RecoveryPhase::Waiting, why);
        self.advise(Advice::BringBack {
            platform: seen.platform,
        });
    }

    /// Shows unfit validators as the cause, if too few others could return, or if a forced recovery is impossible or would
    /// lose blocks that a backup may have.
    pub(super) fn show_unfit(&mut self, seen: &ClusterView<'_>, set: &ValidatorSet) -> bool {
        let certified = seen.frontier.map(|frontier| frontier.height);
        let survivors = set
            .members()
            .iter()
            .filter_map(|member| seen.nodes.get(&member.public_key));
        let head = survivors
            .filter(|facts| facts.is_reachable())
            .map(|facts| facts.height)
            .max();
        let is_cause = !seen.unfit.is_empty()
            && matches!(self.too_few(seen, set), Some(Summary::TooFew { missing, absent })
                if absent.len() < missing || head.is_none() || head < certified);
        if is_cause {
            let nodes = seen.unfit.clone();
            self.show(
                seen,
                RecoveryPhase::Waiting,
                &Summary::UnfitDisks { nodes, certified },
            );
            self.advise(Advice::Restore {
                platform: seen.platform,
            });
        }
        is_cause
    }

    /// Shows why an attempt does not proceed.
    pub(super) fn show_lack(
        &mut self,
        seen: &ClusterView<'_>,
        intent: &RecoveryIntent,
        set: &ValidatorSet,
        phase: RecoveryPhase,
        lack: Lack,
    ) {
        self.lacks_blocks = matches!(lack, Lack::FinalBlocks { .. });
        if lack.is_grave() || self.lacks_blocks {
            let vetoes = Vec::new();
            let why = Summary::Lacking { lack, vetoes };
            self.show(seen, RecoveryPhase::Waiting, &why);
            self.advise(if self.lacks_blocks {
                Advice::Restore {
                    platform: seen.platform,
                }
            } else {
                Advice::KeepEvidence
            });
            return;
        }
        if !intent.forced && self.show_unfit(seen, set) {
            return;
        }
        let lacks_nodes = matches!(lack, Lack::Replacements { .. } | Lack::Voting { .. });
        if let Some(missing) = self.too_few(seen, set)
            && !(intent.forced && lacks_nodes)
        {
            self.show_missing(seen, &missing);
            return;
        }
        let vetoes = set.members().iter().filter_map(|member| {
            let said = self.answers.of(&member.public_key)?;
            let (_, survey) = said.survey.as_ref()?;
            let is_current = survey.statement.ballot == intent.ballot;
            let why = survey.veto.clone().filter(|_| is_current)?;
            let node = member.node_id.clone();
            Some(Objection { node, why })
        });
        let vetoes = vetoes.collect();

        let why = Summary::Lacking { lack, vetoes };
        if lacks_nodes && !seen.expects_nodes {
            self.show(seen, RecoveryPhase::Waiting, &why);
            self.advise(Advice::AddNodes);
        } else {
            self.show(seen, phase, &why);
        }
    }
}
