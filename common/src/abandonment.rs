//! What a node does once it has proof that the chain continues without its blocks (decision 103).
//!
//! Such a node takes no transaction, and serves no block above the *branch point*, the last block
//! that it shares with the chain. A mere *report* of another branch interrupts no client.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Epoch, Height, ValidatorSet, health::Unready, mutant, registry_api::HealthResponse};

/// Where a later timeline has left a node's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BranchPoint {
    /// The epoch with which the later timeline begins.
    pub epoch: Epoch,
    /// The last block that both timelines share.
    pub base: Height,
}

/// Why a node's blocks do not count as final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abandonment {
    /// The chain continues on a later timeline.
    Timeline(BranchPoint),
    /// An epoch record or a certificate contradicts the node's blocks, from an unknown height on.
    Conflict,
}

impl Abandonment {
    /// Returns whether the block at `height` may be missing from the chain.
    pub fn covers(&self, height: Height) -> bool {
        match self {
            Self::Timeline(point) => height > point.base,
            Self::Conflict => true,
        }
    }

    /// Returns what the probes say of a node whose head is at `height`.
    pub fn unready_reason(&self, height: Height) -> Unready {
        match *self {
            Self::Timeline(BranchPoint { epoch, base }) => Unready::AbandonedTimeline {
                epoch,
                base,
                height,
            },
            Self::Conflict => Unready::ConflictingChain,
        }
    }
}

impl fmt::Display for Abandonment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeline(BranchPoint { epoch, base }) => write!(
                f,
                "this node's branch was abandoned: the chain continues elsewhere from block {base}, with epoch {epoch}"
            ),
            Self::Conflict => f.write_str(
                "this node's branch was abandoned: an epoch record or a certificate contradicts its blocks",
            ),
        }
    }
}

/// What a node remembers of a later timeline in its site's archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchivedBranch(pub Option<BranchPoint>);

impl ArchivedBranch {
    /// Returns what the node remembers after the answer to a heartbeat.
    #[must_use]
    pub fn after(self, answer: &HealthResponse) -> Self {
        // A registry that has just started names no branch point either, until an archiver reports.
        let is_inconclusive = !answer.has_read_archive && !mutant!(BranchPointForgotten);
        Self(answer.branch_point.or(self.0.filter(|_| is_inconclusive)))
    }

    /// Returns the abandonment of a node whose next block `validators` decide, if it is proven.
    pub fn abandonment(&self, validators: &ValidatorSet) -> Option<Abandonment> {
        let point = self.0?;
        let has_joined_later_timeline = validators.epoch() >= point.epoch;

        // In a consortium, registry and archive belong to one member, which must not be able to
        // take the nodes of the others offline.
        let is_one_members_claim =
            validators.ownership().is_some() && !mutant!(OperatorStopsMembers);

        (!has_joined_later_timeline && !is_one_members_claim)
            .then_some(Abandonment::Timeline(point))
    }
}
