//! Validators that are replaced although they live, and the data of removed nodes.

use axolotl_common::{
    ChainRef, EquivocationEvidence, Hash, Round, VoteKind,
    registry_api::{CatchUpProgress, Notice, RecoveryPhase, SILENT_AFTER, VotingFaultCode},
    votes::{SignedVote, Vote},
};

use super::*;
use crate::{
    cluster::Cluster,
    features::history::{
        expiry,
        retention::DataRetention,
        types::{KeptData, KeptStep, Release, RetentionReason},
    },
    kernel::{
        membership::conduct::{LastUnheardValidatorReplacement, SWAP_INTERVAL},
        observe::snapshot,
        planner::{lost_votes::LOST_VOTES_TIMEOUT, observed::ValidatorCondition},
    },
    types::{
        effect::Effect,
        node::{DepartureKind, UnheardValidatorReplacement},
        plan::{PlanWaitReason, RecoveryProgress, SeatChange},
        reason::NodeStateReason,
        stored::StoreWrite,
    },
};

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Everybody reports at this time; the votes of node4 are missing.
fn all_report(state: &mut Cluster, now: Now) {
    for i in 1..=3 {
        beat_missing(state, now, i, &[4]);
    }
    beat_missing(state, now, 4, &[]);
    review(state, now);
}

fn last_swap(replaced: u8, successor: u8, until: Now) -> LastUnheardValidatorReplacement {
    let swap = UnheardValidatorReplacement {
        replaced_validator_key: key(replaced).public(),
        replaced_node_incarnation: 0,
        successor_key: key(successor).public(),
        decided_at_ms: 0,
    };
    LastUnheardValidatorReplacement {
        replacement: swap,
        next_replacement_allowed_at: until,
    }
}

/// What is planned about node4 after its votes were missing for this long since they were shown to be.
fn after(
    shown_for: Duration,
    last: Option<LastUnheardValidatorReplacement>,
) -> (bool, Option<PlanWaitReason>) {
    let mut state = not_voting();
    if let Some(last) = last {
        state
            .kernel
            .validator_conduct
            .record_swap(last, &mut output());
    }
    let now = AT + shown_for;
    all_report(&mut state, now);
    let observed = snapshot::observe(&state.kernel, now, None);
    let condition = &observed.seats[3].condition;
    let failed = matches!(condition, ValidatorCondition::Failed { why, .. } if *why == NodeStateReason::VotesMissing);
    (failed, observed.undelivered_votes_swap_deferral)
}

#[test]
fn a_running_validator_with_missing_votes_is_replaced_after_a_delay_and_at_a_limited_rate() {
    let due = LOST_VOTES_TIMEOUT - SILENT_AFTER;
    let node = || NodeId::numbered(4);
    let soon = AT + s(300);
    let pause = PlanWaitReason::SwapPause {
        node: node(),
        remaining_minutes: 5,
    };
    let series = PlanWaitReason::SuccessorVotesLost { node: node() };
    let table = [
        ("too early", due - s(1), None, (false, None)),
        ("due", due, None, (true, None)),
        (
            "another one was replaced a moment ago",
            due,
            Some(last_swap(9, 8, soon)),
            (false, Some(pause)),
        ),
        (
            "its predecessor had the same symptom",
            due,
            Some(last_swap(9, 4, soon)),
            (false, Some(series.clone())),
        ),
        (
            "the same, for however long",
            due + SWAP_INTERVAL,
            Some(last_swap(9, 4, soon)),
            (false, Some(series)),
        ),
        (
            "its predecessor was replaced long before",
            due,
            Some(last_swap(9, 4, AT - s(1))),
            (true, None),
        ),
    ];
    for (what, shown_for, last, expected) in table {
        assert_eq!(after(shown_for, last), expected, "{what}");
    }
}

