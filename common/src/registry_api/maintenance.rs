//! Maintenance of a zone: the operator's calls, and its progress in `GET /status`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{ids::NodeId, zone::Zone};

/// Longest reservation, seconds. It silences alerts, so a forgotten one must end.
pub const MAX_MAINTENANCE_S: u64 = 7 * 24 * 3600;
/// Code of the warning that a reservation ran out before its zone was back.
pub const MAINTENANCE_EXPIRED: &str = "maintenance_expired";

/// `POST /maintenance/begin`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BeginMaintenance {
    /// The zone to reserve.
    pub zone: Zone,
    /// Seconds from now until the reservation expires.
    #[schema(minimum = 1, maximum = 604800)]
    pub duration_s: u64,
    /// Checks the request, and changes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// `POST /maintenance/end`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EndMaintenance {
    /// The zone to release.
    pub zone: Zone,
    /// Checks the request, and changes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Progress of a maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MaintenancePhase {
    /// The zone is reserved, but the chain or etcd still needs it.
    Preparing,
    /// The zone can be switched off without a halt.
    Ready,
    /// The end was requested: the zone catches up, and then the seats are rebalanced.
    Ending,
    /// The reservation ran out, and the zone is treated like any other.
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
    /// The zone.
    pub zone: Zone,
    /// Progress.
    pub phase: MaintenancePhase,
    /// When the reservation expires, RFC 3339.
    pub until: String,
    /// The nodes whose absence raises no alert; empty once the zone is back, or the reservation has expired.
    pub nodes: Vec<NodeId>,
    /// What the phases `preparing` and `ending` wait for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<Notice>,
}
