//! Grants or refuses an operator's decision about a recovery: a takeover, or accepting data loss.

use std::collections::BTreeSet;

use axolotl_common::{
    ApprovableDecision, Approval, EpochRecord, ValidatorSet,
    membership::Member,
    recovery::{RegistryStart, StartId, min_survivors},
    registry_api::RecoverRequest,
};

use super::{
    KnownEpochs, RecoveryClusterView, RecoveryNodeView, machine::Recovery, missing_owners,
};
use crate::types::{
    milestone::RecoveryMilestone,
    recovery_state::{RecoveryBallotState, RecoveryIntent, StoreProvenance},
    refusal::RecoveryRefusal,
};

/// The changes to the store that carry out an operator's decision. They must become durable in one
/// write, before any directive is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantedRecovery {
    /// Starts to add to the store's list; the last one is the new start of this process. Empty if
    /// the process keeps its start.
    pub new_registry_starts: Vec<RegistryStart>,
    /// The new intent and ballots.
    pub ballot_state: RecoveryBallotState,
    /// The event that reports the decision.
    pub milestone: RecoveryMilestone,
}

impl Recovery {
    /// Decides on a `POST /recover`. `new_start_id` is used if this process must continue as a new
    /// start.
    ///
    /// # Errors
    /// Returns why the decision is refused.
    pub fn grant(
        &self,
        cluster: &RecoveryClusterView<'_>,
        request: &RecoverRequest,
        new_start_id: StartId,
    ) -> Result<GrantedRecovery, RecoveryRefusal> {
        // The request must ask for exactly one of the two decisions.
        if request.accept_data_loss == request.take_over_from_other_registry {
            return Err(RecoveryRefusal::NotExactlyOneDecision);
        }

        let epochs = &cluster.epochs;
        let set = epochs.set_in_force().ok_or(RecoveryRefusal::NoChain)?;
        let start = self.current_start().ok_or(RecoveryRefusal::NoChain)?;
        let in_force = set.epoch();
        if request.epoch_in_force != in_force {
            let named = request.epoch_in_force;
            return Err(RecoveryRefusal::Epoch {
                requested_epoch: named,
                in_force,
            });
        }
        if let Some(epoch) = epochs.pending_recovery_epoch {
            return Err(RecoveryRefusal::RecordSigned { epoch });
        }

        // An operator cannot override a fence, which forbids this registry to act. A store that is
        // older than the chain, for example, is unable to continue that chain.
        if let Some(fence) = &cluster.registry_fence_reason {
            return Err(RecoveryRefusal::Fenced(fence.clone()));
        }

        if request.take_over_from_other_registry {
            return self.grant_takeover(cluster, set, start, new_start_id);
        }
        let mut granted = self.grant_data_loss(cluster, set, start, new_start_id)?;

        // A recovery that may lose blocks also needs the approval of the chain's offline keys or
        // owners, if it has any.
        let is_forced = granted
            .ballot_state
            .current_attempt
            .is_some_and(|intent| intent.accepts_block_loss);
        if is_forced {
            let approvals = &request.data_loss_approvals;
            if !epochs
                .authorities
                .accepts_loss(&epochs.chain, set, approvals)
            {
                let refusal = RecoveryRefusal::NotApproved {
                    epoch_in_force: in_force,
                    timeline_to_disown: None,
                };
                return Err(unless_owners_are_missing(cluster, refusal));
            }
            granted.ballot_state.data_loss_approvals =
                valid_data_loss_approvals(epochs, set, approvals);
        }
        Ok(granted)
    }

