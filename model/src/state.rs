//! States of the model, packed so that millions of them can be compared, sorted and hashed.
//!
//! Everything that belongs to one node is packed into one integer, including its membership in
//! drafts. So two states that differ only in the names of nodes are equal after the integers of
//! interchangeable nodes are sorted, and the representative of a state is exact.

use std::{
    fmt,
    hash::{Hash, Hasher},
};

use stateright::Representative;

/// A block at one height: 1 or 2; 0 stands for none.
pub type Value = u8;

/// The maximum number of nodes in a model, learners included.
pub const MAX_NODES: usize = 8;
/// The maximum number of ballots in a model, and therefore of drafts.
pub const MAX_BALLOTS: usize = 3;

/// The bits that one epoch's votes take in a node's packed state.
///
/// Bits 0..4 hold the precommit that the node remembers for each of the two rounds. Bit 4 is the
/// round that the node has reached. Bits 5..9 say, per round and block, whether a precommit was
/// sent.
const VOTE_BITS_PER_EPOCH: u32 = 9;

/// A lock: its epoch, round and block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The epoch in which the lock was taken.
    pub epoch: u8,
    /// Round inside that epoch.
    pub round: u8,
    /// The block.
    pub block: Value,
}

/// One node: its disk, its memory, and the messages that it has sent.
///
/// Sent votes never vanish, whatever happens to the node: a node that collected them may still
/// complete a certificate.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PackedNodeState(u64);

