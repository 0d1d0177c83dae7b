//! Whether this node gets new blocks. Others ask it while no registry is active.

use std::time::{Duration, Instant};

use axolotl_chain::Chain;
use axolotl_common::{Height, registry_api::ChainHalt};
use tokio::{sync::watch, task::spawn_blocking};

use crate::ticks;

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a halt is reported after its end.
const PAST_HALT_TTL: Duration = Duration::from_secs(600);

/// The result of the last check.
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockProgress {
    /// Whether even an idle chain would have made a block by now.
    pub(crate) is_overdue: bool,
    pub(crate) halted: Option<Box<ChainHalt>>,
    /// A recent halt of the whole chain.
    pub(crate) past_halt: Option<Box<ChainHalt>>,
}

/// Runs until it is dropped.
pub(crate) async fn run(
    chain: Chain,
    progress: watch::Sender<BlockProgress>,
) -> anyhow::Result<()> {
    let mut tick = ticks::every(INTERVAL);
    let (mut height, mut since) = (chain.head().height(), Instant::now());
    let (mut unconfirmed, mut past): (Option<Box<ChainHalt>>, _) = (None, None);
    loop {
        tick.tick().await;
        let head = chain.head();
        let idle_ms = chain.params_above(&head).empty_block_interval_ms;
        let limit = chain
            .spec()
            .genesis
            .axolotl()
            .timing
            .halt_threshold(idle_ms);
        if head.height() != height || chain.lacks_state() {
            (height, since) = (head.height(), Instant::now());
        }
        if let Some(halt) = unconfirmed.take_if(|halt| halt.last_block_height.next() < height) {
            let (chain, last) = (chain.clone(), halt.last_block_height);
            if spawn_blocking(move || pause_after(&chain, last)).await? >= Some(limit) {
                past = Some((Instant::now(), halt));
            }
        }
        past.take_if(|(ended, _)| ended.elapsed() > PAST_HALT_TTL);
        let age = since.elapsed();
        let halted = (age >= limit).then(|| {
            Box::new(ChainHalt {
                last_block_height: height,
                seconds_without_block: age.as_secs(),
                advice: None,
            })
        });
        unconfirmed = halted.clone().or(unconfirmed);
        progress.send_replace(BlockProgress {
            is_overdue: age > Duration::from_millis(idle_ms) + INTERVAL,
            halted,
            past_halt: past.clone().map(|(_, halt)| halt),
        });
    }
}

/// Returns the pause that timestamps show after a block: a node that was only cut off finds none. The next block may have been
/// proposed before the halt.
fn pause_after(chain: &Chain, last: Height) -> Option<Duration> {
    let time = |offset| {
        Some(
            chain
                .block(Height(last.0 + offset))
                .ok()??
                .block
                .header
                .timestamp,
        )
    };
    let (before, next, after) = (time(0)?, time(1)?, time(2)?);
    Some(Duration::from_secs(
        next.saturating_sub(before).max(after.saturating_sub(next)),
    ))
}
