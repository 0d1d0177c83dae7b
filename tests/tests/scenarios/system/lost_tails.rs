//! After a power cut, block logs have lost blocks that were synced. The consensus logs are intact.

use anyhow::ensure;
use axolotl_tests::{Dice, Hands, checks, cluster::START, damage, load, processes, wait};

/// Bytes that read as zeros, at least and at most: from a few small blocks to a dozen.
const LOST_BYTES: (u64, u64) = (4 << 10, 8 << 10);
/// Each gets a block, so that they fill more than that.
const TRANSFERS: usize = 20;

/// How the nodes end before their tails are lost.
#[derive(Clone, Copy, PartialEq)]
enum End {
    /// Most often above the last checkpoint, which comes at a random time.
    Killed,
    /// A clean stop writes a checkpoint at the head.
    Stopped,
}

/// The first `damaged` of `validators` lose their tails; the first one leads.
async fn lose_tails(validators: usize, damaged: usize, end: End) -> anyhow::Result<()> {
    let mut dice = Dice::new("lose_tails");
    let mut hands = Hands::start(validators).await?;
    let (labels, nodes) = (hands.cluster.labels()?, hands.cluster.rpcs()?);
    let mut acknowledged = Vec::new();
    for _ in 0..TRANSFERS {
        acknowledged.push(load::transact(&nodes[0], 0, START).await?);
    }
    checks::all_present(&nodes, &acknowledged).await?;
    let last = nodes[0].latest_block().await?;
    if end == End::Killed {
        for label in &labels {
            hands.cluster.pause(label)?;
        }
    }
    for label in &labels {
        match end {
            End::Killed => processes::kill(hands.cluster.pid(label)?).await?,
            End::Stopped => hands.stop(label).await?,
        }
    }
    for label in &labels[..damaged] {
        let lost = LOST_BYTES.0 + dice.below(LOST_BYTES.1 - LOST_BYTES.0);
        damage::lose_tail(&damage::segment(&hands.data(label), "blocks"), lost)?;
    }
    for label in &labels {
        hands.run(label)?;
    }

    // Another sender, so that a block that was decided again could not be the same.
    for node in &nodes {
        checks::reach(node, last.number).await?;
        acknowledged.push(load::transact(node, 1, START).await?);
        let block = node.block(last.number).await?;
        ensure!(block.as_ref() == Some(&last), "{last:?} became {block:?}");
    }
    checks::all_present(&nodes, &acknowledged).await?;
    checks::same_chain(&nodes).await?;
    for label in &labels {
        let key = hands.cluster.key_of(label)?;
        let what = format!("{label} to vote again");
        wait::until(&what, START, || hands.cluster.votes(&key, 2)).await?;
    }
    hands.cluster.stop().await?;
    checks::never_signed_twice(hands.cluster.home())?;
    hands.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_validator_regains_its_lost_blocks() -> anyhow::Result<()> {
    lose_tails(1, 1, End::Killed).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_lost_blocks_signs_nothing_twice() -> anyhow::Result<()> {
    lose_tails(4, 1, End::Killed).await
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_that_every_validator_lost_are_regained() -> anyhow::Result<()> {
    lose_tails(4, 4, End::Killed).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_validator_regains_blocks_below_its_checkpoint() -> anyhow::Result<()> {
    lose_tails(1, 1, End::Stopped).await
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_below_every_checkpoint_are_regained() -> anyhow::Result<()> {
    lose_tails(4, 4, End::Stopped).await
}
