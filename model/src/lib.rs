//! A model of recovery from the permanent loss of a quorum of validators. It explores every
//! possible order of events, within bounds.
//!
//! Nothing here runs in a node. The model shows which rules prevent a fork, and that each of them
//! is needed. The node and the registry implement those rules, and the simulator tests that
//! implementation.
//!
//! A *member* is a validator of an epoch. In a recovery, the surviving members *seal* (promise to
//! stop voting in their epoch) and report their last block and lock in a *statement*. From the
//! statements the registry makes a *draft* of the next epoch record, which the new members *stage*
//! on disk and acknowledge before the registry signs it. A *ballot* numbers one such attempt, and a
//! *start* is one run of a registry. `n` is the number of members, and `q` their quorum.
//!
//! # What is modelled
//!
//! * **Voting** is reduced to the parts that recovery depends on. In each round of an epoch one
//!   block at most can have a quorum of prevotes; a member locks and precommits that block unless
//!   it went to the next round, and a locked member helps no other block to a quorum there.
//!   Precommits never vanish: a node that collected them may complete a certificate at any time, so
//!   a block counts as final from the moment when a quorum has *sent* precommits for it.
//! * **Message delivery** is up to the scheduler: a step that a node does not take is a message
//!   that did not arrive. A member that is cut off from the survivors continues to vote before and
//!   after the record (a zombie). A member that comes back and learns of the record stops voting,
//!   so it can do no more harm than a zombie. Old members therefore learn of a record only if they
//!   are in its validator set.
//! * **Disk and memory** are distinguished where a crash makes a difference. With the correct rules
//!   a crash changes nothing, so crashes need no bound. A wiped volume loses everything; a rolled
//!   back volume loses its votes and its seal.
//! * **The registry** keeps ballots and records on disk; a crash loses the current draft and the
//!   acknowledgements, and opens the next ballot. Directives of the old ballot continue to arrive.
//! * **Statements** are snapshots of a node, and stay usable. A draft may use any set of them that
//!   fulfils the survivor condition ([`rules::condition_holds`]), because the other statements may
//!   have been lost.
//! * **Heights** are two. The *first* follows the last block that all members have. The *second*
//!   follows the first, and exists only where a planned record is in flight.
//!
//! # Bounds
//!
//! A *world* is one bounded configuration of the model. A single world with every fault would be
//! too large to explore, so [`bounds`] defines fourteen, each explored exhaustively on its own:
//! four members (five where a take-over is about majorities), two rounds, two blocks, two ballots
//! and two recoveries, each in the worlds where the rule in question can fail. States that differ
//! only in interchangeable nodes or blocks are merged. `AXOLOTL_MODEL_LARGE=1` widens each world
//! for long runs.
//!
//! | World | Voting | Recovery | Besides |
//! |---|---|---|---|
//! | [`SEAL`](bounds::SEAL) | 2 rounds, 2 blocks | 1, signed at once | 2 wiped or rolled back volumes |
//! | [`LIAR`](bounds::LIAR) | 2 rounds, 2 blocks | 1, signed at once | one member precommits everything and lies about its lock |
//! | [`STAGING`](bounds::STAGING) | 1 round, 1 block | 2; the first by draft, staging, record, with 2 ballots | registry and nodes crash anywhere |
//! | [`EPOCHS`](bounds::EPOCHS) | 2 rounds, then 1 in the new epoch; 2 blocks | 2, signed at once | members with a lock of the old epoch in the new one |
//! | [`PLANNED`](bounds::PLANNED) | 1 round in each of two epochs, 2 blocks | 1, signed at once | a block that carries a planned record, two heights |
//! | [`RESTORED`](bounds::RESTORED) | none | 1, staged | a registry on an older copy of the store |
//! | [`CLONED`](bounds::CLONED) | none | 1, staged | a registry on a copy of the store as it is |
//! | [`LEASED`](bounds::LEASED) | none | 1, staged | the same, and a lease decides which of the two may recover |
//! | [`TAKE_OVER_OF_4`](bounds::TAKE_OVER_OF_4) | none | 1, staged, 2 ballots | a take-over beside the first registry |
//! | [`TAKE_OVER_OF_5`](bounds::TAKE_OVER_OF_5) | none | 1, staged, 1 ballot | the same, n = 5 |
//! | [`TAKE_OVER_TWICE`](bounds::TAKE_OVER_TWICE) | none | 1, staged, 1 ballot, 2 of the take-over | the registry that takes over starts once more |
//! | [`TAKE_OVER_PLANNED`](bounds::TAKE_OVER_PLANNED) | all have precommitted the block with the planned record | 1, staged, 1 ballot | a take-over beside the first registry |
//! | [`APPOINTED`](bounds::APPOINTED) | all have precommitted one block | 2; the first staged | an appointed registry takes over beside the replaced one, then a second loss |
//! | [`VETO`](bounds::VETO) | none | dry run and seal | nodes are cut off and come back |
//!
//! Where one registry recovers twice, the old epoch is silent after its record
//! ([`SEAL`](bounds::SEAL) covers an old epoch that continues). A second recovery is signed at
//! once.
//!
//! Not modelled: time (the veto depends on the number of reachable members), more than one planned
//! record (the record that replaces an attempt when a quorum of unsealed members is alive is in
//! flight like any other), forced records, a second take-over, transfer of blocks (a block that a
//! node holds can be fetched), and the messages of the amnesia check: the statements that a rolled
//! back volume lost are assumed to be known to the nodes that it asks, otherwise it counts as
//! byzantine.
//!
//! # Other models
//!
//! * [`theft`] and [`lockout`]: a thief of the authority's key.
//! * [`signers`]: keys that are asked to sign two decisions with the same number.
//! * [`rebuild`]: a registry store that learns the epochs that it lacks.
//! * [`veto`]: the length of the veto.
//! * [`pruning`]: nodes that prune to a size budget.
//! * [`restore`]: a chain that is restored twice from one archive.
//! * [`owners`]: a registry operator who also owns a seat.
//! * [`charter`]: owners who appoint a registry and choose the fault model.
//! * [`motions`]: a registry that cheats with the approvals of motions.
//! * [`params`]: the changes of parameters that only the offline keys may approve.
//! * [`failover`] and [`late_calls`]: registry replicas, with their shared store and their runtime.
//!
//! # Properties
//!
//! [`properties`] lists what must hold, and for each world what must be possible in it, so that no
//! world is empty. [`rules::Mutant`] breaks each rule on purpose; the tests show for each that a
//! property fails, and which one, with the shortest history found.
//!
//! # Lessons of the model
//!
//! Each of these is a rule in [`rules`] with its mutant. They do not follow from a plain reading of
//! the design.
//!
//! 1. **Enough old members acknowledge** ([`rules::may_sign`], `AcksOfLearners`). A quorum of the
//!    new set may consist of one old member and learners. Members A, B, C, D; A and B seal; B and
//!    two learners stage and acknowledge; the record is signed, and its registry is lost. A
//!    take-over reaches A, C and D, a quorum of the old set: it finds the seal of A, but no draft,
//!    makes its own, and signs the same number again. So a record also needs the acknowledgements
//!    of `n - q + 1` members of the set that it succeeds: every quorum of that set then contains a
//!    member that has staged it, as in Flexible Paxos. The price: with the fewest survivors, one
//!    that fails between seal and record must come back.
//! 2. **Enough members have met the start** ([`rules::start_is_enrolled`], `UnmetStart`). The list
//!    of starts refuses a copy of the store only at nodes that have met a start which the copy
//!    lacks. A registry restarts and meets A and B only; a copy of its store from before meets C
//!    and D only; both lists contain the previous start, both recover with two survivors, and both
//!    sign the same number. So a start recovers with fewer than a quorum only after a quorum of
//!    members has met it, none of which has answered a ballot that the start's store does not know;
//!    a start that finds in its store a recovery opened by such a start continues it. The only
//!    remaining assumption is that the store is not copied while a recovery is open. Where a lease
//!    names the ballots that may send directives ([`rules::may_be_named`], `NewerStoreIgnored`), a
//!    start need not have met anybody.
//! 3. **The record is written only under the newest ballot of the store**
//!    ([`rules::may_sign_under`], `OldBallotSigned`). Signing each number only once is not enough.
//!    A process that lost its store for a while has the acknowledgements of ballot 1; its successor
//!    stages another draft under ballot 2, which replaces the staged one; the first process then
//!    writes its record, the only one of that number, for a block that nobody holds any more.
//! 4. **The check of a restarted member asks for its seals too** ([`rules::volume_votes`],
//!    `SealsNotAsked`). Asking for the highest vote does not detect a rollback that removed only
//!    the seal. A member that never voted at this height seals and states so, is rolled back to
//!    before that, and passes a check of votes: it precommits with unreachable members, above the
//!    base of the record that its statement allowed. So an answer to the check also reports the
//!    member's statements that the answering node knows.
//! 5. **A member whose statement was lost can hold locks of two epochs at one height**
//!    ([`rules::adopted`], `LocksAcrossEpochs`). If a member's statement was lost and the member is
//!    nevertheless in the new set, its old lock is harmless, but only because locks carry their
//!    epoch.
//!
//! Two rules were found by review of the implementation, and added here with their mutants:
//!
//! 6. **A take-over asks the planned epoch too** ([`rules::take_over_asks_planned_epoch`],
//!    `TakeOverOfOneEpoch`). A planned record swaps A for E, and its block is in flight. B and E
//!    seal, stage and acknowledge a draft that succeeds the planned epoch, and the draft is signed.
//!    A, C and D are a quorum of the previous epoch and do not know of it: a take-over that asks
//!    only them signs the number again.
//! 7. **Each start of a take-over asks again** ([`rules::may_take_over`], `TakeOverOnce`). The
//!    staged draft is known to the quorum that answered, not to the store. A take-over receives
//!    answers of A, B and C, of which A has staged the draft of the first registry; its process
//!    ends before it has adopted that draft. The next start, satisfied with B and C, makes another
//!    one.
//!
//! One rule was found outside the model, which assumes it: **a statement does not wait for the
//! amnesia check**, which needs the answers of `n - q + 1` others. With the fewest survivors there
//! are only `n - q` others, and a survivor that restarts could never make a statement again. The
//! comparison of statements serves as its check.

pub mod bounds;
pub mod charter;
mod drafts;
mod effects;
pub mod failover;
pub mod late_calls;
pub mod lockout;
pub mod motions;
pub mod owners;
pub mod params;
pub mod properties;
pub mod pruning;
pub mod rebuild;
pub mod restart;
pub mod restore;
pub mod rules;
pub mod signers;
pub mod state;
mod steps;
pub mod theft;
pub mod veto;

pub use drafts::RecoveryModel;
pub use steps::RecoveryModelStep;
