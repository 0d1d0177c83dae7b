//! One simulated node: the real driver, a disk, and the functions of the engine around the driver.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use axolotl_common::{
    FrontierProofs, Hash, Height, KeyPair, SignedRecord, genesis::ConsensusTiming,
};
use axolotl_consensus::{
    ConsensusConfig, HangDetector, KnownHeads, LeaderTerms, Now, PendingFrontierProofs,
    StartupDecision, StartupDiskState, TimerId, Validator,
    agent::{AgentConfig, ReplyTicket},
    seats::SeatChangeRules,
    timestamps,
};

use super::{
    byzantine::{Actor, ActorKind},
    disk::Disk,
    ledger::{self, Block, Chain, MAX_BLOCK_BYTES, MAX_TRANSACTIONS},
    net::Micros,
    world::executors::Executor,
};

/// The true time.
pub(crate) const WALL_CLOCK: u64 = 1 << 30;

/// Recipient of the answer to a directive: a registry, and the number of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) slot: usize,
    pub(crate) life: u64,
}

impl Reply {
    /// Value without a waiting registry: processes are counted from 1.
    pub(crate) const NOBODY: Self = Self { slot: 0, life: 0 };

    /// Returns the recipient as a ticket of the agent. There are two slots.
    pub(crate) fn ticket(self) -> ReplyTicket {
        ReplyTicket(2 * self.life + self.slot as u64)
    }

    pub(crate) fn of(ReplyTicket(number): ReplyTicket) -> Option<Self> {
        let (slot, life) = (usize::from(!number.is_multiple_of(2)), number / 2);
        (life > 0).then_some(Self { slot, life })
    }
}

pub(crate) struct Node {
    pub(crate) number: usize,
    pub(crate) key: KeyPair,
    pub(crate) disk: Disk,
    pub(crate) actor: Option<Box<dyn Actor>>,
    /// Whether the node is byzantine.
    pub(crate) liar: bool,
    pub(crate) drift: f64,
    /// Seconds. It stands still between its jumps.
    pub(crate) wall_clock: u64,
    /// A copy of the volume.
    pub(crate) snapshot: Option<Disk>,
    /// Height of the chain when the volume lost votes, or was replaced by a copy.
    pub(crate) rolled_back: Option<Height>,
    /// Number of starts of this node.
    pub(crate) boot: u64,
    /// State that a crash destroys; `None` while the node is down.
    pub(crate) running: Option<Running>,
}

/// The memory of a running node.
pub(crate) struct Running {
    pub(crate) validator: Validator,
    pub(crate) hang: HangDetector,
    /// The log, until the chain has regained its lost blocks and consensus starts.
    pub(crate) unreplayed: Option<StartupDiskState>,
    /// What the registry showed at the start.
    pub(crate) proofs: FrontierProofs,
    pub(crate) witnesses: PendingFrontierProofs,
    /// Whether the registry holds this validator as an old copy.
    pub(crate) is_held: bool,
    /// Timers that are set, with the number of their latest setting.
    pub(crate) timers: BTreeMap<TimerId, u64>,
    pub(crate) mempool: BTreeSet<u64>,
    /// The node's clock when it last got a new transaction.
    pub(crate) last_arrival: Now,
    /// Messages that arrived: gossip delivers each only once.
    pub(crate) seen: HashSet<u64>,
    /// Number of effects until the power is lost.
    pub(crate) crash_in: Option<u32>,
    pub(crate) syncing: bool,
    /// A block that is being written and is not durable yet.
    pub(crate) storing: bool,
    /// When the process started.
    pub(crate) since: Micros,
    /// When votes last decided a block in this process.
    pub(crate) decided: Option<Micros>,
    /// When each peer closed its connection, unless it was reached again.
    pub(crate) closed: BTreeMap<usize, Micros>,
    /// Builds and checks blocks.
    pub(crate) executor: Executor,
    /// Whether this is a restart.
    pub(crate) restarted: bool,
    /// The block for which a task of the agent waits.
    pub(crate) fetching: Option<(u64, Hash)>,
    /// What the validators have reported, so that their blocks stay.
    pub(crate) heads: KnownHeads,
    /// Heights at which this process has proposed each record.
    pub(crate) offers: BTreeMap<Hash, BTreeSet<Height>>,
}

