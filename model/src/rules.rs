//! The rules of recovery as functions, each beside the mutants that break it.
//!
//! The model uses only these functions to decide whether a node or the registry may take a step, so
//! a mutant is one rule changed in one place.
//!
//! In formulas, `n` is the size of the validator set, `q` its quorum, and `s` the number of members
//! that have sealed or answered. A *start* is one run of a registry on its store, and a node has
//! *met* a start once it has accepted it.

use axolotl_common::{
    KeyPair, OfflineKeys, ParamsChange, QuorumRule, membership::SeatChangeCounts,
};

use crate::state::{Lock, Value};

/// One rule, broken on purpose. `None` is the correct design.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// No rule is broken.
    None,
    /// The recovery condition `s + q > n` is weakened by one.
    WeakCondition,
    /// The recovery condition for crash faults is used although a member may be byzantine.
    LiarsTrusted,
    /// A sealed node still precommits.
    LeakingSeal,
    /// The seal is reported before it is on disk, and lost in a crash.
    SealNotDurable,
    /// A precommit is sent before its lock is on disk.
    LockNotDurable,
    /// The lock of the lowest round is adopted.
    LowestRound,
    /// The rounds of locks of different epochs are compared with each other.
    LocksAcrossEpochs,
    /// Only the epoch in force must be sealed, whatever record the adopted block carries.
    PlannedIgnored,
    /// A member whose volume was wiped continues to vote in the old epoch.
    WipedVotes,
    /// A member whose volume was wiped seals, and counts as a survivor.
    WipedCounts,
    /// The check of a restarted member asks the others for its votes only, not for its seals.
    SealsNotAsked,
    /// A statement older than what others saw of its author counts.
    StaleStatement,
    /// The record is signed before any node has acknowledged the draft.
    RecordBeforeStaging,
    /// A draft is acknowledged before it is on disk.
    StagingNotDurable,
    /// Members of the new set that have acknowledged nothing count for its quorum, and unsealed old
    /// members count as live in the dry run.
    IdleMembersCount,
    /// A quorum of the new set is enough, however few of the old members are in it.
    AcksOfLearners,
    /// Nodes accept directives of a ballot below one that they have answered.
    NoBallots,
    /// A staged block is appended to the block log at once, and stays there.
    StagedInBlockLog,
    /// A process signs the draft that was acknowledged under its own ballot, although its store has
    /// a newer ballot.
    OldBallotSigned,
    /// The record is sent by the registry before it is on disk.
    RecordNotDurable,
    /// A take-over needs answers from a simple majority only (`2s > n`).
    TakeOverByMajority,
    /// A take-over that ignores the draft that was staged before.
    TakeOverAnew,
    /// A take-over that needs no quorum of a planned epoch in flight.
    TakeOverOfOneEpoch,
    /// A take-over that once had a quorum needs, after its restart, only as many members as any
    /// recovery.
    TakeOverOnce,
    /// Starts of the registry are compared by their counter, not by the list of starts.
    CounterCompared,
    /// A registry start runs a recovery although fewer than a quorum of members have met it.
    UnmetStart,
    /// A start recovers although the lease names a ballot that its store does not know.
    NewerStoreIgnored,
    /// A replica writes to the shared store after its term has ended.
    DeposedLeaderWrites,
    /// The guards of a write compare revisions only, and not the id of the leader key's lease.
    LeaderLeaseIgnored,
    /// A replica uses a shared store that lacks writes which it has seen.
    RollbackIgnored,
    /// A replica relies on the lease of a shared store that it has never seen written.
    UnwitnessedLeaseTrusted,
    /// A replica relies on the lease although the store was written while it was away.
    MissedWritesTrusted,
    /// A replica continues an open recovery in a store that may be a restored snapshot.
    UnwitnessedRecoveryResumed,
    /// A start of the registry cancels the removals that its predecessor ordered.
    RemovalRevoked,
    /// The registry starts to remove a node that has a seat.
    SeatedNodeRemoved,
    /// The registry erases data without storing that intent.
    ErasureNotStored,
    /// A stop that the previous registry start ordered is treated as if a person had ordered it.
    LateStopObeyed,
    /// An instance of an earlier generation takes the place of the one on record.
    StaleInstanceAdopted,
    /// A removed node that the predecessor started again is stopped, and its data stays for ever.
    StrayDataLeft,
    /// No veto: a node seals although it reaches a quorum of unsealed members.
    NoVeto,
    /// A connection that times out counts as an exit.
    SilenceIsExit,
    /// A connection that closes counts as an exit immediately.
    ExitsAtOnce,
    /// A member counts as exited although it was heard through others afterwards.
    RelayedCountsAsExited,
    /// One exit shortens the veto.
    OneExitSuffices,
    /// A node takes its own closed connections as proof of exits.
    LoneWitness,
    /// A node believes a witness that it no longer hears.
    StaleWitness,
    /// The veto runs from the last block, whatever heartbeats came since.
    ContactIgnored,
    /// The heartbeats of a sealed member keep the veto up.
    SealedKeepsContact,
    /// A heartbeat counts each time it arrives.
    HeartbeatReplayed,
    /// Blocks stay rare although a heartbeat is missed.
    MissedHeartbeatStaysIdle,
    /// Validators obey an authority that the offline keys have replaced, and vote for its changes.
    ReplacedObeyed,
    /// A seat is given to a key that did not accept it.
    SeatNotAccepted,
    /// A swap takes seats from members that are not silent.
    SilenceNotAsked,
    /// Seats are added and removed as easily as they are swapped.
    ResizedAtOnce,
    /// Validators vote at once for whatever the authority signed.
    ChangeDelayIgnored,
    /// A number may be as far above the last one as its signer wants.
    NumbersJump,
    /// A node applies its voting rules to changes in blocks that a quorum has already decided.
    DecidedJudged,
    /// A record that contradicts a chain ends the process, whatever else is wrong with the record.
    ConflictFirst,
    /// The authority's signature is enough to accept a loss of data, although there are offline
    /// keys.
    LossNotApproved,
    /// A forced record needs no sealed member.
    ForcedUnfounded,
    /// Nodes follow a restart that only the authority has signed.
    RestartAlone,
    /// A restart that only the authority has signed stops the nodes of a chain that continues.
    RestartStops,
    /// A restart may name earlier validators.
    OldValidatorsReturn,
    /// A restore takes the highest copy, whatever its timeline.
    RankedByHeight,
    /// A restore picks an epoch just above that of its block, and ignores the epochs of other
    /// copies.
    ArchivedEpochsIgnored,
    /// A restore restarts a chain whose old site answers.
    OldSiteIgnored,
    /// A restore starts disks that are behind the archive.
    StaleDisksStart,
    /// A restore may drop a block with a revocation.
    RestoredBeforeRevocation,
    /// Any owner's endorsement gives a node any seat.
    AnyOwnerEndorses,
    /// A recovery seats nodes without an endorsement.
    RecoveryUnendorsed,
    /// A recovery may change the owners' shares.
    RecoveryMovesSeats,
    /// A restart needs no approval of owners.
    RestartWithoutOwners,
    /// The owner of one seat decides for all.
    OneOwnerDecides,
    /// An approval of one record counts for any other.
    ApprovalUnbound,
    /// A revoked node gains a seat by its old endorsement.
    RevocationIgnored,
    /// A record may leave a revocation out.
    RevocationDropped,
    /// A record may leave the owners out.
    OwnersDropped,
    /// A placeholder may move to the seat of another owner.
    VacancyMoves,
    /// The governance stays in force when a motion is carried.
    MotionKeepsGovernance,
    /// The governance stays in force when a withdrawal is final.
    WithdrawalKeepsGovernance,
    /// A restart continues the governance of its base.
    RestartKeepsGovernance,
    /// A motion names its governance by a counter.
    GovernanceCounted,
    /// A motion may be carried at any time.
    MotionNeverExpires,
    /// The record of a motion may change other seats.
    MotionMovesSeats,
    /// The record of a motion may bar other keys.
    MotionBarsAnybody,
    /// The old authority's signature counts towards an appointment.
    AuthorityAppoints,
    /// An appointment holds at a node that knows later owners.
    FormerOwnersAppoint,
    /// A node stays bound to the appointee of former owners.
    AppointmentNeverLapses,
    /// An appointment lapses before the later owners' validators have decided a block.
    AppointmentLapsesEarly,
    /// An appointee takes over with fewer answers than a quorum.
    AppointeeWithoutQuorum,
    /// An appointee drops the draft that the old authority staged.
    AppointeeIgnoresDraft,
    /// Validators judge a recovery by `crash`, although the owners chose `byzantine`.
    FaultModelIgnored,
    /// Under `byzantine`, validators demand only as many survivors as an honest registry needs.
    MarginSuffices,
    /// Under `byzantine`, a validator acknowledges a second draft.
    SecondDraftStaged,
    /// The change delay justifies any parameter record, although there are offline keys.
    WaitingApprovesParams,
    /// The change delay justifies switching permissions on.
    PermissionsUnguarded,
    /// The change delay justifies removing the account rules.
    RulesRemovalUnguarded,
    /// The change delay justifies cancelling approved parameters.
    WaitingRevokes,
    /// A cancellation that needs no approval is valid against parameters that needed one.
    CancelUndoesApproved,
    /// Only the proposer judges a parameter record.
    ProposerTrusted,
    /// Half of the offline keys decide.
    ThresholdOfHalf,
    /// A signer does not check what it has signed before.
    SignerStateless,
    /// A signature leaves its signer before the decision is on disk.
    SignedBeforeStored,
    /// A node counts for a permit to prune once it is designated as a full copy, before it has
    /// promised.
    PromiseNotAwaited,
    /// A full copy counts for a permit to prune while it lacks the block.
    PartialCopyCounts,
    /// A full copy accepts a permit to prune.
    FullCopyPrunes,
    /// A node promises to be a full copy while it is pruning.
    PromisedWhilePruning,
    /// The promise of a full copy is lost in a crash.
    HistoryPromiseForgotten,
    /// The data of a node is removed although the other holders of its blocks may prune them.
    PruningCopyCounts,
    /// A valid record that contradicts a chain is only refused, and the node goes on voting.
    ConflictIgnored,
    /// A node promises to obey no lower ballot, and refuses to seal only then.
    PromisedBeforeVeto,
    /// A registry takes over without an appointment, although there are offline keys.
    TakeOverUnappointed,
    /// The counter of a start is bounded by the last one only, although there are offline keys.
    StartsRatchet,
    /// An appointed registry takes over with the answers of `n - q + 1` members.
    TakeOverBySurvivors,
    /// A store learns records from nodes without a seat.
    ReportBelieved,
    /// A store learns a record from as many validators as may lie.
    LiarsNameSuccessor,
}

