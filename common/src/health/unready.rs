//! The reasons for which a node is not ready. Each is also one of its conditions.

use std::fmt;

use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use super::{
    node::{FOLLOWER_STALE, NODE_NOT_READY},
    policy::AlertPolicy,
};
use crate::{Epoch, Height, registry_api::CatchUpProgress};

/// Why a node is not ready: the code with which its `/readyz` answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Unready {
    /// The process has just started.
    JustStarted,
    /// The node has no genesis yet.
    AwaitingGenesis(NoGenesis),
    /// Another process has this node's key.
    KeyInUse {
        /// The registry's answer, for people.
        registry: String,
    },
    /// The node is replaying the blocks since its last checkpoint.
    ReplayingBlocks {
        /// Number of blocks replayed so far.
        done: u64,
        /// Number of blocks to replay in total.
        total: u64,
    },
    /// The node is reading the journal of its transaction pool.
    ReadingJournal,
    /// The node is downloading a peer's state by state sync.
    CopyingState {
        /// Progress of the state sync.
        step: CatchUpProgress,
    },
    /// The node is fetching blocks from peers that are ahead.
    FetchingBlocks {
        /// Height of the head.
        height: Height,
        /// Highest head of the peers.
        target: Height,
    },
    /// The node is fetching its peers' pending transactions.
    SyncingPool,
    /// The disk or the consensus thread does not respond.
    Hung,
    /// Too few validators are in reach.
    ValidatorsMissing {
        /// Reachable validators, including this node.
        reached: usize,
        /// Size of the validator set.
        validators: usize,
        /// Size of a quorum.
        quorum: usize,
    },
    /// No upstream of this follower answers properly.
    NoUpstream {
        /// The cause for each, for people.
        upstreams: Vec<String>,
    },
    /// This follower gets no new blocks.
    Stale {
        /// Height of the head.
        height: Height,
        /// Age of the head block.
        seconds: u64,
    },
    /// The upstreams have pruned the block above this follower's head, and it may not skip it.
    BlocksPruned {
        /// Height of the head.
        height: Height,
    },
    /// The chain was restarted or recovered by force below this node's head.
    AbandonedTimeline {
        /// The epoch that the restart or forced recovery began.
        epoch: Epoch,
        /// The block from which that epoch continues the chain.
        base: Height,
        /// Height of this node's head.
        height: Height,
    },
    /// An epoch record or a certificate contradicts this node's blocks.
    ConflictingChain,
    /// The node is shutting down.
    Stopping,
}

impl Unready {
    /// Returns whether the chain is known to have blocks that the node lacks.
    pub fn lacks_blocks(&self) -> bool {
        matches!(
            self,
            Self::CopyingState { .. }
                | Self::FetchingBlocks { .. }
                | Self::BlocksPruned { .. }
                | Self::AbandonedTimeline { .. }
                | Self::ConflictingChain
        )
    }

    /// Returns how the reason is reported.
    pub(super) fn policy(&self) -> AlertPolicy {
        match self {
            Self::NoUpstream { .. }
            | Self::Stale { .. }
            | Self::BlocksPruned { .. }
            | Self::AbandonedTimeline { .. } => FOLLOWER_STALE,
            _ => NODE_NOT_READY,
        }
    }

    /// Returns an example of each reason, for the catalogue.
    pub(super) fn examples() -> Vec<Self> {
        let height = Height(25);
        let refused = || "the registry cannot be reached: connection refused".to_owned();
        vec![
            Self::JustStarted,
            Self::AwaitingGenesis(NoGenesis::Registry {
                registry: refused(),
            }),
            Self::KeyInUse {
                registry: "another process has this key".to_owned(),
            },
            Self::ReplayingBlocks {
                done: 100,
                total: 900,
            },
            Self::ReadingJournal,
            Self::CopyingState {
                step: CatchUpProgress::State {
                    accounts: 40_000,
                    percent: 40,
                    seconds_left: Some(30),
                },
            },
            Self::FetchingBlocks {
                height,
                target: Height(900),
            },
            Self::SyncingPool,
            Self::Hung,
            Self::ValidatorsMissing {
                reached: 1,
                validators: 4,
                quorum: 3,
            },
            Self::NoUpstream {
                upstreams: vec!["https://10.0.0.6:8545 does not answer".to_owned()],
            },
            Self::Stale {
                height,
                seconds: 70,
            },
            Self::BlocksPruned { height },
            Self::AbandonedTimeline {
                epoch: Epoch(9),
                base: Height(20),
                height,
            },
            Self::ConflictingChain,
            Self::Stopping,
        ]
    }
}

/// The source from which a node has failed to get the genesis, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum NoGenesis {
    /// The registry has not formed the genesis, or does not answer.
    Registry {
        /// Its answer, for people.
        registry: String,
    },
    /// No upstream of this follower provides the genesis.
    Upstreams {
        /// The cause for each, for people.
        upstreams: Vec<String>,
    },
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::JustStarted => f.write_str("starting"),
            Self::AwaitingGenesis(NoGenesis::Registry { registry }) => {
                write!(f, "waiting for the genesis: {registry}")
            }
            Self::AwaitingGenesis(NoGenesis::Upstreams { upstreams }) => {
                write!(f, "waiting for the genesis: {}", upstreams.join("; "))
            }
            Self::KeyInUse { registry } => {
                write!(f, "this process is waiting and not voting: {registry}")
            }
            Self::ReplayingBlocks { done, total } => write!(f, "replaying block {done} of {total}"),
            Self::ReadingJournal => f.write_str("reading the transaction journal"),
            Self::CopyingState { step } => write!(f, "this node is {step}"),
            Self::FetchingBlocks { height, target } => {
                write!(f, "syncing blocks: at {height} of {target}")
            }
            Self::Hung => f.write_str("the disk or the consensus thread is hung"),
            Self::SyncingPool => f.write_str("syncing the transaction pool"),
            Self::ValidatorsMissing {
                reached,
                validators,
                quorum,
            } => write!(
                f,
                "{reached} of {validators} validators reachable, {quorum} required"
            ),
            Self::NoUpstream { upstreams } => {
                write!(f, "no usable upstream: {}", upstreams.join("; "))
            }
            Self::Stale { height, seconds } => write!(
                f,
                "no new block since block {height}, {seconds} s ago: the chain is halted, every upstream has stalled, or this \
                 machine's clock is wrong"
            ),
            Self::BlocksPruned { height } => write!(
                f,
                "the upstreams have pruned block {}, which this node needs next; add one that has it to FOLLOW, or stop this node, \
                 move its data directory away and keep it, and start again with state sync",
                height.next()
            ),
            Self::AbandonedTimeline {
                epoch,
                base,
                height,
            } => write!(
                f,
                "the chain continues from block {base} with epoch {epoch}, without this node's blocks up to {height}; stop this \
                 node, move its data directory away and keep it, and start again. If that epoch is a rehearsal's, see \
                 `axolotl backup disown`"
            ),
            Self::ConflictingChain => f.write_str(
                "an epoch record or a certificate contradicts this node's blocks; keep its data directory, and see \
                 `axolotl conflict show`",
            ),
            Self::Stopping => f.write_str("shutting down"),
        }
    }
}
