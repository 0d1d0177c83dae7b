//! The steps of a recovery, as they are reported.

use std::fmt;

use axolotl_common::{Epoch, Height, NodeId, PublicKey, recovery::Ballot};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::plan::SeatChange;

/// A step that a recovery took. It becomes an event, and is shown among the newest steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Milestone {
    /// A record of this authority that the store lacked was adopted from a node.
    RecordAdopted {
        /// Epoch of the record.
        epoch: Epoch,
    },
    /// Validators vote again that had sealed an epoch which continued without them.
    Healed {
        /// The epoch in force.
        epoch: Epoch,
    },
    /// The epoch that was to be replaced is no longer in force.
    Over {
        /// The epoch in force.
        epoch: Epoch,
    },
    /// An attempt was opened under a ballot of its own.
    BallotOpened {
        /// The ballot.
        ballot: Ballot,
        /// All epochs up to this one are to be sealed.
        epoch: Epoch,
        /// Reason for the attempt.
        why: Opening,
    },
    /// The same validators get a new epoch, in which members vote again that sealed the old one.
    Renumbered,
    /// A quorum is back, and nobody had sealed.
    QuorumReturned,
    /// A validator had sealed before this attempt.
    SealFound,
    /// The survivors are ordered to seal.
    SealOrdered(Arithmetic),
    /// Fewer than a quorum of unsealed validators are alive.
    Continued,
    /// The recovery is given up: a quorum that has not sealed continues by itself.
    GivenUp {
        /// Unsealed validators that are alive.
        unsealed: usize,
        /// Validators that make a quorum.
        quorum: usize,
    },
    /// This registry took over from another one.
    TakenOver {
        /// Whether validators had sealed for the other one.
        sealed: bool,
    },
    /// A validator sealed.
    NodeSealed {
        /// Label of the validator, if it is on record.
        node: Option<NodeId>,
        /// Key of the validator.
        key: PublicKey,
        /// The validator no longer votes up to this epoch.
        epoch: Epoch,
        /// Height of the validator's last block.
        height: Height,
    },
    /// The record was signed.
    RecordSigned(Staging),
    /// The operator let this registry take over.
    TakeOverGranted {
        /// Validators that answer.
        answering: usize,
        /// Validators.
        validators: usize,
    },
    /// The operator trusts the survivors although some might lie.
    SurvivorsTrusted {
        /// Survivors.
        survivors: usize,
        /// Survivors that are needed if none lies.
        needed: usize,
    },
    /// The operator accepted a loss of data.
    LossAccepted {
        /// Survivors.
        survivors: usize,
        /// Validators.
        validators: usize,
        /// Survivors without whom data may be lost.
        needed: usize,
        /// Whether another registry may have recovered.
        contested: bool,
    },
}

impl fmt::Display for Milestone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RecordAdopted { epoch } => write!(
                f,
                "adopted epoch {epoch}: signed by this authority, but missing from this store"
            ),
            Self::Healed { epoch } => {
                write!(
                    f,
                    "epoch {epoch} is in force: validators that sealed an earlier epoch are voting again"
                )
            }
            Self::Over { epoch } => write!(f, "recovery complete: epoch {epoch} is in force"),
            Self::BallotOpened { ballot, epoch, why } => {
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
            Self::GivenUp { unsealed, quorum } => write!(
                f,
                "recovery abandoned: {unsealed} unsealed validators are alive (quorum {quorum})"
            ),
            Self::TakenOver { sealed: true } => {
                f.write_str("takeover complete; validators are sealed, so the recovery continues")
            }
            Self::TakenOver { sealed: false } => {
                f.write_str("takeover complete; no validator is sealed")
            }
            Self::NodeSealed {
                node,
                key,
                epoch,
                height,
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
            Self::SurvivorsTrusted { survivors, needed } => write!(
                f,
                "the operator trusts the {survivors} survivors; {needed} are required if none is Byzantine"
            ),
            Self::LossAccepted {
                survivors,
                validators,
                needed,
                contested,
            } => {
                write!(
                    f,
                    "the operator accepted data loss: {survivors} of {validators} validators respond, "
                )?;
                match contested {
                    true => f.write_str("and another registry may have run a recovery"),
                    false => write!(f, "{needed} would be required"),
                }
            }
        }
    }
}

/// Why an attempt is opened under a ballot of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Opening {
    /// Too few validators are alive.
    QuorumLost,
    /// An earlier start of the registry had opened one.
    Resumed,
    /// A planned record is signed, whose validators are to seal too.
    RecordInFlight,
    /// Enough validators seem to be alive.
    QuorumReturning,
    /// No further node staged the draft.
    StagingStuck,
    /// A new validator of the draft lost its right to be one.
    MemberRevoked,
}

impl fmt::Display for Opening {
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

/// Why the survivors may hand over: how many members they share with every quorum, and whether the new
/// validators would vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Arithmetic {
    /// The epoch to be replaced.
    pub epoch: Epoch,
    /// Validators of that epoch.
    pub validators: usize,
    /// Quorum of that epoch.
    pub quorum: usize,
    /// Validators of that epoch that answer.
    pub survivors: usize,
    /// Fewest survivors that are in every quorum.
    pub shared: i64,
    /// How many of the survivors may lie without harm.
    pub margin: i64,
    /// New validators.
    pub new_validators: usize,
    /// New validators that vote at once.
    pub new_voting: usize,
    /// Quorum of the new validators.
    pub new_quorum: usize,
}

impl fmt::Display for Arithmetic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            epoch,
            validators,
            quorum,
            survivors,
            shared: _,
            margin,
            new_validators,
            new_voting,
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

/// Progress of staging a draft.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Staging {
    /// Epoch of the draft.
    pub epoch: Epoch,
    /// New validators.
    pub new_validators: usize,
    /// New validators that have staged the draft.
    pub new_staged: usize,
    /// New validators that must stage the draft.
    pub new_needed: usize,
    /// Validators of the lost epoch that have staged the draft.
    pub old_staged: usize,
    /// Validators of the lost epoch that must stage the draft.
    pub old_needed: usize,
}

impl Staging {
    /// Whether enough nodes have staged the draft for a signature.
    pub(crate) fn is_enough(&self) -> bool {
        self.new_staged >= self.new_needed && self.old_staged >= self.old_needed
    }
}

impl fmt::Display for Staging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            epoch,
            new_validators,
            new_staged,
            new_needed,
            old_staged,
            old_needed,
        } = self;
        write!(
            f,
            "epoch {epoch}: staged by {new_staged} of {new_validators} new validators ({new_needed} required) and {old_staged} \
             of the old ones ({old_needed} required)"
        )
    }
}
