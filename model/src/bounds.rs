//! The bounded configurations (*worlds*) of the recovery model. Each is explored exhaustively on
//! its own, because a single world with every fault would be too large to explore.

/// The kind of a second registry with the same authority key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecondRegistryKind {
    /// There is no second registry.
    None,
    /// Started from a copy of the store made before the newest start, repeatedly until its start
    /// counter exceeds that of the first registry. Every member has met the newest start.
    Restored,
    /// Started from a copy of the store as it was at the last start of the first registry.
    Cloned,
    /// Takes over, at its operator's request, from a registry whose directives it does not know.
    TakeOver,
}

/// Bounds of one configuration.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryModelBounds {
    /// Name of the configuration in the output.
    pub name: &'static str,
    /// Number of members of epoch 0.
    pub initial_member_count: usize,
    /// Number of nodes that may become members.
    pub learner_count: usize,
    /// Rounds of voting in epoch 0; 0 means no voting at all.
    pub rounds_in_epoch_0: u8,
    /// Rounds of voting in epoch 1, planned or recovered.
    pub rounds_in_epoch_1: u8,
    /// Number of different blocks at one height.
    pub distinct_blocks_per_height: u8,
    /// Members append blocks by their certificates; otherwise nobody holds a certificate.
    pub members_append_by_certificate: bool,
    /// Number of recoveries, one after the other.
    pub max_recoveries: u8,
    /// Number of ballots of the first recovery; the second recovery has a single ballot.
    pub first_recovery_ballot_count: u8,
    /// Number of wipes and rollbacks of volumes.
    pub max_wipes_and_rollbacks: u8,
    /// Staging and signing are separate steps; otherwise a draft is a record at once.
    pub has_separate_staging_step: bool,
    /// Once there is a record, the previous epoch votes no more: another configuration covers
    /// members that continue to vote.
    pub old_epoch_stops_voting: bool,
    /// One member is byzantine: it precommits everything, and states any lock for which a proof
    /// exists, or none.
    pub has_byzantine_member: bool,
    /// A new set may hold sealed members whose statements were not used.
    pub may_seat_unheard_members: bool,
    /// Block 2 of the first height carries a planned record, whose epoch votes on the second
    /// height.
    pub has_planned_record: bool,
    /// Nodes can be cut off and come back, and the veto applies.
    pub has_partitions: bool,
    /// Every member has precommitted block 2, which carries the planned record, and any subset of
    /// the record's members have appended it: each subset is an initial state.
    pub starts_with_record_in_flight: bool,
    /// Every member has precommitted block 1, which no recovery may lose.
    pub starts_with_members_locked: bool,
    /// Registries need a lease, which names the newest ballot of the registry that acted last.
    pub is_lease_required: bool,
    /// The kind of the second registry, if there is one.
    pub second_registry: SecondRegistryKind,
    /// Number of ballots of the second registry.
    pub second_registry_ballot_count: u8,
}

impl RecoveryModelBounds {
    /// Returns wider bounds, for long runs: two rounds in each epoch that votes at all, two blocks,
    /// one more learner where the new set matters, and one more accident where there are any.
    pub fn large(self) -> Self {
        let rounds_after = match self.rounds_in_epoch_1 {
            0 => 0,
            _ => 2,
        };
        let has_voting = self.rounds_in_epoch_0 > 0;

        Self {
            learner_count: self.learner_count
                + usize::from(self.has_separate_staging_step || self.max_recoveries > 1),
            rounds_in_epoch_0: if has_voting { 2 } else { 0 },
            rounds_in_epoch_1: rounds_after,
            members_append_by_certificate: true,
            distinct_blocks_per_height: if has_voting { 2 } else { 1 },
            max_wipes_and_rollbacks: self.max_wipes_and_rollbacks
                + u8::from(self.max_wipes_and_rollbacks > 0),
            ..self
        }
    }
}

/// The defaults of every world: one recovery of four members, without voting or further faults.
const BASELINE: RecoveryModelBounds = RecoveryModelBounds {
    name: "",
    initial_member_count: 4,
    learner_count: 2,
    rounds_in_epoch_0: 0,
    rounds_in_epoch_1: 0,
    distinct_blocks_per_height: 1,
    members_append_by_certificate: true,
    max_recoveries: 1,
    first_recovery_ballot_count: 1,
    max_wipes_and_rollbacks: 0,
    has_separate_staging_step: false,
    old_epoch_stops_voting: false,
    has_byzantine_member: false,
    may_seat_unheard_members: false,
    has_planned_record: false,
    has_partitions: false,
    starts_with_record_in_flight: false,
    starts_with_members_locked: false,
    is_lease_required: false,
    second_registry: SecondRegistryKind::None,
    second_registry_ballot_count: 1,
};

/// Seal and adoption: two rounds, two blocks, one recovery; members that the survivors do not reach
/// continue to vote before and after, with crashes and two wiped or rolled back volumes at any
/// moment.
pub const SEAL: RecoveryModelBounds = RecoveryModelBounds {
    name: "seal and adopt",
    rounds_in_epoch_0: 2,
    distinct_blocks_per_height: 2,
    max_wipes_and_rollbacks: 2,
    ..BASELINE
};

