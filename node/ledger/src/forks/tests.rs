use super::*;

#[test]
fn a_fork_schedule_round_trips_through_one_storage_slot() {
    assert_eq!(from_slot(U256::ZERO), ForkSchedule::default());
    let next = ForkActivation {
        fork: Fork(3),
        height: Height(1 << 40),
    };
    for next in [None, Some(next)] {
        let in_force = Fork::OSAKA;
        let schedule = ForkSchedule {
            fork_before_next_activation: in_force,
            next_activation: next,
        };
        assert_eq!(from_slot(to_slot(&schedule).1), schedule);
    }
}
