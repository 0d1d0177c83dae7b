use super::*;

#[test]
fn maintenance_begin_succeeds_only_once_the_requested_zone_is_ready_and_end_once_it_is_released() {
    use ChangeStage::{Done, Failed, Pending};
    use MaintenancePhase::{Ending, Expired, Preparing, Ready};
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
            nodes_allowed_down: Vec::new(),
            waiting_reason: None,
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
fn a_maintenance_duration_must_be_between_one_second_and_one_week() {
    let parsed = ["999ms", "1s", "168h", "169h", "soon"].map(|text| seconds(text).ok());
    assert_eq!(parsed, [None, Some(1), Some(MAX_MAINTENANCE_S), None, None]);
}
