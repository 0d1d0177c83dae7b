//! The bounded configurations (*worlds*) of the recovery model. Each is explored exhaustively on
//! its own, because a single world with every fault would be too large to explore.

/// The kind of a second registry with the same authority key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Second {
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
pub struct Bounds {
    /// Name of the configuration in the output.
    pub name: &'static str,
    /// Number of members of epoch 0.
    pub members: usize,
    /// Number of nodes that may become members.
    pub learners: usize,
    /// Rounds of voting in epoch 0; 0 means no voting at all.
    pub rounds: u8,
    /// Rounds of voting in epoch 1, planned or recovered.
    pub rounds_after: u8,
    /// Number of different blocks at one height.
    pub values: u8,
    /// Members append blocks by their certificates; otherwise nobody holds a certificate.
    pub certificates: bool,
    /// Number of recoveries, one after the other.
    pub recoveries: u8,
    /// Number of ballots of the first recovery; the second recovery has a single ballot.
    pub ballots: u8,
    /// Number of wipes and rollbacks of volumes.
    pub accidents: u8,
    /// Staging and signing are separate steps; otherwise a draft is a record at once.
    pub staging: bool,
    /// Once there is a record, the previous epoch votes no more: another configuration covers
    /// members that continue to vote.
    pub silent_after: bool,
    /// One member is byzantine: it precommits everything, and states any lock for which a proof
    /// exists, or none.
    pub liar: bool,
    /// A new set may hold sealed members whose statements were not used.
    pub unheard_members: bool,
    /// Block 2 of the first height carries a planned record, whose epoch votes on the second
    /// height.
    pub planned: bool,
    /// Nodes can be cut off and come back, and the veto applies.
    pub cuts: bool,
    /// Every member has precommitted block 2, which carries the planned record, and any subset of
    /// the record's members have appended it: each subset is an initial state.
    pub in_flight: bool,
    /// Every member has precommitted block 1, which no recovery may lose.
    pub locked: bool,
    /// Registries need a lease, which names the newest ballot of the registry that acted last.
    pub leased: bool,
    /// The kind of the second registry, if there is one.
    pub second: Second,
    /// Number of ballots of the second registry.
    pub second_ballots: u8,
}

impl Bounds {
    /// Returns wider bounds, for long runs: two rounds in each epoch that votes at all, two blocks,
    /// one more learner where the new set matters, and one more accident where there are any.
    pub fn large(self) -> Self {
        let rounds_after = match self.rounds_after {
            0 => 0,
            _ => 2,
        };
        let has_voting = self.rounds > 0;

        Self {
            learners: self.learners + usize::from(self.staging || self.recoveries > 1),
            rounds: if has_voting { 2 } else { 0 },
            rounds_after,
            certificates: true,
            values: if has_voting { 2 } else { 1 },
            accidents: self.accidents + u8::from(self.accidents > 0),
            ..self
        }
    }
}

/// The defaults of every world: one recovery of four members, without voting or further faults.
const BASELINE: Bounds = Bounds {
    name: "",
    members: 4,
    learners: 2,
    rounds: 0,
    rounds_after: 0,
    values: 1,
    certificates: true,
    recoveries: 1,
    ballots: 1,
    accidents: 0,
    staging: false,
    silent_after: false,
    liar: false,
    unheard_members: false,
    planned: false,
    cuts: false,
    in_flight: false,
    locked: false,
    leased: false,
    second: Second::None,
    second_ballots: 1,
};

/// Seal and adoption: two rounds, two blocks, one recovery; members that the survivors do not reach
/// continue to vote before and after, with crashes and two wiped or rolled back volumes at any
/// moment.
pub const SEAL: Bounds = Bounds {
    name: "seal and adopt",
    rounds: 2,
    values: 2,
    accidents: 2,
    ..BASELINE
};

