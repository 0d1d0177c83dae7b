//! Validators that are signalled together and exit or start apart.

use super::{
    cluster::{Cluster, disk},
    *,
};
use crate::kernel::fleet::EXIT_TIMEOUT;

fn signal(cluster: &mut Cluster<'_>, index: usize) {
    let Instance {
        node,
        runtime_handle: token,
        ..
    } = cluster.machine[index].instance.clone();
    cluster.input(|core, at| {
        core.runtime().instance_changed(
            at,
            RuntimeChange::Signalled {
                node,
                runtime_handle: token,
            },
        )
    });
}

fn exit(cluster: &mut Cluster<'_>, index: usize) {
    let Instance {
        node,
        runtime_handle: token,
        ..
    } = cluster.machine[index].instance.clone();
    let exit = InstanceExit::Clean;
    cluster.input(|core, at| {
        core.runtime().instance_changed(
            at,
            RuntimeChange::Ended {
                node,
                runtime_handle: token,
                exit,
            },
        )
    });
}

fn plans_a_spawn(cluster: &mut Cluster<'_>) -> bool {
    let actions = cluster.input(|core, at| core.reconciler().plan(at)).actions;
    actions
        .iter()
        .any(|action| matches!(action, PlanAction::Spawn { .. }))
}

#[test]
fn validators_that_are_stopped_together_are_not_replaced() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    for index in 0..4 {
        signal(&mut cluster, index);
    }
    exit(&mut cluster, 3);
    cluster.without_the_last(None);
    assert!(!plans_a_spawn(&mut cluster), "three are still exiting");
    for index in 0..3 {
        exit(&mut cluster, index);
    }
    cluster.life.at.monotonic_now += 2 * EXIT_TIMEOUT;
    assert!(!plans_a_spawn(&mut cluster), "all are stopped");
}

#[test]
fn a_signalled_validator_is_replaced_without_further_delay_once_it_has_exited() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    signal(&mut cluster, 3);
    exit(&mut cluster, 3);
    // Docker may report the signal last.
    signal(&mut cluster, 3);
    cluster.without_the_last(None);
    assert!(plans_a_spawn(&mut cluster));
}

#[test]
fn an_ignored_signal_delays_a_replacement_only_until_the_timeout() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    signal(&mut cluster, 0);
    exit(&mut cluster, 3);
    cluster.without_the_last(None);
    assert!(!plans_a_spawn(&mut cluster));
    cluster.without_the_last(None);
    assert!(plans_a_spawn(&mut cluster));
}

#[test]
fn after_a_full_restart_the_last_validator_gets_a_grace_period_before_it_is_replaced() {
    let mut disk = disk();
    let mut cluster = Cluster::start(&mut disk);
    for index in 0..4 {
        exit(&mut cluster, index);
    }
    for index in 0..3 {
        let found = cluster.machine[index].clone();
        cluster.input(|core, at| {
            core.runtime()
                .instance_changed(at, RuntimeChange::Started(found))
        });
    }
    for seconds in [5, 10, 15, 20] {
        cluster.without_the_last(None);
        assert_eq!(
            plans_a_spawn(&mut cluster),
            seconds == 20,
            "after {seconds} s"
        );
    }
}
