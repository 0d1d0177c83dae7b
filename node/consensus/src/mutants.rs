//! Safety rules of this crate that can be switched off: see [`axolotl_common::mutants`].

axolotl_common::mutants! {
    /// The node prevotes for a valid block, whatever its lock.
    LockIgnored,
    /// The node accepts one vote less as a quorum.
    QuorumMinusOne,
    /// The node lets the validators of the previous epoch decide the first block of an epoch.
    EpochTakenLate,
    /// The node sends before its log is flushed.
    LogNotFlushed,
    /// The node starts consensus at its head, although its log reaches above.
    ResumedBelowLog,
    /// The same, and the signer does not know how far its key has signed.
    SignedBelowLog,
    /// The node starts consensus below a block that only its checkpoint or its block log shows.
    CheckpointIgnored,
    /// The node votes although records of the undecided height are unreadable.
    HoleIgnored,
    /// An unreadable record of a decided height makes the node unfit.
    EveryHoleMatters,
    /// The node does not notice that its log lacks its precommit for its head.
    ShortLogIgnored,
    /// A hung node keeps reporting that it votes.
    HangUnreported,

    /// A node whose log was cut short proposes where it may have proposed before.
    LostProposalRepeated,
    /// The node does not compare its log with the registry's certificate.
    CertificateIgnored,
    /// A restart makes an unfit node fit.
    UnfitnessForgotten,
    /// A node that has lost a vote never votes again.
    UnfitForGood,
    /// The answer of a peer counts for heights of which it no longer knows the votes.
    AnswerFromAheadCounted,
    /// After a restart, a node answers the amnesia check without the votes in its log.
    AnswersNotReplayed,
    /// The node refuses the timestamp of a parent that is ahead of its clock.
    FutureParentRefused,
    /// The node takes a lost block from its log with any precommits.
    RegainedWithoutQuorum,
    /// The answer of a peer that may have lost votes counts in the amnesia check.
    UnfitAnswerCounted,
    /// The node reports that it has sealed, and its log lacks the seal.
    SealNotLogged,
    /// The node forgets its seal when it takes over the state of another one.
    SealDropped,
    /// The node signs with any volume, as if the import of a file had kept the one that the epoch names, and its log.
    VolumeIgnored,
    /// The node drops old blocks whichever validators still need them.
    PrunedAboveHeads,
    /// A full copy prunes when a permit arrives that was issued before its promise.
    FullCopyPrunes,
    /// The node prunes by a permit although the full copies that it names are gone.
    PermitUnchecked,
    /// The node seals even when it sees its chain alive.
    VetoIgnored,
    /// The node applies the exit veto without any evidence.
    ExitsAssumed,
    /// The node takes its own closed connections as proof of exits.
    LoneWitness,
    /// The node believes a witness that it no longer hears.
    StaleWitness,
    /// A connection that closes is an exit at once.
    ExitsAtOnce,
    /// One exit shortens the veto, although the other missing validators are only silent.
    OneExitSuffices,
    /// A validator counts as exited although it was heard through others afterwards.
    RelayedCountsAsExited,
    /// The veto runs from the last block, whatever heartbeats came since.
    ContactIgnored,
    /// The heartbeats of a sealed validator keep the veto up.
    SealedKeepsContact,
    /// A heartbeat counts each time it arrives.
    HeartbeatReplayed,
    /// Blocks stay rare although a validator's heartbeats are missed.
    MissedHeartbeatStaysIdle,
    /// Blocks stay rare although a validator's last votes are missing.
    MissingVotesStayIdle,
    /// Blocks stay rare although a record or a fork waits for a height.
    PendingChangeStaysIdle,
    /// Blocks stay rare although a restarted validator has yet to show that it votes.
    RestartStaysIdle,
    /// The node promises to obey no lower ballot, and refuses to seal only then.
    PromisedBeforeVeto,
    /// The node obeys every registry, whichever it has met.
    FenceIgnored,
    /// The node acknowledges a draft before the draft is durable.
    StagedTooLate,
    /// The node states no lock of a later round than the first.
    LaterLockHidden,
    /// The node proposes a block that it built under the record of another epoch.
    BuiltBlockKept,
    /// A term begins with the validator after the last builder, in its turn or not.
    TurnAfterBuilder,
    /// The node executes a block that a quorum supports for 500 ms at most.
    BackedBlockLimited,
    /// The node allows no timeout above the cap of the genesis, however long executions take.
    TimeoutCapped,
    /// The node executes every signed block of a round.
    EverySignedBlockExecuted,
    /// The node executes a proposed block to its end, although the round is over.
    CheckWithoutEnd,
    /// A heavy round has the timeouts of any other.
    HeavyRoundNotExtended,
    /// The node waits for a heavy block whenever the leader announces one.
    HeavyWithoutPause,
    /// The leader keeps a heavy block whose round has failed, and proposes it later.
    HeavyBlockKept,
    /// The node votes at once for whatever change of the validators the authority signed.
    ChangeDelayIgnored,
    /// The node gives seats to keys that did not accept them.
    SeatNotAccepted,
    /// The node votes for the activation of a fork that it does not know.
    UnknownForkActivated,
    /// The node votes for another fee recipient, reward or permissions once the change delay is over.
    WaitingApprovesParams,
    /// The node follows a restart for which the authority alone answers.
    RestartAlone,
    /// The node seals epochs however far above the one in force.
    SealJumps,
    /// A validator stops when the authority says so, although the genesis names offline keys.
    ValidatorStopped,
    /// The node votes at once for a record that moves no seat and that no member needs.
    RenumberedAtOnce,
    /// The node votes for a planned record that leaves no number for a recovery.
    LastNumberUsed,
    /// The node judges the changes that it proposes, and votes for any that another one proposes.
    ObjectionIgnored,
    /// The node judges a change again although a quorum has prevoted for it.
    BackedChangeJudged,
    /// The node votes for changes of an authority that the offline keys have replaced.
    ReplacedObeyed,
    /// The node proposes changes that it would not vote for.
    OfferedUnjudged,
    /// The node proposes a change in later rounds, too.
    OfferedInEveryRound,
    /// The node proposes a refused change again at once.
    OfferedWithoutRest,
    /// The node casts no vote for a block that is decided before the node has executed it.
    OvertakenSilent,
    /// A node whose data directory has vanished counts as a survivor.
    LostDataSeals,
    /// The node acknowledges a second recovery draft, although the owners chose `byzantine`.
    SecondDraftStaged,
    /// The node votes for an approved record whose validators have no live quorum.
    DeadSetApproved,
    /// The node keeps a proposal that was withdrawn.
    WithdrawalIgnored,
    /// The node signs below a certified block that it lacks.
    SignedBelowFrontier,
    /// The node signs in an epoch that a record has provably ended.
    EndedEpochIgnored,
    /// The node believes a certificate without verifying it.
    FrontierUnverified,
    /// The node forgets the proofs for epochs that it has not reached yet.
    LaterProofsDropped,
    /// A validator votes although the registry held it at its start.
    HoldIgnored,
    /// The node regains lost blocks without the records between them.
    StoredRecordIgnored,
    /// The node does not regain a block by the record that adopts it.
    AdoptedBlockUnproven,
    /// The node votes for a record in the short form on a chain that has not adopted it.
    ShortFormUnadopted,
}