/// Seal and adoption with one byzantine member, under the condition `s + q - n > 1`: the `s`
/// survivors share more than one of the `n` members with every quorum of `q`.
pub const LIAR: Bounds = Bounds {
    name: "one member lies",
    rounds: 2,
    values: 2,
    liar: true,
    ..BASELINE
};

/// Ballots, staging and records: one round, one block or none, two ballots of the first recovery, a
/// second loss after it, crashes of the registry and of nodes at any moment.
pub const STAGING: Bounds = Bounds {
    name: "stage and sign",
    rounds: 1,
    certificates: false,
    recoveries: 2,
    silent_after: true,
    ballots: 2,
    staging: true,
    ..BASELINE
};

/// Two recoveries in a row at one height: two blocks, two rounds in both epochs, and old members
/// that sealed without a received statement are members of the new epoch.
pub const EPOCHS: Bounds = Bounds {
    name: "epochs",
    learners: 1,
    rounds: 2,
    values: 2,
    recoveries: 2,
    silent_after: true,
    rounds_after: 1,
    unheard_members: true,
    ..BASELINE
};

/// A planned record in flight: two heights, two rounds, two blocks; block 2 of the first height
/// swaps a member for a learner.
pub const PLANNED: Bounds = Bounds {
    name: "planned record in flight",
    learners: 1,
    rounds: 1,
    values: 2,
    rounds_after: 1,
    planned: true,
    ..BASELINE
};

/// A registry on an older copy of its store, beside the directives that it sent before.
pub const RESTORED: Bounds = Bounds {
    name: "restored registry",
    staging: true,
    second: Second::Restored,
    ..BASELINE
};

/// Two registries on two copies of one store.
pub const CLONED: Bounds = Bounds {
    name: "cloned registry",
    second: Second::Cloned,
    ..RESTORED
};

/// [`CLONED`] with a lease, so that it does not matter how many members have met a start.
pub const LEASED: Bounds = Bounds {
    name: "cloned registry, one lease",
    leased: true,
    ..CLONED
};

/// A take-over of a chain with four members.
pub const TAKE_OVER_OF_4: Bounds = Bounds {
    name: "take-over, n = 4",
    ballots: 2,
    second: Second::TakeOver,
    ..RESTORED
};

/// A take-over of a chain with five members: the smallest set in which a majority is no quorum and
/// may not intersect the fewest survivors.
pub const TAKE_OVER_OF_5: Bounds = Bounds {
    name: "take-over, n = 5",
    members: 5,
    ballots: 1,
    ..TAKE_OVER_OF_4
};

/// A take-over whose registry restarts before the take-over is complete.
pub const TAKE_OVER_TWICE: Bounds = Bounds {
    name: "take-over, two starts",
    ballots: 1,
    second_ballots: 2,
    ..TAKE_OVER_OF_4
};

/// The authority is replaced during a recovery: the successor takes over, and recovers from a
/// second loss.
///
/// An appointment puts the successor's ballots above all others ([`lockout`](crate::lockout)), and
/// voids no draft and no record. Nodes then drop the replaced registry's directives, which the
/// model covers as messages that never arrive.
pub const APPOINTED: Bounds = Bounds {
    name: "appointment, take-over, second loss",
    rounds: 1,
    locked: true,
    certificates: false,
    recoveries: 2,
    ..TAKE_OVER_TWICE
};

/// A take-over while a planned record is in flight: some members have its block, others have
/// precommitted it.
pub const TAKE_OVER_PLANNED: Bounds = Bounds {
    name: "take-over, planned record in flight",
    rounds: 1,
    values: 2,
    ballots: 1,
    planned: true,
    in_flight: true,
    certificates: false,
    ..TAKE_OVER_OF_4
};

/// Conditions of a seal: nodes that are cut off and come back, and a registry that reaches only
/// some of them.
pub const VETO: Bounds = Bounds {
    name: "veto and dry run",
    learners: 1,
    cuts: true,
    ..BASELINE
};
