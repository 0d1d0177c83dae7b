use std::path::PathBuf;

use axolotl_common::{PublicKey, registry_api::OwnerChange};

use super::*;

pub(crate) fn reasons() -> Vec<Notice> {
    let seconds = Some(12);
    let how = CrashCause::ExitCode { status: 1 };
    notices([
        NodeStateReason::DataLost,
        NodeStateReason::Hung,
        NodeStateReason::KeyReplaced { by: node(5) },
        NodeStateReason::Vacant,
        NodeStateReason::RevokedByOwner,
        NodeStateReason::Unregistered,
        NodeStateReason::NotRegisteredYet,
        NodeStateReason::NoHeartbeatYet,
        NodeStateReason::NotSeenSinceStart,
        NodeStateReason::Silent { seconds },
        NodeStateReason::ReachedByPeers { seconds },
        NodeStateReason::Stopped {
            how: DeliberateStop::ByHand,
        },
        NodeStateReason::Stopped {
            how: DeliberateStop::WhileRegistryDown,
        },
        NodeStateReason::Stopped {
            how: DeliberateStop::Removed,
        },
        NodeStateReason::Stopped {
            how: DeliberateStop::Drained,
        },
        NodeStateReason::StoppedByRegistry,
        NodeStateReason::NotStartedYet,
        NodeStateReason::NoContainer,
        NodeStateReason::Exited { how, crashes: 2 },
        NodeStateReason::CrashLoop,
        NodeStateReason::Unfit {
            why: Notice::new("unfit_damaged_log", "the consensus log is damaged"),
        },
        NodeStateReason::VotesMissing,
        NodeStateReason::Equivocated,
        NodeStateReason::NotVotingYet,
        NodeStateReason::Syncing,
        NodeStateReason::Starting,
        NodeStateReason::Restarting,
        NodeStateReason::Upgrading,
        NodeStateReason::Maintenance,
        NodeStateReason::JustCaughtUp,
        NodeStateReason::Behind,
        NodeStateReason::OtherProtocol,
    ])
}

pub(crate) fn crashes() -> Vec<Notice> {
    let status = "Exited (137) 2 minutes ago".to_owned();
    let fault = Notice::new(
        "no_image",
        "starting node5: there is no image axolotl-node:latest",
    );
    notices([
        CrashCause::ExitCode { status: 1 },
        CrashCause::Signal { signal: 9 },
        CrashCause::OutOfMemory,
        CrashCause::ExitStatusUnknown,
        CrashCause::Gone,
        CrashCause::Evicted,
        CrashCause::NeverStarted,
        CrashCause::ExitedUnmonitored { status },
        CrashCause::StartFailed { fault },
    ])
}

pub(crate) fn waiting() -> Vec<Notice> {
    let why = || NodeStateReason::Silent { seconds: Some(12) };
    let (change, voting) = (SeatChange::Leaves { node: node(4) }, 2);
    let lack = QuorumShortfall::RecentlyVoting {
        voting,
        n: 4,
        quorum: 3,
    };
    notices([
        PlanWaitReason::BackOff { node: node(3) },
        PlanWaitReason::Validator {
            node: node(3),
            why: why(),
        },
        PlanWaitReason::Replacement {
            node: node(3),
            why: why(),
        },
        PlanWaitReason::Departure { node: node(3) },
        PlanWaitReason::History { node: node(3) },
        PlanWaitReason::AllStopped,
        PlanWaitReason::Candidate {
            node: node(5),
            why: NodeStateReason::Behind,
        },
        PlanWaitReason::SpareNotReady {
            node: node(5),
            why: NodeStateReason::Syncing,
        },
        PlanWaitReason::SpareSpace { missing: 1 },
        PlanWaitReason::Approval { node: node(7) },
        PlanWaitReason::UnmanagedNodesNeeded { missing: 1 },
        PlanWaitReason::SpawnPause,
        PlanWaitReason::NodeLimit {
            missing: 1,
            living: 10,
            most: 10,
        },
        PlanWaitReason::Confirmation { node: node(3) },
        PlanWaitReason::Contact { have: 0, needed: 2 },
        PlanWaitReason::Recovery(RecoveryProgress {
            phase: axolotl_common::registry_api::RecoveryPhase::Probing,
            summary: (&RecoverySummary::QuorumMissing).into(),
            locked_record_members: Vec::new(),
        }),
        PlanWaitReason::FailedValidatorFirst {
            node: node(3),
            gone: node(4),
        },
        PlanWaitReason::SwapPause {
            node: node(3),
            minutes: 8,
        },
        PlanWaitReason::SeatWaits {
            node: node(2),
            owner: owner(),
        },
        PlanWaitReason::SuccessorVotesLost { node: node(5) },
        PlanWaitReason::Record { epoch: Epoch(2) },
        PlanWaitReason::Quorum { change, lack },
        PlanWaitReason::ScaleUpDeferred { have: 4, wanted: 5 },
    ])
}

pub(crate) fn data_steps() -> Vec<Notice> {
    notices([
        DataStep::KeyDestroyed { node: node(3) },
        DataStep::DataRemoved { node: node(3) },
        DataStep::DataReleased { node: node(3) },
    ])
}