macro_rules! fields {
    ($($(#[$doc:meta])* $get:ident, $set:ident: $shift:literal, $width:literal;)*) => {
        impl PackedNodeState {
            $(
                $(#[$doc])*
                pub const fn $get(self) -> u8 {
                    self.bits($shift, $width)
                }

                $(#[$doc])*
                pub const fn $set(&mut self, to: u8) {
                    self.set_bits($shift, $width, to);
                }
            )*
        }
    };
}

fields! {
    // Each line gives a getter, a setter, and the field's offset and width in bits.
    // Bits 0..18 are the votes of two epochs: see `VOTE_BITS_PER_EPOCH`.
    /// The block in the node's block log at the first height.
    first, set_first: 18, 2;
    /// The block in the node's block log at the second height.
    second, set_second: 20, 2;
    /// The newest epoch that the node knows.
    epoch, set_epoch: 22, 2;
    /// Epochs sealed: 0 none, 1 epoch 0, 2 up to epoch 1.
    sealed, set_sealed: 24, 2;
    /// Epochs sealed on disk, as a restart would find them.
    sealed_on_disk, set_sealed_on_disk: 26, 2;
    /// The highest ballot that the node has answered.
    promised, set_promised: 28, 2;
    /// The draft that the node has staged, by its ballot.
    staged, set_staged: 30, 2;
    /// Epochs that the node's last statement seals; 0 if it has made none.
    said, set_said: 32, 2;
    /// The block at the first height that the last statement reports with a certificate.
    said_first, set_said_first: 34, 2;
    /// The block at the second height that the last statement reports.
    said_second, set_said_second: 36, 2;
    /// The lock in the last statement: 0 for none, else 1 + 4 * epoch + 2 * round + (value - 1).
    said_lock, set_said_lock: 38, 4;
    /// The statement is older than what others saw of its author.
    said_stale, set_said_stale: 42, 1;
    /// Drafts whose new set contains the node, one bit each.
    drafts, set_drafts: 43, 3;
    /// Drafts that the node has acknowledged, one bit each.
    acks, set_acks: 46, 3;
    /// The node's volume was wiped.
    wiped, set_wiped: 49, 1;
    /// The node's volume was rolled back.
    rolled_back, set_rolled_back: 50, 1;
    /// The node is unreachable for the registry and for the others.
    cut, set_cut: 51, 1;
    /// The registry start that the node met last: 0 for none, 1 for the first registry's, 2 for its
    /// copy's.
    met, set_met: 52, 2;
}

impl PackedNodeState {
    const fn bits(self, shift: u32, width: u32) -> u8 {
        ((self.0 >> shift) & ((1 << width) - 1)) as u8
    }

    const fn set_bits(&mut self, shift: u32, width: u32, to: u8) {
        let mask = (1u64 << width) - 1;
        assert!(to as u64 <= mask, "a field holds what is put into it");
        self.0 = (self.0 & !(mask << shift)) | ((to as u64) << shift);
    }

    /// Returns the precommit that the node remembers for a round of an epoch.
    pub const fn precommit(self, epoch: u8, round: u8) -> Value {
        self.bits(VOTE_BITS_PER_EPOCH * epoch as u32 + 2 * round as u32, 2)
    }

    /// Returns the round of an epoch that the node has reached: 1 if it prevoted there, else 0.
    pub const fn round(self, epoch: u8) -> u8 {
        self.bits(VOTE_BITS_PER_EPOCH * epoch as u32 + 4, 1)
    }

    /// Returns whether the node has sent a precommit for a block in a round of an epoch.
    pub const fn has_sent(self, epoch: u8, round: u8, value: Value) -> bool {
        self.bits(
            VOTE_BITS_PER_EPOCH * epoch as u32 + 5 + 2 * round as u32 + (value - 1) as u32,
            1,
        ) == 1
    }

    /// Enters round 1.
    pub const fn advance(&mut self, epoch: u8) {
        self.set_bits(VOTE_BITS_PER_EPOCH * epoch as u32 + 4, 1, 1);
    }

    /// Locks a block, and sends the precommit for it.
    pub const fn vote(&mut self, epoch: u8, round: u8, value: Value) {
        let epoch_offset = VOTE_BITS_PER_EPOCH * epoch as u32;
        self.set_bits(epoch_offset + 2 * round as u32, 2, value);
        self.set_bits(
            epoch_offset + 5 + 2 * round as u32 + (value - 1) as u32,
            1,
            1,
        );
    }

    /// Drops the node's own votes of an epoch; sent votes stay sent.
    pub const fn forget_votes(&mut self, epoch: u8) {
        self.set_bits(VOTE_BITS_PER_EPOCH * epoch as u32, 4, 0);
        self.set_bits(VOTE_BITS_PER_EPOCH * epoch as u32 + 4, 1, 0);
    }

    /// Drops all votes of an epoch that is over, including the sent ones.
    pub const fn forget_epoch(&mut self, epoch: u8) {
        self.set_bits(VOTE_BITS_PER_EPOCH * epoch as u32, VOTE_BITS_PER_EPOCH, 0);
    }

    /// Returns whether the node has sent votes that it does not remember.
    pub fn has_forgotten_votes(self) -> bool {
        [0, 1].iter().any(|&epoch| {
            [0, 1].iter().any(|&round| {
                [1, 2].iter().any(|&value| {
                    self.has_sent(epoch, round, value) && self.precommit(epoch, round) != value
                })
            })
        })
    }

    /// Returns whether a rollback erased votes that other nodes have seen.
    pub fn has_lost_votes(self) -> bool {
        self.rolled_back() == 1 && self.has_forgotten_votes()
    }

    /// Returns whether a rollback erased a seal that others know of from the node's statement.
    pub fn has_lost_its_seal(self) -> bool {
        self.rolled_back() == 1 && self.said() > self.sealed()
    }

    /// Returns the node's lock of an epoch: the highest round in which it precommitted.
    pub fn lock(self, epoch: u8) -> Option<Lock> {
        [1, 0].iter().find_map(|&round| {
            let value = self.precommit(epoch, round);
            (value > 0).then_some(Lock {
                epoch,
                round,
                block: value,
            })
        })
    }

    /// Returns the lock in the node's statement.
    pub fn stated_lock(self) -> Option<Lock> {
        let code = self.said_lock().checked_sub(1)?;
        Some(Lock {
            epoch: code / 4,
            round: code / 2 % 2,
            block: code % 2 + 1,
        })
    }

    /// Writes a lock into the node's statement.
    pub fn set_stated_lock(&mut self, lock: Option<Lock>) {
        let code = |lock: Lock| 1 + 4 * lock.epoch + 2 * lock.round + (lock.block - 1);
        self.set_said_lock(lock.map_or(0, code));
    }

    /// Returns whether the node is in the new validator set of a ballot's draft.
    pub const fn is_in_draft(self, ballot: u8) -> bool {
        self.drafts() >> (ballot - 1) & 1 == 1
    }

    /// Returns whether the node has acknowledged a draft.
    pub const fn has_acknowledged(self, ballot: u8) -> bool {
        self.acks() >> (ballot - 1) & 1 == 1
    }

    /// Exchanges the two blocks in the whole state of the node.
    fn exchange_values(&mut self) {
        // The fields that hold a block: the four precommits, `first`, `second`, `said_first` and
        // `said_second`.
        for shift in [0, 2, 9, 11, 18, 20, 34, 36] {
            self.set_bits(shift, 2, other_block(self.bits(shift, 2)));
        }

        // The pairs of flags that say for which block a precommit was sent.
        for shift in [5, 7, 14, 16] {
            let pair = self.bits(shift, 2);
            self.set_bits(shift, 2, (pair >> 1) | ((pair & 1) << 1));
        }

        if let Some(lock) = self.stated_lock() {
            self.set_stated_lock(Some(Lock {
                block: other_block(lock.block),
                ..lock
            }));
        }
    }
}

impl fmt::Debug for PackedNodeState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "e{}", self.epoch())?;
        for epoch in [0, 1] {
            if let Some(lock) = self.lock(epoch) {
                write!(out, " lock e{epoch} r{} b{}", lock.round, lock.block)?;
            }
        }

        for (label, value) in [
            ("first", self.first()),
            ("second", self.second()),
            ("sealed", self.sealed()),
            ("promised", self.promised()),
            ("staged", self.staged()),
            ("wiped", self.wiped()),
            ("rolled back", self.rolled_back()),
        ] {
            if value > 0 {
                write!(out, " {label} {value}")?;
            }
        }
        Ok(())
    }
}

const fn other_block(value: Value) -> Value {
    match value {
        1 => 2,
        2 => 1,
        none => none,
    }
}

/// The handover of a ballot's draft to a new epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Draft {
    /// The number of the new epoch; 0 where there is no draft.
    pub new_epoch: u8,
    /// The epoch that the draft succeeds.
    pub previous_epoch: u8,
    /// The block at the first height, final or adopted.
    pub block_at_first_height: Value,
    /// The block at the second height, final or adopted.
    pub block_at_second_height: Value,
    /// The last block of the handover is final by the record, not by a certificate.
    pub is_last_block_adopted: bool,
    /// The ballot of the original draft, of which this one may be a copy.
    pub original_draft_ballot: u8,
}

