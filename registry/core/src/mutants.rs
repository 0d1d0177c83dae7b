//! Safety rules of this crate that can be switched off: see [`axolotl_common::mutants`].
//!
//! Each comment describes the faulty behaviour that results when the rule is switched off.

axolotl_common::mutants! {
    /// The store accepts a second record with the same epoch number.
    RecordReplaced,
    /// The registry signs under a ballot although its store has a newer one.
    OldBallotSigned,
    /// The registry recovers although fewer than a quorum of validators have accepted its start.
    UnmetStart,
    /// The registry recovers although its cluster's lease names a ballot that its store lacks.
    NewerStoreIgnored,
    /// The registry does not wait for crashed validators to restart before it starts a recovery.
    CrashSkipsProbe,
    /// The registry changes the validator set although the new or the current set has no live
    /// quorum.
    QuorumIgnored,
    /// The registry adds a replacement although another one is already joining.
    ReplacementRepeated,
    /// The registry adds a spare while a validator is to be replaced, or a quorum recovered.
    SpareBeforeValidator,
    /// The registry gives a voting validator's seat to a spare although that does not improve the
    /// distribution over zones.
    MovedInVain,
    /// The status promises a recovery without counting the replacements that would be left.
    SparesNotCounted,
    /// The registry adds nodes above the maximum.
    RoomIgnored,
    /// The registry assigns the number of a removed node to a new one.
    NumberReused,
    /// The registry removes nodes that another tool created.
    GivenRemoved,
    /// The registry gives seats to nodes that nobody approved.
    StrangerSeated,
    /// A validator's votes count as lost on a single report, whatever other validators report.
    OneReportCounts,
    /// The registry replaces a validator whose votes are lost although those of its predecessor
    /// were lost too.
    SeriesContinued,
    /// The registry replaces validators whose votes are lost without a pause between them.
    SwapsUnlimited,
    /// The registry replaces a validator whose votes are lost before one that has failed.
    SilentBeforeGone,
    /// The registry accepts evidence of an equivocation without verifying its signatures.
    EvidenceUnchecked,
    /// The registry erases the data of a node although too few other nodes hold its blocks.
    HistoryErased,
    /// The registry erases the last copy of old blocks, because it counts nodes that lack them.
    LastCopyErased,
    /// The status check passes although no running node holds the old blocks.
    HistoryUnwatched,
    /// The registry reports blocks as missing only if a running node is configured to keep them.
    FloorOfTheLiving,
    /// A restarted registry forgets how far back blocks are meant to be available.
    FloorNotStored,
    /// The registry erases the last copy of old blocks to make room for a successor.
    LastCopyYields,
    /// The registry permits pruning before the nodes that it designated as full copies have
    /// promised to keep every block.
    PromiseNotAwaited,
    /// The registry permits pruning while a full copy is still backfilling.
    PartialCopyCounts,
    /// The registry permits pruning of blocks that a full copy has not received yet.
    LaggingCopyCounts,
    /// The registry erases data and keys of removed nodes while a recovery is in progress.
    KeptInVain,
    /// The registry acts without the lease of its cluster.
    LeaseIgnored,
    /// The registry restarts a validator for an upgrade although the others do not form a quorum.
    UpgradeBelowQuorum,
    /// The registry restarts nodes for an upgrade and changes the validator set at the same time.
    UpgradeBesideChange,
    /// The rollback of a node whose upgrade failed, but which reports that it votes, waits until
    /// all other validators vote.
    RollbackNeedsCalm,
    /// An upgrade of a halted chain restarts one node at a time.
    RevivalNeedsQuorum,
    /// The status does not say that blocks have stopped.
    HaltUnreported,
    /// The registry adopts any record that a node reports with the authority's signature.
    ReportBelieved,
    /// A recovery ignores the planned record that survivors are locked on, unless this registry
    /// signed that record.
    LockedRecordIgnored,
    /// The registry learns a missing epoch from the first validator that answers.
    LiarsNameSuccessor,
    /// A starting registry leaves stopped validators stopped, although the chain is halted.
    StartKeepsStopped,
    /// The registry does not start nodes whose data exists but which its store does not know.
    DisksNotAdopted,
    /// The lease on a single machine gives a restarted registry no right to recover.
    LocalLeaseIgnored,
    /// A registry with a restored store acts before a takeover.
    RestoredActs,
    /// The registry forms a genesis although the runtime holds node data of an existing chain.
    OrphansIgnored,
    /// The registry adds nodes although the runtime cannot start any.
    RefusalIgnored,
    /// A replica writes to the shared store after its term has ended.
    DeposedLeaderWrites,
    /// A replica uses a shared store that lacks writes which the replica has seen.
    RollbackIgnored,
    /// A store that is behind its write counter is treated as current.
    LostWritesIgnored,
    /// A recovery continues the chain below a block whose certificate the registry holds.
    RecoveredBelowCertificate,
    /// The highest certificate is kept in memory only.
    CertificateNotStored,
    /// A replica relies on the lease in a shared store to which it has never seen a write.
    UnwitnessedLeaseTrusted,
    /// A replica relies on the lease although the store was written while the replica was down.
    MissedWritesTrusted,
    /// A replica continues an open recovery in a store that may be a restored snapshot.
    UnwitnessedRecoveryResumed,
    /// A starting registry cancels the removals that its predecessor ordered.
    RemovalRevoked,
    /// The registry removes a node to which a record or a recovery's draft gives a seat.
    SeatedNodeRemoved,
    /// The registry destroys keys and data without first storing that intent.
    ErasureNotStored,
    /// A stop that the registry's predecessor ordered is mistaken for a manual stop.
    LateStopObeyed,
    /// An instance of an earlier generation replaces the one on record.
    StaleInstanceAdopted,
    /// A removed node that the registry's predecessor started again is stopped, but its data is
    /// never erased.
    StrayDataLeft,
    /// A registry makes a new draft, although it is bound by one that nodes have already staged.
    StagedDraftDropped,
    /// The registry reports that a reserved zone can be switched off before its seats have moved.
    ZoneLeavesEarly,
    /// The registry replaces a validator whose zone is under maintenance.
    ReservedSeatReplaced,
    /// The registry sends a validator on an outdated disk only the highest certificate, and not the
    /// last certificates of the epochs that have ended.
    EpochEndsWithheld,
    /// The registry sends no proofs of the frontier to a validator whose calls it refuses.
    RefusedShownNothing,
    /// A restarted registry lets validators that it held back vote before it has read the archive.
    ReleasedBeforeArchive,
    /// The registry forgets the last certificates of ended epochs when it restarts.
    EpochEndsNotStored,
    /// The registry ignores a later epoch in the archive.
    LaterArchiveIgnored,
    /// Nodes are not shown where a later timeline in the archive has left theirs.
    BranchPointWithheld,
    /// A later timeline without a certified block makes nodes refuse clients.
    UncertifiedTimelineProves,
    /// Validators of an epoch that the store lacks are not sent the archive's last certificate.
    ArchivedHeadWithheld,
    /// A validator that no record in the store names is not held after a restart of the chain.
    UnknownKeyNotHeld,
    /// A store that was built from a restart record alone never learns the earlier records.
    PastNotLearned,
    /// The strict status check counts healthy nodes instead of seats.
    SeatsNotCounted,
    /// A node that was started by hand, and replaced because its votes did not arrive, gets no seat
    /// until somebody restarts it.
    MutedUntilRestart,
    /// A spare counts as ready although only its own owner's validator reaches it.
    CutOffSpareCounts,
    /// A validator that was started by hand keeps its seat in a crash loop.
    HandStartedLoopIgnored,
    /// The registry learns of a full disk only from heartbeats.
    FullDiskExitIgnored,
    /// A displaced proposal gets a new motion, for which the approvals so far do not hold.
    MotionRewritten,
    /// Every swap and revocation comes before the new record of a displaced motion.
    SwapsStarveMotion,
}
