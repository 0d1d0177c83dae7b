use super::*;

pub(crate) fn holds() -> Vec<Notice> {
    notices([
        UpgradeWaitReason::UpgradeTurn { node: node(4) },
        UpgradeWaitReason::UpgradeNeedsValidator {
            node: node(4),
            validator: node(2),
        },
        UpgradeWaitReason::UpgradeNeedsCalm { node: node(4) },
        UpgradeWaitReason::UpgradeNeedsBlocks,
        UpgradeWaitReason::UpgradeStopsChain {
            node: node(3),
            lack: QuorumShortfall::Restart {
                voting_during_restart: 2,
                validator_count: 3,
                quorum: 3,
            },
        },
    ])
}

pub(crate) fn upgrade_events() -> Vec<Notice> {
    let release = || "axolotl-node:2".to_owned();
    notices([
        UpgradeEvent::UpgradeStarted {
            release: release(),
            nodes: 4,
        },
        UpgradeEvent::UpgradeRestarts { node: node(4) },
        UpgradeEvent::NodeUpgraded { node: node(4) },
        UpgradeEvent::UpgradeFailed {
            node: node(4),
            why: Setback::ReleaseHangs { seconds: 60 },
        },
        UpgradeEvent::UpgradeHalted {
            node: node(4),
            why: Setback::DataConverted { found: 2, known: 1 },
        },
        UpgradeEvent::UpgradePaused,
        UpgradeEvent::UpgradeResumed,
        UpgradeEvent::UpgradeAborted,
        UpgradeEvent::UpgradeCompleted { release: release() },
        UpgradeEvent::UpgradeRolledBack,
    ])
}

pub(crate) fn setbacks() -> Vec<Notice> {
    notices([
        Setback::ReleaseCrashed {
            how: CrashCause::ExitCode { status: 1 },
        },
        Setback::ReleaseHangs { seconds: 60 },
        Setback::ReleaseNotVoting { seconds: 60 },
        Setback::ReleaseIncompatible,
        Setback::AnotherFailed { validator: node(2) },
        Setback::DataConverted { found: 2, known: 1 },
        Setback::ForkActivated {
            fork: Fork::OSAKA,
            known: Fork::PRAGUE,
        },
        Setback::ParamsChanged,
    ])
}