    /// Checks, on a chain with offline keys, that this registry's authority is of a later
    /// `generation` than the one obeyed by the validators that refuse this registry.
    ///
    /// # Errors
    /// [`RecoveryRefusal::NotAppointed`].
    pub fn check_appointed(
        &self,
        cluster: &RecoveryClusterView<'_>,
        generation: u64,
    ) -> Result<(), RecoveryRefusal> {
        let Some(set) = cluster.epochs.set_in_force() else {
            return Ok(());
        };
        if cluster.epochs.authorities.offline_keys.is_none() {
            return Ok(());
        }

        let is_unknown_start = |start| !self.durable_state.registry_starts.contains(&start);
        let mut obeyed_generations: Vec<u64> = set
            .members()
            .iter()
            .filter_map(|member| self.answers.of(&member.public_key))
            .filter(|answers| {
                answers
                    .accepted_registry_start
                    .is_some_and(is_unknown_start)
            })
            .map(|answers| answers.accepted_authority_generation)
            .collect();
        obeyed_generations.sort_unstable();

        // Ignore the f highest generations, where f validators can be Byzantine. Otherwise one liar
        // could block every takeover by reporting a generation that cannot be exceeded.
        let max_faulty = set.rule().byzantine_faults(set.len());
        let obeyed_generation = obeyed_generations
            .into_iter()
            .rev()
            .nth(max_faulty)
            .unwrap_or_default();
        if generation <= obeyed_generation {
            return Err(RecoveryRefusal::NotAppointed {
                min_authority_generation: obeyed_generation.saturating_add(1),
            });
        }
        Ok(())
    }

    /// Returns whether anything suggests that another registry has, or had, a newer store.
    fn may_have_outdated_store(&self, set: &ValidatorSet, start: RegistryStart) -> bool {
        let is_refused_by_a_member = self
            .answers
            .refusing_members(&self.durable_state, set)
            .next()
            .is_some();
        let has_unknown_ballot = self
            .answers
            .unknown_ballot(&self.durable_state, set)
            .is_some();

        // `doubt_about_store` reports that no quorum has accepted this run of the registry. That is
        // no sign of an outdated store if the run continues an open recovery, whose quorum is lost.
        is_refused_by_a_member
            || has_unknown_ballot
            || self
                .durable_state
                .ballot_state
                .store_provenance
                .is_unconfirmed()
            || self.evidence_of_newer_store().is_some()
            || (self.doubt_about_store(set, start).is_some() && !self.is_open())
    }

    fn grant_takeover(
        &self,
        cluster: &RecoveryClusterView<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
        new_start_id: StartId,
    ) -> Result<GrantedRecovery, RecoveryRefusal> {
        if !self.may_have_outdated_store(set, start) {
            return Err(RecoveryRefusal::NotRefused);
        }

        let base_intent = self.open_or_new_intent(cluster, start);
        let newest_planned = cluster
            .epochs
            .newest_pending_planned_epoch
            .unwrap_or_default();
        let intent = RecoveryIntent {
            seal_through_epoch: newest_planned.max(base_intent.seal_through_epoch),
            is_takeover: true,
            ..base_intent
        };

        // A quorum of every validator set that the recovery would end must answer. If the lost
        // registry signed a recovery record, any such quorum includes a member that stored its
        // draft, so the record cannot go unnoticed.
        let is_answering = |member: &&Member| {
            let key = &member.public_key;
            let answers = self.answers.of(key);
            self.reachable_node_stream_and_since.contains_key(key)
                && answers.is_some_and(|answers| answers.accepted_registry_start.is_some())
        };
        let count_answering =
            |set: &ValidatorSet| set.members().iter().filter(is_answering).count();
        for set_to_seal in Self::sets_to_seal(cluster, &intent) {
            let answering = count_answering(set_to_seal);
            if answering < set_to_seal.quorum() {
                return Err(RecoveryRefusal::TooFewAnswer {
                    answering_validators: answering,
                    validator_count: set_to_seal.len(),
                    needed: set_to_seal.quorum(),
                });
            }
        }

        let milestone = RecoveryMilestone::TakeOverGranted {
            answering: count_answering(set),
            validators: set.len(),
        };
        Ok(self.grant_as_new_start(cluster, intent, new_start_id, milestone))
    }

