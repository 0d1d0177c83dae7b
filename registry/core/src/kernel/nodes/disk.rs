//! Predicts when a node's disk is full: the space that is left now, divided by the recent rate of growth.
//!
//! The rate comes from the changes between heartbeats, so that what is no growth can be left out:
//!
//! | event | treatment |
//! |---|---|
//! | the node restarts, or its volume is resized | that change is skipped |
//! | a node on the same disk syncs or backfills | changes are skipped meanwhile, and the earlier rate stands |
//! | one large step, such as a first prune or a copied file | that sample is ignored |
//! | regular pruning | counts, so a node that stays at its budget does not grow |
//! | the registry restarts | the stored rate stands until there are enough samples |
//!
//! The disk's growth includes every node on it. The node's own data is tracked too, for `NODE_DISK`.

use std::{collections::VecDeque, time::Duration};

use axolotl_common::registry_api::{CatchUp, Heartbeat, Resources};

use crate::{Now, types::disks::Growth};

/// One day.
pub(crate) const DAY: Duration = Duration::from_secs(86_400);
/// Samples in the window.
const MAX_SAMPLES: u32 = 72;
/// Samples that make a trend: half an hour of the default window.
const MIN_SAMPLES: usize = 6;
/// A sample is a one-off if it is this many times as large as every other one in its direction.
const ONE_OFF_FACTOR: f64 = 4.0;
/// A disk that fills within this time is reported, as by the alert `AxolotlDiskFullWithinAWeek`.
const WARN_BELOW: Duration = DAY.saturating_mul(7);
/// The warning ends above this time, so that it does not flap.
const CLEAR_ABOVE: Duration = DAY.saturating_mul(9);
/// On a shared disk, growth that is not the nodes' own is reported this many times later: a day ahead.
const SHARED_DIVISOR: u32 = 7;

/// Bytes that were added to the disk and to the node's data in some time.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    time: Duration,
    disk: f64,
    data: f64,
}

/// A heartbeat's figures.
#[derive(Clone, Copy, Debug)]
struct Reading {
    at: Now,
    incarnation: u64,
    resources: Resources,
}

/// What the forecast needs besides a heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskContext {
    /// Time that the trend covers.
    pub window: Duration,
    /// `NODE_DISK`, if it applies to the node.
    pub limit: Option<u64>,
    /// Whether this node, or another one on its disk, is fetching data in bulk.
    pub is_fetching: bool,
    /// Where other programs write to the disk too: the growth of the other nodes' data on it, bytes a day.
    pub neighbour_growth: Option<u64>,
}

/// The growth of one node's disk.
#[derive(Clone, Debug, Default)]
pub struct DiskTrend {
    last: Option<Reading>,
    open: Sample,
    samples: VecDeque<Sample>,
    growth: Option<Growth>,
    full_in: Option<Duration>,
    is_filling: bool,
}

impl DiskTrend {
    /// Starts with the rate that an earlier process stored.
    pub(crate) fn restored(growth: Option<Growth>) -> Self {
        Self {
            growth,
            ..Self::default()
        }
    }

    /// Adds the figures of a heartbeat.
    pub(crate) fn add(
        &mut self,
        at: Now,
        incarnation: u64,
        resources: Resources,
        context: DiskContext,
    ) {
        let reading = Reading {
            at,
            incarnation,
            resources,
        };
        if let Some(last) = self.last.replace(reading)
            && !context.is_fetching
            && last.incarnation == incarnation
            && is_same_disk(&last.resources, &resources)
        {
            self.open.time += at.saturating_sub(last.at);
            self.open.disk += used(&resources) as f64 - used(&last.resources) as f64;
            self.open.data += resources.data_bytes as f64 - last.resources.data_bytes as f64;
        }
        if self.open.time >= context.window / MAX_SAMPLES {
            self.close_sample();
        }
        self.full_in = self
            .growth
            .and_then(|growth| full_in(&resources, context.limit, growth));
        let threshold = match self.is_filling {
            true => CLEAR_ABOVE,
            false => WARN_BELOW,
        };
        let by_nodes = self.growth.and_then(|growth| {
            let of_nodes = context
                .neighbour_growth
                .map(|others| others.saturating_add(growth.data));
            let disk = of_nodes.unwrap_or(growth.disk).min(growth.disk);
            full_in(&resources, context.limit, Growth { disk, ..growth })
        });
        self.is_filling = by_nodes.is_some_and(|time| time < threshold)
            || self
                .full_in
                .is_some_and(|time| time < threshold / SHARED_DIVISOR);
    }