/// A state of the whole model.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecoveryModelState {
    /// Members of epoch 0 first, then learners.
    pub nodes: [PackedNodeState; MAX_NODES],
    /// The one block that a quorum prevoted, per epoch and round.
    pub polka_by_epoch_and_round: [[Value; 2]; 2],
    /// Drafts by their ballot, minus one.
    pub drafts_by_ballot: [Draft; MAX_BALLOTS],
    /// Ballots whose draft is signed as a record, one bit each.
    pub signed_ballot_mask: u8,
    /// The current ballot of each registry; 0 before its first.
    pub current_ballot_by_registry: [u8; 2],
    /// Registries with a ballot that the lease has named, one bit each.
    pub lease_named_registry_mask: u8,
    /// The quorum of epoch 0 was unreachable once.
    pub was_initial_quorum_lost: bool,
    /// A node sealed although too few nodes were reachable for a quorum of the new set.
    pub has_sealed_in_vain: bool,
    /// A property was violated when votes of an old epoch were dropped.
    pub had_conflicting_votes: bool,
    /// A sealed node's chain was extended by a certificate.
    pub was_extended_after_seal: bool,
    /// Wipes and rollbacks that may still happen.
    pub remaining_wipes_and_rollbacks: u8,
    /// The number of learners that have caught up, in the worlds that count them.
    pub synced_learner_count: u8,
    /// Progress of the last ballot when the registry crashed: 1 no draft, 2 a draft, 3 a staged
    /// draft; 0 if the registry did not crash.
    pub ballot_progress_at_crash: u8,
    /// The end index, exclusive, of each group of interchangeable nodes in `nodes`.
    pub symmetry_group_ends: [u8; 4],
    /// The two blocks are interchangeable.
    pub are_blocks_interchangeable: bool,
}

/// Implemented by hand, for speed: a few 64-bit integers instead of sixty single bytes. Fields that
/// never change in a model are left out.
impl Hash for RecoveryModelState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let mut words = [0u64; MAX_NODES + 2];
        for (word, node) in words.iter_mut().zip(self.nodes) {
            *word = node.0;
        }

        let [drafts, rest] = &mut words[MAX_NODES..] else {
            unreachable!("two words are left")
        };
        for draft in self.drafts_by_ballot {
            let word = u64::from(draft.new_epoch)
                | u64::from(draft.previous_epoch) << 2
                | u64::from(draft.block_at_first_height) << 4
                | u64::from(draft.block_at_second_height) << 6
                | u64::from(draft.is_last_block_adopted) << 8
                | u64::from(draft.original_draft_ballot) << 9;
            *drafts = *drafts << 16 | word;
        }

        for field in [
            self.signed_ballot_mask,
            self.current_ballot_by_registry[0],
            self.current_ballot_by_registry[1],
            self.lease_named_registry_mask,
            self.remaining_wipes_and_rollbacks,
            self.synced_learner_count,
            self.ballot_progress_at_crash,
            u8::from(self.was_initial_quorum_lost),
            u8::from(self.has_sealed_in_vain),
            u8::from(self.was_extended_after_seal) | u8::from(self.had_conflicting_votes) << 1,
        ] {
            *rest = *rest << 4 | u64::from(field);
        }
        for polka in self.polka_by_epoch_and_round.as_flattened() {
            *rest = *rest << 2 | u64::from(*polka);
        }

        for word in words {
            hasher.write_u64(word);
        }
    }
}

impl RecoveryModelState {
    /// Returns the state with each group of interchangeable nodes sorted.
    fn sorted(mut self) -> Self {
        let mut start = 0;
        for end in self.symmetry_group_ends {
            let end = usize::from(end);
            if end > start {
                self.nodes[start..end].sort_unstable();
                start = end;
            }
        }
        self
    }
}

impl Representative for RecoveryModelState {
    fn representative(&self) -> Self {
        let sorted = self.clone().sorted();
        if !self.are_blocks_interchangeable {
            return sorted;
        }

        // Of this state and its mirror image with the two blocks exchanged, take the smaller.
        let mut mirrored = self.clone();
        for node in &mut mirrored.nodes {
            node.exchange_values();
        }
        for polka in mirrored.polka_by_epoch_and_round.as_flattened_mut() {
            *polka = other_block(*polka);
        }
        for draft in &mut mirrored.drafts_by_ballot {
            draft.block_at_first_height = other_block(draft.block_at_first_height);
            draft.block_at_second_height = other_block(draft.block_at_second_height);
        }

        sorted.min(mirrored.sorted())
    }
}
