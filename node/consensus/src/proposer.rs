//! The order of proposers.
//!
//! The leader is sticky: the builder of the last block proposes in round 0, and each failed round moves on to the
//! next validator in the record's list order. Every `term` blocks the next validator leads, so that nobody leads for
//! ever. The builder is read from the header, never derived from the round of a certificate: nodes may decide one
//! block in different rounds.
//!
//! Where the genesis allows it, a leader may name its successor in the header of its block, once the term is old enough.
//! Then the height alone says whose turn it is when a term begins: if the last builder did, two validators could pass
//! the lead to each other and back for ever. A name that no validator has changes nothing. All that counts is in the
//! last header and the validators of the height, so a copied state, a checkpoint and a recovered chain give the same order.

use axolotl_common::{
    Height, KeyPrefix, Origin, PublicKey, ValidatorSet, genesis::GenesisDocument,
};

use crate::mutant;

/// How long a validator leads; parameters of the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// Where the first term begins.
    pub origin: Origin,
    /// Number of blocks after which the next validator leads.
    pub blocks: u64,
    /// Number of blocks of a term after which a leader may name its successor; `None`: never.
    pub min_blocks: Option<u64>,
}

impl From<&GenesisDocument> for Terms {
    fn from(genesis: &GenesisDocument) -> Self {
        Self {
            origin: genesis.origin(),
            blocks: genesis.axolotl().leader_term_blocks,
            min_blocks: genesis.axolotl().min_term_blocks,
        }
    }
}

impl Terms {
    /// Returns the number of the term of a height, and how many of its heights are below this one.
    fn place(self, height: Height) -> (u64, u64) {
        let blocks = self.blocks.max(1);
        let passed = self.origin.blocks_up_to(height);
        (passed / blocks, passed % blocks)
    }

    /// Returns whether the block below this height may name the leader of this height.
    pub(crate) fn allow_successor(self, height: Height) -> bool {
        let (_, passed) = self.place(height);
        self.min_blocks.is_some_and(|least| passed >= least.max(1))
    }
}

/// Returns the validators in the order in which they propose at `height`, round 0 first. `last_builder` built the block
/// below, and named `successor` in it.
pub fn proposer_order(
    height: Height,
    validators: &ValidatorSet,
    last_builder: Option<&PublicKey>,
    successor: Option<KeyPrefix>,
    previous: Option<&ValidatorSet>,
    terms: Terms,
) -> Vec<PublicKey> {
    let mut order: Vec<PublicKey> = validators.members().iter().map(|m| m.public_key).collect();
    let first = match last_builder {
        Some(builder) => by_term(height, &order, successor, terms)
            .unwrap_or_else(|| after(height, validators, builder, previous, terms)),
        None => 0,
    };
    let places = order.len().max(1);
    order.rotate_left(first % places);
    order
}

/// Returns the place of the validator whose turn it is when a term begins, or of the one that the last builder named.
fn by_term(
    height: Height,
    order: &[PublicKey],
    successor: Option<KeyPrefix>,
    terms: Terms,
) -> Option<usize> {
    terms.min_blocks?;
    let (term, passed) = terms.place(height);
    if passed == 0 && !mutant!(TurnAfterBuilder) {
        return usize::try_from(term % order.len().max(1) as u64).ok();
    }
    let named = successor.filter(|_| terms.allow_successor(height))?;
    order.iter().position(|key| key.prefix() == named)
}

/// Returns the place of the last builder, or of the one after it when its term is over.
fn after(
    height: Height,
    validators: &ValidatorSet,
    builder: &PublicKey,
    previous: Option<&ValidatorSet>,
    terms: Terms,
) -> usize {
    if let Some(position) = validators.position(builder) {
        let (_, passed) = terms.place(height);
        return position + usize::from(passed == 0);
    }
    // The builder has left the set: take the first after it in the previous order that is still a member.
    let Some((previous, left)) = previous.and_then(|set| Some((set, set.position(builder)?)))
    else {
        return 0;
    };
    let members = previous.members();
    (1..members.len())
        .map(|step| &members[(left + step) % members.len()].public_key)
        .find_map(|key| validators.position(key))
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{key, set};

    #[test]
    fn the_order_follows_the_last_builder() {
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
                // Without `min_blocks` nobody names a successor.
                Some(key(members[0]).public().prefix()),
                previous.as_ref(),
                Terms {
                    origin: Origin::ZERO,
                    blocks: *term,
                    min_blocks: None,
                },
            );
            let expected: Vec<_> = expected.iter().map(|k| key(*k).public()).collect();
            assert_eq!(order, expected, "height {height}, {members:?}, {builder:?}");
        }
    }

    #[test]
    fn terms_count_from_the_origin() {
        let (validators, builder) = (set(0, &[1, 2, 3, 4]), key(1).public());
        for start in [7, (5 << 32) + 3] {
            let terms = Terms {
                origin: Origin::at(Height(start)),
                blocks: 10,
                min_blocks: Some(3),
            };
            for (blocks, leader) in [(3, 1), (7, 1), (10, 2), (20, 3)] {
                let height = Height(start + blocks);
                let order = proposer_order(height, &validators, Some(&builder), None, None, terms);
                assert_eq!(order[0], key(leader).public(), "{height}");
            }
        }
    }

    #[test]
    fn a_leader_names_its_successor_once_the_term_is_old_enough() {
        let terms = Terms {
            origin: Origin::ZERO,
            blocks: 10,
            min_blocks: Some(3),
        };
        // (height, builder, named) -> leader
        let table = [
            // each term begins with the validator whose turn it is, no matter who led and which one it named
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
