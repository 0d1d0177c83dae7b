use super::*;

pub(crate) fn milestones() -> Vec<Notice> {
    let (epoch, key) = (Epoch(1), PublicKey([7; 32]));
    notices([
        RecoveryMilestone::RecordAdopted { epoch },
        RecoveryMilestone::Healed { epoch },
        RecoveryMilestone::Completed { epoch },
        RecoveryMilestone::BallotOpened {
            ballot: ballot(),
            epoch,
            why: BallotReason::QuorumLost,
        },
        RecoveryMilestone::Renumbered,
        RecoveryMilestone::QuorumReturned,
        RecoveryMilestone::SealFound,
        RecoveryMilestone::SealOrdered(RecoveryArithmetic {
            epoch,
            validators: 4,
            quorum: 3,
            survivors: 2,
            min_quorum_overlap: 1,
            margin: 0,
            new_validators: 4,
            new_voting: 4,
            new_quorum: 3,
        }),
        RecoveryMilestone::Continued,
        RecoveryMilestone::GivenUp {
            unsealed: 3,
            quorum: 3,
        },
        RecoveryMilestone::TakenOver { sealed: false },
        RecoveryMilestone::NodeSealed {
            node: Some(node(1)),
            key,
            epoch,
            height: Height(90),
        },
        RecoveryMilestone::RecordSigned(staging()),
        RecoveryMilestone::TakeOverGranted {
            answering: 3,
            validators: 4,
        },
        RecoveryMilestone::SurvivorsTrusted {
            survivors: 2,
            needed: 2,
        },
        RecoveryMilestone::LossAccepted {
            survivors: 1,
            validators: 4,
            needed: 2,
            contested: false,
        },
    ])
}

pub(crate) fn summaries() -> Vec<Notice> {
    let objection = |node, why| NodeObjection { node, why };
    notices([
        RecoverySummary::AwaitingHeartbeats,
        RecoverySummary::QuorumMissing,
        RecoverySummary::NoBlocks,
        RecoverySummary::UnknownBallot {
            node: node(1),
            ballot: ballot(),
        },
        RecoverySummary::Unmet {
            met: 2,
            validators: 4,
            needed: 3,
        },
        RecoverySummary::NewerStore { ballot: ballot() },
        RecoverySummary::NobodyAnswers,
        RecoverySummary::UnfitDisks {
            nodes: vec![node(1), node(2)],
            certified: Some(Height(25)),
        },
        RecoverySummary::TooFew {
            missing: 1,
            absent: vec![node(2), node(3), node(4)],
        },
        RecoverySummary::CountingUnsealed {
            unsealed: 2,
            validators: 4,
        },
        RecoverySummary::TakingOver {
            epoch: Epoch(1),
            met: 2,
            validators: 4,
            needed: 3,
        },
        RecoverySummary::SealsMissing { missing: 1 },
        RecoverySummary::Lacking {
            lack: RecoveryBlocker::Replacements { missing: 2 },
            vetoes: vec![objection(
                node(1),
                Notice::new(
                    "veto_settling",
                    "this node started 3.0 s ago, less than 10 s",
                ),
            )],
        },
        RecoverySummary::Staging {
            staging: staging(),
            refusals: vec![objection(
                node(5),
                Notice::new("behind", "its base is block 90, the head is block 80"),
            )],
        },
        RecoverySummary::RecordSigned { epoch: Epoch(2) },
    ])
}

pub(crate) fn lacks() -> Vec<Notice> {
    notices([
        RecoveryBlocker::from(RecoveryObstacle::NoStatements),
        RecoveryBlocker::FinalBlocks {
            certified: Height(25),
            base: Height(5),
        },
        RecoveryBlocker::EpochUnsealed { epoch: Epoch(2) },
        RecoveryBlocker::UnknownRecord {
            node: node(3),
            epoch: Epoch(2),
        },
        RecoveryBlocker::Margin {
            survivors: 2,
            validators: 4,
            margin: 0,
            needed: 1,
        },
        RecoveryBlocker::Acknowledgements {
            reachable: 1,
            needed: 2,
        },
        RecoveryBlocker::Voting {
            voting: 2,
            validators: 4,
            quorum: 3,
        },
        RecoveryBlocker::Replacements { missing: 2 },
        RecoveryBlocker::RecordSize { bytes: 1 << 20 },
        RecoveryBlocker::Draft {
            why: Notice::new("no_handover", "not a recovery record: no handover"),
        },
    ])
}
