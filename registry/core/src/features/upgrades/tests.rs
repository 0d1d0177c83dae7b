//! Upgrades of a small network: the whole core, nodes that run good and bad releases, and a runtime that does what the
//! plan asks for.

mod network;
mod setting;

use axolotl_common::{
    Height, NodeId,
    registry_api::{CodedNotice, GovernanceProposalState},
};
use proptest::prelude::*;

use self::network::{NEXT_FORK, Network};
use super::{types::UpgradeDecision, *};
use crate::types::{call::CallError, refusal::CallRefusal};

/// Steps in which an upgrade of four nodes, or its return, must end.
const LONG: usize = 400;

fn code(refused: Result<String, CallError>) -> String {
    match refused {
        Ok(code) => code,
        Err(CallError::Refused(refusal)) => refusal.code().to_owned(),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn nodes_are_upgraded_one_at_a_time_and_the_leader_last() {
    let mut network = Network::new(4);
    assert_eq!(code(network.upgrade("good", false)), "upgrade_started");
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Completed)
    });
    let expected = [4_u64, 3, 2, 1].map(|node| (node, Some("good".to_owned())));
    assert_eq!(network.restarts, expected);
    assert_eq!(network.least_voting, 3);
    let shown = network.status().latest_upgrade.unwrap();
    assert_eq!(
        (
            shown.upgraded_count,
            shown.managed_node_count,
            shown.node_being_upgraded
        ),
        (4, 4, None)
    );
    // The next upgrade goes back to this one if it fails.
    network.restarts.clear();
    network.upgrade("crashes", false).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::RolledBack)
    });
    let back = ["crashes", "good"].map(|release| (4_u64, Some(release.to_owned())));
    assert_eq!(network.restarts, back);
}

#[test]
fn a_bad_release_is_rolled_back_at_the_first_node() {
    let table = [
        ("crashes", "release_crashed"),
        ("missing", "release_crashed"),
        ("hangs", "release_hangs"),
        ("mute", "release_not_voting"),
        ("foreign", "release_incompatible"),
    ];
    for (release, fault) in table {
        let mut network = Network::new(4);
        network.upgrade(release, false).unwrap();
        network.run(LONG, |network| {
            network.phase() == Some(UpgradePhase::RolledBack)
        });
        let expected = [(4_u64, Some(release.to_owned())), (4, None)];
        assert_eq!(network.restarts, expected, "{release}");
        assert_eq!(network.least_voting, 3, "{release}");
        let shown = network.status().latest_upgrade.unwrap();
        assert_eq!(
            shown.rollback_or_halt_reason.unwrap().code,
            fault,
            "{release}"
        );
    }
}

#[test]
fn a_release_is_not_blamed_while_other_validators_fail_unnoticed() {
    let mut network = Network::new(4);
    network.upgrade("good", false).unwrap();
    network.run(LONG, |network| {
        !network.restarts.is_empty() && network.voting() == 4
    });

    network.silence(2);
    network.silence(3);
    // 13 s: past the turn's deadline, and before the silence is noticed.
    for _ in 0..52 {
        network.pass();
    }

    assert_eq!(network.phase(), Some(UpgradePhase::Upgrading));
    assert_eq!(network.restarts, [(4, Some("good".to_owned()))]);
}

#[test]
fn a_fork_prevents_rollback_to_a_release_that_lacks_it() {
    let mut network = Network::new(4);
    assert_eq!(code(network.activate(100_000)), "fork_unknown");
    network.upgrade("good", false).unwrap();
    network.run(LONG, Network::knows_next_fork);
    // The last node must still vote for a while.
    network.change(UpgradeDecision::Pause).unwrap();
    assert_eq!(code(network.activate(1)), "fork_too_soon");
    assert_eq!(code(network.activate(100_000)), "epoch_signed");
    assert_eq!(code(network.change(UpgradeDecision::Abort)), "fork_between");
    network.carry();
    assert_eq!(code(network.change(UpgradeDecision::Abort)), "fork_between");
    assert_eq!(code(network.activate(200_000)), "fork_refused");
    let next = network.status().forks.unwrap().next_activation.unwrap();
    assert_eq!((next.fork, next.height), (NEXT_FORK, Height(100_000)));
    network.change(UpgradeDecision::Resume).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Completed)
    });
    // An older release does not pass any more.
    network.upgrade("old", false).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::RolledBack)
    });
    let fault = network
        .status()
        .latest_upgrade
        .unwrap()
        .rollback_or_halt_reason
        .unwrap();
    assert_eq!(fault.code, "release_incompatible");
}

