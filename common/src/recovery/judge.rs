//! Conclusions from a set of statements.
//!
//! If `s` survivors have durably sealed the epoch that governs the height above the highest block among
//! their statements, and `s + q > n`, then every block that this epoch ever finalises there was locked by
//! one of them (Howard, Malkhi, Spiegelman, *Flexible Paxos*, arXiv 1608.06696). The lock of the highest
//! round is adopted; rounds are compared inside that epoch only.

use std::collections::{BTreeMap, BTreeSet};

use super::{StatedLock, Statement};
use crate::{
    crypto::PublicKey,
    ids::{Epoch, Hash, Height, Round},
    membership::ValidatorSet,
};

/// Validator sets by their epoch.
pub type Sets = BTreeMap<Epoch, ValidatorSet>;

/// Epochs whose validators are remembered, including the one in force; the oldest is dropped first. The statements of
/// a recovery refer to the last two or three.
pub const KNOWN_EPOCHS: usize = 64;

/// Returns the sets after that of a new epoch is added: the newest [`KNOWN_EPOCHS`].
pub fn with_set(sets: &Sets, set: ValidatorSet) -> Sets {
    let mut sets = sets.clone();
    sets.insert(set.epoch(), set);
    while sets.len() > KNOWN_EPOCHS {
        sets.pop_first();
    }
    sets
}

/// Returns how many members of `set` must seal and acknowledge for a recovery: `n - q + 1`, which share one with every quorum, or
/// more by the owners' fault model.
pub fn fewest_survivors(set: &ValidatorSet) -> usize {
    set.fault_model().enforced_survivors(set.rule(), set.len())
}

/// Returns `s + q - n - 1`: how many of `survivors` may lie without harm. Below 0 nothing may be adopted.
pub fn condition_margin(survivors: usize, set: &ValidatorSet) -> i64 {
    let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
    count(survivors) - count(set.blocking())
}

/// Everything that a set of statements hands over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Height of the highest block among the statements.
    pub head: Height,
    /// Hash of that block.
    pub head_hash: Hash,
    /// Epoch that governs the height above.
    pub governing: Epoch,
    /// The lock whose block is adopted at the height above, if there is one.
    pub adopted: Option<StatedLock>,
    /// Authors of the statements with that lock, who hold the block.
    pub holders: Vec<PublicKey>,
    /// Planned record that the adopted block carries; the recovery record succeeds that one.
    pub planned: Option<Epoch>,
    /// Members of the governing epoch whose statements count.
    pub survivors: BTreeSet<PublicKey>,
    /// How many of these members may lie without harm: the least margin over the epochs concerned.
    pub margin: i64,
    /// Authors whose statements do not count, and why.
    pub ignored: Vec<(PublicKey, &'static str)>,
}

impl Finding {
    /// Returns the epoch whose record the recovery record succeeds.
    pub fn succeeded(&self) -> Epoch {
        self.planned.unwrap_or(self.governing)
    }

    /// Returns height and hash of the last block of the old epochs: the adopted one, or the head.
    pub fn base(&self) -> (Height, Hash) {
        match &self.adopted {
            Some(lock) => (self.head.next(), lock.block()),
            None => (self.head, self.head_hash),
        }
    }
}

/// Why nothing may be adopted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// No statement counts.
    #[error("no statements received")]
    Nobody,
    /// The statements name two final blocks of one height.
    #[error("two blocks are reported as final at height {height}: {} and {}", blocks.0, blocks.1)]
    TwoHeads {
        /// Height of the blocks.
        height: Height,
        /// Hashes of the blocks.
        blocks: (Hash, Hash),
    },
    /// The epoch is not known here.
    #[error("unknown epoch {0}")]
    UnknownEpoch(Epoch),
    /// Too few members of an epoch are sealed.
    #[error("{have} of {n} validators of epoch {epoch} have sent a statement, {needed} required")]
    TooFew {
        /// The epoch.
        epoch: Epoch,
        /// Members whose statements count.
        have: usize,
        /// Members needed.
        needed: usize,
        /// Members of the epoch.
        n: usize,
    },
    /// Two proofs of one round are for different blocks: more validators have lied than a quorum tolerates.
    #[error("two blocks have a proof in round {round}: {} and {}", blocks.0, blocks.1)]
    Misbehaviour {
        /// The round.
        round: Round,
        /// The blocks.
        blocks: (Hash, Hash),
    },
}

impl Obstacle {
    /// Stable name, for programs and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::TwoHeads { .. } => "two_heads",
            Self::UnknownEpoch(_) => "unknown_epoch",
            Self::TooFew { .. } => "too_few",
            Self::Misbehaviour { .. } => "misbehaviour",
        }
    }
}

