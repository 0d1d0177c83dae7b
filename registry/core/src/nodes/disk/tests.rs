use super::*;

const GB: u64 = 1_000_000_000;

/// The trend after readings every five minutes, of which each has this much less.
fn trend(first: u64, less: u64, readings: u32) -> DiskTrend {
    let mut trend = DiskTrend::default();
    for reading in 0..readings {
        let left = first - less * u64::from(reading);
        trend.add(INTERVAL * reading, left);
    }
    trend
}

#[test]
fn the_end_follows_from_the_last_two_hours() {
    let hours = |trend: DiskTrend| trend.full_in().map(|left| left.as_secs() / 3_600);
    assert_eq!(hours(trend(10 * GB, GB / 12, 6)), None, "too early");
    // A gigabyte an hour.
    assert_eq!(hours(trend(10 * GB, GB / 12, 13)), Some(9));
    assert_eq!(hours(trend(10 * GB, 0, 13)), None, "nothing is written");
    let mut long = trend(10 * GB, GB / 12, 13);
    for reading in 13..100 {
        long.add(INTERVAL * reading, 9 * GB);
    }
    assert_eq!(long.full_in(), None, "it has stopped");
    assert_eq!(long.0.len(), MAX_READINGS);
}

#[test]
fn readings_that_follow_each_other_soon_are_one() {
    let mut trend = DiskTrend::default();
    for second in 0..300 {
        trend.add(Duration::from_secs(second), GB);
    }
    assert_eq!(trend.0.len(), 1);
}

#[test]
fn a_limit_counts_where_the_disk_is_larger() {
    let resources = Resources {
        cpu_percent: 0,
        memory_bytes: 0,
        disk_free_bytes: 50 * GB,
        disk_total_bytes: 100 * GB,
        data_bytes: 7 * GB,
        reads: None,
        finality: None,
    };
    let table = [
        (None, (50 * GB, 100 * GB)),
        (Some(10 * GB), (3 * GB, 10 * GB)),
        (Some(5 * GB), (0, 5 * GB)),
        (Some(200 * GB), (50 * GB, 100 * GB)),
    ];
    for (limit, expected) in table {
        assert_eq!(space(&resources, limit), expected, "{limit:?}");
    }
}
