//! Predicts when a node's disk will be full, from its free space and its recent rate of growth.
//!
//! The changes between heartbeats are summed up into *samples*, and the rate is fitted to the
//! samples of a sliding window. This allows changes that are not lasting growth to be left out:
//!
//! | event | treatment |
//! |---|---|
//! | the node restarts, or its volume is resized | that change is skipped |
//! | a node on the same disk syncs or backfills | changes are skipped meanwhile, and the earlier rate stands |
//! | one large step, such as a first prune or a copied file | that sample is ignored |
//! | regular pruning | counts, so a node that stays at its budget does not grow |
//! | the registry restarts | the stored rate stands until there are enough samples |
//!
//! Two rates are tracked: that of the whole disk, which includes every node on it, and that of the
//! node's own data, which the setting `NODE_DISK` limits.

use std::{collections::VecDeque, time::Duration};

use axolotl_common::registry_api::{CatchUpProgress, Heartbeat, NodeResourceUsage};

use crate::{Now, types::disks::DiskGrowth};

/// One day.
pub(crate) const DAY: Duration = Duration::from_hours(24);
/// The number of samples in a full window.
const MAX_SAMPLES: u32 = 72;
/// The number of samples that a forecast needs: half an hour with the default window.
const MIN_SAMPLES: usize = 6;
/// A sample is ignored as an outlier if it is more than this many times as large as every other
/// sample of the same sign.
const OUTLIER_FACTOR: f64 = 4.0;
/// A disk that fills within this time is reported, as by the alert `AxolotlDiskFullWithinAWeek`.
const WARN_BELOW: Duration = DAY.saturating_mul(7);
/// The warning ends only when the forecast exceeds this time, so that it does not flap.
const CLEAR_ABOVE: Duration = DAY.saturating_mul(9);
/// Divides both thresholds for growth that other programs cause on a shared disk. Such growth is
/// therefore reported only one day ahead.
const SHARED_DISK_DIVISOR: u32 = 7;

/// The bytes that were added to the disk and to the node's data during a period. They are negative
/// if space was freed.
#[derive(Clone, Copy, Debug, Default)]
struct GrowthSample {
    duration: Duration,
    added_disk_bytes: f64,
    added_data_bytes: f64,
}

/// The disk figures of one heartbeat.
#[derive(Clone, Copy, Debug)]
struct DiskReading {
    received_at: Now,
    incarnation: u64,
    resources: NodeResourceUsage,
}

/// What the forecast needs to know besides the node's heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskForecastContext {
    /// The length of the sliding window.
    pub forecast_window: Duration,
    /// `NODE_DISK` in bytes, if it applies to the node.
    pub node_data_limit_bytes: Option<u64>,
    /// Whether this node, or another one on its disk, is fetching data in bulk.
    pub has_bulk_fetching_node: bool,
    /// The growth of the other nodes' data on this disk, in bytes per day. Set only for a shared
    /// disk, to which other programs may write too.
    pub other_nodes_bytes_per_day: Option<u64>,
}

/// The growth of one node's disk, and the forecast that follows from it.
#[derive(Clone, Debug, Default)]
pub struct DiskTrend {
    last_reading: Option<DiskReading>,
    /// The sample to which changes are still being added.
    accumulating_sample: GrowthSample,
    /// The completed samples of the window, oldest first.
    samples: VecDeque<GrowthSample>,
    growth: Option<DiskGrowth>,
    time_until_full: Option<Duration>,
    will_be_full_soon: bool,
}

impl DiskTrend {
    /// Starts with the rate that an earlier registry process stored.
    pub(crate) fn restored(growth: Option<DiskGrowth>) -> Self {
        Self {
            growth,
            ..Self::default()
        }
    }

