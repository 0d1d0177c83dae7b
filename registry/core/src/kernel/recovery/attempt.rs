//! An open recovery up to the seal: the dry run, the takeover, and giving up if a quorum returns.
//!
//! A member is *steady* once it has been reachable without a break for the hold-down time. A seal
//! cannot be undone, so the dry run relies only on steady members.

use axolotl_common::{
    Epoch, PublicKey, ValidatorSet,
    recovery::{RegistryStart, SealStatement},
    registry_api::{Directive, RecoveryPhase},
    sim_assert,
};

use super::{
    DIRECTIVE_RETRY_INTERVAL, RecoveryClusterView, RecoveryStep, RecoveryWrite, SEAL_PREVIEW_TTL,
    VETO_POLL_INTERVAL,
    draft::{self, ReachableKeys},
    machine::{Recovery, SentDirective},
    report::RecoverySummary,
};
use crate::{
    Now,
    types::{
        milestone::{RecoveryBallotReason, RecoveryMilestone},
        recovery_state::{RecoveryBallotState, RecoveryIntent},
    },
};

impl Recovery {
    /// Returns the reachable members of the epochs to be sealed, and the steady ones among them.
    pub(super) fn reachable_and_steady_members(
        &self,
        cluster: &RecoveryClusterView<'_>,
        intent: &RecoveryIntent,
        now: Now,
    ) -> (ReachableKeys, ReachableKeys) {
        let reachable: ReachableKeys = Self::sets_to_seal(cluster, intent)
            .flat_map(ValidatorSet::members)
            .map(|member| member.public_key)
            .filter(|key| self.reachable_node_stream_and_since.contains_key(key))
            .collect();
        let steady = reachable
            .iter()
            .copied()
            .filter(|key| self.is_steady(key, now))
            .collect();
        (reachable, steady)
    }

    /// Returns whether a node has been reachable without a break for the hold-down time.
    pub(super) fn is_steady(&self, key: &PublicKey, now: Now) -> bool {
        self.reachable_node_stream_and_since
            .get(key)
            .is_some_and(|(_, since)| {
                now.saturating_sub(*since) >= self.timings.min_reachable_time_for_recovery
            })
    }

