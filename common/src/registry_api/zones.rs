//! Zones in `GET /status`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{ids::NodeId, zone::Zone};

/// How the validators are spread over zones, and what the loss of a zone means, counted from the validators that vote now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZonesStatus {
    /// Zones that may fail at the same time, whichever they are, while blocks are decided.
    pub tolerated: usize,
    /// Zones with validators, by name. Validators that name no zone count as one, since they may share it.
    pub zones: Vec<ZoneStatus>,
}

/// One zone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZoneStatus {
    /// Name; `null` for the validators that name none.
    pub zone: Option<Zone>,
    /// Validators in this zone.
    pub validators: Vec<NodeId>,
    /// Validators that vote outside of it.
    pub left: usize,
    /// What its loss means.
    pub loss: ZoneLoss,
    /// Why a person would be needed, and what the registry cannot know.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<Notice>,
}

/// What the loss of a zone, or of some validators, means; the mildest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ZoneLoss {
    /// Blocks are decided without a break. The validators are replaced, unless a reason says otherwise.
    Replacement,
    /// No block is decided until the registry has recovered the quorum by itself.
    Recovery,
    /// No block is decided until the validators are back, or an operator steps in.
    Stop,
}

impl ZoneLoss {
    /// Returns the stable name, as in JSON.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Replacement => "replacement",
            Self::Recovery => "recovery",
            Self::Stop => "stop",
        }
    }
}
