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

/// Probes the node periodically, and tells the engine whether it is hung. Runs until dropped.
pub(crate) async fn run(node: Arc<Node>) -> anyhow::Result<()> {
    let mut detector = HangDetector::default();
    let mut tick = ticks::every(HangDetector::INTERVAL);

    let mut record_check = |has_responded| {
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

    // A busy engine on a slow disk may keep voting for a long time without answering a ping, so a
    // new height or a new vote of its own also counts as a response.
    let position = || {
        let own_vote = node
            .engine
            .vote_arrivals()
            .votes
            .into_iter()
            .find(|vote| vote.validator == node.public_key);
        let height = node.engine.status().borrow().height;
        (height, own_vote.map(|vote| vote.last_seen_at))
    };

    loop {
        tick.tick().await;
        let mut probing = pin!(probe(&node));
        let mut last_position = position();

        loop {
            tokio::select! {
                biased;
                () = &mut probing => break record_check(true),
                _ = tick.tick() => {
                    let current_position = position();
                    record_check(current_position != last_position);
                    last_position = current_position;
                }
            }
        }
    }
}

/// Returns once the consensus thread and the disk have responded.
async fn probe(node: &Node) {
    node.engine.ping().await;

    // The consensus thread is idle while the worker waits for the disk, so the ping misses a hung
    // disk. The worker gets no ping, because it may execute a block for a long time. Instead, test
    // the disk directly when a block is late.
    let work_since = node.engine.status().borrow().work_pending_since;
    let is_work_overdue = work_since
        .is_some_and(|since| since.elapsed() > node.min_block_interval() + HangDetector::INTERVAL);
    if is_work_overdue || node.block_progress.borrow().is_block_overdue {
        let path = node.data_dir.path().join("probe.tmp");
        // Ignore the result: a disk that returns an error is not hung.
        drop(spawn_blocking(move || write_through(&path)).await);
    }
}

/// Writes one byte to a temporary file, and waits until the disk has stored it.
fn write_through(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    fs::remove_file(path)?;
    file.write_all(&[0])?;
    file.sync_data()
}
