use super::*;

pub(crate) fn milestones() -> Vec<Notice> {
    let (epoch, key) = (Epoch(1), PublicKey([7; 32]));
    notices([
        RecoveryMilestone::RecordAdopted { epoch },
        RecoveryMilestone::Healed {
            epoch_in_force: epoch,
        },
        RecoveryMilestone::Completed {
            epoch_in_force: epoch,
        },
        RecoveryMilestone::BallotOpened {
            ballot: ballot(),
            seal_through_epoch: epoch,
            why: RecoveryBallotReason::QuorumLost,
        },
        RecoveryMilestone::Renumbered,
        RecoveryMilestone::QuorumReturned,
        RecoveryMilestone::SealFound,
        RecoveryMilestone::SealOrdered(RecoveryQuorumCounts {
            replaced_epoch: epoch,
            old_validators: 4,
            old_quorum: 3,
            survivors: 2,
            min_survivors_in_any_quorum: 1,
            tolerated_lying_survivors: 0,
            new_validators: 4,
            new_validators_ready: 4,
            new_quorum: 3,
        }),
        RecoveryMilestone::Continued,
        RecoveryMilestone::GivenUp {
            live_unsealed_validators: 3,
            quorum: 3,
        },
        RecoveryMilestone::TakenOver {
            validators_had_sealed: false,
        },
        RecoveryMilestone::NodeSealed {
            node: Some(node(1)),
            key,
            sealed_through_epoch: epoch,
            head_height: Height(90),
        },
        RecoveryMilestone::RecordSigned(staging()),
        RecoveryMilestone::TakeOverGranted {
            answering: 3,
            validators: 4,
        },
        RecoveryMilestone::SurvivorsTrusted {
            survivors: 2,
            survivors_needed_if_honest: 2,
        },
        RecoveryMilestone::LossAccepted {
            survivors: 1,
            validators: 4,
            survivors_needed_without_loss: 2,
            rival_recovery_possible: false,
        },
    ])
}

pub(crate) fn summaries() -> Vec<Notice> {
    let objection = |node, why| NodeObjection { node, reason: why };
    notices([
        RecoverySummary::AwaitingHeartbeats,
        RecoverySummary::QuorumMissing,
        RecoverySummary::NoBlocks,
        RecoverySummary::UnknownBallot {
            node: node(1),
            ballot: ballot(),
        },
        RecoverySummary::Unmet {
            validators_accepting_registry: 2,
            validators: 4,
            required_acceptances: 3,
        },
        RecoverySummary::NewerStore { ballot: ballot() },
        RecoverySummary::NobodyAnswers,
        RecoverySummary::UnfitDisks {
            nodes: vec![node(1), node(2)],
            highest_certified_height: Some(Height(25)),
        },
        RecoverySummary::TooFew {
            additional_survivors_needed: 1,
            potential_survivors: vec![node(2), node(3), node(4)],
        },
        RecoverySummary::CountingUnsealed {
            unsealed: 2,
            validators: 4,
        },
        RecoverySummary::TakingOver {
            polled_epoch: Epoch(1),
            validators_accepting_registry: 2,
            validators: 4,
            required_acceptances: 3,
        },
        RecoverySummary::SealsMissing { missing: 1 },
        RecoverySummary::Lacking {
            blocker: RecoveryBlocker::Replacements { missing: 2 },
            seal_refusals: vec![objection(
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
            highest_certified_height: Height(25),
            survivors_resume_height: Height(5),
        },
        RecoveryBlocker::EpochUnsealed { epoch: Epoch(2) },
        RecoveryBlocker::UnknownRecord {
            node: node(3),
            epoch: Epoch(2),
        },
        RecoveryBlocker::Margin {
            survivors: 2,
            validators: 4,
            tolerated_lying_survivors: 0,
            required_liar_tolerance: 1,
        },
        RecoveryBlocker::Acknowledgements {
            reachable_sealed_validators: 1,
            required_acknowledgements: 2,
        },
        RecoveryBlocker::Voting {
            new_validators_ready: 2,
            new_validator_count: 4,
            new_quorum: 3,
        },
        RecoveryBlocker::Replacements { missing: 2 },
        RecoveryBlocker::RecordSize { bytes: 1 << 20 },
        RecoveryBlocker::Draft {
            why: Notice::new("no_handover", "not a recovery record: no handover"),
        },
    ])
}