/// Returns the votes that finalise a block, or the acknowledgements that a draft needs, among `n`.
pub const fn quorum(n: usize) -> usize {
    QuorumRule::Byzantine.quorum(n)
}

/// Returns the size of the smallest set of members that intersects every quorum: `n - q + 1`.
pub const fn fewest_survivors(n: usize) -> usize {
    n - quorum(n) + 1
}

/// Returns whether the recovery condition `s + q > n + liars` holds. If it does, the `sealed`
/// members know of every block that their epoch can ever finalise, even if `liars` of them lie.
pub const fn condition_holds(mutant: Mutant, sealed: usize, n: usize, liars: usize) -> bool {
    match mutant {
        Mutant::WeakCondition => sealed + quorum(n) >= n + liars,
        Mutant::LiarsTrusted => sealed + quorum(n) > n,
        _ => sealed + quorum(n) > n + liars,
    }
}

/// Returns whether a node's consensus core for `epoch` still takes input. `sealed` is the number of
/// epochs that the node has sealed: 1 for epoch 0 alone, 2 for both.
pub fn core_is_open(mutant: Mutant, sealed: u8, epoch: u8) -> bool {
    sealed <= epoch || mutant == Mutant::LeakingSeal
}

/// Returns whether a node refuses to seal because the chain is alive. `unsealed` is the number of
/// unsealed members that the node reaches, itself included.
pub fn seal_is_vetoed(mutant: Mutant, unsealed: usize, n: usize) -> bool {
    unsealed >= quorum(n) && mutant != Mutant::NoVeto
}