    fn close_sample(&mut self) {
        if self.samples.len() >= MAX_SAMPLES as usize {
            self.samples.pop_front();
        }
        self.samples.push_back(std::mem::take(&mut self.open));
        if self.samples.len() >= MIN_SAMPLES {
            self.growth = Some(Growth {
                disk: per_day(&self.samples, |sample| sample.disk),
                data: per_day(&self.samples, |sample| sample.data),
            });
        }
    }

    /// Returns the rate of growth; `None` while too little is known.
    pub(crate) fn growth(&self) -> Option<Growth> {
        self.growth
    }

    /// Returns the time until no space is left; `None` while it does not shrink, or too little is known.
    pub fn full_in(&self) -> Option<Duration> {
        self.full_in
    }

    /// Whether the space is used up soon enough for a warning.
    pub(crate) fn is_filling(&self) -> bool {
        self.is_filling
    }
}

/// Returns the least-squares slope of the accumulated changes without one-offs, bytes a day; 0 unless they grow.
fn per_day(samples: &VecDeque<Sample>, change: fn(&Sample) -> f64) -> u64 {
    let mut changes: Vec<f64> = samples.iter().map(change).collect();
    changes.sort_by(f64::total_cmp);
    let [_, second_lowest, .., second_highest, _] = changes[..] else {
        return 0;
    };
    let usual = ONE_OFF_FACTOR * second_lowest.min(0.0)..=ONE_OFF_FACTOR * second_highest.max(0.0);
    let mut points = vec![(0.0, 0.0)];
    for sample in samples
        .iter()
        .filter(|sample| usual.contains(&change(sample)))
    {
        let (days, bytes) = points[points.len() - 1];
        points.push((
            days + sample.time.div_duration_f64(DAY),
            bytes + change(sample),
        ));
    }
    let mean = points.iter().map(|(days, _)| days).sum::<f64>() / points.len() as f64;
    let covariance: f64 = points
        .iter()
        .map(|(days, bytes)| (days - mean) * bytes)
        .sum();
    let variance: f64 = points.iter().map(|(days, _)| (days - mean).powi(2)).sum();
    (covariance / variance).max(0.0) as u64
}

/// Returns the time until the disk is full or the data reaches its limit, whichever comes first.
fn full_in(resources: &Resources, limit: Option<u64>, growth: Growth) -> Option<Duration> {
    let seconds = |left: u64, per_day: u64| {
        let seconds = (u128::from(left) * u128::from(DAY.as_secs())).checked_div(per_day.into())?;
        u64::try_from(seconds).ok()
    };
    let of_disk = seconds(resources.disk_free_bytes, growth.disk);
    let left = limit.map(|limit| limit.saturating_sub(resources.data_bytes));
    let of_limit = left.and_then(|left| seconds(left, growth.data));
    of_disk
        .into_iter()
        .chain(of_limit)
        .min()
        .map(Duration::from_secs)
}

/// Returns the bytes of the disk that are not available.
pub(crate) fn used(resources: &Resources) -> u64 {
    resources
        .disk_total_bytes
        .saturating_sub(resources.disk_free_bytes)
}

/// Whether two readings are of one file system at one size. ZFS and btrfs vary their size slightly.
pub(crate) fn is_same_disk(one: &Resources, other: &Resources) -> bool {
    let difference = one.disk_total_bytes.abs_diff(other.disk_total_bytes);
    one.disk_id == other.disk_id && difference <= one.disk_total_bytes / 100
}

/// Whether a node fetches data in bulk. A backfill that makes no progress does not count: it may wait for ever.
pub(crate) fn is_fetching(before: Option<&Heartbeat>, beat: &Heartbeat) -> bool {
    beat.syncing
        || matches!(beat.catching_up, Some(CatchUp::State { .. }))
        || before.is_some_and(|before| beat.oldest < before.oldest)
}

/// Returns the space that is left for a node's data, and all that there is for it: the disk's, or the limit of the settings.
pub(crate) fn space(resources: &Resources, limit: Option<u64>) -> (u64, u64) {
    let (free, total) = (resources.disk_free_bytes, resources.disk_total_bytes);
    match limit {
        Some(limit) => (
            free.min(limit.saturating_sub(resources.data_bytes)),
            total.min(limit),
        ),
        None => (free, total),
    }
}

#[cfg(test)]
mod tests;
