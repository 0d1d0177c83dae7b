use super::*;

const GB: u64 = 1_000_000_000;

const HOUR: Duration = Duration::from_secs(3_600);
const BEAT: Duration = Duration::from_secs(60);
/// What a node writes between two heartbeats: 1.44 GB a day.
const STEP: u64 = 1_000_000;

/// A node on a disk of 100 GB, of which 28 GB are used.
struct Disk {
    trend: DiskTrend,
    now: Now,
    incarnation: u64,
    resources: NodeResourceUsage,
    context: DiskForecastContext,
}

impl Disk {
    fn new() -> Self {
        Self {
            trend: DiskTrend::default(),
            now: Now::ZERO,
            incarnation: 1,
            resources: NodeResourceUsage {
                cpu_percent: 0,
                memory_bytes: 0,
                disk_free_bytes: 72 * GB,
                disk_total_bytes: 100 * GB,
                disk_id: 1,
                data_directory_bytes: 20 * GB,
                read_load: None,
                finality_latency: None,
            },
            context: DiskForecastContext {
                forecast_window: 6 * HOUR,
                node_data_limit_bytes: None,
                has_bulk_fetching_node: false,
                other_nodes_bytes_per_day: None,
            },
        }
    }

    fn write(&mut self, bytes: u64) {
        self.resources.data_directory_bytes += bytes;
        self.resources.disk_free_bytes -= bytes;
    }

    fn delete(&mut self, bytes: u64) {
        self.resources.data_directory_bytes -= bytes;
        self.resources.disk_free_bytes += bytes;
    }

    /// Sends heartbeats for a time, with a change before each.
    fn run(&mut self, time: Duration, mut change: impl FnMut(&mut Self)) {
        for _ in 0..time.as_secs() / BEAT.as_secs() {
            self.now += BEAT;
            change(self);
            self.trend
                .add(self.now, self.incarnation, self.resources, self.context);
        }
    }

    fn grow(&mut self, time: Duration) {
        self.run(time, |disk| disk.write(STEP));
    }

    /// Returns the forecast, rounded to days.
    fn days(&self) -> Option<u64> {
        let time = self.trend.full_in()?;
        Some((time + DAY / 2).as_secs() / DAY.as_secs())
    }
}

#[test]
fn steady_growth_gives_a_forecast_that_is_cleared_when_growth_stops() {
    let mut disk = Disk::new();
    disk.grow(HOUR / 3);
    assert_eq!(disk.days(), None, "too early");
    disk.grow(HOUR / 3);
    assert_eq!(disk.days(), Some(50));
    disk.run(7 * HOUR, |_| {});
    assert_eq!(disk.days(), None, "nothing is written");
    assert_eq!(disk.trend.samples.len(), MAX_SAMPLES as usize);
}

#[test]
fn restarts_syncs_resizes_and_single_large_steps_do_not_change_the_growth_rate() {
    type Event = fn(&mut Disk);
    let restart: Event = |disk| {
        disk.incarnation += 1;
        disk.write(7_200_000_000);
    };
    let sync: Event = |disk| {
        disk.context.has_bulk_fetching_node = true;
        disk.run(HOUR, |disk| disk.write(120 * STEP));
        disk.context.has_bulk_fetching_node = false;
    };
    let resize: Event = |disk| {
        // The file system reserves a part of the new space.
        disk.resources.disk_total_bytes += 40 * GB;
        disk.resources.disk_free_bytes += 36 * GB;
    };
    let table: [(&str, Event, usize, u64); 5] = [
        ("restarts", restart, 2, 40),
        ("state syncs", sync, 2, 40),
        ("resizes", resize, 2, 100),
        ("a prune", |disk| disk.delete(14_400_000_000), 1, 60),
        ("a copied file", |disk| disk.write(14_400_000_000), 1, 40),
    ];
    for (case, event, times, days) in table {
        let mut disk = Disk::new();
        for _ in 0..times {
            disk.grow(HOUR);
            event(&mut disk);
        }
        for _ in 0..6 {
            disk.grow(HOUR / 12);
            assert_eq!(disk.days(), Some(days), "{case}");
        }
    }
}

