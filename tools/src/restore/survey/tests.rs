use super::*;
use crate::{
    keys::KeyPasswordArgs,
    restore::report::Report,
    snapshot::tests::{HIGH_ORIGIN, Place},
};

#[tokio::test]
async fn a_restart_counts_history_and_targets_from_the_origin() {
    let place = Place::above(HIGH_ORIGIN, 3);
    let state = disk::inspect(&place.path("node"), &KeyPasswordArgs::default()).await;
    let disk = Disk {
        name: "node1".to_owned(),
        is_in_site: false,
        flaw: None,
        state: state.unwrap(),
    };
    let best = disk.position().clone();
    let mut survey = Survey {
        backup: None,
        disks: vec![disk],
        forked: Vec::new(),
        unreadable: Vec::new(),
        registry: None,
        stores: Vec::new(),
        suspects_liars: false,
    };
    let below = Height(HIGH_ORIGIN.height().0 - 1);
    let text = survey.restart(&best, below).err().unwrap().to_string();
    assert!(
        text.contains(&format!("begins at block {HIGH_ORIGIN}")),
        "{text}"
    );

    let lacks_history = |survey: &mut Survey| {
        let plan = survey.restart(&best, best.height).unwrap();
        Report::new(survey, &plan, Vec::new())
            .text()
            .contains("History")
    };
    assert!(!lacks_history(&mut survey));
    survey.disks[0].state.holdings.oldest_block = HIGH_ORIGIN.first_block().next();
    assert!(lacks_history(&mut survey));
}
