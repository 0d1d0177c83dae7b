//! Whether a follower is ready. An upstream's claims can only make the follower unready. To be
//! ready, the follower needs a recent, verified block.

use std::time::{Duration, SystemTime};

use axolotl_chain::Chain;
use axolotl_common::{
    Height,
    health::Unready,
    registry_api::{CatchUpProgress, ChainHalt},
};
use axolotl_rpc::followers::protocol::MAX_NEW_BLOCKS;

use super::Follower;
use crate::admin::Readiness;

/// How far this machine's clock may be ahead of the validators'.
const CLOCK_TOLERANCE: Duration = Duration::from_mins(1);

/// Returns whether the follower has the chain's newest blocks, and can forward a transaction.
pub(crate) fn readiness(
    follower: &Follower,
    chain: &Chain,
    step: Option<CatchUpProgress>,
    halt: Option<&ChainHalt>,
    is_blocked_by_pruning: bool,
) -> Readiness {
    match obstacle(follower, chain, step, halt) {
        None => Readiness::Ready,
        // Pruning only explains why the follower is behind. If it made the follower unready, any
        // upstream could cause that by claiming to have pruned blocks.
        Some(Unready::FetchingBlocks { height, .. } | Unready::Stale { height, .. })
            if is_blocked_by_pruning =>
        {
            Readiness::Starting(Unready::BlocksPruned { height })
        }
        Some(obstacle) => Readiness::Starting(obstacle),
    }
}

/// Returns why the follower is not ready, if there is a reason.
fn obstacle(
    follower: &Follower,
    chain: &Chain,
    step: Option<CatchUpProgress>,
    halt: Option<&ChainHalt>,
) -> Option<Unready> {
    let height = chain.head().height();
    if let Some(signed) = follower.timeline_abandonment.record() {
        return Some(Unready::AbandonedTimeline {
            epoch: signed.record.number,
            base: signed.record.starts_after_height,
            height,
        });
    }

    let roster = follower.upstream_roster.lock();
    let Some(announced) = roster.usable().find_map(|index| roster.head_of(index).ok()) else {
        let failures = follower
            .upstreams
            .iter()
            .enumerate()
            .filter_map(|(index, upstream)| {
                let failure = roster.head_of(index).err()?;
                Some(format!("{} {failure}", upstream.endpoint))
            });
        return Some(Unready::NoUpstream {
            upstreams: failures.collect(),
        });
    };
    drop(roster);

    // A lag of up to `MAX_NEW_BLOCKS` is tolerated, because so many blocks arrive with the next
    // announcement. That does not hold for a node that has no blocks yet.
    let tolerated_lag = if height == chain.origin().height() {
        0
    } else {
        MAX_NEW_BLOCKS
    };
    let trusted_height = follower
        .trusted_block
        .map_or(Height(0), |block| block.height);
    let is_behind = height < trusted_height || announced.0.saturating_sub(height.0) > tolerated_lag;
    if chain.lacks_state() || is_behind {
        return Some(match step {
            Some(step @ CatchUpProgress::State { .. }) => Unready::CopyingState { step },
            _ => Unready::FetchingBlocks {
                height,
                target: announced.max(trusted_height),
            },
        });
    }

    let seconds = staleness(chain, halt)?.as_secs();
    Some(Unready::Stale { height, seconds })
}

/// Returns the age of the head if even an idle chain would have a newer one. The head's timestamp
/// counts as well as the time since its arrival. Otherwise an upstream could keep the follower
/// ready by feeding it old blocks one by one.
fn staleness(chain: &Chain, halt: Option<&ChainHalt>) -> Option<Duration> {
    let head = chain.head();
    let timing = chain.spec().genesis.timing(&chain.params_above(&head));
    let halt_threshold = timing.halt_threshold();

    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let age = now.saturating_sub(Duration::from_secs(head.header.timestamp));
    if age >= halt_threshold + CLOCK_TOLERANCE {
        return Some(age);
    }

    halt.filter(|halt| halt.last_block_height == head.height())
        .map(|halt| Duration::from_secs(halt.seconds_without_block))
}