#[test]
fn a_parameter_change_needs_a_supporting_release_and_prevents_rollback() {
    let mut network = Network::new(4);
    network.restart_registry_beside_old_nodes();
    let (gas, signed) = (Some(30_000_000), "epoch_signed");
    assert_eq!(code(network.set_gas_limit(gas, None)), "params_unknown");
    network.upgrade("good", false).unwrap();
    network.run(LONG, Network::knows_next_fork);
    network.change(UpgradeDecision::Pause).unwrap();
    assert_eq!(code(network.set_gas_limit(gas, Some(1))), "params_too_soon");
    assert_eq!(code(network.set_gas_limit(Some(1), None)), "params_refused");
    assert_eq!(code(network.set_gas_limit(None, None)), "params_refused");
    assert_eq!(code(network.set_gas_limit(gas, None)), signed);
    assert_eq!(
        code(network.change(UpgradeDecision::Abort)),
        "params_between"
    );
    assert_eq!(code(network.set_gas_limit(None, None)), signed);
    network.carry();
    let first = network.status().params.unwrap().params_in_force;
    assert_ne!(Some(first.gas_limit), gas);

    assert_eq!(code(network.set_gas_limit(gas, Some(100_000))), signed);
    network.carry();
    assert_eq!(
        network
            .status()
            .params
            .unwrap()
            .scheduled_params
            .unwrap()
            .activation_height,
        Height(100_000)
    );
    assert_eq!(code(network.set_gas_limit(None, None)), signed);
    network.carry();
    assert_eq!(code(network.set_gas_limit(gas, None)), signed);
    network.carry();
    network.restart_registry();
    let params = network.status().params.unwrap();
    assert_eq!(
        (
            Some(params.params_in_force.gas_limit),
            params.scheduled_params
        ),
        (gas, None)
    );
    assert_eq!(params.warnings[0].code, "slow_blocks");
    assert_eq!(
        code(network.change(UpgradeDecision::Abort)),
        "params_between"
    );
}

#[test]
fn a_pending_parameter_change_blocks_no_upgrade_and_a_late_withdrawal_becomes_a_cancellation() {
    use axolotl_common::ParamsChange;
    let mut network = Network::new(4);
    network.upgrade("good", false).unwrap();
    network.run(LONG, Network::knows_next_fork);
    network
        .set_gas_limit(Some(30_000_000), Some(100_000))
        .unwrap();
    let first = network
        .status()
        .params
        .unwrap()
        .pending_record
        .unwrap()
        .epoch;
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Completed)
    });
    assert_eq!(network.status().planned_work, []);

    network.set_gas_limit(None, None).unwrap();
    network.carry_epoch(first);
    network.pass();
    let params = network.status().params.unwrap();
    assert!(params.scheduled_params.is_some());
    assert_eq!(params.pending_record.unwrap().change, ParamsChange::Cancel);
}

#[test]
fn a_record_that_cancels_a_fork_expires_at_the_activation_height() {
    let mut network = Network::new(4);
    network.upgrade("good", false).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Completed)
    });
    let height = Height(network.status().height.0 + 500);
    assert_eq!(code(network.activate(height.0)), "epoch_signed");
    network.carry();
    assert_eq!(network.cancel(), Some(height));
}

#[test]
fn a_restarted_registry_continues_the_upgrade() {
    for restart_at in (1..60).step_by(7) {
        let mut network = Network::new(4);
        network.upgrade("good", false).unwrap();
        for _ in 0..restart_at {
            network.pass();
        }
        network.restart_registry();
        network.run(LONG, |network| {
            network.phase() == Some(UpgradePhase::Completed)
        });
        let mut nodes: Vec<u64> = network.restarts.iter().map(|(node, _)| *node).collect();
        nodes.dedup();
        assert_eq!(nodes, [4, 3, 2, 1], "restarted after {restart_at} steps");
        assert_eq!(network.least_voting, 3);
    }
}

/// It does not know yet who votes.
#[test]
fn a_restarted_registry_waits_for_heartbeats_before_it_upgrades_a_node() {
    let mut network = Network::new(4);
    network.upgrade("good", false).unwrap();
    network.crash(2);
    network.restart_registry();
    for _ in 0..3 {
        network.act();
    }
    let restarted = &network.restarts;
    assert!(
        restarted.iter().all(|(node, _)| *node == 2),
        "{restarted:?}"
    );
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Completed)
    });
}

#[test]
fn an_operator_can_pause_resume_and_abort_an_upgrade() {
    let mut network = Network::new(4);
    assert_eq!(code(network.change(UpgradeDecision::Pause)), "no_upgrade");
    network.upgrade("good", false).unwrap();
    network.run(LONG, |network| network.restarts.len() == 2);
    assert_eq!(code(network.upgrade("other", false)), "upgrade_under_way");
    network.change(UpgradeDecision::Pause).unwrap();
    for _ in 0..100 {
        network.pass();
    }
    let shown = network.status().latest_upgrade.unwrap();
    assert_eq!(
        (shown.upgraded_count, shown.node_being_upgraded),
        (2, None),
        "the turn was ended"
    );
    network.change(UpgradeDecision::Resume).unwrap();
    network.run(LONG, |network| network.restarts.len() == 3);
    network.change(UpgradeDecision::Abort).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::RolledBack)
    });
    assert!(network.releases().iter().all(Option::is_none));
    assert_eq!(network.least_voting, 3);
    assert_eq!(code(network.change(UpgradeDecision::Abort)), "no_upgrade");
}

