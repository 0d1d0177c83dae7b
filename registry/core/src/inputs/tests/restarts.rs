//! The store of a restarted chain that has a past.

use axolotl_common::{
    Epoch, EpochRecord, Fork, ForkActivation, ForkChange, Hash, Height, ParamsChange, SignedRecord,
    ValidatorSet,
    genesis::GenesisDocument,
    membership::RecordKind,
    recovery::restart_record,
    registry_api::{Directive, FrontierRequest, FrontierResponse, RecoveryAnswer},
};
use serde_json::json;

use super::{
    cluster::disk,
    hand_started::{Site, label},
    owners::node,
    *,
};
use crate::{
    kernel::membership::adoption::{SurvivingChain, adoption_writes},
    types::stored::StoredGenesis,
};

const OSAKA: ForkActivation = ForkActivation {
    fork: Fork::OSAKA,
    height: Height(1_000_000),
};
const INTERVAL_MS: u64 = 50_000;
/// The validator that replaced node4 before the restart.
const FORMER: u8 = 20;
const NEW_VALIDATORS: [u8; 4] = [11, 12, 13, 14];

/// Returns a chain that replaced a validator, scheduled a fork, changed parameters, and was then
/// restarted. Void records have used the odd numbers.
fn chain_with_a_past() -> SurvivingChain {
    let axolotl =
        json!({ "validators": ([1, 2, 3, 4].map(node)), "authorityKey": key(99).public() });
    let value = json!({ "config": { "chainId": 7 }, "axolotl": axolotl });
    let document = GenesisDocument::from_value(value.clone()).unwrap();
    let chain = document.chain();
    let first = document.first_epoch_record();

    let values = json!({ "empty_block_interval_ms": INTERVAL_MS, "oldest_release": "0.7" });
    let request = serde_json::from_value(json!({ "values": values })).unwrap();
    let kinds = [
        RecordKind::Planned,
        RecordKind::Fork(ForkChange::Activate(OSAKA)),
        RecordKind::Params(ParamsChange::Set(request)),
    ];

    let mut last = first.clone();
    let mut records = Vec::new();
    for kind in kinds {
        last = EpochRecord {
            number: Epoch(last.number.0 + 2),
            kind,
            predecessor_hash: last.hash(&chain),
            members: [1, 2, 3, FORMER].map(node).to_vec(),
            ..last
        };
        records.push(last.clone().sign(&chain, &key(99)));
    }

    let old = ValidatorSet::new(&chain, &last, document.axolotl().quorum_rule);
    let members = NEW_VALIDATORS.map(node).to_vec();
    let restart = restart_record(&old, (Height(9), Hash([9; 32])), members);
    records.push(restart.sign(&chain, &key(99)));

    SurvivingChain {
        chain,
        authority_key: key(99).public(),
        genesis: StoredGenesis {
            document: value,
            full_document_hash: None,
            genesis_epoch_record: first.sign(&chain, &key(99)),
        },
        records,
    }
}

/// Returns that chain with only its restart record, and the records that it lacks.
fn without_its_past() -> (SurvivingChain, Vec<SignedRecord>) {
    let mut surviving = chain_with_a_past();
    let past = surviving.records.drain(..3).collect();
    (surviving, past)
}

fn adopt(stored: &mut StoreContents, surviving: SurvivingChain, most_writes: usize) {
    for write in adoption_writes(stored, surviving).iter().take(most_writes) {
        stored.write(write).unwrap();
    }
}

fn adopted(surviving: SurvivingChain) -> Disk {
    let mut disk = disk();
    adopt(&mut disk.stored, surviving, usize::MAX);
    disk
}

fn with_new_validators(disk: &mut Disk) -> Site<'_> {
    let mut site = Site::resume(disk);
    for node in NEW_VALIDATORS {
        site.register(node, node, node, 1).unwrap();
        site.connect(node);
    }
    site.pass(5);
    site
}

fn ask_at_start(
    site: &mut Site<'_>,
    node: u8,
    epoch: u64,
) -> Result<FrontierResponse, CallRefusal> {
    let request = FrontierRequest {
        epoch: Epoch(epoch),
        starting_process_id: Some(ProcessId([node; 16])),
    };
    let signed = site.signed(node);
    site.input(|core, at| InputOutcome {
        effects: Vec::new(),
        answer: core.nodes().frontier(at.monotonic_now, signed, request),
    })
}

fn report_successor(site: &mut Site<'_>, node: u8, record: &SignedRecord) {
    let answer = ControlAnswer {
        node_id: label(node),
        directive_number: 1,
        refusal: None,
        recovery_answer: Some(Box::new(RecoveryAnswer {
            successor_record: Some(Box::new(record.clone())),
            ..RecoveryAnswer::default()
        })),
    };
    let signed = site.signed(node);
    site.input(|core, at| core.nodes().answer_directive(at, signed, answer))
        .unwrap();
}

fn assert_knows_the_past(site: &mut Site<'_>) {
    let status = site.status();
    assert_eq!(status.forks.unwrap().next_activation, Some(OSAKA));
    let params = status.params.unwrap().params_in_force;
    assert_eq!(params.empty_block_interval_ms, INTERVAL_MS);
    assert!(params.oldest_allowed_release.is_some());

    let answer = ask_at_start(site, FORMER, 6).unwrap();
    assert!(answer.order_not_to_vote.is_some());
    assert_eq!(answer.frontier_proofs.epoch_ending_records.len(), 1);
    let mut warnings = site.status().warnings.into_iter();
    let back = warnings.find(|warning| warning.code == "former_validator_back");
    assert_eq!(back.unwrap().data, Some(json!({ "nodes": ["node20"] })));

    site.input(|core, at| core.governance().change_forks(at, ForkChange::Cancel))
        .unwrap();
}

