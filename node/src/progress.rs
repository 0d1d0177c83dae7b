//! Tracks whether this node gets new blocks. While no registry is active, others learn of a halt
//! by asking the node.

use std::time::{Duration, Instant};

use axolotl_chain::Chain;
use axolotl_common::{Height, registry_api::ChainHalt};
use tokio::{sync::watch, task::spawn_blocking};

use crate::ticks;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a halt is reported after its end.
const PAST_HALT_TTL: Duration = Duration::from_mins(10);

/// The result of the last check.
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockProgress {
    /// Whether even an idle chain would have made a block by now.
    pub(crate) is_block_overdue: bool,
    /// The current halt, if this node has had no block for longer than the halt threshold.
    pub(crate) current_halt: Option<Box<ChainHalt>>,
    /// A recent halt of the whole chain.
    pub(crate) past_halt: Option<Box<ChainHalt>>,
}

/// Checks the head periodically, and publishes the result in `progress`. Runs until dropped.
pub(crate) async fn run(
    chain: Chain,
    progress: watch::Sender<BlockProgress>,
) -> anyhow::Result<()> {
    let mut tick = ticks::every(CHECK_INTERVAL);
    let mut height = chain.head().height();
    let mut last_progress_at = Instant::now();

    // A halt that this node saw. It may turn out that only this node was cut off.
    let mut unconfirmed_halt: Option<Box<ChainHalt>> = None;
    // A halt of the whole chain that has ended, and when it was confirmed.
    let mut past_halt: Option<(Instant, Box<ChainHalt>)> = None;

    loop {
        tick.tick().await;
        let head = chain.head();
        let timing = chain.spec().genesis.timing(&chain.params_above(&head));
        let halt_threshold = timing.halt_threshold();

        if head.height() != height || chain.lacks_state() {
            height = head.height();
            last_progress_at = Instant::now();
        }

        // Once two blocks follow a halt, their timestamps show whether the whole chain had halted.
        if let Some(halt) = unconfirmed_halt.take_if(|halt| halt.last_block_height.next() < height)
        {
            let chain = chain.clone();
            let last_height = halt.last_block_height;
            let pause = spawn_blocking(move || pause_after(&chain, last_height)).await?;
            if pause >= Some(halt_threshold) {
                past_halt = Some((Instant::now(), halt));
            }
        }
        past_halt.take_if(|(ended_at, _)| ended_at.elapsed() > PAST_HALT_TTL);

        let time_without_block = last_progress_at.elapsed();
        let halted = (time_without_block >= halt_threshold).then(|| {
            Box::new(ChainHalt {
                last_block_height: height,
                seconds_without_block: time_without_block.as_secs(),
                advice: None,
            })
        });
        unconfirmed_halt = halted.clone().or(unconfirmed_halt);

        progress.send_replace(BlockProgress {
            is_block_overdue: time_without_block
                > Duration::from_millis(timing.empty_block_interval_ms) + CHECK_INTERVAL,
            current_halt: halted,
            past_halt: past_halt.clone().map(|(_, halt)| halt),
        });
    }
}

/// Returns how long the chain paused after the block at `last_height`, according to block
/// timestamps. A node that was only cut off finds no long pause.
fn pause_after(chain: &Chain, last_height: Height) -> Option<Duration> {
    let timestamp_at = |offset: u64| {
        let stored = chain.block(Height(last_height.0 + offset)).ok()??;
        Some(stored.block.header.timestamp)
    };
    let last = timestamp_at(0)?;
    let next = timestamp_at(1)?;
    let after_next = timestamp_at(2)?;

    // Take the longer of two gaps, because the next block may have been proposed before the halt.
    let pause_secs = next
        .saturating_sub(last)
        .max(after_next.saturating_sub(next));
    Some(Duration::from_secs(pause_secs))
}
