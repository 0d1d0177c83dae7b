//! The parameters of the chain, as the registry reports them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Notice;
use crate::{
    ids::{Epoch, Hash},
    params::{ChainParams, ParamsChange, ScheduledParams},
};

/// The parameters of the chain, and changes that are under way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ParamsStatus {
    /// The parameters of the next block.
    pub in_force: ChainParams,
    /// Parameters that a block has scheduled for a later height.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<ScheduledParams>,
    /// A record that no block has carried yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<PendingParams>,
    /// The last parameter record that a block has carried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_epoch: Option<Epoch>,
    /// Remarks on the values that the chain has once all of these changes have come.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Notice>,
}

/// A parameter record that waits for a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingParams {
    /// The epoch that it begins.
    pub epoch: Epoch,
    /// Hash of the record: what approvals are about.
    pub record: Hash,
    /// What it changes.
    pub change: ParamsChange,
    /// Whether validators vote for it only once it is approved, by default by the offline keys.
    pub needs_approval: bool,
    /// Whether the owners of the seats must approve it instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_owners: bool,
    /// Otherwise, the time after which they vote for it without an approval, seconds.
    pub delay_s: u64,
}

impl std::fmt::Display for PendingParams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            epoch,
            record,
            change,
            ..
        } = self;
        write!(f, "epoch {epoch} ({change}) waits for ")?;
        if self.needs_owners {
            return f.write_str(
                "the owners of more than two thirds of the seats: axolotl owner changes",
            );
        }
        match (self.needs_approval, self.delay_s) {
            (false, 0) => return f.write_str("a block"),
            (false, delay) => write!(f, "the change delay of {delay} s, or for ")?,
            (true, _) => {}
        }
        write!(
            f,
            "the offline keys: axolotl authority approve {epoch} --record {record} --key FILE"
        )
    }
}
