//! Tendermint (arXiv 1807.04938) for Axolotl, without I/O.
//!
//! The [`Validator`] is a pure state machine: it takes the time and an [`Input`], and returns a
//! list of [`Effect`]s. It has no clock, randomness, threads, disk or network. Its caller, the
//! *shell*, performs the effects. That lets a seeded simulator run the production code, in
//! `tests/simulator`.
//!
//! A validator has two parts. The [`Driver`] decides blocks, and is described on this page. The
//! [`agent`] follows the registry: it takes part in the recovery of a lost quorum, and keeps the
//! planned epoch records that wait for a block.
//!
//! ```text
//!   gossip: messages ─────┐                        ┌─> append, flush            consensus log
//!   timers: expiry ───────┤                        ├─> build or check a block   ledger
//!   ledger: results ──────┼─> Driver ─> [Effect] ──┼─> set or cancel a timer    timers
//!   txpool: work ─────────┤     │                  ├─> broadcast                gossip
//!   chain: next height ───┘     │                  ├─> commit                   block log
//!                          core (context)          └─> start a sync, report misbehaviour, exit …
//! ```
//!
//! # Protocol
//! A height is decided in rounds of proposal, prevote and precommit. These rounds are run by the
//! *core*: the library `arc-malachitebft-core-consensus`, wrapped by the module `context`. Each
//! instance of the core lives for one height of one epoch. The core decides block *hashes*; a
//! block's bytes travel in one message with its signed proposal. This crate adds:
//!
//! - who proposes ([`proposer_order`]), and the latencies between validators (`latencies`);
//! - the durations of timers, and when to sync (`liveness`);
//! - how long a busy proposer waits between blocks (`pace`);
//! - which messages are admitted and buffered ([`MessageAdmission`], `future`);
//! - what is logged and replayed ([`LogRecord`]);
//! - whether this node may sign at all (`amnesia`, `signatures`).
//!
//! A height starts with [`Input::BeginHeight`]. It then stays idle until there is a reason for
//! round 0: an authenticated message about the height, something to put into a block, the end of
//! the empty-block interval, or a missed heartbeat (`heartbeats`). The driver always starts the
//! core before it passes on any input, because the core drops some kinds of messages before its
//! start.
//!
//! # Invariants
//! 1. Nothing is sent before it is durable. Among the effects of one turn, all log records come
//!    first, then one flush, then broadcasts and commits.
//! 2. The bytes of a block are in the log before the verdict on it, and so before its precommit.
//! 3. Replaying the log of a height reproduces the votes that were sent. A replay that would sign a
//!    different vote or proposal is [`Effect::Fatal`], and so is any error of the core.
//! 4. A key signs at most one vote or proposal for each epoch, height, round and step, whatever the
//!    core asks for.
//! 5. Before its first signature, a validator has asked other validators which of its votes they
//!    hold ([`Effect::AskHighestVotes`]).
//! 6. Messages count only in their own epoch. Those of earlier epochs are refused. Those of newer
//!    epochs are a reason to sync, and never count as a fault of the sender.
//! 7. Every buffer is bounded by a constant, and each validator has its own share of it.
//! 8. Once an epoch is sealed ([`Driver::seal`]), no message, timer, replay or work reaches a core
//!    of that epoch or of an earlier one. Only certificates move the node on to the next height.
//! 9. A validator votes for a change of the validator set only if its own observations justify the
//!    change ([`seats`]).
//! 10. The size of a quorum comes from [`axolotl_common::QuorumRule`], here and everywhere.
//! 11. Nothing is signed below a certified block that the node lacks, or in an epoch that has
//!     provably ended ([`PendingFrontierProofs`]).
//!
//! # Crash and replay
//! After a restart, [`StartupDecision`] determines which lost blocks the node must regain first,
//! and what its consensus log has lost. [`Driver::replay`] then takes the height to decide and the
//! records of the log. It drops the records of other heights and epochs, and restores locks, votes
//! and blocks from the rest. Votes are sent again, with new [`Message::gossip_dedup_nonce`] numbers. Nothing of a
//! sealed epoch is replayed: the lock of such an epoch is read directly from the log.
//!
//! # Deviations
//! Sync does not pass through the core. The shell verifies the certificates, stores the blocks, and
//! sends [`Input::BeginHeight`].
//!
//! A node that still receives votes for a height long after deciding it answers with the commit
//! certificate ([`message::Payload::Decided`]). Otherwise a node could stay behind on an idle
//! chain, where no message of a later height shows that it must sync.

pub mod agent;
mod amnesia;
mod attendance;
mod bodies;
mod budget;
mod committee;
mod context;
mod credit;
mod deferred_relays;
mod driver;
mod effect;
mod frontier_proofs;
mod future;
mod hang;
mod heartbeats;
mod heavy;
mod input;
mod known_heads;
mod latencies;
mod liveness;
pub mod log_record;
pub mod message;
#[cfg(mutants)]
pub mod mutants;
mod pace;
mod pending;
mod previews;
mod proposer;
mod pruning;
mod relative_position;
mod relays;
mod resume;
pub mod seats;
mod signatures;
mod summaries;
pub mod timestamps;
mod validator;

#[cfg(test)]
mod test_support;

use axolotl_common::mutant;

pub use amnesia::{
    AmnesiaCheckAnswer, KnownConsensusLogLosses, LossEvidence, OwnVoteLogRange, VotesLostFromLog,
    highest_votes,
};
pub use attendance::{LastReceivedVote, LastSignedVote};
pub use budget::max_build_budget;
pub use deferred_relays::DeferredRelays;
pub use driver::{Driver, Lock, MessageAdmission, MissingLockPart, SealStatementHead};
pub use effect::{BlockProposalFault, Effect, FatalError, order_as_one_turn};
pub use frontier_proofs::PendingFrontierProofs;
pub use hang::HangDetector;
pub use heartbeats::{PeerHeartbeat, SignedHeartbeat};
pub use heavy::{HEAVY_TIMEOUT, MAX_HEAVY_PAUSE};
pub use input::{
    BlockSummary, ConsensusConfig, ConsensusParams, ExecutionVerdict, HeightStart, Input, Now,
    TimerId, TimerKind,
};
pub use known_heads::KnownHeads;
pub use log_record::{LogEntry, LogRecord};
pub use message::{DecodeError, Message, MessageKind, SignedVote};
pub use pace::BATCH_GAS;
pub use pending::PlannedRecordRefusal;
pub use previews::{
    MAX_PREVIEW_PARTS, PREVIEW_FRAME_BYTES, PreviewJob, PreviewLimits, PreviewPart,
    PreviewScheduler,
};
pub use proposer::{LeaderTerms, proposer_order};
pub use pruning::prunable_below;
pub use relays::RelayLimiter;
pub use resume::{StartupAction, StartupDecision, StartupDiskState, proven_block};
pub use signatures::DoubleSignError;
pub use validator::Validator;
