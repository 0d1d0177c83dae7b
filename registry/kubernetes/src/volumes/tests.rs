use super::*;

fn claim(request: &str, capacity: Option<&str>, condition: &str) -> PersistentVolumeClaim {
    let claim = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": "data", "annotations": { EXPANDED_AT: "2026-01-01T00:00:00Z" } },
        "spec": { "resources": { "requests": { "storage": request } } },
        "status": {
            "capacity": capacity.map(|size| json!({ "storage": size })),
            "conditions": [{ "type": condition, "status": "True", "message": "no room" }],
        },
    });
    serde_json::from_value(claim).unwrap()
}

#[test]
fn a_volume_claim_grows_by_half_up_to_its_limit_and_one_expansion_at_a_time() {
    const LIMIT: u64 = 20 * GIB;
    let at_limit = Err("kubernetes_volume_at_limit");
    let (failed, stalled) = (
        Err("kubernetes_expansion_failed"),
        Err("kubernetes_expansion_stalled"),
    );
    // Request, capacity, condition, GiB that the node sees, minutes since the last request.
    let table = [
        ("10Gi", Some("10Gi"), "", 9, 1, Ok(Some(15))),
        ("1Gi", Some("1Gi"), "", 1, 1, Ok(Some(2))),
        // The storage rounded the request up.
        ("1Gi", Some("4Gi"), "", 4, 1, Ok(Some(6))),
        ("15Gi", Some("15Gi"), "", 14, 1, Ok(Some(20))),
        ("20Gi", Some("20Gi"), "", 19, 1, at_limit),
        ("30Gi", Some("30Gi"), "", 29, 1, at_limit),
        ("10Gi", None, "", 9, 1, Ok(None)),
        // An old heartbeat, and a shared file system.
        ("15Gi", Some("15Gi"), "", 9, 1, Ok(None)),
        ("10Gi", Some("10Gi"), "", 500, 1, Ok(None)),
        ("15Gi", Some("10Gi"), "Resizing", 9, 1, Ok(None)),
        (
            "15Gi",
            Some("10Gi"),
            "FileSystemResizePending",
            9,
            16,
            stalled,
        ),
        ("15Gi", Some("10Gi"), "ControllerResizeError", 9, 1, failed),
    ];
    for (request, capacity, condition, seen, minutes, expected) in table {
        let now = format!("2026-01-01T00:{minutes:02}:00Z").parse().unwrap();
        let next = next_size(
            &claim(request, capacity, condition),
            Some(seen * GIB),
            LIMIT,
            now,
        );
        let next = next
            .map(|size| size.map(|size| size / GIB))
            .map_err(<&str>::from);
        assert_eq!(next, expected, "{request} of {capacity:?}, {condition}");
    }
}

#[test]
fn a_full_claim_grows_unless_it_has_just_been_expanded() {
    let full = claim("10Gi", Some("10Gi"), "");
    for (minutes, expected) in [(1, None), (16, Some(15 * GIB))] {
        let now = format!("2026-01-01T00:{minutes:02}:00Z").parse().unwrap();
        assert_eq!(next_size(&full, None, 20 * GIB, now), Ok(expected));
    }
}

#[test]
fn storage_quantities_round_trip_and_malformed_ones_are_rejected() {
    for text in ["2Ti", "15Gi", "1536Mi", "500G", "100"] {
        assert_eq!(parse_quantity(text).map(quantity).as_deref(), Some(text));
    }
    for wrong in ["", "Mi", "1.5Gi", "5 Gi", "1mb", "99999999999Ti"] {
        assert_eq!(parse_quantity(wrong), None, "{wrong}");
    }
}
