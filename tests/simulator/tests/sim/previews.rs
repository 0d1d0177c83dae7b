//! Feeds the scheduler of previews with a seeded mix of honest and faulty parts, and checks what it
//! would make the worker execute.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{Height, PublicKey};
use axolotl_consensus::{
    MAX_PREVIEW_PARTS, PREVIEW_FRAME_BYTES, PreviewJob, PreviewLimits, PreviewPart,
    PreviewScheduler,
};
use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const MAX_BLOCK_BYTES: usize = 20_000;
const STEPS: usize = 3_000;

/// What the worker was given for one height.
#[derive(Default)]
struct Executed {
    parts: Vec<PreviewPart>,
    deadline: Option<Duration>,
    /// Whether another job has followed the first part, or a proposal was checked.
    is_closed: bool,
}

struct Run {
    rng: ChaCha8Rng,
    now: Duration,
    limits: PreviewLimits,
    scheduler: PreviewScheduler,
    /// The index of the next part that an orderly sender would send, by height and sender.
    next_indexes: BTreeMap<(Height, u8), usize>,
    executed: BTreeMap<Height, Executed>,
    useful_previews: usize,
}

/// Returns how many checks could use a preview, or the name of the first rule that was broken.
pub(crate) fn run(seed: u64) -> Result<usize, &'static str> {
    let mut run = Run {
        rng: ChaCha8Rng::seed_from_u64(seed),
        now: Duration::ZERO,
        limits: PreviewLimits {
            height: Height(1),
            proposer: PublicKey([0; 32]),
            max_block_bytes: MAX_BLOCK_BYTES,
            execution_time_limit: Duration::from_secs(1),
        },
        scheduler: PreviewScheduler::default(),
        next_indexes: BTreeMap::new(),
        executed: BTreeMap::new(),
        useful_previews: 0,
    };

    for _ in 0..STEPS {
        run.now += Duration::from_millis(1);
        match run.rng.random_range(0..100) {
            0..=2 => run.check_proposal()?,
            3 => run.submit_other_job(),
            4..=6 => run.start_next_height(),
            _ => run.receive_part(),
        }
        run.submit_parts()?;
    }
    Ok(run.useful_previews)
}

impl Run {
    fn receive_part(&mut self) {
        let rng = &mut self.rng;
        let is_stranger = rng.random_ratio(1, 10);
        let sender = self.limits.proposer.0[0] + u8::from(is_stranger);
        let is_early = rng.random_ratio(1, 10);
        let height = Height(self.limits.height.0 + u64::from(is_early));

        // Most parts are in order. The others are repeated, restart the preview, or follow a loss.
        let next_index = self.next_indexes.entry((height, sender)).or_default();
        let index = match rng.random_range(0..60) {
            0 => 0,
            1 => next_index.saturating_sub(1),
            2 => *next_index + 1,
            _ => *next_index,
        };
        *next_index = index + 1;

        // The first byte names the sender, so that a job shows who wrote its parts.
        let length = if rng.random_ratio(1, 8) { 9_000 } else { 100 };
        let transactions = Bytes::from([vec![sender], vec![rng.random(); length]].concat());
        let part = PreviewPart {
            height,
            index,
            is_last: rng.random_ratio(1, 15),
            part_encoded_as_block: transactions.clone(),
            encoded_transactions: transactions,
        };
        self.scheduler
            .receive(&self.limits, PublicKey([sender; 32]), part);
    }

    fn start_next_height(&mut self) {
        self.submit_other_job();
        self.limits.height = self.limits.height.next();
        if self.rng.random_ratio(1, 5) {
            self.limits.proposer = PublicKey([self.limits.proposer.0[0] + 1; 32]);
        }
    }

    fn submit_other_job(&mut self) {
        self.scheduler.yield_to_other_job();
        let executed = self.executed.entry(self.limits.height).or_default();
        executed.is_closed |= !executed.parts.is_empty();
    }

    /// Checks a proposal that has the transactions of the executed parts, or one byte more.
    fn check_proposal(&mut self) -> Result<(), &'static str> {
        let executed = self.executed.entry(self.limits.height).or_default();
        let parts = executed.parts.iter();
        let mut proposed: Vec<u8> = parts
            .flat_map(|part| part.encoded_transactions.to_vec())
            .collect();
        let is_same: bool = self.rng.random();
        if !is_same {
            proposed.push(0);
        }

        let is_complete = executed.parts.last().is_some_and(|part| part.is_last);
        let is_useful = is_same && is_complete && !executed.is_closed;
        executed.is_closed = true;
        self.useful_previews += usize::from(is_useful);

        let may_finish = self.scheduler.yield_to_check(self.limits.height, &proposed);
        require(may_finish == is_useful, "preview cancelled")
    }

    fn submit_parts(&mut self) -> Result<(), &'static str> {
        let is_queue_short = self.rng.random_ratio(4, 5);
        let job = self
            .scheduler
            .next_job(self.now, &self.limits, is_queue_short);
        let Some(PreviewJob { parts, deadline }) = job else {
            return Ok(());
        };

        let executed = self.executed.entry(self.limits.height).or_default();
        require(!executed.is_closed, "preview once")?;
        let first_deadline = *executed.deadline.get_or_insert(deadline);
        require(deadline == first_deadline, "preview deadline")?;

        for part in parts {
            let is_from_proposer = part.part_encoded_as_block[0] == self.limits.proposer.0[0];
            require(is_from_proposer, "preview author")?;
            let is_next = part.height == self.limits.height
                && part.index == executed.parts.len()
                && !executed.parts.last().is_some_and(|part| part.is_last);
            require(is_next, "preview order")?;
            executed.parts.push(part);
        }

        let count = executed.parts.len();
        let bytes: usize = executed
            .parts
            .iter()
            .map(|part| part.part_encoded_as_block.len())
            .sum();
        let fits =
            count <= MAX_PREVIEW_PARTS && bytes <= MAX_BLOCK_BYTES + count * PREVIEW_FRAME_BYTES;
        require(fits, "preview size")
    }
}

fn require(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(rule)
}
