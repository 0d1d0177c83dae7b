//! Progress of a recovery: what is missing, and what an operator might do.

use std::fmt;

use axolotl_common::{
    Epoch, Height, NodeId,
    membership::MAX_DRAFT_BYTES,
    recovery::{Ballot, DraftError, RecoveryObstacle},
    registry_api::Notice,
};
use serde::Serialize;
use strum::{IntoStaticStr, VariantNames};

use crate::types::{milestone::Staging, platform::Platform, reason::Fence, text::names};

/// A node's objection to a directive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Objection {
    /// Label of the node.
    pub node: NodeId,
    /// The node's reason.
    pub why: Notice,
}

fn object(f: &mut fmt::Formatter<'_>, objections: &[Objection]) -> fmt::Result {
    objections
        .iter()
        .try_for_each(|Objection { node, why }| write!(f, "; {node}: {why}"))
}

/// The current action of a recovery, or what it waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Summary {
    /// The registry has just started, and too few validators have reported.
    AwaitingHeartbeats,
    /// A quorum has been missing for a moment.
    QuorumMissing,
    /// A quorum answers, and no block comes.
    NoBlocks,
    /// Validators have met a registry that this store does not know.
    UnknownBallot {
        /// Label of the validator.
        node: NodeId,
        /// The ballot that the validator answered.
        ballot: Ballot,
    },
    /// Too few validators have met this start of the registry.
    Unmet {
        /// Validators that have met this start.
        met: usize,
        /// Validators.
        validators: usize,
        /// Validators that must meet this start.
        needed: usize,
    },
    /// The lease of the cluster names a ballot that this store does not know.
    NewerStore {
        /// The ballot.
        ballot: Ballot,
    },
    /// No validator answers.
    NobodyAnswers,
    /// Validators answer, but with disks that cannot continue the chain.
    UnfitDisks {
        /// Their labels.
        nodes: Vec<NodeId>,
        /// The highest block that is known to be final.
        certified: Option<Height>,
    },
    /// Too few validators are available.
    TooFew {
        /// How many more are needed.
        missing: usize,
        /// Validators that are not available.
        absent: Vec<NodeId>,
    },
    /// The registry checks whether a quorum is alive that has not sealed.
    CountingUnsealed {
        /// Validators that report that they have not sealed.
        unsealed: usize,
        /// Validators.
        validators: usize,
    },
    /// A take-over continues once a quorum has met this registry.
    TakingOver {
        /// The epoch whose validators are asked.
        epoch: Epoch,
        /// Validators that have met this registry.
        met: usize,
        /// Validators.
        validators: usize,
        /// Validators that must meet this registry.
        needed: usize,
    },
    /// Nodes that are to seal have not answered.
    SealsMissing {
        /// Number of those nodes.
        missing: usize,
    },
    /// The statements do not suffice yet.
    Lacking {
        /// What is missing.
        lack: Lack,
        /// Nodes that do not seal yet.
        vetoes: Vec<Objection>,
    },
    /// The draft is being staged.
    Staging {
        /// Progress of staging.
        #[serde(flatten)]
        staging: Staging,
        /// Nodes that did not stage it.
        refusals: Vec<Objection>,
    },
    /// The record is signed.
    RecordSigned {
        /// Epoch of the record.
        epoch: Epoch,
    },
    /// The registry does not act at all. The fence provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Fenced(Fence),
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AwaitingHeartbeats => f.write_str("the registry has just started, and is waiting for heartbeats"),
            Self::QuorumMissing => f.write_str(
                "quorum lost; restarting crashed nodes and preparing replacements",
            ),
            Self::NoBlocks => f.write_str(
                "a quorum of validators responds to the registry, but no blocks are produced: they are slow, or partitioned \
                 from one another. No recovery is started",
            ),
            Self::UnknownBallot { node, ballot } => write!(
                f,
                "{node} has answered ballot {ballot}, which this store does not know: another registry is running a recovery, \
                 or has run one"
            ),
            Self::Unmet {
                met,
                validators,
                needed,
            } => write!(
                f,
                "only {met} of {validators} validators have contacted this registry process, and automatic recovery requires \
                 {needed}: the others may be connected to another registry"
            ),
            Self::NewerStore { ballot } => write!(
                f,
                "the registry's lease names ballot {ballot}, which this store does not know: a newer store exists or existed"
            ),
            Self::NobodyAnswers => f.write_str(
                "no validator responds: start them with their data; if they are running, they use another registry and this \
                 one is a copy; if all their data is lost, continue from a snapshot (docs/disasters.md, \"The whole site was \
                 lost\")",
            ),
            Self::UnfitDisks { nodes, certified } => {
                write!(f, "the disks of {} are damaged or old copies, and must not vote", names(nodes, ", "))?;
                certified.map_or(Ok(()), |height| write!(f, "; the chain had reached block {height}"))
            }