/// Returns whether the dry run of a recovery allows members to seal. The reached members must meet
/// the recovery condition and, together with the synced learners, make a quorum of the new set.
pub fn dry_run_passes(
    mutant: Mutant,
    reached: usize,
    unreached: usize,
    learners: usize,
    n: usize,
) -> bool {
    let idle_members = match mutant {
        Mutant::IdleMembersCount => unreached,
        _ => 0,
    };
    condition_holds(mutant, reached, n, 0) && reached + learners + idle_members >= quorum(n)
}

/// Returns whether a member votes, given what happened to its volume.
///
/// A wiped volume is not the one that the epoch record names. A volume that was rolled back may
/// lack votes or a seal that other nodes have seen.
pub fn volume_votes(mutant: Mutant, wiped: bool, votes_lost: bool, seal_lost: bool) -> bool {
    let is_named_volume = !wiped || mutant == Mutant::WipedVotes;
    let remembers_seal = !seal_lost || mutant == Mutant::SealsNotAsked;
    is_named_volume && !votes_lost && remembers_seal
}

/// Returns whether a member answers a seal request, given whether its volume was wiped.
pub fn volume_seals(mutant: Mutant, wiped: bool) -> bool {
    !wiped || mutant == Mutant::WipedCounts
}

/// Returns whether a statement is used. A statement is `stale` if it omits votes of its author that
/// other nodes have seen.
pub fn statement_counts(mutant: Mutant, stale: bool) -> bool {
    !stale || mutant == Mutant::StaleStatement
}