impl Node {
    pub(crate) fn new(number: usize, chain: Chain, kind: Option<ActorKind>, drift: f64) -> Self {
        Self {
            number,
            key: ledger::key(number),
            disk: Disk::new(chain, ledger::volume(number)),
            actor: kind.map(ActorKind::actor),
            liar: kind.is_some(),
            drift,
            wall_clock: WALL_CLOCK,
            snapshot: None,
            rolled_back: None,
            boot: 0,
            running: None,
        }
    }

    pub(crate) fn is_honest(&self) -> bool {
        !self.liar
    }

    /// Starts the node and returns what its log holds.
    pub(crate) fn boot(
        &mut self,
        timing: ConsensusTiming,
        terms: LeaderTerms,
        seats: SeatChangeRules,
        now: Micros,
    ) -> StartupDiskState {
        self.boot += 1;
        let config = ConsensusConfig {
            chain: ledger::chain_ref(),
            key: self.key.clone(),
            volume: self.disk.volume,
            data_dir_start_count: self.boot,
            timing,
            leader_terms: terms,
            max_block_bytes: MAX_BLOCK_BYTES,
            read_block_summary: ledger::summary,
        };
        self.running = Some(Running {
            validator: Validator::new(
                config,
                AgentConfig {
                    identity: self.key.clone(),
                    seat_change_rules: seats,
                    read_planned_record_from_block: |bytes| Block::decode(bytes)?.record,
                },
            ),
            unreplayed: None,
            proofs: FrontierProofs::default(),
            witnesses: PendingFrontierProofs::default(),
            is_held: false,
            hang: HangDetector::default(),
            timers: BTreeMap::new(),
            mempool: BTreeSet::new(),
            last_arrival: Now::ZERO,
            seen: HashSet::new(),
            crash_in: None,
            syncing: false,
            storing: false,
            since: now,
            decided: None,
            closed: BTreeMap::new(),
            executor: Executor::default(),
            restarted: self.boot > 1,
            fetching: None,
            offers: BTreeMap::new(),
            heads: KnownHeads::default(),
        });
        self.disk.evidence(self.key.public())
    }

    /// Returns whether there is something to put into a block, at this time of the node's clock.
    pub(crate) fn has_work(&self, now: Now) -> bool {
        let chain = &self.disk.chain;
        let pending =
            |running: &Running| running.mempool.iter().any(|t| !chain.included.contains(t));
        self.running.as_ref().is_some_and(pending)
            || self
                .running
                .as_ref()
                .is_some_and(|r| r.validator.record_to_propose(now).is_some())
            || chain.due.is_some()
    }

    /// Returns a block on top of the chain, with at most this many transactions, and a record if it may carry that.
    pub(crate) fn build(&self, nonce: u64, most: usize, record: Option<&SignedRecord>) -> Block {
        let chain = &self.disk.chain;
        let mempool = self.running.iter().flat_map(|running| &running.mempool);
        Block {
            height: chain.height().next(),
            parent: chain.head(),
            builder: self.key.public(),
            nonce,
            transactions: mempool
                .copied()
                .filter(|t| !chain.included.contains(t))
                .take(MAX_TRANSACTIONS.min(most))
                .collect(),
            extra: 0,
            timestamp: timestamps::for_new_block(self.wall_clock, chain.timestamp()),
            record: record.filter(|record| chain.may_carry(record)).cloned(),
            due: chain.due,
            successor: None,
        }
    }

    /// Returns why the node must not vote, and is no survivor.
    pub(crate) fn is_unfit(&self) -> bool {
        let unfit = |running: &Running| match &running.unreplayed {
            Some(disk) => StartupDecision::decide(
                &ledger::chain_ref(),
                &self.disk.chain.start(),
                disk,
                &running.proofs.highest_certificates,
            )
            .log_losses
            .lost_votes
            .is_some(),
            None => running.validator.unfitness().is_some() || running.hang.is_hung(),
        };
        self.disk.conflict || self.running.as_ref().is_some_and(unfit)
    }

    /// Returns whether the node's volume lost something: then the node counts as byzantine where nobody notices.
    pub(crate) fn has_forgotten(&self) -> bool {
        self.rolled_back.is_some() || self.disk.volume != ledger::volume(self.number)
    }
}