#[test]
fn a_node_that_prunes_what_it_writes_does_not_fill_its_disk() {
    let mut disk = Disk::new();
    for hours in 0..12 {
        disk.grow(HOUR);
        let is_far = disk.days().is_none_or(|days| days > 1_000);
        assert!(hours < 6 || is_far, "{:?} days", disk.days());
        disk.delete(60 * STEP);
    }
}

#[test]
fn recurring_large_steps_count_as_growth() {
    let mut disk = Disk::new();
    for _ in 0..12 {
        disk.write(60 * STEP);
        disk.run(HOUR, |_| {});
    }
    assert!(matches!(disk.days(), Some(45..=55)), "{:?}", disk.days());
}

#[test]
fn the_forecast_is_the_earlier_of_a_full_disk_and_reaching_the_data_limit() {
    for (neighbours, days) in [(0, 25), (4, 10)] {
        let mut disk = Disk::new();
        disk.context.node_data_limit_bytes = Some(56 * GB);
        disk.run(HOUR, |disk| {
            disk.write(STEP);
            disk.resources.disk_free_bytes -= neighbours * STEP;
        });
        assert_eq!(disk.days(), Some(days), "{neighbours} neighbours");
    }
}

#[test]
fn a_disk_that_other_programs_fill_causes_a_warning_only_a_day_before_it_is_full() {
    // Steps that other nodes write, if the disk is shared, and steps that all others write. 50 steps fill it in a day.
    let table = [
        ("a disk of its own", None, 9, true),
        ("other programs", Some(0), 9, false),
        ("other programs, within a day", Some(0), 99, true),
        ("other nodes", Some(9), 9, true),
    ];
    for (case, nodes, others, is_filling) in table {
        let mut disk = Disk::new();
        disk.context.other_nodes_bytes_per_day = nodes.map(|steps: u64| steps * 1_440 * STEP);
        disk.run(HOUR, |disk| {
            disk.write(STEP);
            disk.resources.disk_free_bytes -= others * STEP;
        });
        assert_eq!(disk.trend.will_be_full_soon(), is_filling, "{case}");
    }
}

#[test]
fn a_restarted_registry_forecasts_at_once_when_a_disk_will_be_full() {
    let mut disk = Disk::new();
    disk.grow(HOUR);
    disk.trend = DiskTrend::restored(disk.trend.growth());
    disk.grow(BEAT);
    assert_eq!(disk.days(), Some(50));
}

#[test]
fn the_warning_starts_when_the_disk_will_fill_within_seven_days_and_ends_above_nine_days() {
    let mut disk = Disk::new();
    disk.grow(HOUR);
    disk.context.has_bulk_fetching_node = true;
    for (days, is_filling) in [(8, false), (6, true), (8, true), (10, false)] {
        disk.run(BEAT, |disk| {
            disk.resources.disk_free_bytes = days * 1_440 * STEP;
        });
        assert_eq!(disk.trend.will_be_full_soon(), is_filling, "{days} days");
    }
}

#[test]
fn the_data_limit_caps_free_and_total_space_if_it_is_smaller_than_the_disk() {
    let resources = NodeResourceUsage {
        cpu_percent: 0,
        memory_bytes: 0,
        disk_free_bytes: 50 * GB,
        disk_total_bytes: 100 * GB,
        disk_id: 1,
        data_directory_bytes: 7 * GB,
        read_load: None,
        finality_latency: None,
    };
    let table = [
        (None, (50 * GB, 100 * GB)),
        (Some(10 * GB), (3 * GB, 10 * GB)),
        (Some(5 * GB), (0, 5 * GB)),
        (Some(200 * GB), (50 * GB, 100 * GB)),
    ];
    for (limit, expected) in table {
        assert_eq!(
            free_and_total_bytes(&resources, limit),
            expected,
            "{limit:?}"
        );
    }
}
