//! The inputs of the driver, and its configuration.

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    ChainRef, CommitCertificate, Frontier, Hash, Height, KeyPair, KeyPrefix, PublicKey, Round,
    ValidatorSet, VolumeId, genesis::ConsensusTiming, recovery::SignedSealNote,
};
use bytes::Bytes;

use crate::{
    agent::AgentInput,
    amnesia::AmnesiaCheckAnswer,
    message::{Message, SignedVote},
    proposer::LeaderTerms,
};

/// A point in time on a monotonic clock: the time since the start of the process or simulation.
pub type Now = Duration;

/// The fields of a block's header that the driver needs. They are read without executing the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockSummary {
    pub hash: Hash,
    pub height: Height,
    /// Validator that built the block.
    pub builder: PublicKey,
    /// Whether the block carries an epoch record.
    pub carries_epoch_record: bool,
}

/// Configuration of a driver.
#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    /// The identity of the chain, which every signature covers.
    pub chain: ChainRef,
    /// Key of this node. While the key is not in the validator set, the node follows consensus
    /// without voting.
    pub key: KeyPair,
    /// ID of this node's data directory. If an epoch record names another volume for the key, the
    /// node signs nothing in that epoch, because its log lacks the votes signed from that volume.
    pub volume: VolumeId,
    /// How often the data directory has been started. It keeps [`Message::gossip_dedup_nonce`] numbers unique
    /// across restarts.
    pub data_dir_start_count: u64,
    /// The chain's timeouts and block intervals.
    pub timing: ConsensusTiming,
    /// How long a validator leads.
    pub leader_terms: LeaderTerms,
    /// Maximum size of an encoded block.
    pub max_block_bytes: usize,
    /// Reads the header of an encoded block. Returns `None` if the bytes are not a block.
    pub read_block_summary: fn(&[u8]) -> Option<BlockSummary>,
}

/// The data needed to decide a height. All of it follows from the chain below the height.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeightStart {
    /// The height to decide.
    pub height: Height,
    /// Validators of the epoch that governs the height.
    pub validators: Arc<ValidatorSet>,
    /// Builder of the parent block; `None` if the parent is the genesis.
    pub parent_builder: Option<PublicKey>,
    /// Key prefix of the validator that the parent block's header names as the next leader.
    pub next_leader_named_by_parent: Option<KeyPrefix>,
    /// Validators of the parent block, if that block is of another epoch.
    pub previous_epoch_validators: Option<Arc<ValidatorSet>>,
    /// Certificate of the parent block, which is sent to nodes that still vote on that block.
    pub parent_certificate: Option<CommitCertificate>,
    /// Values that replace those of the [`ConsensusConfig`] from this height on.
    pub consensus_param_overrides: Option<ConsensusParams>,
}

/// The parameters of consensus that an epoch record can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsensusParams {
    /// See [`ConsensusTiming::min_block_interval_ms`].
    pub min_block_interval_ms: u64,
    /// See [`ChainParams::block_period`](axolotl_common::ChainParams::block_period).
    pub block_period: Option<Duration>,
    /// See [`ConsensusTiming::empty_block_interval_ms`].
    pub empty_block_interval_ms: u64,
    /// See [`ConsensusConfig::max_block_bytes`].
    pub max_block_bytes: usize,
    /// The gas limit of a block, if the fee is fixed. `None` if full blocks raise the base fee.
    pub gas_limit_if_fee_is_fixed: Option<u64>,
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
    /// The pause between two heights.
    NextBlock,
    /// Time after which an idle height starts, to decide an empty block.
    EmptyBlock,
    /// Time for which a busy proposer lets transactions gather before it builds its round 0 block.
    GatherTransactions,
    /// Grace period for the proposal of a leader whose connection has closed.
    DisconnectedLeader,
    /// Delay before a sync, or between two requests for one, while other nodes seem to be ahead.
    SyncDelay,
    /// Interval at which the amnesia check repeats its question.
    AmnesiaRetry,
}

/// Identifies one timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerId {
    /// Height at which the timer was set.
    pub height: Height,
    /// Round for which the timer was set; 0 for timers that do not belong to a round.
    pub round: Round,
    pub kind: TimerKind,
}

/// The result of executing a proposed block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecutionVerdict {
    /// The block may be voted for.
    Valid,
    /// The block may not be voted for, and every node that executes it finds the same. The
    /// application logs the reason.
    Invalid,
    /// The execution did not finish, or the block's timestamp is too far ahead of the local clock.
    /// The block may still be valid, so this verdict is neither logged nor cached.
    NotYet,
}

/// Inputs of the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Start this height, and abandon a lower one. The parent block is durable, whether votes or
    /// sync brought it. The current height can start again under a newer epoch.
    BeginHeight(HeightStart),
    /// A message arrived.
    Message(Message),
    /// A timer elapsed.
    Timer(TimerId),
    /// Answer to [`crate::Effect::BuildBlock`]: a block that this node built and executed.
    BlockBuilt {
        height: Height,
        round: Round,
        block: Hash,
        block_bytes: Bytes,
        /// Number of transactions in the block.
        transaction_count: usize,
        /// Gas that the transactions used.
        gas_used: u64,
    },
    /// Answer to [`crate::Effect::CheckBlock`].
    BlockChecked {
        height: Height,
        round: Round,
        block: Hash,
        /// The result of the execution.
        verdict: ExecutionVerdict,
    },
    /// Whether there is *work* to put into a block: an executable transaction or an epoch record.
    HasWork(bool),
    /// Whether all waiting work is heavy transactions, which are too slow for an ordinary block.
    HasOnlyHeavyWork(bool),
    /// A validator, which may be this node, has started to execute a heavy transaction for its
    /// block of round 0.
    HeavyBlock {
        height: Height,
        /// The validator that is building the block.
        builder: PublicKey,
    },
    /// Number of executable transactions that the last block left in the txpool. The shell sends
    /// this before [`Input::BeginHeight`].
    Backlog(usize),
    /// Time since a transaction last became executable. The shell sends this before the timer
    /// [`TimerKind::NextBlock`].
    TimeSinceLastTransaction(Duration),
    /// A peer reports the highest vote by this node that it holds. This answers
    /// [`crate::Effect::AskHighestVotes`], but may also arrive at any later time.
    HighestVoteSeen(AmnesiaCheckAnswer),
    /// A vote by this node was found in a certificate. It may show that the log has lost votes, but
    /// does not count as an answer to the amnesia check.
    OwnVoteSeen(SignedVote),
    /// A commit certificate for a block above this node's head was verified.
    CertificateVerified(CommitCertificate),
    /// A verified epoch record proves that earlier epochs have ended. The value is the position at
    /// which the new epoch starts.
    EpochEnded(Frontier),
    /// Whether the registry forbids this validator to vote, because its disk seems to be an old
    /// copy. A hold must be set before [`Driver::replay`](crate::Driver::replay).
    HeldAsOldCopy(bool),
    /// A peer holds this node's signed statement that it has sealed an epoch. This may come in
    /// answer to [`crate::Effect::AskHighestVotes`], or at any other time.
    SealSeen(SignedSealNote),
    /// This node is about to stop. If it is the leader, it proposes a block at once, and names
    /// another leader in that block.
    PrepareToStop,
    /// The round-trip times that the network layer last measured. They replace all earlier ones.
    RoundTrips(Vec<(PublicKey, Duration)>),
    /// The last connection to this peer has closed.
    Disconnected(PublicKey),
    /// An event for the [agent](crate::agent). Only a [`Validator`](crate::Validator) has an agent;
    /// a driver by itself ignores this input.
    Agent(Box<AgentInput>),
}
