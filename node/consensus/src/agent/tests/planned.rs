//! Which planned records a validator approves and proposes.

use axolotl_common::Round;

use super::*;

/// Hands the validator a planned record that moves no seat.
fn renumber(bench: &mut Bench) {
    let record = signed(EpochRecord {
        kind: RecordKind::Planned,
        members: bench.sees.next_block_validators.members().to_vec(),
        lost_epoch_handover: None,
        ..record(bench, false)
    });
    assert_eq!(
        refusal(bench.order(Directive::EpochRecord { record })),
        None
    );
}

#[test]
fn a_validator_approves_a_new_epoch_of_the_same_members_only_if_it_has_promised_to_stop_voting() {
    for is_sealed in [false, true] {
        let mut bench = Bench::new();
        if is_sealed {
            assert_eq!(refusal(bench.seal(3)), None);
        }
        renumber(&mut bench);
        let approvals = &bench.validator.newest_pending_record().unwrap().approvals;
        assert_eq!(approvals.len(), usize::from(is_sealed));
    }
}

#[test]
fn a_leader_retries_a_rejected_epoch_record_only_in_round_0_and_with_exponential_backoff() {
    let mut bench = Bench::new();
    renumber(&mut bench);
    let mut proposed = Vec::new();
    for height in 6..30 {
        bench
            .validator
            .step(MINUTE, Input::BeginHeight(height_start(height)));
        for round in [0, 1] {
            let build = Effect::BuildBlock {
                height: Height(height),
                round: Round(round),
                execution_time_budget: MINUTE,
                allows_heavy_transaction: false,
                record: None,
                next_leader: None,
            };
            let effects = bench.validator.attach_planned_record(MINUTE, vec![build]);
            if let [
                Effect::BuildBlock {
                    record: Some(_), ..
                },
            ] = effects[..]
            {
                proposed.push((height, round));
            }
        }
    }
    assert_eq!(proposed, [(6, 0), (9, 0), (14, 0), (23, 0)]);
}
