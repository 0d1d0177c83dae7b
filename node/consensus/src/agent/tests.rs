mod planned;

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    Appointment, ApprovableDecision, Approval, Epoch, EpochRecord, Fork, ForkSchedule,
    GenesisAuthorities, Height, Origin, QuorumRule, SignedRecord, ValidatorSet, VolumeId,
    genesis::ConsensusTiming,
    membership::RecordKind,
    owners::FoundingOwner,
    recovery::{
        AcknowledgementFault, Ballot, ChainRestartFault, DraftAcknowledgement, InvalidRecord,
        PromisesToRegistry, RecordRejection, RecoveryDraftError, RecoveryObstacle, RegistryStart,
        StartId, restart_record,
    },
    registry_api::{Directive, StagedRecoveryDraft},
};

use super::*;
use crate::{
    Validator,
    driver::SealStatementHead,
    input::{ConsensusConfig, HeightStart, Input},
    log_record::{LogEntry, LogRecord},
    proposer::LeaderTerms,
    seats::SeatChangeRules,
    test_support::{chain, key, member, set},
};

const MINUTE: Duration = Duration::from_mins(1);
const TICKET: ReplyTicket = ReplyTicket(7);
/// The epoch in force.
const EPOCH: Epoch = Epoch(3);

fn start(id: u8) -> RegistryStart {
    RegistryStart {
        start_number: u64::from(id),
        id: StartId([id; 16]),
    }
}

fn ballot(attempt: u64) -> Ballot {
    Ballot {
        opening_registry_run: start(1),
        attempt_number: attempt,
    }
}

fn height_start(height: u64) -> HeightStart {
    HeightStart {
        height: Height(height),
        validators: Arc::new(set(EPOCH.0, &[1, 2, 3, 4])),
        consensus_param_overrides: None,
        parent_builder: None,
        next_leader_named_by_parent: None,
        previous_epoch_validators: None,
        parent_certificate: None,
    }
}

/// Validator 1 of 1 to 4 at height 5, with its state: no peers in reach, and no block for a minute.
struct Bench {
    validator: Validator,
    sees: LocalView,
}

impl Bench {
    fn new() -> Self {
        let config = ConsensusConfig {
            chain: chain(),
            key: key(1),
            volume: VolumeId([1; 16]),
            data_dir_start_count: 1,
            timing: ConsensusTiming::default(),
            leader_terms: LeaderTerms {
                genesis_height: Origin::ZERO,
                term_blocks: 1_000,
                min_blocks_before_handover: None,
            },
            max_block_bytes: 1_000,
            read_block_summary: |_| None,
        };
        let agent = AgentConfig {
            identity: key(1),
            seat_change_rules: SeatChangeRules {
                authorities: GenesisAuthorities {
                    first_authority_key: Some(key(99).public()),
                    offline_keys: None,
                },
                unapproved_change_delay: Duration::ZERO,
                genesis_fork: Fork::PRAGUE,
                newest_supported_fork: Fork::NEWEST,
                ..SeatChangeRules::default()
            },
            read_planned_record_from_block: |_| None,
        };
        let validators = Arc::new(set(EPOCH.0, &[1, 2, 3, 4]));
        let mut validator = Validator::new(config, agent);
        validator.replay(MINUTE, height_start(5), Vec::new());
        let sees = LocalView {
            head_timestamp: 0,
            wall_clock_unix_seconds: 0,
            stored_promises: PromisesToRegistry {
                accepted_registry_run: Some(start(1)),
                authority_generation: 0,
                promised_ballot: Some(ballot(2)),
                provisional_appointment: None,
            },
            last_obeyed_authority: axolotl_common::LastObeyedAuthority::default(),
            recent_validator_sets: Arc::new([(EPOCH, (*validators).clone())].into()),
            is_admin_replacement_forbidden: false,
            chain_authority_generation: 0,
            head: SealStatementHead {
                height: Height(4),
                hash: Hash([4; 32]),
                certificate: None,
                epoch_of_next_block: EPOCH,
            },
            next_block_validators: validators,
            newest_recovery_record: None,
            staged_draft: None,
            staged_adopted_block: None,
            volume_unfit_reason: None,
            has_data_dir_vanished: false,
            forks: ForkSchedule::default(),
            params: axolotl_common::ParamsSchedule::default(),
            connected_peers: Vec::new(),
            time_since_close_by_peer: Vec::new(),
            uptime: MINUTE,
            time_since_last_decision: None,
        };
        Self { validator, sees }
    }