    /// Adds the figures of a heartbeat, and updates the forecast.
    pub(crate) fn add(
        &mut self,
        received_at: Now,
        incarnation: u64,
        resources: NodeResourceUsage,
        context: DiskForecastContext,
    ) {
        let reading = DiskReading {
            received_at,
            incarnation,
            resources,
        };

        // Skip the change across a bulk fetch, a restart or a resize: it is not lasting growth.
        if let Some(previous) = self.last_reading.replace(reading)
            && !context.has_bulk_fetching_node
            && previous.incarnation == incarnation
            && is_same_disk(&previous.resources, &resources)
        {
            self.accumulating_sample.duration += received_at.saturating_sub(previous.received_at);
            self.accumulating_sample.added_disk_bytes +=
                used_bytes(&resources) as f64 - used_bytes(&previous.resources) as f64;
            self.accumulating_sample.added_data_bytes += resources.data_directory_bytes as f64
                - previous.resources.data_directory_bytes as f64;
        }

        if self.accumulating_sample.duration >= context.forecast_window / MAX_SAMPLES {
            self.close_sample();
        }
        self.update_forecast(&resources, context);
    }

    /// Moves the open sample into the window, and recomputes the rates of growth.
    fn close_sample(&mut self) {
        if self.samples.len() >= MAX_SAMPLES as usize {
            self.samples.pop_front();
        }
        self.samples
            .push_back(std::mem::take(&mut self.accumulating_sample));

        if self.samples.len() >= MIN_SAMPLES {
            self.growth = Some(DiskGrowth {
                disk_bytes_per_day: growth_per_day(&self.samples, |sample| sample.added_disk_bytes),
                data_bytes_per_day: growth_per_day(&self.samples, |sample| sample.added_data_bytes),
            });
        }
    }

    /// Recomputes the time until the disk is full, and whether that calls for a warning.
    fn update_forecast(&mut self, resources: &NodeResourceUsage, context: DiskForecastContext) {
        self.time_until_full = self
            .growth
            .and_then(|growth| time_until_full(resources, context.node_data_limit_bytes, growth));

        // A second forecast leaves out what other programs write to a shared disk.
        let filled_by_nodes_in = self.growth.and_then(|growth| {
            let disk_bytes_per_day = match context.other_nodes_bytes_per_day {
                Some(neighbours) => neighbours
                    .saturating_add(growth.data_bytes_per_day)
                    .min(growth.disk_bytes_per_day),
                None => growth.disk_bytes_per_day,
            };
            time_until_full(
                resources,
                context.node_data_limit_bytes,
                DiskGrowth {
                    disk_bytes_per_day,
                    ..growth
                },
            )
        });

        let threshold = if self.will_be_full_soon {
            CLEAR_ABOVE
        } else {
            WARN_BELOW
        };
        let nodes_fill_disk_soon = filled_by_nodes_in.is_some_and(|time| time < threshold);
        let is_almost_full = self
            .time_until_full
            .is_some_and(|time| time < threshold / SHARED_DISK_DIVISOR);
        self.will_be_full_soon = nodes_fill_disk_soon || is_almost_full;
    }

    /// Returns the rates of growth; `None` while there are too few samples.
    pub(crate) fn growth(&self) -> Option<DiskGrowth> {
        self.growth
    }

    /// Returns the time until no space is left; `None` if usage does not grow, or while there are
    /// too few samples.
    pub fn full_in(&self) -> Option<Duration> {
        self.time_until_full
    }

    /// Returns whether the space will be used up soon enough for a warning.
    pub(crate) fn will_be_full_soon(&self) -> bool {
        self.will_be_full_soon
    }
}

