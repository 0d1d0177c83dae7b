//! The agent's long-running work: staging a draft, or activating a recovery record.
//!
//! Such a *task* spans several turns, because the shell may have to fetch and execute the block
//! that the record adopts. At most one task runs at a time. It makes one *attempt*, and a second
//! one if the first lacked only the adopted block:
//!
//! ```text
//! start ─▶ attempt to stage or activate ─▶ done, or refused
//!            ▲     └─ the adopted block is the next block, and is missing ─▶ fetch it ─┐
//!            └──────────────────────── a peer sent the block ──────────────────────────┘
//! ```

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    EpochRecord, Hash, PublicKey, SignedRecord,
    recovery::{Ballot, RecordRejection},
    sim_assert,
};
use bytes::Bytes;

use super::{
    effect::AgentEffect,
    input::{ActivationOutcome, ReplyTicket},
};
use crate::input::Now;

/// The time limit of a whole task, including fetching and executing the adopted block. It is about
/// the interval at which the registry repeats its directives.
pub(super) const TASK_TIMEOUT: Duration = Duration::from_secs(6);

/// What a task has to do, and who waits for its outcome.
#[derive(Clone, Debug)]
pub(super) enum AgentTaskKind {
    /// Stage a draft for the registry.
    Stage {
        ballot: Ballot,
        draft: Arc<EpochRecord>,
        /// The nodes that hold the adopted block, according to the registry.
        peers_with_block: Vec<PublicKey>,
        ticket: ReplyTicket,
    },
    /// Put a recovery record into force.
    Activate {
        record: Arc<SignedRecord>,
        source: RecordSender,
    },
}

/// Who sent a recovery record.
#[derive(Clone, Copy, Debug)]
pub(super) enum RecordSender {
    /// The registry, which waits for an answer.
    Directive(ReplyTicket),
    /// This peer. The gossip layer waits for a judgement.
    Gossip(PublicKey, ReplyTicket),
}

impl AgentTaskKind {
    fn record(&self) -> &EpochRecord {
        match self {
            Self::Stage { draft, .. } => draft,
            Self::Activate { record, .. } => &record.record,
        }
    }

    /// Returns the hash of the record's base: the last block before the new epoch.
    pub(super) fn base_block_hash(&self) -> Option<Hash> {
        let handover = self.record().lost_epoch_handover.as_deref()?;
        Some(handover.base_block_hash)
    }

    /// Returns the hash of the record's base, if the record adopts that block from a lock.
    fn adopted_block_hash(&self) -> Option<Hash> {
        let handover = self.record().lost_epoch_handover.as_deref()?;
        handover
            .finalizes_locked_base_block
            .then_some(handover.base_block_hash)
    }

    /// Returns the nodes that should hold the adopted block, the one that the recovery makes final.
    fn adopted_block_holders(&self) -> Vec<PublicKey> {
        match self {
            Self::Stage {
                peers_with_block: holders,
                ..
            } => holders.clone(),
            // A node acknowledges a draft only after it has stored both the draft and the block.
            Self::Activate { record, .. } => record
                .draft_acknowledgements
                .iter()
                .map(|acknowledgement| acknowledgement.member_key)
                .collect(),
        }
    }
}

#[derive(Debug)]
struct RunningTask {
    id: u64,
    kind: AgentTaskKind,
    /// Whether an attempt has been given the adopted block. The block is fetched at most once.
    has_fetched_adopted_block: bool,
    started_at: Now,
}

/// What follows an attempt.
#[derive(Debug)]
pub(super) enum NextTaskStep {
    /// The task continues with this effect, which fetches the adopted block.
    FetchBlock(AgentEffect),
    /// The task has ended with this outcome.
    TaskEnded(AgentTaskKind, Result<ActivationOutcome, RecordRejection>),
}

/// Holds the one task that may run at a time.
#[derive(Debug, Default)]
pub(super) struct SingleTaskSlot {
    running_task: Option<RunningTask>,
    /// The ID of the newest task. IDs are never reused, so that a late result of an earlier task is
    /// recognised and ignored.
    last_task_id: u64,
}

impl SingleTaskSlot {
    /// Returns whether a task is running.
    pub(super) fn is_busy(&self) -> bool {
        self.running_task.is_some()
    }

    /// Starts a task, and returns the effect of its first attempt.
    pub(super) fn start(
        &mut self,
        now: Now,
        work: AgentTaskKind,
        adopted_block: Option<Bytes>,
    ) -> AgentEffect {
        sim_assert!(!self.is_busy(), "no other task is running");

        self.last_task_id += 1;
        let task = RunningTask {
            id: self.last_task_id,
            kind: work,
            has_fetched_adopted_block: adopted_block.is_some(),
            started_at: now,
        };

        let first_attempt = task.attempt(now, adopted_block);
        self.running_task = Some(task);
        first_attempt
    }

    /// Returns what follows from the outcome of an attempt, or `None` if its task has ended.
    pub(super) fn on_attempt_finished(
        &mut self,
        now: Now,
        task_id: u64,
        outcome: Result<ActivationOutcome, RecordRejection>,
    ) -> Option<NextTaskStep> {
        let task = self.running_task.take_if(|task| task.id == task_id)?;

        // The attempt may have failed only for lack of the block that the recovery makes final
        // ("adopts"). Fetch that block if it is directly above the head and has not been fetched
        // yet. A node that is further behind has to sync first.
        if let Err(RecordRejection::ChainBehind {
            record_base_height: base,
            local_head_height: head,
        }) = &outcome
            && let Some(block_hash) = task.kind.adopted_block_hash()
            && *base == head.next()
            && !task.has_fetched_adopted_block
        {
            let fetch = AgentEffect::FetchBlock {
                task_id,
                block_hash,
                peers_with_block: task.kind.adopted_block_holders(),
                time_left: task.time_left(now),
            };
            self.running_task = Some(task);
            return Some(NextTaskStep::FetchBlock(fetch));
        }

        Some(NextTaskStep::TaskEnded(task.kind, outcome))
    }

    /// Returns the effect of the second attempt, with the block that a peer sent. Returns `None` if
    /// the task has ended or already has the block.
    pub(super) fn on_block_fetched(
        &mut self,
        now: Now,
        task_id: u64,
        block: Bytes,
    ) -> Option<AgentEffect> {
        let task = self.running_task.as_mut()?;
        if task.id != task_id || task.has_fetched_adopted_block {
            return None;
        }

        task.has_fetched_adopted_block = true;
        Some(task.attempt(now, Some(block)))
    }

    /// Ends a task early and returns its work, or `None` if the task has already ended.
    pub(super) fn abandon(&mut self, task_id: u64) -> Option<AgentTaskKind> {
        let task = self.running_task.take_if(|task| task.id == task_id)?;
        Some(task.kind)
    }
}

impl RunningTask {
    fn time_left(&self, now: Now) -> Duration {
        let elapsed = now.saturating_sub(self.started_at);
        TASK_TIMEOUT.saturating_sub(elapsed)
    }

    /// Returns the effect that attempts the task's work.
    fn attempt(&self, now: Now, adopted_block: Option<Bytes>) -> AgentEffect {
        let time_left = self.time_left(now);

        match &self.kind {
            AgentTaskKind::Stage { ballot, draft, .. } => AgentEffect::StageDraft {
                task_id: self.id,
                ballot: *ballot,
                draft: Arc::clone(draft),
                adopted_block,
                time_left,
            },
            AgentTaskKind::Activate { record, .. } => AgentEffect::ActivateRecord {
                task_id: self.id,
                record: Arc::clone(record),
                adopted_block,
                time_left,
            },
        }
    }
}