Self::TooFew { missing, absent } => {
                let names: Vec<&str> = absent.iter().map(NodeId::as_str).collect();
                let names = names.join(", ");
                match missing {
                    1 => write!(f, "1 more of {names} is needed with its volume")?,
                    _ => write!(f, "{missing} more of {names} are needed with their volumes")?,
                }
                f.write_str(", or an operator's decision")
            }
            Self::CountingUnsealed {
                unsealed,
                validators,
            } => write!(
                f,
                "{unsealed} of {validators} validators report that they are unsealed"
            ),
            Self::TakingOver {
                epoch,
                met,
                validators,
                needed,
            } => write!(
                f,
                "taking over: {met} of {validators} validators of epoch {epoch} have contacted this registry, {needed} required"
            ),
            Self::SealsMissing { missing } => write!(f, "waiting for seal responses: {missing} outstanding"),
            Self::Lacking { lack, vetoes } => {
                lack.fmt(f)?;
                vetoes.iter().try_for_each(|Objection { node, why }| {
                    write!(f, "; {node} has not sealed yet: {why}")
                })
            }
            Self::Staging { staging, refusals } => {
                staging.fmt(f)?;
                object(f, refusals)
            }
            Self::RecordSigned { epoch } => write!(
                f,
                "epoch {epoch} is signed; sending it to every node until it is in force"
            ),
            Self::Fenced(fence) => fence.fmt(f),
        }
    }
}

/// Why the statements at hand do not suffice for a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Lack {
    /// A handover is not allowed.
    Obstacle {
        /// The reason.
        why: Notice,
        /// Whether validators contradict one another: that does not resolve by itself.
        contradiction: bool,
    },
    /// The survivors lack a block that is known to be final.
    FinalBlocks {
        /// The highest such block.
        certified: Height,
        /// The block from which they would continue.
        base: Height,
    },
    /// A later epoch is to be sealed too.
    EpochUnsealed {
        /// The later epoch.
        epoch: Epoch,
    },
    /// A validator holds a record or a draft that the store cannot verify.
    UnknownRecord {
        /// The validator.
        node: NodeId,
        /// Number of the record.
        epoch: Epoch,
    },
    /// More survivors might lie than is safe.
    Margin {
        /// Survivors.
        survivors: usize,
        /// Validators.
        validators: usize,
        /// How many of the survivors may lie without harm.
        margin: i64,
        /// Margin that `RECOVERY_TRUST` requires.
        needed: i64,
    },
    /// Too few validators that sealed can be reached.
    Acknowledgements {
        /// Sealed validators that can be reached.
        reachable: usize,
        /// Validators that must acknowledge.
        needed: usize,
    },
    /// The new validators would not form a quorum at once.
    Voting {
        /// New validators that would vote at once.
        voting: usize,
        /// New validators.
        validators: usize,
        /// Quorum of the new validators.
        quorum: usize,
    },
    /// The new validators are fewer than the old ones.
    Replacements {
        /// Nodes that must still register.
        missing: usize,
    },
    /// The record would be too large.
    RecordSize {
        /// Bytes of the record.
        bytes: usize,
    },
    /// Every node would refuse the draft.
    Draft {
        /// Reason for the refusal.
        why: Notice,
    },
}

