//! Decides which parts of a preview a node executes, and when it stops.
//!
//! A *preview* is the leader's block without its roots. The leader sends it in *parts* while it
//! builds, so that the other validators execute the block at the same time instead of afterwards.
//!
//! A preview is unsigned, and the driver never sees it. It extends no timeout and causes no vote:
//! it only lets the check of the proposal find its result cached. The rules here limit what a
//! faulty leader can waste with previews to one block's bytes and one round's time per height. See
//! docs/decisions/0098-previews-in-parts.md.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{Height, PublicKey};
use bytes::Bytes;

use crate::{input::Now, mutant};

/// Limit on the parts of one preview.
pub const MAX_PREVIEW_PARTS: usize = 128;
/// Bytes that each part adds to a preview's size limit, because every part repeats the header.
pub const PREVIEW_FRAME_BYTES: usize = 1 << 10;

/// Some consecutive transactions of the leader's block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreviewPart {
    pub height: Height,
    /// Position of the part in its preview, from 0.
    pub index: usize,
    /// Whether the block has no further transactions.
    pub is_last: bool,
    pub part_encoded_as_block: Bytes,
    /// The bytes of `part_encoded_as_block` that encode its transactions.
    pub encoded_transactions: Bytes,
}

/// The limits on a preview in the current round. See [`crate::Driver::preview_limits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreviewLimits {
    /// The height being decided.
    pub height: Height,
    /// The proposer of the current round.
    pub proposer: PublicKey,
    /// Maximum size of an encoded block.
    pub max_block_bytes: usize,
    /// How long the proposal of the current round could execute.
    pub execution_time_limit: Duration,
}

/// Consecutive parts for the worker to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreviewJob {
    /// The parts. A job whose first part has index 0 starts a new preview.
    pub parts: Vec<PreviewPart>,
    /// When the execution must stop. All jobs of a preview have the same deadline.
    pub deadline: Now,
}

/// The parts that were admitted for one height.
#[derive(Debug)]
struct Preview {
    author: PublicKey,
    parts: Vec<PreviewPart>,
    /// How many of `parts` the worker has been given.
    submitted_part_count: usize,
    /// Set when the worker is given the first part.
    deadline: Option<Now>,
}

impl Preview {
    fn is_complete(&self) -> bool {
        self.parts.last().is_some_and(|part| part.is_last)
    }

    /// Returns whether `part` continues the preview, and keeps it within the limits of a block.
    fn admits(&self, part: &PreviewPart, max_block_bytes: usize) -> bool {
        let is_next = part.index == self.parts.len() && !self.is_complete();
        if !is_next && !mutant!(PreviewPartsInAnyOrder) {
            return false;
        }

        let part_count = self.parts.len() + 1;
        let earlier_bytes: usize = self
            .parts
            .iter()
            .map(|part| part.part_encoded_as_block.len())
            .sum();
        let max_bytes = max_block_bytes + part_count * PREVIEW_FRAME_BYTES;
        let fits = part_count <= MAX_PREVIEW_PARTS
            && earlier_bytes + part.part_encoded_as_block.len() <= max_bytes;
        fits || mutant!(PreviewWithoutEnd)
    }

    /// Returns whether the worker has been given every part, and the parts together contain exactly
    /// these encoded transactions.
    fn yields_block_with(&self, transactions: &[u8]) -> bool {
        let rest = self.parts.iter().try_fold(transactions, |rest, part| {
            rest.strip_prefix(&part.encoded_transactions[..])
        });
        self.is_complete() && self.submitted_part_count == self.parts.len() && rest == Some(&[])
    }
}

/// Admits at most one preview per height, and hands its parts to the worker in order.
#[derive(Debug, Default)]
pub struct PreviewScheduler {
    /// The previews of the current height and of the next one.
    previews: BTreeMap<Height, Preview>,
    /// The highest height for which a preview was cancelled or a proposal was checked. A further
    /// preview for that height would only delay the commit.
    previews_closed_through_height: Height,
}

impl PreviewScheduler {
    /// Stores a part if it is the next one of the proposer's preview, and otherwise ignores it.
    pub fn receive(&mut self, limits: &PreviewLimits, from: PublicKey, part: PreviewPart) {
        // Also accept parts for the next height: the leader may have committed the current block
        // before this node has.
        let is_current_or_next = (limits.height..=limits.height.next()).contains(&part.height);
        let is_open = part.height > self.previews_closed_through_height || mutant!(PreviewRepeated);
        let is_from_proposer = from == limits.proposer || mutant!(PreviewFromAnybody);
        let is_acceptable = is_current_or_next && is_open && is_from_proposer;
        if !is_acceptable {
            return;
        }

        let preview = self.previews.entry(part.height).or_insert(Preview {
            author: from,
            parts: Vec::new(),
            submitted_part_count: 0,
            deadline: None,
        });
        if preview.author == from && preview.admits(&part, limits.max_block_bytes) {
            preview.parts.push(part);
        }
    }

    /// Returns the parts of the current height that the worker has not been given yet. Call this
    /// after each part, and when a height starts.
    ///
    /// While the worker's queue is long, parts are held back and later joined into one job, so that
    /// they never fill the queue. The last part is not held back, as no call might follow it.
    pub fn next_job(
        &mut self,
        now: Now,
        limits: &PreviewLimits,
        is_queue_short: bool,
    ) -> Option<PreviewJob> {
        // Parts that arrived early may be from a validator that turns out not to lead this height.
        self.previews.retain(|height, preview| {
            let is_from_former_leader = *height == limits.height
                && preview.submitted_part_count == 0
                && preview.author != limits.proposer
                && !mutant!(PreviewFromAnybody);
            *height >= limits.height && !is_from_former_leader
        });

        let preview = self.previews.get_mut(&limits.height)?;
        let parts = &preview.parts[preview.submitted_part_count..];
        let may_submit = is_queue_short || preview.is_complete();
        if parts.is_empty() || !may_submit {
            return None;
        }

        let parts = parts.to_vec();
        preview.submitted_part_count = preview.parts.len();
        if mutant!(PreviewDeadlineRenewed) {
            preview.deadline = None;
        }
        let deadline = *preview
            .deadline
            .get_or_insert(now + limits.execution_time_limit);
        Some(PreviewJob { parts, deadline })
    }

    /// Closes a height because the worker is about to check a proposal with these encoded
    /// transactions. Returns whether the running preview may finish, since the check can use its
    /// result. Otherwise the caller must cancel the preview.
    pub fn yield_to_check(&mut self, height: Height, transactions: &[u8]) -> bool {
        let preview = self.previews.remove(&height);
        self.previews_closed_through_height = self.previews_closed_through_height.max(height);
        self.yield_to_other_job();

        preview.is_some_and(|preview| {
            preview.yields_block_with(transactions) || mutant!(OtherPreviewAwaited)
        })
    }

    /// Closes the height of the running preview, which the caller must cancel. Parts that still wait
    /// for their height are kept: the other job may be the commit of their parent.
    pub fn yield_to_other_job(&mut self) {
        self.previews.retain(|height, preview| {
            let is_running = preview.submitted_part_count > 0;
            if is_running {
                self.previews_closed_through_height =
                    self.previews_closed_through_height.max(*height);
            }
            !is_running
        });
    }
}