    fn notice_at(&mut self, now: Now, notice: AgentEvent) -> Vec<Effect> {
        let situation = self.sees.clone();
        let input = Input::Agent(Box::new(AgentInput {
            node_view: situation,
            event: notice,
        }));
        self.validator.step(now, input)
    }

    fn notice(&mut self, notice: AgentEvent) -> Vec<Effect> {
        self.notice_at(MINUTE, notice)
    }

    fn order(&mut self, directive: Directive) -> Vec<Effect> {
        let directive = Box::new(directive);
        let reply = TICKET;
        self.notice(AgentEvent::Directive {
            directive,
            ticket: reply,
        })
    }

    fn seal(&mut self, attempt: u64) -> Vec<Effect> {
        self.order(Directive::Seal {
            ballot: ballot(attempt),
            epoch: EPOCH,
            is_data_loss_accepted: false,
        })
    }
}

/// Returns the record of the next epoch, after a loss; its base is the head, or the next block, which it adopts.
fn record(bench: &Bench, adopted: bool) -> EpochRecord {
    EpochRecord {
        number: Epoch(EPOCH.0 + 1),
        kind: RecordKind::Recovery,
        predecessor_hash: bench.sees.next_block_validators.record_hash(),
        members: [1, 2, 5, 6].map(member).into(),
        starts_after_height: Height(if adopted { 5 } else { 4 }),
        expiry_height: None,
        lost_epoch_handover: Some(Box::new(EpochHandover {
            ballot: ballot(3),
            seal_statements: Vec::new(),
            base_block_hash: Hash([if adopted { 5 } else { 4 }; 32]),
            finalizes_locked_base_block: adopted,
        })),
        ownership: None,
    }
}

fn signed(record: EpochRecord) -> SignedRecord {
    record.sign(&chain(), &key(99))
}

fn agent_effects(effects: Vec<Effect>) -> Vec<AgentEffect> {
    let of_agent = |effect| match effect {
        Effect::Agent(effect) => Some(*effect),
        _ => None,
    };
    effects.into_iter().filter_map(of_agent).collect()
}

/// Returns the code of the refusal, if the last effect is one.
fn refusal(effects: Vec<Effect>) -> Option<&'static str> {
    match agent_effects(effects).pop()? {
        AgentEffect::AnswerDirective {
            ticket: reply,
            answer,
        } => {
            assert_eq!(reply, TICKET);
            answer.outcome.err().map(|why| why.code())
        }
        _ => None,
    }
}