#[test]
fn a_chain_of_three_validators_is_upgraded_only_if_the_operator_allows_it_to_halt() {
    let mut network = Network::new(3);
    let refused = network.upgrade("good", false);
    let stops = |error: &CallError| {
        matches!(
            error,
            CallError::Refused(CallRefusal::UpgradeStopsChain { .. })
        )
    };
    assert!(refused.is_err_and(|error| stops(&error)));
    network.upgrade("good", true).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Completed)
    });
    assert_eq!((network.restarts.len(), network.least_voting), (3, 2));
}

/// Nobody else is heard then: the registry does not take itself for cut off.
#[test]
fn the_only_validator_is_rolled_back_if_its_release_hangs() {
    let mut network = Network::new(1);
    network.upgrade("hangs", true).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::RolledBack)
    });
    assert_eq!(network.voting(), 1);
}

#[test]
fn a_node_whose_data_was_converted_is_not_rolled_back() {
    let mut network = Network::new(4);
    network.upgrade("converts", false).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Halted)
    });
    assert_eq!(network.restarts, [(4_u64, Some("converts".to_owned()))]);
    let shown = network.status().latest_upgrade.unwrap();
    assert_eq!(
        shown.rollback_or_halt_reason.unwrap().code,
        "data_converted"
    );
    assert_eq!(code(network.change(UpgradeDecision::Abort)), "no_way_back");
}

#[test]
fn the_release_of_a_halted_upgrade_is_not_taken_for_the_way_back() {
    let mut network = Network::new(4);
    network.upgrade("converts", false).unwrap();
    let of_first_release = network.rollback_supports();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Halted)
    });

    network.upgrade("good", true).unwrap();
    assert_eq!(network.rollback_supports(), of_first_release);
}

#[test]
fn a_node_whose_process_cannot_be_killed_for_its_upgrade_is_replaced() {
    let mut network = Network::new(4);
    network.undying = Some(4);
    network.upgrade("good", false).unwrap();
    network.run(LONG, |network| network.restarts == [(5, None)]);
}

#[test]
fn a_parameter_change_is_shown_as_in_force_only_once_every_node_has_it() {
    let mut network = Network::new(4);
    network.upgrade("good", false).unwrap();
    network.run(LONG, |network| {
        network.phase() == Some(UpgradePhase::Completed)
    });
    network.set_gas_limit(Some(30_000_000), None).unwrap();
    for (slow, state) in [
        (Some(1), GovernanceProposalState::Approved),
        (None, GovernanceProposalState::InForce),
    ] {
        network.slow = slow;
        network.carry();
        network.pass();
        let status = network.status();
        assert_eq!(
            (
                status.governance_proposals[0].state,
                status.healing_readiness.nodes_behind_on_epoch
            ),
            (state, Vec::from_iter(slow.map(NodeId::numbered)))
        );
    }
}

#[test]
fn a_full_disk_is_still_named_as_the_cause_of_a_halt_after_the_nodes_go_silent() {
    let mut network = Network::new(4);
    network.free_bytes = Some(0);
    network.pass();
    network.free_bytes = Some(1 << 33);
    network.silence(3);
    network.silence(4);
    (0..100).for_each(|_| network.pass());
    let status = network.status();
    let advice = status
        .healing_readiness
        .chain_halt
        .unwrap()
        .advice
        .unwrap()
        .message;
    assert!(
        advice.starts_with("the disk of node3 and node4 is full"),
        "{advice}"
    );
    assert!(
        status
            .warnings
            .iter()
            .any(|warning| warning.code == "disk_nearly_full")
    );
    assert!(
        status.nodes[&NodeId::numbered(3)]
            .state_explanation
            .as_ref()
            .unwrap()
            .contains("last report: 0 MB free")
    );
}

#[test]
fn a_restarted_registry_shows_nodes_as_never_seen() {
    let mut network = Network::new(4);
    network.restart_registry();
    assert_eq!(
        network.status().nodes[&NodeId::numbered(1)].last_heartbeat_at,
        "1970-01-01T00:00:00Z"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    /// The network itself checks at each stop that the others are a quorum, and that no other node is away by choice.
    #[test]
    fn under_random_crashes_an_upgrade_keeps_a_quorum_and_terminates(
        n in 4..=7u64,
        release in prop::sample::select(vec!["good", "crashes", "hangs", "mute"]),
        // Each node crashes once at most: more would be a crash loop, which costs the seat.
        crashes in prop::collection::btree_map(1..=7u64, 1..200usize, 0..3),
    ) {
        let mut network = Network::new(n);
        network.upgrade(release, false).unwrap();
        for step in 0..LONG {
            for (node, _) in crashes.iter().filter(|(_, at)| **at == step) {
                network.crash(*node);
            }
            network.pass();
        }
        let ends = |network: &Network| {
            let phase = network.phase();
            let is_over = phase.is_some_and(|phase| !phase.is_active());
            is_over && network.voting() == n as usize
        };
        network.run(2 * LONG, ends);
        let releases = network.releases();
        prop_assert!(releases.iter().all(|one| one == &releases[0]), "{:?}", releases);
        prop_assert!(release == "good" || releases[0].is_none(), "{:?}", releases);
    }
}
