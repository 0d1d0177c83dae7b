//! Whether a follower is ready. An upstream's claims can only count against that: what counts for it is a recent, verified block.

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
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);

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
        // upstream could do so by a claim.
        Some(Unready::FetchingBlocks { height, .. } | Unready::Stale { height, .. })
            if is_blocked_by_pruning =>
        {
            Readiness::Starting(Unready::BlocksPruned { height })
        }
        Some(obstacle) => Readiness::Starting(obstacle),
    }
}

fn obstacle(
    follower: &Follower,
    chain: &Chain,
    step: Option<CatchUpProgress>,
    halt: Option<&ChainHalt>,
) -> Option<Unready> {
    let height = chain.head().height();
    if let Some(signed) = follower.abandonment.record() {
        let (epoch, base) = (signed.record.number, signed.record.base_height);
        return Some(Unready::AbandonedTimeline {
            epoch,
            base,
            height,
        });
    }
    let roster = follower.roster.lock();
    let Some(announced) = roster.usable().find_map(|index| roster.head_of(index).ok()) else {
        let troubles = follower.upstreams.iter().enumerate();
        let troubles = troubles.filter_map(|(index, upstream)| {
            Some(format!(
                "{} {}",
                upstream.endpoint,
                roster.head_of(index).err()?
            ))
        });
        return Some(Unready::NoUpstream {
            upstreams: troubles.collect(),
        });
    };
    drop(roster);
    let trusted = follower.trusted.map_or(Height(0), |trusted| trusted.height);
    // Fewer blocks come with the next announcement, except for the first ones.
    let lag = if height == chain.origin().height() {
        0
    } else {
        MAX_NEW_BLOCKS
    };
    if chain.lacks_state() || height < trusted || announced.0.saturating_sub(height.0) > lag {
        return Some(match step {
            Some(step @ CatchUpProgress::State { .. }) => Unready::CopyingState { step },
            _ => Unready::FetchingBlocks {
                height,
                target: announced.max(trusted),
            },
        });
    }
    let seconds = staleness(chain, halt)?.as_secs();
    Some(Unready::Stale { height, seconds })
}

/// Returns the age of the head if even an idle chain would have a newer one. Its timestamp counts too, or an upstream could
/// feed old blocks one by one.
fn staleness(chain: &Chain, halt: Option<&ChainHalt>) -> Option<Duration> {
    let head = chain.head();
    let idle_ms = chain.params_above(&head).empty_block_interval_ms;
    let limit = chain
        .spec()
        .genesis
        .axolotl()
        .timing
        .halt_threshold(idle_ms);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let age = now.saturating_sub(Duration::from_secs(head.header.timestamp));
    let waited = halt.filter(|halt| halt.last_block_height == head.height());
    (age >= limit + CLOCK_TOLERANCE)
        .then_some(age)
        .or(waited.map(|halt| Duration::from_secs(halt.seconds_without_block)))
}
