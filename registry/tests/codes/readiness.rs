//! Samples of what readiness says.

use std::time::Duration;

use axolotl_registry_core::{kernel::planner::permits::Inhibitor, types::remedy::HaltRemedy};

use super::*;

pub(super) fn inhibitors() -> Table {
    let (fault, until) = (|text| Notice::new("failed", text), Duration::ZERO);
    let samples = notices([
        Inhibitor::ShutDown,
        Inhibitor::RuntimeDown {
            fault: fault("connection refused"),
        },
        Inhibitor::SignerDown {
            fault: fault("AUTHORITY_COMMAND timed out"),
        },
        Inhibitor::NoRuntime,
        Inhibitor::Contact {
            validators_heard_from: 1,
            required_validators: 2,
        },
        Inhibitor::CannotHeal {
            fault: fault("no such image"),
        },
        Inhibitor::SpawnPause { until },
        Inhibitor::GracePeriod { until },
        Inhibitor::SpareMayReturn { until },
        Inhibitor::Recovering,
        Inhibitor::FirstBlock,
        Inhibitor::Maintenance,
    ]);
    let about = "`readiness.refused` and `readiness.blocked` in `GET /status`, beside what keeps the registry from doing its job.";
    Table {
        others: &["unconfirmed", "fenced"],
        ..table(
            "Why an operation is refused",
            about,
            Inhibitor::VARIANTS,
            samples,
        )
    }
}

pub(super) fn risks() -> Table {
    let samples = notices([
        HealingRisk::SeatsUnfilled { seats: 1 },
        HealingRisk::RegistryLost,
        HealingRisk::StoreQuorumLost,
        HealingRisk::RegistryZoneUnknown,
        HealingRisk::StoreZoneUnknown,
        HealingRisk::FullCopiesLost,
    ]);
    let about = "`reasons` of a zone and of `readiness.losses` in `GET /status`, beside refusals and the summaries of a recovery.";
    Table {
        others: &["refused", "recovery"],
        ..table(
            "What a failure would lack",
            about,
            HealingRisk::VARIANTS,
            samples,
        )
    }
}

pub(super) fn remedies() -> Table {
    let nodes = || vec![super::node(3), super::node(4)];
    let samples = notices([
        HaltRemedy::SwitchOn {
            zones: ["m1", "m3"].map(|zone| zone.parse().unwrap()).into(),
            any_one_zone_suffices: true,
        },
        HaltRemedy::RestartNodes { nodes: nodes() },
        HaltRemedy::StartNodes { nodes: nodes() },
        HaltRemedy::FreeSpace {
            zones_or_node_labels: vec!["m2".to_owned()],
        },
        HaltRemedy::CheckDisks { nodes: nodes() },
        HaltRemedy::ChangeRelease { nodes: nodes() },
        HaltRemedy::AwaitNodes { nodes: nodes() },
        HaltRemedy::CheckNetwork,
    ]);
    let about = "`readiness.halted.advice` in `GET /status`, beside the advice of a recovery and the reasons for a refused operation.";
    table(
        "What to do about a halt",
        about,
        HaltRemedy::VARIANTS,
        samples,
    )
}
