//! The progress of a node that fetches state or blocks from its peers.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{ids::Height, origin::Origin};

/// What a node is fetching from its peers. The steps are listed in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "step", rename_all = "snake_case")]
#[schema(as = CatchUp)]
pub enum CatchUpProgress {
    /// State sync: the node copies the state of a peer instead of executing every block.
    State {
        /// Number of accounts that have arrived.
        accounts: u64,
        /// Share of the state that has arrived, in per cent.
        percent: u8,
        /// Seconds left, estimated from the rate so far.
        #[serde(rename = "left_s")]
        seconds_left: Option<u64>,
    },
    /// Block sync: the node fetches blocks up to the heads of its peers. A validator votes only
    /// after this step.
    Blocks {
        /// Height of the node's head.
        height: Height,
        /// Height of the highest head among the peers.
        target: Height,
        /// Seconds left, estimated from the rate so far.
        #[serde(rename = "left_s")]
        seconds_left: Option<u64>,
    },
    /// Backfill: the node fetches the blocks that are older than those that it holds.
    History {
        /// The lowest block that the node holds.
        #[serde(rename = "oldest")]
        oldest_block: Height,
        /// Height of the genesis block; absent if 0.
        #[serde(default, skip_serializing_if = "Origin::is_zero")]
        origin: Origin,
        /// Seconds left, estimated from the rate so far.
        #[serde(rename = "left_s")]
        seconds_left: Option<u64>,
    },
}

impl fmt::Display for CatchUpProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let left_s = match self {
            Self::State {
                accounts,
                percent,
                seconds_left: left_s,
            } => {
                write!(f, "syncing state: {percent} %, {accounts} accounts")?;
                left_s
            }
            Self::Blocks {
                height,
                target,
                seconds_left: left_s,
            } => {
                write!(f, "syncing blocks: at {height} of {target}")?;
                left_s
            }
            Self::History {
                oldest_block: oldest,
                origin,
                seconds_left: left_s,
            } => {
                let blocks_left = origin.blocks_up_to(*oldest).saturating_sub(1);
                write!(f, "backfilling older blocks: {blocks_left} left")?;
                left_s
            }
        };

        match left_s {
            Some(left) if *left >= 120 => write!(f, ", about {} min", left / 60),
            Some(left) => write!(f, ", about {left} s"),
            None => Ok(()),
        }
    }
}
