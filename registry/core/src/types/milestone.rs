//! The steps of a recovery, as they are reported to operators.
//!
//! [`super::recovery_state`] outlines a recovery, and defines the terms that are used here.

use std::fmt;

use axolotl_common::{Epoch, Height, NodeId, PublicKey, recovery::Ballot};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::plan::SeatChange;

/// A step that a recovery has taken. It becomes an event, and the status lists the latest steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RecoveryMilestone {
    /// The registry adopted from a node a record that its authority signed, but its store lacked.
    RecordAdopted {
        /// Epoch of the record.
        epoch: Epoch,
    },
    /// Validators that had sealed for an abandoned recovery vote again, in a later epoch.
    Healed {
        #[serde(rename = "epoch")]
        epoch_in_force: Epoch,
    },
    /// The recovery is complete: the epoch that was to be replaced is no longer in force.
    #[serde(rename = "over")]
    #[strum(serialize = "over")]
    Completed {
        #[serde(rename = "epoch")]
        epoch_in_force: Epoch,
    },
    /// An attempt was opened under a new ballot.
    BallotOpened {
        ballot: Ballot,
        /// All epochs up to this one are to be sealed.
        #[serde(rename = "epoch")]
        seal_through_epoch: Epoch,
        /// Reason for the attempt.
        why: RecoveryBallotReason,
    },
    /// The same validators get a new epoch number, so that those which sealed can vote again.
    Renumbered,
    /// A quorum is back before any validator has sealed, so no recovery is needed.
    QuorumReturned,
    /// A validator had already sealed before this attempt, so the recovery must be completed.
    SealFound,
    /// The survivors are ordered to seal.
    SealOrdered(RecoveryQuorumCounts),
    /// A quorum seemed to be back, but too few unsealed validators are alive, so recovery goes on.
    Continued,
    /// The recovery is abandoned, because a quorum that has not sealed continues the chain.
    GivenUp {
        /// Unsealed validators that are alive.
        #[serde(rename = "unsealed")]
        live_unsealed_validators: usize,
        /// Validators that make a quorum.
        quorum: usize,
    },
    /// This registry took over from another one.
    TakenOver {
        /// Whether validators had sealed for the other registry.
        #[serde(rename = "sealed")]
        validators_had_sealed: bool,
    },
    /// A validator sealed.
    NodeSealed {
        /// Label of the validator, if it is registered.
        node: Option<NodeId>,
        /// Key of the validator.
        key: PublicKey,
        /// The validator no longer votes up to this epoch.
        #[serde(rename = "epoch")]
        sealed_through_epoch: Epoch,
        /// Height of the validator's last block.
        #[serde(rename = "height")]
        head_height: Height,
    },
    /// The recovery's record was signed.
    RecordSigned(RecoveryRecordAckCounts),
    /// The operator authorised this registry to take over.
    TakeOverGranted {
        /// Number of validators that respond.
        answering: usize,
        /// Size of the validator set.
        validators: usize,
    },
    /// The operator trusts the survivors, although they are too few to rule out that some lie.
    SurvivorsTrusted {
        /// Number of survivors.
        survivors: usize,
        /// Number of survivors that are needed if none lies.
        #[serde(rename = "needed")]
        survivors_needed_if_honest: usize,
    },
    /// The operator accepted a loss of data.
    LossAccepted {
        /// Number of survivors.
        survivors: usize,
        /// Size of the validator set.
        validators: usize,
        /// Number of survivors that a recovery without data loss would need.
        #[serde(rename = "needed")]
        survivors_needed_without_loss: usize,
        /// Whether another registry may have run a recovery.
        #[serde(rename = "contested")]
        rival_recovery_possible: bool,
    },
}

impl fmt::Display for RecoveryMilestone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RecordAdopted { epoch } => write!(
                f,
                "adopted epoch {epoch}: signed by this authority, but missing from this store"
            ),
            Self::Healed {
                epoch_in_force: epoch,
            } => {
                write!(
                    f,
                    "epoch {epoch} is in force: validators that sealed an earlier epoch are voting again"
                )
            }
            Self::Completed {
                epoch_in_force: epoch,
            } => write!(f, "recovery complete: epoch {epoch} is in force"),
            Self::BallotOpened {
                ballot,
                seal_through_epoch: epoch,
                why,
            } => {
                write!(f, "ballot {ballot} for epoch {epoch}: {why}")
            }
            Self::Renumbered => SeatChange::Renumbered.fmt(f),
            Self::QuorumReturned => {
                f.write_str("quorum returned before any validator sealed: no recovery needed")
            }
            Self::SealFound => {
                f.write_str("a validator has sealed: the recovery must run to completion")
            }
            Self::SealOrdered(arithmetic) => write!(f, "sealing the survivors: {arithmetic}"),
            Self::Continued => {
                f.write_str("too few validators are unsealed: continuing the recovery")
            }
            Self::GivenUp {
                live_unsealed_validators: unsealed,
                quorum,
            } => write!(
                f,
                "recovery abandoned: {unsealed} unsealed validators are alive (quorum {quorum})"
            ),
            Self::TakenOver {
                validators_had_sealed: true,
            } => f.write_str("takeover complete; validators are sealed, so the recovery continues"),
            Self::TakenOver {
                validators_had_sealed: false,
            } => f.write_str("takeover complete; no validator is sealed"),
            Self::NodeSealed {
                node,
                key,
                sealed_through_epoch: epoch,
                head_height: height,
            } => {
                match node {
                    Some(node) => node.fmt(f)?,
                    None => key.fmt(f)?,
                }
                write!(f, " has sealed epoch {epoch}, its last block is {height}")
            }
            Self::RecordSigned(staging) => write!(f, "{staging}; the record is signed"),
            Self::TakeOverGranted {
                answering,
                validators,
            } => write!(
                f,
                "the operator authorised this registry to take over: {answering} of {validators} validators respond"
            ),
            Self::SurvivorsTrusted {
                survivors,
                survivors_needed_if_honest: needed,
            } => write!(
                f,
                "the operator trusts the {survivors} survivors; {needed} are required if none is Byzantine"
            ),
            Self::LossAccepted {
                survivors,
                validators,
                survivors_needed_without_loss: needed,
                rival_recovery_possible: contested,
            } => {
                write!(
                    f,
                    "the operator accepted data loss: {survivors} of {validators} validators respond, "
                )?;
                if *contested {
                    f.write_str("and another registry may have run a recovery")
                } else {
                    write!(f, "{needed} would be required")
                }
            }
        }
    }
}