#[test]
fn a_restarted_store_knows_the_former_validators_forks_and_parameters() {
    let mut disk = adopted(chain_with_a_past());
    let labels: Vec<NodeId> = disk.stored.nodes.keys().cloned().collect();
    assert_eq!(labels, NEW_VALIDATORS.map(label));
    assert_eq!(disk.stored.highest_node_number, u64::from(FORMER));

    assert_knows_the_past(&mut with_new_validators(&mut disk));
}

#[test]
fn a_store_with_only_the_restart_record_learns_the_past_from_the_validators() {
    let (surviving, past) = without_its_past();
    let mut disk = adopted(surviving);
    let mut site = with_new_validators(&mut disk);

    let mut epoch = Epoch(0);
    for record in &past {
        let status = site.status();
        assert_eq!((status.forks, status.params), (None, None));
        let cancelled =
            site.input(|core, at| core.governance().change_forks(at, ForkChange::Cancel));
        assert!(matches!(
            cancelled,
            Err(CallError::Refused(CallRefusal::PastUnknown))
        ));

        for node in [11, 12] {
            assert!(site.connect(node).contains(&Directive::Successor { epoch }));
        }
        report_successor(&mut site, 11, record);
        report_successor(&mut site, 12, record);
        epoch = record.record.number;
    }

    assert_knows_the_past(&mut site);
    assert_eq!(disk.stored.epoch_records[&Epoch(4)], past[1]);
}

#[test]
fn one_validator_cannot_put_a_void_record_into_the_past() {
    let (surviving, past) = without_its_past();
    let void = EpochRecord {
        number: Epoch(1),
        ..past[0].record.clone()
    };
    let void = void.sign(&surviving.chain, &key(99));
    let mut disk = adopted(surviving);
    let mut site = with_new_validators(&mut disk);

    report_successor(&mut site, 11, &void);
    for record in &past {
        report_successor(&mut site, 12, record);
        report_successor(&mut site, 13, record);
    }

    assert_knows_the_past(&mut site);
    assert!(!disk.stored.epoch_records.contains_key(&Epoch(1)));
}

#[test]
fn a_validator_that_no_record_names_is_held_below_the_restart_and_shown_nothing() {
    let mut disk = adopted(chain_with_a_past());
    let restart = disk.stored.epoch_state.epoch_in_force;
    let mut site = with_new_validators(&mut disk);

    // It got its seat after the backup.
    let answer = ask_at_start(&mut site, 30, 7).unwrap();
    assert!(answer.order_not_to_vote.is_some() && answer.is_still_ordered_not_to_vote);
    assert!(answer.frontier_proofs.is_empty() && answer.highest_certificate.is_none());
    assert_eq!(
        ask_at_start(&mut site, 30, restart.0),
        Err(CallRefusal::UnknownKey)
    );

    let mut strangers = (31..=98).cycle().take(1_000);
    assert!(strangers.any(|node| ask_at_start(&mut site, node, 7) == Err(CallRefusal::TooMany)));
    ask_at_start(&mut site, FORMER, 6).unwrap();
}

#[test]
fn a_seat_before_the_restart_neither_admits_nor_approves_a_node() {
    let mut disk = adopted(chain_with_a_past());
    let mut site = with_new_validators(&mut disk);

    for old in [1, FORMER] {
        let request = json!({
            "volume_id": VolumeId([old; 16]), "incarnation": 1, "process": ProcessId([old; 16]),
            "addresses": ["/dns4/old/tcp/1"], "http_url": "http://node:1", "rpc_url": "http://node:2",
            "versions": SupportedVersions::of_this_program(1),
        });
        let request = serde_json::from_value(request).unwrap();
        let signed = site.signed(old);
        let without_token =
            site.input(|core, at| core.nodes().register(at, signed, None, &request));
        assert!(matches!(
            without_token,
            Err(CallError::Refused(CallRefusal::JoinToken))
        ));

        site.register(old, old, old, 2).unwrap();
        let state = site.core().state();
        assert!(!state.is_trusted(&state.nodes.by_key(&key(old).public()).unwrap().record));
    }
}

#[test]
fn an_adoption_that_is_interrupted_at_any_write_is_finished_by_repeating_it() {
    let whole = adopted(chain_with_a_past()).stored;
    assert_eq!(adoption_writes(&whole, chain_with_a_past()), []);

    let count = adoption_writes(&StoreContents::default(), chain_with_a_past()).len();
    for written in 0..count {
        let mut stored = StoreContents::default();
        adopt(&mut stored, chain_with_a_past(), written);
        adopt(&mut stored, chain_with_a_past(), usize::MAX);
        assert_eq!(stored, whole, "after {written} writes");
    }
}

#[test]
fn a_restart_of_a_surviving_store_replaces_its_validators_and_skips_other_branches() {
    let mut before = chain_with_a_past();
    before.records.truncate(1);
    let mut stored = adopted(before).stored;
    assert!(stored.nodes.contains_key(&label(FORMER)));

    let mut surviving = chain_with_a_past();
    let of_other_branch = EpochRecord {
        number: Epoch(5),
        ..surviving.records[2].record.clone()
    };
    let of_other_branch = of_other_branch.sign(&surviving.chain, &key(99));
    surviving.records.insert(0, of_other_branch);
    adopt(&mut stored, surviving, usize::MAX);

    assert_eq!(stored, adopted(chain_with_a_past()).stored);
}
