//! The data of removed nodes that is still on disk. `expiry` decides when it may be erased.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::NodeId;

use super::types::{KeptData, KeptDataEvent, KeptStep};
use crate::{
    Now, mutant,
    types::{
        cluster_event::ClusterEvent,
        effect::{ClockReadings, Effect, EffectCollector},
        stored::StoreWrite,
    },
};

/// The delay before a failed step on retained data is retried. It is long, because nothing waits
/// for the step.
const STEP_RETRY_DELAY: Duration = Duration::from_secs(60);
/// The two clocks are not read at the same instant, so a smaller difference means nothing.
const CLOCK_JITTER: Duration = Duration::from_secs(1);

/// The retained data of removed nodes.
#[derive(Clone, Debug)]
pub struct DataRetention {
    retained_by_node: BTreeMap<NodeId, RetainedEntry>,
    /// Steps that earlier registry processes ordered. Their calls may still reach the runtime, so
    /// these orders cannot be withdrawn.
    steps_ordered_by_earlier_runs: BTreeMap<NodeId, KeptStep>,
    keep_replaced_data_for: Duration,
    last_erased_at: Option<Now>,
}

impl DataRetention {
    pub(crate) fn restored(
        kept: impl Iterator<Item = KeptData>,
        keep_replaced: Duration,
        wall_ms: u64,
    ) -> Self {
        let mut retention = Self {
            retained_by_node: BTreeMap::new(),
            steps_ordered_by_earlier_runs: BTreeMap::new(),
            keep_replaced_data_for: keep_replaced,
            last_erased_at: None,
        };
        let at = ClockReadings {
            monotonic_now: Now::ZERO,
            wall_ms,
        };

        for data in kept {
            let ordered = data.ordered_step.map(|step| (data.node.clone(), step));
            retention.steps_ordered_by_earlier_runs.extend(ordered);
            retention.insert(data, at);
        }
        retention
    }

    fn insert(&mut self, data: KeptData, at: ClockReadings) {
        // A change of an entry keeps its age, because the wall clock may have been set since.
        let age = self
            .retained_by_node
            .get(&data.node)
            .filter(|earlier| earlier.stored.removed_at_unix_ms == data.removed_at_unix_ms)
            .map_or_else(|| DataAge::of(&data, at), |earlier| earlier.age);

        let kept = RetainedEntry {
            keep_until: age.reaches(data.lifetime(self.keep_replaced_data_for)),
            age,
            stored: data,
            retry_at: at.monotonic_now,
        };
        self.retained_by_node.insert(kept.stored.node.clone(), kept);
    }

    /// Corrects the ages that were read from a wall clock that was ahead, and has been set back
    /// since. The data would otherwise be erased early.
    pub(crate) fn follow_clock(&mut self, at: ClockReadings) {
        for kept in self.retained_by_node.values_mut() {
            let since_loaded = at.monotonic_now.saturating_sub(kept.age.loaded_at);
            let by_clock = DataAge::of(&kept.stored, at)
                .when_loaded
                .saturating_sub(since_loaded);

            if by_clock + CLOCK_JITTER < kept.age.when_loaded {
                kept.age.when_loaded = by_clock;
                kept.keep_until = kept
                    .age
                    .reaches(kept.stored.lifetime(self.keep_replaced_data_for));
            }
        }
    }

    pub(crate) fn all(&self) -> &BTreeMap<NodeId, RetainedEntry> {
        &self.retained_by_node
    }

    pub(crate) fn last_erased(&self) -> Option<Now> {
        self.last_erased_at
    }

    pub(crate) fn keep(&mut self, data: KeptData, out: &mut EffectCollector) {
        out.persist(StoreWrite::RetainedData(data.clone()));
        self.insert(data, out.input_time);
        out.push(Effect::Replan);
    }

    /// Stores which step the runtime may take at any time from now on.
    pub(crate) fn order(
        &mut self,
        node: &NodeId,
        step: Option<KeptStep>,
        out: &mut EffectCollector,
    ) {
        if let Some(kept) = self.retained_by_node.get_mut(node)
            && kept.stored.ordered_step != step
            && !mutant!(ErasureNotStored)
        {
            kept.stored.ordered_step = step;
            out.persist(StoreWrite::RetainedData(kept.stored.clone()));
        }
    }

    pub(crate) fn key_destroyed(&mut self, node: &NodeId, out: &mut EffectCollector) {
        let Some(kept) = self.retained_by_node.get(node) else {
            return;
        };
        let data = KeptData {
            is_key_destroyed: true,
            ordered_step: None,
            ..kept.stored.clone()
        };
        self.steps_ordered_by_earlier_runs.remove(node);
        self.keep(data, out);
        out.event(&ClusterEvent::Data(KeptDataEvent::KeyDestroyed {
            node: node.clone(),
        }));
    }

    pub(crate) fn erased(&mut self, node: &NodeId, out: &mut EffectCollector) {
        let Some(kept) = self.retained_by_node.remove(node) else {
            return;
        };
        self.steps_ordered_by_earlier_runs.remove(node);
        self.last_erased_at = Some(out.input_time.monotonic_now);

        out.persist(StoreWrite::DataErased(node.clone()));
        if kept.stored.was_validator {
            out.event(&ClusterEvent::Data(KeptDataEvent::DataRemoved {
                node: node.clone(),
            }));
        }
    }

    /// Postpones a step at which the runtime failed, and withdraws this process's order for it. The
    /// machine may be unreachable for days, and its data may be needed by then.
    pub(crate) fn postpone(&mut self, node: &NodeId, out: &mut EffectCollector) {
        if let Some(kept) = self.retained_by_node.get_mut(node) {
            kept.retry_at = out.input_time.monotonic_now + STEP_RETRY_DELAY;
        }
        self.order(
            node,
            self.steps_ordered_by_earlier_runs.get(node).copied(),
            out,
        );
    }
}

/// The retained data of one node, with its deadlines on the monotonic clock of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedEntry {
    /// Durable part.
    pub stored: KeptData,
    /// The data is kept at least until this time.
    pub keep_until: Now,
    /// A failed step is not retried before this time.
    pub retry_at: Now,
    age: DataAge,
}

/// The time since a node's removal. The wall clock only supplies the part before this process knew
/// of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DataAge {
    loaded_at: Now,
    when_loaded: Duration,
}

impl DataAge {
    fn of(data: &KeptData, at: ClockReadings) -> Self {
        Self {
            loaded_at: at.monotonic_now,
            when_loaded: Duration::from_millis(at.wall_ms.saturating_sub(data.removed_at_unix_ms)),
        }
    }

    /// Returns when the data is this old.
    fn reaches(self, age: Duration) -> Now {
        self.loaded_at + age.saturating_sub(self.when_loaded)
    }
}