/// Why a recovery attempt is opened under a new ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryBallotReason {
    /// Too few validators are alive.
    QuorumLost,
    /// The registry was restarted during a recovery.
    Resumed,
    /// A planned record is signed but not in force, so its epoch must be sealed too.
    RecordInFlight,
    /// A quorum seems to be back, so the validators are asked whether they have sealed.
    QuorumReturning,
    /// Too few nodes have staged the draft, and no more are staging it.
    StagingStuck,
    /// A new validator in the draft has lost its right to be a validator.
    MemberRevoked,
}

impl fmt::Display for RecoveryBallotReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::QuorumLost => "quorum lost; querying the survivors",
            Self::Resumed => "resuming a recovery from before the restart",
            Self::RecordInFlight => "a planned record is in flight; its validators are sealed too",
            Self::QuorumReturning => {
                "quorum appears to be back; asking all validators whether they have sealed"
            }
            Self::StagingStuck => "no further node staged the draft; querying the survivors again",
            Self::MemberRevoked => {
                "a node in the draft is no longer eligible as a validator; creating a new draft"
            }
        })
    }
}

/// The numbers that justify a recovery: the survivors overlap with every quorum of the old epoch,
/// and enough of the new validators can vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecoveryQuorumCounts {
    /// The epoch to be replaced.
    #[serde(rename = "epoch")]
    pub replaced_epoch: Epoch,
    /// Number of validators in that epoch.
    #[serde(rename = "validators")]
    pub old_validators: usize,
    /// Quorum of that epoch.
    #[serde(rename = "quorum")]
    pub old_quorum: usize,
    /// Number of that epoch's validators that respond.
    pub survivors: usize,
    /// Every quorum of that epoch contains at least this many survivors.
    #[serde(rename = "shared")]
    pub min_survivors_in_any_quorum: i64,
    /// How many of the survivors may lie without making the recovery unsafe.
    #[serde(rename = "margin")]
    pub tolerated_lying_survivors: i64,
    /// Size of the new validator set.
    pub new_validators: usize,
    /// Number of new validators that can vote immediately.
    #[serde(rename = "new_voting")]
    pub new_validators_ready: usize,
    /// Quorum of the new validator set.
    pub new_quorum: usize,
}

impl fmt::Display for RecoveryQuorumCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            replaced_epoch: epoch,
            old_validators: validators,
            old_quorum: quorum,
            survivors,
            min_survivors_in_any_quorum: _,
            tolerated_lying_survivors: margin,
            new_validators,
            new_validators_ready: new_voting,
            new_quorum,
        } = self;
        write!(
            f,
            "{survivors} of {validators} validators of epoch {epoch} respond (quorum {quorum}), enough to keep every \
             final block if at most {margin} of them are Byzantine; {new_voting} of \
             {new_validators} new validators can vote immediately (quorum {new_quorum})"
        )
    }
}

/// How many nodes have staged a recovery's draft on their disks, and how many must.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecoveryRecordAckCounts {
    /// Epoch of the draft.
    pub epoch: Epoch,
    /// Size of the new validator set.
    pub new_validators: usize,
    /// New validators that have staged the draft.
    #[serde(rename = "new_staged")]
    pub acks_from_new_validators: usize,
    /// New validators that must stage the draft.
    #[serde(rename = "new_needed")]
    pub acks_needed_from_new_validators: usize,
    /// Validators of the old epoch that have staged the draft.
    #[serde(rename = "old_staged")]
    pub acks_from_old_validators: usize,
    /// Validators of the old epoch that must stage the draft.
    #[serde(rename = "old_needed")]
    pub acks_needed_from_old_validators: usize,
}

impl RecoveryRecordAckCounts {
    /// Returns whether enough nodes have staged the draft for the registry to sign it.
    pub(crate) fn is_enough(&self) -> bool {
        self.acks_from_new_validators >= self.acks_needed_from_new_validators
            && self.acks_from_old_validators >= self.acks_needed_from_old_validators
    }
}

impl fmt::Display for RecoveryRecordAckCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            epoch,
            new_validators,
            acks_from_new_validators: new_staged,
            acks_needed_from_new_validators: new_needed,
            acks_from_old_validators: old_staged,
            acks_needed_from_old_validators: old_needed,
        } = self;
        write!(
            f,
            "epoch {epoch}: staged by {new_staged} of {new_validators} new validators ({new_needed} required) and {old_staged} \
             of the old ones ({old_needed} required)"
        )
    }
}
