//! A chain that continues another one, above 2^32.

use axolotl_common::registry_api::{BlockRetentionReport, Directive};

use super::{living::kept, *};
use crate::{
    cluster::Cluster,
    features::history::{expiry, full_copies, types::KeptStep},
    kernel::{handlers::halts, observe::inhibitors::inhibitors, planner::permits::Inhibitor},
};

const ORIGIN: u64 = 5 << 32;

fn unheard() -> Cluster {
    state_at(ORIGIN, 4, &ConsensusTiming::default())
}

/// Four validators that hold every block up to `head`.
fn heard(head: u64) -> Cluster {
    let mut state = unheard();
    for i in 1..=4 {
        beat(&mut state, AT, i, head);
    }
    state
}

fn change_beats(state: &mut Cluster, change: impl Fn(&mut Heartbeat)) {
    for node in state.kernel.nodes.all_mut().values_mut() {
        if let Some((_, beat)) = &mut node.volatile.last_heartbeat {
            change(beat);
        }
    }
}

#[test]
fn a_chain_with_a_genesis_above_height_0_awaits_its_first_block_until_it_passes_that_height() {
    let awaits = |state: &Cluster| {
        let inhibitors = inhibitors(&state.kernel, None, AT);
        inhibitors
            .iter()
            .any(|inhibitor| matches!(inhibitor, Inhibitor::FirstBlock))
    };
    for state in [unheard(), heard(0), heard(ORIGIN)] {
        assert_eq!(state.kernel.head(AT), Height(ORIGIN));
        assert!(awaits(&state));
        assert!(!full_copies::is_first_block_held(&state.kernel));
    }
    assert!(!awaits(&heard(ORIGIN + 1)));
    assert!(full_copies::is_first_block_held(&heard(ORIGIN + 1).kernel));
}

#[test]
fn no_halt_is_reported_while_the_validators_load_the_genesis() {
    let halted_at = |mut state: Cluster| {
        for seconds in 0..600 {
            let now = AT + Duration::from_secs(seconds);
            halts::review(
                &mut state.kernel,
                &mut EffectCollector::new(
                    ClockReadings {
                        monotonic_now: now,
                        wall_ms: 0,
                    },
                    1,
                ),
            );
        }
        state
            .kernel
            .chain_progress
            .halt()
            .map(|halt| halt.last_block_height)
    };
    assert_eq!(halted_at(unheard()), None);
    assert_eq!(halted_at(heard(ORIGIN)), Some(Height(ORIGIN)));
}

#[test]
fn pruning_needs_full_history_nodes_that_hold_the_first_block_after_a_nonzero_genesis() {
    let head = ORIGIN + 100;
    let permit = |oldest: u64| {
        let mut state = heard(head);
        change_beats(&mut state, |beat| {
            beat.oldest_held_block = Height(oldest);
            beat.block_retention = Some(BlockRetentionReport {
                data_size_budget: None,
                keeps_every_block: true,
                has_damaged_blocks: false,
            });
        });
        full_copies::permit(&state.kernel, &state.kernel.liveness_verdicts(AT), AT)
    };
    assert!(
        matches!(permit(ORIGIN + 1), Some(Directive::Prune { below, .. }) if below == Height(head))
    );
    assert!(permit(ORIGIN + 2).is_none());
}

#[test]
fn data_of_a_node_that_never_reported_is_kept_until_others_hold_every_block() {
    let table = [
        (ORIGIN + 100, ORIGIN + 1, None),
        (ORIGIN + 100, ORIGIN + 2, Some("few_copies")),
        (ORIGIN, ORIGIN + 1, Some("first_block")),
    ];
    for (head, oldest, expected) in table {
        let mut state = heard(head);
        state.kernel.rules.replaced_validator_data_ttl = AT / 2;
        change_beats(&mut state, |beat| beat.oldest_held_block = Height(oldest));
        let step = kept(&mut state, |data| {
            (data.oldest_held_height, data.head_height) = (Height(0), Height(head));
        });
        assert_eq!(step, expected.is_none().then_some(KeptStep::Erase));
        let shown = expiry::kept_data_status(&state, AT);
        let held_by = shown[0]
            .retention_reason
            .as_ref()
            .map(|why| why.code.as_str());
        assert_eq!(held_by, expected);
    }
}