#[test]
fn the_alert_that_a_replacement_also_fails_to_vote_stays_until_its_votes_arrive() {
    let mut state = not_voting();
    state
        .kernel
        .validator_conduct
        .record_swap(last_swap(9, 4, AT + s(300)), &mut output());
    let due = AT + (LOST_VOTES_TIMEOUT - SILENT_AFTER);
    let alert = Some(PlanWaitReason::SuccessorVotesLost {
        node: NodeId::numbered(4),
    });
    all_report(&mut state, due);
    assert_eq!(
        snapshot::observe(&state.kernel, due, None).undelivered_votes_swap_deferral,
        alert
    );
    // One of the two others reports the contrary: neither is confirmed.
    let later = due + s(1);
    beat_missing(&mut state, later, 3, &[]);
    review(&mut state, later);
    assert!(
        !state.kernel.validator_conduct.silences()[&key(4).public()].is_confirmed_by_newest_reports
    );
    assert_eq!(
        snapshot::observe(&state.kernel, later, None).undelivered_votes_swap_deferral,
        alert
    );
    let last = later + s(1);
    for i in [2, 3] {
        beat_missing(&mut state, last, i, &[]);
    }
    review(&mut state, last);
    assert_eq!(
        snapshot::observe(&state.kernel, last, None).undelivered_votes_swap_deferral,
        None
    );
}

#[test]
fn replacing_a_non_voting_validator_is_persisted_before_the_change_is_signed() {
    let mut state = not_voting();
    let at = ClockReadings {
        monotonic_now: AT,
        wall_ms: 5_000,
    };
    let mut out = EffectCollector::new(at, 1);
    let replaced = |i| SeatChange::Replaced {
        node: NodeId::numbered(i),
        successor: NodeId::numbered(5),
    };
    misconduct::note_swap(&mut state.kernel, &replaced(3), &mut out);
    assert!(
        state.kernel.validator_conduct.last_swap().is_none(),
        "node3 is not silent"
    );
    misconduct::note_swap(&mut state.kernel, &replaced(4), &mut out);
    let (effects, _) = out.finish();
    let Some(Effect::Persist(StoreWrite::LostVotesSwap(swap))) = effects.first() else {
        panic!("{effects:?}");
    };
    // The replaced one is used again only after another start.
    let record = |state: &Cluster| {
        state
            .kernel
            .nodes
            .by_key(&key(4).public())
            .unwrap()
            .record
            .clone()
    };
    assert!(
        state
            .kernel
            .validator_conduct
            .was_swapped_out_and_not_restarted(&record(&state))
    );
    let started = NodeRecord {
        incarnation: 1,
        ..record(&state)
    };
    assert!(
        !state
            .kernel
            .validator_conduct
            .was_swapped_out_and_not_restarted(&started)
    );
    // The next process lets the rest of the time go by.
    let restored = LastUnheardValidatorReplacement::restored(swap.clone(), 5_000 + 60_000);
    assert_eq!(restored.next_replacement_allowed_at, SWAP_INTERVAL - s(60));
}

fn two_votes(chain: &ChainRef, i: u8) -> EquivocationEvidence {
    let vote = |block| {
        let vote = Vote {
            epoch: Epoch(0),
            height: Height(5),
            round: Round(0),
            kind: VoteKind::Precommit,
            block_hash: block,
            validator: key(i).public(),
        };
        let signature = key(i).sign(&vote.sign_bytes(chain));
        SignedVote { vote, signature }
    };
    EquivocationEvidence::Votes {
        first: vote(None),
        second: vote(Some(Hash([1; 32]))),
    }
}