/// Seal and adoption with one byzantine member, under the condition `s + q - n > 1`: the `s`
/// survivors share more than one of the `n` members with every quorum of `q`.
pub const LIAR: RecoveryModelBounds = RecoveryModelBounds {
    name: "one member lies",
    rounds_in_epoch_0: 2,
    distinct_blocks_per_height: 2,
    has_byzantine_member: true,
    ..BASELINE
};

/// Ballots, staging and records: one round, one block or none, two ballots of the first recovery, a
/// second loss after it, crashes of the registry and of nodes at any moment.
pub const STAGING: RecoveryModelBounds = RecoveryModelBounds {
    name: "stage and sign",
    rounds_in_epoch_0: 1,
    members_append_by_certificate: false,
    max_recoveries: 2,
    old_epoch_stops_voting: true,
    first_recovery_ballot_count: 2,
    has_separate_staging_step: true,
    ..BASELINE
};

/// Two recoveries in a row at one height: two blocks, two rounds in the first epoch and one in the
/// second. Old members that sealed without a received statement are members of the new epoch.
pub const EPOCHS: RecoveryModelBounds = RecoveryModelBounds {
    name: "epochs",
    learner_count: 1,
    rounds_in_epoch_0: 2,
    distinct_blocks_per_height: 2,
    max_recoveries: 2,
    old_epoch_stops_voting: true,
    rounds_in_epoch_1: 1,
    may_seat_unheard_members: true,
    ..BASELINE
};

/// A planned record in flight: two heights with one round each, and two blocks. Block 2 of the
/// first height swaps a member for a learner.
pub const PLANNED: RecoveryModelBounds = RecoveryModelBounds {
    name: "planned record in flight",
    learner_count: 1,
    rounds_in_epoch_0: 1,
    distinct_blocks_per_height: 2,
    rounds_in_epoch_1: 1,
    has_planned_record: true,
    ..BASELINE
};

/// A registry on an older copy of its store, beside the directives that it sent before.
pub const RESTORED: RecoveryModelBounds = RecoveryModelBounds {
    name: "restored registry",
    has_separate_staging_step: true,
    second_registry: SecondRegistryKind::Restored,
    ..BASELINE
};

/// Two registries on two copies of one store.
pub const CLONED: RecoveryModelBounds = RecoveryModelBounds {
    name: "cloned registry",
    second_registry: SecondRegistryKind::Cloned,
    ..RESTORED
};

/// [`CLONED`] with a lease, so that it does not matter how many members have met a start.
pub const LEASED: RecoveryModelBounds = RecoveryModelBounds {
    name: "cloned registry, one lease",
    is_lease_required: true,
    ..CLONED
};

/// A take-over of a chain with four members.
pub const TAKE_OVER_OF_4: RecoveryModelBounds = RecoveryModelBounds {
    name: "take-over, n = 4",
    first_recovery_ballot_count: 2,
    second_registry: SecondRegistryKind::TakeOver,
    ..RESTORED
};

/// A take-over of a chain with five members: the smallest set in which a majority is no quorum and
/// may not intersect the fewest survivors.
pub const TAKE_OVER_OF_5: RecoveryModelBounds = RecoveryModelBounds {
    name: "take-over, n = 5",
    initial_member_count: 5,
    first_recovery_ballot_count: 1,
    ..TAKE_OVER_OF_4
};

/// A take-over whose registry restarts before the take-over is complete.
pub const TAKE_OVER_TWICE: RecoveryModelBounds = RecoveryModelBounds {
    name: "take-over, two starts",
    first_recovery_ballot_count: 1,
    second_registry_ballot_count: 2,
    ..TAKE_OVER_OF_4
};

/// The authority is replaced during a recovery: the successor takes over, and recovers from a
/// second loss.
///
/// An appointment puts the successor's ballots above all others ([`lockout`](crate::lockout)), and
/// voids no draft and no record. Nodes then drop the replaced registry's directives, which the
/// model covers as messages that never arrive.
pub const APPOINTED: RecoveryModelBounds = RecoveryModelBounds {
    name: "appointment, take-over, second loss",
    rounds_in_epoch_0: 1,
    starts_with_members_locked: true,
    members_append_by_certificate: false,
    max_recoveries: 2,
    ..TAKE_OVER_TWICE
};

/// A take-over while a planned record is in flight: some members have its block, others have
/// precommitted it.
pub const TAKE_OVER_PLANNED: RecoveryModelBounds = RecoveryModelBounds {
    name: "take-over, planned record in flight",
    rounds_in_epoch_0: 1,
    distinct_blocks_per_height: 2,
    first_recovery_ballot_count: 1,
    has_planned_record: true,
    starts_with_record_in_flight: true,
    members_append_by_certificate: false,
    ..TAKE_OVER_OF_4
};

/// Conditions of a seal: nodes that are cut off and come back, and a registry that reaches only
/// some of them.
pub const VETO: RecoveryModelBounds = RecoveryModelBounds {
    name: "veto and dry run",
    learner_count: 1,
    has_partitions: true,
    ..BASELINE
};