/// Returns the lock that is adopted for a height of `epoch`.
///
/// Rounds are comparable only inside one epoch: locks of another are ignored.
pub fn adopted(mutant: Mutant, epoch: u8, locks: impl Iterator<Item = Lock>) -> Option<Value> {
    let comparable =
        locks.filter(|lock| lock.epoch == epoch || mutant == Mutant::LocksAcrossEpochs);
    let chosen = match mutant {
        Mutant::LowestRound => comparable.min_by_key(|lock| lock.round),
        _ => comparable.max_by_key(|lock| lock.round),
    };
    chosen.map(|lock| lock.block)
}

/// Returns whether the members of a planned record in flight must be sealed as well.
pub fn planned_epoch_is_sealed_too(mutant: Mutant) -> bool {
    mutant != Mutant::PlannedIgnored
}

/// Returns whether a node accepts a directive of `ballot` after it has answered `promised`.
pub fn takes_directive(mutant: Mutant, promised: u8, ballot: u8) -> bool {
    ballot >= promised || mutant == Mutant::NoBallots
}

/// Acknowledgements of a draft.
#[derive(Clone, Copy, Debug)]
pub struct AcknowledgementCounts {
    /// Members of the new set that have acknowledged.
    pub acknowledged_new_members: usize,
    /// Members of the new set that have not acknowledged.
    pub unacknowledged_new_members: usize,
    /// Members of the old set that have acknowledged.
    pub acknowledged_old_members: usize,
}

/// Returns whether a draft has enough acknowledgements to be signed as a record.
///
/// A quorum of the new set must hold the draft, so that a loss in the new epoch leaves a member
/// that has it. Enough old members must hold the draft too, so that every take-over meets one of
/// them.
pub fn may_sign(mutant: Mutant, acks: AcknowledgementCounts, n: usize) -> bool {
    let live_members = match mutant {
        Mutant::RecordBeforeStaging => return true,
        Mutant::IdleMembersCount => acks.acknowledged_new_members + acks.unacknowledged_new_members,
        _ => acks.acknowledged_new_members,
    };

    let has_enough_old_members =
        acks.acknowledged_old_members >= fewest_survivors(n) || mutant == Mutant::AcksOfLearners;
    live_members >= quorum(n) && has_enough_old_members
}