#[test]
fn only_valid_evidence_of_double_signing_marks_a_validator_as_failed() {
    let mut state = state(4);
    for i in 1..=4 {
        beat(&mut state, AT, i, 100);
    }
    let chain = state
        .kernel
        .membership
        .chain()
        .unwrap()
        .genesis_document
        .chain();
    let at = ClockReadings {
        monotonic_now: AT,
        wall_ms: 0,
    };
    let mut out = EffectCollector::new(at, 1);
    let reporter = NodeId::numbered(1);
    let mut forged = two_votes(&chain, 3);
    if let EquivocationEvidence::Votes { second, .. } = &mut forged {
        second.vote.block_hash = Some(Hash([2; 32]));
    }
    misconduct::record_equivocations(
        &mut state.kernel,
        &reporter,
        vec![forged, two_votes(&chain, 2)],
        &mut out,
    );
    assert!(
        state.kernel.validator_conduct.equivocations().is_empty(),
        "after a false one nothing counts"
    );
    let proven = two_votes(&chain, 3);
    // A key that never had a seat has none to lose.
    let of_learner = two_votes(&chain, 5);
    misconduct::record_equivocations(
        &mut state.kernel,
        &reporter,
        vec![of_learner, proven.clone(), proven.clone()],
        &mut out,
    );
    misconduct::record_equivocations(&mut state.kernel, &reporter, vec![proven], &mut out);
    let (effects, _) = out.finish();
    let events = effects.iter();
    let events = events.filter(|effect| matches!(effect, Effect::Event(_)));
    assert_eq!(events.count(), 1, "reported once: {effects:?}");
    let observed = snapshot::observe(&state.kernel, AT, None);
    let failed: Vec<bool> = observed
        .seats
        .iter()
        .map(|seat| {
            matches!(
                seat.condition,
                ValidatorCondition::Failed {
                    is_voting: true,
                    ..
                }
            )
        })
        .collect();
    assert_eq!(failed, [false, false, true, false]);
    let status = status::status(&state, AT, crate::views::status::StatusOverview::default());
    let node = &status.nodes[&NodeId::numbered(3)];
    let code = node.voting_fault.as_ref().map(|symptom| symptom.code);
    assert_eq!(code, Some(VotingFaultCode::Equivocating));
    assert!(!node.is_voting && !node.is_approved_for_seat, "{node:?}");
}

pub(super) fn kept(state: &mut Cluster, change: impl FnOnce(&mut KeptData)) -> Option<KeptStep> {
    let mut data = KeptData {
        node: NodeId::numbered(7),
        was_validator: true,
        was_archive_node: false,
        contradicts_authority_record: false,
        head_height: Height(50),
        oldest_held_height: Height(1),
        removed_at_unix_ms: 0,
        is_key_destroyed: true,
        operator_release_state: Release::None,
        ordered_step: None,
        file_system_id: None,
    };
    change(&mut data);
    let keep = state.kernel.rules.replaced_validator_data_ttl;
    state.removed_node_data_retention = DataRetention::restored([data].into_iter(), keep, 0);
    planning::observe(state, AT, None).removed_nodes_with_data[0].due_step
}

#[test]
fn a_node_that_leaves_runs_until_others_have_the_older_blocks() {
    let mut state = state(4);
    for i in 1..=5 {
        beat(&mut state, AT, i, 100);
    }
    let lacks = |state: &mut Cluster, i: u64, oldest: u64, fetches: bool| {
        let node = state
            .kernel
            .nodes
            .all_mut()
            .get_mut(&NodeId::numbered(i))
            .unwrap();
        let (_, beat) = node.volatile.last_heartbeat.as_mut().unwrap();
        beat.oldest_held_block = Height(oldest);
        beat.catch_up_progress = fetches.then_some(CatchUpProgress::History {
            oldest_block: Height(oldest),
            origin: axolotl_common::Origin::ZERO,
            seconds_left: None,
        });
    };
    let left = NodeId::numbered(5);
    state
        .kernel
        .nodes
        .all_mut()
        .get_mut(&left)
        .unwrap()
        .record
        .requested_departure = Some(DepartureKind::Drain);
    let serves = |state: &Cluster| {
        let observed = planning::observe(state, AT, None).observed_cluster;
        let count =
            observed.removed_nodes_serving_history.len() + observed.operator_removed_nodes.len();
        assert_eq!(count, 1, "{observed:?}");
        observed.removed_nodes_serving_history.contains(&left)
    };
    assert!(!serves(&state), "all have them");
    for i in 2..=4 {
        lacks(&mut state, i, 90, true);
    }
    assert!(serves(&state), "only node1 has them");
    let plan = planning::plan(&mut state, AT, None);
    let node = left.clone();
    assert!(
        plan.wait_reasons
            .contains(&PlanWaitReason::History { node }),
        "{plan:?}"
    );
    assert!(plan.replan_at.is_some(), "it is looked again");
    lacks(&mut state, 2, 1, false);
    assert!(!serves(&state), "two have them");
    for i in 1..=4 {
        lacks(&mut state, i, 90, false);
    }
    assert!(!serves(&state), "nobody wants them");
}

