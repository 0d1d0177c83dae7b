use super::{LivenessProbeOutcome::*, *};

#[test]
fn a_process_counts_as_hung_only_after_enough_consecutive_failed_probes() {
    for (probes, is_hung) in [
        (&[(TimedOut, 9)][..], false),
        (&[(TimedOut, 10)], true),
        (&[(TimedOut, 9), (Responded, 1), (TimedOut, 9)], false),
        (&[(NotListening, 99)], false),
        (&[(NotListening, 100)], true),
    ] {
        let mut liveness = ServiceLiveness::default();
        for &(probe, times) in probes {
            (0..times).for_each(|_| liveness.record(probe));
        }
        assert_eq!(liveness.is_hung(), is_hung, "{probes:?}");
        liveness.exited();
        assert!(!liveness.is_hung(), "the next process inherits {probes:?}");
    }
}

#[test]
fn a_crash_loop_backs_off_until_a_process_stays_up() {
    let mut liveness = ServiceLiveness::default();
    for delay_ms in [500, 1_000, 2_000, 4_000, 8_000, 15_000, 15_000] {
        liveness.record(Responded);
        assert_eq!(liveness.exited().as_millis(), delay_ms);
    }
    (0..PROBES_PER_TIMEOUT).for_each(|_| liveness.record(Responded));
    assert_eq!(liveness.exited(), MIN_BACKOFF);
}
