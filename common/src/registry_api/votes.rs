//! Received votes: the reports of the nodes, and the symptom of a member whose votes do not arrive.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    crypto::PublicKey,
    ids::{Height, NodeId},
};

/// A validator is silent when votes of others have arrived for this time without one of its own. Shorter than the 10
/// s within which the silence must be shown, by the time that a report and a check take; longer than a restart of the
/// validator's network.
pub const SILENT_AFTER: Duration = Duration::from_secs(8);
/// A silent validator also is this many decided heights behind with its votes: on an idle chain two empty blocks.
pub const SILENT_HEIGHTS: u64 = 2;

/// Votes that a node has received of one validator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VoteReport {
    /// The validator.
    pub validator: PublicKey,
    /// Highest height with a vote of the validator, for a block or for nil, received directly or relayed.
    pub height: Height,
    /// Age of the validator's last vote, or time since the node started to watch if there was none since.
    pub age_ms: u64,
    /// For how long votes of others have arrived for greater heights and none of this validator; absent while it
    /// keeps up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_ms: Option<u64>,
}

impl VoteReport {
    /// Returns whether the reporter, whose head is given, considers the validator silent.
    pub fn is_silent(&self, head: Height) -> bool {
        let long = |ms| Duration::from_millis(ms) >= SILENT_AFTER;
        let above = head.0.checked_sub(self.height.0);
        self.missing_ms.is_some_and(long) && above.is_some_and(|above| above >= SILENT_HEIGHTS)
    }
}

/// How far a validator is from a node, and how late its votes are there. What is not measured yet is absent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LatencyReport {
    /// The validator.
    pub validator: PublicKey,
    /// Round trip, microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<u64>,
    /// Time between the proposals of the last leader and the validator's prevotes, as they arrive at the node,
    /// microseconds: the median.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vote_us: Option<u64>,
}

/// Proposals of one validator that a node could not vote for, since the node's process started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProposalFaultReport {
    /// The proposer.
    pub validator: PublicKey,
    /// Blocks that were not valid.
    pub invalid: u64,
    /// Blocks whose execution did not end within their round.
    pub not_in_time: u64,
    /// Blocks that the proposer signed and whose contents did not arrive within their round.
    #[serde(default)]
    pub withheld: u64,
}

/// Faults in one node's proposals that the others report. They are no proof: a reporter may lie, and a slow reporter
/// considers others slow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProposalFaults {
    /// Invalid blocks, by the reporter with the highest count.
    pub invalid: u64,
    /// Blocks whose execution did not end within their round, by the reporter with the highest count.
    pub not_in_time: u64,
    /// Signed blocks whose contents did not arrive within their round, by the reporter with the highest count.
    #[serde(default)]
    pub withheld: u64,
    /// Validators that report any fault.
    pub reporters: Vec<NodeId>,
}

impl fmt::Display for ProposalFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reporters: Vec<&str> = self.reporters.iter().map(NodeId::as_str).collect();
        write!(
            f,
            "proposed {} invalid blocks, {} that were not executed in time and {} whose contents did not \
             arrive, reported by {}",
            self.invalid,
            self.not_in_time,
            self.withheld,
            reporters.join(", ")
        )
    }
}

/// Fault of a node that reports in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SymptomCode {
    /// The node is a validator, and its votes do not reach the others.
    NotVoting,
    /// The node signed two conflicting messages, which is proven.
    Equivocating,
}

impl SymptomCode {
    /// Returns the stable code, as in JSON.
    pub const fn code(self) -> &'static str {
        match self {
            Self::NotVoting => "not_voting",
            Self::Equivocating => "equivocating",
        }
    }
}

impl fmt::Display for SymptomCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotVoting => "not voting",
            Self::Equivocating => "equivocating",
        })
    }
}

/// Fault of a node that reports in time, and the evidence for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Symptom {
    /// Code of the fault.
    pub code: SymptomCode,
    /// The fault as text.
    #[serde(deserialize_with = "crate::text::read")]
    pub text: String,
    /// Height of the last vote that any of the reporters received, or of the conflicting messages.
    pub height: Height,
    /// Age of that vote, or time since the conflict was reported.
    pub age_ms: u64,
    /// Members that report the fault.
    pub reporters: Vec<NodeId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_takes_time_and_decided_heights() {
        let table = [
            (None, 10, 1_000, false),
            (Some(7_999), 10, 1_000, false),
            (Some(8_000), 10, 11, false),
            (Some(8_000), 10, 12, true),
            (Some(u64::MAX), u64::MAX, u64::MAX, false),
            // The validator is ahead of the reporter.
            (Some(9_000), 12, 10, false),
        ];
        for (missing_ms, height, head, silent) in table {
            let report = VoteReport {
                validator: PublicKey([1; 32]),
                height: Height(height),
                age_ms: 60_000,
                missing_ms,
            };
            assert_eq!(report.is_silent(Height(head)), silent, "{report:?}, {head}");
        }
    }

    #[test]
    fn codes_are_those_of_json() {
        for code in [SymptomCode::NotVoting, SymptomCode::Equivocating] {
            assert_eq!(serde_json::to_value(code).unwrap(), code.code());
        }
    }
}