#[test]
fn a_removed_nodes_data_is_kept_for_the_retention_period_and_while_it_is_needed() {
    let heard = |heights: &[u64]| {
        let mut state = state(4);
        state.kernel.rules.replaced_validator_data_ttl = AT - s(1);
        for (i, height) in (1..).zip(heights) {
            beat(&mut state, AT, i, *height);
        }
        state
    };
    let needs = |state: &Cluster| {
        let shown = expiry::kept_data_status(state, AT);
        shown[0]
            .retention_reason
            .as_ref()
            .map(|why| why.code.clone())
    };
    let mut state = heard(&[100, 100, 100]);
    assert_eq!(kept(&mut state, |_| {}), Some(KeptStep::Erase));
    let key_left = |data: &mut KeptData| data.is_key_destroyed = false;
    state.kernel.rules.replaced_validator_data_ttl = AT + s(1);
    assert_eq!(kept(&mut state, |_| {}), None, "too early");
    assert_eq!(kept(&mut state, key_left), Some(KeptStep::DestroyKey));
    let never_voted = |data: &mut KeptData| data.was_validator = false;
    assert_eq!(kept(&mut state, never_voted), Some(KeptStep::Erase));
    state
        .kernel
        .managed_nodes
        .note_preflight(Some(Notice::new("no_space", "")), AT);
    assert_eq!(kept(&mut state, |_| {}), Some(KeptStep::Erase));

    let archive = |data: &mut KeptData| data.was_archive_node = true;
    assert_eq!(kept(&mut state, archive), None);
    assert_eq!(needs(&state).as_deref(), Some("last_archive"));
    state
        .kernel
        .nodes
        .all_mut()
        .values_mut()
        .next()
        .unwrap()
        .record
        .is_archive_node = true;
    assert_eq!(kept(&mut state, archive), Some(KeptStep::Erase));

    // Nodes that took over a state lack the older blocks until they have fetched them.
    for node in state.kernel.nodes.all_mut().values_mut() {
        if let Some((_, beat)) = &mut node.volatile.last_heartbeat {
            beat.oldest_held_block = Height(40);
        }
    }
    assert_eq!(kept(&mut state, |_| {}), None);
    assert_eq!(needs(&state).as_deref(), Some("few_copies"));
    let as_young = |data: &mut KeptData| data.oldest_held_height = Height(40);
    assert_eq!(kept(&mut state, as_young), Some(KeptStep::Erase));

    // One other node holds its blocks: not enough, but an operator may insist.
    let mut state = heard(&[100, 40, 40, 40]);
    assert_eq!(kept(&mut state, |_| {}), None);
    assert_eq!(needs(&state).as_deref(), Some("few_copies"));
    let label = NodeId::numbered(7);
    let refused = expiry::release(&state, &label, false, AT);
    let why = RetentionReason::FewCopies { have: 1, needed: 2 };
    assert!(
        matches!(&refused, Err(crate::CallError::Refused(CallRefusal::DataNeeded { why: w, .. })) if *w == why),
        "{refused:?}"
    );
    let forced = expiry::release(&state, &label, true, AT).unwrap();
    let forced = |data: &mut KeptData| data.operator_release_state = forced.operator_release_state;
    assert_eq!(kept(&mut state, forced), Some(KeptStep::Erase));

    // Neither key nor data is touched while it may be a survivor's, or evidence.
    let mut state = heard(&[100, 100, 100]);
    state.kernel.recovery_in_progress = Some(RecoveryProgress {
        phase: RecoveryPhase::Sealing,
        summary: Notice::default(),
        members_of_record_in_locked_block: Vec::new(),
    });
    assert_eq!(kept(&mut state, key_left), None);
    assert_eq!(needs(&state).as_deref(), Some("open_recovery"));
    state.kernel.recovery_in_progress = None;
    let mut halved = heard(&[100, 100]);
    assert_eq!(kept(&mut halved, key_left), None);
    assert_eq!(needs(&halved).as_deref(), Some("open_recovery"));
    assert_eq!(
        kept(&mut state, |data| data.contradicts_authority_record = true),
        None
    );
    assert_eq!(needs(&state).as_deref(), Some("open_conflict"));
    state
        .kernel
        .membership
        .set_epoch_first_seen(Epoch(0), Height(100));
    assert_eq!(kept(&mut state, key_left), None);
    assert_eq!(needs(&state).as_deref(), Some("first_block"));
}

