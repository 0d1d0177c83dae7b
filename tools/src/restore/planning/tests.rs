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

#[tokio::test]
async fn blocks_below_a_nonzero_genesis_height_are_neither_restartable_nor_reported_as_missing() {
    let place = Workdir::above(HIGH_ORIGIN, 3);
    let state = disk::inspect(&place.path("node"), &KeyPasswordArgs::default()).await;
    let disk = SurvivingDisk {
        label_or_path: "node1".to_owned(),
        belongs_to_restored_site: false,
        flaw: None,
        state: state.unwrap(),
    };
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
