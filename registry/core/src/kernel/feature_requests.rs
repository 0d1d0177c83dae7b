//! What features ask of the kernel. A claim can delay or prefer a step; it cannot have a record signed, and healing overrides it.

use std::collections::BTreeSet;

use axolotl_common::{NodeId, Zone};

use crate::Now;

/// The claims of all features.
#[derive(Clone, Debug, Default)]
pub(crate) struct FeatureRequests {
    /// A zone whose absence is planned. `observe::cordon` decides how far that is honoured.
    pub(crate) cordon: Option<CordonRequest>,
    /// An instance whose stop was ordered for a restart, and is not an operator's.
    pub(crate) restarting: Option<NodeId>,
    /// An instance that is not to be replaced before this time.
    pub(crate) excused: Option<(NodeId, Now)>,
    /// Nodes that are kept as spares.
    pub(crate) spares: Vec<NodeId>,
    /// Spares that make no progress, and would block the replacement that they are kept for.
    pub(crate) stalled: BTreeSet<NodeId>,
    /// Removed instances whose data is still on disk. They must not be started or seated again.
    pub(crate) removed: BTreeSet<NodeId>,
}

/// A zone that is about to be switched off, or is returning.
#[derive(Clone, Debug)]
pub(crate) struct CordonRequest {
    pub(crate) zone: Zone,
    pub(crate) nodes: Vec<NodeId>,
    /// Whether its seats are to move to other zones.
    pub(crate) drains: bool,
}

impl FeatureRequests {
    /// Returns until when an instance may be away without being replaced.
    pub(crate) fn excused_until(&self, instance: &NodeId) -> Option<Now> {
        self.excused
            .as_ref()
            .filter(|(excused, _)| excused == instance)
            .map(|(_, until)| *until)
    }
}