/// Directives that are refused and leave no promise behind.
#[test]
fn a_node_that_refuses_a_registry_command_stores_no_promise_and_does_not_stop_voting() {
    type Change = fn(&mut Bench);
    let seal = |attempt| {
        move |_: &Bench| Directive::Seal {
            ballot: ballot(attempt),
            epoch: EPOCH,
            is_data_loss_accepted: false,
        }
    };
    let stage = |bench: &Bench| Directive::Stage {
        ballot: ballot(3),
        draft: Box::new(record(bench, false)),
        adopted_block_holders: Vec::new(),
    };
    type Ordered<'a> = &'a dyn Fn(&Bench) -> Directive;
    let table: [(&str, Change, Ordered<'_>); 12] = [
        ("ballot_below", |_| {}, &seal(1)),
        ("number_jump", |_| {}, &seal(u64::MAX)),
        ("number_jump", |_| {}, &|_| Directive::Meet {
            registry_start_history: vec![RegistryStart {
                start_number: u64::MAX,
                ..start(2)
            }],
            take_over: true,
        }),
        (
            "other_start",
            |b| b.sees.stored_promises.accepted_registry_run = Some(start(2)),
            &seal(3),
        ),
        (
            "superseded",
            |b| b.sees.next_block_validators = Arc::new(set(4, &[1, 2, 3, 4])),
            &seal(3),
        ),
        (
            "unfit_damaged_log",
            |b| b.sees.volume_unfit_reason = Some(UnfitToVoteReason::DamagedLog),
            &seal(3),
        ),
        (
            "superseded",
            |b| b.sees.next_block_validators = Arc::new(set(4, &[1, 2, 3, 4])),
            &stage,
        ),
        ("other_store", |_| {}, &|_| Directive::Meet {
            registry_start_history: vec![start(2)],
            take_over: false,
        }),
        ("foreign", |_| {}, &|_| Directive::Probe),
        ("record_signature", |_| {}, &|bench| {
            Directive::EpochRecord {
                record: record(bench, false).sign(&chain(), &key(8)),
            }
        }),
        (
            "second_record",
            |b| b.sees.next_block_validators = Arc::new(set(4, &[1, 2, 3, 4])),
            &|bench| Directive::EpochRecord {
                record: signed(record(bench, false)),
            },
        ),
        ("kind", |_| {}, &|bench| Directive::EpochRecord {
            record: signed(EpochRecord {
                kind: RecordKind::Planned,
                ..record(bench, false)
            }),
        }),
    ];
    for (code, change, order) in table {
        let mut bench = Bench::new();
        change(&mut bench);
        let order = order(&bench);
        let effects = bench.order(order);
        let persists = |effect: &AgentEffect| matches!(effect, AgentEffect::PersistPromises(_));
        assert!(
            !agent_effects(effects.clone()).iter().any(persists),
            "{code}"
        );
        assert_eq!(refusal(effects), Some(code));
        assert_eq!(bench.validator.driver().sealed_epoch(), None, "{code}");
    }
}

#[test]
fn a_validator_refuses_to_stop_voting_for_a_recovery_while_the_chain_may_be_alive() {
    let peer = |number| ConnectedPeer {
        key: key(number).public(),
        head_height: Height(4),
        epoch: EPOCH,
        highest_sealed_epoch: None,
        is_unfit_to_vote: false,
    };
    let second = Duration::from_secs(1);
    let mut bench = Bench::new();
    bench.sees.connected_peers = vec![peer(2), peer(3)];
    let refused = bench.seal(3);
    let promises = |effect: &AgentEffect| matches!(effect, AgentEffect::PersistPromises(_));
    assert!(!agent_effects(refused.clone()).iter().any(promises));
    assert_eq!(refusal(refused), Some("veto_quorum"));
    bench.sees.connected_peers[0].highest_sealed_epoch = Some(EPOCH);
    bench.sees.time_since_last_decision = Some(second);
    assert_eq!(refusal(bench.seal(3)), Some("veto_decided"));
    (bench.sees.time_since_last_decision, bench.sees.uptime) = (None, second);
    assert_eq!(refusal(bench.seal(3)), Some("veto_settling"));
    assert_eq!(bench.validator.driver().sealed_epoch(), None);
    bench.sees.uptime = MINUTE;
    assert_eq!(refusal(bench.seal(3)), None);
    assert_eq!(bench.validator.driver().sealed_epoch(), Some(EPOCH));
}

#[test]
fn a_node_persists_its_promises_before_answering_a_command_to_stop_voting_for_a_recovery() {
    let mut bench = Bench::new();
    let effects = bench.seal(3);
    let places = [
        |effect: &Effect| matches!(effect, Effect::Agent(e) if matches!(**e, AgentEffect::PersistPromises(_))),
        |effect: &Effect| {
            matches!(effect, Effect::Append(LogRecord { entry: LogEntry::Seal, .. }))
        },
        |effect: &Effect| matches!(effect, Effect::Flush),
        |effect: &Effect| {
            matches!(effect, Effect::Agent(e) if matches!(**e, AgentEffect::AnswerDirective { .. }))
        },
    ]
    .map(|which| effects.iter().position(which));
    assert!(places.is_sorted() && places[0].is_some(), "{effects:?}");
    let Some(AgentEffect::AnswerDirective { answer, .. }) = agent_effects(effects).pop() else {
        panic!("no answer");
    };
    let said = answer.recovery_answer.unwrap();
    assert_eq!(
        (said.promised_ballot, said.sealed_epoch),
        (Some(ballot(3)), Some(EPOCH))
    );
    let sets = [(EPOCH, (*bench.sees.next_block_validators).clone())].into();
    assert_eq!(said.seal_statement.unwrap().check(&chain(), &sets), Ok(()));
}

#[test]
fn a_node_fetches_the_block_a_recovery_finalises_only_once_and_ignores_results_of_ended_tasks() {
    let mut bench = Bench::new();
    let draft = Box::new(record(&bench, true));
    let order = || Directive::Stage {
        ballot: ballot(3),
        draft: draft.clone(),
        adopted_block_holders: vec![key(2).public()],
    };
    let behind = || {
        Err(RecordRejection::ChainBehind {
            record_base_height: Height(5),
            local_head_height: Height(4),
        })
    };
    let begun = agent_effects(bench.order(order()));
    let [
        AgentEffect::StageDraft {
            task_id: task,
            adopted_block: None,
            ..
        },
    ] = begun[..]
    else {
        panic!("{begun:?}");
    };
    assert_eq!(refusal(bench.order(order())), Some("busy"));
    let outcome = behind();
    let fetch = agent_effects(bench.notice(AgentEvent::StagingFinished {
        task_id: task,
        outcome,
    }));
    let [
        AgentEffect::FetchBlock {
            block_hash: block,
            time_left: within,
            ..
        },
    ] = fetch[..]
    else {
        panic!("{fetch:?}");
    };
    assert_eq!((block, within), (Hash([5; 32]), task::TASK_TIMEOUT));
    let given = || Bytes::from_static(b"block");
    let stale = AgentEvent::BlockFetched {
        task_id: task + 1,
        block: given(),
    };
    assert_eq!(bench.notice(stale), []);
    let later = MINUTE + Duration::from_secs(2);
    let block = given();
    let again = agent_effects(bench.notice_at(
        later,
        AgentEvent::BlockFetched {
            task_id: task,
            block,
        },
    ));
    let [
        AgentEffect::StageDraft {
            adopted_block: Some(block),
            time_left: within,
            ..
        },
    ] = &again[..]
    else {
        panic!("{again:?}");
    };
    assert_eq!((block, *within), (&given(), Duration::from_secs(4)));
    // Still behind: sync must fetch the blocks below.
    let outcome = behind();
    let effects = bench.notice(AgentEvent::StagingFinished {
        task_id: task,
        outcome,
    });
    let height_seen = Height(6);
    assert!(effects.contains(&Effect::StartSync {
        peers_height: height_seen
    }));
    assert_eq!(refusal(effects), Some("behind"));
    // The next task takes too long, and its result comes after the timeout.
    let begun = agent_effects(bench.order(order()));
    let [.., AgentEffect::StageDraft { task_id: task, .. }] = begun[..] else {
        panic!("{begun:?}");
    };
    let why = DirectiveError::TimedOut;
    assert_eq!(
        refusal(bench.notice(AgentEvent::TaskFailed {
            task_id: task,
            error: why
        })),
        Some("late")
    );
    let outcome = Ok(());
    assert_eq!(
        bench.notice(AgentEvent::StagingFinished {
            task_id: task,
            outcome
        }),
        []
    );
}

#[test]
fn a_recovery_draft_is_not_acknowledged_if_a_later_attempt_was_accepted_while_saving_it() {
    for (promised, expected) in [(3, None), (4, Some("ballot_below"))] {
        let mut bench = Bench::new();
        let draft = record(&bench, false);
        let begun = agent_effects(bench.order(Directive::Stage {
            ballot: ballot(3),
            draft: Box::new(draft.clone()),
            adopted_block_holders: Vec::new(),
        }));
        let Some(AgentEffect::StageDraft { task_id: task, .. }) = begun.last() else {
            panic!("{begun:?}");
        };
        bench.sees.stored_promises.promised_ballot = Some(ballot(promised));
        bench.sees.staged_draft = Some(StagedRecoveryDraft {
            ballot: ballot(3),
            draft: Box::new(draft),
        });
        let (task, outcome) = (*task, Ok(()));
        let answered = bench.notice(AgentEvent::StagingFinished {
            task_id: task,
            outcome,
        });
        assert_eq!(refusal(answered), expected);
    }
}

#[test]
fn the_authority_is_reported_for_signing_two_records_with_one_number() {
    let mut bench = Bench::new();
    let first = record(&bench, false);
    let second = EpochRecord {
        members: [1, 2, 5, 7].map(member).into(),
        ..first.clone()
    };
    let in_force = ValidatorSet::new(&chain(), &first, QuorumRule::Byzantine);
    bench.sees.next_block_validators = Arc::new(in_force);
    let gossip = |record| AgentEvent::RecordGossiped {
        from: key(2).public(),
        record: Box::new(record),
        ticket: TICKET,
    };
    let ignored = AgentEffect::ReportJudgement {
        ticket: TICKET,
        judgement: GossipJudgement::Ignore,
    };
    let effects = agent_effects(bench.notice(gossip(signed(first))));
    assert_eq!(effects, std::slice::from_ref(&ignored));
    let shown = AgentEffect::ReportAuthorityFault {
        authority: key(99).public(),
        record_epoch: second.number,
        fault: AuthorityFault::SecondRecord,
    };
    // A record without the authority's signature accuses nobody.
    let forged = second.clone().sign(&chain(), &key(8));
    let effects = agent_effects(bench.notice(gossip(forged)));
    assert_eq!(effects, std::slice::from_ref(&ignored));
    let effects = agent_effects(bench.notice(gossip(signed(second))));
    assert_eq!(effects, [shown, ignored]);
}

#[test]
fn a_gossiped_record_padded_with_excess_signatures_is_ignored_without_verification() {
    let genuine = signed(record(&Bench::new(), false));
    let hash = genuine.record.hash(&chain());
    let approvals =
        vec![Approval::new(&chain(), &ApprovableDecision::Record { hash }, &key(2)); 17];
    let mut padded = [genuine.clone(), genuine.clone(), genuine];
    padded[0].draft_acknowledgements =
        vec![DraftAcknowledgement::new(&chain(), ballot(3), &hash, &key(2)); 9];
    padded[1].approvals.clone_from(&approvals);
    padded[2].authority_appointment = Some(Box::new(Appointment {
        authority_generation: 1,
        authority_key: key(99).public(),
        approvals: vec![approvals[0]; 16 + 64 + 1],
    }));
    for record in padded.map(Box::new) {
        let (from, token, judgement) = (key(2).public(), TICKET, GossipJudgement::Ignore);
        let effects = Bench::new().notice(AgentEvent::RecordGossiped {
            from,
            record,
            ticket: token,
        });
        assert_eq!(
            agent_effects(effects),
            [AgentEffect::ReportJudgement {
                ticket: token,
                judgement
            }]
        );
    }
}

/// A peer passes on a record that was refused: only where no registry would sign it is the authority accused.
#[test]
fn an_invalid_gossiped_record_is_blamed_on_the_authority_only_if_the_fault_is_in_the_signed_part() {
    use GossipJudgement::{Ignore, Reject};
    let unknown = RecoveryDraftError::Obstacle(RecoveryObstacle::UnknownEpoch(EPOCH));
    for (why, accused, judgement) in [
        (InvalidRecord::HasExpiry, true, Ignore),
        (
            InvalidRecord::Draft(RecoveryDraftError::NoHandover),
            true,
            Ignore,
        ),
        (InvalidRecord::AlreadyInForce, false, Ignore),
        (InvalidRecord::Draft(unknown), false, Ignore),
        // The peer may have stripped a genuine record.
        (
            InvalidRecord::Draft(AcknowledgementFault::MixedBallots.into()),
            false,
            Reject,
        ),
        (
            InvalidRecord::DataLossNotAccepted { lost_epoch: EPOCH },
            false,
            Reject,
        ),
        (ChainRestartFault::NotApproved.into(), false, Reject),
    ] {
        let mut bench = Bench::new();
        let record = Box::new(signed(record(&bench, false)));
        let epoch = record.record.number;
        let begun = agent_effects(bench.notice(AgentEvent::RecordGossiped {
            from: key(2).public(),
            record,
            ticket: TICKET,
        }));
        let [AgentEffect::ActivateRecord { task_id: task, .. }] = begun[..] else {
            panic!("{begun:?}");
        };
        let outcome = Err(RecordRejection::Invalid(why.clone()));
        let effects = agent_effects(bench.notice(AgentEvent::ActivationFinished {
            task_id: task,
            outcome,
        }));
        let shown = AgentEffect::ReportAuthorityFault {
            authority: key(99).public(),
            record_epoch: epoch,
            fault: AuthorityFault::UnfoundedRecord,
        };
        assert_eq!(effects.contains(&shown), accused, "{why}: {effects:?}");
        let judged = AgentEffect::ReportJudgement {
            ticket: TICKET,
            judgement,
        };
        assert!(effects.contains(&judged), "{why}: {effects:?}");
    }
}

#[test]
fn a_record_in_force_is_sent_again_while_a_peer_lacks_it() {
    let mut bench = Bench::new();
    let in_force = signed(record(&bench, false));
    let set = ValidatorSet::new(&chain(), &in_force.record, QuorumRule::Byzantine);
    bench.sees.next_block_validators = Arc::new(set);
    bench.sees.newest_recovery_record = Some(Arc::new(in_force.clone()));
    let sent = [AgentEffect::GossipRecord(Arc::new(in_force))];
    let mut peer = ConnectedPeer {
        key: key(2).public(),
        head_height: Height(4),
        epoch: EPOCH,
        highest_sealed_epoch: None,
        is_unfit_to_vote: false,
    };
    bench.sees.connected_peers = vec![peer];
    let mut now = MINUTE;
    assert_eq!(agent_effects(bench.notice_at(now, AgentEvent::Wake)), sent);
    assert_eq!(agent_effects(bench.notice_at(now, AgentEvent::Wake)), []);
    now = bench.validator.wakes_at();
    assert_eq!(now, MINUTE + Duration::from_secs(2));
    assert_eq!(agent_effects(bench.notice_at(now, AgentEvent::Wake)), sent);
    bench.notice_at(now, AgentEvent::PeerConnected);
    assert_eq!(bench.validator.wakes_at(), now + Duration::from_millis(300));
    peer.epoch = Epoch(4);
    bench.sees.connected_peers = vec![peer];
    now = bench.validator.wakes_at();
    assert_eq!(agent_effects(bench.notice_at(now, AgentEvent::Wake)), []);
}

#[test]
fn heartbeats_are_sent_only_while_the_empty_block_interval_is_long() {
    let mut bench = Bench::new();
    for (height, empty_block_interval_ms, sends) in
        [(6, 5_000, false), (7, 60_000, true), (8, 5_000, false)]
    {
        let limits = Some(crate::ConsensusParams {
            min_block_interval_ms: 0,
            block_period: None,
            empty_block_interval_ms,
            max_block_bytes: 1_000,
            gas_limit_if_fee_is_fixed: None,
        });
        let now = MINUTE * height as u32;
        bench.validator.step(
            now,
            Input::BeginHeight(HeightStart {
                consensus_param_overrides: limits,
                ..height_start(height)
            }),
        );
        let effects = bench.notice_at(now + Duration::from_secs(2), AgentEvent::Wake);
        let sent = effects
            .iter()
            .any(|effect| matches!(effect, Effect::Heartbeat(_)));
        assert_eq!(sent, sends, "height {height}");
    }
}

/// The activation checks the owners' approvals.
#[test]
fn a_gossiped_restart_at_the_head_is_activated_only_on_a_chain_whose_owners_must_approve_it() {
    let members = vec![member(1)];
    let founder = FoundingOwner {
        name: "org1".parse().unwrap(),
        key: key(50).public(),
        validators: vec![key(1).public()],
    };
    let ownership = FoundingOwner::ownership(&[founder], &members).unwrap();

    for ownership in [Some(Box::new(ownership)), None] {
        let has_owners = ownership.is_some();
        let in_force = EpochRecord {
            number: EPOCH,
            ownership,
            ..EpochRecord::genesis(&chain(), members.clone())
        };
        let validators = ValidatorSet::new(&chain(), &in_force, QuorumRule::Byzantine);
        let mut bench = Bench::new();
        let head = (bench.sees.head.height, bench.sees.head.hash);
        let restart = restart_record(&validators, head, vec![member(5)]);
        bench.sees.next_block_validators = Arc::new(validators);

        let effects = agent_effects(bench.notice(AgentEvent::RecordGossiped {
            from: key(2).public(),
            record: Box::new(signed(restart)),
            ticket: TICKET,
        }));

        let is_activated = matches!(effects[..], [AgentEffect::ActivateRecord { .. }]);
        assert_eq!(is_activated, has_owners, "{effects:?}");
    }
}
