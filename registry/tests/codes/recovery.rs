use super::*;

pub(crate) fn milestones() -> Vec<Notice> {
    let (epoch, key) = (Epoch(1), PublicKey([7; 32]));
    notices([
        Milestone::RecordAdopted { epoch },
        Milestone::Healed { epoch },
        Milestone::Over { epoch },
        Milestone::BallotOpened {
            ballot: ballot(),
            epoch,
            why: Opening::QuorumLost,
        },
        Milestone::Renumbered,
        Milestone::QuorumReturned,
        Milestone::SealFound,
        Milestone::SealOrdered(Arithmetic {
            epoch,
            validators: 4,
            quorum: 3,
            survivors: 2,
            shared: 1,
            margin: 0,
            new_validators: 4,
            new_voting: 4,
            new_quorum: 3,
        }),
        Milestone::Continued,
        Milestone::GivenUp {
            unsealed: 3,
            quorum: 3,
        },
        Milestone::TakenOver { sealed: false },
        Milestone::NodeSealed {
            node: Some(node(1)),
            key,
            epoch,
            height: Height(90),
        },
        Milestone::RecordSigned(staging()),
        Milestone::TakeOverGranted {
            answering: 3,
            validators: 4,
        },
        Milestone::SurvivorsTrusted {
            survivors: 2,
            needed: 2,
        },
        Milestone::LossAccepted {
            survivors: 1,
            validators: 4,
            needed: 2,
            contested: false,
        },
    ])
}

pub(crate) fn summaries() -> Vec<Notice> {
    let objection = |node, why| Objection { node, why };
    notices([
        Summary::AwaitingHeartbeats,
        Summary::QuorumMissing,
        Summary::NoBlocks,
        Summary::UnknownBallot {
            node: node(1),
            ballot: ballot(),
        },
        Summary::Unmet {
            met: 2,
            validators: 4,
            needed: 3,
        },
        Summary::NewerStore { ballot: ballot() },
        Summary::NobodyAnswers,
        Summary::UnfitDisks {
            nodes: vec![node(1), node(2)],
            certified: Some(Height(25)),
        },
        Summary::TooFew {
            missing: 1,
            absent: vec![node(2), node(3), node(4)],
        },
        Summary::CountingUnsealed {
            unsealed: 2,
            validators: 4,
        },
        Summary::TakingOver {
            epoch: Epoch(1),
            met: 2,
            validators: 4,
            needed: 3,
        },
        Summary::SealsMissing { missing: 1 },
        Summary::Lacking {
            lack: Lack::Replacements { missing: 2 },
            vetoes: vec![objection(
                node(1),
                Notice::new(
                    "veto_settling",
                    "this node started 3.0 s ago, less than 10 s",
                ),
            )],
        },
        Summary::Staging {
            staging: staging(),
            refusals: vec![objection(
                node(5),
                Notice::new("behind", "its base is block 90, the head is block 80"),
            )],
        },
        Summary::RecordSigned { epoch: Epoch(2) },
    ])
}

pub(crate) fn lacks() -> Vec<Notice> {
    notices([
        Lack::from(RecoveryObstacle::NoStatements),
        Lack::FinalBlocks {
            certified: Height(25),
            base: Height(5),
        },
        Lack::EpochUnsealed { epoch: Epoch(2) },
        Lack::UnknownRecord {
            node: node(3),
            epoch: Epoch(2),
        },
        Lack::Margin {
            survivors: 2,
            validators: 4,
            margin: 0,
            needed: 1,
        },
        Lack::Acknowledgements {
            reachable: 1,
            needed: 2,
        },
        Lack::Voting {
            voting: 2,
            validators: 4,
            quorum: 3,
        },
        Lack::Replacements { missing: 2 },
        Lack::RecordSize { bytes: 1 << 20 },
        Lack::Draft {
            why: Notice::new("no_handover", "not a recovery record: no handover"),
        },
    ])
}
