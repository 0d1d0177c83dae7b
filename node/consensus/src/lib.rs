//! Tendermint (arXiv 1807.04938) for Axolotl, without I/O.
//!
//! The [`Validator`] is a pure state machine: `(now, Input)` in, a list of [`Effect`]s out. It has no clock, no
//! randomness, no threads, no disk and no network; its caller performs the effects, and a seeded simulator runs this
//! very code in `tests/simulation.rs`. Its parts are the [`Driver`], which decides blocks and is described here, and
//! the [`agent`], which follows the registry: it seals, stages and activates when a quorum is lost, and keeps the
//! planned record that waits for a block.
//!
//! ```text
//!   gossip ──decode──> Message ─┐                        ┌─> Append*, Flush      consensus log
//!   timers ──────────> Timer ───┤                        ├─> BuildBlock/CheckBlock    ledger
//!   ledger ──> Built, Checked ──┼─> Driver ─> [Effect] ──┼─> SetTimer/CancelTimer     timers
//!   mempool ─────────> Work ────┤     │                  ├─> Broadcast                gossip
//!   chain, sync ─────> Begin ───┘     │                  ├─> Commit               block log
//!                                  core (context)        └─> Behind, Misbehaviour, Fatal …
//! ```
//!
//! # Protocol
//! A height is decided in rounds of proposal, prevote and precommit. The core
//! (`arc-malachitebft-core-consensus`) is wrapped by `context` and decides block *hashes*; the block's
//! bytes travel with the signed proposal in one message. One core lives for one height under one
//! epoch. This crate adds: who proposes ([`proposer_order`]), how far apart the
//! validators are (`latencies`), when a height starts and when an idle one rests
//! (`liveness`), how far apart the blocks of a busy proposer are (`pace`), which messages are admitted (`epoch`,
//! `future`), what is logged and replayed ([`LogRecord`]), and who may sign at all (`amnesia`, `signatures`).
//!
//! A height starts with [`Input::Begin`] and rests until there is a reason for the first round: an authenticated
//! message about the height, work, the empty-block interval, or a missed heartbeat (`heartbeats`). The core is always
//! started first and receives input afterwards, since it drops some kinds of messages before its start.
//!
//! # Invariants
//! 1. Nothing is sent before it is durable: within the effects of a turn all records come first, then one flush, then
//!    broadcasts and commits.
//! 2. The bytes of a block are in the log before the verdict on it, and so before its precommit.
//! 3. The log of a height, replayed, gives the votes that were sent. A replay that would sign a different statement
//!    is [`Effect::Fatal`], and so is any error of the core.
//! 4. A key signs one statement for each place of the protocol, whatever the core asks for.
//! 5. Before its first signature a validator has asked others for votes of its own ([`Effect::AskHighestVotes`]).
//! 6. Messages count in their own epoch only; those of lower epochs are refused, those of newer
//!    ones are a reason to sync and never a fault.
//! 7. Every buffer is bounded by a constant, and each validator has its own share of it.
//! 8. Once an epoch is sealed ([`Driver::seal`]) nothing reaches the core of it or of an earlier one: no message,
//!    timer, replay or work. Only certificates move the node on, to the next height.
//! 9. A validator votes for a change of the validators only if what it sees justifies the change ([`seats`]).
//! 10. The quorum is that of [`axolotl_common::QuorumRule`], here and everywhere.
//! 11. Nothing is signed below a certified block that the node lacks, or in an epoch that has provably ended ([`Witnesses`]).
//!
//! # Crash and replay
//! [`Startup`] says which blocks the chain must regain first, and what the log has lost. Then [`Driver::replay`] takes
//! the height to decide and the records of the log, drops those of other heights and epochs, and restores locks, votes
//! and blocks. Votes are sent again, with other [`Message::copy`] numbers. Nothing of a sealed epoch is replayed: its
//! lock is read directly from the log.
//!
//! # Deviations
//! Sync does not pass through the core: the runner verifies certificates, stores blocks, and sends `Begin`. A node
//! that still receives votes for a height long after it decided it answers with the certificate
//! ([`message::Payload::Decided`]), so that an idle chain leaves no node behind.

pub mod agent;
mod amnesia;
mod attendance;
mod bodies;
mod budget;
mod context;
mod credit;
mod deferred_relays;
mod driver;
mod effect;
mod epoch;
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
mod proposer;
mod pruning;
mod relays;
mod resume;
pub mod seats;
mod signatures;
mod summaries;
pub mod timestamps;
mod validator;
mod validators;
mod witnesses;

#[cfg(test)]
mod test_support;

use axolotl_common::mutant;

pub use amnesia::{Amnesia, LogEnd, LossSign, LostVotes, Testimony, highest_votes};
pub use attendance::{LastSigned, LastVote};
pub use budget::build_budget;
pub use deferred_relays::DeferredRelays;
pub use driver::{Admission, Driver, Lock, LostLock, StatedHead};
pub use effect::{Effect, FatalError, ProposalFault, in_one_turn};
pub use hang::HangDetector;
pub use heartbeats::{PeerHeartbeat, SignedHeartbeat};
pub use heavy::{HEAVY_TIMEOUT, MAX_HEAVY_PAUSE};
pub use input::{
    BlockSummary, Config, HeightLimits, HeightStart, Input, Now, TimerId, TimerKind, Verdict,
};
pub use known_heads::KnownHeads;
pub use log_record::{LogEntry, LogRecord};
pub use message::{DecodeError, Message, MessageKind, SignedVote};
pub use pace::BATCH_GAS;
pub use pending::NotKept;
pub use proposer::{Terms, proposer_order};
pub use pruning::prunable_below;
pub use relays::Relays;
pub use resume::{DiskEvidence, Resume, Startup, proven_block};
pub use signatures::Contradiction;
pub use validator::Validator;
pub use witnesses::Witnesses;
