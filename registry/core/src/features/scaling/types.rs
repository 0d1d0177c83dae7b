//! Settings and events of observer scaling.

use std::{fmt, time::Duration};

use axolotl_common::registry_api::EventKind;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

/// Most observers that the settings may allow: as many as a gateway knows beside the validators.
pub const MAX_OBSERVERS: usize = axolotl_common::membership::MAX_MEMBERS;

/// The target load per observer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoadTarget {
    /// Reads per second, including the reads that validators answer.
    ReadsPerSecond(u32),
    /// CPU time, in per cent of one core. Only observers count: the CPU time of other nodes says
    /// nothing about reads.
    CpuPercent(u32),
}

impl LoadTarget {
    fn per_node(self) -> u64 {
        let (Self::ReadsPerSecond(most) | Self::CpuPercent(most)) = self;
        u64::from(most).max(1)
    }

    /// Returns how many observers a load needs. A load of up to half an observer's capacity is left
    /// to the validators.
    pub(crate) fn needed(self, load: u64) -> usize {
        let capacity = self.per_node();
        if load.saturating_mul(2) <= capacity {
            0
        } else {
            usize::try_from(load.div_ceil(capacity)).unwrap_or(usize::MAX)
        }
    }
}

impl fmt::Display for LoadTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReadsPerSecond(most) => write!(f, "{most} reads/s"),
            Self::CpuPercent(most) => write!(f, "{most} % of a core"),
        }
    }
}

/// Settings of observers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObserverRules {
    /// Fewest observers.
    pub min_observers: usize,
    /// Most observers.
    pub max_observers: usize,
    /// The target load per observer. With `None`, observers are not scaled by load.
    pub load_target: Option<LoadTarget>,
    /// Time for which the load must be low before observers are removed.
    pub scale_down_delay: Duration,
}

/// A decision about the number of observers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, IntoStaticStr, VariantNames)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ObserverEvent {
    /// The operator requested a number of observers.
    ObserversRequested {
        /// Observers now.
        have: usize,
        /// The requested minimum.
        requested: usize,
        /// Desired number now.
        wanted: usize,
    },
    /// The load needs a different number of observers.
    ObserversScaled {
        /// Desired number until now.
        before: usize,
        /// Desired number from now on.
        wanted: usize,
        /// The load, in the unit of `target`.
        load: u64,
        /// The target load per observer.
        target: LoadTarget,
    },
}

impl ObserverEvent {
    /// Returns the kind of the event.
    pub fn kind(&self) -> EventKind {
        EventKind::Decision
    }
}

impl fmt::Display for ObserverEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ObserversRequested {
                have,
                requested,
                wanted,
            } => write!(
                f,
                "observer minimum set to {requested}, regardless of load; currently {have}, desired {wanted}"
            ),
            Self::ObserversScaled {
                before,
                wanted,
                load,
                target,
            } => write!(
                f,
                "scaling observers from {before} to {wanted}: the load is {load}, the target per observer is {target}"
            ),
        }
    }
}