/// Returns whether a draft of `ballot` may be signed when the store's newest ballot is `current`:
/// the two are compared in the transaction that writes the record.
pub fn may_sign_under(mutant: Mutant, current: u8, ballot: u8) -> bool {
    ballot == current || mutant == Mutant::OldBallotSigned
}

/// Returns whether `answers` from members are enough for a registry that does not know the earlier
/// directives.
///
/// The condition applies to each epoch that may have a draft, and counts only the members that
/// answered this start. `earlier_answers` counts the members that answered an earlier start of the
/// same take-over, but not yet this one.
pub fn may_take_over(mutant: Mutant, answers: usize, earlier_answers: usize, n: usize) -> bool {
    match mutant {
        Mutant::TakeOverByMajority => 2 * answers > n,
        Mutant::TakeOverBySurvivors => answers >= fewest_survivors(n),
        Mutant::TakeOverOnce => answers + earlier_answers >= quorum(n),
        _ => answers >= quorum(n),
    }
}

/// Returns whether a take-over asks a planned epoch in flight for a quorum of its own.
pub fn take_over_asks_planned_epoch(mutant: Mutant) -> bool {
    mutant != Mutant::TakeOverOfOneEpoch
}

/// Returns whether a node that has met one registry start accepts another. `lists_met_start` says
/// whether the new start's list of starts includes the one that the node has met.
pub fn accepts_start(mutant: Mutant, lists_met_start: bool, counter_is_higher: bool) -> bool {
    match mutant {
        Mutant::CounterCompared => counter_is_higher,
        _ => lists_met_start,
    }
}

/// Returns whether a registry start may recover with fewer than a quorum. A quorum of members must
/// have met the start, and none of them may have answered a *foreign* ballot: one that the start's
/// store does not know.
pub fn start_is_enrolled(
    mutant: Mutant,
    members_met: usize,
    has_foreign_ballots: bool,
    n: usize,
) -> bool {
    mutant == Mutant::UnmetStart || (members_met >= quorum(n) && !has_foreign_ballots)
}

/// Returns whether the lease may name a registry's ballot, which lets that registry send
/// directives. The registry's store must know the ballot that the lease named before.
pub fn may_be_named(mutant: Mutant, knows_last_ballot: bool) -> bool {
    knows_last_ballot || mutant == Mutant::NewerStoreIgnored
}

/// What one validator knows about a planned record before it votes for the block with it.
#[derive(Clone, Copy, Debug)]
pub struct PlannedRecordFacts {
    /// The seats that the record moves.
    pub seat_changes: SeatChangeCounts,
    /// Each node that gains a seat has accepted it.
    pub are_new_seats_accepted: bool,
    /// The offline keys have replaced the authority that signed the record, and this validator
    /// knows it.
    pub is_signing_authority_replaced: bool,
    /// The record has been known for the change delay.
    pub is_change_delay_over: bool,
}

/// Returns whether a validator votes for a change of seats. The product's own function decides
/// which changes need no delay.
pub fn votes_for_change(mutant: Mutant, facts: PlannedRecordFacts) -> bool {
    let seats = match mutant {
        Mutant::SilenceNotAsked => SeatChangeCounts {
            leaving_without_change_delay: facts.seat_changes.leaving_validators,
            ..facts.seat_changes
        },
        Mutant::ResizedAtOnce => SeatChangeCounts {
            joining_validators: facts.seat_changes.leaving_validators,
            ..facts.seat_changes
        },
        _ => facts.seat_changes,
    };

    let is_delay_satisfied =
        seats.is_immediate() || facts.is_change_delay_over || mutant == Mutant::ChangeDelayIgnored;
    obeys(mutant, facts.is_signing_authority_replaced)
        && (facts.are_new_seats_accepted || mutant == Mutant::SeatNotAccepted)
        && is_delay_satisfied
}

