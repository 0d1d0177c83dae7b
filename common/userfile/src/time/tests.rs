use super::*;
use crate::value;

fn at_millis(millis: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
}

#[test]
fn a_moment_has_a_fixed_width_and_is_never_rounded_up() {
    let whole = at_millis(1_767_225_725_000);
    assert_eq!(format_rfc3339_seconds(whole), "2026-01-01T00:02:05Z");
    assert_eq!(format_rfc3339_millis(whole), "2026-01-01T00:02:05.000Z");

    let late = whole + Duration::from_nanos(999_999_999);
    assert_eq!(format_rfc3339_seconds(late), "2026-01-01T00:02:05Z");
    assert_eq!(format_rfc3339_millis(late), "2026-01-01T00:02:05.999Z");
}

#[test]
fn a_moment_beyond_the_calendar_is_written_in_the_year_9999() {
    let text = format_rfc3339_seconds(at_millis(u64::MAX));
    assert!(text.starts_with("9999-12-3"), "{text}");
}

#[test]
fn a_moment_is_read_only_with_its_offset() {
    for text in ["2026-01-01T00:02:05.250Z", "2026-01-01T01:02:05.25+01:00"] {
        assert_eq!(parse_rfc3339(text).unwrap(), at_millis(1_767_225_725_250));
    }
    for text in ["", "2026-01-01", "2026-01-01T00:02:05"] {
        assert!(parse_rfc3339(text).is_err(), "{text}");
    }
}

#[test]
fn a_duration_is_written_in_units_up_to_days_and_reads_back() {
    let cases = [
        (Duration::ZERO, "0s"),
        (Duration::from_millis(250), "250ms"),
        (Duration::from_millis(1_500), "1s 500ms"),
        (Duration::from_secs(90), "1m 30s"),
        (Duration::from_hours(23), "23h"),
        (Duration::from_hours(7 * 24), "7d"),
        (Duration::from_secs(86_400 + 7_201), "1d 2h 1s"),
        (Duration::from_hours(400 * 24), "400d"),
    ];
    for (duration, text) in cases {
        assert_eq!(format_duration(duration), text);
        assert_eq!(value::duration(text), Ok(duration));
    }

    let longest = format_duration(Duration::from_secs(u64::MAX));
    assert_eq!(longest, "213503982334601d 7h 15s");
}
