//! The table of permitted actions: which [`Inhibitor`] refuses which [`AutomaticOperation`].
//!
//! The planner consults the table before it acts, and the readiness check before it reports that a
//! failure would be healed, so the two cannot disagree. An inhibitor is *transient* if it arises in
//! normal operation and needs no repair, and *lasting* otherwise.

use std::fmt;

use axolotl_common::registry_api::Notice;
use serde::Serialize;
use strum::{IntoStaticStr, VariantArray, VariantNames};

use super::{desired::DesiredCluster, observed::ObservedCluster};
use crate::{
    Now,
    types::{plan::PlanWaitReason, reason::RegistryFenceReason},
};

/// Something that the registry does without being asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum AutomaticOperation {
    /// Start a node whose data the runtime has.
    Restart,
    /// Start a node that has no data in this runtime.
    Create,
    /// Add a node for a seat.
    AddValidator,
    /// Add a spare.
    AddSpare,
    /// Add an observer.
    AddObserver,
    /// Replace, add or drop a validator by an epoch record.
    ChangeValidators,
    /// Move a seat to an emptier zone.
    Rebalance,
    /// Recover a lost quorum.
    Recover,
    /// Restart a node with another release.
    Upgrade,
    /// Finish a removal that was decided, or delete the data of a removed node.
    Remove,
    /// Remove a node without a seat that is stopped or broken.
    RemoveFailed,
    /// Remove a healthy node that is not needed.
    RemoveSurplus,
}

/// A condition under which some operations are refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Inhibitor {
    /// The operator stopped everything.
    ShutDown,
    /// The runtime does not respond, so no plan is carried out.
    RuntimeDown {
        /// The runtime's error.
        fault: Notice,
    },
    /// `AUTHORITY_COMMAND` does not sign.
    SignerDown {
        /// The command's error.
        fault: Notice,
    },
    /// This registry has no runtime: all nodes are started by hand.
    NoRuntime,
    /// Too few validators have called this process, which may run on a copy of the store.
    Contact {
        /// Validators that have called.
        #[serde(rename = "have")]
        validators_heard_from: usize,
        /// Validators that must call.
        #[serde(rename = "needed")]
        required_validators: usize,
    },
    /// The runtime cannot start a new node.
    CannotHeal {
        /// The runtime's reason.
        fault: Notice,
    },
    /// The most recently added nodes never joined, so the next is added after a back-off.
    SpawnPause {
        /// End of the back-off.
        #[serde(skip)]
        until: Now,
    },
    /// An operator may be stopping or starting nodes one by one, or a partition has just ended.
    GracePeriod {
        /// End of the grace period.
        #[serde(skip)]
        until: Now,
    },
    /// A node that is down may be about to return as a spare.
    SpareMayReturn {
        /// End of the grace period.
        #[serde(skip)]
        until: Now,
    },
    /// A recovery decides about the validators, and may name any candidate.
    Recovering,
    /// The epoch in force has not finalised a block, so any volume may still be needed.
    FirstBlock,
    /// A zone is under maintenance, and may be switched off at any moment.
    Maintenance,
    /// The store was restored or adopted, or the archive contradicts the site. Only restarts are
    /// permitted. The fence provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Unconfirmed(RegistryFenceReason),
    /// This registry must not act at all. The fence provides the code.
    #[serde(untagged)]
    #[strum(transparent)]
    Fenced(RegistryFenceReason),
}

impl Inhibitor {
    /// Returns whether this inhibitor refuses an operation.
    pub fn refuses(&self, operation: AutomaticOperation) -> bool {
        use AutomaticOperation::*;
        let adds_node = matches!(operation, AddValidator | AddSpare | AddObserver);
        let removes_node = matches!(operation, Remove | RemoveFailed | RemoveSurplus);
        let is_one_of = |refused: &[AutomaticOperation]| refused.contains(&operation);

        match self {
            Self::ShutDown | Self::Fenced(_) => true,
            Self::Unconfirmed(_) => operation != Restart,
            Self::RuntimeDown { .. } => operation != Recover,
            Self::SignerDown { .. } => is_one_of(&[ChangeValidators, Rebalance, Recover]),
            Self::NoRuntime => adds_node || removes_node || is_one_of(&[Restart, Create, Upgrade]),
            Self::Contact { .. } => adds_node || removes_node || is_one_of(&[Create, Rebalance]),
            Self::CannotHeal { .. } | Self::SpawnPause { .. } => adds_node,
            Self::GracePeriod { .. } => {
                is_one_of(&[AddValidator, ChangeValidators, Rebalance, Upgrade])
            }
            Self::SpareMayReturn { .. } => is_one_of(&[AddSpare, Rebalance, RemoveFailed]),
            Self::Recovering => is_one_of(&[
                AddSpare,
                AddObserver,
                ChangeValidators,
                Rebalance,
                Upgrade,
                RemoveSurplus,
            ]),
            Self::Maintenance => is_one_of(&[Rebalance, Upgrade]),
            Self::FirstBlock => removes_node || operation == AddObserver,
        }
    }

