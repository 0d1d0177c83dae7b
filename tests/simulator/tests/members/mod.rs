//! Members whose nodes are started by hand: see `sim/members.rs`.

use crate::{quorum_loss::run_all, sim::members};

#[test]
fn an_organisation_that_passes_its_health_check_has_a_voting_validator_and_a_working_standby() {
    let (runs, tally) = run_all(60, members::random_outages);
    println!("{tally:?}");
    assert!(tally.get("spare took over") >= Some(&runs), "{tally:?}");

    // A few runs need not draw every cause.
    let has_full_disks = tally.contains_key("exit on a full disk");
    assert!(runs < 20 || has_full_disks, "{tally:?}");
}

#[test]
fn a_validator_that_was_replaced_during_an_outage_takes_its_seat_back_without_a_restart() {
    let (runs, tally) = run_all(2, members::lost_peers);
    assert_eq!(tally.get("spare took over"), Some(&(2 * runs)), "{tally:?}");
}

#[test]
fn a_replacement_validator_that_loses_its_peers_is_itself_replaced_by_a_connected_standby() {
    let (runs, tally) = run_all(1, members::successor_cut_off);
    assert_eq!(tally.get("spare took over"), Some(&(3 * runs)), "{tally:?}");
}

#[test]
fn a_node_that_reaches_only_its_owners_validator_is_no_spare() {
    run_all(2, members::spare_behind_its_validator);
}

#[test]
fn a_validator_on_a_full_disk_is_reported_and_replaced_whichever_write_fails() {
    for has_room_to_start in [false, true] {
        let (runs, tally) = run_all(8, |seed| members::full_disk(seed, has_room_to_start));
        assert_eq!(tally.get("spare took over"), Some(&(2 * runs)), "{tally:?}");
    }
}

#[test]
fn a_validator_that_lost_votes_and_then_its_seat_becomes_a_spare() {
    let (runs, tally) = run_all(3, members::reverted_disk);
    assert!(tally.get("fit again") >= Some(&runs), "{tally:?}");
}
