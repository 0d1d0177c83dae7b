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
    #[serde(rename = "in_force")]
    pub params_in_force: ChainParams,
    /// Parameters that a block has scheduled for a later height.
    #[serde(rename = "next", default, skip_serializing_if = "Option::is_none")]
    pub scheduled_params: Option<ScheduledParams>,
    /// A record that changes the parameters, and that no block carries yet.
    #[serde(rename = "pending", default, skip_serializing_if = "Option::is_none")]
    pub pending_record: Option<PendingParams>,
    /// Epoch of the last parameter record that a block has carried.
    #[serde(
        rename = "last_epoch",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub last_change_epoch: Option<Epoch>,
    /// Warnings about the values that the parameters will have once all these changes take effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Notice>,
}

/// An epoch record that changes the chain parameters, and waits to be included in a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PendingParams {
    /// The epoch that the record begins.
    pub epoch: Epoch,
    /// Hash of the record, to which approvals refer.
    #[serde(rename = "record")]
    pub record_hash: Hash,
    /// What the record changes.
    pub change: ParamsChange,
    /// Whether validators vote for the record only once it is approved. The holders of the offline
    /// keys approve, unless `needs_owners` is set.
    pub needs_approval: bool,
    /// Whether the owners of the seats must approve the record, instead of the offline keys.
    #[serde(
        rename = "needs_owners",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub needs_owner_approval: bool,
    /// If the record needs no approval, the seconds after which validators vote for it without one.
    #[serde(rename = "delay_s")]
    pub delay_without_approval_s: u64,
}

impl std::fmt::Display for PendingParams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            epoch,
            record_hash: record,
            change,
            ..
        } = self;
        write!(f, "epoch {epoch} ({change}) waits for ")?;

        if self.needs_owner_approval {
            return f.write_str(
                "the owners of more than two thirds of the seats: axolotl owner changes",
            );
        }

        // A record that needs no approval waits for the change delay, which an approval cuts short.
        if !self.needs_approval {
            if self.delay_without_approval_s == 0 {
                return f.write_str("a block");
            }
            write!(
                f,
                "the change delay of {} s, or for ",
                self.delay_without_approval_s
            )?;
        }
        write!(
            f,
            "the offline keys: axolotl authority approve {epoch} --record {record} --key FILE"
        )
    }
}
