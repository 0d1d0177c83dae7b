//! Watches the consensus thread and the disk from outside, since neither can report its own hang.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
    pin::pin,
    sync::Arc,
};

use axolotl_consensus::HangDetector;
use tokio::task::spawn_blocking;

use crate::{node::Node, ticks};

/// Runs until it is dropped.
pub(crate) async fn run(node: Arc<Node>) -> anyhow::Result<()> {
    let (mut detector, mut tick) = (
        HangDetector::default(),
        ticks::every(HangDetector::INTERVAL),
    );
    let mut note = |has_responded| {
        let was_hung = detector.is_hung();
        detector.check(has_responded);
        node.engine.set_hung(detector.is_hung());
        match (was_hung, detector.is_hung()) {
            (false, true) => tracing::error!(
                "the disk or the consensus thread is hung; reporting this node as failed"
            ),
            (true, false) => tracing::warn!("the disk and the consensus thread respond again"),
            _ => {}
        }
    };
    // A busy engine on a slow disk may vote for long without yielding to a ping.
    let position = || {
        let own = node
            .engine
            .vote_arrivals()
            .votes
            .into_iter()
            .find(|vote| vote.validator == node.key);
        let height = node.engine.status().borrow().height;
        (height, own.map(|vote| vote.last_seen_at))
    };
    loop {
        tick.tick().await;
        let (mut probing, mut last) = (pin!(probe(&node)), position());
        loop {
            tokio::select! {
                biased;
                () = &mut probing => break note(true),
                _ = tick.tick() => note(std::mem::replace(&mut last, position()) != last),
            }
        }
    }
}

/// Returns once the consensus thread and the disk have responded.
async fn probe(node: &Node) {
    node.engine.ping().await;
    // That thread is idle while the worker waits for the disk. The worker gets no ping: it may execute a block for long.
    let work_since = node.engine.status().borrow().work_pending_since;
    if work_since.is_some_and(|since| since.elapsed() > node.block_pause() + HangDetector::INTERVAL)
        || node.progress.borrow().is_overdue
    {
        let path = node.data.path().join("probe.tmp");
        // An error is a response too.
        drop(spawn_blocking(move || write_through(&path)).await);
    }
}

fn write_through(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    fs::remove_file(path)?;
    file.write_all(&[0])?;
    file.sync_data()
}
