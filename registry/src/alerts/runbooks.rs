//! The section of the manual for each alert.

use super::book::{Alert, Severity};

const PAGE: &str = "docs/runbooks.md";

/// Its sections, without their prefix, and the codes that each names.
const SECTIONS: &[(&str, &[&str])] = &[
    ("NoFailureTolerated", &["margin_used_up"]),
    ("QuorumLost", &["quorum_lost", "record_signed"]),
    ("ChainHalted", &["halted"]),
    (
        "NodeNotReplaced",
        &[
            "node_failed",
            "zone_failed",
            "node_unreachable",
            "node_unfit",
            "not_voting",
        ],
    ),
    ("CrashLoop", &["exited"]),
    (
        "RegistryFenced",
        &[
            "cut_off",
            "refused",
            "old_store",
            "foreign_genesis",
            "old_copy",
            "forked",
        ],
    ),
    ("StoreUnavailable", &["store_unavailable"]),
    ("NoStandbyRegistry", &["no_standby"]),
    (
        "HealingBlocked",
        &[
            "healing_blocked",
            "take_over_needed",
            "same_symptom",
            "seat_waits",
            "no_lease",
            "approve_again",
        ],
    ),
    ("ZoneAtRisk", &["zone_at_risk"]),
    ("MaintenanceExpired", &["maintenance_expired"]),
    ("StoreDegraded", &["store_degraded"]),
    ("CannotHeal", &["cannot_heal"]),
    ("DataLost", &["data_lost"]),
    (
        "DiskDamaged",
        &[
            "blocks_repaired",
            "blocks_damaged",
            "store_lost_writes",
            "conflicting_blocks",
        ],
    ),
    ("HeadInFuture", &["head_in_future"]),
    ("OrphanedData", &["orphaned_data"]),
    ("DiskFullWithinADay", &["disk_nearly_full"]),
    (
        "DiskFullWithinAWeek",
        &[
            "disk_fills_up",
            "volume_not_expanded",
            "full_copies_missing",
            "over_budget",
        ],
    ),
    ("BackupOverdue", &["backup_overdue", "backup_fills_up"]),
    ("BackupFailed", &["backup_failed"]),
    ("BackupLagging", &["backup_lagging"]),
    ("MisbehavingValidator", &["equivocating"]),
    ("CertificateExpiresSoon", &["certificate_expiring"]),
    ("SparesMissing", &["spares_missing"]),
];

fn section(code: &str) -> Option<&'static str> {
    SECTIONS
        .iter()
        .find_map(|(name, codes)| codes.contains(&code).then_some(*name))
}

/// Returns the link, in the form that the Prometheus rules use.
pub(super) fn link(alert: &Alert) -> String {
    let name = match section(&alert.code) {
        Some(name) => name,
        None if alert.severity == Severity::Info => return "docs/codes.md".to_owned(),
        // What is left are the errors of runtimes and of `AUTHORITY_COMMAND`.
        None => "RuntimeUnreachable",
    };
    format!("{PAGE}#axolotl{}", name.to_lowercase())
}

#[cfg(test)]
mod tests {
    use axolotl_registry_core::{BackupWarning, DiskWarning, Warning, reason::Fence};
    use strum::VariantNames;

    use super::{super::book::severity_of_warning, *};

    #[test]
    fn every_alert_leads_to_a_section_that_names_its_code() {
        let manual = std::fs::read_to_string("../docs/runbooks.md").unwrap();
        for (name, codes) in SECTIONS {
            let text = manual
                .split("\n## Axolotl")
                .find(|text| text.lines().next() == Some(name))
                .expect(name);
            for code in *codes {
                assert!(text.contains(&format!("`{code}`")), "{name} lacks {code}");
            }
        }
        for code in [
            Warning::VARIANTS,
            DiskWarning::VARIANTS,
            BackupWarning::VARIANTS,
            Fence::VARIANTS,
        ]
        .concat()
        {
            let pages = severity_of_warning(code) > Severity::Info && code != "alerts_undelivered";
            assert!(!pages || section(code).is_some(), "{code} has no runbook");
        }
    }
}
