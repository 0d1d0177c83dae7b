//! Determines from the survivors' statements at which block a recovery continues the chain.
//!
//! The *head* is the highest final block in the statements. The *governing* epoch is the one that
//! votes on the height above the head. It has `validator_count` validators and a quorum of `q`.
//!
//! If `s` survivors have durably sealed the governing epoch, and `s + q > n`, then one of them has
//! locked any block that this epoch can ever finalise at that height (Howard, Malkhi, Spiegelman,
//! *Flexible Paxos*, arXiv 1608.06696). So the recovery adopts the lock of the highest round. Locks
//! of other epochs are ignored, because rounds are comparable only within one epoch.

use std::collections::{BTreeMap, BTreeSet};

use super::{SealStatement, SealStatementLock};
use crate::{
    crypto::PublicKey,
    ids::{Epoch, Hash, Height, Round},
    membership::ValidatorSet,
};

/// Validator sets by their epoch.
pub type ValidatorSets = BTreeMap<Epoch, ValidatorSet>;

/// Number of recent epochs whose validators are remembered, including the one in force. The
/// statements of a recovery refer only to the last two or three.
pub const MAX_KNOWN_EPOCHS: usize = 64;

/// Returns a copy of `sets` with `set` added, limited to the newest [`MAX_KNOWN_EPOCHS`].
pub fn with_set_added(sets: &ValidatorSets, set: ValidatorSet) -> ValidatorSets {
    let mut sets = sets.clone();
    sets.insert(set.epoch(), set);
    while sets.len() > MAX_KNOWN_EPOCHS {
        sets.pop_first();
    }
    sets
}

/// Returns how many members of `set` must seal and acknowledge for a recovery. That is `n - q + 1`,
/// so that they intersect every quorum, or more if the owners' fault model requires it.
pub fn min_survivors(set: &ValidatorSet) -> usize {
    set.fault_model().enforced_survivors(set.rule(), set.len())
}

/// Returns `s + q - n - 1`: how many survivors may lie without making the recovery unsafe. A
/// negative margin means that there are too few survivors for a safe recovery.
pub fn safety_margin(survivors: usize, set: &ValidatorSet) -> i64 {
    let to_i64 = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    to_i64(survivors) - to_i64(set.blocking_minority())
}

/// What follows from a set of statements: where the chain continues, and how safe that is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryAssessment {
    /// Height of the highest final block in the statements.
    pub head_height: Height,
    /// Hash of that block.
    pub head_hash: Hash,
    /// The epoch that votes on the height above the head.
    pub epoch_of_next_block: Epoch,
    /// The lock whose block is adopted at the height above the head, if there is one.
    pub lock_on_adopted_block: Option<SealStatementLock>,
    /// The survivors that are locked on the adopted block, and can therefore provide it.
    pub adopted_block_holders: Vec<PublicKey>,
    /// Number of the planned record that the adopted block carries, if there is one.
    pub adopted_block_record_epoch: Option<Epoch>,
    /// Members of the governing epoch whose statements count.
    pub survivors: BTreeSet<PublicKey>,
    /// How many survivors may lie without making the recovery unsafe. If the adopted block carries
    /// a planned record, this is the smaller margin of the two epochs.
    pub tolerated_lying_survivors: i64,
    /// Authors whose statements do not count, each with the reason.
    pub ignored_statement_authors: Vec<(PublicKey, &'static str)>,
}

impl RecoveryAssessment {
    /// Returns the epoch that the recovery record must succeed.
    pub fn predecessor_epoch(&self) -> Epoch {
        self.adopted_block_record_epoch
            .unwrap_or(self.epoch_of_next_block)
    }

    /// Returns height and hash of the last block before the new epoch: the adopted block if there
    /// is one, and otherwise the head.
    pub fn base(&self) -> (Height, Hash) {
        match &self.lock_on_adopted_block {
            Some(lock) => (self.head_height.next(), lock.block()),
            None => (self.head_height, self.head_hash),
        }
    }
}

