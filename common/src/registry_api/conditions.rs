//! Conditions in `GET /status`: what is wrong, and who must know.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::Notice;
use crate::NodeId;

/// How much a person is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Good to know.
    Info,
    /// The network heals by itself, or one more failure would do harm.
    Warning,
    /// Only a person can help, or clients are affected.
    Critical,
}

impl Severity {
    /// Returns the name in JSON and in metrics.
    pub fn code(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// A form of `axolotl status --check`. The strict one includes the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum CheckLevel {
    /// The chain serves clients, and heals.
    Check,
    /// It is also ready for the next failure.
    Strict,
}

/// Something that is wrong now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealthCondition {
    /// Stable name for programs.
    #[serde(deserialize_with = "crate::text::read")]
    pub code: String,
    /// The same as text, for people.
    #[serde(deserialize_with = "crate::text::read")]
    pub message: String,
    /// Data of the code.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::json::data"
    )]
    #[schema(value_type = Option<Object>)]
    pub data: Option<Value>,
    /// The node that it concerns, if it is raised for each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// It is `info`, whatever the code, while the registry is mending it or another condition names its cause.
    pub severity: Severity,
    /// How long it must last before it alerts. Checks fail at once.
    pub delay_s: u64,
    /// The weakest check that it fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fails: Option<CheckLevel>,
    /// Its Prometheus alert, and its section of docs/runbooks.md.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert: Option<String>,
}

impl HealthCondition {
    /// Returns its code, text and data.
    pub fn notice(&self) -> Notice {
        Notice {
            code: self.code.clone(),
            message: self.message.clone(),
            data: self.data.clone(),
        }
    }

    /// Whether it fails this check.
    pub fn fails(&self, check: CheckLevel) -> bool {
        self.fails.is_some_and(|weakest| weakest <= check)
    }

    /// Keeps it from alerting, if `is_explained`. It still fails its check.
    #[must_use]
    pub fn quiet_if(mut self, is_explained: bool) -> Self {
        if is_explained {
            self.severity = Severity::Info;
        }
        self
    }
}