/// Returns whether others saw a vote of the author above the last vote that the author states, where that matters.
///
/// A vote above the author's head in an epoch below the one that governs there, by the author's own chain, does not
/// matter: a record has superseded that epoch at the head or below. Nothing can be final there by such votes, and no
/// lock of that epoch is adopted. A member that restarts does not read these votes again: its log starts with the
/// height to decide in the epoch that governs it. Votes of that epoch, and of a planned one in flight above it, do
/// matter; an honest member's votes there are above all of its older ones, so others report them. A member whose
/// chain was rolled back behind the record names the older epoch, and its votes expose it.
fn is_stale(statement: &Statement, all: &[&Statement]) -> bool {
    let last = statement.last_vote.map(|vote| vote.vote.position());
    all.iter()
        .flat_map(|other| &other.seen)
        .filter(|seen| seen.vote.validator == statement.author)
        // The log may lack votes of heights below the head.
        .filter(|seen| seen.vote.height > statement.head)
        .filter(|seen| seen.vote.epoch >= statement.governing)
        .any(|seen| Some(seen.vote.position()) > last)
}

/// Returns what these statements hand over. They must have been checked ([`Statement::check`]); of one author the
/// last statement counts. `sets` contains at least every epoch in which there may be votes.
///
/// # Errors
/// Returns why nothing may be adopted.
pub fn judge(statements: &[&Statement], sets: &Sets) -> Result<Finding, Obstacle> {
    hand_over(statements, sets, false)
}

/// Returns what these statements hand over, after an operator accepted a loss: one sealed member is enough, and blocks
/// that were final may be missing.
///
/// # Errors
/// Returns why nothing may be adopted: no member has sealed, or the statements contradict one another.
pub fn judge_forced(statements: &[&Statement], sets: &Sets) -> Result<Finding, Obstacle> {
    hand_over(statements, sets, true)
}

fn hand_over(statements: &[&Statement], sets: &Sets, forced: bool) -> Result<Finding, Obstacle> {
    let latest: BTreeMap<PublicKey, &Statement> = statements
        .iter()
        .map(|statement| (statement.author, *statement))
        .collect();
    let all: Vec<&Statement> = latest.into_values().collect();
    let mut ignored = Vec::new();
    let used: Vec<&Statement> = all
        .iter()
        .copied()
        .filter(|statement| {
            let stale = is_stale(statement, &all);
            if stale {
                ignored.push((
                    statement.author,
                    "other validators saw later votes from it than it reports",
                ));
            }
            !stale
        })
        .collect();
    let top = used.iter().max_by_key(|s| s.head).ok_or(Obstacle::Nobody)?;
    let (head, head_hash, governing) = (top.head, top.head_hash, top.governing);
    if let Some(other) = used
        .iter()
        .find(|s| s.head == head && (s.head_hash, s.governing) != (head_hash, governing))
    {
        return Err(Obstacle::TwoHeads {
            height: head,
            blocks: (head_hash, other.head_hash),
        });
    }
    let sealed_members = |epoch: Epoch| -> Result<BTreeSet<PublicKey>, Obstacle> {
        let set = sets.get(&epoch).ok_or(Obstacle::UnknownEpoch(epoch))?;
        let counts = |s: &&Statement| {
            let member = set.member(&s.author);
            member.is_some_and(|m| m.volume_id == s.volume) && s.sealed >= epoch
        };
        let members: BTreeSet<_> = used
            .iter()
            .copied()
            .filter(|s| counts(s))
            .map(|s| s.author)
            .collect();
        let needed = match forced {
            true => 1,
            false => fewest_survivors(set),
        };
        if members.len() < needed {
            return Err(Obstacle::TooFew {
                epoch,
                have: members.len(),
                needed,
                n: set.len(),
            });
        }
        Ok(members)
    };
    let survivors = sealed_members(governing)?;
    let set = sets
        .get(&governing)
        .ok_or(Obstacle::UnknownEpoch(governing))?;
    let locks: Vec<(&PublicKey, &StatedLock)> = used
        .iter()
        .filter(|s| survivors.contains(&s.author))
        .filter_map(|s| Some((&s.author, s.lock.as_ref()?)))
        .filter(|(_, lock)| lock.proof.height == head.next() && lock.proof.epoch == governing)
        .collect();
    let adopted = locks
        .iter()
        .map(|(_, lock)| *lock)
        .max_by_key(|lock| lock.round());
    if let Some(chosen) = adopted
        && let Some((_, other)) = locks
            .iter()
            .find(|(_, lock)| lock.round() == chosen.round() && lock.block() != chosen.block())
    {
        return Err(Obstacle::Misbehaviour {
            round: chosen.round(),
            blocks: (chosen.block(), other.block()),
        });
    }
    let mut margin = condition_margin(survivors.len(), set);
    let planned = adopted.and_then(|lock| lock.carries);
    if let Some(epoch) = planned {
        let members = sealed_members(epoch)?;
        let set = sets.get(&epoch).ok_or(Obstacle::UnknownEpoch(epoch))?;
        margin = margin.min(condition_margin(members.len(), set));
    }
    let holders = locks
        .iter()
        .filter(|(_, lock)| adopted.is_some_and(|chosen| lock.block() == chosen.block()))
        .map(|(author, _)| **author)
        .collect();
    Ok(Finding {
        head,
        head_hash,
        governing,
        adopted: adopted.cloned(),
        holders,
        planned,
        survivors,
        margin,
        ignored,
    })
}