/// Why a set of statements does not permit a recovery.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryObstacle {
    /// No statement counts.
    #[error("no statements received")]
    NoStatements,
    /// The statements name two final blocks of one height.
    #[error("two blocks are reported as final at height {height}: {} and {}", blocks.0, blocks.1)]
    ConflictingHeads {
        /// Height of the blocks.
        height: Height,
        /// Hashes of the blocks.
        blocks: (Hash, Hash),
    },
    /// The epoch is not known here.
    #[error("unknown epoch {0}")]
    UnknownEpoch(Epoch),
    /// Too few members of an epoch are sealed.
    #[error(
        "{survivor_count} of {validator_count} validators of epoch {epoch} have sent a statement, {required_survivors} required"
    )]
    TooFewSurvivors {
        epoch: Epoch,
        /// Members whose statements count.
        survivor_count: usize,
        /// Members needed.
        required_survivors: usize,
        /// Members of the epoch.
        validator_count: usize,
    },
    /// Two different blocks have a proof-of-lock in the same round, so more validators have
    /// equivocated than the chain tolerates.
    #[error("two blocks have a proof in round {round}: {} and {}", blocks.0, blocks.1)]
    ConflictingLocks { round: Round, blocks: (Hash, Hash) },
}

impl RecoveryObstacle {
    /// Returns a stable name, for programs and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoStatements => "nobody",
            Self::ConflictingHeads { .. } => "two_heads",
            Self::UnknownEpoch(_) => "unknown_epoch",
            Self::TooFewSurvivors { .. } => "too_few",
            Self::ConflictingLocks { .. } => "misbehaviour",
        }
    }
}

/// Returns whether another validator saw a later vote by a statement's author than the author
/// reports. Then the author's disk was rolled back, and the statement may omit a lock.
fn is_stale(statement: &SealStatement, all_statements: &[&SealStatement]) -> bool {
    let last_reported = statement.last_vote.map(|signed| signed.vote.position());

    all_statements
        .iter()
        .flat_map(|other| &other.highest_peer_votes)
        .map(|signed| &signed.vote)
        .filter(|vote| vote.validator == statement.author)
        // An intact consensus log may lack the votes of heights that are already final.
        .filter(|vote| vote.height > statement.head_height)
        // Skip votes of epochs before the author's governing epoch, which votes on its next block.
        // An honest author forgets those at a restart. That is harmless: they can finalise nothing,
        // and a recovery never uses their locks. Skipping them hides no rollback. Peers report the
        // author's highest vote, so they report one of the governing or a later epoch if they saw
        // any. And an author that was rolled back into an older epoch states that epoch as
        // governing, so its votes in that epoch are not skipped.
        .filter(|vote| vote.epoch >= statement.epoch_of_next_block)
        .any(|vote| Some(vote.position()) > last_reported)
}

/// Determines from the survivors' statements where the chain continues.
///
/// The statements must have passed [`SealStatement::check`]. If an author has several, the last one
/// counts. `sets` must contain every epoch in which there may be votes.
///
/// # Errors
/// When too few members have sealed, or the statements contradict one another.
pub fn assess_statements(
    statements: &[&SealStatement],
    sets: &ValidatorSets,
) -> Result<RecoveryAssessment, RecoveryObstacle> {
    assess(statements, sets, false)
}

/// Determines where the chain continues after an operator has accepted data loss. One sealed member
/// is enough, so blocks that were final may be lost.
///
/// # Errors
/// When no member has sealed, or the statements contradict one another.
pub fn assess_statements_forced(
    statements: &[&SealStatement],
    sets: &ValidatorSets,
) -> Result<RecoveryAssessment, RecoveryObstacle> {
    assess(statements, sets, true)
}