    /// Grants a request to accept data loss. If the survivors are enough as long as none of them
    /// lies, it only waives the margin of `RECOVERY_TRUST`. The recovery is still forced if the
    /// store may be outdated, or if the recovery may be stuck despite those survivors.
    fn grant_data_loss(
        &self,
        cluster: &RecoveryClusterView<'_>,
        set: &ValidatorSet,
        start: RegistryStart,
        new_start_id: StartId,
    ) -> Result<GrantedRecovery, RecoveryRefusal> {
        let n = set.len();
        let quorum = set.quorum();
        let alive = self.count_live_unsealed(cluster, set);
        if alive >= quorum {
            return Err(RecoveryRefusal::QuorumLives {
                live_unsealed_validators: alive,
                validator_count: n,
                quorum,
            });
        }

        let has_reachable_member = set.members().iter().any(|member| {
            let node = cluster.nodes.get(&member.public_key);
            node.is_some_and(RecoveryNodeView::is_reachable)
        });
        if !has_reachable_member {
            return Err(RecoveryRefusal::NobodyReached { validator_count: n });
        }

        let survivors = self.count_survivors(cluster, set);
        let needed = min_survivors(set);
        let may_have_outdated_store = self.may_have_outdated_store(set, start);
        let loss_accepted = RecoveryMilestone::LossAccepted {
            survivors,
            validators: n,
            survivors_needed_without_loss: needed,
            rival_recovery_possible: may_have_outdated_store,
        };
        let base_intent = self.open_or_new_intent(cluster, start);

        // The survivors may refuse a registry whose store is outdated. So the decision includes a
        // takeover, after which they accept this registry.
        if may_have_outdated_store {
            let intent = RecoveryIntent {
                is_takeover: true,
                accepts_block_loss: true,
                has_ordered_validators_to_seal: true,
                ..base_intent
            };
            return Ok(self.grant_as_new_start(cluster, intent, new_start_id, loss_accepted));
        }

        let may_be_stuck = self.may_be_stuck_despite_survivors(cluster, set, &base_intent);
        if self.survivor_shortage(cluster, set).is_none() && !may_be_stuck {
            let refusal = RecoveryRefusal::RecoveryIsAutomatic {
                survivors,
                validator_count: n,
                required_survivors: needed,
            };
            return Err(unless_owners_are_missing(cluster, refusal));
        }

        // A forced recovery does not first check that it could be completed. It orders the
        // validators to seal (stop voting) at once.
        let only_waives_margin = survivors >= needed && !may_be_stuck;
        let forced = !only_waives_margin;
        let intent = RecoveryIntent {
            ballot: self.durable_state.ballot_state.next_ballot(start),
            assumes_honest_survivors: only_waives_margin,
            accepts_block_loss: forced,
            has_ordered_validators_to_seal: forced || base_intent.has_ordered_validators_to_seal,
            ..base_intent
        };
        let milestone = if only_waives_margin {
            RecoveryMilestone::SurvivorsTrusted {
                survivors,
                survivors_needed_if_honest: needed,
            }
        } else {
            loss_accepted
        };
        Ok(GrantedRecovery {
            new_registry_starts: Vec::new(),
            ballot_state: self.durable_state.ballot_state.with_intent(intent),
            milestone,
        })
    }

    /// Returns whether the recovery may be impossible without data loss, even if `set` has enough
    /// survivors.
    fn may_be_stuck_despite_survivors(
        &self,
        cluster: &RecoveryClusterView<'_>,
        set: &ValidatorSet,
        intent: &RecoveryIntent,
    ) -> bool {
        if self.survivors_lack_final_block {
            return true;
        }

        // The recovery must complete an earlier draft record after a takeover, or if that draft is
        // binding (its nodes will accept no other). The members of that draft may be lost.
        let is_binding = |draft: &EpochRecord| cluster.epochs.is_draft_binding(draft);
        if intent.is_takeover || self.answers.newest_staged_draft(is_binding).is_some() {
            return true;
        }

        // If the locked block that the recovery would make final plans a new validator set, that
        // set needs enough survivors too.
        self.locked_record(cluster).is_some_and(|signed| {
            let planned_set = ValidatorSet::new(&cluster.epochs.chain, &signed.record, set.rule());
            self.count_survivors(cluster, &planned_set) < min_survivors(&planned_set)
        })
    }