/// Returns the growth in bytes per day: the least-squares slope of the accumulated changes, without
/// outliers. Returns 0 if usage is constant or shrinks.
fn growth_per_day(samples: &VecDeque<GrowthSample>, added_bytes: fn(&GrowthSample) -> f64) -> u64 {
    // Changes outside `usual_range` are outliers. The range is based on the second-lowest and
    // second-highest change, so at most one sample in each direction is left out, and large steps
    // that recur count as growth.
    let mut changes: Vec<f64> = samples.iter().map(added_bytes).collect();
    changes.sort_by(f64::total_cmp);
    let [_, second_lowest, .., second_highest, _] = changes[..] else {
        return 0;
    };
    let usual_range =
        OUTLIER_FACTOR * second_lowest.min(0.0)..=OUTLIER_FACTOR * second_highest.max(0.0);

    // Each point holds the days and the bytes that have accumulated up to the end of a sample.
    let mut points = vec![(0.0, 0.0)];
    for sample in samples {
        let change = added_bytes(sample);
        if usual_range.contains(&change) {
            let (days, bytes) = points[points.len() - 1];
            points.push((days + sample.duration.div_duration_f64(DAY), bytes + change));
        }
    }

    let mean_days = points.iter().map(|(days, _)| days).sum::<f64>() / points.len() as f64;
    let covariance: f64 = points
        .iter()
        .map(|(days, bytes)| (days - mean_days) * bytes)
        .sum();
    let variance: f64 = points
        .iter()
        .map(|(days, _)| (days - mean_days).powi(2))
        .sum();
    (covariance / variance).max(0.0) as u64
}

/// Returns the time until the disk is full or the data reaches its limit, whichever comes first.
fn time_until_full(
    resources: &NodeResourceUsage,
    limit: Option<u64>,
    growth: DiskGrowth,
) -> Option<Duration> {
    let seconds_to_fill = |free_bytes: u64, bytes_per_day: u64| {
        let seconds = (u128::from(free_bytes) * u128::from(DAY.as_secs()))
            .checked_div(bytes_per_day.into())?;
        u64::try_from(seconds).ok()
    };

    let until_disk_full = seconds_to_fill(resources.disk_free_bytes, growth.disk_bytes_per_day);
    let until_limit_reached = limit.and_then(|limit| {
        let bytes_below_limit = limit.saturating_sub(resources.data_directory_bytes);
        seconds_to_fill(bytes_below_limit, growth.data_bytes_per_day)
    });

    let earliest = until_disk_full.into_iter().chain(until_limit_reached).min();
    earliest.map(Duration::from_secs)
}

/// Returns the bytes of the disk that are not available.
pub(crate) fn used_bytes(resources: &NodeResourceUsage) -> u64 {
    resources
        .disk_total_bytes
        .saturating_sub(resources.disk_free_bytes)
}

/// Returns whether two readings are of the same file system, at the same size. The sizes may differ
/// by one per cent, because the size that ZFS and btrfs report varies slightly.
pub(crate) fn is_same_disk(one: &NodeResourceUsage, other: &NodeResourceUsage) -> bool {
    let size_difference = one.disk_total_bytes.abs_diff(other.disk_total_bytes);
    one.disk_id == other.disk_id && size_difference <= one.disk_total_bytes / 100
}

/// Returns whether a node is fetching data in bulk, by block sync, state sync or backfill.
pub(crate) fn is_fetching(previous: Option<&Heartbeat>, heartbeat: &Heartbeat) -> bool {
    let is_in_state_sync = matches!(
        heartbeat.catch_up_progress,
        Some(CatchUpProgress::State { .. })
    );

    // A backfill counts only while it makes progress, because it may wait for blocks indefinitely.
    let has_backfilled =
        previous.is_some_and(|previous| heartbeat.oldest_held_block < previous.oldest_held_block);

    heartbeat.is_syncing || is_in_state_sync || has_backfilled
}

/// Returns the free and the total bytes for a node's data: those of its disk, capped by the
/// `limit` from the settings.
pub(crate) fn free_and_total_bytes(
    resources: &NodeResourceUsage,
    limit: Option<u64>,
) -> (u64, u64) {
    let free = resources.disk_free_bytes;
    let total = resources.disk_total_bytes;
    match limit {
        Some(limit) => (
            free.min(limit.saturating_sub(resources.data_directory_bytes)),
            total.min(limit),
        ),
        None => (free, total),
    }
}

#[cfg(test)]
mod tests;
