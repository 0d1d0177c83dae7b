//! The thread of each node that builds and checks blocks, one after the other, at its own speed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use axolotl_common::{Epoch, Hash, Height, PublicKey, Round, SignedRecord};
use axolotl_consensus::{ExecutionVerdict, Input, max_build_budget, timestamps};
use bytes::Bytes;
use rand::RngExt;

use super::{Event, World};
use crate::sim::{
    invariants::Violation,
    ledger::{self, Block},
    net::Micros,
};

/// The jobs of one node, running and waiting.
#[derive(Debug, Default)]
pub(crate) struct Executor {
    jobs: VecDeque<Job>,
    /// When the first job started.
    started: Option<Micros>,
    /// Verdicts of this start, by block: the log may contain only these.
    pub(crate) verdicts: BTreeMap<Hash, bool>,
    /// Rounds in which a block was executed that only its proposer supported.
    first_hand: BTreeSet<(Epoch, Height, Round)>,
}

#[derive(Clone, Debug)]
struct Job {
    number: u64,
    what: What,
    cost: Micros,
    limit: Option<Micros>,
}

#[derive(Clone, Debug)]
enum What {
    Build {
        height: Height,
        round: Round,
        bytes: Bytes,
    },
    Check {
        height: Height,
        round: Round,
        block: Hash,
        bytes: Bytes,
    },
}

impl World {
    /// Returns the time that a node needs for a block with this many transactions.
    fn cost(&mut self, node: usize, transactions: usize) -> Micros {
        let plan = &self.setup.plan;
        let speed = plan.speeds.get(node).copied().unwrap_or(1);
        let work = plan.block_cost + plan.transaction_cost * transactions as u64;
        speed * work + self.rng.random_range(100..self.setup.plan.execution)
    }

    pub(super) fn directive_build(
        &mut self,
        node: usize,
        (height, round): (Height, Round),
        (budget, allows_heavy): (std::time::Duration, bool),
        record: Option<&SignedRecord>,
        successor: Option<PublicKey>,
    ) -> Result<(), Violation> {
        let plan = &self.setup.plan;
        let speed = plan.speeds.get(node).copied().unwrap_or(1);
        if round == Round(0) && budget < max_build_budget(&plan.pacing.timing, plan.period.length) {
            *self.tally.entry("reduced budget".into()).or_default() += 1;
        }
        let budget = Micros::try_from(budget.as_micros()).unwrap();
        let most = match speed * plan.transaction_cost {
            _ if budget == 0 => 0,
            0 => usize::MAX,
            // At least one transaction, as long as there is any budget.
            each => usize::try_from(budget / each).unwrap().max(1),
        };
        let nonce = self.rng.random();
        let allows_heavy = allows_heavy && record.is_none() && successor.is_none();
        let (own, extra) = self.announce_heavy(node, (height, round), allows_heavy);
        let block = Block {
            extra,
            successor: self.name(successor),
            ..self.nodes[node].build(nonce, most, record)
        };
        let cost = self.cost(node, block.transactions.len()) + own;
        let bytes = block.encode();
        let what = What::Build {
            height,
            round,
            bytes,
        };
        self.order(node, what, cost, None)
    }

    pub(super) fn directive_check(
        &mut self,
        node: usize,
        (height, round, block): (Height, Round, Hash),
        bytes: Bytes,
        limit: Option<std::time::Duration>,
    ) -> Result<(), Violation> {
        if ledger::hash(&bytes) != block {
            return Err(Violation {
                invariant: "bodies",
                what: format!("node {node} executes bytes that are not block {block}"),
            });
        }
        let (transactions, extra) =
            Block::decode(&bytes).map_or((0, 0), |block| (block.transactions.len(), block.extra));
        let cost = self.cost(node, transactions) + extra;
        if limit.is_some() {
            self.note_first_hand(node, height, round)?;
        }
        let what = What::Check {
            height,
            round,
            block,
            bytes,
        };
        let limit = limit.map(|limit| Micros::try_from(limit.as_micros()).unwrap());
        self.order(node, what, cost, limit)
    }

    /// Checks the start of an execution of a block that only its proposer supports: one per round.
    fn note_first_hand(
        &mut self,
        node: usize,
        height: Height,
        round: Round,
    ) -> Result<(), Violation> {
        let honest = self.nodes[node].is_honest();
        let epoch = self.nodes[node].disk.chain.set.epoch();
        let Some(running) = self.nodes[node].running.as_mut() else {
            return Ok(());
        };
        let is_first = running.executor.first_hand.insert((epoch, height, round));
        if honest && !is_first {
            let what = format!("node {node} executes a second block of {height}/{round}");
            return self.broken("executions", what);
        }
        Ok(())
    }

    fn order(
        &mut self,
        node: usize,
        what: What,
        cost: Micros,
        limit: Option<Micros>,
    ) -> Result<(), Violation> {
        self.number += 1;
        let number = self.number;
        if let Some(running) = self.nodes[node].running.as_mut() {
            running.executor.jobs.push_back(Job {
                number,
                what,
                cost,
                limit,
            });
        }
        self.begin_job(node);
        Ok(())
    }