/// Returns whether a validator of a chain with offline keys votes for a parameter record. The
/// product's own function decides which records need the approval of those keys.
pub fn votes_for_params(
    mutant: Mutant,
    change: &ParamsChange,
    is_approved: bool,
    has_waited: bool,
) -> bool {
    let is_exempt = match mutant {
        Mutant::WaitingApprovesParams => true,
        Mutant::PermissionsUnguarded => change
            .request()
            .is_some_and(|request| request.new_values.permissions_administrator.is_some()),
        Mutant::RulesRemovalUnguarded => change
            .request()
            .and_then(|request| request.new_values.account_rules_contract)
            .is_some_and(|contract| contract.non_zero().is_none()),
        Mutant::WaitingRevokes => *change == ParamsChange::Revoke,
        _ => false,
    };

    let needs_no_approval = is_exempt || !change.needs_approval();
    is_approved || (needs_no_approval && (has_waited || *change == ParamsChange::Cancel))
}

/// Returns whether a node obeys an authority, given whether the node knows it to be replaced.
pub fn obeys(mutant: Mutant, is_replaced: bool) -> bool {
    !is_replaced || mutant == Mutant::ReplacedObeyed
}

/// Returns whether a record may have the highest possible number, which leaves none for a
/// successor.
pub fn number_may_jump(mutant: Mutant) -> bool {
    mutant == Mutant::NumbersJump
}

/// Returns whether a node appends a decided block that changes the validators, given whether it
/// would vote for the change now.
pub fn follows(mutant: Mutant, would_vote: bool) -> bool {
    would_vote || mutant != Mutant::DecidedJudged
}

/// Returns whether a record that contradicts a node's chain stops the node.
pub fn conflict_stops(mutant: Mutant, is_record_valid: bool) -> bool {
    (is_record_valid && mutant != Mutant::ConflictIgnored) || mutant == Mutant::ConflictFirst
}

/// Returns whether a node continues from a forced record. An old member must have sealed and staged
/// the record, and the holders of the offline keys, if there are any, must accept the loss.
pub fn takes_forced(mutant: Mutant, has_sealed_member: bool, is_approved: bool) -> bool {
    (has_sealed_member || mutant == Mutant::ForcedUnfounded)
        && (is_approved || mutant == Mutant::LossNotApproved)
}

/// Returns whether a node whose chain ends at the base follows a restart that somebody sends it,
/// given whether holders of offline keys approved it.
pub fn restart_is_followed(mutant: Mutant, is_approved: bool) -> bool {
    is_approved || mutant == Mutant::RestartAlone
}

/// Returns whether a restart stops a node whose chain has blocks above the base.
pub fn restart_stops(mutant: Mutant, is_approved: bool) -> bool {
    is_approved || mutant == Mutant::RestartStops
}

/// Returns whether a restart may give seats to keys or volumes of earlier validators.
pub fn restart_names_old_validators(mutant: Mutant) -> bool {
    mutant == Mutant::OldValidatorsReturn
}

/// Returns the rank of a copy of the chain. A restore continues the copy with the highest rank.
pub fn rank_of_copy(mutant: Mutant, timeline: u8, height: usize) -> (u8, usize) {
    match mutant {
        Mutant::RankedByHeight => (0, height),
        _ => (timeline, height),
    }
}

/// Returns whether a restore may start disks that hold `blocks` blocks, a locked one included, when
/// the archive holds `archived` blocks.
pub fn disks_may_start(mutant: Mutant, blocks: usize, archived: usize) -> bool {
    blocks >= archived || (blocks > 0 && mutant == Mutant::StaleDisksStart)
}

/// Returns whether a restore may restart a chain.
pub fn restore_may_restart(mutant: Mutant, old_site_answers: bool, drops_revocation: bool) -> bool {
    (!old_site_answers || mutant == Mutant::OldSiteIgnored)
        && (!drops_revocation || mutant == Mutant::RestoredBeforeRevocation)
}

/// Returns the epoch in which a restore restarts the chain, given the epoch of the restored block
/// and the highest epoch of any copy.
pub fn epoch_of_restore(mutant: Mutant, epoch_of_block: u8, highest_epoch: u8) -> u8 {
    match mutant {
        Mutant::ArchivedEpochsIgnored => epoch_of_block + 1,
        _ => highest_epoch + 1,
    }
}

