use axolotl_common::registry_api::{ArchivedBlock, BackupArchiveIdentity};

use super::*;

const MAX_LAG: Duration = Duration::from_secs(30);
const HEAD: Height = Height(9);

fn at(second: u64) -> ClockReadings {
    ClockReadings {
        monotonic_now: Now::from_secs(second),
        wall_ms: second * 1_000,
    }
}

fn block(height: u64, timestamp: u64, at_head: bool) -> ArchiverReport {
    let height = Height(height);
    ArchiverReport {
        newest_restorable_block: Some(ArchivedBlock {
            height,
            timestamp,
            was_head_of_source_node: at_head,
        }),
        ..Default::default()
    }
}

#[test]
fn lag_is_the_time_since_the_archive_was_last_complete() {
    let mut archive = ArchiveLag::default();
    assert_eq!(archive.shown(at(99).monotonic_now), None);
    assert_eq!(archive.warning(MAX_LAG, at(99).monotonic_now), None);
    for (case, second, report, lag) in [
        ("the start", 100, None, 0),
        ("no report", 131, None, 31),
        ("the first base", 140, Some(ArchiverReport::default()), 40),
        ("an old block", 150, Some(block(2, 50, false)), 100),
        ("catching up", 160, Some(block(5, 130, false)), 30),
        ("a stale source", 170, Some(block(5, 130, true)), 40),
        ("stale heartbeats", 175, Some(block(9, 140, false)), 35),
        ("an idle chain", 180, Some(block(9, 140, true)), 0),
        ("a dead archiver", 300, None, 120),
        ("a clock ahead", 310, Some(block(10, u64::MAX, false)), 0),
        ("dead again", 350, None, 40),
        ("a stall ahead", 360, Some(block(10, u64::MAX, false)), 50),
    ] {
        let now = at(second).monotonic_now;
        archive.start(now);
        if let Some(report) = report {
            archive.report(at(second), HEAD, report);
        }
        assert_eq!(archive.shown(now).unwrap().lag_seconds, lag, "{case}");
        assert_eq!(archive.warning(MAX_LAG, now).is_some(), lag > 30, "{case}");
    }
}

#[test]
fn a_lasting_archiver_failure_causes_a_warning_even_while_blocks_are_archived() {
    let mut archive = ArchiveLag::default();
    for (second, cause, warns) in [
        (0, Some("down"), false),
        (31, Some("full"), true),
        (32, None, false),
        (33, Some("full"), false),
    ] {
        let cause = cause.map(str::to_owned);
        let report = ArchiverReport {
            archive_end: None,
            current_error: cause.clone(),
            ..block(9, 0, true)
        };
        archive.report(at(second), HEAD, report);
        let expected = warns.then_some(BackupWarning::BackupLagging {
            height: Some(HEAD),
            lag_seconds: 0,
            cause,
        });
        assert_eq!(archive.warning(MAX_LAG, at(second).monotonic_now), expected);
    }
}

#[test]
fn losing_archived_blocks_lowers_the_restorable_height_and_warns_at_once() {
    let failed = |lost_from: Option<u64>| ArchiverReport {
        current_error: Some("cause".to_owned()),
        first_unrestorable_block: lost_from.map(Height),
        ..Default::default()
    };
    let mut archive = ArchiveLag::default();
    for (case, report, height, warns) in [
        ("the first base", ArchiverReport::default(), None, false),
        ("it has never worked", failed(None), None, true),
        ("it works", block(9, 0, true), Some(9), false),
        ("a short outage", failed(None), Some(9), false),
        ("a damaged segment", failed(Some(7)), Some(6), true),
        ("repaired", block(9, 0, true), Some(9), false),
        ("vanished", failed(Some(0)), None, true),
    ] {
        archive.report(at(0), HEAD, report);
        assert_eq!(
            archive
                .shown(at(0).monotonic_now)
                .unwrap()
                .newest_restorable_height,
            height.map(Height),
            "{case}"
        );
        assert_eq!(
            archive.warning(MAX_LAG, at(0).monotonic_now).is_some(),
            warns,
            "{case}"
        );
    }
}

#[test]
fn a_chain_branch_marked_as_abandoned_warns_until_the_same_archive_drops_the_mark() {
    let timeline = Epoch(512);
    let about = |place: u8, disowned_timeline: Option<Epoch>| ArchiverReport {
        archive_identity: Some(BackupArchiveIdentity {
            location_hash: Hash([place; 32]),
            encryption_key_fingerprint: Hash([0; 32]),
            is_archiver_supervised: false,
        }),
        disowned_timeline,
        ..block(9, 0, true)
    };

    let mut archive = ArchiveLag::default();
    for (case, report, warns) in [
        ("no mark", about(1, None), false),
        ("marked", about(1, Some(timeline)), true),
        ("the archiver restarts", ArchiverReport::default(), true),
        ("a second archive", about(2, None), true),
        ("the mark is deleted", about(1, None), false),
    ] {
        archive.report(at(0), HEAD, report);
        let expected = warns.then_some(BackupWarning::TimelineDisowned { timeline });
        assert_eq!(
            archive.warning(MAX_LAG, at(0).monotonic_now),
            expected,
            "{case}"
        );
    }
}

#[test]
fn missing_old_history_warns_until_a_report_on_the_archive_drops_it_and_is_no_lag() {
    let about = |old_history_gap| ArchiverReport {
        archive_identity: Some(BackupArchiveIdentity {
            location_hash: Hash([1; 32]),
            encryption_key_fingerprint: Hash([0; 32]),
            is_archiver_supervised: true,
        }),
        old_history_gap,
        ..block(9, 0, true)
    };
    let gap = |cause: Option<&str>| {
        about(Some(OldHistoryGap {
            missing_blocks: 7,
            cause: cause.map(str::to_owned),
        }))
    };

    let mut archive = ArchiveLag::default();
    for (report, expected) in [
        (gap(None), Some("backup_storing_old_history")),
        (gap(Some("no source")), Some("backup_lacks_old_history")),
        (ArchiverReport::default(), Some("backup_lacks_old_history")),
        (about(None), None),
    ] {
        archive.report(at(0), HEAD, report);
        assert_eq!(archive.old_history_warning().map(<&str>::from), expected);
        assert_eq!(archive.warning(MAX_LAG, at(0).monotonic_now), None);
    }
}