    /// Returns when the inhibitor ends, if a timer ends it.
    pub fn expires_at(&self) -> Option<Now> {
        match self {
            Self::SpawnPause { until }
            | Self::GracePeriod { until }
            | Self::SpareMayReturn { until } => Some(*until),
            _ => None,
        }
    }

    /// Returns whether the inhibitor arises in normal operation, and needs no repair to end.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Contact { .. }
                | Self::GracePeriod { .. }
                | Self::SpareMayReturn { .. }
                | Self::Recovering
                | Self::FirstBlock
                | Self::Maintenance
        )
    }
}

impl fmt::Display for Inhibitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ShutDown => {
                f.write_str("the chain was shut down; restart the active registry to resume")
            }
            Self::RuntimeDown { fault } => write!(f, "the runtime does not respond: {fault}"),
            Self::SignerDown { fault } => write!(f, "nothing can be signed: {fault}"),
            Self::NoRuntime => f.write_str("this registry does not start nodes"),
            &Self::Contact {
                validators_heard_from: have,
                required_validators: needed,
            } => PlanWaitReason::Contact {
                validators_heard_from: have,
                required_validators: needed,
            }
            .fmt(f),
            Self::CannotHeal { fault } => write!(f, "the runtime cannot start a node: {fault}"),
            Self::SpawnPause { .. } => PlanWaitReason::SpawnPause.fmt(f),
            Self::GracePeriod { .. } => {
                f.write_str("nodes have just stopped or returned, and more may follow")
            }
            Self::SpareMayReturn { .. } => {
                f.write_str("a node that is down may still return as a spare")
            }
            Self::Recovering => f.write_str("a lost quorum is being recovered"),
            Self::Maintenance => f.write_str("a zone is under maintenance"),
            Self::FirstBlock => f.write_str("no block of the current epoch has been reported yet"),
            Self::Unconfirmed(fence) | Self::Fenced(fence) => fence.fmt(f),
        }
    }
}

/// The inhibitors that hold at one moment.
#[derive(Clone, Debug)]
pub struct OperationPermits(Vec<Inhibitor>);

impl OperationPermits {
    /// Collects the observed inhibitors that have not expired, and those that follow from the rest
    /// of the state.
    pub fn of(desired: &DesiredCluster, observed: &ObservedCluster, now: Now) -> Self {
        let mut inhibitors = Vec::new();
        if desired.is_shut_down {
            inhibitors.push(Inhibitor::ShutDown);
        }
        if !observed.runtime_starts_nodes {
            inhibitors.push(Inhibitor::NoRuntime);
        }

        let is_unexpired = |inhibitor: &&Inhibitor| {
            inhibitor
                .expires_at()
                .is_none_or(|expires_at| now < expires_at)
        };
        inhibitors.extend(observed.inhibitors.iter().filter(is_unexpired).cloned());

        if observed.recovery.is_some() {
            inhibitors.push(Inhibitor::Recovering);
        }
        if observed.zone_cordon.is_some() {
            inhibitors.push(Inhibitor::Maintenance);
        }

        // A registry that is cut off from all validators is fenced (forbidden to act). Give that
        // reason only if it is not fenced for another.
        let mut permits = Self(inhibitors);
        if permits.fence().is_none() && observed.is_registry_isolated(now) {
            permits
                .0
                .push(Inhibitor::Fenced(RegistryFenceReason::CutOff));
        }
        permits
    }

    /// Returns all inhibitors.
    pub fn inhibitors(&self) -> &[Inhibitor] {
        &self.0
    }

    /// Returns the reason why the registry must not change the validators at all, if there is one.
    pub fn fence(&self) -> Option<&RegistryFenceReason> {
        self.0.iter().find_map(|inhibitor| match inhibitor {
            Inhibitor::Unconfirmed(fence) | Inhibitor::Fenced(fence) => Some(fence),
            _ => None,
        })
    }

    /// Returns an inhibitor that refuses an operation, preferring a lasting one to a transient one.
    pub fn refusal(&self, operation: AutomaticOperation) -> Option<&Inhibitor> {
        self.0
            .iter()
            .filter(|inhibitor| inhibitor.refuses(operation))
            .min_by_key(|inhibitor| inhibitor.is_transient())
    }

    /// Returns why an operation will still be refused once the transient inhibitors have ended.
    pub fn lasting_refusal(&self, operation: AutomaticOperation) -> Option<&Inhibitor> {
        self.refusal(operation)
            .filter(|inhibitor| !inhibitor.is_transient())
    }

    /// Returns whether an operation is permitted now.
    pub fn allows(&self, operation: AutomaticOperation) -> bool {
        self.refusal(operation).is_none()
    }
}