impl Lack {
    /// Whether an operator has to act: the reason does not resolve by itself.
    pub(super) fn is_grave(&self) -> bool {
        match self {
            Self::Obstacle { contradiction, .. } => *contradiction,
            Self::RecordSize { .. } => true,
            _ => false,
        }
    }
}

impl From<RecoveryObstacle> for Lack {
    fn from(obstacle: RecoveryObstacle) -> Self {
        Self::Obstacle {
            contradiction: matches!(
                obstacle,
                RecoveryObstacle::ConflictingHeads { .. }
                    | RecoveryObstacle::ConflictingLocks { .. }
            ),
            why: Notice::new(obstacle.code(), obstacle),
        }
    }
}

impl From<DraftError> for Lack {
    fn from(error: DraftError) -> Self {
        let why = Notice::new(error.code(), error);
        Self::Draft { why }
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Obstacle {
                why,
                contradiction: true,
            } => write!(f, "{why}: recovery halted, the evidence is in the log"),
            Self::Obstacle { why, .. } => why.fmt(f),
            Self::FinalBlocks { certified, base } => write!(
                f,
                "the survivors would continue from block {base} without final block {certified}, so their disks are old copies"
            ),
            Self::EpochUnsealed { epoch } => write!(f, "epoch {epoch} must also be sealed"),
            Self::UnknownRecord { node, epoch } => write!(
                f,
                "{node} holds a record of epoch {epoch} that this store cannot verify; see docs/disasters.md, \"A record cannot be verified\""
            ),
            Self::Margin {
                survivors,
                validators,
                margin,
                needed,
            } => write!(
                f,
                "{survivors} of {validators} validators respond, which tolerates {margin} Byzantine among them; \
                 RECOVERY_TRUST=byzantine requires {needed}, or an operator's decision"
            ),
            Self::Acknowledgements { reachable, needed } => write!(
                f,
                "{reachable} of the sealed validators are reachable, {needed} must acknowledge"
            ),
            Self::Voting {
                voting,
                validators,
                quorum,
            } => write!(
                f,
                "{voting} of the {validators} new validators could vote immediately (quorum {quorum}): more replacements must \
                 catch up"
            ),
            Self::Replacements { missing } => write!(
                f,
                "too few nodes are running to fill every seat ({missing} missing)"
            ),
            Self::RecordSize { bytes } => write!(
                f,
                "the record would be {bytes} bytes, the limit is {MAX_DRAFT_BYTES}"
            ),
            Self::Draft { why } => write!(f, "invalid recovery draft: {why}"),
        }
    }
}

/// What an operator might do about a recovery that waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Advice {
    /// Bring validators back, or accept a loss.
    BringBack {
        /// Decides the advice.
        platform: Platform,
    },
    /// Bring validators back, or provide replacements.
    AddNodes,
    /// Make sure that only one registry is left.
    OneRegistry,
    /// Keep the evidence.
    KeepEvidence,
    /// Bring current disks back, or restore.
    Restore {
        /// Decides the advice.
        platform: Platform,
    },
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BringBack { platform } => write!(
                f,
                "start the missing validators with their data: {}; as a last resort, `axolotl recover --accept-data-loss` \
                 continues without them, and may lose final blocks",
                platform.start()
            ),
            Self::AddNodes => f.write_str(
                "start any validator that is down, or start more nodes and approve them (on a chain with owners: endorse them); \
                 `plan` in GET /status says why the registry adds none",
            ),
            Self::OneRegistry => f.write_str(
                "stop the other registry if there is one, or start this one on the newest store; if that is lost for \
                 good, run `axolotl registry take-over`",
            ),
            Self::Restore { platform } => write!(
                f,
                "start any stopped validator that still has its current data. Otherwise keep all disks, and {}: a restore \
                 finds the highest block on them and in the backup, and asks before it gives up later ones",
                platform.restore()
            ),
            Self::KeepEvidence => f.write_str(
                "Byzantine fault threshold exceeded, or a software fault: keep all volumes and check the log before doing \
                 anything else",
            ),
        }
    }
}
