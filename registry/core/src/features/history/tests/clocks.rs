//! How long the data of a removed node is kept while the wall clock is set.

use super::*;

const HOUR_MS: u64 = 3_600_000;

fn at(uptime_hours: u64, wall_hours: u64) -> ClockReadings {
    ClockReadings {
        monotonic_now: Duration::from_hours(uptime_hours),
        wall_ms: wall_hours * HOUR_MS,
    }
}

/// Data that was removed at hour 100 and is kept for a day, in a registry that starts at an hour.
fn restored_at(wall_hours: u64) -> DataRetention {
    let data = KeptData {
        node: NodeId::numbered(1),
        was_validator: true,
        contradicts_authority_record: false,
        head_height: Height(70),
        oldest_held_height: Height(0),
        removed_at_unix_ms: 100 * HOUR_MS,
        is_key_destroyed: false,
        operator_release_state: Release::None,
        was_archive_node: false,
        ordered_step: None,
        file_system_id: None,
    };
    DataRetention::restored(
        [data].into_iter(),
        Duration::from_hours(24),
        wall_hours * HOUR_MS,
    )
}

#[test]
fn setting_the_clock_neither_erases_kept_data_early_nor_keeps_it_for_ever() {
    for (case, start, an_hour_later, expiry) in [
        ("a right clock", 104, 105, 20),
        ("ahead at the start", 500, 105, 20),
        ("set forward", 104, 500, 20),
        ("set back to before the removal", 104, 3, 24),
        ("ahead at the removal", 3, 4, 24),
    ] {
        let (mut retention, node) = (restored_at(start), NodeId::numbered(1));

        let later = at(1, an_hour_later);
        retention.follow_clock(later);
        retention.key_destroyed(&node, &mut EffectCollector::new(later, 1));

        let expected = Duration::from_hours(expiry);
        assert_eq!(retention.all()[&node].keep_until, expected, "{case}");
    }
}
