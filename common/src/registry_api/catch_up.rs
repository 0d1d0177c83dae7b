//! How far a node is that fetches from its peers.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{ids::Height, origin::Origin};

/// What a node fetches from its peers, in the order of the steps. Times left are estimates in seconds, from the pace so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum CatchUp {
    /// The state of a peer, instead of every block.
    State {
        /// Accounts that have arrived.
        accounts: u64,
        /// Share of the state that is there, per cent.
        percent: u8,
        /// Time left.
        left_s: Option<u64>,
    },
    /// Blocks up to the heads of the peers; then the node votes, if it is to.
    Blocks {
        /// Height of the node's head.
        height: Height,
        /// Highest head of the peers.
        target: Height,
        /// Time left.
        left_s: Option<u64>,
    },
    /// The older blocks, below those that it holds.
    History {
        /// Lowest block that it holds.
        oldest: Height,
        /// Height of the genesis block; absent if 0.
        #[serde(default, skip_serializing_if = "Origin::is_zero")]
        origin: Origin,
        /// Time left.
        left_s: Option<u64>,
    },
}

impl fmt::Display for CatchUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let left_s = match self {
            Self::State {
                accounts,
                percent,
                left_s,
            } => {
                write!(f, "syncing state: {percent} %, {accounts} accounts")?;
                left_s
            }
            Self::Blocks {
                height,
                target,
                left_s,
            } => {
                write!(f, "syncing blocks: at {height} of {target}")?;
                left_s
            }
            Self::History {
                oldest,
                origin,
                left_s,
            } => {
                write!(
                    f,
                    "backfilling older blocks: {} left",
                    origin.blocks_up_to(*oldest).saturating_sub(1)
                )?;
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
