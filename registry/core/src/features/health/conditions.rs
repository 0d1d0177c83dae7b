//! The catalogue of conditions, and which of them hold (decision 72).
//!
//! `axolotl status --check`, the dashboard, the webhook and the metric all read the result of [`evaluate`]. It depends on the status
//! alone, so a command can also judge a registry of an earlier release.

mod faults;
mod margin;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::LazyLock};

use axolotl_common::registry_api::{HealthCondition, Notice, Severity, StatusResponse};

use super::warnings::Warning;
use crate::{
    features::{
        backups::BackupWarning,
        history::{disks::DiskWarning, warnings::HistoryWarning},
    },
    types::{
        plan::PlanWaitReason,
        platform::Platform,
        policy::{AlertPolicy, HealthConditionDeclaration},
        reason::RegistryFenceReason,
    },
};

pub use self::{
    faults::ChainFault,
    margin::{QuorumMargin, has_target_nodes, planned_absences},
};

/// The policy for errors of runtimes and of `AUTHORITY_COMMAND`, whose codes the core does not know.
pub const UNDECLARED: AlertPolicy =
    AlertPolicy::critical("AxolotlRuntimeUnreachable").with_delay_s(60);

/// Returns every condition of the registry, with the advice for a platform. Nodes add
/// [their own](axolotl_common::health::node::NodeFault::declarations).
pub fn catalogue(platform: Platform) -> Vec<HealthConditionDeclaration> {
    [
        ChainFault::declarations(),
        RegistryFenceReason::declarations(platform),
        PlanWaitReason::declarations(),
        Warning::declarations(platform),
        DiskWarning::declarations(),
        HistoryWarning::declarations(),
        BackupWarning::declarations(),
    ]
    .concat()
}

/// Returns what follows from a code, if it is declared.
pub fn policy(code: &str) -> Option<AlertPolicy> {
    static POLICIES: LazyLock<BTreeMap<String, AlertPolicy>> = LazyLock::new(|| {
        let all = catalogue(Platform::default()).into_iter();
        all.map(|one| (one.example_notice.code, one.policy))
            .collect()
    });
    POLICIES.get(code).copied()
}

/// Returns what follows from an event, which has no duration.
pub fn event_policy(code: &str) -> AlertPolicy {
    match code {
        "exited" => AlertPolicy::warning("AxolotlCrashLoop"),
        // The halt has its own alert, so only the result of a recovery is news.
        "record_signed" => AlertPolicy::warning("AxolotlQuorumLost"),
        _ => AlertPolicy::INFO,
    }
}

/// Returns a notice as a condition.
pub fn raise(notice: impl Into<Notice>) -> HealthCondition {
    let notice = notice.into();
    policy(&notice.code).unwrap_or(UNDECLARED).raise(notice)
}

/// Returns the conditions that a registry reports, or would report if it were of this release.
pub fn of(status: &StatusResponse) -> Vec<HealthCondition> {
    status
        .health_conditions
        .clone()
        .unwrap_or_else(|| evaluate(status))
}

/// Returns the conditions that hold, those of the whole chain first.
pub fn evaluate(status: &StatusResponse) -> Vec<HealthCondition> {
    let mut found = faults::of_chain(status);
    found.extend(status.warnings.iter().filter_map(of_warning));
    for why in &status.healing_readiness.healing_blocked_by {
        let has_alert = found
            .iter()
            .any(|one| one.code == why.code && one.severity > Severity::Info);
        let blocked = raise(&ChainFault::HealingBlocked { why: why.clone() });
        // These causes have their own alert under the code of their error.
        let is_fault = why
            .field("fault")
            .is_some_and(|fault| found.iter().any(|one| fault["code"] == one.code));
        found.push(blocked.quiet_if(has_alert || is_fault));
    }
    found.extend(faults::of_nodes(status));
    found
}

fn of_warning(warning: &Notice) -> Option<HealthCondition> {
    let mut condition = raise(warning.clone());
    match warning.code.as_str() {
        // Three zones cannot avoid a full one.
        "full_zone" if warning.field("loss").is_none_or(|loss| loss != "stop") => return None,
        // Each seat waits for another owner.
        "seat_waits" => {
            condition.node = warning
                .field("node")
                .and_then(|node| node.as_str()?.parse().ok());
        }
        _ => {}
    }
    Some(condition)
}