/// Returns whether owners who hold `approving` of the `n` seats may change the owners' shares.
pub fn owners_consent(mutant: Mutant, approving: usize, n: usize) -> bool {
    3 * approving > 2 * n || (mutant == Mutant::OneOwnerDecides && approving > 0)
}

/// Returns whether a genesis may ask for `threshold` of `keys` offline keys, by the product's own
/// check.
pub fn threshold_is_valid(mutant: Mutant, threshold: usize, keys: usize) -> bool {
    let key = |seed| KeyPair::from_seed(&[seed; 32]).public();
    let offline = OfflineKeys {
        keys: (0..=u8::MAX).take(keys).map(key).collect(),
        threshold,
    };
    offline.check().is_ok() || (mutant == Mutant::ThresholdOfHalf && 2 * threshold == keys)
}

/// Returns whether a signer accepts a decision, given whether its disk holds another one of that
/// number.
pub fn signer_accepts(mutant: Mutant, has_stored_another: bool) -> bool {
    !has_stored_another || mutant == Mutant::SignerStateless
}

/// Returns whether a signature may leave its signer, given whether the decision is on the signer's
/// disk.
pub fn signature_may_leave(mutant: Mutant, is_stored: bool) -> bool {
    is_stored || mutant == Mutant::SignedBeforeStored
}

/// Returns whether a node counts for a permit to prune a block, given its designation and what it
/// has reported.
pub fn counts_for_permit(
    mutant: Mutant,
    is_designated: bool,
    has_promised: bool,
    has_block: bool,
) -> bool {
    let counts_as_full_copy =
        has_promised || (is_designated && mutant == Mutant::PromiseNotAwaited);
    counts_as_full_copy && (has_block || mutant == Mutant::PartialCopyCounts)
}

/// Returns whether a node at its size budget counts as a copy of a block whose holder is to be
/// removed.
pub fn counts_for_removal(mutant: Mutant, has_promised: bool, has_block: bool) -> bool {
    has_block && (has_promised || mutant == Mutant::PruningCopyCounts)
}

/// Returns whether a node prunes by a permit, given whether it has promised to be a full copy.
pub fn accepts_permit(mutant: Mutant, has_promised: bool) -> bool {
    !has_promised || mutant == Mutant::FullCopyPrunes
}

/// Returns whether a node may promise to be a full copy, given whether it is pruning.
pub fn may_promise_history(mutant: Mutant, is_pruning: bool) -> bool {
    !is_pruning || mutant == Mutant::PromisedWhilePruning
}

/// Returns whether a node promises the ballot of a seal, given whether it vetoes the seal.
pub fn promises(mutant: Mutant, is_vetoed: bool) -> bool {
    !is_vetoed || mutant == Mutant::PromisedBeforeVeto
}

/// Returns whether a node accepts a take-over under offline keys, given whether it comes with a
/// newer appointment.
pub fn take_over_is_accepted(mutant: Mutant, is_appointed: bool) -> bool {
    is_appointed || mutant == Mutant::TakeOverUnappointed
}

/// Returns whether a node accepts the counter of a registry start. The limit follows from the
/// start's generation, and does not rise with each start as `last_start_bound` does.
pub fn start_is_bounded(
    mutant: Mutant,
    counter: u8,
    generation_bound: u8,
    last_start_bound: u8,
) -> bool {
    match mutant {
        Mutant::NumbersJump => true,
        Mutant::StartsRatchet => counter <= last_start_bound,
        _ => counter <= generation_bound,
    }
}

/// Returns whether a node's report of the next epoch counts, given whether the node has a seat in
/// the store's epoch.
pub fn report_counts(mutant: Mutant, has_seat: bool) -> bool {
    has_seat || mutant == Mutant::ReportBelieved
}

/// Returns whether a store learns the record that `agreeing` validators report, where `liars` may
/// lie.
pub fn successor_is_learned(mutant: Mutant, agreeing: usize, liars: usize) -> bool {
    agreeing > liars || (agreeing == liars && mutant == Mutant::LiarsNameSuccessor)
}
