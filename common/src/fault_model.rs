//! How far a recovery trusts the survivors of a lost quorum, and the registry that leads it.

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::quorum::QuorumRule;

/// The faults that a recovery tolerates. A registry applies the model in its `RECOVERY_TRUST`
/// setting. Validators enforce the model in the owners' [`OwnersCharter`](crate::owners::Charter).
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    ToSchema,
    strum::Display,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum FaultModel {
    /// Survivors may crash and restart, but do not lie.
    #[default]
    Crash,
    /// As many survivors may lie as the chain tolerates.
    Byzantine,
}

impl FaultModel {
    /// Each model with its name.
    pub const NAMES: &[(&str, Self)] = &[("crash", Self::Crash), ("byzantine", Self::Byzantine)];

    /// The model of owners who name none. The [`Default`] is that of a chain without a charter.
    pub const FOR_OWNERS: Self = Self::Byzantine;

    /// Returns how many survivors of `n` validators may lie.
    pub fn tolerated_liars(self, rule: QuorumRule, n: usize) -> usize {
        match self {
            Self::Crash => 0,
            Self::Byzantine => rule.byzantine_faults(n),
        }
    }

    /// Returns how many survivors an honest registry requires: enough to share an honest validator
    /// with every quorum.
    pub fn required_survivors(self, rule: QuorumRule, n: usize) -> usize {
        n + 1 - rule.quorum(n) + self.tolerated_liars(rule, n)
    }

    /// Returns how many survivors the validators require, since they may not trust the registry.
    ///
    /// Under `byzantine`, any two groups of that size must also share an honest validator.
    /// Otherwise a registry could recover both sides of a partition.
    pub fn enforced_survivors(self, rule: QuorumRule, n: usize) -> usize {
        let survivors = self.required_survivors(rule, n);
        match self {
            Self::Crash => survivors,
            Self::Byzantine => survivors.max(n.midpoint(self.tolerated_liars(rule, n)) + 1),
        }
    }

    /// Returns a warning if validators that enforce `byzantine` need a whole quorum of survivors.
    pub fn warning(self, rule: QuorumRule, n: usize) -> Option<String> {
        let needed = self.enforced_survivors(rule, n);
        let quorum = rule.quorum(n);
        (self == Self::Byzantine && needed >= quorum).then(|| {
            format!(
                "under the byzantine fault model, {n} validators never recover automatically: a recovery needs {needed} \
                 survivors, and the quorum is {quorum}. After a lost quorum, validators must return or the owners must accept data loss"
            )
        })
    }
}

#[cfg(test)]
mod tests;
