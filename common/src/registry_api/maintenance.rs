//! Maintenance of a zone: the operator's calls, and the progress in `GET /status`.
//!
//! A maintenance *reserves* a zone for a limited time, in which the zone may be switched off.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{ids::NodeId, zone::Zone};

/// Limit on the length of a reservation. A reservation silences alerts, so a forgotten one must
/// expire.
pub const MAX_MAINTENANCE_S: u64 = 7 * 24 * 3600;
/// Code of the warning that a reservation expired before its zone was running again.
pub const MAINTENANCE_EXPIRED: &str = "maintenance_expired";

/// Body of `POST /maintenance/begin`, which reserves a zone so that it can be switched off.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BeginMaintenance {
    /// The zone to reserve.
    pub zone: Zone,
    /// Seconds from now until the reservation expires.
    #[schema(minimum = 1, maximum = 604800)]
    pub duration_s: u64,
    /// Whether to only check the request, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Body of `POST /maintenance/end`, which ends the reservation of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndMaintenance {
    /// The zone to release.
    pub zone: Zone,
    /// Whether to only check the request, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Progress of a maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MaintenancePhase {
    /// The zone is reserved, but the chain or etcd still needs it.
    Preparing,
    /// The zone can be switched off without halting the chain.
    Ready,
    /// The end was requested. The zone's nodes catch up, and then the seats are rebalanced.
    Ending,
    /// The reservation has expired, and the zone is treated like any other.
    Expired,
}

impl MaintenancePhase {
    /// Returns the stable name, as in JSON.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Ending => "ending",
            Self::Expired => "expired",
        }
    }
}

/// The maintenance of a zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceStatus {
    /// The zone under maintenance.
    pub zone: Zone,
    /// Progress of the maintenance.
    pub phase: MaintenancePhase,
    /// When the reservation expires, RFC 3339.
    #[serde(rename = "until")]
    pub expires_at: String,
    /// The nodes that may be down without raising an alert. Empty once the zone is running again,
    /// or the reservation has expired.
    #[serde(rename = "nodes")]
    pub nodes_allowed_down: Vec<NodeId>,
    /// What the phases `preparing` and `ending` wait for.
    #[serde(rename = "waiting", default, skip_serializing_if = "Option::is_none")]
    pub waiting_reason: Option<Notice>,
}
