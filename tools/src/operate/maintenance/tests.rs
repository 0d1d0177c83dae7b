use super::*;

#[test]
fn only_its_own_ready_zone_may_be_switched_off() {
    use MaintenancePhase::{Ending, Expired, Preparing, Ready};
    use Stage::{Done, Failed, Pending};
    let own: Zone = "a".parse().unwrap();
    for (shown, begin, end) in [
        (None, Failed, Done),
        (Some(("b", Ready)), Failed, Done),
        (Some(("a", Preparing)), Pending, Failed),
        (Some(("a", Ready)), Done, Failed),
        (Some(("a", Ending)), Failed, Pending),
        (Some(("a", Expired)), Failed, Pending),
    ] {
        let maintenance = shown.map(|(zone, phase)| MaintenanceStatus {
            zone: zone.parse().unwrap(),
            phase,
            expires_at: String::new(),
            nodes: Vec::new(),
            waits_for: None,
        });
        assert_eq!(
            progress_of_begin(&own, maintenance.as_ref()).stage,
            begin,
            "{shown:?}"
        );
        assert_eq!(
            progress_of_end(&own, maintenance.as_ref()).stage,
            end,
            "{shown:?}"
        );
    }
}

#[test]
fn a_reservation_lasts_from_a_second_to_a_week() {
    let parsed = ["999ms", "1s", "168h", "169h", "soon"].map(|text| seconds(text).ok());
    assert_eq!(parsed, [None, Some(1), Some(MAX_MAINTENANCE_S), None, None]);
}
