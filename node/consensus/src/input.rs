//! Inputs of the driver.

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    ChainRef, CommitCertificate, Frontier, Hash, Height, KeyPair, KeyPrefix, PublicKey, Round,
    ValidatorSet, VolumeId, genesis::Timing, recovery::SealNote,
};
use bytes::Bytes;

use crate::{
    agent::AgentInput,
    amnesia::Testimony,
    message::{Message, SignedVote},
    proposer::Terms,
};

/// A point in time on a monotonic clock: time since the start of the process, or of the simulation.
pub type Now = Duration;

/// The fields of an encoded block that the driver needs, read from its header without executing the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockSummary {
    /// Hash of the block.
    pub hash: Hash,
    /// Height of the block.
    pub height: Height,
    /// Validator that built the block.
    pub builder: PublicKey,
    /// Whether the block carries a record.
    pub has_record: bool,
}

/// Configuration of a driver.
#[derive(Clone, Debug)]
pub struct Config {
    /// Chain; part of everything signed.
    pub chain: ChainRef,
    /// Key of this node. The node votes while the key is in the validator set and follows otherwise.
    pub key: KeyPair,
    /// Data directory of this node. In an epoch whose record names another one for the key, the node signs nothing:
    /// its log lacks what that other volume signed.
    pub volume: VolumeId,
    /// Number of starts of the data directory: makes copies of a message differ across restarts.
    pub incarnation: u64,
    /// Timing of the chain.
    pub timing: Timing,
    /// How long a validator leads.
    pub terms: Terms,
    /// Largest encoded block, bytes.
    pub max_block_bytes: usize,
    /// Reads the header of an encoded block; `None` when the bytes are not a block.
    pub summary: fn(&[u8]) -> Option<BlockSummary>,
}

/// The data needed to decide a height. All of it follows from the chain below the height.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeightStart {
    /// The height to decide.
    pub height: Height,
    /// Validators of the epoch that governs the height.
    pub validators: Arc<ValidatorSet>,
    /// Builder of the block below; `None` above the genesis.
    pub last_builder: Option<PublicKey>,
    /// Start of the key of the validator that the builder of the block below names to build this one.
    pub successor: Option<KeyPrefix>,
    /// Validators that governed the block below, when that block is of another epoch.
    pub previous_validators: Option<Arc<ValidatorSet>>,
    /// Certificate of the block below, for nodes that still vote on it.
    pub last_certificate: Option<CommitCertificate>,
    /// Values that replace those of the [`Config`] from this height on.
    pub limits: Option<HeightLimits>,
}

/// The parameters of consensus that a record can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeightLimits {
    /// See [`Timing::min_block_interval_ms`].
    pub min_block_interval_ms: u64,
    /// See [`Timing::empty_block_interval_ms`].
    pub empty_block_interval_ms: u64,
    /// See [`Config::max_block_bytes`].
    pub max_block_bytes: usize,
    /// Gas limit of a block; `None` where a full one would raise the base fee.
    pub fixed_fee_gas_limit: Option<u64>,
}

/// The kinds of timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TimerKind {
    /// Timeout for the proposal.
    Propose,
    /// Timeout for the remaining prevotes.
    Prevote,
    /// Timeout for the remaining precommits.
    Precommit,
    /// Interval at which the votes of an unfinished round are sent again.
    Rebroadcast,
    /// Earliest start of the next block.
    NextBlock,
    /// Interval of empty blocks on an idle chain.
    EmptyBlock,
    /// Time for which a busy proposer lets transactions gather before it builds the block of round 0.
    Gather,
    /// Grace period for the proposal of a leader whose connection has closed.
    Suspect,
    /// Grace period before a sync, when others seem to be ahead.
    Behind,
    /// Interval at which the amnesia check asks again.
    Amnesia,
}

/// Identifies one timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerId {
    /// Height at which the timer was set.
    pub height: Height,
    /// Round for which the timer was set; 0 where rounds do not matter.
    pub round: Round,
    /// Kind of the timer.
    pub kind: TimerKind,
}

/// Judgement of a block by execution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The block may be voted for.
    Valid,
    /// The block may not be voted for: every execution says so. The application logs the reason.
    Invalid,
    /// The block was not executed to its end, or is early by this node's clock. This says nothing about the block, so
    /// it is neither logged nor remembered.
    NotYet,
}

/// Inputs of the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The block below `height` is durable, decided by votes or taken from sync: go to this height,
    /// and abandon a lower one. At the same height a newer epoch takes the place of the older.
    Begin(HeightStart),
    /// A message arrived.
    Message(Message),
    /// A timer elapsed.
    Timer(TimerId),
    /// Answer to [`crate::Effect::BuildBlock`]: a block that this node built and executed.
    Built {
        /// Height of the request.
        height: Height,
        /// Round of the request.
        round: Round,
        /// Hash of the block.
        block: Hash,
        /// The encoded block.
        bytes: Bytes,
        /// Number of its transactions.
        transactions: usize,
        /// Gas that they used.
        gas: u64,
    },
    /// Answer to [`crate::Effect::CheckBlock`].
    Checked {
        /// Height of the request.
        height: Height,
        /// Round of the request.
        round: Round,
        /// Hash of the block.
        block: Hash,
        /// The verdict.
        verdict: Verdict,
    },
    /// Whether there is something to put into a block: an executable transaction or a pending record.
    Work(bool),
    /// Whether all of that work is heavy transactions.
    OnlyHeavy(bool),
    /// A validator, which may be this node, has started to execute a heavy transaction for its block of round 0.
    HeavyBlock {
        /// Height of the block.
        height: Height,
        /// The validator.
        builder: PublicKey,
    },
    /// Number of executable transactions that the last block left in the pool. Precedes [`Input::Begin`].
    Backlog(usize),
    /// Time since a transaction last became executable. Precedes the timer [`TimerKind::NextBlock`].
    Quiet(Duration),
    /// Answer to [`crate::Effect::AskHighestVotes`], or at any later time.
    HighestVoteSeen(Testimony),
    /// A vote of this node from a certificate. It may expose a lost vote, but answers nothing.
    OwnVoteSeen(SignedVote),
    /// A verified certificate above the head.
    Certified(CommitCertificate),
    /// The start of the epoch whose verified record ends the one in force.
    EpochEnded(Frontier),
    /// Whether the registry holds this validator as an old copy. A hold must precede the replay.
    Hold(bool),
    /// Answer to [`crate::Effect::AskHighestVotes`], or at any other time: a peer holds this node's signed statement
    /// that it is sealed.
    SealSeen(SealNote),
    /// This node is about to stop: if it leads, it names another leader in its next block, and proposes that at once.
    Leave,
    /// Round trips to peers, as the network last measured them. They replace those known before.
    RoundTrips(Vec<(PublicKey, Duration)>),
    /// The last connection to this peer has closed.
    Disconnected(PublicKey),
    /// An event for the [agent](crate::agent). Only a [`Validator`](crate::Validator) has an agent; the driver alone
    /// ignores this input.
    Agent(Box<AgentInput>),
}
