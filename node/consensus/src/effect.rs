//! Effects: the I/O that a validator asks its caller, the *shell*, to perform.
//!
//! A *turn* is a list of effects that the shell performs together, with at most one flush of the
//! consensus log. It results from one input, or from several ([`order_as_one_turn`]).

use std::{sync::Arc, time::Duration};

use axolotl_common::{
    CommitCertificate, Epoch, EquivocationEvidence, Hash, Height, PublicKey, Round, SignedRecord,
};
use bytes::Bytes;

use crate::{
    agent::AgentEffect,
    amnesia::KnownConsensusLogLosses,
    heartbeats::SignedHeartbeat,
    input::TimerId,
    log_record::LogRecord,
    message::{Message, SignedVote},
    mutant,
    signatures::DoubleSignError,
};

/// Why this node could not vote for a proposed block. Unlike [`EquivocationEvidence`], which holds two
/// conflicting signatures, this proves nothing to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BlockProposalFault {
    /// The block is not valid.
    Invalid,
    /// The execution of the block did not end within its round.
    NotInTime,
    /// The proposer signed the block's hash, but the block did not arrive within the round.
    Withheld,
}

impl BlockProposalFault {
    /// Returns a stable name, for metrics and logs.
    pub fn code(self) -> &'static str {
        match self {
            Self::Invalid => "invalid",
            Self::NotInTime => "not_in_time",
            Self::Withheld => "withheld",
        }
    }
}

/// Why a validator cannot continue in this process.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FatalError {
    /// The log holds two different votes or proposals by this node for one height, round and step.
    #[error(
        "consensus log: two signatures of this node contradict each other; keep the data directory as evidence, and let the \
         node rejoin with a new one"
    )]
    LogContradiction,
    /// The core asked for a signature that contradicts an earlier one.
    #[error("consensus core: it {0}; restart the node, and report this error")]
    Contradiction(#[from] DoubleSignError),
    /// The core asked to log a record that a replay could not read.
    #[error("consensus core: it logged an unsupported input; report this error")]
    NotLoggable,
    /// The core failed.
    #[error("consensus core: {detail}; restart the node, and report this error")]
    Core {
        /// The core's error message.
        detail: String,
    },
}

impl FatalError {
    /// Returns a stable name, for logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::LogContradiction => "log_contradiction",
            Self::Contradiction(_) => "contradiction",
            Self::NotLoggable => "not_loggable",
            Self::Core { .. } => "core",
        }
    }
}

