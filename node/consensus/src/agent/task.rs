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
    recovery::{Ballot, Misplaced},
    sim_assert,
};
use bytes::Bytes;

use super::{
    effect::AgentEffect,
    input::{Activation, Ticket},
};
use crate::input::Now;

/// The time limit of a whole task, including fetching and executing the adopted block. It is about
/// the interval at which the registry repeats its directives.
pub(super) const TASK_TIMEOUT: Duration = Duration::from_secs(6);

/// What a task has to do, and who waits for its outcome.
#[derive(Clone, Debug)]
pub(super) enum Work {
    /// Stage a draft for the registry.
    Stage {
        ballot: Ballot,
        draft: Arc<EpochRecord>,
        /// The nodes that hold the adopted block, according to the registry.
        holders: Vec<PublicKey>,
        reply: Ticket,
    },
    /// Put a recovery record into force.
    Activate {
        record: Arc<SignedRecord>,
        source: Source,
    },
}

/// Who sent a recovery record.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    /// The registry, which waits for an answer.
    Directive(Ticket),
    /// This peer. The gossip layer waits for a judgement.
    Gossip(PublicKey, Ticket),
}

impl Work {
    fn record(&self) -> &EpochRecord {
        match self {
            Self::Stage { draft, .. } => draft,
            Self::Activate { record, .. } => &record.record,
        }
    }

    /// Returns the hash of the record's base: the last block before the new epoch.
    pub(super) fn base(&self) -> Option<Hash> {
        let handover = self.record().handover.as_deref()?;
        Some(handover.base)
    }

    /// Returns the hash of the record's base, if the record adopts that block from a lock.
    fn adopted_block_hash(&self) -> Option<Hash> {
        let handover = self.record().handover.as_deref()?;
        handover.adopted.then_some(handover.base)
    }

    /// Returns the nodes that should hold the adopted block.
    fn adopted_block_holders(&self) -> Vec<PublicKey> {
        match self {
            Self::Stage { holders, .. } => holders.clone(),
            // Every node that acknowledged the record's draft has staged the block with it.
            Self::Activate { record, .. } => record
                .acknowledgements
                .iter()
                .map(|acknowledgement| acknowledgement.member)
                .collect(),
        }
    }
}

#[derive(Debug)]
struct RunningTask {
    number: u64,
    work: Work,
    /// Whether an attempt has been given the adopted block. The block is fetched at most once.
    has_block: bool,
    begun: Now,
}

/// What follows an attempt.
#[derive(Debug)]
pub(super) enum Next {
    /// The task continues with this effect, which fetches the adopted block.
    Fetch(AgentEffect),
    /// The task has ended with this outcome.
    Ended(Work, Result<Activation, Misplaced>),
}

/// Holds the one task that may run at a time.
#[derive(Debug, Default)]
pub(super) struct Tasks {
    current: Option<RunningTask>,
    /// The ID of the newest task. IDs are never reused, so that a late result of an earlier task is
    /// recognised and ignored.
    last: u64,
}

impl Tasks {
    /// Returns whether a task is running.
    pub(super) fn is_busy(&self) -> bool {
        self.current.is_some()
    }

    /// Starts a task, and returns the effect of its first attempt.
    pub(super) fn begin(
        &mut self,
        now: Now,
        work: Work,
        adopted_block: Option<Bytes>,
    ) -> AgentEffect {
        sim_assert!(!self.is_busy(), "no other task is running");

        self.last += 1;
        let task = RunningTask {
            number: self.last,
            work,
            has_block: adopted_block.is_some(),
            begun: now,
        };

        let first_attempt = task.attempt(now, adopted_block);
        self.current = Some(task);
        first_attempt
    }

    /// Returns what follows from the outcome of an attempt, or `None` if its task has ended.
    pub(super) fn tried(
        &mut self,
        now: Now,
        task_id: u64,
        outcome: Result<Activation, Misplaced>,
    ) -> Option<Next> {
        let task = self.current.take_if(|task| task.number == task_id)?;

        // Fetching helps only if the adopted block is the one block that this node lacks. A node
        // that is further behind has to sync first.
        if let Err(Misplaced::Behind { base, head }) = &outcome
            && let Some(block_hash) = task.work.adopted_block_hash()
            && *base == head.next()
            && !task.has_block
        {
            let fetch = AgentEffect::Fetch {
                task: task_id,
                block: block_hash,
                holders: task.work.adopted_block_holders(),
                within: task.time_left(now),
            };
            self.current = Some(task);
            return Some(Next::Fetch(fetch));
        }

        Some(Next::Ended(task.work, outcome))
    }

    /// Returns the effect of the second attempt, with the block that a peer sent. Returns `None` if
    /// the task has ended or already has the block.
    pub(super) fn fetched(&mut self, now: Now, task_id: u64, block: Bytes) -> Option<AgentEffect> {
        let task = self.current.as_mut()?;
        if task.number != task_id || task.has_block {
            return None;
        }

        task.has_block = true;
        Some(task.attempt(now, Some(block)))
    }

    /// Ends a task early and returns its work, or `None` if the task has already ended.
    pub(super) fn give_up(&mut self, task_id: u64) -> Option<Work> {
        let task = self.current.take_if(|task| task.number == task_id)?;
        Some(task.work)
    }
}

impl RunningTask {
    fn time_left(&self, now: Now) -> Duration {
        let elapsed = now.saturating_sub(self.begun);
        TASK_TIMEOUT.saturating_sub(elapsed)
    }

    /// Returns the effect that attempts the task's work.
    fn attempt(&self, now: Now, adopted_block: Option<Bytes>) -> AgentEffect {
        let time_left = self.time_left(now);

        match &self.work {
            Work::Stage { ballot, draft, .. } => AgentEffect::Stage {
                task: self.number,
                ballot: *ballot,
                draft: Arc::clone(draft),
                block: adopted_block,
                within: time_left,
            },
            Work::Activate { record, .. } => AgentEffect::Activate {
                task: self.number,
                record: Arc::clone(record),
                block: adopted_block,
                within: time_left,
            },
        }
    }
}