pub(crate) fn kept_for() -> Vec<Notice> {
    notices([
        KeptFor::LastArchive,
        KeptFor::OpenRecovery,
        KeptFor::FirstBlock,
        KeptFor::OpenConflict { node: node(2) },
        KeptFor::FewCopies { have: 1, needed: 2 },
    ])
}

pub(crate) fn lacks_of_quorum() -> Vec<Notice> {
    let (n, quorum) = (4, 3);
    notices([
        QuorumShortfall::NewSet {
            living: 2,
            n,
            quorum,
        },
        QuorumShortfall::Voting {
            voting: 2,
            n,
            quorum,
        },
        QuorumShortfall::RecentlyVoting {
            voting: 2,
            n,
            quorum,
        },
        QuorumShortfall::Restart {
            voting: 2,
            n: 3,
            quorum: 3,
        },
        QuorumShortfall::BelowMinNodes { left: 3, min: 4 },
        QuorumShortfall::Maintenance {
            outside: 2,
            n: 3,
            quorum: 3,
        },
    ])
}

pub(crate) fn changes() -> Vec<Notice> {
    let (node, by) = (node(3), node(5));
    notices([
        SeatChange::Leaves { node: node.clone() },
        SeatChange::Replaced {
            node: node.clone(),
            by: by.clone(),
        },
        SeatChange::Moved {
            node: node.clone(),
            by: by.clone(),
        },
        SeatChange::Evacuated {
            node: node.clone(),
            by: by.clone(),
        },
        SeatChange::Added { node: by },
        SeatChange::Surplus {
            node,
            have: 5,
            wanted: 4,
        },
        SeatChange::Owners {
            change: OwnerChange::Remove { name: owner() },
        },
        SeatChange::Reissued { voided: Epoch(7) },
        SeatChange::Anchor,
        SeatChange::Revocations,
        SeatChange::Renumbered,
        SeatChange::Fork {
            change: ForkChange::Activate(ForkActivation {
                fork: Fork::OSAKA,
                height: Height(120_000),
            }),
        },
        SeatChange::Params {
            change: ParamsChange::Cancel,
        },
    ])
}

pub(crate) fn needs() -> Vec<Notice> {
    notices([
        SpawnReason::Genesis,
        SpawnReason::LockedRecord,
        SpawnReason::Maintenance,
        SpawnReason::Failed {
            node: node(3),
            why: NodeStateReason::CrashLoop,
        },
        SpawnReason::Leaving { node: node(3) },
        SpawnReason::ScaleUp { have: 4, wanted: 5 },
        SpawnReason::Spares { have: 0, wanted: 1 },
        SpawnReason::Observers { have: 1, wanted: 2 },
    ])
}

pub(crate) fn signing_faults() -> Vec<Notice> {
    let program = PathBuf::from("/etc/axolotl/sign");
    notices([
        SigningFault::NotStarted {
            program: program.clone(),
            cause: "Permission denied (os error 13)".to_owned(),
        },
        SigningFault::Silent {
            program: program.clone(),
            seconds: 10,
        },
        SigningFault::Failed {
            program: program.clone(),
            status: "exit status: 255".to_owned(),
            complaint: "ssh: connect to host vault port 22: Connection refused".to_owned(),
        },
        SigningFault::NoSignature {
            program: program.clone(),
            answer: "0x12".to_owned(),
        },
        SigningFault::OtherKey {
            program: program.clone(),
            key: PublicKey([7; 32]),
        },
        SigningFault::Unsteady { program },
    ])
}

pub(crate) fn observer_events() -> Vec<Notice> {
    notices([
        ObserverEvent::ObserversRequested {
            have: 1,
            requested: 2,
            wanted: 2,
        },
        ObserverEvent::ObserversScaled {
            before: 2,
            wanted: 4,
            load: 190,
            target: LoadTarget::ReadsPerSecond(50),
        },
    ])
}

pub(crate) fn forming() -> Vec<Notice> {
    notices([
        GenesisWait::NodesAwaited {
            registered: 3,
            wanted: 4,
            missing: 1,
            started: vec![node(4)],
            unapproved: vec![node(5), node(6)],
        },
        GenesisWait::ChainExists { genesis: genesis() },
    ])
}