    /// Addresses `directive` to each of `keys`, and records it as sent. Skips the nodes that were
    /// sent a directive of the same `kind` within `retry_interval`.
    pub(super) fn due_directives<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k PublicKey>,
        kind: SentDirective,
        retry_interval: Now,
        now: Now,
        directive: &Directive,
    ) -> Vec<(PublicKey, Directive)> {
        let mut directives = Vec::new();
        for key in keys {
            let was_just_sent =
                self.last_directive_by_node
                    .get(key)
                    .is_some_and(|(last_kind, sent_at)| {
                        *last_kind == kind && now.saturating_sub(*sent_at) < retry_interval
                    });
            if !was_just_sent {
                self.last_directive_by_node.insert(*key, (kind, now));
                directives.push((*key, directive.clone()));
            }
        }
        directives
    }

    /// Returns the step that sends `directives`, or waits if there are none.
    pub(super) fn send_or_wait(directives: Vec<(PublicKey, Directive)>) -> RecoveryStep {
        if directives.is_empty() {
            RecoveryStep::Wait
        } else {
            RecoveryStep::Send(directives)
        }
    }

    /// Returns the next step of an open recovery whose ballot (the number of the attempt) belongs
    /// to this run of the registry.
    pub(super) fn advance_attempt(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        now: Now,
    ) -> RecoveryStep {
        // A ballot that this store does not know means that another registry has run a recovery.
        if let Some((node, ballot)) = self.answers.unknown_ballot(&self.durable_state, set) {
            self.show_doubtful_store(cluster, &RecoverySummary::UnknownBallot { node, ballot });
            return RecoveryStep::Wait;
        }
        if let Some(step) = self.extend_to_planned(cluster, intent) {
            return step;
        }

        if !intent.has_ordered_validators_to_seal {
            return self.dry_run(cluster, intent, set, now);
        }
        if let Some(step) = self.handle_returning_quorum(cluster, intent, set, now) {
            return step;
        }
        self.advance_sealing(cluster, intent, now)
    }

    /// Opens a ballot that also seals the newest planned epoch, unless `intent` already covers it.
    fn extend_to_planned(
        &self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
    ) -> Option<RecoveryStep> {
        let epoch = cluster.epochs.newest_pending_planned_epoch?;
        if epoch <= intent.seal_through_epoch {
            return None;
        }

        let extended = RecoveryIntent {
            seal_through_epoch: epoch,
            ..intent
        };
        Some(self.open_ballot(
            extended,
            self.current_start()?,
            RecoveryBallotReason::RecordInFlight,
        ))
    }

    /// Returns the statements that steady members have recently previewed under the intent's
    /// ballot. Leaves out the members that would refuse to seal.
    fn previewed_statements(
        &self,
        intent: &RecoveryIntent,
        steady: &ReachableKeys,
        now: Now,
    ) -> Vec<&SealStatement> {
        let usable_preview = |key: &PublicKey| {
            let answers = self.answers.of(key)?;
            let (received_at, preview) = answers.seal_preview.as_ref()?;

            let is_current = preview.statement.ballot == intent.ballot
                && now.saturating_sub(*received_at) < SEAL_PREVIEW_TTL;
            let is_already_sealed = answers.sealed_epoch >= Some(intent.seal_through_epoch);
            let would_seal = preview.seal_refusal_reason.is_none() || is_already_sealed;
            (is_current && would_seal).then_some(&preview.statement)
        };
        steady.iter().filter_map(usable_preview).collect()
    }

    /// Asks the validators what they would state if they sealed, that is, stopped voting in their
    /// epoch for good. Starts the sealing once these previews show that the recovery could be
    /// completed. Until then the attempt can be given up without any trace on the nodes.
    fn dry_run(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        now: Now,
    ) -> RecoveryStep {
        sim_assert!(
            !intent.has_ordered_validators_to_seal,
            "the sealing has not started"
        );

        let ballots = &self.durable_state.ballot_state;
        if !intent.accepts_block_loss && self.count_live_unsealed(cluster, set) >= set.quorum() {
            self.quorum_lost_since = None;
            return RecoveryStep::Write {
                change: RecoveryWrite::Ballots(ballots.without_intent()),
                milestone: RecoveryMilestone::QuorumReturned,
            };
        }

        let start_sealing = |milestone| RecoveryStep::Write {
            change: RecoveryWrite::Ballots(ballots.with_intent(RecoveryIntent {
                has_ordered_validators_to_seal: true,
                ..intent
            })),
            milestone,
        };

        // If a member has sealed for an earlier attempt, the irreversible step has been taken, so
        // the previews can be skipped.
        if self.has_sealed_member(set, cluster.epochs.epoch_in_force) {
            return start_sealing(RecoveryMilestone::SealFound);
        }

        let (reachable, steady) = self.reachable_and_steady_members(cluster, &intent, now);
        let dependable = self.dependable_nodes(&reachable, now);
        let statements = self.previewed_statements(&intent, &steady, now);
        let prospect = self
            .check_no_unknown_record(cluster, &intent)
            .and_then(|()| {
                draft::check_feasibility(cluster, &intent, &statements, &dependable, None)
            });
        match prospect {
            Ok(prospect) => {
                return start_sealing(RecoveryMilestone::SealOrdered(prospect.quorum_counts));
            }
            Err(blocker) => {
                self.show_blocker(cluster, &intent, set, RecoveryPhase::Surveying, blocker);
            }
        }

        // A validator vetoes (refuses) the seal while it thinks that the chain may be alive. If the
        // runtime has proven that too many validators have exited, the vetoes end soon, so ask more
        // often in order to seal sooner.
        let has_vetoed = |key: &PublicKey| {
            self.answers
                .of(key)
                .and_then(|answers| answers.seal_preview.as_ref())
                .is_some_and(|(_, preview)| preview.seal_refusal_reason.is_some())
        };
        let retry_interval = if cluster.exits_prove_quorum_loss && reachable.iter().any(has_vetoed)
        {
            VETO_POLL_INTERVAL
        } else {
            DIRECTIVE_RETRY_INTERVAL
        };
        self.request_previews(&intent, &reachable, retry_interval, now)
    }

    /// Returns the step that asks `members` for a preview of their statements.
    fn request_previews(
        &mut self,
        intent: &RecoveryIntent,
        members: &ReachableKeys,
        retry_interval: Now,
        now: Now,
    ) -> RecoveryStep {
        let directive = Directive::SealPreview {
            ballot: intent.ballot,
            epoch: intent.seal_through_epoch,
        };
        let kind = SentDirective::SealPreview(intent.ballot);
        Self::send_or_wait(self.due_directives(
            members.iter(),
            kind,
            retry_interval,
            now,
            &directive,
        ))
    }

    /// Returns whether any member of `set` is known to have sealed `epoch`.
    fn has_sealed_member(&self, set: &ValidatorSet, epoch: Epoch) -> bool {
        set.members()
            .iter()
            .map(|member| &member.public_key)
            .any(|key| self.answers.is_sealed(&self.durable_state, key, epoch))
    }

    /// Returns the nodes that the dry run may rely on: the steady ones among `members`, and all
    /// other reachable nodes, such as learners.
    fn dependable_nodes(&self, members: &ReachableKeys, now: Now) -> ReachableKeys {
        self.reachable_node_stream_and_since
            .keys()
            .copied()
            .filter(|key| !members.contains(key) || self.is_steady(key, now))
            .collect()
    }

    /// Suspends the sealing (ordering members to stop voting for good) while a quorum of unsealed
    /// members seems to be live again, because that quorum can continue the chain without a
    /// recovery. Returns `None` if the sealing continues.
    fn handle_returning_quorum(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        now: Now,
    ) -> Option<RecoveryStep> {
        if intent.accepts_block_loss {
            return None;
        }

        let quorum_seems_live = self.count_live_unsealed(cluster, set) >= set.quorum();
        let is_counting_unsealed = intent.is_checking_for_unsealed_quorum;
        let start = self.current_start()?;
        match (quorum_seems_live, is_counting_unsealed) {
            (false, false) => None,
            // The recovery had paused, because a quorum seemed able to vote after all. That quorum
            // is gone again, so resume asking the survivors to stop voting in the old epoch.
            (false, true) => Some(RecoveryStep::Write {
                change: RecoveryWrite::Ballots(self.durable_state.ballot_state.with_intent(
                    RecoveryIntent {
                        is_checking_for_unsealed_quorum: false,
                        ..intent
                    },
                )),
                milestone: RecoveryMilestone::Continued,
            }),
            // Start to count the unsealed members. Use a new ballot (attempt number), which voids
            // the orders to seal that are still in flight.
            (true, false) => {
                let counting = RecoveryIntent {
                    is_checking_for_unsealed_quorum: true,
                    ..intent
                };
                Some(self.open_ballot(counting, start, RecoveryBallotReason::QuorumReturning))
            }
            (true, true) => Some(self.count_unsealed_members(cluster, intent, set, now)),
        }
    }

    /// Asks the members whether they have sealed (stopped voting in their epoch for good), and
    /// gives up the attempt once a quorum has answered that it has not.
    fn count_unsealed_members(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        now: Now,
    ) -> RecoveryStep {
        let (reachable, _) = self.reachable_and_steady_members(cluster, &intent, now);

        // Only an answer under the current ballot counts. A node that has answered this ballot
        // rejects all lower ones, so a delayed directive can no longer make it seal.
        let is_confirmed_unsealed = |key: &PublicKey| {
            let has_answered_ballot = self
                .answers
                .of(key)
                .and_then(|answers| answers.seal_preview.as_ref())
                .is_some_and(|(_, preview)| preview.statement.ballot == intent.ballot);
            has_answered_ballot
                && !self
                    .answers
                    .is_sealed(&self.durable_state, key, set.epoch())
        };
        let unsealed = reachable
            .iter()
            .filter(|key| set.contains(key) && is_confirmed_unsealed(key))
            .count();

        let quorum = set.quorum();
        if unsealed >= quorum {
            // The other members may have sealed. They need a higher epoch to vote again.
            let ballots = RecoveryBallotState {
                seal_epoch_of_abandoned_attempt: Some(intent.seal_through_epoch),
                ..self.durable_state.ballot_state.without_intent()
            };
            return RecoveryStep::Write {
                change: RecoveryWrite::Ballots(ballots),
                milestone: RecoveryMilestone::GivenUp {
                    live_unsealed_validators: unsealed,
                    quorum,
                },
            };
        }

        let summary = RecoverySummary::CountingUnsealed {
            unsealed,
            validators: set.len(),
        };
        self.set_status(cluster, RecoveryPhase::Surveying, &summary);
        self.request_previews(&intent, &reachable, DIRECTIVE_RETRY_INTERVAL, now)
    }

    /// Returns the next step of a takeover, by which this registry replaces a lost one. The answers
    /// of a quorum reveal whether the lost registry had started a recovery and made validators seal
    /// (stop voting for good). If so, this registry completes that recovery.
    pub(super) fn advance_takeover(
        &mut self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
        set: &ValidatorSet,
        start: RegistryStart,
        now: Now,
    ) -> RecoveryStep {
        // When the operator ordered the takeover, every ballot (recovery attempt) that the members
        // had reported was stored. An unknown ballot has thus appeared since, and the operator's
        // decision does not cover it.
        if let Some((node, ballot)) = self.answers.unknown_ballot(&self.durable_state, set) {
            self.show_doubtful_store(cluster, &RecoverySummary::UnknownBallot { node, ballot });
            return RecoveryStep::Wait;
        }
        if let Some(step) = self.extend_to_planned(cluster, intent) {
            return step;
        }

        // Wait until a quorum of each set has accepted this run of the registry, even if an earlier
        // run had such a quorum. The lost registry may have signed a draft record that only the
        // nodes know.
        let set_without_quorum = Self::sets_to_seal(cluster, &intent)
            .map(|set| (self.answers.members_accepting(set, start).len(), set))
            .find(|(accepting_members, set)| *accepting_members < set.quorum());
        if let Some((accepting_members, awaited_set)) = set_without_quorum
            && !intent.accepts_block_loss
        {
            let summary = RecoverySummary::TakingOver {
                polled_epoch: awaited_set.epoch(),
                validators_accepting_registry: accepting_members,
                validators: awaited_set.len(),
                required_acceptances: awaited_set.quorum(),
            };
            self.set_status(cluster, RecoveryPhase::Waiting, &summary);
            return RecoveryStep::Wait;
        }

        // If no member has sealed, there is no recovery to complete, and the takeover ends here.
        if !intent.has_ordered_validators_to_seal {
            let sealed = self.has_sealed_member(set, cluster.epochs.epoch_in_force);
            let ballots = if sealed {
                self.durable_state.ballot_state.with_intent(RecoveryIntent {
                    has_ordered_validators_to_seal: true,
                    ..intent
                })
            } else {
                self.durable_state.ballot_state.without_intent()
            };
            return RecoveryStep::Write {
                change: RecoveryWrite::Ballots(ballots),
                milestone: RecoveryMilestone::TakenOver {
                    validators_had_sealed: sealed,
                },
            };
        }

        if let Some(step) = self.handle_returning_quorum(cluster, intent, set, now) {
            return step;
        }
        self.advance_sealing(cluster, intent, now)
    }

    /// Returns the sets that `intent` seals: the one in force, and the planned ones up to the
    /// intent's epoch. The members of any of them may have voted, or staged a draft.
    pub(super) fn sets_to_seal<'s>(
        cluster: &RecoveryClusterView<'s>,
        intent: &RecoveryIntent,
    ) -> impl Iterator<Item = &'s ValidatorSet> + use<'s> {
        let sets = cluster.epochs.validator_sets;
        let in_force = cluster.epochs.epoch_in_force;

        let planned_range =
            if intent.seal_through_epoch > in_force {
                let oldest_planned = cluster
                    .epochs
                    .oldest_pending_planned_epoch
                    .unwrap_or(intent.seal_through_epoch);
                Some(sets.range(
                    oldest_planned.min(intent.seal_through_epoch)..=intent.seal_through_epoch,
                ))
            } else {
                None
            };
        let planned_sets = planned_range.into_iter().flatten().map(|(_, set)| set);

        sets.get(&in_force).into_iter().chain(planned_sets)
    }
}
