//! Old copies: validators that return after they were barred, and a site behind its archive.

use axolotl_common::{
    ApprovableDecision, Approval, Epoch, Frontier, Height, OfflineKeys,
    registry_api::{
        ArchiverReport, BackupArchiveEnd, DisownTimelineRequest, FrontierRequest, FrontierResponse,
        Heartbeat,
    },
};
use serde_json::json;

use super::{
    cluster::disk,
    hand_started::{Site, label},
    owners::{node, owned_settings},
    *,
};
use crate::types::{node::DepartureKind, refusal::RecoveryRefusal};

const BACK: &str = "former_validator_back";
/// The timeline of a restore elsewhere.
const LATER: Epoch = Epoch(512);

fn warning(site: &mut Site<'_>, code: &str) -> Option<Notice> {
    let mut warnings = site.status().warnings.into_iter();
    warnings.find(|warning| warning.code == code)
}

fn signed(node: u8, counter: u64) -> VerifiedCaller {
    VerifiedCaller {
        key: key(node).public(),
        request_counter: counter,
    }
}

/// Returns a site in epoch 1, in which node5 has the seat of node4, and node4 is switched off.
pub(super) fn after_a_replacement(disk: &mut Disk) -> Site<'_> {
    let mut site = Site::start(disk, ClusterRules::for_validators(4), &[1, 2, 3, 4, 5]);
    let members = [1, 2, 3, 5].map(node).to_vec();
    site.input(|core, at| {
        core.reconciler()
            .propose_members(at, members, SeatChange::Renumbered)
    });

    site.running.remove(&4);
    site.epoch = 1;
    site.pass(5);
    assert_eq!(site.status().epoch, Epoch(1));
    site
}

fn bar(site: &mut Site<'_>, node: u8) {
    site.input(|core, at| {
        core.admin()
            .set_standing(at, &label(node), SeatApproval::Revoked)
    })
    .unwrap();
    site.input(|core, at| core.admin().leave(at, &label(node), DepartureKind::Delete))
        .unwrap();
}

/// Sends a heartbeat in the name of node4; returns whether it is accepted.
fn beat(site: &mut Site<'_>, signed: VerifiedCaller, epoch: u64) -> bool {
    let beat = json!({
        "node_id": label(4), "incarnation": 1, "seq": signed.request_counter, "height": 1,
        "epoch": epoch, "tx_pool_size": 0, "peers": 0, "voting": true,
    });
    let beat: Heartbeat = serde_json::from_value(beat).unwrap();
    site.input(|core, at| core.nodes().heartbeat(at, signed, beat))
        .is_ok()
}

/// Asks for the frontier as a node in epoch 0.
fn ask(site: &mut Site<'_>, signed: VerifiedCaller) -> Result<FrontierResponse, CallRefusal> {
    let request = FrontierRequest {
        epoch: Epoch(0),
        starting_process_id: None,
    };
    site.input(|core, at| InputOutcome {
        effects: Vec::new(),
        answer: core.nodes().frontier(at.monotonic_now, signed, request),
    })
}

/// Above the counters that the site has used.
const FRESH: u64 = 1 << 40;

#[test]
fn a_banned_former_validator_is_reported_while_it_still_runs_in_its_old_epoch() {
    let mut disk = disk();
    let mut site = after_a_replacement(&mut disk);
    bar(&mut site, 4);

    assert!(!beat(&mut site, signed(4, FRESH), 1));
    assert_eq!(warning(&mut site, BACK), None, "it has seen its seat end");

    assert!(!beat(&mut site, signed(4, FRESH + 1), 0));
    let reported = warning(&mut site, BACK).unwrap();
    assert_eq!(reported.data, Some(json!({ "nodes": ["node4"] })));

    site.pass(30);
    assert!(warning(&mut site, BACK).is_some(), "it calls every 30 s");
    site.pass(15);
    assert_eq!(warning(&mut site, BACK), None, "it is switched off");
}

#[test]
fn unknown_keys_and_replayed_calls_raise_no_warning_about_a_former_validator() {
    let mut disk = disk();
    let mut site = after_a_replacement(&mut disk);

    // Not barred: its heartbeat is accepted, and only the copy of it is refused.
    assert!(beat(&mut site, signed(4, FRESH), 0));
    assert!(!beat(&mut site, signed(4, FRESH), 0));
    assert!(!beat(&mut site, signed(9, FRESH), 0));
    assert_eq!(
        ask(&mut site, signed(9, FRESH)),
        Err(CallRefusal::UnknownKey)
    );
    ask(&mut site, signed(1, FRESH)).unwrap();
    assert_eq!(warning(&mut site, BACK), None);

    ask(&mut site, signed(4, FRESH + 1)).unwrap();
    assert!(warning(&mut site, BACK).is_some());
    assert!(beat(&mut site, signed(4, FRESH + 2), 0));
    assert_eq!(warning(&mut site, BACK), None, "it is accepted again");

    ask(&mut site, signed(4, FRESH + 1)).unwrap();
    assert_eq!(warning(&mut site, BACK), None, "that was a replay");
}

#[test]
fn requests_for_the_chains_highest_proven_position_are_rate_limited_per_key() {
    let mut disk = disk();
    let mut site = after_a_replacement(&mut disk);

    let is_limited =
        (0..1_000).any(|_| ask(&mut site, signed(4, FRESH)) == Err(CallRefusal::TooMany));
    assert!(is_limited);
    ask(&mut site, signed(1, FRESH)).unwrap();
}