/// Effects that the shell must perform, strictly in the order given.
///
/// Within one turn all log records come first. One [`Effect::Flush`] follows if a later effect
/// needs them to be durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Append a record to the consensus log, without syncing it to disk.
    Append(LogRecord),
    /// Sync the consensus log to disk. If that fails, end the process without performing the
    /// remaining effects.
    Flush,
    /// Send a message to all validators.
    Broadcast(Message),
    /// Send a heartbeat to all validators, by the same path as votes. It needs no flush.
    Heartbeat(Box<SignedHeartbeat>),
    /// Set a timer, replacing any timer with the same ID.
    SetTimer {
        id: TimerId,
        /// Time from now until the timer fires.
        after: Duration,
    },
    /// Cancel a timer.
    CancelTimer(TimerId),
    /// Build a block on top of the chain, and answer with [`crate::Input::BlockBuilt`]. If no
    /// answer comes, the only consequence is that the round fails.
    BuildBlock {
        height: Height,
        /// Round in which the block will be proposed.
        round: Round,
        /// Time limit for executing the block's transactions. With zero, the block gets none.
        execution_time_budget: Duration,
        /// Whether the block may instead hold one heavy transaction, which is too slow for the
        /// budget. The shell then announces it with [`crate::Input::HeavyBlock`] first.
        allows_heavy_transaction: bool,
        /// A planned epoch record to include in the block: see [`crate::seats`].
        record: Option<Arc<SignedRecord>>,
        /// The validator that the block's header is to name as the next leader.
        next_leader: Option<PublicKey>,
    },
    /// Stop building the block for this round. An answer is optional.
    CancelBuild {
        height: Height,
        /// Round for which the block was requested.
        round: Round,
    },
    /// Execute a proposed block, and answer with [`crate::Input::BlockChecked`].
    CheckBlock {
        height: Height,
        /// Round in which the block was proposed.
        round: Round,
        block: Hash,
        block_bytes: Bytes,
        /// The builder that the header names. The driver has already checked that it is a validator
        /// of the epoch and, unless the block is proposed again, that it is the proposer.
        builder: PublicKey,
        /// Time limit of the execution, after which the answer is
        /// [`crate::ExecutionVerdict::NotYet`]. It is `None` if a quorum supports the block: then
        /// the block is executed to its end, and judged only by its contents.
        time_limit: Option<Duration>,
    },
    /// Remove the time limit of the running execution, because a quorum now supports the block.
    LiftCheckLimit { height: Height, block: Hash },
    /// Stop executing this block. An answer is optional.
    CancelCheck { height: Height, block: Hash },
    /// Report that a validator proposed a block that this node could not vote for.
    ProposalFault {
        /// The validator.
        proposer: PublicKey,
        /// Why this node could not vote for the block.
        fault: BlockProposalFault,
    },
    /// Store a decided block durably, then send [`crate::Input::BeginHeight`] for the next height.
    Commit {
        /// Proof that the block is final.
        certificate: CommitCertificate,
        block_bytes: Bytes,
    },
    /// Start a sync, because other nodes have decided blocks that this node lacks.
    StartSync {
        /// The height that the others are deciding, so the block below it exists. The height is not
        /// authenticated if it comes from a message of an epoch that this node does not know yet.
        peers_height: Height,
    },
    /// Report that a validator signed two conflicting votes or proposals.
    Misbehaviour(EquivocationEvidence),
    /// Ask every validator for the highest vote by this node that it holds, for the amnesia check.
    /// The effect is repeated until enough validators have answered.
    AskHighestVotes,
    /// Report that this node's key signed a vote that its log lacks: either the log was rolled
    /// back, or another process uses the key. The node has stopped signing.
    Unfit {
        /// The vote that the log lacks.
        vote: SignedVote,
    },
    /// Durably replace the stored [`KnownConsensusLogLosses`], which records what the log is known to have lost.
    PersistAmnesia(KnownConsensusLogLosses),
    /// The seal of this epoch and of all earlier ones is durable, so the node may now report it.
    Sealed {
        /// The highest sealed epoch.
        epoch: Epoch,
    },
    /// Report that the log was rolled back: it lacks a seal for which other nodes hold this node's
    /// signature. The node signs nothing in the sealed epochs, and does not count as a survivor in
    /// their recovery.
    SealLost {
        /// The highest epoch that the lost seal covers.
        epoch: Epoch,
    },
    /// An effect of the [agent](crate::agent).
    Agent(Box<AgentEffect>),
    /// End the process with this error. The validator must get no further input.
    Fatal(FatalError),
}

/// Orders effects as one turn: first the log records, then the effects that need no durability,
/// then one flush, and last the effects that must wait for the flush.
///
/// The concatenated effects of several inputs can be passed too, so that they share one flush. That
/// delays the messages of the first inputs until the last one is processed, and changes nothing
/// else.
pub fn order_as_one_turn(effects: Vec<Effect>) -> Vec<Effect> {
    let mut appends = Vec::new();
    let mut before_flush = Vec::new();
    let mut after_flush = Vec::new();
    for effect in effects {
        match effect {
            Effect::Append(_) => appends.push(effect),
            // The flushes of the individual inputs are replaced by the single one below.
            Effect::Flush => {}
            Effect::Broadcast(_) | Effect::Commit { .. } | Effect::Sealed { .. } => {
                after_flush.push(effect);
            }
            _ => before_flush.push(effect),
        }
    }

    let needs_flush = !appends.is_empty() && !after_flush.is_empty();

    let mut ordered = appends;
    ordered.extend(before_flush);
    if needs_flush && !mutant!(LogNotFlushed) {
        ordered.push(Effect::Flush);
    }
    ordered.extend(after_flush);
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{input::TimerKind, log_record::LogEntry};

    #[test]
    fn effects_of_several_inputs_share_one_flush_before_anything_is_sent() {
        let append = |height| {
            Effect::Append(LogRecord {
                epoch: Epoch(0),
                height: Height(height),
                entry: LogEntry::Seal,
            })
        };
        let timer = Effect::CancelTimer(TimerId {
            height: Height(1),
            round: Round(0),
            kind: TimerKind::Propose,
        });
        let sealed = |epoch| Effect::Sealed {
            epoch: Epoch(epoch),
        };
        let turns = [
            vec![append(1), Effect::Flush, sealed(1)],
            vec![append(2), timer.clone()],
            vec![append(3), Effect::Flush, sealed(3)],
        ];
        let joined = order_as_one_turn(turns.concat());
        let (first, second, third) = (append(1), append(2), append(3));
        let expected = [
            first,
            second,
            third,
            timer,
            Effect::Flush,
            sealed(1),
            sealed(3),
        ];
        assert_eq!(joined, expected);
        assert_eq!(
            order_as_one_turn(vec![append(1)]),
            [append(1)],
            "nothing is sent"
        );
    }
}