#[test]
fn a_removed_node_that_comes_back_is_not_a_candidate_for_the_validator_set() {
    let mut state = state(4);
    for i in 1..=5 {
        beat(&mut state, AT, i, 100);
    }
    let fifth = NodeId::numbered(5);
    let node = state.kernel.nodes.all_mut().get_mut(&fifth).unwrap();
    node.record.seat_approval = SeatApproval::Approved;
    let counted = |state: &Cluster| {
        let observed = snapshot::observe(&state.kernel, AT, None);
        (
            observed.candidates.len(),
            observed.living_non_observer_count,
        )
    };
    assert_eq!(counted(&state), (1, 5));
    kept(&mut state, |data| data.node = fifth);
    state.publish_feature_requests();
    assert_eq!(counted(&state), (0, 4));
}

#[test]
fn a_removed_node_that_never_sent_a_heartbeat_is_assumed_to_hold_every_block() {
    let mut state = state(4);
    let learner = NodeId::numbered(5);
    let node = state.kernel.nodes.all_mut().get_mut(&learner).unwrap();
    node.record.instance_label = Some(learner.clone());
    let keeps = |state: &Cluster| {
        snapshot::observe(&state.kernel, AT, None)
            .inhibitors
            .iter()
            .any(|inhibitor| {
                inhibitor.refuses(crate::kernel::planner::permits::AutomaticOperation::Remove)
            })
    };
    assert!(keeps(&state), "nobody has reported how long the chain is");
    for i in 1..=4 {
        beat(&mut state, AT, i, 100);
    }
    assert!(!keeps(&state));
    let head =
        |state: &Cluster, label: &NodeId| expiry::data_of(&state.kernel, label, AT, 0).head_height;
    assert_eq!(head(&state, &learner), Height(100));
    beat(&mut state, AT, 5, 40);
    assert_eq!(head(&state, &learner), Height(40));
    let unregistered = NodeId::numbered(9);
    assert_eq!(head(&state, &unregistered), Height(0));
}

#[test]
fn an_ordinary_standby_replaces_an_archive_node_only_if_no_archive_node_can_be_added() {
    let mut state = state(4);
    state.kernel.managed_nodes.enable_runtime();
    state
        .kernel
        .nodes
        .all_mut()
        .get_mut(&NodeId::numbered(4))
        .unwrap()
        .record
        .is_archive_node = true;
    manage(&mut state, 5);
    for i in [1, 2, 3, 5] {
        beat(&mut state, AT, i, 100);
    }
    assert_eq!(
        snapshot::observe(&state.kernel, AT, None).candidates.len(),
        0
    );
    state
        .kernel
        .managed_nodes
        .note_preflight(Some(Notice::new("quota", "exceeded")), AT);
    assert_eq!(
        snapshot::observe(&state.kernel, AT, None).candidates.len(),
        1
    );
}