/// Lets the archiver report that the chain was restored elsewhere.
fn archive_moves_on(site: &mut Site<'_>) {
    let end = BackupArchiveEnd {
        certificate_timeline_start_epoch: Epoch(0),
        certificate_nearest_registry_epoch: None,
        frontier: Some(Frontier::new(LATER, Height(9)).with_timeline(LATER)),
        timelines: None,
        frontier_validators: Vec::new(),
        frontier_certificate: None,
        differs_from_nodes_at_height: None,
    };
    let progress = ArchiverReport {
        archive_end: Some(end),
        ..ArchiverReport::default()
    };
    site.input(|core, at| core.backups().report_archive_progress(at, progress));
    site.pass(5);
}

#[test]
fn a_deployment_is_reported_as_outdated_while_a_quorum_votes_on_a_superseded_chain_branch() {
    let mut disk = disk();
    let mut site = Site::start(&mut disk, ClusterRules::for_validators(4), &[1, 2, 3, 4, 5]);
    archive_moves_on(&mut site);
    assert!(warning(&mut site, "old_copy").is_some());

    site.reports.insert(5, json!({ "epoch": LATER }));
    site.pass(5);
    assert!(warning(&mut site, "old_copy").is_some());

    // Without the old validators, only the store is behind, and it can catch up from node5.
    site.running.retain(|node, _| *node == 5);
    site.pass(30);
    assert_eq!(warning(&mut site, "old_copy"), None);
}

#[test]
fn a_restarted_registry_holds_validators_back_until_it_has_read_its_archive() {
    let mut disk = disk();
    let mut rules = ClusterRules::for_validators(4);
    rules.backups.is_continuous = true;
    let mut site = Site::start(&mut disk, rules, &[1, 2, 3, 4]).restart_registry();
    assert!(
        ask(&mut site, signed(1, FRESH))
            .unwrap()
            .is_still_ordered_not_to_vote
    );

    let progress = ArchiverReport {
        archive_end: Some(serde_json::from_value(json!({ "timeline": 0 })).unwrap()),
        ..ArchiverReport::default()
    };
    site.input(|core, at| core.backups().report_archive_progress(at, progress));
    assert!(
        !ask(&mut site, signed(1, FRESH))
            .unwrap()
            .is_still_ordered_not_to_vote
    );
}

#[test]
fn disowning_without_an_archiver_leaves_no_report_whatever_the_verdict() {
    let mut disk = disk();
    let mut site = Site::start(&mut disk, ClusterRules::for_validators(4), &[1, 2, 3, 4]);
    for (timeline, is_accepted) in [(Epoch(256), false), (LATER, true)] {
        let request = DisownTimelineRequest {
            timeline,
            approvals: Vec::new(),
            backups_end_at: Some(Frontier::new(LATER, Height(9)).with_timeline(LATER)),
        };
        let verdict = site.input(|core, at| core.backups().disown(at, &request));
        assert_eq!(verdict.is_ok(), is_accepted);

        let reports = site.core().state().backup_archive_reports.clone();
        assert!(!reports.has_report());
        assert_eq!(reports.timeline_to_disown(), None);
    }
}

/// Checks which approvals by the keys 101 to 103 disown [`LATER`], and which force a recovery.
fn approvals_name_their_purpose(settings: CoreSettings) {
    let mut disk = disk();
    let mut site = Site::start_with(&mut disk, settings, &[1, 2, 3, 4]);
    archive_moves_on(&mut site);
    let chain = site.core().state().membership.chain().unwrap().clone();
    let reference = chain.genesis_document.chain();

    let disown = |epoch, timeline| ApprovableDecision::Disown {
        epoch_in_force: Epoch(epoch),
        disowned_timeline: timeline,
    };
    let loss = ApprovableDecision::DataLoss {
        lost_epoch: Epoch(0),
    };
    let table = [
        // Decision, signers, whether it disowns, whether it forces a recovery.
        (disown(0, Epoch(256)), 3, false, false),
        (disown(1, LATER), 3, false, false),
        (disown(0, LATER), 1, false, false),
        (disown(0, LATER), 3, true, false),
        (loss, 3, false, true),
    ];
    for (decision, signers, disowns, forces) in table {
        let approve = |signer: u8| Approval::new(&reference, &decision, &key(100 + signer));
        let approvals: Vec<Approval> = (1..=signers).map(approve).collect();

        let authorities = chain.authorities();
        let is_forced =
            authorities.accepts_loss(&reference, &chain.validators_in_force, &approvals);
        assert_eq!(is_forced, forces, "{decision:?}");

        let request = DisownTimelineRequest {
            timeline: LATER,
            approvals,
            backups_end_at: None,
        };
        match site.input(|core, at| core.backups().disown(at, &request)) {
            Ok(()) => assert!(disowns, "{decision:?}"),
            Err(CallError::Refused(CallRefusal::Recovery(
                why @ RecoveryRefusal::NotApproved { .. },
            ))) => {
                assert!(!disowns, "{decision:?}");
                assert!(why.to_string().contains("--epoch 0 --disown 512"), "{why}");
            }
            Err(other) => panic!("{decision:?}: {other:?}"),
        }
    }
}

#[test]
fn owner_approvals_to_abandon_a_chain_branch_cover_no_other_branch_and_no_forced_recovery() {
    approvals_name_their_purpose(owned_settings());
}

#[test]
fn offline_key_approvals_to_abandon_a_chain_branch_cover_no_other_branch_or_forced_recovery() {
    let offline = OfflineKeys {
        keys: (101..=103).map(|holder| key(holder).public()).collect(),
        threshold: 2,
    };
    let template = json!({ "config": chain_config(7), "axolotl": { "offlineKeys": offline } });

    approvals_name_their_purpose(CoreSettings {
        genesis_template: GenesisTemplate::parse(template.to_string().as_bytes()).unwrap(),
        ..settings()
    });
}