fn assess(
    statements: &[&SealStatement],
    sets: &ValidatorSets,
    is_forced: bool,
) -> Result<RecoveryAssessment, RecoveryObstacle> {
    let latest_by_author: BTreeMap<PublicKey, &SealStatement> = statements
        .iter()
        .map(|statement| (statement.author, *statement))
        .collect();
    let latest_statements: Vec<&SealStatement> = latest_by_author.into_values().collect();

    // Ignore a validator whose statement omits votes that others saw from it: it may have forgotten
    // a lock too.
    let mut trusted_statements = Vec::new();
    let mut ignored_authors = Vec::new();
    for &statement in &latest_statements {
        if is_stale(statement, &latest_statements) {
            ignored_authors.push((
                statement.author,
                "other validators saw later votes from it than it reports",
            ));
        } else {
            trusted_statements.push(statement);
        }
    }

    let highest = statement_with_highest_head(&trusted_statements)?;
    let governing_epoch = highest.epoch_of_next_block;
    let governing_set = sets
        .get(&governing_epoch)
        .ok_or(RecoveryObstacle::UnknownEpoch(governing_epoch))?;
    let survivors = require_survivors(
        &trusted_statements,
        governing_epoch,
        governing_set,
        is_forced,
    )?;

    // The lost validators may have finalised one more block. If so, a survivor is locked on it. So
    // the recovery adopts (makes final) the block that was locked in the highest round.
    let locks: Vec<(&PublicKey, &SealStatementLock)> = trusted_statements
        .iter()
        .filter(|statement| survivors.contains(&statement.author))
        .filter_map(|statement| Some((&statement.author, statement.lock.as_ref()?)))
        .filter(|(_, lock)| {
            lock.proof_of_lock.height == highest.head_height.next()
                && lock.proof_of_lock.epoch == governing_epoch
        })
        .collect();
    let adopted_lock = lock_of_highest_round(&locks)?;
    let block_holders = locks
        .iter()
        .filter(|(_, lock)| adopted_lock.is_some_and(|adopted| lock.block() == adopted.block()))
        .map(|(author, _)| **author)
        .collect();

    // If the adopted block carries a planned record, which changes the validators, the new
    // validators may already have voted above the block. So enough of them must have sealed
    // (promised to stop voting) as well.
    let mut margin = safety_margin(survivors.len(), governing_set);
    let planned_epoch = adopted_lock.and_then(|lock| lock.locked_block_record_epoch);
    if let Some(epoch) = planned_epoch {
        let planned_set = sets
            .get(&epoch)
            .ok_or(RecoveryObstacle::UnknownEpoch(epoch))?;
        let planned_survivors =
            require_survivors(&trusted_statements, epoch, planned_set, is_forced)?;
        margin = margin.min(safety_margin(planned_survivors.len(), planned_set));
    }

    Ok(RecoveryAssessment {
        head_height: highest.head_height,
        head_hash: highest.head_hash,
        epoch_of_next_block: governing_epoch,
        lock_on_adopted_block: adopted_lock.cloned(),
        adopted_block_holders: block_holders,
        adopted_block_record_epoch: planned_epoch,
        survivors,
        tolerated_lying_survivors: margin,
        ignored_statement_authors: ignored_authors,
    })
}

/// Returns a statement with the highest head. All statements of that height must agree on the block
/// and on the epoch that follows it.
fn statement_with_highest_head<'a>(
    statements: &[&'a SealStatement],
) -> Result<&'a SealStatement, RecoveryObstacle> {
    let highest = statements
        .iter()
        .copied()
        .max_by_key(|statement| statement.head_height)
        .ok_or(RecoveryObstacle::NoStatements)?;

    let contradicting = statements
        .iter()
        .filter(|other| other.head_height == highest.head_height)
        .find(|other| {
            other.head_hash != highest.head_hash
                || other.epoch_of_next_block != highest.epoch_of_next_block
        });
    if let Some(other) = contradicting {
        return Err(RecoveryObstacle::ConflictingHeads {
            height: highest.head_height,
            blocks: (highest.head_hash, other.head_hash),
        });
    }
    Ok(highest)
}

/// Returns the members of `set` that have sealed `epoch`, that is, promised to stop voting in it.
/// Fails if they are too few for a recovery.
fn require_survivors(
    statements: &[&SealStatement],
    epoch: Epoch,
    set: &ValidatorSet,
    is_forced: bool,
) -> Result<BTreeSet<PublicKey>, RecoveryObstacle> {
    let mut survivors = BTreeSet::new();
    for statement in statements {
        // A member whose data volume differs from the one in `set` has lost its locks, and does not
        // count.
        let is_member_on_own_volume = set
            .member(&statement.author)
            .is_some_and(|member| member.volume_id == statement.volume_id);
        if is_member_on_own_volume && statement.sealed_epoch >= epoch {
            survivors.insert(statement.author);
        }
    }

    let needed = if is_forced { 1 } else { min_survivors(set) };
    if survivors.len() < needed {
        return Err(RecoveryObstacle::TooFewSurvivors {
            epoch,
            survivor_count: survivors.len(),
            required_survivors: needed,
            validator_count: set.len(),
        });
    }
    Ok(survivors)
}

/// Returns the lock of the highest round, if there is any lock. All locks of that round must be on
/// the same block.
fn lock_of_highest_round<'a>(
    locks: &[(&PublicKey, &'a SealStatementLock)],
) -> Result<Option<&'a SealStatementLock>, RecoveryObstacle> {
    let all_locks = || locks.iter().map(|(_, lock)| *lock);
    let Some(highest) = all_locks().max_by_key(|lock| lock.round()) else {
        return Ok(None);
    };

    let contradicting =
        all_locks().find(|lock| lock.round() == highest.round() && lock.block() != highest.block());
    if let Some(other) = contradicting {
        return Err(RecoveryObstacle::ConflictingLocks {
            round: highest.round(),
            blocks: (highest.block(), other.block()),
        });
    }
    Ok(Some(highest))
}
