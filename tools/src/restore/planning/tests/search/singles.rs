//! Plans from a directory in which two sites have left single backups.

use axolotl_archive::TimelineId;

use super::*;
use crate::restore::report::RestoreReport;

/// The chain was restarted from block 3 as timeline 64, and is at block 8 in epoch 66. The old site
/// has then gone on to block 30, and taken the last backup.
fn two_sites() -> (RestoreSurvey, TimelineId) {
    let original = |height: usize| ChainCopy {
        timelines: TimelineAncestry::default(),
        deciders: vec![Epoch(0); height + 1],
        oldest: 1,
        epoch: Epoch(0),
    };
    let timeline = Timeline {
        first_epoch: Epoch(64),
        first_record_hash: Hash([64; 32]),
        first_height: Height(4),
        adopted_block_hash: None,
    };
    let restored = ChainCopy {
        timelines: TimelineAncestry(vec![timeline]),
        deciders: [vec![Epoch(0); 4], vec![Epoch(64); 5]].concat(),
        oldest: 4,
        epoch: Epoch(66),
    };

    let copies = [original(3), restored, original(30)];
    let named = copies.iter().enumerate();
    let disks = named.map(|(index, copy)| copy.disk(format!("share/{index}/file"), false));
    let survey = RestoreSurvey {
        backup: Some(directory_of(disks.collect())),
        ..RestoreSurvey::default()
    };
    (survey, timeline.into())
}

/// Returns the timeline and height of the last block, the oldest block, and the new epoch.
fn planned(
    survey: &mut RestoreSurvey,
    timeline: Option<&str>,
    height: Option<u64>,
) -> anyhow::Result<[u64; 4]> {
    let args = RestoreArgs {
        restart_from_timeline: timeline.map(|name| name.parse().unwrap()),
        restart_from_height: height,
        ..RestoreArgs::default()
    };
    let plan = planning::make(survey, &args)?;
    let end = &plan.last_kept_block;
    Ok([
        end.timelines.current().first_epoch.0,
        end.height.0,
        HistorySources::of(survey, &plan).oldest_block().0,
        plan.new_epoch.unwrap().0,
    ])
}

#[test]
fn the_latest_timeline_is_restored_unless_flags_choose_another_backup() {
    let (mut survey, _) = two_sites();
    for (timeline, height, expected) in [
        (None, None, [64, 8, 1, 130]),
        (Some("0"), None, [0, 30, 1, 130]),
        (Some("64"), Some(3), [0, 3, 1, 130]),
    ] {
        let outcome = planned(&mut survey, timeline, height);
        assert_eq!(outcome.unwrap(), expected, "{timeline:?}, {height:?}");
    }

    // The backup of block 8 is of the other timeline.
    let refusal = planned(&mut survey, Some("0"), Some(8)).unwrap_err();
    assert!(refusal.to_string().contains("--height 3"), "{refusal}");
}

#[test]
fn a_disowned_timeline_is_restored_only_by_name_and_keeps_its_numbers() {
    let (mut survey, timeline) = two_sites();
    let backup = survey.backup.as_mut().unwrap();
    backup.disowned_timelines.insert(timeline);

    assert_eq!(planned(&mut survey, None, None).unwrap(), [0, 30, 1, 130]);
    let named = planned(&mut survey, Some("64"), None);
    assert_eq!(named.unwrap(), [64, 8, 1, 130]);
}

#[test]
fn the_plan_lists_every_single_backup() {
    let (mut survey, _) = two_sites();
    let plan = planning::make(&mut survey, &RestoreArgs::default()).unwrap();
    let history = HistorySources::of(&survey, &plan);
    let report = RestoreReport::new(&survey, &plan, &history, Vec::new());

    let report = serde_json::to_value(report).unwrap();
    let rows = report["found"].as_array().unwrap().iter();
    let found: Vec<String> = rows
        .map(|row| format!("{} {} {}", row["source"], row["timeline"], row["height"]))
        .collect();
    assert_eq!(
        found,
        [r#""share/1" 64 8"#, r#""share/2" 0 30"#, r#""share/0" 0 3"#]
    );
}
