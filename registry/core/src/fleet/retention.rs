//! The data of removed nodes that is still on disk. `observe::expiry` decides when it may go.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::NodeId;

use crate::{
    Now,
    types::{
        effect::{Effect, Moment, Output},
        kept::{DataStep, KeptData},
        occurrence::Occurrence,
        stored::Write,
    },
};

/// Pause after the runtime failed to change kept data: nobody waits for it.
const DATA_RETRY: Duration = Duration::from_secs(60);

/// The retained data of removed nodes.
#[derive(Clone, Debug)]
pub struct Retention {
    kept: BTreeMap<NodeId, Kept>,
    keep_replaced: Duration,
    is_short_of_space: bool,
}

impl Retention {
    pub(crate) fn restored(
        kept: impl Iterator<Item = KeptData>,
        keep_replaced: Duration,
        wall_ms: u64,
    ) -> Self {
        let mut retention = Self {
            kept: BTreeMap::new(),
            keep_replaced,
            is_short_of_space: false,
        };
        let at = Moment {
            now: Now::ZERO,
            wall_ms,
        };
        kept.for_each(|data| retention.insert(data, at));
        retention
    }

    fn insert(&mut self, data: KeptData, at: Moment) {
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

    /// Whether the registry's disk is nearly full: then data is not kept for its own sake.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.is_short_of_space
    }

    pub(crate) fn note_space(&mut self, is_short: bool) {
        self.is_short_of_space = is_short;
    }

    pub(crate) fn keep(&mut self, data: KeptData, out: &mut Output) {
        out.persist(Write::Keep(data.clone()));
        self.insert(data, out.at);
        out.push(Effect::Replan);
    }

    pub(crate) fn key_destroyed(&mut self, node: &NodeId, out: &mut Output) {
        let Some(kept) = self.kept.get(node) else {
            return;
        };
        let data = KeptData {
            key_destroyed: true,
            ..kept.data.clone()
        };
        self.keep(data, out);
        out.event(&Occurrence::Data(DataStep::KeyDestroyed {
            node: node.clone(),
        }));
    }

    pub(crate) fn erased(&mut self, node: &NodeId, out: &mut Output) {
        let Some(kept) = self.kept.remove(node) else {
            return;
        };
        out.persist(Write::Erased(node.clone()));
        if kept.data.voted {
            out.event(&Occurrence::Data(DataStep::DataRemoved {
                node: node.clone(),
            }));
        }
    }

    /// Postpones the next step, after the runtime failed at it.
    pub(crate) fn postpone(&mut self, node: &NodeId, now: Now) {
        if let Some(kept) = self.kept.get_mut(node) {
            kept.retry_at = now + DATA_RETRY;
        }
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
