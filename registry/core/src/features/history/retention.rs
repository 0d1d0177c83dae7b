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
        let since_removal =
            Duration::from_millis(at.wall_ms.saturating_sub(data.removed_at_unix_ms));
        let lifetime = data.lifetime(self.keep_replaced_data_for);
        let until = at.monotonic_now + lifetime.saturating_sub(since_removal);

        let kept = RetainedEntry {
            stored: data,
            keep_until: until,
            retry_at: at.monotonic_now,
        };
        self.retained_by_node.insert(kept.stored.node.clone(), kept);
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
}
