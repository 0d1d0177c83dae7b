//! The requests by which features steer the kernel.
//!
//! A request can make the planner delay or prefer a step. It cannot have an epoch record signed,
//! and healing takes precedence over it.

use std::collections::BTreeSet;

use axolotl_common::{NodeId, Zone};

use crate::Now;

/// The current requests of all features.
#[derive(Clone, Debug, Default)]
pub(crate) struct FeaturePlannerRequests {
    /// A zone whose nodes are expected to be down for maintenance. `observe::cordon` decides how
    /// far the request is honoured.
    pub(crate) zone_cordon: Option<CordonRequest>,
    /// The instance that an upgrade is restarting. Its stop must not be taken for an operator's.
    pub(crate) restarting_instance: Option<NodeId>,
    /// An instance in a planned restart, and the time before which it must not be replaced.
    pub(crate) restart_protected_until: Option<(NodeId, Now)>,
    /// Nodes that are kept as spares.
    pub(crate) spares: Vec<NodeId>,
    /// Spares that make no progress, and would block the replacement that they are kept for.
    pub(crate) stalled_spares: BTreeSet<NodeId>,
    /// Removed instances whose data is still on disk. They must not be started or seated again.
    pub(crate) removed_instances_with_data: BTreeSet<NodeId>,
}

/// A request to tolerate the absence of a zone that is about to be switched off, or is returning.
#[derive(Clone, Debug)]
pub(crate) struct CordonRequest {
    pub(crate) zone: Zone,
    /// The nodes whose absence is to be tolerated.
    pub(crate) nodes: Vec<NodeId>,
    /// Whether the zone's seats are to move to other zones.
    pub(crate) evacuates_validators: bool,
}

impl FeaturePlannerRequests {
    /// Returns until when an instance may be down without being replaced.
    pub(crate) fn restart_grace_until(&self, instance: &NodeId) -> Option<Now> {
        let (excused_instance, until) = self.restart_protected_until.as_ref()?;
        (excused_instance == instance).then_some(*until)
    }
}
