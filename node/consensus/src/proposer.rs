//! The order in which validators propose.
//!
//! The *leader* is the proposer of round 0. It is sticky: the builder of the last block leads the
//! next height too, and each failed round moves on to the next validator in the epoch record's
//! list. The heights are divided into *terms*, and each term starts with another leader, so that no
//! validator leads for ever.
//!
//! The last builder is read from the block's header. It cannot be derived from the round of the
//! commit certificate, because nodes may decide the same block in different rounds.
//!
//! If the genesis allows it, a leader may name its *successor* in the header of its block, once the
//! term has lasted long enough. A name that matches no validator is ignored. On such a chain, the
//! first leader of a term follows from the height alone. If it followed from the last builder, two
//! validators could pass the lead back and forth for ever.
//!
//! The order depends only on the last header and on the validator sets. So a node computes the same
//! order after state sync, from a checkpoint, and after a recovery.

use axolotl_common::{
    Height, KeyPrefix, Origin, PublicKey, ValidatorSet, genesis::GenesisDocument,
};

use crate::mutant;

/// The chain's parameters that say how long a validator leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderTerms {
    /// The height of the genesis block, from which terms are counted.
    pub genesis_height: Origin,
    /// Length of a term, in blocks.
    pub term_blocks: u64,
    /// Number of blocks into a term from which a leader may name its successor; `None` if the chain
    /// does not allow successors.
    pub min_blocks_before_handover: Option<u64>,
}

impl From<&GenesisDocument> for LeaderTerms {
    fn from(genesis: &GenesisDocument) -> Self {
        Self {
            genesis_height: genesis.origin(),
            term_blocks: genesis.axolotl().leader_term_blocks,
            min_blocks_before_handover: genesis.axolotl().min_leader_term_blocks,
        }
    }
}

impl LeaderTerms {
    /// Returns the number of the term that contains a height, and the height's offset in that term.
    fn term_and_offset(self, height: Height) -> (u64, u64) {
        let term_length = self.term_blocks.max(1);
        let since_origin = self.genesis_height.blocks_up_to(height);
        (since_origin / term_length, since_origin % term_length)
    }

    /// Returns whether the block below this height may name the leader of this height.
    pub(crate) fn allows_successor(self, height: Height) -> bool {
        let (_, offset) = self.term_and_offset(height);
        self.min_blocks_before_handover
            .is_some_and(|min_offset| offset >= min_offset.max(1))
    }
}

/// Returns the validators in the order in which they propose at `height`, starting with round 0.
///
/// `last_builder` built the block below, and named `successor` in its header. If that block is of
/// another epoch, `previous_validators` are the validators of that epoch.
pub fn proposer_order(
    height: Height,
    validators: &ValidatorSet,
    last_builder: Option<&PublicKey>,
    successor: Option<KeyPrefix>,
    previous_validators: Option<&ValidatorSet>,
    terms: LeaderTerms,
) -> Vec<PublicKey> {
    let mut order: Vec<PublicKey> = validators
        .members()
        .iter()
        .map(|member| member.public_key)
        .collect();

    let leader_index = match last_builder {
        Some(builder) => designated_leader(height, &order, successor, terms).unwrap_or_else(|| {
            leader_from_last_builder(height, validators, builder, previous_validators, terms)
        }),
        // The first validator of the list leads the first block after the genesis.
        None => 0,
    };

    let validator_count = order.len().max(1);
    order.rotate_left(leader_index % validator_count);
    order
}

/// Returns the index of the validator whose turn it is at the start of a term, or else of the
/// successor that the last block names. Returns `None` if neither applies.
fn designated_leader(
    height: Height,
    validator_keys: &[PublicKey],
    successor: Option<KeyPrefix>,
    terms: LeaderTerms,
) -> Option<usize> {
    // `min_blocks_before_handover` is set only on chains that let a leader name its successor. On other
    // chains, neither the rotation nor the successor below applies.
    terms.min_blocks_before_handover?;

    let (term, offset) = terms.term_and_offset(height);
    let is_start_of_term = offset == 0;
    if is_start_of_term && !mutant!(TurnAfterBuilder) {
        let validator_count = validator_keys.len().max(1) as u64;
        return usize::try_from(term % validator_count).ok();
    }

    if !terms.allows_successor(height) {
        return None;
    }
    let successor = successor?;
    validator_keys
        .iter()
        .position(|key| key.prefix() == successor)
}

