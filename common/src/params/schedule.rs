//! What a record says about parameters, and the schedule that follows from the records.

use std::fmt;

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ChainParams, FixedParams, ParamsFault, ParamsUpdate};
use crate::{ids::Height, short_form::SHORT_FORM_VERSION};

/// New values, and the first block that follows them.
#[derive(
    Clone, Debug, PartialEq, Eq, Serialize, Deserialize, BorshSerialize, BorshDeserialize, ToSchema,
)]
#[serde(deny_unknown_fields)]
pub struct ParamsRequest {
    /// The values.
    pub values: ParamsUpdate,
    /// Height of the first block that follows them. By default, the block after the one that carries the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub height: Option<Height>,
}

/// What a record changes about the parameters of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ParamsChange {
    /// Schedules new values.
    Set(Box<ParamsRequest>),
    /// Cancels the values that are scheduled, unless they needed an approval.
    Cancel,
    /// Changes nothing. Like every proposal, it supersedes the earlier ones that no block has carried yet.
    Withdraw,
    /// Cancels the values that are scheduled, whichever they are. It needs the approval that they did.
    Revoke,
}

impl ParamsChange {
    /// Returns what the record schedules, if anything.
    pub fn request(&self) -> Option<&ParamsRequest> {
        match self {
            Self::Set(request) => Some(request),
            Self::Cancel | Self::Withdraw | Self::Revoke => None,
        }
    }

    /// Returns the [`PARAMS_VERSION`](super::PARAMS_VERSION) that a node needs to read the record.
    pub fn version(&self) -> u32 {
        match self.request().map(|request| &request.values) {
            Some(values) if values.short_signatures => SHORT_FORM_VERSION,
            Some(values) if values.administrators.is_some() => 3,
            Some(values) if values.max_base_fee_multiple.is_some() => 2,
            _ => 1,
        }
    }

    /// Returns whether the record changes administrators on a chain whose permissions are on.
    pub fn replaces_administrators(&self, before: &ChainParams) -> bool {
        before.permissions
            && self
                .request()
                .is_some_and(|request| request.values.roles().is_some())
    }

    /// See [`ParamsUpdate::needs_approval`].
    pub fn needs_approval(&self) -> bool {
        *self == Self::Revoke
            || self
                .request()
                .is_some_and(|request| request.values.needs_approval())
    }
}

impl fmt::Display for ParamsChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set(request) => match request.height {
                Some(height) => write!(f, "set {} at height {height}", request.values),
                None => write!(f, "set {}", request.values),
            },
            Self::Cancel | Self::Revoke => f.write_str("cancel the scheduled parameters"),
            Self::Withdraw => f.write_str("withdraw the previous proposal"),
        }
    }
}

/// Parameters, and the first block that follows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduledParams {
    /// Height of that block.
    pub height: Height,
    /// The parameters.
    pub params: ChainParams,
}

/// The parameters of a chain by height, from its last parameter record on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ParamsSchedule {
    /// The parameters that the chain follows.
    pub in_force: ChainParams,
    /// The parameters that are still to come, or came last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<ScheduledParams>,
}

impl From<ChainParams> for ParamsSchedule {
    fn from(in_force: ChainParams) -> Self {
        let next = None;
        Self { in_force, next }
    }
}

impl ParamsSchedule {
    /// Returns the parameters of the block at a height.
    pub fn at(&self, height: Height) -> ChainParams {
        match self.next {
            Some(next) if next.height <= height => next.params,
            _ => self.in_force,
        }
    }

    /// Returns the parameters once all that is scheduled has come.
    pub fn newest(&self) -> ChainParams {
        self.next.map_or(self.in_force, |next| next.params)
    }

    /// Returns the schedule as it stands for the block at a height: values that have come are in force.
    #[must_use]
    pub fn seen_from(&self, height: Height) -> Self {
        Self {
            in_force: self.at(height),
            next: self.next.filter(|next| next.height > height),
        }
    }

    /// Returns the change that cancels what is scheduled.
    pub fn cancellation(&self) -> ParamsChange {
        let guarded = |params: ChainParams| {
            (
                params.fee_recipient,
                params.block_reward,
                params.permissions,
            )
        };
        match guarded(self.newest()) == guarded(self.in_force) {
            true => ParamsChange::Cancel,
            false => ParamsChange::Revoke,
        }
    }

    /// Returns the schedule above the block at `height`, which carries a change.
    ///
    /// # Errors
    /// When no block at this height may carry the change.
    pub fn with(
        &self,
        change: &ParamsChange,
        height: Height,
        fixed: &FixedParams,
    ) -> Result<Self, ParamsFault> {
        let now = self.seen_from(height);
        match (change, now.next) {
            (ParamsChange::Set(_), Some(next)) => return Err(ParamsFault::Scheduled(next.height)),
            (ParamsChange::Set(request), None) => {
                if let Some(first) = request.height.filter(|first| *first <= height) {
                    return Err(ParamsFault::Passed(first));
                }
                fixed.check(&now.in_force, &request.values)?;
                if request.height.is_some() && change.replaces_administrators(&now.in_force) {
                    return Err(ParamsFault::AdministratorsLater);
                }
                // A schedule could be cancelled, and a restarted registry could then no longer tell which form to sign.
                if request.height.is_some() && request.values.short_signatures {
                    return Err(ParamsFault::ShortSignaturesLater);
                }
            }
            (ParamsChange::Cancel | ParamsChange::Revoke, None) => {
                return Err(ParamsFault::NothingScheduled);
            }
            (ParamsChange::Cancel, Some(_)) if *change != now.cancellation() => {
                return Err(ParamsFault::Approved);
            }
            (ParamsChange::Cancel | ParamsChange::Revoke, Some(_))
            | (ParamsChange::Withdraw, _) => {}
        }
        Ok(now.after(change, height))
    }

    /// As [`Self::with`], for a change that a final block has carried and that needs no check any more.
    #[must_use]
    pub fn after(&self, change: &ParamsChange, height: Height) -> Self {
        match change {
            ParamsChange::Set(request) => Self {
                in_force: self.newest(),
                next: Some(ScheduledParams {
                    height: request.height.unwrap_or(height.next()),
                    params: self.newest().updated(&request.values),
                }),
            },
            ParamsChange::Cancel | ParamsChange::Revoke => self.in_force.into(),
            ParamsChange::Withdraw => *self,
        }
    }
}
