//! Effects of a validator.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axolotl_common::{
    CommitCertificate, Epoch, Evidence, Hash, Height, PublicKey, Round, SignedRecord,
};
use bytes::Bytes;

use crate::{
    agent::AgentEffect,
    amnesia::Amnesia,
    heartbeats::SignedHeartbeat,
    input::TimerId,
    log_record::LogRecord,
    message::{Message, SignedVote},
    mutant,
    signatures::Contradiction,
};

/// Why this node could not vote for a proposed block. This is no proof for others: only two conflicting signatures
/// are ([`Evidence`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProposalFault {
    /// The block is not valid.
    Invalid,
    /// The execution of the block did not end within its round.
    NotInTime,
    /// The proposer signed the block, and its contents did not arrive within the round.
    Withheld,
}

impl ProposalFault {
    /// Stable name, for metrics and logs.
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
    /// The log holds two votes or two proposals of this node for one place of the protocol.
    #[error(
        "consensus log: two signatures of this node contradict each other; keep the data directory as evidence, and let the \
         node rejoin with a new one"
    )]
    LogContradiction,
    /// The core asked for a signature that contradicts an earlier one.
    #[error("consensus core: it {0}; restart the node, and report this error")]
    Contradiction(#[from] Contradiction),
    /// The core wants to log a record that a replay could not read.
    #[error("consensus core: it logged an unsupported input; report this error")]
    NotLoggable,
    /// The core failed.
    #[error("consensus core: {detail}; restart the node, and report this error")]
    Core {
        /// The library's explanation, for people.
        detail: String,
    },
}

impl FatalError {
    /// Stable name, for logs.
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
/// Within the effects of one turn all records come first, then one [`Effect::Flush`] if anything
/// after it needs one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Append a record to the consensus log, not yet synced.
    Append(LogRecord),
    /// Sync the consensus log. The following effects happen only when that succeeded; when it fails, the process
    /// ends.
    Flush,
    /// Send to all validators.
    Broadcast(Message),
    /// Send to all validators, on the path of votes. Needs no durability.
    Heartbeat(Box<SignedHeartbeat>),
    /// Set a timer; replaces a timer with the same id.
    SetTimer {
        /// The timer.
        id: TimerId,
        /// Duration from now.
        after: Duration,
    },
    /// Cancel a timer.
    CancelTimer(TimerId),
    /// Build a block on top of the chain; answered by [`crate::Input::Built`]. Without an answer only the round
    /// fails.
    BuildBlock {
        /// Height of the block.
        height: Height,
        /// Round in which it will be proposed.
        round: Round,
        /// Time limit for executing the block's transactions; zero: the block has none.
        budget: Duration,
        /// Whether the block may instead hold one heavy transaction; the builder then sends [`crate::Input::HeavyBlock`] first.
        allows_heavy: bool,
        /// A planned record for the block to carry: see [`crate::seats`].
        record: Option<Arc<SignedRecord>>,
        /// The validator that the block is to name as the builder of the next one.
        successor: Option<PublicKey>,
    },
    /// The block for this round is no longer needed; an answer is optional.
    CancelBuild {
        /// Height of the block.
        height: Height,
        /// Round for which the block was requested.
        round: Round,
    },
    /// Execute a block; answered by [`crate::Input::Checked`].
    CheckBlock {
        /// Height of the block.
        height: Height,
        /// Round in which it was proposed.
        round: Round,
        /// Hash of the block.
        block: Hash,
        /// The encoded block.
        bytes: Bytes,
        /// Builder that the header names: a validator of the epoch, and the proposer where the block was proposed for
        /// the first time. The driver has checked this already.
        builder: PublicKey,
        /// Time limit of the execution, after which the answer is [`crate::Verdict::NotYet`]; `None` when a quorum
        /// supports the block: then the block is executed to its end, and judged only by its contents.
        limit: Option<Duration>,
    },
    /// A quorum supports the block that is being executed: the time limit is void.
    LiftCheckLimit {
        /// Height of the block.
        height: Height,
        /// Hash of the block.
        block: Hash,
    },
    /// The execution of this block is no longer needed; an answer is optional.
    CancelCheck {
        /// Height of the block.
        height: Height,
        /// Hash of the block.
        block: Hash,
    },
    /// A validator proposed a block that this node could not vote for.
    ProposalFault {
        /// The validator.
        proposer: PublicKey,
        /// Why this node could not vote for the block.
        fault: ProposalFault,
    },
    /// A block is decided. Store it durably, then send [`crate::Input::Begin`] for the next height.
    Commit {
        /// Proof that the block is final.
        certificate: CommitCertificate,
        /// The encoded block.
        bytes: Bytes,
    },
    /// Others decided blocks that this node lacks: start a sync.
    Behind {
        /// Height of the others; the block below it exists. Not authenticated when the message was of an unknown
        /// newer epoch.
        height_seen: Height,
    },
    /// A validator contradicted itself.
    Misbehaviour(Evidence),
    /// The amnesia check needs answers: ask every validator for the highest vote of this node that it holds. Repeated
    /// until enough have answered.
    AskHighestVotes,
    /// This node signed a vote that its log lacks: the log was rolled back, or the key is used twice. The node stops
    /// signing.
    Unfit {
        /// The vote.
        vote: SignedVote,
    },
    /// Replace the stored [`Amnesia`], durably.
    Remember(Amnesia),
    /// The seal of this epoch and all before it is durable: now the node may report it.
    Sealed {
        /// The epoch.
        epoch: Epoch,
    },
    /// Others hold this node's signed statement that it is sealed, and its log lacks the seal: the log was rolled
    /// back. The node signs nothing in these epochs and is no survivor of them.
    SealLost {
        /// The epoch, and all before it.
        epoch: Epoch,
    },
    /// An effect of the [agent](crate::agent).
    Agent(Box<AgentEffect>),
    /// An error after which nothing may continue: end the process with this reason.
    Fatal(FatalError),
}

/// Orders the effects of one turn: records first, then effects that need no durability, then one flush, then the rest.
///
/// The effects of several inputs, one after the other, become those of one turn: their records are flushed together.
/// That delays what the first inputs send until the last one is processed, and changes nothing else.
pub fn in_one_turn(effects: Vec<Effect>) -> Vec<Effect> {
    let mut groups: BTreeMap<u8, Vec<Effect>> = BTreeMap::new();
    for effect in effects {
        let group = match effect {
            Effect::Append(_) => 0,
            Effect::Flush => continue,
            Effect::Broadcast(_) | Effect::Commit { .. } | Effect::Sealed { .. } => 2,
            _ => 1,
        };
        groups.entry(group).or_default().push(effect);
    }
    if groups.contains_key(&0) && groups.contains_key(&2) && !mutant!(LogNotFlushed) {
        groups.entry(1).or_default().push(Effect::Flush);
    }
    groups.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{input::TimerKind, log_record::LogEntry};

    #[test]
    fn inputs_of_one_turn_are_flushed_once_and_before_anything_is_sent() {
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
        let joined = in_one_turn(turns.concat());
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
        assert_eq!(in_one_turn(vec![append(1)]), [append(1)], "nothing is sent");
    }
}
