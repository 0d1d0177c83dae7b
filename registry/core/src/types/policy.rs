//! How a condition is declared. Each enum of conditions declares its own, beside their texts.

use axolotl_common::registry_api::{CheckLevel, Coded, Notice, Severity};

/// After a start, it takes some heartbeats until validators count as healthy.
const DEFAULT_DELAY_S: u64 = 20;

/// What follows from a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// How much a person is needed.
    pub severity: Severity,
    /// How long it must last before it alerts.
    pub delay_s: u64,
    /// The weakest check that it fails.
    pub fails: Option<CheckLevel>,
    /// Its Prometheus alert, which is also its section of the runbooks.
    pub alert: Option<&'static str>,
}

impl Policy {
    /// An operator has chosen it, or need only know of it.
    pub(crate) const INFO: Self = Self {
        severity: Severity::Info,
        delay_s: DEFAULT_DELAY_S,
        fails: None,
        alert: None,
    };

    pub(crate) const fn warning(alert: &'static str) -> Self {
        Self {
            severity: Severity::Warning,
            alert: Some(alert),
            ..Self::INFO
        }
    }

    /// What pages a person also fails the check.
    pub(crate) const fn critical(alert: &'static str) -> Self {
        Self {
            severity: Severity::Critical,
            ..Self::warning(alert).fails_check()
        }
    }

    pub(crate) const fn after(self, delay_s: u64) -> Self {
        Self { delay_s, ..self }
    }

    pub(crate) const fn fails_check(self) -> Self {
        Self {
            fails: Some(CheckLevel::Check),
            ..self
        }
    }

    pub(crate) const fn fails_strict(self) -> Self {
        Self {
            fails: Some(CheckLevel::Strict),
            ..self
        }
    }

    /// Declares this policy for the code of `sample`.
    pub(crate) fn of(self, sample: &impl Coded) -> Declaration {
        Declaration {
            sample: sample.into(),
            policy: self,
        }
    }
}

/// An entry of the [catalogue](crate::features::health::conditions).
#[derive(Clone, Debug)]
pub struct Declaration {
    /// The code, with the data and text that the reference shows.
    pub sample: Notice,
    /// What follows from it.
    pub policy: Policy,
}