pub(crate) fn cluster_events() -> Vec<Notice> {
    let (start, nodes, chain_id) = (2, 4, ChainId(7777));
    let runtime = RuntimeInfo::Process { pid: 4711 };
    let why = NodeStateReason::Silent { seconds: Some(15) };
    let four = || (1..=4).map(node).collect::<Vec<_>>();
    notices([
        ClusterEvent::CannotHeal {
            fault: Notice::new("no_image", "there is no image axolotl-node"),
        },
        ClusterEvent::CanHeal,
        ClusterEvent::BlocksStopped {
            epoch: Epoch(1),
            height: Height(120),
            seconds: 20,
        },
        ClusterEvent::BlocksResumed {
            height: Height(121),
            seconds: 34,
        },
        ClusterEvent::DataLost {
            node: NodeId::numbered(3),
        },
        ClusterEvent::StartRequested {
            node: NodeId::numbered(3),
        },
        ClusterEvent::Started {
            start,
            chain_id,
            nodes,
        },
        ClusterEvent::StartedForming {
            start,
            wanted: 4,
            nodes,
        },
        ClusterEvent::StartedWithoutStore {
            start,
            genesis: genesis(),
        },
        ClusterEvent::StoreLost {
            peer_id: "12D3KooW…".to_owned(),
            genesis: genesis(),
        },
        ClusterEvent::RuntimeFailed {
            fault: Notice::new("engine_silent", "the Docker engine does not answer"),
        },
        ClusterEvent::RuntimeReturned,
        ClusterEvent::Registered {
            node: node(5),
            incarnation: 1,
            label_origin: LabelOrigin::Assigned { label: node(5) },
        },
        ClusterEvent::GenesisFormed {
            chain_id,
            genesis: genesis(),
            validators: four(),
        },
        ClusterEvent::Healthy { node: node(3) },
        ClusterEvent::Failed {
            node: node(3),
            why: why.clone(),
        },
        ClusterEvent::Unreachable { node: node(3), why },
        ClusterEvent::NotVoting {
            node: node(3),
            symptom: Symptom {
                code: SymptomCode::NotVoting,
                text: "its votes have not reached node1, node2 for 9 s".to_owned(),
                height: Height(90),
                age_ms: 9_000,
                reporters: vec![node(1), node(2)],
            },
        },
        ClusterEvent::Equivocated {
            node: node(3),
            symptom: Symptom {
                code: SymptomCode::Equivocating,
                text: "it signed two different prevotes at height 90, round 0".to_owned(),
                height: Height(90),
                age_ms: 0,
                reporters: vec![node(1)],
            },
        },
        ClusterEvent::VotesAgain { node: node(3) },
        ClusterEvent::IncidentDetected {
            node: Some(node(3)),
            cause: (&ClusterEvent::DataLost { node: node(3) }).into(),
        },
        ClusterEvent::CaughtUp { node: node(5) },
        ClusterEvent::StartedVoting { node: node(5) },
        ClusterEvent::IncidentMeasured {
            incident: 12,
            longest_wait_ms: Some(180),
        },
        ClusterEvent::Leads { node: node(3) },
        ClusterEvent::NodeAdded {
            node: node(5),
            why: SpawnReason::ScaleUp { have: 4, wanted: 5 },
        },
        ClusterEvent::Spawned {
            node: node(5),
            runtime: runtime.clone(),
        },
        ClusterEvent::Restarted {
            node: node(3),
            runtime: runtime.clone(),
        },
        ClusterEvent::StartedByHand {
            node: node(3),
            runtime,
        },
        ClusterEvent::Exited {
            node: node(3),
            how: CrashCause::Signal { signal: 9 },
            wait_ms: 250,
            crashes: 1,
        },
        ClusterEvent::Stopped {
            node: node(3),
            how: DeliberateStop::ByHand,
        },
        ClusterEvent::StoppedByRegistry { node: node(3) },
        ClusterEvent::TakenOut { node: node(3) },
        ClusterEvent::RemovalDecided {
            node: node(5),
            why: RemovalReason::Surplus,
        },
        ClusterEvent::Removed { node: node(5) },
        ClusterEvent::EpochSigned {
            epoch: Epoch(2),
            why: SeatChange::Added { node: node(5) },
        },
        ClusterEvent::EpochInForce {
            epoch: Epoch(2),
            validators: four(),
            quorum: 3,
        },
        ClusterEvent::EpochVoid { epoch: Epoch(2) },
        ClusterEvent::NoBlocks {
            node: Some(node(1)),
            height: Height(90),
            epoch: Epoch(1),
            round: Round(4),
            last_commit_age_ms: 10_000,
            peers: 1,
            reason: "no block for 10.0 s despite pending work".to_owned(),
        },
        ClusterEvent::Scaled {
            delay_s: 600,
            have: 4,
            wanted: 5,
            failed: vec![node(3)],
        },
        ClusterEvent::Leaving {
            unique_state: Some([Height(0), Height(1_200)]),
            node: node(3),
            how: DepartureKind::Drain,
            votes: true,
        },
        ClusterEvent::KillRequested { node: node(3) },
        ClusterEvent::Approved { node: node(7) },
        ClusterEvent::Revoked { node: node(7) },
        ClusterEvent::Endorsed {
            owner: owner(),
            key: PublicKey([7; 32]),
        },
        ClusterEvent::EndorsementRevoked {
            owner: owner(),
            key: PublicKey([7; 32]),
        },
        ClusterEvent::JoinTokenReplaced,
        ClusterEvent::TokenIssued { id: token() },
        ClusterEvent::TokenRevoked { id: token() },
        ClusterEvent::AdminCall(axolotl_registry_core::types::admin_call::AdminCall {
            actor: "ann".into(),
            uid: None,
            method: "POST".into(),
            path: "/scale".into(),
            body: None,
        }),
        ClusterEvent::ShuttingDown { stopping: four() },
    ])
}
