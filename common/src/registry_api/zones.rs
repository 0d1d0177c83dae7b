//! Zones in `GET /status`. A zone is whatever fails together, such as a machine or a data centre.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{ids::NodeId, zone::Zone};

/// How the validators are spread over zones, and what the loss of each zone would cause. Only the
/// validators that vote now are counted on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZonesStatus {
    /// How many zones may fail at the same time, in any combination, without halting the chain.
    #[serde(rename = "tolerated")]
    pub tolerated_zone_failures: usize,
    /// The zones that have validators, ordered by name. All validators without a zone count as one
    /// zone, since they may fail together.
    pub zones: Vec<ZoneStatus>,
}

/// One zone, and what its loss would cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZoneStatus {
    /// Name of the zone; `null` for the validators without a zone.
    pub zone: Option<Zone>,
    /// Validators in this zone.
    pub validators: Vec<NodeId>,
    /// Number of voting validators outside this zone.
    #[serde(rename = "left")]
    pub voting_validators_elsewhere: usize,
    /// The effect of the zone's loss on the chain.
    #[serde(rename = "loss")]
    pub effect_of_loss: ZoneLossEffect,
    /// Why an operator would be needed, and what the registry cannot know in advance.
    #[serde(rename = "reasons", default, skip_serializing_if = "Vec::is_empty")]
    pub operator_needed_reasons: Vec<Notice>,
}

/// The effect on the chain of losing a zone or some validators, from the mildest to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = ZoneLoss)]
pub enum ZoneLossEffect {
    /// Blocks continue without a break. The lost validators are replaced, unless `reasons` says
    /// otherwise.
    Replacement,
    /// No block is decided until the registry has recovered the quorum by itself.
    Recovery,
    /// No block is decided until the validators are back, or an operator steps in.
    Stop,
}

impl ZoneLossEffect {
    /// Returns the stable name, as in JSON.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Replacement => "replacement",
            Self::Recovery => "recovery",
            Self::Stop => "stop",
        }
    }
}