    /// Starts the first job, if none is running.
    fn begin_job(&mut self, node: usize) {
        let (now, boot) = (self.now, self.nodes[node].boot);
        let Some(running) = self.nodes[node].running.as_mut() else {
            return;
        };
        let executor = &mut running.executor;
        if executor.started.is_some() {
            return;
        }
        let Some(job) = executor.jobs.front() else {
            return;
        };
        executor.started = Some(now);
        let number = job.number;
        let takes = job.limit.map_or(job.cost, |limit| job.cost.min(limit));
        self.after(takes, Event::Executed { node, boot, number });
    }

    /// Handles the end of a job, by itself or by its time limit.
    pub(super) fn executed(&mut self, node: usize, number: u64) -> Result<(), Violation> {
        let Some(running) = self.nodes[node].running.as_mut() else {
            return Ok(());
        };
        let executor = &mut running.executor;
        if executor.jobs.front().is_none_or(|job| job.number != number) {
            return Ok(()); // cancelled, or its limit was lifted
        }
        let Some(job) = executor.jobs.pop_front() else {
            return Ok(());
        };
        executor.started = None;
        let input = match job.what {
            What::Build {
                height,
                round,
                bytes,
            } => {
                let block = ledger::hash(&bytes);
                executor.verdicts.insert(block, true);
                let transactions = Block::decode(&bytes).map_or(0, |b| b.transactions.len());
                Input::BlockBuilt {
                    height,
                    round,
                    block,
                    block_bytes: bytes,
                    transaction_count: transactions,
                    gas_used: transactions as u64 * 21_000,
                }
            }
            What::Check {
                height,
                round,
                block,
                bytes,
            } => {
                let own = &self.nodes[node];
                let latest =
                    timestamps::latest_accepted(own.wall_clock, own.disk.chain.timestamp());
                let is_early = Block::decode(&bytes).is_some_and(|block| block.timestamp > latest);
                let verdict = if job.limit.is_some_and(|limit| limit < job.cost || is_early) {
                    *self.tally.entry("not yet".into()).or_default() += 1;
                    ExecutionVerdict::NotYet
                } else {
                    self.verdict(node, block, &bytes)
                };
                Input::BlockChecked {
                    height,
                    round,
                    block,
                    verdict,
                }
            }
        };
        self.begin_job(node);
        self.step(node, input)
    }

    fn verdict(&mut self, node: usize, block: Hash, bytes: &[u8]) -> ExecutionVerdict {
        let chain = &self.nodes[node].disk.chain;
        let verdict = match Block::decode(bytes).map(|decoded| chain.check(&decoded)) {
            Some(Ok(())) => ExecutionVerdict::Valid,
            Some(Err(_)) | None => ExecutionVerdict::Invalid,
        };
        let Some(running) = self.nodes[node].running.as_mut() else {
            return verdict;
        };
        let is_valid = verdict == ExecutionVerdict::Valid;
        running.executor.verdicts.insert(block, is_valid);
        verdict
    }

    pub(super) fn lift_limit(&mut self, node: usize, block: Hash) {
        let (now, boot) = (self.now, self.nodes[node].boot);
        self.number += 1;
        let number = self.number;
        let Some(running) = self.nodes[node].running.as_mut() else {
            return;
        };
        let executor = &mut running.executor;
        let of_block =
            |job: &&mut Job| matches!(&job.what, What::Check { block: of, .. } if *of == block);
        let first = executor.jobs.front().map(|job| job.number);
        let Some(job) = executor.jobs.iter_mut().find(of_block) else {
            return;
        };
        let is_first = first == Some(job.number);
        job.limit = None;
        job.number = number;
        if let Some(started) = executor.started.filter(|_| is_first) {
            let left = (started + job.cost).saturating_sub(now);
            self.after(left, Event::Executed { node, boot, number });
        }
    }

    pub(super) fn cancel_build(&mut self, node: usize, height: Height, round: Round) {
        self.cancel(node, |what| {
            matches!(what, What::Build { height: h, round: r, .. } if (*h, *r) == (height, round))
        });
    }

    pub(super) fn cancel_check(&mut self, node: usize, block: Hash) {
        self.cancel(
            node,
            |what| matches!(what, What::Check { block: of, .. } if *of == block),
        );
    }

    fn cancel(&mut self, node: usize, which: impl Fn(&What) -> bool) {
        let Some(running) = self.nodes[node].running.as_mut() else {
            return;
        };
        let executor = &mut running.executor;
        let first = executor.jobs.front().map(|job| job.number);
        executor.jobs.retain(|job| !which(&job.what));
        if executor.jobs.front().map(|job| job.number) != first {
            executor.started = None;
        }
        self.begin_job(node);
    }
}