/// Returns the index of the last builder, or of the next validator if the builder's term is over or
/// the builder has left the set. The caller wraps the index around the end of the list.
fn leader_from_last_builder(
    height: Height,
    validators: &ValidatorSet,
    last_builder: &PublicKey,
    previous_validators: Option<&ValidatorSet>,
    terms: LeaderTerms,
) -> usize {
    if let Some(builder_index) = validators.position(last_builder) {
        let (_, offset) = terms.term_and_offset(height);
        let is_start_of_term = offset == 0;
        return builder_index + usize::from(is_start_of_term);
    }

    // The builder has left the set. Continue from its index in the previous epoch's list, with the
    // first node that is still a validator. If there is none, start at the top of the new list.
    let Some(previous_validators) = previous_validators else {
        return 0;
    };
    let Some(previous_index) = previous_validators.position(last_builder) else {
        return 0;
    };
    let previous_members = previous_validators.members();
    (1..previous_members.len())
        .map(|distance| &previous_members[(previous_index + distance) % previous_members.len()])
        .find_map(|member| validators.position(&member.public_key))
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{key, set};

    #[test]
    fn the_last_builder_leads_until_its_term_ends_or_it_leaves_the_set() {
        // (height, members, builder, previous members, term) -> order
        type Case = (
            u64,
            &'static [u8],
            Option<u8>,
            &'static [u8],
            u64,
            &'static [u8],
        );
        let table: &[Case] = &[
            (1, &[1, 2, 3, 4], None, &[], 1000, &[1, 2, 3, 4]),
            (2, &[1, 2, 3, 4], Some(1), &[], 1000, &[1, 2, 3, 4]),
            (3, &[1, 2, 3, 4], Some(3), &[], 1000, &[3, 4, 1, 2]),
            (999, &[1, 2, 3, 4], Some(3), &[], 1000, &[3, 4, 1, 2]),
            (1000, &[1, 2, 3, 4], Some(3), &[], 1000, &[4, 1, 2, 3]),
            (1000, &[1, 2, 3, 4], Some(4), &[], 1000, &[1, 2, 3, 4]),
            (1001, &[1, 2, 3, 4], Some(4), &[], 1000, &[4, 1, 2, 3]),
            // the builder left: the next of the previous order that stayed
            (
                7,
                &[1, 3, 4, 5],
                Some(2),
                &[1, 2, 3, 4],
                1000,
                &[3, 4, 5, 1],
            ),
            (
                7,
                &[1, 2, 5, 6],
                Some(3),
                &[1, 2, 3, 4],
                1000,
                &[1, 2, 5, 6],
            ),
            (7, &[5, 1, 6], Some(4), &[1, 2, 3, 4], 1000, &[1, 6, 5]),
            // nobody of the previous set stayed, or the previous set is unknown
            (7, &[5, 6, 7], Some(2), &[1, 2, 3], 1000, &[5, 6, 7]),
            (7, &[5, 6, 7], Some(2), &[], 1000, &[5, 6, 7]),
            // a set of one, a term of one, a term of zero
            (5, &[1], Some(1), &[], 1, &[1]),
            (5, &[1, 2], Some(1), &[], 1, &[2, 1]),
            (5, &[1, 2], Some(1), &[], 0, &[2, 1]),
        ];
        for (height, members, builder, previous, term, expected) in table {
            let previous = (!previous.is_empty()).then(|| set(0, previous));
            let order = proposer_order(
                Height(*height),
                &set(1, members),
                builder.map(|b| key(b).public()).as_ref(),
                // Without `min_blocks_before_handover` nobody names a successor.
                Some(key(members[0]).public().prefix()),
                previous.as_ref(),
                LeaderTerms {
                    genesis_height: Origin::ZERO,
                    term_blocks: *term,
                    min_blocks_before_handover: None,
                },
            );
            let expected: Vec<_> = expected.iter().map(|k| key(*k).public()).collect();
            assert_eq!(order, expected, "height {height}, {members:?}, {builder:?}");
        }
    }

    #[test]
    fn leader_terms_are_counted_from_the_height_of_the_genesis() {
        let (validators, builder) = (set(0, &[1, 2, 3, 4]), key(1).public());
        for start in [7, (5 << 32) + 3] {
            let terms = LeaderTerms {
                genesis_height: Origin::at(Height(start)),
                term_blocks: 10,
                min_blocks_before_handover: Some(3),
            };
            for (blocks, leader) in [(3, 1), (7, 1), (10, 2), (20, 3)] {
                let height = Height(start + blocks);
                let order = proposer_order(height, &validators, Some(&builder), None, None, terms);
                assert_eq!(order[0], key(leader).public(), "{height}");
            }
        }
    }

    #[test]
    fn a_successor_named_by_the_leader_takes_over_only_after_the_terms_minimum_number_of_blocks() {
        let terms = LeaderTerms {
            genesis_height: Origin::ZERO,
            term_blocks: 10,
            min_blocks_before_handover: Some(3),
        };
        // (height, builder, named) -> leader
        let table = [
            // each term begins with the validator whose turn it is, no matter who led and which one
            // it named
            (10, 1, Some(1), 2),
            (20, 1, None, 3),
            (30, 1, None, 4),
            (40, 1, Some(3), 1),
            // too early
            (11, 2, Some(1), 2),
            (12, 2, Some(1), 2),
            (13, 2, Some(1), 1),
            (19, 2, Some(4), 4),
            // nobody, itself, or a stranger
            (13, 2, None, 2),
            (13, 2, Some(2), 2),
            (13, 2, Some(9), 2),
        ];
        let old = set(1, &[1, 2, 3, 4]);
        for (height, builder, named, leader) in table {
            let builder = key(builder).public();
            let named = named.map(|named: u8| key(named).public().prefix());
            let order = proposer_order(Height(height), &old, Some(&builder), named, None, terms);
            assert_eq!(order[0], key(leader).public(), "{height}, {named:?}");
            assert_eq!(order.len(), 4);
        }
        // The builder left, and the name is that of a validator that came.
        let new = set(2, &[1, 5, 3, 4]);
        for (named, leader) in [(None, 3), (Some(5), 5), (Some(2), 3)] {
            let named = named.map(|named: u8| key(named).public().prefix());
            let builder = key(2).public();
            let order = proposer_order(Height(15), &new, Some(&builder), named, Some(&old), terms);
            assert_eq!(order[0], key(leader).public(), "{named:?}");
        }
    }
}
