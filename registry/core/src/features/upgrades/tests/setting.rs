//! Upgrades that a changed setting starts.

use super::{LONG, Network, UpgradeDecision, UpgradePhase};

fn declaring(n: u64) -> Network {
    let mut network = Network::new(n);
    network.declare("first", true);
    assert_eq!((network.phase(), network.proven()), (None, None));
    network
}

fn run_to(network: &mut Network, phase: UpgradePhase) {
    network.run(LONG, |network| network.phase() == Some(phase));
}

/// Returns the message of `release_differs`.
fn drift(network: &mut Network) -> Option<String> {
    let mut warnings = network.status().warnings.into_iter();
    let found = warnings.find(|warning| warning.code == "release_differs");
    found.map(|warning| warning.message)
}

#[test]
fn the_configured_release_is_rolled_out_once_even_if_an_outdated_registry_replica_takes_over() {
    let mut network = declaring(4);
    network.restart_registry();
    network.declare("good", true);
    assert_eq!(network.proven().as_deref(), Some("first"));
    run_to(&mut network, UpgradePhase::Completed);
    for (release, is_current) in [("first", false), ("good", true)] {
        network.restart_registry();
        network.declare(release, is_current);
        assert_eq!(network.phase(), Some(UpgradePhase::Completed));
    }
    assert_eq!((network.restarts.len(), network.least_voting), (4, 3));
    assert_eq!(drift(&mut network), None);
}

#[test]
fn a_bad_configured_release_is_rolled_back_to_the_previous_one_and_not_retried() {
    let mut network = declaring(4);
    network.declare("crashes", true);
    run_to(&mut network, UpgradePhase::RolledBack);
    let back = ["crashes", "first"].map(|release| (4_u64, Some(release.to_owned())));
    assert_eq!(network.restarts, back);
    network.restart_registry();
    network.declare("crashes", true);
    assert!(drift(&mut network).unwrap().contains("nodes run first"));

    // The nodes have this one already.
    network.declare("first", true);
    assert_eq!(network.phase(), Some(UpgradePhase::RolledBack));
    assert_eq!(drift(&mut network), None);
}

#[test]
fn a_configured_release_is_not_rolled_out_if_it_would_halt_the_chain_or_undo_a_manual_upgrade() {
    let mut network = declaring(3);
    network.declare("hangs", true);
    assert_eq!(network.phase(), None);
    assert!(drift(&mut network).unwrap().contains("--allow-stop"));
    network.upgrade("good", true).unwrap();
    run_to(&mut network, UpgradePhase::Completed);
    network.declare("hangs", true);
    assert!(drift(&mut network).unwrap().contains("by command"));
}

#[test]
fn a_configured_release_waits_for_an_unfinished_upgrade_and_does_not_resume_a_paused_one() {
    let mut network = declaring(4);
    network.upgrade("good", false).unwrap();
    network.change(UpgradeDecision::Pause).unwrap();
    for release in ["good", "crashes"] {
        network.declare(release, true);
        assert_eq!(network.phase(), Some(UpgradePhase::Paused));
    }
    network.change(UpgradeDecision::Resume).unwrap();
    run_to(&mut network, UpgradePhase::Completed);
    network.declare("crashes", true);
    assert_eq!(
        network
            .status()
            .latest_upgrade
            .unwrap()
            .target_program_or_image,
        "crashes"
    );
}
