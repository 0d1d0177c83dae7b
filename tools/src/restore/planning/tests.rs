mod search;

use super::*;
use crate::{
    keys::KeyPasswordArgs,
    restore::{report::RestoreReport, sources::HistorySources},
    snapshot::{
        disk,
        tests::{HIGH_ORIGIN, Workdir},
    },
};

/// Returns the disk of a node outside the site.
async fn disk_in(place: &Workdir) -> SurvivingDisk {
    let state = disk::inspect(&place.path("node"), &KeyPasswordArgs::default()).await;
    SurvivingDisk {
        label_or_path: "node1".to_owned(),
        belongs_to_restored_site: false,
        flaw: None,
        state: state.unwrap(),
    }
}

#[tokio::test]
async fn a_restart_takes_the_chosen_epoch_unless_it_is_used_or_too_high() {
    let place = Workdir::above(HIGH_ORIGIN, 3);
    let disk = disk_in(&place).await;
    let end = disk.position().clone();
    let base = end.next_block_epoch.0;

    let epoch_of = |new_epoch| {
        let mut survey = RestoreSurvey {
            disks: vec![disk.clone()],
            ..RestoreSurvey::default()
        };
        let args = RestoreArgs {
            restart_from_height: Some(end.height.0),
            new_epoch: Some(new_epoch),
            ..RestoreArgs::default()
        };
        let plan = make(&mut survey, &args).map_err(|error| error.to_string());
        plan.map(|plan| plan.new_epoch)
    };

    let (lowest, highest) = (base + 1, base + MAX_EPOCH_STEP);
    for allowed in [lowest, highest] {
        assert_eq!(epoch_of(allowed), Ok(Some(Epoch(allowed))));
    }
    for refused in [lowest - 1, highest + 1] {
        let expected = format!("--epoch {refused}: expected a number from {lowest} to {highest}");
        assert_eq!(epoch_of(refused), Err(expected));
    }

    // Another copy of the chain shows a later epoch than the base does.
    let mut plan = RestorePlan::new(RestoreProcedure::Restart, end.clone());
    let seen = Epoch(base + 5);
    plan.choose_epoch(seen, seen).unwrap_err();
    plan.choose_epoch(Epoch(base + 6), seen).unwrap();
    assert_eq!(plan.new_epoch, Some(Epoch(base + 6)));
}

#[tokio::test]
async fn without_a_new_restart_only_the_epoch_of_a_repeated_one_is_accepted() {
    let place = Workdir::above(HIGH_ORIGIN, 3);
    let end = disk_in(&place).await.position().clone();
    let restart = EarlierChainRestart {
        created_timeline: Epoch(100),
        restarted_from_height: end.height,
    };
    let mut plan = RestorePlan::new(RestoreProcedure::Start, end);

    let UsageError(refusal) = plan.choose_epoch(Epoch(100), Epoch(0)).unwrap_err();
    assert!(refusal.contains("needs no restart"), "{refusal}");

    plan.restart_to_finish = Some(restart);
    plan.choose_epoch(Epoch(100), Epoch(100)).unwrap();
    let UsageError(refusal) = plan.choose_epoch(Epoch(200), Epoch(100)).unwrap_err();
    assert!(refusal.contains("use --timeline 100"), "{refusal}");
    assert_eq!(plan.new_epoch, None);
}

#[tokio::test]
async fn blocks_below_a_nonzero_genesis_height_are_neither_restartable_nor_reported_as_missing() {
    let place = Workdir::above(HIGH_ORIGIN, 3);
    let disk = disk_in(&place).await;
    let best = disk.position().clone();
    let mut survey = RestoreSurvey {
        disks: vec![disk],
        ..RestoreSurvey::default()
    };

    let below = Height(HIGH_ORIGIN.height().0 - 1);
    let refusal = restart_from(&mut survey, &best, below).err().unwrap();
    let text = refusal.to_string();
    assert!(
        text.contains(&format!("begins at block {HIGH_ORIGIN}")),
        "{text}"
    );

    let lacks_history = |survey: &mut RestoreSurvey| {
        let plan = restart_from(survey, &best, best.height).unwrap();
        let history = HistorySources::of(survey, &plan);
        RestoreReport::new(survey, &plan, &history, Vec::new())
            .text()
            .contains("History")
    };
    assert!(!lacks_history(&mut survey));
    survey.disks[0].state.held_blocks.oldest_block_height = HIGH_ORIGIN.first_block().next();
    assert!(lacks_history(&mut survey));
}
