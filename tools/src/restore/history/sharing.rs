//! Waits until the nodes have copied the restored blocks from each other.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use axolotl_client::registry::RegistryClient;
use axolotl_common::{
    Height,
    registry_api::{CatchUpProgress, NodeState},
};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The wait ends when no node has made progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How far a node is from holding the restored blocks. A later step compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CopyProgress {
    Starting,
    SyncingState { accounts: u64 },
    FetchingBlocks { lacking: Reverse<u64> },
}

/// Returns the progress of a node that is yet to hold the blocks from `floor` on, and `None` for
/// any other node.
///
/// A node fetches old blocks last. One that is at an earlier step must count too, or the blocks
/// would be declared back while a single node has them.
fn progress_of(
    state: NodeState,
    catch_up: Option<CatchUpProgress>,
    oldest_held_block: Height,
    floor: Height,
) -> Option<CopyProgress> {
    match (state, catch_up) {
        (NodeState::Failed | NodeState::Draining | NodeState::Stopped, _) => None,
        (NodeState::Starting, _) => Some(CopyProgress::Starting),
        (_, Some(CatchUpProgress::State { accounts, .. })) => {
            Some(CopyProgress::SyncingState { accounts })
        }
        (_, Some(_)) if oldest_held_block > floor => Some(CopyProgress::FetchingBlocks {
            lacking: Reverse(oldest_held_block.0 - floor.0),
        }),
        // The node has the blocks, or prunes them.
        _ => None,
    }
}

/// Waits until every running node holds the blocks from `floor` on that it is to keep. Returns
/// `false` if the nodes make no progress for [`STALL_TIMEOUT`].
pub(super) async fn await_backfill(
    registry: &RegistryClient,
    floor: Height,
) -> anyhow::Result<bool> {
    let mut best_progress = BTreeMap::new();
    let mut deadline = Instant::now();
    loop {
        let mut is_complete = true;
        for (id, node) in registry.status().await?.nodes {
            let catch_up = node.catch_up_progress;
            let progress = progress_of(node.state, catch_up, node.oldest_held_block, floor);
            is_complete &= progress.is_none();

            let best = best_progress.entry(id).or_default();
            if progress > *best {
                *best = progress;
                deadline = Instant::now() + STALL_TIMEOUT;
            }
        }

        if is_complete || Instant::now() >= deadline {
            return Ok(is_complete);
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::Origin;

    use super::*;

    const FLOOR: Height = Height(10);

    fn backfill(oldest: u64) -> CatchUpProgress {
        CatchUpProgress::History {
            oldest_block: Height(oldest),
            origin: Origin::ZERO,
            seconds_left: None,
        }
    }

    #[test]
    fn a_joining_node_is_awaited_and_makes_progress_at_each_step() {
        let state_sync = |accounts| CatchUpProgress::State {
            accounts,
            percent: 0,
            seconds_left: None,
        };
        let block_sync = CatchUpProgress::Blocks {
            height: Height(900),
            target: Height(950),
            seconds_left: None,
        };

        let mut before = None;
        for (state, catch_up, oldest) in [
            (NodeState::Starting, None, 0),
            (NodeState::Syncing, Some(state_sync(5)), 1),
            (NodeState::Syncing, Some(state_sync(6)), 1),
            (NodeState::Syncing, Some(block_sync), 900),
            (NodeState::Unreachable, Some(backfill(500)), 500),
            (NodeState::Healthy, Some(backfill(11)), 11),
        ] {
            let progress = progress_of(state, catch_up, Height(oldest), FLOOR);
            assert!(progress > before, "{state:?}, {catch_up:?}: {progress:?}");
            before = progress;
        }
    }

    #[test]
    fn a_node_that_has_the_blocks_prunes_them_or_is_gone_is_not_awaited() {
        for (state, catch_up, oldest) in [
            (NodeState::Healthy, Some(backfill(10)), 10),
            (NodeState::Healthy, None, 900),
            (NodeState::Failed, Some(backfill(500)), 500),
            (NodeState::Stopped, Some(backfill(500)), 500),
        ] {
            let progress = progress_of(state, catch_up, Height(oldest), FLOOR);
            assert_eq!(progress, None, "{state:?}, {catch_up:?}");
        }
    }
}