    /// Returns the intent of the open recovery, or else that of a new automatic one.
    fn open_or_new_intent(
        &self,
        cluster: &RecoveryClusterView<'_>,
        start: RegistryStart,
    ) -> RecoveryIntent {
        let ballots = &self.durable_state.ballot_state;
        let epochs = &cluster.epochs;
        ballots.current_attempt.unwrap_or(RecoveryIntent {
            ballot: ballots.next_ballot(start),
            seal_through_epoch: epochs
                .newest_pending_planned_epoch
                .unwrap_or(epochs.epoch_in_force),
            has_ordered_validators_to_seal: false,
            is_checking_for_unsealed_quorum: false,
            assumes_honest_survivors: false,
            accepts_block_loss: false,
            is_takeover: false,
        })
    }

    /// Returns the changes that open `intent` under a new start of this process.
    ///
    /// The store adopts all starts and ballots that validators have reported, so that they no
    /// longer refuse it. The new start has a higher counter than those, and so have its ballots.
    fn grant_as_new_start(
        &self,
        cluster: &RecoveryClusterView<'_>,
        intent: RecoveryIntent,
        new_start_id: StartId,
        milestone: RecoveryMilestone,
    ) -> GrantedRecovery {
        let (reported_starts, reported_ballots) =
            self.answers.reported_starts_and_ballots(&cluster.epochs);
        let stored_starts: BTreeSet<RegistryStart> =
            self.durable_state.registry_starts.iter().copied().collect();
        let highest_counter = reported_starts
            .iter()
            .chain(&stored_starts)
            .map(|start| start.start_number)
            .max();
        let new_start = RegistryStart {
            start_number: highest_counter.unwrap_or_default() + 1,
            id: new_start_id,
        };

        let mut ballots = self.durable_state.ballot_state.clone();
        ballots.store_provenance = StoreProvenance::Own;
        ballots.store_rollback_detected = false;
        for ballot in reported_ballots {
            ballots.record_ballot(ballot);
        }

        let intent = RecoveryIntent {
            ballot: ballots.next_ballot(new_start),
            ..intent
        };
        let unknown_starts = reported_starts.difference(&stored_starts).copied();
        GrantedRecovery {
            new_registry_starts: unknown_starts.chain([new_start]).collect(),
            ballot_state: ballots.with_intent(intent),
            milestone,
        }
    }
}

/// Returns [`RecoveryRefusal::OwnersMissing`] if owners are missing, and otherwise `refusal`, which
/// would suggest that a recovery could end without them.
fn unless_owners_are_missing(
    cluster: &RecoveryClusterView<'_>,
    refusal: RecoveryRefusal,
) -> RecoveryRefusal {
    missing_owners(cluster).map_or(refusal, RecoveryRefusal::OwnersMissing)
}

/// Selects at most one valid approval of data loss for each offline key and each owner. With more
/// approvals than that, nodes would reject the record as padded.
fn valid_data_loss_approvals(
    epochs: &KnownEpochs<'_>,
    set: &ValidatorSet,
    offered: &[Approval],
) -> Vec<Approval> {
    let offline_keys = epochs
        .authorities
        .offline_keys
        .iter()
        .flat_map(|offline| &offline.keys);
    let owner_keys = set
        .ownership()
        .into_iter()
        .flat_map(|ownership| &ownership.owners)
        .map(|owner| &owner.key);

    let decision = ApprovableDecision::DataLoss {
        lost_epoch: set.epoch(),
    };
    offline_keys
        .chain(owner_keys)
        .filter_map(|key| {
            offered.iter().find(|approval| {
                approval.signer_key == *key && approval.verify(&epochs.chain, &decision)
            })
        })
        .copied()
        .collect()
}
