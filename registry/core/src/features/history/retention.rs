//! The data of removed nodes that is still on disk. `expiry` decides when it may go.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::NodeId;

use super::types::{DataStep, KeptData, KeptStep};
use crate::{
    Now, mutant,
    types::{
        cluster_event::ClusterEvent,
        effect::{ClockReadings, Effect, EffectCollector},
        stored::StoreWrite,
    },
};

/// Pause after the runtime failed to change kept data: nobody waits for it.
const DATA_RETRY: Duration = Duration::from_secs(60);

/// The retained data of removed nodes.
#[derive(Clone, Debug)]
pub struct Retention {
    kept: BTreeMap<NodeId, Kept>,
    /// Steps that earlier starts ordered. Nobody knows whether their calls are still to come, so they cannot be withdrawn.
    inherited: BTreeMap<NodeId, KeptStep>,
    keep_replaced: Duration,
    /// When data was last erased.
    last_erased: Option<Now>,
}

impl Retention {
    pub(crate) fn restored(
        kept: impl Iterator<Item = KeptData>,
        keep_replaced: Duration,
        wall_ms: u64,
    ) -> Self {
        let mut retention = Self {
            kept: BTreeMap::new(),
            inherited: BTreeMap::new(),
            keep_replaced,
            last_erased: None,
        };
        let at = ClockReadings {
            now: Now::ZERO,
            wall_ms,
        };
        for data in kept {
            let ordered = data.ordered.map(|step| (data.node.clone(), step));
            retention.inherited.extend(ordered);
            retention.insert(data, at);
        }
        retention
    }

    fn insert(&mut self, data: KeptData, at: ClockReadings) {
        let passed = Duration::from_millis(at.wall_ms.saturating_sub(data.removed_ms));
        let until = at.now + data.lifetime(self.keep_replaced).saturating_sub(passed);
        let kept = Kept {
            data,
            until,
            retry_at: at.now,
        };
        self.kept.insert(kept.data.node.clone(), kept);
    }

    pub(crate) fn all(&self) -> &BTreeMap<NodeId, Kept> {
        &self.kept
    }

    pub(crate) fn last_erased(&self) -> Option<Now> {
        self.last_erased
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
        if let Some(kept) = self.kept.get_mut(node)
            && kept.data.ordered != step
            && !mutant!(ErasureNotStored)
        {
            kept.data.ordered = step;
            out.persist(StoreWrite::RetainedData(kept.data.clone()));
        }
    }

    pub(crate) fn key_destroyed(&mut self, node: &NodeId, out: &mut EffectCollector) {
        let Some(kept) = self.kept.get(node) else {
            return;
        };
        let data = KeptData {
            key_destroyed: true,
            ordered: None,
            ..kept.data.clone()
        };
        self.inherited.remove(node);
        self.keep(data, out);
        out.event(&ClusterEvent::Data(DataStep::KeyDestroyed {
            node: node.clone(),
        }));
    }

    pub(crate) fn erased(&mut self, node: &NodeId, out: &mut EffectCollector) {
        let Some(kept) = self.kept.remove(node) else {
            return;
        };
        self.inherited.remove(node);
        self.last_erased = Some(out.input_time.now);
        out.persist(StoreWrite::DataErased(node.clone()));
        if kept.data.voted {
            out.event(&ClusterEvent::Data(DataStep::DataRemoved {
                node: node.clone(),
            }));
        }
    }

    /// Postpones the next step, after the runtime failed at it. This start withdraws its own order: a machine may be away for
    /// days, and its data may be needed by then.
    pub(crate) fn postpone(&mut self, node: &NodeId, out: &mut EffectCollector) {
        if let Some(kept) = self.kept.get_mut(node) {
            kept.retry_at = out.input_time.now + DATA_RETRY;
        }
        self.order(node, self.inherited.get(node).copied(), out);
    }
}

/// The same, on the clock of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Durable part.
    pub data: KeptData,
    /// The data is kept at least until this time.
    pub until: Now,
    /// The next step failed, and is not tried again before this time.
    pub retry_at: Now,
}
